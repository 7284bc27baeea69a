//! What log maintenance needs from its shard.

use std::sync::Arc;

use broker_runtime::{Background, Pulse};
use futures::future::LocalBoxFuture;
use storage::disk::DirectDisk;

use super::moves::Moves;
use crate::data::host::DataHost;
use crate::metadata::MetadataHost;

/// A shard that maintains its logs.
pub trait LogsHost: DataHost<Disk = DirectDisk> + MetadataHost {
    /// The progress signal that the liveness guard monitors.
    fn pulse(&self) -> &Arc<Pulse>;

    /// Idle-priority threads.
    fn background(&self) -> &Background;

    /// The replicas that this shard is moving to other directories.
    fn moves(&self) -> &Moves;

    /// The memory used by this shard's group and transaction coordinators, in bytes.
    fn coordinator_bytes(&self) -> usize;

    /// Reports to the active controller that this shard's disk has become full, or has free space again.
    fn report_disk_full(&self, is_full: bool) -> LocalBoxFuture<'static, ()>;
}
