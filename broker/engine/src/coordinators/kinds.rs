//! What all kinds of coordinators hear of their shard. It passes a [`Change`] on to each kind that it hosts, and those whom it concerns act on it.

use std::rc::Rc;

use coord::coordinator::Coordinator;
use coord::metadata::{PartitionImage, TopicImage};
use storage::{PartitionId, TopicIdPartition};

use super::follow;
use super::host::CoordinatorHost;

/// Something that has changed on a shard.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// The logs are open, nobody is let in yet.
    LogsOpened,
    /// Appends are possible.
    AppendsPossible,
    /// The shard's image has a new topic.
    TopicCreated(&'a TopicImage),
    /// The shard's image has lost the topic of this name.
    TopicDeleted(&'a str),
    /// The shard's image says something about a partition that this broker alone holds; its log is here.
    SoleReplica(&'a TopicImage, PartitionId, &'a PartitionImage),
    /// This broker does not hold the partition any more, or not any more in the way that its coordinator appends by.
    ReplicaGone(&'a TopicImage, PartitionId),
    /// This broker has begun, or ceased, to lead a partition that others hold, too.
    Role {
        /// The partition's topic.
        topic: &'a TopicImage,
        /// The partition.
        id: TopicIdPartition,
        /// Whether it leads now.
        leads: bool,
    },
    /// No requests are taken any more: nobody waits for coordinators.
    Draining,
    /// The shard is being closed: timers end.
    Closing,
}

impl Change<'_> {
    /// The topic whose coordinators alone it concerns; none if it concerns all.
    fn topic(&self) -> Option<&str> {
        match self {
            Change::TopicDeleted(name) => Some(name),
            Change::TopicCreated(topic)
            | Change::SoleReplica(topic, ..)
            | Change::ReplicaGone(topic, _)
            | Change::Role { topic, .. } => Some(&topic.name),
            Change::LogsOpened | Change::AppendsPossible | Change::Draining | Change::Closing => None,
        }
    }
}

/// Tells the shard's coordinators of one kind.
pub fn tell<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>, change: Change<'_>) {
    if change.topic().is_some_and(|topic| topic != C::TOPIC) {
        return;
    }
    match change {
        Change::LogsOpened => follow::open::<_, C>(host),
        Change::AppendsPossible => follow::serve::<_, C>(host),
        Change::TopicCreated(topic) => follow::topic_created::<_, C>(host, topic),
        Change::TopicDeleted(_) => host.coordinators().set_topic(None),
        Change::SoleReplica(topic, index, image) => {
            follow::sole_replica_changed::<_, C>(host, topic, index, image)
        }
        Change::ReplicaGone(_, index) => host.coordinators().remove(index.0),
        Change::Role { id, leads, .. } => follow::role_changed::<_, C>(host, id, leads),
        Change::Draining => host.coordinators().waiting.close(),
        Change::Closing => host.coordinators().timer.wake(),
    }
}
