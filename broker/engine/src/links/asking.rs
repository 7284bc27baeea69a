//! Requests over links, each with its answer; any number may be under way at once.
//!
//! ```text
//! request := version u8 (= 1) | correlation u64 | what is asked
//! answer  := correlation u64 | what is answered
//! ```
//! Integers are big-endian. A link that breaks takes the answers along: who has asked decides whether to ask again.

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
/// The caller runs after such a response, and charges or drops it. Otherwise a fast link would fill the memory.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

/// How long one node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A Kafka request as nodes send it to each other: without its length.
pub fn request_frame<'a, Q: Request<'a>>(request: &Q, version: i16) -> Result<Bytes, EncodeError> {
    Ok(Bytes::from(encode_request(0, None, request, version)?.concat()).slice(LENGTH_BYTES..))
}

/// Decodes a Kafka response as nodes send it to each other: with its length.
pub fn response_in<'a, R: Message<'a>>(frame: &'a [u8], version: i16) -> Result<R, DecodeError> {
    Ok(decode_response(frame.get(LENGTH_BYTES..).unwrap_or_default(), version)?.1)
}

/// Links to nodes that one shard asks for one purpose.
pub struct AskedNodes<L = Link> {
    purpose: Purpose,
    nodes: RefCell<BTreeMap<BrokerId, Rc<Known<L>>>>,
}

/// The link to a node, if there is one. Whoever opens it holds the lock.
type Known<L> = Mutex<Option<Rc<AskedNode<L>>>>;

struct AskedNode<L> {
    link: Rc<L>,
    /// Ordered, so that a broken link fails its requests in the same order in every simulation of a seed.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Bytes>>>,
    next: Cell<u64>,
}

impl<L: NodeLink> AskedNodes<L> {
    /// None so far.
    pub fn new(purpose: Purpose) -> Self {
        AskedNodes { purpose, nodes: RefCell::default() }
    }

    /// Asks a node, over a new link if there is none.
    ///
    /// # Errors
    /// There is no answer. The node may have carried out the request all the same.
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
            // Whoever asked may have given up.
            let _ = waiting.send(frame);
        }
        if is_large {
            storage::wake::yield_now().await;
        }
    }
    open.link.close();
    // Whoever waits hears that nothing comes.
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

/// Answers the requests that come over a link, until it ends. They are begun in order: `answer` may do a part of its work before it returns a future, and the
/// futures run at the same time. An answer that the other end does not take is replaced by `if_too_large`.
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
            // Who asked finds out by the end of the link if this fails, but not if it is only the answer that cannot pass.
            if let Err(error @ LinkError::TooLarge { .. }) = link.send(segments).await {
                broker_log::warn!(node = link.peer().0, %error, "response to a node's request is too large");
                let _ = link.send(vec![correlation, if_too_large]).await;
            }
        }));
    }
}
