//! Finds the acquired records in the batches of a ShareFetch response, and collects their acknowledgements.

use std::ops::Range;

use protocol::records::{BatchView, Record, RecordIter, decompress, iter_batches};

use crate::consumer::MAX_DECOMPRESSED_BYTES;
use crate::{ConsumeError, TopicPartition};

/// The acknowledgement type of an offset without a record.
const GAP: i8 = 0;

/// The outcome of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The record was processed.
    Accept = 1,
    /// Deliver it again, unless it has reached the delivery limit.
    Release = 2,
    /// Never deliver it again. It becomes a dead letter if the group has a topic for them.
    Reject = 3,
}

/// A record that is locked for this consumer.
pub struct ShareRecord<'a> {
    pub partition: &'a TopicPartition,
    /// The record's batch, which may also contain records acquired by other consumers.
    pub batch: &'a BatchView<'a>,
    pub record: &'a Record<'a>,
    /// Deliveries so far, including this one.
    pub delivery_count: i16,
}

/// Ranges of one partition's offsets, with their acknowledgement types.
#[derive(Debug, Default)]
pub(super) struct AckRanges(pub(super) Vec<(Range<i64>, i8)>);

impl AckRanges {
    /// Removes and returns the acknowledgements of records, which leaves those of gaps.
    pub(super) fn take_records(&mut self) -> AckRanges {
        AckRanges(self.0.extract_if(.., |(_, kind)| *kind != GAP).collect())
    }

    fn push(&mut self, offsets: Range<i64>, kind: i8) {
        match self.0.last_mut() {
            _ if offsets.is_empty() => {}
            Some((last, last_kind)) if last.end == offsets.start && *last_kind == kind => {
                last.end = offsets.end
            }
            _ => self.0.push((offsets, kind)),
        }
    }
}

/// Passes the records in `acquired`, which are ranges with delivery counts, to `handle`. After an error,
/// `ack_ranges` ends before the failed record.
pub(super) fn deliver<E>(
    partition: &TopicPartition,
    batches: &[u8],
    mut acquired: Vec<(Range<i64>, i16)>,
    ack_ranges: &mut AckRanges,
    handle: &mut impl FnMut(ShareRecord<'_>) -> Result<Acknowledgement, E>,
) -> Result<(), ConsumeError<E>> {
    let invalid = |source| ConsumeError::InvalidBatch { partition: partition.clone(), source };
    acquired.sort_by_key(|(offsets, _)| offsets.start);
    let (mut acquired, mut received_end) = (acquired.into_iter().peekable(), 0);
    for batch in iter_batches(batches).allow_truncated_tail() {
        let batch = batch.map_err(invalid)?;
        received_end = batch.next_offset();
        if acquired.peek().is_none_or(|(offsets, _)| offsets.start >= received_end) {
            continue;
        }
        batch.check_crc().map_err(invalid)?;
        if batch.is_control() {
            continue;
        }
        let payload = decompress(&batch, MAX_DECOMPRESSED_BYTES).map_err(invalid)?;
        for record in RecordIter::new(&batch, &payload) {
            let record = record.map_err(invalid)?;
            while let Some((passed, _)) = acquired.next_if(|(offsets, _)| offsets.end <= record.offset) {
                ack_ranges.push(passed, GAP);
            }
            let Some((offsets, delivery_count)) = acquired.peek_mut() else { break };
            if offsets.contains(&record.offset) {
                ack_ranges.push(offsets.start..record.offset, GAP);
                let delivery = ShareRecord {
                    partition,
                    batch: &batch,
                    record: &record,
                    delivery_count: *delivery_count,
                };
                let outcome = handle(delivery).map_err(ConsumeError::Handler)?;
                offsets.start = record.offset + 1;
                ack_ranges.push(record.offset..offsets.start, outcome as i8);
            }
        }
    }
    for (offsets, _) in acquired {
        ack_ranges.push(offsets.start..offsets.end.min(received_end), GAP);
        // These may be records of a truncated batch, which a gap would discard.
        ack_ranges.push(offsets.start.max(received_end)..offsets.end, Acknowledgement::Release as i8);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    /// Accepts records until `failing`, from batches with the offsets 0 to 2 and 5 to 7.
    fn ack_ranges(acquired: &[Range<i64>], cut_bytes: usize, failing: i64) -> Vec<(Range<i64>, i8)> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        (0..3).for_each(|_| builder.append(0, None, Some(b"v"), &[]));
        let batch = builder.build().unwrap();
        let bytes = [&batch[..], &5i64.to_be_bytes(), &batch[8..batch.len() - cut_bytes]].concat();
        let (acquired, mut ack_ranges) =
            (acquired.iter().map(|offsets| (offsets.clone(), 1)).collect(), AckRanges::default());
        let result =
            deliver(&TopicPartition::new("t", 0), &bytes, acquired, &mut ack_ranges, &mut |delivery| {
                if delivery.record.offset == failing { Err(()) } else { Ok(Acknowledgement::Accept) }
            });
        assert_eq!(result.is_err(), failing >= 0);
        ack_ranges.0
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_offsets_are_gaps() {
        assert_eq!(ack_ranges(&[7..8, 1..6], 0, -1), [(1..3, 1), (3..5, GAP), (5..6, 1), (7..8, 1)]);
    }

    #[test]
    fn the_records_of_a_truncated_batch_are_released() {
        assert_eq!(ack_ranges(&[0..3, 5..8], 1, -1), [(0..3, 1), (5..8, 2)]);
    }

    #[test]
    fn nothing_is_acknowledged_from_a_failed_record_on() {
        assert_eq!(ack_ranges(&[0..3, 5..8], 0, 6), [(0..3, 1), (5..6, 1)]);
    }
}
