//! Tests of consumer groups: membership, offsets, admin requests and recovery after kill -9.

use std::time::Instant;

use crate::client::Client;
use crate::harness::{DEADLINE, RunningBroker, metric_sum, wait_until};
use protocol::ErrorCode;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_group_heartbeat::{self, ConsumerGroupHeartbeatRequest};
use protocol::messages::delete_groups::DeleteGroupsRequest;
use protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::describe_groups::DescribeGroupsRequest;
use protocol::messages::find_coordinator::FindCoordinatorRequest;
use protocol::messages::heartbeat::HeartbeatRequest;
use protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse};
use protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::list_groups::ListGroupsRequest;
use protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::Few;
use protocol::wire::Records;
use uuid::Uuid;

const TOPIC: &str = "t";
const JOIN_VERSION: i16 = 9;
/// Flags that disable rebalance and assignment delays and allow short session timeouts.
const FAST_REBALANCE_FLAGS: [&str; 6] = [
    "--set",
    "group.consumer.assignment.interval.ms=0",
    "--set",
    "group.initial.rebalance.delay.ms=0",
    "--set",
    "group.min.session.timeout.ms=100",
];

fn start(cores: &str) -> RunningBroker {
    RunningBroker::start(&[&["--cores", cores], &FAST_REBALANCE_FLAGS[..]].concat())
}

fn start_in(dir: tempfile::TempDir, cores: &str) -> RunningBroker {
    RunningBroker::start_in(dir, &[&["--cores", cores], &FAST_REBALANCE_FLAGS[..]].concat())
}

fn find_coordinator(client: &mut Client, group: &str) -> (ErrorCode, i32) {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    client.call(&request, 6, |response| {
        (ErrorCode(response.coordinators[0].error_code), response.coordinators[0].port)
    })
}

/// Retries `send` while it returns COORDINATOR_LOAD_IN_PROGRESS.
fn retry_while_loading<R>(mut send: impl FnMut() -> (ErrorCode, R)) -> (ErrorCode, R) {
    let mut outcome = send();
    wait_until(|| {
        if outcome.0 == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
            outcome = send();
        }
        outcome.0 != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
    });
    outcome
}

fn join_request<'a>(group: &'a str, member: &'a str, session_timeout_ms: i32) -> JoinGroupRequest<'a> {
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms,
        rebalance_timeout_ms: 60_000,
        member_id: member.into(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: b"subscription"[..].into(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// An owned copy of the relevant fields of a JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
struct JoinResult {
    error: ErrorCode,
    generation: i32,
    member: String,
    leader: String,
    members: Vec<String>,
}

impl From<JoinGroupResponse<'_>> for JoinResult {
    fn from(response: JoinGroupResponse<'_>) -> Self {
        JoinResult {
            error: ErrorCode(response.error_code),
            generation: response.generation_id,
            member: response.member_id.to_string(),
            leader: response.leader.to_string(),
            members: response.members.iter().map(|member| member.member_id.to_string()).collect(),
        }
    }
}

fn join(client: &mut Client, group: &str, member: &str, session_timeout_ms: i32) -> JoinResult {
    let call_join = |member: &str, client: &mut Client| {
        client.call(&join_request(group, member, session_timeout_ms), JOIN_VERSION, |response| {
            JoinResult::from(response)
        })
    };
    let first = call_join(member, client);
    match first.error {
        ErrorCode::MEMBER_ID_REQUIRED => call_join(&first.member, client),
        _ => first,
    }
}

fn sync(client: &mut Client, group: &str, joined: &JoinResult) -> (ErrorCode, Vec<u8>) {
    let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
        member_id: member.as_str().into(),
        assignment: member.as_bytes().into(),
        ..Default::default()
    });
    let request = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation,
        member_id: joined.member.as_str().into(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: assignments.collect(),
        ..Default::default()
    };
    client.call(&request, 5, |response| (ErrorCode(response.error_code), response.assignment.to_vec()))
}

fn heartbeat(client: &mut Client, group: &str, joined: &JoinResult) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: group.into(),
        generation_id: joined.generation,
        member_id: joined.member.as_str().into(),
        ..Default::default()
    };
    client.call(&request, 4, |response| ErrorCode(response.error_code))
}

