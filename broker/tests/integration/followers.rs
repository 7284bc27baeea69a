//! Tests of fetching from the follower in the consumer's rack (KIP-392), and of leader hints in responses
//! (KIP-951).

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, metric_sum, wait_until};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions, iter_batches};
use protocol::wire::Few;
use protocol::wire::Records;
use uuid::Uuid;

/// The timeouts are short enough for a test and long enough for a loaded machine.
const SETTINGS: [&str; 5] = [
    "broker_session_timeout_ms=6000",
    "controller_quorum_election_timeout_ms=1000",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
    "replica_selector_class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
];
const RACKS: [&str; 3] = ["a", "b", "c"];
const TOPIC: &str = "orders";
const FETCH_VERSION: i16 = 18;
const PRODUCE_VERSION: i16 = 13;

fn create_topic(broker: &RunningBroker, name: &str, replication_factor: i16) {
    let topic =
        CreatableTopic { name: name.into(), num_partitions: 1, replication_factor, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error = Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// The state of a topic's only partition in a broker's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Partition {
    topic_id: Uuid,
    leader: i32,
    epoch: i32,
    isr: Vec<i32>,
}

fn partition(broker: &RunningBroker, topic: &str) -> Option<Partition> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        let entry = response.topics.iter().find(|entry| entry.name.as_deref() == Some(topic))?;
        let row = entry.partitions.first()?;
        let mut isr = row.isr_nodes.to_vec();
        isr.sort_unstable();
        Some(Partition { topic_id: entry.topic_id, leader: row.leader_id, epoch: row.leader_epoch, isr })
    })
}

/// Waits until all running nodes agree on the partition, with the given ISR and a leader from it.
fn wait_for_isr(cluster: &RunningCluster, topic: &str, isr: &[i32]) -> Partition {
    let mut state = None;
    wait_until(|| {
        let running = cluster.running();
        let states: Vec<_> = running.iter().map(|id| partition(cluster.node(*id), topic)).collect();
        state = states[0].clone().filter(|first| first.isr == isr && isr.contains(&first.leader));
        state.is_some() && states.iter().all(|other| *other == state)
    });
    cluster.wait_for_metadata();
    state.expect("set by the wait")
}

/// The leader hint of a response: (leader id, leader epoch), and the (node id, port) of each endpoint.
type LeaderHint = ((i32, i32), Vec<(i32, i32)>);
const NO_HINT: LeaderHint = ((-1, -1), Vec::new());

fn expected_hint(cluster: &RunningCluster, leader: i32, epoch: i32) -> LeaderHint {
    let port = cluster.node(leader as usize).kafka.port();
    ((leader, epoch), vec![(leader, i32::from(port))])
}

fn produce(broker: &RunningBroker, name: &str, topic_id: Uuid, version: i16) -> (ErrorCode, LeaderHint) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(b"value"), &[]);
    let records = builder.build().expect("small").to_vec();
    let data =
        PartitionProduceData { index: 0, records: Some(Records::Borrowed(&records)), ..Default::default() };
    let topic = TopicProduceData {
        name: name.into(),
        topic_id,
        partition_data: Few::one(data),
        ..Default::default()
    };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    Client::new(broker).call(&request, version, |response| {
        let row = &response.responses[0].partition_responses[0];
        let leader = (row.current_leader.leader_id, row.current_leader.leader_epoch);
        let endpoints = response.node_endpoints.iter().map(|node| (node.node_id, node.port));
        (ErrorCode(row.error_code), (leader, endpoints.collect()))
    })
}

fn produce_one(cluster: &RunningCluster, state: &Partition) {
    let leader = cluster.node(state.leader as usize);
    assert_eq!(produce(leader, TOPIC, state.topic_id, PRODUCE_VERSION).0, ErrorCode::NONE);
}

/// A fetch of the topic's only partition.
#[derive(Debug, Clone, Copy)]
struct Fetch<'a> {
    name: &'a str,
    topic_id: Uuid,
    offset: i64,
    epoch: i32,
    rack: &'a str,
    max_wait_ms: i32,
    version: i16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct FetchResult {
    error: ErrorCode,
    high_watermark: i64,
    preferred_replica: i32,
    /// The base offsets of the batches.
    batches: Vec<i64>,
    hint: LeaderHint,
}

impl<'a> Fetch<'a> {
    fn new(state: &Partition) -> Fetch<'a> {
        let (topic_id, epoch) = (state.topic_id, state.epoch);
        Fetch { name: TOPIC, topic_id, offset: 0, epoch, rack: "", max_wait_ms: 0, version: FETCH_VERSION }
    }

    fn send_to(self, broker: &RunningBroker) -> FetchResult {
        let row = FetchPartition {
            partition: 0,
            current_leader_epoch: self.epoch,
            fetch_offset: self.offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: self.name.into(),
            topic_id: self.topic_id,
            partitions: Few::one(row),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: self.max_wait_ms,
            min_bytes: 1,
            topics: Few::one(topic),
            rack_id: self.rack.into(),
            ..Default::default()
        };
        Client::new(broker).call(&request, self.version, |response| {
            let row = &response.responses[0].partitions[0];
            let batches = match &row.records {
                Some(Records::Borrowed(bytes)) => {
                    iter_batches(bytes).map(|batch| batch.expect("a batch").base_offset()).collect()
                }
                _ => Vec::new(),
            };
            let endpoints = response.node_endpoints.iter().map(|node| (node.node_id, node.port));
            FetchResult {
                error: ErrorCode(row.error_code),
                high_watermark: row.high_watermark,
                preferred_replica: row.preferred_read_replica,
                batches,
                hint: ((row.current_leader.leader_id, row.current_leader.leader_epoch), endpoints.collect()),
            }
        })
    }
}

