//! The single shard of a simulated broker, and its implementation of the host traits for replication.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_engine::controller::{ControllerConfig, ShardMetadata, propose_isr};
use broker_engine::coordinators::changes::ShardChange;
use broker_engine::coordinators::groups::Groups;
use broker_engine::data::append_queue::AppendQueue;
use broker_engine::data::host::AppendHost;
use broker_engine::metadata::MetadataHost;
use broker_engine::mirror::MirrorState;
use broker_engine::rejections::Rejections;
use broker_engine::replication::event::ReplicaEvent;
use broker_engine::replication::links::{self, InboundLinks};
use broker_engine::replication::throttle::ThrottleSides;
use broker_engine::replication::{
    FrameSizes, Host, HostedReplica, LinkedHost, PartitionAppends, PartitionReply, RateLimiter, ReplicaLink,
    Replicas, Route, follower,
};
use broker_engine::transactions::Transactions;
use broker_engine::znodes::Znodes;
use broker_runtime::mesh::{Mesh, mesh};
use broker_transport::cluster::Backoff;
use broker_transport::cluster::Purpose;
use bytes::Bytes;
use coord::group::Now;
use coord::planted::Planted;
use coord::replica::{AlterPartition, AppendOutcome, BatchSpan, Effect, Role};
use coord::types::BrokerId;
use futures::executor::LocalSpawner;
use futures::future::LocalBoxFuture;
use futures::task::LocalSpawnExt;
use protocol::records::assign;
use storage::disk::SimDisk;
use storage::{LogConfig, MonotonicMs, ShardStore, TopicIdPartition, WallClockMs};
use uuid::Uuid;

use super::content::StoredBatch;
use super::coordinators::group_config;
use super::event::{Event, EventQueue, Events};
use super::link::{Links, SimLink};
use super::machine::Disks;
use super::rpc::PeerRpc;
use super::timers::Timers;
use super::transactions::transaction_config;
use super::znodes::znode_settings;
use crate::message::{Address, LinkMessage, Message, Response};
use crate::random::Random;

/// How long frames from a dialer may still arrive after its connection has broken.
const LINGER_US: u64 = 200_000;

/// The parameters of one incarnation of a shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShardConfig {
    pub broker_id: BrokerId,
    pub seed: u64,
    /// The size limits for replication to followers.
    pub frame_sizes: FrameSizes,
    /// The largest replication frame that the broker accepts.
    pub max_frame_bytes: usize,
    /// The rate limit for replication from segments, or 0 for no limit.
    pub catch_up_bytes_per_second: u64,
    /// The initial epoch of a transactional producer id.
    pub first_epoch: i16,
    pub planted: Planted,
    /// Whether to emit trace lines.
    pub is_tracing: bool,
}

/// Accepts a link that another broker opened.
type LinkHandler = Box<dyn Fn(Rc<SimLink>)>;

pub(crate) struct Shard {
    pub(super) disks: Disks,
    /// A mesh of one shard, in which every call runs immediately.
    pub(super) mesh: Mesh<Shard>,
    pub(super) store: OnceCell<ShardStore<SimDisk>>,
    replicas: Replicas<SimDisk>,
    pub(super) timers: Rc<Timers>,
    spawner: LocalSpawner,
    /// The broker's clocks.
    pub now: Cell<Now>,
    pub(super) events: Events,
    inbound: InboundLinks<SimLink>,
    pub(super) links: Links,
    pub(super) link_handlers: RefCell<Vec<(Purpose, LinkHandler)>>,
    pub(super) cluster_id: Cell<Uuid>,
    /// The cluster ids that other nodes had when they connected.
    pub(super) peer_cluster_ids: RefCell<BTreeMap<BrokerId, Uuid>>,
    pub(super) random: RefCell<Random>,
    pub(super) metadata: ShardMetadata<Shard>,
    /// The base config of all logs.
    pub(super) log_config: LogConfig,
    pub(super) planted: Planted,
    pub(super) append_queue: AppendQueue<Shard>,
    pub(super) append_rejections: Rejections,
    pub(super) share: super::queues::ShareState,
    pub(super) groups: Groups<Shard>,
    pub(super) remote: broker_engine::remote::RemoteState<Shard>,
    pub(super) schema_leader: broker_engine::schemas::SchemaLeader,
    pub(super) mirrors: MirrorState<Shard>,
    pub(super) transactions: Transactions<Shard>,
    pub(super) znodes: Znodes<Shard>,
    pub rpc: PeerRpc,
    /// The last producer id that was allocated.
    pub(super) last_producer_id: Cell<i64>,
    /// The store's count of repaired segments at the last check, or `None` if the node was damaged then.
    pub(super) repaired_segments: Cell<Option<u64>>,
    /// That count when a bit was last flipped under this process.
    pub(super) repaired_before_flip: Cell<Option<u64>>,
    pub(super) broker_id: BrokerId,
    is_tracing: bool,
}

