//! Topic config definitions: all of Kafka 4.4, the Kafka 3 config that old clients need, and this broker's
//! extensions.

use std::collections::BTreeMap;

use super::definition::Importance::{Low, Medium};
use super::definition::{ConfigDefinition, ConfigType, ServerSynonym, Support, Validator, check_each};
use super::throttle::{FOLLOWER_REPLICAS, LEADER_REPLICAS};
use super::validation::STRATEGIES;
use crate::error::CoordError;

/// The config that marks a topic as a mirror of a topic in another cluster.
pub const MIGRATION_SOURCE: &str = "migration.source";
/// The config through which a mirror restricts a topic. Only the controller sets it.
pub const MIRROR_ROLE: &str = "mirror.role";
/// The topic is a read-only copy of one in another cluster.
pub const ROLE_COPY: &str = "copy";
/// Another cluster has taken over, and the topic rejects producers.
pub const ROLE_FENCED: &str = "fenced";
/// The topic holds the records that a mirror has removed from a copy.
pub const ROLE_DIVERGED: &str = "diverged";
/// The number of times that tiering was disabled. The controller stores it among a topic's configs, but
/// clients can neither see nor set it.
pub const TIERING_EPOCH: &str = "remote.storage.epoch";
/// Distinguishes the broker's `__audit_log` from an ordinary topic of that name. Like [`TIERING_EPOCH`], it is
/// stored among the configs, and clients cannot set it.
pub const AUDIT_LOG_MARKER: &str = "audit.log";

/// The value of [`TIERING_EPOCH`].
pub fn tiering_epoch(configs: &std::collections::BTreeMap<String, String>) -> u64 {
    configs.get(TIERING_EPOCH).and_then(|epoch| epoch.parse().ok()).unwrap_or(0)
}

const DAY_MS: &str = "86400000";
const WEEK_MS: &str = "604800000";
const LONG_MAX: &str = "9223372036854775807";
const HOUR_IN_MS: i64 = 3_600_000;

const LEVELS_UNSUPPORTED: &str = "this broker version supports only the default compression level";

const fn synonym(name: &'static str) -> ServerSynonym {
    ServerSynonym { name, factor: 1 }
}

