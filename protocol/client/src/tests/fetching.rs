//! The consumer, and fetches and copies that are routed with cached leaders.

use std::time::Duration;

use protocol::client::LATEST_TIMESTAMP;
use protocol::client::isolation::READ_COMMITTED;
use protocol::messages::fetch::{FetchPartition, FetchableTopicResponse, PartitionData};
use protocol::messages::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::messages::*;
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::Records;
use protocol::{ApiKey, ErrorCode};
use uuid::Uuid;

use super::mock::{Call, Cluster, Reply, TIMEOUT, run};
use crate::{
    ClientError, ConsumeError, Consumer, ConsumerConfig, ConsumerEvent, CopyBatches, FetchLimits,
    FetchOptions, FetchRound, LeaderCache, LogPosition, OffsetSpec, TopicPartition,
};

/// Every partition has the offsets `START..END`, in one batch.
const START: i64 = 5;
const END: i64 = 7;
const LIMITS: FetchLimits = FetchLimits { partition_max_bytes: 1000, max_bytes: 1000, max_wait_ms: 500 };
const CONFIG: ConsumerConfig = ConsumerConfig {
    from: LogPosition::Spec(OffsetSpec::Earliest),
    until: None,
    follow: false,
    max_records: None,
    read_committed: false,
    reset_out_of_range: false,
    assign_new_partitions: false,
};

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

fn fetch_response(cluster: &Cluster, call: &Call) -> Reply {
    let request: FetchRequest<'_> = call.request();
    let topic_id = request.topics[0].topic_id;
    let respond = |requested: &FetchPartition<'_>| {
        let mut data = PartitionData { partition_index: requested.partition, ..Default::default() };
        if call.version >= 13 && topic_id != cluster.topic_id.get() {
            data.error_code = ErrorCode::UNKNOWN_TOPIC_ID.0;
        } else if cluster.leaders.borrow()["t"].get(requested.partition as usize) != Some(&call.broker) {
            data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
        } else if !(START..=END).contains(&requested.fetch_offset) {
            data.error_code = ErrorCode::OFFSET_OUT_OF_RANGE.0;
        } else if requested.fetch_offset < END {
            let mut batch = BatchBuilder::new(BatchOptions { base_offset: START, ..Default::default() });
            for _ in START..END {
                batch.append(0, None, Some(b"value"), &[]);
            }
            data.records =
                Some(Records::from(bytes::Bytes::from(batch.build().expect("uncompressed").to_vec())));
        }
        data
    };
    let partitions = request.topics[0].partitions.iter().map(respond).collect();
    let topic = FetchableTopicResponse { topic: "t".into(), topic_id, partitions, ..Default::default() };
    call.reply(&FetchResponse { responses: [topic].into_iter().collect(), ..Default::default() })
}

fn cluster(leaders: &[i32]) -> Cluster {
    let cluster = Cluster::new(leaders);
    cluster.on(ApiKey::Fetch, fetch_response);
    cluster.on(ApiKey::ListOffsets, |_, call| {
        let request: ListOffsetsRequest<'_> = call.request();
        let partitions = request.topics[0].partitions.iter().map(|requested| ListOffsetsPartitionResponse {
            partition_index: requested.partition_index,
            offset: if requested.timestamp == LATEST_TIMESTAMP { END } else { START },
            ..Default::default()
        });
        let topic = ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        call.reply(&ListOffsetsResponse { topics: [topic].into_iter().collect(), ..Default::default() })
    });
    cluster
}

/// A cluster whose topic has an id, and that supports Fetch up to `fetch_version`.
fn cluster_with_topic_id(leaders: &[i32], fetch_version: i16) -> Cluster {
    let cluster = cluster(leaders);
    cluster.topic_id.set(Uuid::from_u128(1));
    cluster.versions.borrow_mut().insert(ApiKey::Fetch as i16, Some(4..=fetch_version));
    cluster
}

