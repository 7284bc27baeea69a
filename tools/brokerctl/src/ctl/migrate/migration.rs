//! The state that all `migrate` subcommands share: both clusters, the progress tracker and the copy workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};

use super::checkpoints::{self, Checkpoint, Checkpoints};
use super::copier::Worker;
use super::endpoints::{ClusterEndpoint, EndpointArgs};
use super::group_configs::GroupConfigSync;
use super::groups::{GroupState, GroupSync};
use super::plan::{self, PlannedTopic, TopicState};
use super::selection::SelectionArgs;
use super::tracker::{PartitionProgress, ProgressTracker, StopReason};
use super::verification::Verification;
use super::{PrepareArgs, fail_on_problems};
use crate::client::{
    Client, ClientError, OffsetSpec, PartitionsByBroker, Reassignment, Topic, TopicPartition,
};
use crate::ctl::{CtlError, GlobalArgs};

pub(crate) struct Migration<'a> {
    pub source_endpoint: ClusterEndpoint,
    pub target_endpoint: ClusterEndpoint,
    pub source: Client,
    pub target: Client,
    pub source_cluster_id: String,
    /// The number of unfenced brokers in the target cluster.
    target_broker_count: usize,
    pub selection: &'a SelectionArgs,
    pub tracker: Arc<ProgressTracker>,
    /// How far earlier runs have verified the copies.
    pub checkpoints: Checkpoints,
    workers: usize,
    groups: GroupSync,
    group_configs: GroupConfigSync,
    /// Set by SIGINT or SIGTERM.
    interrupted: Arc<AtomicBool>,
}

