//! Requests whose reply comes from a later decision. For example, JoinGroup waits for all members, SyncGroup
//! for the leader's assignment, and a transactional request for the previous transaction to complete.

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
pub struct DelayedReplies<H: Host, C: Coordinator> {
    /// In order of arrival, so that waiters are woken in a deterministic order.
    waiters: RefCell<BTreeMap<ReplyToken, Waiter<H, C>>>,
    is_closed: Cell<bool>,
}

impl<H: Host, C: Coordinator> Default for DelayedReplies<H, C> {
    fn default() -> Self {
        DelayedReplies { waiters: RefCell::default(), is_closed: Cell::new(false) }
    }
}

/// The coordinator's partition, and the channel for the reply.
type Waiter<H, C> = (i32, oneshot::Sender<PendingReply<H, C>>);

/// The future of a delayed reply. Dropping it cancels the wait.
pub struct DelayedReply<H: Host, C: Coordinator> {
    registry: Rc<DelayedReplies<H, C>>,
    token: ReplyToken,
    reply: oneshot::Receiver<PendingReply<H, C>>,
}

impl<H: Host, C: Coordinator> DelayedReplies<H, C> {
    /// Registers a waiter for `token`. It fails with `NOT_COORDINATOR` if the broker or the coordinator stops
    /// first.
    pub fn register(self: &Rc<Self>, partition: i32, token: ReplyToken) -> DelayedReply<H, C> {
        let (sender, reply) = oneshot::channel();
        if !self.is_closed.get() {
            self.waiters.borrow_mut().insert(token, (partition, sender));
        }
        DelayedReply { registry: Rc::clone(self), token, reply }
    }

    /// Delivers a reply, unless its waiter was cancelled.
    pub fn complete(&self, token: ReplyToken, reply: PendingReply<H, C>) {
        if let Some((_, sender)) = self.waiters.borrow_mut().remove(&token) {
            let _ = sender.send(reply);
        }
    }

    /// Fails all waiters.
    pub fn fail_all(&self) {
        self.waiters.borrow_mut().clear();
    }

    /// Fails the waiters of one partition.
    pub fn fail_partition(&self, partition: i32) {
        self.waiters.borrow_mut().retain(|_, (waiter_partition, _)| *waiter_partition != partition);
    }

    /// Fails all current and future waiters, at shutdown.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.fail_all();
    }

    pub fn len(&self) -> usize {
        self.waiters.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.borrow().is_empty()
    }
}

impl<H: Host, C: Coordinator> Future for DelayedReply<H, C> {
    type Output = Result<PendingReply<H, C>, ErrorCode>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply).poll(cx).map_err(|_| ErrorCode::NOT_COORDINATOR)
    }
}

impl<H: Host, C: Coordinator> Drop for DelayedReply<H, C> {
    fn drop(&mut self) {
        self.registry.waiters.borrow_mut().remove(&self.token);
    }
}
