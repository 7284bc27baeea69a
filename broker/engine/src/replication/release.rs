//! Delays the deletion of a tiered follower's records. The follower may have the last intact copy of records
//! that its leader has evicted, so it adopts the leader's local start offset only after [tiered
//! storage](crate::remote) has verified their chunks.

use std::cell::Cell;
use std::rc::Rc;

use coord::replica::{AppendOutcome, BatchSpan, LogPositions};
use storage::disk::Disk;
use storage::partition::leader_epoch::EpochEntry;
use storage::{LeaderEpoch, Offset, TopicIdPartition};

use super::host::Host;
use super::hosted_replica::{HostedReplica, ReceivedAppend};
use super::replicas::{send_replies, step};

/// Tracks which records a follower may delete.
#[derive(Default)]
pub(super) struct ReleaseState {
    /// The end offset of the records whose chunks must be verified. The leader has no local records below it.
    requested_end: Cell<Offset>,
    verified_end: Cell<Offset>,
    /// A leader epoch, and the offset below which this log matches that epoch's leader.
    common_end: Cell<Option<(LeaderEpoch, Offset)>>,
    /// Whether a message was dropped and the leader is still waiting for a reply.
    is_reply_pending: Cell<bool>,
}

/// Requests verification of the records below `end`. Returns the offset below which records may already be
/// deleted.
fn request_verification<D: Disk>(hosted: &HostedReplica<D>, end: Offset) -> Offset {
    let (log, release) = (&hosted.log, &hosted.release);
    let released_end = release.verified_end.get().max(log.local_start_offset());
    if end > released_end && release.requested_end.replace(end) != end {
        log.wake_tiering();
    }
    end.min(released_end)
}

/// Records that the log matches the leader of `epoch` up to `match_end`.
pub(super) fn record_match<D: Disk>(hosted: &HostedReplica<D>, epoch: LeaderEpoch, match_end: Offset) {
    hosted.release.common_end.set(Some((epoch, match_end)));
}

/// Returns the offset up to which the follower matches a leader of `epoch` or later. `None` until such a
/// leader has contacted it.
pub(crate) fn common_end(host: &impl Host, id: &TopicIdPartition, epoch: LeaderEpoch) -> Option<Offset> {
    let (matched_epoch, end) = host.replicas().get(id)?.release.common_end.get()?;
    (matched_epoch >= epoch).then_some(end)
}

/// Returns the offset at which `log` diverges from a leader's log that has `epochs` below `start`. `None` if
/// they share no epoch.
fn divergence_offset(log: &LogPositions, epochs: &[EpochEntry], start: Offset) -> Option<Offset> {
    let ends = std::iter::once(start).chain(epochs.iter().rev().map(|entry| entry.start_offset));
    epochs.iter().rev().zip(ends).find_map(|(entry, end)| {
        let (own_epoch, own_end) = log.end_offset_for_epoch(entry.epoch);
        (own_epoch == entry.epoch).then_some(own_end.min(end))
    })
}

/// Returns how far the log start offset may advance toward the leader's `start`. The leader resends `start`
/// until the follower confirms it.
pub(super) fn permitted_start<D: Disk>(hosted: &HostedReplica<D>, start: Offset) -> Offset {
    if start <= hosted.log.local_start_offset() && !has_pending_deletion(hosted)
        || hosted.log.config().tiering.is_none()
    {
        return start;
    }
    let start = start.max(hosted.replica.borrow().log().start());
    request_verification(hosted, start)
}

/// Returns whether the log still has records below the state machine's log start.
fn has_pending_deletion<D: Disk>(hosted: &HostedReplica<D>) -> bool {
    hosted.replica.borrow().log().start() > hosted.log.local_start_offset()
}

/// Fills in a message's previous epoch from its seed, if the follower's log ends at the message's
/// `previous_end` with the seed's last epoch. A message from the start of the leader's log has no previous
/// epoch, which would make the follower discard its log. With the epoch, the follower stays in sync without
/// accessing the bucket.
pub(super) fn add_previous_epoch<D: Disk>(hosted: &HostedReplica<D>, received: &mut ReceivedAppend) {
    let Some(last) = received.seed.as_ref().and_then(|seed| seed.epochs.last()) else { return };
    let (replica, append) = (hosted.replica.borrow(), &mut received.append);
    if append.previous_epoch == LeaderEpoch::UNKNOWN
        && (append.previous_end, last.epoch) == (replica.log().end(), replica.log().last_epoch())
    {
        append.previous_epoch = last.epoch;
    }
}

/// Returns whether a message must be dropped because it would restart the log before its records are
/// verified.
pub(super) fn defers_restart<D: Disk>(
    hosted: &HostedReplica<D>,
    received: &ReceivedAppend,
    spans: &[BatchSpan],
) -> bool {
    // Only a message with a seed restarts a tiered log beyond offset 0.
    let Some(seed) = received.seed.as_ref().filter(|_| hosted.log.config().tiering.is_some()) else {
        return false;
    };
    let mut trial = hosted.replica.borrow().clone();
    let outcome = trial.on_append(received.route.leader, &received.append, spans, &mut Vec::new());
    let AppendOutcome::Store { restart_at: Some(start), .. } = outcome else { return false };
    // Divergent records need not be kept, and must never be uploaded. Without a common epoch, all records are
    // kept and none is uploaded, because an unclean election may have replaced committed records too.
    let diverges_at = divergence_offset(hosted.replica.borrow().log(), &seed.epochs, start);
    record_match(hosted, received.append.leader_epoch, diverges_at.unwrap_or(Offset::ZERO));
    let end = diverges_at.unwrap_or(start).min(hosted.log.offsets().log_end_offset);
    let is_deferred = request_verification(hosted, end) < end;
    hosted.release.is_reply_pending.set(is_deferred);
    is_deferred
}

/// Returns the end offset of a follower's pending verification request, if any.
pub(crate) fn requested_end(host: &impl Host, id: &TopicIdPartition) -> Option<Offset> {
    let hosted = host.replicas().get(id)?;
    let ReleaseState { requested_end, verified_end, .. } = &hosted.release;
    Some(requested_end.get()).filter(|end| *end > verified_end.get())
}

/// Records that the follower's records below `end` are in intact chunks or were deleted.
pub(crate) fn on_verified<H: Host>(host: &Rc<H>, id: &TopicIdPartition, end: Offset) {
    let Some(hosted) = host.replicas().get(id) else { return };
    let release = &hosted.release;
    if end <= release.verified_end.get() {
        return;
    }
    release.verified_end.set(end);
    if release.is_reply_pending.take() {
        step(host, &hosted, |replica, _, effects| replica.report_position(effects));
        send_replies(host);
    }
}

impl ReleaseState {
    /// Clears the state after the log was restarted.
    pub(super) fn reset(&self) {
        self.requested_end.take();
        self.verified_end.take();
        self.common_end.take();
    }
}
