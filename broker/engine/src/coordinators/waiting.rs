//! Requests whose answer comes with a later output: JoinGroup until all members are there, SyncGroup until the leader has decided.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use coord::coordinator::{Coordinator, ReplyToken};
use protocol::ErrorCode;
use tokio::sync::oneshot;

use super::decide::PendingReply;
use crate::replication::Host;

/// The requests of one shard that wait for a later output.
pub struct WaitingRoom<H: Host, C: Coordinator> {
    /// In the order in which they came, so that all are told in the same order each time.
    seats: RefCell<BTreeMap<ReplyToken, Seat<H, C>>>,
    is_closed: Cell<bool>,
}

impl<H: Host, C: Coordinator> Default for WaitingRoom<H, C> {
    fn default() -> Self {
        WaitingRoom { seats: RefCell::default(), is_closed: Cell::new(false) }
    }
}

/// One of them: the partition of its coordinator, and the way to it.
type Seat<H, C> = (i32, oneshot::Sender<PendingReply<H, C>>);

/// A request that waits. Dropping it gives the wait up.
pub struct Waiting<H: Host, C: Coordinator> {
    room: Rc<WaitingRoom<H, C>>,
    token: ReplyToken,
    reply: oneshot::Receiver<PendingReply<H, C>>,
}

impl<H: Host, C: Coordinator> WaitingRoom<H, C> {
    /// Waits for the answer to `token`; `NOT_COORDINATOR` if the broker stops, or the coordinator ends, before it comes.
    pub fn enter(self: &Rc<Self>, partition: i32, token: ReplyToken) -> Waiting<H, C> {
        let (seat, reply) = oneshot::channel();
        if !self.is_closed.get() {
            self.seats.borrow_mut().insert(token, (partition, seat));
        }
        Waiting { room: Rc::clone(self), token, reply }
    }

    /// Answers a request that waits. One that has given up is not missed.
    pub fn answer(&self, token: ReplyToken, reply: PendingReply<H, C>) {
        if let Some((_, seat)) = self.seats.borrow_mut().remove(&token) {
            let _ = seat.send(reply);
        }
    }

    /// Ends all waits.
    pub fn release(&self) {
        self.seats.borrow_mut().clear();
    }

    /// Ends the waits for one partition's coordinator.
    pub fn release_partition(&self, partition: i32) {
        self.seats.borrow_mut().retain(|_, (waits_for, _)| *waits_for != partition);
    }

    /// Ends all waits, and lets nobody wait any more: the broker stops.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.release();
    }

    /// Requests that wait.
    pub fn len(&self) -> usize {
        self.seats.borrow().len()
    }

    /// Whether none waits.
    pub fn is_empty(&self) -> bool {
        self.seats.borrow().is_empty()
    }
}

impl<H: Host, C: Coordinator> Future for Waiting<H, C> {
    type Output = Result<PendingReply<H, C>, ErrorCode>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply).poll(cx).map_err(|_| ErrorCode::NOT_COORDINATOR)
    }
}

impl<H: Host, C: Coordinator> Drop for Waiting<H, C> {
    fn drop(&mut self) {
        self.room.seats.borrow_mut().remove(&self.token);
    }
}
