//! The replicas of a shard: delivers events to their state machines and applies the resulting effects.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ahash::AHashMap;
use coord::planted::Planted;
use coord::replica::{AlterPartitionError, Effect, PartitionState, Replica, ReplicaConfig, Role};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::records::ValidatedBatch;
use storage::disk::Disk;
use storage::store::CommitEvent;
use storage::{
    AppendContext, AppendError, AppendOutcome, LeaderEpoch, MonotonicMs, TopicIdPartition, WakeSignal,
};

use super::event::ReplicaEvent;
use super::host::{Host, LeaderContact, Route};
use super::hosted_replica::{HostedReplica, Work};
use super::message::PartitionReply;
use super::metrics::ReplicationCounters;
use super::outbox::{FrameSizes, Outbox};
use super::rate_limiter::RateLimiter;
use super::{follower, log_start, stale_leader};
use crate::invariants::invariant;

/// The maximum size of `early_contacts`. On overflow, the contacts are dropped and their links closed, so
/// that the leaders probe again.
const EARLY_CONTACTS_MAX: usize = 50_000;

/// A shard's replicas and the outboxes of their followers.
pub struct Replicas<D: Disk> {
    /// `None` until the broker is registered. No replica starts before that.
    pub(super) config: Cell<Option<ReplicaConfig>>,
    table: RefCell<AHashMap<TopicIdPartition, Rc<HostedReplica<D>>>>,
    /// Replicas that cannot start yet, with the partition states queued for them.
    starting: RefCell<BTreeMap<TopicIdPartition, Vec<PartitionState>>>,
    /// The partitions whose replica must not start, because a removed replica is still operating on the log
    /// or a `PauseGuard` exists.
    start_blocked: RefCell<BTreeSet<TopicIdPartition>>,
    outboxes: RefCell<BTreeMap<BrokerId, Rc<Outbox>>>,
    /// The replicas that have pending timeouts.
    tick_queue: RefCell<Vec<TopicIdPartition>>,
    /// Signaled when a tick becomes necessary.
    tick_signal: Rc<WakeSignal>,
    replies: RefCell<BTreeMap<Route, Vec<PartitionReply>>>,
    /// Links whose messages were dropped because disk space was low or `early_contacts` overflowed.
    resend_routes: RefCell<BTreeSet<Route>>,
    /// The leader contacts for partitions that have no replica here yet.
    early_contacts: RefCell<AHashMap<TopicIdPartition, LeaderContact>>,
    /// The unreachable brokers. Empty while this broker is in contact with an active controller.
    pub(super) unreachable: RefCell<BTreeSet<BrokerId>>,
    pub(super) catch_up_limiter: RateLimiter,
    /// The leader-side throttle, for out-of-sync followers of throttled partitions.
    pub(super) throttle: RateLimiter,
    pub counters: ReplicationCounters,
    pub(super) sizes: FrameSizes,
}

impl<D: Disk> Replicas<D> {
    /// Creates an empty set. `catch_up` limits the rate at which followers are served from segments.
    pub fn new(catch_up: RateLimiter, sizes: FrameSizes) -> Self {
        Replicas {
            config: Cell::new(None),
            table: RefCell::default(),
            starting: RefCell::default(),
            start_blocked: RefCell::default(),
            outboxes: RefCell::default(),
            tick_queue: RefCell::default(),
            tick_signal: WakeSignal::new(),
            replies: RefCell::default(),
            resend_routes: RefCell::default(),
            early_contacts: RefCell::default(),
            unreachable: RefCell::default(),
            catch_up_limiter: catch_up,
            throttle: RateLimiter::default(),
            counters: ReplicationCounters::default(),
            sizes,
        }
    }

    /// Makes all outboxes refresh their throttled rates.
    pub fn on_rates_changed(&self) {
        self.outboxes.borrow().values().for_each(|outbox| outbox.on_rates_changed());
    }

    /// Enables replication once the broker is registered. Until then, [`on_state_changed`] has no effect.
    pub fn on_registered(&self, config: ReplicaConfig) {
        self.config.set(Some(config));
    }

    /// The epoch of this broker's registration, if it is registered.
    pub fn broker_epoch(&self) -> Option<i64> {
        self.config.get().map(|config| config.broker_epoch)
    }

    /// Returns the bugs planted to verify that the simulator detects them.
    pub(crate) fn planted(&self) -> Planted {
        self.config.get().map(|config| config.planted).unwrap_or_default()
    }

