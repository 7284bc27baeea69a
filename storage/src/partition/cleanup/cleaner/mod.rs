//! Log compaction, which retains only the latest record of each key (Kafka's `LogCleaner`, KIP-534 for
//! tombstones).
//!
//! A pass over a log has two phases. The first reads the *dirty* section, which was appended since the last
//! pass, and builds a bounded map from each key to its latest offset. The second copies the closed segments
//! from the log start to the end of the mapped range, omitting superseded records and merging small segments.
//! Batches keep their offsets, sequence numbers and framing. The pass then checkpoints the end of the mapped
//! range, below which the log is clean: each key occurs only once.
//!
//! CPU work runs in pieces on background threads ([`CleanerHost`]); the shard only performs the I/O. New
//! segments are written to temporary files and replace the old ones by an atomic rename; see `swap`.
//!
//! | module | subject |
//! |---|---|
//! | [`offset_map`] | [`OffsetMap`]: key → latest offset, in bounded memory |
//! | [`filter`] | the per-batch work of both phases. No I/O |
//! | [`policy`] | which log is due, the cleanable range, and which segments are merged. No I/O |
//! | [`transactions`] | aborted batches and the removal of markers. No I/O |
//! | `host` | [`CleanerHost`]: background threads and I/O throttling |
//! | `reader` | reading a segment in pieces of whole batches |
//! | `writer` | writing a cleaned segment |
//! | `pass` | one pass over one log |
//! | `remote` | rewriting the chunks of a tiered log |
//! | `swap` | crash-safe replacement of segments |

pub mod filter;
mod host;
pub mod offset_map;
mod pass;
pub mod policy;
mod reader;
mod remote;
pub(crate) mod swap;
pub mod transactions;
mod writer;

pub use filter::CleanStats;
pub use host::{CleanerConfig, CleanerHost};
pub use offset_map::OffsetMap;
pub use pass::CleanReport;
pub(crate) use pass::{clean, is_log_specific};
pub use remote::{Compactor, RewriteState, due_for_compaction};
pub(crate) use writer::SegmentWriter;
