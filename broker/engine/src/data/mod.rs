//! The data path: appends and reads on the shard that owns the log.
//!
//! - [`host`]: what the data path needs from its shard;
//! - [`partitions`]: resolves the partitions of a request to their owning shards;
//! - `leader_log`: appends to a log that this broker leads, and waits for acknowledgement;
//! - [`append`]: the appends of one produce request; [`append_queue`]: appends that wait for capacity;
//! - `oversized`: retries of batches that exceed a journal file;
//! - [`copy`]: batches mirrored from another cluster, which keep their offsets;
//! - [`read`]: the reads of one fetch request, and the wait for data; [`sessions`]: fetch sessions (KIP-227);
//! - [`conversion`]: conversion from and to the message formats before Kafka 0.11.
//!
//! Small batches are normally copied twice in memory: from the receive buffer to the journal's buffer, and
//! from there to the segment's. Batches of 256 KiB or more are copied once, to the segment's buffer. A fetch
//! copies only slices smaller than 1 KiB.

pub mod append;
pub mod append_queue;
pub mod conversion;
pub mod copy;
pub mod host;
pub(crate) mod leader_log;
mod oversized;
pub mod partitions;
pub mod read;
pub mod sessions;
