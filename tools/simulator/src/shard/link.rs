//! Simulated links: streams of frames over the connections between brokers, which can break and lose
//! in-flight frames.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;

use broker_engine::links::NodeLink;
use broker_engine::replication::ReplicaLink;
use broker_transport::cluster::{FrameLimits, LinkError, Purpose};
use bytes::Bytes;
use coord::types::BrokerId;
use futures::channel::oneshot;
use storage::WakeSignal;
use storage::wake::yield_now;

use super::event::{Event, Events};
use crate::message::{Address, LinkMessage, LinkPayload, Message};

/// One end of a link.
pub(crate) struct SimLink {
    /// The broker at the other end.
    peer: BrokerId,
    /// The broker that opened the link.
    dialer: BrokerId,
    /// Identifies the link among those of the dialer.
    number: u64,
    /// The id of the connection that carries the link.
    connection: u64,
    limits: FrameLimits,
    incoming: RefCell<VecDeque<Bytes>>,
    is_closed: Cell<bool>,
    signal: Rc<WakeSignal>,
    events: Events,
}

impl SimLink {
    fn send_payload(&self, payload: LinkPayload) {
        let SimLink { dialer, number, connection, .. } = *self;
        let message = Message::Link(LinkMessage { dialer, number, connection, payload });
        self.events.push(Event::Send(Address::Broker(self.peer), message));
    }

    /// Closes the link without notifying the peer.
    fn close_locally(&self) {
        self.is_closed.set(true);
        self.signal.wake();
    }
}

impl ReplicaLink for SimLink {
    fn peer(&self) -> BrokerId {
        self.peer
    }

    fn limits(&self) -> FrameLimits {
        self.limits
    }

    async fn send(&self, frame: Vec<Bytes>) -> Result<(), LinkError> {
        if self.is_closed.get() {
            return Err(LinkError::Closed);
        }
        self.send_payload(LinkPayload::Frame(frame.concat().into()));
        Ok(())
    }

    async fn recv(&self) -> Result<Bytes, LinkError> {
        loop {
            let frame = self.incoming.borrow_mut().pop_front();
            match frame {
                Some(frame) if frame.len() > self.limits.local => {
                    self.close();
                    return Err(LinkError::ProtocolViolation(format!("a frame of {} bytes", frame.len())));
                }
                Some(frame) => return Ok(frame),
                None if self.is_closed.get() => return Err(LinkError::Closed),
                None => self.signal.wait().await,
            }
        }
    }

