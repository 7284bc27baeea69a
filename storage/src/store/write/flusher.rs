//! The flusher, which copies journaled batches to segments so that journal files and cache memory can be
//! reused.
//!
//! A round covers the commits that are durable at its start, or the oldest of them if there are many. It
//! writes and syncs the affected segments with bounded concurrency, makes the checkpoint durable, and only
//! then releases the journal and unpins the cache. Rounds run when the ring or the cache fills up, or when
//! data has waited too long.
//!
//! With thousands of logs, a round takes only those with the oldest changes, and releases the commits that no
//! other log needs. Rounds thus cycle through the logs no faster than the space is needed, and the small
//! batches of a log accumulate in the journal.

use super::dirty::DirtyLog;
use super::group_sync;
use crate::clock::MonotonicMs;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::journal::CommitSeq;
use crate::partition::log::LogInner;
use crate::store::checkpoint::{PartitionCheckpoint, RecordBuilder};
use crate::store::checkpoint_log::CheckpointLog;
use crate::store::read::cache::LogIndex;
use crate::store::shared::{Shared, add};
use futures::{StreamExt, stream};
use std::rc::Rc;

/// A round covers at least this many bytes per dirty log.
const ROUND_BYTES_PER_LOG: usize = 256 << 10;
/// The fill ratio of the append capacity ([`Shared::utilization`]) at which rounds start if more logs are
/// dirty than fit in one round.
pub(super) const FLUSH_FILL_RATIO: f64 = 1.0 / 3.0;
/// Replaces `FLUSH_FILL_RATIO` for logs that have no files yet: creating the files takes longer than a
/// flush.
const NEW_LOGS_FLUSH_FILL_RATIO: f64 = 0.05;
/// The weight of a log without files in a round's log limit: a commit waits behind the sync of all its new
/// inodes.
const NEW_LOG_WEIGHT: usize = 4;
/// The number of partitions that are written and synced concurrently.
pub(super) const FLUSH_CONCURRENCY: usize = 32;

/// Runs flush rounds as needed until the store is closed. A round that finds the disk full is retried after
/// the next tick. Any other error is fatal: pending data cannot be made durable in segments.
pub(crate) async fn run<D: Disk>(
    shared: Rc<Shared<D>>,
    checkpoints: Rc<CheckpointLog<D>>,
) -> Result<(), StorageError> {
    loop {
        if !shared.needs_flush() {
            shared.saturation.borrow_mut().on_flusher_idle();
        }
        shared.flusher_wakeup.wait_until(|| shared.is_stopping() || shared.needs_flush()).await;
        shared.create_new_logs().await?;
        if !shared.is_stopping() && !shared.needs_flush() {
            continue;
        }
        // While commits are frequent, only one shard at a time flushes many logs, unless under pressure: a
        // commit would otherwise wait behind the new inodes and the syncs of all shards.
        let has_many_logs =
            shared.dirty.borrow().len() >= shared.config.group_sync_min_logs && !shared.is_retaining();
        let urgent = shared.flusher_wakeup.wait_until(|| shared.is_stopping() || shared.is_under_pressure());
        let permit = if has_many_logs { shared.gates.flush_round_permit(urgent).await } else { None };
        shared.check_healthy()?;
        if shared.flags.closing.get() {
            return Ok(());
        }
        let used_files = shared.journal.pressure().used_files;
        shared.saturation.borrow_mut().on_round_started(
            used_files,
            shared.is_under_pressure(),
            shared.now_ms.get(),
        );
        shared.journal.set_zero_fills(!shared.is_retaining());
        let round = match shared.file_to_retain() {
            Some(_) => Round::Retain,
            None => Round::Copy { up_to: shared.next_round_end(), logs_max: shared.next_round_logs_max() },
        };
        // A pause with the permit would limit the whole disk to the rate of one shard.
        shared.flags.is_flush_paced.set(permit.is_none());
        let flushed = flush_round(&shared, &checkpoints, round).await;
        shared.flags.is_flush_paced.set(false);
        match flushed {
            Ok(()) => shared.flags.is_out_of_space.set(false),
            Err(StorageError::Disk(error)) if error.is_out_of_space() => {
                shared.on_out_of_space(&error.into());
            }
            Err(error) => return Err(error),
        }
    }
}

