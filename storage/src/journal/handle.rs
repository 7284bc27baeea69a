//! The journal's public interface: adding entries, waiting for durability and releasing commits.

use super::{
    commit::{CommitBuffers, OpenCommit, SealedCommit},
    config::{Durability, JournalConfig},
    entry::{AddedEntry, CommitSeq, EntryHeader, FileSeq, FullFile, JournalEvent, Pressure},
    format::{COMMIT_HEADER_BYTES, ENTRY_HEADER_BYTES, Identity},
    maintenance,
    ring::{RetiredFile, Ring, UsedFile, max_payload_bytes},
    scan::{self, Scan},
    signal::{Durable, Progress, Signal},
    writer,
};
use crate::{
    disk::{Disk, DiskFile},
    error::{DiskError, JournalError, StorageError},
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    path::{Path, PathBuf},
    rc::Rc,
};

const LOGGER: &str = "storage::journal::handle";

/// A handle to one shard's journal. Cheap to clone.
pub struct Journal<D: Disk> {
    pub(super) inner: Rc<Inner<D>>,
}

impl<D: Disk> Clone for Journal<D> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

type Observer = Box<dyn FnMut(JournalEvent)>;

pub(super) struct Inner<D: Disk> {
    pub disk: D,
    pub dir: PathBuf,
    pub config: JournalConfig,
    pub identity: Identity,
    pub state: RefCell<State<D::File>>,
    pub progress: Rc<Progress>,
    pub writer_signal: Signal,
    pub maintainer_signal: Signal,
    observer: RefCell<Option<Observer>>,
}

pub(super) struct State<F> {
    pub ring: Ring<F>,
    pub open: Option<OpenCommit<F>>,
    pub sealed: VecDeque<SealedCommit<F>>,
    /// Commits that must not be written yet, with their hold counts.
    pub held: BTreeMap<CommitSeq, u32>,
    pub next_seq: CommitSeq,
    /// The last commit that was written, synced or not.
    pub written: CommitSeq,
    /// All commits up to this one are synced.
    pub synced: CommitSeq,
    /// Files with unsynced writes, each with its last unsynced commit.
    pub unsynced: Vec<UnsyncedFile<F>>,
    pub released: CommitSeq,
    /// The value of `released` in the newest commit header.
    pub recorded_released: CommitSeq,
    pub is_closing: bool,
    pub zero_fills: bool,
    /// Bytes of commits written since the journal was opened.
    pub written_bytes: u64,
    pub buffers: CommitBuffers,
}

pub(super) struct UnsyncedFile<F> {
    pub seq: FileSeq,
    pub file: Rc<F>,
    pub last: CommitSeq,
}

