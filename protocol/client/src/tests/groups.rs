//! Coordinators that move, membership, and the check before an offset reset.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::messages::consumer_group_heartbeat::{AssignedTopicPartitions, Assignment};
use protocol::messages::delete_groups::DeletableGroupResult;
use protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use protocol::messages::*;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Call, Cluster, Reply, TIMEOUT, run};
use crate::{ClientError, CoordinatorType, Heartbeat, Member, OFFSETS_TOPIC, TopicPartition, Transport};

fn delete_groups_response(call: &Call, code: ErrorCode) -> Reply {
    let results = vec![DeletableGroupResult { error_code: code.0, ..Default::default() }];
    call.reply(&DeleteGroupsResponse { results, ..Default::default() })
}

#[test]
fn requests_follow_a_coordinator_that_moves_and_loads() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::DeleteGroups, |cluster, call| {
        cluster.coordinator.set(2);
        let codes = [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];
        delete_groups_response(
            call,
            codes.get(cluster.calls(ApiKey::DeleteGroups).len() - 1).copied().unwrap_or(ErrorCode::NONE),
        )
    });
    let client = cluster.client();
    run(client.delete_group("g")).expect("deleted");
    run(client.delete_group("g")).expect("deleted");
    assert_eq!(cluster.receivers(ApiKey::DeleteGroups), [1, 2, 2, 2]);
    assert_eq!(cluster.calls(ApiKey::FindCoordinator).len(), 3, "the last request uses the cache");
}

#[test]
fn a_request_whose_response_is_lost_is_not_repeated_but_the_coordinator_is_looked_up_again() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::DeleteGroups, |cluster, call| {
        cluster.coordinator.set(2);
        if call.broker == 1 { Reply::Disconnect } else { delete_groups_response(call, ErrorCode::NONE) }
    });
    let client = cluster.client();
    assert!(matches!(run(client.delete_group("g")), Err(ClientError::Connection { .. })));
    run(client.delete_group("g")).expect("deleted");
    assert_eq!(cluster.receivers(ApiKey::DeleteGroups), [1, 2]);
}

#[test]
fn a_missing_coordinator_is_retried_until_the_timeout_and_then_explained() {
    for retry_timeout in [Duration::ZERO, TIMEOUT] {
        let cluster = Cluster::new(&[1]);
        cluster.coordinator.set(-1);
        cluster.leaders.borrow_mut().insert(OFFSETS_TOPIC, vec![-1]);
        let client = cluster.client_with(|config| config.retry_timeout = retry_timeout);
        let error = run(client.committed("g")).expect_err("no coordinator");
        assert!(
            matches!(&error, ClientError::NoLeader { partition, .. } if partition.topic == OFFSETS_TOPIC),
            "{error}"
        );
        assert_eq!(cluster.now(), retry_timeout);
    }
}

#[test]
fn offsets_are_reset_only_if_the_group_is_known_to_have_no_members() {
    for (code, members, expected) in [
        (ErrorCode::NONE, 0, None),
        (ErrorCode::GROUP_ID_NOT_FOUND, 0, None),
        (ErrorCode::NONE, 2, Some("group 'g' has 2 active members (app at 10.0.0.1)")),
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 0, Some("describing group 'g'")),
    ] {
        let cluster = Cluster::new(&[1]);
        cluster.versions.borrow_mut().insert(ApiKey::ConsumerGroupDescribe as i16, None);
        cluster.on(ApiKey::ListGroups, |_, call| call.reply(&ListGroupsResponse::default()));
        cluster.on(ApiKey::DescribeGroups, move |_, call| {
            let member = DescribedGroupMember {
                client_id: "app".into(),
                client_host: "/10.0.0.1".into(),
                ..Default::default()
            };
            let group =
                DescribedGroup { error_code: code.0, members: vec![member; members], ..Default::default() };
            call.reply(&DescribeGroupsResponse { groups: vec![group], ..Default::default() })
        });
        cluster.on(ApiKey::OffsetCommit, |_, call| call.reply(&OffsetCommitResponse::default()));
        let offsets = BTreeMap::from([(TopicPartition::new("t", 0), 5)]);
        match (run(cluster.client().reset_offsets("g", &offsets)), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(expected)) => assert!(error.to_string().starts_with(expected), "{error}"),
            (result, _) => panic!("{code:?} with {members} members: {result:?}"),
        }
        assert_eq!(cluster.calls(ApiKey::OffsetCommit).len(), usize::from(expected.is_none()));
    }
}

#[test]
fn offsets_of_the_empty_group_id_are_reset_without_describing_it() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::OffsetCommit, |_, call| call.reply(&OffsetCommitResponse::default()));
    let offsets = BTreeMap::from([(TopicPartition::new("t", 0), 5)]);
    run(cluster.client().reset_offsets("", &offsets)).expect("committed");
    assert_eq!(cluster.receivers(ApiKey::OffsetCommit), [1]);
}