impl<'a> Migration<'a> {
    /// Connects to both clusters, and checks that they are distinct and that the target supports migration.
    pub(crate) fn open(
        endpoints: &EndpointArgs,
        selection: &'a SelectionArgs,
        global: &GlobalArgs,
        workers: usize,
    ) -> Result<Migration<'a>, CtlError> {
        let (source_endpoint, target_endpoint) = endpoints.resolve(global)?;
        let (mut source, mut target) = (source_endpoint.client(), target_endpoint.client());
        let (source_cluster, target_cluster) = (source.describe_cluster()?, target.describe_cluster()?);
        if source_cluster.id == target_cluster.id && source_cluster.brokers == target_cluster.brokers {
            return Err(CtlError::Usage(format!(
                "{} and {} are the same cluster",
                source_endpoint.address(),
                target_endpoint.address()
            )));
        }
        plan::require_copy_support(&mut target)?;
        Ok(Migration {
            source_endpoint,
            target_endpoint,
            source,
            target,
            source_cluster_id: source_cluster.id,
            target_broker_count: target_cluster.brokers.iter().filter(|broker| !broker.is_fenced).count(),
            selection,
            tracker: Arc::default(),
            checkpoints: Checkpoints::default(),
            workers,
            groups: GroupSync::default(),
            group_configs: GroupConfigSync::default(),
            interrupted: Arc::default(),
        })
    }

    /// Returns the selected topics with their states in the target cluster.
    pub(crate) fn plan(&mut self) -> Result<Vec<PlannedTopic>, CtlError> {
        plan::plan(&mut self.source, &mut self.target, self.selection, &self.source_cluster_id)
    }

    /// The replication factor of each copy. The default is that of the source topic, limited to the number of
    /// target brokers.
    pub(crate) fn replication_factors(&mut self, planned: &[PlannedTopic], args: &PrepareArgs) -> Vec<i16> {
        if let Some(factor) = args.replication_factor {
            return vec![factor; planned.len()];
        }
        // A source that cannot list reassignments can still be copied, at worst with extra replicas.
        let reassignments = match planned.iter().any(|topic| matches!(topic.state, TopicState::Missing)) {
            true => self.source.reassignments().unwrap_or_default(),
            false => Vec::new(),
        };
        let factor = |topic: &PlannedTopic| {
            let replicas = replication_factor(&topic.source_topic, &reassignments);
            i16::try_from(replicas.min(self.target_broker_count).max(1)).unwrap_or(i16::MAX)
        };
        planned.iter().map(factor).collect()
    }

    /// Creates missing copies, updates the configs and partition counts of existing ones, and starts tracking
    /// them. Returns notes for the operator.
    pub(crate) fn prepare(
        &mut self,
        planned: &[PlannedTopic],
        args: &PrepareArgs,
    ) -> Result<Vec<String>, CtlError> {
        plan::require_no_problem(planned)?;
        let mut notes = Vec::new();
        let mut copied = Vec::new();
        for (topic, replicas) in planned.iter().zip(self.replication_factors(planned, args)) {
            let name = &topic.source_topic.name;
            match &topic.state {
                TopicState::Missing => {
                    notes.extend(plan::configure(&mut self.source, &mut self.target, topic, replicas)?);
                }
                TopicState::Empty if !args.into_empty => {
                    notes.push(format!(
                        "{name}: skipped because it already exists in the target cluster; it is empty, so --into-empty can copy into it"
                    ));
                    continue;
                }
                TopicState::Empty | TopicState::Copy => {
                    notes.extend(plan::configure(&mut self.source, &mut self.target, topic, replicas)?);
                    if topic.target_partitions > topic.source_topic.partitions.len() {
                        notes.push(format!(
                            "{name}: the topic has {} partitions in the target cluster and {} in the source cluster, so keys will map to different partitions after the switch",
                            topic.target_partitions,
                            topic.source_topic.partitions.len()
                        ));
                    }
                    if topic.target_partitions < topic.source_topic.partitions.len() {
                        let count = i32::try_from(topic.source_topic.partitions.len()).unwrap_or(i32::MAX);
                        self.target.create_partitions(name, count, false)?;
                    }
                }
                TopicState::Independent => {
                    notes.push(format!(
                        "{name}: skipped because it has its own records in the target cluster"
                    ));
                    continue;
                }
                TopicState::Diverged(_) => unreachable!("rejected above"),
                TopicState::Other(other) => {
                    return Err(CtlError::Rejected(format!(
                        "{name} in the target cluster is a copy of another topic ({other}, not {}): two migrations use the same name; delete one of the topics, or exclude it with --exclude-topic",
                        topic.source_id
                    )));
                }
            }
            copied.push(topic);
        }
        let is_resumed = copied.iter().any(|topic| topic.state == TopicState::Copy);
        let checkpoints = if is_resumed { self.checkpoints.load(&mut self.target) } else { BTreeMap::new() };
        self.track_topics(&copied, &checkpoints)?;
        Ok(notes)
    }

    /// Adds the partitions of `topics` to the tracker, from which the workers pick them up.
    pub(crate) fn track_topics(
        &mut self,
        topics: &[&PlannedTopic],
        checkpoints: &BTreeMap<TopicPartition, Checkpoint>,
    ) -> Result<(), CtlError> {
        let by_name: BTreeMap<&str, &PlannedTopic> =
            topics.iter().map(|topic| (topic.source_topic.name.as_str(), *topic)).collect();
        let sizes = self.sizes(topics);
        let source_topics = || topics.iter().map(|topic| &topic.source_topic);
        let partitions: Vec<TopicPartition> = source_topics().flat_map(Topic::topic_partitions).collect();
        let mut offsets = |spec| -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
            let offsets = self.source.offsets(source_topics(), &partitions, spec)?;
            self.source.require_leaders(source_topics(), &partitions)?;
            Ok(offsets)
        };
        let starts = offsets(OffsetSpec::Earliest)?;
        let (stable, ends) = (offsets(OffsetSpec::LatestCommitted)?, offsets(OffsetSpec::Latest)?);
        let progress = partitions.iter().map(|partition| {
            let topic = by_name[partition.topic.as_str()];
            let offsets = (starts[partition], stable[partition], ends[partition]);
            let bytes =
                sizes.get(partition).copied().unwrap_or_else(|| (offsets.2 - offsets.0).max(0) as u64);
            let mut progress =
                PartitionProgress::new(topic.source_id.clone(), topic.source_topic.id, offsets, bytes);
            if topic.state == TopicState::Copy {
                // The migration began in an earlier run, so everything after the end of the copy is expected.
                progress.first_expected = 0;
                progress.verification = Verification::new(checkpoints.get(partition).copied());
            }
            (partition.clone(), progress)
        });
        for topic in source_topics() {
            if plan::is_compacted(&mut self.source, &topic.name)? {
                self.tracker.mark_compacted(&topic.name);
            }
        }
        self.tracker.add(progress, self.workers);
        Ok(())
    }

    /// The approximate disk size of each source partition. Partitions whose leader reports no size are
    /// omitted.
    pub(crate) fn sizes(&mut self, topics: &[&PlannedTopic]) -> BTreeMap<TopicPartition, u64> {
        let sources = || topics.iter().map(|topic| &topic.source_topic);
        let partitions: Vec<TopicPartition> = sources().flat_map(Topic::topic_partitions).collect();
        self.source.partition_sizes(&PartitionsByBroker::leaders(sources(), &partitions)).found
    }

    /// Copies committed offsets and group configs, and returns the groups' states.
    pub(crate) fn sync_groups(&mut self) -> Result<Vec<GroupState>, ClientError> {
        let outcome = self
            .groups
            .sync((&mut self.source, &mut self.target), &self.tracker, self.selection, true)
            .and_then(|groups| {
                self.group_configs.sync(&mut self.source, &mut self.target, &groups).map(|()| groups)
            });
        if outcome.is_err() {
            self.source.reset();
            self.target.reset();
        }
        outcome
    }

    /// Runs the workers until `monitor` returns.
    pub(crate) fn copy_while<T>(
        &mut self,
        monitor: impl FnOnce(&mut Self) -> Result<T, CtlError>,
    ) -> Result<T, CtlError> {
        for signal in [SIGINT, SIGTERM] {
            let io_error =
                |source| CtlError::Io { context: "cannot install a signal handler".to_owned(), source };
            signal_hook::flag::register_conditional_shutdown(
                signal,
                128 + signal,
                Arc::clone(&self.interrupted),
            )
            .map_err(io_error)?;
            signal_hook::flag::register(signal, Arc::clone(&self.interrupted)).map_err(io_error)?;
        }
        let workers: Vec<_> = (0..self.workers)
            .map(|index| {
                let (tracker, source, target) =
                    (Arc::clone(&self.tracker), self.source_endpoint.clone(), self.target_endpoint.clone());
                thread::spawn(move || Worker::new(index, &tracker, &source, &target).run())
            })
            .collect();
        let outcome = monitor(self);
        self.tracker.stop();
        for worker in workers {
            if worker.join().is_err() {
                return Err(CtlError::Data(
                    "a worker thread panicked; this is a bug in brokerctl".to_owned(),
                ));
            }
        }
        self.checkpoints.store(&mut self.target, &self.tracker);
        checkpoints::remove_switched(&mut self.target, &self.tracker);
        // A worker may have failed after the last check by `monitor`.
        outcome.and_then(|result| self.require_no_failure().map(|()| result))
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Fails if a partition has failed permanently.
    pub(crate) fn require_no_failure(&self) -> Result<(), CtlError> {
        let failure =
            |(partition, progress): (&TopicPartition, &PartitionProgress)| match &progress.stop_reason {
                Some(StopReason::Failed(reason)) => Some(format!("{partition}: {reason}")),
                Some(StopReason::Diverged(message)) => Some(message.clone()),
                Some(StopReason::Switched) | None => None,
            };
        let failures: BTreeSet<String> = self.tracker.partitions().iter().filter_map(failure).collect();
        let failures = Vec::from_iter(failures);
        fail_on_problems(&failures, failures.len() as u64)
    }
}

