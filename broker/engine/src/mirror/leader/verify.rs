//! Checks that a log is a prefix of the source's, before a partition is fetched again.
//!
//! The source must have the last record's epoch up to the log end, and the first fetch must return the last
//! batch again, or the last one that compaction has left. The epoch check finds an unclean election. The
//! comparison finds records that were replaced within an epoch, as after a power failure or a restore.

use std::cmp::Ordering;

use bytes::Bytes;
use coord::metadata::mirror::{Problem, ProblemKind};
use coord::mirror::batches::ConvertError;
use coord::mirror::compare::{Verdict, compare};
use coord::mirror::configs::{CLEANUP_POLICY, compacts};
use coord::planted::PlantedBug;
use protocol::ErrorCode;
use protocol::records::{BatchView, iter_batches};
use storage::{LeaderEpoch, Offset, TopicIdPartition};

use super::fetcher::{Entry, Failure, Fetcher};
use super::link::Link;
use super::partition::Partition;
use crate::mirror::MirrorHost;
use crate::mirror::source::FetchedPartition;

/// How much further back each fetch of a comparison starts.
const PROBE_FACTOR: i64 = 16;

impl<H: MirrorHost> Fetcher<H> {
    /// Checks the epochs of the partitions whose backoff has passed, and adds them to the session.
    pub(super) async fn admit(&mut self) {
        let now_ms = self.host.now_ms();
        let waiting = || self.entries.iter().filter(|(_, entry)| entry.position.is_none());
        let due: Vec<_> =
            waiting().filter(|(_, entry)| entry.retry_ms <= now_ms).map(|(id, _)| *id).collect();
        self.next_retry_ms = waiting().map(|(_, entry)| entry.retry_ms).filter(|time| *time > now_ms).min();
        let (mut checks, mut queries) = (Vec::new(), Vec::new());
        for id in due {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            match prepare(&*self.host, entry) {
                Err(failure) => self.fail(id, failure),
                Ok(_) if entry.end == Offset::ZERO => {
                    // A session may return nothing for an empty partition that it already knows.
                    entry.partition.is_verified.set(true);
                    self.seek(id, Some(Offset::ZERO));
                }
                Ok(_) if self.host.replicas().planted().has(PlantedBug::SourceLogNotVerified) => {
                    entry.partition.is_verified.set(true);
                    let end = entry.end;
                    self.seek(id, Some(end));
                }
                Ok(last_epoch) => {
                    // The end of the current epoch is the source's log end.
                    queries.push((id, last_epoch.unwrap_or(entry.source_epoch)));
                    checks.push((id, last_epoch));
                }
            }
        }
        if checks.is_empty() {
            return;
        }
        let mut ends = match self.link.source.epoch_ends(self.leader, queries).await {
            Ok(ends) => ends.into_iter(),
            Err(error) => {
                return self.fail_all(&checks.iter().map(|(id, _)| *id).collect::<Vec<_>>(), &error);
            }
        };
        for (id, last_epoch) in checks {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            match ends.next().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR)) {
                Err(code) => self.reject(id, code),
                Ok(epoch_end) => match check_epoch(entry.end, last_epoch, epoch_end) {
                    Err(reason) => self.fail(id, Failure::diverged(reason)),
                    Ok(()) => {
                        entry.is_epoch_confirmed = last_epoch.is_some() && epoch_end.is_some();
                        let last_offset = Offset(entry.end.0 - 1);
                        entry.probe = last_offset;
                        self.seek(id, Some(last_offset));
                    }
                },
            }
        }
    }

    /// Handles OFFSET_OUT_OF_RANGE: the source has deleted the position, or has lost it. For a log that the
    /// source has emptied, adds a response without records to `fetched`.
    pub(super) async fn relocate(&mut self, ids: Vec<TopicIdPartition>, fetched: &mut Vec<FetchedPartition>) {
        if ids.is_empty() {
            return;
        }
        let mut ranges = match self.link.source.log_ranges(ids.clone()).await {
            Ok(ranges) => ranges.into_iter(),
            Err(error) => return self.fail_all(&ids, &error),
        };
        for id in ids {
            let range = ranges.next().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
            let Some((end, Some(position))) = self.entries.get(&id).map(|entry| (entry.end, entry.position))
            else {
                continue;
            };
            match range {
                Err(code) => self.reject(id, code),
                Ok(range) if range.log_start_offset > position => {
                    let (log_start_offset, high_watermark) = (range.log_start_offset, range.high_watermark);
                    self.seek(id, Some(log_start_offset));
                    let (error, records) = (ErrorCode::NONE, Bytes::new());
                    fetched.push(FetchedPartition { id, error, log_start_offset, high_watermark, records });
                }
                Ok(range) if range.high_watermark < end => {
                    self.fail(id, Failure::diverged(shorter_source(range.high_watermark, end)))
                }
                Ok(_) => self.reject(id, ErrorCode::OFFSET_OUT_OF_RANGE),
            }
        }
    }
}