fn commit(
    client: &mut Client,
    group: &str,
    member: Option<&JoinResult>,
    topic: &str,
    offsets: &[(i32, i64)],
) -> Vec<(i32, ErrorCode)> {
    let row = |&(partition_index, committed_offset): &(i32, i64)| OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_metadata: Some("note".into()),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: member.map_or(-1, |joined| joined.generation),
        member_id: member.map_or("", |joined| &joined.member).into(),
        topics: vec![OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: offsets.iter().map(row).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    client.call(&request, 9, |response| {
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| (row.partition_index, ErrorCode(row.error_code))).collect()
    })
}

/// Returns the committed (topic, partition, offset) entries of each group, in the order of `groups`.
fn fetch_all(client: &mut Client, groups: &[&str]) -> Vec<Vec<(String, i32, i64)>> {
    let send = || {
        let requested_groups = groups.iter().map(|group| OffsetFetchRequestGroup {
            group_id: (*group).into(),
            topics: None,
            ..Default::default()
        });
        let request = OffsetFetchRequest { groups: requested_groups.collect(), ..Default::default() };
        client.call(&request, 9, |response| {
            let first_error = response
                .groups
                .iter()
                .map(|group| ErrorCode(group.error_code))
                .find(|error| error.is_err())
                .unwrap_or(ErrorCode::NONE);
            let offsets = response.groups.iter().map(|group| {
                let mut rows: Vec<_> = group
                    .topics
                    .iter()
                    .flat_map(|topic| {
                        topic
                            .partitions
                            .iter()
                            .map(|row| (topic.name.to_string(), row.partition_index, row.committed_offset))
                    })
                    .collect();
                rows.sort();
                rows
            });
            (first_error, offsets.collect())
        })
    };
    let (error, offsets) = retry_while_loading(send);
    assert_eq!(error, ErrorCode::NONE);
    offsets
}

/// Returns the (error, state, member count) of each group.
fn describe(client: &mut Client, groups: &[&str]) -> Vec<(ErrorCode, String, usize)> {
    let request = DescribeGroupsRequest {
        groups: groups.iter().map(|group| (*group).into()).collect(),
        ..Default::default()
    };
    client.call(&request, 6, |response| {
        let groups = response.groups.iter();
        groups
            .map(|group| (ErrorCode(group.error_code), group.group_state.to_string(), group.members.len()))
            .collect()
    })
}

fn list(client: &mut Client) -> Vec<String> {
    let mut groups = client.call(&ListGroupsRequest::default(), 5, |response| {
        assert_eq!(response.error_code, 0);
        response.groups.iter().map(|group| group.group_id.to_string()).collect::<Vec<_>>()
    });
    groups.sort();
    groups
}

