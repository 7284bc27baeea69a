//! The interface that log maintenance needs from its shard.

use std::sync::Arc;

use broker_runtime::{Background, ProgressSignal};
use futures::future::LocalBoxFuture;
use storage::disk::DirectDisk;

use super::moves::Moves;
use crate::data::host::DataHost;
use crate::metadata::MetadataHost;

/// A shard that maintains its logs.
pub trait LogsHost: DataHost<Disk = DirectDisk> + MetadataHost {
    /// The signal that the shard watchdog monitors.
    fn progress_signal(&self) -> &Arc<ProgressSignal>;

    /// Low-priority threads.
    fn background(&self) -> &Background;

    /// The replicas that this shard is moving to other directories.
    fn moves(&self) -> &Moves;

    /// The memory of this shard's group and transaction coordinators and share partitions, plus its share of
    /// the HTTP memory, in bytes.
    fn memory_bytes_outside_store(&self) -> usize;

    /// Reports to the active controller that this shard's store rejects appends because its disk is full, or
    /// accepts them again.
    fn report_disk_full(&self, is_full: bool) -> LocalBoxFuture<'static, ()>;
}
