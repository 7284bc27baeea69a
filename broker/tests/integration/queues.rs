//! Tests of share groups: sessions, several shards, restarts, dead letters, group configs and permissions.

use coord::security::{Operation, ResourceType};
use coord::share::AckType::{self, Accept, Reject, Release};
use protocol::messages::*;
use protocol::records::{BatchBuilder, BatchOptions, RecordHeader, RecordIter, decompress, iter_batches};
use protocol::{ErrorCode, Records};
use uuid::Uuid;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use crate::security;
use crate::streams_groups::find_coordinator;

const FLAGS: [&str; 6] = [
    "--set",
    "offsets.topic.num.partitions=1",
    "--set",
    "shards=2",
    "--set",
    "errors.deadletterqueue.auto.create.topics.enable=true",
];
const DEAD_LETTER_CONFIGS: [(&str, &str); 2] =
    [("errors.deadletterqueue.topic.name", "dlq.t"), ("errors.deadletterqueue.copy.record.enable", "true")];
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;

fn start(partitions: i32, configs: &[(&str, &str)]) -> RunningBroker {
    let broker = RunningBroker::start(&FLAGS);
    Client::new(&broker).create_topic(7, "t", partitions, &[]);
    configure(&broker, GROUP_RESOURCE, "g", &[&[("share.auto.offset.reset", "earliest")], configs].concat());
    broker
}

fn configure(broker: &RunningBroker, resource_type: i8, name: &str, configs: &[(&str, &str)]) {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let configs = configs.iter().map(|&(name, value)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(Client::new(broker).call(&request, 1, |response| response.responses[0].error_code), 0);
}

/// Produces one batch, whose timestamps are in 1970.
fn produce(broker: &RunningBroker, index: i32, values: &[&str]) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    values.iter().for_each(|value| {
        builder.append(
            1,
            Some(b"k"),
            Some(value.as_bytes()),
            &[RecordHeader { key: b"trace", value: Some(b"7") }],
        )
    });
    let batch = builder.build().unwrap();
    let partition = produce::PartitionProduceData {
        index,
        records: Some(Records::Borrowed(&batch)),
        ..Default::default()
    };
    let topic = produce::TopicProduceData {
        name: "t".into(),
        partition_data: [partition].into_iter().collect(),
        ..Default::default()
    };
    let request =
        ProduceRequest { acks: -1, topic_data: [topic].into_iter().collect(), ..Default::default() };
    assert_eq!(
        Client::new(broker)
            .call(&request, 9, |response| response.responses[0].partition_responses[0].error_code),
        0
    );
}

/// The start offset and the lag of the first partition.
fn offsets(broker: &RunningBroker) -> (i64, i64) {
    let group = describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup {
        group_id: "g".into(),
        topics: None,
        ..Default::default()
    };
    Client::new(broker).call(
        &DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() },
        1,
        |response| {
            response.groups[0]
                .topics
                .first()
                .map_or((-1, -1), |topic| (topic.partitions[0].start_offset, topic.partitions[0].lag))
        },
    )
}

/// The value and the headers of each record of `dlq.t`.
fn dead_letters(broker: &RunningBroker) -> Vec<String> {
    let partition = fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = fetch::FetchTopic {
        topic: "dlq.t".into(),
        partitions: [partition].into_iter().collect(),
        ..Default::default()
    };
    let request = FetchRequest { topics: [topic].into_iter().collect(), ..Default::default() };
    let bytes = Client::new(broker).call(&request, 12, |response| {
        response.responses[0].partitions[0].records.as_ref().unwrap().contiguous().to_vec()
    });
    let mut letters = Vec::new();
    for batch in iter_batches(&bytes).map(Result::unwrap) {
        for record in RecordIter::new(&batch, &decompress(&batch, 1 << 20).unwrap()).map(Result::unwrap) {
            let parts = [record.value].into_iter().chain(record.headers.map(|header| header.value));
            letters.push(
                parts
                    .map(|part| String::from_utf8_lossy(part.unwrap_or(b"null")))
                    .collect::<Vec<_>>()
                    .join("|"),
            );
        }
    }
    letters
}

struct Member {
    client: Client,
    name: &'static str,
    topic_id: Uuid,
    partitions: i32,
    epoch: i32,
}

impl Member {
    fn join(broker: &RunningBroker, name: &'static str) -> Member {
        let mut client = Client::new(broker);
        find_coordinator(&mut client);
        let (topic_id, partitions) =
            client.call(&MetadataRequest { topics: None, ..Default::default() }, 12, |response| {
                let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap();
                (topic.topic_id, topic.partitions.len() as i32)
            });
        let mut member = Member { client, name, topic_id, partitions, epoch: -1 };
        wait_until(|| member.heartbeat(0) == 0);
        member
    }

