//! Prepares batches for copying to another cluster at their original offsets.
//!
//! Each cluster allocates its own producer ids. In the destination, the same id may belong to another
//! producer, whose first batches would be mistaken for duplicates of the copied ones. A copy therefore has no
//! producer id, or one that the destination never allocates.

use bytes::Bytes;

use super::{
    assign::header_mut,
    batch::BatchView,
    builder::{BatchBuilder, BatchOptions},
    header::{CRC_START, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE},
};

/// Appends the batch to `out` with its producer fields and transactional flag cleared. Offsets, records and
/// timestamps are unchanged.
pub fn copy_without_producer(batch: &BatchView<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(batch.bytes());
    if !batch.has_producer_id() && !batch.is_transactional() {
        return;
    }
    let copy = &mut out[start..];
    let header = header_mut(copy);
    header.attributes.set(header.attributes().with_transactional(false).0);
    header.producer_id.set(NO_PRODUCER_ID);
    header.producer_epoch.set(NO_PRODUCER_EPOCH);
    header.base_sequence.set(NO_SEQUENCE);
    let crc = crc32c::crc32c(&copy[CRC_START..]);
    header_mut(copy).crc.set(crc);
}

/// Appends the batch to `out` with another producer id.
pub fn copy_with_producer_id(batch: &BatchView<'_>, producer_id: i64, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(batch.bytes());
    let copy = &mut out[start..];
    header_mut(copy).producer_id.set(producer_id);
    let crc = crc32c::crc32c(&copy[CRC_START..]);
    header_mut(copy).crc.set(crc);
}

/// Appends empty batches, like those that compaction leaves, that cover the offsets `start..end`. One batch
/// covers up to 2^31 offsets.
pub fn fill_gap(start: i64, end: i64, out: &mut Vec<u8>) {
    let mut base_offset = start;
    while base_offset < end {
        let last_offset_delta = i32::try_from(end - base_offset - 1).unwrap_or(i32::MAX - 1);
        out.extend_from_slice(&empty_batch(base_offset, last_offset_delta));
        base_offset += i64::from(last_offset_delta) + 1;
    }
}

fn empty_batch(base_offset: i64, last_offset_delta: i32) -> Bytes {
    let options = BatchOptions { base_offset, ..BatchOptions::default() };
    BatchBuilder::new(options).build_spanning(last_offset_delta)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{RecordIter, iter_batches};

    #[test]
    fn a_copy_has_the_same_records_and_no_producer() {
        for is_transactional in [false, true] {
            let mut builder = BatchBuilder::new(BatchOptions {
                base_offset: 70,
                producer_id: 7,
                producer_epoch: 2,
                base_sequence: 5,
                is_transactional,
                log_append_time_ms: Some(1234),
                ..BatchOptions::default()
            });
            builder.append(10, Some(b"k"), Some(b"v"), &[]);
            let original = builder.build().expect("it is not compressed");
            let mut copy = vec![1, 2, 3];
            let original = BatchView::parse(&original).expect("a batch");
            copy_without_producer(&original, &mut copy);
            let copy = BatchView::parse(&copy[3..]).expect("a batch").checked().expect("a valid CRC");
            assert!(!copy.has_producer_id() && !copy.is_transactional());
            assert_eq!((copy.producer_epoch(), copy.base_sequence()), (-1, -1));
            assert_eq!((copy.base_offset(), copy.max_timestamp()), (70, 1234));
            assert_eq!(copy.timestamp_type(), original.timestamp_type());
            let records = |batch: &BatchView<'_>| {
                let read = RecordIter::new(batch, batch.payload());
                read.map(|record| format!("{:?}", record.expect("a record"))).collect::<Vec<_>>()
            };
            assert_eq!(records(&copy), records(&original));
        }
    }

    #[test]
    fn a_gap_of_any_size_is_filled_with_contiguous_batches() {
        for (start, end) in [(0, 0), (5, 6), (5, 9), (3, 3 + (1 << 31)), (0, 10_000_000_000)] {
            let mut bytes = Vec::new();
            fill_gap(start, end, &mut bytes);
            let mut next = start;
            for batch in iter_batches(&bytes) {
                let batch = batch.expect("a batch").checked().expect("a valid CRC");
                assert_eq!((batch.base_offset(), batch.record_count()), (next, 0));
                assert!(batch.next_offset() > next);
                next = batch.next_offset();
            }
            assert_eq!(next, end);
        }
    }
}
