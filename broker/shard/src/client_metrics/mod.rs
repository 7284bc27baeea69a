//! The metrics that clients push (KIP-714). Shards only admit and queue a push; the console thread decodes
//! and stores it.
//!
//! - `series`: turns untrusted points into Prometheus series;
//! - `store`: the last values of each client instance, within a memory limit; `page`: a snapshot of them;
//! - `collector`: the queue between the shards and the store.

mod collector;
mod page;
mod series;
mod store;

pub use collector::{Collector, Jobs};
pub use page::Page;
pub use store::Push;
pub use store::{InstanceInfo, InstanceReport, Store};
