//! Group sync: thousands of logs with little data each are written individually, but synced with one
//! `syncfs`.
//!
//! Syncing a file costs one or two disk operations and a kernel worker wakeup, regardless of its size. The
//! first flush of a log needs four syncs, including those of directories and the metadata file. For 10,000
//! logs they take ten seconds, during which the journal's ring fills up. `syncfs` writes all dirty inodes and
//! directories in parallel, and flushes the disk once.
//!
//! The write locks of a group are acquired in one step without waiting, and busy logs are skipped. Waiting
//! could deadlock: a commit may be waiting for a large batch of one log
//! ([`large_batches`](super::large_batches)), while the writer of another waits for that commit. The locks
//! are held until the sync completes, because the next writer assumes that all data below the end of the
//! segment is durable.

use super::flusher::{FLUSH_CONCURRENCY, for_each};
use crate::disk::{Disk, DiskFile, FsOperation};
use crate::error::StorageError;
use crate::partition::directory::{creation_steps, metadata_rename_step};
use crate::partition::log::LogInner;
use crate::partition::segment::SegmentMeta;
use crate::store::shared::{Shared, add};
use std::{cell::RefCell, rc::Rc};

/// The maximum number of logs per sync. They stay locked until it completes.
const GROUP_LOGS_MAX: usize = 1024;
/// The maximum number of new logs per sync while commits are frequent and the utilization of the journal and
/// the cache is low: a commit waits behind the sync of all their new inodes.
const GROUP_NEW_LOGS_MAX: usize = 16;
/// A log with more unflushed data than this is synced individually.
const LOG_BYTES_MAX: u64 = 1 << 20;

/// Flushes the commits up to `up_to` for those logs that benefit from a group sync. Returns the other logs.
pub(crate) async fn flush<D: Disk>(
    shared: &Rc<Shared<D>>,
    logs: Vec<Rc<LogInner<D>>>,
    up_to: u64,
) -> Result<Vec<Rc<LogInner<D>>>, StorageError> {
    if !should_group_sync(shared, logs.len()) {
        return Ok(logs);
    }
    let (grouped, mut ungrouped): (Vec<_>, Vec<_>) =
        logs.into_iter().partition(|log| log.can_join_group(up_to));
    for group in grouped.chunks(GROUP_LOGS_MAX) {
        if !should_group_sync(shared, group.len()) {
            ungrouped.extend_from_slice(group);
            continue;
        }
        let mut rest = group;
        while !rest.is_empty() {
            let (part, later) = rest.split_at(logs_per_sync(shared, rest));
            ungrouped.extend(flush_group(shared, part, up_to).await?);
            rest = later;
        }
    }
    Ok(ungrouped)
}

/// How many of `logs` to flush next.
fn logs_per_sync<D: Disk>(shared: &Shared<D>, logs: &[Rc<LogInner<D>>]) -> usize {
    let mut new = (0..logs.len()).filter(|index| !logs[*index].state.borrow().has_directory);
    new.nth(GROUP_NEW_LOGS_MAX).filter(|_| shared.should_pace_file_creation()).unwrap_or(logs.len())
}

/// Whether this many logs should be synced with one `syncfs`.
fn should_group_sync<D: Disk>(shared: &Shared<D>, logs: usize) -> bool {
    shared.flags.can_sync_all.get() && logs >= shared.config.group_sync_min_logs.max(1)
}

/// Syncs the data that recovery has accepted from the segments of `logs`.
pub(crate) async fn sync_recovered<D: Disk>(
    shared: &Shared<D>,
    logs: &[Rc<LogInner<D>>],
) -> Result<(), StorageError> {
    let ungrouped = match logs {
        [first, ..] if should_group_sync(shared, logs.len()) => {
            shared.disk.sync_all(&shared.topics_dir()).await?;
            // Only the sync of a file is guaranteed to flush the disk's cache.
            std::slice::from_ref(first)
        }
        logs => logs,
    };
    for_each(ungrouped, shared.config.log_concurrency(FLUSH_CONCURRENCY), async |log| {
        let synced = log.sync_recovered().await;
        shared.files.remove_log(log.index);
        synced
    })
    .await
}

