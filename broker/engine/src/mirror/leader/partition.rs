//! The progress of a mirrored partition during one local leader epoch.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coord::metadata::MetadataImage;
use coord::metadata::mirror::{
    Divergence, FirstCopy, Mirror, MirrorPartition, PartitionState, Problem, ProblemKind,
};
use coord::mirror::PartitionStatus;
use coord::planted::PlantedBug;
use protocol::ErrorCode;
use storage::config::WriteAccess;
use storage::disk::Disk;
use storage::{LeaderEpoch, LogConfig, MonotonicMs, Offset, PartitionLog, TopicIdPartition};

use super::ticks_ms;
use crate::data::leader_log::LeaderLog;
use crate::mirror::MirrorHost;
use crate::replication::log_start;

/// How long records that were missed stay in the status.
const MISSED_NOTICE_TICKS: i64 = 3600;
/// The lag that a compacted partition is always allowed, because progress is noted only once per tick.
const COMPACTION_LAG_TICKS_MIN: i64 = 5;
/// How long after a gap a lower `delete.retention.ms` may still arrive from the source.
const CONFIG_DELAY_TICKS_MAX: i64 = 60;

/// What the partitions of a topic share.
#[derive(Default)]
pub(super) struct Topic {
    pub name: String,
    pub mirror: String,
    pub copied_bytes: Cell<u64>,
    pub copied_records: Cell<u64>,
}

pub(super) struct Partition {
    pub id: TopicIdPartition,
    pub source_id: TopicIdPartition,
    pub leader_epoch: LeaderEpoch,
    pub topic: Rc<Topic>,
    /// The source's leader and leader epoch, while a fetcher has the partition.
    pub route: Cell<Option<(i32, LeaderEpoch)>>,
    /// Only the fetcher that was given this number may append.
    pub assignment: Cell<u64>,
    pub is_verified: Cell<bool>,
    /// The source's offsets, as of the last verified response.
    pub source_start: Cell<Option<Offset>>,
    pub source_end: Cell<Option<Offset>>,
    /// See [`PartitionStatus::gap_end`]. `None` until the first append.
    pub gap_end: Cell<Option<Offset>>,
    /// `None` unless the partition should be copied.
    pub contact_ms: Cell<Option<MonotonicMs>>,
    /// The wall-clock time up to which the source's records are known to be copied.
    pub caught_up_ms: Cell<Option<i64>>,
    /// For a bucket: the time of the restore point that the latest response came from.
    pub point_ms: Cell<Option<i64>>,
    /// See [`MirrorPartition::first_copy`].
    pub first_copy: Cell<Option<FirstCopy>>,
    /// Whether the source is known to compact the topic, although the copy does not have that policy yet.
    pub source_compacts: Cell<bool>,
    /// When a gap of compaction was recently copied with the largest lag, and that lag in milliseconds.
    pub gap_lag: Cell<Option<(MonotonicMs, i64)>>,
    /// When the source was last found to have deleted records that were not copied.
    pub missed_ms: Cell<Option<MonotonicMs>>,
    /// A divergence that the metadata does not have yet.
    pub divergence: RefCell<Option<Divergence>>,
    pub problem: RefCell<Option<Problem>>,
}

impl Partition {
    pub(super) fn new(
        id: TopicIdPartition,
        source_id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        topic: Rc<Topic>,
    ) -> Partition {
        Partition {
            id,
            source_id,
            leader_epoch,
            topic,
            route: Cell::default(),
            assignment: Cell::default(),
            is_verified: Cell::default(),
            source_start: Cell::default(),
            source_end: Cell::default(),
            gap_end: Cell::default(),
            contact_ms: Cell::default(),
            caught_up_ms: Cell::default(),
            point_ms: Cell::default(),
            first_copy: Cell::default(),
            source_compacts: Cell::default(),
            gap_lag: Cell::default(),
            missed_ms: Cell::default(),
            divergence: RefCell::default(),
            problem: RefCell::default(),
        }
    }

    /// Takes the partition from its fetcher, so that a delayed response has no effect.
    pub(super) fn unassign(&self) {
        self.route.set(None);
        self.is_verified.set(false);
        self.assignment.set(self.assignment.get() + 1);
    }

