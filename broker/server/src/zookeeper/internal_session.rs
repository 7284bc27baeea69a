//! Short-lived internal sessions, with which the console accesses the tree. Each sends a batch of requests
//! and closes.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::znodes::connection::Sink;
use broker_engine::znodes::leader::ConnectionEvent;
use broker_runtime as runtime;
use futures::future::LocalBoxFuture;
use protocol::zookeeper::{ConnectRequest, LENGTH_BYTES, Request, Writer};
use storage::WakeSignal;

use super::connection::Upstream;
use super::location;
use crate::shard::Shard;

/// The session timeout, and the time limit for connecting and for receiving the responses.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The response frames received so far.
#[derive(Default)]
struct ResponseBuffer {
    bytes: RefCell<Vec<u8>>,
    is_closed: Cell<bool>,
    signal: WakeSignal,
}

/// A batch of encoded requests.
#[derive(Debug, Default)]
pub struct Requests {
    frames: Vec<u8>,
    count: i32,
}

impl Requests {
    /// Appends a request with the next xid.
    pub fn add(&mut self, request: &Request<'_>) {
        self.count += 1;
        let mut writer = Writer::frame();
        request.write(self.count, &mut writer);
        self.frames.extend(writer.into_frame());
    }
}

/// Runs the requests on behalf of the operator at `peer`, and returns one response per request, including its
/// header. Returns `None` if the tree is unreachable, or if it does not exist and `create_tree` is false.
pub fn execute<'a>(
    shard: &'a Rc<Shard>,
    peer: SocketAddr,
    mut requests: Requests,
    create_tree: bool,
) -> LocalBoxFuture<'a, Option<Vec<Vec<u8>>>> {
    Box::pin(async move {
        if !create_tree {
            location::current(shard)?;
        }
        let upstream = Upstream::connect(shard, TIMEOUT).await?;
        let received = Rc::new(ResponseBuffer::default());
        let id = shard.znodes.connections.next_id(shard.id);
        let buffer = Rc::clone(&received);
        let on_delivery = move |delivery: coord::znode::Delivery| {
            buffer.bytes.borrow_mut().extend(delivery.bytes);
            buffer.is_closed.set(buffer.is_closed.get() || delivery.should_close);
            buffer.signal.wake();
        };
        shard.znodes.connections.register(id, Sink::Relay(Rc::new(on_delivery)));
        upstream.send(shard, id, ConnectionEvent::Connected(peer, None));
        let expected = requests.count as usize;
        requests.add(&Request::Close);
        let connect = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: &[],
            read_only: None,
        };
        let mut frames = Writer::frame();
        connect.write(&mut frames);
        let mut frames = frames.into_frame();
        frames.extend(requests.frames);
        upstream.send(shard, id, ConnectionEvent::Frames(frames.into()));
        let closed = async {
            while !received.is_closed.get() {
                received.signal.wait().await;
            }
        };
        let is_closed = runtime::timeout(TIMEOUT, closed).await.is_some();
        upstream.send(shard, id, ConnectionEvent::Disconnected);
        shard.znodes.connections.unregister(id);
        let bytes = received.bytes.take();
        // Skip the connect response, and omit the response to the final close.
        let responses: Vec<Vec<u8>> =
            split_frames(&bytes).skip(1).take(expected).map(<[u8]>::to_vec).collect();
        (is_closed && responses.len() == expected).then_some(responses)
    })
}

fn split_frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}
