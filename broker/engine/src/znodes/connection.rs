//! The outgoing side of ZooKeeper client connections. Responses arrive from the tree's shard and are queued
//! on the shard that owns the connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use broker_runtime::TcpStream;
use broker_runtime::metrics::Counter;
use broker_runtime::placement::ShardId;
use broker_transport::net::send::SendQueue;
use broker_transport::net::socket;
use bytes::Bytes;
use coord::znode::{ConnectionId, Delivery};
use storage::WakeSignal;

use super::buffers::Buffers;

/// The number of low bits of a connection id that hold its sequence number within the shard.
const NUMBER_BITS: u32 = 48;

/// The send backlog at which a connection is closed. Watch events keep accumulating for a client that does
/// not read.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// The destination of a connection's responses and events.
pub enum Sink {
    /// A socket on this shard.
    Socket(Rc<ZnodeConnection>),
    /// A relay to the node that has the socket.
    Relay(Rc<dyn Fn(Delivery)>),
}

/// The send queue and flow control state of a client connection.
pub struct ZnodeConnection {
    id: ConnectionId,
    /// The bytes waiting to be written to the socket.
    pub outgoing: RefCell<SendQueue>,
    /// Whether the connection closes after `outgoing` is sent.
    pub is_closing: Cell<bool>,
    /// The number of requests awaiting a response.
    pub pending_requests: Cell<usize>,
    /// The request bytes received since `pending_requests` was last 0.
    pub pending_request_bytes: Cell<usize>,
    /// The bytes of a partially received request.
    pub partial_bytes: Cell<usize>,
    /// The bytes charged to `buffers` for this connection.
    held_bytes: Cell<usize>,
    buffers: Rc<Buffers>,
    socket: Rc<RefCell<TcpStream>>,
    /// Signaled when there is data to send.
    pub send_signal: WakeSignal,
    /// Signaled when a response arrives or data is sent, so that reading may resume.
    pub capacity_signal: WakeSignal,
}

impl Drop for ZnodeConnection {
    fn drop(&mut self) {
        self.buffers.remove(self.id, self.held_bytes.get());
    }
}

impl ZnodeConnection {
    /// Creates a connection whose memory is charged to `buffers`.
    pub fn new(
        id: ConnectionId,
        socket: Rc<RefCell<TcpStream>>,
        buffers: &Rc<Buffers>,
    ) -> Rc<ZnodeConnection> {
        let connection = Rc::new(ZnodeConnection {
            id,
            outgoing: RefCell::default(),
            is_closing: Cell::new(false),
            pending_requests: Cell::new(0),
            pending_request_bytes: Cell::new(0),
            partial_bytes: Cell::new(0),
            held_bytes: Cell::new(0),
            buffers: Rc::clone(buffers),
            socket,
            send_signal: WakeSignal::default(),
            capacity_signal: WakeSignal::default(),
        });
        buffers.add(id, &connection);
        connection
    }

    /// Queues responses and events for the client. Aborts the connection if its backlog is too large.
    pub fn enqueue(&self, delivery: Delivery) {
        if self.outgoing.borrow().bytes() > BACKLOG_BYTES_MAX {
            return self.abort();
        }
        if !self.is_closing.get() {
            self.outgoing.borrow_mut().push([Bytes::from(delivery.bytes)]);
        }
        self.pending_requests.set(self.pending_requests.get().saturating_sub(delivery.responses));
        if self.pending_requests.get() == 0 {
            self.pending_request_bytes.set(0);
        }
        if delivery.should_close {
            self.is_closing.set(true);
        }
        self.update_memory_usage();
        self.send_signal.wake();
        self.capacity_signal.wake();
    }

    /// Returns the memory charged to this connection.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    /// Recomputes the memory charge after a buffer has changed. May close connections, including this one.
    pub fn update_memory_usage(&self) {
        let bytes =
            self.outgoing.borrow().bytes() + self.pending_request_bytes.get() + self.partial_bytes.get();
        let old_bytes = self.held_bytes.replace(bytes);
        self.buffers.resize(old_bytes, bytes);
        if bytes > old_bytes {
            self.buffers.enforce();
        }
    }

    /// Closes the connection immediately and drops unsent data.
    pub fn abort(&self) {
        socket::shutdown(&*self.socket.borrow());
        self.is_closing.set(true);
        self.outgoing.take();
        self.pending_request_bytes.set(0);
        self.partial_bytes.set(0);
        self.update_memory_usage();
        self.send_signal.wake();
        self.capacity_signal.wake();
    }

    /// Closes the connection once all queued data is sent.
    pub fn close(&self) {
        self.enqueue(Delivery { should_close: true, ..Delivery::default() });
    }
}

/// The ZooKeeper connections of a shard.
#[derive(Default)]
pub struct ZnodeConnections {
    sinks: RefCell<BTreeMap<ConnectionId, Sink>>,
    next_number: Cell<u64>,
    by_address: RefCell<BTreeMap<IpAddr, u32>>,
    pub buffers: Rc<Buffers>,
    pub accepted: Counter,
    /// The connections refused because of the per-address limit.
    pub refused: Counter,
}

impl ZnodeConnections {
    /// Allocates a connection id that is unique across shards.
    pub fn next_id(&self, shard: ShardId) -> ConnectionId {
        let number = self.next_number.get();
        self.next_number.set(number + 1);
        ConnectionId((shard.0 as u64) << NUMBER_BITS | number)
    }

    /// Returns the shard that owns a connection.
    pub fn shard_of(id: ConnectionId) -> ShardId {
        ShardId((id.0 >> NUMBER_BITS) as usize)
    }

    /// Registers the sink for a connection's deliveries.
    pub fn register(&self, id: ConnectionId, sink: Sink) {
        self.sinks.borrow_mut().insert(id, sink);
    }

    pub fn unregister(&self, id: ConnectionId) {
        self.sinks.borrow_mut().remove(&id);
    }

    /// Passes a delivery to a connection's sink, or drops it if the connection is closed. Unregisters a
    /// relayed connection after its final delivery.
    pub fn deliver(&self, id: ConnectionId, delivery: Delivery) {
        let is_end = delivery.should_close;
        let relay = match self.sinks.borrow().get(&id) {
            None => return,
            Some(Sink::Socket(connection)) => return connection.enqueue(delivery),
            Some(Sink::Relay(relay)) => Rc::clone(relay),
        };
        relay(delivery);
        if is_end {
            self.unregister(id);
        }
    }

    /// Closes all connections once their queued data is sent.
    pub fn close_all(&self) {
        let open: Vec<ConnectionId> = self.sinks.borrow().keys().copied().collect();
        open.into_iter()
            .for_each(|id| self.deliver(id, Delivery { should_close: true, ..Delivery::default() }));
    }

    pub fn len(&self) -> usize {
        self.sinks.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.sinks.borrow().is_empty()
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
    pub fn release(&self, address: IpAddr) {
        let mut by_address = self.by_address.borrow_mut();
        if let Some(count) = by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&address);
            }
        }
    }
}
