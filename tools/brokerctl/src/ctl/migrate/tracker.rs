//! Per-partition progress, which the copy workers update and the main thread reports.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use uuid::Uuid;

use super::verification::Verification;
use crate::client::TopicPartition;

/// Roughly this many bytes before a checkpoint are compared again, in case the source has rewritten records
/// but not the checkpoint's batch.
const OVERLAP_BYTES: f64 = 256.0 * 1024.0;

/// Which records a run compares.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    #[default]
    All,
    /// Records that no earlier run has verified.
    Unverified,
    /// The last records that earlier runs copied, and all new records.
    TailAndNew,
    /// Only the last records that earlier runs copied.
    Tail,
}

/// The progress of one partition's migration.
#[derive(Debug, Clone)]
pub(crate) struct PartitionProgress {
    /// The target topic's `migration.source_id`, which identifies the source topic.
    pub source_id: String,
    /// The id of the source topic.
    pub topic_id: Uuid,
    /// The index of the worker that copies the partition.
    pub worker: usize,
    /// The source's log start offset.
    pub start: i64,
    /// The first offset that an empty copy should get. Records before it were deleted before the migration
    /// began.
    pub first_expected: i64,
    /// The source's last stable offset.
    pub last_stable: i64,
    /// The source's high watermark.
    pub end: i64,
    /// When the source's high watermark was last seen to change.
    pub end_changed_at: Instant,
    /// The target's log end offset, if known.
    pub target_end: Option<i64>,
    /// The value of `target_end` before a failed write made it unknown.
    pub last_target_end: Option<i64>,
    /// The highest log start offset that was sent to the target and acknowledged.
    pub sent_start_offset: i64,
    pub verification: Verification,
    /// Records from this offset on are not compared.
    pub check_limit: i64,
    /// Set while the checkpoint must be confirmed against the source, which may have restarted or changed its
    /// leader.
    pub unconfirmed_since: Option<Instant>,
    /// The estimated average size of an offset, in bytes.
    pub bytes_per_offset: f64,
    /// The latest transient error. A successful write clears it.
    pub last_error: Option<String>,
    /// Set once copying has stopped permanently.
    pub stop_reason: Option<StopReason>,
}

/// The reason why a partition is no longer copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The cutover has happened: the target topic accepts producers.
    Switched,
    /// The copy differs from its source. The message concerns the whole topic.
    Diverged(String),
    /// A non-retriable error occurred.
    Failed(String),
}

impl PartitionProgress {
    /// Starts from the source partition's offsets and size. The target's state is not known yet.
    pub(crate) fn new(
        source_id: String,
        topic_id: Uuid,
        (start, last_stable, end): (i64, i64, i64),
        bytes: u64,
    ) -> PartitionProgress {
        PartitionProgress {
            source_id,
            topic_id,
            worker: 0,
            start,
            first_expected: start,
            last_stable,
            end,
            end_changed_at: Instant::now(),
            target_end: None,
            last_target_end: None,
            sent_start_offset: 0,
            verification: Verification::default(),
            check_limit: i64::MAX,
            unconfirmed_since: Some(Instant::now()),
            bytes_per_offset: bytes as f64 / (end - start).max(1) as f64,
            last_error: None,
            stop_reason: None,
        }
    }

    /// The next offset to fetch from the source.
    pub(crate) fn position(&self) -> i64 {
        self.target_end.unwrap_or(0).max(self.start)
    }

    /// The last log end offset that the target confirmed. Unlike `target_end`, it survives a failed write.
    pub(crate) fn confirmed_end(&self) -> Option<i64> {
        self.target_end.or(self.last_target_end)
    }

    /// The number of offsets that remain to be copied.
    pub(crate) fn lag(&self) -> i64 {
        (self.end - self.position()).max(0)
    }

    /// The offsets that this run compares.
    pub(crate) fn offsets_to_check(&self) -> Range<i64> {
        self.start..self.target_end.unwrap_or(0).min(self.check_limit)
    }

    /// The next offset to compare.
    pub(crate) fn verified_end(&self) -> i64 {
        self.verification.checked.max(self.start)
    }

    /// Whether everything that was copied has been compared, and the source has not been unavailable since.
    pub(crate) fn is_verified(&self) -> bool {
        self.target_end.is_some()
            && self.unconfirmed_since.is_none()
            && self.verified_end() >= self.offsets_to_check().end
    }

    /// Records a transient error, after which the source may come back with a shorter log.
    pub(crate) fn record_error(&mut self, message: String) {
        (self.last_error, self.unconfirmed_since) = (Some(message), Some(Instant::now()));
    }

    /// Whether the target has reached the source's last stable offset.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.target_end.is_some_and(|target_end| target_end >= self.last_stable)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.stop_reason.is_none()
    }

    /// Records the offsets from a fetch response of the source.
    pub(crate) fn update_source_offsets(&mut self, start: i64, last_stable: i64, end: i64) {
        if end != self.end {
            self.end_changed_at = Instant::now();
        }
        (self.start, self.last_stable, self.end) = (start.max(self.start), last_stable, end);
    }
}

