//! Connections of clients on the shard that has them, and what they are told: answers come from the tree's shard, and leave here.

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

/// Bits of a connection's id that are its number on its shard.
const NUMBER_BITS: u32 = 48;

/// A client that takes nothing, and is told of changes all the same, is cut off when so much waits for it.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// Where what a connection is told goes.
pub enum Sink {
    /// To its socket.
    Socket(Rc<Front>),
    /// To another node, which has it.
    Relay(Rc<dyn Fn(Delivery)>),
}

/// What is on its way to a client.
pub struct Front {
    id: ConnectionId,
    /// What the socket is to take.
    pub outgoing: RefCell<Outgoing>,
    /// Nothing comes behind that.
    pub is_ended: Cell<bool>,
    /// Requests without an answer.
    pub unanswered: Cell<usize>,
    /// Bytes of requests since there was none.
    pub unanswered_bytes: Cell<usize>,
    /// Bytes of a request that has not arrived completely.
    pub partial_bytes: Cell<usize>,
    /// What `buffers` has counted for this connection.
    held_bytes: Cell<usize>,
    buffers: Rc<Buffers>,
    socket: Rc<RefCell<TcpStream>>,
    /// There is something to send.
    pub to_send: WakeSignal,
    /// Something was answered or sent.
    pub room: WakeSignal,
}

impl Drop for Front {
    fn drop(&mut self) {
        self.buffers.remove(self.id, self.held_bytes.get());
    }
}

impl Front {
    /// A new connection, whose memory counts in `buffers`.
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

    /// Adds what the client is told.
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

    /// The memory that it holds. Bytes.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    /// To be called when that has changed. It may close connections, this one included.
    pub fn recount(&self) {
        let bytes = self.outgoing.borrow().bytes() + self.unanswered_bytes.get() + self.partial_bytes.get();
        let former_bytes = self.held_bytes.replace(bytes);
        self.buffers.resize(former_bytes, bytes);
        if bytes > former_bytes {
            self.buffers.enforce();
        }
    }

    /// Closes the connection at once, and drops what was not sent.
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

    /// Ends the connection when everything is sent.
    pub fn end(&self) {
        self.take(Delivery { is_end: true, ..Delivery::default() });
    }
}

/// All connections of a shard.
#[derive(Default)]
pub struct Fronts {
    open: RefCell<BTreeMap<ConnectionId, Sink>>,
    next: Cell<u64>,
    by_address: RefCell<BTreeMap<IpAddr, u32>>,
    /// The memory of the connections.
    pub buffers: Rc<Buffers>,
    /// Connections that were let in.
    pub accepted: Counter,
    /// Connections that were not.
    pub refused: Counter,
}

impl Fronts {
    /// An id that no other connection has, on any shard.
    pub fn next_id(&self, shard: ShardId) -> ConnectionId {
        let number = self.next.get();
        self.next.set(number + 1);
        ConnectionId((shard.0 as u64) << NUMBER_BITS | number)
    }

    /// The shard that has a connection.
    pub fn shard_of(connection: ConnectionId) -> ShardId {
        ShardId((connection.0 >> NUMBER_BITS) as usize)
    }

    /// From now on the connection can be told something.
    pub fn open(&self, connection: ConnectionId, sink: Sink) {
        self.open.borrow_mut().insert(connection, sink);
    }

    /// It is gone.
    pub fn close(&self, connection: ConnectionId) {
        self.open.borrow_mut().remove(&connection);
    }

    /// Tells a connection something. One that is gone does not miss it. One of another node is known there alone when it has ended.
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

    /// Ends all connections.
    pub fn end_all(&self) {
        let open: Vec<ConnectionId> = self.open.borrow().keys().copied().collect();
        open.into_iter().for_each(|id| self.tell(id, Delivery { is_end: true, ..Delivery::default() }));
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.open.borrow().len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.open.borrow().is_empty()
    }

    /// Lets a client in, if its address has not too many connections; 0 is no limit.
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

    /// A client that was let in has left.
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