#[test]
fn a_group_of_two_rebalances_commits_and_survives_kill_9() {
    let broker = start("0-1");
    let mut first = Client::new(&broker);
    first.create_topic(7, TOPIC, 4, &[]);
    assert_eq!(find_coordinator(&mut first, "g"), (ErrorCode::NONE, i32::from(broker.kafka.port())));
    let first_join = join(&mut first, "g", "", 30_000);
    assert_eq!((first_join.error, first_join.generation), (ErrorCode::NONE, 1));
    assert_eq!(first_join.members, std::slice::from_ref(&first_join.member));
    assert_eq!(sync(&mut first, "g", &first_join), (ErrorCode::NONE, first_join.member.clone().into_bytes()));

    // The second member's join waits until the first has rejoined.
    let mut second = Client::new(&broker);
    let waiting = std::thread::spawn(move || {
        let joined = join(&mut second, "g", "", 30_000);
        let synced = sync(&mut second, "g", &joined);
        (second, joined, synced)
    });
    wait_until(|| heartbeat(&mut first, "g", &first_join) == ErrorCode::REBALANCE_IN_PROGRESS);
    let leader = join(&mut first, "g", &first_join.member, 30_000);
    assert_eq!((leader.error, leader.generation, leader.members.len()), (ErrorCode::NONE, 2, 2));
    assert_eq!(leader.leader, leader.member);
    let synced = sync(&mut first, "g", &leader);
    let (mut second, follower, follower_synced) = waiting.join().expect("it has joined");
    assert_eq!((follower.error, follower.generation, follower.members.len()), (ErrorCode::NONE, 2, 0));
    assert_eq!(synced, (ErrorCode::NONE, leader.member.clone().into_bytes()));
    assert_eq!(follower_synced, (ErrorCode::NONE, follower.member.clone().into_bytes()));
    assert_eq!(describe(&mut second, &["g"]), [(ErrorCode::NONE, "Stable".to_owned(), 2)]);

    let success = [(0, ErrorCode::NONE), (3, ErrorCode::NONE)];
    assert_eq!(commit(&mut first, "g", Some(&leader), TOPIC, &[(0, 10), (3, 13)]), success);
    assert_eq!(commit(&mut second, "g", Some(&follower), TOPIC, &[(1, 11)]), [(1, ErrorCode::NONE)]);
    assert_eq!(
        commit(&mut first, "g", Some(&first_join), TOPIC, &[(0, 9)]),
        [(0, ErrorCode::ILLEGAL_GENERATION)],
        "a stale generation"
    );

    // Both members, their generation and their offsets survive a crash.
    let broker = start_in(broker.kill(), "0-1");
    let (mut first, mut second) = (Client::new(&broker), Client::new(&broker));
    let committed = vec![(TOPIC.to_owned(), 0, 10), (TOPIC.to_owned(), 1, 11), (TOPIC.to_owned(), 3, 13)];
    assert_eq!(fetch_all(&mut first, &["g"]), [committed]);
    assert_eq!(heartbeat(&mut first, "g", &leader), ErrorCode::NONE);
    assert_eq!(heartbeat(&mut second, "g", &follower), ErrorCode::NONE);
    assert_eq!(sync(&mut second, "g", &follower).0, ErrorCode::NONE);
    assert_eq!(commit(&mut second, "g", Some(&follower), TOPIC, &[(1, 21)]), [(1, ErrorCode::NONE)]);

    // One member leaves, and the other rebalances alone.
    let leave = LeaveGroupRequest {
        group_id: "g".into(),
        members: vec![MemberIdentity { member_id: follower.member.as_str().into(), ..Default::default() }],
        ..Default::default()
    };
    let leave_errors = second.call(&leave, 5, |response| {
        (ErrorCode(response.error_code), ErrorCode(response.members[0].error_code))
    });
    assert_eq!(leave_errors, (ErrorCode::NONE, ErrorCode::NONE));
    assert_eq!(heartbeat(&mut first, "g", &leader), ErrorCode::REBALANCE_IN_PROGRESS);
    let rejoined = join(&mut first, "g", &leader.member, 30_000);
    assert_eq!((rejoined.generation, rejoined.members.len()), (3, 1));
    assert_eq!(sync(&mut first, "g", &rejoined).0, ErrorCode::NONE);

    // The state survives a restart with a different number of cores.
    let (code, dir) = broker.terminate_keeping_data();
    assert_eq!(code, Some(0));
    let broker = start_in(dir, "0");
    let mut first = Client::new(&broker);
    let committed = vec![(TOPIC.to_owned(), 0, 10), (TOPIC.to_owned(), 1, 21), (TOPIC.to_owned(), 3, 13)];
    assert_eq!(fetch_all(&mut first, &["g"]), [committed]);
    assert_eq!(heartbeat(&mut first, "g", &rejoined), ErrorCode::NONE);
}

#[test]
fn a_member_is_removed_when_its_session_times_out() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    find_coordinator(&mut client, "g");
    let joined = join(&mut client, "g", "", 100);
    assert_eq!(sync(&mut client, "g", &joined).0, ErrorCode::NONE);
    wait_until(|| describe(&mut client, &["g"]) == [(ErrorCode::NONE, "Empty".to_owned(), 0)]);
    assert_eq!(heartbeat(&mut client, "g", &joined), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn many_groups_are_spread_over_the_cores_and_none_of_their_offsets_is_lost() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 2, &[]);
    client.create_topic(7, "gone", 1, &[]);
    find_coordinator(&mut client, "g");
    let names: Vec<String> = (0..200).map(|n| format!("group-{n}")).collect();
    for (n, name) in names.iter().enumerate() {
        let n = n as i64;
        assert_eq!(commit(&mut client, name, None, TOPIC, &[(0, n), (1, 2 * n)]).len(), 2);
        assert_eq!(commit(&mut client, name, None, "gone", &[(0, n)]), [(0, ErrorCode::NONE)]);
    }
    let groups: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut sorted = names.clone();
    sorted.sort();
    assert_eq!(list(&mut client), sorted);
    // Deleting a topic deletes its offsets.
    let by_name = DeleteTopicState { name: Some("gone".into()), ..Default::default() };
    let delete = DeleteTopicsRequest { topics: vec![by_name], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.call(&delete, 6, |response| response.responses[0].error_code), 0);
    let expected: Vec<Vec<_>> =
        (0..200).map(|n| vec![(TOPIC.to_owned(), 0, n), (TOPIC.to_owned(), 1, 2 * n)]).collect();
    wait_until(|| fetch_all(&mut client, &groups) == expected);
    let (_, metrics) = broker.http_get("/metrics");
    assert_eq!(metric_sum(&metrics, "kafka_server_group_coordinator_metrics_num_offsets"), 400.0);
    assert_eq!(metric_sum(&metrics, "kafka_server_group_coordinator_metrics_group_count"), 200.0);

    let mut dir = broker.kill();
    for cores in ["0-1", "0"] {
        let broker = start_in(dir, cores);
        assert_eq!(fetch_all(&mut Client::new(&broker), &groups), expected);
        dir = broker.kill();
    }
}