/// The largest replica count of a topic's partitions, without the replicas that are being added.
/// `reassignments` is sorted by partition.
fn replication_factor(topic: &Topic, reassignments: &[Reassignment]) -> usize {
    let counts = topic.topic_partitions().zip(&topic.partitions).map(|(id, partition)| {
        let found = reassignments.binary_search_by(|reassignment| reassignment.partition.cmp(&id));
        let is_adding = |broker: &i32| found.is_ok_and(|index| reassignments[index].adding.contains(broker));
        partition.replicas.iter().filter(|broker| !is_adding(broker)).count()
    });
    counts.max().unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Partition;

    #[test]
    fn the_replication_factor_excludes_replicas_that_are_being_added() {
        let partition = Partition {
            index: 0,
            leader: 1,
            leader_epoch: 0,
            replicas: vec![1, 2, 3],
            in_sync_replicas: vec![1],
        };
        let topic = Topic {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            is_internal: false,
            partitions: vec![partition],
        };
        let moving = |name: &str| Reassignment {
            partition: TopicPartition::new(name, 0),
            replicas: vec![1, 2, 3],
            adding: vec![3],
            removing: vec![2],
        };
        assert_eq!(replication_factor(&topic, &[moving("other")]), 3);
        assert_eq!(replication_factor(&topic, &[moving("other"), moving("t")]), 2);
    }
}
