//! The tasks at both ends of a replication link, independent of the transport.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::{Backoff, LinkError};
use coord::types::BrokerId;
use futures::future::select;
use storage::WakeSignal;

use super::host::{LinkedHost, ReplicaLink, Route};
use super::message::{self, PartitionReply, Replies};
use super::{Outbox, replicas};

const LOGGER: &str = "broker::replication::links";

/// A link that stays up this long counts as healthy, and resets the reconnect backoff.
const LASTING_MS: i64 = 5_000;
/// The tick interval of replicas with pending timeouts.
pub const TICK: Duration = Duration::from_millis(100);

/// The links that a shard has accepted from leaders, by link number.
pub type InboundLinks<L> = RefCell<BTreeMap<u64, Rc<Inbound<L>>>>;

/// Runs the leader's side: drains a follower's outbox, reconnecting as needed, until the shard closes.
pub async fn serve_follower<H: LinkedHost>(host: Rc<H>, follower: BrokerId) {
    let Some(outbox) = host.replicas().outbox(follower) else { return };
    // Back off, because a follower that cannot store records closes every new link.
    let mut backoff = Backoff::default();
    while !host.is_closing() {
        let link = host.connect(follower).await;
        let opened_ms = host.now_ms();
        outbox.update_limit(|limit| limit.link_opened(link.limits()));
        replicas::link_opened(&host, follower);
        let error = first(send(&host, &outbox, &*link), hear(&host, &outbox, &*link)).await;
        link.close();
        outbox.update_limit(|limit| limit.link_ended(host.now_ms()));
        if host.now_ms() - opened_ms >= LASTING_MS {
            backoff.reset();
        }
        let pause = host.link_pause(&mut backoff);
        let shard = host.shard();
        if backoff.is_first() {
            broker_log::info!(shard, follower = follower.0, %error, "link to follower closed");
        } else {
            broker_log::debug!(shard, follower = follower.0, %error, "link to follower closed again");
        }
        host.sleep(pause).await;
    }
}

/// Returns the error of whichever future fails first.
async fn first(one: impl Future<Output = LinkError>, other: impl Future<Output = LinkError>) -> LinkError {
    select(pin!(one), pin!(other)).await.factor_first().0
}

async fn send<H: LinkedHost>(host: &Rc<H>, outbox: &Outbox, link: &H::Link) -> LinkError {
    loop {
        let frame = outbox.next_frame(host).await;
        if let Err(error) = link.send(frame).await {
            return error;
        }
    }
}

async fn hear<H: LinkedHost>(host: &Rc<H>, outbox: &Outbox, link: &H::Link) -> LinkError {
    loop {
        let frame = match link.recv().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        match message::decode_replies(frame) {
            Ok(Replies { stored_bytes, replies }) => {
                outbox.stored(stored_bytes);
                replicas::replied(host, link.peer(), &replies);
            }
            Err(error) => return LinkError::Garbage(error.to_string()),
        }
    }
}

/// The follower's side of one link.
pub struct Inbound<L> {
    link: Rc<L>,
    replies: RefCell<Vec<PartitionReply>>,
    stored_bytes: Cell<u64>,
    /// The amount of credit that is returned in a frame of its own. Smaller amounts are piggybacked on the
    /// next commit's replies.
    stored_bytes_alone: u64,
    signal: Rc<WakeSignal>,
    is_closed_here: Cell<bool>,
}

impl<L: ReplicaLink> Inbound<L> {
    /// Queues replies for the next frame to the leader.
    pub fn reply(&self, replies: Vec<PartitionReply>) {
        self.replies.borrow_mut().extend(replies);
        self.wake_for_news();
    }

    fn stored(&self, bytes: u64) {
        self.stored_bytes.set(self.stored_bytes.get() + bytes);
        self.wake_for_news();
    }

    fn has_news(&self) -> bool {
        self.stored_bytes.get() >= self.stored_bytes_alone || !self.replies.borrow().is_empty()
    }

    fn wake_for_news(&self) {
        if self.has_news() {
            self.signal.wake();
        }
    }

    pub fn close(&self) {
        self.is_closed_here.set(true);
        self.link.close();
    }

    async fn answer(&self) -> LinkError {
        loop {
            while !self.has_news() {
                self.signal.wait().await;
            }
            // Stay within the leader's frame size limit.
            let mut replies = self.replies.take();
            let rest = replies.split_off(replies.len().min(message::replies_in(self.link.limits().there)));
            self.replies.borrow_mut().splice(0..0, rest);
            let replies = Replies { stored_bytes: self.stored_bytes.take(), replies };
            if let Err(error) = self.link.send(vec![message::encode_replies(&replies)]).await {
                return error;
            }
        }
    }
}

/// Runs the follower's side of a link, dispatching appends to the shards that own the partitions.
/// `link_number` must exceed that of every link that this node accepted earlier. Returns whether the leader
/// closed the link.
pub async fn take_in<H: LinkedHost>(host: Rc<H>, link: Rc<H::Link>, number: u64) -> bool {
    let inbound = Rc::new(Inbound {
        link: Rc::clone(&link),
        replies: RefCell::default(),
        stored_bytes: Cell::new(0),
        // A small fraction of the flow control window.
        stored_bytes_alone: host.replicas().sizes.in_flight as u64 / 16,
        signal: WakeSignal::new(),
        is_closed_here: Cell::new(false),
    });
    host.inbound().borrow_mut().insert(number, Rc::clone(&inbound));
    let route = Route { leader: link.peer(), home: host.shard(), link: number };
    let error = first(inbound.answer(), listen(&host, &inbound, route)).await;
    link.close();
    host.inbound().borrow_mut().remove(&number);
    broker_log::info!(shard = route.home, leader = route.leader.0, %error, "link from leader closed");
    !inbound.is_closed_here.get() && matches!(error, LinkError::Closed | LinkError::Io(_))
}

async fn listen<H: LinkedHost>(host: &Rc<H>, inbound: &Rc<Inbound<H::Link>>, route: Route) -> LinkError {
    loop {
        let frame = match inbound.link.recv().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        let bytes = frame.len() as u64;
        let appends = match message::decode_appends(frame) {
            Ok(appends) => appends,
            Err(error) => return LinkError::Garbage(error.to_string()),
        };
        // Receive the next frame without waiting for the disk.
        let taken = host.hand_out(route, appends);
        let inbound = Rc::clone(inbound);
        host.spawn(Box::pin(async move {
            taken.await;
            inbound.stored(bytes);
        }));
    }
}

/// Calls `action` with an inbound link, if it is still open.
pub fn with_inbound<H: LinkedHost>(host: &H, route: Route, act: impl FnOnce(&Inbound<H::Link>)) {
    let inbound = host.inbound().borrow().get(&route.link).cloned();
    if let Some(inbound) = inbound {
        act(&inbound);
    }
}

/// Ticks the replicas that have pending timeouts, until the shard closes.
pub async fn keep_time<H: LinkedHost>(host: Rc<H>) {
    while !host.is_closing() {
        host.replicas().watch().await;
        host.sleep(TICK).await;
        replicas::tick(&host);
    }
}
