//! Changing configs of topics, brokers, groups and client metrics (Kafka's `ConfigurationControlManager`,
//! KIP-339, KIP-226).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coord_base::config::broker::{self, CORDONED_LOG_DIRS};
use coord_base::config::client_metrics::client_metrics_config;
use coord_base::config::definition::{ConfigDefinition, ConfigType, list_elements};
use coord_base::config::format::fits_format_1;
use coord_base::config::group::dead_letter_owner::DEAD_LETTER_OWNER;
use coord_base::config::group::{self, GroupCoordinatorConfig};
use coord_base::config::subscription::{SUBSCRIPTIONS_MAX, Subscription};
use coord_base::config::{ConfigResourceType, MIRROR_ROLE, ROLE_COPY, topic_config, validate_topic_configs};
use coord_base::error::CoordError;
use coord_base::names;
use coord_base::types::BrokerId;
use storage::data_dir::FormatVersion;

use super::{Decision, requires_format_2};
use crate::cordon::{self, CordonError};
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

const SUBSCRIPTION_NAME_BYTES_MAX: usize = 255;

/// An incremental operation on one config (KIP-339).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigOp {
    /// Sets the value.
    Set,
    /// Reverts to the default.
    Delete,
    /// Adds elements to a list.
    Append,
    /// Removes elements from a list.
    Subtract,
}

impl ConfigOp {
    pub fn from_wire(number: i8) -> Option<Self> {
        match number {
            0 => Some(ConfigOp::Set),
            1 => Some(ConfigOp::Delete),
            2 => Some(ConfigOp::Append),
            3 => Some(ConfigOp::Subtract),
            _ => None,
        }
    }
}

/// One incremental change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigChange {
    pub name: String,
    pub op: ConfigOp,
    /// The operand. [`ConfigOp::Delete`] ignores it, and the other operations require it.
    pub value: Option<String>,
}

/// An incremental or a full update of a resource's configs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigEdit {
    /// Changes only the named configs (IncrementalAlterConfigs).
    Incremental(Vec<ConfigChange>),
    /// Replaces all configs, so that omitted ones revert to their defaults (AlterConfigs). No value may be
    /// `None`.
    Replace(Vec<(String, Option<String>)>),
}

/// A change of one resource's configs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterConfigs {
    /// Any type except `BrokerLogger`.
    pub resource_type: ConfigResourceType,
    pub resource_name: String,
    pub edit: ConfigEdit,
}

/// The broker settings that config validation depends on.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigRules {
    /// The constraints on tiered topics.
    pub tiering: super::TieringRules,
    /// Whether a topic stays tiered if its `remote.storage.enable` is deleted.
    pub tiers_all_topics: bool,
    /// The names of static broker configs.
    pub read_only: BTreeSet<&'static str>,
    /// The broker's group settings, which bound per-group overrides.
    pub group: GroupCoordinatorConfig,
}

/// Alters each resource independently, and replies with the outcomes in request order.
pub fn alter_configs(
    image: &MetadataImage,
    resources: &[AlterConfigs],
    rules: &ConfigRules,
    validate_only: bool,
) -> Decision<Vec<Result<(), CoordError>>> {
    let mut appearances: HashMap<(ConfigResourceType, &str), usize> = HashMap::new();
    for resource in resources {
        *appearances.entry((resource.resource_type, &resource.resource_name)).or_default() += 1;
    }
    let mut records = Vec::new();
    let mut subscriptions = image.subscriptions().count();
    let mut reply = Vec::with_capacity(resources.len());
    for resource in resources {
        let outcome = match appearances[&(resource.resource_type, resource.resource_name.as_str())] {
            1 => alter_one(image, resource, rules, &mut subscriptions),
            _ => Err(CoordError::InvalidRequest("Each resource must appear at most once.".to_owned())),
        };
        reply.push(outcome.map(|changes| {
            if !validate_only {
                records.extend(changes);
            }
        }));
    }
    Decision { records, reply }
}

