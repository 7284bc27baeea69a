//! Retained files: journal files that are kept instead of being copied to segments, so that a saturated disk
//! writes each byte once.
//!
//! A segment then has holes. A *span* maps a range of the segment to a retained file, in which each batch is
//! one *extent*. Sizes, positions and indexes of segments are the same as without holes, and `SegmentReader`
//! returns the same bytes. *Draining* copies spans into their holes.
//!
//! - A span exists once its file's name is durable. For all other purposes, including recovery, it counts as
//!   a synced write to the segment.
//! - A span ends when it has been copied and synced, or when its bytes are removed from the segment. A
//!   *tombstone* records the end, and is durable before that segment range is written again: see
//!   `RetainedFiles::sync_tombstones`.
//! - A file is deleted when all of its spans have ended. If a span could not be copied, or the file's spans
//!   are unknown, the file is kept in `strays/`.
//! - The partial block at the end of a closed segment is never a hole, so draining does not change the length
//!   of its file.
//!
//! | module | owns |
//! |---|---|
//! | `format` | the bytes on disk |
//! | `table` | the spans of each log |
//! | `directory` | creating, loading and deleting the files |
//! | `markers` | which files should exist, and which must not be used |
//! | `reader`, `blocks` | reading a segment through its spans; sharing reads among partitions |
//! | `fill` | writing into a hole |
//! | `offline` | [`SegmentFile`], for tools |
//!
//! `store::write::retain` and `store::write::drain` decide when files are retained and drained.

mod blocks;
mod directory;
mod fill;
mod format;
mod markers;
mod offline;
mod reader;
mod table;

pub(crate) use directory::RetainedFiles;
pub(crate) use fill::fill;
pub(crate) use format::{Extent, NewSpan};
pub use offline::SegmentFile;
pub(crate) use reader::{Access, SegmentReader, replace_with_copy};
pub(crate) use table::{FileNumber, FileUsage, SegmentPosition, Span};
