//! Leader state, and the replication progress of each follower.

use coord_base::types::BrokerId;
use storage::{MonotonicMs, Offset};

use super::isr::IsrState;
use super::state::ReplicaBroker;

/// A leader in one epoch.
#[derive(Debug, Clone)]
pub(super) struct Leader {
    /// The log end offset at the start of the epoch. Everything that earlier leaders committed is below it.
    pub(super) epoch_start: Offset,
    pub(super) followers: Vec<Progress>,
    pub(super) isr: IsrState,
    /// The log start offset that is sent to followers until they report it.
    pub(super) required_log_start: Offset,
    /// The lowest log start offset with which a follower may join the ISR. It can be below
    /// `required_log_start` in a tiered log, whose followers may keep uploaded records.
    pub(super) deleted_end: Offset,
    /// The offset below which records are in tiered storage, so that a new replica need not copy them
    /// (KIP-1023).
    pub(super) tiered_end: Offset,
    /// See [`PartitionState::replacement_replicas`](super::PartitionState::replacement_replicas).
    pub(super) replacement_replicas: Vec<BrokerId>,
    /// Whether the remote chunks have been verified since `replacement_replicas` last changed.
    pub(super) has_verified_chunks: bool,
    /// Whether a replacement replica has caught up and is waiting for the remote chunks to be verified.
    pub(super) awaits_verification: bool,
}

impl Leader {
    pub(super) fn follower(&self, id: BrokerId) -> Option<&Progress> {
        self.followers.iter().find(|progress| progress.broker.id == id)
    }

    pub(super) fn follower_mut(&mut self, id: BrokerId) -> Option<&mut Progress> {
        self.followers.iter_mut().find(|progress| progress.broker.id == id)
    }
}

/// The replication progress of one follower.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    pub(super) broker: ReplicaBroker,
    /// The next offset to send.
    pub(super) next: Offset,
    /// The log start offset presented to this follower, if it is above the actual one. It lets the follower
    /// skip records that are in tiered storage.
    pub(super) copy_start: Offset,
    /// The offset below which the follower's log matches and is durable, as acknowledged in this leader epoch
    /// and broker epoch.
    pub(super) durable_match: Option<Offset>,
    /// The follower's durable log start offset, as reported in this leader epoch and broker epoch.
    pub(super) log_start: Offset,
    /// Incremented whenever probing restarts, so that rejections of earlier messages can be ignored.
    pub(super) round: u32,
    /// Whether the offset at which the logs match is still unknown, so that only one message is sent at a
    /// time.
    pub(super) is_probing: bool,
    pub(super) is_probe_in_flight: bool,
    pub(super) high_watermark_sent: Offset,
    /// The latest time as of which the follower is known to have the leader's whole log.
    caught_up_ms: MonotonicMs,
    /// A time and the log end offset at that time. When the follower reaches the offset, `caught_up_ms`
    /// advances to the time.
    catch_up_target: Option<(MonotonicMs, Offset)>,
    /// The earliest time at which a replica removed for lag may rejoin the ISR, unless the ISR is below
    /// `min.insync.replicas`. Prevents flapping.
    earliest_rejoin_ms: MonotonicMs,
}

impl Progress {
    pub(super) fn new(broker: ReplicaBroker, log_end: Offset, now_ms: MonotonicMs) -> Self {
        Progress {
            broker,
            next: log_end,
            copy_start: Offset::ZERO,
            durable_match: None,
            log_start: Offset::ZERO,
            round: 0,
            is_probing: true,
            is_probe_in_flight: false,
            high_watermark_sent: Offset::ZERO,
            caught_up_ms: now_ms,
            catch_up_target: None,
            earliest_rejoin_ms: now_ms,
        }
    }

    /// Restarts probing at `next`, because earlier messages were rejected or may be lost.
    pub(super) fn probe(&mut self, next: Offset) {
        self.next = next;
        self.round += 1;
        self.is_probing = true;
        self.is_probe_in_flight = false;
        self.high_watermark_sent = Offset::ZERO;
    }

    /// Resets the progress for a new broker epoch: the process, and possibly its disk, has changed.
    pub(super) fn on_new_broker_epoch(&mut self, broker: ReplicaBroker, log_end: Offset) {
        self.broker = broker;
        self.durable_match = None;
        self.log_start = Offset::ZERO;
        self.catch_up_target = None;
        self.probe(log_end);
    }

    /// Records that the follower's log is durable below `end`.
    pub(super) fn on_ack(&mut self, end: Offset, log_end: Offset, now_ms: MonotonicMs) {
        let end = self.durable_match.map_or(end, |previous| previous.max(end));
        self.durable_match = Some(end);
        self.next = self.next.max(end);
        self.is_probing = false;
        self.is_probe_in_flight = false;
        if end == log_end {
            self.caught_up_ms = self.caught_up_ms.max(now_ms);
            self.catch_up_target = None;
            return;
        }
        match self.catch_up_target {
            Some((at_ms, target)) if end >= target => {
                self.caught_up_ms = self.caught_up_ms.max(at_ms);
                self.catch_up_target = Some((now_ms, log_end));
            }
            Some(_) => {}
            None => self.catch_up_target = Some((now_ms, log_end)),
        }
    }

    /// Records an append on the leader. A follower that was caught up starts to lag now.
    pub(super) fn on_leader_append(&mut self, previous_end: Offset, end: Offset, now_ms: MonotonicMs) {
        if self.durable_match == Some(previous_end) {
            self.caught_up_ms = self.caught_up_ms.max(now_ms);
            self.catch_up_target = Some((now_ms, end));
        }
    }

    /// The time since the follower was last caught up.
    pub(super) fn lag_ms(&self, log_end: Offset, now_ms: MonotonicMs) -> i64 {
        if self.durable_match == Some(log_end) { 0 } else { now_ms - self.caught_up_ms }
    }

    pub(super) fn may_rejoin(&self, now_ms: MonotonicMs) -> bool {
        now_ms >= self.earliest_rejoin_ms
    }

    pub(super) fn delay_rejoin_until(&mut self, ms: MonotonicMs) {
        self.earliest_rejoin_ms = ms;
    }
}

/// The leader's view of a follower, as returned by `Replica::followers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub id: BrokerId,
    /// Whether the replica is in the committed ISR.
    pub is_in_sync: bool,
    /// The last durable end offset that the replica acknowledged, if any.
    pub durable_end: Option<Offset>,
    /// The time since the replica was last caught up.
    pub lag_ms: i64,
}
