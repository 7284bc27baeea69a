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
use std::time::Duration;

use broker_runtime as runtime;
use broker_transport::cluster::{Link, LinkError, Purpose};
use broker_transport::net::LENGTH_BYTES;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;
use protocol::frame::{decode_response, encode_request};
use protocol::{DecodeError, EncodeError, Message, Request};
use tokio::sync::{Mutex, oneshot};

use super::{DialHost, NodeLink};
use crate::replication::Host;

const LOGGER: &str = "broker::cluster::asking";

const VERSION: u8 = 1;
const REQUEST_HEAD_BYTES: usize = 9;
const CORRELATION_BYTES: usize = 8;
/// After a response of this size, the receiver yields so that the caller can charge or drop it. Otherwise a
/// fast link could exhaust memory.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Encodes a Kafka request for another node, without its length prefix.
pub fn request_frame<'a, Q: Request<'a>>(request: &Q, version: i16) -> Result<Bytes, EncodeError> {
    Ok(Bytes::from(encode_request(0, None, request, version)?.concat()).slice(LENGTH_BYTES..))
}

/// Decodes a Kafka response from another node, which includes its length prefix.
pub fn response_in<'a, R: Message<'a>>(frame: &'a [u8], version: i16) -> Result<R, DecodeError> {
    Ok(decode_response(frame.get(LENGTH_BYTES..).unwrap_or_default(), version)?.1)
}

/// Sends a shard's requests of one purpose to other nodes, over one link per node.
pub struct AskedNodes<L = Link> {
    purpose: Purpose,
    nodes: RefCell<BTreeMap<BrokerId, Rc<Known<L>>>>,
}

/// The connection to a node, if there is one. The lock is held while dialing.
type Known<L> = Mutex<Option<Rc<AskedNode<L>>>>;

struct AskedNode<L> {
    link: Rc<L>,
    /// Ordered, so that a broken link fails its requests in the same order in every simulation of a seed.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Bytes>>>,
    next: Cell<u64>,
}

impl<L: NodeLink> AskedNodes<L> {
    pub fn new(purpose: Purpose) -> Self {
        AskedNodes { purpose, nodes: RefCell::default() }
    }

    /// Sends a request to `node` and returns the response. Opens a link if needed.
    ///
    /// # Errors
    /// No response was received. The node may still have executed the request.
    pub async fn ask(
        &self,
        shard: &Rc<impl DialHost<PeerLink = L>>,
        node: BrokerId,
        request: Bytes,
    ) -> Result<Bytes, LinkError> {
        self.open(shard, node).await?.ask(&**shard, request).await
    }

    /// Closes all links that are not being opened.
    pub fn close(&self) {
        for known in self.nodes.take().into_values() {
            if let Some(open) = known.try_lock().ok().and_then(|mut known| known.take()) {
                open.link.close();
            }
        }
    }

    async fn open(
        &self,
        shard: &Rc<impl DialHost<PeerLink = L>>,
        node: BrokerId,
    ) -> Result<Rc<AskedNode<L>>, LinkError> {
        let known = Rc::clone(self.nodes.borrow_mut().entry(node).or_default());
        let mut known = known.lock().await;
        if let Some(open) = known.as_ref().filter(|open| !open.link.is_closed()) {
            return Ok(Rc::clone(open));
        }
        let link = shard.dial(node, self.purpose).await?;
        let open = Rc::new(AskedNode { link, waiting: RefCell::default(), next: Cell::new(0) });
        *known = Some(Rc::clone(&open));
        shard.spawn(Box::pin(take_answers(Rc::clone(&open))));
        Ok(open)
    }
}

async fn take_answers(open: Rc<AskedNode<impl NodeLink>>) {
    while let Ok(mut frame) = open.link.recv().await {
        if frame.len() < CORRELATION_BYTES {
            break;
        }
        let (correlation, is_large) = (frame.get_u64(), frame.len() >= LARGE_RESPONSE_BYTES);
        if let Some(waiting) = open.waiting.borrow_mut().remove(&correlation) {
            // The caller may have stopped waiting.
            let _ = waiting.send(frame);
        }
        if is_large {
            storage::wake::yield_now().await;
        }
    }
    open.link.close();
    // Dropping the senders fails all pending requests.
    open.waiting.take();
}

impl<L: NodeLink> AskedNode<L> {
    async fn ask(&self, host: &impl Host, request: Bytes) -> Result<Bytes, LinkError> {
        let correlation = self.next.replace(self.next.get() + 1);
        let (answer, answered) = oneshot::channel();
        self.waiting.borrow_mut().insert(correlation, answer);
        let mut head = BytesMut::with_capacity(REQUEST_HEAD_BYTES);
        head.put_u8(VERSION);
        head.put_u64(correlation);
        if let Err(error) = self.link.send(vec![head.freeze(), request]).await {
            self.waiting.borrow_mut().remove(&correlation);
            return Err(error);
        }
        match host.timeout(ANSWER_TIMEOUT, answered).await {
            Some(answered) => answered.map_err(|_| LinkError::Closed),
            None => {
                self.link.close();
                Err(LinkError::Silent)
            }
        }
    }
}

/// Serves the requests on a link until it closes. `handler` is called in order of arrival and may do part of
/// its work synchronously; its futures run concurrently. A response that exceeds the peer's size limit is
/// replaced by `if_too_large`.
pub async fn answer_all<F>(link: Rc<Link>, if_too_large: Bytes, answer: impl Fn(Bytes) -> F)
where
    F: Future<Output = Vec<Bytes>> + 'static,
{
    serve_requests(link, runtime::spawn, if_too_large, answer).await;
}

/// [`answer_all`] for any kind of link. `spawn` runs the task that completes and sends one response.
pub(crate) async fn serve_requests<F>(
    link: Rc<impl NodeLink>,
    spawn: impl Fn(LocalBoxFuture<'static, ()>),
    if_too_large: Bytes,
    answer: impl Fn(Bytes) -> F,
) where
    F: Future<Output = Vec<Bytes>> + 'static,
{
    while let Ok(mut frame) = link.recv().await {
        if frame.len() < REQUEST_HEAD_BYTES || frame.get_u8() != VERSION {
            broker_log::warn!(node = link.peer().0, "cannot decode a request from a node");
            link.close();
            return;
        }
        let correlation = Bytes::copy_from_slice(&frame.split_to(CORRELATION_BYTES));
        let answered = answer(frame);
        let (link, if_too_large) = (Rc::clone(&link), if_too_large.clone());
        spawn(Box::pin(async move {
            let mut segments = vec![correlation.clone()];
            segments.extend(answered.await);
            // Other send failures close the link, which the caller notices. An oversized response does not.
            if let Err(error @ LinkError::TooLarge { .. }) = link.send(segments).await {
                broker_log::warn!(node = link.peer().0, %error, "response to a node's request is too large");
                let _ = link.send(vec![correlation, if_too_large]).await;
            }
        }));
    }
}
