//! Dynamic broker configs, per broker or cluster-wide (KIP-226).
//!
//! These are the broker-level defaults of topic configs (`log.retention.ms`) and [`DYNAMIC_CONFIGS`]. As in
//! Kafka, only the finest unit of a default is dynamic (`log.retention.ms`, not `log.retention.hours`). All
//! other broker settings are static and read-only; the caller of [`validate`] identifies them.

use std::collections::BTreeMap;

use super::definition::{ConfigDefinition, ConfigType, Importance, ServerSynonym, Support, Validator};
use super::group::assignor_offload;
use super::throttle::{FOLLOWER_RATE, LEADER_RATE};
use super::topic::TOPIC_CONFIGS;
use crate::error::CoordError;

/// The config that limits the rate of replica moves between a broker's log directories.
pub const LOG_DIR_MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The config that lists the log directories of a broker that get no new replicas.
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
const LONG_MAX: &str = "9223372036854775807";

/// The dynamic broker configs that are not topic defaults, sorted by name.
pub static DYNAMIC_CONFIGS: &[ConfigDefinition] = &[
    ConfigDefinition {
        name: CORDONED_LOG_DIRS,
        kind: ConfigType::List,
        default: "",
        validator: Validator::Any,
        importance: Importance::High,
        synonyms: &[],
        support: Support::Full,
        documentation: "The log directories that get no new replicas, or * for all of them.",
    },
    ConfigDefinition {
        name: "errors.deadletterqueue.auto.create.topics.enable",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether a missing dead-letter topic is created.",
    },
    ConfigDefinition {
        name: "errors.deadletterqueue.topic.name.prefix",
        kind: ConfigType::String,
        default: "dlq.",
        validator: Validator::Any,
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The required prefix of dead-letter topics.",
    },
    throttle(
        FOLLOWER_RATE,
        "The maximum inbound replication rate of a broker, in bytes per second, for throttled replicas that are not in sync.",
        Support::Full,
    ),
    assignment_interval("group.consumer.assignment.interval.ms"),
    assignor_offload("group.consumer.assignor.offload.enable"),
    assignment_interval("group.share.assignment.interval.ms"),
    assignor_offload("group.share.assignor.offload.enable"),
    assignment_interval("group.streams.assignment.interval.ms"),
    assignor_offload("group.streams.assignor.offload.enable"),
    throttle(
        LEADER_RATE,
        "The maximum outbound replication rate of a broker, in bytes per second, to throttled replicas that are not in sync.",
        Support::Full,
    ),
    ConfigDefinition {
        name: "log.cleaner.backoff.ms",
        kind: ConfigType::Long,
        default: "15000",
        validator: Validator::AtLeast(0),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The time the log cleaner sleeps when there are no logs to compact.",
    },
    ConfigDefinition {
        name: "log.cleaner.dedupe.buffer.size",
        kind: ConfigType::Long,
        default: "134217728",
        validator: Validator::AtLeast(1 << 20),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The total memory the broker uses to deduplicate keys during compaction.",
    },
    ConfigDefinition {
        name: "log.cleaner.io.buffer.size",
        kind: ConfigType::Int,
        default: "524288",
        validator: Validator::AtLeast(4096),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The size of the log cleaner's read buffer and of its write buffer, per core.",
    },
    ConfigDefinition {
        name: "log.cleaner.io.max.bytes.per.second",
        kind: ConfigType::Double,
        default: "1.7976931348623157E308",
        validator: Validator::FloatBetween(1.0, f64::MAX),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The maximum total read and write rate of the broker's log cleaner, in bytes per second.",
    },
    ConfigDefinition {
        name: "log.cleaner.threads",
        kind: ConfigType::Int,
        default: "1",
        validator: Validator::AtLeast(1),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The number of low-priority threads used for compaction.",
    },
    ConfigDefinition {
        name: "max.connections",
        kind: ConfigType::Int,
        default: "100000",
        validator: Validator::AtLeast(1),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The maximum number of client connections to the broker. Further connections are closed immediately.",
    },
    ConfigDefinition {
        name: "producer.id.expiration.ms",
        kind: ConfigType::Int,
        default: "86400000",
        validator: Validator::AtLeast(1),
        importance: Importance::Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "The time after which the state of an idle producer id expires.",
    },
    timeout(
        "remote.fetch.max.wait.ms",
        "500",
        "The time that an otherwise empty fetch waits for the bucket.",
    ),
    timeout(
        "remote.list.offsets.request.timeout.ms",
        "30000",
        "The timeout of a lookup by timestamp in a tiered topic, unless the request has one.",
    ),
    throttle(
        "remote.log.manager.copy.max.bytes.per.second",
        "The maximum upload rate of a broker.",
        Support::Full,
    ),
    throttle(
        "remote.log.manager.fetch.max.bytes.per.second",
        "The maximum download rate of a broker.",
        Support::Full,
    ),
    throttle(
        LOG_DIR_MOVE_RATE,
        "The maximum rate, in bytes per second, for moving replicas between log directories.",
        Support::Full,
    ),
];

const fn assignment_interval(name: &'static str) -> ConfigDefinition {
    ConfigDefinition {
        name,
        kind: ConfigType::Int,
        default: "1000",
        validator: Validator::AtLeast(0),
        importance: Importance::Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The minimum time between two assignments of a group that does not set its own.",
    }
}

