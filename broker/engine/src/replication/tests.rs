//! Replication tests on a single-threaded cluster: real replicas, stores and controller decisions on
//! simulated disks. Tests deliver or drop each encoded frame explicitly.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::config::TopicDefaults;
use coord::metadata::decide::{
    ClusterView, CreateTopicsOptions, NewTopic, RegisterBroker, alter_partitions, create_topics,
    fence_broker, move_leaders_off_full_disks, register_cluster_broker, unfence_broker,
};
use coord::metadata::{DecideContext, IsrProposal, MetadataImage, MetadataRecord};
use coord::planted::Planted;
use coord::replica::{AlterPartition, AlterPartitionError, PartitionState, ReplicaConfig, Role};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::executor::{LocalPool, LocalSpawner};
use futures::future::LocalBoxFuture;
use futures::task::LocalSpawnExt;
use protocol::ErrorCode;
use protocol::records::{BatchBuilder, BatchOptions, Origin, ValidationLimits, iter_batches, validate};
use storage::disk::sim::Survival;
use storage::disk::{Disk, SimDisk};
use storage::store::{HighWatermarkMode, TopicStatus};
use storage::{
    AppendContext, AppendError, LeaderEpoch, LogConfig, MonotonicMs, Offset, PartitionId, PartitionSpec,
    ShardStore, StorageError, StoreConfig, TopicIdPartition, WakeSignal, WallClockMs,
};
use uuid::Uuid;

use super::hosted_replica::CommitOutcome;
use super::message::{PartitionReply, Replies, decode_appends, decode_replies, encode_replies};
use super::throttle::ThrottleSides;
use super::{FrameSizes, Host, LeaderAppendError, Replicas, Route, follower, replicas};
use crate::data::append_queue::AppendQueue;
use crate::rejections::Rejections;

mod append_queue;
mod former_log;
mod large_batches;
mod low_space;
mod missing;
mod removed;
mod stale_leader;
mod unclean;

const NOW_MS: i64 = 1_700_000_000_000;
const PARTITIONS: i32 = 2;
const NODES: i32 = 3;
/// The follower that a test may throttle.
const THROTTLED: BrokerId = BrokerId(2);

/// An action that a node has requested from the test harness.
enum Action {
    Reply(Route, Vec<PartitionReply>),
    CloseLink(Route),
    Propose(TopicIdPartition, AlterPartition),
}

struct TestHost {
    store: ShardStore<SimDisk>,
    replicas: Replicas<SimDisk>,
    now_ms: Rc<Cell<i64>>,
    spawner: LocalSpawner,
    sleepers: RefCell<Vec<(i64, oneshot::Sender<()>)>>,
    actions: RefCell<Vec<Action>>,
    roles: RefCell<BTreeMap<TopicIdPartition, Role>>,
    throttled: Cell<[ThrottleSides<bool>; PARTITIONS as usize]>,
    rates: Cell<ThrottleSides<u64>>,
    /// Set when the test has stopped the disk, so a fatal error is expected.
    may_fail: Cell<bool>,
    append_queue: AppendQueue<TestHost>,
    append_rejections: Rejections,
    /// Whether `spawn` polls the task immediately, as a shard does.
    polls_on_spawn: Cell<bool>,
}

impl Host for TestHost {
    type Disk = SimDisk;

    fn store(&self) -> &ShardStore<SimDisk> {
        &self.store
    }

    fn replicas(&self) -> &Replicas<SimDisk> {
        &self.replicas
    }

    fn now_ms(&self) -> MonotonicMs {
        MonotonicMs(self.now_ms.get())
    }

    fn wall_clock_ms(&self) -> WallClockMs {
        WallClockMs(NOW_MS + self.now_ms.get())
    }

    fn spawn(&self, mut task: LocalBoxFuture<'static, ()>) {
        if self.polls_on_spawn.get() && (&mut task).now_or_never().is_some() {
            return;
        }
        self.spawner.spawn_local(task).unwrap();
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        let (wake, woken) = oneshot::channel();
        self.sleepers.borrow_mut().push((self.now_ms.get() + duration.as_millis() as i64, wake));
        woken.map(|_| ()).boxed_local()
    }

    fn throttled_sides(&self, id: &TopicIdPartition, follower: BrokerId) -> ThrottleSides<bool> {
        let throttled = self.throttled.get()[id.partition.0 as usize];
        ThrottleSides { follower: throttled.follower && follower == THROTTLED, ..throttled }
    }

    fn throttled_rates(&self, _: BrokerId) -> ThrottleSides<u64> {
        self.rates.get()
    }

    fn reply(&self, route: Route, replies: Vec<PartitionReply>) {
        self.actions.borrow_mut().push(Action::Reply(route, replies));
    }

    fn close_link(&self, route: Route) {
        self.actions.borrow_mut().push(Action::CloseLink(route));
    }

    fn propose(self: &Rc<Self>, id: TopicIdPartition, proposal: AlterPartition) {
        self.actions.borrow_mut().push(Action::Propose(id, proposal));
    }

    fn on_new_follower(self: &Rc<Self>, _: BrokerId) {}

    fn on_role_changed(self: &Rc<Self>, id: TopicIdPartition, role: Role) {
        self.roles.borrow_mut().insert(id, role);
    }

    fn fail(&self, reason: String) {
        assert!(self.may_fail.get(), "unexpected fatal error: {reason}");
    }
}

