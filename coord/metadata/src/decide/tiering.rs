//! The rules for enabling and disabling tiered storage (KIP-405, KIP-950; Kafka's `LogConfig.validate`).

use std::collections::BTreeMap;
use std::sync::Arc;

use coord_base::config::{is_true, list_elements};
use coord_base::error::CoordError;
use coord_base::names::{REMOTE_LOGS_TOPIC, is_internal};
use coord_base::types::LeaderEpoch;
use uuid::Uuid;

use super::{DecideContext, Decision};
use crate::slots::SlotAssigner;
use crate::{MetadataImage, MetadataRecord, TopicImage};

type Configs = BTreeMap<String, String>;

/// The broker settings that tiered topics are checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieringRules {
    /// Whether topics may get `remote.storage.enable`.
    pub is_allowed: bool,
    /// The default of `retention.ms`.
    pub retention_ms: i64,
    /// The default of `retention.bytes`.
    pub retention_bytes: i64,
    /// Whether the default of `cleanup.policy` has `compact`.
    pub is_compacted_by_default: bool,
}

impl TieringRules {
    /// Allows tiering, with unlimited retention and no compaction by default.
    pub const ALLOWED: Self = TieringRules {
        is_allowed: true,
        retention_ms: -1,
        retention_bytes: -1,
        is_compacted_by_default: false,
    };
}

/// Carries the tiering epoch over to the new configs. Disabling tiering raises it, so the remote records are
/// deleted even if tiering is enabled again before the partition's leader sees the change.
pub(super) fn carry_epoch(current: &Configs, requested: &mut Configs) {
    let disables = is_true(current, "remote.storage.enable") && !is_true(requested, "remote.storage.enable");
    let epoch = coord_base::config::topic::tiering_epoch(current) + u64::from(disables);
    requested.extend(
        (epoch > 0).then(|| (coord_base::config::topic::TIERING_EPOCH.to_owned(), epoch.to_string())),
    );
}

/// Checks a change of a topic's configs. A new topic has no `current` ones.
pub(super) fn check_configs(
    topic: &str,
    current: &Configs,
    requested: &Configs,
    rules: TieringRules,
) -> Result<(), CoordError> {
    const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
    let policy = requested.get("cleanup.policy").map_or("", String::as_str);
    let (was_tiered, is_tiered) =
        (is_true(current, "remote.storage.enable"), is_true(requested, "remote.storage.enable"));
    let [was_compacted, is_compacted] = [current, requested].map(|configs| {
        configs.get("cleanup.policy").map_or(rules.is_compacted_by_default, |policy| {
            list_elements(policy).any(|element| element == "compact")
        })
    });
    let allows_unclean =
        requested.get(UNCLEAN_ELECTION).is_none_or(|value| !value.trim().eq_ignore_ascii_case("false"));
    let message = if topic == REMOTE_LOGS_TOPIC && (list_elements(policy).ne(["compact"]) || allows_unclean) {
        "The catalog of tiered storage requires cleanup.policy=compact and unclean.leader.election.enable=false."
    } else if was_compacted && was_tiered && !is_tiered {
        "A compacted topic cannot stop being tiered, because its compacted records are only in the bucket. Copy it to another topic instead."
    } else if is_compacted && is_tiered && is_true(requested, "remote.log.copy.disable") {
        "remote.log.copy.disable=true would stop the compaction of this topic."
    } else if was_tiered && !is_tiered && !is_true(requested, "remote.log.delete.on.disable") {
        "Disabling tiered storage deletes the remote data, and requires remote.log.delete.on.disable=true. To keep the data and only stop uploads, set remote.log.copy.disable=true instead."
    } else if !is_tiered {
        return Ok(());
    } else if !was_tiered && !rules.is_allowed {
        "remote.storage.enable requires tiered storage: set remote_url on all nodes."
    } else if is_internal(topic) {
        "Internal topics cannot be tiered."
    } else {
        return [("ms", rules.retention_ms), ("bytes", rules.retention_bytes)]
            .into_iter()
            // Skip limits that were already invalid, as they can be in a topic that `remote_tier_all_topics`
            // has tiered.
            .filter(|unit| !was_tiered || check_limits(current, *unit).is_ok())
            .try_for_each(|unit| check_limits(requested, unit));
    };
    Err(CoordError::InvalidConfig(message.to_owned()))
}

