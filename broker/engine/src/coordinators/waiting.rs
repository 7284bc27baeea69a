//! Requests whose reply comes from a later decision: JoinGroup waits for all members, and SyncGroup for the
//! leader's assignment.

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

/// The delayed requests of one shard.
pub struct WaitingRoom<H: Host, C: Coordinator> {
    /// In order of arrival, so that waiters are woken in a deterministic order.
    seats: RefCell<BTreeMap<ReplyToken, Seat<H, C>>>,
    is_closed: Cell<bool>,
}

impl<H: Host, C: Coordinator> Default for WaitingRoom<H, C> {
    fn default() -> Self {
        WaitingRoom { seats: RefCell::default(), is_closed: Cell::new(false) }
    }
}

/// The coordinator's partition, and the channel for the reply.
type Seat<H, C> = (i32, oneshot::Sender<PendingReply<H, C>>);

/// The future of a delayed reply. Dropping it cancels the wait.
pub struct Waiting<H: Host, C: Coordinator> {
    room: Rc<WaitingRoom<H, C>>,
    token: ReplyToken,
    reply: oneshot::Receiver<PendingReply<H, C>>,
}

impl<H: Host, C: Coordinator> WaitingRoom<H, C> {
    /// Registers a waiter for `token`. It fails with `NOT_COORDINATOR` if the broker or the coordinator stops
    /// first.
    pub fn enter(self: &Rc<Self>, partition: i32, token: ReplyToken) -> Waiting<H, C> {
        let (seat, reply) = oneshot::channel();
        if !self.is_closed.get() {
            self.seats.borrow_mut().insert(token, (partition, seat));
        }
        Waiting { room: Rc::clone(self), token, reply }
    }

    /// Delivers a reply, unless its waiter was cancelled.
    pub fn answer(&self, token: ReplyToken, reply: PendingReply<H, C>) {
        if let Some((_, seat)) = self.seats.borrow_mut().remove(&token) {
            let _ = seat.send(reply);
        }
    }

    /// Fails all waiters.
    pub fn release(&self) {
        self.seats.borrow_mut().clear();
    }

    /// Fails the waiters of one partition.
    pub fn release_partition(&self, partition: i32) {
        self.seats.borrow_mut().retain(|_, (waits_for, _)| *waits_for != partition);
    }

    /// Fails all current and future waiters, at shutdown.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.release();
    }

    pub fn len(&self) -> usize {
        self.seats.borrow().len()
    }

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
