//! A member of a consumer group: its metadata and current assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::messages::group_log::{
    ClassicMemberMetadata, ClassicProtocol as ClassicProtocolValue,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue, TopicPartitions,
};
use storage::types::{PartitionId, TopicIdPartition};

use super::partitions::Partitions;
use crate::memory;

/// The epoch with which a member joins.
pub const JOIN_GROUP_MEMBER_EPOCH: i32 = 0;
/// The epoch with which a member leaves permanently.
pub const LEAVE_GROUP_MEMBER_EPOCH: i32 = -1;
/// The epoch with which a static member leaves temporarily. It keeps this epoch until it rejoins.
pub const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// The reconciliation state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MemberState {
    /// The member owns the target assignment of its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions before it can advance to the assignment epoch.
    UnrevokedPartitions,
    /// The member is at the assignment epoch and waits for other members to release partitions.
    UnreleasedPartitions,
    /// A state written by a newer version.
    Unknown,
}

impl MemberState {
    fn from_wire(state: i8) -> Self {
        match state {
            0 => MemberState::Stable,
            1 => MemberState::UnrevokedPartitions,
            2 => MemberState::UnreleasedPartitions,
            _ => MemberState::Unknown,
        }
    }

    fn to_wire(self) -> i8 {
        match self {
            MemberState::Stable => 0,
            MemberState::UnrevokedPartitions => 1,
            MemberState::UnreleasedPartitions => 2,
            MemberState::Unknown => 127,
        }
    }
}

/// A member's epoch and partitions, as stored in a ConsumerGroupCurrentMemberAssignment record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CurrentAssignment {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// The epoch that the member sends if it has missed the last response.
    pub previous_member_epoch: i32,
    pub state: MemberState,
    /// The partitions that the member may use.
    pub assigned: Partitions,
    /// The partitions whose revocation the member has not acknowledged yet.
    pub pending_revocation: Partitions,
    /// For each partition that is assigned or pending revocation, the member epoch at which the member got it
    /// (KIP-1251).
    pub assignment_epochs: AssignmentEpochs,
}

/// Member epochs by partition, shared between copies of a member.
pub type AssignmentEpochs = Rc<BTreeMap<TopicIdPartition, i32>>;

/// The assignment epochs of partitions that were all assigned at `epoch`.
pub(super) fn assigned_at(partitions: &Partitions, epoch: i32) -> AssignmentEpochs {
    Rc::new(partitions.iter().map(|partition| (partition, epoch)).collect())
}

impl CurrentAssignment {
    /// Converts the assignment to its record value.
    pub fn to_value(&self) -> ConsumerGroupCurrentMemberAssignmentValue<'static> {
        let topic = |(topic_id, partitions): (_, Vec<i32>)| {
            let epoch =
                |index: &i32| self.assignment_epoch(TopicIdPartition::new(topic_id, PartitionId(*index)));
            let assignment_epochs = partitions.iter().map(epoch).collect();
            TopicPartitions { topic_id, partitions, assignment_epochs, ..Default::default() }
        };
        let topics = |partitions: &Partitions| partitions.by_topic().into_iter().map(topic).collect();
        ConsumerGroupCurrentMemberAssignmentValue {
            member_epoch: self.member_epoch,
            previous_member_epoch: self.previous_member_epoch,
            state: self.state.to_wire(),
            assigned_partitions: topics(&self.assigned),
            partitions_pending_revocation: topics(&self.pending_revocation),
            ..Default::default()
        }
    }

    /// Restores an assignment from its record value.
    pub fn from_value(value: &ConsumerGroupCurrentMemberAssignmentValue<'_>) -> Self {
        let partitions = |topics: &[TopicPartitions<'_>]| {
            Partitions::from_topics(topics.iter().map(|topic| (topic.topic_id, topic.partitions.as_slice())))
        };
        // Records from before KIP-1251 have no assignment epochs. The member epoch is the safe substitute.
        let fallback = value.member_epoch.max(0);
        let mut assignment_epochs = BTreeMap::new();
        for topic in value.assigned_partitions.iter().chain(&value.partitions_pending_revocation) {
            let epochs =
                topic.assignment_epochs.as_ref().filter(|epochs| epochs.len() == topic.partitions.len());
            for (position, index) in topic.partitions.iter().enumerate() {
                let partition = TopicIdPartition::new(topic.topic_id, PartitionId(*index));
                assignment_epochs.insert(partition, epochs.map_or(fallback, |epochs| epochs[position]));
            }
        }
        CurrentAssignment {
            assignment_epochs: Rc::new(assignment_epochs),
            member_epoch: value.member_epoch,
            previous_member_epoch: value.previous_member_epoch,
            state: MemberState::from_wire(value.state),
            assigned: partitions(&value.assigned_partitions),
            pending_revocation: partitions(&value.partitions_pending_revocation),
        }
    }

    /// The member epoch at which the member got the partition; `None` if it is neither assigned nor pending
    /// revocation.
    pub fn assignment_epoch(&self, partition: TopicIdPartition) -> Option<i32> {
        self.assignment_epochs.get(&partition).copied()
    }

    /// Whether the member has reached the target assignment of this epoch.
    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.member_epoch == target_epoch
    }
}

