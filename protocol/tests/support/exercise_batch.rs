//! Checks on untrusted record batches, shared by the fuzz target and the random smoke test.

use protocol::records::{
    BatchView, ControlRecord, Origin, RecordIter, ValidatedBatch, ValidationLimits, decompress, iter_batches,
    validate,
};

const NOW_MS: i64 = 1_700_000_000_000;
const MAX_BYTES: usize = 1 << 20;

/// Parses `bytes`, validates them for every origin, and checks the invariants of accepted batches. Also tries
/// them with a corrected CRC, because random input would hardly ever pass that check.
pub(crate) fn exercise_batch(bytes: &[u8]) {
    for batch in iter_batches(bytes).allow_truncated_tail().flatten() {
        read_records(&batch);
    }
    check(bytes);
    if let Ok(batch) = BatchView::parse(bytes) {
        let crc = batch.computed_crc();
        let mut with_valid_crc = bytes.to_vec();
        with_valid_crc[17..21].copy_from_slice(&crc.to_be_bytes());
        check(&with_valid_crc);
    }
}

fn check(bytes: &[u8]) {
    for origin in [Origin::Client, Origin::Coordinator, Origin::Replication] {
        for require_keys in [false, true] {
            let mut limits = ValidationLimits { origin, require_keys, ..ValidationLimits::default() };
            limits.decompression.max_bytes = MAX_BYTES;
            match validate(bytes, &limits, NOW_MS) {
                Ok(validated) => check_valid(bytes, &validated, origin),
                Err(error) => assert!(!error.to_string().is_empty() && error.code().0 > 0),
            }
        }
    }
}

/// An accepted batch must be fully readable, and remain valid after offset assignment.
fn check_valid(bytes: &[u8], validated: &ValidatedBatch, origin: Origin) {
    let batch = BatchView::parse(bytes).expect("a valid batch parses");
    assert_eq!(read_records(&batch), Some(validated.record_count as usize));

    let mut assigned = bytes.to_vec();
    validated.assign(&mut assigned, 1 << 40, 3, None);
    let replicated = ValidationLimits { origin: Origin::Replication, ..ValidationLimits::default() };
    let again = validate(&assigned, &replicated, NOW_MS).expect("an assigned batch can be copied");
    assert_eq!(again.max_timestamp, validated.max_timestamp);
    if origin != Origin::Replication {
        validated.assign(&mut assigned, 1 << 40, 3, Some(NOW_MS));
        validate(&assigned, &replicated, NOW_MS).expect("a LogAppendTime batch can be copied");
    }
}

/// The number of records, if all of them could be read.
fn read_records(batch: &BatchView<'_>) -> Option<usize> {
    let payload = decompress(batch, MAX_BYTES).ok()?;
    let mut count = 0;
    for record in RecordIter::new(batch, &payload) {
        let record = record.ok()?;
        let headers = record.headers.len();
        assert_eq!(record.headers.count(), headers);
        ControlRecord::parse(record.key, record.value);
        count += 1;
    }
    Some(count)
}
