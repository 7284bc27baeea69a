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
use broker_engine::znodes::connection::{Sink, ZnodeConnection};
use broker_engine::znodes::leader::ConnectionEvent;
use broker_runtime::placement::ShardId;
use broker_runtime::{self as runtime, TcpStream};
use broker_transport::net::listener::ListenerId;
use broker_transport::net::socket;
use broker_transport::net::tls::server_session;
use bytes::Bytes;
use coord::znode::ConnectionId;
use protocol::zookeeper::{ConnectRequest, LENGTH_BYTES, Reader, Word};

use super::client_socket::ClientSocket;
use super::filter::{RequestFilter, split_frame};
use super::location::{self, TreeLocation};
use super::{login, relay, words};
use crate::shard::Shard;

const LOGGER: &str = "broker::znodes::connection";

/// The number of a connection's in-flight requests at which reading pauses.
const IN_FLIGHT_MAX: usize = 1_000;
/// The request bytes, counted since the connection last had no request in flight, above which reading pauses.
/// A single larger request is allowed.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// The send queue size above which reading pauses.
const OUTGOING_BYTES_MAX: usize = 4 << 20;
/// The time limit for sending the connect request or a four-letter word, and for completing a required login.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for the tree's host to respond to a four-letter word.
const WORD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait after the last response for the client to close the connection.
const CLOSE_LINGER: Duration = Duration::from_secs(2);
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("frame of {0} bytes exceeds the limit of {1} (zookeeper_frame_bytes_max)")]
    TooLarge(u32, u32),
    #[error("the znode tree has no leader")]
    NoLeader,
    #[error("timed out waiting for the client")]
    TimedOut,
    #[error("closed by the client")]
    Closed,
}

/// The route from a connection to the tree.
pub(crate) enum Upstream {
    /// A shard of this node.
    Shard(ShardId),
    /// Another node.
    Node(relay::RelayHandle),
}

impl Upstream {
    /// Connects to the tree. The metadata keeps naming a failed leader until it is fenced, so failed
    /// connection attempts are retried.
    pub(crate) async fn connect(shard: &Rc<Shard>, timeout: Duration) -> Option<Self> {
        let started = Instant::now();
        let remaining = || timeout.checked_sub(started.elapsed()).filter(|_| !*shard.is_draining.borrow());
        loop {
            match location::find(shard, remaining()?).await? {
                TreeLocation::Local(owner) => return Some(Upstream::Shard(owner)),
                TreeLocation::Remote(node) => {
                    match runtime::timeout(remaining()?, relay::connect(shard, node)).await? {
                        Some(relay_link) => return Some(Upstream::Node(relay_link)),
                        None => runtime::sleep(RECONNECT_BACKOFF).await,
                    }
                }
            }
        }
    }

    /// Forwards a connection's event to the tree.
    pub(crate) fn send(&self, shard: &Rc<Shard>, connection: ConnectionId, event: ConnectionEvent) {
        match self {
            Upstream::Shard(owner) => shard.send_to_znode_tree(*owner, connection, event),
            Upstream::Node(relay_link) => relay_link.send(connection, event),
        }
    }
}