impl<D: Disk> Journal<D> {
    /// Opens or creates the journal in `dir`. The caller must replay the whole [`Scan`] before adding
    /// entries. Reading it changes nothing on disk, and its files are kept until they are released.
    ///
    /// Damage is not an error here; [`Scan::damage`] reports it.
    pub async fn open(disk: D, dir: &Path, config: JournalConfig) -> Result<(Self, Scan<D>), StorageError> {
        config.validate()?;
        disk.create_dir_all(dir).await?;
        scan::remove_unfinished(&disk, dir).await?;
        let scan = Scan::open(disk.clone(), dir).await?;
        if let commits @ 1.. = scan.dropped_commits() {
            tracing::warn!(target: LOGGER, commits, dir = %dir.display(), "dropping journal commits that follow an incomplete one, as after a power failure");
        }
        let identity = scan.next_identity(&config);
        let last = scan.last();
        let next_file_seq = FileSeq(scan.max_file_seq().0 + 1);

        let (mut used, mut empty) = (Vec::new(), Vec::new());
        for file in scan.files() {
            let opened = maintenance::open_ring_file(&disk, file.seq, file.path.clone(), file.bytes).await?;
            if file.last == CommitSeq::NONE && !file.is_damaged {
                // The file holds no valid commit. Recycle it now: if it waited for the release of the earlier
                // files, the ring would grow with every crash.
                empty.push(RetiredFile::new(Rc::new(opened), false));
                continue;
            }
            // The file may contain remnants of an unsynced write, so new entries always go to other files.
            used.push(UsedFile {
                file: Rc::new(opened),
                tail: file.end,
                last: file.last,
                is_damaged: file.is_damaged,
            });
        }
        let mut unsynced: Vec<_> = used
            .iter()
            .map(|used| UnsyncedFile { seq: used.file.seq, file: used.file.plain.clone(), last })
            .collect();
        // The scanned commits may be unsynced (`Durability::Write`, or written just before the crash). Sync
        // them before anything depends on them.
        for file in unsynced.drain(..) {
            file.file.sync_data().await?;
        }
        let mut ring = Ring::new(used, empty, next_file_seq);
        ring.release(scan.released());
        let inner = Rc::new(Inner {
            disk,
            dir: dir.to_owned(),
            identity,
            state: RefCell::new(State {
                ring,
                open: None,
                sealed: VecDeque::new(),
                held: BTreeMap::new(),
                next_seq: last.next(),
                written: last,
                synced: last,
                unsynced,
                released: scan.released(),
                recorded_released: scan.released(),
                is_closing: false,
                zero_fills: config.zero_fills,
                written_bytes: 0,
                buffers: CommitBuffers::new(config.uses_chunks),
            }),
            progress: Rc::new(Progress::starting_at(last)),
            writer_signal: Signal::default(),
            maintainer_signal: Signal::default(),
            observer: RefCell::new(None),
            config,
        });
        writer::prepare_initial_files(&inner).await?;
        Ok((Self { inner }, scan))
    }

    /// Sets or replaces the callback for journal events. It is called from [`Journal::run`], or from the
    /// call that fails the journal, and may call the journal.
    pub fn set_observer(&self, observer: impl FnMut(JournalEvent) + 'static) {
        *self.inner.observer.borrow_mut() = Some(Box::new(observer));
    }

    /// Copies an entry, whose payload is the concatenation of `parts`, into the open commit, which is
    /// normally written as soon as the previous one is done. `patch` may edit the copy in place, and must not
    /// call the journal. After patching, a batch must have a valid CRC: the journal derives its own checksum
    /// from that CRC, so recovery would treat a wrong one as damage.
    ///
    /// The entry is not durable yet: wait for [`Journal::durable`] or for [`JournalEvent::Done`].
    pub fn add_entry(
        &self,
        header: &EntryHeader,
        durability: Durability,
        parts: &[&[u8]],
        patch: impl FnOnce(&mut [u8]),
    ) -> Result<AddedEntry, JournalError> {
        let inner = &*self.inner;
        if let Some(reason) = inner.progress.close_reason() {
            return Err(reason);
        }
        let state = &mut *inner.state.borrow_mut();
        if state.is_closing {
            return Err(JournalError::ShuttingDown);
        }
        let payload_bytes = parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let limit_bytes = self.oversized_payload_bytes_max();
        if payload_bytes > limit_bytes {
            return Err(JournalError::TooLarge { bytes: payload_bytes, limit_bytes });
        }
        let entry_bytes = ENTRY_HEADER_BYTES + payload_bytes as usize;
        if state.open.as_ref().is_some_and(|open| !open.has_capacity(entry_bytes)) {
            inner.seal(state);
        }
        if state.open.is_none() && !inner.open_commit(state, entry_bytes) {
            if payload_bytes > self.payload_bytes_max() {
                state.ring.request_oversized(COMMIT_HEADER_BYTES + entry_bytes);
            }
            inner.maintainer_signal.set();
            return Err(JournalError::Full);
        }
        let open = state.open.as_mut().expect("opened above");
        let location = open.add_entry(&inner.disk, header, parts, patch);
        open.durability = open.durability.max(durability);
        let commit = open.seq;
        inner.writer_signal.set();
        Ok(AddedEntry { commit, location })
    }

    /// The largest payload of an entry. Above [`Journal::payload_bytes_max`], an entry is rejected with
    /// `Full` until an oversized file is ready.
    pub fn oversized_payload_bytes_max(&self) -> u64 {
        max_payload_bytes(self.inner.config.file_bytes.max(self.inner.config.oversized_file_bytes))
    }