/// A protocol that a classic member supports, with its encoded subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicProtocol {
    /// The name of a client-side assignor.
    pub name: String,
    /// A version and a ConsumerProtocolSubscription.
    pub metadata: Vec<u8>,
}

/// The additional metadata of a member that uses the classic protocol (KIP-848 online migration).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMember {
    /// The session timeout from the member's JoinGroup.
    pub session_timeout_ms: i32,
    /// The protocols that the member supports, the preferred one first.
    pub protocols: Vec<ClassicProtocol>,
}

/// A member of a consumer group. Clones share their contents.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// The group instance id of a static member.
    pub instance_id: Option<Rc<str>>,
    pub rack_id: Option<Rc<str>>,
    pub client_id: Rc<str>,
    /// The address that the member connects from.
    pub client_host: Rc<str>,
    /// The time allowed to revoke partitions or, with the classic protocol, to rejoin; -1 if not provided.
    pub rebalance_timeout_ms: i32,
    /// The topics the member has subscribed to by name.
    pub subscribed_topic_names: Rc<BTreeSet<String>>,
    /// The regular expression of topics the member has subscribed to; never empty.
    pub subscribed_topic_regex: Option<Rc<str>>,
    /// The member's preferred assignor.
    pub server_assignor: Option<Rc<str>>,
    /// Set while the member uses the classic protocol.
    pub classic: Option<Rc<ClassicMember>>,
    pub current: CurrentAssignment,
}

impl Member {
    pub fn uses_classic_protocol(&self) -> bool {
        self.classic.is_some()
    }

    /// The member's estimated size, excluding its assignment.
    pub(super) fn bytes(&self, member_id: &str) -> usize {
        let optional =
            [&self.instance_id, &self.rack_id, &self.subscribed_topic_regex, &self.server_assignor];
        let names =
            optional.into_iter().flatten().chain([&self.client_id, &self.client_host]).map(|name| &**name);
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        memory::member_bytes(names.chain([member_id]))
            + memory::subscription_bytes(self.subscribed_topic_names.iter())
            + protocols
                .map(|protocol| memory::protocol_bytes(&protocol.name, &protocol.metadata))
                .sum::<usize>()
    }

    /// Whether both members are equal apart from their current assignments.
    pub fn has_same_metadata(&self, other: &Member) -> bool {
        let aligned = Member { current: other.current.clone(), ..self.clone() };
        aligned == *other
    }

    /// The value of the member's ConsumerGroupMemberMetadata record.
    pub fn to_value(&self) -> ConsumerGroupMemberMetadataValue<'static> {
        let text = |text: &Rc<str>| text.to_string().into();
        let protocol = |protocol: &ClassicProtocol| ClassicProtocolValue {
            name: protocol.name.clone().into(),
            metadata: protocol.metadata.clone().into(),
            ..Default::default()
        };
        ConsumerGroupMemberMetadataValue {
            instance_id: self.instance_id.as_ref().map(text),
            rack_id: self.rack_id.as_ref().map(text),
            client_id: text(&self.client_id),
            client_host: text(&self.client_host),
            subscribed_topic_names: self
                .subscribed_topic_names
                .iter()
                .map(|name| name.clone().into())
                .collect(),
            subscribed_topic_regex: Some(
                self.subscribed_topic_regex.as_deref().unwrap_or_default().to_owned().into(),
            ),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.server_assignor.as_ref().map(text),
            classic_member_metadata: self.classic.as_ref().map(|classic| ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                supported_protocols: classic.protocols.iter().map(protocol).collect(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    /// Restores a member from its record value and current assignment.
    pub fn from_value(value: &ConsumerGroupMemberMetadataValue<'_>, current: CurrentAssignment) -> Self {
        let text = |text: &std::borrow::Cow<'_, str>| Rc::from(text.as_ref());
        let protocol = |protocol: &ClassicProtocolValue<'_>| ClassicProtocol {
            name: protocol.name.to_string(),
            metadata: protocol.metadata.to_vec(),
        };
        let classic = |classic: &ClassicMemberMetadata<'_>| ClassicMember {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic.supported_protocols.iter().map(protocol).collect(),
        };
        Member {
            instance_id: value.instance_id.as_ref().map(text),
            rack_id: value.rack_id.as_ref().map(text),
            client_id: text(&value.client_id),
            client_host: text(&value.client_host),
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            subscribed_topic_names: Rc::new(
                value.subscribed_topic_names.iter().map(|name| name.to_string()).collect(),
            ),
            subscribed_topic_regex: value
                .subscribed_topic_regex
                .as_ref()
                .filter(|regex| !regex.is_empty())
                .map(text),
            server_assignor: value.server_assignor.as_ref().map(text),
            classic: value.classic_member_metadata.as_ref().map(|metadata| Rc::new(classic(metadata))),
            current,
        }
    }
}
