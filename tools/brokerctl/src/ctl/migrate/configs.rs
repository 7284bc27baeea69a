//! Selects the topic configs that a copy needs in order to behave like its source topic.
//!
//! Effective values are compared, whatever their source: Kafka reports `retention.ms` as a default when
//! `log.retention.hours` sets it, and the defaults of two clusters may differ.

use std::collections::BTreeMap;

use coord::config::MIGRATION_SOURCE;

use crate::client::ConfigEntry;

/// These configs refer to brokers of the source cluster, or to another migration.
const NOT_COPIED: [&str; 3] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas", MIGRATION_SOURCE];

/// Configs that decide which records are deleted and which timestamps they have. A topic is not copied
/// without them.
const REQUIRED: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// A config's effective value in the target cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TargetConfig {
    pub value: String,
    /// Whether the config is set on the topic itself.
    pub is_override: bool,
}

/// A config to set on a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigToCopy {
    pub name: String,
    /// The effective value in the source cluster.
    pub value: String,
    /// The config source that the source cluster reports, such as `default`.
    pub source: &'static str,
    /// The value that the copy would have otherwise; `None` if the target cluster does not know the config.
    pub replaces: Option<String>,
    /// The reason, if the target cluster rejects the config.
    pub rejection: Option<String>,
}

impl ConfigToCopy {
    /// Whether records could be lost or changed without this config.
    pub(crate) fn is_required(&self) -> bool {
        REQUIRED.contains(&self.name.as_str())
    }

    /// The migration's action for this config, as a table cell.
    pub(crate) fn action(&self) -> String {
        match &self.rejection {
            None => "set".to_owned(),
            Some(reason) if self.is_required() => format!("fail: {reason}"),
            Some(reason) => format!("skip: {reason}"),
        }
    }

    /// [`ConfigToCopy::action`] as the value of the JSON field `todo`, whose prefixes are stable.
    pub(crate) fn json_action(&self) -> String {
        match &self.rejection {
            None => "set".to_owned(),
            Some(reason) if self.is_required() => format!("refuse the topic: {reason}"),
            Some(reason) => format!("leave out: {reason}"),
        }
    }
}

/// Returns the source topic's configs to set on a copy that has, or would have, the `current` ones.
pub(crate) fn to_copy(
    source_configs: &[ConfigEntry],
    current: &BTreeMap<String, TargetConfig>,
) -> Vec<ConfigToCopy> {
    let selected = source_configs.iter().filter(|config| !NOT_COPIED.contains(&config.name.as_str()));
    let selected = selected.filter_map(|config| {
        let (name, value) = (config.name.as_str(), config.value.as_deref()?);
        let current = current.get(name);
        let is_needed = match current {
            None => config.is_set(),
            // Keep an operator's override on the copy, unless it would delete records that the source
            // retains.
            Some(current) if current.is_override => deletes_sooner(name, &current.value, value),
            // An override must also survive later changes of the target cluster's defaults.
            Some(_) if config.is_override => true,
            Some(current) => current.value != value && !is_more_durable(name, &current.value, value),
        };
        is_needed.then(|| ConfigToCopy {
            name: name.to_owned(),
            value: value.to_owned(),
            source: config.source,
            replaces: current.map(|current| current.value.clone()),
            rejection: None,
        })
    });
    selected.collect()
}

/// Whether the value `new` deletes records that `old` keeps.
fn deletes_sooner(name: &str, new: &str, old: &str) -> bool {
    // Negative limits mean unlimited.
    let limit = |value: &str| value.trim().parse::<u64>().unwrap_or(u64::MAX);
    match name {
        "retention.ms" | "retention.bytes" | "delete.retention.ms" | "min.compaction.lag.ms" => {
            limit(new) < limit(old)
        }
        "cleanup.policy" => {
            ["compact", "delete"].iter().any(|policy| new.contains(policy) && !old.contains(policy))
        }
        _ => false,
    }
}

/// Whether the value `new` protects acknowledged records better than `old`.
fn is_more_durable(name: &str, new: &str, old: &str) -> bool {
    let numbers = new.parse::<i64>().ok().zip(old.parse::<i64>().ok());
    match name {
        "min.insync.replicas" => numbers.is_some_and(|(new, old)| new > old),
        "flush.messages" | "flush.ms" => numbers.is_some_and(|(new, old)| new < old),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_copied(name: &str, (value, source): (&str, &'static str), current: Option<(&str, bool)>) -> bool {
        let original = ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            is_override: source == "topic",
            is_read_only: false,
            is_sensitive: false,
            kind: "unknown",
            synonyms: Vec::new(),
            documentation: None,
        };
        let current = current.map(|(value, is_override)| {
            (name.to_owned(), TargetConfig { value: value.to_owned(), is_override })
        });
        !to_copy(&[original], &current.into_iter().collect()).is_empty()
    }

    #[test]
    fn effective_values_are_copied_unless_the_target_is_at_least_as_safe() {
        for (name, original, current, expected) in [
            ("retention.ms", ("7776000000", "default"), Some(("604800000", false)), true),
            ("retention.ms", ("604800000", "default"), Some(("604800000", false)), false),
            ("retention.ms", ("604800000", "topic"), Some(("604800000", false)), true),
            ("retention.ms", ("-1", "default"), Some(("1000", true)), true),
            ("retention.ms", ("1000", "topic"), Some(("-1", true)), false),
            ("cleanup.policy", ("compact", "topic"), Some(("compact,delete", true)), true),
            ("cleanup.policy", ("compact,delete", "topic"), Some(("compact", true)), false),
            ("message.timestamp.type", ("CreateTime", "default"), Some(("LogAppendTime", false)), true),
            ("min.insync.replicas", ("1", "default"), Some(("2", false)), false),
            ("min.insync.replicas", ("2", "broker file"), Some(("1", false)), true),
            ("flush.ms", ("9223372036854775807", "default"), Some(("1000", false)), false),
            ("message.format.version", ("3.0-IV1", "default"), None, false),
            ("message.format.version", ("2.0", "topic"), None, true),
            (MIGRATION_SOURCE, ("older/1", "topic"), Some(("", false)), false),
        ] {
            assert_eq!(is_copied(name, original, current), expected, "{name}: {original:?} to {current:?}");
        }
    }
}
