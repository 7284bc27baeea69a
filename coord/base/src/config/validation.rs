//! The topic configs of schema validation.

use std::collections::BTreeMap;

use crate::config::is_true;

/// The values of `confluent.{key,value}.subject.name.strategy`.
pub(super) const STRATEGIES: [&str; 6] = [
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
];

/// The strategy for deriving a subject name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`
    Topic,
    /// The record's full name.
    Record,
    /// `TOPIC-RECORD`
    TopicRecord,
}

/// The schema validation that a topic applies to produced records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SchemaValidation {
    /// For keys and for values; `None` if they are not validated.
    pub strategies: [Option<SubjectStrategy>; 2],
    /// Whether records are also decoded.
    pub checks_payload: bool,
}

impl SchemaValidation {
    /// `None` if the topic validates nothing.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Option<SchemaValidation> {
        let value = |name| configs.get(name).and_then(|value| value.trim().rsplit('.').next());
        let strategy = |enabled, name| {
            is_true(configs, enabled).then(|| match value(name) {
                Some("RecordNameStrategy") => SubjectStrategy::Record,
                Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            })
        };
        let strategies = [
            strategy("confluent.key.schema.validation", "confluent.key.subject.name.strategy"),
            strategy("confluent.value.schema.validation", "confluent.value.subject.name.strategy"),
        ];
        (strategies != [None; 2]).then(|| SchemaValidation {
            strategies,
            checks_payload: value("schema.validation.level") == Some("payload"),
        })
    }
}
