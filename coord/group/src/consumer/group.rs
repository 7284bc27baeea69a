//! The state of a consumer group, built by replaying its records.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ahash::AHashMap;
use protocol::messages::group_log::ConsumerGroupTargetAssignmentMemberValue;
use storage::types::TopicIdPartition;

use super::member::{CurrentAssignment, LEAVE_GROUP_MEMBER_EPOCH, Member};
use super::partitions::Partitions;
use super::records::GroupRecordBuilder;
use crate::memory;
use crate::record::GroupRecord;

/// The state of a consumer group, with Kafka's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerGroupState {
    /// The group has no members.
    Empty,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members have not reached their target assignment.
    Reconciling,
    /// All members have reached their target assignment.
    Stable,
}

impl ConsumerGroupState {
    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            ConsumerGroupState::Empty => "Empty",
            ConsumerGroupState::Assigning => "Assigning",
            ConsumerGroupState::Reconciling => "Reconciling",
            ConsumerGroupState::Stable => "Stable",
        }
    }
}

/// The topics that a regular expression matched when it was last resolved.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResolvedRegularExpression {
    pub topics: Rc<BTreeSet<String>>,
    /// The version of the metadata image that it was resolved against.
    pub version: i64,
    /// The time of the resolution, in ms since the Unix epoch.
    pub timestamp_ms: i64,
}

/// A group that uses the consumer protocol. Once created, only `ConsumerGroup::replay` changes it. Clones
/// copy the maps, but share subscriptions and assignments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConsumerGroup {
    /// Bumped when a member is removed, or when subscriptions, topic metadata or the preferred assignor
    /// change; initially 0.
    pub(super) group_epoch: i32,
    /// The hash of the subscribed topics at the last epoch bump.
    pub(super) metadata_hash: i64,
    /// Whether the log has a ConsumerGroupPartitionMetadata record from Kafka before 4.1, which needs a
    /// tombstone.
    pub(super) has_partition_metadata_record: bool,
    /// Members by id.
    pub(super) members: BTreeMap<Rc<str>, Member>,
    /// The ids of static members by their instance ids.
    pub(super) static_members: BTreeMap<Rc<str>, Rc<str>>,
    /// The group epoch for which the targets were computed.
    pub(super) assignment_epoch: i32,
    /// The target assignment of each member.
    pub(super) targets: BTreeMap<Rc<str>, Partitions>,
    /// The subscribed regular expressions that have been resolved.
    pub(super) resolved_regexes: BTreeMap<Rc<str>, ResolvedRegularExpression>,
    /// The owner of each partition that is assigned or pending revocation.
    owners: AHashMap<TopicIdPartition, Rc<str>>,
    /// The estimated size of members, targets and resolved regular expressions.
    bytes: usize,
}

impl ConsumerGroup {
    /// Creates an empty group whose group epoch and assignment epoch are `epoch`.
    pub(super) fn at_epoch(epoch: i32) -> Self {
        ConsumerGroup { group_epoch: epoch, assignment_epoch: epoch, ..ConsumerGroup::default() }
    }

    pub fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.group_epoch > self.assignment_epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().all(|member| member.current.is_reconciled_to(self.assignment_epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The group's members by id.
    pub fn members(&self) -> &BTreeMap<Rc<str>, Member> {
        &self.members
    }

    pub fn group_epoch(&self) -> i32 {
        self.group_epoch
    }

    /// Whether a member has subscribed to the topic, by name or by a regular expression.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.subscribed_topic_names.contains(topic))
            || self.resolved_regexes.values().any(|resolved| resolved.topics.contains(topic))
    }

    /// The names of all topics that members have subscribed to.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<&str> {
        let by_name = self.members.values().map(|member| &member.subscribed_topic_names);
        let by_pattern = self.resolved_regexes.values().map(|resolved| &resolved.topics);
        by_name.chain(by_pattern).flat_map(|topics| topics.iter().map(String::as_str)).collect()
    }

    /// The regular expressions that members have subscribed to.
    pub(super) fn subscribed_regexes(&self) -> BTreeSet<Rc<str>> {
        self.members.values().filter_map(|member| member.subscribed_topic_regex.clone()).collect()
    }

    /// The number of members that subscribe with this regular expression.
    pub(super) fn regex_subscriber_count(&self, regex: &str) -> usize {
        self.members.values().filter(|member| member.subscribed_topic_regex.as_deref() == Some(regex)).count()
    }

    /// The static member with this instance id.
    pub(super) fn static_member(&self, instance_id: &str) -> Option<(&Rc<str>, &Member)> {
        self.members.get_key_value(self.static_members.get(instance_id)?)
    }