#[test]
fn administrators_list_describe_and_delete_groups_and_offsets() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 2, &[]);
    let unknown = describe(&mut client, &["a"]);
    assert_eq!(unknown[0].0, ErrorCode::NOT_COORDINATOR, "no FindCoordinator request was sent yet");
    assert_eq!(list(&mut client), Vec::<String>::new());
    find_coordinator(&mut client, "a");
    let success = |partition| (partition, ErrorCode::NONE);
    assert_eq!(commit(&mut client, "a", None, TOPIC, &[(0, 1), (1, 2)]), [success(0), success(1)]);
    assert_eq!(commit(&mut client, "b", None, TOPIC, &[(0, 3)]), [success(0)]);
    let missing = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(commit(&mut client, "a", None, TOPIC, &[(0, 4), (7, 5)]), [(7, missing), success(0)]);
    assert_eq!(commit(&mut client, "a", None, "missing", &[(0, 4)]), [(0, missing)]);
    let member = join(&mut client, "busy", "", 30_000);
    assert_eq!(list(&mut client), ["a", "b", "busy"]);
    assert_eq!(
        describe(&mut client, &["a", "none", "busy"]),
        [
            (ErrorCode::NONE, "Empty".to_owned(), 0),
            (ErrorCode::GROUP_ID_NOT_FOUND, "Dead".to_owned(), 0),
            (ErrorCode::NONE, "CompletingRebalance".to_owned(), 1)
        ]
    );
    assert_eq!(member.error, ErrorCode::NONE);

    let partition = |partition_index| OffsetDeleteRequestPartition { partition_index };
    let topic = OffsetDeleteRequestTopic { name: TOPIC.into(), partitions: vec![partition(0), partition(9)] };
    let delete = OffsetDeleteRequest { group_id: "a".into(), topics: vec![topic] };
    let deleted = client.call(&delete, 0, |response| {
        assert_eq!(response.error_code, 0);
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| (row.partition_index, ErrorCode(row.error_code))).collect::<Vec<_>>()
    });
    assert_eq!(deleted, [success(0), (9, missing)]);
    let requested_topic =
        OffsetFetchRequestTopics { name: TOPIC.into(), partition_indexes: vec![0, 1], ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: "a".into(),
        topics: Some(vec![requested_topic]),
        ..Default::default()
    };
    let fetch = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    let offsets = client.call(&fetch, 9, |response| {
        let rows = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| (row.committed_offset, row.error_code)).collect::<Vec<_>>()
    });
    assert_eq!(offsets, [(-1, 0), (2, 0)]);

    let delete = DeleteGroupsRequest {
        groups_names: vec!["busy".into(), "none".into(), "a".into()],
        ..Default::default()
    };
    let deleted = client.call(&delete, 2, |response| {
        let results = response.results.iter();
        results.map(|row| (row.group_id.to_string(), ErrorCode(row.error_code))).collect::<Vec<_>>()
    });
    let expected = [
        ("busy", ErrorCode::NON_EMPTY_GROUP),
        ("none", ErrorCode::GROUP_ID_NOT_FOUND),
        ("a", ErrorCode::NONE),
    ];
    assert_eq!(deleted, expected.map(|(name, error)| (name.to_owned(), error)));
    let broker = start_in(broker.kill(), "0-1");
    let mut client = Client::new(&broker);
    assert_eq!(fetch_all(&mut client, &["a"]), [vec![]]);
    assert_eq!(list(&mut client), ["b"], "a group without a completed rebalance is not persisted");
}

