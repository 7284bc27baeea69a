//! The stored state of a streams group.
//!
//! Each record with a value sets the state of its own key only, and there is no index of task owners. Replay
//! therefore gives the same group whichever superseded records compaction has removed.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::messages::streams_log::{StreamsGroupMetadataValue, TargetTaskIds};
use storage::clock::WallClockMs;

use super::member::{CurrentAssignment, Member, MemberMetadata};
use super::records::{self, STANDBY_REPLICAS_KEY};
use super::tasks::{Tasks, tasks_of};
use super::topology::Topology;
use crate::record::GroupRecord;

/// The epoch of a new group and its empty assignment. Members use it until the first assignment, because
/// epoch 0 means joining.
const INITIAL_EPOCH: i32 = 1;
/// The validated topology epoch while topics are missing or incorrectly partitioned.
pub(super) const NOT_VALIDATED: i32 = -1;

/// The group epoch, and the inputs of the assignment other than members and topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupMetadata {
    pub epoch: i32,
    pub metadata_hash: i64,
    pub validated_topology_epoch: i32,
    pub standby_replicas: usize,
    /// When the last member left; `None` while the group has members.
    pub empty_since: Option<WallClockMs>,
}

impl GroupMetadata {
    fn from_value(value: &StreamsGroupMetadataValue<'_>) -> Self {
        let standbys =
            value.last_assignment_configs.iter().flatten().find(|config| config.key == STANDBY_REPLICAS_KEY);
        GroupMetadata {
            epoch: value.epoch,
            metadata_hash: value.metadata_hash,
            validated_topology_epoch: value.validated_topology_epoch,
            standby_replicas: standbys.and_then(|config| config.value.parse().ok()).unwrap_or(0),
            empty_since: (value.empty_since_ms >= 0).then_some(WallClockMs(value.empty_since_ms)),
        }
    }
}

/// A group of the streams protocol. Copies share the topology and the task sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroup {
    pub(super) metadata: GroupMetadata,
    pub(super) topology: Rc<Topology>,
    pub(super) members: BTreeMap<Rc<str>, Member>,
    pub(super) assignment_epoch: i32,
    targets: BTreeMap<Rc<str>, Rc<Tasks>>,
    /// The sum of the members' endpoint hashes.
    endpoint_hash: u64,
    /// The estimated size of members and targets.
    bytes: usize,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        StreamsGroup {
            metadata: GroupMetadata {
                epoch: INITIAL_EPOCH,
                metadata_hash: 0,
                validated_topology_epoch: NOT_VALIDATED,
                standby_replicas: 0,
                empty_since: None,
            },
            topology: Rc::default(),
            members: BTreeMap::new(),
            assignment_epoch: INITIAL_EPOCH,
            targets: BTreeMap::new(),
            endpoint_hash: 0,
            bytes: 0,
        }
    }
}

impl StreamsGroup {
    pub(crate) fn member_client(&self, member_id: &str) -> Option<(&str, &str)> {
        let metadata = &self.members.get(member_id)?.metadata;
        Some((&metadata.client_host, &metadata.client_id))
    }

