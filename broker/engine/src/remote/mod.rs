//! Tiered storage on one shard: the I/O and tasks that drive `storage::remote` and `coord::remote`.
//!
//! - `host`: the interface to the shard; `state`: settings, state and metrics;
//! - `tasks`: starts due work, on each tick and when a tiered log changes;
//! - [`catalog`]: commands to a partition's catalog, on any node;
//! - `writer`: a leader's changes to its manifest; `upload`: chunks; `retention`, `pages`, `compaction`: old
//!   chunks;
//! - `eviction`: deletes local segments whose chunks are verified; `follower`, `reassigned`: the same on
//!   followers and removed replicas;
//! - `object_writer`: multipart uploads; `pacer`: pauses between writes;
//! - `recovery`: rebuilds a manifest that is lost or outdated; `truncation`: shortens one, for a mirror;
//! - `scrub`: finds damaged chunks; [`repair`]: replaces them; `rescue`: repairs them from a log that is
//!   about to be discarded; `copy`: uploads part of a chunk as a new object;
//! - [`backup`]: restore points, restores and clones;
//! - `collector`: deletes garbage, on the catalog's leader; [`quarantine`]: objects that no manifest lists;
//! - `probe`: checks that the bucket works, that all brokers have the same one, and that the cluster is its
//!   current owner;
//! - `health`: what the health check reports; `jobs`: operator commands that outlast a request.
//!
//! docs/deletion.md lists what authorizes each deletion.

pub mod backup;
pub mod catalog;
mod collector;
mod compaction;
mod copy;
mod eviction;
mod follower;
mod health;
mod host;
mod jobs;
mod object_writer;
mod pacer;
mod pages;
mod probe;
pub mod quarantine;
mod reassigned;
mod recovery;
pub mod repair;
mod rescue;
mod retention;
mod scrub;
mod state;
mod tasks;
mod truncation;
mod upload;
mod writer;

pub use compaction::compact_next;
pub use health::tiering_error;
pub use host::RemoteHost;
pub use scrub::{missing_offsets, verify_from};
pub use state::{RemoteSettings, RemoteState};
pub use tasks::start;
pub(crate) use truncation::{check_manifest_truncation, truncate_manifest};
pub use writer::delete_records;
