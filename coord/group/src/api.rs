//! The inputs and outputs of the group coordinator.

use std::collections::BTreeSet;

use protocol::ErrorCode;
use protocol::messages::create_topics::CreatableTopic;
use protocol::messages::{
    ConsumerGroupHeartbeatResponse, DeleteGroupsResponse, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupResponse, OffsetCommitResponse, OffsetDeleteResponse, ShareGroupHeartbeatResponse,
    StreamsGroupHeartbeatResponse, SyncGroupResponse, TxnOffsetCommitResponse,
};

use super::consumer::error::GroupError;
use super::offsets::ImportProgress;
use super::record::GroupRecord;
use crate::share::state::ShareState;

pub use coord_base::coordinator::{Now, ReplyToken, RequestContext};

/// The records to append and the replies to send.
pub type Output = coord_base::coordinator::Output<GroupRecord<'static>, GroupReply>;

/// A reply to a request. Most variants hold a protocol response, in which the caller sets the throttle time.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupReply {
    JoinGroup(JoinGroupResponse<'static>),
    SyncGroup(SyncGroupResponse<'static>),
    Heartbeat(HeartbeatResponse<'static>),
    LeaveGroup(LeaveGroupResponse<'static>),
    OffsetCommit(OffsetCommitResponse<'static>),
    TxnOffsetCommit(TxnOffsetCommitResponse<'static>),
    OffsetDelete(OffsetDeleteResponse<'static>),
    /// The results for the requested groups that belong to this coordinator.
    DeleteGroups(DeleteGroupsResponse<'static>),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse<'static>),
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse<'static>),
    /// The ids of the topics changed by a reset or deletion of a share group's offsets.
    ShareOffsets(Result<BTreeSet<uuid::Uuid>, GroupError>),
    /// The reply to the leader of a share partition.
    ShareState(Result<ShareState, ErrorCode>),
    /// The progress of an import of a mirror's offsets.
    Import(Result<ImportProgress, ErrorCode>),
    /// The response, and the internal topics to create on behalf of the client. The result of their creation
    /// goes to [`end_topic_creation`](super::GroupCoordinator::end_topic_creation).
    StreamsGroupHeartbeat(StreamsGroupHeartbeatResponse<'static>, Vec<CreatableTopic<'static>>),
}

impl GroupReply {
    /// Converts the reply into an error response, because the records that it depends on could not be
    /// appended.
    pub(super) fn into_error(self, code: ErrorCode) -> GroupReply {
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
            GroupReply::Import(_) => GroupReply::Import(Err(code)),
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
