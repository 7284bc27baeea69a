//! The share partitions of one shard, their memory limit and their metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use coord::share::Event;
use protocol::ErrorCode;
use storage::disk::Disk;
use storage::{MonotonicMs, TopicIdPartition};

use super::hosted_partition::HostedSharePartition;
use super::{ShareHost, tasks};
use crate::data::partitions::LeaderPartition;
use crate::node::share_sessions::LockHolder;

const LOGGER: &str = "broker::share";
/// A shard's share partitions may use `1 / MEMORY_DIVISOR` of its memory.
const MEMORY_DIVISOR: u64 = 16;
/// Dead letters in flight may use `1 / DEAD_LETTER_MEMORY_DIVISOR` of a shard's memory.
const DEAD_LETTER_MEMORY_DIVISOR: u64 = 64;
/// How long a share partition counts as deferred after its coordinator last asked for it.
const DEFERRAL_MS: i64 = 10_000;
const DEFERRAL_CAUSE: &str =
    "the leader's share partitions have reached their memory limit; raise the memory setting";

/// The topic name of a deferred share partition, and the time of its last deferral.
type Deferral = (String, MonotonicMs);
type GroupPartitions<D> = BTreeMap<TopicIdPartition, Rc<HostedSharePartition<D>>>;

/// A share partition whose dead letters cannot be written.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockedPartition {
    pub group: Arc<str>,
    pub topic: String,
    pub partition: i32,
    pub cause: String,
}

/// The share partitions that a shard has loaded.
pub struct HostedSharePartitions<D: Disk> {
    groups: RefCell<BTreeMap<Arc<str>, GroupPartitions<D>>>,
    /// The share partitions whose dead letters wait for memory.
    deferred: RefCell<BTreeMap<(Arc<str>, TopicIdPartition), Deferral>>,
    pub(super) bytes: Cell<usize>,
    bytes_max: usize,
    /// The memory for dead letters in flight. Separate from the request budget, so that a slow dead-letter
    /// topic does not stall other clients.
    pub(super) dead_letter_budget: Budget,
    pub(super) events: [Counter; Event::NAMES.len()],
    pub(super) dead_letters: Counter,
    pub(super) dead_letter_failures: Counter,
    pub(super) state_failures: Counter,
}

impl<D: Disk> HostedSharePartitions<D> {
    pub fn new(shard_memory_bytes: u64) -> Self {
        HostedSharePartitions {
            groups: RefCell::default(),
            deferred: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max: (shard_memory_bytes / MEMORY_DIVISOR) as usize,
            dead_letter_budget: Budget::new(shard_memory_bytes / DEAD_LETTER_MEMORY_DIVISOR),
            events: Default::default(),
            dead_letters: Counter::default(),
            dead_letter_failures: Counter::default(),
            state_failures: Counter::default(),
        }
    }

