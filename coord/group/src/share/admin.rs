//! ShareGroupDescribe, AlterShareGroupOffsets and DeleteShareGroupOffsets.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ErrorCode;
use protocol::messages::share_group_describe::{Assignment, DescribedGroup, Member, TopicPartitions};
use storage::TopicIdPartition;
use uuid::Uuid;

use super::group::group_record;
use super::states::{STATE_BYTES, snapshot};
use crate::consumer::error::GroupError;
use crate::memory::{self, Growth, Pool};
use crate::share::ranges::Ranges;
use crate::share::state::ShareState;
use crate::{GroupCoordinator, GroupRecord, GroupReply, Output, RequestContext};

/// The maximum total size of one reset's records, which must fit in a batch of the default
/// `max.message.bytes`.
const RESET_BYTES_MAX: usize = 1_000_000;
/// The size of one reset record, excluding the group id.
const RESET_RECORD_BYTES: usize = 68;

impl GroupCoordinator {
    /// Describes a share group and its members.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND.
    pub fn describe_share_group(&self, group_id: &str) -> Result<DescribedGroup<'static>, GroupError> {
        let group = self.share_group(group_id)?;
        let topic = |(topic_id, partitions)| {
            let topic_name = self.topics().name(topic_id)?.to_string().into();
            Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
        };
        let members = group.members.iter().map(|(id, member)| Member {
            member_id: id.to_string().into(),
            member_epoch: member.epoch,
            rack_id: member.subscription.rack_id.clone().map(Into::into),
            client_id: member.subscription.client_id.clone().into(),
            client_host: member.subscription.client_host.clone().into(),
            subscribed_topic_names: member
                .subscription
                .topics
                .iter()
                .map(|name| name.clone().into())
                .collect(),
            assignment: Assignment {
                topic_partitions: member.assigned.by_topic().into_iter().filter_map(topic).collect(),
                ..Default::default()
            },
            ..Default::default()
        });
        Ok(DescribedGroup {
            group_id: group_id.to_owned().into(),
            group_state: group.state_name().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.target.as_ref().map_or(group.epoch, |target| target.epoch),
            assignor_name: "simple".into(),
            members: members.collect(),
            ..Default::default()
        })
    }

    /// Sets the start offsets of partitions and discards their delivery state. Creates the group if it does
    /// not exist.
    pub fn alter_share_offsets(
        &mut self,
        context: &RequestContext<'_>,
        group_id: &str,
        offsets: &BTreeMap<TopicIdPartition, i64>,
    ) -> Output {
        self.begin_request(context);
        let mut records = Vec::new();
        let reply = self.reset_share_offsets(group_id, offsets, &mut records);
        let reply = reply.map(|()| offsets.keys().map(|id| id.topic_id).collect());
        Output { records, ..Output::reply(context.token, GroupReply::ShareOffsets(reply)) }
    }

    /// Adds the records of a reset to `records`.
    pub(crate) fn reset_share_offsets(
        &mut self,
        group_id: &str,
        offsets: &BTreeMap<TopicIdPartition, i64>,
        records: &mut Vec<GroupRecord<'static>>,
    ) -> Result<(), GroupError> {
        self.check_share_reset(group_id, offsets)?;
        records.extend((!self.groups.contains_key(group_id)).then(|| group_record(group_id, Some((1, 0)))));
        let token = self.new_fencing_token();
        let state = |start| ShareState { token, leader_epoch: -1, records: Ranges::new(start) };
        // As in Kafka, if the group has no state for a topic yet, the partitions that the reset omits are
        // treated as newly added.
        let first_added = |topic_id| self.share_states.first_added(group_id, topic_id).unwrap_or(0);
        records.extend(
            offsets
                .iter()
                .map(|(id, start)| snapshot(group_id, *id, &state(*start), first_added(id.topic_id))),
        );
        Ok(())
    }

    fn check_share_reset(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicIdPartition, i64>,
    ) -> Result<(), GroupError> {
        let group = self.find_share_group(group_id)?;
        let max_partitions = RESET_BYTES_MAX / (RESET_RECORD_BYTES + group_id.len());
        let bytes = STATE_BYTES
            * offsets.keys().filter(|id| !self.share_states.contains(group_id, **id)).count()
            + group.map_or(memory::group_bytes(group_id), |_| 0);
        if group.is_some_and(|group| !group.is_empty()) {
            Err(ErrorCode::NON_EMPTY_GROUP.into())
        } else if offsets.len() > max_partitions {
            Err(GroupError::new(
                ErrorCode::INVALID_REQUEST,
                format!("One request can reset at most {max_partitions} partitions of this group."),
            ))
        } else if bytes > 0 && !self.admits(Pool::Offsets, Growth::New(bytes), group_id) {
            Err(GroupError::out_of_memory())
        } else {
            Ok(())
        }
    }

    /// Deletes the share state of `topics`. The group must be empty.
    pub fn delete_share_offsets(
        &mut self,
        context: &RequestContext<'_>,
        group_id: &str,
        topics: &BTreeSet<Uuid>,
    ) -> Output {
        self.begin_request(context);
        let mut records = Vec::new();
        let reply = self.share_group(group_id).and_then(|group| {
            if !group.is_empty() {
                return Err(ErrorCode::NON_EMPTY_GROUP.into());
            }
            records = self.share_states.tombstones(group_id, |id| topics.contains(&id.topic_id));
            Ok(self
                .share_states
                .for_group(group_id)
                .map(|(id, _)| id.topic_id)
                .filter(|id| topics.contains(id))
                .collect())
        });
        Output { records, ..Output::reply(context.token, GroupReply::ShareOffsets(reply)) }
    }
}
