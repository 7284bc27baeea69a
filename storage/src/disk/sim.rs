//! A deterministic, seeded in-memory disk for tests, which simulates power failures and I/O errors.
//!
//! - [`SimDisk::crash`] returns the state after a power failure. Any subset of the 512-byte sectors of
//!   unsynced writes survives, and any prefix of the unsynced directory changes (file systems journal
//!   metadata in order).
//! - [`SimDisk::crash_at`] stops the disk at the n-th mutating operation, so that a test can try every crash
//!   point.
//! - Tests can inject errors, ineffective syncs, bit flips and a full disk.
//! - Operations take a random number of polls, so that tasks interleave differently with each seed,
//!   unless [`SimDisk::set_latency`] supplies the delay.
//!
//! It runs on any executor, such as `futures::executor::LocalPool`.

mod file;
mod operations;

pub use file::SimFile;

use super::{BufferPool, DiskResult};
use crate::error::{DiskError, DiskOperation};
use futures::future::LocalBoxFuture;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    task::Poll,
};

/// The unit in which an unsynced write survives or is lost.
const SECTOR: usize = 512;

/// What part of the unsynced data survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// All unsynced data is lost.
    Nothing,
    /// All written data survives, synced or not.
    Everything,
    /// Each unsynced sector survives with a probability of 50%.
    AnySubset,
}

/// The kinds of operation that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimOp {
    /// [`DiskFile::write_at`](super::DiskFile::write_at).
    Write,
    /// [`DiskFile::sync_data`](super::DiskFile::sync_data) and `Disk::sync_all`.
    Sync,
    /// [`DiskFile::read_at`](super::DiskFile::read_at).
    Read,
    /// Changes of directory entries or file lengths, and [`Disk::sync_dir`](super::Disk::sync_dir).
    Meta,
}

/// The simulated disk. Cheap to clone; all clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Rc<RefCell<State>>,
    pool: BufferPool,
}

type InodeId = u64;

struct State {
    seed: u64,
    inodes: BTreeMap<InodeId, Inode>,
    names: BTreeMap<PathBuf, InodeId>,
    durable_names: BTreeMap<PathBuf, InodeId>,
    unsynced_names: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    next_inode: InodeId,
    next_change: u64,
    operations: u64,
    crash_at: Option<u64>,
    stopped: bool,
    /// Injected faults, as (operation, remaining successes, errno).
    faults: Vec<(SimOp, u64, i32)>,
    ignores_syncs: bool,
    is_full: bool,
    /// Writes to files with this extension fail with ENOSPC.
    cow_extension: Option<&'static str>,
    free_space: u64,
    /// Whether the file lengths are subtracted from `free_space`.
    counts_files: bool,
    latency: Option<LatencyModel>,
    now_ms: i64,
    /// Whether any hard link has been created.
    has_links: bool,
}

/// Models latency: an operation proceeds when the returned future completes.
type LatencyModel = Rc<dyn Fn(SimOp) -> LocalBoxFuture<'static, ()>>;

/// A change of a file's directory entry, which a crash can lose. Directories themselves are durable
/// immediately.
enum NameChange {
    Link(PathBuf, InodeId),
    Unlink(PathBuf),
    Rename { from: PathBuf, to: PathBuf },
}

#[derive(Default)]
struct Inode {
    /// The content that survives any crash.
    durable: Vec<u8>,
    /// The content that reads return: `durable` with `unsynced` applied.
    current: Vec<u8>,
    /// The pending changes, oldest first. An entry is removed when it and all earlier entries are durable.
    unsynced: Vec<PendingChange>,
    modified_ms: i64,
    /// The position of a byte that cannot be read.
    unreadable: Option<usize>,
    /// The bytes that were corrupted, as (position, corrupt value).
    corrupted: Vec<(usize, u8)>,
}

struct PendingChange {
    id: u64,
    change: Change,
    /// Whether the write has completed, so that a sync that starts now covers it.
    completed: bool,
    /// Written with O_DSYNC or synced, but queued behind an older change that is not durable.
    durable: bool,
}

impl Inode {
    fn mark_durable(&mut self, is_covered: impl Fn(&PendingChange) -> bool) {
        for pending in &mut self.unsynced {
            pending.durable |= is_covered(pending);
        }
        let durable_count = self.unsynced.iter().take_while(|pending| pending.durable).count();
        for pending in self.unsynced.drain(..durable_count) {
            pending.change.apply(&mut self.durable, || true);
        }
    }
}

