//! Retained files: journal files that are kept instead of being copied to segments, so that a saturated disk
//! writes each byte once.
//!
//! A segment then has holes. A *span* maps a range of the segment to a retained file, in which each batch is
//! one *extent*. Sizes, positions and indexes of segments are the same as without holes, and `SegmentReader`
//! returns the same bytes. *Draining* copies spans into their holes.
//!
//! - A span exists from the moment that its file's name is durable. It is a synced write to the segment for
//!   all other purposes, including recovery.
//! - A span ends when it has been copied and synced, or when its segment no longer has these bytes. A
//!   *tombstone* records that, and is durable before anything else is written to the same place: see
//!   `Retained::sync_tombstones`.
//! - A file is deleted when all of its spans have ended. If one could not be copied, or they are unknown, the
//!   file stays in `strays/`.
//! - The partial block at the end of a closed segment is never a hole, so draining does not change the length
//!   of its file.
//!
//! | module | owns |
//! |---|---|
//! | `format` | the bytes on disk |
//! | `table` | the spans of each log |
//! | `directory` | creating, loading and deleting the files |
//! | `reader`, `blocks` | reading a segment through its spans; sharing reads among partitions |
//! | `fill` | writing into a hole |
//! | `offline` | [`SegmentFile`], for tools |
//!
//! `store::retain` and `store::drain` decide when files are retained and drained.

mod blocks;
mod directory;
mod fill;
mod format;
mod offline;
mod reader;
mod table;

pub(crate) use directory::Retained;
pub(crate) use fill::fill;
pub(crate) use format::{Extent, NewSpan};
pub use offline::SegmentFile;
pub(crate) use reader::{Access, SegmentReader};
pub(crate) use table::{FileNumber, FileUsage, SegmentPosition, Span};