/// A running broker process.
struct Process {
    pool: LocalPool,
    host: Rc<TestHost>,
}

impl Process {
    /// Runs all tasks until they stall. Does nothing if `is_slow` is set.
    fn run(&mut self, is_slow: bool) {
        if !is_slow {
            self.pool.run_until_stalled();
        }
    }
}

struct Node {
    id: BrokerId,
    disk: SimDisk,
    /// `None` while the node is down.
    process: Option<Process>,
}

struct Cluster {
    nodes: Vec<Node>,
    image: MetadataImage,
    defaults: TopicDefaults,
    topic_id: Uuid,
    now_ms: Rc<Cell<i64>>,
    /// The current link number for each leader and follower. Replies on other links are lost.
    links: BTreeMap<(BrokerId, BrokerId), u64>,
    sizes: FrameSizes,
    /// Runs tasks one step at a time, which simulates slow disks and lets crashes interrupt operations.
    is_slow: bool,
    /// The broker that a reassignment is adding to a compacted topic, for as long as it is out of sync.
    adding_compacted: Option<BrokerId>,
}

fn log_config() -> Rc<LogConfig> {
    Rc::new(LogConfig { segment_bytes: 16 << 10, index_interval_bytes: 1024, ..LogConfig::default() })
}

fn store_config() -> StoreConfig {
    let mut config = StoreConfig::new("/data", 0, 1, Uuid::from_u128(1));
    config.journal.file_bytes = 64 << 10;
    config.journal.oversized_file_bytes = 1 << 20;
    config.journal.max_files = 4;
    config.journal.max_commit_bytes = 16 << 10;
    config.cache_bytes = 96 << 10;
    config.low_space_bytes = 1 << 20;
    config.topic_status = Rc::new(|_| TopicStatus::Live);
    config
}

impl Cluster {
    fn new(seed: u64, min_insync_replicas: &str) -> Cluster {
        Cluster::with_sizes(seed, min_insync_replicas, FrameSizes::default())
    }

