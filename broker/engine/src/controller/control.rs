//! What nodes ask of the active controller: Kafka's requests, over links between the nodes, or here if this node is it.
//!
//! ```text
//! request := Kafka's request without its length
//! answer  := status u8 | number u64 | Kafka's response with its length
//! ```
//! in the frames of [`crate::links::asking`]. Integers are big-endian. Status 0: answered; the number is the index of the entry that this node's shards have to have before the asker goes on. Status 1: the
//! node is not the active controller; the number is who is, as far as it knows, plus one. Status 2: the request is none that is answered here.
//!
//! [`ask`] finds the active controller, asks again when that changes, and answers when this node's shards know what the answer is about: whoever has created
//! a topic through a broker finds it there. If a link breaks under way, or another node leads the quorum by then, the request is repeated, so it may be carried out twice.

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

/// How long somebody who asks looks for the active controller.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// Between two looks for the active controller, unless one turns up.
const PAUSE: Duration = Duration::from_millis(50);

/// What the active controller has answered.
#[derive(Debug)]
pub struct Answered {
    /// Kafka's response, with its length.
    pub response: Bytes,
    /// The entry of the log that the asker's shards should know before it goes on.
    pub index: u64,
}

/// What one node makes of a request.
#[derive(Debug)]
enum Attempt {
    Answered(Answered),
    /// It knows better, perhaps.
    NotActive(Option<BrokerId>),
    Refused,
}

/// Answers a request if this node is the active controller. Runs on shard 0.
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
    // What it says may be about decisions that were never committed.
    if controller.term() == Some(term) { Attempt::Answered(answered) } else { not_active() }
}

// ---- the answering side

/// Answers the requests that come over links of this shard.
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
    // What a decision depends on is in the order of their arrival.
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

// ---- the asking side

/// Links to nodes that are asked; lives on shard 0.
pub struct ControlLinks<L> {
    nodes: AskedNodes<L>,
    /// Which voter is asked next by who knows nobody.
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

/// Asks the active controller, whoever that is or becomes. `frame` is Kafka's request without its length. Runs on shard 0.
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
                // It may have been cut off, and then its link would be silent for long.
                Either::Right(_) => continue,
            }
        };
        match attempt {
            Ok(Attempt::Answered(answered)) => return Ok(answered),
            Ok(Attempt::Refused) => return Err(ControllerError::Stopped),
            // Two that name each other are not asked in turn without a pause.
            Ok(Attempt::NotActive(better)) => {
                hint = better.filter(|better| *better != node && hinted.is_none())
            }
            // It will not be smaller the next time.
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

/// Who leads the quorum, as shard 0 knows.
fn leader<H: ControllerHost>(shard: &Rc<H>) -> BrokerId {
    shard.metadata().quorum().map_or(BrokerId::NONE, |quorum| quorum.leadership().leader)
}

/// Returns when another node than this one leads the quorum.
async fn replaced<H: ControllerHost>(shard: &Rc<H>, node: BrokerId) {
    let Some(quorum) = shard.metadata().quorum() else { return std::future::pending().await };
    // This may be older than the hint that named `node`: a node outside the quorum hears of no new leader.
    let known = quorum.leadership();
    quorum.wait_for_leadership(move |now| now != known && now.leader.is_some() && now.leader != node).await;
}

async fn wait_for_news<H: ControllerHost>(shard: &Rc<H>) {
    let Some(quorum) = shard.metadata().quorum() else { return shard.sleep(PAUSE).await };
    let known = quorum.leadership();
    shard.timeout(PAUSE, quorum.wait_for_leadership(move |now| now != known)).await;
}

/// Who knows nobody asks the voters in turn.
fn some_voter<H: ControllerHost>(shard: &Rc<H>) -> BrokerId {
    let voters = &shard.controller_config().voters;
    let next = &shard.metadata().control.next_voter;
    let at = next.replace(next.get().wrapping_add(1));
    voters.get(at % voters.len().max(1)).copied().unwrap_or(shard.broker_id())
}

/// Asks the active controller from any shard, and answers when all shards of this node know what the answer is about.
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

/// Asks a request of this node's own, without waiting until the shards know what the answer is about; with the entry that they should know.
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
