//! Tiered storage: the formats of a bucket's objects, and reading them.
//!
//! | module | owns |
//! |---|---|
//! | `bucket` | the [`Bucket`] trait, errors, and the names of objects |
//! | [`codec`] | the encoding that all formats share |
//! | `manifest` | which objects hold which offsets of a partition |
//! | `chunk` | an object with batches, and its footer |
//! | `downloads`, `cache` | non-blocking reads, read-ahead, and the download cache |
//! | `point`, `pack` | restore points, and the packs with their records that are not in chunks |
//! | `backup_store` | access to points and packs |
//! | `owners` | which cluster may delete a backup's objects |
//! | `inventory`, `markers` | which objects of a partition are damaged or unlisted |
//! | `rebuild`, `transactions` | a manifest's entries from chunk footers, and from packs |
//!
//! A log persists nothing about its remote part. It stores only its local log start offset, the *local
//! start*; the catalog (`coord::remote`) stores the manifest.

mod backup_store;
mod bucket;
mod cache;
mod chunk;
pub mod codec;
mod downloads;
mod inventory;
mod manifest;
mod markers;
mod owners;
mod pack;
mod point;
mod rebuild;
#[cfg(test)]
mod tests;
mod transactions;

pub use backup_store::{BackupStore, PackSizes, SavedLogs};
pub use bucket::{
    Bucket, BucketFuture, Checksummed, ObjectId, RemoteError, Upload, clone_family_id,
    directory_for_generation, generations_directory, retry_on_damage,
};
pub use chunk::ChunkBuilder;
pub(crate) use chunk::{Block, Footer};
pub(crate) use downloads::{Cursors, Reader};
pub use downloads::{DownloadHost, Downloads};
pub use inventory::{Inventory, PartitionObjects, RemoteDamage};
pub use manifest::{Extent, Manifest, Page, extents_from};
pub use markers::{Marker, MarkerKind};
pub use owners::{ClusterInfo, backups};
pub use pack::{PackEntry, PackId, PackIndex, Piece, SavedLog};
pub use point::{DiscardedGeneration, RestorePoint, RestorePointId, RestorePoints};
pub use rebuild::{FoundChunk, IdentifiedChunks, cover_range};
pub use transactions::{OpenTransaction, TransactionTracker};
