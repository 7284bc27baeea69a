//! The single shard of a simulated broker, and its implementation of the host traits for replication.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_engine::controller::{ControllerConfig, ShardMetadata, propose_isr};
use broker_engine::coordinators::groups::Groups;
use broker_engine::coordinators::kinds::Change;
use broker_engine::data::append_queue::AppendQueue;
use broker_engine::data::host::AppendHost;
use broker_engine::metadata::MetadataHost;
use broker_engine::rejections::Rejections;
use broker_engine::replication::links::{self, InboundLinks};
use broker_engine::replication::throttle::Ends;
use broker_engine::replication::witness::Seen;
use broker_engine::replication::{
    FrameSizes, Host, Hosted, LinkedHost, Pace, PartitionAppends, PartitionReply, ReplicaLink, Replicas,
    Route, storing,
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

use super::asking::Asking;
use super::content::StoredBatch;
use super::coordinators::group_config;
use super::event::{Event, EventQueue, Events};
use super::link::{Links, SimLink};
use super::logs::Disks;
use super::timers::Timers;
use super::transactions::transaction_config;
use super::znodes::znode_settings;
use crate::message::{Address, LinkMessage, Message, Response};
use crate::random::Random;

/// How long frames from a dialer may still arrive after its connection has broken.
const REMAINS_US: u64 = 200_000;

/// The parameters of one process.
#[derive(Debug, Clone, Copy)]
pub struct Character {
    pub me: BrokerId,
    pub seed: u64,
    /// The size limits for replication to followers.
    pub sizes: FrameSizes,
    /// The largest replication frame that the broker accepts.
    pub takes: usize,
    /// The rate limit for replication from segments, or 0 for no limit.
    pub catch_up_bytes_per_second: u64,
    /// The initial epoch of a transactional producer id.
    pub first_epoch: i16,
    pub planted: Planted,
    /// Whether to emit trace lines.
    pub traces: bool,
}

/// Accepts a link that another broker opened.
type LinkHandler = Box<dyn Fn(Rc<SimLink>)>;

pub struct Shard {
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
    pub(super) greetings: RefCell<BTreeMap<BrokerId, Uuid>>,
    pub(super) random: RefCell<Random>,
    pub(super) metadata: ShardMetadata<Shard>,
    /// The base config of all logs.
    pub(super) log_config: LogConfig,
    pub(super) planted: Planted,
    pub(super) append_queue: AppendQueue<Shard>,
    pub(super) append_rejections: Rejections,
    pub(super) share: super::queues::Share,
    pub(super) groups: Groups<Shard>,
    pub(super) remote: broker_engine::remote::Remote<Shard>,
    pub(super) schema_leader: broker_engine::schemas::SchemaLeader,
    pub(super) transactions: Transactions<Shard>,
    pub(super) znodes: Znodes<Shard>,
    pub asking: Asking,
    /// The last producer id that was allocated.
    pub(super) last_producer_id: Cell<i64>,
    /// The store's count of repaired segments when the node was last known to be intact.
    pub(super) repaired_segments: Cell<Option<u64>>,
    pub(super) me: BrokerId,
    traces: bool,
}

impl Shard {
    pub(super) fn new(
        character: Character,
        controller_config: ControllerConfig,
        disks: Disks,
        log_config: LogConfig,
        timers: Rc<Timers>,
        spawner: LocalSpawner,
        now_us: u64,
    ) -> Rc<Self> {
        let Character { me, seed, sizes, takes, catch_up_bytes_per_second, planted, first_epoch, traces } =
            character;
        let events = Rc::new(EventQueue::default());
        let asking = Asking::new(now_us, Rc::clone(&events));
        let shard = Rc::new(Shard {
            disks,
            mesh: mesh(&[Arc::default()]).remove(0).plant(),
            link_handlers: RefCell::default(),
            cluster_id: Cell::default(),
            greetings: RefCell::default(),
            store: OnceCell::new(),
            replicas: Replicas::new(Pace::new(catch_up_bytes_per_second), sizes),
            timers,
            spawner,
            now: Cell::default(),
            inbound: InboundLinks::default(),
            // Link numbers start at the current time. A process opens less than one link per µs, so they are
            // unique across restarts.
            links: Links::new(me, takes, now_us, Rc::clone(&events)),
            events,
            random: RefCell::new(Random::new(seed)),
            metadata: ShardMetadata::new(controller_config),
            log_config,
            planted,
            append_queue: AppendQueue::default(),
            append_rejections: Rejections::default(),
            share: Default::default(),
            remote: broker_engine::remote::Remote::new(super::remote::remote_settings(!seed)),
            schema_leader: Default::default(),
            groups: Groups::new(group_config(planted)),
            transactions: Transactions::new(transaction_config(first_epoch, planted)),
            znodes: Znodes::new(znode_settings(planted)),
            asking,
            last_producer_id: Cell::new(0),
            repaired_segments: Cell::new(None),
            me,
            traces,
        });
        shard.mesh.attach(&shard);
        shard
    }

    /// Registers a new connection to a peer that accepts frames of up to `max_frame_bytes`.
    pub fn connected(&self, peer: BrokerId, connection: u64, takes: usize, cluster_id: Uuid) {
        self.greetings.borrow_mut().insert(peer, cluster_id);
        self.links.connected(peer, connection, takes);
        self.asking.connected(peer, connection);
    }

    /// Fails the requests and links of a closed connection. Inbound links end after a delay.
    pub fn disconnected(self: &Rc<Self>, peer: BrokerId, connection: u64) {
        self.asking.disconnected(peer, connection);
        for link in self.links.disconnected(peer, connection) {
            let shard = Rc::clone(self);
            self.spawn(Box::pin(async move {
                shard.timers.sleep(REMAINS_US).await;
                shard.links.forget(&link);
            }));
        }
    }

    /// An attempt to connect to another broker failed. `is_refused` means that nothing listens at its
    /// address.
    pub fn unreachable(&self, peer: BrokerId, is_refused: bool) {
        self.links.unreachable(peer, is_refused);
    }

    /// Delivers traffic on a link, and hands a new link to the code that serves its purpose.
    pub fn received(self: &Rc<Self>, from: BrokerId, message: LinkMessage) {
        let Some((link, purpose, number)) = self.links.received(from, message) else { return };
        if purpose == Purpose::Replication {
            let served = links::take_in(Rc::clone(self), link, number);
            return self.spawn(Box::pin(async move { _ = served.await }));
        }
        let handlers = self.link_handlers.borrow();
        match handlers.iter().find(|(served, _)| *served == purpose) {
            Some((_, handler)) => handler(link),
            // Repair links are served once the logs are open.
            None => link.close(),
        }
    }

    pub fn tell(&self, event: Event) {
        self.events.push(event);
    }

    pub fn answer(&self, client: Address, number: u64, response: Response) {
        self.tell(Event::Send(client, Message::Response(number, response)));
    }

    /// Adds a replica's event to the trace.
    fn describe(&self, id: TopicIdPartition, seen: &Seen<'_>) {
        match seen {
            Seen::Effect(Effect::Replicate { .. }) | Seen::Stored(_) | Seen::Appended { .. } => {}
            Seen::Effect(effect) => self.note(id, || format!("{effect:?}")),
            Seen::Replied { from, reply } => self.note(id, || format!("from {from} {reply:?}")),
            Seen::Received { from, append, batches, outcome } => {
                self.note(id, || format!("from {from} {append:?} {batches:?}: {outcome:?}"));
            }
            Seen::CutBegins | Seen::Cut { .. } | Seen::OutOfService(_) => {
                self.note(id, || format!("{seen:?}"))
            }
        }
    }

    fn note(&self, id: TopicIdPartition, text: impl FnOnce() -> String) {
        if self.traces {
            self.events.push(Event::Note(id, format!("broker {} {id}: {}", self.me, text())));
        }
    }
}

impl Host for Shard {
    type Disk = SimDisk;

    fn store(&self) -> &ShardStore<SimDisk> {
        self.store.get().expect("there are no replicas without a store")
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

    fn throttled(&self, _: &TopicIdPartition, _: BrokerId) -> Ends<bool> {
        Ends::default()
    }

    fn throttled_rates(&self, _: BrokerId) -> Ends<u64> {
        Ends::default()
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        self.timers.sleep(duration.as_micros() as u64)
    }

    fn reply(&self, route: Route, replies: Vec<PartitionReply>) {
        links::with_inbound(self, route, |inbound| inbound.reply(replies));
    }

    fn break_link(&self, route: Route) {
        links::with_inbound(self, route, |inbound| inbound.close());
    }

    fn propose(self: &Rc<Self>, id: TopicIdPartition, proposal: AlterPartition) {
        propose_isr(self, id, proposal);
    }

    fn follower_appeared(self: &Rc<Self>, follower: BrokerId) {
        self.spawn(Box::pin(links::serve_follower(Rc::clone(self), follower)));
    }

    fn role_changed(self: &Rc<Self>, id: TopicIdPartition, role: Role) {
        // A removed replica may still report a role change.
        if let Some(hosted) = self.replicas.get(&id) {
            self.events.push(Event::Role(id, hosted.leader_epoch(), role));
        }
        if let Some(topic) = self.image().topic_by_id(id.topic_id) {
            self.tell_coordinators(Change::Role { topic, id, leads: matches!(role, Role::Leader { .. }) });
        }
    }

    fn fail(&self, reason: String) {
        let registered = self.image().broker(self.me).map(|broker| broker.broker_epoch);
        let is_replaced =
            self.replicas.broker_epoch().zip(registered).is_some_and(|(own, registered)| own != registered);
        self.events.push(if is_replaced { Event::Replaced } else { Event::Failed(reason) });
    }

    fn witness(&self, hosted: &Hosted<SimDisk>, seen: Seen<'_>) {
        let id = hosted.id;
        self.describe(id, &seen);
        match seen {
            Seen::Effect(Effect::HighWatermark(high_watermark)) => {
                self.events.push(Event::HighWatermark(id, hosted.leader_epoch(), *high_watermark));
            }
            Seen::Received { outcome: AppendOutcome::Corrupt(problem), .. } => {
                self.events.push(Event::Broken(Some(id), (*problem).to_owned()));
            }
            Seen::Received { outcome: AppendOutcome::Store { restart_at, truncate_to, .. }, .. } => {
                if restart_at.is_some() || truncate_to.is_some() {
                    self.events.push(Event::CutBegins(id));
                }
            }
            Seen::CutBegins | Seen::Received { outcome: AppendOutcome::Diverged { .. }, .. } => {
                self.events.push(Event::CutBegins(id));
            }
            Seen::Cut { restart_at, truncate_to } => {
                self.events.push(Event::Cut { id, restart_at, truncate_to });
            }
            Seen::Stored(batch) => {
                self.events.push(Event::Appended(id, StoredBatch::new(Bytes::copy_from_slice(batch))));
            }
            Seen::Appended { batch, base_offset } => {
                let mut copy = batch.to_vec();
                assign(&mut copy, base_offset.0, hosted.leader_epoch().0, None);
                let batch = StoredBatch::new(copy.into());
                let BatchSpan { leader_epoch, end_offset, .. } = batch.span;
                self.note(id, || format!("appends [{base_offset}, {end_offset}) in epoch {leader_epoch}"));
                self.events.push(Event::Appended(id, batch));
            }
            Seen::OutOfService(why) => {
                self.events.push(Event::Broken(Some(id), format!("a log goes offline: {why}")));
            }
            Seen::Effect(_) | Seen::Replied { .. } | Seen::Received { .. } => {}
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

    fn link_pause(&self, backoff: &mut Backoff) -> Duration {
        // Connections break much more often here than elsewhere.
        backoff.failed_with(self.random.borrow_mut().bits()) / 20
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

    fn hand_out(
        self: &Rc<Self>,
        route: Route,
        appends: Vec<PartitionAppends>,
    ) -> impl Future<Output = ()> + 'static {
        storing::receive(self, route, appends.into())
    }
}
