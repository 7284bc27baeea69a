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

/// The uptime after which a link counts as healthy, which resets the reconnect backoff.
const STABLE_LINK_MS: i64 = 5_000;
/// The tick interval of replicas with pending timeouts.
pub const TICK: Duration = Duration::from_millis(100);

/// The links that a shard has accepted from leaders, by link number.
pub type InboundLinks<L> = RefCell<BTreeMap<u64, Rc<InboundLink<L>>>>;

/// Runs the leader's side: drains a follower's outbox, reconnecting as needed, until the shard closes.
pub async fn serve_follower<H: LinkedHost>(host: Rc<H>, follower: BrokerId) {
    let Some(outbox) = host.replicas().outbox(follower) else { return };
    // Back off, because a follower that cannot store records closes every new link.
    let mut backoff = Backoff::default();
    while !host.is_closing() {
        let link = host.connect(follower).await;
        let opened_ms = host.now_ms();
        outbox.update_limit(|limit| limit.on_link_opened(link.limits()));
        replicas::on_link_opened(&host, follower);
        let error =
            first_error(send_appends(&host, &outbox, &*link), receive_replies(&host, &outbox, &*link)).await;
        link.close();
        outbox.update_limit(|limit| limit.on_link_closed(host.now_ms()));
        if host.now_ms() - opened_ms >= STABLE_LINK_MS {
            backoff.reset();
        }
        let delay = host.link_backoff(&mut backoff);
        let shard = host.shard();
        if backoff.is_first_failure() {
            broker_log::info!(shard, follower = follower.0, %error, "link to follower closed");
        } else {
            broker_log::debug!(shard, follower = follower.0, %error, "link to follower closed again");
        }
        host.sleep(delay).await;
    }
}

/// Returns the error of whichever future fails first.
async fn first_error(
    left: impl Future<Output = LinkError>,
    right: impl Future<Output = LinkError>,
) -> LinkError {
    select(pin!(left), pin!(right)).await.factor_first().0
}

async fn send_appends<H: LinkedHost>(host: &Rc<H>, outbox: &Outbox, link: &H::Link) -> LinkError {
    loop {
        let frame = outbox.next_frame(host).await;
        if let Err(error) = link.send(frame).await {
            return error;
        }
    }
}

async fn receive_replies<H: LinkedHost>(host: &Rc<H>, outbox: &Outbox, link: &H::Link) -> LinkError {
    loop {
        let frame = match link.recv().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        match message::decode_replies(frame) {
            Ok(Replies { credit_bytes, replies }) => {
                outbox.on_credit(credit_bytes);
                replicas::on_replies(host, link.peer(), &replies);
            }
            Err(error) => return LinkError::ProtocolViolation(error.to_string()),
        }
    }
}

/// The follower's side of one link.
pub struct InboundLink<L> {
    link: Rc<L>,
    replies: RefCell<Vec<PartitionReply>>,
    credit_bytes: Cell<u64>,
    /// The flow control credit at which a frame is sent even without replies. Smaller amounts are piggybacked
    /// on the next commit's replies.
    credit_threshold_bytes: u64,
    signal: Rc<WakeSignal>,
    is_closed_locally: Cell<bool>,
}

impl<L: ReplicaLink> InboundLink<L> {
    /// Queues replies for the next frame to the leader.
    pub fn reply(&self, replies: Vec<PartitionReply>) {
        self.replies.borrow_mut().extend(replies);
        self.wake_if_pending();
    }

    fn add_credit(&self, bytes: u64) {
        self.credit_bytes.set(self.credit_bytes.get() + bytes);
        self.wake_if_pending();
    }

    fn has_pending(&self) -> bool {
        self.credit_bytes.get() >= self.credit_threshold_bytes || !self.replies.borrow().is_empty()
    }

    fn wake_if_pending(&self) {
        if self.has_pending() {
            self.signal.wake();
        }
    }

    pub fn close(&self) {
        self.is_closed_locally.set(true);
        self.link.close();
    }

    async fn send_replies(&self) -> LinkError {
        loop {
            while !self.has_pending() {
                self.signal.wait().await;
            }
            // Stay within the leader's frame size limit.
            let mut replies = self.replies.take();
            let rest = replies.split_off(replies.len().min(message::max_replies(self.link.limits().peer)));
            self.replies.borrow_mut().splice(0..0, rest);
            let replies = Replies { credit_bytes: self.credit_bytes.take(), replies };
            if let Err(error) = self.link.send(vec![message::encode_replies(&replies)]).await {
                return error;
            }
        }
    }
}

/// Runs the follower's side of a link, dispatching appends to the shards that own the partitions.
/// `link_number` must increase with each link that this node accepts. Returns true if the leader closed the
/// link or the connection failed.
pub async fn serve_leader<H: LinkedHost>(host: Rc<H>, link: Rc<H::Link>, link_number: u64) -> bool {
    let inbound = Rc::new(InboundLink {
        link: Rc::clone(&link),
        replies: RefCell::default(),
        credit_bytes: Cell::new(0),
        // A small fraction of the flow control window.
        credit_threshold_bytes: host.replicas().sizes.in_flight_bytes as u64 / 16,
        signal: WakeSignal::new(),
        is_closed_locally: Cell::new(false),
    });
    host.inbound().borrow_mut().insert(link_number, Rc::clone(&inbound));
    let route = Route { leader: link.peer(), shard: host.shard(), link: link_number };
    let error = first_error(inbound.send_replies(), receive_appends(&host, &inbound, route)).await;
    link.close();
    host.inbound().borrow_mut().remove(&link_number);
    broker_log::info!(shard = route.shard, leader = route.leader.0, %error, "link from leader closed");
    !inbound.is_closed_locally.get() && matches!(error, LinkError::Closed | LinkError::Io(_))
}

async fn receive_appends<H: LinkedHost>(
    host: &Rc<H>,
    inbound: &Rc<InboundLink<H::Link>>,
    route: Route,
) -> LinkError {
    loop {
        let frame = match inbound.link.recv().await {
            Ok(frame) => frame,
            Err(error) => return error,
        };
        let bytes = frame.len() as u64;
        let appends = match message::decode_appends(frame) {
            Ok(appends) => appends,
            Err(error) => return LinkError::ProtocolViolation(error.to_string()),
        };
        // Receive the next frame without waiting for the disk.
        let processed = host.dispatch_appends(route, appends);
        let inbound = Rc::clone(inbound);
        host.spawn(Box::pin(async move {
            processed.await;
            inbound.add_credit(bytes);
        }));
    }
}

/// Calls `action` with an inbound link, if it is still open.
pub fn with_inbound<H: LinkedHost>(host: &H, route: Route, action: impl FnOnce(&InboundLink<H::Link>)) {
    let inbound = host.inbound().borrow().get(&route.link).cloned();
    if let Some(inbound) = inbound {
        action(&inbound);
    }
}

/// Ticks the replicas that have pending timeouts, until the shard closes.
pub async fn run_ticker<H: LinkedHost>(host: Rc<H>) {
    while !host.is_closing() {
        host.replicas().wait_for_tick_work().await;
        host.sleep(TICK).await;
        replicas::tick(&host);
    }
}