#[test]
fn a_group_whose_tombstones_exceed_one_batch_is_deleted() {
    let broker = start("0");
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 200, &[]);
    find_coordinator(&mut client, "wide");
    let offsets: Vec<_> = (0..200).map(|partition| (partition, 7)).collect();
    let committed = commit(&mut client, "wide", None, TOPIC, &offsets);
    assert!(committed.iter().all(|(_, error)| error.is_none()), "{committed:?}");
    let size_limit = AlterableConfig {
        name: "max.message.bytes".into(),
        config_operation: 0,
        value: Some("2000".into()),
        ..Default::default()
    };
    let alter = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: "__consumer_offsets".into(),
            configs: vec![size_limit],
            ..Default::default()
        }],
        ..Default::default()
    };
    client.call(&alter, 1, |response| assert_eq!(response.responses[0].error_code, 0));
    let delete = DeleteGroupsRequest { groups_names: vec!["wide".into()], ..Default::default() };
    client.call(&delete, 2, |response| assert_eq!(response.results[0].error_code, 0));
    assert_eq!(fetch_all(&mut client, &["wide"]), [vec![]]);
    let broker = start_in(broker.kill(), "0");
    let mut client = Client::new(&broker);
    assert_eq!(fetch_all(&mut client, &["wide"]), [vec![]]);
    assert_eq!(list(&mut client), Vec::<String>::new());
}

#[test]
fn the_offsets_topic_is_internal_and_rejects_producers() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    find_coordinator(&mut client, "g");
    let name = "__consumer_offsets";
    let requested_topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![requested_topic]), ..Default::default() };
    let topic = client.call(&request, 12, |response| {
        (response.topics[0].error_code, response.topics[0].is_internal, response.topics[0].partitions.len())
    });
    assert_eq!(topic, (0, true, 50));
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, Some(b"key"), Some(b"value"), &[]);
    let batch = builder.build().expect("small");
    let partition =
        PartitionProduceData { index: 0, records: Some(Records::Borrowed(&batch)), ..Default::default() };
    let data =
        TopicProduceData { name: name.into(), partition_data: Few::one(partition), ..Default::default() };
    let produce =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(data), ..Default::default() };
    let error = client
        .call(&produce, 9, |response| ErrorCode(response.responses[0].partition_responses[0].error_code));
    assert_eq!(error, ErrorCode::INVALID_TOPIC_EXCEPTION);
}

/// Sends a ConsumerGroupHeartbeat. Returns the error, the member epoch and, if the response has an
/// assignment, the partitions of `TOPIC`.
fn consumer_heartbeat(
    client: &mut Client,
    group: &str,
    member: &str,
    epoch: i32,
    owned: Option<(Uuid, &[i32])>,
) -> (ErrorCode, i32, Option<Vec<i32>>) {
    let is_new = epoch == 0;
    let owned = owned.map(|(topic_id, partitions)| consumer_group_heartbeat::TopicPartitions {
        topic_id,
        partitions: partitions.to_vec(),
        ..Default::default()
    });
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        member_epoch: epoch,
        rebalance_timeout_ms: if is_new { 60_000 } else { -1 },
        subscribed_topic_names: is_new.then(|| vec![TOPIC.into()]),
        topic_partitions: if is_new { Some(Vec::new()) } else { owned.map(|owned| vec![owned]) },
        ..Default::default()
    };
    client.call(&request, 1, |response| {
        let assigned = response.assignment.map(|assignment| {
            let mut partitions: Vec<i32> =
                assignment.topic_partitions.iter().flat_map(|topic| topic.partitions.clone()).collect();
            partitions.sort();
            partitions
        });
        (ErrorCode(response.error_code), response.member_epoch, assigned)
    })
}