/// The definitions, sorted by name.
pub static TOPIC_CONFIGS: &[ConfigDefinition] = &[
    ConfigDefinition {
        name: "cleanup.policy",
        kind: ConfigType::List,
        default: "delete",
        validator: Validator::ListOf(&["compact", "delete"]),
        importance: Medium,
        synonyms: &[synonym("log.cleanup.policy")],
        support: Support::Full,
        documentation: "The cleanup policy for old segments. \"delete\" removes segments that exceed the retention time or \
             size; \"compact\" retains the latest record for each key. Both can be combined. With an empty list, \
             nothing is removed.",
    },
    ConfigDefinition {
        name: "compression.gzip.level",
        kind: ConfigType::Int,
        default: "-1",
        validator: Validator::CompressionLevel(1, 9),
        importance: Medium,
        synonyms: &[synonym("compression.gzip.level")],
        support: Support::Only(&[], LEVELS_UNSUPPORTED),
        documentation: "The compression level used when compression.type is \"gzip\"; -1 selects the library's default.",
    },
    ConfigDefinition {
        name: "compression.lz4.level",
        kind: ConfigType::Int,
        default: "9",
        validator: Validator::Between(1, 17),
        importance: Medium,
        synonyms: &[synonym("compression.lz4.level")],
        support: Support::Only(&[], LEVELS_UNSUPPORTED),
        documentation: "The compression level used when compression.type is \"lz4\".",
    },
    ConfigDefinition {
        name: "compression.type",
        kind: ConfigType::String,
        default: "producer",
        validator: Validator::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        importance: Medium,
        synonyms: &[synonym("compression.type")],
        support: Support::Full,
        documentation: "The compression codec for stored record batches. \"producer\" retains the codec set by the producer; \
             with any other value, the broker recompresses batches that use a different codec.",
    },
    ConfigDefinition {
        name: "compression.zstd.level",
        kind: ConfigType::Int,
        default: "3",
        validator: Validator::Between(-131_072, 22),
        importance: Medium,
        synonyms: &[synonym("compression.zstd.level")],
        support: Support::Only(&[], LEVELS_UNSUPPORTED),
        documentation: "The compression level used when compression.type is \"zstd\".",
    },
    ConfigDefinition {
        name: "confluent.key.schema.validation",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether each produced key must have the id of a schema in its subject. Not an Apache Kafka config.",
    },
    ConfigDefinition {
        name: "confluent.key.subject.name.strategy",
        kind: ConfigType::String,
        default: STRATEGIES[0],
        validator: Validator::OneOf(&STRATEGIES),
        importance: Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "How validation derives the subject of a key. Not an Apache Kafka config.",
    },
    ConfigDefinition {
        name: "confluent.value.schema.validation",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether each produced value must have the id of a schema in its subject. Not an Apache Kafka config.",
    },
    ConfigDefinition {
        name: "confluent.value.subject.name.strategy",
        kind: ConfigType::String,
        default: STRATEGIES[0],
        validator: Validator::OneOf(&STRATEGIES),
        importance: Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "How validation derives the subject of a value. Not an Apache Kafka config.",
    },
    ConfigDefinition {
        name: "delete.retention.ms",
        kind: ConfigType::Long,
        default: DAY_MS,
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.cleaner.delete.retention.ms")],
        support: Support::Full,
        documentation: "How long a compacted topic retains tombstones. A consumer that reads the topic from the beginning must \
             finish within this time to see every deletion.",
    },
    ConfigDefinition {
        name: crate::config::group::share::DEAD_LETTERS_ENABLED,
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether share groups may write dead letters to the topic.",
    },
    ConfigDefinition {
        name: "file.delete.delay.ms",
        kind: ConfigType::Long,
        default: "60000",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.segment.delete.delay.ms")],
        support: Support::Satisfied(
            "the file of a deleted segment is released when its last reader finishes, so no delay is needed",
        ),
        documentation: "The time to wait before removing the file of a deleted segment.",
    },
    ConfigDefinition {
        name: "flush.messages",
        kind: ConfigType::Long,
        default: LONG_MAX,
        validator: Validator::AtLeast(1),
        importance: Medium,
        synonyms: &[synonym("log.flush.interval.messages")],
        support: Support::Full,
        documentation: "The maximum number of records appended before an fsync is forced. With the broker setting durability = \
             \"sync\", every record is fsynced before it is acknowledged, regardless of this value.",
    },
    ConfigDefinition {
        name: "flush.ms",
        kind: ConfigType::Long,
        default: LONG_MAX,
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.flush.interval.ms"), synonym("log.flush.scheduler.interval.ms")],
        support: Support::Full,
        documentation: "The maximum time before appended records are fsynced, checked on every append and once per second. With \
             the broker setting durability = \"sync\", every record is fsynced before it is acknowledged, regardless \
             of this value.",
    },
    ConfigDefinition {
        name: FOLLOWER_REPLICAS,
        kind: ConfigType::List,
        default: "",
        validator: Validator::ThrottledReplicas,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The replicas whose replication is throttled on the follower side: partition:broker pairs, or * for all.",
    },
    ConfigDefinition {
        name: "index.interval.bytes",
        kind: ConfigType::Int,
        default: "4096",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.index.interval.bytes")],
        support: Support::Full,
        documentation: "The number of bytes between offset index entries. A smaller interval means less scanning per lookup and \
             a larger index.",
    },
    ConfigDefinition {
        name: LEADER_REPLICAS,
        kind: ConfigType::List,
        default: "",
        validator: Validator::ThrottledReplicas,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "The replicas whose replication is throttled on the leader side: partition:broker pairs, or * for all.",
    },
    ConfigDefinition {
        name: "local.retention.bytes",
        kind: ConfigType::Long,
        default: "-2",
        validator: Validator::AtLeast(-2),
        importance: Medium,
        synonyms: &[synonym("log.local.retention.bytes")],
        support: Support::Full,
        documentation: "With tiered storage, the maximum size of a partition's local segments; -2 uses retention.bytes.",
    },
    ConfigDefinition {
        name: "local.retention.ms",
        kind: ConfigType::Long,
        default: "-2",
        validator: Validator::AtLeast(-2),
        importance: Medium,
        synonyms: &[synonym("log.local.retention.ms")],
        support: Support::Full,
        documentation: "With tiered storage, how long a segment is retained locally; -2 uses retention.ms.",
    },
    ConfigDefinition {
        name: "max.compaction.lag.ms",
        kind: ConfigType::Long,
        default: LONG_MAX,
        validator: Validator::AtLeast(1),
        importance: Medium,
        synonyms: &[synonym("log.cleaner.max.compaction.lag.ms")],
        support: Support::Full,
        documentation: "The maximum time a record in a compacted topic remains ineligible for compaction.",
    },
    ConfigDefinition {
        name: "max.decompressed.message.bytes",
        kind: ConfigType::Int,
        default: "2147483639",
        validator: Validator::Between(1, 2_147_483_639),
        importance: Medium,
        synonyms: &[synonym("max.decompressed.message.bytes")],
        support: Support::Full,
        documentation: "The maximum size of one record of a compressed batch, after decompression. A producer that exceeds it \
             receives INVALID_RECORD. Stored records are not affected.",
    },
    ConfigDefinition {
        name: "max.message.bytes",
        kind: ConfigType::Int,
        default: "1048588",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("message.max.bytes")],
        support: Support::Full,
        documentation: "The maximum size of a record batch in bytes, after compression. If compression.type makes the broker \
             recompress a batch, the limit also applies to the result.",
    },
    ConfigDefinition {
        name: "message.downconversion.enable",
        kind: ConfigType::Boolean,
        default: "true",
        validator: Validator::Any,
        importance: Low,
        synonyms: &[synonym("log.message.downconversion.enable")],
        support: Support::Full,
        documentation: "Whether records are down-converted for consumers older than Kafka 0.11. If false, those consumers \
             receive UNSUPPORTED_VERSION. Kafka 4 has removed both this config and down-conversion.",
    },
    ConfigDefinition {
        name: "message.timestamp.after.max.ms",
        kind: ConfigType::Long,
        default: "3600000",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.message.timestamp.after.max.ms")],
        support: Support::Full,
        documentation: "The maximum time by which a record's timestamp can be ahead of the broker's clock. Records that exceed \
             it are rejected. Ignored if message.timestamp.type=LogAppendTime.",
    },
    ConfigDefinition {
        name: "message.timestamp.before.max.ms",
        kind: ConfigType::Long,
        default: LONG_MAX,
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.message.timestamp.before.max.ms")],
        support: Support::Full,
        documentation: "The maximum time by which a record's timestamp can be behind the broker's clock. Records that exceed it \
             are rejected. Ignored if message.timestamp.type=LogAppendTime.",
    },
    ConfigDefinition {
        name: "message.timestamp.type",
        kind: ConfigType::String,
        default: "CreateTime",
        validator: Validator::OneOf(&["CreateTime", "LogAppendTime"]),
        importance: Medium,
        synonyms: &[synonym("log.message.timestamp.type")],
        support: Support::Full,
        documentation: "Whether a record's timestamp is the create time set by the producer or the time the broker appended it to the log.",
    },
    ConfigDefinition {
        name: MIGRATION_SOURCE,
        kind: ConfigType::String,
        default: "",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "Set by \"brokerctl migrate\"; not a Kafka config. Marks the topic as a mirror of the topic with this id \
             in another cluster. While it is set, produce requests are rejected, and compaction and retention are \
             suspended.",
    },
    ConfigDefinition {
        name: "min.cleanable.dirty.ratio",
        kind: ConfigType::Double,
        default: "0.5",
        validator: Validator::FloatBetween(0.0, 1.0),
        importance: Medium,
        synonyms: &[synonym("log.cleaner.min.cleanable.ratio")],
        support: Support::Full,
        documentation: "The minimum ratio of uncompacted bytes to total bytes at which a log is eligible for compaction.",
    },
    ConfigDefinition {
        name: "min.compaction.lag.ms",
        kind: ConfigType::Long,
        default: "0",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[synonym("log.cleaner.min.compaction.lag.ms")],
        support: Support::Full,
        documentation: "The minimum time a record in a compacted topic remains uncompacted.",
    },
    ConfigDefinition {
        name: "min.insync.replicas",
        kind: ConfigType::Int,
        default: "1",
        validator: Validator::AtLeast(1),
        importance: Medium,
        synonyms: &[synonym("min.insync.replicas")],
        support: Support::Full,
        documentation: "The minimum number of in-sync replicas required to acknowledge a write with acks=all. It is capped at \
             the topic's replication factor.",
    },
    ConfigDefinition {
        name: MIRROR_ROLE,
        kind: ConfigType::String,
        default: "",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Only(&[], "only a mirror can change it"),
        documentation: "Not a Kafka config. \"copy\" marks a mirror's read-only copy, \"fenced\" a topic that another cluster \
             has taken over, and \"diverged\" a topic with the records that a mirror has removed from a copy.",
    },
    ConfigDefinition {
        name: "preallocate",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[synonym("log.preallocate")],
        support: Support::Satisfied("disk space is always preallocated incrementally, ahead of writes"),
        documentation: "Whether to preallocate disk space when a segment is created.",
    },
    ConfigDefinition {
        name: "remote.copy.lag.bytes",
        kind: ConfigType::Long,
        default: "-1",
        validator: Validator::AtLeast(-1),
        importance: Medium,
        synonyms: &[synonym("log.remote.copy.lag.bytes")],
        support: Support::Full,
        documentation: "With tiered storage, the amount of newer local data at which a segment is uploaded.",
    },
    ConfigDefinition {
        name: "remote.copy.lag.ms",
        kind: ConfigType::Long,
        default: "0",
        validator: Validator::AtLeast(-1),
        importance: Medium,
        synonyms: &[synonym("log.remote.copy.lag.ms")],
        support: Support::Full,
        documentation: "With tiered storage, the age at which a segment is uploaded.",
    },
    ConfigDefinition {
        name: "remote.log.copy.disable",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "With tiered storage, whether copying segments to remote storage is disabled.",
    },
    ConfigDefinition {
        name: "remote.log.delete.on.disable",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "With tiered storage, whether remote data is deleted when tiered storage is disabled.",
    },
    ConfigDefinition {
        name: "remote.storage.enable",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether tiered storage is enabled for the topic.",
    },
    ConfigDefinition {
        name: "retention.bytes",
        kind: ConfigType::Long,
        default: "-1",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[synonym("log.retention.bytes")],
        support: Support::Full,
        documentation: "The maximum size of a partition before its oldest segments are deleted; -1 means no limit. Multiply it \
             by the number of partitions to get the limit for the topic.",
    },
    ConfigDefinition {
        name: "retention.ms",
        kind: ConfigType::Long,
        default: WEEK_MS,
        validator: Validator::AtLeast(-1),
        importance: Medium,
        synonyms: &[
            synonym("log.retention.ms"),
            ServerSynonym { name: "log.retention.minutes", factor: 60_000 },
            ServerSynonym { name: "log.retention.hours", factor: HOUR_IN_MS },
        ],
        support: Support::Full,
        documentation: "The maximum age of a segment before it is deleted; -1 means no limit. Consumers must read their data \
             within this time. The age is based on the segment's largest timestamp, or on its last append if the \
             records have no timestamps.",
    },
    ConfigDefinition {
        name: "schema.validation.level",
        kind: ConfigType::String,
        default: "id",
        validator: Validator::OneOf(&["id", "payload"]),
        importance: Low,
        synonyms: &[],
        support: Support::Full,
        documentation: "Whether schema validation checks only the schema id, or also decodes each record. Not an Apache Kafka config.",
    },
    ConfigDefinition {
        name: "segment.bytes",
        kind: ConfigType::Int,
        default: "1073741824",
        validator: Validator::AtLeast(1_048_576),
        importance: Medium,
        synonyms: &[synonym("log.segment.bytes")],
        support: Support::Full,
        documentation: "The maximum size of a segment file. Retention deletes whole segments, so larger segments mean fewer \
             files but coarser retention.",
    },
    ConfigDefinition {
        name: "segment.index.bytes",
        kind: ConfigType::Int,
        default: "10485760",
        validator: Validator::AtLeast(4),
        importance: Medium,
        synonyms: &[synonym("log.index.size.max.bytes")],
        support: Support::Full,
        documentation: "The maximum size of a segment's offset index. A new segment is rolled when the index is full.",
    },
    ConfigDefinition {
        name: "segment.jitter.ms",
        kind: ConfigType::Long,
        default: "0",
        validator: Validator::AtLeast(0),
        importance: Medium,
        synonyms: &[
            synonym("log.roll.jitter.ms"),
            ServerSynonym { name: "log.roll.jitter.hours", factor: HOUR_IN_MS },
        ],
        support: Support::Full,
        documentation: "The maximum random jitter subtracted from segment.ms, so that partitions do not all roll segments at the same time.",
    },
    ConfigDefinition {
        name: "segment.ms",
        kind: ConfigType::Long,
        default: WEEK_MS,
        validator: Validator::AtLeast(1),
        importance: Medium,
        synonyms: &[synonym("log.roll.ms"), ServerSynonym { name: "log.roll.hours", factor: HOUR_IN_MS }],
        support: Support::Full,
        documentation: "The time after which a new segment is rolled even if the active one is not full, so that retention can delete old data.",
    },
    ConfigDefinition {
        name: "unclean.leader.election.enable",
        kind: ConfigType::Boolean,
        default: "false",
        validator: Validator::Any,
        importance: Medium,
        synonyms: &[synonym("unclean.leader.election.enable")],
        support: Support::Full,
        documentation: "Whether an out-of-sync replica can be elected leader when no replica with all acknowledged records is \
             available. The partition comes back online immediately, but records missing from the new leader are \
             lost permanently, even on brokers that had them and return later. If false, the partition stays offline \
             until a replica with all records returns. A topic with one replica always waits for that replica.",
    },
];