    fn with_sizes(seed: u64, min_insync_replicas: &str, sizes: FrameSizes) -> Cluster {
        let mut cluster = Cluster {
            nodes: Vec::new(),
            image: MetadataImage::new(),
            defaults: TopicDefaults::default(),
            topic_id: Uuid::nil(),
            now_ms: Rc::default(),
            links: BTreeMap::new(),
            sizes,
            is_slow: false,
            adding_compacted: None,
        };
        for id in 0..NODES {
            let disk = SimDisk::new(seed * 10 + id as u64);
            cluster.nodes.push(Node { id: BrokerId(id), disk, process: None });
        }
        (0..NODES as usize).for_each(|index| cluster.start(index));
        let ids: Vec<BrokerId> = (0..NODES).map(BrokerId).collect();
        let rotated = |p: i32| {
            let mut replicas = ids.clone();
            replicas.rotate_left(p as usize % ids.len());
            (p, replicas)
        };
        let topic = NewTopic {
            name: "orders".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..PARTITIONS).map(rotated).collect(),
            configs: vec![("min.insync.replicas".to_owned(), Some(min_insync_replicas.to_owned()))],
        };
        let options = CreateTopicsOptions {
            tiering: coord::metadata::decide::TieringRules::ALLOWED,
            validate_only: false,
            default_partitions: 1,
            default_replication_factor: 3,
        };
        let mut random = || 1u64 << 40;
        let mut context = DecideContext { random: &mut random };
        let created = create_topics(&cluster.image, &[topic], options, &mut context).unwrap();
        cluster.replay(created.records);
        cluster.topic_id = cluster.image.topic("orders").unwrap().id;
        for index in 0..cluster.nodes.len() {
            let Some(process) = &mut cluster.nodes[index].process else { continue };
            for spec in specs(cluster.topic_id) {
                let host = process.host.clone();
                process
                    .pool
                    .run_until(async move { host.store.create_partition(spec).await.map(drop) })
                    .unwrap();
            }
        }
        cluster.publish();
        cluster
    }

    fn view(&self) -> ClusterView<'_> {
        ClusterView { image: &self.image, defaults: &self.defaults, planted: Planted::default() }
    }

    fn replay(&mut self, records: Vec<MetadataRecord>) {
        self.image.replay_all(&records).unwrap();
    }

    fn id(&self, partition: i32) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, PartitionId(partition))
    }

    /// Publishes the current metadata to all nodes.
    fn publish(&mut self) {
        self.publish_to(0..NODES);
    }

    fn publish_to(&mut self, nodes: std::ops::Range<i32>) {
        let Some(topic) = self.image.topic("orders").cloned() else { return };
        let min = coord::config::replication_config(&topic.configs, &self.defaults).min_insync_replicas;
        let broker = |id: BrokerId| {
            self.image.broker(id).map(|broker| (broker.broker_epoch, self.image.is_active(id)))
        };
        for (partition, state) in topic.indexed_partitions() {
            let state = PartitionState::new(state, min, self.image.format_version(), broker);
            let id = TopicIdPartition::new(topic.id, partition);
            for node in self.nodes.iter_mut().filter(|node| nodes.contains(&node.id.0)) {
                if let Some(process) = &mut node.process {
                    let is_adding_compacted_replica =
                        self.adding_compacted == Some(node.id) && !state.is_in_isr_or_elr(node.id);
                    let may_have_missed_states = process.host.replicas.get(&id).is_none();
                    let state = PartitionState {
                        is_adding_compacted_replica,
                        may_have_missed_states,
                        ..state.clone()
                    };
                    replicas::on_state_changed(&process.host, &id, state);
                    process.pool.run_until_stalled();
                }
            }
        }
    }

    /// Starts a node, which recovers, registers and joins replication.
    fn start(&mut self, index: usize) {
        let node = &self.nodes[index];
        let (id, disk) = (node.id, node.disk.clone());
        let mut pool = LocalPool::new();
        let partitions = if self.topic_id.is_nil() { Vec::new() } else { specs(self.topic_id) };
        let opening = async move {
            disk.create_dir_all(Path::new("/data")).await?;
            ShardStore::open(disk, store_config(), partitions, MonotonicMs(NOW_MS)).await
        };
        let (store, report) = pool.run_until(opening).unwrap();
        assert!(report.offline.is_empty(), "{report:?}");
        for task in store.run() {
            pool.spawner().spawn_local(task.map(|_: Result<(), StorageError>| ())).unwrap();
        }
        let host = Rc::new(TestHost {
            store,
            replicas: Replicas::new(super::RateLimiter::default(), self.sizes),
            now_ms: self.now_ms.clone(),
            spawner: pool.spawner(),
            sleepers: RefCell::default(),
            actions: RefCell::default(),
            roles: RefCell::default(),
            throttled: Cell::default(),
            rates: Cell::default(),
            may_fail: Cell::default(),
            append_queue: AppendQueue::default(),
            append_rejections: Rejections::default(),
            polls_on_spawn: Cell::default(),
        });
        let weak = Rc::downgrade(&host);
        host.store.observe_commits(move |event| {
            if let Some(host) = weak.upgrade() {
                replicas::on_commit(&host, event);
            }
        });
        let command = RegisterBroker {
            id,
            incarnation_id: Uuid::from_u128(self.image.next_offset() as u128 + 1),
            rack: None,
            endpoints: Vec::new(),
            fenced: true,
            shards: 1,
            log_dirs: Default::default(),
        };
        let registered = register_cluster_broker(self.view(), command, true, true).unwrap();
        let broker_epoch = registered.reply;
        self.replay(registered.records);
        host.replicas.on_registered(ReplicaConfig {
            broker_id: id,
            broker_epoch,
            replica_lag_time_max_ms: 2_000,
            slow_replica_time_max_ms: 500,
            rejoin_after_ms: 300,
            alter_partition_retry_ms: 200,
            planted: Planted::default(),
        });
        let unfenced = unfence_broker(self.view(), id, broker_epoch).unwrap();
        self.replay(unfenced.records);
        self.nodes[index].process = Some(Process { pool, host });
        for other in 0..NODES {
            self.open_link(BrokerId(other), id);
            self.open_link(id, BrokerId(other));
        }
        self.publish();
    }

    /// Simulates a power failure, after which the controller fences the node.
    fn crash(&mut self, index: usize, survival: Survival, seed: u64) {
        let node = &mut self.nodes[index];
        drop(node.process.take());
        node.disk = node.disk.crash(survival, seed);
        let (id, epoch) = (node.id, self.image.broker(node.id).unwrap().broker_epoch);
        let fenced = fence_broker(self.view(), id, epoch).unwrap();
        self.replay(fenced.records);
        self.publish();
    }

    fn open_link(&mut self, leader: BrokerId, follower: BrokerId) {
        *self.links.entry((leader, follower)).or_default() += 1;
        if let Some(process) = self.nodes.get(leader.0 as usize).and_then(|node| node.process.as_ref()) {
            replicas::on_link_opened(&process.host, follower);
        }
    }

    /// Transfers one frame from a leader to a follower. A lost frame also breaks the link.
    fn transfer_frame(&mut self, leader: usize, follower: usize, is_lost: bool) {
        let (from, to) = (self.nodes[leader].id, self.nodes[follower].id);
        let Some(frame) = self.next_frame(leader, follower) else { return };
        if is_lost || self.nodes[follower].process.is_none() {
            return self.open_link(from, to);
        }
        let bytes = frame.len() as u64;
        self.receive_frame(leader, follower, frame);
        if let Some(process) = &mut self.nodes[leader].process {
            process.host.replicas.outbox(to).unwrap().on_credit(bytes);
        }
    }

    /// Builds the leader's next frame for the follower.
    fn next_frame(&mut self, leader: usize, follower: usize) -> Option<Bytes> {
        let (is_slow, to) = (self.is_slow, self.nodes[follower].id);
        let process = self.nodes[leader].process.as_mut()?;
        let outbox = process.host.replicas.outbox(to)?;
        process.run(is_slow);
        if outbox.is_full() {
            return None;
        }
        let host = process.host.clone();
        let (frame, _) = process.pool.run_until(outbox.build_frame(&host));
        Some(Bytes::from(frame?.concat()))
    }

    fn receive_frame(&mut self, leader: usize, follower: usize, frame: Bytes) {
        let link = self.links[&(self.nodes[leader].id, self.nodes[follower].id)];
        self.receive_frame_on_link(leader, follower, frame, link);
    }

    /// Delivers a frame on the link with the given number.
    fn receive_frame_on_link(&mut self, leader: usize, follower: usize, frame: Bytes, link: u64) {
        let (from, is_slow) = (self.nodes[leader].id, self.is_slow);
        let process = self.nodes[follower].process.as_mut().unwrap();
        let route = Route { leader: from, shard: 0, link };
        let processed = follower::receive(&process.host, route, decode_appends(frame).unwrap().into());
        // Credit is returned without waiting, because the follower's backlog stays small in these tests.
        drop(processed);
        match is_slow {
            // The message is accepted but not yet on disk.
            true => drop(process.pool.try_run_one()),
            false => process.pool.run_until_stalled(),
        }
    }

    /// Applies the actions that the nodes have requested. Drops all replies if `loses_replies` is set.
    fn apply_actions(&mut self, loses_replies: bool) {
        let is_slow = self.is_slow;
        for index in 0..self.nodes.len() {
            let broker_id = self.nodes[index].id;
            let Some(process) = &mut self.nodes[index].process else { continue };
            process.run(is_slow);
            for action in process.host.actions.take() {
                match action {
                    Action::CloseLink(route) => self.open_link(route.leader, broker_id),
                    Action::Reply(route, _) if loses_replies => self.open_link(route.leader, broker_id),
                    Action::Reply(route, replies) => self.deliver_replies(broker_id, route, replies),
                    Action::Propose(id, proposal) => self.alter_partition(broker_id, id, &proposal),
                }
            }
        }
    }

    fn deliver_replies(&mut self, from: BrokerId, route: Route, replies: Vec<PartitionReply>) {
        let is_slow = self.is_slow;
        if self.links[&(route.leader, from)] != route.link {
            return;
        }
        let frame = encode_replies(&Replies { credit_bytes: 0, replies });
        if let Some(process) = &mut self.nodes[route.leader.0 as usize].process {
            replicas::on_replies(&process.host, from, &decode_replies(frame).unwrap().replies);
            process.run(is_slow);
        }
    }

    fn alter_partition(&mut self, from: BrokerId, id: TopicIdPartition, proposal: &AlterPartition) {
        let (leader_epoch, partition_epoch) = (proposal.leader_epoch, proposal.partition_epoch);
        let request = IsrProposal {
            sender: from,
            leader_epoch,
            partition_epoch,
            in_sync_replicas: &proposal.in_sync_replicas,
        };
        let Some(process) = &self.nodes[from.0 as usize].process else { return };
        let broker_epoch = process.host.replicas.broker_epoch().unwrap();
        let result = alter_partitions(self.view(), broker_epoch, &[(id, request)]);
        let rejection = match result {
            Ok(decision) => {
                let outcome = decision.reply.into_iter().next().unwrap();
                self.replay(decision.records);
                outcome.err()
            }
            Err(error) => Some(error),
        };
        match rejection {
            None => self.publish(),
            Some(error) => {
                let rejection = match error.code() {
                    ErrorCode::INELIGIBLE_REPLICA => AlterPartitionError::Ineligible,
                    _ => AlterPartitionError::Outdated,
                };
                let host = self.nodes[from.0 as usize].process.as_ref().unwrap().host.clone();
                replicas::on_alter_rejected(&host, &id, (leader_epoch, partition_epoch), rejection);
            }
        }
    }

    fn advance_time(&mut self, ms: i64) {
        self.now_ms.set(self.now_ms.get() + ms);
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            let now_ms = self.now_ms.get();
            process
                .host
                .sleepers
                .borrow_mut()
                .retain(|(deadline_ms, wake)| *deadline_ms > now_ms && !wake.is_canceled());
            replicas::tick(&process.host);
            process.pool.run_until_stalled();
        }
    }

    /// Restarts crashed nodes and runs the cluster without faults for 1.2 s of simulated time.
    fn settle(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].process.is_none() {
                self.start(index);
            }
        }
        self.exchange_frames(60);
    }

    /// Each round takes 20 ms of simulated time.
    fn exchange_frames(&mut self, rounds: usize) {
        for _ in 0..rounds {
            for leader in 0..self.nodes.len() {
                for follower in 0..self.nodes.len() {
                    self.transfer_frame(leader, follower, false);
                }
            }
            self.apply_actions(false);
            self.advance_time(20);
        }
    }

    fn leader(&self, partition: i32) -> Option<usize> {
        let topic = self.image.topic("orders").unwrap();
        let leader = topic.partition(PartitionId(partition)).unwrap().leader;
        (leader.is_some()).then_some(leader.0 as usize)
    }

    /// Returns the bytes of a node's log below its high watermark.
    fn content(&mut self, index: usize, partition: i32) -> Vec<u8> {
        let id = self.id(partition);
        let process = self.nodes[index].process.as_mut().unwrap();
        let log = process.host.store.partition(&id).unwrap();
        let (mut next, end) = (log.offsets().log_start_offset, log.offsets().high_watermark);
        let mut bytes = Vec::new();
        while next < end {
            let read = process.pool.run_until(log.read(next, end, 10_000, true)).unwrap();
            read.slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
            assert!(read.next_offset > next);
            next = read.next_offset;
        }
        bytes
    }

    fn append(
        &mut self,
        index: usize,
        partition: i32,
        batch: &[u8],
    ) -> Result<LocalBoxFuture<'static, CommitOutcome>, LeaderAppendError> {
        let id = self.id(partition);
        let not_leader = LeaderAppendError::Rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let host = self.nodes[index].process.as_ref().ok_or(not_leader.clone())?.host.clone();
        let hosted = host.replicas.get(&id).ok_or(not_leader)?;
        let limits = ValidationLimits { max_message_bytes: 1 << 20, ..ValidationLimits::default() };
        let validated = validate(batch, &limits, NOW_MS).unwrap();
        let context = AppendContext {
            leader_epoch: LeaderEpoch(0),
            now_ms: WallClockMs(NOW_MS),
            origin: Origin::Client,
            transaction_version: 0,
        };
        let outcome = replicas::append(&host, &hosted, batch, &validated, context, true)?;
        Ok(hosted.committed(outcome.last_offset.next()).boxed_local())
    }
}

