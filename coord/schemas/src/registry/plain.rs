//! Reads and writes the JSON of a version without a tree of values, unless it has metadata or rules. Replay and lookups spend most of
//! their time on this.

use std::borrow::Cow;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::schema::{Reference, Schema, Version};
use super::subject;
use crate::source::Format;

const TEXT_START: &str = r#","schema":""#;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Plain<'a> {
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
        let plain = Plain {
            deleted: self.is_deleted,
            guid: self.guid.hyphenated().encode_lower(&mut buffer),
            id: self.id,
            references: Cow::Borrowed(&schema.references),
            schema: Cow::Borrowed(&schema.text),
            schema_type: schema.format,
            subject: &self.subject,
            version: self.number,
        };
        serde_json::to_string(&plain).expect("it has no maps")
    }

    /// `None` if it takes [`Version::from_json`].
    pub(super) fn from_plain(json: &[u8]) -> Option<Version> {
        let json = std::str::from_utf8(json).ok()?;
        let (text, rest) = take_text(json).unzip();
        let plain = serde_json::from_str::<Plain<'_>>(rest.as_deref().unwrap_or(json))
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

/// The schema's text, and the JSON with an empty one. `None` after references, or if the text has an uncommon escape.
///
/// A schema is mostly quotes, and serde_json is optimized for long runs between escapes: it takes several times as long.
fn take_text(json: &str) -> Option<(String, String)> {
    let (head, tail) = json.split_at(json.find(TEXT_START)? + TEXT_START.len());
    // Behind a bracket, the key might be that of a reference.
    if head.contains('[') {
        return None;
    }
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