    /// The largest payload that fits in a regular file.
    pub fn payload_bytes_max(&self) -> u64 {
        max_payload_bytes(self.inner.config.file_bytes)
    }

    /// Delays the write of a commit until a matching call of [`Journal::release_hold`]. Call this directly
    /// after [`Journal::add_entry`] if the entry must not reach the disk before another write.
    pub fn hold(&self, commit: CommitSeq) {
        let state = &mut *self.inner.state.borrow_mut();
        assert!(commit > state.written, "commit {commit} is held, but may be written already");
        *state.held.entry(commit).or_default() += 1;
    }

    /// Undoes one call of `hold`.
    pub fn release_hold(&self, commit: CommitSeq) {
        let state = &mut *self.inner.state.borrow_mut();
        let hold_count = state.held.get_mut(&commit).expect("the commit is held");
        *hold_count -= 1;
        if *hold_count == 0 {
            state.held.remove(&commit);
            self.inner.writer_signal.set();
        }
    }

    /// Stops the journal after the failure of a write that a held commit depends on, so that the commit's
    /// waiters get an error.
    pub(crate) fn abort(&self, error: &StorageError) {
        match error {
            StorageError::Disk(error) => drop(self.inner.fail(error.clone())),
            _ => self.inner.close(JournalError::Closed),
        }
    }

    /// Closes `commit` and all earlier commits to new entries.
    pub fn seal_through(&self, commit: CommitSeq) {
        let state = &mut *self.inner.state.borrow_mut();
        if state.open.as_ref().is_some_and(|open| open.seq <= commit) {
            self.inner.seal(state);
        }
    }

    /// Waits until `commit` and all earlier commits have reached their requested durability. The number of
    /// waiters is unlimited.
    pub fn durable(&self, commit: CommitSeq) -> Durable {
        self.inner.progress.wait_for(commit)
    }

    /// The newest commit that has reached its requested durability.
    pub fn durable_end(&self) -> CommitSeq {
        self.inner.progress.durable()
    }

    /// The newest synced commit, regardless of its requested durability.
    pub fn synced_end(&self) -> CommitSeq {
        self.inner.state.borrow().synced
    }

    /// The newest commit, even if it is still open or not durable yet.
    pub fn last_appended(&self) -> CommitSeq {
        CommitSeq(self.inner.state.borrow().next_seq.0 - 1)
    }

    /// Bytes of commits, in whole blocks, that were written since the journal was opened.
    pub fn written_bytes(&self) -> u64 {
        self.inner.state.borrow().written_bytes
    }

    /// Syncs the [`Durability::Write`] commits written so far, if any. The store's tick calls this when a
    /// sync is due under `flush.ms`.
    pub async fn sync_now(&self) -> Result<(), JournalError> {
        writer::sync_written(&self.inner).await.map_err(|error| self.inner.fail(error))?;
        // The kernel may have reported the error to a concurrent sync instead.
        match self.inner.progress.close_reason() {
            Some(failed @ JournalError::Failed(_)) => Err(failed),
            _ => Ok(()),
        }
    }

    /// Releases the commits through `up_to`, whose data must be in synced segments or retained files. Fully
    /// released files are recycled.
    ///
    /// # Panics
    /// If `up_to` is not durable yet.
    pub fn release(&self, up_to: CommitSeq) {
        let state = &mut *self.inner.state.borrow_mut();
        assert!(up_to <= self.inner.progress.durable(), "commit {up_to} is released before it is durable");
        if up_to > state.released {
            state.released = up_to;
            state.ring.release(up_to);
            self.inner.maintainer_signal.set();
        }
    }

    /// Retries file maintenance that failed for lack of space. The shard calls this about once per second.
    pub fn retry_maintenance(&self) {
        if self.inner.state.borrow_mut().ring.retry() {
            self.inner.maintainer_signal.set();
        }
    }

    /// Returns the space usage of the ring.
    pub fn pressure(&self) -> Pressure {
        let state = self.inner.state.borrow();
        let open = state.open.as_ref().map_or(0, OpenCommit::used);
        let waiting = state.sealed.iter().map(|commit| commit.bytes).sum::<usize>() + open;
        state.ring.pressure(&self.inner.config, state.released, waiting as u64)
    }

