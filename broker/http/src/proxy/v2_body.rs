//! Splits the body of a v2 produce request. Its records are parsed one by one, because parsed JSON takes many
//! times the memory of its text.

use schemas::json::{Json, Scanner};

use super::context::RECORDS_MAX;

/// Returns the body with an emptied `records` array, and the text of that array's elements, up to one more
/// than the limit.
pub(crate) fn split(body: &[u8]) -> (Vec<u8>, Vec<&[u8]>) {
    let (mut envelope, mut records, mut scanner) = (Vec::new(), Vec::new(), Scanner::default());
    // `start` is the first byte that is in neither result yet. `member_start` follows the last bracket or
    // comma of the outer object.
    let (mut start, mut member_start) = (0, 0);
    let (mut depth, mut is_in_records) = (0, false);
    for (index, &byte) in body.iter().enumerate().filter(|(_, byte)| scanner.is_structural(**byte)) {
        depth += i64::from(matches!(byte, b'{' | b'['));
        match (depth, byte) {
            (1, b'{' | b',') => member_start = index + 1,
            (2, b'[') if is_records_key(&body[std::mem::replace(&mut member_start, index)..index]) => {
                envelope.extend(&body[start..=index]);
                (start, is_in_records) = (index + 1, true);
                records.clear();
            }
            (2, b',' | b']') if is_in_records => {
                let is_empty_array =
                    byte == b']' && records.is_empty() && body[start..index].trim_ascii().is_empty();
                if !is_empty_array && records.len() <= RECORDS_MAX {
                    records.push(&body[start..index]);
                }
                is_in_records = byte == b',';
                start = index + usize::from(is_in_records);
            }
            _ => {}
        }
        depth -= i64::from(matches!(byte, b'}' | b']'));
    }
    envelope.extend(&body[start..]);
    (envelope, records)
}

fn is_records_key(text: &[u8]) -> bool {
    let key = text
        .trim_ascii()
        .strip_suffix(b":")
        .filter(|key| key.trim_ascii().starts_with(b"\"") && key.len() < 1024);
    key.is_some_and(|key| Json::parse(key).is_ok_and(|key| key.as_str() == Some("records")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records of a body; `None` if the envelope or any record is invalid.
    fn records(body: &[u8]) -> Option<Vec<Json>> {
        let (envelope, records) = split(body);
        let has_array = Json::parse(&envelope).ok()?.get("records").and_then(Json::as_array).is_some();
        let records = records.into_iter().map(|text| Json::parse(text).ok()).collect::<Option<_>>()?;
        Some(if has_array { records } else { Vec::new() })
    }

    #[test]
    fn splitting_agrees_with_parsing_after_any_one_byte_is_removed_or_doubled() {
        let body =
            br#"{"a":[1,{"records":[2]}], "records" : [ {"value":["],\"",{}]}, 3 ,[4]],"b":"[", "c":[]}"#;
        assert_eq!(split(body).1.len(), 3);
        for (index, copies) in (0..body.len()).flat_map(|index| [(index, 0), (index, 2)]) {
            let changed = [&body[..index], &body[index..=index].repeat(copies), &body[index + 1..]].concat();
            let parsed = Json::parse(&changed).ok();
            let expected =
                parsed.map(|json| json.get("records").and_then(Json::as_array).unwrap_or_default().to_vec());
            assert_eq!(records(&changed), expected, "{}", changed.escape_ascii());
        }
    }
}
