//! Values that Kafka accepts and this broker's settings do not. Each is replaced, with a warning, so that it
//! does not prevent a start. A value that Kafka also rejects remains an error.

use std::ops::RangeInclusive;

use super::{KafkaTranslation, RawSetting};
use crate::settings::Config;
use crate::values::{Assignors, ReplicaSelector, SaslMechanisms, Value, list_items};

const INT_MIN: i64 = i32::MIN as i64;
const UNSIGNED_INT_MAX: i64 = u32::MAX as i64;
const MIB: i64 = 1 << 20;
const TEN_YEARS_MS: i64 = 10 * 365 * 86_400_000;

/// The minimum number of heartbeats in a session, once the interval had to be replaced.
const HEARTBEATS_PER_SESSION: u32 = 4;

const BUILT_IN_ASSIGNORS: [(&str, &str); 2] = [
    ("org.apache.kafka.coordinator.group.assignor.UniformAssignor", "uniform"),
    ("org.apache.kafka.coordinator.group.assignor.RangeAssignor", "range"),
];

/// The setting, the values that only Kafka 3.9 or 4.4 accepts, and their replacement.
const REPLACEMENTS: &[(&str, RangeInclusive<i64>, i64)] = &[
    ("broker_heartbeat_interval_ms", INT_MIN..=0, 500),
    ("broker_session_timeout_ms", INT_MIN..=1, 3_000),
    // Only the default levels are supported.
    ("compression_gzip_level", 1..=9, -1),
    ("compression_lz4_level", 1..=17, 9),
    ("compression_zstd_level", -131_072..=22, 3),
    // In Kafka, a negative value disables the next two.
    ("connections_max_idle_ms", i64::MIN..=-1, TEN_YEARS_MS),
    ("connections_max_reauth_ms", i64::MIN..=-1, 0),
    ("controller_quorum_election_timeout_ms", 0..=99, 100),
    ("group_initial_rebalance_delay_ms", INT_MIN..=-1, 0),
    ("group_max_session_timeout_ms", INT_MIN..=0, 1),
    ("group_min_session_timeout_ms", INT_MIN..=0, 1),
    ("leader_imbalance_check_interval_seconds", UNSIGNED_INT_MAX + 1..=i64::MAX, UNSIGNED_INT_MAX),
    ("log_cleaner_dedupe_buffer_size", i64::MIN..=MIB - 1, MIB),
    ("log_cleaner_io_buffer_size", 0..=4_095, 4_096),
    ("log_flush_interval_ms", i64::MIN..=-1, 0),
    ("log_flush_scheduler_interval_ms", i64::MIN..=-1, 0),
    // In Kafka, every negative value means unlimited retention.
    ("log_retention_ms", i64::MIN..=-2, -1),
    ("log_segment_bytes", 14..=MIB - 1, MIB),
    ("offset_metadata_max_bytes", INT_MIN..=-1, 0),
    ("offsets_topic_segment_bytes", 1..=MIB - 1, MIB),
    ("remote_list_offsets_request_timeout_ms", UNSIGNED_INT_MAX + 1..=i64::MAX, i32::MAX as i64),
    ("sasl_oauthbearer_clock_skew_seconds", INT_MIN..=-1, 0),
    ("sasl_oauthbearer_jwks_endpoint_refresh_ms", i64::MIN..=0, 60_000),
    ("sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms", i64::MIN..=0, 100),
    ("sasl_oauthbearer_jwks_endpoint_retry_backoff_ms", i64::MIN..=0, 100),
    // Requests of unauthenticated clients always have a size limit.
    ("sasl_server_max_receive_size", INT_MIN..=-1, 524_288),
    ("socket_request_max_bytes", 1..=1_023, 1_024),
    ("transaction_state_log_segment_bytes", 1..=MIB - 1, MIB),
];

fn replacement_number(setting: &str, value: &str) -> Option<i64> {
    if setting == "log_cleaner_io_max_bytes_per_second" {
        return value.parse().is_ok_and(|rate: f64| rate < 1.0).then_some(1);
    }
    let value: i64 = value.parse().ok()?;
    let (_, unsupported, replacement) = REPLACEMENTS.iter().find(|(name, ..)| *name == setting)?;
    (unsupported.contains(&value) && value != *replacement).then_some(*replacement)
}

