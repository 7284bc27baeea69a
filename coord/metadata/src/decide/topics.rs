//! Creating and deleting topics (Kafka's `ReplicationControlManager` and the checks of `ControllerApis`).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use coord_base::error::CoordError;
use coord_base::types::BrokerId;
use coord_base::{config, names};
use uuid::Uuid;

use super::partitions::{
    check_count, check_manual_assignment, check_not_cordoned, new_partition, new_partitions,
};
use super::{DecideContext, Decision};
use crate::image::MetadataImage;
use crate::partition::PartitionImage;
use crate::placement;
use crate::record::MetadataRecord;
use crate::slots::SlotAssigner;

/// One topic of a CreateTopics request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewTopic {
    pub name: String,
    /// The partition count; -1 for the default or with a manual assignment.
    pub num_partitions: i32,
    /// Replicas of each partition, or -1 for the default or for a manual assignment.
    pub replication_factor: i16,
    /// Partition index and brokers; empty lets the controller choose.
    pub assignments: Vec<(i32, Vec<BrokerId>)>,
    /// Configs by name. A `None` value is rejected.
    pub configs: Vec<(String, Option<String>)>,
}

/// The options that apply to all topics of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreateTopicsOptions {
    /// The constraints on tiered topics.
    pub tiering: super::TieringRules,
    /// Checks everything, creates nothing.
    pub validate_only: bool,
    /// `num.partitions`
    pub default_partitions: i32,
    /// `default.replication.factor`
    pub default_replication_factor: i16,
}

/// A topic that was created, or would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The new topic's id; nil if only validated.
    pub id: Uuid,
    pub num_partitions: i32,
    /// The replica count of the first partition.
    pub replication_factor: i16,
    /// The topic's config overrides.
    pub configs: BTreeMap<String, String>,
}

/// An outcome for each topic name of a request.
pub type CreateTopicsReply = Vec<(String, Result<CreatedTopic, CoordError>)>;

/// An outcome for each topic that a request selects.
pub type DeleteTopicsReply = Vec<(TopicSelector, Result<DeletedTopic, CoordError>)>;

/// Creates topics. Replies with an outcome for each *distinct* name, in order of first appearance. A
/// duplicate name fails once.
///
/// # Errors
/// POLICY_VIOLATION for the whole request if it has more than [`super::MAX_PARTITIONS_PER_REQUEST`]
/// partitions.
pub fn create_topics(
    image: &MetadataImage,
    topics: &[NewTopic],
    options: CreateTopicsOptions,
    context: &mut DecideContext<'_>,
) -> Result<Decision<CreateTopicsReply>, CoordError> {
    check_total_partitions(topics, options)?;
    let (mut records, mut added) = (Vec::new(), 0);
    let mut new_collision_keys: HashMap<String, &str> = HashMap::new();
    let mut slots = SlotAssigner::new(image);
    let reply = decide_each(
        topics,
        |topic| &topic.name,
        |topic| {
            let plan = plan_topic(image, topic, options, &new_collision_keys, context)?;
            if !names::is_internal(&topic.name) {
                super::partitions::reserve_partitions(image, &mut added, plan.partitions.len())?;
            }
            if let Some(key) = names::collision_key(&topic.name) {
                new_collision_keys.insert(key, &topic.name);
            }
            let mut created = CreatedTopic {
                id: Uuid::nil(),
                num_partitions: plan.partitions.len() as i32,
                replication_factor: plan.partitions[0].replicas.len() as i16,
                configs: plan.configs,
            };
            if !options.validate_only {
                created.id = new_topic_id(image, context);
                let mut partitions =
                    super::partitions::with_eligible_leaders(plan.partitions, &created.configs);
                slots.assign(None, &mut partitions);
                records.push(MetadataRecord::Topic {
                    topic_id: created.id,
                    name: Arc::from(topic.name.as_str()),
                    configs: created.configs.clone().into_iter().collect(),
                    partitions,
                });
            }
            Ok(created)
        },
    );
    Ok(Decision { records, reply })
}