/// A consumer of all partitions of `t`.
fn consumer(cluster: &Cluster, config: ConsumerConfig, offset: Option<i64>) -> Consumer {
    let topics = run(cluster.client().topics_named(&["t"])).expect("reachable");
    let partitions: Vec<_> = topics["t"].topic_partitions().collect();
    let mut consumer = Consumer::new(topics, config);
    partitions.into_iter().for_each(|partition| consumer.assign(partition, offset));
    consumer
}

/// Polls until the consumer finishes or fails, or for twice the retry timeout. Returns the events and the
/// error.
fn drain(cluster: &Cluster, consumer: &mut Consumer) -> (Vec<String>, Option<ClientError>) {
    let (client, deadline) = (cluster.client(), cluster.now.get() + 2 * TIMEOUT);
    let mut events = Vec::new();
    while !consumer.is_finished() && cluster.now.get() < deadline {
        let result = run(consumer.poll(&client, |event| {
            events.extend(match event {
                ConsumerEvent::Record(partition, record) => Some(format!("{partition}@{}", record.offset)),
                ConsumerEvent::OffsetReset { partition, from, to } => {
                    Some(format!("{partition}: {from} to {to}"))
                }
                ConsumerEvent::TopicRecreated(topic) => Some(format!("{topic} recreated")),
                ConsumerEvent::WaitingForLeader(_) => Some("waiting".to_owned()),
                ConsumerEvent::FetchesDone => None,
            });
            Ok::<(), ()>(())
        }));
        match result {
            Ok(()) => cluster.now.set(cluster.now.get() + Duration::from_millis(500)),
            Err(ConsumeError::Client(error)) => return (events, Some(error)),
            Err(other) => panic!("{other:?}"),
        }
    }
    (events, None)
}

#[test]
fn a_consumer_follows_a_leader_that_moves_and_reads_the_other_partitions_meanwhile() {
    let cluster = cluster(&[1, 2]);
    let mut consumer = consumer(&cluster, CONFIG, None);
    cluster.leaders.borrow_mut().insert("t", vec![3, 2]);
    let (events, error) = drain(&cluster, &mut consumer);
    assert!(error.is_none(), "{error:?}");
    assert_eq!(events, ["t-1@5", "t-1@6", "t-0@5", "t-0@6"]);
    assert_eq!((cluster.receivers(ApiKey::Fetch), consumer.progress()), (vec![1, 2, 3], (4, 4)));
}

#[test]
fn a_consumer_retries_a_broken_connection_and_eventually_gives_up() {
    let cluster = cluster(&[1]);
    cluster.on(ApiKey::Fetch, |_, _| Reply::Disconnect);
    let (_, error) = drain(&cluster, &mut consumer(&cluster, CONFIG, None));
    assert!(matches!(error, Some(ClientError::Connection { .. })), "{error:?}");
    assert!(cluster.calls(ApiKey::Fetch).len() > 2);
}

#[test]
fn an_offline_partition_is_reported_once_and_fails_a_consumer_unless_follow_is_set() {
    for follow in [false, true] {
        let cluster = cluster(&[-1, 2]);
        let (events, error) =
            drain(&cluster, &mut consumer(&cluster, ConsumerConfig { follow, ..CONFIG }, None));
        assert_eq!(events, ["t-1@5", "t-1@6", "waiting"]);
        assert_eq!(
            error.map(|error| matches!(error, ClientError::NoLeader { .. })),
            (!follow).then_some(true)
        );
    }
}

#[test]
fn an_offset_out_of_range_is_reset_only_if_configured() {
    let cluster = cluster(&[1]);
    let (_, error) = drain(&cluster, &mut consumer(&cluster, CONFIG, Some(2)));
    assert_eq!(error.and_then(|error| error.code()), Some(ErrorCode::OFFSET_OUT_OF_RANGE));
    let config = ConsumerConfig { reset_out_of_range: true, ..CONFIG };
    assert_eq!(
        drain(&cluster, &mut consumer(&cluster, config, Some(2))).0,
        ["t-0: 2 to 5", "t-0@5", "t-0@6"]
    );
}

