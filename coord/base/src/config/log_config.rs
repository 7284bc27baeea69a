//! The configs of one topic as storage's typed [`LogConfig`].

use std::collections::BTreeMap;
use std::str::FromStr;

use storage::LogConfig;
use storage::config::{TimestampType, TopicCompression, WriteAccess};

use super::defaults::TopicDefaults;
use super::definition::list_elements;
use super::resolve::effective_value;
use super::topic::{MIGRATION_SOURCE, MIRROR_ROLE, ROLE_COPY, ROLE_FENCED, topic_config};

/// Resolves a topic's log config from its overrides, the broker-level defaults and the built-in defaults, in
/// that order.
///
/// Values were validated when they were set. A number that still fails to parse, because a newer release
/// wrote it, falls back to the built-in default, or to -1 in the tiering config.
pub fn log_config(topic_configs: &BTreeMap<String, String>, defaults: &TopicDefaults) -> LogConfig {
    let values = EffectiveValues { topic_configs, defaults };
    let fallback = LogConfig::default();
    let policy = values.text("cleanup.policy");
    let has_policy = |name| list_elements(&policy).any(|element| element == name);
    let access = match topic_configs.get(MIRROR_ROLE).map(String::as_str) {
        Some(ROLE_COPY) => WriteAccess::Copy,
        Some(ROLE_FENCED) => WriteAccess::Fenced,
        _ if values.text(MIGRATION_SOURCE).is_empty() => WriteAccess::Open,
        _ => WriteAccess::Migration,
    };
    // A copy must retain every record that its source still has.
    let is_copy = matches!(access, WriteAccess::Migration | WriteAccess::Copy);
    let unless_copy = |value: i64| if is_copy { -1 } else { value };
    let tiering = (values.text("remote.storage.enable") == "true").then(|| values.tiering());
    LogConfig {
        tiering,
        tiering_epoch: super::topic::tiering_epoch(topic_configs),
        segment_bytes: values.number("segment.bytes", fallback.segment_bytes),
        segment_ms: values.number("segment.ms", fallback.segment_ms),
        segment_jitter_ms: values.number("segment.jitter.ms", fallback.segment_jitter_ms),
        segment_index_bytes: values.number("segment.index.bytes", fallback.segment_index_bytes),
        index_interval_bytes: values.number("index.interval.bytes", fallback.index_interval_bytes),
        cleanup_delete: has_policy("delete"),
        cleanup_compact: has_policy("compact") && access != WriteAccess::Migration,
        min_cleanable_dirty_ratio: values
            .number("min.cleanable.dirty.ratio", fallback.min_cleanable_dirty_ratio),
        min_compaction_lag_ms: values.number("min.compaction.lag.ms", fallback.min_compaction_lag_ms),
        max_compaction_lag_ms: values.number("max.compaction.lag.ms", fallback.max_compaction_lag_ms),
        delete_retention_ms: values.number("delete.retention.ms", fallback.delete_retention_ms),
        retention_ms: unless_copy(values.number("retention.ms", fallback.retention_ms)),
        retention_bytes: unless_copy(values.number("retention.bytes", fallback.retention_bytes)),
        max_message_bytes: values.number("max.message.bytes", fallback.max_message_bytes),
        max_decompressed_message_bytes: values
            .number("max.decompressed.message.bytes", fallback.max_decompressed_message_bytes),
        timestamp_type: match values.text("message.timestamp.type").as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        },
        timestamp_before_max_ms: values
            .number("message.timestamp.before.max.ms", fallback.timestamp_before_max_ms),
        timestamp_after_max_ms: values
            .number("message.timestamp.after.max.ms", fallback.timestamp_after_max_ms),
        compression: match values.text("compression.type").as_str() {
            "uncompressed" => TopicCompression::Uncompressed,
            "gzip" => TopicCompression::Gzip,
            "snappy" => TopicCompression::Snappy,
            "lz4" => TopicCompression::Lz4,
            "zstd" => TopicCompression::Zstd,
            _ => TopicCompression::Producer,
        },
        min_insync_replicas: values.number("min.insync.replicas", fallback.min_insync_replicas),
        flush_messages: values.number("flush.messages", fallback.flush_messages),
        flush_ms: values.number("flush.ms", fallback.flush_ms),
        access,
        // Not a config: the broker sets this for its internal topics.
        uses_reserve: fallback.uses_reserve,
        planted: fallback.planted,
    }
}

/// The replication configs of a topic that the controller uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// `min.insync.replicas`
    pub min_insync_replicas: usize,
    /// `unclean.leader.election.enable`
    pub allows_unclean_election: bool,
}

