//! The links that relay ZooKeeper connections to the node that hosts the znode tree. Both ends of a link have
//! a send queue.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use broker_runtime as runtime;
use broker_transport::cluster::Link;
use bytes::Bytes;
use coord::types::BrokerId;
use coord::znode::ConnectionId;
use storage::WakeSignal;

const LOGGER: &str = "broker::znodes::relay";

#[derive(Default)]
pub struct Relays {
    /// The link that this shard has opened to each node.
    pub links: RefCell<BTreeMap<BrokerId, Rc<RelayLink>>>,
}

/// A link with its send queue.
pub struct RelayLink {
    pub link: Rc<Link>,
    queue: RefCell<VecDeque<Vec<Bytes>>>,
    pub queued_bytes: Cell<usize>,
    send_signal: WakeSignal,
    /// The ZooKeeper client connections that are relayed over the link.
    pub connections: RefCell<BTreeSet<ConnectionId>>,
    pub is_closed: Cell<bool>,
}

impl RelayLink {
    /// Wraps `link` and spawns its send task.
    pub fn new(link: Rc<Link>) -> Rc<RelayLink> {
        let relay = Rc::new(RelayLink {
            link,
            queue: RefCell::default(),
            queued_bytes: Cell::new(0),
            send_signal: WakeSignal::default(),
            connections: RefCell::default(),
            is_closed: Cell::new(false),
        });
        runtime::spawn(send_loop(Rc::clone(&relay)));
        relay
    }

    /// Queues a frame, unless the link is closed.
    pub fn push(&self, segments: Vec<Bytes>) {
        if self.is_closed.get() {
            return;
        }
        self.queued_bytes.set(self.queued_bytes.get() + segments.iter().map(Bytes::len).sum::<usize>());
        self.queue.borrow_mut().push_back(segments);
        self.send_signal.wake();
    }

    pub fn close(&self) {
        self.is_closed.set(true);
        self.link.close();
        self.send_signal.wake();
    }
}

async fn send_loop(relay: Rc<RelayLink>) {
    while !relay.is_closed.get() {
        let next = relay.queue.borrow_mut().pop_front();
        match next {
            None => relay.send_signal.wait().await,
            Some(segments) => {
                relay
                    .queued_bytes
                    .set(relay.queued_bytes.get() - segments.iter().map(Bytes::len).sum::<usize>());
                if let Err(error) = relay.link.send(segments).await {
                    broker_log::debug!(node = relay.link.peer().0, %error, "ZooKeeper relay link closed");
                    return relay.close();
                }
            }
        }
    }
}
