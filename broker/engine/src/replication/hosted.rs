//! One replica with its log, what waits to be done to it, and the producers that wait for it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use coord::planted::{Planted, PlantedBug};
use coord::replica::{
    Append, AppendRefusal, LeaderPositions, LogGeneration, LogPositions, PartitionState, Replica,
    ReplicaConfig, Role,
};
use coord::types::BrokerId;
use futures::channel::oneshot;
use protocol::ErrorCode;
use storage::disk::Disk;
use storage::{LeaderEpoch, MonotonicMs, Offset, PartitionLog, TopicIdPartition};

use super::host::{Heard, Route};
use super::release::Release;

/// What becomes of a batch that its producer wants to be with all in-sync replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    /// It is committed.
    Committed,
    /// This broker does not lead any more, or is a stale leader: nothing is known.
    NotLeader,
}

/// A producer that waits until everything below `end` is committed.
struct Waiter {
    end: Offset,
    answer: oneshot::Sender<CommitOutcome>,
}

/// Something that is done to a replica in its turn: what a leader's message asks for may take some waiting for the disk.
pub(super) enum Work {
    /// A leader's message.
    Append(Arrived),
    /// The controller's word.
    State(PartitionState),
    /// Truncates the records beyond the leader's end.
    DropStaleTail,
}

/// A leader's message.
pub(super) struct Arrived {
    pub route: Route,
    pub append: Append,
    pub consumers_from: Offset,
    pub batches: Bytes,
    pub seed: Option<Box<storage::partition::Seed>>,
    /// Dropped when the message has been taken: its frame has room for another then.
    pub _frame: Rc<oneshot::Sender<()>>,
}

/// One replica.
pub struct Hosted<D: Disk> {
    /// Which partition.
    pub id: TopicIdPartition,
    /// Its log.
    pub log: PartitionLog<D>,
    pub(super) replica: RefCell<Replica>,
    /// The generation of the log as the disk has it: behind the replica's while a truncation is under way.
    pub(super) generation: Cell<LogGeneration>,
    /// How its leader was heard last.
    pub(super) heard: Cell<Option<Heard>>,
    pub(super) work: RefCell<VecDeque<Work>>,
    pub(super) is_busy: Cell<bool>,
    /// Somebody looks at it now and then, because time matters to it.
    pub(super) is_watched: Cell<bool>,
    /// It leads, but is stale: see [`super::stale_leader`].
    pub(super) is_stale_leader: Cell<bool>,
    /// The latest leader epoch that somebody else knows of.
    pub(super) later_epoch: Cell<LeaderEpoch>,
    /// The leader epoch of the partition's latest unclean election.
    pub(super) last_unclean_epoch: Cell<LeaderEpoch>,
    pub(super) release: Release,
    /// By offset.
    waiters: RefCell<VecDeque<Waiter>>,
    /// DeleteRecords requests, which wait until the followers have deleted everything below `end`.
    deletions: RefCell<Vec<Waiter>>,
    planted: Planted,
}

impl<D: Disk> Hosted<D> {
    /// A replica of a log of which everything is durable.
    pub(super) fn new(config: ReplicaConfig, log: PartitionLog<D>) -> Rc<Self> {
        let offsets = log.offsets();
        assert_eq!(
            offsets.durable_end_offset, offsets.log_end_offset,
            "a replica begins with what is durable"
        );
        let positions = positions_of(&log);
        Rc::new(Hosted {
            id: log.id(),
            log,
            generation: Cell::new(positions.generation()),
            replica: RefCell::new(Replica::new(config, positions)),
            heard: Cell::new(None),
            work: RefCell::default(),
            is_busy: Cell::new(false),
            is_watched: Cell::new(false),
            is_stale_leader: Cell::new(false),
            later_epoch: Cell::new(LeaderEpoch::UNKNOWN),
            last_unclean_epoch: Cell::new(LeaderEpoch::UNKNOWN),
            release: Release::default(),
            waiters: RefCell::default(),
            deletions: RefCell::default(),
            planted: config.planted,
        })
    }

    /// Makes it a leaderless replica of the log as it is now.
    pub(super) fn reset(&self) {
        let (config, positions) = (self.replica.borrow().config(), positions_of(&self.log));
        self.generation.set(positions.generation());
        self.replica.replace(Replica::new(config, positions));
    }

    /// What it is to clients.
    pub fn role(&self) -> Role {
        if self.is_stale_leader.get() { Role::Leaderless } else { self.replica.borrow().role() }
    }

    /// Whether it is a stale leader: `super::stale_leader`.
    pub fn is_stale_leader(&self) -> bool {
        self.is_stale_leader.get()
    }

    /// How far its leader was when it last said so, if it follows one.
    pub fn leader_positions(&self) -> Option<LeaderPositions> {
        self.replica.borrow().leader_positions()
    }

    /// See [`Replica::matches_leader`].
    pub fn matches_leader(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        self.replica.borrow().matches_leader(epoch, end)
    }

