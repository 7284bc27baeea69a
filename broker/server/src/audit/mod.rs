//! The audit log of administrative changes; see `docs/audit.md`.
//!
//! - `record`: the fields of a record; `limits`: rate limits per principal;
//! - `sink`: writes records to the logger, and queues them for the topic;
//! - `topic`: creates `__audit_log` and appends the queue to it.
//!
//! The node that receives a change from its client records it, so forwarding adds no second record. The
//! HTTP layer counts as a client of the node that it addresses, unless that node has no audit log.

mod limits;
mod record;
mod sink;
pub(crate) mod topic;

pub(crate) use limits::Limit;
pub use record::{Actor, Change, Outcome, Pending};
pub(crate) use record::{ZOOKEEPER_LISTENER, clip, record_mirror_change};
pub use sink::wait_until_committed;
pub(crate) use sink::{collect_metrics, start, write_summaries_periodically};
