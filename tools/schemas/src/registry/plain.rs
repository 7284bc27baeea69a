//! Reads and writes the JSON of a version without a tree of values, unless it has metadata or rules. Replay and lookups spend most of
//! their time on this.

use std::borrow::Cow;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::schema::{Reference, Schema, Version};
use super::subject;
use crate::source::Format;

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
        let plain =
            serde_json::from_slice::<Plain<'_>>(json).ok().filter(|it| it.id > 0 && it.version > 0)?;
        Some(Version {
            subject: subject::qualify(plain.subject, "").into(),
            number: plain.version,
            id: plain.id,
            guid: plain.guid.parse().ok()?,
            schema: Schema {
                format: plain.schema_type,
                text: plain.schema.into(),
                references: plain.references.into(),
                ..Schema::default()
            },
            is_deleted: plain.deleted,
            fingerprint: OnceLock::new(),
        })
    }
}
