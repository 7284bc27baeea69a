//! A replica with its log, its work queue and its waiting producers.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use coord::planted::{Planted, PlantedBug};
use coord::replica::{
    Append, LeaderPositions, LogGeneration, LogPositions, PartitionState, ProduceRejection, Replica,
    ReplicaConfig, Role,
};
use coord::types::BrokerId;
use futures::channel::oneshot;
use protocol::ErrorCode;
use storage::disk::Disk;
use storage::{LeaderEpoch, MonotonicMs, Offset, PartitionLog, TopicIdPartition};

use super::host::{LeaderContact, Route};
use super::release::ReleaseState;
use crate::invariants::invariant;

/// The outcome of waiting for all in-sync replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    Committed,
    /// This broker is no longer the leader, or is a stale leader. The outcome is unknown.
    NotLeader,
}

/// A request that waits until all records below `end` are committed, or deleted.
struct Waiter {
    end: Offset,
    sender: oneshot::Sender<CommitOutcome>,
}

/// A queued operation on a replica. Operations run one at a time, because they may wait for the disk.
pub(super) enum Work {
    Append(ReceivedAppend),
    /// A new partition state from the controller.
    State(PartitionState),
    /// Truncates the records beyond the leader's end.
    DropStaleTail,
}

/// An append message from a leader.
pub(super) struct ReceivedAppend {
    pub route: Route,
    pub append: Append,
    pub consumer_start_offset: Offset,
    pub batches: Bytes,
    pub seed: Option<Box<storage::partition::Seed>>,
    /// Dropped once the message is processed. The last drop returns the frame's flow control credit.
    pub _frame_guard: Rc<oneshot::Sender<()>>,
}

/// A replica on this shard: the replication state machine and its log.
pub struct HostedReplica<D: Disk> {
    pub id: TopicIdPartition,
    pub log: PartitionLog<D>,
    pub(super) replica: RefCell<Replica>,
    /// The generation of the log on disk. Lags the replica's while a truncation is in progress.
    pub(super) generation: Cell<LogGeneration>,
    /// The start of a divergent tail while it is truncated. The state machine learns the new end afterwards.
    pub(super) divergent_from: Cell<Option<Offset>>,
    /// The latest contact from the leader, which determines the route of replies.
    pub(super) leader_contact: Cell<Option<LeaderContact>>,
    /// The latest known leader's epoch and local log start offset. Updated even while the work queue is blocked.
    leader_start: Cell<(LeaderEpoch, Offset)>,
    pub(super) work: RefCell<VecDeque<Work>>,
    pub(super) is_busy: Cell<bool>,
    /// Whether the replica is scheduled for the next tick.
    pub(super) needs_tick: Cell<bool>,
    /// See [`super::stale_leader`].
    pub(super) is_stale_leader: Cell<bool>,
    /// The highest leader epoch that another replica has reported.
    pub(super) highest_seen_epoch: Cell<LeaderEpoch>,
    /// The leader epoch of the partition's latest unclean election.
    pub(super) last_unclean_epoch: Cell<LeaderEpoch>,
    pub(super) release: ReleaseState,
    /// The producers waiting for a commit, sorted by offset.
    waiters: RefCell<VecDeque<Waiter>>,
    /// DeleteRecords requests, which wait until the followers have deleted everything below `end`.
    deletions: RefCell<Vec<Waiter>>,
    planted: Planted,
}

