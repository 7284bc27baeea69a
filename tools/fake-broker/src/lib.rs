//! An in-memory broker for client tests, with one thread per connection and injectable faults.

mod configs;
mod group;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use protocol::client::isolation::READ_COMMITTED;
use protocol::messages::api_versions::{ApiVersion, FinalizedFeatureKey};
use protocol::messages::create_topics::CreatableTopicResult;
use protocol::messages::delete_topics::DeletableTopicResult;
use protocol::messages::fetch::{FetchableTopicResponse, PartitionData};
use protocol::messages::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::messages::metadata::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::produce::{PartitionProduceResponse, TopicProduceResponse};
use protocol::messages::*;
use protocol::records::{BatchView, assign, iter_batches, sequence_after};
use protocol::wire::{Decoder, Few, Message, Records};
use protocol::{ApiKey, ErrorCode, frame};

use configs::Configs;
use transactions::Transactions;

/// The supported APIs, with their lowest and highest versions.
const SUPPORTED_APIS: [(ApiKey, i16, i16); 12] = [
    (ApiKey::Produce, 3, 12),
    (ApiKey::Fetch, 4, 12),
    (ApiKey::ListOffsets, 1, 7),
    (ApiKey::Metadata, 1, 12),
    (ApiKey::ApiVersions, 0, 3),
    (ApiKey::CreateTopics, 2, 7),
    (ApiKey::DeleteTopics, 1, 5),
    (ApiKey::DescribeConfigs, 1, 4),
    (ApiKey::InitProducerId, 0, 4),
    (ApiKey::FindCoordinator, 0, 3),
    (ApiKey::AddPartitionsToTxn, 0, 3),
    (ApiKey::EndTxn, 0, 5),
];

/// The log of one partition.
#[derive(Debug, Default, Clone)]
pub struct Log {
    /// The record batches, with offsets assigned.
    pub batches: Vec<Vec<u8>>,
    /// The log end offset.
    pub end: i64,
}

#[derive(Debug, Default)]
struct State {
    topics: BTreeMap<String, Vec<Log>>,
    leaderless: BTreeSet<(String, i32)>,
    denied: BTreeSet<String>,
    configs: Configs,
    creates_topics: bool,
    produce_errors: VecDeque<i16>,
    disconnects_before_append: u32,
    disconnects_after_append: u32,
    /// The number of producer ids allocated.
    producers: i64,
    /// The next sequence number of each idempotent producer in each partition.
    sequences: BTreeMap<(String, i32, i64), i32>,
    transactions: Transactions,
    /// The level of `transaction.version`.
    transaction_version: i16,
    disconnects_on_fetch: bool,
    list_offsets_to_reject: u32,
    produce_count: u32,
    fetch_count: u32,
    coordinates_groups: bool,
    commit_count: u32,
    bytes_per_second: Option<u32>,
    batches_per_fetch: Option<usize>,
}

/// A running fake broker. Its threads run until the process exits.
#[derive(Clone)]
pub struct FakeBroker {
    /// The listener's `host:port`.
    pub address: String,
    state: Arc<Mutex<State>>,
}

