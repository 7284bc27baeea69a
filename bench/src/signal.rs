//! A notification between tasks of one executor, with an optional timeout.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::executor;

/// Stores a notification until its single waiter consumes it.
#[derive(Debug, Default)]
pub struct Signal {
    raised: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Signal {
    /// Wakes the waiter, or makes its next wait return immediately.
    pub fn raise(&self) {
        self.raised.set(true);
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    /// Waits for [`Signal::notify`] or until `timeout` expires.
    pub async fn wait(&self, limit: Option<Duration>) {
        match limit {
            None => self.raised().await,
            Some(limit) => {
                executor::within(limit, self.raised()).await;
            }
        }
    }

    async fn raised(&self) {
        poll_fn(|cx| {
            if self.raised.take() {
                Poll::Ready(())
            } else {
                *self.waiter.borrow_mut() = Some(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}
