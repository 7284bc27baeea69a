//! The interface between replication and its shard.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::{Backoff, FrameLimits, Link, LinkError};
use bytes::Bytes;
use coord::replica::{AlterPartition, Role};
use coord::types::{BrokerId, LeaderEpoch};
use futures::future::{Either, LocalBoxFuture, select};
use storage::disk::Disk;
use storage::{MonotonicMs, ShardStore, TopicIdPartition, WallClockMs};

use super::event::ReplicaEvent;
use super::links::InboundLinks;
use super::message::{PartitionAppends, PartitionReply};
use super::throttle::ThrottleSides;
use super::{HostedReplica, Replicas};

/// Identifies an inbound link from a leader. Replies are sent on the same link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub leader: BrokerId,
    /// The local shard that accepted the link.
    pub shard: usize,
    /// The link's sequence number, which increases across all shards of the node.
    pub link: u64,
}

/// The leader epoch, round and link of a message from a leader.
#[derive(Debug, Clone, Copy)]
pub struct LeaderContact {
    pub epoch: LeaderEpoch,
    /// See [`Append::round`](coord::replica::Append::round).
    pub round: u32,
    pub route: Route,
}

impl LeaderContact {
    /// Returns whether replies should use this route instead of `current`.
    ///
    /// A message from a former leader, or a late one from a closed link, must not redirect replies, or the
    /// current leader would wait for them forever. The round takes precedence over the link number, because a
    /// link that failed early may be accepted after its successor.
    pub fn supersedes(&self, current: Option<LeaderContact>) -> bool {
        let order = |contact: &LeaderContact| (contact.epoch, contact.round, contact.route.link);
        current.is_none_or(|current| order(self) >= order(&current))
    }
}

/// A shard that hosts replicas. Implemented by the broker, the simulator and unit tests.
pub trait Host: Sized + 'static {
    type Disk: Disk;

    fn store(&self) -> &ShardStore<Self::Disk>;

    fn replicas(&self) -> &Replicas<Self::Disk>;

    /// Returns the monotonic time used for deadlines.
    fn now_ms(&self) -> MonotonicMs;

    fn wall_clock_ms(&self) -> WallClockMs;

    /// Spawns a task and starts it immediately.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);

    /// Returns whether the leader-side and follower-side replication throttles are configured for this
    /// partition and follower. They apply only while the follower is out of sync.
    fn throttled_sides(&self, id: &TopicIdPartition, follower: BrokerId) -> ThrottleSides<bool>;

    /// Returns this shard's throttled rates for `follower`, in bytes per second. 0 means unlimited. Called
    /// infrequently, so it may be expensive.
    fn throttled_rates(&self, follower: BrokerId) -> ThrottleSides<u64>;

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()>;

    /// Returns the future's output, or `None` after `duration`. The future must be cancel safe.
    fn timeout<F: Future>(&self, duration: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        let timer = self.sleep(duration);
        async move {
            match select(pin!(future), timer).await {
                Either::Left((output, _)) => Some(output),
                Either::Right(_) => None,
            }
        }
    }

    /// Sends replies to a leader. They are lost if the link fails.
    fn reply(&self, route: Route, replies: Vec<PartitionReply>);

    /// Closes an inbound link, which makes the leader resend its in-flight messages.
    fn close_link(&self, route: Route);

    /// Proposes an ISR change to the controller. A rejection is reported to
    /// [`on_alter_rejected`](super::replicas::on_alter_rejected). An accepted change arrives through the
    /// metadata.
    fn propose(self: &Rc<Self>, id: TopicIdPartition, proposal: AlterPartition);

    /// Called when a follower's outbox is created. The host must drain it from then on.
    fn on_new_follower(self: &Rc<Self>, follower: BrokerId);

    /// Called when a replica's role changes.
    fn on_role_changed(self: &Rc<Self>, id: TopicIdPartition, role: Role);

    /// Stops the broker after a fatal error.
    fn fail(&self, reason: String);

    /// Like [`fail`](Self::fail), for an error from the shard's store.
    fn fail_store(&self, context: &str, error: &storage::StorageError) {
        self.fail(format!("{context}: {error}"));
    }

    /// Reports an event to the simulator's checks. Does nothing in a real broker.
    fn on_replica_event(&self, _hosted: &HostedReplica<Self::Disk>, _event: ReplicaEvent<'_>) {}
}

/// A bidirectional, ordered stream of frames between a leader and a follower. A failure is reported and is
/// permanent.
pub trait ReplicaLink: 'static {
    /// Returns the node at the other end.
    fn peer(&self) -> BrokerId;

    /// Returns the maximum frame size of each end.
    fn limits(&self) -> FrameLimits;

    /// Sends the slices as one frame.
    fn send(&self, frame: Vec<Bytes>) -> impl Future<Output = Result<(), LinkError>>;

    /// Receives the next frame. After an error, the link is closed.
    fn recv(&self) -> impl Future<Output = Result<Bytes, LinkError>>;

    /// Closes the link. Pending operations fail at both ends.
    fn close(&self);
}

impl ReplicaLink for Link {
    fn peer(&self) -> BrokerId {
        Link::peer(self)
    }

    fn limits(&self) -> FrameLimits {
        Link::limits(self)
    }

    fn send(&self, frame: Vec<Bytes>) -> impl Future<Output = Result<(), LinkError>> {
        Link::send(self, frame)
    }

    fn recv(&self) -> impl Future<Output = Result<Bytes, LinkError>> {
        Link::recv(self)
    }

    fn close(&self) {
        Link::close(self);
    }
}

/// A host that replicates over links to other nodes.
pub trait LinkedHost: Host {
    type Link: ReplicaLink;

    /// Returns this shard's index within its node.
    fn shard(&self) -> usize;

    /// Returns whether the shard is shutting down.
    fn is_closing(&self) -> bool;

    /// Returns the delay before the next reconnection attempt.
    fn link_backoff(&self, backoff: &mut Backoff) -> Duration;

    /// Returns the links that this shard has accepted from leaders.
    fn inbound(&self) -> &InboundLinks<Self::Link>;

    /// Opens a link to a follower's node, waiting until that succeeds.
    fn connect(self: &Rc<Self>, follower: BrokerId) -> impl Future<Output = Rc<Self::Link>>;

    /// Dispatches a frame's appends to the shards that own the partitions, which
    /// [`receive`](super::follower::receive) them. They are queued in order before this returns. The future
    /// completes when all shards have processed them.
    fn dispatch_appends(
        self: &Rc<Self>,
        route: Route,
        appends: Vec<PartitionAppends>,
    ) -> impl Future<Output = ()> + 'static;
}
