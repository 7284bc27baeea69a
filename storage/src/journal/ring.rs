//! The state of the ring of journal files.
//!
//! Lifecycle of a file: *ready* (new or recycled, with a synced header) → *current* (accepts commits) →
//! *full* → released by the flusher → *retired* → recycled into a ready file with a new sequence number. This
//! module only does the bookkeeping; the I/O is in [`super::maintenance`].
//!
//! If recycling runs out of disk space, the file stays retired. Growth, and recycling that needs space,
//! are retried after another file has been recycled, or after [`Ring::retry`]. Other tasks continue.

use super::{
    config::JournalConfig,
    entry::{CommitSeq, FileSeq, FullFile, Pressure},
    format::{COMMIT_HEADER_BYTES, ENTRY_HEADER_BYTES, FILE_HEADER_BYTES},
};
use crate::disk::block_align;
use std::{collections::VecDeque, path::PathBuf, rc::Rc};

/// An open journal file under its current sequence number.
pub(super) struct RingFile<F> {
    pub seq: FileSeq,
    pub path: PathBuf,
    pub bytes: u64,
    /// The O_DSYNC handle, whose writes are durable on completion.
    pub write_through: Rc<F>,
    /// The handle for writes that need a separate sync.
    pub plain: Rc<F>,
}

impl<F> Clone for RingFile<F> {
    fn clone(&self) -> Self {
        let Self { seq, path, bytes, write_through, plain } = self;
        let (write_through, plain) = (write_through.clone(), plain.clone());
        Self { seq: *seq, path: path.clone(), bytes: *bytes, write_through, plain }
    }
}

/// A file that holds commits.
pub(super) struct UsedFile<F> {
    pub file: Rc<RingFile<F>>,
    /// The position of the next commit.
    pub tail: u64,
    /// The last commit in the file.
    pub last: CommitSeq,
    /// Whether acknowledged commits in the file, or next to its commits, are corrupt or missing. Such a file
    /// is kept for diagnosis instead of being recycled.
    pub is_damaged: bool,
}

/// A file whose commits are all released.
pub(super) struct RetiredFile<F> {
    pub file: Rc<RingFile<F>>,
    pub is_damaged: bool,
    /// The replacement for a file that cannot be reused. Set between its creation and the removal of the old
    /// file.
    pub replacement: Option<RingFile<F>>,
    /// Whether an attempt to recycle the file ran out of disk space.
    ran_out_of_space: bool,
}

impl<F> RetiredFile<F> {
    pub(crate) fn new(file: Rc<RingFile<F>>, is_damaged: bool) -> Self {
        Self { file, is_damaged, replacement: None, ran_out_of_space: false }
    }

    /// Whether the file can be recycled in place, provided that it has no other hard link.
    pub(crate) fn is_reusable(&self, config: &JournalConfig) -> bool {
        !self.is_damaged && self.file.bytes == config.file_bytes
    }
}

pub(super) struct Ring<F> {
    /// The files that hold commits, oldest first. If `has_current`, the last file accepts commits.
    used: VecDeque<UsedFile<F>>,
    has_current: bool,
    ready: VecDeque<Rc<RingFile<F>>>,
    retired: VecDeque<RetiredFile<F>>,
    /// The number of files being created or recycled.
    preparing: usize,
    next_file_seq: FileSeq,
    /// Whether an entry was rejected because no file was ready.
    is_starved: bool,
    /// The size of a rejected commit that does not fit in a regular file.
    oversized_commit_bytes: Option<u64>,
    /// Whether a task ran out of disk space. Growth, and recycling that needs space, are paused until a file
    /// is recycled or [`Ring::retry`] is called.
    is_out_of_space: bool,
    /// Whether the lack of space was logged since a file was last prepared.
    is_out_of_space_logged: bool,
}

/// A unit of work for the maintenance loop.
pub(super) enum MaintenanceTask<F> {
    Recycle(RetiredFile<F>, FileSeq),
    Create(FileSeq),
    /// Replaces the last ready file with one of the given size in bytes.
    Oversize(RetiredFile<F>, FileSeq, u64),
}

impl<F> Ring<F> {
    pub(crate) fn new(used: Vec<UsedFile<F>>, retired: Vec<RetiredFile<F>>, next_file_seq: FileSeq) -> Self {
        Self {
            used: used.into(),
            has_current: false,
            ready: VecDeque::new(),
            retired: retired.into(),
            preparing: 0,
            next_file_seq,
            is_starved: false,
            oversized_commit_bytes: None,
            is_out_of_space: false,
            is_out_of_space_logged: false,
        }
    }