/// Decides each command of a request independently. Returns an outcome for each *distinct* topic name, in
/// order of first appearance. A duplicate name fails once.
pub(super) fn decide_each<'a, C, T>(
    commands: &'a [C],
    name_of: impl Fn(&'a C) -> &'a str,
    mut decide: impl FnMut(&'a C) -> Result<T, CoordError>,
) -> Vec<(String, Result<T, CoordError>)> {
    let mut appearances: HashMap<&str, usize> = HashMap::new();
    for command in commands {
        *appearances.entry(name_of(command)).or_default() += 1;
    }
    let mut outcomes = Vec::with_capacity(appearances.len());
    for command in commands {
        let name = name_of(command);
        let outcome = match appearances.remove(name) {
            None => continue,
            Some(1) => decide(command),
            Some(_) => Err(CoordError::InvalidRequest("Duplicate topic name.".to_owned())),
        };
        outcomes.push((name.to_owned(), outcome));
    }
    outcomes
}

struct TopicPlan {
    configs: BTreeMap<String, String>,
    partitions: Vec<PartitionImage>,
}

fn check_total_partitions(topics: &[NewTopic], options: CreateTopicsOptions) -> Result<(), CoordError> {
    let mut total = 0usize;
    for topic in topics {
        let count = match topic.num_partitions {
            _ if !topic.assignments.is_empty() => topic.assignments.len(),
            -1 => usize::try_from(options.default_partitions).unwrap_or(0),
            count => usize::try_from(count).unwrap_or(0),
        };
        total = total.saturating_add(count);
    }
    check_count(total)
}

fn plan_topic(
    image: &MetadataImage,
    topic: &NewTopic,
    options: CreateTopicsOptions,
    new_collision_keys: &HashMap<String, &str>,
    context: &mut DecideContext<'_>,
) -> Result<TopicPlan, CoordError> {
    check_name(image, &topic.name, new_collision_keys)?;
    let mut configs = check_configs(&topic.configs)?;
    super::configs::check_format(image, config::ConfigResourceType::Topic, &configs)?;
    super::tiering::check_configs(&topic.name, &BTreeMap::new(), &configs, options.tiering)?;
    let partitions = if topic.assignments.is_empty() {
        place_partitions(image, topic, options, context)?
    } else {
        assigned_partitions(image, topic)?
    };
    super::reserved_topics::check_creation(&topic.name, partitions.len(), &configs)?;
    super::reserved_topics::mark_audit_log(image, &topic.name, &mut configs);
    Ok(TopicPlan { configs, partitions })
}

pub(super) fn check_name(
    image: &MetadataImage,
    name: &str,
    new_collision_keys: &HashMap<String, &str>,
) -> Result<(), CoordError> {
    if image.topic(name).is_some() {
        return Err(CoordError::TopicAlreadyExists(name.to_owned()));
    }
    super::restore::check_not_restoring(image)?;
    names::validate(name)?;
    if name == names::CLUSTER_METADATA_TOPIC {
        let message = format!("Creation of internal topic {name} is prohibited.");
        return Err(CoordError::InvalidRequest(message));
    }
    let in_request = names::collision_key(name).and_then(|key| new_collision_keys.get(&key).copied());
    match image.colliding_topic(name).or(in_request) {
        Some(existing) => {
            let message = format!("Topic '{name}' collides with existing topic: {existing}");
            Err(CoordError::InvalidTopic(message))
        }
        None => Ok(()),
    }
}

fn check_configs(configs: &[(String, Option<String>)]) -> Result<BTreeMap<String, String>, CoordError> {
    let nulls: Vec<&str> =
        configs.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.as_str()).collect();
    if !nulls.is_empty() {
        let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(CoordError::InvalidConfig(message));
    }
    let mut configs: BTreeMap<String, String> =
        configs.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect();
    config::validate_topic_configs(&configs)?;
    configs.remove(config::MIRROR_ROLE);
    Ok(configs)
}

fn assigned_partitions(image: &MetadataImage, topic: &NewTopic) -> Result<Vec<PartitionImage>, CoordError> {
    let invalid = |message: &str| Err(CoordError::InvalidRequest(message.to_owned()));
    if topic.replication_factor != -1 {
        return invalid(
            "A manual partition assignment was specified, but replication factor was not set to -1.",
        );
    }
    if topic.num_partitions != -1 {
        return invalid("A manual partition assignment was specified, but numPartitions was not set to -1.");
    }
    let mut by_index: BTreeMap<i32, PartitionImage> = BTreeMap::new();
    let mut factor = None;
    for (index, brokers) in &topic.assignments {
        if by_index.contains_key(index) {
            let message = format!("Found multiple manual partition assignments for partition {index}");
            return Err(CoordError::InvalidReplicaAssignment(message));
        }
        check_manual_assignment(image, brokers, factor)?;
        check_not_cordoned(image, brokers)?;
        factor = Some(brokers.len());
        by_index.insert(*index, new_partition(image, brokers.as_slice().into(), *index)?);
    }
    if by_index.keys().copied().ne(0..by_index.len() as i32) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return Err(CoordError::InvalidReplicaAssignment(message.to_owned()));
    }
    Ok(by_index.into_values().collect())
}

