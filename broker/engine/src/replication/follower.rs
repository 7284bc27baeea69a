//! The follower's side of replication: applies leader messages and controller updates to the log, one at a
//! time per partition.

use std::rc::Rc;
use std::time::Duration;

use coord::replica::{AppendOutcome, BatchSpan, Effect, PartitionState, Role};
use futures::channel::oneshot;
use protocol::records::{self, CheckedBatch};
use protocol::wire::Few;
use storage::data_dir::FormatVersion;
use storage::disk::Disk;
use storage::{AppendError, LeaderEpoch, Offset, ReadError, TopicIdPartition};

use super::event::ReplicaEvent;
use super::host::{Host, LeaderContact, Route};
use super::hosted_replica::{HostedReplica, ReceivedAppend, Work};
use super::message::PartitionAppends;
use super::replicas::{apply_effects, on_work_drained, send_replies, step, update_log_start};
use super::{former_log, log_start, release};
use crate::invariants::invariant;

const LOGGER: &str = "broker::replication::storing";

/// The backoff after a transient storage error.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// Processes a frame's appends for this shard. The future completes when all are submitted to the journal or
/// rejected.
pub fn receive<H: Host>(
    host: &Rc<H>,
    route: Route,
    appends: Few<PartitionAppends>,
) -> impl Future<Output = ()> + use<H> {
    let (done, all_done) = oneshot::channel();
    let frame_guard = Rc::new(done);
    for PartitionAppends { id, append, consumer_start_offset, batches, seed } in appends {
        let Some(hosted) = host.replicas().get(&id) else {
            // The metadata has not arrived yet. Once it does, the replica reports its position to this
            // leader.
            host.replicas().record_early_contact(
                id,
                LeaderContact { epoch: append.leader_epoch, round: append.round, route },
            );
            continue;
        };
        hosted.record_leader_start(append.leader_epoch, consumer_start_offset);
        let received = ReceivedAppend {
            route,
            append,
            consumer_start_offset,
            batches,
            seed,
            _frame_guard: Rc::clone(&frame_guard),
        };
        enqueue(host, &hosted, Work::Append(received));
    }
    drop(frame_guard);
    send_replies(host);
    // The channel carries no value. It closes when the last guard of the frame is dropped.
    async move { all_done.await.unwrap_or(()) }
}

/// Queues work for a replica, and starts it if the replica is idle.
pub(super) fn enqueue<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>, work: Work) {
    hosted.work.borrow_mut().push_back(work);
    if !hosted.is_busy.replace(true) {
        let (task_host, hosted) = (Rc::clone(host), Rc::clone(hosted));
        host.spawn(Box::pin(async move { drain_work(&task_host, &hosted).await }));
    }
}

async fn drain_work<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>) {
    loop {
        let work = hosted.work.borrow_mut().pop_front();
        match work {
            None => break,
            Some(Work::State(state)) => {
                former_log::reconcile(host, hosted, &state).await;
                if !sync_if_elected_uncleanly(host, hosted, &state).await || !is_current(host, hosted) {
                    continue;
                }
                let previous_epoch = hosted.leader_epoch();
                step(host, hosted, |replica, now_ms, effects| {
                    replica.on_state_changed(&state, now_ms, effects)
                });
                invariant!(
                    hosted.leader_epoch() >= previous_epoch,
                    "a state change never lowers the leader epoch"
                );
                log_start::require_on_followers(host, hosted);
                hosted.complete_deletions();
                if cfg!(debug_assertions) && hosted.leader_epoch() > previous_epoch {
                    truncate_to_high_watermark(host, hosted).await;
                }
            }
            Some(Work::Append(received)) => handle_append(host, hosted, received).await,
            Some(Work::DropStaleTail) => truncate_stale_tail(host, hosted).await,
        }
    }
    hosted.is_busy.set(false);
    on_work_drained(host, hosted.id);
    send_replies(host);
}

