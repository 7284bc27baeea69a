//! Tests of replication on three brokers: acknowledged records and committed offsets survive the loss of one
//! broker.

use std::collections::BTreeMap;
use std::time::Instant;

use protocol::ErrorCode;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions, RecordIter, decompress, iter_batches};
use protocol::wire::{Few, Records};

use crate::client::Client;
use crate::harness::brokerctl::brokerctl;
use crate::harness::cluster::RunningCluster;
use crate::harness::{DEADLINE, RunningBroker, wait_until};

/// The timeouts are short enough for a test and long enough for a loaded machine.
const SETTINGS: [&str; 7] = [
    "broker_session_timeout_ms=6000",
    "controller_quorum_election_timeout_ms=1000",
    "offsets_topic_num_partitions=3",
    "offsets_topic_replication_factor=3",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
    "replica_slow_time_max_ms=10000",
];
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;
const PRODUCE_VERSION: i16 = 9;
/// The in-flight request limit of an idempotent producer.
const MAX_IN_FLIGHT: usize = 5;

fn create_topic(broker: &RunningBroker) {
    let min_in_sync = CreatableTopicConfig {
        name: "min.insync.replicas".into(),
        value: Some("2".into()),
        ..Default::default()
    };
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: PARTITIONS,
        replication_factor: 3,
        configs: vec![min_in_sync],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error = Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// Returns the leader and ISR of each partition from a broker's Metadata response.
fn partitions(broker: &RunningBroker) -> BTreeMap<i32, (i32, Vec<i32>)> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        let entry = response.topics.iter().find(|entry| entry.name.as_deref() == Some(TOPIC));
        let rows = entry.into_iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| {
            let mut isr = row.isr_nodes.to_vec();
            isr.sort_unstable();
            (row.partition_index, (row.leader_id, isr))
        })
        .collect()
    })
}

fn wait_until_all_in_sync(cluster: &RunningCluster, expected: &[i32]) {
    cluster.wait_on_all_nodes(|broker| {
        let states = partitions(broker);
        states.len() == PARTITIONS as usize
            && states.values().all(|(leader, isr)| *leader > 0 && *isr == expected)
    });
    cluster.wait_for_metadata();
}

fn batch(partition: i32, sequence: i32) -> Vec<u8> {
    let options = BatchOptions {
        producer_id: 1_000_000 + i64::from(partition),
        producer_epoch: 0,
        base_sequence: sequence,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);
    builder.append(1_000, None, Some(format!("{partition}-{sequence}").as_bytes()), &[]);
    builder.build().expect("small").to_vec()
}

/// Encodes a Produce request with acks=all.
fn produce_frame(partition: i32, records: &[u8], correlation_id: i32, timeout_ms: i32) -> Vec<u8> {
    let data = PartitionProduceData {
        index: partition,
        records: Some(Records::Borrowed(records)),
        ..Default::default()
    };
    let topic = TopicProduceData { name: TOPIC.into(), partition_data: Few::one(data), ..Default::default() };
    let request = ProduceRequest { acks: -1, timeout_ms, topic_data: Few::one(topic), ..Default::default() };
    encode_request(correlation_id, Some("test"), &request, PRODUCE_VERSION).expect("encodable").concat()
}

/// An idempotent producer for one partition that pipelines requests and retries unacknowledged ones.
struct Producer {
    partition: i32,
    client: Option<(i32, Client)>,
    /// All sequence numbers below this one are acknowledged.
    acknowledged: i32,
    in_flight: usize,
}

impl Producer {
    fn new(partition: i32) -> Producer {
        Producer { partition, client: None, acknowledged: 0, in_flight: 0 }
    }

    fn send(&mut self, sequence: i32) {
        let frame = produce_frame(self.partition, &batch(self.partition, sequence), sequence, 10_000);
        let (_, client) = self.client.as_mut().expect("connected");
        // A closed connection is detected when the response is read.
        client.try_send_raw(&frame);
        self.in_flight += 1;
    }

    /// Sends requests until `MAX_IN_FLIGHT` are in flight.
    fn fill_window(&mut self) {
        while self.in_flight < MAX_IN_FLIGHT {
            self.send(self.acknowledged + self.in_flight as i32);
        }
    }

