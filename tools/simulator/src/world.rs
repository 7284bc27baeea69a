//! The discrete-event loop that connects brokers, clients and the network. Events run one at a time in
//! virtual time, in an order that the seed determines.

use std::collections::{BTreeMap, VecDeque};

use broker_engine::controller::ControllerHost;
use coord::types::BrokerId;

use super::client::{
    Admin, ClassicMember, Client, ClientEnv, Consumer, ConsumerGroupMember, OffsetCommitter, Producer,
    ReadCommittedConsumer, SchemaRegistryClient, ShareConsumer, StreamThread, Transactor, ZooKeeperClient,
};
use super::faults::{Fault, Profile};
use super::message::{Address, LinkMessage, Message, OffsetSpec};
use super::mirroring::{Call, Target};
use super::network::{MessageId, Network, SendOutcome};
use super::oracle::Oracle;
use super::process::{Action, Clock, Env, Input, Process};
use super::random::Random;
use super::settings::{self, Settings, Workload};
use super::shard::{Conditions, Machine};
use super::streams::PROCESSES;
use super::tiering::{ClusterCopy, Predecessor, SimBucket, TieringProfile};
use super::trace::Trace;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Event {
    /// A message between brokers arrives.
    PeerMessage { from: BrokerId, to: BrokerId, message_id: MessageId, message: Message },
    /// A client request, a connection event or a loopback message arrives at one incarnation of a broker.
    ToProcess { from: Address, to: BrokerId, incarnation: u64, message: Message },
    /// A message arrives at a client.
    ToClient { to: usize, message: Message },
    /// A call from the other cluster arrives.
    Call { node: usize, call: Call },
    /// A broker's periodic timer fires.
    Tick { node: usize, incarnation: u64 },
    /// A timer of one of a shard's tasks fires.
    ShardTimer { node: usize, incarnation: u64, due_us: u64 },
    /// A paused process resumes.
    Resume { node: usize },
    /// A blocked connection times out.
    ConnectionTimeout { a: BrokerId, b: BrokerId, connection: u64 },
    /// Two brokers try to connect.
    Connect { a: BrokerId, b: BrokerId },
    /// A client's timer fires.
    ClientTick { client: usize },
    /// A fault begins, or ends.
    Fault(Fault),
    /// The next random fault is injected.
    NextFault,
}

/// One broker: its disks outlive its processes.
pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) process: Option<Process>,
    /// Increases with each start and crash, so that events for an earlier process are dropped.
    pub(super) incarnation: u64,
    clock: Clock,
    /// The injected offset of the wall clock.
    pub(super) clock_ahead_ms: i64,
    pub(super) machine: Machine,
    /// The deadline of the scheduled `ShardTimer` event, if any.
    shard_due_us: Option<u64>,
    /// The disks were replaced or rolled back, and the node has not registered since.
    pub(super) is_wiped: bool,
    /// Log files were damaged or lost while the node was down, and it has not been unfenced since.
    pub(super) has_unreported_damage: bool,
    pub(super) paused_until_us: u64,
    /// The events that arrived while the process was paused, in order.
    postponed: VecDeque<Event>,
    pub(super) slow_until_us: u64,
    pub(super) full_until_us: u64,
}

/// A simulated cluster with its clients.
pub(crate) struct World {
    pub(super) settings: Settings,
    pub(super) random: Random,
    /// A separate generator for clock jumps, so that they do not affect other random choices.
    pub(super) clock_random: Random,
    pub(super) now_us: u64,
    events: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) clients: Vec<Client>,
    client_arrivals_us: BTreeMap<(Address, Address), u64>,
    pub(super) network: Network,
    pub(super) oracle: Oracle,
    pub(super) trace: Trace,
    pub(super) profile: Profile,
    /// Set once the faults have ended. Clients then start no new work.
    pub(super) faults_ended: bool,
    /// Whether another cluster has been restored from this one. The chunks are that cluster's only copy of
    /// the records.
    pub(super) has_successor: bool,
    /// A node that stays down despite scheduled restarts.
    pub(super) held_down: Option<usize>,
    pub(super) events_done: u64,
    pub(super) bucket: Option<SimBucket>,
    pub(super) predecessor: Option<Box<Predecessor>>,
    pub(super) cluster_copy: Option<Box<ClusterCopy>>,
    /// The calls that have yet to be sent to the other cluster.
    pub(super) calls: Vec<(Target, Call)>,
}

