//! Kafka requests from nodes to the active controller. They travel over links, or are handled locally if this
//! node is active.
//!
//! ```text
//! request  := Kafka request without its length prefix
//! response := status u8 | number u64 | Kafka response with its length prefix
//! ```
//! Both are carried in the frames of [`crate::links::asking`]. Integers are big-endian.
//!
//! | status | meaning | number |
//! |---|---|---|
//! | 0 | success | the entry that the sender's shards must apply before it proceeds |
//! | 1 | not the active controller | the known leader's id plus one, or 0 |
//! | 2 | rejected, or not a controller request | 0 |
//!
//! [`forward_request`] finds the active controller, and returns once this node's shards have applied the
//! result, so a client that creates a topic through a broker then finds it on that broker. A request is
//! retried if its link fails or the quorum leader changes, so it may be executed twice.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::{LinkError, Purpose};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::CoordError;
use coord::types::BrokerId;
use futures::future::{Either, select};
use protocol::Request;

use super::config::millis;
use super::host::ControllerHost;
use super::{CONTROLLER_SHARD, ControllerError, registration};
use crate::links::NodeLink;
use crate::links::asking::{AskedNodes, request_frame, response_in, serve_requests};
use crate::replication::ReplicaLink;

const LOGGER: &str = "broker::controller::control";

const ANSWER_HEAD_BYTES: usize = 9;

const ANSWERED: u8 = 0;
const NOT_ACTIVE: u8 = 1;
const REFUSED: u8 = 2;

/// How long a request waits for an active controller by default.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The delay between attempts, unless the leadership changes first.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct Answered {
    /// The Kafka response, with its length prefix.
    pub response: Bytes,
    /// The metadata log entry that the sender's shards should apply before it proceeds.
    pub index: u64,
}

/// The result of sending a request to one node.
#[derive(Debug)]
enum Attempt {
    Answered(Answered),
    /// Carries the leader that the node knows, if any.
    NotActive(Option<BrokerId>),
    Refused,
}

/// Handles a request if this node is the active controller. Runs on shard 0.
async fn answer<H: ControllerHost>(shard: &Rc<H>, asker: BrokerId, frame: Bytes) -> Attempt {
    let leader = leader(shard);
    let not_active = || Attempt::NotActive(Some(leader).filter(|leader| leader.is_some()));
    let Some(controller) = shard.metadata().controller.get() else { return not_active() };
    let Some(term) = controller.term() else { return not_active() };
    let answered = match registration::answer(shard, asker, &frame).await {
        Some(Err(ControllerError::NotActive)) => return not_active(),
        Some(Err(error)) => {
            broker_log::warn!(node = asker.0, %error, "rejected a controller request from a node");
            return Attempt::Refused;
        }
        Some(Ok(answered)) => answered,
        None => match shard.handle_forwarded(asker, frame).await {
            Some(segments) => {
                let index = shard.metadata().quorum().map_or(0, |quorum| quorum.applied().index);
                Answered { response: Bytes::from(segments.concat()), index }
            }
            None => return Attempt::Refused,
        },
    };
    // If the term has changed, the response may reflect decisions that were never committed.
    if controller.term() == Some(term) { Attempt::Answered(answered) } else { not_active() }
}

// ---- server side

/// Starts serving the control links that this shard accepts.
pub fn serve<H: ControllerHost>(shard: &Rc<H>) {
    let shard_of_links = Rc::downgrade(shard);
    shard.accept_links(Purpose::Control, move |link| {
        if let Some(shard) = shard_of_links.upgrade() {
            shard.spawn(Box::pin(serve_link(Rc::clone(&shard), link)));
        }
    });
}

async fn serve_link<H: ControllerHost>(shard: Rc<H>, link: Rc<H::PeerLink>) {
    let asker = link.peer();
    let refused = answer_head(REFUSED, 0);
    // Requests reach the controller in order of arrival, because a decision may depend on earlier ones.
    let answered = serve_requests(
        link,
        |task| shard.spawn(task),
        refused,
        |frame| {
            let attempt = shard.mesh().call(CONTROLLER_SHARD, move |controller: &Rc<H>| {
                let controller = Rc::clone(controller);
                async move { answer(&controller, asker, frame).await }
            });
            async move {
                match attempt.await {
                    Attempt::Answered(Answered { response, index }) => {
                        vec![answer_head(ANSWERED, index), response]
                    }
                    Attempt::NotActive(leader) => {
                        vec![answer_head(NOT_ACTIVE, leader.map_or(0, |leader| leader.0 as u64 + 1))]
                    }
                    Attempt::Refused => vec![answer_head(REFUSED, 0)],
                }
            }
        },
    );
    answered.await;
}

fn answer_head(status: u8, number: u64) -> Bytes {
    let mut head = BytesMut::with_capacity(ANSWER_HEAD_BYTES);
    head.put_u8(status);
    head.put_u64(number);
    head.freeze()
}

// ---- client side

/// Outbound links for controller requests. Lives on shard 0.
pub struct ControlLinks<L> {
    nodes: AskedNodes<L>,
    /// The round-robin index of the voter to try while the leader is unknown.
    next_voter: Cell<usize>,
}

impl<L: NodeLink> Default for ControlLinks<L> {
    fn default() -> Self {
        ControlLinks { nodes: AskedNodes::new(Purpose::Control), next_voter: Cell::new(0) }
    }
}