    /// Reads one response. Returns false if all in-flight requests must be retried.
    fn receive(&mut self) -> bool {
        let (_, client) = self.client.as_mut().expect("connected");
        let Some(frame) = client.receive_raw() else { return false };
        let (_, response): (i32, ProduceResponse<'_>) =
            decode_response(&frame, PRODUCE_VERSION).expect("decodable");
        let row = &response.responses[0].partition_responses[0];
        match ErrorCode(row.error_code) {
            ErrorCode::NONE => {
                self.acknowledged += 1;
                self.in_flight -= 1;
                true
            }
            error if error.is_retriable() || error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => false,
            error => panic!("partition {}: {error}", self.partition),
        }
    }

    /// Produces until `acknowledged` batches are acknowledged, following leader changes.
    fn produce_until(&mut self, cluster: &RunningCluster, acknowledged: i32) {
        let deadline = Instant::now() + DEADLINE;
        while self.acknowledged < acknowledged {
            assert!(Instant::now() < deadline, "timed out at batch {} of {acknowledged}", self.acknowledged);
            if self.client.is_none() {
                let bootstrap = cluster.running()[0];
                let leader =
                    partitions(cluster.node(bootstrap)).get(&self.partition).map_or(-1, |entry| entry.0);
                if !cluster.running().contains(&(leader.max(0) as usize)) {
                    std::thread::yield_now();
                    continue;
                }
                self.in_flight = 0;
                self.client = Some((leader, Client::new(cluster.node(leader as usize))));
            }
            self.fill_window();
            if !self.receive() {
                self.client = None;
            }
        }
    }
}

/// The values of a partition's records, read from its leader.
fn values(cluster: &RunningCluster, partition: i32) -> Vec<String> {
    let leader = partitions(cluster.node(cluster.running()[0]))[&partition].0;
    let mut client = Client::new(cluster.node(leader as usize));
    let (mut values, mut next) = (Vec::new(), 0);
    loop {
        let requested = FetchPartition {
            partition,
            fetch_offset: next,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic = FetchTopic { topic: TOPIC.into(), partitions: Few::one(requested), ..Default::default() };
        let request = FetchRequest {
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: Few::one(topic),
            ..Default::default()
        };
        let (error, records, high_watermark) = client.call(&request, 12, |response| {
            let row = &response.responses[0].partitions[0];
            let records = row.records.as_ref().map(|r| r.contiguous().into_owned()).unwrap_or_default();
            (ErrorCode(row.error_code), records, row.high_watermark)
        });
        assert_eq!(error, ErrorCode::NONE);
        for batch in iter_batches(&records) {
            let batch = batch.expect("a batch");
            next = batch.next_offset();
            let payload = decompress(&batch, 1 << 20).expect("not compressed");
            values.extend(RecordIter::new(&batch, &payload).map(|record| {
                let value = record.expect("a record").value.expect("a value");
                String::from_utf8(value.to_vec()).expect("text")
            }));
        }
        if next >= high_watermark {
            return values;
        }
    }
}

#[test]
fn acknowledged_records_survive_kill_9_of_leaders_and_the_killed_broker_rejoins_the_isr() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    let mut producers: Vec<Producer> = (0..PARTITIONS).map(Producer::new).collect();
    for producer in &mut producers {
        producer.produce_until(&cluster, 50);
        // Requests that are in flight when the leader is killed may or may not be appended.
        producer.fill_window();
    }
    let killed = partitions(cluster.node(1))[&0].0 as usize;
    cluster.kill(killed);
    for producer in &mut producers {
        producer.produce_until(&cluster, 120);
    }
    cluster.restart(killed);
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    for producer in &mut producers {
        producer.produce_until(&cluster, 150);
    }
    // All records also survive a second failover.
    let second = cluster.running().into_iter().find(|id| *id != killed).expect("two others");
    cluster.kill(second);
    for producer in &mut producers {
        producer.produce_until(&cluster, 170);
        let actual = values(&cluster, producer.partition);
        let expected: Vec<String> =
            (0..actual.len()).map(|sequence| format!("{}-{sequence}", producer.partition)).collect();
        assert_eq!(actual, expected, "everything once, and in order");
        assert!(actual.len() >= producer.acknowledged as usize);
    }
}

#[test]
fn leaders_apply_a_change_of_the_cluster_wide_min_isr() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    brokerctl(cluster.node(1), "config unset topic orders min.insync.replicas", "");
    cluster.kill(3);
    wait_until_all_in_sync(&cluster, &[1, 2]);
    let mut producer = Producer::new(0);
    producer.produce_until(&cluster, 1);
    let leader = cluster.node(partitions(cluster.node(1))[&0].0 as usize);
    let produce = || {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1_000, None, Some(b"value"), &[]);
        let mut client = Client::new(leader);
        client.try_send_raw(&produce_frame(0, &builder.build().unwrap(), 0, 10_000));
        let frame = client.receive_raw().unwrap();
        let (_, response): (i32, ProduceResponse<'_>) = decode_response(&frame, PRODUCE_VERSION).unwrap();
        ErrorCode(response.responses[0].partition_responses[0].error_code)
    };
    brokerctl(leader, "config set broker all min.insync.replicas=3", "");
    assert_eq!(produce(), ErrorCode::NOT_ENOUGH_REPLICAS);
    brokerctl(leader, "config unset broker all min.insync.replicas", "");
    assert_eq!(produce(), ErrorCode::NONE);
}