    fn heartbeat(&mut self, member_epoch: i32) -> i16 {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: self.name.into(),
            member_epoch,
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        self.client.call(&request, 1, |response| response.error_code)
    }

    /// Sends a ShareFetch. Returns the acquired offsets with their delivery counts, or the first error.
    fn poll(&mut self, max_records: i32, max_wait_ms: i32) -> Result<Vec<(i64, i16)>, ErrorCode> {
        self.epoch += 1;
        let partitions = (0..self.partitions)
            .map(|partition_index| share_fetch::FetchPartition { partition_index, ..Default::default() });
        let topics = vec![share_fetch::FetchTopic {
            topic_id: self.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }];
        let request = ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            max_wait_ms,
            max_records,
            share_acquire_mode: 1,
            topics,
            ..Default::default()
        };
        self.client.call(&request, 2, |response| {
            let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
            let error =
                rows.clone().map(|row| row.error_code).chain([response.error_code]).find(|code| *code != 0);
            let acquired = rows.flat_map(|row| &row.acquired_records).flat_map(|range| {
                (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
            });
            error.map_or(Ok(acquired.collect()), |code| Err(ErrorCode(code)))
        })
    }

    /// Waits for records. Panics on the client's read timeout unless the broker wakes the fetch.
    fn fetch(&mut self, max_records: i32) -> Vec<(i64, i16)> {
        self.poll(max_records, i32::MAX).unwrap()
    }