impl FakeBroker {
    /// Starts a broker without topics on a free port of the loopback interface.
    pub fn start() -> FakeBroker {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let broker = FakeBroker { address, state: Arc::default() };
        let acceptor = broker.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let handler = acceptor.clone();
                thread::spawn(move || handler.serve(stream));
            }
        });
        broker
    }

    pub fn with_topic(self, name: &str, partitions: usize) -> FakeBroker {
        self.state().topics.insert(name.to_owned(), vec![Log::default(); partitions]);
        self
    }

    /// Adds a coordinator for groups with one member.
    pub fn with_group_coordinator(self) -> FakeBroker {
        self.state().coordinates_groups = true;
        self
    }

    /// Emulates a slow link: the requests and responses of each connection together never exceed this rate.
    pub fn throttle(&self, bytes_per_second: u32) {
        self.state().bytes_per_second = Some(bytes_per_second);
    }

    /// Limits the batches of each partition in a fetch response.
    pub fn limit_fetches(&self, batches: usize) {
        self.state().batches_per_fetch = Some(batches);
    }

    /// Brings a partition online, or takes it offline.
    pub fn set_online(&self, topic: &str, partition: i32, is_online: bool) {
        let partition = (topic.to_owned(), partition);
        let mut state = self.state();
        if is_online {
            state.leaderless.remove(&partition)
        } else {
            state.leaderless.insert(partition)
        };
    }

    /// Denies DESCRIBE on a topic: Metadata omits it from listings, and fails if it is requested by name.
    pub fn deny(&self, topic: &str) {
        self.state().denied.insert(topic.to_owned());
    }

    pub fn add_partition(&self, topic: &str, log: Log) {
        self.state().topics.entry(topic.to_owned()).or_default().push(log);
    }

    /// Enables automatic topic creation.
    pub fn enable_auto_create(&self) {
        self.state().creates_topics = true;
    }

    /// Sets the finalized level of `transaction.version`.
    pub fn set_transaction_version(&self, level: i16) {
        self.state().transaction_version = level;
    }

    /// Rejects the next batches with these error codes, in order.
    pub fn reject_next(&self, codes: &[i16]) {
        self.state().produce_errors.extend(codes);
    }

    /// Disconnects on the next `count` produce requests, without appending.
    pub fn disconnect_before_append(&self, count: u32) {
        self.state().disconnects_before_append = count;
    }

    /// Disconnects on the next `count` produce requests, after appending.
    pub fn disconnect_after_append(&self, count: u32) {
        self.state().disconnects_after_append = count;
    }

    /// Disconnects on every fetch request.
    pub fn disconnect_on_fetch(&self) {
        self.state().disconnects_on_fetch = true;
    }

    /// Fails the next `count` ListOffsets requests with NOT_LEADER_OR_FOLLOWER.
    pub fn reject_list_offsets(&self, count: u32) {
        self.state().list_offsets_to_reject = count;
    }

    /// The log of a partition; `None` if there is no such topic.
    pub fn log(&self, topic: &str, partition: usize) -> Option<Log> {
        self.state().topics.get(topic).map(|logs| logs[partition].clone())
    }

    /// Replaces the log of a partition, to simulate lost or altered data.
    pub fn replace_log(&self, topic: &str, partition: usize, log: Log) {
        if let Some(logs) = self.state().topics.get_mut(topic) {
            logs[partition] = log;
        }
    }

    /// The number of produce requests handled.
    pub fn produce_count(&self) -> u32 {
        self.state().produce_count
    }

    /// The number of fetch requests handled.
    pub fn fetch_count(&self) -> u32 {
        self.state().fetch_count
    }

    /// The number of offset commit requests handled.
    pub fn commit_count(&self) -> u32 {
        self.state().commit_count
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no connection panics while it holds the state")
    }

    fn serve(&self, mut stream: TcpStream) {
        let mut serve = || -> io::Result<()> {
            loop {
                let mut prefix = [0; 4];
                stream.read_exact(&mut prefix)?;
                let mut request = vec![0; i32::from_be_bytes(prefix) as usize];
                stream.read_exact(&mut request)?;
                self.delay_transfer(request.len());
                let Some(segments) = self.handle(&request) else { return Ok(()) };
                self.delay_transfer(segments.iter().map(Bytes::len).sum());
                segments.iter().try_for_each(|segment| stream.write_all(segment))?;
            }
        };
        // An error means that the client is gone.
        let _ = serve();
    }

    /// Blocks for as long as a throttled link needs for `bytes`.
    fn delay_transfer(&self, bytes: usize) {
        let Some(bytes_per_second) = self.state().bytes_per_second else { return };
        thread::sleep(Duration::from_secs(bytes as u64) / bytes_per_second);
    }

    fn handle(&self, request: &[u8]) -> Option<Few<Bytes>> {
        let (header, d) = frame::decode_request_header(request).expect("a valid header");
        let (version, id) = (header.request_api_version, header.correlation_id);
        fn read<'a, M: Message<'a>>(mut d: Decoder<'a>, version: i16) -> M {
            let message = M::decode(&mut d, version).expect("a valid request");
            d.finish().expect("nothing after the request");
            message
        }
        fn reply<'a, M: Message<'a>>(id: i32, message: &M, version: i16) -> Option<Few<Bytes>> {
            Some(frame::encode_response(id, message, version).expect("the response is encodable"))
        }
        match ApiKey::try_from(header.request_api_key).expect("a known request") {
            ApiKey::ApiVersions => reply(id, &api_versions(&self.state()), version.min(3)),
            ApiKey::Metadata => reply(id, &self.metadata(&read(d, version)), version),
            ApiKey::CreateTopics => reply(id, &self.create(&read(d, version)), version),
            ApiKey::DeleteTopics => reply(id, &self.delete(&read(d, version)), version),
            ApiKey::DescribeConfigs => reply(id, &self.state().configs.describe(&read(d, version)), version),
            ApiKey::ListOffsets => reply(id, &self.list_offsets(&read(d, version)), version),
            ApiKey::Fetch if self.state().disconnects_on_fetch => None,
            ApiKey::Fetch => reply(id, &self.fetch(&read(d, version)), version),
            ApiKey::Produce => reply(id, &self.produce(&read(d, version))?, version),
            ApiKey::InitProducerId => {
                let mut state = self.state();
                state.producers += 1;
                let producer_id = 4000 + state.producers;
                let response =
                    InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() };
                reply(id, &response, version)
            }
            ApiKey::FindCoordinator => {
                let (host, port) = self.host_and_port();
                let response =
                    FindCoordinatorResponse { node_id: 1, host: host.into(), port, ..Default::default() };
                reply(id, &response, version)
            }
            // A partition joins a transaction when it is written to.
            ApiKey::AddPartitionsToTxn => reply(id, &AddPartitionsToTxnResponse::default(), version),
            ApiKey::EndTxn => {
                let request: EndTxnRequest<'_> = read(d, version);
                let State { transactions, topics, sequences, .. } = &mut *self.state();
                let response = transactions.end(topics, &request, version);
                if response.producer_epoch > request.producer_epoch {
                    sequences.retain(|(_, _, producer_id), _| *producer_id != request.producer_id);
                }
                reply(id, &response, version)
            }
            ApiKey::JoinGroup => reply(id, &group::join(), version),
            ApiKey::SyncGroup => reply(id, &group::sync(&read(d, version)), version),
            ApiKey::Heartbeat => reply(id, &HeartbeatResponse::default(), version),
            ApiKey::DescribeGroups => reply(id, &group::describe(), version),
            ApiKey::OffsetCommit => {
                self.state().commit_count += 1;
                reply(id, &OffsetCommitResponse::default(), version)
            }
            ApiKey::LeaveGroup => reply(id, &LeaveGroupResponse::default(), version),
            _ => None,
        }
    }

    fn host_and_port(&self) -> (&str, i32) {
        let (host, port) = self.address.rsplit_once(':').expect("host:port");
        (host, port.parse().expect("a port"))
    }

    fn metadata(&self, request: &MetadataRequest<'_>) -> MetadataResponse<'static> {
        let (host, port) = self.host_and_port();
        let mut state = self.state();
        let names: Vec<String> = match &request.topics {
            None => state.topics.keys().filter(|name| !state.denied.contains(*name)).cloned().collect(),
            Some(topics) => {
                topics.iter().flat_map(|topic| &topic.name).map(|name| name.to_string()).collect()
            }
        };
        if state.creates_topics && request.allow_auto_topic_creation {
            for name in &names {
                state.topics.entry(name.clone()).or_insert_with(|| vec![Log::default()]);
            }
        }
        let topic = |name: String| {
            if state.denied.contains(&name) {
                let error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
                return MetadataResponseTopic { error_code, name: Some(name.into()), ..Default::default() };
            }
            let logs = state.topics.get(&name);
            let leader = |index| if state.leaderless.contains(&(name.clone(), index)) { -1 } else { 1 };
            MetadataResponseTopic {
                error_code: if logs.is_some() { 0 } else { 3 },
                partitions: (0..logs.map_or(0, Vec::len) as i32)
                    .map(|index| MetadataResponsePartition {
                        partition_index: index,
                        leader_id: leader(index),
                        replica_nodes: vec![1],
                        isr_nodes: vec![1],
                        ..Default::default()
                    })
                    .collect(),
                name: Some(name.into()),
                ..Default::default()
            }
        };
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: host.to_owned().into(),
                port,
                ..Default::default()
            }],
            topics: names.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn create(&self, request: &CreateTopicsRequest<'_>) -> CreateTopicsResponse<'static> {
        let mut state = self.state();
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = topic.name.to_string();
            let exists = state.topics.contains_key(&name);
            if !exists {
                let partitions = topic.num_partitions.max(1) as usize;
                state.topics.insert(name.clone(), vec![Log::default(); partitions]);
            }
            let error_code = if exists { 36 } else { 0 };
            topics.push(CreatableTopicResult { name: name.into(), error_code, ..Default::default() });
        }
        CreateTopicsResponse { topics, ..Default::default() }
    }

    fn delete(&self, request: &DeleteTopicsRequest<'_>) -> DeleteTopicsResponse<'static> {
        let mut state = self.state();
        let responses = request
            .topic_names
            .iter()
            .map(|name| DeletableTopicResult {
                name: Some(name.to_string().into()),
                error_code: if state.topics.remove(name.as_ref()).is_some() { 0 } else { 3 },
                ..Default::default()
            })
            .collect();
        DeleteTopicsResponse { responses, ..Default::default() }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest<'_>) -> ListOffsetsResponse<'static> {
        let mut state = self.state();
        let is_rejected = state.list_offsets_to_reject > 0;
        state.list_offsets_to_reject = state.list_offsets_to_reject.saturating_sub(1);
        let error_code = if is_rejected { ErrorCode::NOT_LEADER_OR_FOLLOWER.0 } else { 0 };
        let topic = |requested: &list_offsets::ListOffsetsTopic<'_>| {
            let logs = &state.topics[requested.name.as_ref()];
            let partitions = requested
                .partitions
                .iter()
                .map(|partition| {
                    let index = partition.partition_index;
                    let end = state.visible_end_offset(
                        request.isolation_level,
                        &requested.name,
                        index,
                        &logs[index as usize],
                    );
                    let offset = if partition.timestamp == -1 { end } else { 0 };
                    ListOffsetsPartitionResponse {
                        partition_index: index,
                        error_code,
                        offset,
                        ..Default::default()
                    }
                })
                .collect();
            ListOffsetsTopicResponse {
                name: requested.name.to_string().into(),
                partitions,
                ..Default::default()
            }
        };
        ListOffsetsResponse { topics: request.topics.iter().map(topic).collect(), ..Default::default() }
    }

    fn fetch(&self, request: &FetchRequest<'_>) -> FetchResponse<'static> {
        let mut state = self.state();
        state.fetch_count += 1;
        let topic = |requested: &fetch::FetchTopic<'_>| {
            let topic = requested.topic.as_ref();
            let logs = &state.topics[topic];
            let partition = |requested: &fetch::FetchPartition<'_>| {
                let log = &logs[requested.partition as usize];
                let end = state.visible_end_offset(request.isolation_level, topic, requested.partition, log);
                let batches = log.batches.iter().filter(|bytes| {
                    let is_in_range = |batch: &BatchView<'_>| {
                        batch.next_offset() > requested.fetch_offset && batch.base_offset() < end
                    };
                    iter_batches(bytes).flatten().any(|batch| is_in_range(&batch))
                });
                let batches = batches.take(state.batches_per_fetch.unwrap_or(usize::MAX));
                let id = (topic.to_owned(), requested.partition);
                let aborted = || state.transactions.aborted_from(&id, requested.fetch_offset);
                PartitionData {
                    partition_index: requested.partition,
                    high_watermark: log.end,
                    last_stable_offset: end,
                    aborted_transactions: (request.isolation_level == READ_COMMITTED).then(aborted),
                    records: Some(Records::Shared(batches.map(|bytes| bytes.clone().into()).collect())),
                    ..Default::default()
                }
            };
            FetchableTopicResponse {
                topic: requested.topic.to_string().into(),
                partitions: requested.partitions.iter().map(partition).collect(),
                ..Default::default()
            }
        };
        FetchResponse { responses: request.topics.iter().map(topic).collect(), ..Default::default() }
    }

    fn produce(&self, request: &ProduceRequest<'_>) -> Option<ProduceResponse<'static>> {
        let mut state = self.state();
        let state = &mut *state;
        if state.disconnects_before_append > 0 {
            state.disconnects_before_append -= 1;
            return None;
        }
        state.produce_count += 1;
        let mut responses = Few::new();
        for topic in &request.topic_data {
            let mut partition_responses = Few::new();
            for data in &topic.partition_data {
                let injected_error = state.produce_errors.pop_front();
                let log =
                    &mut state.topics.get_mut(topic.name.as_ref()).expect("the topic")[data.index as usize];
                let mut bytes = data.records.as_ref().expect("records").contiguous().into_owned();
                let batch = iter_batches(&bytes).next().expect("a batch").expect("a valid batch");
                let producer = (topic.name.to_string(), data.index, batch.producer_id());
                let sequence = state.sequences.entry(producer).or_default();
                let error_code = injected_error.unwrap_or_else(|| sequence_error(&batch, *sequence));
                if error_code == 0 {
                    *sequence = sequence_after(batch.last_sequence(), 1);
                    if batch.is_transactional() {
                        let partition = (topic.name.to_string(), data.index);
                        state.transactions.on_append(batch.producer_id(), partition, log.end);
                    }
                    assign(&mut bytes, log.end, 0, None);
                    log.end =
                        iter_batches(&bytes).last().expect("a batch").expect("a valid batch").next_offset();
                    log.batches.push(bytes);
                }
                partition_responses.push(PartitionProduceResponse {
                    index: data.index,
                    error_code,
                    ..Default::default()
                });
            }
            responses.push(TopicProduceResponse {
                name: topic.name.to_string().into(),
                partition_responses,
                ..Default::default()
            });
        }
        if state.disconnects_after_append > 0 {
            state.disconnects_after_append -= 1;
            return None;
        }
        Some(ProduceResponse { responses, ..Default::default() })
    }
}