/// Replaces a value that names Java plugins. Plugins that restrict access are in [`super::names::REJECTED`].
fn without_plugins(setting: &str, value: &str) -> Option<String> {
    let without = |is_plugin: fn(&str) -> bool| {
        let (plugins, others): (Vec<_>, Vec<_>) = list_items(value).partition(|item| is_plugin(item));
        (!plugins.is_empty()).then(|| others.join(","))
    };
    match setting {
        "group_consumer_assignors" => match without(|name| name.contains('.'))? {
            others if others.is_empty() => Assignors::default().to_text(),
            others => Some(others),
        },
        "replica_selector_class" if value.contains('.') && ReplicaSelector::read(value).is_err() => {
            ReplicaSelector::Leader.to_text()
        }
        // Falling back to the default would enable mechanisms that the operator has not chosen.
        _ if setting.ends_with("sasl_enabled_mechanisms") => {
            without(|name| SaslMechanisms::read(name).is_err()).filter(|others| !others.is_empty())
        }
        _ => None,
    }
}

/// Rewrites the spellings that only Java knows.
fn normalized(setting: &str, value: &str) -> String {
    match setting {
        // Java accepts a type suffix after a floating-point number.
        "log_cleaner_io_max_bytes_per_second" | "log_cleaner_min_cleanable_ratio" => {
            value.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(value).to_owned()
        }
        "group_consumer_assignors" => BUILT_IN_ASSIGNORS
            .iter()
            .fold(value.to_owned(), |value, (class, name)| value.replace(class, name)),
        _ => value.to_owned(),
    }
}

/// The value of `raw` to apply to `setting`, and a warning if it differs from the configured one.
pub(super) fn supported_value(setting: &str, raw: &RawSetting) -> (String, Option<String>) {
    let RawSetting { origin, original_name, value, .. } = raw;
    let value = normalized(setting, value);
    let number = replacement_number(setting, &value).map(|number| number.to_string());
    match number.or_else(|| without_plugins(setting, &value)) {
        Some(used) => {
            let warning = format!("{origin}: {original_name} = {value} is not supported; using {used}");
            (used, Some(warning))
        }
        None => (value, None),
    }
}

impl KafkaTranslation {
    /// Whether Kafka's file or variables set the setting with this normalized name.
    pub fn has_setting(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    /// Replaces the values that involve a second setting.
    pub(super) fn finalize_ranges(&mut self, config: &mut Config) {
        if config.log_cleaner_threads == 0 && self.has_setting("log_cleaner_threads") {
            // Kafka compacts nothing without a thread, so one thread would remove records that it keeps.
            (config.log_cleaner_threads, config.log_cleaner_enable) = (1, false);
            self.warn_once(
                "log.cleaner.threads = 0 is not supported; using log.cleaner.enable = false".to_owned(),
            );
        }
        if config.remote_log_storage_system_enable
            && config.remote_url.is_none()
            && self.has_setting("remote_log_storage_system_enable")
        {
            config.remote_log_storage_system_enable = false;
            self.warn_once(
                "remote.log.storage.system.enable = true requires remote_url instead of Kafka's storage plugins; using false"
                    .to_owned(),
            );
        }
        let (heartbeat_ms, session_ms) =
            (config.broker_heartbeat_interval_ms, config.broker_session_timeout_ms);
        if heartbeat_ms >= session_ms
            && (self.has_setting("broker_heartbeat_interval_ms")
                || self.has_setting("broker_session_timeout_ms"))
        {
            // A longer session would not help: the controller's timeout applies, not this node's.
            let used_ms = (session_ms / HEARTBEATS_PER_SESSION).max(1);
            config.broker_heartbeat_interval_ms = used_ms;
            self.warn_once(format!(
                "broker.heartbeat.interval.ms = {heartbeat_ms} is not less than broker.session.timeout.ms = {session_ms}; using {used_ms}"
            ));
        }
        let (min_ms, max_ms) = (config.group_min_session_timeout_ms, config.group_max_session_timeout_ms);
        if min_ms > max_ms
            && (self.has_setting("group_min_session_timeout_ms")
                || self.has_setting("group_max_session_timeout_ms"))
        {
            config.group_max_session_timeout_ms = min_ms;
            self.warn_once(format!(
                "group.max.session.timeout.ms = {max_ms} is less than group.min.session.timeout.ms; using {min_ms}"
            ));
        }
    }
}