impl World {
    /// Creates a cluster at virtual time 0.
    pub(crate) fn new(seed: u64, settings: Settings) -> Self {
        let tiering =
            || (SimBucket::default(), TieringProfile::generate(&mut Random::new(seed.rotate_left(32) ^ 1)));
        World::starting_at(0, seed, settings, (settings.workload == Some(Workload::Tiering)).then(tiering))
    }

    /// Creates a cluster at virtual time `now_us`.
    pub(super) fn starting_at(
        now_us: u64,
        seed: u64,
        settings: Settings,
        tiering: Option<(SimBucket, TieringProfile)>,
    ) -> Self {
        let (bucket, tiering_profile) = tiering.unzip();
        let workload = match tiering_profile {
            Some(TieringProfile { has_share_group: true, .. }) => Workload::Queues,
            _ => settings.workload.unwrap_or(Workload::for_seed(seed)),
        };
        let mut random = Random::new(seed);
        let profile = Profile::generate(&mut random);

        let node = |id: BrokerId, random: &mut Random| Node {
            id,
            process: None,
            incarnation: 0,
            clock: if settings.has_exact_clocks { Clock::EXACT } else { Clock::new(random) },
            clock_ahead_ms: 0,

            machine: Machine::new(id, &profile, &settings, random).with_bucket(bucket.clone()),
            shard_due_us: None,
            is_wiped: false,
            has_unreported_damage: false,
            paused_until_us: 0,
            postponed: VecDeque::new(),
            slow_until_us: 0,
            full_until_us: 0,
        };
        let nodes = (0..settings.brokers).map(|id| node(BrokerId(id), &mut random)).collect();
        let mut world = World {
            settings,
            now_us,
            bucket,
            predecessor: None,
            cluster_copy: None,
            calls: Vec::new(),
            events: BTreeMap::new(),
            next_event: 0,
            nodes,
            clients: Vec::new(),
            client_arrivals_us: BTreeMap::new(),
            network: Network::new(profile.jitter_us),
            oracle: Oracle::new(),
            trace: Trace::new(settings.is_tracing),
            profile,
            faults_ended: false,
            has_successor: false,
            held_down: None,
            events_done: 0,
            random,
            clock_random: Random::new(!seed),
        };
        world.oracle.tiering = tiering_profile;
        world.add_clients(workload);
        for node in 0..world.nodes.len() {
            if profile.adds_nodes_late && node >= settings::CONTROLLERS as usize {
                let at_us = world.random.between(1_000_000, 6_000_000);
                world.schedule(at_us, Event::Fault(Fault::Restart(node)));
            } else {
                world.start(node);
            }
        }
        let first_fault_us = 2_000_000.max(now_us + 700_000);
        world.schedule(first_fault_us, Event::NextFault);
        (0..world.nodes.len()).for_each(|node| world.inject(Fault::SetClock(node, 0)));
        world
    }

