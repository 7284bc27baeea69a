//! A share group's members, and their records.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ErrorCode;
use protocol::messages::share_log::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue, TopicPartitions,
};
use storage::MonotonicMs;

use crate::consumer::error::GroupError;
use crate::consumer::partitions::Partitions;
use crate::{Group, GroupCoordinator, GroupRecord, memory};

/// The metadata and subscribed topics from a member's heartbeats.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Rc<BTreeSet<String>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub subscription: Subscription,
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: Partitions,
}

impl Member {
    pub(crate) fn bytes(&self, group_id: &str, member_id: &str) -> usize {
        let Subscription { rack_id, client_id, client_host, topics } = &self.subscription;
        memory::member_bytes([
            group_id,
            member_id,
            client_id,
            client_host,
            rack_id.as_deref().unwrap_or_default(),
        ]) + memory::subscription_bytes(topics.iter())
            + memory::assignment_bytes(self.assigned.len())
    }
}

/// The target assignment. It is not persisted: share groups have no revocation step, so a new coordinator can
/// recompute it.
#[derive(Debug)]
pub(super) struct Target {
    pub epoch: i32,
    pub computed_at: MonotonicMs,
    pub members: BTreeMap<Rc<str>, Partitions>,
}

/// A share group, without the state of its partitions.
#[derive(Debug, Default)]
pub struct ShareGroup {
    pub(super) epoch: i32,
    pub(super) metadata_hash: i64,
    pub(super) members: BTreeMap<Rc<str>, Member>,
    pub(super) target: Option<Rc<Target>>,
    /// The `TopicsView` version at which `metadata_hash` was last checked.
    pub(super) topics_version: Option<i64>,
    pub(crate) member_bytes: usize,
}

impl ShareGroup {
    pub(crate) fn member_client(&self, member_id: &str) -> Option<(&str, &str)> {
        let subscription = &self.members.get(member_id)?.subscription;
        Some((&subscription.client_host, &subscription.client_id))
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Kafka's name of the group's state.
    pub fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    /// Whether a member has subscribed to the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.subscription.topics.contains(topic))
    }

    /// The topics of each member's subscription.
    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.members.values().flat_map(|member| member.subscription.topics.iter().map(String::as_str))
    }

    pub(super) fn next_epoch(&self) -> i32 {
        self.epoch.checked_add(1).unwrap_or(1)
    }

    fn remove_member(&mut self, group_id: &str, member_id: &str) -> Option<Member> {
        self.members
            .remove(member_id)
            .inspect(|member| self.member_bytes -= member.bytes(group_id, member_id))
    }

    /// Updates a member, creating it if necessary: a compacted log may have a member's records in any order.
    fn update_member(&mut self, group_id: &str, member_id: &str, change: impl FnOnce(&mut Member)) {
        let mut member = self.remove_member(group_id, member_id).unwrap_or_default();
        change(&mut member);
        self.member_bytes += member.bytes(group_id, member_id);
        self.members.insert(member_id.into(), member);
    }

    fn replay(&mut self, record: &GroupRecord<'_>) {
        match record {
            GroupRecord::ShareGroupMetadata(_, Some(value)) => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash)
            }
            GroupRecord::ShareGroupMemberMetadata(key, Some(value)) => {
                self.update_member(&key.group_id, &key.member_id, |member| {
                    member.subscription = Subscription {
                        rack_id: value.rack_id.as_deref().map(str::to_owned),
                        client_id: value.client_id.to_string(),
                        client_host: value.client_host.to_string(),
                        topics: Rc::new(
                            value.subscribed_topic_names.iter().map(|name| name.to_string()).collect(),
                        ),
                    };
                })
            }
            GroupRecord::ShareGroupCurrentMemberAssignment(key, Some(value)) => {
                self.update_member(&key.group_id, &key.member_id, |member| {
                    (member.epoch, member.previous_epoch) = (value.member_epoch, value.previous_member_epoch);
                    member.assigned = Partitions::from_topics(
                        value.assigned_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions[..])),
                    );
                })
            }
            GroupRecord::ShareGroupMemberMetadata(key, None) => {
                self.remove_member(&key.group_id, &key.member_id);
                self.target.take_if(|_| self.members.is_empty());
            }
            _ => {}
        }
    }
}

