//! Sends quorum messages to the other members, with one outbound link and one task per member.
//!
//! Raft retransmits lost messages, so a full queue drops its oldest one. A queue is cleared when its link
//! fails, because its messages would be stale after reconnecting. It is kept if a vote request interrupts the
//! backoff.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::rc::{Rc, Weak};

use broker_transport::cluster::{Backoff, LinkError, Purpose};
use bytes::Bytes;
use coord::quorum::QuorumMessage;
use coord::types::BrokerId;
use futures::future::{Either, select};
use storage::MonotonicMs;
use tokio::sync::Notify;
use uuid::Uuid;

use super::host::ControllerHost;
use super::quorum::Quorum;
use crate::replication::ReplicaLink;

const LOGGER: &str = "broker::controller::peers";

/// Each link starts with a preamble: version u8 (= 1) | id of the sender's data directory, 16 bytes.
const PREAMBLE_VERSION: u8 = 1;
const PREAMBLE_BYTES: usize = 17;
/// The minimum lifetime of a stable link. A link that closes sooner is redialed only after a backoff.
const STABLE_LINK_MS: i64 = 1000;
/// The maximum number of queued messages per member.
const QUEUE_MAX: usize = 512;

/// The send queues of all other members.
#[derive(Default)]
pub(crate) struct Peers {
    queues: RefCell<BTreeMap<BrokerId, Rc<Queue>>>,
}

#[derive(Default)]
struct Queue {
    messages: RefCell<VecDeque<QuorumMessage>>,
    enqueued: Notify,
    /// Interrupts the backoff before the next dial.
    redial: Notify,
    is_connected: Cell<bool>,
    /// Since when the member has been refusing connections.
    down_since_ms: Cell<Option<MonotonicMs>>,
}

impl Peers {
    /// Queues a message for best-effort delivery.
    pub(crate) fn send<H: ControllerHost>(
        &self,
        shard: &Rc<H>,
        quorum: &Rc<Quorum<H>>,
        message: QuorumMessage,
    ) {
        let to = message.to();
        let queue = Rc::clone(self.queues.borrow_mut().entry(to).or_insert_with(|| {
            let queue = Rc::new(Queue::default());
            shard.spawn(Box::pin(run_sender(Rc::clone(shard), Rc::downgrade(quorum), to, Rc::clone(&queue))));
            queue
        }));
        let mut messages = queue.messages.borrow_mut();
        if messages.len() >= QUEUE_MAX {
            messages.pop_front();
        }
        messages.push_back(message);
        queue.enqueued.notify_one();
    }

    /// Cancels the backoff before the next dial. Called when the member has sent a vote request, whose
    /// response is urgent.
    pub(crate) fn redial(&self, member: BrokerId) {
        if let Some(queue) = self.queues.borrow().get(&member) {
            queue.redial.notify_waiters();
        }
    }

    /// The members with an open outbound link.
    pub(crate) fn connected_members(&self) -> Vec<BrokerId> {
        let queues = self.queues.borrow();
        queues.iter().filter(|(_, queue)| queue.is_connected.get()).map(|(id, _)| *id).collect()
    }

    /// The members that refuse connections, and since when.
    pub(crate) fn down_members(&self) -> Vec<(BrokerId, MonotonicMs)> {
        let queues = self.queues.borrow();
        queues.iter().filter_map(|(id, queue)| queue.down_since_ms.get().map(|since| (*id, since))).collect()
    }
}

fn encode_preamble(directory: Uuid) -> Bytes {
    let mut preamble = Vec::with_capacity(PREAMBLE_BYTES);
    preamble.push(PREAMBLE_VERSION);
    preamble.extend(directory.as_bytes());
    preamble.into()
}

/// Returns the peer's directory id; `None` if the preamble is invalid.
pub(super) fn decode_preamble(bytes: &[u8]) -> Option<Uuid> {
    let (version, directory) = bytes.split_first()?;
    (*version == PREAMBLE_VERSION).then(|| Uuid::from_slice(directory).ok()).flatten()
}

