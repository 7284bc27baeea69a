//! How far each partition has come: written by the workers that copy, read by who reports.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use uuid::Uuid;

use super::verification::Verification;
use crate::client::TopicPartition;

/// About this much before a checkpoint is compared again, in case the source has rewritten records but not the checkpoint's batch.
const OVERLAP_BYTES: f64 = 256.0 * 1024.0;

/// Which records a run compares.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Coverage {
    /// All of them.
    #[default]
    All,
    /// Those that no earlier run has verified.
    Unverified,
    /// The last ones that earlier runs have copied, and new ones.
    TailAndNew,
    /// Only the last ones that earlier runs have copied.
    Tail,
}

/// One partition that is being copied.
#[derive(Debug, Clone)]
pub struct Copying {
    /// The original's id: the `migration.source` of the copy's topic.
    pub source: String,
    /// The id of the source topic.
    pub topic_id: Uuid,
    /// Which worker copies it.
    pub worker: usize,
    /// The original's first offset.
    pub start: i64,
    /// The first offset that an empty copy should get. Records before it were deleted before the migration began.
    pub first_expected: i64,
    /// The end of what no open transaction holds back in the original.
    pub stable: i64,
    /// The original's end.
    pub end: i64,
    /// When that was last seen to move.
    pub moved: Instant,
    /// The copy's end, once it is known.
    pub copied: Option<i64>,
    /// The value of `copied` before a failed write made it unknown.
    pub last_copied: Option<i64>,
    /// Where the copy has been told to begin.
    pub told_start: i64,
    /// How far both were compared.
    pub verification: Verification,
    /// Records from this offset on are not compared.
    pub check_limit: i64,
    /// Since when the source has to confirm the checkpoint, because it may have restarted or changed its leader.
    pub unconfirmed_since: Option<Instant>,
    /// About how many bytes an offset stands for.
    pub bytes_per_offset: f64,
    /// What keeps it from going on at present.
    pub trouble: Option<String>,
    /// Why it does not go on at all.
    pub ended: Option<Ended>,
}

/// Why a partition is not copied any further.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// The topic takes records of producers now.
    Switched,
    /// The copy differs from its source. The message concerns the whole topic.
    Diverged(String),
    /// This.
    Failed(String),
}

impl Copying {
    /// One of which nothing is known but its original.
    pub fn new(source: String, topic_id: Uuid, (start, stable, end): (i64, i64, i64), bytes: u64) -> Copying {
        Copying {
            source,
            topic_id,
            worker: 0,
            start,
            first_expected: start,
            stable,
            end,
            moved: Instant::now(),
            copied: None,
            last_copied: None,
            told_start: 0,
            verification: Verification::default(),
            check_limit: i64::MAX,
            unconfirmed_since: Some(Instant::now()),
            bytes_per_offset: bytes as f64 / (end - start).max(1) as f64,
            trouble: None,
            ended: None,
        }
    }

    /// Where copying goes on.
    pub fn position(&self) -> i64 {
        self.copied.unwrap_or(0).max(self.start)
    }

    /// The last log end offset that the target confirmed. Unlike `copied`, it survives a failed write.
    pub fn confirmed_end(&self) -> Option<i64> {
        self.copied.or(self.last_copied)
    }

    /// Offsets that the copy lacks.
    pub fn behind(&self) -> i64 {
        (self.end - self.position()).max(0)
    }

    /// The offsets that this run compares.
    pub fn offsets_to_check(&self) -> Range<i64> {
        self.start..self.copied.unwrap_or(0).min(self.check_limit)
    }

    /// The next offset to compare.
    pub fn checked(&self) -> i64 {
        self.verification.checked.max(self.start)
    }

    /// Whether everything that was copied has been compared, and the source has not been unavailable since.
    pub fn is_verified(&self) -> bool {
        self.copied.is_some()
            && self.unconfirmed_since.is_none()
            && self.checked() >= self.offsets_to_check().end
    }

    /// Notes a failure, after which the source may come back with a shorter log.
    pub fn note_trouble(&mut self, trouble: String) {
        (self.trouble, self.unconfirmed_since) = (Some(trouble), Some(Instant::now()));
    }

    /// Whether the copy has all that can be copied now.
    pub fn is_caught_up(&self) -> bool {
        self.copied.is_some_and(|copied| copied >= self.stable)
    }

    /// Whether somebody still copies it.
    pub fn is_going_on(&self) -> bool {
        self.ended.is_none()
    }

    /// The original has been looked at.
    pub fn looked(&mut self, start: i64, stable: i64, end: i64) {
        if end != self.end {
            self.moved = Instant::now();
        }
        (self.start, self.stable, self.end) = (start.max(self.start), stable, end);
    }
}

