//! `Group`, which dispatches over the four group types.

use std::collections::BTreeSet;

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
    /// Share groups (KIP-932).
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

/// A group of any type. All types share one namespace of group ids.
#[derive(Debug)]
pub enum Group {
    /// A group of the classic protocol, or one that only commits offsets.
    Classic(Box<ClassicGroup>),
    /// A group of the consumer protocol.
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    /// A group of the streams protocol.
    Streams(Box<StreamsGroup>),
}

impl Group {
    /// The host and the client id of a member.
    pub fn member_client(&self, member_id: &str) -> Option<(&str, &str)> {
        match self {
            Group::Classic(group) => {
                group.member(member_id).map(|member| (&*member.client_host, &*member.client_id))
            }
            Group::Consumer(group) => {
                group.members().get(member_id).map(|member| (&*member.client_host, &*member.client_id))
            }
            Group::Share(group) => group.member_client(member_id),
            Group::Streams(group) => group.member_client(member_id),
        }
    }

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

    /// The members' protocol type; empty for a simple group.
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

    /// The group's estimated size, excluding members and offsets.
    pub(super) fn base_bytes(&self, group_id: &str) -> usize {
        let topology_bytes = if let Group::Streams(group) = self { group.topology_bytes() } else { 0 };
        super::memory::group_bytes(group_id) + topology_bytes
    }

    /// The estimated size of the group's members.
    pub(super) fn member_bytes(&self, group_id: &str) -> usize {
        match self {
            Group::Classic(group) => group.member_bytes(),
            Group::Consumer(group) => group.member_bytes(group_id),
            Group::Share(group) => group.member_bytes,
            Group::Streams(group) => group.member_bytes(group_id),
        }
    }

    /// Whether any member subscribes to the topic. Returns true for classic consumers whose subscriptions are
    /// unknown.
    pub(super) fn is_subscribed_to_topic(&self, topic: &str) -> bool {
        match self {
            Group::Classic(group) => group.is_subscribed_to_topic(topic),
            Group::Consumer(group) => group.is_subscribed_to(topic),
            Group::Share(group) => group.is_subscribed_to(topic),
            Group::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    /// The topics that members are known to subscribe to.
    pub fn subscribed_topics(&self) -> BTreeSet<&str> {
        match self {
            Group::Classic(group) => group.known_subscribed_topics().collect(),
            Group::Consumer(group) => group.subscribed_topics(),
            Group::Share(group) => group.subscribed_topics().collect(),
            Group::Streams(group) => group.subscribed_topics().collect(),
        }
    }

    /// Checks that the group allows OffsetDelete. The caller checks subscriptions per topic.
    pub(super) fn validate_offset_delete(&self) -> Result<(), ErrorCode> {
        match self {
            Group::Classic(group) => group.validate_offset_delete(),
            Group::Consumer(_) | Group::Streams(_) => Ok(()),
            Group::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        }
    }
}