    /// Returns whether this broker can reach neither an active controller nor any of `others`.
    pub fn is_isolated_from(&self, mut others: impl Iterator<Item = BrokerId>) -> bool {
        let unreachable = self.unreachable.borrow();
        !unreachable.is_empty() && others.all(|id| unreachable.contains(&id))
    }

    /// Returns this shard's replica of a partition.
    pub fn get(&self, id: &TopicIdPartition) -> Option<Rc<HostedReplica<D>>> {
        self.table.borrow().get(id).cloned()
    }

    /// Returns all replicas, sorted by partition.
    #[expect(clippy::disallowed_methods, reason = "the result is sorted")]
    pub fn all(&self) -> Vec<Rc<HostedReplica<D>>> {
        let mut all: Vec<_> = self.table.borrow().values().cloned().collect();
        all.sort_unstable_by_key(|hosted| hosted.id);
        all
    }

    /// Returns the partitions of all replicas, including those waiting to start.
    #[expect(clippy::disallowed_methods, reason = "the result is sorted")]
    pub fn partitions(&self) -> BTreeSet<TopicIdPartition> {
        self.table.borrow().keys().chain(self.starting.borrow().keys()).copied().collect()
    }

    pub fn outbox(&self, follower: BrokerId) -> Option<Rc<Outbox>> {
        self.outboxes.borrow().get(&follower).cloned()
    }

    /// Removes a replica, but keeps its leader contact. A broker that is catching up on metadata may add the
    /// replica again right away, after the leader has already sent its only probe.
    pub fn remove(&self, id: &TopicIdPartition) {
        if let Some(contact) = self.remove_permanently(id) {
            self.record_early_contact(*id, contact);
        }
    }

    /// Removes a replica without keeping its leader contact, which is returned.
    pub fn remove_permanently(&self, id: &TopicIdPartition) -> Option<LeaderContact> {
        self.starting.borrow_mut().remove(id);
        let hosted = self.table.borrow_mut().remove(id)?;
        invariant!(
            !self.start_blocked.borrow().contains(id),
            "a replica never runs while its log is paused or in use"
        );
        if hosted.is_busy.get() {
            self.start_blocked.borrow_mut().insert(*id);
        }
        hosted.fail_waiters();
        hosted.leader_contact.get()
    }

    /// Waits until a replica or a link needs a tick.
    pub async fn wait_for_tick_work(&self) {
        while self.tick_queue.borrow().is_empty() && self.resend_routes.borrow().is_empty() {
            self.tick_signal.wait().await;
        }
    }

    /// Records that messages from a link were dropped. [`tick`] closes the link once there is disk space, so
    /// that the leader resends them.
    pub(super) fn resend_when_writable(&self, route: Route) {
        if self.resend_routes.borrow_mut().insert(route) {
            self.tick_signal.wake();
        }
    }

    /// Records a leader's contact for a partition that has no replica here yet.
    #[expect(clippy::disallowed_methods, reason = "the drained routes go into a sorted set")]
    pub(super) fn record_early_contact(&self, id: TopicIdPartition, contact: LeaderContact) {
        let mut early_contacts = self.early_contacts.borrow_mut();
        if early_contacts.len() >= EARLY_CONTACTS_MAX {
            // A leader probes only once per link.
            early_contacts.drain().for_each(|(_, contact)| self.resend_when_writable(contact.route));
        }
        if contact.supersedes(early_contacts.get(&id).copied()) {
            early_contacts.insert(id, contact);
        }
    }

    /// Removes and returns the early contact of a partition that turned out to belong to another shard.
    pub fn take_early_contact(&self, id: &TopicIdPartition) -> Option<LeaderContact> {
        self.early_contacts.borrow_mut().remove(id)
    }

    fn schedule_tick(&self, hosted: &HostedReplica<D>) {
        if !hosted.needs_tick.replace(true) {
            self.tick_queue.borrow_mut().push(hosted.id);
            self.tick_signal.wake();
        }
    }

    fn outbox_for<H: Host<Disk = D>>(&self, host: &Rc<H>, follower: BrokerId) -> Rc<Outbox> {
        if let Some(outbox) = self.outbox(follower) {
            return outbox;
        }
        invariant!(
            self.config.get().is_none_or(|config| config.broker_id != follower),
            "a leader does not replicate to itself"
        );
        let outbox = Rc::new(Outbox::new(follower, self.sizes));
        self.outboxes.borrow_mut().insert(follower, Rc::clone(&outbox));
        host.on_new_follower(follower);
        outbox
    }
}

