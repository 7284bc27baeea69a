//! A ZooKeeper client connection: forwards requests to the tree in order, and writes responses and events to
//! the socket.
//!
//! Reading pauses while the client has too many requests in flight or does not read its responses.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_engine::znodes::Buffers;
use broker_engine::znodes::front::{Front, Sink};
use broker_engine::znodes::home::Incoming;
use broker_runtime::placement::ShardId;
use broker_runtime::{self as runtime, TcpStream};
use broker_transport::net::listener::ListenerId;
use broker_transport::net::socket;
use broker_transport::net::tls::server_session;
use bytes::Bytes;
use coord::znode::ConnectionId;
use protocol::zookeeper::{ConnectRequest, LENGTH_BYTES, Reader, Word};

use super::gate::{Gate, split_frame};
use super::locate::{self, Place};
use super::wire::Wire;
use super::{login, relay, words};
use crate::shard::Shard;

const LOGGER: &str = "broker::znodes::connection";

/// The limit on in-flight requests per connection.
const UNANSWERED_MAX: usize = 1_000;
/// The limit on their total size. A single larger request is allowed.
const UNANSWERED_BYTES_MAX: usize = 8 << 20;
/// Reading pauses when more than this is queued for sending.
const OUTGOING_BYTES_MAX: usize = 4 << 20;
/// The time limit for sending the connect request or a four-letter word, and for completing a required login.
const FIRST_BYTES: Duration = Duration::from_secs(30);
/// The time limit for the tree's host to respond to a four-letter word.
const WORD_ANSWER: Duration = Duration::from_secs(10);
/// How long to wait after the last response for the client to close the connection.
const FAREWELL: Duration = Duration::from_secs(2);
const REDIAL_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
enum End {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("frame of {0} bytes exceeds the limit of {1} (zookeeper_frame_bytes_max)")]
    TooLarge(u32, u32),
    #[error("the znode tree has no leader")]
    NoTree,
    #[error("timed out waiting for the client")]
    Silent,
    #[error("closed by the client")]
    Closed,
}

/// The route from a connection to the tree.
pub enum Upstream {
    /// A shard of this node.
    Shard(ShardId),
    /// Another node.
    Node(relay::Upward),
}

impl Upstream {
    /// Connects to the tree. The metadata names a failed leader until that is fenced, so a failed dial is
    /// retried.
    pub async fn connect(shard: &Rc<Shard>, timeout: Duration) -> Option<Self> {
        let began = Instant::now();
        let left = || timeout.checked_sub(began.elapsed()).filter(|_| !*shard.is_draining.borrow());
        loop {
            match locate::find(shard, left()?).await? {
                Place::Here(owner) => return Some(Upstream::Shard(owner)),
                Place::There(node) => match runtime::timeout(left()?, relay::to(shard, node)).await? {
                    Some(upward) => return Some(Upstream::Node(upward)),
                    None => runtime::sleep(REDIAL_PAUSE).await,
                },
            }
        }
    }

    /// Forwards a connection's event to the tree.
    pub fn tell(&self, shard: &Rc<Shard>, connection: ConnectionId, incoming: Incoming) {
        match self {
            Upstream::Shard(owner) => shard.send_to_znode_tree(*owner, connection, incoming),
            Upstream::Node(upward) => upward.tell(connection, incoming),
        }
    }
}