/// What all have in common.
#[derive(Debug, Default)]
pub struct Board {
    partitions: Mutex<BTreeMap<TopicPartition, Copying>>,
    stopped: AtomicBool,
    checks: AtomicBool,
    coverage: Mutex<Coverage>,
    /// Topics whose originals may have fewer records than were copied.
    compacted: Mutex<BTreeSet<String>>,
    counts: Mutex<Counts>,
    /// Offsets that the source deleted before they were copied, until they are reported.
    deleted: Mutex<Vec<(TopicPartition, Range<i64>)>>,
}

/// What was done so far.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    /// Bytes that were copied.
    pub bytes: u64,
    /// Records that were compared and are the same.
    pub same: u64,
    /// Records that are not the same in both.
    pub different: u64,
    /// The first of them, in words.
    pub differences: Vec<String>,
}

impl Board {
    /// All partitions.
    pub fn partitions(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Copying>> {
        self.partitions.lock().expect("nobody panics with it")
    }

    /// What was done.
    pub fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect("nobody panics with it")
    }

    /// Adds partitions that are not there yet, spread over `workers`.
    pub fn add(&self, partitions: impl IntoIterator<Item = (TopicPartition, Copying)>, workers: usize) {
        let mut known = self.partitions();
        for (partition, copying) in partitions {
            let worker = known.len() % workers.max(1);
            known.entry(partition).or_insert(Copying { worker, ..copying });
        }
    }

    /// Changes one partition.
    pub fn update(&self, partition: &TopicPartition, change: impl FnOnce(&mut Copying)) {
        if let Some(copying) = self.partitions().get_mut(partition) {
            change(copying);
        }
    }

    /// What a worker is to copy.
    pub fn of(&self, worker: usize) -> BTreeMap<TopicPartition, Copying> {
        let partitions = self.partitions();
        let own = partitions.iter().filter(|(_, copying)| copying.worker == worker && copying.is_going_on());
        own.map(|(partition, copying)| (partition.clone(), copying.clone())).collect()
    }

    /// The topic is compacted in the old cluster.
    pub fn note_compacted(&self, topic: &str) {
        self.compacted.lock().expect("nobody panics with it").insert(topic.to_owned());
    }

    /// Whether it is.
    pub fn is_compacted(&self, topic: &str) -> bool {
        self.compacted.lock().expect("nobody panics with it").contains(topic)
    }

    /// The workers are to come to their end.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Whether they are.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Chooses which records are compared. Call it before the workers start.
    pub fn set_coverage(&self, coverage: Coverage) {
        *self.coverage.lock().expect("no thread panics with the lock") = coverage;
    }

    /// The copy of a partition ends here.
    pub fn found(&self, partition: &TopicPartition, end: i64) {
        let coverage = *self.coverage.lock().expect("no thread panics with the lock");
        self.update(partition, |copying| {
            if copying.confirmed_end().is_none() {
                let trusted = match coverage {
                    Coverage::All => 0,
                    Coverage::Unverified => copying.verification.checkpoint_end().min(end),
                    Coverage::TailAndNew | Coverage::Tail => end,
                };
                let overlap = ((OVERLAP_BYTES / copying.bytes_per_offset.max(1.0)) as i64).max(1);
                copying.verification.start_at(trusted.saturating_sub(overlap), copying.start);
                if coverage == Coverage::Tail {
                    copying.check_limit = end;
                }
            }
            copying.copied = Some(end);
        });
    }

    /// Records the offsets that an append with the log start offset `start` skipped. Call it before [`Board::found`].
    pub fn note_deleted_before(&self, partition: &TopicPartition, start: i64) {
        let expected = |copying: &Copying| Some(copying.copied?.max(copying.first_expected));
        let expected = self.partitions().get(partition).and_then(expected);
        if let Some(expected) = expected.filter(|expected| *expected < start) {
            self.deleted
                .lock()
                .expect("no thread panics with the lock")
                .push((partition.clone(), expected..start));
        }
    }

    /// Removes and returns the offsets that the source deleted before they were copied.
    pub fn take_deleted(&self) -> Vec<(TopicPartition, Range<i64>)> {
        std::mem::take(&mut self.deleted.lock().expect("no thread panics with the lock"))
    }

    /// From now on the workers compare what is copied, too.
    pub fn begin_checks(&self) {
        self.checks.store(true, Ordering::Relaxed);
    }

    /// Whether they do.
    pub fn checks(&self) -> bool {
        self.checks.load(Ordering::Relaxed)
    }
}