/// Flushes a group of logs. Returns the logs that were skipped because they have another writer or a pending
/// large batch.
async fn flush_group<D: Disk>(
    shared: &Shared<D>,
    group: &[Rc<LogInner<D>>],
    up_to: u64,
) -> Result<Vec<Rc<LogInner<D>>>, StorageError> {
    let (mut locked, mut busy, mut guards) = (Vec::new(), Vec::new(), Vec::new());
    for log in group {
        // Since the groups were formed, a commit may have begun to wait for this log.
        let blocks_commit = log.state.borrow().has_pending_large_batch();
        match if blocks_commit { None } else { log.try_lock_writes() } {
            None => busy.push(Rc::clone(log)),
            Some(guard) => {
                guards.push(guard);
                locked.push(Rc::clone(log));
            }
        }
    }
    let written = RefCell::new(None);
    let write = async |log: &LogInner<D>| {
        let mut unsynced = None;
        let outcome = log.write_in_group(up_to, &mut unsynced).await;
        if unsynced.is_some() {
            written.replace(unsynced);
        }
        outcome
    };
    let outcome = match create_files(shared, &locked).await {
        Ok(()) => for_each(&locked, shared.config.log_concurrency(FLUSH_CONCURRENCY), write).await,
        failed => failed,
    };
    // Sync even after an error, because nothing else would sync the completed writes.
    sync(shared, written.take()).await?;
    outcome.map(|()| busy)
}

/// Creates missing directories and first segments. Their names become durable with the group's sync.
async fn create_files<D: Disk>(shared: &Shared<D>, logs: &[Rc<LogInner<D>>]) -> Result<(), StorageError> {
    shared.retained.sync_tombstones().await?;
    let has_directory = |log: &&Rc<LogInner<D>>| log.state.borrow().has_directory;
    let has_segment = |log: &&Rc<LogInner<D>>| !log.state.borrow().segments.is_empty();
    let new: Vec<_> = logs.iter().filter(|log| !has_directory(log)).collect();
    if !new.is_empty() {
        let steps = new.iter().flat_map(|log| creation_steps(&log.directory(), log.id.topic_id)).collect();
        shared.disk.execute_batch(steps).await?;
        sync(shared, None).await?;
    }
    let renames = new.iter().map(|log| metadata_rename_step(&log.directory()));
    let segments = logs.iter().filter(|log| !has_segment(log)).map(|log| {
        let base_offset = log.state.borrow().written_end;
        FsOperation::WriteFile(log.segment_file(base_offset, "log"), Vec::new())
    });
    let steps: Vec<_> = renames.chain(segments).collect();
    if !steps.is_empty() {
        shared.disk.execute_batch(steps).await?;
    }
    new.iter().for_each(|log| log.state.borrow_mut().on_directory_created());
    Ok(())
}

/// Syncs the file system. `written` is any one of the files that were written.
async fn sync<D: Disk>(shared: &Shared<D>, written: Option<Rc<D::File>>) -> Result<(), StorageError> {
    shared.disk.sync_all(&shared.topics_dir()).await?;
    add(&shared.counters.segment_syncs, 1);
    if let Some(file) = written {
        // A file system whose metadata is unchanged may skip flushing the disk's cache. The sync of a file
        // never does.
        file.sync_data().await?;
        add(&shared.counters.segment_syncs, 1);
    }
    Ok(())
}

impl<D: Disk> LogInner<D> {
    /// Whether the log has only a little unflushed data in the commits up to `up_to`, and has had no direct
    /// writes, which can block a commit, since it was last fully flushed.
    fn can_join_group(&self, up_to: u64) -> bool {
        let state = self.state.borrow();
        let mut bytes = 0;
        let pending = state.tail.iter_from(state.written_end).take_while(|batch| batch.commit <= up_to);
        let is_small = pending.map(|batch| u64::from(batch.size)).all(|size| {
            bytes += size;
            bytes <= LOG_BYTES_MAX
        });
        bytes > 0 && is_small && state.large_batches.is_none() && state.is_online()
    }

    /// Writes all batches of the commits up to `up_to`. A full segment is closed durably; everything else is
    /// left unsynced.
    async fn write_in_group(
        &self,
        up_to: u64,
        unsynced: &mut Option<Rc<D::File>>,
    ) -> Result<(), StorageError> {
        let roll = async || {
            if !self.state.borrow().segments.is_empty() {
                return self.roll().await;
            }
            // `create_files` has created the file. Evict any cached handle to an earlier file of the same
            // name.
            let new = SegmentMeta::new(self.state.borrow().written_end);
            self.shared.files.remove(self.segment_key(&new));
            self.state.borrow_mut().on_segment_opened();
            Ok(())
        };
        self.write_pending(up_to, roll, unsynced).await
    }
}
