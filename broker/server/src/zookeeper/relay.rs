//! Relays client connections to a tree on another node. A shard's connections share one link to that node.
//!
//! ```text
//! to the tree   := connection u64 | kind u8 | content
//! to the client := connection u64 | is_end u8 | response_count u32 | frames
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
use broker_engine::znodes::front::Sink;
use broker_engine::znodes::home::Incoming;
use broker_runtime as runtime;
use broker_transport::cluster::{Link, Purpose};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::types::BrokerId;
use coord::znode::words::{Addressee, Server};
use coord::znode::{ConnectionId, Delivery, Identity};
use protocol::zookeeper::Word;

use super::connection::Upstream;
use super::locate::{self, Place};
use crate::shard::Shard;
use crate::shard::relays::Line;

const LOGGER: &str = "broker::znodes::relay";

const CONNECTED: u8 = 0;
const FRAMES: u8 = 1;
const GONE: u8 = 2;
const WORD: u8 = 3;
const AUTHENTICATED: u8 = 4;

/// The size of the header of a frame to the client.
const DOWN_HEAD_BYTES: usize = 13;
/// The maximum payload of one link frame. Larger deliveries are split.
const PIECE_BYTES: usize = 512 << 10;
/// A link is closed when its queued responses and events exceed this size.
const QUEUED_BYTES_MAX: usize = 128 << 20;
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A connection's handle to the relay link.
pub struct Upward {
    line: Rc<Line>,
}

impl Upward {
    /// Forwards a connection's event to the tree.
    pub fn tell(&self, connection: ConnectionId, incoming: Incoming) {
        let (kind, content) = match incoming {
            Incoming::Connected(address, _) => {
                self.line.connections.borrow_mut().insert(connection);
                (CONNECTED, Bytes::from(address.to_string()))
            }
            Incoming::Authenticated(Identity { scheme, id }) => {
                (AUTHENTICATED, format!("{scheme}:{id}").into())
            }
            Incoming::Frames(frames) => (FRAMES, frames),
            Incoming::Gone => {
                self.line.connections.borrow_mut().remove(&connection);
                (GONE, Bytes::new())
            }
            Incoming::Word(word, Addressee { mode, descriptors: (open, most), uptime_ms, .. }) => {
                self.line.connections.borrow_mut().insert(connection);
                (WORD, Bytes::from(format!("{}{mode} {open} {most} {uptime_ms}", word.text())))
            }
        };
        let mut head = BytesMut::with_capacity(9);
        head.put_u64(connection.0);
        head.put_u8(kind);
        self.line.push(vec![head.freeze(), content]);
    }
}

/// Returns the relay link to `node`, opening it if necessary. `None` if the node is unreachable.
pub async fn to(shard: &Rc<Shard>, node: BrokerId) -> Option<Upward> {
    let known = |shard: &Shard| {
        let open = shard.znode_relays.open.borrow();
        open.get(&node).filter(|line| !line.is_over.get()).map(|line| Upward { line: Rc::clone(line) })
    };
    if let Some(upward) = known(shard) {
        return Some(upward);
    }
    let dialed = dial(shard, node, Purpose::Znodes).await;
    let link = dialed
        .inspect_err(|error| broker_log::debug!(node = node.0, %error, "cannot open a ZooKeeper relay link"))
        .ok()?;
    // Another task may have opened a link in the meantime.
    if let Some(upward) = known(shard) {
        link.close();
        return Some(upward);
    }
    let line = Line::new(link);
    shard.znode_relays.open.borrow_mut().insert(node, Rc::clone(&line));
    runtime::spawn(take_answers(Rc::clone(shard), Rc::clone(&line)));
    runtime::spawn(end_with_leadership(Rc::clone(shard), Rc::clone(&line)));
    Some(Upward { line })
}

/// Closes the link when its peer no longer leads the tree. A hung node does not close it, so its clients
/// would wait until their sessions expire.
async fn end_with_leadership(shard: Rc<Shard>, line: Rc<Line>) {
    while !line.is_over.get() {
        // A running node gets one interval to send its last responses.
        let was_leader = locate::place(&shard) == Some(Place::There(line.link.peer()));
        runtime::sleep(LEADER_CHECK_INTERVAL).await;
        if !was_leader {
            line.end();
        }
    }
}

/// Delivers responses and events to this node's clients until the link breaks.
async fn take_answers(shard: Rc<Shard>, line: Rc<Line>) {
    while let Ok(mut frame) = line.link.recv().await {
        if frame.len() < DOWN_HEAD_BYTES {
            break;
        }
        let connection = ConnectionId(frame.get_u64());
        let (is_end, answers) = (frame.get_u8() != 0, frame.get_u32() as usize);
        if is_end {
            line.connections.borrow_mut().remove(&connection);
        }
        shard.znodes.fronts.tell(connection, Delivery { bytes: frame.into(), answers, is_end });
    }
    line.end();
    for connection in line.connections.take() {
        shard.znodes.fronts.tell(connection, Delivery { is_end: true, ..Delivery::default() });
    }
}