    /// The oldest file that was not released, if it is full and intact.
    pub fn oldest_full_file(&self) -> Option<FullFile> {
        let state = self.inner.state.borrow();
        state.ring.oldest_full_file(state.released)
    }

    /// Sets whether new files are zero-filled. Zero-filling saves a file system metadata commit on each write
    /// to a new file, but doubles the bytes written to a file that is used only once.
    pub fn set_zero_fills(&self, zero_fills: bool) {
        self.inner.state.borrow_mut().zero_fills = zero_fills;
    }

    /// Writes commits, maintains the ring and calls the observer. Returns `Ok` after [`Journal::shutdown`],
    /// or a disk error, after which the broker must stop. Must be spawned exactly once.
    pub async fn run(&self) -> Result<(), StorageError> {
        let inner = &self.inner;
        futures::future::try_join(writer::write_loop(inner), writer::maintenance_loop(inner))
            .await
            .map(|_| ())
    }

    /// Rejects new entries, syncs all commits, persists the release point and stops [`Journal::run`], which
    /// must be running.
    pub async fn shutdown(&self) -> Result<(), JournalError> {
        self.inner.state.borrow_mut().is_closing = true;
        self.sync_release().await?;
        self.inner.close(JournalError::Closed);
        Ok(())
    }

    /// Syncs all commits and persists the release point.
    pub(crate) async fn sync_release(&self) -> Result<(), JournalError> {
        let inner = &self.inner;
        let last = {
            let state = &mut *inner.state.borrow_mut();
            let has_unrecorded_release = state.released > state.recorded_released && state.sealed.is_empty();
            if has_unrecorded_release && state.open.is_none() && inner.open_commit(state, 0) {
                // The header of this empty commit records which commits recovery can skip.
                inner.writer_signal.set();
            }
            CommitSeq(state.next_seq.0 - 1)
        };
        self.durable(last).await?;
        self.sync_now().await
    }
}

impl<D: Disk> Inner<D> {
    /// Opens the next commit, with space for at least one entry of `entry_bytes` including its header.
    /// Returns false if no file has enough space.
    fn open_commit(&self, state: &mut State<D::File>, entry_bytes: usize) -> bool {
        let min_bytes = COMMIT_HEADER_BYTES + entry_bytes;
        let Some((file, pos, available)) = state.ring.allocate(min_bytes) else { return false };
        let limit = available.min(self.config.max_commit_bytes.max(min_bytes));
        state.open = Some(OpenCommit::new(
            &self.disk,
            state.next_seq,
            file,
            pos,
            min_bytes..=limit,
            &mut state.buffers,
        ));
        state.next_seq = state.next_seq.next();
        true
    }

    /// Closes the open commit and queues it.
    pub(crate) fn seal(&self, state: &mut State<D::File>) {
        let Some(open) = state.open.take() else { return };
        let sealed = open.seal(&self.disk, &mut state.buffers);
        state.ring.on_sealed(sealed.seq, sealed.file.seq, sealed.bytes);
        state.sealed.push_back(sealed);
    }

    /// Calls the observer. The state must not be borrowed, because the observer may call the journal.
    pub(crate) fn notify(&self, event: JournalEvent) {
        let observer = self.observer.borrow_mut().take();
        if let Some(mut observer) = observer {
            observer(event);
            self.observer.borrow_mut().get_or_insert(observer);
        }
    }

    /// Stops the journal permanently.
    pub(crate) fn fail(&self, error: DiskError) -> JournalError {
        if self.progress.close_reason().is_none() {
            tracing::error!(target: LOGGER, %error, dir = %self.dir.display(), "journal failed; pending writes will not be acknowledged");
            self.notify(JournalEvent::Failed(error.clone()));
        }
        let reason = JournalError::Failed(error);
        self.close(reason.clone());
        reason
    }

    fn close(&self, reason: JournalError) {
        self.progress.close(reason);
        self.writer_signal.set();
        self.maintainer_signal.set();
    }
}
