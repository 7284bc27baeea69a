//! Creates a mirror's copies, and makes their partition counts and configs follow the source.

use std::collections::BTreeMap;
use std::sync::Arc;

use coord_base::config::{MIRROR_ROLE, ROLE_COPY, validate_topic_configs};
use coord_base::error::CoordError;
use uuid::Uuid;

use crate::decide::partitions::add_partitions;
use crate::decide::{
    CreatePartitions, CreateTopicsOptions, NewTopic, TieringRules, create_topics, restore, tiering,
};
use crate::mirror::{CompactableEnds, Mirror, MirrorChange, MirrorPartition, MirrorTopic};
use crate::{DecideContext, Decision, MetadataImage, MetadataRecord, TopicImage};

/// An outcome for each topic name.
pub type CopyOutcomes = Vec<(String, Result<(), CoordError>)>;

/// A topic's name, and the overrides to set or to remove.
pub type ConfigChanges = (String, Vec<(String, Option<String>)>);

/// Fails if a command has overtaken the mirror's task.
pub fn copying_mirror<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Mirror, CoordError> {
    restore::check_not_restoring(image)?;
    match image.mirrors().get(name) {
        Some(mirror) if mirror.status.phase.is_copying() => Ok(mirror),
        _ => super::invalid(format!("Mirror {name} no longer copies.")),
    }
}

fn copy_named<'a>(image: &'a MetadataImage, mirror: &Mirror, name: &str) -> Option<&'a Arc<TopicImage>> {
    image
        .topic(name)
        .filter(|topic| mirror.topics.contains_key(&topic.id) && topic.mirror_role() == Some(ROLE_COPY))
}

/// Creates the copies of source topics, which are given by name. An existing topic is never linked.
pub fn create_copies(
    image: &MetadataImage,
    name: &str,
    topics: &[NewTopic],
    source_ids: &BTreeMap<String, Uuid>,
    options: CreateTopicsOptions,
    context: &mut DecideContext<'_>,
) -> Result<Decision<CopyOutcomes>, CoordError> {
    copying_mirror(image, name)?;
    let Decision { mut records, reply } = create_topics(image, topics, options, context)?;
    let mut links = Vec::new();
    for record in &mut records {
        if let MetadataRecord::Topic { topic_id, name: topic, configs, partitions } = record {
            let source_topic_id = *source_ids.get(&**topic).ok_or(CoordError::UnknownTopicId)?;
            configs.extend([(MIRROR_ROLE.to_owned(), ROLE_COPY.to_owned())]);
            let link = MirrorTopic {
                source_topic_id,
                partitions: vec![MirrorPartition::default(); partitions.len()],
            };
            links.push(MirrorChange::Topic(*topic_id, Some(Arc::new(link))).record(name));
        }
    }
    records.extend(links);
    Ok(Decision {
        records,
        reply: reply.into_iter().map(|(topic, outcome)| (topic, outcome.map(drop))).collect(),
    })
}

/// Adds partitions to those of the topics that are still the mirror's copies.
pub fn grow_copies(
    image: &MetadataImage,
    name: &str,
    mut commands: Vec<CreatePartitions>,
    context: &mut DecideContext<'_>,
) -> Result<Decision<CopyOutcomes>, CoordError> {
    let mirror = copying_mirror(image, name)?;
    commands.retain(|command| copy_named(image, mirror, &command.topic).is_some());
    let mut decision = add_partitions(image, &commands, false, context);
    let mut links = Vec::new();
    for record in &decision.records {
        if let MetadataRecord::Partitions { topic_id, first_partition, partitions } = record {
            let mut link = MirrorTopic::clone(&mirror.topics[topic_id]);
            link.partitions.resize(first_partition.0 as usize + partitions.len(), MirrorPartition::default());
            links.push(MirrorChange::Topic(*topic_id, Some(Arc::new(link))).record(name));
        }
    }
    decision.records.extend(links);
    Ok(decision)
}

/// Changes the configs of those of the topics that are still the mirror's copies. The changes must not include
/// `min.insync.replicas` or the configs of tiering, which need further records.
pub fn configure_copies(
    image: &MetadataImage,
    name: &str,
    changes: Vec<ConfigChanges>,
    rules: TieringRules,
) -> Result<Decision<CopyOutcomes>, CoordError> {
    let (mirror, mut decision) = (copying_mirror(image, name)?, Decision::unchanged(Vec::new()));
    for (topic_name, changes) in changes {
        let Some(topic) = copy_named(image, mirror, &topic_name) else { continue };
        let mut configs = topic.configs.clone();
        for (config, value) in &changes {
            match value {
                Some(value) => configs.insert(config.clone(), value.clone()),
                None => configs.remove(config),
            };
        }
        let outcome = tiering::check_configs(&topic_name, &topic.configs, &configs, rules).and_then(|()| {
            configs.retain(|config, _| {
                config != MIRROR_ROLE && coord_base::config::topic_config(config).is_some()
            });
            validate_topic_configs(&configs)
        });
        if outcome.is_ok() {
            let record = |(config, value)| MetadataRecord::TopicConfig { topic_id: topic.id, config, value };
            decision.records.extend(changes.into_iter().map(record));
        }
        decision.reply.push((topic_name, outcome));
    }
    Ok(decision)
}

/// Lets the mirror's compacted copies compact up to `ends`.
pub fn allow_compaction(
    image: &MetadataImage,
    name: &str,
    ends: CompactableEnds,
) -> Result<Decision<()>, CoordError> {
    copying_mirror(image, name)?;
    Ok(Decision { records: vec![MirrorChange::CompactableEnds(Arc::new(ends)).record(name)], reply: () })
}
