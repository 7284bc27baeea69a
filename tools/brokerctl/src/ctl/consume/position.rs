//! The syntax of a position in a partition.

use crate::client::{LogPosition, OffsetSpec};
use crate::ctl::time::{TIMESTAMP_HELP, parse_timestamp};

/// Parses `earliest`, `latest`, an offset, `-N` or `@TIME`.
pub(crate) fn parse_position(text: &str) -> Result<LogPosition, String> {
    match text {
        "earliest" | "beginning" => Ok(LogPosition::Spec(OffsetSpec::Earliest)),
        "latest" | "end" => Ok(LogPosition::Spec(OffsetSpec::Latest)),
        _ => {
            if let Some(at) = text.strip_prefix('@') {
                return parse_timestamp(at).map(|at| LogPosition::Spec(OffsetSpec::Timestamp(at)));
            }
            let invalid = |_| {
                format!(
                    "expected earliest, latest, an offset, -N for the last N offsets, or @TIME ({TIMESTAMP_HELP}); got '{text}'"
                )
            };
            match text.parse::<i64>().map_err(invalid)? {
                offset if offset < 0 => Ok(LogPosition::BeforeEnd(offset.saturating_neg())),
                offset => Ok(LogPosition::Offset(offset)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_names_offsets_distances_and_times() {
        assert_eq!(parse_position("earliest"), Ok(LogPosition::Spec(OffsetSpec::Earliest)));
        assert_eq!(parse_position("latest"), Ok(LogPosition::Spec(OffsetSpec::Latest)));
        assert_eq!(parse_position("42"), Ok(LogPosition::Offset(42)));
        assert_eq!(parse_position("-10"), Ok(LogPosition::BeforeEnd(10)));
        assert_eq!(
            parse_position("@1700000000000"),
            Ok(LogPosition::Spec(OffsetSpec::Timestamp(1_700_000_000_000)))
        );
        assert_eq!(parse_position("@1970-01-02"), Ok(LogPosition::Spec(OffsetSpec::Timestamp(86_400_000))));
        for bad in ["", "soon", "@", "@-3", "1.5"] {
            assert!(parse_position(bad).is_err(), "{bad} was accepted");
        }
    }
}
