//! One incarnation of a broker, which connects the real broker code in its shard to the simulated world.
//!
//! - [`events`]: the shard's events about the quorum, its replicas and its logs;
//! - [`admin`]: requests of the admin client;
//! - [`requests`]: dispatch, and requests of producers and consumers;
//! - [`groups`], [`classic`], `queues`: requests of group members;
//! - [`transactions`]: requests of transactional producers.
//!
//! A process can access only its own disks. All input arrives through [`Process::handle`], and all output
//! leaves as an [`Action`].

mod admin;
mod classic;
mod events;
mod groups;
mod queues;
mod serve;
mod transactions;

use std::collections::BTreeMap;

use bytes::Bytes;
use coord::group::Now;
use coord::types::BrokerId;
use storage::clock::{ClockGuard, MonotonicMs, ProvenWallClockMs, WallClockMs};

use super::message::{Address, Message};
use super::oracle::Oracle;
use super::random::Random;
use super::settings::{self, Settings};
use super::shard::Logs;
use super::trace::Trace;

/// A node's clock, with a random offset and drift.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    offset_ms: i64,
    drift_ppm: i64,
}

impl Clock {
    pub fn new(random: &mut Random) -> Self {
        Clock {
            offset_ms: random.between(1_000_000, 1_060_000) as i64,
            drift_ppm: random.between(0, 2_000) as i64 - 1_000,
        }
    }

    /// The clock's reading at the virtual time `now_us`.
    pub fn now_ms(&self, now_us: u64) -> MonotonicMs {
        let now_us = now_us as i64;
        MonotonicMs(self.offset_ms + (now_us + now_us * self.drift_ppm / 1_000_000) / 1_000)
    }
}

/// An action that the world performs for a process.
#[derive(Debug)]
pub enum Out {
    Send(Address, Message),
    /// The process exits for this reason, and must be restarted.
    Exit(&'static str),
}

/// An event that the world delivers to a process.
#[derive(Debug)]
pub enum Input {
    /// The periodic timer fired.
    Tick,
    Message(Address, Message),
    /// A timer of one of the shard's tasks is due.
    ShardDue,
}

/// The context in which a process handles an input.
pub struct Env<'a> {
    /// The true virtual time.
    pub now_us: u64,
    /// The injected offset of the wall clock.
    pub clock_ahead_ms: i64,
    /// The node's disks and its running shard.
    pub shard: &'a mut Logs,
    pub oracle: &'a mut Oracle,
    pub trace: &'a mut Trace,
    /// The actions to perform after the input is handled.
    pub out: &'a mut Vec<Out>,
}

pub struct Process {
    pub id: BrokerId,
    settings: Settings,
    clock: Clock,
    guard: ClockGuard,
    /// The result of the clock guard's last check.
    proven_ms: ProvenWallClockMs,
    /// The id of the current connection to each peer.
    connected: BTreeMap<BrokerId, u64>,
    /// Whether recovery has finished and the logs are open.
    has_logs: bool,
    next_maintenance_ms: MonotonicMs,
}

impl Process {
    /// Starts a broker on its existing disks.
    pub fn start(id: BrokerId, settings: Settings, clock: Clock, env: &mut Env<'_>) -> Self {
        let now_ms = clock.now_ms(env.now_us);
        let wall_ms = WallClockMs(now_ms.0) + env.clock_ahead_ms;
        let mut process = Process {
            id,
            settings,
            clock,
            guard: ClockGuard::new(0, None, wall_ms, now_ms.0),
            proven_ms: ProvenWallClockMs(wall_ms.0),
            connected: BTreeMap::new(),
            has_logs: false,
            next_maintenance_ms: MonotonicMs::default(),
        };
        env.shard.set_now(process.now(env));
        env.shard.start();
        process.after_input(env);
        process
    }

    /// Handles an input, and then runs the shard's tasks until all are blocked.
    pub fn handle(&mut self, input: Input, env: &mut Env<'_>) {
        env.shard.set_now(self.now(env));
        match input {
            Input::Tick => self.tick(env),
            // The woken tasks run below.
            Input::ShardDue => {}
            Input::Message(from, message) => self.receive(from, message, env),
        }
        self.after_input(env);
    }

    fn after_input(&mut self, env: &mut Env<'_>) {
        loop {
            env.shard.run();
            let Some(first) = env.shard.next_event() else { break };
            self.shard_tells(first, env);
            while let Some(event) = env.shard.next_event() {
                self.shard_tells(event, env);
            }
        }
    }

    fn tick(&mut self, env: &mut Env<'_>) {
        let now_ms = self.now_ms(env);
        self.proven_ms = self.guard.look(self.now(env).wall, now_ms.0).0;
        if now_ms >= self.next_maintenance_ms && self.has_logs {
            self.next_maintenance_ms = now_ms + settings::MAINTENANCE_MS;
            env.shard.maintain(self.now(env));
        }
    }

    fn send(&mut self, to: BrokerId, message: Message, env: &mut Env<'_>) {
        if to == self.id || self.connected.contains_key(&to) {
            env.out.push(Out::Send(Address::Broker(to), message));
        }
    }

    fn receive(&mut self, from: Address, message: Message, env: &mut Env<'_>) {
        match (from, message) {
            (Address::Broker(peer), Message::Opened { connection, takes, cluster_id }) => {
                self.connected.insert(peer, connection);
                env.shard.shard().connected(peer, connection, takes, cluster_id);
            }
            (Address::Broker(peer), Message::Closed(connection)) => {
                // The next connection may be established before the end of the previous one is reported.
                if self.connected.get(&peer).is_none_or(|newest| *newest <= connection) {
                    self.connected.remove(&peer);
                }
                env.shard.shard().disconnected(peer, connection);
            }
            (Address::Broker(peer), Message::Unreachable(is_refused)) => {
                env.shard.shard().unreachable(peer, is_refused)
            }
            (Address::Broker(peer), Message::Link(message)) => env.shard.shard().received(peer, message),
            (Address::Broker(peer), Message::Asked { connection, number, frame }) => {
                let shard = env.shard.shard();
                match self.has_logs {
                    true => shard.asked(peer, connection, number, frame),
                    // These requests are not served until the logs are open.
                    false => shard.asking.answer(peer, connection, number, Bytes::new()),
                }
            }
            (Address::Broker(_), Message::Answered { number, frame }) => {
                env.shard.shard().asking.answered(number, frame);
            }
            (from, Message::Request(number, request)) => self.serve(from, number, request, env),
            (_, message) => unreachable!("unexpected message {message:?}"),
        }
    }

    fn now_ms(&self, env: &Env<'_>) -> MonotonicMs {
        self.clock.now_ms(env.now_us)
    }

    fn now(&self, env: &Env<'_>) -> Now {
        let monotonic = self.now_ms(env);
        Now { monotonic, wall: WallClockMs(monotonic.0) + env.clock_ahead_ms, proven: self.proven_ms }
    }
}
