//! Tests of the request versions of clients before Kafka 2.1, which Kafka 4 has removed (KIP-896): message
//! sets and other legacy behavior.

use crate::client::Client;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::compression::{Compression, compress, decompress_bounded};
use protocol::frame::{decode_response, encode_request};
use protocol::message_set::{Magic, Message, messages};
use protocol::messages::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::end_txn::EndTxnRequest;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions, TimestampType};
use protocol::wire::{Few, Records};

const TOPIC: &str = "t";
const TIME_MS: i64 = 1_600_000_000_000;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Encodes `values` as a v1 message set, in a wrapper message if it is compressed.
fn message_set(compression: Compression, values: &[&[u8]]) -> Vec<u8> {
    let message = |offset, value| Message {
        offset,
        magic: Magic::V1,
        compression: Compression::None,
        timestamp_type: TimestampType::CreateTime,
        timestamp: TIME_MS,
        key: None,
        value: Some(value),
    };
    let mut plain = Vec::new();
    (0..).zip(values).for_each(|(offset, value)| message(offset, value).write(&mut plain));
    if compression == Compression::None {
        return plain;
    }
    let (mut value, mut wrapped) = (Vec::new(), Vec::new());
    compress(compression, None, &plain, &mut value).expect("the default level works");
    Message { compression, ..message(0, &value) }.write(&mut wrapped);
    wrapped
}

fn produce_request<'a>(records: &'a [u8]) -> ProduceRequest<'a> {
    let partition = PartitionProduceData { records: Some(Records::Borrowed(records)), ..Default::default() };
    let topic =
        TopicProduceData { name: TOPIC.into(), partition_data: Few::one(partition), ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() }
}

/// Returns the error and the base offset.
fn outcome(response: &ProduceResponse<'_>) -> (ErrorCode, i64) {
    let row = &response.responses[0].partition_responses[0];
    (ErrorCode(row.error_code), row.base_offset)
}

fn produce(client: &mut Client, version: i16, records: &[u8]) -> (ErrorCode, i64) {
    client.call(&produce_request(records), version, |response| outcome(&response))
}

fn produce_batch(client: &mut Client, options: BatchOptions, transactional_id: Option<&str>, value: &[u8]) {
    let mut builder = BatchBuilder::new(options);
    builder.append(TIME_MS, None, Some(value), &[]);
    let batch = builder.build().expect("small");
    let request =
        ProduceRequest { transactional_id: transactional_id.map(Into::into), ..produce_request(&batch) };
    assert_eq!(client.call(&request, 9, |response| outcome(&response)).0, ErrorCode::NONE);
}

fn fetch_request<'a>(offset: i64, max_wait_ms: i32) -> FetchRequest<'a> {
    let partition =
        FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic { topic: TOPIC.into(), partitions: Few::one(partition), ..Default::default() };
    FetchRequest { max_wait_ms, min_bytes: 1, topics: Few::one(topic), ..Default::default() }
}

/// Returns the error, and the offsets and values in the down-converted response.
fn fetch(client: &mut Client, version: i16, request: &FetchRequest<'_>) -> (ErrorCode, Vec<(i64, Vec<u8>)>) {
    client.call(request, version, |response| {
        let row = &response.responses[0].partitions[0];
        let set = row.records.as_ref().expect("never null").contiguous().into_owned();
        (ErrorCode(row.error_code), decode_message_set(&set, if version < 2 { Magic::V0 } else { Magic::V1 }))
    })
}

fn decode_message_set(message_set: &[u8], magic: Magic) -> Vec<(i64, Vec<u8>)> {
    let mut records = Vec::new();
    for message in messages(message_set) {
        let message = message.expect("a valid message");
        assert_eq!(message.magic, magic);
        let value = message.value.expect("no value is null here");
        if message.compression == Compression::None {
            records.push((message.offset, value.to_vec()));
            continue;
        }
        let plain = decompress_bounded(message.compression, value, 1 << 30).expect("valid compressed data");
        let inner = decode_message_set(&plain, magic);
        let base = if magic == Magic::V1 {
            message.offset - inner.last().expect("a non-empty wrapper").0
        } else {
            0
        };
        records.extend(inner.into_iter().map(|(offset, value)| (base + offset, value)));
    }
    records
}