/// The state shared by the workers and the main thread.
#[derive(Debug, Default)]
pub(crate) struct ProgressTracker {
    partitions: Mutex<BTreeMap<TopicPartition, PartitionProgress>>,
    stopped: AtomicBool,
    is_verifying: AtomicBool,
    coverage: Mutex<Coverage>,
    /// Compacted source topics, which may have fewer records than were copied.
    compacted: Mutex<BTreeSet<String>>,
    counts: Mutex<Counts>,
    /// Offsets that the source deleted before they were copied, until they are reported.
    deleted: Mutex<Vec<(TopicPartition, Range<i64>)>>,
}

/// The totals of this run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts {
    /// Bytes that were copied.
    pub bytes: u64,
    /// The number of records verified as identical.
    pub identical: u64,
    /// The number of records that differ between the clusters.
    pub different: u64,
    /// Descriptions of the first differences.
    pub differences: Vec<String>,
}

impl ProgressTracker {
    pub(crate) fn partitions(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, PartitionProgress>> {
        self.partitions.lock().expect("no thread panics with the lock")
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("no thread panics with the lock")
    }

    /// Adds the partitions that are not tracked yet, and assigns them round-robin to `workers`.
    pub(crate) fn add(
        &self,
        partitions: impl IntoIterator<Item = (TopicPartition, PartitionProgress)>,
        workers: usize,
    ) {
        let mut tracked = self.partitions();
        for (partition, progress) in partitions {
            let worker = tracked.len() % workers.max(1);
            tracked.entry(partition).or_insert(PartitionProgress { worker, ..progress });
        }
    }

    pub(crate) fn update(&self, partition: &TopicPartition, change: impl FnOnce(&mut PartitionProgress)) {
        if let Some(progress) = self.partitions().get_mut(partition) {
            change(progress);
        }
    }

    /// Returns a snapshot of the worker's active partitions.
    pub(crate) fn assigned_to(&self, worker: usize) -> BTreeMap<TopicPartition, PartitionProgress> {
        let partitions = self.partitions();
        let assigned =
            partitions.iter().filter(|(_, progress)| progress.worker == worker && progress.is_active());
        assigned.map(|(partition, progress)| (partition.clone(), progress.clone())).collect()
    }

    /// Records that the source topic is compacted.
    pub(crate) fn mark_compacted(&self, topic: &str) {
        self.compacted.lock().expect("no thread panics with the lock").insert(topic.to_owned());
    }

    pub(crate) fn is_compacted(&self, topic: &str) -> bool {
        self.compacted.lock().expect("no thread panics with the lock").contains(topic)
    }

    /// Signals the workers to exit.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Chooses which records are compared. Call it before the workers start.
    pub(crate) fn set_coverage(&self, coverage: Coverage) {
        *self.coverage.lock().expect("no thread panics with the lock") = coverage;
    }

    /// Records the target's log end offset. The first call for a partition also determines where verification
    /// starts.
    pub(crate) fn set_target_end(&self, partition: &TopicPartition, end: i64) {
        let coverage = *self.coverage.lock().expect("no thread panics with the lock");
        self.update(partition, |progress| {
            if progress.confirmed_end().is_none() {
                let trusted = match coverage {
                    Coverage::All => 0,
                    Coverage::Unverified => progress.verification.checkpoint_end().min(end),
                    Coverage::TailAndNew | Coverage::Tail => end,
                };
                let overlap = ((OVERLAP_BYTES / progress.bytes_per_offset.max(1.0)) as i64).max(1);
                progress.verification.start_at(trusted.saturating_sub(overlap), progress.start);
                if coverage == Coverage::Tail {
                    progress.check_limit = end;
                }
            }
            progress.target_end = Some(end);
        });
    }

    /// Records the offsets that an append with the log start offset `start` skipped. Call it before
    /// [`ProgressTracker::set_target_end`].
    pub(crate) fn record_deleted_before(&self, partition: &TopicPartition, start: i64) {
        let expected = |progress: &PartitionProgress| Some(progress.target_end?.max(progress.first_expected));
        let expected = self.partitions().get(partition).and_then(expected);
        if let Some(expected) = expected.filter(|expected| *expected < start) {
            self.deleted
                .lock()
                .expect("no thread panics with the lock")
                .push((partition.clone(), expected..start));
        }
    }

    /// Removes and returns the offsets that the source deleted before they were copied.
    pub(crate) fn take_deleted(&self) -> Vec<(TopicPartition, Range<i64>)> {
        std::mem::take(&mut self.deleted.lock().expect("no thread panics with the lock"))
    }

    /// Makes the workers verify records in addition to copying them.
    pub(crate) fn start_verifying(&self) {
        self.is_verifying.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_verifying(&self) -> bool {
        self.is_verifying.load(Ordering::Relaxed)
    }
}
