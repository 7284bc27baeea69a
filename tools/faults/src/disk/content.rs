//! The content of a file, in two versions: the current one that reads return, and the durable one that
//! survives a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

/// The unit of allocation, in bytes.
pub(crate) const BLOCK: usize = 4096;
/// The unit in which unsynced data survives or is lost, in bytes.
const SECTOR: usize = 512;

type Block = Arc<[u8; BLOCK]>;

/// A shared block of zeros, which saves memory because journals are zero-filled in advance.
static ZEROS: LazyLock<Block> = LazyLock::new(|| Arc::new([0; BLOCK]));

/// A file's content. The two versions share the blocks in which they agree.
#[derive(Default)]
pub(crate) struct Content {
    current: Version,
    durable: Version,
    /// Blocks in which the versions may differ.
    unsynced: BTreeSet<u64>,
    /// The number of leading blocks that are allocated, whether written or not.
    reserved: u64,
}

#[derive(Default)]
struct Version {
    len: u64,
    /// A block that is missing is a hole.
    blocks: BTreeMap<u64, Block>,
}

/// The blocks and length that a sync makes durable when it completes.
pub(crate) struct PendingSync {
    blocks: Vec<(u64, Option<Block>)>,
    len: u64,
    is_range: bool,
}

impl Version {
    fn set(&mut self, index: u64, block: Option<Block>) {
        match block {
            Some(block) => self.blocks.insert(index, block),
            None => self.blocks.remove(&index),
        };
    }

    fn bytes(&self, index: u64) -> &[u8; BLOCK] {
        self.blocks.get(&index).unwrap_or(&ZEROS)
    }
}

impl Content {
    /// The current length.
    pub(crate) fn len(&self) -> u64 {
        self.current.len
    }

    /// Reads up to `len` bytes at `pos`, or fewer at the end of the file.
    pub(crate) fn read(&self, pos: u64, len: usize) -> Vec<u8> {
        let end = self.current.len.min(pos.saturating_add(len as u64));
        let mut data = Vec::with_capacity(end.saturating_sub(pos) as usize);
        let mut position = pos;
        while position < end {
            let (index, block_offset) = (position / BLOCK as u64, (position % BLOCK as u64) as usize);
            let chunk_len = (BLOCK - block_offset).min((end - position) as usize);
            data.extend_from_slice(&self.current.bytes(index)[block_offset..block_offset + chunk_len]);
            position += chunk_len as u64;
        }
        data
    }

    /// Writes `data`, unsynced.
    pub(crate) fn write(&mut self, pos: u64, data: &[u8]) {
        let mut done = 0;
        while done < data.len() {
            let position = pos + done as u64;
            let (index, block_offset) = (position / BLOCK as u64, (position % BLOCK as u64) as usize);
            let chunk_len = (BLOCK - block_offset).min(data.len() - done);
            let mut bytes = *self.current.bytes(index);
            bytes[block_offset..block_offset + chunk_len].copy_from_slice(&data[done..done + chunk_len]);
            let block = if bytes == **ZEROS { ZEROS.clone() } else { Arc::new(bytes) };
            self.current.set(index, Some(block));
            self.unsynced.insert(index);
            done += chunk_len;
        }
        self.current.len = self.current.len.max(pos + data.len() as u64);
    }

    /// Truncates or extends the file, unsynced.
    pub(crate) fn set_len(&mut self, len: u64) {
        if len < self.current.len {
            let kept = len.div_ceil(BLOCK as u64);
            for index in self.current.blocks.split_off(&kept).into_keys() {
                self.unsynced.insert(index);
            }
            let block_offset = (len % BLOCK as u64) as usize;
            if block_offset > 0 && self.current.blocks.contains_key(&(kept - 1)) {
                let mut bytes = *self.current.bytes(kept - 1);
                bytes[block_offset..].fill(0);
                self.current.set(kept - 1, Some(Arc::new(bytes)));
                self.unsynced.insert(kept - 1);
            }
            self.reserved = self.reserved.min(kept);
        }
        self.current.len = len;
    }

    /// Allocates space up to `end`. With `grow`, also extends the file to at least `end`, unsynced.
    pub(crate) fn reserve(&mut self, end: u64, grow: bool) {
        self.reserved = self.reserved.max(end.div_ceil(BLOCK as u64));
        if grow {
            self.current.len = self.current.len.max(end);
        }
    }

    /// Starts a sync of all unsynced data, or only of `range` (O_DSYNC).
    pub(crate) fn begin_sync(&self, range: Option<(u64, usize)>) -> PendingSync {
        let capture = |index: u64| (index, self.current.blocks.get(&index).cloned());
        match range {
            None => PendingSync {
                blocks: self.unsynced.iter().copied().map(capture).collect(),
                len: self.current.len,
                is_range: false,
            },
            Some((pos, len)) => {
                let end = pos + len as u64;
                let touched = pos / BLOCK as u64..end.div_ceil(BLOCK as u64);
                PendingSync { blocks: touched.map(capture).collect(), len: end, is_range: true }
            }
        }
    }

