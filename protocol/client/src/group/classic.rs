//! Membership in a consumer group of the classic protocol, with round-robin assignment of one topic.

use std::time::Duration;

use protocol::error::ErrorCode;
use protocol::frame::{decode_versioned, encode_versioned};
use protocol::messages::consumer_protocol::AssignedTopicPartition;
use protocol::messages::join_group::JoinGroupRequestProtocol;
use protocol::messages::leave_group::MemberIdentity;
use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::sync_group::SyncGroupRequestAssignment;
use protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use protocol::wire::Message;

use super::offsets::COMMIT_VERSIONS;
use crate::{Client, ClientError, Connection, CoordinatorType, RETRY_BACKOFF, Stream, Transport, check};

const PROTOCOL_TYPE: &str = "consumer";
/// The version in which subscriptions and assignments are encoded.
const CONSUMER_PROTOCOL_VERSION: i16 = 0;
/// Kafka's default `session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
/// Kafka's default `max.poll.interval.ms`. JoinGroup and SyncGroup can block for this long.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

/// The topic and partitions that a classic group consumes.
#[derive(Debug, Clone)]
pub struct Subscription {
    pub topic: String,
    /// The partitions that the group leader distributes.
    pub partitions: Vec<i32>,
}

/// This process as a member of a classic group. Heartbeats and commits both keep its session alive.
///
/// The client id is also the name of the assignor, so the group can contain only members with the same client
/// id.
#[derive(Debug)]
pub struct ClassicMember {
    group: String,
    subscription: Subscription,
    id: String,
    generation: i32,
    assigned: Vec<i32>,
}

impl ClassicMember {
    /// A member that has not joined yet.
    pub fn new(group: &str, subscription: Subscription) -> ClassicMember {
        let group = group.to_owned();
        ClassicMember { group, subscription, id: String::new(), generation: -1, assigned: Vec::new() }
    }

    pub fn group(&self) -> &str {
        &self.group
    }

    /// The subscribed topic.
    pub fn topic(&self) -> &str {
        &self.subscription.topic
    }

    /// The partitions assigned by the last [`ClassicMember::join`].
    pub fn assigned(&self) -> &[i32] {
        &self.assigned
    }

    /// Whether an error means that the member must call [`ClassicMember::join`] again.
    pub fn must_rejoin(error: &ClientError) -> bool {
        matches!(
            error.code(),
            Some(
                ErrorCode::REBALANCE_IN_PROGRESS
                    | ErrorCode::ILLEGAL_GENERATION
                    | ErrorCode::UNKNOWN_MEMBER_ID
            )
        )
    }

    /// Joins or rejoins the group, and returns when a rebalance has completed.
    pub async fn join(&mut self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        loop {
            let Some(members) = self.join_group(client).await? else { continue };
            match self.sync_group(client, &members).await {
                Err(error) if ClassicMember::must_rejoin(&error) => {}
                assigned => {
                    self.assigned = assigned?;
                    return Ok(());
                }
            }
        }
    }