/// Checks the local retention and the copy lag in `unit` against the total retention. The broker default of
/// `local.retention.*` is not checked: the smaller limit applies.
fn check_limits(configs: &Configs, (unit, default_total): (&str, i64)) -> Result<(), CoordError> {
    let number = |name: &str| configs.get(&format!("{name}.{unit}"))?.trim().parse::<i64>().ok();
    let limit = |value: i64| if value < 0 { i64::MAX } else { value };
    let total = limit(number("retention").unwrap_or(default_total));
    let local = number("local.retention").filter(|local| *local != -2).map_or(total, limit);
    let message = if local > total {
        format!("local.retention.{unit} must not exceed retention.{unit}, which is {total}.")
    } else if is_true(configs, "remote.log.copy.disable") && local != total {
        format!(
            "With remote.log.copy.disable=true, local.retention.{unit} must be -2 or equal to retention.{unit}."
        )
    } else if number("remote.copy.lag").is_some_and(|lag| lag > local) {
        format!("remote.copy.lag.{unit} must not exceed local.retention.{unit}.")
    } else {
        return Ok(());
    };
    Err(CoordError::InvalidConfig(message))
}

/// Enables tiering on the non-internal topics that do not configure it. It is set per topic rather than as a
/// default, because losing the default would hide their remote records.
pub fn tier_all_topics(image: &MetadataImage) -> Vec<MetadataRecord> {
    const CONFIG: &str = "remote.storage.enable";
    let topics = image.topics().filter(|topic| !topic.is_internal() && !topic.configs.contains_key(CONFIG));
    topics
        .map(|topic| MetadataRecord::TopicConfig {
            topic_id: topic.id,
            config: CONFIG.to_owned(),
            value: Some("true".to_owned()),
        })
        .collect()
}

/// Fails unless all records of `source` can be uploaded for a clone.
pub fn check_clonable(source: &TopicImage) -> Result<(), CoordError> {
    source.is_upload_enabled().then_some(()).ok_or_else(|| {
        CoordError::InvalidConfig(format!(
            "Topic {} cannot be cloned: it needs remote.storage.enable=true and remote.log.copy.disable=false.",
            source.name
        ))
    })
}

/// Creates a clone of `source`. The clone's manifests must already be in the catalog, and hold only leader
/// epochs below `epoch`. As after an unclean election, its leaders start their logs at the end of the tiered
/// records.
pub fn clone_topic(
    image: &MetadataImage,
    source: &TopicImage,
    (id, name): (Uuid, &str),
    epoch: LeaderEpoch,
    context: &mut DecideContext<'_>,
) -> Result<Decision<()>, CoordError> {
    super::topics::check_name(image, name, &Default::default())?;
    if name == coord_base::names::AUDIT_TOPIC {
        return Err(CoordError::InvalidRequest(format!("{name} is reserved for the audit log.")));
    }
    check_configs(
        name,
        &Configs::new(),
        &Configs::from([("remote.storage.enable".into(), "true".into())]),
        TieringRules::ALLOWED,
    )?;
    super::partitions::reserve_partitions(image, &mut 0, source.partitions.len())?;
    let mut copy = TopicImage { id, name: Arc::from(name), ..source.clone() };
    copy.configs.remove(coord_base::config::topic::MIGRATION_SOURCE);
    copy.configs.remove(coord_base::config::MIRROR_ROLE);
    let record =
        super::restore::place_topic(image, &copy, &mut SlotAssigner::new(image), context, |_, state| {
            (state.leader_epoch, state.last_unclean_epoch) = (epoch, epoch)
        })?;
    Ok(Decision { records: vec![record], reply: () })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalog_config_check_ignores_whitespace_and_the_case_of_booleans() {
        let is_accepted = |policy: &str, unclean: &str| {
            let requested = Configs::from([
                ("cleanup.policy".to_owned(), policy.to_owned()),
                ("unclean.leader.election.enable".to_owned(), unclean.to_owned()),
            ]);
            check_configs(REMOTE_LOGS_TOPIC, &Configs::new(), &requested, TieringRules::ALLOWED).is_ok()
        };
        assert!(is_accepted(" compact ", " False "));
        assert!(!is_accepted("compact", "TRUE"));
        assert!(!is_accepted("compact,delete", "false"));
    }
}