    /// Sends a ShareAcknowledge on a separate connection, as franz-go does.
    fn acknowledge(&mut self, broker: &RunningBroker, first_offset: i64, types: &[AckType]) {
        use share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
        self.epoch += 1;
        let batch = AcknowledgementBatch {
            first_offset,
            last_offset: first_offset + types.len() as i64 - 1,
            acknowledge_types: types.iter().map(|kind| *kind as i8).collect(),
            ..Default::default()
        };
        let partitions =
            vec![AcknowledgePartition { acknowledgement_batches: vec![batch], ..Default::default() }];
        let topics = vec![AcknowledgeTopic { topic_id: self.topic_id, partitions, ..Default::default() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("g".into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            topics,
            ..Default::default()
        };
        assert_eq!(
            Client::new(broker).call(&request, 2, |response| response.responses[0].partitions[0].error_code),
            0
        );
    }
}

#[test]
fn confirmed_acknowledgements_survive_a_crash_and_locks_do_not() {
    let broker = start(1, &[]);
    produce(&broker, 0, &["a"; 5]);
    let mut member = Member::join(&broker, "a");
    assert_eq!(member.fetch(4).len(), 4);
    member.acknowledge(&broker, 1, &[Accept, Release, Reject]);
    assert_eq!((offsets(&broker), broker.metric("kafka_consumergroup_lag_sum")), ((0, 3), 3.0));
    let broker = RunningBroker::start_in(broker.kill(), &FLAGS);
    assert_eq!(Member::join(&broker, "b").fetch(9), [(0, 1), (2, 2), (4, 1)]);
}

#[test]
fn max_records_holds_across_shards_and_a_lost_connection_releases_its_records() {
    let broker = start(4, &[]);
    (0..4).for_each(|index| produce(&broker, index, &["a"; 2]));
    for (name, deliveries) in [("a", 1), ("b", 2)] {
        let (mut member, mut count) = (Member::join(&broker, name), 0);
        while count < 8 {
            let acquired = member.fetch(3);
            assert!(
                acquired.len() <= 3 && acquired.iter().all(|record| record.1 == deliveries),
                "{acquired:?}"
            );
            count += acquired.len();
        }
    }
    wait_until(|| broker.metric("broker_share_sessions") == 0.0);
    assert!(broker.http_get("/metrics").1.contains("broker_share_records_total{event=\"timed_out\"} 0"));
}

#[test]
fn one_batch_wakes_as_many_fetches_as_it_has_records_for() {
    let broker = start(1, &[]);
    let fetches = ["a", "b", "c"]
        .map(|name| Member::join(&broker, name))
        .map(|mut member| std::thread::spawn(move || (member.fetch(1)[0], member)));
    wait_until(|| broker.metric("broker_share_sessions") == 3.0);
    produce(&broker, 0, &["a"; 3]);
    let mut acquired = fetches.map(|fetch| fetch.join().unwrap()).map(|(record, _)| record);
    acquired.sort();
    assert_eq!(acquired, [(0, 1), (1, 1), (2, 1)]);
}

#[test]
fn dead_letters_wait_for_their_topic_across_a_crash_and_keep_their_headers() {
    let broker = start(1, &DEAD_LETTER_CONFIGS);
    Client::new(&broker).create_topic(7, "dlq.t", 1, &[("max.message.bytes", "1000")]);
    produce(&broker, 0, &["small", &"x".repeat(2000), "fine"]);
    let mut member = Member::join(&broker, "a");
    member.fetch(2);
    member.acknowledge(&broker, 0, &[Reject, Reject]);
    wait_until(|| broker.metric("broker_share_dead_letter_failures_total") > 0.0);
    assert_eq!((offsets(&broker), dead_letters(&broker)), ((0, 3), vec![]));

    let broker = RunningBroker::start_in(broker.kill(), &FLAGS);
    configure(&broker, TOPIC_RESOURCE, "dlq.t", &[("errors.deadletterqueue.group.enable", "true")]);
    assert_eq!(Member::join(&broker, "b").fetch(9), [(2, 1)]);
    wait_until(|| offsets(&broker) == (2, 1));
    assert_eq!(
        dead_letters(&broker),
        [
            "small|7|t|0|0|g|1|Offset rejected by client.",
            "null|7|t|0|1|g|1|Offset rejected by client.|too large"
        ]
    );
}

#[test]
fn a_pause_and_a_ttl_apply_to_a_running_group() {
    let broker = start(1, &DEAD_LETTER_CONFIGS);
    produce(&broker, 0, &["a", "b"]);
    let mut member = Member::join(&broker, "a");
    member.fetch(1);
    configure(&broker, GROUP_RESOURCE, "g", &[("share.paused", "true")]);
    member.acknowledge(&broker, 0, &[Accept]);
    assert_eq!(member.poll(1, 0), Ok(vec![]));
    configure(&broker, GROUP_RESOURCE, "g", &[("share.paused", "false"), ("share.record.ttl.ms", "60000")]);
    assert_eq!(member.poll(1, 0), Ok(vec![]));
    wait_until(|| offsets(&broker) == (2, 0));
    assert_eq!(dead_letters(&broker), ["b|7|t|0|1|g|0|Record is older than share.record.ttl.ms."]);
}

#[test]
fn a_reset_reaches_a_leader_that_still_has_a_session() {
    use alter_share_group_offsets::{
        AlterShareGroupOffsetsRequestPartition as Partition, AlterShareGroupOffsetsRequestTopic as Topic,
    };
    let broker = start(1, &[]);
    produce(&broker, 0, &["a"; 2]);
    let mut hung = Member::join(&broker, "a");
    hung.fetch(2);
    hung.acknowledge(&broker, 0, &[Accept; 2]);
    hung.heartbeat(-1);
    let topic = Topic {
        topic_name: "t".into(),
        partitions: vec![Partition { start_offset: 1, ..Default::default() }],
        ..Default::default()
    };
    let request =
        AlterShareGroupOffsetsRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
    assert_eq!(Client::new(&broker).call(&request, 0, |response| response.error_code), 0);
    assert_eq!(Member::join(&broker, "b").fetch(9), [(1, 1)]);
}

#[test]
fn a_session_loses_access_with_its_acl() {
    let (broker, mut operator) = security::start_with(&FLAGS[..2]);
    security::create_topic(&broker, &mut operator);
    let acls = [(ResourceType::Topic, Operation::Read, "t"), (ResourceType::Group, Operation::Read, "g")]
        .map(|needed| security::anonymous_acl(&needed));
    operator.add_acls(&acls).unwrap();
    let mut member = Member::join(&broker, "a");
    assert_eq!(member.poll(1, 0), Ok(vec![]));
    for (acl, error) in
        acls.into_iter().zip([ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::GROUP_AUTHORIZATION_FAILED])
    {
        operator.remove_acls(&[acl]).unwrap();
        assert_eq!((member.poll(1, 0), member.heartbeat(0)), (Err(error), error.0));
    }
}

#[test]
fn a_reset_reaches_a_session_that_adds_its_partition_again() {
    let broker = start(1, &[]);
    produce(&broker, 0, &["a"; 2]);
    let mut member = Member::join(&broker, "a");
    member.fetch(2);
    member.acknowledge(&broker, 0, &[Accept; 2]);
    member.epoch += 1;
    let forgotten =
        share_fetch::ForgottenTopic { topic_id: member.topic_id, partitions: vec![0], ..Default::default() };
    let request = ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("a".into()),
        share_session_epoch: member.epoch,
        forgotten_topics_data: vec![forgotten],
        ..Default::default()
    };
    assert_eq!(member.client.call(&request, 2, |response| response.error_code), 0);
    member.heartbeat(-1);
    produce(&broker, 0, &["skipped", "b"]);
    brokerctl(&broker, "group reset g --topic t --to-offset 3 --execute", "");
    member.heartbeat(0);
    assert_eq!(member.fetch(9), [(3, 1)]);
}

#[test]
fn locks_outlast_the_idle_timeout_of_connections() {
    let broker = start(1, &[]);
    produce(&broker, 0, &["a"]);
    let broker = RunningBroker::start_in(
        broker.kill(),
        &[&FLAGS[..], &["--set", "connections.max.idle.ms=2000"]].concat(),
    );
    let mut member = Member::join(&broker, "a");
    member.fetch(1);
    let mut idle = std::net::TcpStream::connect(broker.kafka).unwrap();
    assert_eq!(std::io::Read::read(&mut idle, &mut [0]).unwrap(), 0, "a newer connection is closed");
    member.acknowledge(&broker, 0, &[Accept]);
}

#[test]
fn deleted_records_are_reported_without_a_consumer() {
    let broker = start(1, &[]);
    produce(&broker, 0, &["a"; 5]);
    brokerctl(&broker, "group reset g --share --topic t --to-offset 1 --execute", "");
    assert_eq!(broker.metric("broker_share_deleted_unfinished_records"), 0.0);
    brokerctl(&broker, "records delete t --before 4 --execute", "");
    assert_eq!(broker.metric("broker_share_deleted_unfinished_records"), 3.0);
    assert_eq!(Member::join(&broker, "a").fetch(9), [(4, 1)]);
    wait_until(|| broker.metric("broker_share_deleted_unfinished_records") == 0.0);
}

#[test]
fn a_hung_dead_letter_leader_takes_no_memory_from_requests() {
    let cluster =
        RunningCluster::start(1, &["offsets.topic.num.partitions=1", "broker.session.timeout.ms=600000"]);
    let broker = cluster.node(1);
    brokerctl(broker, "topic create t --partitions 8", "");
    (0..8).for_each(|index| produce(broker, index, &["a"]));
    let mut member = Member::join(broker, "a");
    let hung = cluster.join(2, &[]);
    brokerctl(broker, "config set broker 1 cordoned.log.dirs=*", "");
    brokerctl(
        broker,
        "topic create dlq.t --replication-factor 1 --config errors.deadletterqueue.group.enable=true",
        "",
    );
    assert_eq!(json(broker, "topic describe dlq.t")["partitions"][0]["leader"], 2);
    configure(
        broker,
        GROUP_RESOURCE,
        "g",
        &[DEAD_LETTER_CONFIGS[0], ("share.auto.offset.reset", "earliest"), ("share.record.ttl.ms", "1")],
    );
    hung.suspend();
    wait_until(|| member.poll(9, 0) == Ok(vec![]) && broker.metric("broker_share_unfinished_records") == 8.0);
    wait_until(|| {
        assert!(broker.metric("broker_memory_used_bytes") < f64::from(256 << 10));
        broker.metric("broker_share_dead_letter_failures_total") > 0.0
    });
}

#[test]
fn a_dynamic_default_applies_to_groups_within_the_brokers_limit() {
    let broker = start(1, &[]);
    let set = |ms: u32| {
        try_brokerctl(&broker, &format!("config set broker 1 group.share.assignment.interval.ms={ms}"), "")
    };
    assert!(set(15_001).unwrap_err().1.contains("group.share.max.assignment.interval.ms"));
    set(12_345).unwrap();
    assert!(brokerctl(&broker, "config get group g share.assignment.interval.ms", "").contains("12345"));
}

#[test]
fn the_assignor_offload_default_can_be_set_on_a_broker() {
    let broker = start(1, &[]);
    for kind in ["consumer", "share", "streams"] {
        let set = |value| {
            try_brokerctl(
                &broker,
                &format!("config set broker 1 group.{kind}.assignor.offload.enable={value}"),
                "",
            )
        };
        assert!(set("maybe").unwrap_err().1.contains("true or false"));
        set("FALSE").unwrap();
        for (name, value) in
            [(format!("broker 1 group.{kind}"), "FALSE"), (format!("group g {kind}"), "false")]
        {
            let output = brokerctl(&broker, &format!("config get {name}.assignor.offload.enable"), "");
            assert!(output.contains(value), "{name}: {output}");
        }
    }
}