/// `subscriptions` counts the existing client metrics subscriptions plus those that this request has added.
fn alter_one(
    image: &MetadataImage,
    resource: &AlterConfigs,
    rules: &ConfigRules,
    subscriptions: &mut usize,
) -> Result<Vec<MetadataRecord>, CoordError> {
    let name = resource.resource_name.as_str();
    let kind = resource.resource_type;
    match kind {
        ConfigResourceType::Topic => {
            let topic = existing_topic(image, name)?;
            let mut current = topic.configs.clone();
            current.remove(coord_base::config::topic::TIERING_EPOCH);
            let marker = current.remove_entry(coord_base::config::topic::AUDIT_LOG_MARKER);
            let mut configs = apply_edit(kind, &current, &resource.edit)?;
            take_mirror_role(topic, &resource.edit, &mut configs)?;
            check_compaction_of_copy(topic, &configs)?;
            validate_topic_configs(&configs)?;
            check_format(image, kind, &configs)?;
            configs.extend(marker);
            configs.extend(current.remove_entry(MIRROR_ROLE));
            super::reserved_topics::check_configs(topic, &configs)?;
            super::restore::check_not_restoring(image)?;
            if rules.tiers_all_topics && topic.is_tiered() {
                configs.entry("remote.storage.enable".to_owned()).or_insert_with(|| "true".to_owned());
            }
            super::tiering::check_configs(name, &topic.configs, &configs, rules.tiering)?;
            super::tiering::carry_epoch(&topic.configs, &mut configs);
            let id = topic.id;
            Ok(diff(&topic.configs, &configs, |config, value| MetadataRecord::TopicConfig {
                topic_id: id,
                config,
                value,
            }))
        }
        ConfigResourceType::Broker => {
            check_broker(image, name)?;
            let configs = apply_edit(kind, image.resource_configs(kind, name), &resource.edit)?;
            broker::validate(&configs, &|config| rules.read_only.contains(config))?;
            check_cordoned(image, name, &configs)
                .map_err(|error| CoordError::InvalidRequest(error.to_string()))?;
            coord_base::config::group::check_defaults(&configs, &rules.group)?;
            check_format(image, kind, &configs)?;
            Ok(resource_changes(image, kind, name, &configs))
        }
        ConfigResourceType::Group => {
            if name.is_empty() {
                let message = "Default group resources are not allowed.";
                return Err(CoordError::InvalidRequest(message.to_owned()));
            }
            let mut configs = apply_edit(kind, image.resource_configs(kind, name), &resource.edit)?;
            // The request's handler sets the dead-letter owner, which is not in the table of group configs.
            let owner = configs.remove_entry(DEAD_LETTER_OWNER);
            group::validate(&configs, &rules.group)?;
            configs.extend(owner);
            check_format(image, kind, &configs)?;
            Ok(resource_changes(image, kind, name, &configs))
        }
        ConfigResourceType::ClientMetrics => {
            if !(1..=SUBSCRIPTION_NAME_BYTES_MAX).contains(&name.len()) {
                let message =
                    format!("A subscription name must have 1 to {SUBSCRIPTION_NAME_BYTES_MAX} bytes.");
                return Err(CoordError::InvalidRequest(message));
            }
            let current = image.resource_configs(kind, name);
            let configs = apply_edit(kind, current, &resource.edit)?;
            Subscription::parse(&configs)?;
            check_format(image, kind, &configs)?;
            if current.is_empty() && !configs.is_empty() {
                *subscriptions += 1;
                if *subscriptions > SUBSCRIPTIONS_MAX {
                    let message = format!(
                        "A cluster can have at most {SUBSCRIPTIONS_MAX} client metrics subscriptions."
                    );
                    return Err(CoordError::PolicyViolation(message));
                }
            }
            Ok(resource_changes(image, kind, name, &configs))
        }
        ConfigResourceType::BrokerLogger => {
            Err(CoordError::InvalidRequest(format!("Unknown resource type {}", kind.wire())))
        }
    }
}

