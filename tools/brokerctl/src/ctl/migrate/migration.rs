//! The state that all `migrate` subcommands share: both clusters, the progress tracker and the copy workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};

use super::board::{Board, Copying, Ended};
use super::checkpoints::{self, Checkpoint, Checkpoints};
use super::copier::Worker;
use super::group_configs::GroupConfigSync;
use super::groups::{GroupState, GroupSync};
use super::plan::{self, Planned, TopicState};
use super::selection::SelectionArgs;
use super::sides::{Side, SideArgs};
use super::verification::Verification;
use super::{PrepareArgs, failed};
use crate::client::{Client, ClientError, OffsetSpec, PartitionsByBroker, Topic, TopicPartition};
use crate::ctl::{CtlError, GlobalArgs};

pub struct Migration<'a> {
    pub old_side: Side,
    pub new_side: Side,
    pub old: Client,
    pub new: Client,
    pub old_cluster: String,
    /// The number of unfenced brokers in the target cluster.
    new_brokers: usize,
    pub selection: &'a SelectionArgs,
    pub board: Arc<Board>,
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
    pub fn open(
        sides: &SideArgs,
        selection: &'a SelectionArgs,
        global: &GlobalArgs,
        workers: usize,
    ) -> Result<Migration<'a>, CtlError> {
        let (old_side, new_side) = sides.sides(global)?;
        let (mut old, mut new) = (old_side.client(), new_side.client());
        let (old_cluster, new_cluster) = (old.describe_cluster()?, new.describe_cluster()?);
        if old_cluster.id == new_cluster.id && old_cluster.brokers == new_cluster.brokers {
            return Err(CtlError::Usage(format!(
                "{} and {} are the same cluster",
                old_side.address(),
                new_side.address()
            )));
        }
        plan::check_takes_copies(&mut new)?;
        Ok(Migration {
            old_side,
            new_side,
            old,
            new,
            old_cluster: old_cluster.id,
            new_brokers: new_cluster.brokers.iter().filter(|broker| !broker.is_fenced).count(),
            selection,
            board: Arc::default(),
            checkpoints: Checkpoints::default(),
            workers,
            groups: GroupSync::default(),
            group_configs: GroupConfigSync::default(),
            interrupted: Arc::default(),
        })
    }

    /// Returns the selected topics with their states in the target cluster.
    pub fn plan(&mut self) -> Result<Vec<Planned>, CtlError> {
        plan::plan(&mut self.old, &mut self.new, self.selection, &self.old_cluster)
    }

    /// The default replication factor of a copy: that of the source topic, limited to the number of target
    /// brokers.
    pub fn replicas_of(&self, topic: &Topic) -> i16 {
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(1);
        i16::try_from(replicas.min(self.new_brokers).max(1)).unwrap_or(i16::MAX)
    }

    /// Creates missing copies, updates the configs and partition counts of existing ones, and starts tracking
    /// them. Returns notes for the operator.
    pub fn prepare(&mut self, planned: &[Planned], args: &PrepareArgs) -> Result<Vec<String>, CtlError> {
        plan::require_no_problem(planned)?;
        let mut remarks = Vec::new();
        let mut copied = Vec::new();
        for topic in planned {
            let name = &topic.old.name;
            let replicas = args.replication_factor.unwrap_or_else(|| self.replicas_of(&topic.old));
            match &topic.state {
                TopicState::Missing => {
                    remarks.extend(plan::configure(&mut self.old, &mut self.new, topic, replicas)?);
                }
                TopicState::Empty if !args.into_empty => {
                    remarks.push(format!(
                        "{name}: skipped because it already exists in the target cluster; it is empty, so --into-empty can copy into it"
                    ));
                    continue;
                }
                TopicState::Empty | TopicState::Copy => {
                    remarks.extend(plan::configure(&mut self.old, &mut self.new, topic, replicas)?);
                    if topic.new_partitions > topic.old.partitions.len() {
                        remarks.push(format!(
                            "{name}: the topic has {} partitions in the target cluster and {} in the source cluster, so keys will map to different partitions after the switch",
                            topic.new_partitions,
                            topic.old.partitions.len()
                        ));
                    }
                    if topic.new_partitions < topic.old.partitions.len() {
                        let count = i32::try_from(topic.old.partitions.len()).unwrap_or(i32::MAX);
                        self.new.create_partitions(name, count, false)?;
                    }
                }
                TopicState::Own => {
                    remarks.push(format!(
                        "{name}: skipped because it has its own records in the target cluster"
                    ));
                    continue;
                }
                TopicState::Diverged(_) => unreachable!("rejected above"),
                TopicState::Other(source) => {
                    return Err(CtlError::Refused(format!(
                        "{name} in the target cluster is a copy of another topic ({source}, not {}): two migrations use the same name; delete one of the topics, or exclude it with --exclude-topic",
                        topic.source
                    )));
                }
            }
            copied.push(topic);
        }
        let is_resumed = copied.iter().any(|topic| topic.state == TopicState::Copy);
        let checkpoints = if is_resumed { self.checkpoints.load(&mut self.new) } else { BTreeMap::new() };
        self.put_on_board(&copied, &checkpoints)?;
        Ok(remarks)
    }

    /// Adds the partitions of `topics` to the tracker, from which the workers pick them up.
    pub fn put_on_board(
        &mut self,
        topics: &[&Planned],
        checkpoints: &BTreeMap<TopicPartition, Checkpoint>,
    ) -> Result<(), CtlError> {
        let by_name: BTreeMap<&str, &Planned> =
            topics.iter().map(|topic| (topic.old.name.as_str(), *topic)).collect();
        let sizes = self.sizes(topics);
        let olds = || topics.iter().map(|topic| &topic.old);
        let partitions: Vec<TopicPartition> = olds().flat_map(Topic::topic_partitions).collect();
        let mut offsets = |spec| -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
            let offsets = self.old.offsets(olds(), &partitions, spec)?;
            self.old.require_leaders(olds(), &partitions)?;
            Ok(offsets)
        };
        let starts = offsets(OffsetSpec::Earliest)?;
        let (stable, ends) = (offsets(OffsetSpec::LatestCommitted)?, offsets(OffsetSpec::Latest)?);
        let copying = partitions.iter().map(|partition| {
            let topic = by_name[partition.topic.as_str()];
            let offsets = (starts[partition], stable[partition], ends[partition]);
            let bytes =
                sizes.get(partition).copied().unwrap_or_else(|| (offsets.2 - offsets.0).max(0) as u64);
            let mut copying = Copying::new(topic.source.clone(), topic.old.id, offsets, bytes);
            if topic.state == TopicState::Copy {
                // The migration began in an earlier run, so everything after the end of the copy is expected.
                copying.first_expected = 0;
                copying.verification = Verification::new(checkpoints.get(partition).copied());
            }
            (partition.clone(), copying)
        });
        for topic in olds() {
            if plan::is_compacted(&mut self.old, &topic.name)? {
                self.board.note_compacted(&topic.name);
            }
        }
        self.board.add(copying, self.workers);
        Ok(())
    }

    /// The approximate disk size of each source partition. Partitions whose leader reports no size are
    /// omitted.
    pub fn sizes(&mut self, topics: &[&Planned]) -> BTreeMap<TopicPartition, u64> {
        let sources = || topics.iter().map(|topic| &topic.old);
        let partitions: Vec<TopicPartition> = sources().flat_map(Topic::topic_partitions).collect();
        self.old.partition_sizes(&PartitionsByBroker::leaders(sources(), &partitions)).found
    }

    /// Copies committed offsets and group configs, and returns the groups' states.
    pub fn sync_groups(&mut self) -> Result<Vec<GroupState>, ClientError> {
        let outcome =
            self.groups.sync((&mut self.old, &mut self.new), &self.board, self.selection, true).and_then(
                |groups| self.group_configs.sync(&mut self.old, &mut self.new, &groups).map(|()| groups),
            );
        if outcome.is_err() {
            self.old.reset();
            self.new.reset();
        }
        outcome
    }

    /// Runs the workers until `monitor` returns.
    pub fn copy_while<T>(
        &mut self,
        watch: impl FnOnce(&mut Self) -> Result<T, CtlError>,
    ) -> Result<T, CtlError> {
        for signal in [SIGINT, SIGTERM] {
            let failed = |source| CtlError::Io { what: "cannot install a signal handler".to_owned(), source };
            signal_hook::flag::register_conditional_shutdown(
                signal,
                128 + signal,
                Arc::clone(&self.interrupted),
            )
            .map_err(failed)?;
            signal_hook::flag::register(signal, Arc::clone(&self.interrupted)).map_err(failed)?;
        }
        let workers: Vec<_> = (0..self.workers)
            .map(|number| {
                let (board, old, new) =
                    (Arc::clone(&self.board), self.old_side.clone(), self.new_side.clone());
                thread::spawn(move || Worker::new(number, &board, &old, &new).run())
            })
            .collect();
        let outcome = watch(self);
        self.board.stop();
        for worker in workers {
            if worker.join().is_err() {
                return Err(CtlError::Data(
                    "a worker thread panicked; this is a bug in brokerctl".to_owned(),
                ));
            }
        }
        self.checkpoints.store(&mut self.new, &self.board);
        checkpoints::remove_switched(&mut self.new, &self.board);
        // A worker may have failed after the last check by `monitor`.
        outcome.and_then(|result| self.require_no_failure().map(|()| result))
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Fails if a partition has failed permanently.
    pub fn require_no_failure(&self) -> Result<(), CtlError> {
        let failure = |(partition, copying): (&TopicPartition, &Copying)| match &copying.ended {
            Some(Ended::Failed(why)) => Some(format!("{partition}: {why}")),
            Some(Ended::Diverged(message)) => Some(message.clone()),
            Some(Ended::Switched) | None => None,
        };
        let failures: BTreeSet<String> = self.board.partitions().iter().filter_map(failure).collect();
        let failures = Vec::from_iter(failures);
        failed(&failures, failures.len() as u64)
    }
}
