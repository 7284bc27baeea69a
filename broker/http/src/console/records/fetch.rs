//! Pieces of partitions, as their leader has them: fetched, decompressed and searched on the thread that serves HTTP.

use std::collections::{BTreeMap, VecDeque};

use kafka_client::{ClientError, FetchLimits, TopicPartition};
use protocol::ErrorCode;
use protocol::client::isolation::READ_UNCOMMITTED;
use protocol::messages::fetch::PartitionData;
use protocol::records::{BatchError, BatchView, RecordIter, decompress, iter_batches};
use protocol::wire::Records;

use super::filter::Filter;
use super::shown::{Form, Shown};
use crate::console::kafka::Client;

/// Small enough that a shard can send the response to another node without delaying its clients. A larger batch is still returned whole.
const FETCH_LIMITS: FetchLimits =
    FetchLimits { partition_max_bytes: 256 << 10, max_bytes: 1 << 20, max_wait_ms: 0 };
/// The limit for a decompressed batch. It is lower than brokerctl's, because the console uses the broker's memory.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// How many records are kept of those that are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The first ones; reading ends there.
    First(usize),
    /// The last ones.
    Last(usize),
}

/// A part of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// Which partition.
    pub partition: i32,
    /// The first offset.
    pub from: i64,
    /// The offset behind the last one.
    pub until: i64,
}

/// What has come of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Which partition.
    pub partition: i32,
    /// Everything before this offset has been looked at.
    pub next: i64,
    /// Whether there is nothing more to read now.
    pub is_end: bool,
    /// What was looked for.
    pub found: VecDeque<Shown>,
    /// Records that were looked at.
    pub records_seen: u64,
    /// Their bytes.
    pub bytes_seen: u64,
    /// What went wrong.
    pub error: Option<String>,
}

/// Fetches once from `leader` and searches the records. At least one partition advances unless all are at their end.
pub async fn fetch(
    client: &Client<'_>,
    leader: i32,
    topic: &str,
    ranges: &[Wanted],
    filter: &Filter,
    form: Form,
    keep: Keep,
) -> Result<Vec<Piece>, ClientError> {
    let positions: Vec<_> =
        ranges.iter().map(|range| (TopicPartition::new(topic, range.partition), range.from)).collect();
    let mut pieces = Vec::new();
    let visit = |partition: &TopicPartition, data: &PartitionData<'_>| {
        let range = ranges.iter().find(|range| range.partition == partition.partition);
        pieces.extend(range.map(|range| piece(data, *range, filter, form, keep)));
    };
    // The console's Fetch version identifies topics by name, so it needs no topic ids.
    client.fetch(leader, &BTreeMap::new(), &positions, FETCH_LIMITS, READ_UNCOMMITTED, visit).await?;
    Ok(pieces)
}

fn piece(data: &PartitionData<'_>, wanted: Wanted, filter: &Filter, form: Form, keep: Keep) -> Piece {
    let mut piece = Piece {
        partition: wanted.partition,
        next: wanted.from,
        is_end: false,
        found: VecDeque::new(),
        records_seen: 0,
        bytes_seen: 0,
        error: None,
    };
    match ErrorCode(data.error_code) {
        ErrorCode::NONE => {}
        // Retention has removed what was there.
        ErrorCode::OFFSET_OUT_OF_RANGE if data.log_start_offset > wanted.from => {
            piece.next = data.log_start_offset;
            return piece;
        }
        ErrorCode::OFFSET_OUT_OF_RANGE => piece.is_end = true,
        code => piece.error = Some(code.message().to_owned()),
    }
    let records = data.records.as_ref().map(Records::contiguous).unwrap_or_default();
    for batch in iter_batches(&records).tolerate_cut_tail() {
        let batch = match batch {
            Ok(batch) if batch.base_offset() >= wanted.until => {
                piece.next = wanted.until;
                break;
            }
            Ok(batch) => batch,
            Err(error) => {
                piece.error = Some(format!("cannot read the data at offset {}: {error}", piece.next));
                break;
            }
        };
        piece.bytes_seen += batch.size() as u64;
        match search(&batch, wanted, filter, form, keep, &mut piece) {
            Ok(true) => piece.next = piece.next.max(batch.next_offset().min(wanted.until)),
            // Enough was found; the rest of the batch is for the next time.
            Ok(false) => return piece,
            Err(error) => {
                piece.error =
                    Some(format!("cannot read the record batch at offset {}: {error}", batch.base_offset()));
                piece.next = piece.next.max(batch.next_offset().min(wanted.until));
            }
        }
        if piece.next >= wanted.until {
            break;
        }
    }
    let is_stuck = piece.next == wanted.from && records.is_empty();
    piece.is_end |= piece.error.is_none()
        && (piece.next >= data.high_watermark || is_stuck && data.high_watermark <= wanted.from);
    piece
}

/// Looks at the records of a batch; whether it got to the end.
fn search(
    batch: &BatchView<'_>,
    wanted: Wanted,
    filter: &Filter,
    form: Form,
    keep: Keep,
    piece: &mut Piece,
) -> Result<bool, BatchError> {
    batch.check_crc()?;
    // Transaction markers are not user records.
    if batch.is_control() {
        return Ok(true);
    }
    let payload = decompress(batch, BATCH_BYTES_MAX)?;
    for record in RecordIter::new(batch, &payload) {
        let record = record?;
        if record.offset < wanted.from {
            continue;
        }
        if record.offset >= wanted.until {
            return Ok(true);
        }
        piece.records_seen += 1;
        if filter.takes(&record) {
            piece.found.push_back(Shown::new(wanted.partition, batch, &record, form));
        }
        piece.next = record.offset + 1;
        match keep {
            Keep::First(most) if piece.found.len() >= most => return Ok(false),
            Keep::Last(most) if piece.found.len() > most => {
                piece.found.pop_front();
            }
            _ => {}
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn read(batch: &[u8]) -> Piece {
        let records = Some(Records::Borrowed(batch));
        let data = PartitionData { high_watermark: 1, records, ..Default::default() };
        let wanted = Wanted { partition: 0, from: 0, until: 1 };
        piece(&data, wanted, &Filter::default(), Form::Short, Keep::First(10))
    }

    #[test]
    fn a_batch_with_a_wrong_checksum_is_reported_and_skipped() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(b"value"), &[]);
        let mut batch = builder.build().unwrap().to_vec();
        let intact = read(&batch);
        assert_eq!((intact.found.len(), intact.error), (1, None));

        let value = batch.windows(5).position(|bytes| bytes == b"value").unwrap();
        batch[value] = b'V';
        let corrupt = read(&batch);
        assert_eq!((corrupt.found.len(), corrupt.next), (0, 1));
        assert!(corrupt.error.unwrap().contains("record batch at offset 0"));
    }
}
