//! Simulated clients, which send requests and have the oracle check the responses.
//!
//! Like a real client, each may have stale metadata and does not know the outcome of a request that gets no
//! response. Each client schedules its own ticks.

mod admin;
mod assignment;
mod classic;
mod consumer;
mod keeper;
mod member;
mod producer;
mod reader;
mod registrar;
mod share;
mod sharer;
mod stream_thread;
mod transactor;
mod worker;

use std::collections::BTreeMap;

use coord::types::{BrokerId, LeaderEpoch};
use storage::TopicIdPartition;

use super::message::{ClusterMetadata, Request, Response};
use super::oracle::Oracle;
use super::random::Random;
use super::settings;
use super::trace::Trace;

pub use admin::Admin;
pub use classic::ClassicMember;
pub use consumer::Consumer;
pub use keeper::Keeper;
pub use member::Member;
pub use producer::{Producer, first_sequence, sequence_after};
pub use reader::Reader;
pub use registrar::Registrar;
pub use sharer::Sharer;
pub use stream_thread::StreamThread;
pub use transactor::Transactor;
pub use worker::Worker;

/// The context of one call into a client.
pub struct ClientEnv<'a> {
    /// The virtual time.
    pub now_us: u64,
    pub random: &'a mut Random,
    pub oracle: &'a mut Oracle,
    pub trace: &'a mut Trace,
    /// Requests to send: destination, correlation id and request.
    pub requests: &'a mut Vec<(BrokerId, u64, Request)>,
    /// Requests that later ones may overtake. The first element is the delay in µs.
    pub late_requests: &'a mut Vec<(u64, BrokerId, u64, Request)>,
    /// The current connection id of each broker, or `None` if it is down.
    pub connections: &'a [Option<u64>],
    /// The number of brokers, for bootstrapping.
    pub brokers: i32,
    /// Whether the faults have ended. Clients then finish their work and start nothing new.
    pub is_ending: bool,
}

impl ClientEnv<'_> {
    /// A random record key with a skewed distribution, or `None` if no data topic is compacted.
    fn key(&mut self) -> Option<Vec<u8>> {
        self.oracle
            .tiering
            .filter(|variant| variant.compacts)
            .map(|_| vec![(self.random.bits() & self.random.bits()) as u8 % 64])
    }

    fn any_broker(&mut self) -> BrokerId {
        BrokerId(self.random.below(self.brokers as u64) as i32)
    }

    /// The current connection id of a broker. A changed id means that the earlier connection has broken.
    fn connection(&self, broker: BrokerId) -> Option<u64> {
        self.connections.get(broker.0 as usize).copied().flatten()
    }

    /// A partition's leader epoch in the latest committed metadata.
    fn leader_epoch(&self, id: TopicIdPartition) -> LeaderEpoch {
        let topic = self.oracle.truth.topic_by_id(id.topic_id);
        let partition = topic.and_then(|topic| topic.partition(id.partition));
        partition.map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch)
    }
}

/// State common to all clients: cached metadata and in-flight requests. `T` is the context that is kept with
/// a request.
#[derive(Debug)]
struct Base<T> {
    metadata: ClusterMetadata,
    wants_metadata: bool,
    metadata_asked_us: Option<u64>,
    next_number: u64,
    /// The send time in µs and the context of each request, by correlation id.
    asked: BTreeMap<u64, (u64, T)>,
}

impl<T> Default for Base<T> {
    fn default() -> Self {
        Base {
            metadata: ClusterMetadata::default(),
            wants_metadata: true,
            metadata_asked_us: None,
            next_number: 0,
            asked: BTreeMap::new(),
        }
    }
}

impl<T> Base<T> {
    /// Requests metadata from a random broker if an update is needed and no recent request is in flight.
    fn refresh(&mut self, env: &mut ClientEnv<'_>) {
        let is_asked =
            self.metadata_asked_us.is_some_and(|at_us| env.now_us < at_us + settings::REQUEST_TIMEOUT_US / 4);
        if self.wants_metadata && !is_asked {
            self.metadata_asked_us = Some(env.now_us);
            let to = env.any_broker();
            env.requests.push((to, 0, Request::Metadata));
        }
    }

    fn ask(&mut self, to: BrokerId, what: T, request: Request, env: &mut ClientEnv<'_>) -> u64 {
        self.next_number += 1;
        self.asked.insert(self.next_number, (env.now_us, what));
        env.requests.push((to, self.next_number, request));
        self.next_number
    }

