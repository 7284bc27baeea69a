//! One shard's journal: a ring of preallocated files in which one write makes the appends of all partitions
//! durable.
//!
//! [`Journal::add_entry`] copies an entry into the open commit. [`Journal::run`] usually writes one commit at
//! a time: the first entry is written immediately, and entries that arrive meanwhile accumulate in the next
//! commit (group commit without a timer). Commits are confirmed in order, to the observer and to the waiters
//! of [`Journal::durable`]. Once all data of the oldest file is in synced segments or
//! [retained](crate::retained), the flusher calls [`Journal::release`] and the file is recycled or replaced.
//!
//! Guarantees: an entry whose commit was confirmed with [`Durability::Sync`] survives any crash, unchanged
//! and in order, and recovery never finds an entry that was not added. [`Scan`] returns the entries and
//! reports damage to acknowledged ones. A failed write or sync stops the journal permanently, and is never
//! retried. The exception is file preparation, which is retried if a step other than a sync runs out of
//! space.
//!
//! | file | subject |
//! |---|---|
//! | `handle` | [`Journal`]: add entries, wait, release |
//! | `config`, `entry` | settings; entries, commits and events |
//! | `commit`, `checksum` | commit buffers; payload checksums |
//! | `writer` | the loops that write commits and keep files ready |
//! | `pipeline` | when a second commit may be in flight |
//! | `ring`, `maintenance` | the state of the files; creating and recycling them |
//! | `format` | the on-disk format |
//! | `scan` | reading the journal during recovery |
//! | `signal` | waking the writer and the waiters |

mod checksum;
mod commit;
mod config;
mod entry;
mod format;
mod handle;
mod maintenance;
mod pipeline;
mod ring;
mod scan;
mod signal;
mod writer;

pub use config::{Durability, JournalConfig};
pub(crate) use entry::batch_summary;
pub use entry::{
    AddedEntry, Commit, CommitSeq, EntryHeader, EntryKind, FileSeq, FullFile, JournalEvent, Location,
    Pressure,
};
pub(crate) use format::{
    ENTRY_HEADER_BYTES, FILE_HEADER_BYTES, file_fingerprint, is_header_of, journal_id_of,
};
pub use handle::Journal;
pub(crate) use maintenance::FILE_SUFFIX;
pub(crate) use pipeline::COMMITS_IN_FLIGHT_MAX;
pub use pipeline::Pipelining;
pub use scan::{Damage, Scan, ScannedCommit, ScannedEntry};
pub use signal::Durable;

#[cfg(test)]
mod tests;