/// Feeds an input to a replica's state machine and applies the effects.
pub(super) fn step<H: Host>(
    host: &Rc<H>,
    hosted: &Rc<HostedReplica<H::Disk>>,
    input: impl FnOnce(&mut Replica, MonotonicMs, &mut Vec<Effect>),
) {
    let mut effects = Vec::new();
    input(&mut hosted.replica.borrow_mut(), host.now_ms(), &mut effects);
    apply_effects(host, hosted, effects);
}

/// Applies a replica's effects. Replies are buffered until [`send_replies`].
pub(super) fn apply_effects<H: Host>(
    host: &Rc<H>,
    hosted: &Rc<HostedReplica<H::Disk>>,
    effects: Vec<Effect>,
) {
    let replicas = host.replicas();
    for effect in effects {
        host.on_replica_event(hosted, ReplicaEvent::Effect(&effect));
        match effect {
            Effect::Replicate { to } => {
                replicas.outbox_for(host, to).mark_ready(hosted.id);
                replicas.schedule_tick(hosted);
            }
            Effect::Reply(addressed) => {
                // Without a route, the reply is lost as on a broken link. The leader probes again on the next
                // link.
                let route = hosted.leader_contact.get().map(|contact| contact.route);
                if let Some(route) = route.filter(|route| route.leader == addressed.to) {
                    let reply = PartitionReply { id: hosted.id, reply: addressed.reply };
                    replicas.replies.borrow_mut().entry(route).or_default().push(reply);
                }
            }
            Effect::HighWatermark(high_watermark) => {
                hosted.log.advance_high_watermark(high_watermark);
                hosted.complete_committed();
                // Send the high watermark to the followers, with the next batches or on its own.
                for status in hosted.replica.borrow().followers(host.now_ms()) {
                    if let Some(outbox) = replicas.outbox(status.id) {
                        outbox.mark_ready(hosted.id);
                    }
                }
            }
            Effect::AlterPartition(proposal) => {
                replicas.schedule_tick(hosted);
                host.propose(hosted.id, proposal);
            }
            Effect::RoleChanged(_) => {
                hosted.is_stale_leader.set(stale_leader::is_stale_leader(replicas, hosted));
                replicas.schedule_tick(hosted);
                notify_role_changed(host, hosted);
            }
            Effect::MetadataBehind(epoch) => stale_leader::on_later_epoch(host, hosted, epoch),
        }
    }
}

/// Notifies the waiters, the host and the readers that the replica's client-visible role has changed.
pub(super) fn notify_role_changed<H: Host>(host: &Rc<H>, hosted: &HostedReplica<H::Disk>) {
    let role = hosted.role();
    if !matches!(role, Role::Leader { .. }) {
        hosted.fail_waiters();
    }
    host.on_role_changed(hosted.id, role);
    // Wake pending fetches, so that they observe the leader change.
    hosted.log.wake_readers();
}

/// Sends the buffered replies, in one batch per link.
pub(super) fn send_replies<H: Host>(host: &Rc<H>) {
    for (route, replies) in host.replicas().replies.take() {
        host.reply(route, replies);
    }
}

/// Applies a partition state from the controller, starting the replica if necessary. The log must exist on
/// this shard.
pub fn on_state_changed<H: Host>(host: &Rc<H>, id: &TopicIdPartition, state: PartitionState) {
    let replicas = host.replicas();
    if let Some(hosted) = replicas.get(id) {
        follower::enqueue(host, &hosted, Work::State(state));
        send_replies(host);
    } else {
        replicas.starting.borrow_mut().entry(*id).or_default().push(state);
        start(host, *id);
    }
}

/// Starts a pending replica as soon as its log is durable and no former replica can change it.
fn start<H: Host>(host: &Rc<H>, id: TopicIdPartition) {
    let replicas = host.replicas();
    let (Some(config), Some(log)) = (replicas.config.get(), host.store().partition(&id)) else {
        return drop(replicas.starting.borrow_mut().remove(&id));
    };
    if replicas.start_blocked.borrow().contains(&id) || !replicas.starting.borrow().contains_key(&id) {
        return;
    }
    let offsets = log.offsets();
    if offsets.durable_end_offset < offsets.log_end_offset {
        let (durable, task_host) = (host.store().all_durable(), Rc::clone(host));
        return host.spawn(Box::pin(async move {
            if durable.await.is_ok() {
                start(&task_host, id);
            }
        }));
    }
    let hosted = HostedReplica::new(config, log);
    hosted.leader_contact.set(replicas.early_contacts.borrow_mut().remove(&id));
    let replaced = replicas.table.borrow_mut().insert(id, Rc::clone(&hosted));
    invariant!(always, replaced.is_none(), "a log has at most one replica");
    let states = replicas.starting.borrow_mut().remove(&id).unwrap_or_default();
    states.into_iter().for_each(|state| follower::enqueue(host, &hosted, Work::State(state)));
    send_replies(host);
}