    /// Completes a request and returns its context. Returns `None` for an abandoned request, and for a
    /// metadata response, which updates the cache.
    fn answered(&mut self, number: u64, response: &Response) -> Option<T> {
        if let Response::Metadata(metadata) = response {
            self.wants_metadata = metadata.lacks_topics();
            self.metadata_asked_us = None;
            self.metadata.update(metadata);
            return None;
        }
        self.asked.remove(&number).map(|(_, what)| what)
    }

    /// Removes and returns the timed-out requests, whose outcome is unknown.
    fn timed_out(&mut self, now_us: u64) -> Vec<T> {
        self.give_up(|asked_us, _| now_us > asked_us + settings::REQUEST_TIMEOUT_US)
    }

    /// Removes and returns the requests for which `is_lost(sent_us, context)` holds.
    fn give_up(&mut self, is_lost: impl Fn(u64, &T) -> bool) -> Vec<T> {
        let lost = self.asked.iter().filter(|(_, (asked_us, what))| is_lost(*asked_us, what));
        let lost: Vec<u64> = lost.map(|(number, _)| *number).collect();
        lost.into_iter().filter_map(|number| self.asked.remove(&number).map(|(_, what)| what)).collect()
    }
}

#[derive(Debug)]
pub enum Client {
    /// Sends batches to one partition.
    Producer(Producer),
    /// Reads all data partitions.
    Consumer(Consumer),
    /// Commits offsets in a group.
    Member(Member),
    /// A member of a consumer group (KIP-848).
    Sharer(Sharer),
    /// A member of a classic group.
    Classic(ClassicMember),
    /// Runs the tasks of a streams group.
    Streams(StreamThread),
    /// Copies records exactly once.
    Transactor(Transactor),
    /// Reads with `read_committed` from random offsets.
    Reader(Reader),
    /// Consumes in a share group.
    Worker(Worker),
    /// Locks, watches and changes znodes.
    Keeper(Keeper),
    /// Registers and deletes schemas.
    Registrar(Registrar),
    /// Creates and alters topics.
    Admin(Admin),
}

impl Client {
    /// Runs the client's periodic work. Returns the time of its next tick, in µs.
    pub fn turn(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        match self {
            Client::Producer(producer) => producer.turn(env),
            Client::Consumer(consumer) => consumer.turn(env),
            Client::Member(member) => member.turn(env),
            Client::Sharer(sharer) => sharer.turn(env),
            Client::Streams(thread) => thread.turn(env),
            Client::Classic(member) => member.turn(env),
            Client::Transactor(transactor) => transactor.turn(env),
            Client::Reader(reader) => reader.turn(env),
            Client::Worker(worker) => worker.turn(env),
            Client::Keeper(keeper) => keeper.turn(env),
            Client::Registrar(registrar) => registrar.turn(env),
            Client::Admin(admin) => admin.turn(env),
        }
    }

    pub fn response(&mut self, number: u64, response: Response, env: &mut ClientEnv<'_>) {
        match self {
            Client::Producer(producer) => producer.response(number, &response, env),
            Client::Consumer(consumer) => consumer.response(number, &response, env),
            Client::Member(member) => member.response(number, &response, env),
            Client::Sharer(sharer) => sharer.response(number, &response, env),
            Client::Streams(thread) => thread.response(number, &response, env),
            Client::Classic(member) => member.response(number, &response, env),
            Client::Transactor(transactor) => transactor.response(number, &response, env),
            Client::Reader(reader) => reader.response(number, &response, env),
            Client::Worker(worker) => worker.response(number, &response, env),
            Client::Keeper(keeper) => keeper.response(number, &response, env),
            Client::Registrar(registrar) => registrar.response(number, &response, env),
            Client::Admin(admin) => admin.response(number, &response),
        }
    }

    /// Describes the work that the client has yet to finish after the faults have ended, if any.
    pub fn unfinished(&self, oracle: &Oracle) -> Option<String> {
        match self {
            Client::Producer(producer) => producer.unfinished(),
            Client::Consumer(consumer) => consumer.unfinished(oracle),
            Client::Member(member) => member.unfinished(),
            Client::Sharer(sharer) => sharer.unfinished(oracle),
            Client::Streams(thread) => thread.unfinished(oracle),
            Client::Classic(member) => member.unfinished(oracle),
            Client::Transactor(transactor) => transactor.unfinished(),
            Client::Reader(reader) => reader.unfinished(oracle),
            Client::Worker(worker) => worker.unfinished(oracle),
            Client::Keeper(keeper) => keeper.unfinished(),
            Client::Registrar(registrar) => registrar.unfinished(),
            Client::Admin(_) => None,
        }
    }
}