    /// Finds space for a commit of `min_bytes`, including its header. Returns the file, the position and the
    /// available bytes, or `None` if neither the current file nor a ready one has enough space.
    pub(crate) fn allocate(&mut self, min_bytes: usize) -> Option<(Rc<RingFile<F>>, u64, usize)> {
        let fits = |file: &UsedFile<F>| file.file.bytes - file.tail >= block_align(min_bytes) as u64;
        if !self.has_current || !self.used.back().is_some_and(fits) {
            let Some(skipped) = self.find_ready_file(block_align(min_bytes) as u64) else {
                self.is_starved |= self.ready.is_empty();
                return None;
            };
            // Files are used in the order of their sequence, so the skipped ones need new numbers.
            self.retired.extend(self.ready.drain(..skipped).map(|file| RetiredFile::new(file, false)));
            let file = self.ready.pop_front().expect("found above");
            self.used.push_back(UsedFile {
                file,
                tail: FILE_HEADER_BYTES as u64,
                last: CommitSeq::NONE,
                is_damaged: false,
            });
            self.has_current = true;
        }
        let current = self.used.back().expect("a current file exists");
        Some((current.file.clone(), current.tail, (current.file.bytes - current.tail) as usize))
    }

    fn find_ready_file(&self, capacity: u64) -> Option<usize> {
        self.ready.iter().position(|file| file.bytes - FILE_HEADER_BYTES as u64 >= capacity)
    }

    /// Requests a file large enough for a commit of `bytes`.
    pub(crate) fn request_oversized(&mut self, bytes: usize) {
        self.oversized_commit_bytes = self.oversized_commit_bytes.max(Some(block_align(bytes) as u64));
    }

    /// Handles a lack of space for an oversized file. The original file stays ready, so that other entries
    /// are not blocked.
    pub(crate) fn on_oversize_failed(&mut self, original: RetiredFile<F>) {
        self.preparing -= 1;
        self.ready.push_back(original.file);
    }

    /// Advances the tail of the current file past a sealed commit.
    pub(crate) fn on_sealed(&mut self, seq: CommitSeq, file_seq: FileSeq, bytes: usize) {
        let current = self.used.back_mut().expect("the open commit has a file");
        assert_eq!(current.file.seq, file_seq, "the sealed commit belongs to the current file");
        current.tail += bytes as u64;
        current.last = seq;
        assert!(current.tail <= current.file.bytes);
    }

    /// Retires the files whose commits are all released.
    pub(crate) fn release(&mut self, released: CommitSeq) {
        let full_files = |ring: &Self| ring.used.len() - usize::from(ring.has_current);
        while full_files(self) > 0 && self.used[0].last <= released {
            let used = self.used.pop_front().expect("a full file exists");
            self.retired.push_back(RetiredFile::new(used.file, used.is_damaged));
        }
    }

    /// The first full file with commits after `released`, unless it is damaged.
    pub(crate) fn oldest_full_file(&self, released: CommitSeq) -> Option<FullFile> {
        let mut full = self.used.iter().take(self.used.len() - usize::from(self.has_current));
        let UsedFile { file, last, .. } =
            full.find(|used| used.last > released).filter(|used| !used.is_damaged)?;
        Some(FullFile { seq: file.seq, path: file.path.clone(), bytes: file.bytes, last_commit: *last })
    }

    pub(crate) fn file_count(&self) -> usize {
        self.used.len() + self.ready.len() + self.retired.len() + self.preparing
    }

    /// Returns the next maintenance task. Recycling comes first, then growth, then a requested oversized
    /// file. Unless the disk is full, the ring grows up to `max_files` when no file is ready, and either the
    /// current file is missing or over half full, or an entry was rejected.
    pub(crate) fn next_task(&mut self, config: &JournalConfig) -> Option<MaintenanceTask<F>> {
        if let Some(recycle) = self.next_recycle_task(config) {
            return Some(recycle);
        }
        let half_full = |file: &UsedFile<F>| file.tail > file.file.bytes / 2;
        let needs_more = self.ready.is_empty()
            && (self.is_starved || !self.has_current || self.used.back().is_some_and(half_full));
        if needs_more && self.file_count() < config.max_files && !self.is_out_of_space {
            self.preparing += 1;
            return Some(MaintenanceTask::Create(self.take_file_seq()));
        }
        let capacity = self
            .oversized_commit_bytes
            .take()
            .filter(|capacity| self.find_ready_file(*capacity).is_none())?;
        let replaced = RetiredFile::new(self.ready.pop_back()?, false);
        self.preparing += 1;
        // Add room for other entries, which may reach the file before the large one is retried.
        Some(MaintenanceTask::Oversize(replaced, self.take_file_seq(), capacity + config.file_bytes))
    }

