//! Translates between the messages of group members and the coordinator's Kafka requests and responses.

use std::rc::Rc;

use broker_engine::coordinators::ask;
use broker_engine::replication::Host;
use coord::group::{GroupCoordinator, GroupReply, Now, Output, ReplyToken, RequestContext};
use coord::types::LeaderEpoch;
use protocol::ErrorCode;
use protocol::messages::consumer_group_heartbeat::TopicPartitions;
use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, OffsetCommitRequest,
};
use storage::{PartitionId, TopicIdPartition};

use super::classic::classic_answer;
use crate::message::{GroupHeartbeat, OffsetOf, Response};
use crate::shard::{ClientRequest, Shard};

/// Version of OffsetCommit that these clients send.
const COMMIT_VERSION: i16 = 9;
/// Version of ConsumerGroupHeartbeat and StreamsGroupHeartbeat that these clients send.
pub(super) const HEARTBEAT_VERSION: i16 = 1;
/// Longer than a session, so that a member that sends heartbeats always revokes in time.
const REBALANCE_TIMEOUT_MS: i32 = 6_000;

/// The request context of a simulated client, which has all permissions.
pub(super) fn context(api_version: i16, now: Now, token: ReplyToken) -> RequestContext<'static> {
    RequestContext {
        api_version,
        client_id: "simulated",
        client_host: "/127.0.0.1",
        rights: None,
        now,
        token,
    }
}

/// Submits a request to a group coordinator, and sends its response to the client.
pub(super) fn ask_coordinator(
    shard: &Rc<Shard>,
    home: TopicIdPartition,
    (client, number): ClientRequest,
    api_version: i16,
    decide: impl FnOnce(&mut GroupCoordinator, &RequestContext<'_>) -> Output + 'static,
) {
    let epoch = shard.coordinator_epoch(home);
    let reply = ask::submit(shard, home.partition.0, None, move |core: &mut GroupCoordinator, now, token| {
        decide(core, &context(api_version, now, token))
    });
    let answering = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        let response = reply.await.map_or(Response::NotCoordinator, |reply| response(reply, epoch));
        answering.answer(client, number, response);
    }));
}

/// Converts the reply of a coordinator with leader epoch `epoch` to the client's response.
fn response(reply: GroupReply, epoch: LeaderEpoch) -> Response {
    match reply {
        GroupReply::OffsetCommit(reply) => {
            Response::OffsetCommitted(ErrorCode(reply.topics[0].partitions[0].error_code))
        }
        GroupReply::ConsumerGroupHeartbeat(reply) => {
            Response::GroupHeartbeat(heartbeat_answer(&reply), epoch)
        }
        GroupReply::StreamsGroupHeartbeat(reply, _) => Response::StreamsHeartbeat(Box::new(reply), epoch),
        reply => Response::Classic(classic_answer(reply), epoch),
    }
}

/// Handles OffsetCommit. `member` is the member id and epoch, if the group has members.
pub(super) fn commit_offset(
    shard: &Rc<Shard>,
    sender: ClientRequest,
    of: OffsetOf,
    offset: i64,
    member: Option<(String, i32)>,
) {
    let (member_id, epoch) = member.unwrap_or((String::new(), -1));
    ask_coordinator(shard, of.home, sender, COMMIT_VERSION, move |core, context| {
        let request = OffsetCommitRequest {
            group_id: of.group.into(),
            generation_id_or_member_epoch: epoch,
            member_id: member_id.into(),
            retention_time_ms: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: of.topic.into(),
                partitions: vec![OffsetCommitRequestPartition {
                    partition_index: of.partition,
                    committed_offset: offset,
                    committed_metadata: Some("".into()),
                    ..OffsetCommitRequestPartition::default()
                }],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };
        core.offset_commit(context, &request)
    });
}

/// Handles ConsumerGroupHeartbeat.
pub(super) fn heartbeat(shard: &Rc<Shard>, sender: ClientRequest, heartbeat: GroupHeartbeat) {
    ask_coordinator(shard, heartbeat.home, sender, HEARTBEAT_VERSION, move |core, context| {
        let owned = heartbeat.owned.map(|owned| {
            let of_one = |id: TopicIdPartition| TopicPartitions {
                topic_id: id.topic_id,
                partitions: vec![id.partition.0],
                ..TopicPartitions::default()
            };
            owned.into_iter().map(of_one).collect()
        });
        let topics = || ["t0", "t1"].into_iter().map(Into::into).collect();
        let request = ConsumerGroupHeartbeatRequest {
            group_id: heartbeat.group.into(),
            member_id: heartbeat.member_id.into(),
            member_epoch: heartbeat.member_epoch,
            rebalance_timeout_ms: if heartbeat.says_all { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: heartbeat.says_all.then(topics),
            topic_partitions: owned,
            ..ConsumerGroupHeartbeatRequest::default()
        };
        core.consumer_group_heartbeat(context, &request)
    });
}

/// Handles OffsetFetch. With `require_stable`, it fails while an open transaction may change the offset.
pub(super) fn fetch_offset(shard: &Rc<Shard>, (client, number): ClientRequest, of: OffsetOf, stable: bool) {
    let shard_of_answer = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        let shard = shard_of_answer;
        let epoch = shard.coordinator_epoch(of.home);
        let committed = ask::read(&shard, of.home.partition.0, |core: &GroupCoordinator| {
            let request = OffsetFetchRequestGroup {
                group_id: of.group.as_str().into(),
                topics: Some(vec![OffsetFetchRequestTopics {
                    name: of.topic.as_str().into(),
                    partition_indexes: vec![of.partition],
                    ..OffsetFetchRequestTopics::default()
                }]),
                ..OffsetFetchRequestGroup::default()
            };
            let found = &core.offset_fetch(&request, stable).topics[0].partitions[0];
            (found.error_code == 0).then_some(found.committed_offset)
        });
        let response = match committed.await {
            Ok(Some(offset)) => Response::Offset(offset, epoch),
            Ok(None) => Response::Unstable,
            Err(_) => Response::NotCoordinator,
        };
        shard.answer(client, number, response);
    }));
}

/// Extracts the member epoch and the new assignment, if any.
fn heartbeat_answer(
    reply: &ConsumerGroupHeartbeatResponse<'_>,
) -> Result<(i32, Option<Vec<TopicIdPartition>>), ErrorCode> {
    if reply.error_code != 0 {
        return Err(ErrorCode(reply.error_code));
    }
    let assignment = reply.assignment.as_ref().map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        let of_one = |topic_id, partition: &i32| TopicIdPartition::new(topic_id, PartitionId(*partition));
        topics
            .flat_map(|topic| topic.partitions.iter().map(|partition| of_one(topic.topic_id, partition)))
            .collect()
    });
    Ok((reply.member_epoch, assignment))
}