/// Removes `mirror.role` from the edited configs, and fails if it was changed. A full update may omit it.
fn take_mirror_role(
    topic: &crate::TopicImage,
    edit: &ConfigEdit,
    configs: &mut BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let requested = configs.remove(MIRROR_ROLE);
    let is_omitted = requested.is_none() && matches!(edit, ConfigEdit::Replace(_));
    if is_omitted || requested.unwrap_or_default().trim() == topic.mirror_role().unwrap_or_default() {
        return Ok(());
    }
    Err(CoordError::InvalidConfig(format!("Only a mirror can change {MIRROR_ROLE}; see 'brokerctl mirror'.")))
}

/// A copy compacts by itself, so other settings than its source's would remove records that the source keeps.
fn check_compaction_of_copy(
    topic: &crate::TopicImage,
    configs: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    let is_changed = |name: &&str| configs.get(*name) != topic.configs.get(*name);
    let changed =
        ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"].into_iter().find(is_changed);
    match changed.filter(|_| topic.mirror_role() == Some(ROLE_COPY)) {
        Some(name) => Err(CoordError::InvalidConfig(format!(
            "Topic {} is a mirror's copy, whose {name} follows the source. Change it there.",
            topic.name
        ))),
        None => Ok(()),
    }
}

/// Rejects configs that the cluster's format version cannot hold.
pub(super) fn check_format(
    image: &MetadataImage,
    kind: ConfigResourceType,
    configs: &BTreeMap<String, String>,
) -> Result<(), CoordError> {
    match configs.iter().find(|(name, value)| !fits_format_1(kind, name, value)) {
        Some((name, _)) if image.format_version() < FormatVersion::V2 => {
            Err(CoordError::InvalidConfig(requires_format_2(&format!("The config {name}"))))
        }
        _ => Ok(()),
    }
}

fn existing_topic<'i>(
    image: &'i MetadataImage,
    name: &str,
) -> Result<&'i crate::image::TopicImage, CoordError> {
    if name.is_empty() {
        return Err(CoordError::InvalidRequest("Default topic resources are not allowed.".to_owned()));
    }
    names::validate(name)?;
    let missing = || CoordError::NoSuchTopicOrPartition(format!("The topic '{name}' does not exist."));
    image.topic(name).map(AsRef::as_ref).ok_or_else(missing)
}

/// Checks that `name` is the id of a registered broker, or empty, which selects all brokers.
fn check_broker(image: &MetadataImage, name: &str) -> Result<(), CoordError> {
    if name.is_empty() {
        return Ok(());
    }
    let id = name
        .parse::<i32>()
        .map_err(|_| CoordError::InvalidRequest(format!("Node id must be an integer, but it is: {name}")))?;
    match image.broker(BrokerId(id)) {
        Some(_) => Ok(()),
        None => Err(CoordError::InvalidRequest(format!("No broker with id {id} is registered."))),
    }
}

/// Validates a change of `cordoned.log.dirs`. An unchanged value is not checked again: it may name a
/// directory that the broker no longer has.
fn check_cordoned(
    image: &MetadataImage,
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), CordonError> {
    let current = image.resource_configs(ConfigResourceType::Broker, name).get(CORDONED_LOG_DIRS);
    let Some(value) = configs.get(CORDONED_LOG_DIRS).filter(|value| current != Some(*value)) else {
        return Ok(());
    };
    match name.parse().ok().and_then(|id| image.broker(BrokerId(id))) {
        Some(broker) => cordon::validate(value, &broker.log_dirs.paths),
        None => Err(CordonError::ClusterWide),
    }
}

fn find_definition(kind: ConfigResourceType, name: &str) -> Option<&'static ConfigDefinition> {
    match kind {
        ConfigResourceType::Topic => topic_config(name),
        ConfigResourceType::Broker => broker::dynamic_config(name),
        ConfigResourceType::Group => group::group_config(name),
        ConfigResourceType::ClientMetrics => client_metrics_config(name),
        ConfigResourceType::BrokerLogger => None,
    }
}