impl<D: Disk> HostedReplica<D> {
    /// Creates a replica. The log must be fully durable.
    pub(super) fn new(config: ReplicaConfig, log: PartitionLog<D>) -> Rc<Self> {
        let offsets = log.offsets();
        assert_eq!(
            offsets.durable_end_offset, offsets.log_end_offset,
            "a replica starts with a fully durable log"
        );
        let positions = log_positions(&log);
        Rc::new(HostedReplica {
            id: log.id(),
            log,
            generation: Cell::new(positions.generation()),
            divergent_from: Cell::new(None),
            replica: RefCell::new(Replica::new(config, positions)),
            leader_contact: Cell::new(None),
            leader_start: Cell::new((LeaderEpoch::UNKNOWN, Offset::ZERO)),
            work: RefCell::default(),
            is_busy: Cell::new(false),
            needs_tick: Cell::new(false),
            is_stale_leader: Cell::new(false),
            highest_seen_epoch: Cell::new(LeaderEpoch::UNKNOWN),
            last_unclean_epoch: Cell::new(LeaderEpoch::UNKNOWN),
            release: ReleaseState::default(),
            waiters: RefCell::default(),
            deletions: RefCell::default(),
            planted: config.planted,
        })
    }

    /// Resets the state machine to a leaderless replica of the current log.
    pub(super) fn reset(&self) {
        let (config, positions) = (self.replica.borrow().config(), log_positions(&self.log));
        self.generation.set(positions.generation());
        self.replica.replace(Replica::new(config, positions));
    }

    /// Returns the role as seen by clients. A stale leader appears leaderless.
    pub fn role(&self) -> Role {
        if self.is_stale_leader.get() { Role::Leaderless } else { self.replica.borrow().role() }
    }

    /// See `super::stale_leader`.
    pub fn is_stale_leader(&self) -> bool {
        self.is_stale_leader.get()
    }

    /// Returns the offsets that the leader last reported, if this replica is a follower.
    pub fn leader_positions(&self) -> Option<LeaderPositions> {
        self.replica.borrow().leader_positions()
    }

    /// See [`Replica::matches_leader`].
    pub fn matches_leader(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        self.replica.borrow().matches_leader(epoch, end)
    }

    /// While a truncation is not yet applied on disk, returns an offset below which the stored log matches the
    /// leader's. The records beyond it may be removed.
    pub fn pending_truncation(&self) -> Option<Offset> {
        let replica = self.replica.borrow();
        let is_decided = replica.log().generation() != self.generation.get();
        is_decided.then(|| replica.log().durable_end()).or(self.divergent_from.get())
    }

    /// See [`Replica::has_pending_isr_change`].
    pub fn has_pending_isr_change(&self) -> bool {
        self.replica.borrow().has_pending_isr_change()
    }

    /// See [`Replica::may_lack_tombstones`].
    pub fn may_lack_tombstones(&self) -> bool {
        self.replica.borrow().may_lack_tombstones()
    }