fn specs(topic_id: Uuid) -> Vec<PartitionSpec> {
    let spec = |partition| PartitionSpec {
        topic_id,
        topic: "orders".into(),
        partition: PartitionId(partition),
        leader_epoch: LeaderEpoch(0),
        config: log_config(),
        high_watermark_mode: HighWatermarkMode::Replicated,
    };
    (0..PARTITIONS).map(spec).collect()
}

fn batch(producer_id: i64, sequence: i32, value_bytes: usize) -> Vec<u8> {
    let options =
        BatchOptions { producer_id, producer_epoch: 0, base_sequence: sequence, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    builder.append(NOW_MS, None, Some(&vec![sequence as u8; value_bytes]), &[]);
    builder.build().unwrap().to_vec()
}

/// An idempotent producer for one partition. Keeps up to five batches in flight, and resends them in order
/// when the leader changes.
#[derive(Default)]
struct Producer {
    acknowledged: i32,
    /// The sequence number and pending response of each batch. `None` if the batch must be sent.
    in_flight: Vec<(i32, Option<LocalBoxFuture<'static, CommitOutcome>>)>,
    sent_to: Option<usize>,
    max_acks_per_run: usize,
}

impl Producer {
    fn run(&mut self, cluster: &mut Cluster, partition: i32, value_bytes: usize) {
        let mut acknowledged = 0;
        for (_, response) in &mut self.in_flight {
            let Some(future) = response else { break };
            match future.now_or_never() {
                Some(CommitOutcome::Committed) => acknowledged += 1,
                Some(CommitOutcome::NotLeader) => *response = None,
                None => break,
            }
        }
        self.max_acks_per_run = self.max_acks_per_run.max(acknowledged);
        self.in_flight.drain(..acknowledged);
        self.acknowledged += acknowledged as i32;
        let leader = cluster.leader(partition);
        if leader != self.sent_to {
            self.sent_to = leader;
            self.in_flight.iter_mut().for_each(|(_, response)| *response = None);
        }
        let Some(leader) = leader else { return };
        let next = self.acknowledged + self.in_flight.len() as i32;
        if self.in_flight.len() < 5 {
            self.in_flight.push((next, None));
        }
        let first_unsent = self.in_flight.iter().position(|(_, response)| response.is_none());
        // Resending a batch also resends all later ones.
        let resend_from = first_unsent.unwrap_or(self.in_flight.len());
        for (sequence, response) in &mut self.in_flight[resend_from..] {
            let bytes = batch(i64::from(partition) + 7, *sequence, value_bytes);
            match cluster.append(leader, partition, &bytes) {
                Ok(committed) => *response = Some(committed),
                Err(LeaderAppendError::Rejected(_))
                | Err(LeaderAppendError::Log(AppendError::NotWritable(_))) => return,
                Err(other) => panic!("partition {partition}, sequence {sequence}: {other}"),
            }
        }
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        protocol::splitmix::next(&mut self.0) % n
    }
}

/// Asserts that all replicas are in sync, and that their logs are identical and contain every acknowledged
/// batch once, in order.
fn assert_logs_consistent(cluster: &mut Cluster, producers: &[Producer], context: &str) {
    for (partition, producer) in producers.iter().enumerate() {
        let partition = partition as i32;
        let first = cluster.content(0, partition);
        for index in 1..cluster.nodes.len() {
            let other = cluster.content(index, partition);
            assert!(other == first, "{context}: partition {partition} differs on node {index}");
        }
        let batches = iter_batches(&first).map(|batch| batch.unwrap().base_sequence());
        let sequences: Vec<i32> = batches.collect();
        let expected: Vec<i32> = (0..sequences.len() as i32).collect();
        assert_eq!(sequences, expected, "{context}: partition {partition}");
        assert!(
            sequences.len() as i32 >= producer.acknowledged,
            "{context}: partition {partition} lost acknowledged batches"
        );
        let state = &cluster.image.topic("orders").unwrap().partition(PartitionId(partition)).unwrap();
        assert_eq!(state.in_sync_replicas.len(), NODES as usize, "{context}: partition {partition}");
    }
}

#[test]
fn batches_are_committed_and_replicated_to_all_nodes() {
    let mut cluster = Cluster::new(1, "2");
    let mut producers = [Producer::default(), Producer::default()];
    for _ in 0..50 {
        for (partition, producer) in producers.iter_mut().enumerate() {
            producer.run(&mut cluster, partition as i32, 100);
        }
        for (leader, follower) in [(0, 1), (0, 2), (1, 0), (1, 2)] {
            cluster.transfer_frame(leader, follower, false);
        }
        cluster.apply_actions(false);
        cluster.advance_time(1);
    }
    cluster.settle();
    for (partition, producer) in producers.iter_mut().enumerate() {
        producer.run(&mut cluster, partition as i32, 100);
        assert!(producer.acknowledged >= 40, "{}", producer.acknowledged);
    }
    cluster.settle();
    assert_logs_consistent(&mut cluster, &producers, "without faults");
}

#[test]
fn a_restarted_follower_catches_up_from_segments() {
    let mut cluster = Cluster::new(2, "1");
    cluster.crash(2, Survival::Nothing, 1);
    let mut producers = [Producer::default(), Producer::default()];
    for round in 0..300 {
        for (partition, producer) in producers.iter_mut().enumerate() {
            producer.run(&mut cluster, partition as i32, 1000);
        }
        for (leader, follower) in [(0, 1), (1, 0)] {
            cluster.transfer_frame(leader, follower, false);
        }
        cluster.apply_actions(false);
        cluster.advance_time(1);
        if round % 10 == 0 {
            for node in &mut cluster.nodes {
                let Some(process) = &mut node.process else { continue };
                let host = process.host.clone();
                process.pool.run_until(async move { host.store.flush().await }).unwrap();
            }
        }
    }
    for _ in 0..10 {
        cluster.settle();
    }
    assert_logs_consistent(&mut cluster, &producers, "after catching up");
    let cold_reads: u64 = cluster.nodes[..2]
        .iter()
        .map(|node| node.process.as_ref().unwrap().host.store.stats().cold_reads)
        .sum();
    assert!(cold_reads > 0, "the follower must be served from segments");
}

#[test]
fn reads_from_segments_keep_to_the_catch_up_rate() {
    const RATE: u64 = 20_000;
    const READ_BYTES: u64 = 4_000;
    let sizes = FrameSizes { partition_bytes: READ_BYTES as usize, ..FrameSizes::default() };
    let mut cluster = Cluster::with_sizes(9, "1", sizes);
    cluster.crash(2, Survival::Everything, 1);
    cluster.crash(1, Survival::Everything, 1);
    let leader = cluster.nodes[0].process.as_ref().unwrap().host.clone();
    // The log is three times the size of the cache.
    for sequence in 0..300 {
        drop(cluster.append(0, 0, &batch(1, sequence, 1000)).unwrap());
        cluster.advance_time(1);
        if sequence % 10 == 9 {
            cluster.nodes[0].process.as_mut().unwrap().pool.run_until(leader.store.flush()).unwrap();
        }
    }
    leader.replicas.catch_up_limiter.set_rate(RATE);
    cluster.start(2);
    // One second of simulated time.
    for _ in 0..50 {
        cluster.transfer_frame(0, 2, false);
        cluster.apply_actions(false);
        cluster.advance_time(20);
    }
    // The slack covers the burst, the probe and one read beyond the rate.
    let sent = leader.replicas.counters.bytes_out.get();
    assert!((RATE / 2..=RATE + RATE / 10 + 2 * READ_BYTES).contains(&sent), "{sent} bytes");
}

#[test]
fn the_leader_throttle_applies_until_the_follower_is_in_sync() {
    assert_catch_up_is_throttled(|rate| ThrottleSides { leader: rate, follower: 0 });
}

#[test]
fn the_follower_throttle_applies_until_the_follower_is_in_sync() {
    assert_catch_up_is_throttled(|rate| ThrottleSides { leader: 0, follower: rate });
}

#[test]
fn an_outbox_waits_only_for_its_least_delayed_partition() {
    for rates in [ThrottleSides { leader: 1, follower: 1_000 }, ThrottleSides { leader: 1_000, follower: 1 }]
    {
        let mut cluster = Cluster::new(5, "1");
        cluster.crash(2, Survival::Everything, 1);
        cluster.crash(1, Survival::Everything, 1);
        for sequence in 0..20 {
            for partition in 0..PARTITIONS {
                drop(cluster.append(0, partition, &batch(1, sequence, 1000)).unwrap());
            }
            cluster.apply_actions(false);
        }
        let host = cluster.nodes[0].process.as_ref().unwrap().host.clone();
        host.throttled.set([true, false].map(|leader| ThrottleSides { leader, follower: !leader }));
        host.rates.set(rates);
        cluster.start(2);
        for _ in 0..10 {
            cluster.transfer_frame(0, 2, false);
            cluster.apply_actions(false);
            cluster.advance_time(20);
        }
        let outbox = host.replicas.outbox(THROTTLED).unwrap();
        let pool = &mut cluster.nodes[0].process.as_mut().unwrap().pool;
        let (_, delay_ms) = pool.run_until(outbox.build_frame(&host));
        // Each partition has sent a few kB: seconds at the higher rate, and about an hour at the lower.
        assert!(delay_ms.is_some_and(|ms| ms < 60_000), "{delay_ms:?}");
    }
}

#[test]
fn the_lower_of_two_throttles_applies() {
    assert_catch_up_is_throttled(|rate| ThrottleSides { leader: 10 * rate, follower: rate });
    assert_catch_up_is_throttled(|rate| ThrottleSides { leader: rate, follower: 10 * rate });
}

fn assert_catch_up_is_throttled(rates: fn(u64) -> ThrottleSides<u64>) {
    const RATE: u64 = 4096;
    let mut cluster = Cluster::new(5, "1");
    cluster.crash(2, Survival::Everything, 1);
    for sequence in 0..20 {
        drop(cluster.append(0, 0, &batch(1, sequence, 1000)).unwrap());
        cluster.transfer_frame(0, 1, false);
        cluster.apply_actions(false);
    }
    let leader = cluster.nodes[0].process.as_ref().unwrap().host.clone();
    leader.throttled.set([ThrottleSides { leader: true, follower: true }; PARTITIONS as usize]);
    leader.rates.set(rates(RATE));
    // Let the cached rates expire.
    cluster.advance_time(1_000);
    let before = leader.replicas.counters.bytes_out.get();
    cluster.start(2);
    let is_in_sync = |cluster: &Cluster| {
        let topic = cluster.image.topic("orders").unwrap();
        topic.partition(PartitionId(0)).unwrap().in_sync_replicas.contains(&BrokerId(2))
    };
    let mut rounds = 0;
    while !is_in_sync(&cluster) {
        let sent = leader.replicas.counters.bytes_out.get() - before;
        // The slack covers the probe, one read beyond the rate, and the other follower's last batches.
        let allowed = RATE * rounds * 20 / 1000 + 4 * RATE;
        assert!(sent <= allowed, "{sent} bytes after {rounds} rounds");
        assert!(rounds < 1000, "the follower never joined the ISR");
        for (from, to) in [(0, 2), (1, 2), (1, 0), (0, 1)] {
            cluster.transfer_frame(from, to, false);
        }
        cluster.apply_actions(false);
        cluster.advance_time(20);
        rounds += 1;
    }
    assert!(rounds > 75, "22 kB were replicated in only {rounds} rounds of 20 ms");
}

#[test]
fn without_enough_replicas_nothing_is_appended_for_acks_all() {
    let mut cluster = Cluster::new(3, "3");
    cluster.crash(2, Survival::Nothing, 1);
    let error = cluster.append(0, 0, &batch(1, 0, 10)).err().unwrap();
    assert_eq!(error.code(), ErrorCode::NOT_ENOUGH_REPLICAS);
    cluster.settle();
    assert!(cluster.append(cluster.leader(0).unwrap(), 0, &batch(1, 0, 10)).is_ok());
}

#[test]
fn producers_get_not_leader_when_the_leader_is_fenced() {
    let mut cluster = Cluster::new(4, "1");
    let waiting = cluster.append(0, 0, &batch(1, 0, 10)).unwrap();
    // The controller fences node 0, which then receives the metadata.
    let epoch = cluster.image.broker(BrokerId(0)).unwrap().broker_epoch;
    let fenced = fence_broker(cluster.view(), BrokerId(0), epoch).unwrap();
    cluster.replay(fenced.records);
    cluster.publish();
    assert_eq!(waiting.now_or_never(), Some(CommitOutcome::NotLeader));
    let error = cluster.append(0, 0, &batch(1, 0, 10)).err().unwrap();
    assert_eq!(error.code(), ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn a_late_message_from_a_former_leader_does_not_redirect_replies() {
    let mut cluster = Cluster::new(6, "1");
    cluster.settle();
    cluster.append(0, 0, &batch(1, 0, 10)).map(drop).unwrap();
    cluster.transfer_frame(0, 1, false);
    cluster.apply_actions(false);
    let late = cluster.next_frame(0, 2).expect("a frame must be ready");
    let full = full_disk_of_broker_0();
    let moved = move_leaders_off_full_disks(cluster.view(), &full).records;
    cluster.replay(moved);
    cluster.publish();
    assert_eq!(cluster.leader(0), Some(1));

    // The former leader's frame arrives after the new leader's message is accepted, but before it is durable.
    let host = cluster.nodes[2].process.as_ref().unwrap().host.clone();
    let bytes_in = || host.replicas.counters.bytes_in.get();
    let before = bytes_in();
    cluster.is_slow = true;
    for _ in 0..1000 {
        cluster.nodes[1].process.as_mut().unwrap().run(false);
        cluster.transfer_frame(1, 2, false);
        cluster.apply_actions(false);
        if bytes_in() > before {
            break;
        }
        cluster.nodes[2].process.as_mut().unwrap().pool.try_run_one();
    }
    assert!(bytes_in() > before, "the batch must arrive from the new leader");
    cluster.receive_frame(0, 2, late);
    cluster.is_slow = false;
    cluster.settle();
    let in_sync = &cluster.image.topic("orders").unwrap().partitions[0].in_sync_replicas;
    assert_eq!(in_sync.len(), 3, "{in_sync:?}");
    assert_eq!(cluster.content(2, 0), cluster.content(1, 0));
}

#[test]
fn a_readded_replica_replies_to_the_leader_that_probed_its_predecessor() {
    let mut cluster = Cluster::new(8, "1");
    cluster.settle();
    let moved = move_leaders_off_full_disks(cluster.view(), &full_disk_of_broker_0()).records;
    cluster.replay(moved);
    // Node 2 receives the new leader's probe before the metadata.
    cluster.publish_to(0..2);
    cluster.transfer_frame(1, 2, false);
    cluster.apply_actions(false);
    let id = cluster.id(0);
    cluster.nodes[2].process.as_ref().unwrap().host.replicas.remove(&id);
    cluster.publish();
    cluster.append(1, 0, &batch(1, 0, 10)).map(drop).unwrap();
    cluster.settle();
    cluster.settle();
    let in_sync = &cluster.image.topic("orders").unwrap().partitions[0].in_sync_replicas;
    assert_eq!(in_sync.len(), 3, "{in_sync:?}");
    assert_eq!(cluster.content(2, 0), cluster.content(1, 0));
}

#[test]
fn a_late_message_on_a_broken_link_does_not_redirect_replies() {
    let mut cluster = Cluster::new(7, "1");
    cluster.settle();
    cluster.append(0, 0, &batch(1, 0, 10)).map(drop).unwrap();
    let late = cluster.next_frame(0, 2).expect("a frame must be ready");
    cluster.open_link(BrokerId(0), BrokerId(2));
    cluster.transfer_frame(0, 2, false);
    cluster.apply_actions(false);
    // The follower accepts the first link after the second, when the leader has already abandoned it.
    let late_link = cluster.links[&(BrokerId(0), BrokerId(2))] + 1;
    cluster.receive_frame_on_link(0, 2, late, late_link);
    cluster.apply_actions(false);
    cluster.append(0, 0, &batch(1, 1, 10)).map(drop).unwrap();
    // Run long enough for a follower whose replies are lost to leave the ISR.
    cluster.settle();
    cluster.settle();
    let in_sync = &cluster.image.topic("orders").unwrap().partitions[0].in_sync_replicas;
    assert_eq!(in_sync.len(), 3, "{in_sync:?}");
    assert_eq!(cluster.content(2, 0), cluster.content(0, 0));
}

#[test]
fn readers_on_a_follower_are_woken_by_commits_and_leader_changes() {
    let mut cluster = Cluster::new(5, "1");
    let id = cluster.id(0);
    let log = cluster.nodes[1].process.as_ref().unwrap().host.store.partition(&id).unwrap();
    let signal = WakeSignal::new();
    log.subscribe(&signal);
    assert_eq!(signal.wait().now_or_never(), None);
    cluster.append(0, 0, &batch(1, 0, 10)).map(drop).unwrap();
    cluster.settle();
    assert_eq!(signal.wait().now_or_never(), Some(()));
    assert_eq!(
        log.offsets().high_watermark,
        Offset(1),
        "the high watermark must arrive without another batch"
    );

    log.subscribe(&signal);
    assert_eq!(signal.wait().now_or_never(), None);
    let epoch = cluster.image.broker(BrokerId(0)).unwrap().broker_epoch;
    let fenced = fence_broker(cluster.view(), BrokerId(0), epoch).unwrap();
    cluster.replay(fenced.records);
    cluster.publish();
    assert_eq!(signal.wait().now_or_never(), Some(()));
}

#[test]
fn nothing_acknowledged_is_lost_when_nodes_crash_and_links_break() {
    let seeds = storage::sweep::seeds(0..40).end;
    let mut acknowledged = 0;
    for seed in 0..seeds {
        let mut random = Random(seed);
        let mut cluster = Cluster::new(seed, "2");
        let mut producers = [Producer::default(), Producer::default()];
        for _ in 0..600 {
            cluster.is_slow = random.below(4) > 0;
            match random.below(60) {
                0 => {
                    let index = random.below(NODES as u64) as usize;
                    let survival = [Survival::Nothing, Survival::AnySubset][random.below(2) as usize];
                    let running_count = cluster.nodes.iter().filter(|node| node.process.is_some()).count();
                    if random.below(3) == 0 {
                        // All nodes lose power.
                        let first = random.below(NODES as u64) as usize;
                        let order = (0..NODES as usize).map(|n| (first + n) % NODES as usize);
                        let running: Vec<usize> =
                            order.filter(|index| cluster.nodes[*index].process.is_some()).collect();
                        // They stop simultaneously, but the controller fences them one by one.
                        let processes: Vec<_> =
                            running.iter().map(|index| cluster.nodes[*index].process.take()).collect();
                        drop(processes);
                        for index in running {
                            cluster.crash(index, survival, seed + random.below(1000));
                        }
                    } else if running_count == NODES as usize || random.below(3) == 0 {
                        cluster.crash(index, survival, seed + random.below(1000));
                    }
                }
                1..=3 => {
                    let index = random.below(NODES as u64) as usize;
                    if cluster.nodes[index].process.is_none() {
                        cluster.start(index);
                    }
                }
                4 => {
                    let index = random.below(NODES as u64) as usize;
                    if let Some(process) = &mut cluster.nodes[index].process {
                        let host = process.host.clone();
                        process.pool.run_until(async move { host.store.flush().await }).unwrap();
                    }
                }
                5..=20 => {
                    let partition = random.below(PARTITIONS as u64) as i32;
                    let bytes = 10 + random.below(600) as usize;
                    producers[partition as usize].run(&mut cluster, partition, bytes);
                }
                21..=50 => {
                    let (leader, follower) =
                        (random.below(NODES as u64) as usize, random.below(NODES as u64) as usize);
                    cluster.transfer_frame(leader, follower, random.below(40) == 0);
                }
                51..=56 => cluster.apply_actions(random.below(40) == 0),
                _ => cluster.advance_time(random.below(60) as i64),
            }
        }
        cluster.is_slow = false;
        for _ in 0..5 {
            cluster.settle();
            for (partition, producer) in producers.iter_mut().enumerate() {
                producer.run(&mut cluster, partition as i32, 50);
            }
        }
        cluster.settle();
        assert_logs_consistent(&mut cluster, &producers, &format!("seed {seed}"));
        acknowledged += producers.iter().map(|producer| producer.acknowledged).sum::<i32>();
    }
    assert!(acknowledged as u64 > seeds * 20, "{acknowledged} were acknowledged in {seeds} runs");
}

fn full_disk_of_broker_0() -> coord::metadata::FullDisks {
    let mut full = coord::metadata::FullDisks::default();
    full.set(BrokerId(0), &[coord::metadata::PRIMARY_DIRECTORY]);
    full
}
