//! Writes a partition's batches from memory to its segment files in large aligned writes, and rolls segments.

use crate::disk::{BLOCK, Disk, DiskFile, OpenMode, block_align};
use crate::error::StorageError;
use crate::journal::CommitSeq;
use crate::partition::log::LogInner;
use crate::partition::producer_state::ProducerBatch;
use crate::partition::segment::{self, SegmentMeta};
use crate::partition::tail::TailBatch;
use crate::retained::SegmentPosition;
use crate::store::disk_gates::IoPermit;
use crate::store::read::cache::LargeBatchBuffer;
use crate::store::reservations::Purpose;
use crate::store::shared::add;
use crate::types::Offset;
use bytes::Bytes;
use futures::lock::MutexGuard;
use protocol::records::BatchView;
use std::rc::Rc;

/// The maximum size of one write in a flush, unless a single batch is larger or the I/O limit is lower.
pub(crate) const WRITE_BYTES: usize = 512 << 10;
/// The maximum size of a durable write, unless a single batch is larger. Larger than a commit, so that a log
/// catches up while its appends still go through the journal.
const DURABLE_WRITE_BYTES: usize = 2 << 20;

/// The next step of writing a partition.
pub(crate) enum WriteStep {
    /// There is currently nothing to write.
    Idle,
    /// The active segment must be rolled, or does not exist.
    Roll,
    /// Append these batches to the active segment.
    Write(Vec<(TailBatch, Bytes)>),
    /// Append this large batch, whose buffer is already aligned for its position.
    WriteAligned(TailBatch, LargeBatchBuffer),
}

/// The kind of segment writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteMode {
    /// The flusher and other maintenance: writes journaled batches, and syncs at the end.
    Flush,
    /// The journal bypass: each write is durable, because commits wait for it.
    Durable,
}

/// Exclusive write access to a log's segments.
pub(crate) struct WriteGuard<'a, D: Disk>(&'a LogInner<D>);

impl<D: Disk> Drop for WriteGuard<'_, D> {
    fn drop(&mut self) {
        self.0.writer.set(None);
        self.0.shared.write_lock_released.notify_all();
    }
}

/// Counts as a waiter for a log's [`WriteGuard`] until it is dropped.
struct WaitingWriter<'a, D: Disk>(&'a LogInner<D>);

impl<D: Disk> Drop for WaitingWriter<'_, D> {
    fn drop(&mut self) {
        self.0.waiting_writers.update(|count| count - 1);
        if self.0.writer.get().is_none() {
            self.0.shared.write_lock_released.notify_all();
        }
    }
}

impl<D: Disk> LogInner<D> {
    /// Writes all batches of commits up to `up_to` to segment files and syncs them. The caller holds the
    /// maintenance lock. Any error but a full disk fails the store.
    pub(crate) async fn flush(&self, up_to: u64) -> Result<(), StorageError> {
        let _write_guard = self.lock_writes().await;
        let mut unsynced = None;
        let mut result = self.write_pending(up_to, async || self.roll().await, &mut unsynced).await;
        if let Some(file) = unsynced {
            let synced = file.sync_data().await.inspect(|()| add(&self.shared.counters.segment_syncs, 1));
            result = synced.map_err(StorageError::from).and(result);
        }
        // Under the write lock: a large batch that follows unsynced data could not be recovered.
        result.inspect_err(|error| self.shared.on_flush_error(error))
    }

