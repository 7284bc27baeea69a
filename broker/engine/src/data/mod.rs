//! The way of records, on the shard that owns their log.
//!
//! - [`host`]: what a shard is to it;
//! - [`partitions`]: from what a client names to the log that has it;
//! - `led_log`: a log that this broker leads: append, then wait until that is acknowledged;
//! - [`append`]: the appends of one produce request; [`append_queue`]: appends that wait for room;
//! - [`copy`]: batches of another cluster, which keep their offsets;
//! - [`read`]: the reads of one fetch request, and the wait for more; [`sessions`]: fetch sessions (KIP-227);
//! - [`conversion`]: records from and to the formats of clients before Kafka 0.11.
//!
//! How often the broker copies records in memory: small batches twice, from the receive buffer to the journal's and
//! from there to the segment's; batches of 256 KiB and more once, to the segment's. A fetch copies only what is smaller
//! than 1 KiB.

pub mod append;
pub mod append_queue;
pub mod conversion;
pub mod copy;
pub mod host;
pub(crate) mod led_log;
pub mod partitions;
pub mod read;
pub mod sessions;