    /// A problem of this partition's topic. It omits the partition, so that equal problems are reported once.
    pub(super) fn problem(&self, kind: ProblemKind, message: impl ToString) -> Problem {
        Problem::new(kind, &self.topic.name, message)
    }

    pub(super) fn append_problem(&self, cause: impl std::fmt::Display) -> Problem {
        self.problem(ProblemKind::Append, format!("cannot append to the local log: {cause}"))
    }

    /// The partition's mirror and state, if this broker still leads it in the same epoch.
    pub(super) fn state<'a>(&self, image: &'a MetadataImage) -> Option<(&'a Mirror, &'a MirrorPartition)> {
        image.partition(self.id).filter(|state| state.leader_epoch == self.leader_epoch)?;
        let mirror = image.mirrors().get(&self.topic.mirror)?;
        Some((mirror, mirror.partition(self.id)?))
    }

    /// Whether the metadata allows copying.
    pub(super) fn is_copying(&self, image: &MetadataImage) -> bool {
        self.state(image).is_some_and(|(mirror, partition)| {
            mirror.status.phase.is_copying() && partition.state == PartitionState::Copying
        })
    }

    /// The log, if it is a copy whose leader is ready. It must not be kept across an `await`.
    pub(super) fn log<H: MirrorHost>(&self, host: &H) -> Result<LeaderLog<H::Disk>, Problem> {
        let not_ready = || self.append_problem("its leader is not ready");
        let log = host.store().partition(&self.id).ok_or_else(not_ready)?;
        log.check_readable().map_err(|error| self.append_problem(error))?;
        let is_leader = |replica: Rc<crate::replication::HostedReplica<H::Disk>>| {
            replica.leader_epoch() == self.leader_epoch && replica.check_append(false).is_ok()
        };
        let is_ready = log.config().access == WriteAccess::Copy
            && (!log.is_replicated() || host.replicas().get(&self.id).is_some_and(is_leader));
        LeaderLog::new(host, log).ok().filter(|_| is_ready).ok_or_else(not_ready)
    }

    /// Deletes the records before `start`. Nothing depends on the followers' confirmation.
    pub(super) async fn delete_records<H: MirrorHost>(
        &self,
        host: &Rc<H>,
        start: Offset,
    ) -> Result<(), Problem> {
        let log = self.log(&**host)?.log().clone();
        if log.offsets().log_start_offset < start {
            let deleted = crate::remote::delete_records(host, &log, start).await;
            let start = deleted.map_err(|code| self.append_problem(code))?;
            drop(log_start::on_records_deleted(host, &self.id, start));
        }
        Ok(())
    }

    /// Fails if the log cannot commit new records.
    pub(super) fn check_replicas(&self, host: &impl MirrorHost) -> Result<(), Problem> {
        match host.replicas().get(&self.id).is_none_or(|replica| replica.has_min_isr()) {
            true => Ok(()),
            false => Err(self.append_problem(ErrorCode::NOT_ENOUGH_REPLICAS)),
        }
    }

    /// Like [`may_be_compacted`], but also if only the source has that policy so far.
    pub(super) fn may_be_compacted(&self, config: &LogConfig) -> bool {
        may_be_compacted(config) || self.source_compacts.get()
    }

    fn lag_ms(&self, host: &impl MirrorHost) -> Option<i64> {
        Some(self.point_ms.get().unwrap_or_else(|| host.wall_clock_ms().0) - self.caught_up_ms.get()?)
    }

    /// Whether the log had all of the source's records a few seconds ago.
    pub(super) fn is_caught_up(&self, host: &impl MirrorHost) -> bool {
        self.lag_ms(host).is_some_and(|lag_ms| lag_ms <= ticks_ms(host, COMPACTION_LAG_TICKS_MIN))
    }

    /// Called before a gap is copied where the source has been compacted.
    pub(super) fn on_compaction_gap(&self, host: &impl MirrorHost) {
        let lag_ms = self.lag_ms(host).unwrap_or(0);
        if self.recent_gap_lag_ms(host).is_none_or(|largest_ms| largest_ms <= lag_ms) {
            self.gap_lag.set(Some((host.now_ms(), lag_ms)));
        }
    }

    fn recent_gap_lag_ms(&self, host: &impl MirrorHost) -> Option<i64> {
        let (time_ms, lag_ms) = self.gap_lag.get()?;
        (host.now_ms() - time_ms < ticks_ms(host, CONFIG_DELAY_TICKS_MAX)).then_some(lag_ms)
    }

    /// If the copy was behind for too long at a gap, the source may have removed tombstones and markers whose older
    /// records the copy has. The source's configs arrive later than its records, so this is checked repeatedly.
    pub(super) fn missed_tombstones(&self, host: &impl MirrorHost) -> Option<Divergence> {
        let (lag_ms, config) = (self.recent_gap_lag_ms(host)?, host.store().partition(&self.id)?.config());
        let is_too_late = self.may_be_compacted(&config)
            && !config.planted.has(PlantedBug::MissedTombstonesIgnored)
            && lag_ms > lag_ms_max(host, &config);
        is_too_late.then_some(Divergence::MissedTombstones(config.delete_retention_ms))
    }

    pub(super) fn status(&self, host: &impl MirrorHost) -> Option<PartitionStatus> {
        let (image, log) = (host.image(), host.store().partition(&self.id)?);
        let (_, state) = self.state(&image)?;
        let (offsets, source_start) = (log.offsets(), self.source_start.get());
        let is_trimmed = source_start.is_some_and(|start| lacks_records(state, &log, start));
        let is_recent =
            |time_ms: &MonotonicMs| host.now_ms() - *time_ms < ticks_ms(host, MISSED_NOTICE_TICKS);
        let missed = self.missed_ms.get().filter(is_recent).map(|_| {
            let message =
                "the source deleted records before they were copied; raise its retention, or reduce the lag";
            self.problem(ProblemKind::RecordsMissed, message)
        });
        let kept = source_start.filter(|start| offsets.log_start_offset < *start && *start <= state.kept_below).map(|_| {
            let message = "the source lacked the oldest records when it took over; they are kept here until it deletes later ones";
            self.problem(ProblemKind::Notice, message)
        });
        let is_verified = self.is_verified.get() && self.missed_tombstones(host).is_none();
        let is_empty = offsets.log_start_offset == offsets.log_end_offset;
        // Unlike the lag, this allows for a restore point that the leader has not seen yet.
        let is_old = |time_ms| host.wall_clock_ms().0 - time_ms > lag_ms_max(host, &log.config());
        Some(PartitionStatus {
            id: self.id,
            log_start_offset: offsets.log_start_offset,
            high_watermark: offsets.high_watermark,
            source_end: self.source_end.get(),
            verified_epoch: self.route.get().filter(|_| is_verified).map(|(_, epoch)| epoch),
            gap_end: self.gap_end.get().unwrap_or(offsets.log_end_offset),
            is_caught_up: is_empty || self.is_caught_up(host),
            is_overdue: !is_empty && self.caught_up_ms.get().is_none_or(is_old),
            is_trimmed,
            is_damaged: log.is_damaged() || !crate::remote::missing_offsets(host, &log).is_empty(),
            problem: self.problem.borrow().clone().or(missed).or(kept),
        })
    }
}

/// The lag up to which no tombstone is missed. Their retention counts from the start of a compaction pass, which
/// may still serve the older records.
fn lag_ms_max(host: &impl MirrorHost, config: &LogConfig) -> i64 {
    (config.delete_retention_ms / 2).max(ticks_ms(host, COMPACTION_LAG_TICKS_MIN))
}

/// Whether the source may have compacted a copy's records. After the source has stopped compacting, a copy
/// has no cleanup policy until it has caught up.
pub(in crate::mirror) fn may_be_compacted(config: &LogConfig) -> bool {
    config.cleanup_compact || !config.cleanup_delete
}

/// Whether the source may have records that were given up in the copy, or deleted or compacted there in a drill.
pub(in crate::mirror) fn lacks_records<D: Disk>(
    state: &MirrorPartition,
    log: &PartitionLog<D>,
    source_start: Offset,
) -> bool {
    let is_trimmed = || {
        source_start < log.offsets().log_start_offset
            || !log.config().cleanup_compact && source_start < log.clean_end()
    };
    state.lost.as_ref().is_some_and(|lost| source_start < lost.end) || state.may_be_trimmed && is_trimmed()
}