/// Serves a client until it disconnects. `is_private` is set on the port for [other local
/// clusters](super::chroots).
pub(crate) async fn serve(shard: Rc<Shard>, stream: TcpStream, peer: SocketAddr, is_private: bool) {
    let listener = ListenerId(shard.broker.listeners.len() as u16);
    let tls = shard.net.get().and_then(|net| server_session(net.tls(listener)?).ok());
    if tls.is_none() && shard.config().zookeeper_security_protocol.has_tls() {
        return;
    }
    let id = shard.znodes.connections.next_id(shard.id);
    let (stream, buffers) = (Rc::new(RefCell::new(stream)), &shard.znodes.connections.buffers);
    buffers.set_limit(shard.znodes.settings.memory_bytes / shard.shard_count());
    let connection = ZnodeConnection::new(id, Rc::clone(&stream), buffers);
    let client = Rc::new(ClientSocket::new(stream, Rc::clone(&connection), tls));
    shard.znodes.connections.register(id, Sink::Socket(Rc::clone(&connection)));
    // A client that stalls for the maximum session timeout has lost its session anyway.
    let send_timeout = Duration::from_millis(negotiated_timeout_ms(&shard, i32::MAX));
    runtime::spawn(send_loop(Rc::clone(&client), send_timeout));
    let mut filter = None;
    let result = receive_loop(&shard, &client, id, peer, is_private, &mut filter).await;
    match result {
        Err(CloseReason::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
            login::record_auth_failure(&shard, peer, &error.to_string())
        }
        Err(error @ (CloseReason::TooLarge(..) | CloseReason::NoLeader)) => {
            broker_log::warn!(%peer, %error, "ZooKeeper connection closed")
        }
        Err(error) => broker_log::debug!(%peer, %error, "ZooKeeper connection closed"),
        Ok(()) => {}
    }
    if let Some(filter) = filter {
        filter.close();
    }
    shard.znodes.connections.unregister(id);
    connection.close();
    // The connection counts against the per-address limit until its send queue is empty.
    while connection.outgoing.borrow().bytes() > 0 {
        connection.capacity_signal.wait().await;
    }
}

/// Writes queued responses and events until the connection ends.
async fn send_loop(client: Rc<ClientSocket>, timeout: Duration) {
    let (connection, mut is_closing) = (&client.connection, false);
    loop {
        while client.has_unsent() {
            if !matches!(runtime::timeout(timeout, poll_fn(|cx| client.poll_send(cx))).await, Some(Ok(_))) {
                return connection.abort();
            }
            connection.update_memory_usage();
            connection.capacity_signal.wake();
        }
        if is_closing {
            // Half-close, so that sent data is still delivered, and give the client a limited time to close
            // its side.
            socket::shutdown_write(&*client.stream.borrow());
            runtime::sleep(CLOSE_LINGER).await;
            return socket::shutdown(&*client.stream.borrow());
        }
        is_closing = connection.is_closing.get();
        if is_closing { client.close_tls() } else { connection.send_signal.wait().await }
    }
}

async fn receive_loop(
    shard: &Rc<Shard>,
    client: &ClientSocket,
    id: ConnectionId,
    peer: SocketAddr,
    is_private: bool,
    filter: &mut Option<RequestFilter>,
) -> Result<(), CloseReason> {
    let connection = &client.connection;
    let mut buffer: Vec<u8> = Vec::new();
    let accepted_at = Instant::now();
    let first = runtime::timeout(HANDSHAKE_TIMEOUT, async {
        while buffer.len() < LENGTH_BYTES {
            receive(client, &mut buffer).await?;
        }
        Ok::<_, CloseReason>(())
    });
    first.await.ok_or(CloseReason::TimedOut)??;
    if let Some(word) = buffer.first_chunk().and_then(|first| Word::parse(*first)) {
        words::handle(shard, id, connection, word).await;
        // `echo ruok | nc` closes its side before the response is ready.
        let responded = runtime::timeout(WORD_TIMEOUT, async {
            while !connection.is_closing.get() {
                connection.capacity_signal.wait().await;
            }
        });
        responded.await.ok_or(CloseReason::NoLeader)?;
        return drain(client, &mut buffer).await;
    }
    let frame_bytes_max = shard.config().zookeeper_frame_bytes_max;
    loop {
        if connection.is_closing.get() {
            buffer = Vec::new();
            return drain(client, &mut buffer).await;
        }
        let complete = complete_frames(&buffer, frame_bytes_max)?;
        if complete.bytes == 0 {
            connection.partial_bytes.set(buffer.len());
            connection.update_memory_usage();
            let received = receive(client, &mut buffer);
            match filter.as_ref().filter(|filter| !filter.awaits_login()) {
                // Once the session is established, its timeout closes a stalled connection.
                Some(_) => received.await?,
                None => {
                    let remaining = HANDSHAKE_TIMEOUT.saturating_sub(accepted_at.elapsed());
                    runtime::timeout(remaining, received).await.ok_or(CloseReason::TimedOut)??;
                }
            }
            continue;
        }
        let rest = buffer.split_off(complete.bytes);
        let (mut frames, mut count) = (Bytes::from(std::mem::replace(&mut buffer, rest)), complete.count);
        connection.partial_bytes.set(buffer.len());
        let filter = match filter {
            Some(filter) => filter,
            None => {
                let filter = filter.insert(RequestFilter::new(
                    shard,
                    id,
                    peer,
                    client,
                    connect_to_tree(shard, &frames[LENGTH_BYTES..]).await?,
                ));
                filter.connect(split_frame(&mut frames), client.certificate().as_deref(), is_private);
                count -= 1;
                filter
            }
        };
        filter.handle_frames(frames, count).await;
        while !connection.is_closing.get() && should_pause(connection, &shard.znodes.connections.buffers) {
            connection.capacity_signal.wait().await;
        }
    }
}

