//! Durations in configs.

/// Parses an ISO 8601 duration like Java's `Duration`: `PnDTnHnMn.nS`.
pub fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut total = 0.0;
    for (mut rest, units) in [(date, &[('D', 86_400)][..]), (time, &[('H', 3_600), ('M', 60), ('S', 1)])] {
        for &(unit, seconds) in units {
            let Some((number, after)) = rest.split_once(unit) else { continue };
            let is_plain = number.chars().all(|next| next.is_ascii_digit() || next == '.' && unit == 'S');
            total += number.parse::<f64>().ok().filter(|_| is_plain)? * f64::from(seconds);
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some((total * 1000.0).round() as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_durations_are_rejected() {
        for text in ["", "P", "PT", "P1DT", "PT-1H", "P1H", "PT1M1H", "PT1.5H", "PT1e3S", "1H"] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn durations_are_read_and_never_negative(days in 0..9999i64, minutes in 0..999i64, ms in 0..1000i64, junk in "P[-0-9DTHMS.é]{0,30}") {
            prop_assert_eq!(duration_ms(&format!("p{days}dT{minutes}M0.{ms:03}S")), Some((days * 1440 + minutes) * 60_000 + ms));
            prop_assert!(duration_ms(&junk).is_none_or(|ms| ms >= 0));
        }
    }
}
