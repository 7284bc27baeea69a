//! Transactions: hosts the coordinators of transactional ids ([`coord::transaction`]), and carries what they and the leaders of partitions say to each other.
//!
//! - `host`: what a shard is to transactions;
//! - [`config`]: Kafka's `transaction.*` configs out of the broker's settings;
//! - [`admission`]: no batch of a transaction without a coordinator that knows of it; [`append`]: batches that are admitted;
//! - [`add`]: partitions of transactions, as brokers and clients tell their coordinators;
//! - [`offsets`]: offsets that groups commit in transactions;
//! - [`request`]: a request to the coordinator of a transactional id;
//! - [`markers`]: how a transaction has ended, from its coordinator to the leaders of its partitions, again and again until all have heard it;
//! - `write`: the same on the side of the leaders: markers in logs; `stale_marker`: those that a log refuses for their epoch;
//! - `sequences`: the first sequence number of a producer that a log does not know;
//! - `lag`: the lag of consumer groups, for which log end offsets are requested over the same links;
//! - [`peers`]: the requests that nodes make of each other for this;
//! - `metrics`: what is counted; `unstable`: transactions that do not end.

pub mod add;
pub mod admission;
pub mod append;
pub mod config;
pub(crate) mod host;
pub mod lag;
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

/// The transaction coordinators of one shard, and what waits for others.
pub struct Transactions<H: Host> {
    /// The coordinators.
    pub coordinators: Coordinators<H, TransactionCoordinator>,
    /// Batches that wait for their coordinators.
    pub admissions: Admissions<H>,
    lowest_sequences: RefCell<LowestSequences>,
    config: Rc<TransactionConfig>,
    memory: MemoryUsage,
    /// When a request that exceeds a limit was last logged.
    limit_logged_ms: Cell<Option<MonotonicMs>>,
}

impl<H: Host> Transactions<H> {
    /// None so far.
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

    /// A coordinator without transactional ids.
    pub fn new_coordinator(&self) -> TransactionCoordinator {
        TransactionCoordinator::new(Rc::clone(&self.config), self.memory.clone())
    }

    /// Logs that a coordinator of this shard has refused a request because of a limit, at most once a minute.
    fn log_limit(&self, transactional_id: &str, now_ms: MonotonicMs) {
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

/// Says what has been loaded.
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
        duration_ms = report.took.as_millis() as u64,
        "transactional ids loaded"
    );
}
