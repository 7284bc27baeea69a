//! Which topics there are, what has become of each in the new cluster, and how a copy is made.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error::ErrorCode;
use protocol::uuid_text;

use super::configs::{self, CarriedConfig, Current};
use super::selection::SelectionArgs;
use crate::client::{
    Client, ClientError, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, NewTopic, OffsetSpec,
    ResourceKind, Topic,
};
use crate::ctl::CtlError;

/// The config that marks a copy, and names its original.
pub const MIGRATION_SOURCE: &str = coord::config::MIGRATION_SOURCE;

/// What there is of a topic in the new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicState {
    /// Nothing.
    Missing,
    /// A topic without records, which may become a copy: it was made for that, or has been one.
    Empty,
    /// The copy, which follows its original.
    Copy,
    /// A topic that takes records from producers: it was a copy, or has nothing to do with it.
    Own,
    /// A copy of something else.
    Other(String),
}

/// A topic of the old cluster.
#[derive(Debug, Clone)]
pub struct Planned {
    /// As the old cluster has it.
    pub old: Topic,
    /// How its copy names it.
    pub source: String,
    /// What there is in the new cluster.
    pub state: TopicState,
    /// How many partitions that has.
    pub new_partitions: usize,
}

/// Fails unless all brokers of the new cluster take copies.
pub fn check_takes_copies(new: &mut Client) -> Result<(), CtlError> {
    match new.broker_without_copy_support()? {
        None => Ok(()),
        Some((id, address)) => Err(CtlError::Refused(format!(
            "broker {id} of the target cluster ({address}) does not support migration: it is another Kafka implementation, or an older release that must be upgraded first"
        ))),
    }
}

/// Looks at the selected topics in both clusters.
pub fn plan(
    old: &mut Client,
    new: &mut Client,
    selection: &SelectionArgs,
    old_cluster: &str,
) -> Result<Vec<Planned>, CtlError> {
    let mut topics = old.topics()?;
    for name in selection.topic_names() {
        if topics.iter().any(|topic| topic.name == name) {
            continue;
        }
        // The listing also omits topics that the principal may not describe.
        topics.push(old.topic(name, false)?);
    }
    let topics: Vec<Topic> = topics.into_iter().filter(|topic| selection.has_topic(topic)).collect();
    check_no_source_is_hidden(old, new, selection, old_cluster, &topics)?;
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let there = new.topics_named(&names)?;
    let mut planned = Vec::new();
    for original in topics {
        let id = if original.id.is_nil() { original.name.clone() } else { uuid_text(original.id) };
        let source = format!("{old_cluster}/{id}");
        let copy = there.get(&original.name);
        let state = match copy {
            None => TopicState::Missing,
            Some(copy) => state_of(new, copy, &source)?,
        };
        let new_partitions = copy.map_or(0, |copy| copy.partitions.len());
        planned.push(Planned { old: original, source, state, new_partitions });
    }
    Ok(planned)
}

