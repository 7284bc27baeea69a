//! What log maintenance needs from its shard.

use std::sync::Arc;

use broker_runtime::{Background, Pulse};
use futures::future::LocalBoxFuture;
use storage::disk::DirectDisk;

use super::moves::Moves;
use crate::data::host::DataHost;
use crate::metadata::MetadataHost;

/// A shard that looks after its logs.
pub trait LogsHost: DataHost<Disk = DirectDisk> + MetadataHost {
    /// Signs of life for the guard.
    fn pulse(&self) -> &Arc<Pulse>;

    /// Idle-priority threads.
    fn background(&self) -> &Background;

    /// The replicas that it is moving to other directories.
    fn moves(&self) -> &Moves;

    /// The memory that its group and transaction coordinators use, in bytes.
    fn coordinator_bytes(&self) -> usize;

    /// Its store takes nothing because the disk is full, or does again: the active controller has to hear of it.
    fn note_disk(&self, is_full: bool) -> LocalBoxFuture<'static, ()>;
}
