//! Relays client connections to a tree on another node. A shard's connections share one link to that node.
//!
//! ```text
//! to the tree   := connection u64 | kind u8 | content
//! to the client := connection u64 | should_close u8 | response_count u32 | frames
//! ```
//!
//! | kind | content |
//! |---|---|
//! | 0: connected | the client's address as text |
//! | 1: frames | as received, each with its length prefix |
//! | 2: disconnected | |
//! | 3: word | the four-letter word; then the queried node's mode, open files, file limit and uptime in ms |
//! | 4: authenticated | `sasl:` or `x509:`, and the id. Sent from format version 2 on |
//!
//! Integers are big-endian. When a link breaks, all connections that use it are closed, and their clients
//! reconnect.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use broker_engine::links::dial;
use broker_engine::znodes::connection::Sink;
use broker_engine::znodes::leader::ConnectionEvent;
use broker_runtime as runtime;
use broker_transport::cluster::{Link, Purpose};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::types::BrokerId;
use coord::znode::words::{Server, TargetServer};
use coord::znode::{ConnectionId, Delivery, Identity};
use protocol::zookeeper::Word;

use super::connection::Upstream;
use super::location::{self, TreeLocation};
use crate::shard::Shard;
use crate::shard::relays::RelayLink;

const LOGGER: &str = "broker::znodes::relay";

const CONNECTED: u8 = 0;
const FRAMES: u8 = 1;
const DISCONNECTED: u8 = 2;
const WORD: u8 = 3;
const AUTHENTICATED: u8 = 4;

/// The size of the header of a frame to the client.
const RESPONSE_HEADER_BYTES: usize = 13;
/// The maximum payload of one frame to the client. Larger deliveries are split.
const CHUNK_BYTES: usize = 512 << 10;
/// The size of queued responses and events above which a link is closed.
const QUEUED_BYTES_MAX: usize = 128 << 20;
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A connection's handle to the relay link.
pub struct RelayHandle {
    relay: Rc<RelayLink>,
}

impl RelayHandle {
    /// Forwards a connection's event to the tree.
    pub fn send(&self, connection: ConnectionId, event: ConnectionEvent) {
        let (kind, content) = match event {
            ConnectionEvent::Connected(address, _) => {
                self.relay.connections.borrow_mut().insert(connection);
                (CONNECTED, Bytes::from(address.to_string()))
            }
            ConnectionEvent::Authenticated(Identity { scheme, id }) => {
                (AUTHENTICATED, format!("{scheme}:{id}").into())
            }
            ConnectionEvent::Frames(frames) => (FRAMES, frames),
            ConnectionEvent::Disconnected => {
                self.relay.connections.borrow_mut().remove(&connection);
                (DISCONNECTED, Bytes::new())
            }
            ConnectionEvent::FourLetterWord(
                word,
                TargetServer { mode, descriptors: (open, max_open), uptime_ms, .. },
            ) => {
                self.relay.connections.borrow_mut().insert(connection);
                (WORD, Bytes::from(format!("{}{mode} {open} {max_open} {uptime_ms}", word.text())))
            }
        };
        let mut header = BytesMut::with_capacity(9);
        header.put_u64(connection.0);
        header.put_u8(kind);
        self.relay.push(vec![header.freeze(), content]);
    }
}

/// Returns the relay link to `node`, opening it if necessary. `None` if the node is unreachable.
pub async fn connect(shard: &Rc<Shard>, node: BrokerId) -> Option<RelayHandle> {
    let existing = |shard: &Shard| {
        let open = shard.znode_relays.links.borrow();
        open.get(&node)
            .filter(|relay| !relay.is_closed.get())
            .map(|relay| RelayHandle { relay: Rc::clone(relay) })
    };
    if let Some(handle) = existing(shard) {
        return Some(handle);
    }
    let dialed = dial(shard, node, Purpose::Znodes).await;
    let link = dialed
        .inspect_err(|error| broker_log::debug!(node = node.0, %error, "cannot open a ZooKeeper relay link"))
        .ok()?;
    // Another task may have opened a link in the meantime.
    if let Some(handle) = existing(shard) {
        link.close();
        return Some(handle);
    }
    let relay = RelayLink::new(link);
    shard.znode_relays.links.borrow_mut().insert(node, Rc::clone(&relay));
    runtime::spawn(deliver_responses(Rc::clone(shard), Rc::clone(&relay)));
    runtime::spawn(close_on_leader_change(Rc::clone(shard), Rc::clone(&relay)));
    Some(RelayHandle { relay })
}

/// Closes the link when its peer no longer leads the tree. A hung peer does not close the link, so the
/// relayed clients would otherwise wait until their sessions expire.
async fn close_on_leader_change(shard: Rc<Shard>, relay: Rc<RelayLink>) {
    while !relay.is_closed.get() {
        // A former leader that is still running gets one interval to send its last responses.
        let was_leader = location::current(&shard) == Some(TreeLocation::Remote(relay.link.peer()));
        runtime::sleep(LEADER_CHECK_INTERVAL).await;
        if !was_leader {
            relay.close();
        }
    }
}

/// Delivers responses and events to this node's clients until the link breaks.
async fn deliver_responses(shard: Rc<Shard>, relay: Rc<RelayLink>) {
    while let Ok(mut frame) = relay.link.recv().await {
        if frame.len() < RESPONSE_HEADER_BYTES {
            break;
        }
        let connection = ConnectionId(frame.get_u64());
        let (should_close, response_count) = (frame.get_u8() != 0, frame.get_u32() as usize);
        if should_close {
            relay.connections.borrow_mut().remove(&connection);
        }
        shard
            .znodes
            .connections
            .deliver(connection, Delivery { bytes: frame.into(), responses: response_count, should_close });
    }
    relay.close();
    for connection in relay.connections.take() {
        shard.znodes.connections.deliver(connection, Delivery { should_close: true, ..Delivery::default() });
    }
}