impl State {
    /// The end offset that is visible at an isolation level.
    fn visible_end_offset(&self, isolation_level: i8, topic: &str, partition: i32, log: &Log) -> i64 {
        match isolation_level {
            READ_COMMITTED => self.transactions.last_stable_offset(&(topic.to_owned(), partition), log.end),
            _ => log.end,
        }
    }
}

/// The error code for an idempotent batch whose base sequence is not `next`.
fn sequence_error(batch: &BatchView<'_>, next: i32) -> i16 {
    match batch.base_sequence() {
        _ if !batch.has_producer_id() => 0,
        sequence if sequence < next => 46,
        sequence if sequence > next => 45,
        _ => 0,
    }
}

fn api_versions(state: &State) -> ApiVersionsResponse<'static> {
    let api = |(key, min_version, max_version): &(ApiKey, i16, i16)| ApiVersion {
        api_key: *key as i16,
        min_version: *min_version,
        max_version: *max_version,
        ..Default::default()
    };
    let feature = FinalizedFeatureKey {
        name: "transaction.version".into(),
        max_version_level: state.transaction_version,
        min_version_level: state.transaction_version,
        ..Default::default()
    };
    let group_apis = group::SUPPORTED_APIS.iter().filter(|_| state.coordinates_groups);
    ApiVersionsResponse {
        api_keys: SUPPORTED_APIS.iter().chain(group_apis).map(api).collect(),
        finalized_features: vec![feature],
        ..Default::default()
    }
}
