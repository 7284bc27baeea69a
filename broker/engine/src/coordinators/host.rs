//! The interface that coordinators need from the shard that hosts them.

use std::future::Future;
use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, OutputOf};

use super::hosted::{Coordinators, Partition};
use super::load::LoadReport;
use super::messages::CoordinatorId;
use crate::data::host::AppendHost;

/// A shard that hosts coordinators of the kind `C`.
pub trait CoordinatorHost<C: Coordinator>: AppendHost {
    fn coordinators(&self) -> &Coordinators<Self, C>;

    /// Creates an empty coordinator.
    fn new_coordinator(&self) -> C;

    /// Updates a coordinator's view of the cluster metadata. Called before each decision, so it must be cheap
    /// if nothing has changed.
    fn refresh_metadata(&self, coordinator: &mut C, now: Now) -> OutputOf<C>;

    /// Like `refresh_metadata`, but before a read, so it appends nothing. Needed only if reads depend on the
    /// metadata.
    fn refresh_before_read(&self, _coordinator: &mut C) {}

    /// Updates metrics for appended records.
    fn count_appended(&self, records: &[C::Record<'static>]);

    /// Called after a decision's records have been replayed. Coordinators that send their own responses do so
    /// here.
    fn after_decision(self: &Rc<Self>, _partition: &Partition<Self, C>, _coordinator: &mut C) {}

    /// Sends a coordinator's outgoing messages. The records that they depend on are committed.
    fn deliver(self: &Rc<Self>, _sender: CoordinatorId, _messages: Vec<C::Message>) {}

    /// Logs the result of loading `partitions`.
    fn on_loaded(&self, partitions: &[Rc<Partition<Self, C>>], report: &LoadReport);

    /// The current monotonic, wall-clock and validated wall-clock time.
    fn now(&self) -> Now;

    /// Lets the shard's other tasks run.
    fn yield_now(&self) -> impl Future<Output = ()>;
}
