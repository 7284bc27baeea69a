//! The interface between tiered storage and its shard.

use std::rc::Rc;

use coord::remote::Catalog;
use protocol::ErrorCode;

use super::RemoteState;
use crate::coordinators::CoordinatorHost;
use crate::share::ShareHost;

/// A shard that hosts tiered logs and catalogs. Uses the same routes to other shards and nodes as share
/// partitions.
pub trait RemoteHost: ShareHost + CoordinatorHost<Catalog> + crate::controller::ControllerHost {
    fn remote(&self) -> &RemoteState<Self>;

    /// Notifies the simulator that a log was restored, or restarted at its tiered end.
    fn on_log_loaded(&self, _log: &storage::PartitionLog<Self::Disk>) -> impl Future<Output = ()> {
        async {}
    }

    /// See [`Report::has_znodes`](coord::remote::Report::has_znodes).
    fn has_znodes(&self) -> Option<bool> {
        None
    }

    /// Creates `__remote_logs`, unless it exists.
    fn create_catalog(self: &Rc<Self>) -> impl Future<Output = Result<(), ErrorCode>>;
}