/// The send task of one member. It first dials when a message is queued. After a link closes, it redials
/// until it succeeds, to track whether the member is down: an exiting process may reset connections before it
/// refuses them, and may restart.
async fn run_sender<H: ControllerHost>(
    shard: Rc<H>,
    quorum: Weak<Quorum<H>>,
    to: BrokerId,
    queue: Rc<Queue>,
) {
    let mut backoff = Backoff::default();
    let mut was_connected = false;
    loop {
        while queue.messages.borrow().is_empty() && !was_connected {
            queue.enqueued.notified().await;
        }
        let dialed = shard.dial(to, Purpose::Quorum).await;
        update_liveness(&queue, dialed.as_ref().err(), shard.now_ms());
        was_connected |= dialed.is_ok();
        match dialed {
            Ok(link) => {
                let opened_ms = shard.now_ms();
                queue.is_connected.set(true);
                broker_log::info!(node = to.0, "connected to metadata quorum member");
                let directory = shard.metadata().directory_id.get();
                let preamble = encode_preamble(directory);
                if let Some(quorum) = quorum.upgrade()
                    && link.send(vec![preamble]).await.is_ok()
                {
                    send_all(&quorum, &link, &queue, || shard.metadata().directory_id.get() == directory)
                        .await;
                }
                queue.is_connected.set(false);
                broker_log::info!(node = to.0, "disconnected from metadata quorum member");
                if shard.now_ms() - opened_ms >= STABLE_LINK_MS {
                    backoff.reset();
                } else {
                    // The peer accepted the link and closed it soon afterward.
                    shard.sleep(shard.redial_delay(&mut backoff)).await;
                }
            }
            Err(error) => {
                let delay = shard.redial_delay(&mut backoff);
                if backoff.is_first_failure() {
                    broker_log::info!(node = to.0, %error, "cannot reach metadata quorum member; retrying");
                }
                if queue.down_since_ms.get().is_some()
                    && let Some(quorum) = quorum.upgrade()
                {
                    quorum.on_member_down(to);
                }
                let redial = std::pin::pin!(queue.redial.notified());
                if let Either::Left(_) = select(redial, shard.sleep(delay)).await {
                    continue;
                }
            }
        }
        let Some(quorum) = quorum.upgrade() else { return };
        let lost = queue.messages.take();
        lost.iter().filter(|message| message.is_snapshot()).for_each(|_| quorum.on_snapshot_sent(to, false));
        quorum.on_disconnected(to);
    }
}

/// A refused connection means that the process has exited. Any other failure is inconclusive: the member may
/// be slow or partitioned away.
fn update_liveness(queue: &Queue, failure: Option<&LinkError>, now_ms: MonotonicMs) {
    let is_refused =
        matches!(failure, Some(LinkError::Io(error)) if error.kind() == ErrorKind::ConnectionRefused);
    let since_ms = queue.down_since_ms.get().unwrap_or(now_ms);
    queue.down_since_ms.set(is_refused.then_some(since_ms));
}

/// Sends until either side closes the link, or the directory id in its preamble is outdated.
async fn send_all<H: ControllerHost>(
    quorum: &Quorum<H>,
    link: &H::PeerLink,
    queue: &Queue,
    is_preamble_current: impl Fn() -> bool,
) {
    // The peer sends nothing, so this completes only when the link closes.
    let mut closed = std::pin::pin!(link.recv());
    loop {
        if !is_preamble_current() {
            return link.close();
        }
        let message = queue.messages.borrow_mut().pop_front();
        let Some(message) = message else {
            match select(std::pin::pin!(queue.enqueued.notified()), closed.as_mut()).await {
                Either::Left(_) => continue,
                Either::Right(_) => return,
            }
        };
        let is_snapshot = message.is_snapshot();
        let frame = Bytes::from(message.encode());
        quorum.counters.sent_bytes.add(frame.len() as u64);
        quorum.counters.requests.add(u64::from(!message.is_response()));
        let sent = link.send(vec![frame]).await;
        if is_snapshot {
            quorum.on_snapshot_sent(link.peer(), sent.is_ok());
        }
        match sent {
            // Keep sending other messages: without heartbeats the member would start an election.
            Err(error @ LinkError::TooLarge { .. }) => {
                broker_log::error!(node = link.peer().0, %error, "message to metadata quorum member is too large");
            }
            Err(_) => return,
            Ok(()) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preamble_round_trips_and_an_invalid_one_is_rejected() {
        let directory = Uuid::from_u128(77);
        let preamble = encode_preamble(directory);
        assert_eq!(decode_preamble(&preamble), Some(directory));
        assert_eq!(decode_preamble(&preamble[..16]), None);
        assert_eq!(decode_preamble(&[]), None);
        assert_eq!(decode_preamble(&[&[2], &preamble[1..]].concat()), None);
    }
}