const fn throttle(name: &'static str, documentation: &'static str, support: Support) -> ConfigDefinition {
    ConfigDefinition {
        name,
        kind: ConfigType::Long,
        default: LONG_MAX,
        validator: Validator::AtLeast(0),
        importance: Importance::Medium,
        synonyms: &[],
        support,
        documentation,
    }
}

const fn timeout(name: &'static str, default: &'static str, documentation: &'static str) -> ConfigDefinition {
    ConfigDefinition {
        kind: ConfigType::Int,
        default,
        validator: Validator::AtLeast(1),
        ..throttle(name, documentation, Support::Full)
    }
}

/// Looks up a dynamic broker config. For a topic default, returns the definition of the topic config.
pub fn dynamic_config(name: &str) -> Option<&'static ConfigDefinition> {
    match DYNAMIC_CONFIGS.binary_search_by(|definition| definition.name.cmp(name)) {
        Ok(index) => Some(&DYNAMIC_CONFIGS[index]),
        Err(_) => dynamic_default(name),
    }
}

/// Returns the topic config whose default this property sets, if the property is dynamic.
fn dynamic_default(name: &str) -> Option<&'static ConfigDefinition> {
    let (definition, synonym) = topic_default(name)?;
    is_dynamic(definition, synonym).then_some(definition)
}

/// Returns the topic config whose default this property sets.
pub fn topic_default(name: &str) -> Option<(&'static ConfigDefinition, &'static ServerSynonym)> {
    TOPIC_CONFIGS.iter().find_map(|definition| {
        definition.synonyms.iter().find(|synonym| synonym.name == name).map(|synonym| (definition, synonym))
    })
}

/// The names of all broker-level defaults of topic configs, in table order.
pub fn topic_default_names() -> impl Iterator<Item = &'static str> {
    TOPIC_CONFIGS.iter().flat_map(|definition| definition.synonyms).map(|synonym| synonym.name)
}

/// Whether `synonym` is dynamic, which holds only for a config's first synonym (the finest unit).
pub fn is_dynamic(definition: &ConfigDefinition, synonym: &ServerSynonym) -> bool {
    definition.synonyms.first() == Some(synonym)
}

/// Validates the dynamic configs of a broker or of the cluster. `is_read_only` identifies static settings.
///
/// # Errors
/// INVALID_REQUEST for a read-only name or an invalid value, as in Kafka. INVALID_CONFIG for an unknown name,
/// which Kafka accepts because a plugin might use it.
pub fn validate(
    configs: &BTreeMap<String, String>,
    is_read_only: &dyn Fn(&str) -> bool,
) -> Result<(), CoordError> {
    let is_static =
        |name: &&str| dynamic_config(name).is_none() && (is_read_only(name) || topic_default(name).is_some());
    let read_only: Vec<&str> = configs.keys().map(String::as_str).filter(is_static).collect();
    if !read_only.is_empty() {
        let message = format!("Cannot update these configs dynamically: Set({})", read_only.join(", "));
        return Err(CoordError::InvalidRequest(message));
    }
    for (name, value) in configs {
        let definition = dynamic_config(name)
            .ok_or_else(|| CoordError::InvalidConfig(format!("Unknown broker config name: {name}")))?;
        definition
            .check_as(name, value)
            .and_then(|()| definition.check_supported_as(name, value))
            .map_err(|error| CoordError::InvalidRequest(error.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(pairs: &[(&str, &str)]) -> (String, bool) {
        let configs = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let error =
            validate(&configs, &|name| ["num.partitions", "broker.rack"].contains(&name)).unwrap_err();
        let is_invalid_request = matches!(error, CoordError::InvalidRequest(_));
        (error.to_string(), is_invalid_request)
    }

    #[test]
    fn read_only_configs_are_rejected_with_kafkas_message() {
        assert_eq!(
            validation_error(&[("num.partitions", "2"), ("broker.rack", "a"), ("log.retention.ms", "1")]),
            ("Cannot update these configs dynamically: Set(broker.rack, num.partitions)".to_owned(), true)
        );
        for coarse in ["log.retention.hours", "log.retention.minutes", "log.roll.hours"] {
            assert!(validation_error(&[(coarse, "1")]).0.contains("Set("), "{coarse}");
        }
    }

    #[test]
    fn invalid_values_are_reported_under_the_broker_config_name() {
        let error_for = |name, value| validation_error(&[(name, value)]);
        assert_eq!(
            error_for("log.retention.ms", "abc"),
            (
                "Invalid value abc for configuration log.retention.ms: Not a number of type LONG".to_owned(),
                true
            )
        );
        assert_eq!(
            error_for("log.segment.bytes", "10").0,
            "Invalid value 10 for configuration log.segment.bytes: Value must be at least 1048576"
        );
        assert!(error_for("max.connections", "0").0.ends_with("Value must be at least 1"));
        assert!(
            error_for("compression.zstd.level", "19").0.starts_with("Invalid value 19 for configuration")
        );
        assert_eq!(error_for("no.such", "1"), ("Unknown broker config name: no.such".to_owned(), false));
    }

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_valid() {
        assert!(DYNAMIC_CONFIGS.windows(2).all(|pair| pair[0].name < pair[1].name));
        for definition in DYNAMIC_CONFIGS {
            let configs = BTreeMap::from([(definition.name.to_owned(), definition.default.to_owned())]);
            assert_eq!(validate(&configs, &|_| true), Ok(()), "{}", definition.name);
        }
    }
}