/// The group's epoch and metadata hash, or its tombstone.
pub(super) fn group_record(group_id: &str, value: Option<(i32, i64)>) -> GroupRecord<'static> {
    let value = value.map(|(epoch, metadata_hash)| ShareGroupMetadataValue {
        epoch,
        metadata_hash,
        ..Default::default()
    });
    GroupRecord::ShareGroupMetadata(ShareGroupMetadataKey { group_id: group_id.to_owned().into() }, value)
}

pub(super) fn subscription_record(
    group_id: &str,
    member_id: &str,
    value: Option<&Subscription>,
) -> GroupRecord<'static> {
    let key = ShareGroupMemberMetadataKey {
        group_id: group_id.to_owned().into(),
        member_id: member_id.to_owned().into(),
    };
    let value = value.map(|subscription| ShareGroupMemberMetadataValue {
        rack_id: subscription.rack_id.clone().map(Into::into),
        client_id: subscription.client_id.clone().into(),
        client_host: subscription.client_host.clone().into(),
        subscribed_topic_names: subscription.topics.iter().map(|name| name.clone().into()).collect(),
        ..Default::default()
    });
    GroupRecord::ShareGroupMemberMetadata(key, value)
}

pub(super) fn assignment_record(
    group_id: &str,
    member_id: &str,
    value: Option<&Member>,
) -> GroupRecord<'static> {
    let key = ShareGroupCurrentMemberAssignmentKey {
        group_id: group_id.to_owned().into(),
        member_id: member_id.to_owned().into(),
    };
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    let value = value.map(|member| ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        assigned_partitions: member.assigned.by_topic().into_iter().map(topic).collect(),
        ..Default::default()
    });
    GroupRecord::ShareGroupCurrentMemberAssignment(key, value)
}

/// The group id of a share group membership record; `None` for other records.
pub(super) fn group_id<'a>(record: &'a GroupRecord<'_>) -> Option<&'a str> {
    match record {
        GroupRecord::ShareGroupMetadata(key, _) => Some(&key.group_id),
        GroupRecord::ShareGroupMemberMetadata(key, _) => Some(&key.group_id),
        GroupRecord::ShareGroupCurrentMemberAssignment(key, _) => Some(&key.group_id),
        _ => None,
    }
}

impl GroupCoordinator {
    /// Returns the share group, or `None` if the id is unused. Fails if the group has another type.
    pub(super) fn find_share_group(&self, group_id: &str) -> Result<Option<&ShareGroup>, GroupError> {
        match self.groups.get(group_id) {
            None => Ok(None),
            Some(Group::Share(group)) => Ok(Some(group)),
            Some(_) => Err(GroupError::new(
                ErrorCode::GROUP_ID_NOT_FOUND,
                format!("Group {group_id} is not a share group."),
            )),
        }
    }

    pub(super) fn share_group(&self, group_id: &str) -> Result<&ShareGroup, GroupError> {
        self.find_share_group(group_id)?.ok_or_else(|| {
            GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {group_id} not found."))
        })
    }

    pub(super) fn update_share_group(&mut self, group_id: &str, change: impl FnOnce(&mut ShareGroup)) {
        self.groups.update(group_id, |group| {
            if let Group::Share(group) = group {
                change(group);
            }
        });
    }

    pub(crate) fn replay_share_group(&mut self, record: &GroupRecord<'_>) {
        use coord_base::coordinator::CoordinatorRecord;

        let Some(group_id) = group_id(record) else { return };
        match (self.share_group(group_id).is_ok(), record) {
            (true, GroupRecord::ShareGroupMetadata(_, None)) => drop(self.groups.remove(group_id)),
            // An existing group of another type is stale: compaction has removed its tombstone.
            (false, _) if !record.is_tombstone() => {
                self.groups.insert(group_id.into(), Group::Share(Box::default()))
            }
            _ => {}
        }
        self.update_share_group(group_id, |group| group.replay(record));
    }
}
