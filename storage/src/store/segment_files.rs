//! An LRU cache of a shard's open segment files and of the indexes of closed segments, so that the number of
//! descriptors does not grow with the number of partitions.
//!
//! More open files would not help: with 10,000 partitions, a flush round waits for its writes, not for files
//! to be opened.

use std::{cell::RefCell, collections::BTreeMap, path::Path, rc::Rc};

use ahash::AHashMap;

use crate::aborted::AbortedTxnEntry;
use crate::disk::{Disk, DiskResult, OpenMode};
use crate::partition::index::SegmentIndex;
use crate::store::read::cache::LogIndex;
use crate::types::Offset;

/// Identifies a segment file by log, base offset and revision. The revision distinguishes a file from its
/// replacement after compaction.
pub(crate) type SegmentKey = (LogIndex, Offset, u64);

struct Entry<F> {
    used_at: u64,
    file: Option<Rc<F>>,
    /// The file opened with O_DSYNC.
    dsync_file: Option<Rc<F>>,
    index: Option<Rc<SegmentIndex>>,
    aborted: Option<Rc<[AbortedTxnEntry]>>,
}

impl<F> Entry<F> {
    fn index_bytes(&self) -> usize {
        self.index.as_ref().map_or(0, |index| index.heap_bytes())
            + self.aborted.as_ref().map_or(0, |aborted| size_of_val(&**aborted))
    }
}

struct Lru<F> {
    entries: AHashMap<SegmentKey, Entry<F>>,
    by_use: BTreeMap<u64, SegmentKey>,
    clock: u64,
    index_bytes: usize,
    open_files: usize,
    /// The opens in progress, each with a unique number. Removing a segment also removes its entries here.
    pending_opens: Vec<(u64, SegmentKey)>,
}

/// The bounded set of open files and loaded indexes.
pub(crate) struct FileCache<F> {
    lru: RefCell<Lru<F>>,
    max_files: usize,
    max_index_bytes: usize,
}

/// A guard that registers an open in progress.
struct PendingOpen<'a, F> {
    cache: &'a FileCache<F>,
    number: u64,
}

impl<'a, F> PendingOpen<'a, F> {
    fn begin(cache: &'a FileCache<F>, key: SegmentKey) -> Self {
        let lru = &mut *cache.lru.borrow_mut();
        lru.clock += 1;
        lru.pending_opens.push((lru.clock, key));
        Self { cache, number: lru.clock }
    }

    /// Whether the opened file may be cached. False if the segment was removed during the open, because its
    /// name may now belong to another file.
    fn is_current(&self) -> bool {
        self.cache.lru.borrow().pending_opens.iter().any(|(number, _)| *number == self.number)
    }
}

impl<F> Drop for PendingOpen<'_, F> {
    fn drop(&mut self) {
        self.cache.lru.borrow_mut().pending_opens.retain(|(number, _)| *number != self.number);
    }
}

impl<F> Lru<F> {
    fn entry(&mut self, key: SegmentKey) -> &mut Entry<F> {
        self.clock += 1;
        let now = self.clock;
        let new = Entry { used_at: 0, file: None, dsync_file: None, index: None, aborted: None };
        let entry = self.entries.entry(key).or_insert(new);
        self.by_use.remove(&entry.used_at);
        entry.used_at = now;
        self.by_use.insert(now, key);
        entry
    }

    fn touch(&mut self, key: SegmentKey) -> Option<&mut Entry<F>> {
        self.entries.contains_key(&key).then(|| self.entry(key))
    }

    fn remove(&mut self, key: SegmentKey) {
        if let Some(entry) = self.entries.remove(&key) {
            self.by_use.remove(&entry.used_at);
            self.index_bytes -= entry.index_bytes();
            self.open_files -= usize::from(entry.file.is_some()) + usize::from(entry.dsync_file.is_some());
        }
    }

    /// Evicts the least recently used entries until all limits are met. The newest entry is in use, and is
    /// never evicted.
    fn trim(&mut self, max_files: usize, max_index_bytes: usize) {
        while self.entries.len() > 1
            && (self.entries.len() > max_files
                || self.open_files > max_files
                || self.index_bytes > max_index_bytes)
        {
            let Some((_, key)) = self.by_use.pop_first() else { break };
            self.remove(key);
        }
    }
}