    fn add_clients(&mut self, workload: Workload) {
        let profile = self.profile;
        let unclean = self.settings.allows_unclean_election;
        // The clients of a restored cluster use ids that do not occur in its logs.
        let is_restored = self.oracle.tiering.is_some_and(|tiering| tiering.restores_to_ms.is_some());
        let first_id = if is_restored { 1_000 } else { 0 };
        self.clients.push(Client::Admin(Admin::new(
            unclean,
            profile.admin_interval_us,
            profile.lowers_min_insync,
            profile.deletes_records,
            workload,
        )));
        if workload == Workload::Mirroring {
            // The other clients come and go with the switches.
            return self.schedule(100_000, Event::ClientTick { client: 0 });
        }
        for number in 0..4 {
            self.clients.push(Client::Producer(Producer::new(
                1_000 + i64::from(first_id) + number as i64,
                number,
                profile.produce_interval_us,
                // Producers 0 and 3 share the first partition, and do not go idle early.
                profile.idle_from_us.filter(|_| number % 3 != 0),
            )));
        }
        self.clients.push(Client::Consumer(Consumer::new(OffsetSpec::Earliest, 40_000)));
        self.clients.push(Client::Consumer(Consumer::new(OffsetSpec::Earliest, 150_000)));
        self.clients.push(Client::Consumer(Consumer::new(OffsetSpec::Latest, 80_000)));
        self.clients.extend(
            (0..2)
                .filter(|_| !is_restored)
                .map(|number| Client::OffsetCommitter(OffsetCommitter::new(number))),
        );
        match workload {
            Workload::Transactions | Workload::Queues | Workload::Tiering | Workload::Mirroring => {
                for number in 0..3 {
                    let version = if self.random.one_in(2) { 2 } else { 0 };
                    self.clients.push(Client::Transactor(Transactor::new(number, version, first_id)));
                }
                self.clients.push(Client::ReadCommitted(ReadCommittedConsumer::new()));
                if workload == Workload::Queues {
                    self.clients
                        .extend((0..4).map(|number| Client::ShareConsumer(ShareConsumer::new(number))));
                }
            }
            Workload::Groups => {
                self.clients
                    .extend((0..3).map(|number| Client::ConsumerGroup(ConsumerGroupMember::new(number))));
                self.clients.extend((0..3).map(|number| Client::Classic(ClassicMember::new(number))));
                self.clients
                    .extend((0..PROCESSES.len()).map(|number| Client::Streams(StreamThread::new(number))));
            }
            Workload::Schemas => self
                .clients
                .extend((0..3).map(|number| Client::SchemaRegistry(SchemaRegistryClient::new(number)))),
            Workload::Znodes => {
                self.clients
                    .extend([500, 1_000, 2_000, 3_000].map(|ms| Client::ZooKeeper(ZooKeeperClient::new(ms))));
            }
        }
        for client in 0..self.clients.len() {
            let at_us = self.random.between(100_000, 400_000);
            self.schedule(at_us, Event::ClientTick { client });
        }
    }

    /// Starts a client in a running cluster.
    pub(super) fn add_client(&mut self, client: Client) {
        let at_us = self.now_us + self.random.between(1_000, 100_000);
        self.schedule(at_us, Event::ClientTick { client: self.clients.len() });
        self.clients.push(client);
    }

    /// Discards all scheduled events, including the clients' ticks, and starts all nodes of a stopped cluster
    /// at `now_us`.
    pub(super) fn restart_without_clients(&mut self, now_us: u64) {
        self.events.clear();
        self.now_us = now_us;
        (0..self.nodes.len()).for_each(|node| self.start(node));
    }

    pub(super) fn schedule(&mut self, at_us: u64, event: Event) {
        self.next_event += 1;
        self.events.insert((at_us.max(self.now_us), self.next_event), event);
    }

    pub(super) fn next_event_us(&self) -> u64 {
        self.events.first_key_value().map_or(u64::MAX, |((at_us, _), _)| *at_us)
    }

    /// Advances time to the next event, and processes it.
    pub(crate) fn step(&mut self) {
        let Some(((at_us, _), event)) = self.events.pop_first() else { return };
        self.now_us = at_us;
        self.trace.now_us = at_us;
        self.oracle.now_us = at_us;
        self.events_done += 1;
        match self.paused_target(&event) {
            Some(node) => self.nodes[node].postponed.push_back(event),
            None => self.process_event(event),
        }
    }

    fn process_event(&mut self, event: Event) {
        self.trace.mix(self.now_us ^ event.code() << 56);
        self.dispatch(event);
        self.check_bucket();
        self.advance_restore();
        self.advance_cluster_copy();
        self.check_electable_replicas();
    }

    /// Suspends a process until `until_us`.
    pub(super) fn pause(&mut self, node: usize, until_us: u64) {
        let paused_until_us = &mut self.nodes[node].paused_until_us;
        *paused_until_us = until_us.max(*paused_until_us);
        self.schedule(until_us, Event::Resume { node });
    }

