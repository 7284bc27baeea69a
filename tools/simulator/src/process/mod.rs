//! One life of a broker: what connects the real broker code in its shard with the simulated world.
//!
//! - [`events`]: what the shard reports about the quorum, its replicas and its logs;
//! - [`admin`]: requests of the admin client;
//! - [`serve`]: requests of producers and consumers;
//! - [`groups`]: what members of groups ask their coordinators; [`classic`]: those of classic groups;
//! - [`transactions`]: what producers ask that write in transactions.
//!
//! A process knows its own disks and nothing else of the world: everything comes in through [`Process::handle`] and leaves as [`Out`].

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

/// A clock that is wrong: it began at another time, and goes too fast or too slow.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    offset_ms: i64,
    drift_ppm: i64,
}

impl Clock {
    /// One of many.
    pub fn new(random: &mut Random) -> Self {
        Clock {
            offset_ms: random.between(1_000_000, 1_060_000) as i64,
            drift_ppm: random.between(0, 2_000) as i64 - 1_000,
        }
    }

    /// What the clock shows, in ms.
    pub fn now_ms(&self, now_us: u64) -> MonotonicMs {
        let now_us = now_us as i64;
        MonotonicMs(self.offset_ms + (now_us + now_us * self.drift_ppm / 1_000_000) / 1_000)
    }
}

/// What a process wants from the world.
#[derive(Debug)]
pub enum Out {
    /// A message is to be sent.
    Send(Address, Message),
    /// The process cannot go on, and has to be started again.
    Exit(&'static str),
}

/// What happens to a process.
#[derive(Debug)]
pub enum Input {
    /// The clock strikes.
    Tick,
    /// A message has come.
    Message(Address, Message),
    /// Time has passed for the shard's tasks.
    ShardDue,
}

/// What a process works with while it handles an input.
pub struct Env<'a> {
    /// The true virtual time.
    pub now_us: u64,
    /// By how much somebody has set the wall clock ahead. ms.
    pub clock_ahead_ms: i64,
    /// The partitions' logs and replicas.
    pub shard: &'a mut Logs,
    /// Who knows what is right.
    pub oracle: &'a mut Oracle,
    /// What is told of the run.
    pub trace: &'a mut Trace,
    /// What is to be done afterwards.
    pub out: &'a mut Vec<Out>,
}

/// See the module.
pub struct Process {
    /// Which broker.
    pub id: BrokerId,
    settings: Settings,
    clock: Clock,
    guard: ClockGuard,
    /// What was found when it last looked.
    proven_ms: ProvenWallClockMs,
    /// With whom, and by which connection.
    connected: BTreeMap<BrokerId, u64>,
    /// The logs that there were at the start can be worked with.
    has_logs: bool,
    next_maintenance_ms: MonotonicMs,
}

impl Process {
    /// Starts a broker from what is on its disks.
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

    /// Takes an input, and does what follows from it.
    pub fn handle(&mut self, input: Input, env: &mut Env<'_>) {
        env.shard.set_now(self.now(env));
        match input {
            Input::Tick => self.tick(env),
            // What follows is told when the tasks are run.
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
                // The next connection may have been set up before this process heard of the end of the last one.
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
                    // Nobody takes such questions yet.
                    false => shard.asking.answer(peer, connection, number, Bytes::new()),
                }
            }
            (Address::Broker(_), Message::Answered { number, frame }) => {
                env.shard.shard().asking.answered(number, frame);
            }
            (from, Message::Request(number, request)) => self.serve(from, number, request, env),
            (_, message) => unreachable!("nobody sends {message:?} here"),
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