/// Syncs the log of an unclean leader before it leads. Outside the ISR, its high watermark may have passed its
/// durable end. Returns false if the journal has failed.
async fn sync_if_elected_uncleanly<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    state: &PartitionState,
) -> bool {
    let is_elected = host.replicas().config.get().is_some_and(|config| config.broker_id == state.leader)
        && state.last_unclean_epoch > hosted.leader_epoch();
    let offsets = hosted.log.offsets();
    !is_elected
        || offsets.durable_end_offset == offsets.log_end_offset
        || host.store().all_durable().await.is_ok()
}

/// Parses and checks batches, and returns them with their offset ranges. Returns `None` if any is corrupt or
/// incomplete.
fn parse_batches(bytes: &[u8]) -> Option<(Vec<BatchSpan>, Vec<CheckedBatch<'_>>)> {
    let mut parsed_bytes = 0;
    let (mut spans, mut batches) = (Vec::new(), Vec::new());
    for batch in records::iter_batches(bytes) {
        let batch = batch.ok()?.checked().ok()?;
        let span = BatchSpan {
            leader_epoch: LeaderEpoch(batch.leader_epoch()),
            base_offset: Offset(batch.base_offset()),
            end_offset: Offset(batch.next_offset()),
        };
        parsed_bytes += batch.size();
        spans.push(span);
        batches.push(batch);
    }
    (parsed_bytes == bytes.len()).then_some((spans, batches))
}

async fn handle_append<H: Host>(
    host: &Rc<H>,
    hosted: &Rc<HostedReplica<H::Disk>>,
    mut received: ReceivedAppend,
) {
    release::add_previous_epoch(hosted, &mut received);
    let ReceivedAppend { route, append, consumer_start_offset, batches, .. } = &received;
    let Some((spans, batches)) = parse_batches(batches) else {
        // The leader's own copy is corrupt, so a resend would not help. Without a reply, this partition falls
        // out of sync while the others on the link continue.
        broker_log::error!(
            partition = %hosted.id, leader = route.leader.0, offset = append.previous_end.0,
            "received corrupt record batches from the leader; replication of the partition to this broker has stopped; check the leader's disk"
        );
        return;
    };
    former_log::discard_if_obsolete(&**host, hosted).await;
    if !batches.is_empty() {
        host.store().wait_for_capacity().await;
    }
    let contact = LeaderContact { epoch: append.leader_epoch, round: append.round, route: *route };
    if !is_current(host, hosted) {
        return host.replicas().record_early_contact(hosted.id, contact);
    }
    if let Err(error) = hosted.log.check_writable(&[]) {
        // Close the link, so that the leader resends the message on the next one.
        broker_log::debug!(partition = %hosted.id, %error, "cannot store records from the leader");
        return host.close_link(*route);
    }
    let mut effects = Vec::new();
    hosted.record_leader_contact(contact);
    if hosted.log.check_writable(&batches).is_err() {
        // Only the reserved disk space is left. The link stays up for internal topics and transaction
        // markers.
        host.replicas().resend_when_writable(*route);
        // A message that leaves a gap stores nothing. Its reply makes the leader probe, and so stop
        // streaming.
        let leaves_gap = append.previous_end > hosted.replica.borrow().log().end()
            && append.previous_end != append.log_start_offset;
        if !leaves_gap {
            return;
        }
    }
    let may_lack_tombstones = hosted.may_lack_tombstones();
    let outcome = loop {
        // Retention may have moved the log start, and a truncation below it would fail.
        update_log_start(hosted);
        if release::defers_restart(hosted, &received, &spans) {
            return apply_effects(host, hosted, effects);
        }
        let from = route.leader;
        let outcome = hosted.replica.borrow_mut().on_append(from, append, &spans, &mut effects);
        host.on_replica_event(
            hosted,
            ReplicaEvent::Received { from, append, batches: &spans, outcome: &outcome },
        );
        let AppendOutcome::Diverged { common_end } = outcome else { break outcome };
        if let Err(error) = truncate_divergent_tail(host, hosted, common_end, &mut effects).await {
            return fail_replica(host, hosted, error);
        }
    };
    match outcome {
        AppendOutcome::Rejected | AppendOutcome::Diverged { .. } => {}
        AppendOutcome::Corrupt(reason) => {
            hosted.log.take_offline(reason);
            return host.replicas().remove(&hosted.id);
        }
        AppendOutcome::Store { restart_at, truncate_to, skip, log_start_offset } => {
            let match_end = spans.last().map_or(append.previous_end, |last| last.end_offset);
            former_log::discard_if_catching_up(hosted, match_end, append).await;
            if may_lack_tombstones && restart_at.is_some() {
                former_log::save(hosted, *consumer_start_offset).await;
            }
            let restart =
                restart_at.map(|offset| (offset, received.seed.as_deref().cloned().unwrap_or_default()));
            if let Err(error) = truncate_durably(host, hosted, restart, truncate_to, &mut effects).await {
                return fail_replica(host, hosted, error);
            }
            for batch in &batches[skip..] {
                if let Err(error) = append_one(host, hosted, batch).await {
                    return fail_replica(host, hosted, error);
                }
                // A new leader's high watermark may be below what it has compacted.
                if batch.next_offset() <= append.high_watermark.0
                    || batch.leader_epoch() < append.leader_epoch.0
                {
                    hosted.log.on_batch_caught_up(batch);
                }
                host.on_replica_event(hosted, ReplicaEvent::Stored(batch.bytes()));
                host.replicas().counters.bytes_in.add(batch.size() as u64);
            }
            release::record_match(hosted, append.leader_epoch, match_end);
            let start = log_start_offset.unwrap_or(Offset::ZERO).max(match_end.min(*consumer_start_offset));
            advance_log_start(hosted, start);
            hosted.log.forget_deleted_transactions(*consumer_start_offset);
            log_start::report(host, hosted, append);
        }
    }
    apply_effects(host, hosted, effects);
}

