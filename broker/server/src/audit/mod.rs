//! The audit log of administrative changes; see `docs/audit.md`.
//!
//! - `record`: what a record says; `sink`: writes records to the logger, and queues them for the topic;
//! - `topic`: creates `__audit_log` and appends the queue to it.
//!
//! The node that receives a change from its client records it, so forwarding adds no second record.

mod record;
mod sink;
pub(crate) mod topic;

pub use record::{Actor, Change, Outcome, Pending};
pub(crate) use record::{ZOOKEEPER_LISTENER, clip, is_node};
pub(crate) use sink::{collect_metrics, start};