/// Serves a client until it disconnects. `is_private` is set on the port for [other local
/// clusters](super::chroots).
pub async fn serve(shard: Rc<Shard>, stream: TcpStream, peer: SocketAddr, is_private: bool) {
    let listener = ListenerId(shard.broker.listeners.len() as u16);
    let tls = shard.net.get().and_then(|net| server_session(net.tls(listener)?).ok());
    if tls.is_none() && shard.config().zookeeper_security_protocol.has_tls() {
        return;
    }
    let id = shard.znodes.fronts.next_id(shard.id);
    let (stream, buffers) = (Rc::new(RefCell::new(stream)), &shard.znodes.fronts.buffers);
    buffers.set_limit(shard.znodes.settings.memory_bytes / shard.count());
    let front = Front::new(id, Rc::clone(&stream), buffers);
    let wire = Rc::new(Wire::new(stream, Rc::clone(&front), tls));
    shard.znodes.fronts.open(id, Sink::Socket(Rc::clone(&front)));
    // A client that stalls for the maximum session timeout has lost its session anyway.
    let send_timeout = Duration::from_millis(config_timeout_ms(&shard, i32::MAX));
    runtime::spawn(send_all(Rc::clone(&wire), send_timeout));
    let mut gate = None;
    let end = receive_all(&shard, &wire, id, peer, is_private, &mut gate).await;
    match end {
        Err(End::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
            login::note_failure(&shard, peer, &error.to_string())
        }
        Err(error @ (End::TooLarge(..) | End::NoTree)) => {
            broker_log::warn!(%peer, %error, "ZooKeeper connection closed")
        }
        Err(error) => broker_log::debug!(%peer, %error, "ZooKeeper connection closed"),
        Ok(()) => {}
    }
    if let Some(gate) = gate {
        gate.close();
    }
    shard.znodes.fronts.close(id);
    front.end();
    // The connection counts against the per-address limit until its send queue is empty.
    while front.outgoing.borrow().bytes() > 0 {
        front.room.wait().await;
    }
}

/// Writes queued responses and events until the connection ends.
async fn send_all(wire: Rc<Wire>, timeout: Duration) {
    let (front, mut is_closing) = (&wire.front, false);
    loop {
        while wire.has_unsent() {
            if !matches!(runtime::timeout(timeout, poll_fn(|cx| wire.poll_send(cx))).await, Some(Ok(_))) {
                return front.abort();
            }
            front.recount();
            front.room.wake();
        }
        if is_closing {
            // Half-close, so that sent data is still delivered, and give the client a limited time to close
            // its side.
            socket::end_sending(&*wire.stream.borrow());
            runtime::sleep(FAREWELL).await;
            return socket::end_connection(&*wire.stream.borrow());
        }
        is_closing = front.is_ended.get();
        if is_closing { wire.close_session() } else { front.to_send.wait().await }
    }
}

async fn receive_all(
    shard: &Rc<Shard>,
    wire: &Wire,
    id: ConnectionId,
    peer: SocketAddr,
    is_private: bool,
    gate: &mut Option<Gate>,
) -> Result<(), End> {
    let front = &wire.front;
    let mut buffer: Vec<u8> = Vec::new();
    let accepted = Instant::now();
    let first = runtime::timeout(FIRST_BYTES, async {
        while buffer.len() < LENGTH_BYTES {
            receive(wire, &mut buffer).await?;
        }
        Ok::<_, End>(())
    });
    first.await.ok_or(End::Silent)??;
    if let Some(word) = buffer.first_chunk().and_then(|first| Word::parse(*first)) {
        words::answer(shard, id, front, word).await;
        // `echo ruok | nc` closes its side before the response is ready.
        let answered = runtime::timeout(WORD_ANSWER, async {
            while !front.is_ended.get() {
                front.room.wait().await;
            }
        });
        answered.await.ok_or(End::NoTree)?;
        return drain(wire, &mut buffer).await;
    }
    let frame_bytes_max = shard.config().zookeeper_frame_bytes_max;
    loop {
        if front.is_ended.get() {
            buffer = Vec::new();
            return drain(wire, &mut buffer).await;
        }
        let whole = whole_frames(&buffer, frame_bytes_max)?;
        if whole.bytes == 0 {
            front.partial_bytes.set(buffer.len());
            front.recount();
            let received = receive(wire, &mut buffer);
            match gate.as_ref().filter(|gate| !gate.awaits_login()) {
                // Once the session is established, its timeout closes a stalled connection.
                Some(_) => received.await?,
                None => {
                    let left = FIRST_BYTES.saturating_sub(accepted.elapsed());
                    runtime::timeout(left, received).await.ok_or(End::Silent)??;
                }
            }
            continue;
        }
        let rest = buffer.split_off(whole.bytes);
        let (mut frames, mut count) = (Bytes::from(std::mem::replace(&mut buffer, rest)), whole.count);
        front.partial_bytes.set(buffer.len());
        let gate = match gate {
            Some(gate) => gate,
            None => {
                let gate = gate.insert(Gate::new(
                    shard,
                    id,
                    peer,
                    front,
                    find_tree(shard, &frames[LENGTH_BYTES..]).await?,
                ));
                gate.connect(split_frame(&mut frames), wire.certificate().as_deref(), is_private);
                count -= 1;
                gate
            }
        };
        gate.pass(frames, count).await;
        while !front.is_ended.get() && has_enough(front, &shard.znodes.fronts.buffers) {
            front.room.wait().await;
        }
    }
}