impl<F> FileCache<F> {
    pub(crate) fn new(max_files: usize, max_index_bytes: usize) -> Self {
        let lru = Lru {
            entries: AHashMap::new(),
            by_use: BTreeMap::new(),
            clock: 0,
            index_bytes: 0,
            open_files: 0,
            pending_opens: Vec::new(),
        };
        Self { lru: RefCell::new(lru), max_files: max_files.max(1), max_index_bytes }
    }

    /// Returns the file of a segment, opening it if necessary. The handle stays usable after the file is
    /// evicted or unlinked.
    pub(crate) async fn open<D: Disk<File = F>>(
        &self,
        disk: &D,
        key: SegmentKey,
        path: impl FnOnce() -> std::path::PathBuf,
    ) -> DiskResult<Rc<F>> {
        if let Some(file) = self.lru.borrow_mut().touch(key).and_then(|e| e.file.clone()) {
            return Ok(file);
        }
        let opening = PendingOpen::begin(self, key);
        let file = Rc::new(disk.open(Path::new(&path()), OpenMode::WRITE).await?);
        if opening.is_current() {
            self.put_file(key, file.clone());
        }
        Ok(file)
    }

    /// Like `open`, with O_DSYNC.
    pub(crate) async fn open_dsync<D: Disk<File = F>>(
        &self,
        disk: &D,
        key: SegmentKey,
        path: impl FnOnce() -> std::path::PathBuf,
    ) -> DiskResult<Rc<F>> {
        if let Some(file) = self.lru.borrow_mut().touch(key).and_then(|e| e.dsync_file.clone()) {
            return Ok(file);
        }
        let opening = PendingOpen::begin(self, key);
        let file = Rc::new(disk.open(Path::new(&path()), OpenMode::WRITE_DSYNC).await?);
        if opening.is_current() {
            let lru = &mut *self.lru.borrow_mut();
            let old = lru.entry(key).dsync_file.replace(file.clone());
            lru.open_files += usize::from(old.is_none());
            lru.trim(self.max_files, self.max_index_bytes);
        }
        Ok(file)
    }

    /// Caches a file that was just opened or created.
    pub(crate) fn put_file(&self, key: SegmentKey, file: Rc<F>) {
        let mut lru = self.lru.borrow_mut();
        let old = lru.entry(key).file.replace(file);
        lru.open_files += usize::from(old.is_none());
        lru.trim(self.max_files, self.max_index_bytes);
    }

    /// The index of a closed segment, if it is loaded.
    pub(crate) fn index(&self, key: SegmentKey) -> Option<Rc<SegmentIndex>> {
        self.lru.borrow_mut().touch(key)?.index.clone()
    }

    /// Caches the index of a closed segment.
    pub(crate) fn put_index(&self, key: SegmentKey, index: Rc<SegmentIndex>) {
        self.put(key, |entry| entry.index = Some(index));
    }

    /// The aborted transactions of a closed segment, if they are loaded.
    pub(crate) fn aborted(&self, key: SegmentKey) -> Option<Rc<[AbortedTxnEntry]>> {
        self.lru.borrow_mut().touch(key)?.aborted.clone()
    }

    /// Caches the aborted transactions of a closed segment.
    pub(crate) fn put_aborted(&self, key: SegmentKey, aborted: Rc<[AbortedTxnEntry]>) {
        self.put(key, |entry| entry.aborted = Some(aborted));
    }

    fn put(&self, key: SegmentKey, put: impl FnOnce(&mut Entry<F>)) {
        let lru = &mut *self.lru.borrow_mut();
        let entry = lru.entry(key);
        let old = entry.index_bytes();
        put(entry);
        let new = entry.index_bytes();
        lru.index_bytes = lru.index_bytes + new - old;
        lru.trim(self.max_files, self.max_index_bytes);
    }

    /// Evicts a segment and invalidates its opens in progress. Call it after the file is unlinked, or the
    /// stale handle would hide a new file of the same name.
    pub(crate) fn remove(&self, key: SegmentKey) {
        let lru = &mut *self.lru.borrow_mut();
        lru.pending_opens.retain(|(_, opening)| *opening != key);
        lru.remove(key);
    }

