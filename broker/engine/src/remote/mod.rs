//! Tiered storage on one shard: the shell around `storage::remote` and `coord::remote`.
//!
//! - `host`, `state`: what it needs from the shard; its settings, state and metrics;
//! - `tasks`: starts whatever is due, once per tick;
//! - [`catalog`]: commands to a partition's catalog, on any node;
//! - `writer`: a leader's changes to its manifest; `upload`: chunks; `retention`, `pages`, `compaction`: old chunks;
//! - `output`: multipart uploads;
//! - [`backup`]: restore points, restores and clones;
//! - `collector`: deletes garbage and orphans, on the catalog's leader;
//! - `probe`: checks that the bucket works, and that all brokers have the same one.

pub mod backup;
pub mod catalog;
mod collector;
mod compaction;
mod host;
mod output;
mod pacer;
mod pages;
mod probe;
mod retention;
mod state;
mod tasks;
mod upload;
mod writer;

pub use compaction::compact_next;
pub use host::RemoteHost;
pub use state::{Remote, RemoteSettings};
pub use tasks::start;
pub use writer::delete_records;
