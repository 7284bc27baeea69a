//! Tests that group coordinators bound their state and accept the commits that Kafka accepts.

use protocol::ErrorCode;
use protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use crate::client::Client;
use crate::harness::brokerctl::brokerctl;
use crate::harness::{RunningBroker, wait_until};

const TOPIC: &str = "orders";
const NO_MEMBER: (&str, i32) = ("", -1);
const ONE_SHARD: [&str; 4] = ["--cores", "0", "--set", "offsets.topic.num.partitions=1"];

/// A broker with [`TOPIC`] whose only coordinator has loaded.
fn start(partitions: i32) -> RunningBroker {
    let broker = RunningBroker::start(
        &[&ONE_SHARD[..], &["--set", "group.consumer.assignment.interval.ms=0"]].concat(),
    );
    brokerctl(&broker, &format!("topic create {TOPIC} --partitions {partitions}"), "");
    brokerctl(&broker, &format!("group reset first --topic {TOPIC} --to-earliest --execute"), "");
    broker
}

/// Commits the first `partitions` partitions; returns the first error.
fn commit(
    client: &mut Client,
    group: &str,
    (member, epoch): (&str, i32),
    partitions: i32,
    metadata: &str,
) -> ErrorCode {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    };
    let partitions = (0..partitions).map(partition).collect();
    let request = OffsetCommitRequest {
        group_id: group.into(),
        member_id: member.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    client.call(&request, 9, |response| {
        let mut codes = response.topics[0].partitions.iter().map(|partition| partition.error_code);
        ErrorCode(codes.find(|code| *code != 0).unwrap_or(0))
    })
}

/// Sends a heartbeat to group `g` and returns the member epoch.
fn heartbeat(client: &mut Client, member: &str, member_epoch: i32, topic: &str) -> i32 {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: (member_epoch == 0).then(Vec::new),
        ..Default::default()
    };
    client.call(&request, 1, |response| {
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
        response.member_epoch
    })
}

#[test]
fn a_commit_does_not_fail_because_another_member_joined() {
    let broker = start(1);
    let mut client = Client::new(&broker);
    let first = heartbeat(&mut client, "a", 0, TOPIC);
    heartbeat(&mut client, "b", 0, "other");
    assert_eq!(heartbeat(&mut client, "a", first, TOPIC), first + 1);
    assert_eq!(commit(&mut client, "g", ("a", first), 1, ""), ErrorCode::NONE);
    assert_eq!(commit(&mut client, "g", ("b", first), 1, ""), ErrorCode::STALE_MEMBER_EPOCH);

    let broker = RunningBroker::start_in(broker.kill(), &ONE_SHARD);
    let mut client = Client::new(&broker);
    let mut code = ErrorCode::NONE;
    wait_until(|| {
        code = commit(&mut client, "g", ("a", first), 1, "");
        code != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
    });
    assert_eq!(code, ErrorCode::NONE);
}

#[test]
fn committed_offsets_are_bounded_and_existing_groups_keep_committing() {
    let broker = start(50);
    let mut client = Client::new(&broker);
    let metadata = "m".repeat(4_000);
    let mut commit = |group: &str| commit(&mut client, group, NO_MEMBER, 50, &metadata);
    let rejected = (0..600).map(|number| commit(&format!("g{number}"))).find(|code| code.is_err());
    assert_eq!(rejected, Some(ErrorCode::INVALID_COMMIT_OFFSET_SIZE));
    assert_eq!((commit("g0"), commit("new")), (ErrorCode::NONE, ErrorCode::INVALID_COMMIT_OFFSET_SIZE));
    assert!(broker.metric("broker_group_memory_rejections_total") > 0.0);
    brokerctl(&broker, "group delete g0 g1", "");
    assert_eq!(commit("new"), ErrorCode::NONE);
}

#[test]
fn pending_members_and_their_groups_are_bounded() {
    let broker = start(1);
    let mut client = Client::new(&broker);
    let padding = "g".repeat(30_000);
    let join = |number: u32| {
        let request = JoinGroupRequest {
            group_id: format!("{number}{padding}").into(),
            session_timeout_ms: 1_800_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
            ..Default::default()
        };
        client.call(&request, 9, |response| ErrorCode(response.error_code))
    };
    let rejected = (0..2_000).map(join).find(|code| *code != ErrorCode::MEMBER_ID_REQUIRED);
    assert_eq!(rejected, Some(ErrorCode::GROUP_MAX_SIZE_REACHED));
}