    /// Evicts all segments of a log, as [`remove`](Self::remove) does.
    #[expect(clippy::disallowed_methods, reason = "the order does not matter")]
    pub(crate) fn remove_log(&self, log: LogIndex) {
        let mut lru = self.lru.borrow_mut();
        lru.pending_opens.retain(|(_, key)| key.0 != log);
        let keys: Vec<_> = lru.entries.keys().filter(|key| key.0 == log).copied().collect();
        keys.into_iter().for_each(|key| lru.remove(key));
    }

    #[expect(clippy::disallowed_methods, reason = "the order does not matter")]
    pub(crate) fn clear(&self) {
        let mut lru = self.lru.borrow_mut();
        lru.pending_opens.clear();
        let keys: Vec<_> = lru.entries.keys().copied().collect();
        keys.into_iter().for_each(|key| lru.remove(key));
    }

    pub(crate) fn open_files(&self) -> usize {
        self.lru.borrow().open_files
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{SimDisk, SimFile};
    use futures::{FutureExt, executor::block_on};
    use std::path::PathBuf;

    #[test]
    fn the_least_recently_used_file_is_closed_first() {
        let cache = FileCache::new(2, 1000);
        let key = |log| (log, Offset(0), 0);
        for log in 0..2 {
            cache.put_file(key(log), Rc::new(log));
        }
        assert!(cache.lru.borrow_mut().touch(key(0)).is_some());
        cache.put_file(key(2), Rc::new(2));
        assert_eq!(cache.open_files(), 2);
        assert!(cache.lru.borrow_mut().touch(key(1)).is_none());
        cache.put_index(key(0), Rc::default());
        assert!(cache.index(key(0)).is_some());
        cache.clear();
        assert_eq!((cache.open_files(), cache.lru.borrow().by_use.len()), (0, 0));
    }

    #[test]
    fn a_segment_open_with_and_without_dsync_counts_twice() {
        let (disk, cache) = (SimDisk::new(1), FileCache::<SimFile>::new(4, 1000));
        let path = || PathBuf::from("/segment");
        drop(block_on(disk.open(&path(), OpenMode::CREATE)).unwrap());
        for log in 0..10 {
            let key = (log, Offset(0), 0);
            block_on(cache.open(&disk, key, path)).unwrap();
            block_on(cache.open_dsync(&disk, key, path)).unwrap();
            assert!(cache.open_files() <= 4, "{}", cache.open_files());
        }
        assert_eq!(cache.open_files(), 4);
        cache.clear();
        assert_eq!(cache.open_files(), 0);
    }

    #[test]
    fn a_file_is_not_cached_if_its_segment_is_removed_during_the_open() {
        let key = (1, Offset(0), 0);
        let removals: [fn(&FileCache<SimFile>); 3] =
            [|cache| cache.remove((1, Offset(0), 0)), |cache| cache.remove_log(1), |cache| cache.clear()];
        let mut races = 0;
        for (seed, remove) in (0..30).zip(removals.into_iter().cycle()) {
            let (disk, cache) = (SimDisk::new(seed), FileCache::new(10, 1000));
            let path = || PathBuf::from("/segment");
            drop(block_on(disk.open(&path(), OpenMode::CREATE)).unwrap());
            let mut opening = Box::pin(cache.open(&disk, key, path));
            let mut dsync_file = Box::pin(cache.open_dsync(&disk, key, path));
            if opening.as_mut().now_or_never().is_some() || dsync_file.as_mut().now_or_never().is_some() {
                continue;
            }
            races += 1;
            let other = block_on(cache.open(&disk, (2, Offset(0), 0), path)).unwrap();
            remove(&cache);
            cache.put_file(key, other.clone());
            block_on(opening).unwrap();
            block_on(dsync_file).unwrap();
            let cached = cache.lru.borrow_mut().touch(key).map(|e| (e.file.clone(), e.dsync_file.clone()));
            let (file, dsync_file) = cached.expect("the newer file is cached");
            assert!(file.is_some_and(|file| Rc::ptr_eq(&file, &other)) && dsync_file.is_none());
            assert!(cache.lru.borrow().pending_opens.is_empty());
        }
        assert!(races > 5, "{races}");
    }

    #[test]
    fn a_cancelled_open_is_unregistered() {
        let (disk, cache) = (SimDisk::new(1), FileCache::<SimFile>::new(10, 1000));
        for _ in 0..20 {
            let _ = cache.open(&disk, (1, Offset(0), 0), || PathBuf::from("/none")).now_or_never();
        }
        assert!(cache.lru.borrow().pending_opens.is_empty());
    }
}