    /// Returns the estimated memory of all share partitions.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() >= self.bytes_max
    }

    pub(super) fn get(&self, group: &str, id: &TopicIdPartition) -> Option<Rc<HostedSharePartition<D>>> {
        self.groups.borrow().get(group)?.get(id).cloned()
    }

    pub(super) fn for_group(&self, group: &str) -> Vec<Rc<HostedSharePartition<D>>> {
        self.groups.borrow().get(group).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn remove(&self, group: &str, id: &TopicIdPartition) {
        let mut groups = self.groups.borrow_mut();
        if groups.get_mut(group).is_some_and(|share_partitions| {
            share_partitions.remove(id).is_some() && share_partitions.is_empty()
        }) {
            groups.remove(group);
        }
    }

    /// Records that a share partition with pending dead letters cannot be loaded, or stay loaded.
    pub(super) fn defer(&self, group: &Arc<str>, id: TopicIdPartition, topic: &str, now: MonotonicMs) {
        self.deferred.borrow_mut().insert((Arc::clone(group), id), (topic.to_owned(), now));
    }

    pub(super) fn end_deferral(&self, group: &Arc<str>, id: TopicIdPartition) {
        self.deferred.borrow_mut().remove(&(Arc::clone(group), id));
    }

    /// Forgets the deferrals that are no longer repeated, for example after an offset reset or a leader change.
    pub(super) fn expire_deferrals(&self, now: MonotonicMs) {
        self.deferred.borrow_mut().retain(|_, (_, deferred_at)| now - *deferred_at < DEFERRAL_MS);
    }

    /// Returns the share partitions whose dead letters keep failing, or wait for memory.
    pub fn blocked(&self) -> Vec<BlockedPartition> {
        let groups = self.groups.borrow();
        let blocked = groups.values().flat_map(BTreeMap::values).filter_map(|hosted| {
            Some(BlockedPartition {
                cause: hosted.dead_letter_failure.borrow().clone()?,
                group: Arc::clone(&hosted.group),
                topic: hosted.log.topic().to_string(),
                partition: hosted.log.id().partition.0,
            })
        });
        let deferred = self.deferred.borrow();
        let deferred = deferred.iter().filter_map(|((group, id), (topic, _))| {
            let has_failed =
                self.get(group, id).is_some_and(|hosted| hosted.dead_letter_failure.borrow().is_some());
            (!has_failed).then(|| BlockedPartition {
                cause: DEFERRAL_CAUSE.to_owned(),
                group: Arc::clone(group),
                topic: topic.clone(),
                partition: id.partition.0,
            })
        });
        blocked.chain(deferred).collect()
    }

    /// Adds this shard's metrics.
    pub fn collect(&self, samples: &mut Samples) {
        for (event, counter) in Event::NAMES.into_iter().zip(&self.events) {
            samples.counter(
                "broker_share_records_total",
                "Share group records, by delivery event.",
                &[("event", event)],
                counter.get(),
            );
        }
        for (name, help, counter) in [
            ("broker_share_dead_letters_total", "Records written to dead-letter topics.", &self.dead_letters),
            (
                "broker_share_dead_letter_failures_total",
                "Failed attempts to write dead letters.",
                &self.dead_letter_failures,
            ),
            (
                "broker_share_state_failures_total",
                "Failed attempts to load or store a share partition.",
                &self.state_failures,
            ),
        ] {
            samples.counter(name, help, &[], counter.get());
        }
        let groups = self.groups.borrow();
        let share_partitions = || groups.values().flat_map(BTreeMap::values);
        let in_flight: i64 =
            share_partitions().filter_map(|hosted| hosted.inspect(|core| core.in_flight())).sum();
        for (name, help, value) in [
            (
                "broker_share_partitions",
                "Share partitions that are loaded.",
                share_partitions().count() as f64,
            ),
            (
                "broker_share_unfinished_records",
                "Records that are acquired, or awaiting redelivery or dead-lettering.",
                in_flight as f64,
            ),
            (
                "broker_share_memory_bytes",
                "Estimated memory of loaded share partitions.",
                self.bytes.get() as f64,
            ),
        ] {
            samples.gauge(name, help, &[], value);
        }
    }
}

/// Attaches a session to a share partition.
pub(super) fn attach<H: ShareHost>(
    host: &Rc<H>,
    holder: &LockHolder,
    partition: LeaderPartition,
) -> Result<Rc<HostedSharePartition<H::Disk>>, ErrorCode> {
    let hosted = open(host, &holder.group, partition, Some(holder))?;
    hosted.add_holder(&**host, holder);
    hosted.load_error.get().map_or(Ok(hosted), Err)
}

/// Loads a share partition that has pending dead letters, or reports it as blocked if there is no memory.
pub(super) fn resume<H: ShareHost>(
    host: &Rc<H>,
    group: &Arc<str>,
    partition: LeaderPartition,
) -> Result<(), ErrorCode> {
    let (share_partitions, id) = (host.share_partitions(), partition.id);
    let opened = open(host, group, partition, None);
    if opened.is_err()
        && share_partitions.is_full()
        && let Some(log) = host.store().partition(&id)
    {
        share_partitions.defer(group, id, log.topic(), host.now_ms());
    }
    opened.map(drop)
}

/// Returns a share partition. Creates it and starts loading it if necessary.
fn open<H: ShareHost>(
    host: &Rc<H>,
    group: &Arc<str>,
    partition: LeaderPartition,
    first_holder: Option<&LockHolder>,
) -> Result<Rc<HostedSharePartition<H::Disk>>, ErrorCode> {
    let share_partitions = host.share_partitions();
    match share_partitions.get(group, &partition.id).filter(|hosted| hosted.refresh(&**host)) {
        Some(hosted) => Ok(hosted),
        None if share_partitions.is_full() => {
            share_partitions.state_failures.increment();
            broker_log::warn!(
                limit_bytes = share_partitions.bytes_max,
                "share partitions have reached their memory limit; raise the memory setting"
            );
            Err(ErrorCode::UNKNOWN_SERVER_ERROR)
        }
        None => {
            let log = host.store().partition(&partition.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
            let hosted = Rc::new(HostedSharePartition::new(Arc::clone(group), log, partition.leader_epoch));
            share_partitions
                .groups
                .borrow_mut()
                .entry(Arc::clone(group))
                .or_default()
                .insert(partition.id, Rc::clone(&hosted));
            if !hosted.refresh(&**host) {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            // The load may finish within `spawn`, and closes a share partition that has no holders.
            if let Some(holder) = first_holder {
                hosted.add_holder(&**host, holder);
            }
            host.spawn(Box::pin(tasks::run(Rc::clone(host), Rc::clone(&hosted))));
            Ok(hosted)
        }
    }
}