/// Called when a replica's work queue is empty or a pause ends. If the start of the partition's next replica
/// was blocked, starts it.
pub(super) fn on_work_drained<H: Host>(host: &Rc<H>, id: TopicIdPartition) {
    if host.replicas().start_blocked.borrow_mut().remove(&id) {
        start(host, id);
    }
}

/// Prevents a partition's replica from starting until dropped.
pub(crate) struct PauseGuard<'a, H: Host>(&'a Rc<H>, TopicIdPartition);

/// Blocks the start of a partition's replica. Returns `None` if a replica can still change the log, or the
/// start is already blocked.
pub(crate) fn pause<H: Host>(host: &Rc<H>, id: TopicIdPartition) -> Option<PauseGuard<'_, H>> {
    (host.replicas().get(&id).is_none() && host.replicas().start_blocked.borrow_mut().insert(id))
        .then(|| PauseGuard(host, id))
}

impl<H: Host> Drop for PauseGuard<'_, H> {
    fn drop(&mut self) {
        on_work_drained(self.0, self.1);
    }
}

/// The error of an append on a leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LeaderAppendError {
    /// Replication rejected the append with NOT_LEADER_OR_FOLLOWER or NOT_ENOUGH_REPLICAS.
    #[error("{0}")]
    Rejected(ErrorCode),
    /// The log rejected the append.
    #[error(transparent)]
    Log(#[from] AppendError),
}

impl LeaderAppendError {
    /// Returns the Kafka error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            LeaderAppendError::Rejected(code) => *code,
            LeaderAppendError::Log(error) => error.code(),
        }
    }
}

/// Appends a batch on the leader and schedules its replication. With `acks_all`, the ISR must satisfy
/// `min.insync.replicas`. The replica's leader epoch overrides the epoch in `context`.
pub fn append<H: Host>(
    host: &Rc<H>,
    hosted: &Rc<HostedReplica<H::Disk>>,
    batch: &[u8],
    validated: &ValidatedBatch,
    context: AppendContext,
    acks_all: bool,
) -> Result<AppendOutcome, LeaderAppendError> {
    hosted.check_append(acks_all).map_err(LeaderAppendError::Rejected)?;
    invariant!(hosted.work.borrow().is_empty(), "a producer's batch does not overtake a queued state change");
    invariant!(hosted.pending_truncation().is_none(), "a leader has completed its truncations");
    let context = AppendContext { leader_epoch: hosted.leader_epoch(), ..context };
    let outcome = hosted.log.append(batch, validated, context)?;
    if !outcome.duplicate {
        host.on_replica_event(hosted, ReplicaEvent::Appended { batch, base_offset: outcome.base_offset });
        let end_offset = outcome.last_offset.next();
        step(host, hosted, |replica, now_ms, effects| {
            replica.on_leader_append(outcome.base_offset, end_offset, now_ms, effects);
        });
    }
    Ok(outcome)
}

/// Handles a [`CommitEvent`] from the journal.
pub fn on_commit<H: Host>(host: &Rc<H>, event: CommitEvent<'_>) {
    let replicas = host.replicas();
    match event {
        CommitEvent::Readable => {
            for outbox in replicas.outboxes.borrow().values() {
                outbox.on_readable();
            }
        }
        CommitEvent::Done(_) => {}
        CommitEvent::Durable(logs) => {
            for (id, end) in logs {
                let Some(hosted) = replicas.get(id) else { continue };
                let generation = hosted.generation.get();
                step(host, &hosted, |replica, _, effects| replica.on_synced(generation, *end, effects));
                // The log's high watermark may have been waiting for these records to become durable.
                hosted.complete_committed();
            }
            send_replies(host);
        }
    }
}