#[test]
fn a_position_does_not_pass_a_record_that_was_not_handled() {
    let cluster = cluster(&[1]);
    let mut limited = consumer(&cluster, ConsumerConfig { max_records: Some(1), ..CONFIG }, None);
    assert_eq!(drain(&cluster, &mut limited).0, ["t-0@5"]);
    let mut failing = consumer(&cluster, CONFIG, None);
    let result = run(failing.poll(&cluster.client(), |event| match event {
        ConsumerEvent::Record(_, record) if record.offset == 6 => Err("full"),
        _ => Ok(()),
    }));
    assert!(matches!(result, Err(ConsumeError::Handler("full"))), "{result:?}");
    for consumer in [limited, failing] {
        assert_eq!(consumer.positions().collect::<Vec<_>>(), [(&partition(0), 6)]);
    }
}

#[test]
fn a_round_sends_one_fetch_to_each_leader_and_waits_less_if_there_are_several() {
    for (leaders, receivers, max_wait_ms) in [([2, 2, -1], vec![2], 500), ([2, 1, -1], vec![1, 2], 50)] {
        let cluster = cluster(&leaders);
        let (client, mut cache) = (cluster.client(), LeaderCache::default());
        run(client.refresh_leaders(&mut cache, &["t"])).expect("reachable");
        let options =
            FetchOptions { limits: LIMITS, multi_leader_max_wait_ms: 50, isolation_level: READ_COMMITTED };
        let mut round = FetchRound::new(&mut cache, (0..3).map(|index| (partition(index), START)), options);
        assert_eq!((round.offline(), cache.is_stale()), (&[partition(2)][..], true));
        while !round.is_done() {
            run(client.fetch_next(&mut cache, &mut round, |_, _| {})).expect("fetched");
        }
        assert_eq!(cluster.receivers(ApiKey::Fetch), receivers);
        assert_eq!(cluster.calls(ApiKey::Fetch)[0].request::<FetchRequest<'_>>().max_wait_ms, max_wait_ms);
    }
}

#[test]
fn cached_leaders_are_refreshed_only_after_an_error() {
    let cluster = cluster(&[1]);
    let (client, mut cache) = (cluster.client(), LeaderCache::default());
    let mut has_records = || {
        run(client.refresh_leaders(&mut cache, &["t"])).expect("reachable");
        let fetched = run(client.fetch_partition(&mut cache, &partition(0), START, LIMITS, READ_COMMITTED));
        fetched.expect("reachable").is_some_and(|fetched| !fetched.records.is_empty())
    };
    assert!(has_records());
    cluster.leaders.borrow_mut().insert("t", vec![3]);
    assert_eq!([has_records(), has_records()], [false, true]);
    assert_eq!((cluster.receivers(ApiKey::Fetch), cluster.calls(ApiKey::Metadata).len()), (vec![1, 1, 3], 2));
}

#[test]
fn a_copy_to_an_offline_partition_has_no_result_and_invalidates_the_leaders() {
    let cluster = cluster(&[-1]);
    let (client, mut cache) = (cluster.client(), LeaderCache::default());
    run(client.refresh_leaders(&mut cache, &["t"])).expect("reachable");
    let copy = CopyBatches {
        partition: partition(0),
        source: String::new(),
        log_start_offset: 0,
        records: Vec::new(),
    };
    let mut results = Vec::new();
    run(client
        .copy_batches(&mut cache, vec![copy], |partition, result| results.push((partition.clone(), result))))
    .expect("nothing is sent");
    assert_eq!((results, cache.is_stale()), (vec![(partition(0), None)], true));
}

#[test]
fn a_fetch_returns_no_records_of_a_recreated_topic_even_by_name() {
    for (fetch_version, metadata_requests) in [(12, 3), (13, 1)] {
        let cluster = cluster_with_topic_id(&[2], fetch_version);
        let (client, mut cache) = (cluster.client(), LeaderCache::default());
        run(client.refresh_leaders(&mut cache, &["t"])).expect("reachable");
        let mut has_records = || {
            let fetched =
                run(client.fetch_partition(&mut cache, &partition(0), START, LIMITS, READ_COMMITTED));
            fetched.expect("reachable").is_some()
        };
        assert!(has_records());
        cluster.topic_id.set(Uuid::from_u128(2));
        assert!(!has_records(), "version {fetch_version}");
        assert!(cache.is_stale());
        assert_eq!(cluster.receivers(ApiKey::Metadata), [1, 2, 2][..metadata_requests]);
    }
}

#[test]
fn a_reset_to_an_offset_that_is_out_of_range_uses_the_nearest_offset() {
    for (offset, expected) in [(2, &["t-0: 2 to 5", "t-0@5", "t-0@6"][..]), (9, &["t-0: 9 to 7"])] {
        let cluster = cluster(&[1]);
        let config = ConsumerConfig {
            from: LogPosition::Offset(offset),
            follow: true,
            reset_out_of_range: true,
            ..CONFIG
        };
        assert_eq!(drain(&cluster, &mut consumer(&cluster, config, None)).0, expected);
    }
}

#[test]
fn a_recreated_topic_is_reported_and_read_from_its_beginning() {
    for fetch_version in [12, 13] {
        let cluster = cluster_with_topic_id(&[1, 1], fetch_version);
        let from = LogPosition::Spec(OffsetSpec::Latest);
        let config = ConsumerConfig { from, follow: true, assign_new_partitions: true, ..CONFIG };
        let mut consumer = consumer(&cluster, config, None);
        assert!(drain(&cluster, &mut consumer).0.is_empty());
        cluster.topic_id.set(Uuid::from_u128(2));
        cluster.leaders.borrow_mut().insert("t", vec![1]);
        let (events, error) = drain(&cluster, &mut consumer);
        assert!(error.is_none(), "{error:?}");
        assert_eq!(events, ["t recreated", "t-0@5", "t-0@6"], "version {fetch_version}");
    }
}

#[test]
fn an_offset_assigned_after_a_refresh_belongs_to_the_recreated_topic() {
    let cluster = cluster_with_topic_id(&[1], 13);
    let mut consumer = consumer(&cluster, CONFIG, None);
    let assignment = consumer.assignment();
    consumer.retain(&Default::default());
    cluster.topic_id.set(Uuid::from_u128(2));
    assert_eq!(run(consumer.refresh_metadata(&cluster.client())).expect("reachable"), ["t"]);
    assignment.into_iter().for_each(|partition| consumer.assign(partition, Some(6)));
    assert_eq!(drain(&cluster, &mut consumer).0, ["t-0@6"]);
}

#[test]
fn a_refresh_is_retried_and_fails_rather_than_keep_stale_metadata() {
    let cluster = cluster_with_topic_id(&[1], 13);
    let mut consumer = consumer(&cluster, CONFIG, None);
    let earlier = cluster.calls(ApiKey::Metadata).len();
    cluster.on(ApiKey::Metadata, move |cluster, call| {
        if cluster.calls(ApiKey::Metadata).len() <= earlier + 2 {
            return Reply::Disconnect;
        }
        call.reply(&cluster.metadata(&call.request()))
    });
    cluster.topic_id.set(Uuid::from_u128(2));
    assert_eq!(run(consumer.refresh_metadata(&cluster.client())).expect("retried"), ["t"]);

    cluster.on(ApiKey::Metadata, |_, _| Reply::Disconnect);
    let result = run(consumer.refresh_metadata(&cluster.client()));
    assert!(matches!(result, Err(ClientError::Connection { .. })), "{result:?}");
}