/// Returns the configs after the edit, without validating them.
fn apply_edit(
    kind: ConfigResourceType,
    current: &BTreeMap<String, String>,
    edit: &ConfigEdit,
) -> Result<BTreeMap<String, String>, CoordError> {
    let mut seen = BTreeSet::new();
    let mut check_unique = |name: &String| {
        let duplicate_error = || CoordError::InvalidRequest("Error due to duplicate config keys".to_owned());
        seen.insert(name.clone()).then_some(()).ok_or_else(duplicate_error)
    };
    match edit {
        ConfigEdit::Replace(all) => {
            let mut configs = BTreeMap::new();
            for (name, value) in all {
                check_unique(name)?;
                configs.insert(name.clone(), require_value(name, value.as_deref())?.to_owned());
            }
            Ok(configs)
        }
        ConfigEdit::Incremental(changes) => {
            let mut configs = current.clone();
            for change in changes {
                check_unique(&change.name)?;
                match change.op {
                    ConfigOp::Delete => drop(configs.remove(&change.name)),
                    ConfigOp::Set => {
                        let value = require_value(&change.name, change.value.as_deref())?;
                        configs.insert(change.name.clone(), value.to_owned());
                    }
                    ConfigOp::Append | ConfigOp::Subtract => edit_list_config(kind, &mut configs, change)?,
                }
            }
            Ok(configs)
        }
    }
}

fn require_value<'v>(name: &str, value: Option<&'v str>) -> Result<&'v str, CoordError> {
    value.ok_or_else(|| CoordError::InvalidRequest(format!("Null value not supported for : {name}")))
}

/// Appends to or subtracts from the configured value, or the built-in default if there is none, as in Kafka.
fn edit_list_config(
    kind: ConfigResourceType,
    configs: &mut BTreeMap<String, String>,
    change: &ConfigChange,
) -> Result<(), CoordError> {
    let name = &change.name;
    let value = require_value(name, change.value.as_deref())?;
    let append = change.op == ConfigOp::Append;
    let definition = find_definition(kind, name).filter(|definition| definition.kind == ConfigType::List);
    let Some(definition) = definition else {
        let op = if append { "APPEND" } else { "SUBTRACT" };
        let message = format!("Can't {op} to key {name} because its type is not LIST.");
        return Err(CoordError::InvalidConfig(message));
    };
    let current = configs.get(name).map_or(definition.default, String::as_str);
    let edited = edit_list(current, value, append);
    if edited != current {
        configs.insert(name.clone(), edited);
    }
    Ok(())
}

fn edit_list(current: &str, operand: &str, append: bool) -> String {
    let mut elements: Vec<&str> = list_elements(current).collect();
    for element in list_elements(operand) {
        match (append, elements.iter().position(|e| *e == element)) {
            (true, None) => elements.push(element),
            (false, Some(index)) => {
                elements.remove(index);
            }
            _ => {}
        }
    }
    elements.join(",")
}

fn resource_changes(
    image: &MetadataImage,
    resource_type: ConfigResourceType,
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Vec<MetadataRecord> {
    let current = image.resource_configs(resource_type, name);
    diff(current, configs, |config, value| MetadataRecord::ResourceConfig {
        resource_type,
        resource_name: name.to_owned(),
        config,
        value,
    })
}

/// The records that transform `current` into `target`.
fn diff(
    current: &BTreeMap<String, String>,
    target: &BTreeMap<String, String>,
    record: impl Fn(String, Option<String>) -> MetadataRecord,
) -> Vec<MetadataRecord> {
    let removed =
        current.keys().filter(|name| !target.contains_key(*name)).map(|name| record(name.clone(), None));
    let set = target
        .iter()
        .filter(|(name, value)| current.get(*name) != Some(value))
        .map(|(name, value)| record(name.clone(), Some(value.clone())));
    removed.chain(set).collect()
}
