//! Requests and responses over links. Any number of requests may be in flight on one link.
//!
//! ```text
//! request  := version u8 (= 1) | correlation id u64 | payload
//! response := correlation id u64 | payload
//! ```
//! Integers are big-endian. When a link fails, so do its pending requests, and each caller decides whether to
//! retry.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_runtime as runtime;
use broker_transport::cluster::{Link, LinkError, Purpose};
use broker_transport::net::LENGTH_BYTES;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;
use protocol::frame::{decode_response, encode_request};
use protocol::{DecodeError, EncodeError, Message, Request};
use storage::MonotonicMs;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};

use super::{DialHost, NodeLink};
use crate::replication::Host;

const LOGGER: &str = "broker::cluster::asking";

const VERSION: u8 = 1;
const REQUEST_HEADER_BYTES: usize = 9;
const CORRELATION_BYTES: usize = 8;
/// The receive task yields after a response of at least this size, so that the waiting caller can count the
/// response against its memory budget, or discard it, before the next is read. Otherwise a fast link could
/// exhaust memory.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Encodes a Kafka request for another node, without its length prefix.
pub fn request_frame<'a, Q: Request<'a>>(request: &Q, version: i16) -> Result<Bytes, EncodeError> {
    client_request_frame(0, None, request, version)
}

/// Like [`request_frame`], with a client's correlation id and client id in the header.
pub fn client_request_frame<'a, Q: Request<'a>>(
    correlation_id: i32,
    client_id: Option<&str>,
    request: &Q,
    version: i16,
) -> Result<Bytes, EncodeError> {
    Ok(Bytes::from(encode_request(correlation_id, client_id, request, version)?.concat())
        .slice(LENGTH_BYTES..))
}

/// Decodes a Kafka response from another node, which includes its length prefix.
pub fn decode_response_frame<'a, R: Message<'a>>(frame: &'a [u8], version: i16) -> Result<R, DecodeError> {
    Ok(decode_response(frame.get(LENGTH_BYTES..).unwrap_or_default(), version)?.1)
}

/// Sends a shard's requests of one purpose to other nodes, over one link per node.
pub struct RpcClient<L = Link> {
    purpose: Purpose,
    nodes: RefCell<BTreeMap<BrokerId, Arc<ConnectionSlot<L>>>>,
}

/// The connection to a node, if there is one. The lock is held while dialing.
type ConnectionSlot<L> = Mutex<Option<Rc<RpcConnection<L>>>>;

struct RpcConnection<L> {
    link: Rc<L>,
    /// The send time and caller of each request, oldest first.
    pending: RefCell<BTreeMap<u64, (MonotonicMs, oneshot::Sender<Bytes>)>>,
    next_correlation_id: Cell<u64>,
}

impl<L: NodeLink> RpcClient<L> {
    pub fn new(purpose: Purpose) -> Self {
        RpcClient { purpose, nodes: RefCell::default() }
    }

    /// Sends a request to `node` and returns the response. Opens a link if needed. The future may be dropped.
    ///
    /// # Errors
    /// No response was received. The node may still have executed the request.
    pub async fn call(
        &self,
        shard: &Rc<impl DialHost<PeerLink = L>>,
        node: BrokerId,
        request: Bytes,
    ) -> Result<Bytes, LinkError> {
        self.connect(shard, node).await?.call(&**shard, request).await
    }

    /// Closes all links. One that is still being dialed is closed once it is open.
    pub fn close(&self) {
        for slot in self.nodes.take().into_values() {
            if let Some(connection) = slot.try_lock().ok().and_then(|mut slot| slot.take()) {
                connection.link.close();
            }
        }
    }

    async fn connect(
        &self,
        shard: &Rc<impl DialHost<PeerLink = L>>,
        node: BrokerId,
    ) -> Result<Rc<RpcConnection<L>>, LinkError> {
        let slot = Arc::clone(self.nodes.borrow_mut().entry(node).or_default());
        let mut slot = slot.lock_owned().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.link.is_closed()) {
            return Ok(Rc::clone(connection));
        }
        // A dial may take longer than any caller waits, so it has its own task.
        let (host, purpose, (sender, dialed)) = (Rc::clone(shard), self.purpose, oneshot::channel());
        shard.spawn(Box::pin(async move {
            let connection = host.dial(node, purpose).await.map(|link| {
                Rc::new(RpcConnection {
                    link,
                    pending: RefCell::default(),
                    next_correlation_id: Cell::new(0),
                })
            });
            if let Ok(connection) = &connection {
                let is_client_closed = Arc::strong_count(OwnedMutexGuard::mutex(&slot)) == 1;
                if is_client_closed {
                    connection.link.close();
                }
                *slot = Some(Rc::clone(connection));
                host.spawn(Box::pin(receive_responses(Rc::clone(connection))));
            }
            drop(sender.send(connection));
        }));
        dialed.await.map_err(|_| LinkError::Closed)?
    }
}