enum Change {
    Write { pos: u64, data: Vec<u8> },
    SetLen(u64),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>, mut survives: impl FnMut() -> bool) {
        match self {
            Change::Write { pos, data } => {
                for (i, sector) in data.chunks(SECTOR).enumerate() {
                    if survives() {
                        let start = *pos as usize + i * SECTOR;
                        if content.len() < start + sector.len() {
                            set_len(content, start + sector.len());
                        }
                        content[start..start + sector.len()].copy_from_slice(sector);
                    }
                }
            }
            Change::SetLen(len) => {
                if survives() {
                    set_len(content, *len as usize);
                }
            }
        }
    }
}

/// Like `Vec::resize`, which is avoided because it writes one byte at a time in an unoptimized build.
fn set_len(content: &mut Vec<u8>, len: usize) {
    content.truncate(len);
    content.extend_from_slice(&vec![0; len - content.len()]);
}

impl State {
    fn random(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.seed)
    }

    fn begin_mutation(&mut self) -> io::Result<()> {
        self.check_alive()?;
        self.operations += 1;
        if self.crash_at == Some(self.operations) {
            self.stopped = true;
        }
        Ok(())
    }

    fn check_alive(&self) -> io::Result<()> {
        if self.stopped { Err(io::Error::other("the simulated machine has stopped")) } else { Ok(()) }
    }

    fn inject_fault(&mut self, op: SimOp) -> io::Result<()> {
        if let Some(i) = self.faults.iter().position(|(fault_op, ..)| *fault_op == op) {
            if self.faults[i].1 == 0 {
                return Err(io::Error::from_raw_os_error(self.faults[i].2));
            }
            self.faults[i].1 -= 1;
        }
        Ok(())
    }

    fn inode(&mut self, id: InodeId) -> &mut Inode {
        self.inodes.get_mut(&id).expect("open files keep their inode")
    }

    /// Makes a change visible to readers, but not durable. Returns its id.
    fn change(&mut self, id: InodeId, change: Change, completed: bool) -> u64 {
        self.next_change += 1;
        let change_id = self.next_change;
        let now_ms = self.now_ms;
        let inode = self.inode(id);
        inode.modified_ms = now_ms;
        change.apply(&mut inode.current, || true);
        inode.unsynced.push(PendingChange { id: change_id, change, completed, durable: false });
        change_id
    }

    fn is_hard_linked(&self, id: InodeId) -> bool {
        self.has_links && self.names.values().filter(|inode_id| **inode_id == id).count() > 1
    }

    fn lookup(&self, path: &Path) -> io::Result<InodeId> {
        self.names.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn apply_name(names: &mut BTreeMap<PathBuf, InodeId>, change: &NameChange) {
        match change {
            NameChange::Link(path, id) => {
                names.insert(path.clone(), *id);
            }
            NameChange::Unlink(path) => {
                names.remove(path);
            }
            NameChange::Rename { from, to } => {
                if let Some(id) = names.remove(from) {
                    names.insert(to.clone(), id);
                }
            }
        }
    }

    fn change_name(&mut self, change: NameChange) {
        Self::apply_name(&mut self.names, &change);
        self.unsynced_names.push(change);
    }
}

impl SimDisk {
    /// Creates an empty disk whose random decisions derive from `seed`.
    pub fn new(seed: u64) -> Self {
        Self::with_state(State {
            seed,
            inodes: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced_names: Vec::new(),
            dirs: BTreeSet::from([PathBuf::from("/")]),
            next_inode: 1,
            next_change: 0,
            operations: 0,
            crash_at: None,
            stopped: false,
            faults: Vec::new(),
            ignores_syncs: false,
            is_full: false,
            cow_extension: None,
            free_space: 1 << 40,
            counts_files: false,
            latency: None,
            now_ms: 0,
            has_links: false,
        })
    }

    fn with_state(state: State) -> Self {
        Self { state: Rc::new(RefCell::new(state)), pool: BufferPool::new(16 << 20) }
    }

    /// The number of mutating operations so far: writes, syncs, and changes of directory entries and file
    /// lengths.
    pub fn operations(&self) -> u64 {
        self.state.borrow().operations
    }

