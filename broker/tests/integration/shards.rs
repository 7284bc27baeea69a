//! Tests of brokers with more shards than the machine has cores.

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, numbers, replicas};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions, iter_batches};
use protocol::wire::{Few, Records};

const TOPIC: &str = "t";
/// Settings that fit many shards into the memory and disk space of a test.
const SMALL_SHARD_SETTINGS: [&str; 3] =
    ["socket_request_max_bytes=4194304", "journal_file_bytes=1MiB", "journal_files_max=4"];

fn start(dir: Option<tempfile::TempDir>, shards: usize) -> RunningBroker {
    let dir = dir.unwrap_or_else(|| tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    let flags: Vec<String> = SMALL_SHARD_SETTINGS.iter().map(|setting| format!("--set={setting}")).collect();
    let shards = format!("--set=shards={shards}");
    let flags: Vec<&str> = flags.iter().chain([&shards]).map(String::as_str).collect();
    RunningBroker::start_in(dir, &flags)
}

fn partitions_by_shard(broker: &RunningBroker) -> Vec<usize> {
    let metrics = broker.http_get("/metrics").1;
    let lines = metrics.lines().filter(|line| line.starts_with("broker_log_partitions{"));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

/// Appends a batch with one record to each partition.
fn produce(client: &mut Client, partitions: i32, value_bytes: usize) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&vec![7; value_bytes]), &[]);
    let batch = builder.build().unwrap();
    let data = |index| PartitionProduceData {
        index,
        records: Some(Records::Borrowed(&batch)),
        ..Default::default()
    };
    let partition_data = (0..partitions).map(data).collect();
    let topic = TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    client.call(&request, 9, |response| {
        let rows = &response.responses[0].partition_responses;
        assert!(rows.iter().all(|row| row.error_code == 0), "{rows:?}");
    });
}

fn fetch_request(offsets: &[i64], max_bytes: i32) -> FetchRequest<'static> {
    let partitions = (0..).zip(offsets).map(|(partition, offset)| FetchPartition {
        partition,
        fetch_offset: *offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topic = FetchTopic { topic: TOPIC.into(), partitions: partitions.collect(), ..Default::default() };
    FetchRequest { max_bytes, session_epoch: -1, topics: Few::one(topic), ..Default::default() }
}

/// Fetches from these offsets and advances them. Returns the bytes that each partition has yielded.
fn fetch(client: &mut Client, offsets: &mut [i64], max_bytes: i32) -> Vec<usize> {
    client.call(&fetch_request(offsets, max_bytes), 12, |response| {
        let rows = response.responses[0].partitions.iter().zip(offsets);
        rows.map(|(row, offset)| {
            assert_eq!(ErrorCode(row.error_code), ErrorCode::NONE);
            assert!(row.high_watermark > 0, "a partition beyond the size limit still reports its offsets");
            let bytes = row.records.as_ref().unwrap().contiguous();
            for batch in iter_batches(&bytes) {
                assert_eq!(batch.unwrap().base_offset(), *offset);
                *offset += 1;
            }
            bytes.len()
        })
        .collect()
    })
}

#[test]
fn a_new_topic_is_spread_evenly_and_survives_a_change_of_the_number_of_shards() {
    let mut broker = start(None, 8);
    Client::new(&broker).create_topic(7, TOPIC, 24, &[]);
    assert_eq!(partitions_by_shard(&broker), [3; 8]);
    for (records, shards) in [(1, 3), (2, 24)] {
        produce(&mut Client::new(&broker), 24, 100);
        broker = start(Some(broker.kill()), shards);
        assert_eq!(partitions_by_shard(&broker), vec![24 / shards; shards]);
        let mut offsets = [0; 24];
        fetch(&mut Client::new(&broker), &mut offsets, 1 << 20);
        assert_eq!(offsets, [records; 24]);
    }
}

#[test]
fn a_lagging_consumer_does_not_make_every_shard_read_the_whole_limit() {
    const LIMIT: i32 = 300_000;
    let broker = start(None, 8);
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 16, &[]);
    (0..60).for_each(|_| produce(&mut client, 16, 16_000));
    let broker = start(Some(broker.terminate_keeping_data().1), 8);
    let (mut client, mut offsets) = (Client::new(&broker), [0; 16]);

    let first = fetch(&mut client, &mut offsets, LIMIT);
    assert!(
        first[0] > 0 && first[1..].iter().all(|bytes| *bytes == 0),
        "in the order of the request: {first:?}"
    );
    assert!(broker.metric("broker_cold_read_bytes_total") < 2.0 * f64::from(LIMIT));
    let too_small = fetch(&mut client, &mut offsets, 1);
    assert_eq!(too_small.iter().filter(|bytes| **bytes > 0).count(), 1, "a fetch always makes progress");

    let mut delivered: usize = first.iter().chain(&too_small).sum();
    while offsets != [60; 16] {
        let bytes: usize = fetch(&mut client, &mut offsets, LIMIT).iter().sum();
        assert!((1..=LIMIT as usize).contains(&bytes), "{bytes}");
        delivered += bytes;
    }
    let read = broker.metric("broker_cold_read_bytes_total");
    assert!(read < 1.3 * delivered as f64, "{read} bytes were read for {delivered}");
}

#[test]
fn a_damaged_partition_does_not_starve_the_partitions_of_other_shards() {
    let broker = start(None, 2);
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 2, &[]);
    (0..20).for_each(|_| produce(&mut client, 2, 16_000));
    let dir = broker.terminate_keeping_data().1;
    let segment = dir.path().join("data/topics/t-0/00000000000000000000.log");
    let mut content = std::fs::read(&segment).unwrap();
    content[1000] ^= 1;
    std::fs::write(&segment, content).unwrap();

    let broker = start(Some(dir), 2);
    let rows = Client::new(&broker).call(&fetch_request(&[0, 0], 100_000), 12, |response| {
        let rows = response.responses[0].partitions.iter();
        rows.map(|row| (row.error_code == 0, row.records.as_ref().unwrap().contiguous().len()))
            .collect::<Vec<_>>()
    });
    assert!(matches!(rows[..], [(false, 0), (true, 16_000..=100_000)]), "{rows:?}");
}

#[test]
fn new_topics_replicate_between_brokers_with_different_numbers_of_shards() {
    let cluster = RunningCluster::start(3, &[&SMALL_SHARD_SETTINGS[..], &["shards=3"]].concat());
    let joined = cluster.join(4, &[&SMALL_SHARD_SETTINGS[..], &["shards=5"]].concat());
    let create =
        format!("topic create {TOPIC} --partitions 40 --replication-factor 3 --config min.insync.replicas=3");
    brokerctl(&joined, &create, "");
    brokerctl(&joined, &format!("produce {TOPIC}"), &numbers(1..=400));
    assert!(replicas(&joined, TOPIC).1);
    for broker in [cluster.node(1), cluster.node(2), cluster.node(3), &joined] {
        broker.wait_for_metadata();
        wait_until(|| partitions_by_shard(broker).iter().sum::<usize>() >= 25);
        let counts = partitions_by_shard(broker);
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
    }
}