/// Starts accepting relay links from other nodes.
pub fn serve(shard: &Rc<Shard>) {
    let weak_shard = Rc::downgrade(shard);
    shard.cluster.serve(Purpose::Znodes, move |link| {
        if let Some(shard) = weak_shard.upgrade() {
            runtime::spawn(serve_link(shard, link));
        }
    });
}

/// Serves the clients of another node as if they were connections of this shard.
async fn serve_link(shard: Rc<Shard>, link: Rc<Link>) {
    let server = Some(link.peer().0);
    let relay = RelayLink::new(link);
    let mut clients: BTreeMap<u64, (ConnectionId, Upstream)> = BTreeMap::new();
    while let Ok(mut frame) = relay.link.recv().await {
        let (Ok(remote_id), Ok(kind)) = (frame.try_get_u64(), frame.try_get_u8()) else { break };
        let event = match kind {
            CONNECTED => {
                match std::str::from_utf8(&frame).ok().and_then(|text| text.parse::<SocketAddr>().ok()) {
                    Some(address) => ConnectionEvent::Connected(address, server),
                    None => break,
                }
            }
            FRAMES => ConnectionEvent::Frames(frame),
            AUTHENTICATED => match std::str::from_utf8(&frame).ok().and_then(|text| text.split_once(':')) {
                Some(("sasl", id)) => {
                    ConnectionEvent::Authenticated(Identity { scheme: "sasl", id: id.to_owned() })
                }
                Some(("x509", id)) => {
                    ConnectionEvent::Authenticated(Identity { scheme: "x509", id: id.to_owned() })
                }
                _ => break,
            },
            DISCONNECTED => ConnectionEvent::Disconnected,
            WORD => match parse_word(&frame, server) {
                Some(event) => event,
                None => break,
            },
            // A frame kind of a later release.
            _ => break,
        };
        let is_disconnected = matches!(event, ConnectionEvent::Disconnected);
        if matches!(event, ConnectionEvent::Connected(..) | ConnectionEvent::FourLetterWord(..)) {
            let Some(TreeLocation::Local(owner)) = location::current(&shard) else {
                send_delivery(&relay, remote_id, Delivery { should_close: true, ..Delivery::default() });
                continue;
            };
            let id = shard.znodes.connections.next_id(shard.id);
            shard.znodes.connections.register(id, Sink::Relay(sink(Rc::downgrade(&relay), remote_id)));
            let upstream = Upstream::Shard(owner);
            if let ConnectionEvent::FourLetterWord(..) = event {
                // The response closes the connection, so it is not tracked.
                upstream.send(&shard, id, event);
                continue;
            }
            clients.insert(remote_id, (id, upstream));
        }
        if let Some((id, upstream)) = clients.get(&remote_id) {
            upstream.send(&shard, *id, event);
        }
        if is_disconnected && let Some((id, _)) = clients.remove(&remote_id) {
            shard.znodes.connections.unregister(id);
        }
    }
    relay.close();
    for (id, upstream) in clients.into_values() {
        upstream.send(&shard, id, ConnectionEvent::Disconnected);
        shard.znodes.connections.unregister(id);
    }
}

/// Parses a word frame. The numbers after the mode default to 0, because release 0.2.0 does not send them.
fn parse_word(frame: &[u8], server: Server) -> Option<ConnectionEvent> {
    let (word, rest) = frame.split_first_chunk()?;
    let mut numbers = std::str::from_utf8(rest).ok()?.split(' ').skip(1);
    let [open, max_open, uptime_ms] =
        [(); 3].map(|()| numbers.next().and_then(|text| text.parse().ok()).unwrap_or_default());
    Some(ConnectionEvent::FourLetterWord(
        Word::parse(*word)?,
        TargetServer { server, mode: "follower", descriptors: (open, max_open), uptime_ms },
    ))
}

fn sink(relay: Weak<RelayLink>, remote_id: u64) -> Rc<dyn Fn(Delivery)> {
    Rc::new(move |delivery| {
        if let Some(relay) = relay.upgrade() {
            send_delivery(&relay, remote_id, delivery);
        }
    })
}

/// Sends a delivery to a relayed client, split into link frames.
fn send_delivery(relay: &RelayLink, remote_id: u64, delivery: Delivery) {
    if relay.queued_bytes.get() > QUEUED_BYTES_MAX && !relay.is_closed.get() {
        broker_log::warn!(
            node = relay.link.peer().0,
            "closing a ZooKeeper relay link that cannot keep up with its clients"
        );
        return relay.close();
    }
    let mut bytes = Bytes::from(delivery.bytes);
    let mut response_count = u32::try_from(delivery.responses).unwrap_or(u32::MAX);
    loop {
        let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
        let is_last = bytes.is_empty();
        let mut header = BytesMut::with_capacity(RESPONSE_HEADER_BYTES);
        header.put_u64(remote_id);
        header.put_u8(u8::from(is_last && delivery.should_close));
        header.put_u32(if is_last { std::mem::take(&mut response_count) } else { 0 });
        relay.push(vec![header.freeze(), chunk]);
        if is_last {
            return;
        }
    }
}
