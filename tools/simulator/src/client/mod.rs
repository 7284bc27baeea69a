//! Simulated clients, which send requests and have the oracle check the responses.
//!
//! Like a real client, each may have stale metadata and does not know the outcome of a request that gets no
//! response. Each client schedules its own ticks.

mod admin;
mod assignment;
mod classic;
mod consumer;
mod consumer_group;
mod membership;
mod offset_committer;
mod producer;
mod read_committed;
mod schema_registry;
mod share_consumer;
mod stream_thread;
mod transactor;
mod zookeeper;

use std::collections::BTreeMap;

use coord::types::{BrokerId, LeaderEpoch};
use storage::TopicIdPartition;

use super::message::{ClusterMetadata, Request, Response};
use super::oracle::Oracle;
use super::random::Random;
use super::settings;
use super::trace::Trace;

pub(crate) use admin::Admin;
pub(crate) use classic::ClassicMember;
pub(crate) use consumer::Consumer;
pub(crate) use consumer_group::ConsumerGroupMember;
pub(crate) use offset_committer::OffsetCommitter;
pub(crate) use producer::{Producer, first_sequence, sequence_after};
pub(crate) use read_committed::ReadCommittedConsumer;
pub(crate) use schema_registry::SchemaRegistryClient;
pub(crate) use share_consumer::ShareConsumer;
pub(crate) use stream_thread::StreamThread;
pub(crate) use transactor::Transactor;
pub(crate) use zookeeper::ZooKeeperClient;

/// The context of one call into a client.
pub(crate) struct ClientEnv<'a> {
    /// The virtual time.
    pub now_us: u64,
    pub random: &'a mut Random,
    pub oracle: &'a mut Oracle,
    pub trace: &'a mut Trace,
    /// Requests to send: destination, correlation id and request.
    pub requests: &'a mut Vec<(BrokerId, u64, Request)>,
    /// Requests that later ones may overtake. The first element is the delay in µs.
    pub delayed_requests: &'a mut Vec<(u64, BrokerId, u64, Request)>,
    /// The incarnation of each broker's process, which serves as its connection id, or `None` if it is down.
    pub connections: &'a [Option<u64>],
    /// The number of brokers, for bootstrapping.
    pub broker_count: i32,
    /// Whether the faults have ended. Clients then stop generating load, and finish their work.
    pub faults_ended: bool,
}

impl ClientEnv<'_> {
    /// A random record key with a skewed distribution, or `None` if no data topic is compacted.
    fn random_key(&mut self) -> Option<Vec<u8>> {
        let mirrored = self.oracle.mirroring.as_ref().and_then(|model| model.profile.delete_retention_ms);
        (self.oracle.tiering.is_some_and(|profile| profile.compacts) || mirrored.is_some())
            .then(|| vec![(self.random.bits() & self.random.bits()) as u8 % 64])
    }

    fn random_broker(&mut self) -> BrokerId {
        BrokerId(self.random.below(self.broker_count as u64) as i32)
    }

    /// The current connection id of a broker. A changed id means that the earlier connection has broken.
    fn connection(&self, broker: BrokerId) -> Option<u64> {
        self.connections.get(broker.0 as usize).copied().flatten()
    }

    /// A partition's leader epoch in the latest committed metadata.
    fn leader_epoch(&self, id: TopicIdPartition) -> LeaderEpoch {
        let partition = self.oracle.committed_image.partition(id);
        partition.map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch)
    }
}

/// State common to all clients: cached metadata and in-flight requests. `T` is the context that is kept with
/// a request.
#[derive(Debug)]
struct ClientBase<T> {
    metadata: ClusterMetadata,
    needs_metadata: bool,
    metadata_requested_us: Option<u64>,
    last_correlation_id: u64,
    /// The send time in µs and the context of each request, by correlation id.
    in_flight: BTreeMap<u64, (u64, T)>,
}

impl<T> Default for ClientBase<T> {
    fn default() -> Self {
        ClientBase {
            metadata: ClusterMetadata::default(),
            needs_metadata: true,
            metadata_requested_us: None,
            last_correlation_id: 0,
            in_flight: BTreeMap::new(),
        }
    }
}

impl<T> ClientBase<T> {
    /// Requests metadata from a random broker if an update is needed and no recent request is in flight.
    fn refresh_metadata(&mut self, env: &mut ClientEnv<'_>) {
        let is_in_flight = self
            .metadata_requested_us
            .is_some_and(|at_us| env.now_us < at_us + settings::REQUEST_TIMEOUT_US / 4);
        if self.needs_metadata && !is_in_flight {
            self.metadata_requested_us = Some(env.now_us);
            let to = env.random_broker();
            env.requests.push((to, 0, Request::Metadata));
        }
    }

    fn send(&mut self, to: BrokerId, context: T, request: Request, env: &mut ClientEnv<'_>) -> u64 {
        self.last_correlation_id += 1;
        self.in_flight.insert(self.last_correlation_id, (env.now_us, context));
        env.requests.push((to, self.last_correlation_id, request));
        self.last_correlation_id
    }

    /// Completes a request and returns its context. Returns `None` for an abandoned request, and for a
    /// metadata response, which updates the cache.
    fn complete(&mut self, correlation_id: u64, response: &Response) -> Option<T> {
        if let Response::Metadata(metadata) = response {
            self.needs_metadata = metadata.lacks_topics();
            self.metadata_requested_us = None;
            self.metadata.update(metadata);
            return None;
        }
        self.in_flight.remove(&correlation_id).map(|(_, context)| context)
    }