impl<L: NodeLink> ControlLinks<L> {
    async fn ask<H: ControllerHost<PeerLink = L>>(
        &self,
        shard: &Rc<H>,
        node: BrokerId,
        frame: Bytes,
    ) -> Result<Attempt, LinkError> {
        let mut answer = self.nodes.ask(shard, node, frame).await?;
        if answer.len() < ANSWER_HEAD_BYTES {
            return Err(LinkError::Garbage("response has no status".to_owned()));
        }
        let (status, number) = (answer.get_u8(), answer.get_u64());
        Ok(match status {
            ANSWERED => Attempt::Answered(Answered { response: answer, index: number }),
            NOT_ACTIVE => Attempt::NotActive(number.checked_sub(1).map(|id| BrokerId(id as i32))),
            _ => Attempt::Refused,
        })
    }
}

/// Sends `frame`, a Kafka request without its length prefix, to the active controller, and retries across
/// leader changes. Runs on shard 0.
async fn ask_here<H: ControllerHost>(
    shard: &Rc<H>,
    frame: Bytes,
    patience: Duration,
) -> Result<Answered, ControllerError> {
    let deadline = shard.now_ms() + millis(patience);
    let me = shard.broker_id();
    let mut hint = None;
    loop {
        let known = Some(leader(shard)).filter(|leader| leader.is_some());
        let hinted = hint.take();
        let node = hinted.or(known).unwrap_or_else(|| some_voter(shard));
        let attempt = if node == me {
            Ok(answer(shard, me, frame.clone()).await)
        } else {
            let asked = pin!(shard.metadata().control.ask(shard, node, frame.clone()));
            match select(asked, pin!(replaced(shard, node))).await {
                Either::Left((attempt, _)) => attempt,
                // The old leader may be partitioned away, and its link would take long to time out.
                Either::Right(_) => continue,
            }
        };
        match attempt {
            Ok(Attempt::Answered(answered)) => return Ok(answered),
            Ok(Attempt::Refused) => return Err(ControllerError::Stopped),
            // Follow only one hint in a row, so that two nodes that name each other cause no busy loop.
            Ok(Attempt::NotActive(better)) => {
                hint = better.filter(|better| *better != node && hinted.is_none())
            }
            // A retry would fail the same way.
            Err(error @ LinkError::TooLarge { .. }) => {
                broker_log::warn!(node = node.0, %error, "request to the active controller is too large");
                return Err(ControllerError::Refused(CoordError::InvalidRequest(error.to_string())));
            }
            Err(error) => {
                broker_log::debug!(node = node.0, %error, "request to the active controller failed")
            }
        }
        if shard.now_ms() >= deadline || shard.is_closing() {
            return Err(ControllerError::NotActive);
        }
        if hint.is_none() {
            wait_for_news(shard).await;
        }
    }
}

/// The quorum leader as known on shard 0.
fn leader<H: ControllerHost>(shard: &Rc<H>) -> BrokerId {
    shard.metadata().quorum().map_or(BrokerId::NONE, |quorum| quorum.leadership().leader)
}

/// Waits until a node other than `node` becomes the quorum leader.
async fn replaced<H: ControllerHost>(shard: &Rc<H>, node: BrokerId) {
    let Some(quorum) = shard.metadata().quorum() else { return std::future::pending().await };
    // This may be older than the hint that named `node`: a node outside the quorum does not learn of new
    // leaders.
    let known = quorum.leadership();
    quorum.wait_for_leadership(move |now| now != known && now.leader.is_some() && now.leader != node).await;
}

async fn wait_for_news<H: ControllerHost>(shard: &Rc<H>) {
    let Some(quorum) = shard.metadata().quorum() else { return shard.sleep(PAUSE).await };
    let known = quorum.leadership();
    shard.timeout(PAUSE, quorum.wait_for_leadership(move |now| now != known)).await;
}

/// Picks a voter round-robin, for when the leader is unknown.
fn some_voter<H: ControllerHost>(shard: &Rc<H>) -> BrokerId {
    let voters = &shard.controller_config().voters;
    let next = &shard.metadata().control.next_voter;
    let at = next.replace(next.get().wrapping_add(1));
    voters.get(at % voters.len().max(1)).copied().unwrap_or(shard.broker_id())
}

/// Forwards a request to the active controller, from any shard. Resolves once all shards of this node have
/// applied the result.
pub fn ask<H: ControllerHost>(
    shard: &Rc<H>,
    frame: Bytes,
    patience: Duration,
) -> impl Future<Output = Result<Answered, ControllerError>> + use<H> {
    shard.mesh().call(CONTROLLER_SHARD, move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move {
            let answered = ask_here(&shard, frame, patience).await?;
            shard.metadata().applied.reach(answered.index).await;
            Ok(answered)
        }
    })
}

/// Sends one of this node's own requests to the active controller. Returns the result of `read` and the index
/// of the resulting entry, without waiting for the shards to apply it.
pub(super) async fn ask_own<'a, H: ControllerHost, Q, R>(
    shard: &Rc<H>,
    request: &Q,
    version: i16,
    patience: Duration,
    read: impl for<'r> FnOnce(Q::Response<'r>) -> R,
) -> Result<(R, u64), ControllerError>
where
    Q: Request<'a>,
{
    let frame = request_frame(request, version)
        .map_err(|error| ControllerError::Failed(format!("cannot encode request: {error}")))?;
    let answered = shard.mesh().call(CONTROLLER_SHARD, move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move { ask_here(&shard, frame, patience).await }
    });
    let Answered { response, index } = answered.await?;
    let message = response_in::<Q::Response<'_>>(&response, version).map_err(|error| {
        broker_log::warn!(%error, "cannot decode the active controller's response");
        ControllerError::NotActive
    })?;
    Ok((read(message), index))
}
