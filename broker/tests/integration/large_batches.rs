//! Tests of batches that exceed the size limits of the requests that produce, replicate or fetch them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::{DEADLINE, RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::compression::Compression;
use protocol::frame::encode_request;
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};

const TOPIC: &str = "pictures";
const PARTITIONS: i32 = 6;
/// More than twice the largest request, and more than a journal file.
const LARGE_BYTES: usize = 6 << 20;
const SETTINGS: [&str; 6] = [
    "socket_request_max_bytes=1048576",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
    "broker_session_timeout_ms=6000",
    "replica_slow_time_max_ms=10000",
    "offsets_topic_num_partitions=1",
];

fn create_topic(broker: &RunningBroker) {
    let configs = [
        ("compression.type", "uncompressed".to_owned()),
        ("max.message.bytes", (LARGE_BYTES + 1000).to_string()),
        ("min.insync.replicas", "3".to_owned()),
    ];
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: PARTITIONS,
        replication_factor: 3,
        configs: configs
            .into_iter()
            .map(|(name, value)| CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error = Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

/// Leader and number of in-sync replicas of each partition.
fn partitions(broker: &RunningBroker) -> BTreeMap<i32, (i32, usize)> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        let entry = response.topics.iter().find(|entry| entry.name.as_deref() == Some(TOPIC));
        let rows = entry.into_iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| (row.partition_index, (row.leader_id, row.isr_nodes.len()))).collect()
    })
}

fn is_all_in_sync(broker: &RunningBroker) -> bool {
    let states = partitions(broker);
    states.len() == PARTITIONS as usize
        && states.values().all(|(leader, in_sync)| *leader > 0 && *in_sync == 3)
}

/// Produces, with acks=all, one highly compressible value of `value_bytes` in a zstd batch.
fn produce(broker: &RunningBroker, partition: i32, value_bytes: usize) -> ErrorCode {
    let options = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    builder.append(1_000, None, Some(&vec![7; value_bytes]), &[]);
    let records = builder.build().expect("compressed");
    let data = PartitionProduceData {
        index: partition,
        records: Some(Records::Borrowed(&records)),
        ..Default::default()
    };
    let topic = TopicProduceData { name: TOPIC.into(), partition_data: Few::one(data), ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    Client::new(broker)
        .call(&request, 9, |response| ErrorCode(response.responses[0].partition_responses[0].error_code))
}

#[test]
fn a_large_batch_reaches_all_replicas_and_other_partitions_of_its_leader_stay_in_sync() {
    let cluster = RunningCluster::start(3, &SETTINGS);
    create_topic(cluster.node(1));
    cluster.wait_for_metadata();
    cluster.wait_on_all_nodes(is_all_in_sync);
    let states = partitions(cluster.node(1));
    let (large, leader) = (0, states[&0].0);
    let other = (1..PARTITIONS).find(|partition| states[partition].0 == leader).expect("each leads two");
    let broker = cluster.node(leader as usize);

    assert_eq!(produce(broker, large, LARGE_BYTES + 1000), ErrorCode::MESSAGE_TOO_LARGE);
    for _ in 0..2 {
        // The produce request gets a retriable error while the segment is being prepared.
        wait_until(|| match produce(broker, large, LARGE_BYTES) {
            ErrorCode::NONE => true,
            error => {
                assert!(error.is_retriable(), "{error}");
                false
            }
        });
        assert_eq!(produce(broker, other, 1000), ErrorCode::NONE, "all replicas are needed for this");
    }
    cluster.wait_on_all_nodes(is_all_in_sync);
}

#[test]
fn slow_consumers_of_an_uncached_batch_above_their_fetch_limit_stay_within_memory() {
    const BATCH_BYTES: usize = 15 << 20;
    let flags = ["--set", "memory=300MiB"];
    let broker = RunningBroker::start(&flags);
    let configs = [("compression.type", "uncompressed"), ("max.message.bytes", "30000000")];
    Client::new(&broker).create_topic(7, TOPIC, 1, &configs);
    wait_until(|| produce(&broker, 0, BATCH_BYTES) == ErrorCode::NONE);
    let broker = RunningBroker::start_in(broker.terminate_keeping_data().1, &flags);

    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: TOPIC.into(), partitions: vec![partition].into(), ..Default::default() };
    let request = FetchRequest { topics: vec![topic].into(), ..Default::default() };
    let frame = encode_request(1, None, &request, 12).unwrap().concat();
    let mut consumers = [(); 30].map(|()| TcpStream::connect(broker.kafka).unwrap());
    consumers.iter_mut().for_each(|consumer| consumer.write_all(&frame).unwrap());
    let response_bytes = consumers.each_mut().map(|consumer| {
        let mut length = [0; 4];
        consumer.set_read_timeout(Some(DEADLINE)).unwrap();
        consumer.read_exact(&mut length).unwrap();
        u32::from_be_bytes(length) as usize
    });
    assert!(response_bytes.iter().any(|bytes| *bytes > BATCH_BYTES), "{response_bytes:?}");
    assert!(broker.peak_resident_bytes() <= 300 << 20, "{} MiB", broker.peak_resident_bytes() >> 20);
}
