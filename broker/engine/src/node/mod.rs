//! The node as a whole.
//!
//! - `info`: what all shards share, and how a shard's memory is divided;
//! - `data_dirs`: its online and offline data directories;
//! - `share_sessions`: the sessions of share consumers;
//! - `error`: why the broker fails to start, or stops.

mod budgets;
mod data_dirs;
mod error;
mod info;
pub mod share_sessions;

pub use budgets::Budgets;
pub use data_dirs::{DataDirs, ExtraDir};
pub use error::Error;
pub use info::{BrokerInfo, SHARD_CACHE_BYTES_MIN};
