//! The in-memory file system: files, directories, their durable state, and space accounting. `fuse.rs`
//! connects it to the kernel.
//!
//! It gives the weakest guarantees of a file system that journals its metadata. Any suffix of the unsynced
//! directory changes may be lost, syncing a file does not sync its directory entry, unsynced lengths may be
//! lost, and unsynced data is lost sector by sector.

use crate::content::{self, BLOCK, Content};
use fuser::Errno;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::time::SystemTime;

/// The inode number of the root directory.
pub(crate) const ROOT: u64 = 1;

type Result<T> = std::result::Result<T, Errno>;

pub(crate) struct Disk {
    nodes: BTreeMap<u64, Node>,
    /// Directory changes that are not durable yet, oldest first.
    unsynced: VecDeque<DirectoryChange>,
    /// The number of directory changes that have become durable or were lost.
    settled_changes: u64,
    /// Whether the power is off, so that nothing becomes durable.
    is_off: bool,
    next_inode: u64,
    /// In blocks, like `used`.
    capacity: u64,
    used: u64,
    open_files: u64,
}

/// A file or a directory.
pub(crate) struct Node {
    pub kind: Kind,
    /// The permission bits.
    pub mode: u16,
    /// The time of the last change to the content.
    pub modified: SystemTime,
    open_count: u64,
}

pub(crate) enum Kind {
    File(Content),
    Directory(Entries),
}

#[derive(Default)]
pub(crate) struct Entries {
    current: BTreeMap<OsString, u64>,
    durable: BTreeMap<OsString, u64>,
}

/// A sync that has started but not taken effect yet.
pub(crate) struct PendingSync(SyncTarget);

enum SyncTarget {
    File(u64, content::PendingSync),
    /// Covers the directory changes up to this count.
    Entries(u64),
}

/// An atomic change of directory entries, each as (directory, name, new inode).
struct DirectoryChange(Vec<(u64, OsString, Option<u64>)>);

