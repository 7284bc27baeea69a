//! One incarnation of a broker, which connects the real broker code in its shard to the simulated world.
//!
//! - [`events`]: the shard's events about the quorum, its replicas and its logs;
//! - [`admin`]: requests of the admin client;
//! - [`requests`]: dispatch, and requests of producers and consumers;
//! - [`groups`], [`classic`], `queues`: requests of group members;
//! - [`transactions`]: requests of transactional producers.
//!
//! A process can access only its own disks and the shared bucket. Messages and timers arrive through
//! [`Process::handle`], and messages leave as an [`Action`].

mod admin;
mod classic;
mod events;
mod groups;
mod queues;
mod requests;
mod transactions;

use std::collections::BTreeMap;

use bytes::Bytes;
use coord::group::Now;
use coord::types::BrokerId;
use storage::clock::{ClockGuard, MonotonicMs, ValidatedWallClockMs, WallClockMs};

use super::message::{Address, Message};
use super::mirroring::{Call, Target};
use super::oracle::Oracle;
use super::random::Random;
use super::settings::{self, Settings};
use super::shard::Machine;
use super::trace::Trace;

/// A node's clock, with a random offset and drift.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    offset_ms: i64,
    drift_ppm: i64,
}

impl Clock {
    /// A clock that agrees with all others of its kind.
    pub(crate) const EXACT: Clock = Clock { offset_ms: 1_000_000, drift_ppm: 0 };

    pub(crate) fn new(random: &mut Random) -> Self {
        Clock {
            offset_ms: random.between(1_000_000, 1_060_000) as i64,
            drift_ppm: random.between(0, 2_000) as i64 - 1_000,
        }
    }

    /// The clock's reading at the virtual time `now_us`.
    pub(crate) fn now_ms(&self, now_us: u64) -> MonotonicMs {
        let now_us = now_us as i64;
        MonotonicMs(self.offset_ms + (now_us + now_us * self.drift_ppm / 1_000_000) / 1_000)
    }
}

/// An action that the world performs for a process.
#[derive(Debug)]
pub(crate) enum Action {
    Send(Address, Message),
    /// Sends a call to the other cluster.
    Call(Target, Call),
    /// The process exits for this reason, and must be restarted.
    Exit(&'static str),
}

/// An event that the world delivers to a process.
#[derive(Debug)]
pub(crate) enum Input {
    /// The periodic timer fired.
    Tick,
    Message(Address, Message),
    /// A call from the other cluster.
    Call(Call),
    /// A timer of one of the shard's tasks is due.
    ShardTimer,
}

/// The context in which a process handles an input.
pub(crate) struct Env<'a> {
    /// The true virtual time.
    pub now_us: u64,
    /// The injected offset of the wall clock.
    pub clock_ahead_ms: i64,
    /// The node's disks and its running shard.
    pub machine: &'a mut Machine,
    pub oracle: &'a mut Oracle,
    pub trace: &'a mut Trace,
    /// The actions to perform after the input is handled.
    pub actions: &'a mut Vec<Action>,
}

pub(crate) struct Process {
    pub id: BrokerId,
    settings: Settings,
    clock: Clock,
    guard: ClockGuard,
    /// The validated wall clock time, as of the last tick.
    validated_ms: ValidatedWallClockMs,
    /// The id of the current connection to each peer.
    connected: BTreeMap<BrokerId, u64>,
    /// Whether recovery has finished and the logs are open.
    are_logs_open: bool,
    next_maintenance_ms: MonotonicMs,
}

impl Process {
    /// Starts a broker on its existing disks.
    pub(crate) fn start(id: BrokerId, settings: Settings, clock: Clock, env: &mut Env<'_>) -> Self {
        let now_ms = clock.now_ms(env.now_us);
        let wall_ms = WallClockMs(now_ms.0) + env.clock_ahead_ms;
        let mut process = Process {
            id,
            settings,
            clock,
            guard: ClockGuard::new(0, None, wall_ms, now_ms.0),
            validated_ms: ValidatedWallClockMs(wall_ms.0),
            connected: BTreeMap::new(),
            are_logs_open: false,
            next_maintenance_ms: MonotonicMs::default(),
        };
        env.machine.set_now(process.now(env));
        env.machine.start();
        process.run_shard(env);
        process
    }

