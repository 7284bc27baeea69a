//! Tests of what is recorded for the requests that applications send too, of old values, and of rate limits.

use protocol::frame::{decode_response, encode_request};
use protocol::messages::*;
use protocol::sasl::plain;
use serde_json::{Value, json};

use super::audit::{ENABLE_TOPIC, changes, read, start};
use super::clients::from_another_host;
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::{RunningBroker, wait_until};

/// Sends a request with the given client id.
fn call<'a, M: protocol::Request<'a>, R>(
    (connection, client_id): (&mut Client, &str),
    request: &M,
    version: i16,
    read: impl for<'r> FnOnce(M::Response<'r>) -> R,
) -> R {
    let frame = encode_request(1, Some(client_id), request, version).expect("encodable").concat();
    let response = connection.call_raw(&frame).expect("a response");
    read(decode_response(&response, version).expect("decodable").1)
}

/// A broker with the topic `t` and the group `g`, which has consumed its two records.
fn start_with_group() -> RunningBroker {
    let broker = start(&["--set=group_initial_rebalance_delay_ms=0", "--set=offsets_topic_num_partitions=1"]);
    brokerctl(&broker, "topic create t --partitions 1", "");
    brokerctl(&broker, "produce t", "a\nb\n");
    brokerctl(&broker, "consume t --group g --count 2", "");
    broker
}

fn records_of(broker: &RunningBroker, operation: &str) -> Vec<Value> {
    read(broker).into_iter().filter(|record| record["operation"] == operation).collect()
}

fn commit(connection: &mut Client, client_id: &str, offset: i64) {
    let mut request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit::OffsetCommitRequestTopic { name: "t".into(), ..Default::default() }],
        ..Default::default()
    };
    let row = offset_commit::OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    request.topics[0].partitions.push(row);
    assert_eq!(
        call((connection, client_id), &request, 7, |response| response.topics[0].partitions[0].error_code),
        0
    );
}

/// Returns the producer id and epoch.
fn init_producer(connection: &mut Client, client_id: &str, id: &str) -> (i64, i16) {
    let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
    wait_until(|| connection.call(&find, 3, |response| response.error_code) == 0);
    let request = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut producer = (-1, -1);
    wait_until(|| {
        producer = call((connection, client_id), &request, 4, |response| {
            (response.producer_id, response.producer_epoch)
        });
        producer.0 >= 0
    });
    producer
}

/// Opens a transaction for offsets of the group `g`.
fn begin_transaction(connection: &mut Client, id: &str, (producer_id, producer_epoch): (i64, i16)) {
    let request = AddOffsetsToTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(connection.call(&request, 3, |response| response.error_code), 0);
}