/// Fails if a selected copy's source topic is not in `listed` because the principal may not describe it. The copy would be left behind unnoticed.
fn check_no_source_is_hidden(
    old: &mut Client,
    new: &mut Client,
    selection: &SelectionArgs,
    old_cluster: &str,
    listed: &[Topic],
) -> Result<(), ClientError> {
    let listed: BTreeSet<&str> = listed.iter().map(|topic| topic.name.as_str()).collect();
    for target in new.topics()? {
        if listed.contains(target.name.as_str()) || !selection.has_topic(&target) {
            continue;
        }
        // A topic whose configs the principal may not read is not a copy that it has made.
        let source = match migration_source(new, &target) {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => continue,
            source => source?,
        };
        if source.is_some_and(|source| source.starts_with(&format!("{old_cluster}/"))) {
            match old.topic(&target.name, false) {
                Ok(_) | Err(ClientError::NoSuchTopic { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn migration_source(new: &mut Client, topic: &Topic) -> Result<Option<String>, ClientError> {
    let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.name.clone() };
    let configs = new.describe_configs(&resource, false)?;
    Ok(configs.into_iter().find(|config| config.name == MIGRATION_SOURCE).and_then(|config| config.value))
}

fn state_of(new: &mut Client, copy: &Topic, source: &str) -> Result<TopicState, CtlError> {
    match migration_source(new, copy)?.as_deref() {
        Some(known) if known == source => return Ok(TopicState::Copy),
        Some(known) if !known.is_empty() => return Ok(TopicState::Other(known.to_owned())),
        _ => {}
    }
    let partitions: Vec<_> = copy.topic_partitions().collect();
    let ends = new.offsets([copy], &partitions, OffsetSpec::Latest)?;
    new.require_leaders([copy], &partitions)?;
    Ok(if ends.values().all(|end| *end == 0) { TopicState::Empty } else { TopicState::Own })
}

/// The configs that the copy of a topic has to be given, whether it exists or not. Changes nothing.
pub fn configs_to_carry(
    old: &mut Client,
    new: &mut Client,
    planned: &Planned,
    replication_factor: i16,
) -> Result<Vec<CarriedConfig>, ClientError> {
    let resource = resource(planned);
    let current = match planned.state {
        TopicState::Missing => {
            let defaults = write_configs(new, planned, replication_factor, &[], true)?.into_iter();
            defaults.map(|(name, value)| (name, Current { value, is_own: false })).collect()
        }
        _ => {
            let current = |config: ConfigEntry| {
                Some((config.name, Current { value: config.value?, is_own: config.is_own }))
            };
            new.describe_configs(&resource, false)?.into_iter().filter_map(current).collect()
        }
    };
    let mut carried = configs::to_carry(&old.describe_configs(&resource, false)?, &current);
    let mut rejection =
        |configs: &[CarriedConfig]| match write_configs(new, planned, replication_factor, configs, true) {
            Err(ClientError::Refused { code: ErrorCode::INVALID_CONFIG, message, .. }) => {
                Ok(Some(message.unwrap_or_default()))
            }
            outcome => outcome.map(|_| None),
        };
    if rejection(&carried)?.is_some() {
        for config in &mut carried {
            config.rejection = rejection(std::slice::from_ref(config))?;
        }
    }
    Ok(carried)
}

/// Creates the copy of a topic, or makes an empty topic a copy, or updates a copy: in each case with the original's configs. Returns remarks.
pub fn configure(
    old: &mut Client,
    new: &mut Client,
    planned: &Planned,
    replication_factor: i16,
) -> Result<Vec<String>, CtlError> {
    let topic = &planned.old.name;
    let (mut remarks, mut accepted) = (Vec::new(), Vec::new());
    for config in configs_to_carry(old, new, planned, replication_factor)? {
        let CarriedConfig { name, value, .. } = &config;
        match &config.rejection {
            Some(reason) if config.is_required() => {
                return Err(CtlError::Refused(format!(
                    "{topic}: the target cluster rejects {name}={value} ({reason}), and without it records could be lost or changed; \
                     change the config in the source cluster, or exclude the topic with --exclude-topic"
                )));
            }
            Some(reason) => remarks.push(format!("{topic}: skipped config {name}={value}: {reason}")),
            None => {
                let replaced = config.replaces.as_ref().filter(|replaced| *replaced != value);
                if let Some(replaced) = replaced.filter(|_| planned.state != TopicState::Missing) {
                    remarks.push(format!(
                        "{topic}: {name} changed from {replaced} to {value} to match the source cluster"
                    ));
                }
                accepted.push(config);
            }
        }
    }
    write_configs(new, planned, replication_factor, &accepted, false)?;
    Ok(remarks)
}

fn resource(planned: &Planned) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Topic, name: planned.old.name.clone() }
}

/// Gives the copy these configs and its mark, creating it if it is missing. Returns all configs of a topic that is created.
fn write_configs(
    new: &mut Client,
    planned: &Planned,
    replication_factor: i16,
    configs: &[CarriedConfig],
    validate_only: bool,
) -> Result<BTreeMap<String, String>, ClientError> {
    let mut configs: Vec<_> =
        configs.iter().map(|config| (config.name.clone(), config.value.clone())).collect();
    // A copy has its mark; setting it again could undo a concurrent switch.
    if planned.state != TopicState::Copy {
        configs.push((MIGRATION_SOURCE.to_owned(), planned.source.clone()));
    }
    if planned.state == TopicState::Missing {
        let count = i32::try_from(planned.old.partitions.len()).unwrap_or(i32::MAX);
        return create_topic(new, &planned.old.name, (count, replication_factor), &configs, validate_only);
    }
    if !configs.is_empty() {
        let set = |(name, value)| ConfigChange { name, operation: ConfigOperation::Set, value };
        let changes: Vec<_> = configs.into_iter().map(set).collect();
        new.alter_configs(&resource(planned), &changes, validate_only)?;
    }
    Ok(BTreeMap::new())
}

/// Creates a topic; the configs that it has, or would have.
fn create_topic(
    client: &mut Client,
    name: &str,
    (num_partitions, replication_factor): (i32, i16),
    configs: &[(String, String)],
    validate_only: bool,
) -> Result<BTreeMap<String, String>, ClientError> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(num_partitions),
        replication_factor: Some(replication_factor),
        configs: configs.to_vec(),
    };
    match client.create_topic(&topic, validate_only) {
        Err(ClientError::Refused { what, code, message }) => {
            Err(ClientError::Refused { what: format!("{what} in the target cluster"), code, message })
        }
        created => Ok(created?.configs),
    }
}
