//! State that belongs to the whole node.
//!
//! - `info`: what all shards share;
//! - `shard_memory`: how a shard's memory is divided;
//! - `budgets`: rate and concurrency limits across shards;
//! - `data_dirs`: the online and offline data directories;
//! - `share_sessions`: the sessions of share consumers;
//! - `error`: why the broker fails to start, or stops.

mod budgets;
mod data_dirs;
mod error;
mod info;
mod shard_memory;
pub mod share_sessions;

pub use budgets::Budgets;
pub use data_dirs::{DataDirs, ExtraDir};
pub use error::Error;
pub use info::BrokerInfo;
pub use shard_memory::{SHARD_CACHE_BYTES_MIN, ShardMemory};
