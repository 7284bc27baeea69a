//! Copies small items into shared buffers, where they need no alignment or padding.

use bytes::Bytes;

use super::{Disk, IoBuf};

#[derive(Debug)]
pub(crate) struct Packer {
    buffer_bytes: usize,
    /// The unused end of the current buffer.
    rest: Option<IoBuf>,
}

impl Packer {
    /// A single retained item pins its whole buffer, which has at least `buffer_bytes`.
    pub(crate) fn new(buffer_bytes: usize) -> Self {
        Packer { buffer_bytes, rest: None }
    }

    /// Copies `item` and applies `patch` to the copy. Also returns the bytes wasted at the end of the
    /// previous buffer, if the item did not fit.
    pub(crate) fn copy(
        &mut self,
        disk: &impl Disk,
        item: &[u8],
        patch: impl FnOnce(&mut [u8]),
    ) -> (Bytes, usize) {
        let full = self.rest.take_if(|rest| rest.len() < item.len());
        let rest = self.rest.get_or_insert_with(|| disk.alloc(self.buffer_bytes.max(item.len())));
        let mut copy = rest.split_to(item.len());
        copy.copy_from_slice(item);
        patch(&mut copy);
        (copy.into_bytes(), full.map_or(0, |full| full.len()))
    }
}
