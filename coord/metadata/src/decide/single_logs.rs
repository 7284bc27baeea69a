//! What may be changed about the topics of the ZooKeeper tree and of the schema registry. Their contents have permissions of their
//! own, so no topic operation may remove their records or make appends fail.

use std::collections::BTreeMap;

use coord_base::error::CoordError;
use coord_base::names::{SCHEMAS_TOPIC, ZNODES_TOPIC};

/// Configs that moving the topic to other brokers needs.
const ADJUSTABLE: [&str; 3] = [
    "min.insync.replicas",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// Configs that may be set back to the values that the broker creates the topic with.
const FIXED: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "uncompressed"),
    ("segment.bytes", "67108864"),
    ("max.message.bytes", "8388608"),
    ("unclean.leader.election.enable", "false"),
];

/// What such a topic holds, and what it is created for.
fn purpose(topic: &str) -> Option<(&str, &str)> {
    match topic {
        ZNODES_TOPIC => Some(("the ZooKeeper tree", "the first ZooKeeper client")),
        SCHEMAS_TOPIC => Some(("the schema registry", "the first schema")),
        _ => None,
    }
}

/// Refuses a topic that could not serve its purpose.
pub(super) fn check_creation(
    topic: &str,
    partitions: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| policy == "compact");
    if let Some((_, occasion)) = purpose(topic)
        && (partitions != 1 || !is_compacted)
    {
        let text = format!("{topic} is reserved: the broker creates it for {occasion}.");
        return Err(CoordError::InvalidRequest(text));
    }
    Ok(())
}

/// Refuses further partitions.
pub(super) fn check_new_partitions(topic: &str) -> Result<(), CoordError> {
    if let Some((content, _)) = purpose(topic) {
        let text = format!("{topic} holds {content} and has exactly one partition.");
        return Err(CoordError::InvalidPartitions(text));
    }
    Ok(())
}

/// Refuses config changes other than those of [`ADJUSTABLE`] and those back to the original state.
pub(super) fn check_configs(
    topic: &str,
    current: &BTreeMap<String, String>,
    wanted: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let Some((content, _)) = purpose(topic) else { return Ok(()) };
    let is_refused = |name: &&String| {
        let original = FIXED.iter().find(|(fixed, _)| fixed == name).map(|(_, value)| *value);
        let value = wanted.get(*name);
        value != current.get(*name)
            && (topic == SCHEMAS_TOPIC || value.map(String::as_str) != original)
            && !ADJUSTABLE.contains(&name.as_str())
    };
    match wanted.keys().chain(current.keys()).find(is_refused) {
        None => Ok(()),
        Some(name) => Err(CoordError::InvalidConfig(format!(
            "{topic} holds {content}: {name} cannot be changed. Configs that can be changed: {}.",
            ADJUSTABLE.join(", ")
        ))),
    }
}
