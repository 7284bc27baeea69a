//! What may be changed about `__znodes`. The topic is the ZooKeeper tree, whose nodes have ACLs of their own: no topic operation may remove its records,
//! write to it or make appends to it fail.

use std::collections::BTreeMap;

use crate::error::CoordError;
use crate::metadata::names::ZNODES_TOPIC;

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

/// Refuses a `__znodes` that could not hold the tree.
pub(super) fn check_creation(
    topic: &str,
    partitions: usize,
    configs: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| policy == "compact");
    if topic == ZNODES_TOPIC && (partitions != 1 || !is_compacted) {
        let text = format!("{topic} is reserved: the broker creates it for the first ZooKeeper client.");
        return Err(CoordError::InvalidRequest(text));
    }
    Ok(())
}

/// Refuses further partitions.
pub(super) fn check_new_partitions(topic: &str) -> Result<(), CoordError> {
    if topic == ZNODES_TOPIC {
        let text = format!("{topic} holds the ZooKeeper tree and has exactly one partition.");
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
    if topic != ZNODES_TOPIC {
        return Ok(());
    }
    let is_refused = |name: &&String| {
        let original = FIXED.iter().find(|(fixed, _)| fixed == name).map(|(_, value)| *value);
        let value = wanted.get(*name);
        value != current.get(*name)
            && value.map(String::as_str) != original
            && !ADJUSTABLE.contains(&name.as_str())
    };
    match wanted.keys().chain(current.keys()).find(is_refused) {
        None => Ok(()),
        Some(name) => Err(CoordError::InvalidConfig(format!(
            "{topic} holds the ZooKeeper tree: {name} cannot be changed. Configs that can be changed: {}.",
            ADJUSTABLE.join(", ")
        ))),
    }
}