impl Disk {
    /// Creates an empty disk.
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        let root = Node::new(Kind::Directory(Entries::default()), 0o755, SystemTime::UNIX_EPOCH);
        Self {
            nodes: BTreeMap::from([(ROOT, root)]),
            unsynced: VecDeque::new(),
            settled_changes: 0,
            is_off: false,
            next_inode: ROOT + 1,
            capacity: capacity_bytes / BLOCK as u64,
            used: 0,
            open_files: 0,
        }
    }

    pub(crate) fn node(&self, inode: u64) -> Result<&Node> {
        self.nodes.get(&inode).ok_or(Errno::ENOENT)
    }

    pub(crate) fn content(&self, inode: u64) -> Result<&Content> {
        match &self.node(inode)?.kind {
            Kind::File(content) => Ok(content),
            Kind::Directory(_) => Err(Errno::EISDIR),
        }
    }

    fn content_mut(&mut self, inode: u64) -> Result<&mut Content> {
        match self.nodes.get_mut(&inode).ok_or(Errno::ENOENT)?.kind {
            Kind::File(ref mut content) => Ok(content),
            Kind::Directory(_) => Err(Errno::EISDIR),
        }
    }

    fn entries(&self, directory: u64) -> Result<&Entries> {
        match &self.node(directory)?.kind {
            Kind::Directory(entries) => Ok(entries),
            Kind::File(_) => Err(Errno::ENOTDIR),
        }
    }

    /// The inode number of a directory entry.
    pub(crate) fn lookup(&self, directory: u64, name: &OsStr) -> Result<u64> {
        self.entries(directory)?.current.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// The entries of a directory, sorted by name.
    pub(crate) fn list(&self, directory: u64) -> Result<Vec<(u64, OsString)>> {
        Ok(self.entries(directory)?.current.iter().map(|(name, node)| (*node, name.clone())).collect())
    }

    /// Creates a file or a directory.
    pub(crate) fn create(
        &mut self,
        directory: u64,
        name: &OsStr,
        kind: Kind,
        mode: u16,
        now: SystemTime,
    ) -> Result<u64> {
        if self.entries(directory)?.current.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        // Entries use no space in this model, but a full disk still rejects them.
        if self.used >= self.capacity {
            return Err(Errno::ENOSPC);
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.nodes.insert(inode, Node::new(kind, mode, now));
        self.apply_change(vec![(directory, name.to_owned(), Some(inode))]);
        Ok(inode)
    }

    /// Removes a file or an empty directory.
    pub(crate) fn remove(&mut self, directory: u64, name: &OsStr, is_directory: bool) -> Result<()> {
        let inode = self.lookup(directory, name)?;
        match (&self.node(inode)?.kind, is_directory) {
            (Kind::Directory(entries), true) if !entries.current.is_empty() => return Err(Errno::ENOTEMPTY),
            (Kind::Directory(_), true) | (Kind::File(_), false) => {}
            (Kind::Directory(_), false) => return Err(Errno::EISDIR),
            (Kind::File(_), true) => return Err(Errno::ENOTDIR),
        }
        self.apply_change(vec![(directory, name.to_owned(), None)]);
        Ok(())
    }

    /// Renames an entry, replacing any existing target.
    pub(crate) fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<()> {
        let inode = self.lookup(from.0, from.1)?;
        match self.lookup(to.0, to.1) {
            Ok(replaced) if replaced == inode => return Ok(()),
            Ok(replaced) => match &self.node(replaced)?.kind {
                Kind::Directory(entries) if !entries.current.is_empty() => return Err(Errno::ENOTEMPTY),
                _ => {}
            },
            Err(_) => {
                self.entries(to.0)?;
            }
        }
        self.apply_change(vec![(from.0, from.1.to_owned(), None), (to.0, to.1.to_owned(), Some(inode))]);
        Ok(())
    }

    fn apply_change(&mut self, parts: Vec<(u64, OsString, Option<u64>)>) {
        let mut unlinked = Vec::new();
        for (directory, name, inode) in &parts {
            if let Some(Node { kind: Kind::Directory(entries), .. }) = self.nodes.get_mut(directory) {
                let before = set_entry(&mut entries.current, name, *inode);
                unlinked.extend(before.filter(|before| Some(*before) != *inode));
            }
        }
        self.unsynced.push_back(DirectoryChange(parts));
        for inode in unlinked {
            self.free_if_unreferenced(inode);
        }
    }

    /// Increments a file's open count.
    pub(crate) fn open(&mut self, inode: u64) -> Result<()> {
        self.nodes.get_mut(&inode).ok_or(Errno::ENOENT)?.open_count += 1;
        self.open_files += 1;
        Ok(())
    }

    /// Decrements a file's open count.
    pub(crate) fn release(&mut self, inode: u64) {
        self.open_files = self.open_files.saturating_sub(1);
        if let Some(node) = self.nodes.get_mut(&inode) {
            node.open_count = node.open_count.saturating_sub(1);
        }
        self.free_if_unreferenced(inode);
    }

    /// How many files are open.
    pub(crate) fn open_files(&self) -> u64 {
        self.open_files
    }

    pub(crate) fn write(&mut self, inode: u64, pos: u64, data: &[u8], now: SystemTime) -> Result<()> {
        let needed = self.content(inode)?.blocks_needed(pos, data.len());
        if needed > 0 && self.used + needed > self.capacity {
            return Err(Errno::ENOSPC);
        }
        self.used += needed;
        self.content_mut(inode)?.write(pos, data);
        self.touch(inode, now);
        Ok(())
    }

    /// Truncates or extends a file.
    pub(crate) fn set_len(&mut self, inode: u64, len: u64, now: SystemTime) -> Result<()> {
        self.resize(inode, |content| content.set_len(len))?;
        self.touch(inode, now);
        Ok(())
    }

    /// Preallocates space for a file (`fallocate`).
    pub(crate) fn reserve(&mut self, inode: u64, end: u64, grow: bool) -> Result<()> {
        let content = self.content(inode)?;
        let blocks = end.div_ceil(BLOCK as u64);
        // Estimates the additional space, assuming that all allocated blocks are below `end`.
        if blocks > content.allocated() && self.used + blocks - content.allocated() > self.capacity {
            return Err(Errno::ENOSPC);
        }
        self.resize(inode, |content| content.reserve(end, grow))
    }

    fn resize(&mut self, inode: u64, change: impl FnOnce(&mut Content)) -> Result<()> {
        let content = self.content_mut(inode)?;
        let before = content.allocated();
        change(content);
        let after = content.allocated();
        self.used = self.used + after - before;
        Ok(())
    }

    fn touch(&mut self, inode: u64, now: SystemTime) {
        if let Some(node) = self.nodes.get_mut(&inode) {
            node.modified = now;
        }
    }

    /// Changes permissions.
    pub(crate) fn set_mode(&mut self, inode: u64, mode: u16) -> Result<()> {
        self.nodes.get_mut(&inode).ok_or(Errno::ENOENT)?.mode = mode;
        Ok(())
    }

    /// Starts a sync of a file's content, or of a directory's entries together with all earlier directory
    /// changes.
    pub(crate) fn begin_sync(&self, inode: u64) -> Result<PendingSync> {
        match &self.node(inode)?.kind {
            Kind::File(content) => Ok(PendingSync(SyncTarget::File(inode, content.begin_sync(None)))),
            Kind::Directory(_) => {
                let touches =
                    |change: &DirectoryChange| change.0.iter().any(|(directory, ..)| *directory == inode);
                let covered = self.unsynced.iter().rposition(touches).map_or(0, |last| last as u64 + 1);
                Ok(PendingSync(SyncTarget::Entries(self.settled_changes + covered)))
            }
        }
    }

    /// Starts a sync of only one range of a file.
    pub(crate) fn begin_sync_range(&self, inode: u64, pos: u64, len: usize) -> Result<PendingSync> {
        Ok(PendingSync(SyncTarget::File(inode, self.content(inode)?.begin_sync(Some((pos, len))))))
    }

    /// Completes a sync, which has no effect if the power is off.
    pub(crate) fn end_sync(&mut self, sync: PendingSync) {
        match sync.0 {
            _ if self.is_off => {}
            SyncTarget::File(inode, sync) => {
                // The file may have been deleted since.
                if let Ok(content) = self.content_mut(inode) {
                    content.end_sync(sync);
                }
            }
            SyncTarget::Entries(up_to) => {
                let count = up_to.saturating_sub(self.settled_changes) as usize;
                self.make_durable(count);
            }
        }
    }

    /// Cuts the power: nothing becomes durable until [`Disk::lose_unsynced`].
    pub(crate) fn power_off(&mut self) {
        self.is_off = true;
    }

    fn make_durable(&mut self, count: usize) {
        let mut unlinked = Vec::new();
        self.settled_changes += count as u64;
        for DirectoryChange(parts) in self.unsynced.drain(..count) {
            for (directory, name, inode) in parts {
                if let Some(Node { kind: Kind::Directory(entries), .. }) = self.nodes.get_mut(&directory) {
                    unlinked.extend(
                        set_entry(&mut entries.durable, &name, inode).filter(|before| Some(*before) != inode),
                    );
                }
            }
        }
        for inode in unlinked {
            self.free_if_unreferenced(inode);
        }
    }

    /// Applies a power loss, in which `survives` selects the unsynced changes to keep. No file may be open.
    /// Returns the numbers of unsynced bytes and directory changes.
    pub(crate) fn lose_unsynced(&mut self, mut survives: impl FnMut() -> bool) -> (u64, usize) {
        let unsynced_changes = self.unsynced.len();
        let kept = self.unsynced.iter().take_while(|_| survives()).count();
        self.make_durable(kept);
        self.settled_changes += self.unsynced.len() as u64;
        self.unsynced.clear();
        self.is_off = false;
        let mut unsynced_bytes = 0;
        for node in self.nodes.values_mut() {
            match &mut node.kind {
                Kind::File(content) => {
                    unsynced_bytes += content.unsynced_bytes();
                    content.lose_unsynced(&mut survives);
                }
                Kind::Directory(entries) => entries.current.clone_from(&entries.durable),
            }
        }
        let reachable = self.reachable();
        self.nodes.retain(|inode, _| reachable.contains(inode));
        self.used = self.nodes.values().map(Node::allocated).sum();
        (unsynced_bytes, unsynced_changes)
    }

    fn reachable(&self) -> BTreeSet<u64> {
        let (mut found, mut stack) = (BTreeSet::from([ROOT]), vec![ROOT]);
        while let Some(inode) = stack.pop() {
            if let Ok(entries) = self.entries(inode) {
                stack.extend(entries.current.values().filter(|inode| found.insert(**inode)));
            }
        }
        found
    }

    /// Frees a node and its space, unless it is open or a current, durable or unsynced entry refers to it.
    fn free_if_unreferenced(&mut self, inode: u64) {
        let Some(node) = self.nodes.get(&inode).filter(|node| node.open_count == 0 && inode != ROOT) else {
            return;
        };
        let has_entry = |node: &Node| match &node.kind {
            Kind::Directory(entries) => {
                entries.current.values().chain(entries.durable.values()).any(|target| *target == inode)
            }
            Kind::File(_) => false,
        };
        let adds_entry =
            |change: &DirectoryChange| change.0.iter().any(|(.., target)| *target == Some(inode));
        if self.nodes.values().any(has_entry) || self.unsynced.iter().any(adds_entry) {
            return;
        }
        self.used -= node.allocated();
        self.nodes.remove(&inode);
    }

    /// The used and the total space, in blocks.
    pub(crate) fn space(&self) -> (u64, u64) {
        (self.used, self.capacity)
    }

    pub(crate) fn set_capacity(&mut self, bytes: u64) {
        self.capacity = bytes / BLOCK as u64;
    }
}

impl Node {
    fn new(kind: Kind, mode: u16, modified: SystemTime) -> Self {
        Self { kind, mode, modified, open_count: 0 }
    }

    /// The number of allocated blocks.
    pub(crate) fn allocated(&self) -> u64 {
        match &self.kind {
            Kind::File(content) => content.allocated(),
            Kind::Directory(_) => 0,
        }
    }
}

fn set_entry(entries: &mut BTreeMap<OsString, u64>, name: &OsStr, inode: Option<u64>) -> Option<u64> {
    match inode {
        Some(inode) => entries.insert(name.to_owned(), inode),
        None => entries.remove(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MTIME: SystemTime = SystemTime::UNIX_EPOCH;

    fn disk() -> Disk {
        Disk::new(64 * BLOCK as u64)
    }

    fn file(disk: &mut Disk, name: &str, content: &[u8]) -> u64 {
        let inode = disk.create(ROOT, name.as_ref(), Kind::File(Content::default()), 0o644, MTIME).unwrap();
        disk.write(inode, 0, content, MTIME).unwrap();
        inode
    }

    fn sync(disk: &mut Disk, inode: u64) {
        let sync = disk.begin_sync(inode).unwrap();
        disk.end_sync(sync);
    }

    #[test]
    fn a_sync_that_completes_after_power_off_makes_nothing_durable() {
        let mut disk = disk();
        let inode = file(&mut disk, "name", b"1");
        sync(&mut disk, ROOT);
        let (content, names) = (disk.begin_sync(inode).unwrap(), disk.begin_sync(ROOT).unwrap());
        disk.power_off();
        disk.end_sync(content);
        disk.end_sync(names);
        disk.lose_unsynced(|| false);
        assert_eq!(disk.content(inode).unwrap().len(), 0);
        sync(&mut disk, inode);
    }

    fn names(disk: &Disk) -> Vec<String> {
        disk.list(ROOT).unwrap().into_iter().map(|(_, name)| name.into_string().unwrap()).collect()
    }

    #[test]
    fn a_synced_file_with_an_unsynced_directory_entry_is_lost() {
        let mut disk = disk();
        let kept = file(&mut disk, "kept", b"1");
        sync(&mut disk, kept);
        sync(&mut disk, ROOT);
        let lost = file(&mut disk, "lost", b"2");
        sync(&mut disk, lost);
        disk.lose_unsynced(|| false);
        assert_eq!(names(&disk), ["kept"]);
        assert_eq!(disk.content(kept).unwrap().read(0, 10), b"1");
        assert_eq!(disk.space().0, 1);
    }

    #[test]
    fn a_rename_is_atomic() {
        for survives in [false, true] {
            let mut disk = disk();
            let old = file(&mut disk, "name", b"old");
            let new = file(&mut disk, "name.tmp", b"new");
            sync(&mut disk, old);
            sync(&mut disk, new);
            sync(&mut disk, ROOT);
            disk.rename((ROOT, "name.tmp".as_ref()), (ROOT, "name".as_ref())).unwrap();
            assert_eq!(names(&disk), ["name"]);
            disk.lose_unsynced(|| survives);
            let expected: &[&str] = if survives { &["name"] } else { &["name", "name.tmp"] };
            assert_eq!(names(&disk), expected);
            let content = disk.content(disk.lookup(ROOT, "name".as_ref()).unwrap()).unwrap().read(0, 10);
            assert_eq!(content, if survives { b"new" } else { b"old" });
        }
    }

    #[test]
    fn an_unsynced_removal_is_undone_and_a_synced_one_frees_the_space() {
        let mut disk = disk();
        let inode = file(&mut disk, "name", &[1; 3 * BLOCK]);
        sync(&mut disk, inode);
        sync(&mut disk, ROOT);
        disk.remove(ROOT, "name".as_ref(), false).unwrap();
        assert_eq!(names(&disk), [""; 0]);
        disk.lose_unsynced(|| false);
        assert_eq!((names(&disk), disk.space().0), (vec!["name".to_owned()], 3));
        disk.open(inode).unwrap();
        disk.remove(ROOT, "name".as_ref(), false).unwrap();
        sync(&mut disk, ROOT);
        assert_eq!(disk.content(inode).unwrap().read(0, 1), [1]);
        disk.release(inode);
        assert_eq!((disk.space().0, disk.node(inode).is_err()), (0, true));
    }

    #[test]
    fn a_full_disk_accepts_writes_only_to_allocated_space() {
        let mut disk = disk();
        let inode = file(&mut disk, "name", b"");
        disk.reserve(inode, 4 * BLOCK as u64, false).unwrap();
        disk.set_capacity(4 * BLOCK as u64);
        disk.write(inode, 0, &[1; 4 * BLOCK], MTIME).unwrap();
        assert_eq!(
            disk.write(inode, 4 * BLOCK as u64, &[1], MTIME).unwrap_err().code(),
            Errno::ENOSPC.code()
        );
        assert_eq!(disk.reserve(inode, 5 * BLOCK as u64, false).unwrap_err().code(), Errno::ENOSPC.code());
        let result = disk.create(ROOT, "other".as_ref(), Kind::File(Content::default()), 0o644, MTIME);
        assert_eq!(result.unwrap_err().code(), Errno::ENOSPC.code());
        disk.set_len(inode, 0, MTIME).unwrap();
        assert_eq!(disk.space(), (0, 4));
    }
}