/// Checks that the log can take copies, and returns the source epoch of its last record, if that is known.
fn prepare(host: &impl MirrorHost, entry: &mut Entry) -> Result<Option<LeaderEpoch>, Failure> {
    let (partition, image) = (&entry.partition, host.image());
    let is_wanted = entry.is_assigned() && partition.is_copying(&image);
    let (_, state) = partition.state(&image).filter(|_| is_wanted).ok_or(Failure::Retry(None))?;
    let log = partition.log(host)?;
    partition.check_replicas(host)?;
    host.store().writable().map_err(|error| partition.append_problem(error))?;
    let offsets = log.log().offsets();
    if offsets.high_watermark < offsets.log_end_offset {
        return Err(partition.append_problem("it is waiting for its in-sync replicas").into());
    }
    (entry.end, entry.is_epoch_confirmed) = (offsets.log_end_offset, false);
    partition.source_compacts.update(|is_known| is_known && !log.log().config().cleanup_compact);
    if partition.gap_end.get().is_none() {
        partition.gap_end.set(Some(entry.end));
    }
    if partition.caught_up_ms.get().is_none() {
        partition.caught_up_ms.set(state.caught_up_ms);
        partition.first_copy.set(state.first_copy);
    }
    Ok(state.source_epoch_at(Offset(entry.end.0 - 1)).filter(|epoch| epoch.0 >= 0))
}

/// Compares the end of a log with the source's response to OffsetForLeaderEpoch.
fn check_epoch(
    end: Offset,
    last_epoch: Option<LeaderEpoch>,
    epoch_end: Option<(LeaderEpoch, Offset)>,
) -> Result<(), String> {
    let Some((found, found_end)) = epoch_end else { return Ok(()) };
    match (last_epoch, found_end.cmp(&end)) {
        (Some(epoch), _) if found < epoch => Err(format!(
            "the source has no records of leader epoch {epoch}, which were copied up to offset {end}"
        )),
        (Some(epoch), Ordering::Less) => Err(format!(
            "leader epoch {epoch} ends at offset {found_end} in the source, but was copied up to offset {end}"
        )),
        (None, Ordering::Less) => Err(shorter_source(found_end, end)),
        _ => Ok(()),
    }
}

fn shorter_source(source_end: Offset, end: Offset) -> String {
    format!("the source's log ends at offset {source_end}, but was copied up to offset {end}")
}

/// The result of comparing an unverified log with a fetch response.
pub(super) enum Confirmation {
    Confirmed,
    /// The source has not returned the log's end yet, as while the high watermark of its new leader lags.
    Pending,
    /// Compaction has removed the fetched part of the log from the source, so the fetch restarts at this offset.
    Earlier(Offset),
}