fn list_offsets_error(broker: &RunningBroker) -> ErrorCode {
    let row = ListOffsetsPartition { timestamp: -1, ..Default::default() };
    let topic = ListOffsetsTopic { name: TOPIC.into(), partitions: vec![row], ..Default::default() };
    let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
    Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].partitions[0].error_code))
}

fn elect_preferred(broker: &RunningBroker) {
    let topic = TopicPartitions { topic: TOPIC.into(), partitions: vec![0], ..Default::default() };
    let request =
        ElectLeadersRequest { topic_partitions: Some(vec![topic]), timeout_ms: 30_000, ..Default::default() };
    Client::new(broker).call(&request, 2, |response| assert_eq!(response.error_code, 0));
}

#[test]
fn a_non_leader_responds_with_the_current_leader_and_its_endpoint() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1), TOPIC, 3);
    create_topic(cluster.node(1), "alone", 1);
    let (state, unreplicated) = (
        wait_for_isr(&cluster, TOPIC, &[1, 2, 3]),
        partition(cluster.node(1), "alone").expect("the topic exists"),
    );

    let other = (1..=3).find(|id| *id != state.leader).expect("two others") as usize;
    let expected = expected_hint(&cluster, state.leader, state.epoch);
    for version in 3..=PRODUCE_VERSION {
        let hint = if version < 10 { NO_HINT } else { expected.clone() };
        let response = produce(cluster.node(other), TOPIC, state.topic_id, version);
        assert_eq!(response, (ErrorCode::NOT_LEADER_OR_FOLLOWER, hint), "Produce {version}");
    }
    assert_eq!(
        produce(cluster.node(state.leader as usize), TOPIC, state.topic_id, 13),
        (ErrorCode::NONE, NO_HINT)
    );

    let non_replica = (1..=3).find(|id| *id != unreplicated.leader).expect("two others") as usize;
    wait_until(|| partition(cluster.node(non_replica), "alone").is_some());
    let expected = expected_hint(&cluster, unreplicated.leader, unreplicated.epoch);
    for version in 4..=FETCH_VERSION {
        let hint = if version < 16 { NO_HINT } else { expected.clone() };
        let fetch = Fetch { name: "alone", version, ..Fetch::new(&unreplicated) };
        let response = fetch.send_to(cluster.node(non_replica));
        assert_eq!(
            (response.error, response.hint),
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, hint),
            "Fetch {version}"
        );
    }

    // After a leader change, the old epoch is fenced.
    cluster.kill(state.leader as usize);
    let survivors: Vec<i32> = (1..=3).filter(|id| *id != state.leader).collect();
    let next = wait_for_isr(&cluster, TOPIC, &survivors);
    for survivor in survivors {
        let response = Fetch::new(&state).send_to(cluster.node(survivor as usize));
        let expected = (ErrorCode::FENCED_LEADER_EPOCH, expected_hint(&cluster, next.leader, next.epoch));
        assert_eq!((response.error, response.hint), expected);
    }
}

