//! In-place assignment of a batch's base offset, leader epoch and log append time.

use zerocopy::FromBytes;

use super::header::{BATCH_HEADER_BYTES, BatchHeader, CRC_START, TimestampType};

/// Sets the base offset and leader epoch of a validated batch; the CRC covers neither. If the topic uses
/// LogAppendTime, also sets the append time, which requires recomputing the CRC.
///
/// `batch` is exactly one batch. [`ValidatedBatch::assign`](super::ValidatedBatch::assign) also corrects the
/// max timestamp that the producer wrote.
///
/// # Panics
/// If `batch` is shorter than a header: it has not been validated.
pub fn assign(batch: &mut [u8], base_offset: i64, leader_epoch: i32, log_append_time_ms: Option<i64>) {
    let header = header_mut(batch);
    header.base_offset.set(base_offset);
    header.partition_leader_epoch.set(leader_epoch);
    if let Some(now_ms) = log_append_time_ms {
        set_max_timestamp(batch, TimestampType::LogAppendTime, now_ms);
    }
}

/// Sets the timestamp type and max timestamp, and recomputes the CRC if either changes.
///
/// # Panics
/// If `batch` is shorter than a header.
pub fn set_max_timestamp(batch: &mut [u8], timestamp_type: TimestampType, max_timestamp_ms: i64) {
    let header = header_mut(batch);
    let attributes = header.attributes().with_timestamp_type(timestamp_type);
    if attributes == header.attributes() && header.max_timestamp.get() == max_timestamp_ms {
        return;
    }
    header.attributes.set(attributes.0);
    header.max_timestamp.set(max_timestamp_ms);
    let crc = crc32c::crc32c(&batch[CRC_START..]);
    header_mut(batch).crc.set(crc);
}

pub(super) fn header_mut(batch: &mut [u8]) -> &mut BatchHeader {
    assert!(batch.len() >= BATCH_HEADER_BYTES, "a batch starts with a whole header");
    BatchHeader::mut_from_prefix(batch).expect("the header has no alignment and fits").0
}