/// Handles a follower's replies.
pub fn on_replies<H: Host>(host: &Rc<H>, from: BrokerId, replies: &[PartitionReply]) {
    for PartitionReply { id, reply } in replies {
        if let Some(hosted) = host.replicas().get(id) {
            host.on_replica_event(&hosted, ReplicaEvent::Replied { from, reply });
            if matches!(reply.body, coord::replica::ReplyBody::Position { .. }) {
                let manifest = hosted.log.manifest().filter(|manifest| manifest.last_epoch.is_some());
                hosted
                    .replica
                    .borrow_mut()
                    .set_tiered_end(manifest.map_or(storage::Offset::ZERO, |manifest| manifest.end));
            }
            let was_waiting = hosted.replica.borrow().awaits_verification();
            step(host, &hosted, |replica, now_ms, effects| replica.on_reply(from, reply, now_ms, effects));
            hosted.complete_deletions();
            if !was_waiting && hosted.replica.borrow().awaits_verification() {
                hosted.log.wake_tiering();
            }
        }
    }
    send_replies(host);
}

/// See [`Replica::awaits_verification`](coord::replica::Replica::awaits_verification).
pub(crate) fn awaits_verification(host: &impl Host, id: &TopicIdPartition) -> bool {
    host.replicas().get(id).is_some_and(|hosted| hosted.replica.borrow().awaits_verification())
}

/// Notifies the leader that the chunks of its local records are intact.
pub(crate) fn on_chunks_verified<H: Host>(host: &Rc<H>, id: &TopicIdPartition) {
    if let Some(hosted) = host.replicas().get(id) {
        step(host, &hosted, |replica, now_ms, effects| replica.on_chunks_verified(now_ms, effects));
    }
}

/// Handles a new link to `follower`. Messages in flight on the previous link are lost.
pub fn on_link_opened<H: Host>(host: &Rc<H>, follower: BrokerId) {
    if let Some(outbox) = host.replicas().outbox(follower) {
        outbox.reset();
    }
    for hosted in host.replicas().all() {
        step(host, &hosted, |replica, _, effects| {
            if matches!(replica.role(), Role::Leader { .. }) {
                replica.on_channel_opened(follower, effects);
            }
        });
    }
}

/// Handles the controller's rejection of an ISR proposal.
pub fn on_alter_rejected<H: Host>(
    host: &Rc<H>,
    id: &TopicIdPartition,
    (leader_epoch, partition_epoch): (LeaderEpoch, i32),
    reason: AlterPartitionError,
) {
    if let Some(hosted) = host.replicas().get(id) {
        step(host, &hosted, |replica, now_ms, effects| {
            replica.on_alter_partition_rejected(leader_epoch, partition_epoch, reason, now_ms, effects);
        });
    }
}

/// Ticks the replicas that have pending timeouts. A quiescent replica is not ticked again until its next
/// activity.
pub fn tick<H: Host>(host: &Rc<H>) {
    let replicas = host.replicas();
    if host.store().writable().is_ok() {
        for route in replicas.resend_routes.take() {
            host.close_link(route);
        }
    }
    for id in replicas.tick_queue.take() {
        let Some(hosted) = replicas.get(&id) else { continue };
        hosted.needs_tick.set(false);
        step(host, &hosted, |replica, now_ms, effects| replica.tick(now_ms, effects));
        let is_quiescent = {
            let replica = hosted.replica.borrow();
            let mut followers = replica.followers(host.now_ms());
            !replica.has_pending_isr_change()
                && !replica.awaits_log_start()
                && followers.all(|status| status.is_in_sync && status.lag_ms == 0)
        };
        if !is_quiescent {
            replicas.schedule_tick(&hosted);
        }
    }
}

/// Propagates the log start offsets of all logs, which retention may have advanced.
pub fn on_log_starts_changed<H: Host>(host: &Rc<H>) {
    for hosted in host.replicas().all() {
        update_log_start_if_idle(&hosted);
        log_start::require_on_followers(host, &hosted);
    }
}

/// Propagates the log start offset of one log.
pub fn on_log_start_changed<H: Host>(host: &Rc<H>, id: &TopicIdPartition) {
    if let Some(hosted) = host.replicas().get(id) {
        update_log_start_if_idle(&hosted);
        log_start::require_on_followers(host, &hosted);
    }
}

/// Updates the state machine's log start offset, unless an operation on the log is in progress.
pub(super) fn update_log_start_if_idle<D: Disk>(hosted: &HostedReplica<D>) {
    if !hosted.is_busy.get() {
        update_log_start(hosted);
    }
}

/// Like [`update_log_start_if_idle`], for callers that know that the log is not being modified.
pub(super) fn update_log_start<D: Disk>(hosted: &HostedReplica<D>) {
    let mut replica = hosted.replica.borrow_mut();
    let start = hosted.log.first_batch_offset();
    if start > replica.log().start() {
        replica.on_log_start_advanced(start);
    }
}
