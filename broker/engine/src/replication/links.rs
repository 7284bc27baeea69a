//! Both ends of replication's links, whatever carries them.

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

/// A link that lasted so long worked; what has ended it is another matter than what ended the one before. Milliseconds.
const LASTING_MS: i64 = 5_000;
/// How often replicas are looked at to which time matters.
pub const TICK: Duration = Duration::from_millis(100);

/// The links of leaders that a shard has taken, by their numbers.
pub type InboundLinks<L> = RefCell<BTreeMap<u64, Rc<Inbound<L>>>>;

/// A leader's side: brings a follower what its outbox has, over one link after the other, until the shard is closed.
pub async fn serve_follower<H: LinkedHost>(host: Rc<H>, follower: BrokerId) {
    let Some(outbox) = host.replicas().outbox(follower) else { return };
    // A follower that cannot store what it is sent ends the link, and so it does with the next one.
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

/// How the first of both ends.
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

/// A follower's side of one link.
pub struct Inbound<L> {
    link: Rc<L>,
    replies: RefCell<Vec<PartitionReply>>,
    stored_bytes: Cell<u64>,
    /// So many bytes that are stored the leader hears of by themselves; fewer go along with what is told of the next commit.
    stored_bytes_alone: u64,
    signal: Rc<WakeSignal>,
    is_closed_here: Cell<bool>,
}

impl<L: ReplicaLink> Inbound<L> {
    /// Has the leader told, with whatever else there is to tell by then.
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

    /// Ends the link.
    pub fn close(&self) {
        self.is_closed_here.set(true);
        self.link.close();
    }

    async fn answer(&self) -> LinkError {
        loop {
            while !self.has_news() {
                self.signal.wait().await;
            }
            // As many as the leader takes in one frame.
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

/// Takes a leader's link: what it brings goes to the shards that own the partitions. `number` is higher than that of any link that this node has taken before.
/// Returns whether it was the leader that ended the link.
pub async fn take_in<H: LinkedHost>(host: Rc<H>, link: Rc<H::Link>, number: u64) -> bool {
    let inbound = Rc::new(Inbound {
        link: Rc::clone(&link),
        replies: RefCell::default(),
        stored_bytes: Cell::new(0),
        // A small part of what may be under way.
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
        // The next frame does not wait for the disk.
        let taken = host.hand_out(route, appends);
        let inbound = Rc::clone(inbound);
        host.spawn(Box::pin(async move {
            taken.await;
            inbound.stored(bytes);
        }));
    }
}

/// Does something with a link of a leader, if it is still there.
pub fn with_inbound<H: LinkedHost>(host: &H, route: Route, act: impl FnOnce(&Inbound<H::Link>)) {
    let inbound = host.inbound().borrow().get(&route.link).cloned();
    if let Some(inbound) = inbound {
        act(&inbound);
    }
}

/// Looks after replicas to which time matters, until the shard is closed.
pub async fn keep_time<H: LinkedHost>(host: Rc<H>) {
    while !host.is_closing() {
        host.replicas().watch().await;
        host.sleep(TICK).await;
        replicas::tick(&host);
    }
}
