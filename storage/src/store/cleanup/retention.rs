//! Retention: deletion of the oldest segments by time and size.

use crate::clock::ValidatedWallClockMs;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition::cleanup::retention::{RetentionDecision, RetentionReason};
use crate::partition::directory::remove_segment;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::segment::SegmentMeta;
use crate::retained::SegmentPosition;
use crate::store::ShardStore;
use crate::store::write::flusher::checkpoint_logs;
use crate::wake::yield_now;
use std::rc::Rc;

const LOGGER: &str = "storage::store::retention";

/// The result of a retention run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionReport {
    pub deleted_segments: usize,
    pub deleted_bytes: u64,
    /// The number of partitions checked.
    pub partitions: usize,
}

impl<D: Disk> ShardStore<D> {
    /// Deletes the segments that exceed the retention limits, and expires idle producers. Yields regularly,
    /// so that produce requests continue meanwhile.
    ///
    /// # Errors
    /// A disk error. Earlier deletions remain in effect.
    pub async fn enforce_retention(
        &self,
        now_ms: ValidatedWallClockMs,
    ) -> Result<RetentionReport, StorageError> {
        let mut report = RetentionReport::default();
        // After a crash, a change of the shard count restarts from checkpoints that list the current
        // segments, so those segments must not change.
        if self.shared.flags.migrating.get() {
            return Ok(report);
        }
        self.shared.expire_producers();
        let count = self.shared.logs.borrow().len();
        for index in 0..count as u32 {
            let Some(log) = self.shared.log(index) else { continue };
            report.partitions += 1;
            self.enforce_log_retention(&log, now_ms.0, &mut report).await?;
            if index % 256 == 255 {
                yield_now().await;
            }
        }
        Ok(report)
    }

    pub(crate) async fn enforce_log_retention(
        &self,
        log: &Rc<LogInner<D>>,
        now_ms: i64,
        report: &mut RetentionReport,
    ) -> Result<(), StorageError> {
        let (mut detached, mut has_flushed) = (Vec::new(), false);
        loop {
            match log.retention_decision(now_ms) {
                RetentionDecision::Keep => break,
                RetentionDecision::NeedTimestamp if self.shared.flags.closing.get() => break,
                RetentionDecision::NeedTimestamp => {
                    let first = log.state.borrow().segments[0];
                    // Verification reads the whole segment, so free the space of the earlier ones first.
                    if first.is_timestamp_unverified {
                        self.remove_detached(log, std::mem::take(&mut detached), report).await?;
                    }
                    let handle = PartitionLog { inner: Rc::clone(log) };
                    match handle.load_or_verify_timestamp(first.base_offset).await {
                        Ok(true) => {}
                        Err(ReadError::Storage(error)) if !log.state.borrow().is_damaged() => {
                            return Err(error);
                        }
                        Ok(false) | Err(_) => break,
                    }
                }
                // Flush only once: the disk may be full, or producers may keep sending records that have
                // already expired.
                RetentionDecision::NeedFlush if has_flushed => break,
                RetentionDecision::NeedFlush => {
                    log.flush_early().await?;
                    has_flushed = true;
                }
                RetentionDecision::DeleteFirst(reason) => {
                    let _lock = self.shared.lock_maintenance().await;
                    // A flush may have extended the segment during the wait for the lock.
                    if log.retention_decision(now_ms) != RetentionDecision::DeleteFirst(reason) {
                        continue;
                    }
                    if !self.detach_first_segment(log, reason, now_ms, &mut detached).await? {
                        break;
                    }
                }
            }
        }
        self.remove_detached(log, detached, report).await
    }

    /// Deletes or recycles the files of segments that no longer belong to the log.
    async fn remove_detached(
        &self,
        log: &Rc<LogInner<D>>,
        detached: Vec<SegmentMeta>,
        report: &mut RetentionReport,
    ) -> Result<(), StorageError> {
        if detached.is_empty() {
            return Ok(());
        }
        let _lock = self.shared.lock_maintenance().await;
        // A checkpoint that names a segment must not outlive it.
        checkpoint_logs(&self.shared, &self.checkpoints, &[log.index]).await?;
        for segment in detached {
            self.shared.retained.discard(log.id, SegmentPosition::segment(segment.base_offset));
            let recycled = async {
                if log.wants_spare(&segment) {
                    self.write_downgrade_guard().await?;
                    log.keep_as_spare(&segment).await?;
                }
                Ok::<(), StorageError>(())
            };
            let recycled = recycled.await;
            let removed = remove_segment(&self.shared.disk, &log.directory(), segment.base_offset).await;
            // Evict the file only after its removal, because a reader may have opened it meanwhile.
            self.shared.files.remove(log.segment_key(&segment));
            removed?;
            recycled?;
            report.deleted_segments += 1;
            report.deleted_bytes += segment.size;
        }
        self.shared.retained.try_sync_tombstones().await
    }

    /// Removes the oldest segment from the log and adds it to `detached`. Returns false if that is not
    /// possible now.
    async fn detach_first_segment(
        &self,
        log: &Rc<LogInner<D>>,
        reason: RetentionReason,
        now_ms: i64,
        detached: &mut Vec<SegmentMeta>,
    ) -> Result<bool, StorageError> {
        let is_active = log.state.borrow().segments.len() == 1;
        if is_active {
            let _write_guard = log.lock_writes().await;
            // Large batches are written to segments without the maintenance lock.
            if log.retention_decision(now_ms) != RetentionDecision::DeleteFirst(reason) {
                return Ok(false);
            }
            // The large-batch writer may also have rolled the segment during the wait for the lock.
            if log.state.borrow().segments.len() == 1 {
                log.roll().await?;
            }
        }
        let commit = {
            let mut state = log.state.borrow_mut();
            let first_end = state.segments[1].base_offset;
            if first_end > state.log_start {
                match log.advance_log_start(&mut state, first_end) {
                    Ok(commit) => Some(commit),
                    // The journal is full or closed: the next run tries again.
                    Err(StorageError::Journal(_)) => return Ok(false),
                    Err(error) => return Err(error),
                }
            } else {
                None
            }
        };
        if let Some(commit) = commit {
            self.durable(commit).await?;
        }
        let segment = {
            let mut state = log.state.borrow_mut();
            assert!(
                state.segments[1].base_offset <= state.log_start,
                "{}: the segment still has records above the log start offset",
                log.id
            );
            state.remove_first_segment()
        };
        tracing::info!(
            target: LOGGER,
            partition = %format_args!("{}-{}", log.topic, log.id.partition),
            base_offset = segment.base_offset.0, bytes = segment.size, ?reason, "segment deleted"
        );
        detached.push(segment);
        Ok(true)
    }
}