impl Shard {
    pub(super) fn new(
        config: ShardConfig,
        controller_config: ControllerConfig,
        disks: Disks,
        log_config: LogConfig,
        timers: Rc<Timers>,
        spawner: LocalSpawner,
        now_us: u64,
    ) -> Rc<Self> {
        let ShardConfig {
            broker_id,
            seed,
            frame_sizes,
            max_frame_bytes,
            catch_up_bytes_per_second,
            planted,
            first_epoch,
            is_tracing,
        } = config;
        let events = Rc::new(EventQueue::default());
        let rpc = PeerRpc::new(now_us, Rc::clone(&events));
        let shard = Rc::new(Shard {
            disks,
            mesh: mesh(&[Arc::default()]).remove(0).build(),
            link_handlers: RefCell::default(),
            cluster_id: Cell::default(),
            peer_cluster_ids: RefCell::default(),
            store: OnceCell::new(),
            replicas: Replicas::new(RateLimiter::new(catch_up_bytes_per_second), frame_sizes),
            timers,
            spawner,
            now: Cell::default(),
            inbound: InboundLinks::default(),
            // Link numbers start at the current time. A process opens less than one link per µs, so they are
            // unique across restarts.
            links: Links::new(broker_id, max_frame_bytes, now_us, Rc::clone(&events)),
            events,
            random: RefCell::new(Random::new(seed)),
            metadata: ShardMetadata::new(controller_config),
            log_config,
            planted,
            append_queue: AppendQueue::default(),
            append_rejections: Rejections::default(),
            share: Default::default(),
            remote: broker_engine::remote::RemoteState::new(super::remote::remote_settings(!seed)),
            schema_leader: Default::default(),
            mirrors: MirrorState::new(crate::settings::MIRROR_TICK),
            groups: Groups::new(group_config(planted)),
            transactions: Transactions::new(transaction_config(first_epoch, planted)),
            znodes: Znodes::new(znode_settings(planted)),
            rpc,
            last_producer_id: Cell::new(0),
            repaired_segments: Cell::new(None),
            repaired_before_flip: Cell::new(None),
            broker_id,
            is_tracing,
        });
        shard.mesh.attach(&shard);
        shard
    }

    /// Registers a new connection to a peer that accepts frames of up to `max_frame_bytes`.
    pub(crate) fn on_connected(
        &self,
        peer: BrokerId,
        connection: u64,
        max_frame_bytes: usize,
        cluster_id: Uuid,
    ) {
        self.peer_cluster_ids.borrow_mut().insert(peer, cluster_id);
        self.links.on_connected(peer, connection, max_frame_bytes);
        self.rpc.on_connected(peer, connection);
    }

    /// Fails the requests and links of a closed connection. Inbound links end after a delay.
    pub(crate) fn on_disconnected(self: &Rc<Self>, peer: BrokerId, connection: u64) {
        self.rpc.on_disconnected(peer, connection);
        for link in self.links.on_disconnected(peer, connection) {
            let shard = Rc::clone(self);
            self.spawn(Box::pin(async move {
                shard.timers.sleep(LINGER_US).await;
                shard.links.remove(&link);
            }));
        }
    }