#[test]
fn a_consumer_group_gets_server_side_assignments_and_survives_kill_9() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    client.create_topic(7, TOPIC, 4, &[]);
    let requested_topic = MetadataRequestTopic { name: Some(TOPIC.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![requested_topic]), ..Default::default() };
    let topic_id = client.call(&request, 12, |response| response.topics[0].topic_id);
    find_coordinator(&mut client, "c");
    let (first, second) = ("11111111111111111111AA", "22222222222222222222AA");
    assert_eq!(
        consumer_heartbeat(&mut client, "c", first, 0, None),
        (ErrorCode::NONE, 1, Some(vec![0, 1, 2, 3]))
    );
    let owned = consumer_heartbeat(&mut client, "c", first, 1, Some((topic_id, &[0, 1, 2, 3])));
    assert_eq!((owned.0, owned.1), (ErrorCode::NONE, 1));
    // The second member gets its half once the first has revoked it.
    assert_eq!(consumer_heartbeat(&mut client, "c", second, 0, None).0, ErrorCode::NONE);
    let (_, epoch, retained) = consumer_heartbeat(&mut client, "c", first, 1, None);
    let retained = retained.expect("a reduced assignment");
    assert_eq!((epoch, retained.len()), (1, 2));
    let revoked = consumer_heartbeat(&mut client, "c", first, 1, Some((topic_id, &retained)));
    assert_eq!((revoked.0, revoked.1), (ErrorCode::NONE, 2));

    let broker = start_in(broker.kill(), "0-1");
    let mut client = Client::new(&broker);
    let (error, (epoch, assigned)) = retry_while_loading(|| {
        let (error, epoch, assigned) = consumer_heartbeat(&mut client, "c", second, 2, None);
        (error, (epoch, assigned))
    });
    let mut all = [retained.clone(), assigned.expect("the revoked partitions")].concat();
    all.sort();
    assert_eq!((error, epoch, all), (ErrorCode::NONE, 2, vec![0, 1, 2, 3]));
    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec!["c".into(), "none".into()], ..Default::default() };
    let described = client.call(&describe, 1, |response| {
        let groups = response.groups.iter();
        groups.map(|group| (ErrorCode(group.error_code), group.members.len())).collect::<Vec<_>>()
    });
    assert_eq!(described, [(ErrorCode::NONE, 2), (ErrorCode::GROUP_ID_NOT_FOUND, 0)]);
    for (member, remaining) in [(first, 1), (second, 0)] {
        assert_eq!(consumer_heartbeat(&mut client, "c", member, -1, None).0, ErrorCode::NONE);
        let described = client.call(&describe, 1, |response| response.groups[0].members.len());
        assert_eq!(described, remaining);
    }
}

/// Sends a JoinGroup request without waiting for the response.
fn send_join(client: &mut Client, group: &str, member: &str) {
    let request = join_request(group, member, 30_000);
    client.send_raw(&encode_request(7, Some("test"), &request, JOIN_VERSION).expect("encodable").concat());
}

fn requests_waiting(broker: &RunningBroker) -> f64 {
    broker.metric("broker_group_requests_waiting")
}

#[test]
fn a_waiting_join_is_dropped_with_its_connection_and_gets_an_error_at_shutdown() {
    let broker = start("0-1");
    let mut client = Client::new(&broker);
    find_coordinator(&mut client, "g");
    let first = join(&mut client, "g", "", 30_000);
    assert_eq!(sync(&mut client, "g", &first).0, ErrorCode::NONE);
    // Use several connections, so that they land both on the group's shard and on the other.
    for _ in 0..8 {
        let mut other = Client::new(&broker);
        let id = other.call(&join_request("g", "", 30_000), JOIN_VERSION, |r| r.member_id.to_string());
        send_join(&mut other, "g", &id);
        wait_until(|| requests_waiting(&broker) == 1.0);
        drop(other);
        wait_until(|| requests_waiting(&broker) == 0.0);
    }
    let mut last = Client::new(&broker);
    let id = last.call(&join_request("g", "", 30_000), JOIN_VERSION, |r| r.member_id.to_string());
    send_join(&mut last, "g", &id);
    wait_until(|| requests_waiting(&broker) == 1.0);
    let started = Instant::now();
    assert_eq!(broker.terminate(), Some(0));
    assert!(started.elapsed() < DEADLINE);
    let frame = last.receive_raw().expect("a response");
    let (_, response) = decode_response::<JoinGroupResponse<'_>>(&frame, JOIN_VERSION).expect("decodable");
    assert_eq!(ErrorCode(response.error_code), ErrorCode::NOT_COORDINATOR);
}
