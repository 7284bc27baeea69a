//! OffsetCommit, and replay of its records.

use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::group_log::{OffsetCommitKey, OffsetCommitValue};
use protocol::messages::offset_commit::{
    OffsetCommitRequestTopic, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use storage::planted::PlantedBug;
use uuid::Uuid;

use super::store::OffsetAndMetadata;
use crate::admission::CommitClaim;
use crate::api::{GroupReply, Output, RequestContext};
use crate::classic::{ClassicGroup, ClassicGroupState};
use crate::coordinator::GroupCoordinator;
use crate::group::Group;
use crate::record::GroupRecord;

/// The first OffsetCommit version that supports GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-848).
const FIRST_VERSION_WITH_MEMBER_EPOCH: i16 = 9;
/// The maximum number of records to preallocate before a commit's partitions have been admitted.
const MAX_PREALLOCATED_RECORDS: usize = 1_024;

impl GroupCoordinator {
    /// Handles OffsetCommit, versions 0-10. The caller must check that the topics exist and fill in their
    /// ids. The ids are stored so that a recreated topic does not inherit the offsets.
    pub fn offset_commit(
        &mut self,
        context: &RequestContext<'_>,
        request: &OffsetCommitRequest<'_>,
    ) -> Output {
        self.begin_request(context);
        if let Err(code) = self.validate_commit(context.api_version, request) {
            let topics = request.topics.iter();
            let topics =
                topics.map(|topic| topic_response(topic, topic.partitions.iter().map(|_| code))).collect();
            let reply = OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
            return Output::reply(context.token, GroupReply::OffsetCommit(reply));
        }
        self.extend_session_on_commit(&request.group_id, &request.member_id);
        let expire_timestamp = match request.retention_time_ms {
            retention_ms if retention_ms >= 0 => (self.now.wall + retention_ms).0,
            _ => -1,
        };
        let partition_count: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
        let mut records = Vec::with_capacity(partition_count.min(MAX_PREALLOCATED_RECORDS));
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut claim = CommitClaim::new(false);
        for topic in &request.topics {
            let codes = topic.partitions.iter().map(|partition| {
                let commit = PartitionCommit {
                    topic: &topic.name,
                    topic_id: topic.topic_id,
                    partition: partition.partition_index,
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_deref().unwrap_or_default(),
                };
                match self.commit_record(&mut claim, &request.group_id, &commit, expire_timestamp) {
                    Ok(record) => records.push(record),
                    Err(code) => return code,
                }
                ErrorCode::NONE
            });
            topics.push(topic_response(topic, codes));
        }
        let reply = OffsetCommitResponse { topics, ..OffsetCommitResponse::default() };
        Output {
            records,
            replies: vec![(context.token, GroupReply::OffsetCommit(reply))],
            ..Output::default()
        }
    }

    fn validate_commit(&self, api_version: i16, request: &OffsetCommitRequest<'_>) -> Result<(), ErrorCode> {
        let member_id = &*request.member_id;
        let instance = request.group_instance_id.as_deref();
        let generation_or_epoch = request.generation_id_or_member_epoch;
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| (&*topic.name, partition.partition_index))
        });
        match self.groups.get(&*request.group_id) {
            Some(Group::Classic(group)) => {
                group.validate_offset_commit(member_id, instance, generation_or_epoch)
            }
            Some(Group::Consumer(group)) => {
                let result = group.validate_offset_commit(
                    member_id,
                    generation_or_epoch,
                    api_version,
                    self.topics(),
                    partitions,
                );
                result.map_err(|code| match code {
                    ErrorCode::STALE_MEMBER_EPOCH if api_version < FIRST_VERSION_WITH_MEMBER_EPOCH => {
                        ErrorCode::UNSUPPORTED_VERSION
                    }
                    code => code,
                })
            }
            Some(Group::Share(_)) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(Group::Streams(group)) => group.validate_offset_commit(
                member_id,
                generation_or_epoch,
                api_version >= FIRST_VERSION_WITH_MEMBER_EPOCH,
                partitions,
            ),
            // A simple consumer or an admin client. Replaying the record creates the group.
            None if generation_or_epoch < 0 => Ok(()),
            None if api_version >= FIRST_VERSION_WITH_MEMBER_EPOCH => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
        }
    }

    /// Treats a commit from a classic member as a heartbeat, except in the state CompletingRebalance.
    fn extend_session_on_commit(&mut self, group_id: &str, member_id: &str) {
        match self.groups.get(group_id) {
            Some(Group::Classic(group))
                if matches!(
                    group.state(),
                    ClassicGroupState::Stable | ClassicGroupState::PreparingRebalance
                ) =>
            {
                let output =
                    self.classic_operation(group_id, |operation, _| operation.restart_session(member_id));
                debug_assert!(output.is_empty());
            }
            Some(Group::Consumer(_)) => self.on_consumer_group_commit(group_id, member_id),
            _ => {}
        }
    }

    /// Validates one partition's commit and builds its record. `expire_timestamp` is -1 if the request has no
    /// retention time.
    pub(super) fn commit_record<'a>(
        &self,
        claim: &mut CommitClaim<'a>,
        group_id: &str,
        commit: &PartitionCommit<'a>,
        expire_timestamp: i64,
    ) -> Result<GroupRecord<'static>, ErrorCode> {
        let max_metadata = usize::try_from(self.config.offset_metadata_max_bytes).unwrap_or(0);
        if is_too_long(commit.metadata, max_metadata) {
            return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
        }
        self.claim_offset(claim, group_id, (commit.topic, commit.partition), commit.metadata)?;
        let key = OffsetCommitKey {
            group: group_id.to_owned().into(),
            topic: commit.topic.to_owned().into(),
            partition: commit.partition,
        };
        let offset = OffsetAndMetadata {
            offset: commit.offset,
            leader_epoch: commit.leader_epoch,
            metadata: commit.metadata.into(),
            commit_timestamp_ms: self.now.wall.0,
            expire_timestamp_ms: (expire_timestamp >= 0).then_some(expire_timestamp),
            topic_id: commit.topic_id,
        };
        Ok(GroupRecord::OffsetCommit(key, Some(offset.into_value(self.topics().format_version()))))
    }

    pub(crate) fn replay_offset_commit(
        &mut self,
        key: &OffsetCommitKey<'_>,
        value: Option<&OffsetCommitValue<'_>>,
    ) {
        self.cleanup.dequeue(&key.group, &key.topic, key.partition);
        if !self.config.planted.has(PlantedBug::OlderOffsetWins) {
            self.pending_offsets.supersede(&key.group, &key.topic, key.partition);
        }
        let Some(value) = value else {
            self.offsets.remove(&key.group, &key.topic, key.partition);
            return;
        };
        self.ensure_group(&key.group);
        self.offsets.set(&key.group, &key.topic, key.partition, OffsetAndMetadata::from(value));
    }

    /// Creates a simple group if a removed group still has offsets. Offsets survive a change of group type,
    /// and the expiry scan reaches them only through their group.
    pub(crate) fn ensure_group_for_offsets(&mut self, group_id: &str) {
        if self.offsets.group(group_id).is_some() {
            self.ensure_group(group_id);
        }
    }

    /// Creates a simple group unless a group with this id exists.
    pub(crate) fn ensure_group(&mut self, group_id: &str) {
        if !self.groups.contains_key(group_id) {
            let group_id: Rc<str> = group_id.into();
            self.groups.insert(group_id.clone(), Group::Classic(Box::new(ClassicGroup::new(group_id))));
        }
    }
}

/// One partition's entry in an OffsetCommit or TxnOffsetCommit.
pub(super) struct PartitionCommit<'a> {
    pub topic: &'a str,
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: &'a str,
}

/// Whether the text has more than `max` UTF-16 units, which is how Kafka counts.
pub(super) fn is_too_long(text: &str, max: usize) -> bool {
    text.len() > max && text.encode_utf16().count() > max
}

fn topic_response(
    topic: &OffsetCommitRequestTopic<'_>,
    codes: impl Iterator<Item = ErrorCode>,
) -> OffsetCommitResponseTopic<'static> {
    let partitions = topic.partitions.iter().zip(codes);
    OffsetCommitResponseTopic {
        name: topic.name.to_string().into(),
        topic_id: topic.topic_id,
        partitions: partitions
            .map(|(partition, code)| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.code(),
                ..OffsetCommitResponsePartition::default()
            })
            .collect(),
        ..OffsetCommitResponseTopic::default()
    }
}
