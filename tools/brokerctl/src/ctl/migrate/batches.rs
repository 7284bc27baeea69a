//! Converts fetched source batches for appending to the target: the same batches at the same offsets, without
//! gaps.
//!
//! Only committed transactional records are copied. Transaction markers, aborted batches and compacted
//! records leave gaps, which are filled with empty batches. The target log therefore has the source's end
//! offset, and committed offsets are valid in both clusters.

pub(crate) use coord::mirror::batches::ConvertError;
use protocol::client::isolation::AbortedTransactions;
use protocol::records::{copy_without_producer, fill_gap, iter_batches};

/// Batches to append to a target partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ConvertedBatches {
    /// The concatenated batches.
    pub bytes: Vec<u8>,
    /// The target's log end offset after the append.
    pub end: i64,
    pub record_count: u64,
}

/// Converts the records fetched at `position` for a target log that ends at `target_end`, which is at most
/// `position`.
pub(crate) fn convert(
    records: &[u8],
    mut aborted: AbortedTransactions,
    target_end: i64,
    position: i64,
) -> Result<ConvertedBatches, ConvertError> {
    let mut converted = ConvertedBatches { end: target_end, ..ConvertedBatches::default() };
    // The end offset of the scanned batches, including skipped ones.
    let mut scanned_end = target_end;
    for batch in iter_batches(records).allow_truncated_tail() {
        let unreadable = |error| ConvertError::Unreadable { offset: scanned_end.max(position), error };
        let batch = batch.map_err(unreadable)?;
        batch.check_crc().map_err(unreadable)?;
        let is_skipped = aborted.is_aborted(&batch) || batch.is_control();
        if batch.next_offset() <= target_end {
            continue;
        }
        scanned_end = scanned_end.max(batch.next_offset());
        if is_skipped {
            continue;
        }
        if batch.base_offset() < converted.end {
            return Err(ConvertError::EndInsideBatch {
                end: converted.end,
                base_offset: batch.base_offset(),
            });
        }
        fill_gap(converted.end, batch.base_offset(), &mut converted.bytes);
        copy_without_producer(&batch, &mut converted.bytes);
        converted.end = batch.next_offset();
        converted.record_count += u64::try_from(batch.record_count()).unwrap_or(0);
    }
    fill_gap(converted.end, scanned_end, &mut converted.bytes);
    converted.end = scanned_end;
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::messages::fetch::AbortedTransaction;
    use protocol::records::{BatchBuilder, BatchOptions, EndTxnMarker, RecordIter, assign, end_txn_marker};

    /// A batch of `count` records at `base_offset`, transactional if `producer` is set.
    fn batch(base_offset: i64, count: i32, producer: Option<i64>) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset,
            producer_id: producer.unwrap_or(-1),
            producer_epoch: if producer.is_some() { 0 } else { -1 },
            base_sequence: if producer.is_some() { 0 } else { -1 },
            is_transactional: producer.is_some(),
            ..BatchOptions::default()
        });
        for number in 0..count {
            builder.append(number.into(), None, Some(b"v"), &[]);
        }
        builder.build().expect("not compressed").to_vec()
    }

    fn marker(offset: i64, producer: i64, committed: bool) -> Vec<u8> {
        let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
        let mut bytes = end_txn_marker(producer, 0, marker, 0).to_vec();
        assign(&mut bytes, offset, 0, None);
        bytes
    }

    /// Returns the offsets of all records, and asserts that the batches are contiguous and have no producer
    /// id.
    fn offsets(converted: &ConvertedBatches, from: i64) -> Vec<i64> {
        let (mut next, mut offsets) = (from, Vec::new());
        for batch in iter_batches(&converted.bytes) {
            let batch = batch.expect("a batch").checked().expect("a valid batch");
            assert_eq!(batch.base_offset(), next);
            assert!(!batch.has_producer_id() && !batch.is_control());
            next = batch.next_offset();
            let records = RecordIter::new(&batch, batch.payload());
            offsets.extend(records.map(|record| record.expect("a record").offset));
        }
        assert_eq!(next, converted.end);
        assert_eq!(converted.record_count, offsets.len() as u64);
        offsets
    }

    #[test]
    fn committed_records_keep_their_offsets_and_gaps_are_filled() {
        let log = [
            batch(5, 2, None),
            // Compaction has removed offsets 7 to 9.
            batch(10, 1, Some(1)),
            batch(11, 2, Some(2)),
            marker(13, 1, false),
            marker(14, 2, true),
            batch(15, 1, None),
            marker(16, 3, true),
        ]
        .concat();
        let aborted = || {
            let transaction = AbortedTransaction { producer_id: 1, first_offset: 10, ..Default::default() };
            AbortedTransactions::new(Some(&[transaction]))
        };
        let all = convert(&log, aborted(), 0, 5).expect("valid batches");
        assert_eq!(offsets(&all, 0), [5, 6, 11, 12, 15]);
        assert_eq!(all.end, 17, "like the source, the copy ends after the last marker");
        let rest = convert(&log, aborted(), 13, 13).expect("valid batches");
        assert_eq!((offsets(&rest, 13), rest.end), (vec![15], 17));
        assert_eq!(
            convert(&log, aborted(), 17, 17).expect("valid batches"),
            ConvertedBatches { end: 17, ..Default::default() }
        );
    }

    #[test]
    fn a_long_aborted_transaction_is_skipped_incrementally() {
        let transaction = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        let converted = convert(&batch(0, 3, Some(1)), AbortedTransactions::new(Some(&[transaction])), 0, 0);
        let converted = converted.expect("valid batches");
        assert_eq!((offsets(&converted, 0), converted.end), (vec![], 3));
    }

    #[test]
    fn misaligned_corrupt_and_legacy_batches_are_rejected() {
        let none = || AbortedTransactions::new(None);
        assert!(matches!(
            convert(&batch(0, 5, None), none(), 3, 3),
            Err(ConvertError::EndInsideBatch { end: 3, base_offset: 0 })
        ));
        let mut damaged = batch(0, 1, None);
        *damaged.last_mut().expect("bytes") ^= 1;
        assert!(matches!(convert(&damaged, none(), 0, 0), Err(ConvertError::Unreadable { .. })));
        let mut old = batch(4, 1, None);
        old[16] = 1;
        let error = convert(&old, none(), 4, 4).expect_err("an old format");
        assert!(error.to_string().contains("older than Kafka 0.11"), "{error}");
    }
}