    /// Completes a sync, which makes the data captured at its start durable. Later writes remain unsynced.
    pub(crate) fn end_sync(&mut self, sync: PendingSync) {
        for (index, block) in sync.blocks {
            let is_same = match (&block, self.current.blocks.get(&index)) {
                (Some(synced), Some(current)) => Arc::ptr_eq(synced, current),
                (None, None) => true,
                _ => false,
            };
            if is_same {
                self.unsynced.remove(&index);
            }
            self.durable.set(index, block);
        }
        self.durable.len = if sync.is_range { self.durable.len.max(sync.len) } else { sync.len };
    }

    /// Simulates a power loss. `survives` decides for each unsynced sector, and for the length.
    pub(crate) fn lose_unsynced(&mut self, survives: &mut impl FnMut() -> bool) {
        for index in std::mem::take(&mut self.unsynced) {
            let mut bytes = *self.durable.bytes(index);
            for (kept, new) in bytes.chunks_mut(SECTOR).zip(self.current.bytes(index).chunks(SECTOR)) {
                if survives() {
                    kept.copy_from_slice(new);
                }
            }
            let is_hole = !self.durable.blocks.contains_key(&index) && bytes == **ZEROS;
            let block = (!is_hole).then(|| Arc::new(bytes));
            self.durable.set(index, block.clone());
            self.current.set(index, block);
        }
        if self.durable.len != self.current.len && survives() {
            self.durable.len = self.current.len;
        }
        self.current.len = self.durable.len;
    }

    /// The number of allocated blocks.
    pub(crate) fn allocated(&self) -> u64 {
        self.reserved + self.current.blocks.range(self.reserved..).count() as u64
    }

    /// The number of additional blocks that a write would allocate.
    pub(crate) fn blocks_needed(&self, pos: u64, len: usize) -> u64 {
        let touched = pos / BLOCK as u64..(pos + len as u64).div_ceil(BLOCK as u64);
        touched.filter(|index| *index >= self.reserved && !self.current.blocks.contains_key(index)).count()
            as u64
    }

    /// An upper bound on the number of unsynced bytes.
    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.unsynced.len() as u64 * BLOCK as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(content: &mut Content, pos: u64, byte: u8, len: usize) {
        content.write(pos, &vec![byte; len]);
    }

    fn sync(content: &mut Content) {
        let sync = content.begin_sync(None);
        content.end_sync(sync);
    }

    #[test]
    fn a_sync_does_not_cover_concurrent_writes() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, 2 * BLOCK);
        let in_progress = content.begin_sync(None);
        fill(&mut content, 0, 2, BLOCK);
        fill(&mut content, 2 * BLOCK as u64, 2, BLOCK);
        content.end_sync(in_progress);
        assert_eq!(content.read(0, 1), [2]);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, 4 * BLOCK), vec![1; 2 * BLOCK]);
    }

    #[test]
    fn an_incomplete_sync_makes_nothing_durable() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, BLOCK);
        let _in_progress = content.begin_sync(None);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, BLOCK), []);
    }

    #[test]
    fn synced_data_survives_and_unsynced_data_is_lost() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, 3 * BLOCK);
        sync(&mut content);
        fill(&mut content, 100, 2, BLOCK);
        fill(&mut content, 3 * BLOCK as u64, 3, 10);
        assert_eq!(content.read(99, 2), [1, 2]);
        assert_eq!(content.len(), 3 * BLOCK as u64 + 10);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, usize::MAX >> 1), vec![1; 3 * BLOCK]);
    }

    #[test]
    fn a_write_through_syncs_only_its_own_range() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, 2 * BLOCK);
        fill(&mut content, BLOCK as u64, 2, BLOCK);
        let sync = content.begin_sync(Some((BLOCK as u64, BLOCK)));
        content.end_sync(sync);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, BLOCK), vec![0; BLOCK]);
        assert_eq!(content.read(BLOCK as u64, BLOCK), vec![2; BLOCK]);
    }

    #[test]
    fn only_a_synced_truncation_is_durable() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, 2 * BLOCK);
        sync(&mut content);
        content.set_len(10);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, 4 * BLOCK), vec![1; 2 * BLOCK]);
        content.set_len(10);
        sync(&mut content);
        content.set_len(20);
        sync(&mut content);
        content.lose_unsynced(&mut || false);
        assert_eq!(content.read(0, BLOCK), [vec![1; 10], vec![0; 10]].concat());
    }

    #[test]
    fn sectors_survive_independently() {
        let mut content = Content::default();
        fill(&mut content, 0, 1, BLOCK);
        sync(&mut content);
        fill(&mut content, 0, 2, BLOCK);
        let mut coin = false;
        content.lose_unsynced(&mut || {
            coin = !coin;
            coin
        });
        assert_eq!(content.read(SECTOR as u64 - 1, 2), [2, 1]);
        assert_eq!(content.read(2 * SECTOR as u64 - 1, 2), [1, 2]);
    }

    #[test]
    fn reserved_space_is_counted_once() {
        let mut content = Content::default();
        content.reserve(4 * BLOCK as u64, false);
        assert_eq!((content.allocated(), content.len()), (4, 0));
        assert_eq!(content.blocks_needed(0, 5 * BLOCK), 1);
        fill(&mut content, 0, 1, 5 * BLOCK);
        assert_eq!((content.allocated(), content.blocks_needed(0, 5 * BLOCK)), (5, 0));
    }
}
