//! Notifies a shard of new messages in its inbox. A sender wakes the receiver only if it has registered a
//! waker.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use futures::task::AtomicWaker;

/// The notification state shared by the senders and the receiver.
#[derive(Debug, Default)]
pub struct InboxSignal {
    /// Whether a message was queued since the receiver last checked.
    pending: AtomicBool,
    receiver: AtomicWaker,
    wakes: AtomicU64,
}

impl InboxSignal {
    /// Signals that a message was queued.
    #[inline]
    pub fn raise(&self) {
        self.pending.store(true, Ordering::SeqCst);
        if let Some(receiver) = self.receiver.take() {
            self.wakes.fetch_add(1, Ordering::Relaxed);
            receiver.wake();
        }
    }

    /// How often a sender had to wake the receiver, at the cost of a system call and a wakeup.
    pub fn wakes(&self) -> u64 {
        self.wakes.load(Ordering::Relaxed)
    }

    /// Whether a notification is pending.
    #[inline]
    pub fn is_raised(&self) -> bool {
        self.pending.load(Ordering::SeqCst)
    }

    /// Waits for a notification and consumes it. Only the single receiver may call this.
    pub async fn raised(&self) {
        poll_fn(|cx| {
            // Check again after registering: either the sender sees the waker, or the receiver sees the flag.
            if !self.is_raised() {
                self.receiver.register(cx.waker());
            }
            if self.pending.swap(false, Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
