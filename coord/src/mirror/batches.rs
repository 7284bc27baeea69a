//! Validates a source's batches, and converts them for a mirror's log.
//!
//! Transactional batches and markers get a [translated](ProducerIdMap) producer id. Other batches lose theirs.
//! Offsets that the source no longer has are covered by empty batches.

use protocol::records::{
    self, BatchError, BatchView, Depth, Origin, ValidatedBatch, ValidationLimits, copy_with_producer_id,
    copy_without_producer,
};
use storage::{Offset, ProducerId};

use super::ProducerIdMap;

/// Bounds the empty batches for one gap, each of which covers 2^31 offsets.
const GAP_MAX: i64 = 1 << 46;

#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// A batch is corrupt or has a legacy message format.
    #[error("cannot read the record batch at offset {offset}: {error}{}", old_format_hint(error))]
    Unreadable {
        /// The fetch offset, or the end offset of the preceding batch.
        offset: i64,
        error: BatchError,
    },
    /// The target log ends inside a source batch.
    #[error(
        "the target partition ends at offset {end}, inside the source batch that starts at {base_offset}, so it is not a copy of this partition"
    )]
    EndInsideBatch {
        /// The target's log end offset.
        end: i64,
        /// The base offset of the source batch.
        base_offset: i64,
    },
}

fn old_format_hint(error: &BatchError) -> &'static str {
    match error {
        BatchError::OldMagic(_) => {
            "; it uses a message format older than Kafka 0.11, which source brokers keep writing if log.message.format.version says so. Such records cannot be copied: delete them in the source, or leave the topic out"
        }
        _ => "",
    }
}

/// Checks the header and the CRC. The source has validated the records.
pub fn validate(batch: &BatchView<'_>) -> Result<ValidatedBatch, BatchError> {
    let limits = ValidationLimits {
        origin: Origin::Replication,
        depth: Depth::Header,
        max_message_bytes: usize::MAX,
        ..ValidationLimits::default()
    };
    records::validate(batch.bytes(), &limits, 0)
}

/// Returns the batch as the mirror stores it. It is copied to `scratch` only if it changes.
pub fn translate<'a>(
    batch: &BatchView<'a>,
    validated: ValidatedBatch,
    ids: ProducerIdMap,
    scratch: &'a mut Vec<u8>,
) -> (&'a [u8], ValidatedBatch) {
    if !batch.has_producer_id() && !batch.is_transactional() {
        return (batch.bytes(), validated);
    }
    scratch.clear();
    if batch.has_producer_id() && (batch.is_transactional() || batch.is_control()) {
        let producer_id = ids.translate(ProducerId(batch.producer_id())).0;
        copy_with_producer_id(batch, producer_id, scratch);
        return (scratch, ValidatedBatch { producer_id, ..validated });
    }
    copy_without_producer(batch, scratch);
    let anonymous = ValidatedBatch {
        producer_id: records::NO_PRODUCER_ID,
        producer_epoch: records::NO_PRODUCER_EPOCH,
        base_sequence: records::NO_SEQUENCE,
        is_transactional: false,
        ..validated
    };
    (scratch, anonymous)
}

/// Whether a log that ends at `end` can be extended to `offset` with empty batches.
pub fn is_reachable(end: Offset, offset: Offset) -> bool {
    offset.0 < i64::MAX / 2 && offset.0.saturating_sub(end.0) <= GAP_MAX
}

#[cfg(test)]
mod tests {
    use protocol::records::{BatchBuilder, BatchOptions, EndTxnMarker, end_txn_marker};

    use super::*;

    #[test]
    fn only_transactions_keep_a_producer_id_and_the_summary_matches_the_copy() {
        let batch = |producer_id, is_transactional| {
            let options =
                BatchOptions { producer_id, is_transactional, base_sequence: 3, ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            builder.append(1, None, Some(b"v"), &[]);
            builder.build().expect("not compressed").to_vec()
        };
        let marker = end_txn_marker(7, 0, EndTxnMarker { committed: true, coordinator_epoch: 1 }, 0).to_vec();
        let (ids, translated) = (ProducerIdMap(1 << 50), (1 << 50) + 7);
        for (bytes, expected) in [
            (batch(-1, false), -1),
            (batch(7, false), -1),
            (batch(7, true), translated),
            (marker, translated),
        ] {
            let (original, mut scratch) = (BatchView::parse(&bytes).expect("a batch"), vec![9]);
            let (copy, summary) =
                translate(&original, validate(&original).expect("valid"), ids, &mut scratch);
            let copy = BatchView::parse(copy).expect("a batch");
            assert_eq!(validate(&copy).expect("a valid CRC"), summary);
            assert_eq!((copy.producer_id(), copy.payload()), (expected, original.payload()));
        }
    }

    #[test]
    fn an_absurd_offset_is_not_reachable() {
        assert!(is_reachable(Offset(0), Offset(1 << 40)));
        assert!(!is_reachable(Offset(0), Offset(1 << 50)));
        assert!(!is_reachable(Offset(i64::MAX - 9), Offset(i64::MAX)));
    }
}