    /// Takes the maintenance lock and flushes the whole log to synced segments. The caller must prevent
    /// concurrent appends.
    pub(crate) async fn lock_flushed(&self) -> Result<MutexGuard<'_, ()>, StorageError> {
        let shared = &self.shared;
        loop {
            let last_commit = CommitSeq(self.state.borrow().last_commit);
            shared.journal.durable(last_commit).await?;
            let lock = shared.lock_maintenance().await;
            shared.check_healthy()?;
            self.flush(u64::MAX).await?;
            // A concurrent change of the log start may have added a commit.
            if self.state.borrow().last_commit <= shared.durable.get() {
                return if shared.flags.closing.get() { Err(StorageError::Closing) } else { Ok(lock) };
            }
        }
    }

    /// Like `lock_flushed`, but also drains the log's data from retained files.
    pub(crate) async fn lock_drained(&self) -> Result<MutexGuard<'_, ()>, StorageError> {
        // Drain most of the data before taking the lock, which blocks the flusher.
        self.drain(SegmentPosition::MIN..SegmentPosition::MAX).await?;
        let lock = self.lock_flushed().await?;
        self.drain(SegmentPosition::MIN..SegmentPosition::MAX).await?;
        self.shared.retained.sync_tombstones().await.map(|()| lock)
    }

    /// Whether some of the active segment from `position` on is in retained files.
    pub(super) fn has_spans_from(&self, active: &SegmentMeta, position: u64) -> bool {
        self.shared
            .retained
            .table()
            .has_spans(self.id, SegmentPosition::new(active.base_offset, position)..SegmentPosition::MAX)
    }

    /// Writes all batches of commits up to `up_to` to segment files, using `roll` to open new ones. The
    /// caller must hold the write lock, and must sync the file left in `unsynced` even after an error,
    /// because later flushes treat its data as written.
    pub(crate) async fn write_pending(
        &self,
        up_to: u64,
        roll: impl AsyncFn() -> Result<(), StorageError>,
        unsynced: &mut Option<Rc<D::File>>,
    ) -> Result<(), StorageError> {
        self.trim_after_recovery().await?;
        let mut last_block: Option<Bytes> = None;
        loop {
            let step = self.next_step(WriteMode::Flush, up_to);
            if matches!(step, WriteStep::Write(_) | WriteStep::WriteAligned(..)) {
                let active =
                    self.state.borrow().segments.last().expect("a roll has opened a segment").base_offset;
                *unsynced = Some(self.segment_for_writing(active).await?);
            }
            last_block = match step {
                WriteStep::Idle => return Ok(()),
                WriteStep::Roll => {
                    roll().await?;
                    *unsynced = None;
                    None
                }
                WriteStep::Write(batches) => Some(self.write(WriteMode::Flush, &batches, last_block).await?),
                WriteStep::WriteAligned(batch, buffer) => {
                    Some(self.write_aligned(WriteMode::Flush, &batch, &buffer).await?)
                }
            };
        }
    }

    /// Acquires the write lock on the log's segments.
    pub(crate) async fn lock_writes(&self) -> WriteGuard<'_, D> {
        self.waiting_writers.update(|count| count + 1);
        let _waiting = WaitingWriter(self);
        let released = self.shared.write_lock_released.wait_until(|| self.writer.get().is_none());
        self.shared.gates.pacer.while_blocked(released).await;
        self.try_lock_writes().expect("the write lock is free")
    }

    /// Acquires the write lock for [`WriteMode::Durable`], giving priority to the waiters in
    /// [`lock_writes`](Self::lock_writes).
    pub(super) async fn lock_writes_for_bypass(&self) -> WriteGuard<'_, D> {
        let is_free = || self.writer.get().is_none() && self.waiting_writers.get() == 0;
        self.shared.gates.pacer.while_blocked(self.shared.write_lock_released.wait_until(is_free)).await;
        self.writer.set(Some(WriteMode::Durable));
        WriteGuard(self)
    }

    /// Acquires the write lock if it is free.
    pub(crate) fn try_lock_writes(&self) -> Option<WriteGuard<'_, D>> {
        if self.writer.get().is_some() {
            return None;
        }
        self.writer.set(Some(WriteMode::Flush));
        Some(WriteGuard(self))
    }

    /// Plans the next write, for commits up to `up_to`.
    pub(crate) fn next_step(&self, mode: WriteMode, up_to: u64) -> WriteStep {
        let state = self.state.borrow();
        // Large batches are written even if the log is being deleted, because their commits would otherwise
        // wait forever.
        if mode == WriteMode::Flush && !state.is_online() {
            return WriteStep::Idle;
        }
        let write_bytes = match mode {
            WriteMode::Flush => {
                WRITE_BYTES.min(self.shared.gates.limit_writes(self.shared.is_under_pressure()))
            }
            WriteMode::Durable => DURABLE_WRITE_BYTES,
        };
        let cache = self.shared.cache.borrow();
        let mut batches = Vec::new();
        let mut bytes = 0;
        let mut active = state.segments.last().copied();
        for batch in state.tail.iter_from(state.written_end) {
            if batch.commit > up_to || (bytes > 0 && bytes + batch.size as usize > write_bytes) {
                break;
            }
            let is_roll_due = active.is_none_or(|a| {
                let index_entries = state.active_index.len() + batches.len();
                let (next, config) = (batch.into(), &state.config);
                segment::should_roll(&a, index_entries, next, config, self.index.into())
            });
            if is_roll_due {
                if batches.is_empty() {
                    return WriteStep::Roll;
                }
                break;
            }
            let position = active.map(|a| a.size);
            if let Some(aligned) =
                cache.large_batch(batch.commit, batch.location).filter(|d| d.position == position)
            {
                if batches.is_empty() {
                    return WriteStep::WriteAligned(*batch, aligned.clone());
                }
                break;
            }
            if let Some(active) = &mut active {
                active.add_batch(batch.size, batch.max_timestamp, batch.appended_ms());
            }
            let Some(slice) = cache.slice(batch.commit, batch.location, batch.size) else {
                assert!(mode == WriteMode::Durable, "a batch that is not in a segment is pinned in memory");
                break;
            };
            batches.push((*batch, slice));
            bytes += batch.size as usize;
        }
        if batches.is_empty() { WriteStep::Idle } else { WriteStep::Write(batches) }
    }

    /// Appends batches to the active segment. `last_block` is the segment's last, partial block, if the
    /// caller has it. Returns the new last block.
    pub(crate) async fn write(
        &self,
        mode: WriteMode,
        batches: &[(TailBatch, Bytes)],
        last_block: Option<Bytes>,
    ) -> Result<Bytes, StorageError> {
        let active = *self.state.borrow().segments.last().expect("a roll has opened a segment");
        let file = self.active_file(mode, active.base_offset).await?;
        let bytes: usize = batches.iter().map(|(b, _)| b.size as usize).sum();
        let last_block_bytes = (active.size % BLOCK as u64) as usize;
        let start = active.size - last_block_bytes as u64;
        let last_block = match last_block.or_else(|| self.cached_last_bytes(&active, last_block_bytes)) {
            Some(block) => block,
            None => {
                self.reader(Rc::clone(&file), active.base_offset).read_at(start, last_block_bytes).await?
            }
        };
        if last_block.len() != last_block_bytes {
            return Err(self.corruption_error(&active, start, "the last block is shorter than the segment"));
        }
        self.preallocate(&file, active.size + bytes as u64).await?;

        let len = block_align(last_block_bytes + bytes);
        let _permit = self.acquire_io_permit(mode, len).await;
        let mut buffer = self.shared.disk.alloc(len);
        buffer[..last_block_bytes].copy_from_slice(&last_block);
        let mut filled = last_block_bytes;
        for (_, slice) in batches {
            buffer[filled..filled + slice.len()].copy_from_slice(slice);
            filled += slice.len();
        }
        buffer[filled..len].fill(0);
        let buffer = buffer.freeze();
        file.write_at(start, &buffer, len).await?;

        self.on_written(batches, start + len as u64, len);
        // Copy, because a slice would keep the whole buffer from returning to its pool.
        Ok(Bytes::copy_from_slice(&buffer.slice(filled - filled % BLOCK..filled)))
    }

    /// The last `len` bytes of the active segment, if the cache still has them.
    fn cached_last_bytes(&self, active: &SegmentMeta, len: usize) -> Option<Bytes> {
        let (state, cache) = (self.state.borrow(), self.shared.cache.borrow());
        let mut batches = state.tail.iter_before(state.written_end);
        let (mut bytes, mut missing, mut end) = (vec![0; len], len, state.written_end);
        while missing > 0 {
            let batch =
                batches.next().filter(|batch| batch.end_offset() == end && end > active.base_offset)?;
            let cached = cache.slice(batch.commit, batch.location, batch.size)?;
            let count = missing.min(cached.len());
            bytes[missing - count..missing].copy_from_slice(&cached[cached.len() - count..]);
            (missing, end) = (missing - count, batch.base_offset);
        }
        Some(bytes.into())
    }

    /// Appends a large batch to the active segment directly from its cached buffer. Returns the new last
    /// block.
    pub(crate) async fn write_aligned(
        &self,
        mode: WriteMode,
        batch: &TailBatch,
        buffer: &LargeBatchBuffer,
    ) -> Result<Bytes, StorageError> {
        let active = *self.state.borrow().segments.last().expect("a roll has opened a segment");
        assert_eq!(buffer.position, Some(active.size), "the buffer is aligned for this position");
        let file = self.active_file(mode, active.base_offset).await?;
        let end = buffer.block_offset + buffer.bytes;
        self.preallocate(&file, active.size + buffer.bytes as u64).await?;
        let len = block_align(end);
        let _permit = self.acquire_io_permit(mode, len).await;
        let start = active.size - buffer.block_offset as u64;
        file.write_at(start, &buffer.data, len).await?;
        self.on_written(&[(*batch, buffer.batch())], start + len as u64, len);
        Ok(Bytes::copy_from_slice(&buffer.data.slice(end - end % BLOCK..end)))
    }

    /// Records that `batches` are in the active segment, whose file is now at least `file_end` bytes long.
    /// `file_end` and `written_bytes` are 0 if the batches stay in a retained journal file.
    pub(crate) fn on_written(&self, batches: &[(TailBatch, Bytes)], file_end: u64, written_bytes: usize) {
        let mut state = self.state.borrow_mut();
        for (batch, slice) in batches {
            let view = BatchView::parse(slice).expect("appended batches are valid");
            assert_eq!(view.base_offset(), batch.base_offset.0, "the cached batch has the expected offset");
            state.on_batch_written(batch, ProducerBatch::from_batch(&view).as_ref());
        }
        state.on_file_extended(file_end);
        drop(state);
        self.shared.on_segment_write(batches.iter().map(|(b, _)| b.size as usize).sum(), written_bytes);
    }

    /// Acquires an I/O permit for a write of `bytes`.
    async fn acquire_io_permit(&self, mode: WriteMode, bytes: usize) -> IoPermit<'_> {
        let shared = &self.shared;
        match mode {
            WriteMode::Flush => {
                if shared.flags.is_flush_paced.get() {
                    shared.gates.pace(&shared.disk, bytes).await;
                }
                shared.gates.write(bytes).await
            }
            WriteMode::Durable => shared.large_batches.gate.acquire(bytes).await.into(),
        }
    }

    async fn active_file(&self, mode: WriteMode, base_offset: Offset) -> Result<Rc<D::File>, StorageError> {
        if mode == WriteMode::Flush {
            return self.segment_for_writing(base_offset).await;
        }
        let shared = &self.shared;
        let path = || self.segment_file(base_offset, "log");
        Ok(shared.files.open_dsync(&shared.disk, (self.index, base_offset, 0), path).await?)
    }

    /// Closes the active segment, if any, and opens a new one at `written_end`. Both are durable on return.
    pub(crate) async fn roll(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        shared.retained.sync_tombstones().await?;
        self.ensure_directory().await?;
        let active = self.state.borrow().segments.last().copied();
        if let Some(active) = active {
            if active.is_hard_linked && active.size == 0 {
                // An empty segment cannot be rolled, because the next one would have the same name.
                return self.unshare_active_segment(&active).await;
            }
            if !active.is_corrupt && self.has_spans_from(&active, active.size - active.size % BLOCK as u64) {
                self.write(WriteMode::Flush, &[], None).await?;
            }
            let file = self.segment_for_writing(active.base_offset).await?;
            self.trim(&file, &active).await?;
            file.sync_data().await?;
            add(&shared.counters.segment_syncs, 1);
            self.write_active_txn_index(&active).await?;
            // Clone the index, because readers use the original until the next segment exists.
            let index = self.state.borrow().active_index.clone();
            if index.indexed_from() == 0 {
                self.write_index_files(active.base_offset, &index).await?;
                shared.files.put_index(self.segment_key(&active), Rc::new(index));
            }
        }
        let base_offset = self.state.borrow().written_end;
        let is_recycled = match &active {
            Some(closed) => self.recycle(closed, base_offset).await?,
            None => false,
        };
        let file = shared.disk.open(&self.segment_file(base_offset, "log"), OpenMode::CREATE).await?;
        let old_bytes = file.len().await?;
        if old_bytes > 0 && !is_recycled {
            // A crash left this file behind before it became part of the log.
            file.truncate(0).await?;
        }
        shared.disk.sync_dir(&self.directory()).await?;
        shared.files.put_file(self.segment_key(&SegmentMeta::new(base_offset)), Rc::new(file));
        let mut state = self.state.borrow_mut();
        state.on_segment_opened();
        if is_recycled {
            state.on_file_extended(old_bytes);
            shared.reservations.renew(
                self.index,
                state.reserved_bytes(),
                Purpose::FasterWrites,
                shared.now_ms.get(),
            );
        }
        Ok(())
    }

    /// Truncates a segment file to the end of its batches. Preserves the modification time if the segment's
    /// age depends on it.
    pub(crate) async fn trim(&self, file: &D::File, segment: &SegmentMeta) -> Result<(), StorageError> {
        self.trim_to(file, segment, segment.size).await
    }

    /// Like `trim`, but truncates to `len` bytes.
    pub(super) async fn trim_to(
        &self,
        file: &D::File,
        segment: &SegmentMeta,
        len: u64,
    ) -> Result<(), StorageError> {
        assert!(len >= segment.size, "trimming removes no batch");
        file.truncate(len).await?;
        if segment.needs_modification_time() {
            let path = self.segment_file(segment.base_offset, "log");
            self.shared.disk.set_modified(&path, segment.modified_ms).await?;
        }
        Ok(())
    }

    /// Replaces an active segment's file that is shared with a backup by a private copy.
    async fn unshare_active_segment(&self, active: &SegmentMeta) -> Result<(), StorageError> {
        self.copy_segment(active.base_offset, active.size).await?;
        self.shared.files.remove(self.segment_key(active));
        self.state.borrow_mut().on_active_unshared();
        Ok(())
    }

    /// Creates the partition's directory with its metadata file, durably, on the first flush.
    async fn ensure_directory(&self) -> Result<(), StorageError> {
        if self.state.borrow().has_directory {
            return Ok(());
        }
        let disk = &self.shared.disk;
        let directory = self.directory();
        disk.create_dir_all(&directory).await?;
        crate::partition::directory::write_metadata(disk, &directory, self.id.topic_id).await?;
        self.state.borrow_mut().on_directory_created();
        Ok(())
    }

    pub(crate) async fn segment_for_writing(&self, base_offset: Offset) -> Result<Rc<D::File>, StorageError> {
        let shared = &self.shared;
        // The active segment always has revision 0.
        let key = (self.index, base_offset, 0);
        Ok(shared.files.open(&shared.disk, key, || self.segment_file(base_offset, "log")).await?)
    }

    /// Writes the active segment's index and trims its file at a clean shutdown, so that recovery finds it in
    /// the same state as after a roll.
    pub(crate) async fn close_active_segment(&self) -> Result<(), StorageError> {
        let _write_guard = self.lock_writes().await;
        let (active, index, surplus_bytes) = {
            let mut state = self.state.borrow_mut();
            let Some(active) = state.segments.last().copied() else { return Ok(()) };
            (active, state.take_active_index(), state.preallocated.saturating_sub(active.size))
        };
        if surplus_bytes > 0 {
            let file = self.segment_for_writing(active.base_offset).await?;
            self.trim(&file, &active).await?;
            // After a clean shutdown, recovery treats trailing data beyond the padding as a sign of a stale
            // checkpoint.
            if surplus_bytes >= BLOCK as u64 {
                file.sync_data().await?;
            }
        }
        if index.indexed_from() == 0 && !index.is_empty() {
            self.write_index_files(active.base_offset, &index).await?;
        }
        self.shared.files.remove(self.segment_key(&active));
        Ok(())
    }
}