    /// Handles a failed connection attempt. `is_refused` means that nothing listens at the peer's address.
    pub(crate) fn on_unreachable(&self, peer: BrokerId, is_refused: bool) {
        self.links.on_unreachable(peer, is_refused);
    }

    /// Delivers traffic on a link, and hands a new link to the code that serves its purpose.
    pub(crate) fn on_link_message(self: &Rc<Self>, from: BrokerId, message: LinkMessage) {
        let Some((link, purpose, number)) = self.links.on_message(from, message) else { return };
        if purpose == Purpose::Replication {
            let served = links::serve_leader(Rc::clone(self), link, number);
            return self.spawn(Box::pin(async move { _ = served.await }));
        }
        let handlers = self.link_handlers.borrow();
        match handlers.iter().find(|(served, _)| *served == purpose) {
            Some((_, handler)) => handler(link),
            // Repair links are served once the logs are open.
            None => link.close(),
        }
    }

    pub(crate) fn emit(&self, event: Event) {
        self.events.push(event);
    }

    pub(crate) fn respond(&self, client: Address, correlation_id: u64, response: Response) {
        self.emit(Event::Send(client, Message::Response(correlation_id, response)));
    }

    /// Adds a replica's event to the trace.
    fn trace_replica_event(&self, id: TopicIdPartition, event: &ReplicaEvent<'_>) {
        match event {
            ReplicaEvent::Effect(Effect::Replicate { .. })
            | ReplicaEvent::Stored(_)
            | ReplicaEvent::Appended { .. } => {}
            ReplicaEvent::Effect(effect) => self.note(id, || format!("{effect:?}")),
            ReplicaEvent::Replied { from, reply } => self.note(id, || format!("from {from} {reply:?}")),
            ReplicaEvent::Received { from, append, batches, outcome } => {
                self.note(id, || format!("from {from} {append:?} {batches:?}: {outcome:?}"));
            }
            ReplicaEvent::TruncationStarted | ReplicaEvent::Truncated { .. } | ReplicaEvent::Offline(_) => {
                self.note(id, || format!("{event:?}"))
            }
        }
    }

    fn note(&self, id: TopicIdPartition, text: impl FnOnce() -> String) {
        if self.is_tracing {
            self.events.push(Event::Note(id, format!("broker {} {id}: {}", self.broker_id, text())));
        }
    }
}

impl Host for Shard {
    type Disk = SimDisk;

    fn store(&self) -> &ShardStore<SimDisk> {
        self.store.get().expect("the store is open")
    }

    fn replicas(&self) -> &Replicas<SimDisk> {
        &self.replicas
    }

    fn now_ms(&self) -> MonotonicMs {
        self.now.get().monotonic
    }

    fn wall_clock_ms(&self) -> WallClockMs {
        self.now.get().wall
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        self.spawner.spawn_local(task).expect("the executor outlives its tasks");
    }

    fn throttled_sides(&self, _: &TopicIdPartition, _: BrokerId) -> ThrottleSides<bool> {
        ThrottleSides::default()
    }

    fn throttled_rates(&self, _: BrokerId) -> ThrottleSides<u64> {
        ThrottleSides::default()
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        self.timers.sleep(duration.as_micros() as u64)
    }

    fn reply(&self, route: Route, replies: Vec<PartitionReply>) {
        links::with_inbound(self, route, |inbound| inbound.reply(replies));
    }

    fn close_link(&self, route: Route) {
        links::with_inbound(self, route, |inbound| inbound.close());
    }

    fn propose(self: &Rc<Self>, id: TopicIdPartition, proposal: AlterPartition) {
        propose_isr(self, id, proposal);
    }

    fn on_new_follower(self: &Rc<Self>, follower: BrokerId) {
        self.spawn(Box::pin(links::serve_follower(Rc::clone(self), follower)));
    }

