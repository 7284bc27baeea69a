//! A dead letter (KIP-1191), and the part of a record that is sent again.

use std::str::FromStr;

use protocol::records::{BatchBuilder, Record, RecordHeader};

use crate::client::TopicPartition;

const HEADER_PREFIX: &str = "__dlq.errors.";

/// A record's key, value and headers, excluding the dead-letter headers.
#[derive(Clone)]
pub(crate) struct RecordContents {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The encoded size of the record that the contents came from.
    pub bytes: usize,
}

impl RecordContents {
    pub(crate) fn from_record(record: &Record<'_>) -> RecordContents {
        let original_headers =
            record.headers.clone().filter(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes()));
        RecordContents {
            key: record.key.map(Vec::from),
            value: record.value.map(Vec::from),
            headers: original_headers
                .map(|header| (header.key.to_vec(), header.value.map(Vec::from)))
                .collect(),
            bytes: record.size,
        }
    }

    pub(crate) fn has_key_and_value_of(&self, other: &RecordContents) -> bool {
        self.key == other.key && self.value == other.value
    }

    pub(crate) fn append_to(&self, batch: &mut BatchBuilder, timestamp_ms: i64) {
        let headers: Vec<_> =
            self.headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
        batch.append(timestamp_ms, self.key.as_deref(), self.value.as_deref(), &headers);
    }
}

pub(crate) struct DeadLetter {
    pub source: TopicPartition,
    pub source_offset: i64,
    /// `None` if the record must be read from its source.
    pub copy: Option<RecordContents>,
}

impl DeadLetter {
    pub(crate) fn belongs_to_group(record: &Record<'_>, group: &str) -> bool {
        header(record, "group").is_some_and(|header| header.value == Some(group.as_bytes()))
    }

    /// `None` if the headers name no valid source.
    pub(crate) fn parse(record: &Record<'_>) -> Option<DeadLetter> {
        // Kafka does not mark a dead letter without a copy.
        let is_copy = header(record, "incomplete").is_none() && record.key.or(record.value).is_some();
        Some(DeadLetter {
            source: TopicPartition { topic: field(record, "topic")?, partition: field(record, "partition")? },
            source_offset: field(record, "offset").filter(|offset: &i64| *offset >= 0)?,
            copy: is_copy.then(|| RecordContents::from_record(record)),
        })
    }
}

fn header<'a>(record: &Record<'a>, name: &str) -> Option<RecordHeader<'a>> {
    record
        .headers
        .clone()
        .filter(|header| header.key.strip_prefix(HEADER_PREFIX.as_bytes()) == Some(name.as_bytes()))
        .last()
}

fn field<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    std::str::from_utf8(header(record, name)?.value?).ok()?.parse().ok()
}