#[test]
fn a_member_heartbeats_at_the_interval_and_rejoins_when_fenced() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::ConsumerGroupHeartbeat, |_, call| {
        let is_joining = call.request::<ConsumerGroupHeartbeatRequest<'_>>().member_epoch == 0;
        let error_code = if is_joining { 0 } else { ErrorCode::FENCED_MEMBER_EPOCH.0 };
        call.reply(&ConsumerGroupHeartbeatResponse {
            error_code,
            member_epoch: 4,
            heartbeat_interval_ms: 5000,
            ..Default::default()
        })
    });
    let client = cluster.client();
    let mut member = Member::new("g", vec!["t".to_owned()], TIMEOUT);
    assert_eq!(run(member.heartbeat(&client)).expect("joined"), Heartbeat::Unchanged);
    assert!(member.identity().1 == 4 && !member.is_due(&client));
    cluster.now.set(Duration::from_secs(5));
    assert!(member.is_due(&client));
    assert_eq!(run(member.heartbeat(&client)).expect("handled"), Heartbeat::Lost);
    assert!(member.identity().1 == 0 && member.is_due(&client));
}

#[test]
fn an_error_after_joining_is_reported_as_a_failed_heartbeat() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::ConsumerGroupHeartbeat, |_, call| {
        let is_joining = call.request::<ConsumerGroupHeartbeatRequest<'_>>().member_epoch == 0;
        let error_code = if is_joining { 0 } else { ErrorCode::GROUP_AUTHORIZATION_FAILED.0 };
        call.reply(&ConsumerGroupHeartbeatResponse { error_code, member_epoch: 4, ..Default::default() })
    });
    let client = cluster.client();
    let mut member = Member::new("g", vec!["t".to_owned()], TIMEOUT);
    assert_eq!(run(member.heartbeat(&client)).expect("joined"), Heartbeat::Unchanged);
    let error = run(member.heartbeat(&client)).expect_err("denied").to_string();
    assert!(error.starts_with("sending a heartbeat to group 'g'"), "{error}");
}

/// A cluster whose coordinator assigns partition 0 of `t` only in its response to the join.
fn cluster_that_assigns_once() -> Cluster {
    let cluster = Cluster::new(&[1]);
    cluster.topic_id.set(uuid::Uuid::from_u128(7));
    cluster.on(ApiKey::ConsumerGroupHeartbeat, |cluster, call| {
        let is_joining = call.request::<ConsumerGroupHeartbeatRequest<'_>>().member_epoch == 0;
        let topic_id = cluster.topic_id.get();
        let topic = AssignedTopicPartitions { topic_id, partitions: vec![0], ..Default::default() };
        let assignment =
            is_joining.then(|| Assignment { topic_partitions: vec![topic], ..Default::default() });
        call.reply(&ConsumerGroupHeartbeatResponse { member_epoch: 4, assignment, ..Default::default() })
    });
    cluster
}

#[test]
fn an_assigned_topic_is_reported_once_it_appears_in_the_metadata() {
    let cluster = cluster_that_assigns_once();
    let client = cluster.client();
    let mut member = Member::new("g", vec!["t".to_owned()], TIMEOUT);
    let leaders = cluster.leaders.take();
    assert_eq!(run(member.heartbeat(&client)).expect("joined"), Heartbeat::Assigned([].into()));

    *cluster.leaders.borrow_mut() = leaders;
    for expected in [Heartbeat::Assigned([TopicPartition::new("t", 0)].into()), Heartbeat::Unchanged] {
        assert_eq!(run(member.heartbeat(&client)).expect("a response"), expected);
    }
}

#[test]
fn an_assignment_survives_a_failed_lookup_of_its_topic_ids() {
    let cluster = cluster_that_assigns_once();
    let client = cluster.client();
    let mut member = Member::new("g", vec!["t".to_owned()], TIMEOUT);
    cluster.on(ApiKey::Metadata, |_, _| Reply::Disconnect);
    run(member.heartbeat(&client)).expect_err("no metadata");
    assert_eq!(member.identity().1, 4);

    cluster.on(ApiKey::Metadata, |cluster, call| call.reply(&cluster.metadata(&call.request())));
    for expected in [Heartbeat::Assigned([TopicPartition::new("t", 0)].into()), Heartbeat::Unchanged] {
        assert_eq!(run(member.heartbeat(&client)).expect("a response"), expected);
    }
}

#[test]
fn trying_a_dedicated_connection_looks_the_coordinator_up_once() {
    let cluster = Cluster::new(&[1]);
    let client = cluster.client();
    let connect = || run(client.try_dedicated_connection(CoordinatorType::Group, "g")).map(drop);
    cluster.coordinator.set(-1);
    assert!(connect().expect_err("no coordinator").is_retriable());
    assert_eq!(cluster.calls(ApiKey::FindCoordinator).len(), 1);
    cluster.coordinator.set(2);
    connect().expect("a coordinator");
}
