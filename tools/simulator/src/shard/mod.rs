//! The shard of a simulated broker. It runs the real controller, replication, coordinators and store, on
//! simulated disks that persist across restarts.
//!
//! | module | contents |
//! |---|---|
//! | [`machine`] | The disks, and other state that outlives a process |
//! | [`incarnation`] | The executor and tasks of one process |
//! | [`host`] | The `Shard`, and its host traits for replication |
//! | [`controller`], [`voters`] | Hosting of the controller |
//! | [`metadata`] | Hosting of the code that applies metadata |
//! | [`coordinators`], [`transactions`] | Hosting of coordinators |
//! | [`znodes`], `queues` | Hosting of the znode tree and share partitions |
//! | [`compaction`], [`scrub`] | Compaction and the scrub |
//! | [`remote`] | Hosting of tiered storage |
//! | [`source`] | Hosting of mirrors, and their client of the other cluster |
//! | [`moves`] | Moves of replicas between data directories |
//! | [`damage`] | Injected file corruption |
//! | [`link`], [`rpc`] | Links and requests to other brokers |
//! | [`event`] | The events that the shard emits |
//! | [`log_model`], [`content`] | The expected content of each log |
//! | [`timers`] | Virtual time for tasks |

mod compaction;
mod content;
mod controller;
mod coordinators;
mod damage;
mod event;
mod host;
mod incarnation;
mod link;
mod log_model;
mod machine;
mod metadata;
mod moves;
mod queues;
mod remote;
mod rpc;
mod scrub;
mod source;
#[cfg(test)]
mod tests;
mod timers;
mod transactions;
mod voters;
mod znodes;

pub(crate) use content::{LogContent, StoredBatch};
pub(crate) use event::{ClientRequest, Event};
pub(crate) use host::Shard;
pub(crate) use machine::Machine;
pub(crate) use timers::{Conditions, Timers};