/// Looks up a definition by name.
pub fn topic_config(name: &str) -> Option<&'static ConfigDefinition> {
    let index = TOPIC_CONFIGS.binary_search_by(|definition| definition.name.cmp(name)).ok()?;
    Some(&TOPIC_CONFIGS[index])
}

/// Validates a topic's configs: names, values, support by this broker, and constraints between configs.
pub fn validate_topic_configs(configs: &BTreeMap<String, String>) -> Result<(), CoordError> {
    check_each(configs, "topic", topic_config)?;
    check_compaction_lags(configs)
}

/// The minimum compaction lag must not exceed the maximum.
fn check_compaction_lags(configs: &BTreeMap<String, String>) -> Result<(), CoordError> {
    let lag = |name| configs.get(name).and_then(|value| value.trim().parse::<i64>().ok());
    let min = lag("min.compaction.lag.ms").unwrap_or(0);
    let max = lag("max.compaction.lag.ms").unwrap_or(i64::MAX);
    if min > max {
        let message = format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        );
        return Err(CoordError::InvalidConfig(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(name: &str, value: &str) -> String {
        let configs = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        validate_topic_configs(&configs).unwrap_err().to_string()
    }

    #[test]
    fn invalid_values_are_rejected_with_kafkas_messages() {
        assert_eq!(error_message("nonsense", "1"), "Unknown topic config name: nonsense");
        assert_eq!(
            error_message("retention.ms", "soon"),
            "Invalid value soon for configuration retention.ms: Not a number of type LONG"
        );
        assert_eq!(
            error_message("retention.ms", "-2"),
            "Invalid value -2 for configuration retention.ms: Value must be at least -1"
        );
        assert_eq!(
            error_message("segment.bytes", "1000"),
            "Invalid value 1000 for configuration segment.bytes: Value must be at least 1048576"
        );
        assert_eq!(
            error_message("segment.bytes", "9999999999"),
            "Invalid value 9999999999 for configuration segment.bytes: Not a number of type INT"
        );
        assert_eq!(
            error_message("cleanup.policy", "shred"),
            "Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete"
        );
        assert_eq!(
            error_message("preallocate", "yes"),
            "Invalid value yes for configuration preallocate: Expected value to be either true or false"
        );
        assert!(error_message("min.cleanable.dirty.ratio", "1.5").ends_with("Value must be no more than 1"));
        assert!(error_message("compression.gzip.level", "0").ends_with("between 1 and 9 or equal to -1"));
        assert!(
            error_message("leader.replication.throttled.replicas", "0-1")
                .contains("[partitionId]:[brokerId]")
        );
    }

    #[test]
    fn unsupported_values_are_rejected_with_a_reason_and_defaults_are_accepted() {
        for (name, value) in [("compression.zstd.level", "19"), ("compression.gzip.level", "9")] {
            assert!(
                error_message(name, value).contains("not supported")
                    || error_message(name, value).contains("supports only"),
                "{name}"
            );
        }
        for definition in TOPIC_CONFIGS {
            let padded = BTreeMap::from([(definition.name.to_owned(), format!(" {} ", definition.default))]);
            assert_eq!(validate_topic_configs(&padded), Ok(()), "{}", definition.name);
        }
    }

    #[test]
    fn compaction_is_accepted_unless_its_lags_contradict_each_other() {
        let configs = |pairs: &[(&str, &str)]| {
            validate_topic_configs(&pairs.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect())
        };
        for policy in ["compact", "delete", "compact,delete", "delete, compact"] {
            assert_eq!(configs(&[("cleanup.policy", policy)]), Ok(()), "{policy}");
        }
        assert_eq!(
            configs(&[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "1")])
                .unwrap_err()
                .to_string(),
            "conflict topic config setting min.compaction.lag.ms (2) > max.compaction.lag.ms (1)"
        );
        assert_eq!(configs(&[("min.compaction.lag.ms", "2"), ("max.compaction.lag.ms", "2")]), Ok(()));
    }

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_valid_and_supported() {
        assert!(TOPIC_CONFIGS.windows(2).all(|pair| pair[0].name < pair[1].name));
        for definition in TOPIC_CONFIGS {
            definition.check(definition.default).unwrap();
            definition.check_supported(definition.default).unwrap();
            assert_eq!(definition.normalize(definition.default), definition.default, "{}", definition.name);
            assert!(definition.documentation.ends_with('.'), "{}", definition.name);
        }
    }
}