/// Whether to stop reading from the client (backpressure).
fn should_pause(connection: &ZnodeConnection, buffers: &Buffers) -> bool {
    connection.pending_requests.get() >= IN_FLIGHT_MAX
        || (buffers.is_under_pressure()
            && (connection.pending_requests.get() > 0 || connection.outgoing.borrow().bytes() > 0))
        || connection.pending_request_bytes.get() > IN_FLIGHT_BYTES_MAX
        || connection.outgoing.borrow().bytes() > OUTGOING_BYTES_MAX
}

/// The complete frames at the start of a buffer.
struct CompleteFrames {
    bytes: usize,
    count: usize,
}

fn complete_frames(buffer: &[u8], bytes_max: u32) -> Result<CompleteFrames, CloseReason> {
    let mut complete = CompleteFrames { bytes: 0, count: 0 };
    while let Some(length) = buffer[complete.bytes..].first_chunk::<LENGTH_BYTES>() {
        let length = u32::from_be_bytes(*length);
        if length > bytes_max {
            return Err(CloseReason::TooLarge(length, bytes_max));
        }
        let end = complete.bytes + LENGTH_BYTES + length as usize;
        if end > buffer.len() {
            break;
        }
        complete = CompleteFrames { bytes: end, count: complete.count + 1 };
    }
    Ok(complete)
}

/// Connects a new client to the tree. Waits at most a third of the session timeout, after which the client
/// tries another server.
async fn connect_to_tree(shard: &Rc<Shard>, connect_request: &[u8]) -> Result<Upstream, CloseReason> {
    let requested_ms =
        ConnectRequest::read(&mut Reader::new(connect_request)).map_or(0, |request| request.timeout_ms);
    let granted_ms = negotiated_timeout_ms(shard, requested_ms);
    Upstream::connect(shard, Duration::from_millis(granted_ms / 3)).await.ok_or(CloseReason::NoLeader)
}

fn negotiated_timeout_ms(shard: &Shard, requested_ms: i32) -> u64 {
    let granted = broker_config::settings::zookeeper::znode_settings(shard.config())
        .negotiated_timeout_ms(requested_ms);
    u64::try_from(granted).unwrap_or(0)
}

/// Discards input until the client disconnects. Closing earlier could make it lose the last response.
async fn drain(client: &ClientSocket, buffer: &mut Vec<u8>) -> Result<(), CloseReason> {
    loop {
        buffer.clear();
        receive(client, buffer).await?;
    }
}

async fn receive(client: &ClientSocket, buffer: &mut Vec<u8>) -> Result<(), CloseReason> {
    if client.receive(buffer).await? { Ok(()) } else { Err(CloseReason::Closed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_frames_are_counted_and_oversized_ones_are_rejected_early() {
        let frames = [&[0, 0, 0, 2, 1, 2][..], &[0, 0, 0, 0], &[0, 0, 0, 9, 1]].concat();
        let complete = complete_frames(&frames, 100).unwrap();
        assert_eq!((complete.bytes, complete.count), (10, 2));
        assert!(matches!(complete_frames(&[0, 0, 1, 0], 255), Err(CloseReason::TooLarge(256, 255))));
        assert_eq!(complete_frames(&[0, 0], 255).unwrap().bytes, 0);
    }
}
