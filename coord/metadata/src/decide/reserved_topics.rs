//! Restrictions on the topics of the ZooKeeper tree, the schema registry and the audit log. Their contents
//! have separate permissions, so topic creation, new partitions and config changes must not offer a way to
//! remove their records or to reject them.

use std::collections::BTreeMap;

use coord_base::config::topic::AUDIT_LOG_MARKER;
use coord_base::error::CoordError;
use coord_base::names::{AUDIT_TOPIC, SCHEMAS_TOPIC, ZNODES_TOPIC};
use storage::data_dir::FormatVersion;

use super::Decision;
use crate::{MetadataImage, MetadataRecord, TopicImage};

/// The configs that are needed to move the topic to other brokers.
const ALTERABLE_CONFIGS: [&str; 3] = [
    "min.insync.replicas",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// The configs with which the broker creates the ZooKeeper tree's topic. Each may be set back to this value.
const ZNODES_TOPIC_CONFIGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "uncompressed"),
    ("segment.bytes", "67108864"),
    ("max.message.bytes", "8388608"),
    ("unclean.leader.election.enable", "false"),
];

/// Describes a reserved topic's content and the trigger of its creation, for error messages.
fn purpose(topic: &str) -> Option<(&str, &str)> {
    match topic {
        ZNODES_TOPIC => Some(("the ZooKeeper tree", "the first ZooKeeper client")),
        SCHEMAS_TOPIC => Some(("the schema registry", "the first schema")),
        _ => None,
    }
}

/// Rejects a reserved topic unless it is compacted and has one partition.
pub(super) fn check_creation(
    topic: &str,
    partitions: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| policy == "compact");
    if let Some((_, trigger)) = purpose(topic)
        && (partitions != 1 || !is_compacted)
    {
        let text = format!("{topic} is reserved: the broker creates it for {trigger}.");
        return Err(CoordError::InvalidRequest(text));
    }
    Ok(())
}

/// Marks a new `__audit_log` as the audit log. Once no node of an earlier release remains, only brokers can
/// request that name.
pub(super) fn mark_audit_log(image: &MetadataImage, topic: &str, configs: &mut BTreeMap<String, String>) {
    if topic == AUDIT_TOPIC && image.format_version() >= FormatVersion::V3 {
        configs.insert(AUDIT_LOG_MARKER.to_owned(), "true".to_owned());
    }
}

/// Sets the retention of the audit log, which clients cannot change.
pub fn set_audit_retention(image: &MetadataImage, retention_ms: u64) -> Decision<()> {
    let (config, value) = ("retention.ms".to_owned(), Some(retention_ms.min(i64::MAX as u64).to_string()));
    let topic = image.topic(AUDIT_TOPIC);
    let outdated = topic.filter(|topic| topic.is_audit_log() && topic.configs.get(&config) != value.as_ref());
    let record = outdated.map(|topic| MetadataRecord::TopicConfig { topic_id: topic.id, config, value });
    Decision { records: record.into_iter().collect(), reply: () }
}

/// What an existing topic holds, if it is reserved.
fn content(topic: &TopicImage) -> Option<&str> {
    if topic.is_audit_log() {
        Some("the audit log")
    } else {
        purpose(&topic.name).map(|(content, _)| content)
    }
}

/// Rejects additional partitions for a reserved topic.
pub(super) fn check_new_partitions(topic: &TopicImage) -> Result<(), CoordError> {
    if let Some(content) = content(topic) {
        let text = format!("{} holds {content} and has exactly one partition.", topic.name);
        return Err(CoordError::InvalidPartitions(text));
    }
    Ok(())
}

/// Rejects config changes, except to [`ALTERABLE_CONFIGS`] and, for the ZooKeeper tree, back to the
/// original values.
pub(super) fn check_configs(
    topic: &TopicImage,
    requested: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let Some(content) = content(topic) else { return Ok(()) };
    let (topic, current) = (&*topic.name, &topic.configs);
    let is_forbidden = |name: &&String| {
        let original = ZNODES_TOPIC_CONFIGS.iter().find(|(fixed, _)| fixed == name).map(|(_, value)| *value);
        let value = requested.get(*name);
        value != current.get(*name)
            && (topic != ZNODES_TOPIC || value.map(String::as_str) != original)
            && !ALTERABLE_CONFIGS.contains(&name.as_str())
    };
    match requested.keys().chain(current.keys()).find(is_forbidden) {
        None => Ok(()),
        Some(name) => Err(CoordError::InvalidConfig(format!(
            "{topic} holds {content}: {name} cannot be changed. Configs that can be changed: {}.",
            ALTERABLE_CONFIGS.join(", ")
        ))),
    }
}