/// Whether to stop reading from the client (backpressure).
fn has_enough(front: &Front, buffers: &Buffers) -> bool {
    front.unanswered.get() >= UNANSWERED_MAX
        || (buffers.is_short() && (front.unanswered.get() > 0 || front.outgoing.borrow().bytes() > 0))
        || front.unanswered_bytes.get() > UNANSWERED_BYTES_MAX
        || front.outgoing.borrow().bytes() > OUTGOING_BYTES_MAX
}

/// The complete frames at the start of a buffer.
struct Whole {
    bytes: usize,
    count: usize,
}

fn whole_frames(buffer: &[u8], bytes_max: u32) -> Result<Whole, End> {
    let mut whole = Whole { bytes: 0, count: 0 };
    while let Some(length) = buffer[whole.bytes..].first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length);
        if length > bytes_max {
            return Err(End::TooLarge(length, bytes_max));
        }
        let end = whole.bytes + LENGTH_BYTES + length as usize;
        if end > buffer.len() {
            break;
        }
        whole = Whole { bytes: end, count: whole.count + 1 };
    }
    Ok(whole)
}

/// Connects a new client to the tree. Waits a third of the session timeout, after which the client tries
/// another server.
async fn find_tree(shard: &Rc<Shard>, first: &[u8]) -> Result<Upstream, End> {
    let asked_ms = ConnectRequest::read(&mut Reader::new(first)).map_or(0, |request| request.timeout_ms);
    let granted_ms = config_timeout_ms(shard, asked_ms);
    Upstream::connect(shard, Duration::from_millis(granted_ms / 3)).await.ok_or(End::NoTree)
}

fn config_timeout_ms(shard: &Shard, asked_ms: i32) -> u64 {
    let granted =
        broker_config::settings::zookeeper::znode_settings(shard.config()).granted_timeout_ms(asked_ms);
    u64::try_from(granted).unwrap_or(0)
}

/// Discards input until the client disconnects. Closing earlier could make it lose the last response.
async fn drain(wire: &Wire, buffer: &mut Vec<u8>) -> Result<(), End> {
    loop {
        buffer.clear();
        receive(wire, buffer).await?;
    }
}

async fn receive(wire: &Wire, buffer: &mut Vec<u8>) -> Result<(), End> {
    if wire.receive(buffer).await? { Ok(()) } else { Err(End::Closed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_taken_when_they_are_whole_and_large_ones_are_refused_at_once() {
        let frames = [&[0, 0, 0, 2, 1, 2][..], &[0, 0, 0, 0], &[0, 0, 0, 9, 1]].concat();
        let whole = whole_frames(&frames, 100).unwrap();
        assert_eq!((whole.bytes, whole.count), (10, 2));
        assert!(matches!(whole_frames(&[0, 0, 1, 0], 255), Err(End::TooLarge(256, 255))));
        assert_eq!(whole_frames(&[0, 0], 255).unwrap().bytes, 0);
    }
}
