//! Selects the topic configs that a copy needs in order to behave like its source topic.
//!
//! Effective values are compared, whatever their source: Kafka reports `retention.ms` as a default when
//! `log.retention.hours` sets it, and the defaults of two clusters may differ.

use std::collections::BTreeMap;

use crate::config::resolve::effective_value;
use crate::config::{MIGRATION_SOURCE, MIRROR_ROLE, TopicDefaults, topic_config, validate_topic_configs};

pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub const DELETE_RETENTION_MS: &str = "delete.retention.ms";

/// These configs refer to brokers of the source cluster, or to another migration or mirror.
const NOT_COPIED: [&str; 4] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
    MIGRATION_SOURCE,
    MIRROR_ROLE,
];

/// The name prefixes of the configs that a mirror leaves to its own cluster: durability, tiering and placement.
const LOCAL_PREFIXES: [&str; 6] = [
    "min.insync.replicas",
    "flush.",
    "remote.",
    "local.retention.",
    "confluent.tier.",
    "confluent.placement.",
];

/// Configs that decide which records are deleted and which timestamps they have. A topic is not copied
/// without them.
const REQUIRED: [&str; 6] = [
    CLEANUP_POLICY,
    DELETE_RETENTION_MS,
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// A config's effective value in the target cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetConfig {
    pub value: String,
    /// Whether the config is set on the topic itself.
    pub is_override: bool,
}

/// A config's effective value in the source cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceConfig {
    pub name: String,
    /// `None` if it is sensitive or unset.
    pub value: Option<String>,
    /// Whether the config is set on the topic itself.
    pub is_override: bool,
    /// Whether the value is the built-in default.
    pub is_default: bool,
}

/// Whether a value of `cleanup.policy` enables compaction.
pub fn compacts(policy: &str) -> bool {
    policy.contains("compact")
}

/// Whether a topic with these overrides is compacted, or would be by a default.
pub fn may_compact(overrides: &BTreeMap<String, String>) -> bool {
    overrides.get(CLEANUP_POLICY).is_none_or(|policy| compacts(policy))
}

/// Whether records could be lost or changed without this config.
pub fn is_required(name: &str) -> bool {
    REQUIRED.contains(&name)
}

/// The value to set on a copy whose config is `current`, if any. `current` is `None` if the target cluster does
/// not know the config.
pub fn value_to_set<'a>(config: &'a SourceConfig, current: Option<&TargetConfig>) -> Option<&'a str> {
    let (name, value) = (config.name.as_str(), config.value.as_deref()?);
    let is_needed = match current {
        _ if NOT_COPIED.contains(&name) => false,
        None => !config.is_default,
        // Keep an operator's override on the copy, unless it would delete records that the source retains.
        Some(current) if current.is_override => deletes_sooner(name, &current.value, value),
        // An override must also survive later changes of the target cluster's defaults.
        Some(_) if config.is_override => true,
        Some(current) => current.value != value && !is_more_durable(name, &current.value, value),
    };
    is_needed.then_some(value)
}

/// The configs of a mirror's copy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Followed {
    /// The overrides to set or to remove.
    pub changes: Vec<(String, Option<String>)>,
    /// The configs that this cluster rejects, each with a message.
    pub rejected: Vec<(String, String)>,
}

