//! How other shards make this one look into its inbox. A sender wakes the receiver only when that has said that it waits.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use futures::task::AtomicWaker;

/// What the senders and the receiver know.
#[derive(Debug, Default)]
pub struct InboxSignal {
    /// Something has been put in since the receiver last looked.
    waiting: AtomicBool,
    receiver: AtomicWaker,
    wakes: AtomicU64,
}

impl InboxSignal {
    /// Says that something has been put into the inbox.
    #[inline]
    pub fn raise(&self) {
        self.waiting.store(true, Ordering::SeqCst);
        if let Some(receiver) = self.receiver.take() {
            self.wakes.fetch_add(1, Ordering::Relaxed);
            receiver.wake();
        }
    }

    /// How often a message found the receiver waiting: each time costs its sender a system call and the receiver a wake-up.
    pub fn wakes(&self) -> u64 {
        self.wakes.load(Ordering::Relaxed)
    }

    /// Whether something waits that the receiver has not looked at.
    #[inline]
    pub fn is_raised(&self) -> bool {
        self.waiting.load(Ordering::SeqCst)
    }

    /// Ends once something may have been put into the inbox since the last time. For the one receiver.
    pub async fn raised(&self) {
        poll_fn(|cx| {
            // First registered, then looked again: a sender either sees the one or is seen by the other.
            if !self.is_raised() {
                self.receiver.register(cx.waker());
            }
            if self.waiting.swap(false, Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
