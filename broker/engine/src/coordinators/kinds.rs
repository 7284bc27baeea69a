//! Shard events for coordinators. The shard passes each [`ShardChange`] to every kind of coordinator that it
//! hosts.

use std::rc::Rc;

use coord::coordinator::Coordinator;
use coord::metadata::{PartitionImage, TopicImage};
use storage::{PartitionId, TopicIdPartition};

use super::follow;
use super::host::CoordinatorHost;

/// A change in a shard's lifecycle, metadata or leadership.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// The logs are open, but clients are not accepted yet.
    LogsOpened,
    /// The store accepts appends.
    AppendsPossible,
    /// The shard's image has a new topic.
    TopicCreated(&'a TopicImage),
    /// The named topic was removed from the shard's image.
    TopicDeleted(&'a str),
    /// The metadata of an unreplicated partition on this shard has changed.
    SoleReplica(&'a TopicImage, PartitionId, &'a PartitionImage),
    /// The partition's replica was removed or stopped, or has become replicated, so its coordinator can no
    /// longer append to it.
    ReplicaGone(&'a TopicImage, PartitionId),
    /// This broker has gained or lost leadership of a replicated partition.
    Role {
        topic: &'a TopicImage,
        id: TopicIdPartition,
        leads: bool,
    },
    /// The shard no longer accepts requests. Delayed requests fail.
    Draining,
    /// The shard is closing. Timer tasks exit.
    Closing,
}

impl Change<'_> {
    /// The topic that the change affects; `None` if it affects all kinds of coordinators.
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

/// Applies a change to the shard's coordinators of the kind `C`.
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