    fn close(&self) {
        if !self.is_closed.get() {
            self.send_payload(LinkPayload::Closed);
            self.close_locally();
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

/// All links of one incarnation.
pub(crate) struct Links {
    broker_id: BrokerId,
    /// The largest replication frame that this broker accepts.
    max_frame_bytes: usize,
    peers: RefCell<BTreeMap<BrokerId, Peer>>,
    /// By dialer and number.
    links: RefCell<BTreeMap<(BrokerId, u64), Rc<SimLink>>>,
    next_number: Cell<u64>,
    accepted_count: Cell<u64>,
    events: Events,
}

impl Links {
    /// Link numbers start at `first`, which must exceed all numbers used by earlier incarnations.
    pub(crate) fn new(broker_id: BrokerId, max_frame_bytes: usize, first: u64, events: Events) -> Self {
        Links {
            broker_id,
            max_frame_bytes,
            peers: RefCell::default(),
            links: RefCell::default(),
            next_number: Cell::new(first),
            accepted_count: Cell::new(0),
            events,
        }
    }

    /// Registers a new connection to a peer that accepts frames of up to `max_frame_bytes`, and wakes the
    /// dialers.
    pub(crate) fn on_connected(&self, peer: BrokerId, connection: u64, max_frame_bytes: usize) {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(peer).or_default();
        if peer.newest < Some(connection) {
            peer.newest = Some(connection);
            peer.connection = Some((connection, max_frame_bytes));
            peer.dialers.drain(..).for_each(|dialer| drop(dialer.send(Ok(()))));
        }
    }

    /// Fails all pending dials after a failed connection attempt.
    pub(crate) fn on_unreachable(&self, peer: BrokerId, is_refused: bool) {
        let kind = if is_refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::TimedOut };
        if let Some(peer) = self.peers.borrow_mut().get_mut(&peer) {
            peer.dialers.drain(..).for_each(|dialer| drop(dialer.send(Err(kind.into()))));
        }
    }

    /// Closes the outbound links of a broken connection. Returns its inbound links, on which frames may still
    /// arrive.
    pub(crate) fn on_disconnected(&self, peer: BrokerId, connection: u64) -> Vec<Rc<SimLink>> {
        let mut peers = self.peers.borrow_mut();
        let state = peers.entry(peer).or_default();
        state.newest = state.newest.max(Some(connection));
        state.connection = state.connection.filter(|(newest, _)| *newest > connection);
        drop(peers);
        let mut accepted = Vec::new();
        self.links.borrow_mut().retain(|_, link| {
            let is_broken = link.peer == peer && link.connection <= connection;
            if is_broken && link.dialer == self.broker_id {
                link.close_locally();
                return false;
            }
            if is_broken {
                accepted.push(Rc::clone(link));
            }
            true
        });
        accepted
    }

    /// Closes a link locally and removes it.
    pub(crate) fn remove(&self, link: &SimLink) {
        link.close_locally();
        self.links.borrow_mut().remove(&(link.dialer, link.number));
    }

    /// Opens a link as soon as there is a connection. Fails if an attempt to connect fails first.
    pub(crate) async fn dial(&self, node: BrokerId, purpose: Purpose) -> Result<Rc<SimLink>, LinkError> {
        // Dialing never completes immediately.
        yield_now().await;
        loop {
            let (dialer, attempt) = oneshot::channel();
            {
                let mut peers = self.peers.borrow_mut();
                let peer = peers.entry(node).or_default();
                if let Some((connection, max_frame_bytes)) = peer.connection {
                    let number = self.next_number.replace(self.next_number.get() + 1);
                    let link =
                        self.open(node, (self.broker_id, number), connection, purpose, max_frame_bytes);
                    link.send_payload(LinkPayload::Opened { purpose, max_frame_bytes: self.max_frame_bytes });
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
        peer_limit: usize,
    ) -> Rc<SimLink> {
        // Only replication splits its frames to fit the small limits.
        let (local_limit, peer_limit) = if purpose == Purpose::Replication {
            (self.max_frame_bytes, peer_limit)
        } else {
            (usize::MAX, usize::MAX)
        };
        let link = Rc::new(SimLink {
            peer,
            dialer: id.0,
            number: id.1,
            connection,
            limits: FrameLimits { local: local_limit, peer: peer_limit, is_advertised: true },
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

    /// Handles a message on a link. If it opens a new link, returns the link with its purpose and the
    /// count of links that this incarnation has accepted.
    pub(crate) fn on_message(
        &self,
        from: BrokerId,
        message: LinkMessage,
    ) -> Option<(Rc<SimLink>, Purpose, u64)> {
        let LinkMessage { dialer, number, connection, payload } = message;
        let id = (dialer, number);
        if let LinkPayload::Opened { purpose, max_frame_bytes } = payload {
            self.accepted_count.set(self.accepted_count.get() + 1);
            return Some((
                self.open(from, id, connection, purpose, max_frame_bytes),
                purpose,
                self.accepted_count.get(),
            ));
        }
        // Late messages for a removed link are dropped.
        let link = self.links.borrow().get(&id).cloned()?;
        match payload {
            LinkPayload::Frame(frame) => {
                link.incoming.borrow_mut().push_back(frame);
                link.signal.wake();
            }
            _ => self.remove(&link),
        }
        None
    }
}