/// Implements [`PlantedBug::TruncateToHighWatermark`](coord::planted::PlantedBug::TruncateToHighWatermark) on
/// a new follower.
async fn truncate_to_high_watermark<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>) {
    if !matches!(hosted.role(), Role::Follower { .. }) {
        return;
    }
    let truncate_to = hosted.replica.borrow_mut().truncate_to_high_watermark();
    if truncate_to.is_none() {
        return;
    }
    let mut effects = Vec::new();
    match truncate_durably(host, hosted, None, truncate_to, &mut effects).await {
        Ok(()) => apply_effects(host, hosted, effects),
        Err(error) => fail_replica(host, hosted, error),
    }
}

/// Truncates the log after its last batch below `common_end`. If compaction has removed later common batches,
/// the leader resends them.
async fn truncate_divergent_tail<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    common_end: Offset,
    effects: &mut Vec<Effect>,
) -> Result<(), ReadError> {
    let floor = hosted.replica.borrow().log().start();
    // A mirror's resync may have removed the records that superseded earlier ones, which the leader still has.
    // The log does not know how far the compaction of the replica that it has copied had reached.
    let common_end = if hosted.log.may_be_compacted_beyond(floor) { floor } else { common_end };
    let truncate = async || {
        skip_deleted_records(hosted, common_end);
        host.store().truncate_to_last_batch(&hosted.id, floor, common_end).await
    };
    hosted.divergent_from.set(Some(common_end));
    let truncated = retry_while_blocked(host, hosted, truncate).await;
    hosted.divergent_from.set(None);
    let end = truncated?;
    if end <= common_end {
        hosted.replica.borrow_mut().on_truncated(end);
        on_truncated(host, hosted, None, Some(end), effects);
    }
    Ok(())
}