    /// Renews the session. See [`ClassicMember::must_rejoin`] for its errors.
    pub async fn heartbeat(&self, client: &Client<impl Transport>) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            ..Default::default()
        };
        let result = client.with_coordinator(CoordinatorType::Group, &self.group, async |connection| {
            let code = connection.call(&request).await?.error_code;
            check(|| format!("sending a heartbeat to group '{}'", self.group), code, None)
        });
        result.await
    }

    /// Commits offsets by partition index with exactly one request, so that callers can time it.
    pub async fn commit(
        &self,
        coordinator: &mut Connection<impl Stream>,
        offsets: &[(i32, i64)],
    ) -> Result<(), ClientError> {
        let partitions =
            offsets.iter().map(|&(partition_index, committed_offset)| OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_metadata: Some("".into()),
                ..Default::default()
            });
        let request = OffsetCommitRequest {
            group_id: self.group.as_str().into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.as_str().into(),
            topics: vec![OffsetCommitRequestTopic {
                name: self.topic().into(),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = coordinator.call_in(&request, COMMIT_VERSIONS).await?;
        let action = || format!("committing offsets for group '{}'", self.group);
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| check(action, result.error_code, None))
    }

    /// Leaves the group, so that the other members need not wait for the session timeout. Not retried.
    pub async fn leave(self, coordinator: &mut Connection<impl Stream>) -> Result<(), ClientError> {
        let request = LeaveGroupRequest {
            group_id: self.group.as_str().into(),
            members: vec![MemberIdentity { member_id: self.id.as_str().into(), ..Default::default() }],
            ..Default::default()
        };
        let code = coordinator.call(&request).await?.error_code;
        check(|| format!("leaving group '{}'", self.group), code, None)
    }

    /// Returns the member ids, which only the leader receives, or `None` if the request must be repeated.
    async fn join_group(
        &mut self,
        client: &Client<impl Transport>,
    ) -> Result<Option<Vec<String>>, ClientError> {
        let metadata = self.subscription.encode()?;
        let request = JoinGroupRequest {
            group_id: self.group.as_str().into(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            member_id: self.id.as_str().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: client.config().client_id.into(),
                metadata: metadata.into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let timeout = client.config().request_timeout + REBALANCE_TIMEOUT;
        let result = client.with_coordinator(CoordinatorType::Group, &self.group, async |connection| {
            let response = connection.call_with(&request, JoinGroupRequest::VERSIONS, timeout).await?;
            let id = response.member_id.to_string();
            // The first response only assigns the member id (KIP-394).
            if ErrorCode(response.error_code) == ErrorCode::MEMBER_ID_REQUIRED {
                return Ok((id, response.generation_id, None));
            }
            check(|| format!("joining group '{}'", self.group), response.error_code, None)?;
            let members = response.members.iter().map(|member| member.member_id.to_string()).collect();
            Ok((id, response.generation_id, Some(members)))
        });
        match result.await {
            Ok((id, generation, members)) => {
                (self.id, self.generation) = (id, generation);
                return Ok(members);
            }
            Err(error) => match error.code() {
                Some(ErrorCode::UNKNOWN_MEMBER_ID) => self.id.clear(),
                Some(ErrorCode::REBALANCE_IN_PROGRESS) => client.transport().sleep(RETRY_BACKOFF).await,
                _ => return Err(error),
            },
        }
        Ok(None)
    }

    /// Sends the assignments of `members` and returns this member's partitions.
    async fn sync_group(
        &self,
        client: &Client<impl Transport>,
        members: &[String],
    ) -> Result<Vec<i32>, ClientError> {
        let assignments = members.iter().enumerate().map(|(position, member)| {
            Ok(SyncGroupRequestAssignment {
                member_id: member.into(),
                assignment: self.subscription.encode_assignment(position, members.len())?.into(),
                ..Default::default()
            })
        });
        let request = SyncGroupRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.generation,
            member_id: self.id.as_str().into(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(client.config().client_id.into()),
            assignments: assignments.collect::<Result<_, ClientError>>()?,
            ..Default::default()
        };
        let timeout = client.config().request_timeout + REBALANCE_TIMEOUT;
        let result = client.with_coordinator(CoordinatorType::Group, &self.group, async |connection| {
            let response = connection.call_with(&request, SyncGroupRequest::VERSIONS, timeout).await?;
            check(|| format!("syncing group '{}'", self.group), response.error_code, None)?;
            Ok(decode_assignment(&response.assignment))
        });
        result.await
    }
}

impl Subscription {
    fn encode(&self) -> Result<Vec<u8>, ClientError> {
        let topics = vec![self.topic.as_str().into()];
        self.encode_message(&ConsumerProtocolSubscription { topics, ..Default::default() })
    }

    /// The assignment of the member at `position` among `members`.
    fn encode_assignment(&self, position: usize, members: usize) -> Result<Vec<u8>, ClientError> {
        let partitions = self.partitions.iter().skip(position).step_by(members).copied().collect();
        let assigned_partitions =
            vec![AssignedTopicPartition { topic: self.topic.as_str().into(), partitions }];
        self.encode_message(&ConsumerProtocolAssignment { assigned_partitions, ..Default::default() })
    }

    /// Fails only if the topic name is too long for the protocol.
    fn encode_message<'m>(&self, message: &impl Message<'m>) -> Result<Vec<u8>, ClientError> {
        encode_versioned(message, CONSUMER_PROTOCOL_VERSION).map(Vec::from).map_err(|error| {
            ClientError::Rejected {
                action: "encoding the subscription".to_owned(),
                code: ErrorCode::INVALID_TOPIC_EXCEPTION,
                message: Some(error.to_string()),
            }
        })
    }
}

/// The partitions in an assignment, which may be empty.
fn decode_assignment(bytes: &[u8]) -> Vec<i32> {
    let assignment = decode_versioned::<ConsumerProtocolAssignment<'_>>(bytes);
    let topics = assignment.map(|(_, assignment)| assignment.assigned_partitions).unwrap_or_default();
    topics.into_iter().flat_map(|topic| topic.partitions).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_is_assigned_to_one_member() {
        let subscription = Subscription { topic: "t".to_owned(), partitions: (0..7).collect() };
        let assigned = |position, members| {
            decode_assignment(&subscription.encode_assignment(position, members).expect("a short topic name"))
        };
        let mut all: Vec<i32> = (0..3).flat_map(|position| assigned(position, 3)).collect();
        assert_eq!(assigned(1, 3), [1, 4]);
        all.sort_unstable();
        assert_eq!(all, subscription.partitions);
        assert!(assigned(9, 10).is_empty(), "more members than partitions");
        assert!(decode_assignment(&[]).is_empty());
    }
}
