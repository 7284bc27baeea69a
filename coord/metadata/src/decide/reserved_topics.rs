//! Restrictions on the topics of the ZooKeeper tree and the schema registry. Their contents have separate
//! permissions, so topic creation, new partitions and config changes must not offer a way to remove their
//! records or to reject them.

use std::collections::BTreeMap;

use coord_base::error::CoordError;
use coord_base::names::{SCHEMAS_TOPIC, ZNODES_TOPIC};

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

/// Rejects additional partitions for a reserved topic.
pub(super) fn check_new_partitions(topic: &str) -> Result<(), CoordError> {
    if let Some((content, _)) = purpose(topic) {
        let text = format!("{topic} holds {content} and has exactly one partition.");
        return Err(CoordError::InvalidPartitions(text));
    }
    Ok(())
}

/// Rejects config changes, except to [`ALTERABLE_CONFIGS`] and, for the ZooKeeper tree, back to the
/// original values.
pub(super) fn check_configs(
    topic: &str,
    current: &BTreeMap<String, String>,
    requested: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let Some((content, _)) = purpose(topic) else { return Ok(()) };
    let is_forbidden = |name: &&String| {
        let original = ZNODES_TOPIC_CONFIGS.iter().find(|(fixed, _)| fixed == name).map(|(_, value)| *value);
        let value = requested.get(*name);
        value != current.get(*name)
            && (topic == SCHEMAS_TOPIC || value.map(String::as_str) != original)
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
