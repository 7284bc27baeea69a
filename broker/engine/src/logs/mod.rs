//! The lifecycle of a shard's partition logs.
//!
//! - `host`: what log maintenance needs from the shard;
//! - `store`: recovery at startup, retention and producer expiration;
//! - `compaction`: schedules log compaction;
//! - `moves`: moves replicas between data directories;
//! - `scrub`: verifies segments in the background.

pub mod compaction;
pub(crate) mod host;
pub mod moves;
pub mod scrub;
mod store;

pub use host::LogsHost;
pub use store::{ShardLog, Store, finish_opening, maintain, open, producer_expiration_ms};
