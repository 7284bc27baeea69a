//! The timers of a group coordinator.

use std::rc::Rc;

/// Identifies a timer. The fields are the group id and, for a member's timer, the member id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The periodic check for expired offsets.
    OffsetExpiry,
    /// Continues to remove the offsets of deleted topics.
    DeletedTopics,
    /// Compares the topic ids of committed offsets with the metadata.
    TopicIds,
    /// The session timeout of a classic member, or of a pending member that has not rejoined with its
    /// assigned id.
    ClassicSession(Rc<str>, Rc<str>),
    /// The deadline for the members of a classic group to rejoin, or the end of its initial rebalance delay.
    ClassicJoin(Rc<str>),
    /// The deadline for the members of a classic group to send SyncGroup.
    ClassicSync(Rc<str>),
    /// The session timeout of a consumer group member.
    ConsumerSession(Rc<str>, Rc<str>),
    /// The deadline for a consumer group member to revoke partitions.
    ConsumerRebalance(Rc<str>, Rc<str>),
    /// The deadline for a classic member of a consumer group to rejoin.
    ConsumerJoin(Rc<str>, Rc<str>),
    /// The deadline for a classic member of a consumer group to send SyncGroup.
    ConsumerSync(Rc<str>, Rc<str>),
    /// Starts the rebalance of a consumer group that was downgraded to a classic group.
    ConsumerDowngraded(Rc<str>),
    /// The session timeout of a share group member.
    ShareSession(Rc<str>, Rc<str>),
    /// The session timeout of a streams group member.
    StreamsSession(Rc<str>, Rc<str>),
    /// The deadline for a streams group member to revoke tasks.
    StreamsRebalance(Rc<str>, Rc<str>),
    /// The minimum interval between two target assignments of a group.
    AssignmentInterval(Rc<str>),
}