/// Compares the log with the last batch that the source has below its end.
pub(super) async fn confirm<H: MirrorHost>(
    host: &H,
    link: &Link,
    entry: &Entry,
    data: &FetchedPartition,
) -> Result<Confirmation, Failure> {
    let (partition, end, last_offset) = (&entry.partition, entry.end, Offset(entry.end.0 - 1));
    if data.log_start_offset >= end {
        return Ok(Confirmation::Confirmed);
    }
    let log = partition.log(host)?.log().clone();
    let log_start = log.offsets().log_start_offset;
    let is_compacted = partition.may_be_compacted(&log.config());
    let unreadable = |error| unreadable(partition, ConvertError::Unreadable { offset: last_offset.0, error });
    let (mut source, mut reaches_end) = (None, false);
    let mut batches = iter_batches(&data.records).allow_truncated_tail();
    while !reaches_end && let Some(batch) = batches.next().transpose().map_err(unreadable)? {
        batch.check_crc().map_err(unreadable)?;
        reaches_end = batch.next_offset() >= end.0;
        if batch.base_offset() < end.0 && (!is_compacted || batch.record_count() > 0) {
            source = Some(batch);
        }
    }
    if !reaches_end && source.is_none_or(|_| entry.probe == last_offset) {
        return Ok(Confirmation::Pending);
    }
    let offset = source.map_or(last_offset, |batch| Offset(batch.last_offset()).min(last_offset));
    // After a reconnect, idle partitions must not all download their last chunks.
    if log_start > offset
        || source.is_some() && offset == last_offset && log.is_remote(offset) && entry.is_epoch_confirmed
    {
        return Ok(Confirmation::Confirmed);
    }
    if source.is_none() && is_compacted {
        let earlier = Offset(end.0.saturating_sub((end - entry.probe).saturating_mul(PROBE_FACTOR)));
        let earlier = earlier.max(log_start).max(data.log_start_offset);
        return Ok(if earlier < entry.probe {
            Confirmation::Earlier(earlier)
        } else {
            Confirmation::Confirmed
        });
    }
    host.timeout(host.mirrors().tick, log.wait_for_download(offset)).await;
    let unavailable = |cause: &dyn std::fmt::Display| {
        partition
            .problem(ProblemKind::Append, format!("cannot compare the local log with the source's: {cause}"))
    };
    let read = log.read(offset, end, 1, true).await.map_err(|error| unavailable(&error))?;
    let local = read.slices.first().and_then(|bytes| BatchView::parse(bytes).ok());
    let is_different = match (local, source) {
        (None, _) if offset == last_offset => {
            return Err(unavailable(&"its last batch is not readable yet").into());
        }
        (Some(local), Some(source)) if local.base_offset() <= offset.0 => {
            compare(&local, &source, is_compacted).map_err(unreadable)? == Verdict::Different
        }
        (local, _) => !is_compacted && local.is_some_and(|local| local.record_count() > 0),
    };
    if is_different && !is_compacted && source_compacts(link, partition).await? {
        partition.source_compacts.set(true);
        return Err(Failure::Retry(None));
    }
    match is_different {
        true => Err(Failure::diverged(format!("the source and the copy differ at offset {offset}"))),
        false => Ok(Confirmation::Confirmed),
    }
}

/// A copy gets the policy `compact` only after its log is confirmed, so the source must be asked.
pub(super) async fn source_compacts(link: &Link, partition: &Partition) -> Result<bool, Problem> {
    let configs = link.source.topic_configs(vec![partition.topic.name.clone()]).await;
    let mut configs = configs.map_err(|error| Problem::new(ProblemKind::Source, "", error))?;
    let configs = configs.pop().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
    let configs =
        configs.map_err(|code| unreadable(partition, format!("cannot describe its configs: {code}")))?;
    let policy = configs.into_iter().find(|config| config.name == CLEANUP_POLICY);
    Ok(policy.and_then(|policy| policy.value).is_some_and(|policy| compacts(&policy)))
}

pub(super) fn unreadable(partition: &Partition, cause: impl std::fmt::Display) -> Problem {
    partition
        .problem(ProblemKind::Source, format!("partition {} of the source: {cause}", partition.id.partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_must_have_the_last_epoch_up_to_the_log_end() {
        let matches = |last_epoch: Option<i32>, found: Option<(i32, i64)>| {
            let found = found.map(|(epoch, end)| (LeaderEpoch(epoch), Offset(end)));
            check_epoch(Offset(10), last_epoch.map(LeaderEpoch), found).is_ok()
        };
        assert!(matches(Some(3), Some((3, 10))) && matches(Some(3), Some((3, 99))));
        assert!(!matches(Some(3), Some((3, 9))), "the tail is lost");
        assert!(!matches(Some(3), Some((2, 99))), "a replica with an older tail was elected");
        assert!(matches(Some(3), None), "the last batch decides");
        assert!(matches(None, Some((5, 10))) && !matches(None, Some((5, 9))));
    }
}
