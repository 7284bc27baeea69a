//! Hosts the transaction coordinators ([`coord::transaction`]), and carries their traffic with partition
//! leaders.
//!
//! - `host`: the interface to the shard;
//! - [`config`]: derives Kafka's `transaction.*` configs from the broker's settings;
//! - [`admission`]: verifies transactional batches with their coordinator; [`append`]: appends the admitted
//!   batches;
//! - [`add`]: AddPartitionsToTxn from brokers and clients;
//! - [`offsets`]: transactional offset commits;
//! - [`request`]: requests to the coordinator of a transactional id;
//! - [`markers`]: sends transaction markers to partition leaders, retrying until all are written;
//! - `write`: appends markers on the leaders; `stale_marker`: handles markers with a stale producer epoch;
//! - `sequences`: the first sequence number of a producer that is unknown to a log;
//! - `lag`: the lag of groups; `log_ranges`: the offsets that it needs, requested over the same links;
//! - [`peers`]: requests between nodes;
//! - `metrics`: coordinator metrics; `unstable`: metrics for open and hanging transactions.

pub mod add;
pub mod admission;
pub mod append;
pub mod config;
pub(crate) mod host;
pub mod lag;
pub mod log_ranges;
pub mod markers;
mod metrics;
pub mod offsets;
pub mod peers;
pub mod request;
mod sequences;
mod stale_marker;
mod unstable;
pub mod write;

pub use host::TransactionHost;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use self::admission::Admissions;
use self::sequences::LowestSequences;
use coord::transaction::{MemoryUsage, TransactionConfig, TransactionCoordinator};
use storage::clock::MonotonicMs;

use crate::coordinators::host::CoordinatorHost;
use crate::coordinators::hosted::{Coordinators, Partition};
use crate::coordinators::load::LoadReport;
use crate::replication::Host;

const LOGGER: &str = "broker::transactions";

/// The transaction state of one shard: its coordinators and pending admissions.
pub struct Transactions<H: Host> {
    pub coordinators: Coordinators<H, TransactionCoordinator>,
    /// The batches waiting for verification by their coordinators.
    pub admissions: Admissions<H>,
    lowest_sequences: RefCell<LowestSequences>,
    config: Rc<TransactionConfig>,
    memory: MemoryUsage,
    /// When a request that exceeds a limit was last logged.
    limit_logged_ms: Cell<Option<MonotonicMs>>,
}

impl<H: Host> Transactions<H> {
    pub fn new(config: TransactionConfig) -> Self {
        Transactions {
            coordinators: Coordinators::default(),
            admissions: Admissions::default(),
            lowest_sequences: RefCell::default(),
            config: Rc::new(config),
            memory: MemoryUsage::default(),
            limit_logged_ms: Cell::new(None),
        }
    }

    /// The estimated memory of all transactional ids and their transactions, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let used = self.memory.get();
        used.ids + used.partitions
    }

    /// Creates an empty coordinator that shares this shard's config and memory limits.
    pub fn new_coordinator(&self) -> TransactionCoordinator {
        TransactionCoordinator::new(Rc::clone(&self.config), self.memory.clone())
    }

    /// Logs that a coordinator rejected a request because of a limit, at most once a minute.
    fn warn_limit_exceeded(&self, transactional_id: &str, now_ms: MonotonicMs) {
        if self.limit_logged_ms.get().is_some_and(|logged_ms| now_ms - logged_ms < 60_000) {
            return;
        }
        self.limit_logged_ms.set(Some(now_ms));
        broker_log::warn!(
            transactional_id,
            used_bytes = ?self.memory.get(),
            max_bytes = ?self.config.memory_max,
            "transactional request rejected: the transaction has too many partitions, or transactional ids have reached their memory limit \
             (raise memory or lower transactional.id.expiration.ms)"
        );
    }
}

/// Logs a summary of the loaded coordinator partitions.
pub fn log_loaded<H: CoordinatorHost<TransactionCoordinator>>(
    shard: usize,
    partitions: &[Rc<Partition<H, TransactionCoordinator>>],
    report: &LoadReport,
) {
    let mut ids = 0;
    for partition in partitions {
        if let Ok(coordinator) = partition.state.borrow_mut().active() {
            ids += coordinator.len();
        }
    }
    broker_log::info!(
        shard,
        partitions = partitions.len(),
        failed = report.failed,
        ids,
        records = report.records,
        bytes = report.bytes,
        duration_ms = report.duration.as_millis() as u64,
        "transactional ids loaded"
    );
}
