//! Groups: the first coordinators that are hosted ([`coord::group`]).
//!
//! - `knowledge`: what they have to know of the cluster;
//! - [`config`]: Kafka's `group.*` and `offsets.*` configs out of the broker's settings;
//! - `metrics`: what is counted.

pub mod config;
mod knowledge;
mod metrics;

use std::rc::Rc;

use coord::config::group::GroupConfig;
use coord::group::GroupCoordinator;
use coord::group::memory::{GroupMemory, Pool};
use knowledge::Knowledge;
use metrics::GroupMetrics;

use super::decide;
use super::host::CoordinatorHost;
use super::hosted::{Coordinators, Partition};
use super::load::LoadReport;
use crate::replication::Host;

const LOGGER: &str = "broker::coordinators::groups";

/// The group coordinators of one shard, and what they are told.
pub struct Groups<H: Host> {
    /// The coordinators.
    pub coordinators: Coordinators<H, GroupCoordinator>,
    /// What they have to know of the cluster.
    pub knowledge: Knowledge,
    /// What is counted.
    pub metrics: GroupMetrics,
    config: Rc<GroupConfig>,
    memory: Rc<GroupMemory>,
}

impl<H: Host> Groups<H> {
    /// None so far.
    pub fn new(config: GroupConfig) -> Self {
        Groups {
            coordinators: Coordinators::default(),
            knowledge: Knowledge::default(),
            metrics: GroupMetrics::default(),
            config: Rc::new(config),
            memory: Rc::default(),
        }
    }

    /// Limits what clients can create by the shard's share of the `memory` setting.
    #[must_use]
    pub fn with_shard_memory(self, bytes: u64) -> Self {
        let memory = GroupMemory::new(usize::try_from(bytes).unwrap_or(usize::MAX));
        Groups { memory: Rc::new(memory), ..self }
    }

    /// The broker's settings for groups.
    pub fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// The estimated memory of all groups, in bytes.
    pub fn memory_bytes(&self) -> usize {
        Pool::ALL.into_iter().map(|pool| self.memory.used_bytes(pool)).sum()
    }

    /// A coordinator without groups. The ids of its members come from `seed`, and must differ from those of an earlier start.
    pub fn new_coordinator(&self, seed: u64) -> GroupCoordinator {
        let mut coordinator = GroupCoordinator::new(Rc::clone(&self.config), seed);
        coordinator.share_memory(Rc::clone(&self.memory));
        coordinator
    }
}

/// The groups forget their offsets of topics that are deleted.
pub fn topics_deleted<H: CoordinatorHost<GroupCoordinator>>(host: &Rc<H>, topics: Vec<Rc<str>>) {
    if topics.is_empty() {
        return;
    }
    for partition in host.coordinators().partitions() {
        let topics = topics.clone();
        let forget = move |coordinator: &mut GroupCoordinator, _| {
            let names: Vec<&str> = topics.iter().map(AsRef::as_ref).collect();
            coordinator.topics_deleted(&names)
        };
        decide::tell(host, partition, Box::new(forget));
    }
}

/// Tells the coordinator of a streams group how the creation of its internal topics has ended.
pub fn end_topic_creation<H: CoordinatorHost<GroupCoordinator>>(
    host: &Rc<H>,
    partition: i32,
    group_id: String,
    error: Option<String>,
) {
    if let Ok(partition) = host.coordinators().partition(partition)
        && let Ok(coordinator) = partition.state.borrow_mut().active()
    {
        coordinator.end_topic_creation(&group_id, error.as_deref(), host.now());
    }
}

/// Says what has been loaded.
pub fn log_loaded<H: CoordinatorHost<GroupCoordinator>>(
    shard: usize,
    partitions: &[Rc<Partition<H, GroupCoordinator>>],
    report: &LoadReport,
) {
    let (mut groups, mut offsets) = (0, 0);
    for partition in partitions {
        if let Ok(coordinator) = partition.state.borrow_mut().active() {
            groups += coordinator.group_count();
            offsets += coordinator.offset_count();
        }
    }
    broker_log::info!(
        shard,
        partitions = partitions.len(),
        failed = report.failed,
        groups,
        offsets,
        records = report.records,
        bytes = report.bytes,
        duration_ms = report.took.as_millis() as u64,
        "groups loaded"
    );
}
