//! The configs of the group coordinator, with Kafka's defaults.

use storage::planted::Planted;

use super::bounded::{BOUNDED, BoundedConfig};

/// The allowed online migrations between group protocols (`group.consumer.migration.policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerGroupMigrationPolicy {
    Bidirectional,
    /// From classic to consumer only.
    Upgrade,
    /// From consumer to classic only.
    Downgrade,
    Disabled,
}

impl ConsumerGroupMigrationPolicy {
    /// Parses a policy name, ignoring case.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Bidirectional, Self::Upgrade, Self::Downgrade, Self::Disabled]
            .into_iter()
            .find(|policy| policy.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Kafka's name of the policy.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bidirectional => "bidirectional",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Disabled => "disabled",
        }
    }

    /// Whether a classic group may become a consumer group.
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Whether a consumer group may become a classic group.
    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The configs of the group coordinator. Fields are named after their configs, with underscores for dots.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupCoordinatorConfig {
    /// `group.min.session.timeout.ms`: the minimum session timeout that a classic member may request.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: the maximum session timeout that a classic member may request.
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty classic group waits for more members, in ms.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`: the maximum number of members of a classic group.
    pub group_max_size: i32,
    /// `group.consumer.session.timeout.ms`: the default session timeout of consumer groups.
    pub group_consumer_session_timeout_ms: i32,
    /// `group.consumer.min.session.timeout.ms`: the lower bound of a group's `consumer.session.timeout.ms`.
    pub group_consumer_min_session_timeout_ms: i32,
    /// `group.consumer.max.session.timeout.ms`: the upper bound of a group's `consumer.session.timeout.ms`.
    pub group_consumer_max_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`: the default heartbeat interval of consumer groups.
    pub group_consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.min.heartbeat.interval.ms`: the lower bound of a group's heartbeat interval.
    pub group_consumer_min_heartbeat_interval_ms: i32,
    /// `group.consumer.max.heartbeat.interval.ms`: the upper bound of a group's heartbeat interval.
    pub group_consumer_max_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`: the maximum number of members of a consumer group.
    pub group_consumer_max_size: i32,
    /// `group.consumer.assignors`: server-side assignors by name; the first is the default.
    pub group_consumer_assignors: Vec<String>,
    /// `group.consumer.migration.policy`: the allowed online migrations between group protocols.
    pub group_consumer_migration_policy: ConsumerGroupMigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`: how often regular expressions are resolved again, in ms.
    pub group_consumer_regex_refresh_interval_ms: i32,
    /// `group.share.max.size`: the maximum number of members of a share group.
    pub group_share_max_size: i32,
    /// `group.streams.max.size`: the maximum number of members of a streams group.
    pub group_streams_max_size: i32,
    /// Defaults and ranges of the group configs in `BOUNDED`.
    pub bounded: [BoundedConfig; BOUNDED.len()],
    /// `offsets.retention.minutes`: the retention of the offsets of an empty group or an unsubscribed topic.
    pub offsets_retention_minutes: i32,
    /// `offsets.retention.check.interval.ms`: the interval between checks for expired offsets.
    pub offsets_retention_check_interval_ms: i64,
    /// `offset.metadata.max.bytes`: the maximum size of a committed offset's metadata.
    pub offset_metadata_max_bytes: i32,
    /// `offsets.topic.num.partitions`: the partition count of `__consumer_offsets`.
    pub offsets_topic_num_partitions: i32,
    /// `offsets.topic.segment.bytes`: the segment size of `__consumer_offsets`.
    pub offsets_topic_segment_bytes: i32,
    /// A planted bug, used to verify that tests detect it. Not a config.
    pub planted: Planted,
}

impl Default for GroupCoordinatorConfig {
    fn default() -> Self {
        GroupCoordinatorConfig {
            group_min_session_timeout_ms: 6_000,
            group_max_session_timeout_ms: 1_800_000,
            group_initial_rebalance_delay_ms: 3_000,
            group_max_size: i32::MAX,
            group_consumer_session_timeout_ms: 45_000,
            group_consumer_min_session_timeout_ms: 45_000,
            group_consumer_max_session_timeout_ms: 60_000,
            group_consumer_heartbeat_interval_ms: 5_000,
            group_consumer_min_heartbeat_interval_ms: 5_000,
            group_consumer_max_heartbeat_interval_ms: 15_000,
            group_consumer_max_size: i32::MAX,
            group_consumer_assignors: vec!["uniform".to_owned(), "range".to_owned()],
            group_consumer_migration_policy: ConsumerGroupMigrationPolicy::Bidirectional,
            group_consumer_regex_refresh_interval_ms: 600_000,
            group_share_max_size: 200,
            group_streams_max_size: i32::MAX,
            bounded: BOUNDED,
            offsets_retention_minutes: 10_080,
            offsets_retention_check_interval_ms: 600_000,
            offset_metadata_max_bytes: 4_096,
            offsets_topic_num_partitions: 50,
            offsets_topic_segment_bytes: 104_857_600,
            planted: Planted::default(),
        }
    }
}

impl GroupCoordinatorConfig {
    /// Sets the default of a config of [`BOUNDED`], for tests and simulations.
    pub fn set_default(&mut self, name: &str, value: i32) {
        self.bounded[super::bounded::position(name).expect("the name is in BOUNDED")].default = value;
    }

    /// `offsets.retention.minutes` in ms.
    pub fn offsets_retention_ms(&self) -> i64 {
        i64::from(self.offsets_retention_minutes) * 60_000
    }
}
