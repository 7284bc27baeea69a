//! Tests of streams groups: internal topics, permissions, failover, offsets by topic id, and operator tools.

use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::streams_group_heartbeat::{KeyValue, Subtopology, TopicInfo, Topology};
use protocol::messages::*;
use serde_json::json;
use uuid::Uuid;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::get;
use crate::harness::{RunningBroker, wait_until};
use crate::security;

const SETTINGS: [&str; 4] = [
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
    "group.streams.num.standby.replicas=1",
    "offsets.topic.num.partitions=1",
];

fn flags() -> Vec<&'static str> {
    SETTINGS.into_iter().flat_map(|setting| ["--set", setting]).collect()
}

/// A heartbeat that joins group `g` with its own process id. The topology reads `t` and has the given
/// changelogs.
pub(crate) fn join_request(
    member: &'static str,
    changelogs: &[&'static str],
) -> StreamsGroupHeartbeatRequest<'static> {
    let compact = KeyValue { key: "cleanup.policy".into(), value: "compact".into(), ..Default::default() };
    let changelogs = changelogs.iter().map(|&name| TopicInfo {
        name: name.into(),
        topic_configs: vec![compact.clone()],
        ..Default::default()
    });
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: changelogs.collect(),
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        process_id: Some(member.into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

fn heartbeat_request(member: &'static str, member_epoch: i32) -> StreamsGroupHeartbeatRequest<'static> {
    StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

fn error_of(client: &mut Client, request: &StreamsGroupHeartbeatRequest<'_>) -> ErrorCode {
    client.call(request, 1, |response| ErrorCode(response.error_code))
}

fn describe_error(client: &mut Client) -> ErrorCode {
    let request = StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    client.call(&request, 1, |response| ErrorCode(response.groups[0].error_code))
}

/// Waits until the group has a coordinator, and returns its id.
pub(crate) fn find_coordinator(client: &mut Client) -> usize {
    let request = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    let mut id = -1;
    wait_until(|| {
        id = client.call(&request, 6, |response| response.coordinators[0].node_id);
        id >= 0
    });
    id as usize
}

/// Repeats a join until it succeeds without a status. Returns the member epoch.
fn join_until_ready(client: &mut Client, request: &StreamsGroupHeartbeatRequest<'_>) -> i32 {
    let mut epoch = 0;
    wait_until(|| {
        client.call(request, 1, |response| {
            epoch = response.member_epoch;
            response.error_code == 0 && response.status.is_some_and(|status| status.is_empty())
        })
    });
    epoch
}

#[test]
fn a_group_gets_its_topics_and_standbys_and_survives_a_coordinator_failover() {
    let mut cluster =
        RunningCluster::start(3, &[&SETTINGS[..], &["offsets.topic.replication.factor=3"]].concat());
    let mut client = Client::new(cluster.node(1));
    let coordinator = find_coordinator(&mut client);
    brokerctl(cluster.node(1), "topic create t --partitions 2 --replication-factor 3", "");
    let mut client = Client::new(cluster.node(coordinator));
    // A join reports no tasks, which completes any revocation.
    let [.., epoch] = ["a", "b", "a", "b"]
        .map(|member| join_until_ready(&mut client, &join_request(member, &["g-changelog"])));
    let topic = json(cluster.node(coordinator), "topic describe g-changelog");
    assert_eq!(topic["partitions"].as_array().map(Vec::len), Some(2));
    assert!(topic.to_string().contains("\"compact\""), "{topic}");

    let (_, metrics) = cluster.node(coordinator).http_get("/metrics");
    assert!(metrics.contains(r#"group_count{protocol="streams",state="stable"} 1"#));
    let other = cluster.running().into_iter().find(|id| *id != coordinator).expect("three nodes");
    let group = get(cluster.node(other), "/v1/group?id=g");
    assert_eq!((&group["type"], &group["members"][0]["standby"]), (&json!("streams"), &json!({"t": [1]})));
    let text = brokerctl(cluster.node(other), "group describe g", "");
    assert!(
        text.contains("streams   Stable   assignor sticky") && text.contains("t:0 (standby t:1)"),
        "{text}"
    );
    let members = json(cluster.node(other), "group describe g")["members"].clone();

    cluster.kill(coordinator);
    wait_until(|| {
        cluster
            .running()
            .into_iter()
            .any(|id| error_of(&mut Client::new(cluster.node(id)), &heartbeat_request("b", epoch)).is_none())
    });
    assert_eq!(json(cluster.node(other), "group describe g")["members"], members);
}

#[test]
fn internal_topics_need_the_permissions_of_the_member() {
    let (broker, mut operator) = security::start_with(&flags());
    security::create_topic(&broker, &mut operator);
    let [read, describe_source, describe, create] = [
        (ResourceType::Group, Operation::Read, "g"),
        (ResourceType::Topic, Operation::Describe, "t"),
        (ResourceType::Topic, Operation::Describe, "g-changelog"),
        (ResourceType::Topic, Operation::Create, "g-changelog"),
    ]
    .map(|permission| security::anonymous_acl(&permission));
    operator.add_acls(&[read, describe_source, describe.clone()]).expect("added");
    let mut client = Client::new(&broker);
    find_coordinator(&mut client);
    let mut request = join_request("a", &["g-changelog"]);
    request.topology.as_mut().expect("a join").epoch = 1;
    wait_until(|| {
        client.call(&request, 1, |response| {
            format!("{:?}", response.status).contains("g-changelog: Authorization failed")
        })
    });
    operator.add_acls(&[create]).expect("added");
    join_until_ready(&mut client, &request);
    assert_eq!(describe_error(&mut client), ErrorCode::NONE);

    operator.remove_acls(&[describe]).expect("removed");
    assert_eq!(describe_error(&mut client), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    // A stale topology that omits the topic does not avoid the check.
    assert_eq!(error_of(&mut client, &join_request("b", &[])), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn the_protocol_needs_its_setting_and_its_feature() {
    let without_setting =
        RunningBroker::start(&["--set", "group.coordinator.rebalance.protocols=classic,consumer"]);
    let without_feature = RunningBroker::start(&[]);
    let downgrade = update_features::FeatureUpdateKey {
        feature: "streams.version".into(),
        upgrade_type: 2,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![downgrade], ..Default::default() };
    assert_eq!(Client::new(&without_feature).call(&request, 2, |response| response.error_code), 0);
    for broker in [without_setting, without_feature] {
        let mut client = Client::new(&broker);
        assert_eq!(error_of(&mut client, &join_request("a", &[])), ErrorCode::UNSUPPORTED_VERSION);
        assert_eq!(describe_error(&mut client), ErrorCode::UNSUPPORTED_VERSION);
    }
}

#[test]
fn offsets_are_committed_by_topic_id_and_deleted_with_their_group() {
    let broker = RunningBroker::start(&flags());
    let mut client = Client::new(&broker);
    client.create_topic(7, "t", 1, &[]);
    let topic_id = client.call(&MetadataRequest { topics: None, ..Default::default() }, 12, |response| {
        response.topics.iter().find(|topic| topic.name.as_deref() == Some("t")).expect("created").topic_id
    });
    find_coordinator(&mut client);
    let epoch = join_until_ready(&mut client, &join_request("a", &[]));
    let (ids, unknown) = ([Uuid::from_u128(9), topic_id], ErrorCode::UNKNOWN_TOPIC_ID.code());
    let partition = offset_commit::OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() };
    let topics = ids.map(|topic_id| offset_commit::OffsetCommitRequestTopic {
        topic_id,
        partitions: vec![partition.clone()],
        ..Default::default()
    });
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        member_id: "a".into(),
        generation_id_or_member_epoch: epoch,
        topics: topics.into(),
        ..Default::default()
    };
    let results: Vec<_> = client.call(&commit, 10, |response| {
        response.topics.iter().map(|topic| (topic.topic_id, topic.partitions[0].error_code)).collect()
    });
    assert_eq!(results, [(ids[0], unknown), (topic_id, 0)]);

    let fetch = |topics| -> Vec<_> {
        let group =
            offset_fetch::OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
        Client::new(&broker).call(
            &OffsetFetchRequest { groups: vec![group], ..Default::default() },
            10,
            |response| {
                response.groups[0]
                    .topics
                    .iter()
                    .map(|topic| {
                        (topic.topic_id, topic.partitions[0].committed_offset, topic.partitions[0].error_code)
                    })
                    .collect()
            },
        )
    };
    let topics = ids.map(|topic_id| offset_fetch::OffsetFetchRequestTopics {
        topic_id,
        partition_indexes: vec![0],
        ..Default::default()
    });
    assert_eq!(fetch(Some(topics.into())), [(ids[0], -1, unknown), (topic_id, 7, 0)]);
    assert_eq!(fetch(None), [(topic_id, 7, 0)]);

    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    client.call(&delete, 3, |response| {
        assert_eq!(response.results[0].error_message.as_deref(), Some(ErrorCode::NON_EMPTY_GROUP.message()))
    });
    assert_eq!(error_of(&mut client, &heartbeat_request("a", -1)), ErrorCode::NONE);
    assert_eq!(client.call(&delete, 3, |response| response.results[0].error_code), 0);
    assert_eq!((describe_error(&mut client), fetch(None)), (ErrorCode::GROUP_ID_NOT_FOUND, vec![]));
}
