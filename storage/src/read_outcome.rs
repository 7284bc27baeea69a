//! The result of a read, from a log or from its chunks.

use bytes::Bytes;
use protocol::wire::Few;

use crate::types::Offset;

/// Whole batches of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadOutcome {
    /// The batches, in pieces that may each hold several; exactly the bytes that were appended.
    pub slices: Few<Bytes>,
    /// Sum of the slices' lengths.
    pub bytes: usize,
    /// Where to read on: the offset after the last batch, or the offset asked for if there is none.
    pub next_offset: Offset,
}