    /// Stops the disk when the `operation`-th mutating operation (counted from 1) starts. That operation may
    /// take partial effect. It fails, as do all later ones.
    pub fn crash_at(&self, operation: u64) {
        self.state.borrow_mut().crash_at = Some(operation);
    }

    /// Whether the point of [`SimDisk::crash_at`] was reached.
    pub fn has_stopped(&self) -> bool {
        self.state.borrow().stopped
    }

    /// Returns the disk as it would be after a power failure now. Further reads, writes and metadata changes
    /// on the old disk fail.
    pub fn crash(&self, survival: Survival, seed: u64) -> SimDisk {
        self.state.borrow_mut().stopped = true;
        self.after_power_loss(survival, seed)
    }

    /// Like `crash`, but this disk keeps working.
    pub fn after_power_loss(&self, survival: Survival, seed: u64) -> SimDisk {
        let old = &*self.state.borrow();
        let mut rng = State { seed, ..Self::new(seed).take_state() };
        let survives = |coin: u64| match survival {
            Survival::Nothing => false,
            Survival::Everything => true,
            Survival::AnySubset => coin & 1 == 1,
        };
        let mut names = old.durable_names.clone();
        let surviving = match survival {
            Survival::Nothing => 0,
            Survival::Everything => old.unsynced_names.len(),
            Survival::AnySubset => (rng.random() % (old.unsynced_names.len() as u64 + 1)) as usize,
        };
        for change in &old.unsynced_names[..surviving] {
            State::apply_name(&mut names, change);
        }
        let mut inodes = BTreeMap::new();
        for id in names.values() {
            let inode = &old.inodes[id];
            let mut content = inode.durable.clone();
            for pending in &inode.unsynced {
                pending.change.apply(&mut content, || pending.durable || survives(rng.random() >> 32));
            }
            let (durable, modified_ms) = (content.clone(), inode.modified_ms);
            let corrupted = inode.corrupted.clone();
            inodes
                .insert(*id, Inode { durable, current: content, modified_ms, corrupted, ..Inode::default() });
        }
        Self::with_state(State {
            seed: rng.random(),
            inodes,
            durable_names: names.clone(),
            names,
            dirs: old.dirs.clone(),
            next_inode: old.next_inode,
            free_space: old.free_space,
            counts_files: old.counts_files,
            now_ms: old.now_ms,
            has_links: old.has_links,
            ..Self::new(seed).take_state()
        })
    }

    fn take_state(self) -> State {
        Rc::into_inner(self.state).expect("the disk has no clones").into_inner()
    }

    /// After `successes` more operations of this kind, all of them fail with EIO.
    pub fn fail_after(&self, op: SimOp, successes: u64) {
        self.state.borrow_mut().faults.push((op, successes, libc::EIO));
    }

    /// Like `fail_after`, but with ENOSPC, as on a file system with delayed allocation.
    pub fn fill_up_after(&self, op: SimOp, successes: u64) {
        self.state.borrow_mut().faults.push((op, successes, libc::ENOSPC));
    }

    /// Makes syncs and O_DSYNC writes succeed without making anything durable, to verify that tests detect
    /// data loss.
    pub fn ignore_syncs(&self) {
        self.state.borrow_mut().ignores_syncs = true;
    }

    /// Simulates a full disk: growing a file with [`DiskFile::preallocate`](super::DiskFile::preallocate) or
    /// [`DiskFile::truncate`](super::DiskFile::truncate), and renaming a directory to a longer name, fail
    /// with ENOSPC.
    pub fn fill_up(&self) {
        self.state.borrow_mut().is_full = true;
    }

    /// Like `fill_up`, and all writes to files with this extension fail too, even overwrites, as on a
    /// copy-on-write file system.
    pub fn fill_up_for_writes(&self, extension: &'static str) {
        self.fill_up();
        self.state.borrow_mut().cow_extension = Some(extension);
    }

    /// Clears all injected ENOSPC errors.
    pub fn clear_disk_full(&self) {
        let mut state = self.state.borrow_mut();
        (state.is_full, state.cow_extension) = (false, None);
        state.faults.retain(|(_, _, code)| *code != libc::ENOSPC);
    }

