//! What goes into the coordinator and what comes out of it.

use std::collections::BTreeSet;

use protocol::ErrorCode;
use protocol::messages::create_topics::CreatableTopic;
use protocol::messages::{
    ConsumerGroupHeartbeatResponse, DeleteGroupsResponse, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupResponse, OffsetCommitResponse, OffsetDeleteResponse, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatResponse, SyncGroupResponse, TxnOffsetCommitResponse,
};

use super::consumer::refusal::Refusal;
use super::record::GroupRecord;
use crate::share::state::ShareState;

pub use coord_base::coordinator::{Now, ReplyToken, RequestContext};

/// What a call to the group coordinator wants done.
pub type Output = coord_base::coordinator::Output<GroupRecord<'static>, GroupReply>;

/// An answer, in the form in which it is encoded. Throttle times are the shell's.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupReply {
    /// To JoinGroup.
    JoinGroup(JoinGroupResponse<'static>),
    /// To SyncGroup.
    SyncGroup(SyncGroupResponse<'static>),
    /// To Heartbeat.
    Heartbeat(HeartbeatResponse<'static>),
    /// To LeaveGroup.
    LeaveGroup(LeaveGroupResponse<'static>),
    /// To OffsetCommit.
    OffsetCommit(OffsetCommitResponse<'static>),
    /// To TxnOffsetCommit.
    TxnOffsetCommit(TxnOffsetCommitResponse<'static>),
    /// To OffsetDelete.
    OffsetDelete(OffsetDeleteResponse<'static>),
    /// To DeleteGroups: the results of the groups that this coordinator was asked about.
    DeleteGroups(DeleteGroupsResponse<'static>),
    /// To ConsumerGroupHeartbeat.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse<'static>),
    /// To ShareGroupHeartbeat.
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse<'static>),
    /// To a reset or a deletion of a share group's offsets: the ids of the topics that it has changed.
    ShareOffsets(Result<BTreeSet<uuid::Uuid>, Refusal>),
    /// To the leader of a share partition.
    ShareState(Result<ShareState, ErrorCode>),
    /// To StreamsGroupHeartbeat, with the internal topics to create on behalf of the client. The result of that goes to
    /// [`end_topic_creation`](super::GroupCoordinator::end_topic_creation).
    StreamsGroupHeartbeat(StreamsGroupHeartbeatResponse<'static>, Vec<CreatableTopic<'static>>),
}

impl GroupReply {
    /// The answer that takes this one's place when the records it depends on could not be appended.
    pub(super) fn failed(self, code: ErrorCode) -> GroupReply {
        let error_code = code.code();
        match self {
            GroupReply::JoinGroup(reply) => GroupReply::JoinGroup(JoinGroupResponse {
                error_code,
                protocol_name: reply.protocol_name.map(|_| "".into()),
                member_id: reply.member_id,
                ..JoinGroupResponse::default()
            }),
            GroupReply::SyncGroup(_) => {
                GroupReply::SyncGroup(SyncGroupResponse { error_code, ..SyncGroupResponse::default() })
            }
            GroupReply::Heartbeat(_) => {
                GroupReply::Heartbeat(HeartbeatResponse { error_code, ..HeartbeatResponse::default() })
            }
            GroupReply::LeaveGroup(_) => {
                GroupReply::LeaveGroup(LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() })
            }
            GroupReply::OffsetCommit(mut reply) => {
                let partitions = reply.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.filter(|partition| partition.error_code == 0).for_each(|partition| {
                    partition.error_code = error_code;
                });
                GroupReply::OffsetCommit(reply)
            }
            GroupReply::TxnOffsetCommit(mut reply) => {
                let partitions = reply.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.filter(|partition| partition.error_code == 0).for_each(|partition| {
                    partition.error_code = error_code;
                });
                GroupReply::TxnOffsetCommit(reply)
            }
            GroupReply::OffsetDelete(mut reply) => {
                reply.error_code = error_code;
                reply.topics.clear();
                GroupReply::OffsetDelete(reply)
            }
            GroupReply::DeleteGroups(mut reply) => {
                reply.results.iter_mut().filter(|result| result.error_code == 0).for_each(|result| {
                    result.error_code = error_code;
                });
                GroupReply::DeleteGroups(reply)
            }
            GroupReply::ShareGroupHeartbeat(_) => {
                GroupReply::ShareGroupHeartbeat(ShareGroupHeartbeatResponse {
                    error_code,
                    ..Default::default()
                })
            }
            GroupReply::ShareOffsets(_) => GroupReply::ShareOffsets(Err(code.into())),
            GroupReply::ShareState(_) => GroupReply::ShareState(Err(code)),
            GroupReply::StreamsGroupHeartbeat(..) => GroupReply::StreamsGroupHeartbeat(
                StreamsGroupHeartbeatResponse { error_code, ..Default::default() },
                Vec::new(),
            ),
            GroupReply::ConsumerGroupHeartbeat(_) => {
                GroupReply::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    error_code,
                    ..ConsumerGroupHeartbeatResponse::default()
                })
            }
        }
    }
}
