//! Implements the host trait of group coordinators.

use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, LoadReport, groups};
use broker_runtime as runtime;
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use coord::group::{GroupCoordinator, GroupRecord, Now, Output};

use crate::shard::Shard;

impl CoordinatorHost<GroupCoordinator> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, GroupCoordinator> {
        &self.groups.coordinators
    }

    fn new_coordinator(&self) -> GroupCoordinator {
        self.groups.new_coordinator(runtime::random_bits())
    }

    fn refresh_metadata(&self, coordinator: &mut GroupCoordinator, now: Now) -> Output {
        coordinator.set_group_defaults(&self.live_config().group_defaults);
        self.groups.metadata_cache.update_coordinator(&Shard::image(self), coordinator, now)
    }

    fn refresh_before_read(&self, coordinator: &mut GroupCoordinator) {
        let output = self.refresh_metadata(coordinator, CoordinatorHost::<GroupCoordinator>::now(self));
        debug_assert!(output.is_empty(), "a metadata update produces no output");
    }

    fn count_appended(&self, records: &[GroupRecord<'static>]) {
        self.groups.metrics.count_records(records);
    }

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, GroupCoordinator>>], report: &LoadReport) {
        groups::log_loaded(self.id.0, partitions, report);
    }

    fn now(&self) -> Now {
        Now { monotonic: monotonic_ms(), wall: wall_clock_ms(), validated: self.broker.clock.latest_ms() }
    }

    async fn yield_now(&self) {
        runtime::yield_now().await;
    }
}