fn place_partitions(
    image: &MetadataImage,
    topic: &NewTopic,
    options: CreateTopicsOptions,
    context: &mut DecideContext<'_>,
) -> Result<Vec<PartitionImage>, CoordError> {
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        let message = "Replication factor must be larger than 0, or -1 to use the default value.";
        return Err(CoordError::InvalidReplicationFactor(message.to_owned()));
    }
    if topic.num_partitions < -1 || topic.num_partitions == 0 {
        let message = "Number of partitions was set to an invalid non-positive value.";
        return Err(CoordError::InvalidPartitions(message.to_owned()));
    }
    let or_default = |value: i32, default: i32| if value == -1 { default } else { value };
    let count = or_default(topic.num_partitions, options.default_partitions);
    let factor = match topic.replication_factor {
        -1 => options.default_replication_factor,
        factor => factor,
    };
    let count = usize::try_from(count).map_err(|_| {
        CoordError::InvalidPartitions(format!(
            "num.partitions is {count}, which is not a valid number of partitions."
        ))
    })?;
    let place = if names::is_internal(&topic.name) { placement::place_internal } else { placement::place };
    new_partitions(image, place(image, count, factor, context.random)?, 0)
}

fn new_topic_id(image: &MetadataImage, context: &mut DecideContext<'_>) -> Uuid {
    loop {
        let id = context.new_id();
        if image.topic_by_id(id).is_none() {
            return id;
        }
    }
}

/// Identifies a topic in a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicSelector {
    Name(String),
    Id(Uuid),
}

/// A topic that was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: Uuid,
    pub name: Arc<str>,
}

/// Deletes topics; replies with an outcome for each *distinct* selector in the order of first appearance. A
/// selector that appears twice fails once; a topic that is named both by name and by id fails under both.
pub fn delete_topics(image: &MetadataImage, selectors: &[TopicSelector]) -> Decision<DeleteTopicsReply> {
    let mut appearances: HashMap<&TopicSelector, usize> = HashMap::new();
    let mut selections: HashMap<Uuid, usize> = HashMap::new();
    for selector in selectors {
        let count = appearances.entry(selector).or_default();
        *count += 1;
        if let (1, Some(topic)) = (*count, find(image, selector)) {
            *selections.entry(topic.id).or_default() += 1;
        }
    }
    let mut removed: HashSet<Uuid> = HashSet::new();
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(appearances.len());
    for selector in selectors {
        let Some(count) = appearances.remove(selector) else { continue };
        let by_name = matches!(selector, TopicSelector::Name(_));
        let outcome = match find(image, selector) {
            _ if count > 1 => {
                let message = if by_name { "Duplicate topic name." } else { "Duplicate topic id." };
                Err(CoordError::InvalidRequest(message.to_owned()))
            }
            _ if image.restoring().is_some() => Err(CoordError::Restoring),
            None if by_name => Err(CoordError::UnknownTopicOrPartition),
            None => Err(CoordError::UnknownTopicId),
            Some(topic) if selections[&topic.id] > 1 => {
                let message = "The provided topic name maps to an ID that was already supplied.";
                Err(CoordError::InvalidRequest(message.to_owned()))
            }
            Some(topic) => {
                if removed.insert(topic.id) {
                    records.push(MetadataRecord::RemoveTopic { topic_id: topic.id });
                }
                Ok(DeletedTopic { id: topic.id, name: Arc::clone(&topic.name) })
            }
        };
        reply.push((selector.clone(), outcome));
    }
    Decision { records, reply }
}

fn find<'a>(image: &'a MetadataImage, selector: &TopicSelector) -> Option<&'a Arc<crate::image::TopicImage>> {
    match selector {
        TopicSelector::Name(name) => image.topic(name),
        TopicSelector::Id(id) => image.topic_by_id(*id),
    }
}