    /// Returns the latest known leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.replica.borrow().leader_epoch()
    }

    /// Checks that a producer's batch may be appended now.
    pub fn check_append(&self, acks_all: bool) -> Result<(), ErrorCode> {
        if self.is_busy.get() || self.is_stale_leader.get() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.replica.borrow().may_append(acks_all).map_err(|error| match error {
            ProduceRejection::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ProduceRejection::NotEnoughReplicas => ErrorCode::NOT_ENOUGH_REPLICAS,
        })
    }

    /// Returns whether the ISR satisfies `min.insync.replicas`.
    pub fn has_min_isr(&self) -> bool {
        self.replica.borrow().has_min_isr()
    }

    /// Returns whether this leader's high watermark has reached the start of its epoch. Until then, the
    /// latest committed offset is unknown (KIP-207).
    pub fn is_high_watermark_current(&self) -> bool {
        match self.role() {
            Role::Leader { epoch_start } => self.log.offsets().high_watermark >= epoch_start,
            _ => false,
        }
    }

    /// See [`Replica::preferred_read_replica`].
    pub fn preferred_read_replica<'a>(
        &self,
        fetch_offset: Offset,
        client_rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        now_ms: MonotonicMs,
    ) -> Option<BrokerId> {
        self.replica.borrow().preferred_read_replica(fetch_offset, client_rack, rack_of, now_ms)
    }

    /// Waits until all records below `end` are committed, or this broker loses leadership.
    pub fn committed(&self, end: Offset) -> impl Future<Output = CommitOutcome> + use<D> {
        let (sender, receiver) = oneshot::channel();
        let is_committed = self.log.offsets().high_watermark >= end;
        if is_committed || self.planted.has(PlantedBug::ProduceAckBeforeCommit) {
            let _ = sender.send(CommitOutcome::Committed);
        } else if matches!(self.role(), Role::Leader { .. }) {
            let mut waiters = self.waiters.borrow_mut();
            let index = waiters.partition_point(|waiter| waiter.end <= end);
            waiters.insert(index, Waiter { end, sender });
        }
        async move { receiver.await.unwrap_or(CommitOutcome::NotLeader) }
    }

    /// Completes the waiters that the high watermark has reached.
    pub(super) fn complete_committed(&self) {
        let high_watermark = self.log.offsets().high_watermark;
        let mut waiters = self.waiters.borrow_mut();
        while let Some(waiter) = waiters.pop_front_if(|waiter| waiter.end <= high_watermark) {
            let _ = waiter.sender.send(CommitOutcome::Committed);
        }
        invariant!(
            waiters.iter().all(|waiter| waiter.end > high_watermark),
            "no producer waits for committed records"
        );
        if waiters.is_empty() {
            *waiters = VecDeque::new();
        }
    }

    /// Waits until [`Replica::is_deleted_below`] holds, or this broker loses leadership.
    pub(super) fn wait_for_deletion(&self, start: Offset) -> impl Future<Output = CommitOutcome> + use<D> {
        let (sender, receiver) = oneshot::channel();
        if matches!(self.role(), Role::Leader { .. }) {
            self.deletions.borrow_mut().push(Waiter { end: start, sender });
            self.complete_deletions();
        }
        async move { receiver.await.unwrap_or(CommitOutcome::NotLeader) }
    }

    /// Completes the finished deletions, and drops those whose request is no longer waiting.
    pub(super) fn complete_deletions(&self) {
        let is_done = |waiter: &mut Waiter| {
            waiter.sender.is_canceled() || self.replica.borrow().is_deleted_below(waiter.end)
        };
        for waiter in self.deletions.borrow_mut().extract_if(.., is_done) {
            let _ = waiter.sender.send(CommitOutcome::Committed);
        }
    }

    /// Updates the reply route, unless `leader_contact` is outdated.
    pub(super) fn record_leader_contact(&self, leader_contact: LeaderContact) {
        if leader_contact.supersedes(self.leader_contact.get()) {
            self.leader_contact.set(Some(leader_contact));
        }
    }

    /// Records that the leader of `epoch` has deleted its local records below `start`.
    pub(crate) fn record_leader_start(&self, epoch: LeaderEpoch, start: Offset) {
        self.leader_start.set(self.leader_start.get().max((epoch, start)));
    }

    /// Returns the local log start offset of the current leader or a later one, if it is known.
    pub(crate) fn leader_start(&self) -> Option<Offset> {
        let (epoch, start) = self.leader_start.get();
        (epoch >= self.leader_epoch()).then_some(start)
    }

    /// Fails all waiting producers and deletions with `NotLeader`.
    pub(super) fn fail_waiters(&self) {
        for waiter in self.waiters.take().into_iter().chain(self.deletions.take()) {
            let _ = waiter.sender.send(CommitOutcome::NotLeader);
        }
    }
}

fn log_positions<D: Disk>(log: &PartitionLog<D>) -> LogPositions {
    // Drop the epochs of a tiered log's remote part.
    let mut epochs = storage::partition::leader_epoch::LeaderEpochCache::from_entries(log.leader_epochs());
    epochs.truncate_from_start(log.first_batch_offset());
    LogPositions::recovered(
        log.first_batch_offset(),
        log.offsets().log_end_offset,
        epochs.entries().iter().copied(),
    )
}
