//! Ids as Kafka's tools and files write them: 22 characters of URL-safe base64 without padding
//! (`org.apache.kafka.common.Uuid`).

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use uuid::Uuid;

/// Like Java's decoder, ignores the four unused bits of the last character.
const BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// Formats an id.
pub fn uuid_text(id: Uuid) -> String {
    BASE64.encode(id.as_bytes())
}

/// Parses the format of [`uuid_text`].
pub fn parse_uuid_text(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&BASE64.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip_through_the_kafka_format() {
        // org.apache.kafka.common.Uuid: METADATA_TOPIC_ID is 0, 1.
        assert_eq!(uuid_text(Uuid::from_u128(1)), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(uuid_text(Uuid::from_u128(u128::MAX)), "_____________________w");
        let mixed = Uuid::from_u128(0x0123_4567_89ab_cdef_fedc_ba98_7654_3210);
        assert_eq!(uuid_text(mixed), "ASNFZ4mrze_-3LqYdlQyEA");
        for id in [Uuid::nil(), Uuid::max(), mixed] {
            assert_eq!(parse_uuid_text(&uuid_text(id)), Some(id));
        }
        assert_eq!(parse_uuid_text("AAAAAAAAAAAAAAAAAAAAAf"), Some(Uuid::from_u128(1)), "unused bits");
        assert_eq!(parse_uuid_text("AAAAAAAAAAAAAAAAAAAAAQ=="), None, "padding");
        for invalid in
            ["", "short", "AAAAAAAAAAAAAAAAAAAAAQA", "AAAAAAAAAAAAAAAAAAAA+Q", "äAAAAAAAAAAAAAAAAAAAAQ"]
        {
            assert_eq!(parse_uuid_text(invalid), None, "{invalid}");
        }
    }
}