    /// Removes and returns the timed-out requests, whose outcome is unknown.
    fn take_timed_out(&mut self, now_us: u64) -> Vec<T> {
        self.abandon_if(|sent_us, _| now_us > sent_us + settings::REQUEST_TIMEOUT_US)
    }

    /// Removes and returns the requests for which `is_lost(sent_us, context)` holds.
    fn abandon_if(&mut self, is_lost: impl Fn(u64, &T) -> bool) -> Vec<T> {
        let lost = self.in_flight.iter().filter(|(_, (sent_us, context))| is_lost(*sent_us, context));
        let lost: Vec<u64> = lost.map(|(correlation_id, _)| *correlation_id).collect();
        lost.into_iter()
            .filter_map(|correlation_id| self.in_flight.remove(&correlation_id).map(|(_, context)| context))
            .collect()
    }
}

#[derive(Debug)]
pub(crate) enum Client {
    /// Sends batches to one partition.
    Producer(Producer),
    /// Reads all data partitions.
    Consumer(Consumer),
    /// Commits offsets in a group.
    OffsetCommitter(OffsetCommitter),
    /// A member of a consumer group (KIP-848).
    ConsumerGroup(ConsumerGroupMember),
    /// A member of a classic group.
    Classic(ClassicMember),
    /// Runs the tasks of a streams group.
    Streams(StreamThread),
    /// An exactly-once consume-transform-produce client.
    Transactor(Transactor),
    /// Reads with `read_committed` from random offsets.
    ReadCommitted(ReadCommittedConsumer),
    /// Consumes in a share group.
    ShareConsumer(ShareConsumer),
    /// Locks, watches and changes znodes.
    ZooKeeper(ZooKeeperClient),
    /// Registers and deletes schemas.
    SchemaRegistry(SchemaRegistryClient),
    /// Creates and alters topics.
    Admin(Admin),
    /// Was replaced. Its requests may still arrive.
    Retired,
}

impl Client {
    /// Runs the client's periodic work. Returns the time of its next tick, in µs.
    pub(crate) fn tick(&mut self, env: &mut ClientEnv<'_>) -> u64 {
        match self {
            Client::Producer(producer) => producer.tick(env),
            Client::Consumer(consumer) => consumer.tick(env),
            Client::OffsetCommitter(member) => member.tick(env),
            Client::ConsumerGroup(client) => client.tick(env),
            Client::Streams(thread) => thread.tick(env),
            Client::Classic(member) => member.tick(env),
            Client::Transactor(transactor) => transactor.tick(env),
            Client::ReadCommitted(reader) => reader.tick(env),
            Client::ShareConsumer(share_consumer) => share_consumer.tick(env),
            Client::ZooKeeper(client) => client.tick(env),
            Client::SchemaRegistry(client) => client.tick(env),
            Client::Admin(admin) => admin.tick(env),
            Client::Retired => u64::MAX,
        }
    }

    pub(crate) fn on_response(&mut self, correlation_id: u64, response: Response, env: &mut ClientEnv<'_>) {
        match self {
            Client::Producer(producer) => producer.on_response(correlation_id, &response, env),
            Client::Consumer(consumer) => consumer.on_response(correlation_id, &response, env),
            Client::OffsetCommitter(member) => member.on_response(correlation_id, &response, env),
            Client::ConsumerGroup(client) => client.on_response(correlation_id, &response, env),
            Client::Streams(thread) => thread.on_response(correlation_id, &response, env),
            Client::Classic(member) => member.on_response(correlation_id, &response, env),
            Client::Transactor(transactor) => transactor.on_response(correlation_id, &response, env),
            Client::ReadCommitted(reader) => reader.on_response(correlation_id, &response, env),
            Client::ShareConsumer(share_consumer) => {
                share_consumer.on_response(correlation_id, &response, env)
            }
            Client::ZooKeeper(client) => client.on_response(correlation_id, &response, env),
            Client::SchemaRegistry(client) => client.on_response(correlation_id, &response, env),
            Client::Admin(admin) => admin.on_response(correlation_id, &response),
            Client::Retired => {}
        }
    }

    /// Describes the work that the client has yet to finish after the faults have ended, if any.
    pub(crate) fn pending_work(&self, oracle: &Oracle) -> Option<String> {
        match self {
            Client::Producer(producer) => producer.pending_work().filter(|_| !oracle.is_standby()),
            Client::Consumer(consumer) => consumer.pending_work(oracle),
            Client::OffsetCommitter(member) => member.pending_work(),
            Client::ConsumerGroup(client) => client.pending_work(oracle),
            Client::Streams(thread) => thread.pending_work(oracle),
            Client::Classic(member) => member.pending_work(oracle),
            Client::Transactor(transactor) => transactor.pending_work(),
            Client::ReadCommitted(reader) => reader.pending_work(oracle),
            Client::ShareConsumer(share_consumer) => share_consumer.pending_work(oracle),
            Client::ZooKeeper(client) => client.pending_work(),
            Client::SchemaRegistry(client) => client.pending_work(),
            Client::Admin(_) | Client::Retired => None,
        }
    }
}
