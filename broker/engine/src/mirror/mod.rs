//! Cluster mirroring: the I/O and tasks that drive `coord::metadata::mirror` and `coord::mirror`.
//!
//! | on the active controller | on each shard |
//! |---|---|
//! | [`control`]: operators' commands, switches, and one task per mirror | [`leader`]: fetches, verifies and stops the partitions that it leads |
//! | `sync`: topics, configs, ACLs, quotas and schemas follow the source | `resync`: saves and truncates divergent records |
//! | [`cuts`]: takes this cluster's cuts, for another cluster's mirror | `groups`: reads and writes group offsets |
//! | [`steps`]: sends steps to all shards | [`steps`]: executes them |
//! | | `loss`: reports the records of a copy that an operator gives up |
//!
//! `host` is the interface to the shard, and [`source`] that to the source. [`bucket`] implements it for a
//! bucket.

pub mod bucket;
pub mod control;
pub mod cuts;
mod groups;
mod host;
pub mod leader;
mod loss;
pub mod metrics;
mod resync;
pub mod source;
pub mod steps;
pub mod sync;
mod task;

use std::rc::Rc;
use std::time::Duration;

use coord::CoordError;
use coord::metadata::{DecideContext, Decision, MetadataImage};
pub use host::MirrorHost;
pub use loss::{accept_loss, rebuild};

/// A decision of the controller. Boxing it saves an instance of `submit` per call.
type BoxedDecision<R> =
    Box<dyn FnOnce(&MetadataImage, &mut DecideContext<'_>) -> Result<Decision<R>, CoordError> + Send>;

/// One shard's mirroring state.
pub struct MirrorState<H: MirrorHost> {
    /// The unit of all intervals and timeouts: one second, or less in a simulation.
    pub tick: Duration,
    pub leader: leader::State<H>,
    pub control: control::State,
    pub cuts: cuts::State,
    resync: resync::State,
}

impl<H: MirrorHost> MirrorState<H> {
    pub fn new(tick: Duration) -> Self {
        MirrorState {
            tick,
            leader: Default::default(),
            control: Default::default(),
            cuts: Default::default(),
            resync: Default::default(),
        }
    }
}

/// Starts or wakes the shard's tasks. Called after the shard has applied metadata, or has become the active
/// controller. Without mirrors, there are no tasks.
pub fn on_metadata_changed<H: MirrorHost>(host: &Rc<H>) {
    leader::on_metadata_changed(host);
    control::on_metadata_changed(host);
}
