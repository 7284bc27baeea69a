//! Reads and writes the JSON of a version without building a `serde_json::Value`, unless it has metadata or
//! rules. Replay and lookups spend most of their time on this.

use std::borrow::Cow;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::schema::{Reference, Schema, Version};
use super::subject;
use crate::source::Format;

const TEXT_START: &str = r#","schema":""#;

/// For each byte, how many backslashes precede it in a JSON string, and which character follows them. A table
/// needs no branches.
static ESCAPES: [(u8, u8); 256] = {
    let (mut table, mut byte) = ([(0, 0); 256], 0);
    while byte < table.len() {
        table[byte] = match byte as u8 {
            b'\n' => (1, b'n'),
            other => (matches!(other, b'"' | b'\\') as u8, other),
        };
        byte += 1;
    }
    table
};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct VersionJson<'a> {
    deleted: bool,
    guid: &'a str,
    id: i32,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    references: Cow<'a, [Reference]>,
    schema: Cow<'a, str>,
    schema_type: Format,
    subject: &'a str,
    version: i32,
}

impl Version {
    /// [`Version::to_json`] as text.
    pub fn to_text(&self) -> String {
        let (schema, mut buffer) = (&self.schema, uuid::Uuid::encode_buffer());
        if !schema.metadata.is_null() || !schema.rule_set.is_null() {
            return self.to_json().to_string();
        }
        let mut plain = VersionJson {
            deleted: self.is_deleted,
            guid: self.guid.hyphenated().encode_lower(&mut buffer),
            id: self.id,
            references: Cow::Borrowed(&schema.references),
            schema: Cow::Borrowed(""),
            schema_type: schema.format,
            subject: &self.subject,
            version: self.number,
        };
        let to_string = |plain: &VersionJson<'_>| {
            serde_json::to_string(plain).expect("a struct without maps always serializes")
        };
        put_text(&to_string(&plain), &schema.text).unwrap_or_else(|| {
            plain.schema = Cow::Borrowed(&schema.text);
            to_string(&plain)
        })
    }

    /// The fast path for parsing a version. `None` means that the caller must fall back to
    /// [`Version::from_json`].
    pub(super) fn from_plain(json: &[u8]) -> Option<Version> {
        let json = std::str::from_utf8(json).ok()?;
        let (text, rest) = take_text(json).unzip();
        let plain = serde_json::from_str::<VersionJson<'_>>(rest.as_deref().unwrap_or(json))
            .ok()
            .filter(|it| it.id > 0 && it.version > 0)?;
        Some(Version {
            subject: subject::qualify(plain.subject, "").into(),
            number: plain.version,
            id: plain.id,
            guid: plain.guid.parse().ok()?,
            schema: Schema {
                format: plain.schema_type,
                text: text.unwrap_or_else(|| plain.schema.into()),
                references: plain.references.into(),
                ..Schema::default()
            },
            is_deleted: plain.deleted,
            fingerprint: OnceLock::new(),
        })
    }
}

/// Splits the JSON before the first character of the schema's text. `None` if references precede it, because
/// the key might be that of a reference.
fn split_at_text(json: &str) -> Option<(&str, &str)> {
    let start = json.as_bytes().windows(TEXT_START.len()).position(|bytes| bytes == TEXT_START.as_bytes())?;
    Some(json.split_at(start + TEXT_START.len())).filter(|(head, _)| !head.contains('['))
}

/// The inverse of [`take_text`].
fn put_text(json: &str, text: &str) -> Option<String> {
    let (head, tail) = split_at_text(json)?;
    if text.bytes().fold(false, |found, byte| found | (byte < 0x20 && byte != b'\n')) {
        return None;
    }
    // Summing in `u8` lets the compiler use more SIMD lanes.
    let count =
        |chunk: &[u8]| chunk.iter().map(|byte| u8::from(matches!(byte, b'"' | b'\\' | b'\n'))).sum::<u8>();
    let text_end =
        head.len() + text.len() + text.as_bytes().chunks(128).map(count).map(usize::from).sum::<usize>();
    // The extra byte is for the newline that ends an HTTP response.
    let mut output = Vec::with_capacity(text_end + tail.len() + 1);
    output.extend_from_slice(head.as_bytes());
    output.resize(text_end, b'\\');
    let mut length = head.len();
    for byte in text.bytes() {
        let (backslashes, character) = ESCAPES[usize::from(byte)];
        length += usize::from(backslashes) + 1;
        output[length - 1] = character;
    }
    output.extend_from_slice(tail.as_bytes());
    String::from_utf8(output).ok()
}

/// The schema's text, and the JSON with an empty one. `None` if references precede the text, or if the text
/// has an uncommon escape.
///
/// A schema has many escaped quotes, and serde_json is optimized for long runs between escapes: it takes
/// several times as long.
fn take_text(json: &str) -> Option<(String, String)> {
    let (head, tail) = split_at_text(json)?;
    let (mut bytes, mut text, mut length) = (tail.bytes(), vec![0; tail.len()], 0);
    loop {
        text[length] = match bytes.next()? {
            b'"' => break,
            b'\\' => match bytes.next()? {
                byte @ (b'"' | b'\\') => byte,
                b'n' => b'\n',
                _ => return None,
            },
            ..0x20 => return None,
            byte => byte,
        };
        length += 1;
    }
    let text = std::str::from_utf8(&text[..length]).ok()?.to_owned();
    Some((text, [head, "\"", &tail[tail.len() - bytes.len()..]].concat()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(61), ..ProptestConfig::default() })]

        #[test]
        fn the_text_of_a_version_equals_its_json(text in r#"[a"\\\n\[é🙂\x7f]{0,20}[\x00-\x1f]?"#, subject in r#"[a"\[]{1,3}"#) {
            let version = Version {
                subject: subject.into(),
                number: 1,
                id: 2,
                guid: uuid::Uuid::max(),
                schema: Schema { text, ..Schema::default() },
                is_deleted: false,
                fingerprint: OnceLock::new(),
            };
            prop_assert_eq!(version.to_text(), version.to_json().to_string());
        }
    }
}
