//! The value of a `records` field: one or more record batches as opaque bytes.

use bytes::Bytes;

use super::Few;

/// The record batches of a produce request or a fetch response.
#[derive(Debug, Clone)]
pub enum Records<'a> {
    /// Borrowed bytes: a part of a decoded frame, or a sender's batches, which encoding copies.
    Borrowed(&'a [u8]),
    /// Slices of caches or read buffers, which are sent in order without being concatenated.
    Shared(Few<Bytes>),
}

impl Records<'_> {
    /// Length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Records::Borrowed(bytes) => bytes.len(),
            Records::Shared(slices) => slices.iter().map(Bytes::len).sum(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes as one slice. Copies only if they are split.
    pub fn contiguous(&self) -> std::borrow::Cow<'_, [u8]> {
        match self {
            Records::Borrowed(bytes) => (*bytes).into(),
            Records::Shared(slices) => match &slices[..] {
                [] => (&[][..]).into(),
                [only] => (&only[..]).into(),
                slices => slices.concat().into(),
            },
        }
    }
}

impl Default for Records<'_> {
    fn default() -> Self {
        Records::Borrowed(&[])
    }
}

impl From<Bytes> for Records<'_> {
    fn from(bytes: Bytes) -> Self {
        Records::Shared(Few::one(bytes))
    }
}

/// Equal if the bytes are equal, however they are split.
impl PartialEq for Records<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.contiguous() == other.contiguous()
    }
}
