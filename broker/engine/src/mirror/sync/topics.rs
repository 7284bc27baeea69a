//! Compares the source's topics with the local ones, creates copies, and updates their partitions and configs.

use std::collections::{BTreeMap, BTreeSet};

use coord::config::{MIGRATION_SOURCE, MIRROR_ROLE, ROLE_COPY, ROLE_FENCED};
use coord::metadata::MetadataImage;
use coord::metadata::decide::mirrors::{CopyOutcomes, configure_copies, create_copies, grow_copies};
use coord::metadata::decide::{CreatePartitions, CreateTopicsOptions, MAX_PARTITIONS_PER_REQUEST, NewTopic};
use coord::metadata::mirror::{Phase, ProblemKind};
use coord::mirror::{Selection, SourceConfig, configs};
use coord::names;
use protocol::ErrorCode;

use super::{Pass, SyncChange};
use crate::mirror::MirrorHost;
use crate::mirror::source::{SourceCluster, SourceError, SourceTopic};

/// Bounds the memory of the source's configs.
const TOPICS_PER_REQUEST: usize = 500;

/// A source topic, and what its copy lacks.
pub(super) struct Surveyed<'a> {
    pub source: &'a SourceTopic,
    /// The copy's partition count; 0 if there is no copy yet.
    partitions: usize,
    pub configs: Vec<(String, Option<String>)>,
    /// Whether the source's configs are known, and the copy can have them.
    pub is_described: bool,
}

#[derive(Default)]
pub(super) struct Survey<'a> {
    /// The source topics that have a copy.
    pub linked: Vec<Surveyed<'a>>,
    /// Those that can get one.
    pub new: Vec<Surveyed<'a>>,
}

/// Why a selected topic cannot get a copy, as far as the metadata shows.
fn obstacle(image: &MetadataImage, topic: &SourceTopic) -> Option<String> {
    let remedy = "Exclude it with --exclude-topic";
    Some(match image.topic(&topic.name).map(|local| image.mirrors().of_topic(local.id)) {
        Some(Some(other)) => {
            format!("the local topic of that name belongs to mirror {}. {remedy}", other.name)
        }
        Some(None) => {
            format!("a local topic of that name already exists, and a mirror never overwrites one. {remedy}")
        }
        None if names::is_internal(&topic.name) || names::is_reserved(&topic.name) => {
            format!("its name is reserved. {remedy}")
        }
        None if topic.id.is_nil() => "it has no topic id. The source must run Kafka 2.8 or later".to_owned(),
        None if topic.leaders.is_empty() => "the source lists no partitions for it yet".to_owned(),
        None => return names::validate(&topic.name).err().map(|error| error.to_string()),
    })
}

fn is_copy(configs: &[SourceConfig]) -> bool {
    configs.iter().any(|config| match (config.name.as_str(), config.value.as_deref()) {
        (MIRROR_ROLE, Some(ROLE_COPY | ROLE_FENCED)) => true,
        (MIGRATION_SOURCE, Some(value)) => !value.is_empty(),
        _ => false,
    })
}

/// Takes leading topics that lack at most as many partitions as one decision may create. Each comes with the
/// partition count that it gets.
fn take_batch<'t, 's>(topics: &mut &'t [Surveyed<'s>]) -> Vec<(&'t Surveyed<'s>, i32)> {
    let (mut batch, mut total) = (Vec::new(), 0);
    while let Some((topic, rest)) = topics.split_first() {
        let added =
            topic.source.leaders.len().saturating_sub(topic.partitions).min(MAX_PARTITIONS_PER_REQUEST);
        total += added;
        if total > MAX_PARTITIONS_PER_REQUEST {
            break;
        }
        batch.extend((added > 0).then_some((topic, (topic.partitions + added) as i32)));
        *topics = rest;
    }
    batch
}

