//! A group of any type.

use protocol::ErrorCode;

use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::share::ShareGroup;
use super::streams::StreamsGroup;

/// The protocol of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// The classic protocol, and groups that only commit offsets.
    Classic,
    /// The consumer protocol of KIP-848.
    Consumer,
    /// Queues (KIP-932).
    Share,
    /// The streams protocol of KIP-1071.
    Streams,
}

impl GroupType {
    /// Kafka's name of the type in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
            GroupType::Streams => "streams",
        }
    }
}

/// A group. A name belongs to one group, whichever protocol it speaks.
#[derive(Debug)]
pub enum Group {
    /// A group of the classic protocol, or one that only commits offsets.
    Classic(Box<ClassicGroup>),
    /// A group of the consumer protocol.
    Consumer(Box<ConsumerGroup>),
    /// A share group.
    Share(Box<ShareGroup>),
    /// A group of the streams protocol.
    Streams(Box<StreamsGroup>),
}

impl Group {
    /// The group's protocol.
    pub fn group_type(&self) -> GroupType {
        match self {
            Group::Classic(_) => GroupType::Classic,
            Group::Consumer(_) => GroupType::Consumer,
            Group::Share(_) => GroupType::Share,
            Group::Streams(_) => GroupType::Streams,
        }
    }

    /// Kafka's name of the group's state.
    pub fn state_name(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.state().name(),
            Group::Consumer(group) => group.state().name(),
            Group::Share(group) => group.state_name(),
            Group::Streams(group) => group.state_name(),
        }
    }

    /// Kind of protocol of the members; empty if the group only holds offsets.
    pub fn protocol_type(&self) -> &str {
        match self {
            Group::Classic(group) => group.protocol_type().unwrap_or_default(),
            Group::Consumer(_) => "consumer",
            Group::Share(_) => "share",
            Group::Streams(_) => "streams",
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_empty(),
            Group::Consumer(group) => group.is_empty(),
            Group::Share(group) => group.is_empty(),
            Group::Streams(group) => group.is_empty(),
        }
    }

    /// The estimated size of what remains when it is empty, without offsets.
    pub(super) fn own_bytes(&self, group_id: &str) -> usize {
        let topology_bytes = if let Group::Streams(group) = self { group.topology_bytes() } else { 0 };
        super::memory::group_bytes(group_id) + topology_bytes
    }

    /// The estimated size of its members.
    pub(super) fn member_bytes(&self, group_id: &str) -> usize {
        match self {
            Group::Classic(group) => group.member_bytes(),
            Group::Consumer(group) => group.member_bytes(group_id),
            Group::Share(group) => group.member_bytes,
            Group::Streams(group) => group.member_bytes(group_id),
        }
    }

    /// Whether a member has subscribed to the topic, as far as that is known.
    pub(super) fn is_subscribed_to_topic(&self, topic: &str) -> bool {
        match self {
            Group::Classic(group) => group.is_subscribed_to_topic(topic),
            Group::Consumer(group) => group.is_subscribed_to(topic),
            Group::Share(group) => group.is_subscribed_to(topic),
            Group::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// Whether offsets may be deleted, topic by topic.
    pub(super) fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        match self {
            Group::Classic(group) => group.validate_offset_delete(),
            Group::Consumer(_) | Group::Streams(_) => Ok(()),
            Group::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }
}