    /// The member's target assignment; empty if it has none.
    pub(super) fn target(&self, member_id: &str) -> Partitions {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// The member that has the partition assigned or pending revocation.
    pub fn owner(&self, partition: TopicIdPartition) -> Option<&Rc<str>> {
        self.owners.get(&partition)
    }

    /// The estimated size of the members' metadata and assignments. Their timers hold copies of the group id.
    pub(crate) fn member_bytes(&self, group_id: &str) -> usize {
        self.bytes + 2 * group_id.len() * self.members.len()
    }

    /// Appends the tombstones that delete the group.
    pub(crate) fn tombstones(&self, group_id: &str, records: &mut Vec<GroupRecord<'static>>) {
        records.extend(GroupRecordBuilder { group_id }.all_tombstones(self));
    }

    /// Applies one of the group's records; records of other kinds change nothing. Returns whether the group
    /// still exists.
    pub(crate) fn replay(&mut self, record: &GroupRecord<'_>) -> bool {
        match record {
            GroupRecord::ConsumerGroupMetadata(_, Some(value)) => {
                self.group_epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            GroupRecord::ConsumerGroupMetadata(_, None) => return false,
            GroupRecord::ConsumerGroupPartitionMetadata(_, value) => {
                self.has_partition_metadata_record = value.is_some()
            }
            GroupRecord::ConsumerGroupMemberMetadata(key, Some(value)) => {
                let current = self.members.get(key.member_id.as_ref()).map(|member| member.current.clone());
                let member = Member::from_value(value, current.unwrap_or_default());
                self.set_member(&key.member_id, member);
            }
            GroupRecord::ConsumerGroupMemberMetadata(key, None) => self.remove_member(&key.member_id),
            GroupRecord::ConsumerGroupTargetAssignmentMetadata(_, value) => {
                self.assignment_epoch =
                    value.as_ref().map_or(LEAVE_GROUP_MEMBER_EPOCH, |value| value.assignment_epoch);
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember(key, Some(value)) => {
                self.set_target(&key.member_id, Some(target_from_value(value)));
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember(key, None) => {
                self.set_target(&key.member_id, None);
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment(key, Some(value)) => {
                let member = self.members.get(key.member_id.as_ref()).cloned().unwrap_or_default();
                self.set_member(
                    &key.member_id,
                    Member { current: CurrentAssignment::from_value(value), ..member },
                );
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment(key, None) => {
                if let Some(member) = self.members.get(key.member_id.as_ref()).cloned() {
                    self.set_member(
                        &key.member_id,
                        Member { current: CurrentAssignment::default(), ..member },
                    );
                }
            }
            GroupRecord::ConsumerGroupRegularExpression(key, Some(value)) => {
                let resolved = ResolvedRegularExpression {
                    topics: Rc::new(value.topics.iter().map(|topic| topic.to_string()).collect()),
                    version: value.version,
                    timestamp_ms: value.timestamp,
                };
                self.set_resolved(&key.regular_expression, Some(resolved));
            }
            GroupRecord::ConsumerGroupRegularExpression(key, None) => {
                self.set_resolved(&key.regular_expression, None);
            }
            _ => {}
        }
        true
    }

    fn set_target(&mut self, member_id: &str, target: Option<Partitions>) {
        if let Some(previous) = self.targets.remove(member_id) {
            self.bytes -= memory::assignment_bytes(previous.len());
        }
        if let Some(target) = target {
            self.bytes += memory::assignment_bytes(target.len());
            self.targets.insert(member_id.into(), target);
        }
    }

    fn set_resolved(&mut self, regex: &str, resolved: Option<ResolvedRegularExpression>) {
        if let Some(previous) = self.resolved_regexes.remove(regex) {
            self.bytes -= memory::subscription_bytes(previous.topics.iter());
        }
        if let Some(resolved) = resolved {
            self.bytes += memory::subscription_bytes(resolved.topics.iter());
            self.resolved_regexes.insert(regex.into(), resolved);
        }
    }

    fn set_member(&mut self, member_id: &str, member: Member) {
        let id =
            self.members.get_key_value(member_id).map_or_else(|| Rc::from(member_id), |(id, _)| id.clone());
        self.remove_member(&id);
        self.bytes += member.bytes(&id);
        for partition in member.current.assigned.iter().chain(member.current.pending_revocation.iter()) {
            self.owners.insert(partition, id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        self.members.insert(id, member);
    }

    fn remove_member(&mut self, member_id: &str) {
        self.release_partitions(member_id);
        let Some(member) = self.members.remove(member_id) else { return };
        self.bytes -= member.bytes(member_id);
        if let Some(instance_id) = &member.instance_id
            && self.static_members.get(instance_id).is_some_and(|id| id.as_ref() == member_id)
        {
            self.static_members.remove(instance_id);
        }
    }

    /// Clears the member's ownership of its partitions, except those that already have another owner: in a
    /// compacted log, the new owner's record may come first.
    fn release_partitions(&mut self, member_id: &str) {
        let Some(member) = self.members.get(member_id) else { return };
        for partition in member.current.assigned.iter().chain(member.current.pending_revocation.iter()) {
            if self.owners.get(&partition).is_some_and(|owner| owner.as_ref() == member_id) {
                self.owners.remove(&partition);
            }
        }
    }
}

fn target_from_value(value: &ConsumerGroupTargetAssignmentMemberValue<'_>) -> Partitions {
    Partitions::from_topics(
        value.topic_partitions.iter().map(|topic| (topic.topic_id, topic.partitions.as_slice())),
    )
}
