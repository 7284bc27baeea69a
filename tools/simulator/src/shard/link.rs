//! Simulated links: streams of frames over the connections between brokers, which can break and lose
//! in-flight frames.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;

use broker_engine::links::NodeLink;
use broker_engine::replication::ReplicaLink;
use broker_transport::cluster::{Limits, LinkError, Purpose};
use bytes::Bytes;
use coord::types::BrokerId;
use futures::channel::oneshot;
use storage::WakeSignal;
use storage::wake::yield_now;

use super::event::{Event, Events};
use crate::message::{Address, LinkMessage, LinkPart, Message};

/// One end of a link.
pub struct SimLink {
    /// The broker at the other end.
    peer: BrokerId,
    /// The broker that opened the link.
    dialer: BrokerId,
    /// Identifies the link among those of the dialer.
    number: u64,
    /// The id of the connection that carries the link.
    connection: u64,
    limits: Limits,
    incoming: RefCell<VecDeque<Bytes>>,
    is_closed: Cell<bool>,
    signal: Rc<WakeSignal>,
    events: Events,
}

impl SimLink {
    fn tell(&self, part: LinkPart) {
        let SimLink { dialer, number, connection, .. } = *self;
        let message = Message::Link(LinkMessage { dialer, number, connection, part });
        self.events.push(Event::Send(Address::Broker(self.peer), message));
    }

    /// Closes the link without notifying the peer.
    fn end(&self) {
        self.is_closed.set(true);
        self.signal.wake();
    }
}

impl ReplicaLink for SimLink {
    fn peer(&self) -> BrokerId {
        self.peer
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    async fn send(&self, frame: Vec<Bytes>) -> Result<(), LinkError> {
        if self.is_closed.get() {
            return Err(LinkError::Closed);
        }
        self.tell(LinkPart::Frame(frame.concat().into()));
        Ok(())
    }

    async fn recv(&self) -> Result<Bytes, LinkError> {
        loop {
            let frame = self.incoming.borrow_mut().pop_front();
            match frame {
                Some(frame) if frame.len() > self.limits.here => {
                    self.close();
                    return Err(LinkError::Garbage(format!("a frame of {} bytes", frame.len())));
                }
                Some(frame) => return Ok(frame),
                None if self.is_closed.get() => return Err(LinkError::Closed),
                None => self.signal.wait().await,
            }
        }
    }

    fn close(&self) {
        if !self.is_closed.get() {
            self.tell(LinkPart::Closed);
            self.end();
        }
    }
}

impl NodeLink for SimLink {
    fn is_closed(&self) -> bool {
        self.is_closed.get()
    }
}

/// The state of the connection to another broker.
#[derive(Default)]
struct Peer {
    /// The current connection's id, and the largest frame that the peer accepts.
    connection: Option<(u64, usize)>,
    /// The highest connection id that was reported as opened or closed. The two reports may arrive in either
    /// order.
    newest: Option<u64>,
    /// Dialers that wait for the outcome of the next attempt to connect.
    dialers: Vec<oneshot::Sender<io::Result<()>>>,
}

/// All links of a process.
pub struct Links {
    me: BrokerId,
    /// The largest replication frame that this broker accepts.
    takes: usize,
    peers: RefCell<BTreeMap<BrokerId, Peer>>,
    /// By dialer and number.
    links: RefCell<BTreeMap<(BrokerId, u64), Rc<SimLink>>>,
    next_number: Cell<u64>,
    taken_in: Cell<u64>,
    events: Events,
}

impl Links {
    /// Link numbers start at `first`, which must exceed those of the broker's earlier processes.
    pub fn new(me: BrokerId, takes: usize, first: u64, events: Events) -> Self {
        Links {
            me,
            takes,
            peers: RefCell::default(),
            links: RefCell::default(),
            next_number: Cell::new(first),
            taken_in: Cell::new(0),
            events,
        }
    }

    /// Registers a new connection to a peer that accepts frames of up to `max_frame_bytes`, and wakes the
    /// dialers.
    pub fn connected(&self, peer: BrokerId, connection: u64, takes: usize) {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(peer).or_default();
        if peer.newest < Some(connection) {
            peer.newest = Some(connection);
            peer.connection = Some((connection, takes));
            peer.dialers.drain(..).for_each(|dialer| drop(dialer.send(Ok(()))));
        }
    }

