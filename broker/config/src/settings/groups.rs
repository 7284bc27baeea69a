//! The settings that give numeric group configs their defaults and ranges.

use coord::config::group::bounded::{BOUNDED, BoundedConfig, limit_setting};

use super::Config;
use super::names::{find, normalize_name};

/// The highest limits that an operator may set.
const CEILINGS: [(&str, i32); 3] = [
    ("share.delivery.count.limit", 1_000),
    ("share.partition.max.record.locks", 10_000),
    ("share.record.lock.duration.ms", 12 * 3_600_000),
];

impl Config {
    /// The rows of [`BOUNDED`] with this broker's settings.
    pub fn bounded_group_configs(&self) -> [BoundedConfig; BOUNDED.len()] {
        let number = |name: String| (find(&normalize_name(&name))?.text)(self)?.parse().ok();
        BOUNDED.map(|BoundedConfig { name, default, min, max }| {
            let default = number(format!("group.{name}")).unwrap_or(default);
            // A limit at its built-in value widens to include the default: release 0.2.0 accepted any
            // default, and Kafka 4.1 had wider ranges.
            let configured_limit =
                |bound, built_in| number(limit_setting(name, bound)).filter(|limit| *limit != built_in);
            BoundedConfig {
                name,
                default,
                min: configured_limit("min", min).unwrap_or(min.min(default)),
                max: configured_limit("max", max).unwrap_or(max.max(default)),
            }
        })
    }

    pub(super) fn check_bounded_group_configs(&self) -> Result<(), String> {
        for (BoundedConfig { name, default, min, max }, built_in) in
            self.bounded_group_configs().into_iter().zip(BOUNDED)
        {
            let (low, high) = (limit_setting(name, "min"), limit_setting(name, "max"));
            let ceiling =
                CEILINGS.iter().find(|(known, _)| *known == name).map_or(i32::MAX, |(_, ceiling)| *ceiling);
            if default > ceiling {
                return Err(format!("group.{name} = {default} must not be greater than {ceiling}"));
            } else if default < built_in.min.min(1) {
                return Err(format!("group.{name} = {default} is too small"));
            } else if min < built_in.min.min(1) {
                return Err(format!("{low} = {min} is too small"));
            } else if max > ceiling {
                return Err(format!("{high} = {max} must not be greater than {ceiling}"));
            } else if default < min {
                return Err(format!("{low} = {min} must not be greater than group.{name} = {default}"));
            } else if default > max {
                return Err(format!("group.{name} = {default} must not be greater than {high} = {max}"));
            }
        }
        for (kind, heartbeat, session) in [
            ("share", self.group_share_heartbeat_interval_ms, self.group_share_session_timeout_ms),
            ("streams", self.group_streams_heartbeat_interval_ms, self.group_streams_session_timeout_ms),
        ] {
            if heartbeat >= session {
                return Err(format!(
                    "group.{kind}.heartbeat.interval.ms must be less than group.{kind}.session.timeout.ms"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_must_lie_within_its_limits() {
        assert_eq!(Config::default().bounded_group_configs(), BOUNDED);
        let check = |limit| {
            Config {
                group_share_delivery_count_limit: 20,
                group_share_max_delivery_count_limit: limit,
                ..Config::default()
            }
            .check_bounded_group_configs()
        };
        assert_eq!([15, 20, 1001].map(|limit| check(limit).is_ok()), [false, true, false]);
    }

    #[test]
    fn only_an_unchanged_limit_widens_to_include_the_default() {
        let mut config = Config {
            group_share_partition_max_record_locks: 5_000,
            group_streams_heartbeat_interval_ms: 1_000,
            ..Config::default()
        };
        assert_eq!(config.check_bounded_group_configs(), Ok(()));
        config.group_streams_min_heartbeat_interval_ms = 2_000;
        assert!(config.check_bounded_group_configs().is_err_and(|error| error.contains("min.heartbeat")));
    }
}