#[test]
fn message_sets_are_appended_in_arrival_order_regardless_of_conversion_time() {
    let broker = RunningBroker::start(&["--cores", "0-1"]);
    let mut client = Client::new(&broker);
    client.create_topic(0, TOPIC, 1, &[]);
    let long = vec![b'x'; 300_000];
    let sets = [
        message_set(Compression::Gzip, &[&long, b"1"]),
        message_set(Compression::None, &[b"2"]),
        message_set(Compression::Snappy, &[b"3", b"4"]),
        message_set(Compression::None, &[b"5"]),
    ];
    for round in 0..5 {
        for (correlation_id, set) in (0..).zip(&sets) {
            let frame =
                encode_request(correlation_id, Some("old"), &produce_request(set), 2).expect("encodable");
            client.send_raw(&frame.concat());
        }
        for (correlation_id, base_offset) in [0, 2, 3, 5].into_iter().enumerate() {
            let response_frame = client.receive_raw().expect("a response");
            let (id, response) =
                decode_response::<ProduceResponse<'_>>(&response_frame, 2).expect("decodable");
            assert_eq!(id, correlation_id as i32);
            assert_eq!(outcome(&response), (ErrorCode::NONE, 6 * round + base_offset));
        }
    }
    for version in 0..4 {
        let (error, records) = fetch(&mut client, version, &fetch_request(0, 0));
        assert_eq!(error, ErrorCode::NONE);
        let expected: Vec<(i64, &[u8])> =
            (0..30).zip([&long[..], b"1", b"2", b"3", b"4", b"5"].into_iter().cycle()).collect();
        let records: Vec<(i64, &[u8])> =
            records.iter().map(|(offset, value)| (*offset, &value[..])).collect();
        assert!(records == expected, "version {version}: {} records", records.len());
    }
}

#[test]
fn only_data_that_cannot_be_converted_is_rejected() {
    let broker = RunningBroker::start(&["--cores", "0"]);
    let mut client = Client::new(&broker);
    client.create_topic(0, TOPIC, 1, &[("max.message.bytes", "1000")]);
    let good = message_set(Compression::None, &[b"good"]);
    let mut damaged = good.clone();
    *damaged.last_mut().expect("not empty") ^= 1;
    for version in 0..3 {
        let expected_offset = i64::from(version);
        assert_eq!(produce(&mut client, version, &damaged), (ErrorCode::CORRUPT_MESSAGE, -1));
        let large = message_set(Compression::None, &[&[0; 1000]]);
        assert_eq!(produce(&mut client, version, &large), (ErrorCode::MESSAGE_TOO_LARGE, -1));
        assert_eq!(produce(&mut client, version, &good), (ErrorCode::NONE, expected_offset));
    }
    assert_eq!(
        produce(&mut client, 3, &good),
        (ErrorCode::INVALID_RECORD, -1),
        "version 3 requires record batches"
    );
    let zstd = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
    produce_batch(&mut client, zstd, None, b"new");
    let (error, records) = fetch(&mut client, 2, &fetch_request(1, 0));
    assert_eq!((error, records.len()), (ErrorCode::NONE, 2), "the records before the zstd batch");
    assert_eq!(fetch(&mut client, 2, &fetch_request(3, 0)).0, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
}

#[test]
fn down_conversion_can_be_disabled_per_topic() {
    let broker = RunningBroker::start(&["--cores", "0"]);
    let mut client = Client::new(&broker);
    client.create_topic(0, TOPIC, 1, &[("message.downconversion.enable", "false")]);
    assert_eq!(produce(&mut client, 2, &message_set(Compression::None, &[b"a"])), (ErrorCode::NONE, 0));
    assert_eq!(fetch(&mut client, 3, &fetch_request(0, 0)), (ErrorCode::UNSUPPORTED_VERSION, vec![]));
}

#[test]
fn an_old_fetch_at_a_transaction_marker_waits_for_the_next_record() {
    let broker = RunningBroker::start(&["--cores", "0"]);
    let mut client = Client::new(&broker);
    client.create_topic(0, TOPIC, 1, &[]);
    let id = "application";
    let coordinator = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
    wait_until(|| client.call(&coordinator, 1, |response| response.error_code == 0));
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut producer = (-1, -1);
    wait_until(|| {
        client.call(&init, 2, |response| {
            producer = (response.producer_id, response.producer_epoch);
            response.error_code == 0
        })
    });
    let (producer_id, producer_epoch) = producer;
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![0],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(client.call(&add, 2, |response| response.results_by_topic_v3_and_below.len()), 1);
    let transactional = BatchOptions {
        producer_id,
        producer_epoch,
        base_sequence: 0,
        is_transactional: true,
        ..BatchOptions::default()
    };
    produce_batch(&mut client, transactional, Some(id), b"a");
    let end = EndTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        committed: true,
        ..Default::default()
    };
    assert_eq!(client.call(&end, 2, |response| response.error_code), 0);
    let end = ListOffsetsRequest { replica_id: -1, ..list_offsets_request(LATEST, 1) };
    wait_until(|| client.call(&end, 1, |response| response.topics[0].partitions[0].offset == 2));

    // The marker has offset 1, so a fetch from there returns the next record.
    let mut consumer = Client::new(&broker);
    let frame = encode_request(1, Some("old"), &fetch_request(1, 60_000), 3).expect("encodable").concat();
    consumer.send_raw(&frame);
    produce_batch(&mut client, BatchOptions::default(), None, b"b");
    let response_frame = consumer.receive_raw().expect("a response");
    let (_, response) = decode_response::<protocol::messages::fetch::FetchResponse<'_>>(&response_frame, 3)
        .expect("decodable");
    let set = response.responses[0].partitions[0].records.as_ref().expect("never null");
    assert_eq!(decode_message_set(&set.contiguous(), Magic::V1), [(2, b"b".to_vec())]);
}