    fn on_role_changed(self: &Rc<Self>, id: TopicIdPartition, role: Role) {
        // A removed replica may still report a role change.
        if let Some(replica) = self.replicas.get(&id) {
            self.events.push(Event::Role(id, replica.leader_epoch(), role));
        }
        if let Some(topic) = self.image().topic_by_id(id.topic_id) {
            self.notify_coordinators(ShardChange::RoleChanged {
                topic,
                id,
                is_leader: matches!(role, Role::Leader { .. }),
            });
        }
    }

    fn fail(&self, reason: String) {
        let registered = self.image().broker(self.broker_id).map(|broker| broker.broker_epoch);
        let is_replaced =
            self.replicas.broker_epoch().zip(registered).is_some_and(|(own, registered)| own != registered);
        self.events.push(if is_replaced { Event::RegistrationReplaced } else { Event::Failed(reason) });
    }

    fn on_replica_event(&self, replica: &HostedReplica<SimDisk>, event: ReplicaEvent<'_>) {
        let id = replica.id;
        self.trace_replica_event(id, &event);
        match event {
            ReplicaEvent::Effect(Effect::HighWatermark(high_watermark)) => {
                self.events.push(Event::HighWatermark(id, replica.leader_epoch(), *high_watermark));
            }
            ReplicaEvent::Received { outcome: AppendOutcome::Corrupt(problem), .. } => {
                self.events.push(Event::Violation(Some(id), (*problem).to_owned()));
            }
            ReplicaEvent::Received {
                outcome: AppendOutcome::Store { restart_at, truncate_to, .. }, ..
            } => {
                if restart_at.is_some() || truncate_to.is_some() {
                    self.events.push(Event::TruncationStarted(id));
                }
            }
            ReplicaEvent::TruncationStarted
            | ReplicaEvent::Received { outcome: AppendOutcome::Diverged { .. }, .. } => {
                self.events.push(Event::TruncationStarted(id));
            }
            ReplicaEvent::Truncated { restart_at, truncate_to } => {
                self.events.push(Event::Truncated { id, restart_at, truncate_to });
            }
            ReplicaEvent::Stored(batch) => {
                self.events.push(Event::Appended(id, StoredBatch::new(Bytes::copy_from_slice(batch))));
            }
            ReplicaEvent::Appended { batch, base_offset } => {
                let mut copy = batch.to_vec();
                assign(&mut copy, base_offset.0, replica.leader_epoch().0, None);
                let batch = StoredBatch::new(copy.into());
                let BatchSpan { leader_epoch, end_offset, .. } = batch.span;
                self.note(id, || format!("appends [{base_offset}, {end_offset}) in epoch {leader_epoch}"));
                self.events.push(Event::Appended(id, batch));
            }
            ReplicaEvent::Offline(reason) => {
                self.events.push(Event::Violation(Some(id), format!("a log went offline: {reason}")));
            }
            ReplicaEvent::Effect(_) | ReplicaEvent::Replied { .. } | ReplicaEvent::Received { .. } => {}
        }
    }
}

impl LinkedHost for Shard {
    type Link = SimLink;

    fn shard(&self) -> usize {
        0
    }

    fn is_closing(&self) -> bool {
        false
    }

    fn link_backoff(&self, backoff: &mut Backoff) -> Duration {
        // Shorten the backoff, because connections break far more often than in production.
        backoff.next_delay_with(self.random.borrow_mut().bits()) / 20
    }

    fn inbound(&self) -> &InboundLinks<SimLink> {
        &self.inbound
    }

    async fn connect(self: &Rc<Self>, follower: BrokerId) -> Rc<SimLink> {
        loop {
            if let Ok(link) = self.links.dial(follower, Purpose::Replication).await {
                return link;
            }
        }
    }

    fn dispatch_appends(
        self: &Rc<Self>,
        route: Route,
        appends: Vec<PartitionAppends>,
    ) -> impl Future<Output = ()> + 'static {
        follower::receive(self, route, appends.into())
    }
}
