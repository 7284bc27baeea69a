//! Benchmarks of encoding and decoding Produce, Fetch and Metadata messages, with few and with many
//! partitions.

use bytes::Bytes;
use divan::Bencher;
use protocol::{
    Decoder, Encoder, Message, Records,
    messages::{
        FetchRequest, FetchResponse, MetadataRequest, MetadataResponse, ProduceRequest,
        fetch::{FetchPartition, FetchTopic, FetchableTopicResponse, PartitionData},
        metadata::{
            MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
        produce::{PartitionProduceData, TopicProduceData},
    },
    wire::Few,
};
use std::hint::black_box;
use uuid::Uuid;

const FETCH_VERSION: i16 = 17;
const PRODUCE_VERSION: i16 = 12;
const METADATA_VERSION: i16 = 12;
const BATCH_BYTES: usize = 16 * 1024;
const PARTITIONS: [i32; 3] = [1, 100, 5_000];

fn produce_request(partitions: i32) -> ProduceRequest<'static> {
    let batch = Bytes::from(vec![7; BATCH_BYTES]);
    let partition_data = (0..partitions)
        .map(|index| PartitionProduceData {
            index,
            records: Some(Records::from(batch.clone())),
            ..Default::default()
        })
        .collect();
    let topic = TopicProduceData { name: "orders".into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() }
}

fn fetch_request(partitions: i32) -> FetchRequest<'static> {
    let partitions = (0..partitions)
        .map(|partition| FetchPartition {
            partition,
            fetch_offset: 1_000_000,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        })
        .collect();
    let topic = FetchTopic { topic_id: Uuid::from_u128(42), partitions, ..Default::default() };
    FetchRequest { max_wait_ms: 500, min_bytes: 1, topics: Few::one(topic), ..Default::default() }
}

fn fetch_response(partitions: i32) -> FetchResponse<'static> {
    let batch = Bytes::from(vec![7; BATCH_BYTES]);
    let partitions = (0..partitions)
        .map(|partition_index| PartitionData {
            partition_index,
            high_watermark: 1_000_000,
            records: Some(Records::from(batch.clone())),
            ..Default::default()
        })
        .collect();
    let topic = FetchableTopicResponse { topic_id: Uuid::from_u128(42), partitions, ..Default::default() };
    FetchResponse { responses: Few::one(topic), ..Default::default() }
}

fn metadata_request(topics: i32) -> MetadataRequest<'static> {
    let topics = (0..topics).map(|topic| MetadataRequestTopic {
        name: Some(format!("orders-{topic}").into()),
        ..Default::default()
    });
    MetadataRequest { topics: Some(topics.collect()), ..Default::default() }
}

/// A response with one broker that leads all partitions, in topics of up to ten partitions.
fn metadata_response(partitions: i32) -> MetadataResponse<'static> {
    let broker =
        MetadataResponseBroker { node_id: 1, host: "localhost".into(), port: 9092, ..Default::default() };
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        leader_id: 1,
        leader_epoch: 0,
        replica_nodes: vec![1],
        isr_nodes: vec![1],
        ..Default::default()
    };
    let topics = (0..(partitions / 10).max(1)).map(|topic| MetadataResponseTopic {
        name: Some(format!("orders-{topic}").into()),
        topic_id: Uuid::from_u128(topic as u128 + 1),
        partitions: (0..partitions.min(10)).map(partition).collect(),
        ..Default::default()
    });
    MetadataResponse {
        brokers: vec![broker],
        controller_id: 1,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn encode<'a, M: Message<'a>>(message: &M, version: i16) -> Encoder {
    let mut encoder = Encoder::with_capacity(256);
    message.encode(&mut encoder, version).expect("a valid message");
    encoder
}

#[divan::bench(args = [1, 100])]
fn produce_request_decode(bencher: Bencher, partitions: i32) {
    let frame = encode(&produce_request(partitions), PRODUCE_VERSION).finish_contiguous();
    bencher.bench(|| ProduceRequest::decode(&mut Decoder::new(black_box(&frame)), PRODUCE_VERSION));
}

#[divan::bench(args = [1, 100])]
fn produce_request_encode(bencher: Bencher, partitions: i32) {
    let message = produce_request(partitions);
    bencher.bench(|| encode(black_box(&message), PRODUCE_VERSION).finish());
}

#[divan::bench(args = PARTITIONS)]
fn fetch_request_decode(bencher: Bencher, partitions: i32) {
    let frame = encode(&fetch_request(partitions), FETCH_VERSION).finish_contiguous();
    bencher.bench(|| FetchRequest::decode(&mut Decoder::new(black_box(&frame)), FETCH_VERSION));
}

#[divan::bench(args = PARTITIONS)]
fn fetch_request_encode(bencher: Bencher, partitions: i32) {
    let message = fetch_request(partitions);
    bencher.bench(|| encode(black_box(&message), FETCH_VERSION).finish());
}

#[divan::bench(args = PARTITIONS)]
fn fetch_response_encode(bencher: Bencher, partitions: i32) {
    let message = fetch_response(partitions);
    bencher.bench(|| encode(black_box(&message), FETCH_VERSION).finish());
}

#[divan::bench(args = PARTITIONS)]
fn metadata_request_decode(bencher: Bencher, partitions: i32) {
    let frame = encode(&metadata_request((partitions / 10).max(1)), METADATA_VERSION).finish_contiguous();
    bencher.bench(|| MetadataRequest::decode(&mut Decoder::new(black_box(&frame)), METADATA_VERSION));
}

#[divan::bench(args = PARTITIONS)]
fn metadata_response_decode(bencher: Bencher, partitions: i32) {
    let frame = encode(&metadata_response(partitions), METADATA_VERSION).finish_contiguous();
    bencher.bench(|| MetadataResponse::decode(&mut Decoder::new(black_box(&frame)), METADATA_VERSION));
}

#[divan::bench(args = PARTITIONS)]
fn metadata_response_encode(bencher: Bencher, partitions: i32) {
    let message = metadata_response(partitions);
    bencher.bench(|| encode(black_box(&message), METADATA_VERSION).finish());
}

fn main() {
    divan::main();
}