impl<H: MirrorHost> Pass<'_, H> {
    /// Finds the topics to copy and their configs, and reports the others.
    pub(super) async fn survey<'s>(&mut self, cluster: &'s SourceCluster) -> Result<Survey<'s>, SourceError> {
        let (topics, mut survey) = (self.select(cluster)?, Survey::default());
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let names = chunk.iter().map(|(topic, _)| topic.name.clone()).collect();
            let mut described = self.source.topic_configs(names).await?.into_iter();
            for (source, partitions) in chunk.iter().copied() {
                let configs = described.next().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
                if partitions > 0 && configs.as_deref().is_ok_and(is_copy) {
                    self.on_read_only_source(&source.name);
                }
                match (self.config_changes(&source.name, partitions > 0, configs), partitions) {
                    (Ok(configs), 0) => {
                        survey.new.push(Surveyed { source, partitions, configs, is_described: true })
                    }
                    (Err(cause), 0) => self.skip(&source.name, &cause),
                    (configs, _) => {
                        if let Err(cause) = &configs {
                            let text =
                                format!("The configs of {} do not follow the source: {cause}.", source.name);
                            self.report(ProblemKind::Sync, &source.name, text);
                        }
                        survey.linked.push(Surveyed {
                            source,
                            partitions,
                            is_described: configs.is_ok(),
                            configs: configs.unwrap_or_default(),
                        });
                    }
                }
            }
        }
        // Configs are described by name, so those of a recreated topic must not reach the kept copy.
        if survey.linked.iter().any(|topic| !topic.configs.is_empty()) {
            let ids: BTreeSet<_> = self.source.describe(None).await?.topics.iter().map(|it| it.id).collect();
            survey.linked.retain(|topic| ids.contains(&topic.source.id));
        }
        Ok(survey)
    }

    /// Reports a copy whose source rejects producers too, unless this mirror has fenced it.
    fn on_read_only_source(&mut self, topic: &str) {
        let name = self.name;
        if self.host.image().mirrors().get(name).is_some_and(|it| it.status.phase == Phase::Mirroring) {
            let text = format!(
                "Topic {topic} is read-only in the source too. If a third cluster has taken over, mirror that one \
                 instead. If none accepts its producers, as after a restored disk has undone a switch, run \
                 'brokerctl mirror failover {name}' against the cluster with the newest records."
            );
            self.report(ProblemKind::NotWritable, topic, text);
        }
    }

    /// The source topics that have or may get a copy, each with the copy's partition count.
    fn select<'s>(
        &mut self,
        cluster: &'s SourceCluster,
    ) -> Result<Vec<(&'s SourceTopic, usize)>, SourceError> {
        let selection = Selection::new(self.definition).map_err(SourceError::Misconfigured)?;
        let by_name: BTreeMap<&str, _> =
            cluster.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        let (image, mut selected, mut linked) = (self.host.image(), Vec::new(), BTreeSet::new());
        for (id, link) in image.mirrors().get(self.name).iter().flat_map(|mirror| &mirror.topics) {
            let Some(local) = image.topic_by_id(*id) else { continue };
            let name = &*local.name;
            linked.insert(name);
            let cause = match by_name.get(name) {
                Some(topic) if topic.id == link.source_topic_id => {
                    selected.push((*topic, local.partitions.len()));
                    continue;
                }
                Some(_) => "was recreated in the source",
                None => "was deleted in the source, or the mirror may no longer describe it",
            };
            let text = format!(
                "Topic {name} {cause}. Its copy is kept, and may hold the only copy of its records. Save them with \
                 'brokerctl consume {name} --json' before you delete it; a topic of that name is then mirrored again."
            );
            self.report(ProblemKind::SourceTopicGone, name, text);
        }
        for (name, topic) in &by_name {
            if !linked.contains(name) && selection.includes_topic(name, topic.is_internal) {
                match obstacle(&image, topic).or_else(|| self.source.skip_reason(topic.id)) {
                    Some(cause) => self.skip(name, &cause),
                    None => selected.push((*topic, 0)),
                }
            }
        }
        for name in selection.topic_names().filter(|name| selection.includes_topic(name, false)) {
            if !by_name.contains_key(name) && !linked.contains(name) {
                self.skip(
                    name,
                    "the source does not have it, or the mirror lacks the permission DESCRIBE on it",
                );
            }
        }
        Ok(selected)
    }

    /// The overrides to change on a topic's copy, or why it cannot have the source's configs.
    fn config_changes(
        &mut self,
        topic: &str,
        is_linked: bool,
        source: Result<Vec<SourceConfig>, ErrorCode>,
    ) -> Result<Vec<(String, Option<String>)>, String> {
        let source = source.map_err(|code| {
            format!(
                "the source does not describe its configs ({}), which needs DESCRIBE_CONFIGS on it",
                code.name()
            )
        })?;
        if !is_linked && is_copy(&source) {
            return Err("it is itself a read-only copy in the source. Mirror the cluster that accepts its producers, \
                        or exclude it with --exclude-topic"
                .to_owned());
        }
        let (image, none) = (self.host.image(), BTreeMap::new());
        let current = image.topic(topic).filter(|_| is_linked).map_or(&none, |local| &local.configs);
        let mut followed =
            self.host.with_topic_defaults(|defaults| configs::follow(&source, current, defaults));
        if !is_linked {
            followed.changes.extend(
                self.host.with_topic_defaults(|defaults| configs::initial_min_isr(&source, defaults)),
            );
        }
        for (name, reason) in followed.rejected {
            if configs::is_required(&name) {
                return Err(format!("this cluster rejects {name} ({reason}). Change it in the source"));
            }
            self.report(
                ProblemKind::Notice,
                topic,
                format!("The config {name} of {topic} is not copied: {reason}"),
            );
        }
        Ok(followed.changes)
    }

    pub(super) async fn follow_topics(&mut self, survey: Survey<'_>) {
        self.create(&survey.new).await;
        self.grow(&survey.linked).await;
        let changed = survey.linked.into_iter().filter(|topic| !topic.configs.is_empty());
        let changes: Vec<_> = changed.map(|topic| (topic.source.name.clone(), topic.configs)).collect();
        for chunk in changes.chunks(TOPICS_PER_REQUEST) {
            let (name, changes, rules) =
                (self.name.to_owned(), chunk.to_vec(), self.host.local_rules().tiering);
            let decide = move |image: &MetadataImage, _: &mut coord::metadata::DecideContext<'_>| {
                configure_copies(image, &name, changes, rules)
            };
            let outcomes = self.commit("topic configs", Box::new(decide)).await;
            self.conclude("IncrementalAlterConfigs", outcomes, chunk.iter().cloned().collect());
        }
    }

    async fn create(&mut self, mut topics: &[Surveyed<'_>]) {
        let (rules, brokers) = (self.host.local_rules(), self.host.image().brokers().len());
        let options = CreateTopicsOptions {
            tiering: rules.tiering,
            validate_only: false,
            default_partitions: 1,
            default_replication_factor: 1,
        };
        while !topics.is_empty() {
            let (mut new, mut ids, mut values) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
            for (Surveyed { source, configs, .. }, num_partitions) in take_batch(&mut topics) {
                let factor =
                    source.replication_factor.max(rules.default_replication_factor).min(brokers).max(1);
                let (name, replication_factor) = (source.name.clone(), factor as i16);
                ids.insert(name.clone(), source.id);
                values.insert(name.clone(), [&configs[..], &partition_count(num_partitions)].concat());
                let configs = configs.clone();
                new.push(NewTopic {
                    name,
                    num_partitions,
                    replication_factor,
                    configs,
                    ..NewTopic::default()
                });
            }
            let name = self.name.to_owned();
            let decide: super::BoxedDecision<_> =
                Box::new(move |image, context| create_copies(image, &name, &new, &ids, options, context));
            let outcomes = self.commit("new topics", decide).await;
            self.conclude("CreateTopics", outcomes, values);
        }
    }

    async fn grow(&mut self, mut topics: &[Surveyed<'_>]) {
        while let batch = take_batch(&mut topics)
            && !batch.is_empty()
        {
            let counts = batch.iter().map(|(topic, count)| (topic.source.name.clone(), *count));
            let values = counts.clone().map(|(topic, count)| (topic, partition_count(count))).collect();
            let commands =
                counts.map(|(topic, count)| CreatePartitions { topic, count, assignments: None }).collect();
            let name = self.name.to_owned();
            let decide: super::BoxedDecision<_> =
                Box::new(move |image, context| grow_copies(image, &name, commands, context));
            let outcomes = self.commit("new partitions", decide).await;
            self.conclude("CreatePartitions", outcomes, values);
        }
    }

    /// Audits the changes that succeeded, given their `values` by topic, and reports the others.
    fn conclude(
        &mut self,
        operation: &'static str,
        outcomes: Option<CopyOutcomes>,
        mut values: BTreeMap<String, Vec<(String, Option<String>)>>,
    ) {
        for (topic, outcome) in outcomes.into_iter().flatten() {
            match outcome {
                Ok(()) => {
                    let values = values.remove(&topic).unwrap_or_default();
                    let change = SyncChange { operation, resource_type: "topic", resource: topic, values };
                    self.host.audit_mirror_change(self.name, change);
                }
                Err(error) if operation == "CreateTopics" => self.skip(&topic, &error.to_string()),
                Err(error) => self.report(
                    ProblemKind::Sync,
                    &topic,
                    format!("Topic {topic} does not follow the source: {error}"),
                ),
            }
        }
    }
}

fn partition_count(count: i32) -> Vec<(String, Option<String>)> {
    vec![("partitions".to_owned(), Some(count.to_string()))]
}