/// Resolves a topic's effective replication configs.
pub fn replication_config(
    topic_configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> ReplicationConfig {
    let values = EffectiveValues { topic_configs, defaults };
    ReplicationConfig {
        min_insync_replicas: values.number("min.insync.replicas", 1),
        allows_unclean_election: values.text("unclean.leader.election.enable") == "true",
    }
}

/// The topic configs that govern record conversion for old clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConversionConfig {
    /// `max.message.bytes`
    pub max_message_bytes: usize,
    /// `message.downconversion.enable`
    pub message_downconversion_enable: bool,
}

/// Resolves a topic's effective conversion configs.
pub fn conversion_config(
    topic_configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> ConversionConfig {
    let values = EffectiveValues { topic_configs, defaults };
    let fallback = LogConfig::default().max_message_bytes;
    ConversionConfig {
        max_message_bytes: values.number("max.message.bytes", fallback) as usize,
        message_downconversion_enable: values.text("message.downconversion.enable") == "true",
    }
}

struct EffectiveValues<'a> {
    topic_configs: &'a BTreeMap<String, String>,
    defaults: &'a TopicDefaults,
}

impl EffectiveValues<'_> {
    fn tiering(&self) -> storage::config::TieringConfig {
        let is_copy_disabled = self.text("remote.log.copy.disable") == "true";
        let [(local_retention_ms, copy_lag_ms), (local_retention_bytes, copy_lag_bytes)] = ["ms", "bytes"]
            .map(|unit| {
                let [total, local, lag] = ["retention", "local.retention", "remote.copy.lag"]
                    .map(|name| self.number(&format!("{name}.{unit}"), -1_i64));
                let is_tighter =
                    local != -2 && !is_copy_disabled && (total < 0 || (0..total).contains(&local));
                let local = if is_tighter { local } else { total };
                (local, if lag < 0 { local } else { lag })
            });
        storage::config::TieringConfig {
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms,
            copy_lag_bytes,
            is_copy_disabled,
        }
    }

    fn text(&self, name: &str) -> String {
        let definition = topic_config(name).expect("the name is a topic config");
        effective_value(definition, self.topic_configs, self.defaults).0
    }

    fn number<T: FromStr>(&self, name: &str, fallback: T) -> T {
        self.text(name).parse().unwrap_or(fallback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_match_those_of_storage() {
        assert_eq!(log_config(&BTreeMap::new(), &TopicDefaults::default()), LogConfig::default());
    }

    #[test]
    fn topic_overrides_reach_the_log_config() {
        let configs = [
            ("segment.bytes", "2097152"),
            ("retention.ms", "-1"),
            ("retention.bytes", "5000000"),
            ("max.message.bytes", "42"),
            ("message.timestamp.type", "LogAppendTime"),
            ("message.timestamp.after.max.ms", "7"),
            ("compression.type", "zstd"),
            ("cleanup.policy", "compact,delete"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("min.compaction.lag.ms", "11"),
            ("max.compaction.lag.ms", "12"),
            ("delete.retention.ms", "13"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let expected = LogConfig {
            segment_bytes: 2 << 20,
            retention_ms: -1,
            retention_bytes: 5_000_000,
            max_message_bytes: 42,
            timestamp_type: TimestampType::LogAppendTime,
            timestamp_after_max_ms: 7,
            compression: TopicCompression::Zstd,
            cleanup_compact: true,
            min_cleanable_dirty_ratio: 0.1,
            min_compaction_lag_ms: 11,
            max_compaction_lag_ms: 12,
            delete_retention_ms: 13,
            ..LogConfig::default()
        };
        assert_eq!(log_config(&configs, &TopicDefaults::default()), expected);
    }

    #[test]
    fn a_mirror_retains_everything_until_it_is_promoted() {
        let configs = [
            (MIGRATION_SOURCE, "cluster/topic"),
            ("cleanup.policy", "compact,delete"),
            ("retention.ms", "1"),
            ("retention.bytes", "1"),
        ];
        let mut configs: BTreeMap<_, _> =
            configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mirror = log_config(&configs, &TopicDefaults::default());
        assert!(mirror.access == WriteAccess::Migration && !mirror.cleanup_compact);
        assert_eq!((mirror.retention_ms, mirror.retention_bytes), (-1, -1));
        configs.remove(MIGRATION_SOURCE);
        let promoted = log_config(&configs, &TopicDefaults::default());
        assert!(promoted.access == WriteAccess::Open && promoted.cleanup_compact);
        assert_eq!((promoted.retention_ms, promoted.retention_bytes), (1, 1));
        for (role, access, retention_ms) in [
            (ROLE_COPY, WriteAccess::Copy, -1),
            (ROLE_FENCED, WriteAccess::Fenced, 1),
            (crate::config::ROLE_DIVERGED, WriteAccess::Open, 1),
        ] {
            configs.insert(MIRROR_ROLE.to_owned(), role.to_owned());
            let config = log_config(&configs, &TopicDefaults::default());
            assert_eq!(
                (config.access, config.retention_ms, config.cleanup_compact),
                (access, retention_ms, true)
            );
        }
    }
}
