//! The node as a whole.
//!
//! - `info`: what all shards share, and how a shard's memory is divided;
//! - `error`: why the broker fails to start, or stops.

mod error;
mod info;

pub use error::Error;
pub use info::{BrokerInfo, SHARD_CACHE_BYTES_MIN};