/// Adopts the leader's log start before a truncation at `end`, if records are missing. They may block the
/// truncation, and no repair finds those that the leader has deleted.
fn skip_deleted_records<D: Disk>(hosted: &HostedReplica<D>, end: Offset) {
    if let Some(start) = hosted.leader_start()
        && !hosted.log.damage().missing.is_empty()
    {
        advance_log_start(hosted, start.min(end));
    }
}

/// Advances the log start offset toward `start`. After a failure, such as a full journal, the next message or
/// retry repeats it.
fn advance_log_start<D: Disk>(hosted: &HostedReplica<D>, start: Offset) {
    if let Err(error) = hosted.log.advance_log_start(release::permitted_start(hosted, start)) {
        broker_log::debug!(partition = %hosted.id, %error, "cannot advance the log start offset");
    }
}

/// Schedules the truncation of a follower's records beyond the leader's log end, which otherwise remain until
/// the leader appends.
pub fn drop_stale_tail<H: Host>(host: &Rc<H>, id: &TopicIdPartition) {
    let Some(hosted) = host.replicas().get(id) else { return };
    if hosted.replica.borrow().start_of_stale_tail().is_some() {
        enqueue(host, &hosted, Work::DropStaleTail);
    }
}

async fn truncate_stale_tail<H: Host>(host: &Rc<H>, hosted: &Rc<HostedReplica<H::Disk>>) {
    update_log_start(hosted);
    let end = hosted.replica.borrow().start_of_stale_tail();
    let Some(end) = end.filter(|_| is_current(host, hosted)) else { return };
    host.on_replica_event(hosted, ReplicaEvent::TruncationStarted);
    hosted.replica.borrow_mut().on_truncated(end);
    let mut effects = Vec::new();
    match truncate_durably(host, hosted, None, Some(end), &mut effects).await {
        Ok(()) => apply_effects(host, hosted, effects),
        Err(error) => fail_replica(host, hosted, error),
    }
}

/// Restarts or truncates the log as the state machine has decided, and reports the completion to it.
async fn truncate_durably<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    restart: Option<(Offset, storage::partition::Seed)>,
    truncate_to: Option<Offset>,
    effects: &mut Vec<Effect>,
) -> Result<(), ReadError> {
    let restart_at = restart.as_ref().map(|(offset, _)| *offset);
    if let Some((offset, seed)) = restart {
        retry_while_blocked(host, hosted, async || {
            host.store().restart_with(&hosted.id, offset, &seed).await
        })
        .await?;
    }
    if let Some(to) = truncate_to {
        let truncate = async || {
            skip_deleted_records(hosted, to);
            host.store().truncate_to(&hosted.id, to).await
        };
        retry_while_blocked(host, hosted, truncate).await?;
    }
    if restart_at.is_some() || truncate_to.is_some() {
        on_truncated(host, hosted, restart_at, truncate_to, effects);
    }
    Ok(())
}

/// Reports a completed truncation as synced. It is already durable, and no commit event follows.
fn on_truncated<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    restart_at: Option<Offset>,
    truncate_to: Option<Offset>,
    effects: &mut Vec<Effect>,
) {
    invariant!(always, hosted.is_busy.get(), "only the work queue truncates a replica's log");
    if restart_at.is_some() {
        hosted.release.reset();
    }
    let generation = hosted.replica.borrow().log().generation();
    hosted.generation.set(generation);
    hosted.replica.borrow_mut().on_synced(generation, hosted.log.offsets().log_end_offset, effects);
    host.on_replica_event(hosted, ReplicaEvent::Truncated { restart_at, truncate_to });
}

