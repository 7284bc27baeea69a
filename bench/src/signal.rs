//! A notification between tasks of one executor, with an optional timeout.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::executor;

/// Stores a notification until its single waiter consumes it.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    notified: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Signal {
    /// Wakes the waiter, or makes its next wait return immediately.
    pub(crate) fn notify(&self) {
        self.notified.set(true);
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    /// Waits for [`Signal::notify`] or until `timeout` expires.
    pub(crate) async fn wait(&self, timeout: Option<Duration>) {
        match timeout {
            None => self.notified().await,
            Some(timeout) => {
                executor::with_timeout(timeout, self.notified()).await;
            }
        }
    }

    async fn notified(&self) {
        poll_fn(|cx| {
            if self.notified.take() {
                Poll::Ready(())
            } else {
                *self.waiter.borrow_mut() = Some(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}