    /// Handles an input, and then runs the shard's tasks until all are blocked.
    pub(crate) fn handle(&mut self, input: Input, env: &mut Env<'_>) {
        env.machine.set_now(self.now(env));
        match input {
            Input::Tick => self.tick(env),
            // The woken tasks run below.
            Input::ShardTimer => {}
            Input::Call(call) => call.0(env.machine.shard()),
            Input::Message(from, message) => self.receive(from, message, env),
        }
        self.run_shard(env);
    }

    fn run_shard(&mut self, env: &mut Env<'_>) {
        loop {
            env.machine.run();
            let Some(first) = env.machine.next_event() else { break };
            self.on_shard_event(first, env);
            while let Some(event) = env.machine.next_event() {
                self.on_shard_event(event, env);
            }
        }
    }

    fn tick(&mut self, env: &mut Env<'_>) {
        let now_ms = self.now_ms(env);
        self.validated_ms = self.guard.observe(self.now(env).wall, now_ms.0).0;
        if now_ms >= self.next_maintenance_ms && self.are_logs_open {
            self.next_maintenance_ms = now_ms + settings::MAINTENANCE_INTERVAL_MS;
            env.machine.maintain(self.now(env));
        }
    }

    fn send(&mut self, to: BrokerId, message: Message, env: &mut Env<'_>) {
        if to == self.id || self.connected.contains_key(&to) {
            env.actions.push(Action::Send(Address::Broker(to), message));
        }
    }

    fn receive(&mut self, from: Address, message: Message, env: &mut Env<'_>) {
        match (from, message) {
            (Address::Broker(peer), Message::Opened { connection, max_frame_bytes, cluster_id }) => {
                self.connected.insert(peer, connection);
                env.machine.shard().on_connected(peer, connection, max_frame_bytes, cluster_id);
            }
            (Address::Broker(peer), Message::Closed(connection)) => {
                // The next connection may be established before the end of the previous one is reported.
                if self.connected.get(&peer).is_none_or(|newest| *newest <= connection) {
                    self.connected.remove(&peer);
                }
                env.machine.shard().on_disconnected(peer, connection);
            }
            (Address::Broker(peer), Message::Unreachable(is_refused)) => {
                env.machine.shard().on_unreachable(peer, is_refused)
            }
            (Address::Broker(peer), Message::Link(message)) => {
                env.machine.shard().on_link_message(peer, message)
            }
            (Address::Broker(peer), Message::RpcRequest { connection, correlation_id, frame }) => {
                let shard = env.machine.shard();
                match self.are_logs_open {
                    true => shard.on_rpc_request(peer, connection, correlation_id, frame),
                    // These requests are not served until the logs are open.
                    false => shard.rpc.respond(peer, connection, correlation_id, Bytes::new()),
                }
            }
            (Address::Broker(_), Message::RpcResponse { correlation_id, frame }) => {
                env.machine.shard().rpc.on_response(correlation_id, frame);
            }
            (from, Message::Request(correlation_id, request)) => {
                self.serve(from, correlation_id, request, env)
            }
            (_, message) => unreachable!("unexpected message {message:?}"),
        }
    }

    fn now_ms(&self, env: &Env<'_>) -> MonotonicMs {
        self.clock.now_ms(env.now_us)
    }

    fn now(&self, env: &Env<'_>) -> Now {
        let monotonic = self.now_ms(env);
        Now { monotonic, wall: WallClockMs(monotonic.0) + env.clock_ahead_ms, validated: self.validated_ms }
    }
}