async fn receive_responses(connection: Rc<RpcConnection<impl NodeLink>>) {
    while let Ok(mut frame) = connection.link.recv().await {
        if frame.len() < CORRELATION_BYTES {
            break;
        }
        let (correlation_id, is_large) = (frame.get_u64(), frame.len() >= LARGE_RESPONSE_BYTES);
        if let Some((_, waiter)) = connection.pending.borrow_mut().remove(&correlation_id) {
            // The caller may have stopped waiting.
            let _ = waiter.send(frame);
        }
        if is_large {
            storage::wake::yield_now().await;
        }
    }
    connection.link.close();
    // Dropping the senders fails all pending requests.
    connection.pending.take();
}

impl<L: NodeLink> RpcConnection<L> {
    async fn call(&self, host: &impl Host, request: Bytes) -> Result<Bytes, LinkError> {
        let now_ms = host.now_ms();
        // The caller of the oldest request may have stopped waiting.
        let oldest_ms = self.pending.borrow().first_key_value().map_or(now_ms, |(_, (sent_ms, _))| *sent_ms);
        if now_ms - oldest_ms > RESPONSE_TIMEOUT.as_millis() as i64 {
            self.link.close();
            return Err(LinkError::TimedOut);
        }
        let correlation_id = self.next_correlation_id.replace(self.next_correlation_id.get() + 1);
        let (sender, response) = oneshot::channel();
        self.pending.borrow_mut().insert(correlation_id, (now_ms, sender));
        let mut header = BytesMut::with_capacity(REQUEST_HEADER_BYTES);
        header.put_u8(VERSION);
        header.put_u64(correlation_id);
        if let Err(error) = self.link.send(vec![header.freeze(), request]).await {
            self.pending.borrow_mut().remove(&correlation_id);
            return Err(error);
        }
        match host.timeout(RESPONSE_TIMEOUT, response).await {
            Some(response) => response.map_err(|_| LinkError::Closed),
            None => {
                self.link.close();
                Err(LinkError::TimedOut)
            }
        }
    }
}

/// Serves the requests on a link until it closes. `handler` is called in order of arrival and may do part of
/// its work synchronously; its futures run concurrently. A response that exceeds the peer's size limit is
/// replaced by `if_too_large`.
pub async fn serve_rpc<F>(link: Rc<Link>, if_too_large: Bytes, handler: impl Fn(Bytes) -> F)
where
    F: Future<Output = Vec<Bytes>> + 'static,
{
    serve_requests(link, runtime::spawn, if_too_large, handler).await;
}

/// [`serve_rpc`] for any kind of link. `spawn` runs the task that completes and sends one response.
pub(crate) async fn serve_requests<F>(
    link: Rc<impl NodeLink>,
    spawn: impl Fn(LocalBoxFuture<'static, ()>),
    if_too_large: Bytes,
    handler: impl Fn(Bytes) -> F,
) where
    F: Future<Output = Vec<Bytes>> + 'static,
{
    while let Ok(mut frame) = link.recv().await {
        if frame.len() < REQUEST_HEADER_BYTES || frame.get_u8() != VERSION {
            broker_log::warn!(node = link.peer().0, "cannot decode a request from a node");
            link.close();
            return;
        }
        let correlation_id = Bytes::copy_from_slice(&frame.split_to(CORRELATION_BYTES));
        let response = handler(frame);
        let (link, if_too_large) = (Rc::clone(&link), if_too_large.clone());
        spawn(Box::pin(async move {
            let mut segments = vec![correlation_id.clone()];
            segments.extend(response.await);
            // Other send failures close the link, which the caller notices. An oversized response does not.
            if let Err(error @ LinkError::TooLarge { .. }) = link.send(segments).await {
                broker_log::warn!(node = link.peer().0, %error, "response to a node's request is too large");
                let _ = link.send(vec![correlation_id, if_too_large]).await;
            }
        }));
    }
}
