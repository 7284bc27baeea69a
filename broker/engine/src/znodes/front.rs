//! The outgoing side of ZooKeeper client connections. Responses arrive from the tree's shard and are queued
//! on the shard that owns the connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use broker_runtime::TcpStream;
use broker_runtime::metrics::Counter;
use broker_runtime::placement::ShardId;
use broker_transport::net::send::Outgoing;
use broker_transport::net::socket;
use bytes::Bytes;
use coord::znode::{ConnectionId, Delivery};
use storage::WakeSignal;

use super::buffers::Buffers;

/// The low bits of a connection id, which number the connection within its shard.
const NUMBER_BITS: u32 = 48;

/// The send backlog at which a connection is closed. Watch events keep accumulating for a client that does
/// not read.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The destination of a connection's responses and events.
pub enum Sink {
    /// A socket on this shard.
    Socket(Rc<Front>),
    /// A relay to the node that has the socket.
    Relay(Rc<dyn Fn(Delivery)>),
}

/// The send queue and flow control state of a client connection.
pub struct Front {
    id: ConnectionId,
    /// The bytes waiting to be written to the socket.
    pub outgoing: RefCell<Outgoing>,
    /// Whether the connection closes after `outgoing` is sent.
    pub is_ended: Cell<bool>,
    /// The number of requests awaiting a response.
    pub unanswered: Cell<usize>,
    /// The request bytes received since `pending_requests` was last 0.
    pub unanswered_bytes: Cell<usize>,
    /// The bytes of a partially received request.
    pub partial_bytes: Cell<usize>,
    /// The bytes charged to `buffers` for this connection.
    held_bytes: Cell<usize>,
    buffers: Rc<Buffers>,
    socket: Rc<RefCell<TcpStream>>,
    /// Signaled when there is data to send.
    pub to_send: WakeSignal,
    /// Signaled when a response arrives or data is sent, so that reading may resume.
    pub room: WakeSignal,
}

impl Drop for Front {
    fn drop(&mut self) {
        self.buffers.remove(self.id, self.held_bytes.get());
    }
}

impl Front {
    /// Creates a connection whose memory is charged to `buffers`.
    pub fn new(id: ConnectionId, socket: Rc<RefCell<TcpStream>>, buffers: &Rc<Buffers>) -> Rc<Front> {
        let front = Rc::new(Front {
            id,
            outgoing: RefCell::default(),
            is_ended: Cell::new(false),
            unanswered: Cell::new(0),
            unanswered_bytes: Cell::new(0),
            partial_bytes: Cell::new(0),
            held_bytes: Cell::new(0),
            buffers: Rc::clone(buffers),
            socket,
            to_send: WakeSignal::default(),
            room: WakeSignal::default(),
        });
        buffers.add(id, &front);
        front
    }

    /// Queues responses and events for the client. Aborts the connection if its backlog is too large.
    pub fn take(&self, delivery: Delivery) {
        if self.outgoing.borrow().bytes() > BACKLOG_BYTES_MAX {
            return self.abort();
        }
        if !self.is_ended.get() {
            self.outgoing.borrow_mut().push([Bytes::from(delivery.bytes)]);
        }
        self.unanswered.set(self.unanswered.get().saturating_sub(delivery.answers));
        if self.unanswered.get() == 0 {
            self.unanswered_bytes.set(0);
        }
        if delivery.is_end {
            self.is_ended.set(true);
        }
        self.recount();
        self.to_send.wake();
        self.room.wake();
    }

    /// Returns the memory charged to this connection.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    /// Recomputes the memory charge after a buffer has changed. May close connections, including this one.
    pub fn recount(&self) {
        let bytes = self.outgoing.borrow().bytes() + self.unanswered_bytes.get() + self.partial_bytes.get();
        let former_bytes = self.held_bytes.replace(bytes);
        self.buffers.resize(former_bytes, bytes);
        if bytes > former_bytes {
            self.buffers.enforce();
        }
    }

    /// Closes the connection immediately and drops unsent data.
    pub fn abort(&self) {
        socket::end_connection(&*self.socket.borrow());
        self.is_ended.set(true);
        self.outgoing.take();
        self.unanswered_bytes.set(0);
        self.partial_bytes.set(0);
        self.recount();
        self.to_send.wake();
        self.room.wake();
    }

    /// Closes the connection once all queued data is sent.
    pub fn end(&self) {
        self.take(Delivery { is_end: true, ..Delivery::default() });
    }
}

/// The ZooKeeper connections of a shard.
#[derive(Default)]
pub struct Fronts {
    open: RefCell<BTreeMap<ConnectionId, Sink>>,
    next: Cell<u64>,
    by_address: RefCell<BTreeMap<IpAddr, u32>>,
    pub buffers: Rc<Buffers>,
    pub accepted: Counter,
    /// The connections refused because of the per-address limit.
    pub refused: Counter,
}

impl Fronts {
    /// Allocates a connection id that is unique across shards.
    pub fn next_id(&self, shard: ShardId) -> ConnectionId {
        let number = self.next.get();
        self.next.set(number + 1);
        ConnectionId((shard.0 as u64) << NUMBER_BITS | number)
    }

    /// Returns the shard that owns a connection.
    pub fn shard_of(connection: ConnectionId) -> ShardId {
        ShardId((connection.0 >> NUMBER_BITS) as usize)
    }

    /// Registers the sink for a connection's deliveries.
    pub fn open(&self, connection: ConnectionId, sink: Sink) {
        self.open.borrow_mut().insert(connection, sink);
    }

    pub fn close(&self, connection: ConnectionId) {
        self.open.borrow_mut().remove(&connection);
    }

    /// Passes a delivery to a connection's sink, or drops it if the connection is closed. Unregisters a
    /// relayed connection after its final delivery.
    pub fn tell(&self, connection: ConnectionId, delivery: Delivery) {
        let is_end = delivery.is_end;
        let relay = match self.open.borrow().get(&connection) {
            None => return,
            Some(Sink::Socket(front)) => return front.take(delivery),
            Some(Sink::Relay(relay)) => Rc::clone(relay),
        };
        relay(delivery);
        if is_end {
            self.close(connection);
        }
    }

    /// Closes all connections once their queued data is sent.
    pub fn end_all(&self) {
        let open: Vec<ConnectionId> = self.open.borrow().keys().copied().collect();
        open.into_iter().for_each(|id| self.tell(id, Delivery { is_end: true, ..Delivery::default() }));
    }

    pub fn len(&self) -> usize {
        self.open.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.open.borrow().is_empty()
    }

    /// Admits a connection unless its address already has `max` connections. 0 means unlimited.
    pub fn admit(&self, address: IpAddr, max: u32) -> bool {
        let mut by_address = self.by_address.borrow_mut();
        let count = by_address.entry(address).or_default();
        if max > 0 && *count >= max {
            self.refused.increment();
            return false;
        }
        *count += 1;
        self.accepted.increment();
        true
    }

    /// Releases an admitted connection's share of the per-address limit.
    pub fn left(&self, address: IpAddr) {
        let mut by_address = self.by_address.borrow_mut();
        if let Some(count) = by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&address);
            }
        }
    }
}