#[test]
fn requests_that_wait_for_a_follower_have_released_their_buffers() {
    const COPIED: &str = "kafka_server_socket_server_metrics_copied_byte_total";
    const MESSAGES_IN: &str = "kafka_server_brokertopicmetrics_messagesin_total";
    const REQUESTS: usize = 32;
    // Use one core: a request for another shard keeps its buffer until that shard has processed it.
    let one_core = format!("cores={}", broker_runtime::cores::allowed().expect("readable")[0]);
    let mut cluster = RunningCluster::start(3, &[&SETTINGS[..], &[&one_core]].concat());
    create_topic(cluster.node(1));
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    let leader = partitions(cluster.node(1))[&0].0 as usize;
    let follower = cluster.running().into_iter().find(|id| *id != leader).expect("two others");
    let mut clients: Vec<Client> = (0..REQUESTS).map(|_| Client::new(cluster.node(leader))).collect();
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&[7; 8192]), &[]);
    // The timeout must outlast a controller failover and the expiry of the follower's session on any machine.
    let request = produce_frame(0, &builder.build().expect("small"), 1, i32::MAX);
    let before = [COPIED, MESSAGES_IN].map(|name| cluster.node(leader).metric(name));
    cluster.kill(follower);
    clients.iter_mut().for_each(|client| client.send_raw(&request));
    wait_until(|| cluster.node(leader).metric(MESSAGES_IN) == before[1] + REQUESTS as f64);
    // If waiting requests held on to the few receive buffers, the later requests would have been copied.
    let copied = cluster.node(leader).metric(COPIED) - before[0];
    assert!(copied < (REQUESTS * request.len() / 4) as f64, "{copied} bytes of {REQUESTS} requests copied");
    // The requests complete when the killed follower leaves the ISR.
    for client in &mut clients {
        let frame = client.receive_raw().expect("a response");
        let (_, response): (i32, ProduceResponse<'_>) =
            decode_response(&frame, PRODUCE_VERSION).expect("decodable");
        let topic = &response.responses[0];
        assert_eq!((&*topic.name, topic.partition_responses[0].error_code), (TOPIC, 0));
    }
}

fn coordinator(cluster: &RunningCluster, group: &str) -> Option<usize> {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    Client::new(cluster.node(cluster.running()[0])).call(&request, 4, |response| {
        let entry = &response.coordinators[0];
        (entry.error_code == 0).then_some(entry.node_id as usize)
    })
}

fn commit(cluster: &RunningCluster, group: &str, offset: i64) -> ErrorCode {
    let Some(node) = coordinator(cluster, group).filter(|node| cluster.running().contains(node)) else {
        return ErrorCode::COORDINATOR_NOT_AVAILABLE;
    };
    let row = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = OffsetCommitRequestTopic { name: TOPIC.into(), partitions: vec![row], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    Client::new(cluster.node(node))
        .call(&request, 8, |response| ErrorCode(response.topics[0].partitions[0].error_code))
}

fn committed(cluster: &RunningCluster, group: &str) -> Option<i64> {
    let node = coordinator(cluster, group).filter(|node| cluster.running().contains(node))?;
    let requested = OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![requested], ..Default::default() };
    Client::new(cluster.node(node)).call(&request, 8, |response| {
        let entry = &response.groups[0];
        let row = entry.topics.first().and_then(|topic| topic.partitions.first());
        row.filter(|_| entry.error_code == 0).map(|row| row.committed_offset)
    })
}

