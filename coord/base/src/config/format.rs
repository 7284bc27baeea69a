//! The configs that a cluster may store before format version 2.
//!
//! A node of an older release ignores a config that it does not know. If that node is the controller, it also
//! rejects every later change to that resource's configs.

use super::ConfigResourceType;

/// Prefixes of the topic and broker configs that release 0.2.0 lacks.
const NEW_PREFIXES: [&str; 11] = [
    "confluent.",
    "cordoned.",
    "errors.deadletterqueue.",
    "group.",
    "log.remote.copy.",
    "max.decompressed.",
    "remote.copy.",
    "remote.fetch.",
    "remote.list.",
    "remote.log.manager.",
    "schema.",
];

/// The group configs of release 0.2.0. `Some` holds the only value which that release accepts.
const OLD_GROUP_CONFIGS: [(&str, Option<&str>); 10] = [
    ("consumer.heartbeat.interval.ms", None),
    ("consumer.session.timeout.ms", None),
    ("share.auto.offset.reset", Some("latest")),
    ("share.heartbeat.interval.ms", Some("5000")),
    ("share.isolation.level", Some("read_uncommitted")),
    ("share.record.lock.duration.ms", Some("30000")),
    ("share.session.timeout.ms", Some("45000")),
    ("streams.heartbeat.interval.ms", Some("5000")),
    ("streams.num.standby.replicas", Some("0")),
    ("streams.session.timeout.ms", Some("45000")),
];

/// Whether format version 1 can hold this config, which is otherwise valid.
pub fn fits_format_1(kind: ConfigResourceType, name: &str, value: &str) -> bool {
    match kind {
        ConfigResourceType::Group => OLD_GROUP_CONFIGS
            .iter()
            .any(|(old, only)| *old == name && only.is_none_or(|only| only == value.trim())),
        ConfigResourceType::ClientMetrics => false,
        ConfigResourceType::Topic
            if name.starts_with("remote.") && value.trim().eq_ignore_ascii_case("true") =>
        {
            false
        }
        _ => !NEW_PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
    }
}