    /// Makes operations wait for the future that `latency` returns, for tests with a clock. The setting
    /// does not survive a crash.
    pub fn set_latency(&self, latency: impl Fn(SimOp) -> LocalBoxFuture<'static, ()> + 'static) {
        self.state.borrow_mut().latency = Some(Rc::new(latency));
    }

    /// Sets the value that [`Disk::free_space`](super::Disk::free_space) reports.
    pub fn set_free_space(&self, bytes: u64) {
        self.state.borrow_mut().free_space = bytes;
    }

    /// Reports the free space as `bytes` minus the lengths of all files. Writes beyond the capacity still
    /// succeed.
    pub fn set_capacity(&self, bytes: u64) {
        let state = &mut *self.state.borrow_mut();
        (state.free_space, state.counts_files) = (bytes, true);
    }

    /// Sets the clock for modification times, in ms since the epoch. It does not advance between calls.
    pub fn set_time(&self, now_ms: i64) {
        self.state.borrow_mut().now_ms = now_ms;
    }

    /// Creates a durable hard link, like `cp -l`. The target directory need not exist.
    pub fn link(&self, path: &Path, link_path: &Path) {
        let state = &mut *self.state.borrow_mut();
        let id = state.lookup(path).expect("a file to link");
        state.has_links = true;
        state.names.insert(link_path.to_owned(), id);
        state.durable_names.insert(link_path.to_owned(), id);
    }

    /// Flips bits of the byte at `pos` of a file, in both its current and its durable content.
    pub fn corrupt(&self, path: &Path, pos: u64, xor: u8) {
        let state = &mut *self.state.borrow_mut();
        let id = state.lookup(path).expect("a file to corrupt");
        let inode = state.inode(id);
        for content in [&mut inode.durable, &mut inode.current] {
            if let Some(byte) = content.get_mut(pos as usize) {
                *byte ^= xor;
            }
        }
        inode.corrupted.extend(inode.durable.get(pos as usize).map(|byte| (pos as usize, *byte)));
    }

    /// Whether only an unsynced write hides a corrupted byte, so that a crash may bring it back.
    pub fn has_hidden_corruption(&self) -> bool {
        let state = self.state.borrow();
        state.names.values().map(|id| &state.inodes[id]).any(|inode| {
            inode.corrupted.iter().any(|(pos, value)| {
                inode.durable.get(*pos) == Some(value) && inode.current.get(*pos) != Some(value)
            })
        })
    }

    /// Makes reads that include the byte at `pos` of a file fail with EIO, until the next crash.
    pub fn make_unreadable(&self, path: &Path, pos: usize) {
        let state = &mut *self.state.borrow_mut();
        let id = state.lookup(path).expect("a file to damage");
        state.inode(id).unreadable = Some(pos);
    }

    /// A copy of a file's content as a reader sees it.
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state.borrow();
        let id = state.lookup(path).ok()?;
        Some(state.inodes[&id].current.clone())
    }

    /// All file names.
    pub fn files(&self) -> Vec<PathBuf> {
        self.state.borrow().names.keys().cloned().collect()
    }

    /// Waits for the configured latency, or else yields a random number of times.
    async fn delay(&self, op: SimOp) {
        let latency = self.state.borrow().latency.clone();
        if let Some(latency) = latency {
            return latency(op).await;
        }
        let mut polls = self.state.borrow_mut().random() % 3;
        poll_fn(|cx| {
            if polls == 0 {
                return Poll::Ready(());
            }
            polls -= 1;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Runs a metadata operation: delays it, counts it, injects faults, and applies it atomically.
    async fn meta<R>(
        &self,
        op: impl Into<DiskOperation>,
        path: &Path,
        work: impl FnOnce(&mut State) -> io::Result<R>,
    ) -> DiskResult<R> {
        self.delay(SimOp::Meta).await;
        let state = &mut *self.state.borrow_mut();
        let checked = state
            .begin_mutation()
            .and_then(|()| state.inject_fault(SimOp::Meta))
            .and_then(|()| state.check_alive());
        checked.and_then(|()| work(state)).map_err(|source| DiskError::new(op, path, source))
    }
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.state.borrow();
        f.debug_struct("SimDisk")
            .field("operations", &state.operations)
            .field("stopped", &state.stopped)
            .finish()
    }
}