    /// Fails all pending dials after a failed connection attempt.
    pub fn unreachable(&self, peer: BrokerId, is_refused: bool) {
        let kind = if is_refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::TimedOut };
        if let Some(peer) = self.peers.borrow_mut().get_mut(&peer) {
            peer.dialers.drain(..).for_each(|dialer| drop(dialer.send(Err(kind.into()))));
        }
    }

    /// Closes the outbound links of a broken connection. Returns its inbound links, on which frames may still
    /// arrive.
    pub fn disconnected(&self, peer: BrokerId, connection: u64) -> Vec<Rc<SimLink>> {
        let mut peers = self.peers.borrow_mut();
        let known = peers.entry(peer).or_default();
        known.newest = known.newest.max(Some(connection));
        known.connection = known.connection.filter(|(newest, _)| *newest > connection);
        drop(peers);
        let mut accepted = Vec::new();
        self.links.borrow_mut().retain(|_, link| {
            let is_over = link.peer == peer && link.connection <= connection;
            if is_over && link.dialer == self.me {
                link.end();
                return false;
            }
            if is_over {
                accepted.push(Rc::clone(link));
            }
            true
        });
        accepted
    }

    /// Closes a link locally and removes it.
    pub fn forget(&self, link: &SimLink) {
        link.end();
        self.links.borrow_mut().remove(&(link.dialer, link.number));
    }

    /// Opens a link as soon as there is a connection. Fails if an attempt to connect fails first.
    pub async fn dial(&self, node: BrokerId, purpose: Purpose) -> Result<Rc<SimLink>, LinkError> {
        // Dialing never completes immediately.
        yield_now().await;
        loop {
            let (dialer, attempt) = oneshot::channel();
            {
                let mut peers = self.peers.borrow_mut();
                let peer = peers.entry(node).or_default();
                if let Some((connection, takes)) = peer.connection {
                    let number = self.next_number.replace(self.next_number.get() + 1);
                    let link = self.open(node, (self.me, number), connection, purpose, takes);
                    link.tell(LinkPart::Opened { purpose, takes: self.takes });
                    return Ok(link);
                }
                peer.dialers.push(dialer);
            }
            attempt.await.map_err(|_| LinkError::Closed)??;
        }
    }

    fn open(
        &self,
        peer: BrokerId,
        id: (BrokerId, u64),
        connection: u64,
        purpose: Purpose,
        there: usize,
    ) -> Rc<SimLink> {
        // Only replication splits its frames to fit the small limits.
        let (here, there) =
            if purpose == Purpose::Replication { (self.takes, there) } else { (usize::MAX, usize::MAX) };
        let link = Rc::new(SimLink {
            peer,
            dialer: id.0,
            number: id.1,
            connection,
            limits: Limits { here, there, is_said: true },
            incoming: RefCell::default(),
            is_closed: Cell::new(false),
            signal: WakeSignal::new(),
            events: Rc::clone(&self.events),
        });
        let mut links = self.links.borrow_mut();
        links.retain(|_, link| !link.is_closed.get());
        links.insert(id, Rc::clone(&link));
        link
    }

    /// Handles a message on a link. If it opens a new link, returns the link with its purpose and its local
    /// number.
    pub fn received(&self, from: BrokerId, message: LinkMessage) -> Option<(Rc<SimLink>, Purpose, u64)> {
        let LinkMessage { dialer, number, connection, part } = message;
        let id = (dialer, number);
        if let LinkPart::Opened { purpose, takes } = part {
            self.taken_in.set(self.taken_in.get() + 1);
            return Some((self.open(from, id, connection, purpose, takes), purpose, self.taken_in.get()));
        }
        // Late messages for a removed link are dropped.
        let link = self.links.borrow().get(&id).cloned()?;
        match part {
            LinkPart::Frame(frame) => {
                link.incoming.borrow_mut().push_back(frame);
                link.signal.wake();
            }
            _ => self.forget(&link),
        }
        None
    }
}
