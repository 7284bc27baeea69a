//! One partition's log: what is appended, where it lies, how it is read back, and how it gets smaller.
//!
//! | module | owns |
//! |---|---|
//! | `log` | [`PartitionLog`], the broker's handle; offsets, epochs |
//! | `append` | a client's batch: what is checked, and how any batch gets its place |
//! | `state` | the log's state in memory and the only places where it changes |
//! | `replica` | what replication does with a log: a leader's batches as they are, the high watermark, epochs |
//! | `read`, `read_cold` | whole batches from memory or from segment files |
//! | `tier`, `read_remote` | what a tiered log knows of its remote part; reading from there |
//! | `cut` | holding a log still for a restore point |
//! | `lookup` | records by timestamp |
//! | `write` | from memory into segment files; opening the next segment |
//! | `large_batch`, `write_large`, `backlog` | batches that go straight to the segment: large ones, and those of a busy log |
//! | `reserve` | space that the active segment holds ahead of its batches |
//! | `recycle` | segments that are written over the files of deleted ones |
//! | `recover` | a partition's segments at a start |
//! | `damage`, `damaged_files`, `recover_damage` | what is known to be damaged; the files that this leaves; damage found at a start |
//! | `intact`, `scrub`, `repair` | the intact batches of a segment; verifying it; rewriting it with other replicas' records |
//! | `truncate` | a follower's log gives up its end, or all of it |
//! | `aside` | a dropped log's records, kept while it is copied again |
//! | [`cleaner`] | log compaction |
//! | `log_start`, [`retention`] | delete-records; which segments go |
//! | `seed` | what a new replica of a tiered log needs to know about the records that it does not copy |
//! | [`producer_state`] | what is remembered of producers |
//! | `aborted` | which transactions were aborted, for readers of committed records |
//! | `transactions` | open transactions, the last stable offset, and how markers are taken back |
//! | [`leader_epoch`] | where each leader epoch began |
//! | [`segment`], `segments_ahead` | names and the decision to roll; the segments as they will be once what waits in the journal has come to them |
//! | [`index`], `load_index` | sparse indexes, and getting hold of them |
//! | `tail` | where recent batches lie in the journal's buffers |
//! | `unsynced` | when written data has to be synced |
//! | `directory`, `scan` | the partition's directory: whose it is, and how it goes; walking over the batches of a segment file |
//! | [`error`] | why an append or a read is refused |

pub(crate) mod aborted;
mod append;
mod aside;
pub(crate) mod backlog;
pub mod cleaner;
mod cut;
pub(crate) mod damage;
pub(crate) mod damaged_files;
pub(crate) mod directory;
pub mod error;
pub mod index;
mod intact;
pub(crate) mod large_batch;
pub mod leader_epoch;
mod load_index;
pub(crate) mod log;
mod log_start;
mod lookup;
pub mod producer_state;
mod read;
pub(crate) mod read_cold;
mod read_remote;
pub(crate) mod recover;
mod recover_damage;
pub(crate) mod recycle;
mod repair;
mod replica;
mod reserve;
pub mod retention;
pub(crate) mod scan;
mod scrub;
mod seed;
pub mod segment;
mod segments_ahead;
pub(crate) mod state;
pub(crate) mod tail;
pub(crate) mod tier;
pub(crate) mod transactions;
mod truncate;
pub(crate) mod unsynced;
pub(crate) mod write;
mod write_large;

pub use aborted::AbortedTransaction;
pub use append::{AppendContext, AppendOutcome};
pub use aside::Aside;
pub use cut::Cut;
pub use damage::LogDamage;
pub use error::{AppendError, ReadError};
pub use log::{ActiveProducer, PartitionLog};
pub use lookup::TimestampedOffset;
pub use repair::{Fetched, RecordSource};
pub use replica::ReplicaAppend;
pub use seed::Seed;
pub use state::LogOffsets;
pub use transactions::OpenTransaction;
