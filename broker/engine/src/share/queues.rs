//! The queues of one shard, their memory limit and their metrics.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use coord::share::Event;
use protocol::ErrorCode;
use storage::TopicIdPartition;
use storage::disk::Disk;

use super::queue::Queue;
use super::{ShareHost, tasks};
use crate::data::partitions::LeaderPartition;
use crate::node::share_sessions::Holder;

const LOGGER: &str = "broker::share";
/// A shard's queues may use `1 / MEMORY_FRACTION` of its memory.
const MEMORY_FRACTION: u64 = 16;
/// Dead letters in flight may use `1 / DEAD_LETTER_MEMORY_FRACTION` of a shard's memory.
const DEAD_LETTER_MEMORY_FRACTION: u64 = 64;

type GroupQueues<D> = BTreeMap<TopicIdPartition, Rc<Queue<D>>>;

/// The share partitions that a shard has loaded.
pub struct Queues<D: Disk> {
    groups: RefCell<BTreeMap<Arc<str>, GroupQueues<D>>>,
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

impl<D: Disk> Queues<D> {
    pub fn new(shard_memory_bytes: u64) -> Self {
        Queues {
            groups: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max: (shard_memory_bytes / MEMORY_FRACTION) as usize,
            dead_letter_budget: Budget::new(shard_memory_bytes / DEAD_LETTER_MEMORY_FRACTION),
            events: Default::default(),
            dead_letters: Counter::default(),
            dead_letter_failures: Counter::default(),
            state_failures: Counter::default(),
        }
    }

    /// Returns the estimated memory of all queues.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.get() >= self.bytes_max
    }

    pub(super) fn get(&self, group: &str, id: &TopicIdPartition) -> Option<Rc<Queue<D>>> {
        self.groups.borrow().get(group)?.get(id).cloned()
    }

    pub(super) fn for_group(&self, group: &str) -> Vec<Rc<Queue<D>>> {
        self.groups.borrow().get(group).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    pub(super) fn remove(&self, group: &str, id: &TopicIdPartition) {
        let mut groups = self.groups.borrow_mut();
        if groups.get_mut(group).is_some_and(|queues| queues.remove(id).is_some() && queues.is_empty()) {
            groups.remove(group);
        }
    }

    /// Adds this shard's metrics.
    pub fn collect(&self, samples: &mut Samples) {
        for (event, counter) in Event::NAMES.into_iter().zip(&self.events) {
            samples.counter(
                "broker_share_records_total",
                "Records of share groups, by what happened to them.",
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
        let queues = || groups.values().flat_map(BTreeMap::values);
        let in_flight: i64 = queues().filter_map(|queue| queue.inspect(|core| core.in_flight())).sum();
        for (name, help, value) in [
            ("broker_share_partitions", "Share partitions that are loaded.", queues().count() as f64),
            (
                "broker_share_unfinished_records",
                "Records that are locked, or wait for a retry or a dead letter.",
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

/// Attaches a session to a partition's queue. Creates the queue and starts loading it if necessary.
pub(super) fn attach<H: ShareHost>(
    host: &Rc<H>,
    holder: &Holder,
    partition: LeaderPartition,
) -> Result<Rc<Queue<H::Disk>>, ErrorCode> {
    let queues = host.queues();
    let queue = match queues.get(&holder.group, &partition.id).filter(|queue| queue.refresh(&**host)) {
        Some(queue) => queue,
        None if queues.is_full() => {
            queues.state_failures.increment();
            broker_log::warn!(
                limit_bytes = queues.bytes_max,
                "share partitions have reached their memory limit; raise the memory setting"
            );
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        None => {
            let log = host.store().partition(&partition.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
            let queue = Rc::new(Queue::new(Arc::clone(&holder.group), log, partition.leader_epoch));
            queues
                .groups
                .borrow_mut()
                .entry(Arc::clone(&holder.group))
                .or_default()
                .insert(partition.id, Rc::clone(&queue));
            if !queue.refresh(&**host) {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            queue.add_holder(&**host, holder);
            host.spawn(Box::pin(tasks::run(Rc::clone(host), Rc::clone(&queue))));
            queue
        }
    };
    queue.add_holder(&**host, holder);
    queue.load_error.get().map_or(Ok(queue), Err)
}