fn list_offsets_request<'a>(timestamp: i64, max_num_offsets: i32) -> ListOffsetsRequest<'a> {
    let partition = ListOffsetsPartition { timestamp, max_num_offsets, ..Default::default() };
    let topic = ListOffsetsTopic { name: TOPIC.into(), partitions: vec![partition], ..Default::default() };
    ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }
}

#[test]
fn the_oldest_versions_of_offset_and_config_requests_are_served() {
    let broker = RunningBroker::start(&["--cores", "0"]);
    let mut client = Client::new(&broker);
    client.create_topic(0, TOPIC, 1, &[("retention.ms", "-1")]);
    produce(&mut client, 2, &message_set(Compression::None, &[b"a", b"b"]));

    let mut offsets = |timestamp, max_num_offsets| {
        client.call(&list_offsets_request(timestamp, max_num_offsets), 0, |response| {
            response.topics[0].partitions[0].old_style_offsets.clone()
        })
    };
    assert_eq!(offsets(LATEST, 1), [2]);
    assert_eq!(offsets(LATEST, 10), [2, 0]);
    assert_eq!(offsets(EARLIEST, 1), [0]);
    assert_eq!(offsets(TIME_MS, 1), [0]);
    assert_eq!(offsets(TIME_MS + 1, 1), [2], "no record is that recent");

    let coordinator = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    wait_until(|| client.call(&coordinator, 0, |response| response.error_code == 0));
    for version in 0..2 {
        let partition = OffsetCommitRequestPartition {
            committed_offset: i64::from(version) + 1,
            committed_metadata: Some("m".into()),
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let commit = OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
        wait_until(|| {
            client.call(&commit, version, |response| response.topics[0].partitions[0].error_code == 0)
        });
        let topic =
            OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0], ..Default::default() };
        let fetch =
            OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
        let committed =
            client.call(&fetch, version, |response| response.topics[0].partitions[0].committed_offset);
        assert_eq!(committed, i64::from(version) + 1);
    }

    let resource =
        DescribeConfigsResource { resource_type: 2, resource_name: TOPIC.into(), ..Default::default() };
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource { configuration_keys: None, ..resource }],
        ..Default::default()
    };
    let overridden: Vec<String> = client.call(&request, 0, |response| {
        let configs = response.results[0].configs.iter();
        configs.filter(|config| !config.is_default).map(|config| config.name.to_string()).collect()
    });
    assert_eq!(overridden, ["retention.ms"]);
}