#[test]
fn a_commit_that_rewinds_is_recorded_whatever_its_client_id() {
    let broker = start_with_group();
    let mut connection = Client::new(&broker);
    [3, 4, 4, 1, 5, 0, 9].into_iter().for_each(|offset| commit(&mut connection, "consumer-1", offset));
    let producer = init_producer(&mut connection, "producer-1", "x");
    begin_transaction(&mut connection, "x", producer);
    let mut request = TxnOffsetCommitRequest {
        transactional_id: "x".into(),
        group_id: "g".into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        topics: vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
            name: "t".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    request.topics[0].partitions.push(Default::default());
    for offset in [10, 7] {
        request.topics[0].partitions[0].committed_offset = offset;
        assert_eq!(connection.call(&request, 3, |response| response.topics[0].partitions[0].error_code), 0);
    }
    let record = |old, new| json!(["OffsetCommit", "g", { "t-0": old }, { "t-0": new }, "success"]);
    let in_transaction = json!(["TxnOffsetCommit", "g", { "t-0": 9 }, { "t-0": 7 }, "running"]);
    assert_eq!(changes(&broker)[1..], [record(2, 3), record(4, 1), record(5, 0), in_transaction]);
}

#[test]
fn a_connections_first_commit_is_recorded_after_a_failed_attempt() {
    let broker = start_with_group();
    let mut connection = Client::new(&broker);
    let mut topic = offset_commit::OffsetCommitRequestTopic { name: "absent".into(), ..Default::default() };
    topic.partitions.push(Default::default());
    let request = OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
    let error_code = |response: OffsetCommitResponse<'_>| response.topics[0].partitions[0].error_code;
    assert_ne!(call((&mut connection, "consumer-1"), &request, 8, error_code), 0);
    [3, 4].into_iter().for_each(|offset| commit(&mut connection, "consumer-1", offset));
    let outcomes = records_of(&broker, "OffsetCommit").into_iter().map(|record| record["outcome"].clone());
    assert_eq!(Vec::from_iter(outcomes), ["failed", "success"]);
}

#[test]
fn removing_another_clients_member_is_recorded_and_leaving_is_not() {
    let broker = start_with_group();
    let mut connection = Client::new(&broker);
    for remover in ["consumer-1", "consumer-2"] {
        let join = JoinGroupRequest {
            group_id: "classic".into(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "test".into(),
            protocols: vec![join_group::JoinGroupRequestProtocol { name: "p".into(), ..Default::default() }],
            ..Default::default()
        };
        let member_id =
            call((&mut connection, "consumer-1"), &join, 3, |response| response.member_id.to_string());
        let leave = LeaveGroupRequest {
            group_id: "classic".into(),
            member_id: member_id.into(),
            ..Default::default()
        };
        assert_eq!(call((&mut connection, remover), &leave, 2, |response| response.error_code), 0);

        let mut heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: "consumer".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        for (client_id, epoch) in [("consumer-1", 0), (remover, -1)] {
            let share = ShareGroupHeartbeatRequest {
                group_id: "share".into(),
                member_id: "m".into(),
                member_epoch: epoch,
                subscribed_topic_names: Some(vec!["t".into()]),
                ..Default::default()
            };
            assert_eq!(call((&mut connection, client_id), &share, 1, |response| response.error_code), 0);
            heartbeat.member_epoch = epoch;
            assert_eq!(call((&mut connection, client_id), &heartbeat, 1, |response| response.error_code), 0);
        }
    }
    let found =
        read(&broker).into_iter().skip(1).map(|record| json!([record["resource"], record["client_id"]]));
    assert_eq!(
        Vec::from_iter(found),
        ["classic", "share", "consumer"].map(|group| json!([group, "consumer-2"]))
    );
}

#[test]
fn removing_a_member_with_its_host_and_client_id_is_recorded_for_another_principal() {
    let broker = start(&[
        "--set=listeners=SASL_PLAINTEXT://127.0.0.1:0",
        r#"--set=bootstrap_users=user_alice="password" user_bob="password""#,
        "--set=sasl_enabled_mechanisms=PLAIN",
        "--set=sasl.plain.without.tls=true",
        "--set=super_users=User:alice;User:bob",
        "--set=group_initial_rebalance_delay_ms=0",
        "--set=offsets_topic_num_partitions=1",
    ]);
    let log_in = |user| {
        let mut connection = Client::new(&broker);
        connection.call(&SaslHandshakeRequest { mechanism: plain::NAME.into() }, 1, |_| ());
        let auth_bytes = plain::Login::message(user, "password").into();
        let login = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
        assert_eq!(connection.call(&login, 1, |response| response.error_code), 0);
        connection
    };
    let mut alice = log_in("alice");
    let find = FindCoordinatorRequest { key: "classic".into(), ..Default::default() };
    wait_until(|| alice.call(&find, 3, |response| response.error_code) == 0);
    for user in ["alice", "bob"] {
        let mut remover = log_in(user);
        let mut join = JoinGroupRequest {
            group_id: "classic".into(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            protocol_type: "test".into(),
            protocols: vec![join_group::JoinGroupRequestProtocol { name: "p".into(), ..Default::default() }],
            ..Default::default()
        };
        wait_until(|| {
            join.member_id = alice.call(&join, 6, |response| response.member_id.to_string()).into();
            !join.member_id.is_empty()
        });
        assert_eq!(alice.call(&join, 6, |response| response.error_code), 0);
        let JoinGroupRequest { group_id, member_id, .. } = join;
        // A heartbeat in the member's name does not make the member the remover's own.
        let heartbeat = HeartbeatRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            ..Default::default()
        };
        remover.call(&heartbeat, 4, |_| ());
        let leave = LeaveGroupRequest { group_id, member_id, ..Default::default() };
        assert_eq!(remover.call(&leave, 2, |response| response.error_code), 0);

        let mut heartbeat = ShareGroupHeartbeatRequest {
            group_id: "share".into(),
            member_id: user.into(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        assert_eq!(alice.call(&heartbeat, 1, |response| response.error_code), 0);
        heartbeat.member_epoch = -1;
        assert_eq!(remover.call(&heartbeat, 1, |response| response.error_code), 0);
    }
    drop(alice);
    let records = read(&restart(broker));
    let found = Vec::from_iter(records.iter().map(|record| json!([record["resource"], record["principal"]])));
    assert_eq!(found, ["classic", "share"].map(|group| json!([group, "User:bob"])));
}

#[test]
fn a_purge_that_fails_for_a_later_topic_does_not_hide_that_topics_first_purge() {
    let broker = start(&[]);
    let mut connection = Client::new(&broker);
    let mut request = DeleteRecordsRequest { topics: vec![Default::default(); 2], ..Default::default() };
    for (topic, name) in request.topics.iter_mut().zip(["a-repartition", "b-repartition"]) {
        topic.name = name.into();
        topic.partitions.push(Default::default());
    }
    for name in ["a-repartition", "b-repartition"] {
        brokerctl(&broker, &format!("topic create {name} --partitions 1"), "");
        call((&mut connection, "app-admin"), &request, 2, |_| ());
    }
    call((&mut connection, "app-admin"), &request, 2, |_| ());
    let outcomes = records_of(&broker, "DeleteRecords").into_iter().map(|record| record["outcome"].clone());
    assert_eq!(Vec::from_iter(outcomes), ["success", "failed", "success", "success"]);
}

#[test]
fn removing_too_many_members_closes_the_connection() {
    let broker = start_with_group();
    let is_served = |count| {
        let members = vec![Default::default(); count];
        let leave = LeaveGroupRequest { group_id: "g".into(), members, ..Default::default() };
        let frame = encode_request(1, None, &leave, 3).expect("encodable").concat();
        Client::new(&broker).call_raw(&frame).is_some()
    };
    assert_eq!([100_000, 100_001].map(is_served), [true, false]);
}

#[test]
fn fencing_another_producer_or_an_open_transaction_is_recorded_and_reusing_an_id_is_not() {
    let broker = start_with_group();
    let mut connection = Client::new(&broker);
    for id in ["a", "b", "a", "b"] {
        init_producer(&mut connection, "producer-1", id);
    }
    init_producer(&mut connection, "producer-2", "a");
    let producer = init_producer(&mut connection, "producer-1", "b");
    begin_transaction(&mut connection, "b", producer);
    init_producer(&mut connection, "producer-1", "b");
    let found = records_of(&broker, "InitProducerId");
    let found =
        Vec::from_iter(found.iter().map(|record| json!([record["resource"], record["old"]["state"]])));
    assert_eq!(found, [json!(["a", "Empty"]), json!(["b", "Ongoing"])]);
}

#[test]
fn only_the_first_purge_of_a_repartition_topic_is_recorded() {
    let broker = start_with_group();
    brokerctl(&broker, "topic create app-repartition --partitions 1", "");
    brokerctl(&broker, "produce app-repartition", "a\nb\nc\nd\n");
    let mut connection = Client::new(&broker);
    let requests = [
        ("app-admin", "app-repartition", 1, true),
        ("app-admin", "app-repartition", 2, false),
        ("adminclient-1", "app-repartition", 3, true),
        ("app-admin", "app-repartition", -1, true),
        ("app-admin", "t", 1, true),
        ("app-admin", "t", 2, true),
    ];
    let mut expected = Vec::new();
    for (client_id, topic, offset, is_recorded) in requests {
        let mut request = DeleteRecordsRequest { topics: vec![Default::default()], ..Default::default() };
        request.topics[0].name = topic.into();
        request.topics[0].partitions.push(Default::default());
        request.topics[0].partitions[0].offset = offset;
        call((&mut connection, client_id), &request, 2, |_| ());
        expected.extend(is_recorded.then(|| json!([topic, offset])));
    }
    let found = records_of(&broker, "DeleteRecords");
    let found = found.iter().map(|record| json!([record["resource"], record["new"]["start_offsets"]["0"]]));
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn deletions_share_offsets_and_moves_have_their_old_values() {
    let broker = start_with_group();
    brokerctl(&broker, "records delete t --before 1 --execute", "");
    brokerctl(&broker, "records delete t --before 2 --execute", "");
    let mut connection = Client::new(&broker);
    let mut reset = AlterShareGroupOffsetsRequest {
        group_id: "s".into(),
        topics: vec![Default::default()],
        ..Default::default()
    };
    reset.topics[0].topic_name = "t".into();
    reset.topics[0].partitions.push(Default::default());
    reset.topics[0].partitions[0].start_offset = 2;
    for _ in 0..2 {
        connection.call(&reset, 0, |_| ());
    }
    let groups_names = vec!["g".into(), "s".into()];
    connection.call(&DeleteGroupsRequest { groups_names, ..Default::default() }, 2, |_| ());
    connection.call(&reset, 0, |_| ());
    let mut deletion = DeleteShareGroupOffsetsRequest {
        group_id: "s".into(),
        topics: vec![Default::default()],
        ..Default::default()
    };
    deletion.topics[0].topic_name = "t".into();
    connection.call(&deletion, 0, |_| ());
    let mut moves = AlterReplicaLogDirsRequest { dirs: vec![Default::default()], ..Default::default() };
    moves.dirs[0].topics.push(Default::default());
    (moves.dirs[0].topics[0].name, moves.dirs[0].topics[0].partitions) = ("t".into(), vec![0]);
    connection.call(&moves, 1, |_| ());
    let directory = connection
        .call(&DescribeLogDirsRequest::default(), 1, |response| response.results[0].log_dir.to_string());

    assert_eq!(
        Vec::from_iter(read(&broker).iter().skip(1).map(|record| record["old"].clone())),
        [
            json!({ "start_offsets": { "0": 0 } }),
            json!({ "start_offsets": { "0": 1 } }),
            json!({ "t-0": null }),
            json!({ "t-0": 2 }),
            json!({ "type": "consumer", "offsets": { "t-0": 2 } }),
            json!({ "type": "share", "offsets": { "t-0": 2 } }),
            json!({ "t-0": null }),
            json!({ "topics": ["t"], "offsets": { "t-0": 2 } }),
            json!({ "log_dirs": { "0": directory } }),
        ]
    );
}

#[test]
fn an_election_that_is_not_needed_is_a_success() {
    let broker = start(&[]);
    brokerctl(&broker, "topic create t", "");
    drop(try_brokerctl(&broker, "partition elect t", ""));
    assert_eq!(records_of(&broker, "ElectLeaders")[0]["outcome"], "success");
}

/// Restarts the broker without an authorizer. The clean stop writes the pending summaries.
fn restart(broker: RunningBroker) -> RunningBroker {
    RunningBroker::start_in(broker.terminate_keeping_data().1, &["--set", ENABLE_TOPIC])
}

fn suppressed(broker: &RunningBroker, operation: &str) -> usize {
    let summaries = records_of(broker, "SuppressRecords");
    summaries.iter().filter_map(|record| record["new"][operation].as_u64()).sum::<u64>() as usize
}

#[test]
fn an_applications_records_are_limited_and_summarized_without_hiding_a_rewind() {
    const COMMITS: usize = 300;
    let broker = start_with_group();
    let (mut connection, client_id) = (Client::new(&broker), "admin".repeat(200));
    (0..COMMITS).for_each(|_| commit(&mut connection, &client_id, 2));
    commit(&mut connection, &client_id, 1);
    drop(connection);
    let broker = restart(broker);
    let records = records_of(&broker, "OffsetCommit");
    assert!(records.len() < COMMITS, "{}", records.len());
    assert_eq!(records.len() + suppressed(&broker, "OffsetCommit"), COMMITS + 1);
    assert_eq!(records.last().expect("a record")["new"], json!({ "t-0": 1 }));
}

#[test]
fn large_denials_do_not_hide_other_denials() {
    let broker =
        start(&["--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]);
    let deletion = |prefix: &str, count| DeleteTopicsRequest {
        topic_names: (0..count).map(|number| format!("{prefix}{number}").into()).collect(),
        ..Default::default()
    };
    let mut connection = Client::new(&broker);
    connection.call(&deletion("large", 5_000), 5, |_| ());
    connection.call(&deletion("same", 1), 5, |_| ());
    (0..50).for_each(|_| connection.call(&deletion(&"flood".repeat(40), 100), 5, |_| ()));
    from_another_host(broker.kafka).call(&deletion("other", 1), 5, |_| ()).expect("a response");
    drop(connection);
    let broker = restart(broker);
    let records = records_of(&broker, "DeleteTopics");
    for name in ["large0", "same0", "other0"] {
        assert!(records.iter().any(|record| record["resource"] == name), "{name}");
    }
    assert_eq!(records.len() + suppressed(&broker, "DeleteTopics"), 10_002);
}
