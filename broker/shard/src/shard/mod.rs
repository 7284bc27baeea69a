//! The state of one shard, and its handles to state that all shards share.
//!
//! - `state`: [`Shard`] itself; `lost_leaders`, `quotas`, `relays`, `replication`: parts of it;
//! - `control`: its calls to the control plane;
//! - `dynamic_config`: applies dynamic configuration changes;
//! - `http`: state shared with the HTTP layer;
//! - `peers`: Kafka, metrics and security requests to other nodes;
//! - `event`: what a shard reports to the main thread; `scrape`: its contribution to a metrics scrape.

mod control;
pub(crate) mod dynamic_config;
pub mod event;
pub mod http;
pub mod lost_leaders;
pub mod peers;
pub mod quotas;
pub mod relays;
pub(crate) mod replication;
pub mod scrape;
mod state;

pub use control::{ControlPlane, InternalRequestError};
pub use replication::Replication;
pub use state::Shard;