impl<D: Disk> Shared<D> {
    /// Whether a flush round is due, which it normally is before any append has to wait.
    pub(crate) fn needs_flush(&self) -> bool {
        if self.durable.get() <= self.released.get() || self.flags.flush_blocked.get() {
            return false;
        }
        let is_old = self
            .dirty_since_ms
            .get()
            .is_some_and(|since| self.now_ms.get() - since >= self.config.idle_flush_ms);
        is_old || self.flags.is_out_of_space.get() || self.is_filling_up()
    }

    fn is_filling_up(&self) -> bool {
        if self.is_retaining() {
            return self.file_to_retain().is_some() || self.is_under_pressure();
        }
        let dirty = self.dirty.borrow();
        let Some(oldest) = dirty.oldest().filter(|_| dirty.len() > self.config.max_round_logs) else {
            return self.journal.pressure().utilization() > 0.5
                || self.cache.borrow().pinned_bytes() > self.config.cache_bytes / 4;
        };
        // Letting the ring grow costs less than writing to all these files more often.
        self.utilization() >= if oldest.is_new { NEW_LOGS_FLUSH_FILL_RATIO } else { FLUSH_FILL_RATIO }
    }

    fn next_round_logs_max(&self) -> usize {
        let (dirty, round_logs) = (self.dirty.borrow(), self.config.max_round_logs);
        let creates_many = dirty.len() > round_logs && dirty.oldest().is_some_and(|log| log.is_new);
        if creates_many { round_logs.div_ceil(NEW_LOG_WEIGHT) } else { round_logs }
    }

    /// The last commit of the next round. A round covers about one journal file, so that space is released
    /// gradually, but more if many logs are dirty, because each needs a sync.
    fn next_round_end(&self) -> u64 {
        let min_bytes = self.dirty.borrow().len() * ROUND_BYTES_PER_LOG;
        let bytes = (self.config.journal.file_bytes as usize).max(min_bytes);
        self.cache.borrow().pinned_prefix(bytes).unwrap_or(u64::MAX)
    }
}

/// The kind of a flush round.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Round {
    /// Copies the durable commits up to `up_to`, for at most `logs_max` logs.
    Copy { up_to: u64, logs_max: usize },
    /// [Retains](super::retain) the oldest journal file, and copies the batches that cannot be retained.
    Retain,
}

impl Round {
    pub(crate) const COPY_ALL: Round = Round::Copy { up_to: u64::MAX, logs_max: usize::MAX };
}

/// Makes commits durable in segments, and releases those that no other log needs.
pub(crate) async fn flush_round<D: Disk>(
    shared: &Rc<Shared<D>>,
    checkpoints: &CheckpointLog<D>,
    round: Round,
) -> Result<(), StorageError> {
    let _lock = shared.lock_maintenance().await;
    shared.check_healthy()?;
    let (up_to, logs_max, retained) = match round {
        Round::Copy { up_to, logs_max } => (up_to.min(shared.durable.get()), logs_max, None),
        Round::Retain => {
            let Some(file) = shared.file_to_retain() else { return Ok(()) };
            (file.last_commit.0, usize::MAX, Some(file))
        }
    };
    let selected = shared.dirty.borrow_mut().take_oldest(logs_max);
    let releasable = shared.dirty.borrow().releasable_up_to(up_to);
    let release_up_to = Some(releasable).filter(|releasable| *releasable > shared.released.get());
    let (started_ms, started_at) = (shared.now_ms.get(), shared.disk.elapsed());
    // Creating files, or syncing thousands of them, takes long even on a disk with spare bandwidth.
    let measures_bandwidth =
        retained.is_none() && shared.dirty.borrow().len() == 0 && !selected.iter().any(|log| log.is_new);
    shared.dirty_since_ms.set(None);
    let flushed = async {
        let logs: Vec<LogIndex> = selected.iter().map(|log| log.index).collect();
        if let Some(file) = &retained {
            shared.retain(file, &logs).await?;
        }
        flush_log_set(shared, &logs, up_to).await?;
        checkpoints.write(shared, build_checkpoint(shared, &logs), release_up_to).await
    };
    let flushed = flushed.await.inspect_err(|error| shared.on_flush_error(error));
    requeue_dirty(shared, selected, flushed.is_ok().then_some(up_to), started_ms);
    flushed?;

    // Saturation also stops the drain, which is pointless if nothing can be retained.
    if measures_bandwidth && shared.may_retain() {
        shared.saturation.borrow_mut().on_copied(started_at..shared.disk.elapsed(), shared.now_ms.get());
    }
    if let Some(released) = release_up_to {
        shared.journal.release(CommitSeq(released));
        shared.released.set(released);
        shared.cache.borrow_mut().release(released);
    }
    shared.evict();
    add(&shared.counters.flush_rounds, 1);
    shared.throttle.refill();
    shared.retained.changed.notify_all();
    shared.capacity_available.notify_all();
    Ok(())
}

