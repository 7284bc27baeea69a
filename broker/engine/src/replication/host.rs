//! What a shard is to its replicas.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::{Backoff, Limits, Link, LinkError};
use bytes::Bytes;
use coord::replica::{AlterPartition, Role};
use coord::types::{BrokerId, LeaderEpoch};
use futures::future::{Either, LocalBoxFuture, select};
use storage::disk::Disk;
use storage::{MonotonicMs, ShardStore, TopicIdPartition, WallClockMs};

use super::links::InboundLinks;
use super::message::{PartitionAppends, PartitionReply};
use super::throttle::Ends;
use super::witness::Seen;
use super::{Hosted, Replicas};

/// A link on which a leader's messages have come: replies go back the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The leader's node.
    pub leader: BrokerId,
    /// The shard of this node that has taken the link.
    pub home: usize,
    /// The number of the link: a later one has a higher number, whichever shard has taken it.
    pub link: u64,
}

/// Where a leader was heard.
#[derive(Debug, Clone, Copy)]
pub struct Heard {
    /// In which epoch it led.
    pub epoch: LeaderEpoch,
    /// How often it had begun anew then: see [`Append::round`](coord::replica::Append::round).
    pub round: u32,
    /// On which link.
    pub route: Route,
}

impl Heard {
    /// Whether replies go this way, and not the way that was known. What a leader of before still says, or what comes late from a link that is gone, does not change
    /// the way: the leader of now would wait for ever for the replies that went with it. A link that broke early may have been taken after the one that follows it, so the
    /// leader's own count comes first.
    pub fn supersedes(&self, known: Option<Heard>) -> bool {
        let order = |heard: &Heard| (heard.epoch, heard.round, heard.route.link);
        known.is_none_or(|known| order(self) >= order(&known))
    }
}

/// A shard of a broker, of a simulated one, or a test's idea of one.
pub trait Host: Sized + 'static {
    /// The disk of its store.
    type Disk: Disk;

    /// Its logs.
    fn store(&self) -> &ShardStore<Self::Disk>;

    /// Its replicas.
    fn replicas(&self) -> &Replicas<Self::Disk>;

    /// What deadlines go by.
    fn now_ms(&self) -> MonotonicMs;

    /// The time of day.
    fn wall_clock_ms(&self) -> WallClockMs;

    /// Runs a task; it is begun at once.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);

    /// Whether an operator has throttled what this broker, as the partition's leader, sends to a follower that is not in sync: at whose end.
    fn throttled(&self, id: &TopicIdPartition, follower: BrokerId) -> Ends<bool>;

    /// The rates for that, of this shard and the follower. Bytes per second; 0 is no limit. It is asked now and then, so that it may take a while.
    fn throttled_rates(&self, follower: BrokerId) -> Ends<u64>;

    /// Waits.
    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()>;

    /// The future's output, or `None` if it took longer than `limit`. Dropping the future must be harmless.
    fn timeout<F: Future>(&self, limit: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        let timer = self.sleep(limit);
        async move {
            match select(pin!(future), timer).await {
                Either::Left((output, _)) => Some(output),
                Either::Right(_) => None,
            }
        }
    }

    /// Brings replies on their way to a leader. They may get lost with the link.
    fn reply(&self, route: Route, replies: Vec<PartitionReply>);

    /// Ends a link: what was sent on it has to be said again.
    fn break_link(&self, route: Route);

    /// Asks the controller; its refusal is told by [`Replicas::refused`](super::replicas::refused), its consent by the metadata.
    fn propose(self: &Rc<Self>, id: TopicIdPartition, proposal: AlterPartition);

    /// Something is to be said to a follower that nothing was ever said to: from now on its outbox has to be emptied.
    fn follower_appeared(self: &Rc<Self>, follower: BrokerId);

    /// A replica has another role.
    fn role_changed(self: &Rc<Self>, id: TopicIdPartition, role: Role);

    /// A disk does not keep its promises: the broker has to stop.
    fn fail(&self, reason: String);

    /// Like [`fail`](Self::fail), because of an error of the shard's store.
    fn fail_store(&self, what: &str, error: &storage::StorageError) {
        self.fail(format!("{what}: {error}"));
    }

    /// Shows what happens to a replica to whoever looks on: a simulation checks it, in a broker nobody does.
    fn witness(&self, _hosted: &Hosted<Self::Disk>, _seen: Seen<'_>) {}
}

/// A link between a leader and a follower: one ordered stream of frames in both directions, which says when it is broken and is never repaired.
pub trait ReplicaLink: 'static {
    /// The node at the other end.
    fn peer(&self) -> BrokerId;

    /// The longest frames that its ends take.
    fn limits(&self) -> Limits;

    /// Sends one frame that consists of these slices.
    fn send(&self, frame: Vec<Bytes>) -> impl Future<Output = Result<(), LinkError>>;

    /// The next frame. After an error the link is closed.
    fn recv(&self) -> impl Future<Output = Result<Bytes, LinkError>>;

    /// Ends it: whatever waits on it fails, on both sides.
    fn close(&self);
}

impl ReplicaLink for Link {
    fn peer(&self) -> BrokerId {
        Link::peer(self)
    }

    fn limits(&self) -> Limits {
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

/// A host whose replicas have others on other nodes.
pub trait LinkedHost: Host {
    /// What it has to other nodes.
    type Link: ReplicaLink;

    /// Which of its node's shards it is.
    fn shard(&self) -> usize;

    /// Whether it comes to its end.
    fn is_closing(&self) -> bool;

    /// How long to wait before the next attempt to have a link that lasts.
    fn link_pause(&self, backoff: &mut Backoff) -> Duration;

    /// Links of leaders that it has taken.
    fn inbound(&self) -> &InboundLinks<Self::Link>;

    /// A new link to a follower's node, as soon as there is one.
    fn connect(self: &Rc<Self>, follower: BrokerId) -> impl Future<Output = Rc<Self::Link>>;

    /// Gives what a frame has to the shards that own the partitions, which [`receive`](super::storing::receive) it. It is on its way, in order, when this returns; the
    /// answer comes when all have taken it.
    fn hand_out(
        self: &Rc<Self>,
        route: Route,
        appends: Vec<PartitionAppends>,
    ) -> impl Future<Output = ()> + 'static;
}
