//! Applies committed metadata to one shard.
//!
//! - `host`: the interface to the shard; `shard_image`: its metadata image;
//! - `backlog`: committed entries that have not been applied yet;
//! - `applier`: applies them in order, to the partition logs (`assignment`), the image, the `replicas` and
//!   the coordinators;
//! - `departures`: brokers that were just fenced;
//! - `error`: why a metadata change failed.

pub mod applier;
pub mod assignment;
pub mod backlog;
pub mod departures;
mod error;
mod host;
mod mirrored;
pub mod replicas;
pub mod shard_image;

pub use error::ControllerError;
pub use host::MetadataHost;
