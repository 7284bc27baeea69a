//! Decimals: JSON numbers, and the two's complement of their unscaled value.

use num_bigint::{BigInt, Sign};

/// The maximum size of a decimal that is converted to a number, which takes quadratic time. Longer values are
/// shown as bytes.
const BYTES_MAX: usize = 512;

/// The shortest encoding of a JSON number; `None` if it exceeds the precision or the scale.
pub(crate) fn to_bytes((precision, scale): (usize, usize), number: &str) -> Option<Vec<u8>> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole.trim_start_matches('-'), fraction].concat();
    let digits = all.trim_matches('0');
    if digits.is_empty() {
        return Some(vec![0]);
    }
    let trailing_zeros = all.len() - all.trim_end_matches('0').len();
    let shift =
        i64::from(exponent.parse::<i32>().ok()?) + (scale + trailing_zeros) as i64 - fraction.len() as i64;
    let zeros = usize::try_from(shift).ok().filter(|zeros| digits.len() + zeros <= precision)?;
    let unscaled: BigInt = [digits, &"0".repeat(zeros)].concat().parse().ok()?;
    Some(if whole.starts_with('-') { -unscaled } else { unscaled }.to_signed_bytes_be())
}

/// The JSON number of an encoding.
pub(crate) fn to_number(scale: usize, bytes: &[u8]) -> Option<String> {
    let (sign, digits) = digits_of(bytes)?;
    let mut digits = "0".repeat((scale + 1).saturating_sub(digits.len())) + &digits;
    if scale > 0 {
        digits.insert(digits.len() - scale, '.');
    }
    Some(if sign == Sign::Minus { format!("-{digits}") } else { digits })
}

/// Whether a JSON string is treated as Avro's JSON encoding of a decimal. A number with a decimal point or
/// comma is not: read as bytes, `"12.50"` would become a different amount.
pub(crate) fn is_encoding(precision: usize, text: &str, bytes: &[u8]) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.strip_prefix('-').unwrap_or(text).split_once(['.', ',']);
    let is_amount = parts.is_some_and(|(whole, fraction)| is_digits(whole) && is_digits(fraction));
    let fits =
        bytes.len() > BYTES_MAX || digits_of(bytes).is_some_and(|(_, digits)| digits.len() <= precision);
    fits && !is_amount
}

fn digits_of(bytes: &[u8]) -> Option<(Sign, String)> {
    let unscaled = (1..=BYTES_MAX).contains(&bytes.len()).then(|| BigInt::from_signed_bytes_be(bytes))?;
    Some((unscaled.sign(), unscaled.magnitude().to_string()))
}
