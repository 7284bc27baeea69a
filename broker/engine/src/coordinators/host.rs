//! What a shard is to the coordinators of one kind that it hosts.

use std::future::Future;
use std::rc::Rc;

use coord::coordinator::{Coordinator, Now, OutputOf};

use super::hosted::{Coordinators, Partition};
use super::load::LoadReport;
use super::messages::Sender;
use crate::data::host::AppendHost;

/// A shard that hosts coordinators of the kind `C`.
pub trait CoordinatorHost<C: Coordinator>: AppendHost {
    /// Those that it has.
    fn coordinators(&self) -> &Coordinators<Self, C>;

    /// A coordinator without state.
    fn new_coordinator(&self) -> C;

    /// Tells a coordinator what it has to know of the cluster. It is told before each decision, so this has to be quick when there is no news.
    fn inform(&self, coordinator: &mut C, now: Now) -> OutputOf<C>;

    /// The same before a read, which appends nothing. Only a kind whose reads depend on the metadata needs it.
    fn inform_before_read(&self, _coordinator: &mut C) {}

    /// Counts what was appended.
    fn count_appended(&self, records: &[C::Record<'static>]);

    /// A decision is carried out: its records are replayed. A kind that answers by itself does it here.
    fn carried_out(self: &Rc<Self>, _partition: &Partition<Self, C>, _coordinator: &mut C) {}

    /// Brings what a coordinator has to tell others to them; it is about what is safe. A kind without messages has nothing to do here.
    fn deliver(self: &Rc<Self>, _sender: Sender, _messages: Vec<C::Message>) {}

    /// Partitions have been loaded, or not: for the log.
    fn note_loaded(&self, partitions: &[Rc<Partition<Self, C>>], report: &LoadReport);

    /// What coordinators are told of the time.
    fn now(&self) -> Now;

    /// Lets the shard's other tasks run.
    fn yield_now(&self) -> impl Future<Output = ()>;
}
