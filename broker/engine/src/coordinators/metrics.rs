//! Metrics common to all kinds of coordinators.

use std::cell::Cell;
use std::time::Duration;

use broker_runtime::metrics::Counter;
use coord::coordinator::Coordinator;

use super::hosted::{Coordinators, PartitionState};
use crate::replication::Host;

/// The counters of one kind of coordinator on one shard.
#[derive(Debug, Default)]
pub struct CoordinatorMetrics {
    /// Rejected appends. One decision may cause several.
    pub rejected_appends: Counter,
    /// Load attempts, including failed ones.
    pub loads: Counter,
    /// The total duration of all loads.
    pub load_ms_sum: Counter,
    /// The duration of the longest load.
    pub load_ms_max: Cell<u64>,
}

impl CoordinatorMetrics {
    pub fn record_load(&self, duration: Duration) {
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.loads.increment();
        self.load_ms_sum.add(duration_ms);
        self.load_ms_max.set(self.load_ms_max.get().max(duration_ms));
    }
}

impl<H: Host, C: Coordinator> Coordinators<H, C> {
    /// Calls `visit` for each active coordinator. Returns the number of partitions in each state.
    pub fn visit_and_count(&self, mut visit: impl FnMut(&C)) -> [(&'static str, usize); 3] {
        let mut states = [("active", 0), ("loading", 0), ("failed", 0)];
        for partition in self.partitions() {
            let index = match &*partition.state.borrow() {
                PartitionState::Active(coordinator) => {
                    visit(coordinator);
                    0
                }
                PartitionState::Loading => 1,
                PartitionState::Failed => 2,
            };
            states[index].1 += 1;
        }
        states
    }
}
