//! A fetch session that reads the newest restore point, and otherwise waits for the next.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use broker_runtime::join_all;
use bytes::Bytes;
use protocol::ErrorCode;
use storage::{Offset, TopicIdPartition};

use super::PointReader;
use super::point::Point;
use crate::mirror::source::{
    FetchPosition, FetchSession, FetchedPartition, SourceError, SourceFetch, SourceFuture, SourceRange,
};

const LOGGER: &str = "broker::mirror";
/// The usual size of a block or a piece, the least that a read returns.
const READ_BYTES_MIN: usize = 256 << 10;
const CONCURRENT_READS_MAX: usize = 16;

pub(super) struct Session {
    reader: Rc<PointReader>,
    partitions: BTreeMap<TopicIdPartition, Entry>,
    fetches: u64,
    point_ms: Option<i64>,
}

struct Entry {
    position: FetchPosition,
    /// The range that was last returned without records.
    idle_at: Option<SourceRange>,
    /// The range that was last returned while the partition waited for its turn.
    waiting_at: Option<SourceRange>,
    /// The number of the fetch that last read it. The partitions that have waited longest are read first.
    last_read: u64,
}

impl Session {
    pub(super) fn new(reader: Rc<PointReader>) -> Self {
        Session { reader, partitions: BTreeMap::new(), fetches: 0, point_ms: None }
    }

    async fn fetch_once(&mut self, max_bytes: usize) -> Result<Vec<FetchedPartition>, SourceError> {
        let mut point = self.reader.point(false).await?;
        // The positions may come from a later point, which another shard has read.
        if self.partitions.values().any(|entry| check(&point, entry.position).is_err()) {
            point = self.reader.point(true).await?;
        }
        self.point_ms = Some(point.id.time_ms);
        let (mut fetched, mut due) = (Vec::new(), Vec::new());
        for entry in self.partitions.values_mut() {
            let id = entry.position.id;
            match check(&point, entry.position) {
                Err(error) => fetched.push(response(&point, id, error, Bytes::new())),
                Ok(range) if entry.idle_at == Some(range) => {}
                Ok(range) if entry.position.offset < range.high_watermark => due.push((entry, range)),
                Ok(range) => {
                    entry.idle_at = Some(range);
                    fetched.push(response(&point, id, ErrorCode::NONE, Bytes::new()));
                }
            }
        }
        due.sort_by_key(|(entry, _)| entry.last_read);
        let turns = (max_bytes / READ_BYTES_MIN).clamp(1, CONCURRENT_READS_MAX).min(due.len());
        // A partition that is left out of a response counts as unchanged.
        for (entry, range) in due.drain(turns..) {
            if entry.waiting_at.replace(range) != Some(range) {
                fetched.push(response(&point, entry.position.id, ErrorCode::NONE, Bytes::new()));
            }
        }
        let share_bytes = max_bytes / due.len().max(1);
        let reads =
            due.iter().map(|(entry, _)| point.read(entry.position.id, entry.position.offset, share_bytes));
        let reads = join_all(reads).await;
        self.fetches += 1;
        for ((entry, range), read) in due.into_iter().zip(reads) {
            let id = entry.position.id;
            entry.last_read = self.fetches;
            fetched.push(match read {
                Ok(records) => {
                    entry.idle_at = records.is_empty().then_some(range);
                    response(&point, id, ErrorCode::NONE, records)
                }
                Err(error) if error.is_damage() => {
                    broker_log::warn!(source_partition = %id, %error, "cannot copy records from the bucket");
                    response(&point, id, ErrorCode::KAFKA_STORAGE_ERROR, Bytes::new())
                }
                Err(error) => {
                    // Read the credentials again.
                    self.reader.bucket.lock().await.take();
                    return Err(error.into());
                }
            });
        }
        Ok(fetched)
    }
}

/// Checks a position as a leader would.
fn check(point: &Point, position: FetchPosition) -> Result<SourceRange, ErrorCode> {
    let range = point.range(position.id)?;
    match point
        .image
        .partition(position.id)
        .map(|state| position.current_leader_epoch.cmp(&state.leader_epoch))
    {
        Some(Ordering::Less) if position.current_leader_epoch.0 >= 0 => Err(ErrorCode::FENCED_LEADER_EPOCH),
        Some(Ordering::Greater) => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        _ if (range.log_start_offset..=range.high_watermark).contains(&position.offset) => Ok(range),
        _ => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
    }
}

fn response(point: &Point, id: TopicIdPartition, error: ErrorCode, records: Bytes) -> FetchedPartition {
    let (log_start_offset, high_watermark) = point
        .range(id)
        .map_or((Offset(-1), Offset(-1)), |range| (range.log_start_offset, range.high_watermark));
    FetchedPartition { id, error, log_start_offset, high_watermark, records }
}

impl FetchSession for Session {
    fn fetch(&mut self, request: SourceFetch) -> SourceFuture<'_, Vec<FetchedPartition>> {
        for id in &request.removed {
            self.partitions.remove(id);
        }
        for position in request.changed {
            let last_read = self.partitions.get(&position.id).map_or(0, |entry| entry.last_read);
            self.partitions
                .insert(position.id, Entry { position, idle_at: None, waiting_at: None, last_read });
        }
        Box::pin(async move {
            let fetched = self.fetch_once(request.max_bytes).await;
            if fetched.is_err() {
                self.partitions
                    .values_mut()
                    .for_each(|entry| (entry.idle_at, entry.waiting_at) = (None, None));
            } else if fetched.as_ref().is_ok_and(Vec::is_empty) {
                self.reader.host.sleep(request.max_wait).await;
            }
            fetched
        })
    }

    fn point_ms(&self) -> Option<i64> {
        self.point_ms
    }
}