impl<D: Disk> LogInner<D> {
    /// Flushes the durable batches of this log ahead of the next round, for callers that operate on segments,
    /// such as retention. On a full disk the batches stay in the journal.
    pub(crate) async fn flush_early(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let _lock = shared.lock_maintenance().await;
        shared.check_healthy()?;
        if shared.flags.closing.get() {
            // Shutdown flushes all logs, and nothing may be written to the segments after that.
            return Ok(());
        }
        match self.flush(shared.durable.get()).await {
            Err(error) if error.is_out_of_space() => Ok(()),
            flushed => flushed,
        }
    }
}

/// Writes and syncs the batches of `logs` in the commits up to `up_to`.
pub(crate) async fn flush_log_set<D: Disk>(
    shared: &Rc<Shared<D>>,
    logs: &[LogIndex],
    up_to: u64,
) -> Result<(), StorageError> {
    let logs: Vec<_> = logs.iter().filter_map(|&index| shared.log(index)).collect();
    let remaining = group_sync::flush(shared, logs, up_to).await?;
    for_each(&remaining, shared.config.log_concurrency(FLUSH_CONCURRENCY), async |log| log.flush(up_to).await)
        .await
}

/// Runs `work` on all `logs`, `concurrency` at a time. All calls complete before an error is returned, so
/// that no write outlives this function. A fatal error takes precedence over a full disk.
pub(crate) async fn for_each<D: Disk>(
    logs: &[Rc<LogInner<D>>],
    concurrency: usize,
    work: impl AsyncFn(&LogInner<D>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut results = stream::iter(logs).map(|log| work(log)).buffer_unordered(concurrency);
    let mut outcome = Ok(());
    while let Some(result) = results.next().await {
        if outcome.is_ok() || result.is_err() && outcome.as_ref().is_err_and(StorageError::is_out_of_space) {
            outcome = result;
        }
    }
    outcome
}

/// Writes a checkpoint of `logs`, whose segments must be synced.
pub(crate) async fn checkpoint_logs<D: Disk>(
    shared: &Rc<Shared<D>>,
    checkpoints: &CheckpointLog<D>,
    logs: &[LogIndex],
) -> Result<(), StorageError> {
    checkpoints.write(shared, build_checkpoint(shared, logs), None).await
}

fn build_checkpoint<D: Disk>(shared: &Shared<D>, logs: &[LogIndex]) -> RecordBuilder {
    let mut record = RecordBuilder::new();
    for &index in logs {
        if let Some(log) = shared.log(index) {
            let state = log.state.borrow();
            if state.is_online() {
                record.put(&log.id, &PartitionCheckpoint::from_state(&state));
            }
        }
    }
    record
}

/// Requeues the logs that changed after commit `flushed_up_to`, or all of them if the round failed. The
/// checkpoint lacks those changes, even if they only move the log start offset, or another task has written
/// the batches to the segment.
fn requeue_dirty<D: Disk>(
    shared: &Shared<D>,
    selected: Vec<DirtyLog>,
    flushed_up_to: Option<u64>,
    started_ms: MonotonicMs,
) {
    let still_dirty = selected.into_iter().filter_map(|dirty| {
        let log = shared.log(dirty.index)?;
        let mut state = log.state.borrow_mut();
        let Some(up_to) = flushed_up_to else { return Some(dirty) };
        if state.last_commit <= up_to {
            state.on_flushed();
            return None;
        }
        let from_commit = dirty.from_commit.max(up_to + 1);
        Some(DirtyLog { from_commit, since_ms: started_ms, is_new: !state.has_directory, ..dirty })
    });
    let mut dirty = shared.dirty.borrow_mut();
    dirty.insert_all(still_dirty);
    let since_ms =
        dirty.oldest().map(|log| log.since_ms).into_iter().chain(shared.dirty_since_ms.get()).min();
    shared.dirty_since_ms.set(since_ms);
}
