//! Timestamps on the command line and in output. Only UTC and numeric offsets are supported, not named time
//! zones.

use std::time::{SystemTime, UNIX_EPOCH};

use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::parsing::Parsed;
use time::{Duration, OffsetDateTime};

const SECOND_MS: i64 = 1000;
const MINUTE_MS: i64 = 60 * SECOND_MS;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The Gregorian calendar repeats after 400 years.
const CYCLE_YEARS: i64 = 400;
const CYCLE_MS: i64 = 146_097 * DAY_MS;

const DATE: &[BorrowedFormatItem<'_>] = format_description!("[year]-[month]-[day]");
/// `T12:30`, `T12:30:45` or `T12:30:45.123`; a space may replace the `T`.
const TIME: &[BorrowedFormatItem<'_>] = format_description!(
    version = 2,
    "[first [T][ ]][hour padding:none]:[minute padding:none]\
     [optional [:[second padding:none][optional [.[subsecond]]]]]"
);
/// `Z`, `+0200`, `+02:00` or `+02`.
const OFFSET: &[BorrowedFormatItem<'_>] = format_description!(
    version = 2,
    "[first [Z][z][[offset_hour sign:mandatory][offset_minute]]\
     [[offset_hour sign:mandatory padding:none][optional [:[offset_minute padding:none]]]]]"
);

/// The accepted timestamp formats, for `--help` and errors.
pub(crate) const TIMESTAMP_HELP: &str = "2026-01-31, 2026-01-31T12:30:00Z, 2026-01-31T12:30+02:00 (UTC if there is no offset), \
                               -90s, -15m, -2h or -7d relative to now, or milliseconds since the Unix epoch";

/// The wall clock, in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}

/// Parses a timestamp into milliseconds since the Unix epoch. Relative times count back from `now_ms`.
pub(crate) fn parse_timestamp_at(text: &str, now_ms: i64) -> Result<i64, String> {
    let parsed = match text.strip_prefix('-') {
        Some(ago) => duration_ms(ago).and_then(|ago| now_ms.checked_sub(ago)),
        None => unsigned(text).or_else(|| date_time_ms(text)),
    };
    parsed
        .filter(|at| *at >= 0)
        .ok_or_else(|| format!("invalid timestamp '{text}': expected {TIMESTAMP_HELP}"))
}

/// [`parse_timestamp_at`] relative to the wall clock, as a value parser for options.
pub(crate) fn parse_timestamp(text: &str) -> Result<i64, String> {
    parse_timestamp_at(text, now_ms())
}

/// `90s`, `15m`, `2h` or `7d`.
fn duration_ms(text: &str) -> Option<i64> {
    let unit = match text.chars().last()? {
        's' => SECOND_MS,
        'm' => MINUTE_MS,
        'h' => HOUR_MS,
        'd' => DAY_MS,
        _ => return None,
    };
    unsigned(&text[..text.len() - 1])?.checked_mul(unit)
}

/// A decimal number without a sign.
fn unsigned(text: &str) -> Option<i64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// A date, optionally followed by a time (default: midnight) and then an offset (default: UTC).
fn date_time_ms(text: &str) -> Option<i64> {
    let mut parsed = Parsed::new().with_hour_24(0)?.with_offset_hour(0)?;
    let mut rest = parsed.parse_items(text.as_bytes(), DATE).ok()?;
    for part in [TIME, OFFSET] {
        if !rest.is_empty() {
            rest = parsed.parse_items(rest, part).ok()?;
        }
    }
    // `time` allows offsets of up to 25 hours, RFC 3339 only of less than a day.
    let at = OffsetDateTime::try_from(parsed)
        .ok()
        .filter(|at| rest.is_empty() && at.offset().whole_hours().abs() < 24)?;
    Some(at.unix_timestamp() * SECOND_MS + i64::from(at.millisecond()))
}

/// Formats a timestamp as `2026-01-31T12:30:00.000Z`.
pub(crate) fn utc_text(at_ms: i64) -> String {
    // A record can have any timestamp, but `time` ends at the year 9999: count whole cycles separately.
    let at = OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(at_ms.rem_euclid(CYCLE_MS));
    let year = i64::from(at.year()) + at_ms.div_euclid(CYCLE_MS) * CYCLE_YEARS;
    let (month, day) = (u8::from(at.month()), at.day());
    let (hour, minute, second, millisecond) = at.to_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
}

/// `40 s`, `12 min`, `3 h 5 min`, `2 days`.
pub(crate) fn duration_text(time: std::time::Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    #[test]
    fn durations_are_formatted_in_a_suitable_unit() {
        for (seconds, text) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (11_100, "3 h 5 min"), (200_000, "2 days")]
        {
            assert_eq!(duration_text(std::time::Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn every_timestamp_format_is_parsed() {
        for (text, ms) in [
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400_000),
            ("2023-11-14T22:13:20Z", NOW),
            ("2023-11-14T22:13:20z", NOW),
            ("2023-11-14 22:13:20", NOW),
            ("2023-11-15T00:13:20+02:00", NOW),
            ("2023-11-15T00:13:20+02", NOW),
            ("2023-11-15T0:13:20+2", NOW),
            ("2023-11-15T0:18:20+2:5", NOW),
            ("2023-11-14T17:13:20-05:00", NOW),
            ("2023-11-14T21:43:20-00:30", NOW),
            ("2023-11-15T21:13:20+23", NOW),
            ("1970-01-01T1:2:3", 3_723_000),
            ("1969-12-31T23:00-01:00", 0),
            ("9999-12-31T23:59:59.999-01:00", 253_402_304_399_999),
            ("2023-11-14T22:13:20.5Z", NOW + 500),
            ("2023-11-14T22:13:20.123999999999", NOW + 123),
            ("2023-11-14T22:13", NOW - 20_000),
            ("2023-11-15T00:13+02:00", NOW - 20_000),
            ("1700000000000", NOW),
            ("0", 0),
            ("-90s", NOW - 90_000),
            ("-15m", NOW - 900_000),
            ("-2h", NOW - 7_200_000),
            ("-7d", NOW - 604_800_000),
        ] {
            assert_eq!(parse_timestamp_at(text, NOW), Ok(ms), "{text}");
        }
    }

    #[test]
    fn an_offset_needs_no_colon() {
        for (text, ms) in [
            ("2026-01-31T12:30:00+0200", 1_769_855_400_000),
            ("2023-11-14T17:13:20-0500", NOW),
            ("2023-11-15T03:43:20.250+0530", NOW + 250),
            ("2023-11-14T21:53:20-0020", NOW),
            ("2023-11-14T22:13:20+0000", NOW),
        ] {
            assert_eq!(parse_timestamp_at(text, NOW), Ok(ms), "{text}");
        }
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "soon",
            "2023-02-29",
            "2100-02-29",
            "2024-13-01",
            "2024-04-31",
            "2024-01-00",
            "1969-12-31",
            "2024-01-01T24:00",
            "2024-01-01T25:00",
            "2024-01-01T10:60",
            "2016-12-31T23:59:60Z",
            "2024-01-01T10:00:00.",
            "2024-01-01T10:00+24:00",
            "2024-01-01T10:00+0260",
            "2024-01-01T10:00+020",
            "2024-01-01T10:00Z ",
            "2024-01-01Z",
            "2024-01-01T",
            "2024-01-01T10",
            "2024-1-1",
            "-5",
            "-5y",
            "-s",
            "99999999999999999999",
            "日本語日本語日本語",
        ] {
            let error = parse_timestamp_at(text, NOW).expect_err(text);
            assert!(error.starts_with(&format!("invalid timestamp '{text}'")), "{error}");
        }
    }

    #[test]
    fn every_day_of_eight_centuries_survives_formatting_and_parsing() {
        for day in -100_000..192_000 {
            let at_ms = day * DAY_MS + 45_296_789;
            assert_eq!(date_time_ms(&utc_text(at_ms)), Some(at_ms));
        }
    }

    #[test]
    fn any_record_timestamp_can_be_formatted() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (NOW + 7, "2023-11-14T22:13:20.007Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
            (i64::MAX, "292278994-08-17T07:12:55.807Z"),
            (i64::MIN, "-292275055-05-16T16:47:04.192Z"),
        ] {
            assert_eq!(utc_text(ms), text);
        }
    }
}