    /// While a truncation is decided but not carried out: the offset up to which the stored log stays. Beyond it, the replica already
    /// describes other records than the log has.
    pub fn pending_truncation(&self) -> Option<Offset> {
        let replica = self.replica.borrow();
        (replica.log().generation() != self.generation.get()).then(|| replica.log().durable_end())
    }

    /// See [`Replica::awaits_controller`].
    pub fn awaits_controller(&self) -> bool {
        self.replica.borrow().awaits_controller()
    }

    /// See [`Replica::may_lack_tombstones`].
    pub fn may_lack_tombstones(&self) -> bool {
        self.replica.borrow().may_lack_tombstones()
    }

    /// The newest leader epoch that it knows.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.replica.borrow().leader_epoch()
    }

    /// Whether a producer's batch may be appended now.
    pub fn check_append(&self, acks_all: bool) -> Result<(), ErrorCode> {
        if self.is_busy.get() || self.is_stale_leader.get() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.replica.borrow().may_append(acks_all).map_err(|refusal| match refusal {
            AppendRefusal::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            AppendRefusal::NotEnoughReplicas => ErrorCode::NOT_ENOUGH_REPLICAS,
        })
    }

    /// Whether as many replicas are in sync as the topic asks for.
    pub fn has_enough_in_sync(&self) -> bool {
        self.replica.borrow().has_enough_in_sync()
    }

    /// Whether the end of what is committed is known: a new leader has to hear from its followers first (KIP-207).
    pub fn knows_latest_offset(&self) -> bool {
        match self.role() {
            Role::Leader { epoch_start } => self.log.offsets().high_watermark >= epoch_start,
            _ => false,
        }
    }

    /// The follower that a consumer in a rack had better read from: [`Replica::preferred_read_replica`].
    pub fn preferred_read_replica<'a>(
        &self,
        fetch_offset: Offset,
        client_rack: &str,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
        now_ms: MonotonicMs,
    ) -> Option<BrokerId> {
        self.replica.borrow().preferred_read_replica(fetch_offset, client_rack, rack_of, now_ms)
    }

    /// Waits until everything below `end` is committed, or this broker leads no more.
    pub fn committed(&self, end: Offset) -> impl Future<Output = CommitOutcome> + use<D> {
        let (answer, answered) = oneshot::channel();
        let is_committed = self.log.offsets().high_watermark >= end;
        if is_committed || self.planted.has(PlantedBug::AnsweredBeforeCommit) {
            let _ = answer.send(CommitOutcome::Committed);
        } else if matches!(self.role(), Role::Leader { .. }) {
            let mut waiters = self.waiters.borrow_mut();
            let at = waiters.partition_point(|waiter| waiter.end <= end);
            waiters.insert(at, Waiter { end, answer });
        }
        async move { answered.await.unwrap_or(CommitOutcome::NotLeader) }
    }

    /// Answers the producers whose batches are committed now.
    pub(super) fn answer_committed(&self) {
        let high_watermark = self.log.offsets().high_watermark;
        let mut waiters = self.waiters.borrow_mut();
        while let Some(waiter) = waiters.pop_front_if(|waiter| waiter.end <= high_watermark) {
            let _ = waiter.answer.send(CommitOutcome::Committed);
        }
        if waiters.is_empty() {
            *waiters = VecDeque::new();
        }
    }

    /// Waits until [`Replica::is_deleted_below`] holds, or this broker leads no more.
    pub(super) fn deleted_below(&self, start: Offset) -> impl Future<Output = CommitOutcome> + use<D> {
        let (answer, answered) = oneshot::channel();
        if matches!(self.role(), Role::Leader { .. }) {
            self.deletions.borrow_mut().push(Waiter { end: start, answer });
            self.answer_deleted();
        }
        async move { answered.await.unwrap_or(CommitOutcome::NotLeader) }
    }

    /// Answers the deletions that are complete now, and forgets those that have timed out.
    pub(super) fn answer_deleted(&self) {
        let is_over = |waiter: &mut Waiter| {
            waiter.answer.is_canceled() || self.replica.borrow().is_deleted_below(waiter.end)
        };
        for waiter in self.deletions.borrow_mut().extract_if(.., is_over) {
            let _ = waiter.answer.send(CommitOutcome::Committed);
        }
    }

    /// A message has come this way.
    pub(super) fn note_heard(&self, heard: Heard) {
        if heard.supersedes(self.heard.get()) {
            self.heard.set(Some(heard));
        }
    }

    /// Answers all producers that wait: nothing that they hear from here counts any more.
    pub(super) fn dismiss_waiters(&self) {
        for waiter in self.waiters.take().into_iter().chain(self.deletions.take()) {
            let _ = waiter.answer.send(CommitOutcome::NotLeader);
        }
    }
}

fn positions_of<D: Disk>(log: &PartitionLog<D>) -> LogPositions {
    // A tiered log also knows the epochs of its remote part.
    let mut epochs = storage::partition::leader_epoch::LeaderEpochCache::from_entries(log.leader_epochs());
    epochs.truncate_front(log.first_batch_offset());
    LogPositions::recovered(
        log.first_batch_offset(),
        log.offsets().log_end_offset,
        epochs.entries().iter().copied(),
    )
}