#[test]
fn consumers_are_sent_to_the_follower_in_their_rack_which_serves_them_up_to_the_high_watermark() {
    let mut cluster = RunningCluster::start_in_racks(&RACKS, &SETTINGS);
    create_topic(cluster.node(1), TOPIC, 3);
    let state = wait_for_isr(&cluster, TOPIC, &[1, 2, 3]);
    (0..10).for_each(|_| produce_one(&cluster, &state));
    let all_offsets: Vec<i64> = (0..10).collect();
    let rack_of = |id: i32| RACKS[id as usize - 1];

    let follower = (1..=3).find(|id| *id != state.leader).expect("two others");
    let (leader_node, follower_node) = (cluster.node(state.leader as usize), cluster.node(follower as usize));
    let fetch = Fetch::new(&state);
    let rack_fetch = Fetch { rack: rack_of(follower), ..fetch };
    // The redirect is returned immediately, even for a long poll.
    let response = Fetch { max_wait_ms: 30_000, offset: 10, ..rack_fetch }.send_to(leader_node);
    assert_eq!(
        (response.error, response.preferred_replica, response.high_watermark),
        (ErrorCode::NONE, follower, 10)
    );
    assert_eq!(rack_fetch.send_to(leader_node).batches, Vec::<i64>::new());
    for rack in [rack_of(state.leader), "", "far away"] {
        let response = Fetch { rack, ..fetch }.send_to(leader_node);
        assert_eq!((response.preferred_replica, &response.batches), (-1, &all_offsets), "rack {rack:?}");
    }
    // Before version 11, Fetch has no rack id, so only the leader serves consumers.
    assert_eq!(Fetch { version: 10, ..rack_fetch }.send_to(leader_node).batches, all_offsets);
    let response = Fetch { version: 10, ..rack_fetch }.send_to(follower_node);
    assert_eq!(response.error, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(list_offsets_error(follower_node), ErrorCode::NOT_LEADER_OR_FOLLOWER);

    wait_until(|| rack_fetch.send_to(follower_node).high_watermark == 10);
    for version in 11..=FETCH_VERSION {
        let response = Fetch { version, ..rack_fetch }.send_to(follower_node);
        assert_eq!((response.preferred_replica, &response.batches), (-1, &all_offsets), "Fetch {version}");
    }
    let metrics = follower_node.http_get("/metrics").1;
    assert!(metric_sum(&metrics, "broker_follower_fetch_bytes_total") > 0.0);
    let response = Fetch { offset: 11, ..rack_fetch }.send_to(follower_node);
    assert_eq!(response.error, ErrorCode::OFFSET_OUT_OF_RANGE);
    let response = Fetch { epoch: state.epoch + 1, ..rack_fetch }.send_to(follower_node);
    assert_eq!(response.error, ErrorCode::UNKNOWN_LEADER_EPOCH);

    // New records wake a fetch that waits on a follower.
    let long_poll = Fetch { offset: 10, max_wait_ms: 30_000, ..rack_fetch };
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| long_poll.send_to(follower_node));
        produce_one(&cluster, &state);
        assert_eq!(waiter.join().expect("a response").batches, [10]);
    });

    // A follower is not preferred while it is down. After its restart it is preferred again, even without new
    // records.
    let third = (1..=3).find(|id| *id != state.leader && *id != follower).expect("another");
    cluster.kill(follower as usize);
    let mut survivors = vec![state.leader, third];
    survivors.sort_unstable();
    wait_for_isr(&cluster, TOPIC, &survivors);
    let response = rack_fetch.send_to(cluster.node(state.leader as usize));
    assert_eq!((response.preferred_replica, response.batches.len()), (-1, 11));
    cluster.restart(follower as usize);
    wait_for_isr(&cluster, TOPIC, &[1, 2, 3]);
    let follower_node = cluster.node(follower as usize);
    wait_until(|| rack_fetch.send_to(follower_node).high_watermark == 11);
    assert_eq!(rack_fetch.send_to(follower_node).batches.len(), 11);
    assert_eq!(rack_fetch.send_to(cluster.node(state.leader as usize)).preferred_replica, follower);
}

#[test]
fn a_leader_change_completes_waiting_fetches_immediately() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1), TOPIC, 3);
    let first = wait_for_isr(&cluster, TOPIC, &[1, 2, 3]);
    cluster.kill(first.leader as usize);
    let survivors: Vec<i32> = (1..=3).filter(|id| *id != first.leader).collect();
    let second = wait_for_isr(&cluster, TOPIC, &survivors);
    cluster.restart(first.leader as usize);
    let second = Partition { isr: wait_for_isr(&cluster, TOPIC, &[1, 2, 3]).isr, ..second };

    // The preferred leader takes over while one fetch waits on the old leader and one on a follower.
    let long_poll = Fetch { max_wait_ms: 30_000, ..Fetch::new(&second) };
    std::thread::scope(|scope| {
        let waiters: Vec<_> = survivors
            .iter()
            .map(|id| (*id, scope.spawn(|| long_poll.send_to(cluster.node(*id as usize)))))
            .collect();
        wait_until(|| {
            survivors.iter().all(|id| {
                let metrics = cluster.node(*id as usize).http_get("/metrics").1;
                metric_sum(&metrics, "broker_requests_in_flight") > 0.0
            })
        });
        elect_preferred(cluster.node(first.leader as usize));
        let third = wait_for_isr(&cluster, TOPIC, &[1, 2, 3]);
        assert_eq!(third.leader, first.leader);
        for (id, waiter) in waiters {
            let response = waiter.join().expect("a response");
            // Another shard's metadata may lag briefly. The response is then empty, and the next one has the
            // error.
            let is_expected = [ErrorCode::FENCED_LEADER_EPOCH, ErrorCode::NONE].contains(&response.error);
            // The old leader may get a message from the new one before its metadata changes, and then has no
            // hint to return.
            let is_stale_leader = id == second.leader
                && (response.error, &response.hint) == (ErrorCode::NOT_LEADER_OR_FOLLOWER, &NO_HINT);
            assert!(is_expected || is_stale_leader, "{id}: {response:?}");
        }
        let response = long_poll.send_to(cluster.node(second.leader as usize));
        let expected = (ErrorCode::FENCED_LEADER_EPOCH, expected_hint(&cluster, third.leader, third.epoch));
        assert_eq!((response.error, response.hint), expected);
    });
}