#[test]
fn committed_offsets_survive_the_loss_of_their_coordinator() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    let groups = ["a", "b", "c", "d"];
    for (number, group) in groups.iter().enumerate() {
        wait_until(|| commit(&cluster, group, 10 + number as i64) == ErrorCode::NONE);
    }
    let killed = coordinator(&cluster, groups[0]).expect("a coordinator");
    cluster.kill(killed);
    for (number, group) in groups.iter().enumerate() {
        wait_until(|| committed(&cluster, group) == Some(10 + number as i64));
        wait_until(|| commit(&cluster, group, 20 + number as i64) == ErrorCode::NONE);
    }
    cluster.restart(killed);
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    for (number, group) in groups.iter().enumerate() {
        wait_until(|| committed(&cluster, group) == Some(20 + number as i64));
    }
}

#[test]
fn followers_report_no_leader_between_its_exit_and_its_fencing() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    cluster.kill(3);
    wait_until_all_in_sync(&cluster, &[1, 2]);
    let leader = partitions(cluster.node(1))[&0].0;
    let follower = 3 - leader as usize;

    // Without a quorum majority, the killed leader cannot be fenced.
    cluster.kill(leader as usize);
    wait_until(|| partitions(cluster.node(follower))[&0] == (-1, vec![1, 2]));
    // The follower eventually reports the leader again, because other hosts might still reach it.
    wait_until(|| partitions(cluster.node(follower))[&0].0 == leader);
}

#[test]
fn a_new_leader_reports_a_sequence_gap_only_to_a_retry() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    wait_until_all_in_sync(&cluster, &[1, 2, 3]);
    let offer_batch = |cluster: &RunningCluster, batch: &[u8]| {
        let leader = partitions(cluster.node(cluster.running()[0]))[&0].0;
        let mut client = Client::new(cluster.node(leader as usize));
        client.try_send_raw(&produce_frame(0, batch, 1, 10_000));
        let frame = client.receive_raw().expect("a response");
        let (_, response): (i32, ProduceResponse<'_>) =
            decode_response(&frame, PRODUCE_VERSION).expect("decodable");
        ErrorCode(response.responses[0].partition_responses[0].error_code)
    };
    let offer = |cluster: &RunningCluster, sequence| offer_batch(cluster, &batch(0, sequence));
    wait_until(|| offer(&cluster, 0) == ErrorCode::NONE);
    let former = partitions(cluster.node(1))[&0].0;
    assert_eq!(cluster.terminate(former as usize), Some(0));
    wait_until_all_in_sync(&cluster, &Vec::from_iter((1..=3).filter(|node| *node != former)));
    wait_until(|| offer(&cluster, 0) == ErrorCode::NONE);

    let (retry, gap) = (ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    let accepted = ErrorCode::NONE;
    let codes = [2, 1, 2, 4, 4, 4].map(|sequence| offer(&cluster, sequence));
    assert_eq!(codes, [retry, accepted, accepted, retry, gap, gap]);

    // The first batch of one new producer is overtaken. That of another has expired from the log.
    let codes = [(1, 1), (1, 0), (1, 1), (2, 7), (2, 7)]
        .map(|(producer, sequence)| offer_batch(&cluster, &batch(producer, sequence)));
    assert_eq!(codes, [retry, accepted, accepted, retry, accepted]);

    let options = BatchOptions {
        producer_id: 1_000_001,
        producer_epoch: 0,
        base_sequence: 2,
        ..BatchOptions::default()
    };
    let mut large = BatchBuilder::new(options);
    large.append(1_000, None, Some(&vec![0; 2 << 20]), &[]);
    assert_eq!(offer_batch(&cluster, &large.build().expect("uncompressed")), ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!([3, 4].map(|sequence| offer_batch(&cluster, &batch(1, sequence))), [gap, gap]);
    assert_eq!(values(&cluster, 0), ["0-0", "0-1", "0-2", "1-0", "1-1", "2-7"]);
}