    /// Processes the events that were postponed during a pause, in order.
    fn resume(&mut self, node: usize) {
        while self.nodes[node].paused_until_us <= self.now_us
            && let Some(event) = self.nodes[node].postponed.pop_front()
        {
            self.process_event(event);
        }
    }

    /// The event's target node, if that is paused or still has postponed events.
    fn paused_target(&self, event: &Event) -> Option<usize> {
        let node = match event {
            Event::PeerMessage { to, .. } | Event::ToProcess { to, .. } => to.0 as usize,
            Event::Tick { node, .. } | Event::ShardTimer { node, .. } | Event::Call { node, .. } => *node,
            _ => return None,
        };
        let Node { paused_until_us, postponed, .. } = &self.nodes[node];
        (*paused_until_us > self.now_us || !postponed.is_empty()).then_some(node)
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::PeerMessage { from, to, message_id, message } => {
                if self.network.deliver(from, to, message_id) {
                    self.deliver_input(to.0 as usize, Input::Message(Address::Broker(from), message));
                }
            }
            Event::ToProcess { from, to, incarnation, message } => {
                if self.nodes[to.0 as usize].incarnation == incarnation {
                    self.deliver_input(to.0 as usize, Input::Message(from, message));
                }
            }
            Event::ToClient { to, message } => {
                if let Message::Response(correlation_id, response) = message {
                    self.with_client(to, |client, env| client.on_response(correlation_id, response, env));
                }
            }
            Event::Tick { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation && self.nodes[node].process.is_some() {
                    self.schedule(self.now_us + settings::TICK_US, Event::Tick { node, incarnation });
                    self.deliver_input(node, Input::Tick);
                }
            }
            Event::ShardTimer { node, incarnation, due_us } => {
                // Ignore the event if one with an earlier deadline has superseded it. Otherwise the next
                // timer would be scheduled twice.
                if self.nodes[node].incarnation == incarnation
                    && self.nodes[node].shard_due_us == Some(due_us)
                {
                    self.nodes[node].shard_due_us = None;
                    self.deliver_input(node, Input::ShardTimer);
                }
            }
            Event::ConnectionTimeout { a, b, connection } => {
                if self.network.connection(a, b) == Some(connection) {
                    self.break_connection(a, b, None);
                }
            }
            Event::Call { node, call } => self.deliver_input(node, Input::Call(call)),
            Event::Resume { node } => self.resume(node),
            Event::Connect { a, b } => self.connect(a, b),
            Event::ClientTick { client } => {
                let next_us = self.with_client(client, |client, env| client.tick(env));
                self.schedule(next_us, Event::ClientTick { client });
            }
            Event::Fault(fault) => self.inject(fault),
            Event::NextFault => self.next_fault(),
        }
    }

    // ---- processes

    /// Delivers an input to a node's process, if it is running.
    fn deliver_input(&mut self, index: usize, input: Input) {
        self.with_process(index, |process, env| {
            if let Some(process) = process {
                process.handle(input, env);
            }
        });
    }

    /// Calls `f` with a node's process, and then performs the resulting actions.
    fn with_process(&mut self, index: usize, f: impl FnOnce(&mut Option<Process>, &mut Env<'_>)) {
        let mut actions = Vec::new();
        let conditions = self.conditions(index);
        let node = &mut self.nodes[index];
        node.machine.update(conditions);
        let mut env = Env {
            now_us: self.now_us,
            clock_ahead_ms: node.clock_ahead_ms,
            machine: &mut node.machine,
            oracle: &mut self.oracle,
            trace: &mut self.trace,
            actions: &mut actions,
        };
        f(&mut node.process, &mut env);
        self.perform_actions(index, actions);
        self.schedule_shard_timer(index);
    }

    fn conditions(&self, index: usize) -> Conditions {
        let Node { slow_until_us, full_until_us, .. } = self.nodes[index];
        Conditions {
            now_us: self.now_us,
            is_slow: slow_until_us > self.now_us,
            is_full: full_until_us > self.now_us,
        }
    }

    /// Schedules an event for the shard's next timer, unless an earlier one is scheduled.
    fn schedule_shard_timer(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(due_us) = node.machine.next_due_us() else { return };
        if node.shard_due_us.is_none_or(|scheduled_us| due_us < scheduled_us || scheduled_us < self.now_us) {
            node.shard_due_us = Some(due_us);
            let incarnation = node.incarnation;
            self.schedule(due_us, Event::ShardTimer { node: index, incarnation, due_us });
        }
    }

    fn perform_actions(&mut self, index: usize, actions: Vec<Action>) {
        let (from, incarnation) = (self.nodes[index].id, self.nodes[index].incarnation);
        for action in actions {
            match action {
                Action::Send(Address::Broker(to), message) if to == from => {
                    self.schedule(
                        self.now_us + 20,
                        Event::ToProcess { from: Address::Broker(from), to, incarnation, message },
                    );
                }
                Action::Send(Address::Broker(to), message) => self.send_to_peer(from, to, message),
                Action::Send(Address::Client(to), message) => {
                    let at_us = self.client_arrival_us(Address::Broker(from), Address::Client(to));
                    self.schedule(at_us, Event::ToClient { to, message });
                }
                Action::Call(target, call) => self.calls.push((target, call)),
                Action::Exit(reason) => {
                    self.trace.note(|| format!("broker {from} exits: {reason}"));
                    self.crash(index);
                    self.schedule(self.now_us + 100_000, Event::Fault(Fault::Restart(index)));
                    return;
                }
            }
        }
    }

    /// Starts a process on a node's existing disks, unless one is running or the node is held down.
    pub(super) fn start(&mut self, index: usize) {
        if self.nodes[index].process.is_some() || self.held_down == Some(index) {
            return;
        }
        let seed = self.random.bits();
        let (conditions, settings) = (self.conditions(index), self.settings);
        let node = &mut self.nodes[index];
        node.incarnation += 1;
        node.shard_due_us = None;
        // The operating system synchronizes the clock before it starts a broker.
        node.clock_ahead_ms = 0;
        node.machine.boot(seed, conditions);
        let (id, incarnation, clock) = (node.id, node.incarnation, node.clock);
        self.with_process(index, |process, env| {
            *process = Some(Process::start(id, settings, clock, env));
        });
        self.trace.note(|| format!("broker {id} starts, incarnation {incarnation}"));
        let first_us = self.random.below(settings::TICK_US);
        self.schedule(self.now_us + first_us, Event::Tick { node: index, incarnation });
        for peer in (0..self.nodes.len()).filter(|peer| *peer != index) {
            let b = BrokerId(peer as i32);
            let delay_us = self.random.between(500, 30_000);
            self.schedule(self.now_us + delay_us, Event::Connect { a: id, b });
        }
    }

    /// Crashes a process, which may lose its unsynced data.
    pub(super) fn crash(&mut self, index: usize) {
        if self.nodes[index].process.take().is_none() {
            return;
        }
        // Drains the postponed events, which now have no recipient.
        self.schedule(self.now_us, Event::Resume { node: index });
        let node = &mut self.nodes[index];
        let id = node.id;
        node.incarnation += 1;
        node.paused_until_us = 0;
        node.machine.crash(self.random.bits());
        self.oracle.count("crashes", 1);
        self.trace.note(|| format!("broker {id} crashes"));
        for peer in (0..self.nodes.len()).filter(|peer| *peer != index) {
            self.break_connection(id, BrokerId(peer as i32), Some(id));
        }
    }

    // ---- messages

    fn send_to_peer(&mut self, from: BrokerId, to: BrokerId, message: Message) {
        if let Message::Link(LinkMessage { connection, .. }) = &message
            && self.network.connection(from, to) != Some(*connection)
        {
            // The link's connection has broken, and the sender has not been notified yet.
            return;
        }
        match self.network.send(from, to, self.now_us, &mut self.random) {
            SendOutcome::Arrives(at_us, message_id) => {
                self.schedule(at_us, Event::PeerMessage { from, to, message_id, message })
            }
            SendOutcome::Lost => {}
            SendOutcome::Blocked => {
                if let Some(connection) = self.network.connection(from, to) {
                    let timeout_us = self.random.between(200_000, 1_500_000);
                    self.schedule(
                        self.now_us + timeout_us,
                        Event::ConnectionTimeout { a: from, b: to, connection },
                    );
                }
            }
        }
    }

    /// The arrival time of a message between a client and a broker. Messages in the same direction stay in
    /// order.
    fn client_arrival_us(&mut self, from: Address, to: Address) -> u64 {
        let at_us = self.now_us + self.network.delay_us(&mut self.random);
        let last_us = self.client_arrivals_us.entry((from, to)).or_default();
        *last_us = (*last_us + 1).max(at_us);
        *last_us
    }

    /// Breaks a connection, notifies both sides, and schedules a reconnect.
    pub(super) fn break_connection(&mut self, a: BrokerId, b: BrokerId, dead: Option<BrokerId>) {
        let Some(connection) = self.network.disconnect(a, b, dead, &mut self.random) else { return };
        self.trace.note(|| format!("the connection between {a} and {b} breaks"));
        for (from, to) in [(a, b), (b, a)] {
            let incarnation = self.nodes[to.0 as usize].incarnation;
            let message = Message::Closed(connection);
            self.schedule(
                self.now_us,
                Event::ToProcess { from: Address::Broker(from), to, incarnation, message },
            );
        }
        let delay_us = self.random.between(1_000, 60_000);
        self.schedule(self.now_us + delay_us, Event::Connect { a, b });
    }

    fn connect(&mut self, a: BrokerId, b: BrokerId) {
        if self.network.connection(a, b).is_some() {
            return;
        }
        let is_up = |world: &World, id: BrokerId| world.nodes[id.0 as usize].process.is_some();
        match (is_up(self, a), is_up(self, b)) {
            (false, false) => return,
            (true, false) => return self.fail_connect(a, b),
            (false, true) => return self.fail_connect(b, a),
            (true, true) => {}
        }
        let Some(connection) = self.network.connect(a, b) else {
            let delay_us = self.random.between(20_000, 100_000);
            return self.schedule(self.now_us + delay_us, Event::Connect { a, b });
        };
        for (from, to) in [(a, b), (b, a)] {
            let max_frame_bytes = self.nodes[from.0 as usize].machine.max_frame_bytes();
            let cluster_id = self.nodes[from.0 as usize].machine.shard().known_cluster_id();
            self.send_to_peer(from, to, Message::Opened { connection, max_frame_bytes, cluster_id });
        }
    }

    /// Fails an attempt to connect to a stopped broker, and schedules a retry. The attempt is refused, or
    /// times out if traffic is blocked.
    fn fail_connect(&mut self, from: BrokerId, to: BrokerId) {
        let is_refused = self.network.is_reachable(from, to);
        let incarnation = self.nodes[from.0 as usize].incarnation;
        let at_us = self.now_us + self.network.delay_us(&mut self.random);
        let message = Message::Unreachable(is_refused);
        self.schedule(at_us, Event::ToProcess { from: Address::Broker(to), to: from, incarnation, message });
        let delay_us = self.random.between(30_000, 150_000);
        self.schedule(self.now_us + delay_us, Event::Connect { a: from, b: to });
    }

    fn with_client<R>(&mut self, index: usize, f: impl FnOnce(&mut Client, &mut ClientEnv<'_>) -> R) -> R {
        let (mut requests, mut delayed_requests) = (Vec::new(), Vec::new());
        let connection = |node: &Node| node.process.is_some().then_some(node.incarnation);
        let connections: Vec<Option<u64>> = self.nodes.iter().map(connection).collect();
        let mut env = ClientEnv {
            now_us: self.now_us,
            random: &mut self.random,
            oracle: &mut self.oracle,
            trace: &mut self.trace,
            requests: &mut requests,
            delayed_requests: &mut delayed_requests,
            connections: &connections,
            broker_count: self.settings.brokers,
            faults_ended: self.faults_ended,
        };
        let result = f(&mut self.clients[index], &mut env);
        let ends_transaction = requests.iter().any(|(.., request)| request.ends_transaction());
        for (to, correlation_id, request) in requests {
            let from = Address::Client(index);
            let at_us = self.client_arrival_us(from, Address::Broker(to));
            let incarnation = self.nodes[to.0 as usize].incarnation;
            self.schedule(
                at_us,
                Event::ToProcess {
                    from,
                    to,
                    incarnation,
                    message: Message::Request(correlation_id, request),
                },
            );
        }
        for (delay_us, to, correlation_id, request) in delayed_requests {
            let (from, incarnation) = (Address::Client(index), self.nodes[to.0 as usize].incarnation);
            let message = Message::Request(correlation_id, request);
            self.schedule(self.now_us + delay_us, Event::ToProcess { from, to, incarnation, message });
        }
        if ends_transaction {
            self.disrupt_end_txn();
        }
        result
    }
}

impl Event {
    /// The event's contribution to the hash of a run.
    fn code(&self) -> u64 {
        match self {
            Event::PeerMessage { from, to, .. } => 1 | (from.0 as u64) << 4 | (to.0 as u64) << 6,
            Event::ToProcess { to, .. } => 2 | (to.0 as u64) << 4,
            Event::ToClient { to, .. } => 3 | (*to as u64) << 4,
            Event::Tick { node, .. } => 4 | (*node as u64) << 4,
            Event::Call { node, .. } => 5 | (*node as u64) << 4,
            Event::ConnectionTimeout { .. } => 7,
            Event::Connect { .. } => 8,
            Event::ClientTick { client } => 9 | (*client as u64) << 4,
            Event::Fault(_) => 10,
            Event::NextFault => 11,
            Event::Resume { node } => 13 | (*node as u64) << 4,
            Event::ShardTimer { node, .. } => 12 | (*node as u64) << 4,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_observer_restarts_after_a_crash_right_after_it_stored_the_cluster_id() {
        const OBSERVER: usize = 3;
        let has_cluster_id = |world: &World| {
            let identity = world.nodes[OBSERVER].machine.shard().read_identity().unwrap();
            identity.is_some_and(|identity| identity.cluster_id.is_some())
        };
        let is_unfenced = |world: &World| world.oracle.committed_image.is_active(world.nodes[OBSERVER].id);
        for seed in 0..8 {
            let mut world = World::new(seed, Settings { brokers: 4, ..Settings::default() });
            world.faults_ended = true;
            world.start(OBSERVER);
            let run_until = |condition: &dyn Fn(&World) -> bool, world: &mut World| {
                while !condition(world) {
                    world.step();
                    assert_eq!(world.oracle.violation, None, "seed {seed}");
                    assert!(world.now_us < settings::CONVERGENCE_TIMEOUT_US, "seed {seed} makes no progress");
                }
            };
            run_until(&has_cluster_id, &mut world);
            world.crash(OBSERVER);
            world.start(OBSERVER);
            run_until(&is_unfenced, &mut world);
        }
    }

    #[test]
    fn an_extended_pause_keeps_postponed_messages_in_order() {
        assert!((0..10).map(senders_during_an_extended_pause).max() > Some(1), "several peers sent messages");
    }

    fn senders_during_an_extended_pause(seed: u64) -> usize {
        let mut world = World::new(seed, Settings::default());
        while world.now_us < 1_000_000 {
            world.step();
        }
        world.pause(0, 1_100_000);
        while world.now_us < 1_050_000 {
            world.step();
        }
        world.pause(0, 1_300_000);
        while world.now_us < 1_290_000 {
            world.step();
        }
        let mut last = BTreeMap::new();
        for event in &world.nodes[0].postponed {
            if let Event::PeerMessage { from, message_id, .. } = event {
                let now = (message_id.connection, message_id.sequence);
                assert!(last.insert(*from, now).is_none_or(|last| last < now), "{event:?}");
            }
        }
        while world.now_us < 1_400_000 {
            world.step();
        }
        assert!(world.nodes[0].postponed.is_empty());
        last.len()
    }
}
