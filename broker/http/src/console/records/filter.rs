//! What is looked for in records. Letters of ASCII match in whatever case; everything else byte by byte.

use protocol::records::Record;

/// Which records are wanted.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    key: Option<Vec<u8>>,
    text: Option<Vec<u8>>,
}

impl Filter {
    /// Those with `key` in their key, and `text` in key, value or headers.
    pub fn new(key: Option<&str>, text: Option<&str>) -> Filter {
        let lower = |wanted: &str| wanted.to_ascii_lowercase().into_bytes();
        Filter { key: key.map(lower), text: text.map(lower) }
    }

    /// Whether a record is wanted.
    pub fn takes(&self, record: &Record<'_>) -> bool {
        let has = |part: Option<&[u8]>, wanted: &[u8]| part.is_some_and(|part| contains(part, wanted));
        let key = self.key.as_ref().is_none_or(|wanted| has(record.key, wanted));
        key && self.text.as_ref().is_none_or(|wanted| {
            has(record.key, wanted)
                || has(record.value, wanted)
                || record
                    .headers
                    .clone()
                    .any(|header| contains(header.key, wanted) || has(header.value, wanted))
        })
    }
}

/// Whether `part` has `wanted`, which is in small letters.
fn contains(part: &[u8], wanted: &[u8]) -> bool {
    let Some((first, rest)) = wanted.split_first() else { return true };
    let upper = first.to_ascii_uppercase();
    let mut left = part;
    while let Some(at) = left.iter().position(|byte| byte == first || *byte == upper) {
        left = &left[at + 1..];
        match left.get(..rest.len()) {
            Some(next) if next.eq_ignore_ascii_case(rest) => return true,
            Some(_) => {}
            None => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_found_wherever_they_stand() {
        for (part, wanted, found) in [
            ("", "", true),
            ("abc", "", true),
            ("abc", "abc", true),
            ("ABC", "bc", true),
            ("aabaab", "aab", true),
            ("ababac", "abac", true),
            ("abc", "abcd", false),
            ("", "a", false),
            ("Zürich", "zürich", true),
        ] {
            assert_eq!(contains(part.as_bytes(), wanted.as_bytes()), found, "{part} {wanted}");
        }
        assert!(contains(&[0xff, 0, 0x80], &[0, 0x80]));
    }
}
