//! What the deadlines of a group coordinator are for.

use std::rc::Rc;

/// What a deadline is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Expired offsets are looked for.
    OffsetExpiry,
    /// Offsets of deleted topics remain to be removed.
    DeletedTopics,
    /// The topic ids of committed offsets are compared with the metadata.
    TopicIds,
    /// A classic group's session with a member (or with one that was given an id and has not come back with it).
    ClassicSession(Rc<str>, Rc<str>),
    /// A classic group waits for its members to rejoin.
    ClassicJoin(Rc<str>),
    /// A classic group waits for its members to synchronize.
    ClassicSync(Rc<str>),
    /// A consumer group's session with a member.
    ConsumerSession(Rc<str>, Rc<str>),
    /// A consumer group waits for a member to give up partitions.
    ConsumerRebalance(Rc<str>, Rc<str>),
    /// A consumer group waits for a member of the classic protocol to join again.
    ConsumerJoin(Rc<str>, Rc<str>),
    /// A consumer group waits for a member of the classic protocol to synchronize.
    ConsumerSync(Rc<str>, Rc<str>),
    /// A consumer group has become a classic one, which is to rebalance.
    ConsumerDowngraded(Rc<str>),
    /// A share group's session with a member.
    ShareSession(Rc<str>, Rc<str>),
    /// A streams group's session with a member.
    StreamsSession(Rc<str>, Rc<str>),
    /// A streams group waits for a member to revoke tasks.
    StreamsRebalance(Rc<str>, Rc<str>),
    /// A group gets no new target assignment while this runs.
    AssignmentInterval(Rc<str>),
}