    /// Whether appends will soon be throttled unless a file becomes ready.
    pub(crate) fn needs_file_soon(&self) -> bool {
        let is_mostly_full = |used: &UsedFile<F>| used.tail > used.file.bytes / 8 * 5;
        self.ready.is_empty() && self.has_current && self.used.back().is_some_and(is_mostly_full)
    }

    /// Returns a task for the next retired file that can be recycled.
    pub(crate) fn next_recycle_task(&mut self, config: &JournalConfig) -> Option<MaintenanceTask<F>> {
        let needs_space = |retired: &RetiredFile<F>| retired.ran_out_of_space || !retired.is_reusable(config);
        let index = self.retired.iter().position(|retired| !self.is_out_of_space || !needs_space(retired))?;
        let retired = self.retired.remove(index).expect("found above");
        self.preparing += 1;
        Some(MaintenanceTask::Recycle(retired, self.take_file_seq()))
    }

    /// Whether growth is paused for lack of disk space.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.is_out_of_space
    }

    fn take_file_seq(&mut self) -> FileSeq {
        let seq = self.next_file_seq;
        self.next_file_seq = FileSeq(seq.0 + 1);
        seq
    }

    /// Starts a file creation regardless of `max_files`. [`super::Journal::open`] needs this to make progress
    /// if the ring was full at a crash.
    pub(crate) fn start_creating(&mut self) -> FileSeq {
        self.preparing += 1;
        self.take_file_seq()
    }

    /// Adds the file that a maintenance task has prepared.
    pub(crate) fn on_prepared(&mut self, file: RingFile<F>, was_recycled: bool) {
        self.preparing -= 1;
        self.is_starved = false;
        self.is_out_of_space &= !was_recycled;
        self.is_out_of_space_logged &= self.is_out_of_space;
        self.ready.push_back(Rc::new(file));
    }

    /// Handles a task that ran out of space, and requeues its retired file. Returns whether the error should
    /// be logged.
    pub(crate) fn on_out_of_space(&mut self, retired: Option<RetiredFile<F>>) -> bool {
        self.preparing -= 1;
        self.is_out_of_space = true;
        self.retired.extend(retired.map(|file| RetiredFile { ran_out_of_space: true, ..file }));
        !std::mem::replace(&mut self.is_out_of_space_logged, true)
    }

    /// Resumes the tasks that need disk space. Returns whether they were paused.
    pub(crate) fn retry(&mut self) -> bool {
        std::mem::take(&mut self.is_out_of_space)
    }

    pub(crate) fn ready_files(&self) -> usize {
        self.ready.len()
    }

    pub(crate) fn pressure(
        &self,
        config: &JournalConfig,
        released: CommitSeq,
        waiting_bytes: u64,
    ) -> Pressure {
        let full_files = self.used.len() - usize::from(self.has_current);
        let current = self.used.back().filter(|_| self.has_current);
        // No flush can release the current file, so an oversized one must not count as a full ring.
        let excess = current.map_or(0, |used| used.tail.saturating_sub(config.file_bytes));
        let capacity = |file: &RingFile<F>| file.bytes - FILE_HEADER_BYTES as u64;
        Pressure {
            ready_bytes: current.map_or(0, |used| used.file.bytes - used.tail)
                + self.ready.iter().map(|file| capacity(file)).sum::<u64>(),
            used_files: self.used.len(),
            free_files: self.ready.len() + self.retired.len() + self.preparing,
            max_files: config.max_files,
            used_bytes: self.used.iter().map(|used| used.tail - FILE_HEADER_BYTES as u64).sum::<u64>()
                - excess,
            capacity_bytes: (config.file_bytes - FILE_HEADER_BYTES as u64) * config.max_files as u64,
            waiting_bytes,
            oldest_unreleased: released.next(),
            oldest_file_last_commit: (full_files > 0).then(|| self.used[0].last),
        }
    }
}

/// The largest payload that fits in a file of `file_bytes`.
pub(super) fn max_payload_bytes(file_bytes: u64) -> u64 {
    file_bytes - (FILE_HEADER_BYTES + COMMIT_HEADER_BYTES + ENTRY_HEADER_BYTES) as u64
}