/// Makes a mirror's copy, which has the `current` overrides, follow its source. Unlike in a migration, the source
/// wins over an override. `source` lists either all configs, or only the overrides.
pub fn follow(
    source: &[SourceConfig],
    current: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> Followed {
    let is_followed = |name: &str| {
        !NOT_COPIED.contains(&name) && !LOCAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    let mut followed = Followed::default();
    for config in source.iter().filter(|config| config.value.is_some() && is_followed(&config.name)) {
        let name = &config.name;
        let default = topic_config(name).map(|definition| TargetConfig {
            value: effective_value(definition, &BTreeMap::new(), defaults).0,
            is_override: false,
        });
        // A change of this cluster's default must not compact a copy, even until the next comparison.
        let value = match name == CLEANUP_POLICY {
            true => config.value.clone(),
            false => value_to_set(config, default.as_ref()).map(str::to_owned),
        };
        if value.as_ref() == current.get(name) {
            continue;
        }
        match validate_topic_configs(&value.iter().map(|value| (name.clone(), value.clone())).collect()) {
            Ok(()) => followed.changes.push((name.clone(), value)),
            Err(error) if config.is_override || is_required(name) => {
                followed.rejected.push((name.clone(), error.to_string()));
            }
            Err(_) => {}
        }
    }
    if source.iter().all(|config| config.is_override) {
        let is_removed =
            |name: &&String| is_followed(name) && source.iter().all(|config| config.name != **name);
        followed.changes.extend(current.keys().filter(is_removed).map(|name| (name.clone(), None)));
    }
    followed
}

/// Omits from `changes` of the `current` overrides whatever lets a topic delete records that it keeps now.
/// Tombstones do not count, because a mirror needs their retention to notice that it has missed one.
pub fn without_deletions(
    changes: &[(String, Option<String>)],
    current: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> Vec<(String, Option<String>)> {
    let harmless = |change @ (name, _): &(String, Option<String>)| {
        let Some((old, new)) = old_and_new(change, current, defaults).filter(|_| name != DELETE_RETENTION_MS)
        else {
            return Some(change.clone());
        };
        // Compaction must end at once, because the source keeps every record from now on. The empty policy
        // tells the leader that the source's log may still have gaps.
        if name == CLEANUP_POLICY && compacts(&old) && !compacts(&new) {
            return Some((name.clone(), Some(String::new())));
        }
        (!deletes_sooner(name, &new, &old)).then(|| change.clone())
    };
    changes.iter().filter_map(harmless).collect()
}

/// Whether `change` of the `current` overrides keeps tombstones for longer.
pub fn retains_tombstones_longer(
    change: &(String, Option<String>),
    current: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> bool {
    change.0 == DELETE_RETENTION_MS
        && old_and_new(change, current, defaults)
            .is_some_and(|(old, new)| deletes_sooner(&change.0, &old, &new))
}

/// A known config's effective values before and after a change.
fn old_and_new(
    (name, value): &(String, Option<String>),
    current: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> Option<(String, String)> {
    let definition = topic_config(name)?;
    let new = value.clone().unwrap_or_else(|| effective_value(definition, &BTreeMap::new(), defaults).0);
    Some((effective_value(definition, current, defaults).0, new))
}

/// The `min.insync.replicas` of a new copy, if the source's is stricter than this cluster's default. Producers
/// must not get less durability after a switch.
pub fn initial_min_isr(
    source: &[SourceConfig],
    defaults: &TopicDefaults,
) -> Option<(String, Option<String>)> {
    let config = source.iter().find(|config| config.name == "min.insync.replicas")?;
    let default = effective_value(topic_config(&config.name)?, &BTreeMap::new(), defaults).0;
    is_more_durable(&config.name, config.value.as_deref()?, &default)
        .then(|| (config.name.clone(), config.value.clone()))
}

/// Whether the value `new` deletes records that `old` keeps.
fn deletes_sooner(name: &str, new: &str, old: &str) -> bool {
    // Negative limits mean unlimited.
    let limit = |value: &str| value.trim().parse::<u64>().unwrap_or(u64::MAX);
    match name {
        "retention.ms" | "retention.bytes" | DELETE_RETENTION_MS | "min.compaction.lag.ms" => {
            limit(new) < limit(old)
        }
        CLEANUP_POLICY => {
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

    fn config(name: &str, value: &str, source: &str) -> SourceConfig {
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        SourceConfig { name, value, is_override: source == "topic", is_default: source == "default" }
    }

    fn change(name: &str, value: Option<&str>) -> (String, Option<String>) {
        (name.to_owned(), value.map(str::to_owned))
    }

    fn is_copied(name: &str, (value, source): (&str, &str), current: Option<(&str, bool)>) -> bool {
        let current =
            current.map(|(value, is_override)| TargetConfig { value: value.to_owned(), is_override });
        value_to_set(&config(name, value, source), current.as_ref()).is_some()
    }

    #[test]
    fn a_mirror_follows_the_source_except_for_local_configs() {
        let source = [
            config("retention.ms", "1000", "topic"),
            config("cleanup.policy", "delete", "default"),
            config("min.insync.replicas", "3", "topic"),
            config("remote.storage.enable", "true", "topic"),
            config(MIRROR_ROLE, "fenced", "topic"),
            config("vendor.option", "1", "topic"),
        ];
        let current =
            [("retention.ms", "-1"), ("cleanup.policy", "compact"), ("flush.ms", "1"), (MIRROR_ROLE, "copy")];
        let current = current.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let expected = |policy| [change("retention.ms", Some("1000")), change(CLEANUP_POLICY, policy)];
        let followed = follow(&source, &current, &TopicDefaults::default());
        assert_eq!(followed.changes, expected(Some("delete")));
        assert!(matches!(&followed.rejected[..], [(name, _)] if name == "vendor.option"));
        assert_eq!(follow(&source[..1], &current, &TopicDefaults::default()).changes, expected(None));
    }

    #[test]
    fn an_unconfirmed_copy_takes_no_config_that_deletes_records_and_stops_compacting() {
        for (name, old, new, expected) in [
            ("retention.ms", "-1", "1000", None),
            ("retention.ms", "1000", "-1", Some("-1")),
            ("delete.retention.ms", "5000", "1000", Some("1000")),
            (CLEANUP_POLICY, "delete", "compact", None),
            (CLEANUP_POLICY, "compact", "compact,delete", None),
            (CLEANUP_POLICY, "compact,delete", "delete", Some("")),
            (CLEANUP_POLICY, "compact", "delete", Some("")),
            (CLEANUP_POLICY, "", "delete", None),
        ] {
            let current = [(name.to_owned(), old.to_owned())].into();
            let kept = without_deletions(&[change(name, Some(new))], &current, &TopicDefaults::default());
            assert_eq!(
                kept,
                Vec::from_iter(expected.map(|value| change(name, Some(value)))),
                "{old} to {new}"
            );
        }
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
