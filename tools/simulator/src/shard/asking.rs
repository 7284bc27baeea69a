//! Questions to other brokers about transactions, with their answers. They go over the connections between brokers: one that breaks takes the answers along, and the question
//! may arrive all the same.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use broker_transport::cluster::LinkError;
use bytes::Bytes;
use coord::types::BrokerId;
use futures::channel::oneshot;

use super::event::{Event, Events};
use crate::message::{Address, Message};

/// Over which connection a question was sent, and who waits for the answer.
type Waiting = ((BrokerId, u64), oneshot::Sender<Bytes>);

/// See the module.
pub struct Asking {
    connections: RefCell<BTreeMap<BrokerId, u64>>,
    /// The newest connection to each broker that has ended. Its opening may be reported later.
    closed: RefCell<BTreeMap<BrokerId, u64>>,
    /// By number.
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    next: Cell<u64>,
    events: Events,
}

impl Asking {
    /// Nobody can be reached yet. Numbers begin with `first`, which no earlier process of this broker has come to.
    pub fn new(first: u64, events: Events) -> Self {
        Asking {
            connections: RefCell::default(),
            closed: RefCell::default(),
            waiting: RefCell::default(),
            next: Cell::new(first),
            events,
        }
    }

    /// There is a connection to another broker.
    pub fn connected(&self, peer: BrokerId, connection: u64) {
        if self.closed.borrow().get(&peer).is_some_and(|closed| connection <= *closed) {
            return;
        }
        let mut connections = self.connections.borrow_mut();
        let known = connections.entry(peer).or_default();
        *known = connection.max(*known);
    }

    /// A connection is gone: whoever waits for answers over it hears that none comes.
    pub fn disconnected(&self, peer: BrokerId, connection: u64) {
        let mut closed = self.closed.borrow_mut();
        let newest = closed.entry(peer).or_default();
        *newest = connection.max(*newest);
        self.connections.borrow_mut().retain(|id, known| *id != peer || *known > connection);
        self.waiting.borrow_mut().retain(|_, ((to, over), _)| *to != peer || *over > connection);
    }

    /// Asks a broker.
    pub async fn ask(&self, peer: BrokerId, frame: Bytes) -> Result<Bytes, LinkError> {
        let connection = self.connections.borrow().get(&peer).copied().ok_or(LinkError::Closed)?;
        let number = self.next.replace(self.next.get() + 1);
        let (answer, answered) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, ((peer, connection), answer));
        self.events.push(Event::Send(Address::Broker(peer), Message::Asked { connection, number, frame }));
        answered.await.map_err(|_| LinkError::Closed)
    }

    /// Answers a question that came over this connection. If it has broken since, nobody hears.
    pub fn answer(&self, peer: BrokerId, connection: u64, number: u64, frame: Bytes) {
        if self.connections.borrow().get(&peer) == Some(&connection) {
            self.events.push(Event::Send(Address::Broker(peer), Message::Answered { number, frame }));
        }
    }

    /// An answer has come.
    pub fn answered(&self, number: u64, frame: Bytes) {
        if let Some((_, waiting)) = self.waiting.borrow_mut().remove(&number) {
            // Whoever asked may have given up.
            let _ = waiting.send(frame);
        }
    }
}
