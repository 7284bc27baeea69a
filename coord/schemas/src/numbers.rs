//! A canonical form for JSON numbers. Clients parse a schema and print it again, so `0.0001` may arrive as
//! `1.0E-4`, and `1.0` as `1`.

use crate::json::Json;

/// Puts all numbers into scientific notation. Integers keep their digits; the others are rounded to doubles,
/// as clients do.
pub(crate) fn canonicalize(json: &mut Json) {
    match json {
        Json::Number(number) => *number = canonical(number),
        Json::Array(elements) => elements.iter_mut().for_each(canonicalize),
        Json::Object(members) => members.iter_mut().for_each(|(_, value)| canonicalize(value)),
        _ => {}
    }
}

fn canonical(number: &str) -> String {
    let digits = number.trim_start_matches('-');
    match digits.trim_end_matches('0').split_at_checked(1) {
        Some((first, rest)) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            let (sign, point) =
                (&number[..number.len() - digits.len()], if rest.is_empty() { "" } else { "." });
            format!("{sign}{first}{point}{rest}e{}", digits.len() - 1)
        }
        _ => number.parse::<f64>().map_or_else(|_| number.to_owned(), |value| format!("{value:e}")),
    }
}
