//! Checks on untrusted message sets, shared by the fuzz target and the random smoke test.

use protocol::message_set::{
    DownConversion, Magic, UpConversion, down_convert, messages, seal_message, up_convert,
};
use protocol::records::{ValidationLimits, validate};

const NOW_MS: i64 = 1_700_000_000_000;
const MAX_BYTES: usize = 1 << 20;

/// Up-converts `bytes` unchanged and with the first CRC corrected, because random input would hardly ever
/// pass that check. Accepted input must yield a valid batch that round-trips through both message formats.
pub fn exercise_message_set(bytes: &[u8]) {
    check(bytes);
    let mut sealed = bytes.to_vec();
    seal_message(&mut sealed);
    check(&sealed);
}

fn check(bytes: &[u8]) {
    messages(bytes).for_each(drop);
    let limits = UpConversion { max_message_bytes: MAX_BYTES, max_plain_bytes: MAX_BYTES };
    let batch = match up_convert(bytes, limits) {
        Ok(batch) => batch,
        Err(error) => return assert!(!error.to_string().is_empty() && error.code().0 > 0),
    };
    let anything = ValidationLimits { max_message_bytes: usize::MAX, ..ValidationLimits::default() };
    let anything = ValidationLimits { message_timestamp_after_max_ms: i64::MAX, ..anything };
    let valid = validate(&batch, &anything, NOW_MS).expect("a converted batch is valid");
    for magic in [Magic::V0, Magic::V1] {
        let (max_bytes, max_plain_bytes) = (usize::MAX, 2 * MAX_BYTES);
        let wanted = DownConversion { magic, first_offset: 0, max_bytes, max_plain_bytes };
        let converted = down_convert(std::slice::from_ref(&batch), wanted).expect("no zstd");
        assert_eq!(converted.next_offset, i64::from(valid.record_count));
        let limits = UpConversion { max_message_bytes: usize::MAX, max_plain_bytes: 100 * MAX_BYTES };
        let again = up_convert(&converted.message_set, limits).expect("our own messages");
        let again = validate(&again, &anything, NOW_MS).expect("a converted batch is valid");
        assert_eq!(again.record_count, valid.record_count);
    }
}
