//! Tests of retention after a jump of the wall clock.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::client::Client;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};

const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);
const LIST_EARLIEST: i64 = -2;

/// Creates a topic and produces one record with the given timestamp.
fn create_topic_with_record(client: &mut Client, name: &str, config: (&str, &str), timestamp: SystemTime) {
    let (config, value) = config;
    let config =
        CreatableTopicConfig { name: config.into(), value: Some(value.into()), ..Default::default() };
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let error = client.call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);

    let timestamp_ms =
        timestamp.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(timestamp_ms, None, Some(b"value"), &[]);
    let batch = builder.build().expect("small");
    let partition =
        PartitionProduceData { index: 0, records: Some(Records::Borrowed(&batch)), ..Default::default() };
    let topic =
        TopicProduceData { name: name.into(), partition_data: Few::one(partition), ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    let error = client
        .call(&request, 9, |response| ErrorCode(response.responses[0].partition_responses[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
}

fn log_start_offset(client: &mut Client, name: &str) -> i64 {
    let partition = ListOffsetsPartition { timestamp: LIST_EARLIEST, ..Default::default() };
    let topic = ListOffsetsTopic { name: name.into(), partitions: vec![partition], ..Default::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    client.call(&request, 7, |response| response.topics[0].partitions[0].offset)
}

/// Sets the modification time of everything under `dir`.
fn backdate(dir: &Path, mtime: SystemTime) {
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            backdate(&path, mtime);
        }
        File::open(&path).and_then(|file| file.set_modified(mtime)).expect("the test owns the file");
    }
}

#[test]
fn a_clock_a_week_ahead_of_the_last_write_delays_time_retention_but_not_size_retention() {
    let flags = ["--cores", "0", "--set", "log.retention.check.interval.ms=200"];
    let broker = RunningBroker::start(&["--cores", "0"]);
    let last_week = SystemTime::now() - WEEK;
    let mut client = Client::new(&broker);
    create_topic_with_record(&mut client, "by-time", ("retention.ms", "86400000"), last_week);
    create_topic_with_record(&mut client, "with-size", ("retention.bytes", "0"), SystemTime::now());
    let (_, dir) = broker.terminate_keeping_data();

    backdate(&dir.path().join("data/shards"), last_week);
    let broker = RunningBroker::start_in(dir, &flags);
    let mut client = Client::new(&broker);
    wait_until(|| log_start_offset(&mut client, "with-size") == 1);
    assert_eq!(
        log_start_offset(&mut client, "by-time"),
        0,
        "retention is delayed, because downtime cannot be distinguished from a clock jump"
    );
    let jump_seconds = broker.metric("broker_clock_doubted_seconds");
    assert!((600_000.0..610_000.0).contains(&jump_seconds), "{jump_seconds}");
    let (_, dir) = broker.terminate_keeping_data();

    let broker = RunningBroker::start_in(dir, &flags);
    let mut client = Client::new(&broker);
    wait_until(|| log_start_offset(&mut client, "by-time") == 1);
    assert_eq!(broker.metric("broker_clock_doubted_seconds"), 0.0, "the last write is recent");
}