/// Retries a truncation until there is disk space to flush the remaining log to segments. Also waits for the
/// repair of corrupt or missing records that the truncation needs.
pub(super) async fn retry_while_blocked<H: Host, T>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    operation: impl AsyncFn() -> Result<T, ReadError>,
) -> Result<T, ReadError> {
    let is_corrupt =
        |error: &ReadError| matches!(error, ReadError::Storage(_)) && !hosted.log.damage().corrupt.is_empty();
    let mut is_logged = false;
    while is_current(host, hosted) {
        match operation().await {
            Err(error)
                if is_corrupt(&error)
                    && error.is_damage()
                    && host.store().format_version() < FormatVersion::V2 =>
            {
                hosted.log.take_offline(&error.to_string());
                return Err(ReadError::Offline(error.to_string().into()));
            }
            Err(error)
                if is_corrupt(&error)
                    || matches!(&error, ReadError::Missing { .. })
                    || matches!(&error, ReadError::Storage(error) if error.is_out_of_space()) =>
            {
                if let Err(closing @ storage::StorageError::Closing) = host.store().writable() {
                    return Err(closing.into());
                }
                if !std::mem::replace(&mut is_logged, true) {
                    broker_log::info!(partition = %hosted.id, %error, "a truncation is waiting for a repair or for disk space");
                }
                host.sleep(RETRY_BACKOFF).await;
            }
            other => return other,
        }
    }
    Err(ReadError::Deleted)
}

/// Appends one batch, waiting for space indefinitely unless the replica is removed.
async fn append_one<H: Host>(
    host: &Rc<H>,
    hosted: &HostedReplica<H::Disk>,
    batch: &CheckedBatch<'_>,
) -> Result<(), ReadError> {
    while is_current(host, hosted) {
        invariant!(
            !matches!(hosted.replica.borrow().role(), Role::Leader { .. }),
            "a leader stores no replicated batches"
        );
        invariant!(hosted.pending_truncation().is_none(), "a truncation is durable before the next append");
        let error = match hosted.log.append_replica(batch, host.wall_clock_ms()) {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        match error {
            AppendError::NotWritable(storage::StorageError::Journal(storage::JournalError::Failed(_)))
            | AppendError::NotWritable(storage::StorageError::Closing) => return Err(ReadError::Deleted),
            AppendError::NotWritable(_) => {
                host.sleep(RETRY_BACKOFF).await;
                host.store().wait_for_capacity().await;
            }
            // There is no client to retry a replicated batch, so retry here.
            AppendError::SegmentNotReady { .. } => host.sleep(RETRY_BACKOFF).await,
            AppendError::Deleted => return Err(ReadError::Deleted),
            AppendError::Offline(reason) => return Err(ReadError::Offline(reason)),
            other => {
                hosted.log.take_offline(&other.to_string());
                return Err(ReadError::Offline(other.to_string().into()));
            }
        }
    }
    Err(ReadError::Deleted)
}

/// Removes a replica whose log no longer matches its state machine. The error is ignored if the log is
/// deleted, loading or closing, and logged if it is offline. Any other error stops the broker.
fn fail_replica<H: Host>(host: &Rc<H>, hosted: &HostedReplica<H::Disk>, error: ReadError) {
    match error {
        ReadError::Deleted | ReadError::Loading | ReadError::Storage(storage::StorageError::Closing) => {}
        ReadError::Offline(ref reason) => {
            host.on_replica_event(hosted, ReplicaEvent::Offline(reason));
            broker_log::error!(partition = %hosted.id, %error, "replica is offline");
        }
        ReadError::Storage(error) => {
            host.fail_store(&format!("{}: cannot store records from the leader", hosted.id), &error);
        }
        error => host.fail(format!("{}: cannot store records from the leader: {error}", hosted.id)),
    }
    if is_current(host, hosted) {
        host.replicas().remove(&hosted.id);
    }
}

/// Returns false once the replica has been removed, even if the shard hosts its partition again.
pub(super) fn is_current<H: Host>(host: &Rc<H>, hosted: &HostedReplica<H::Disk>) -> bool {
    host.replicas().get(&hosted.id).is_some_and(|current| std::ptr::eq(&*current, hosted))
}
