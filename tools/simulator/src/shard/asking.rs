//! Requests between brokers, such as those for transactions. If a connection breaks, its responses are lost,
//! but its requests may still arrive.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use broker_transport::cluster::LinkError;
use bytes::Bytes;
use coord::types::BrokerId;
use futures::channel::oneshot;

use super::event::{Event, Events};
use crate::message::{Address, Message};

/// The peer and connection id of a request, and the channel for its response.
type Waiting = ((BrokerId, u64), oneshot::Sender<Bytes>);

/// Sends requests to other brokers and matches their responses.
pub struct Asking {
    connections: RefCell<BTreeMap<BrokerId, u64>>,
    /// The newest connection to each broker that has ended. Its opening may be reported later.
    closed: RefCell<BTreeMap<BrokerId, u64>>,
    /// In-flight requests by correlation id.
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    next: Cell<u64>,
    events: Events,
}

impl Asking {
    /// Correlation ids start at `first`, which must exceed those of the broker's earlier processes.
    pub fn new(first: u64, events: Events) -> Self {
        Asking {
            connections: RefCell::default(),
            closed: RefCell::default(),
            waiting: RefCell::default(),
            next: Cell::new(first),
            events,
        }
    }

    pub fn connected(&self, peer: BrokerId, connection: u64) {
        if self.closed.borrow().get(&peer).is_some_and(|closed| connection <= *closed) {
            return;
        }
        let mut connections = self.connections.borrow_mut();
        let known = connections.entry(peer).or_default();
        *known = connection.max(*known);
    }

    /// Fails the requests that are in flight on a closed connection.
    pub fn disconnected(&self, peer: BrokerId, connection: u64) {
        let mut closed = self.closed.borrow_mut();
        let newest = closed.entry(peer).or_default();
        *newest = connection.max(*newest);
        self.connections.borrow_mut().retain(|id, known| *id != peer || *known > connection);
        self.waiting.borrow_mut().retain(|_, ((to, over), _)| *to != peer || *over > connection);
    }

    /// Sends a request and waits for its response.
    pub async fn ask(&self, peer: BrokerId, frame: Bytes) -> Result<Bytes, LinkError> {
        let connection = self.connections.borrow().get(&peer).copied().ok_or(LinkError::Closed)?;
        let number = self.next.replace(self.next.get() + 1);
        let (answer, answered) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, ((peer, connection), answer));
        self.events.push(Event::Send(Address::Broker(peer), Message::Asked { connection, number, frame }));
        answered.await.map_err(|_| LinkError::Closed)
    }

    /// Responds to a request. The response is dropped if the request's connection has broken.
    pub fn answer(&self, peer: BrokerId, connection: u64, number: u64, frame: Bytes) {
        if self.connections.borrow().get(&peer) == Some(&connection) {
            self.events.push(Event::Send(Address::Broker(peer), Message::Answered { number, frame }));
        }
    }

    pub fn answered(&self, number: u64, frame: Bytes) {
        if let Some((_, waiting)) = self.waiting.borrow_mut().remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.send(frame);
        }
    }
}