/// Starts accepting relay links from other nodes.
pub fn serve(shard: &Rc<Shard>) {
    let shard_of_links = Rc::downgrade(shard);
    shard.cluster.serve(Purpose::Znodes, move |link| {
        if let Some(shard) = shard_of_links.upgrade() {
            runtime::spawn(take_clients(shard, link));
        }
    });
}

/// Serves the clients of another node as if they were connections of this shard.
async fn take_clients(shard: Rc<Shard>, link: Rc<Link>) {
    let server = Some(link.peer().0);
    let line = Line::new(link);
    let mut clients: BTreeMap<u64, (ConnectionId, Upstream)> = BTreeMap::new();
    while let Ok(mut frame) = line.link.recv().await {
        let (Ok(theirs), Ok(kind)) = (frame.try_get_u64(), frame.try_get_u8()) else { break };
        let incoming = match kind {
            CONNECTED => {
                match std::str::from_utf8(&frame).ok().and_then(|text| text.parse::<SocketAddr>().ok()) {
                    Some(address) => Incoming::Connected(address, server),
                    None => break,
                }
            }
            FRAMES => Incoming::Frames(frame),
            AUTHENTICATED => match std::str::from_utf8(&frame).ok().and_then(|text| text.split_once(':')) {
                Some(("sasl", id)) => Incoming::Authenticated(Identity { scheme: "sasl", id: id.to_owned() }),
                Some(("x509", id)) => Incoming::Authenticated(Identity { scheme: "x509", id: id.to_owned() }),
                _ => break,
            },
            GONE => Incoming::Gone,
            WORD => match word(&frame, server) {
                Some(incoming) => incoming,
                None => break,
            },
            // A frame kind of a later release.
            _ => break,
        };
        let is_gone = matches!(incoming, Incoming::Gone);
        if matches!(incoming, Incoming::Connected(..) | Incoming::Word(..)) {
            let Some(Place::Here(owner)) = locate::place(&shard) else {
                tell(&line, theirs, Delivery { is_end: true, ..Delivery::default() });
                continue;
            };
            let id = shard.znodes.fronts.next_id(shard.id);
            shard.znodes.fronts.open(id, Sink::Relay(sink(Rc::downgrade(&line), theirs)));
            let upstream = Upstream::Shard(owner);
            if let Incoming::Word(..) = incoming {
                // The response closes the connection, so it is not tracked.
                upstream.tell(&shard, id, incoming);
                continue;
            }
            clients.insert(theirs, (id, upstream));
        }
        if let Some((id, upstream)) = clients.get(&theirs) {
            upstream.tell(&shard, *id, incoming);
        }
        if is_gone && let Some((id, _)) = clients.remove(&theirs) {
            shard.znodes.fronts.close(id);
        }
    }
    line.end();
    for (id, upstream) in clients.into_values() {
        upstream.tell(&shard, id, Incoming::Gone);
        shard.znodes.fronts.close(id);
    }
}

/// Parses a word frame. The numbers after the mode default to 0, because release 0.2.0 does not send them.
fn word(frame: &[u8], server: Server) -> Option<Incoming> {
    let (word, rest) = frame.split_first_chunk()?;
    let mut numbers = std::str::from_utf8(rest).ok()?.split(' ').skip(1);
    let [open, most, uptime_ms] =
        [(); 3].map(|()| numbers.next().and_then(|text| text.parse().ok()).unwrap_or_default());
    Some(Incoming::Word(
        Word::parse(*word)?,
        Addressee { server, mode: "follower", descriptors: (open, most), uptime_ms },
    ))
}

fn sink(line: Weak<Line>, theirs: u64) -> Rc<dyn Fn(Delivery)> {
    Rc::new(move |delivery| {
        if let Some(line) = line.upgrade() {
            tell(&line, theirs, delivery);
        }
    })
}

/// Sends a delivery to a relayed client, split into link frames.
fn tell(line: &Line, theirs: u64, delivery: Delivery) {
    if line.queued_bytes.get() > QUEUED_BYTES_MAX && !line.is_over.get() {
        broker_log::warn!(
            node = line.link.peer().0,
            "closing a ZooKeeper relay link that cannot keep up with its clients"
        );
        return line.end();
    }
    let mut bytes = Bytes::from(delivery.bytes);
    let mut answers = u32::try_from(delivery.answers).unwrap_or(u32::MAX);
    loop {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        let is_last = bytes.is_empty();
        let mut head = BytesMut::with_capacity(DOWN_HEAD_BYTES);
        head.put_u64(theirs);
        head.put_u8(u8::from(is_last && delivery.is_end));
        head.put_u32(if is_last { std::mem::take(&mut answers) } else { 0 });
        line.push(vec![head.freeze(), piece]);
        if is_last {
            return;
        }
    }
}
