//! A shard's links to the nodes that host the znode tree, each with its send queue.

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
    /// The link to each node.
    pub open: RefCell<BTreeMap<BrokerId, Rc<Line>>>,
}

/// A link with its send queue.
pub struct Line {
    pub link: Rc<Link>,
    queue: RefCell<VecDeque<Vec<Bytes>>>,
    pub queued_bytes: Cell<usize>,
    to_send: WakeSignal,
    /// The ZooKeeper client connections that are relayed over the link.
    pub connections: RefCell<BTreeSet<ConnectionId>>,
    pub is_over: Cell<bool>,
}

impl Line {
    /// Wraps `link` and spawns its send task.
    pub fn new(link: Rc<Link>) -> Rc<Line> {
        let line = Rc::new(Line {
            link,
            queue: RefCell::default(),
            queued_bytes: Cell::new(0),
            to_send: WakeSignal::default(),
            connections: RefCell::default(),
            is_over: Cell::new(false),
        });
        runtime::spawn(send_all(Rc::clone(&line)));
        line
    }

    /// Queues a frame, unless the link is closed.
    pub fn push(&self, segments: Vec<Bytes>) {
        if self.is_over.get() {
            return;
        }
        self.queued_bytes.set(self.queued_bytes.get() + segments.iter().map(Bytes::len).sum::<usize>());
        self.queue.borrow_mut().push_back(segments);
        self.to_send.wake();
    }

    pub fn end(&self) {
        self.is_over.set(true);
        self.link.close();
        self.to_send.wake();
    }
}

async fn send_all(line: Rc<Line>) {
    while !line.is_over.get() {
        let next = line.queue.borrow_mut().pop_front();
        match next {
            None => line.to_send.wait().await,
            Some(segments) => {
                line.queued_bytes
                    .set(line.queued_bytes.get() - segments.iter().map(Bytes::len).sum::<usize>());
                if let Err(error) = line.link.send(segments).await {
                    broker_log::debug!(node = line.link.peer().0, %error, "ZooKeeper relay link closed");
                    return line.end();
                }
            }
        }
    }
}