    /// Kafka's name of the group's state.
    pub fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.metadata.validated_topology_epoch != self.topology.epoch {
            "NotReady"
        } else if self.needs_assignment() {
            "Assigning"
        } else if self.members.values().all(|member| member.current.is_reconciled_to(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn empty_since(&self) -> Option<WallClockMs> {
        self.metadata.empty_since
    }

    /// Whether the group has members and the topic is an input of its topology.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.subtopology_by_input.contains_key(topic)
    }

    /// The topology's input topics, while the group has members.
    pub(crate) fn subscribed_topics(&self) -> impl Iterator<Item = &str> {
        self.topology.subtopology_by_input.keys().filter(|_| !self.is_empty()).map(|topic| &**topic)
    }

    pub(super) fn needs_assignment(&self) -> bool {
        self.metadata.epoch > self.assignment_epoch
    }

    pub(super) fn target(&self, member_id: &str) -> Rc<Tasks> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    pub(super) fn static_member(&self, instance_id: &str) -> Option<(&Rc<str>, &Member)> {
        self.members.iter().find(|(_, member)| member.metadata.instance_id.as_deref() == Some(instance_id))
    }

    /// The version of the endpoint-to-partitions map; 0 if there are no endpoints. Clients only echo it. It
    /// is a content hash, which unlike a counter stays valid when the coordinator moves.
    pub(super) fn endpoint_epoch(&self) -> i32 {
        match self.endpoint_hash {
            0 => 0,
            hash => 1 + ((hash ^ self.metadata.metadata_hash as u64) % i32::MAX as u64) as i32,
        }
    }

    /// The estimated size of members and assignments. Their timers hold copies of the group id.
    pub(crate) fn member_bytes(&self, group_id: &str) -> usize {
        self.bytes + 2 * group_id.len() * self.members.len()
    }

    pub(crate) fn topology_bytes(&self) -> usize {
        self.topology.bytes
    }

    /// The records that delete the group, which must be empty.
    pub(crate) fn tombstones(&self, group_id: &str, out: &mut Vec<GroupRecord<'static>>) {
        debug_assert!(self.is_empty());
        out.extend([
            records::assignment_epoch(group_id, None),
            records::topology(group_id, None),
            records::group(group_id, None),
        ]);
    }

    /// Applies one of the group's records. The caller handles the tombstone that deletes the group.
    pub(super) fn replay(&mut self, record: &GroupRecord<'_>) {
        match record {
            GroupRecord::StreamsGroupMetadata(_, Some(value)) => {
                self.metadata = GroupMetadata::from_value(value)
            }
            GroupRecord::StreamsGroupTopology(_, value) => {
                self.topology = Rc::new(value.as_ref().map(Topology::from_value).unwrap_or_default());
            }
            GroupRecord::StreamsGroupTargetAssignmentMetadata(_, value) => {
                self.assignment_epoch = value.as_ref().map_or(INITIAL_EPOCH, |value| value.assignment_epoch);
            }
            GroupRecord::StreamsGroupTargetAssignmentMember(key, value) => {
                self.bytes -= self.targets.remove(&*key.member_id).map_or(0, |previous| previous.bytes());
                let Some(value) = value else { return };
                let set = |entries: &[TargetTaskIds<'_>]| {
                    entries
                        .iter()
                        .flat_map(|entry| tasks_of(&entry.subtopology_id, &entry.partitions))
                        .collect()
                };
                let target = Tasks { active: set(&value.active_tasks), standby: set(&value.standby_tasks) };
                self.bytes += target.bytes();
                self.targets.insert(Rc::from(&*key.member_id), Rc::new(target));
            }
            GroupRecord::StreamsGroupMemberMetadata(key, value) => {
                self.update_member(&key.member_id, |member| {
                    let metadata = Rc::new(MemberMetadata::from_value(value.as_ref()?));
                    Some(Member { metadata, ..member.unwrap_or_default() })
                })
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment(key, value) => {
                self.update_member(&key.member_id, |member| match value {
                    Some(value) => Some(Member {
                        current: Rc::new(CurrentAssignment::from_value(value)),
                        ..member.unwrap_or_default()
                    }),
                    None => Some(Member { current: Rc::default(), ..member? }),
                })
            }
            _ => {}
        }
    }

    fn update_member(&mut self, member_id: &str, change: impl FnOnce(Option<Member>) -> Option<Member>) {
        let previous = self.members.remove(member_id);
        if let Some(previous) = &previous {
            self.bytes -= previous.bytes(member_id);
            self.endpoint_hash = self.endpoint_hash.wrapping_sub(previous.endpoint_hash());
        }
        if let Some(member) = change(previous) {
            self.bytes += member.bytes(member_id);
            self.endpoint_hash = self.endpoint_hash.wrapping_add(member.endpoint_hash());
            self.members.insert(member_id.into(), member);
        }
    }
}
