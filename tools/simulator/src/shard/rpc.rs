//! Requests between brokers, such as those for transactions. If a connection breaks, its pending calls fail,
//! but their requests may still arrive.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use broker_transport::cluster::LinkError;
use bytes::Bytes;
use coord::types::BrokerId;
use futures::channel::oneshot;

use super::event::{Event, Events};
use crate::message::{Address, Message};

/// The peer and connection id of a request, and the channel for its response.
type PendingCall = ((BrokerId, u64), oneshot::Sender<Bytes>);

/// Sends requests to other brokers and matches their responses.
pub(crate) struct PeerRpc {
    connections: RefCell<BTreeMap<BrokerId, u64>>,
    /// The id of the newest closed connection to each broker. A close may be reported before the
    /// corresponding open.
    closed: RefCell<BTreeMap<BrokerId, u64>>,
    /// In-flight requests by correlation id.
    pending: RefCell<BTreeMap<u64, PendingCall>>,
    next_correlation_id: Cell<u64>,
    events: Events,
}

impl PeerRpc {
    /// Correlation ids start at `first`, which must exceed all ids used by earlier incarnations.
    pub(crate) fn new(first: u64, events: Events) -> Self {
        PeerRpc {
            connections: RefCell::default(),
            closed: RefCell::default(),
            pending: RefCell::default(),
            next_correlation_id: Cell::new(first),
            events,
        }
    }

    pub(crate) fn on_connected(&self, peer: BrokerId, connection: u64) {
        if self.closed.borrow().get(&peer).is_some_and(|closed| connection <= *closed) {
            return;
        }
        let mut connections = self.connections.borrow_mut();
        let current = connections.entry(peer).or_default();
        *current = connection.max(*current);
    }

    /// Fails the requests that are in flight on a closed connection.
    pub(crate) fn on_disconnected(&self, peer: BrokerId, connection: u64) {
        let mut closed = self.closed.borrow_mut();
        let newest = closed.entry(peer).or_default();
        *newest = connection.max(*newest);
        self.connections.borrow_mut().retain(|id, current| *id != peer || *current > connection);
        self.pending.borrow_mut().retain(|_, ((to, sent_on), _)| *to != peer || *sent_on > connection);
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call(&self, peer: BrokerId, frame: Bytes) -> Result<Bytes, LinkError> {
        let connection = self.connections.borrow().get(&peer).copied().ok_or(LinkError::Closed)?;
        let correlation_id = self.next_correlation_id.replace(self.next_correlation_id.get() + 1);
        let (sender, receiver) = oneshot::channel();
        self.pending.borrow_mut().insert(correlation_id, ((peer, connection), sender));
        self.events.push(Event::Send(
            Address::Broker(peer),
            Message::RpcRequest { connection, correlation_id, frame },
        ));
        receiver.await.map_err(|_| LinkError::Closed)
    }

    /// Responds to a request. The response is dropped if the request's connection has broken.
    pub(crate) fn respond(&self, peer: BrokerId, connection: u64, correlation_id: u64, frame: Bytes) {
        if self.connections.borrow().get(&peer) == Some(&connection) {
            self.events
                .push(Event::Send(Address::Broker(peer), Message::RpcResponse { correlation_id, frame }));
        }
    }

    pub(crate) fn on_response(&self, correlation_id: u64, frame: Bytes) {
        if let Some((_, pending)) = self.pending.borrow_mut().remove(&correlation_id) {
            // The caller may have stopped waiting.
            let _ = pending.send(frame);
        }
    }
}
