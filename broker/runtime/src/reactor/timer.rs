//! A shard's timers. The earliest deadline bounds the event loop's sleep, so they need no kernel timers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::event_loop::{self, EventLoop};

/// The maximum timer duration, which keeps an [`Instant`] from overflowing. No process runs this long.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// A timer's deadline and unique id.
type Key = (Instant, u64);

/// The pending timers of a shard.
#[derive(Default)]
pub(crate) struct Timers {
    pending: RefCell<BTreeMap<Key, Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.pending.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    pub(crate) fn wake_expired(&self, now: Instant) {
        let mut pending = self.pending.borrow_mut();
        while let Some(first) = pending.first_entry().filter(|first| first.key().0 <= now) {
            first.remove().wake();
        }
    }

    pub(crate) fn wake_all(&self) {
        self.pending.take().into_values().for_each(Waker::wake);
    }
}

/// A future that completes after a duration. The event loop polls its ring between checks of the timers, so a
/// zero duration lets other tasks process new I/O events.
pub struct Timer {
    event_loop: Rc<EventLoop>,
    key: Key,
}

impl Timer {
    /// Starts a timer on this thread's executor.
    pub fn after(duration: Duration) -> Timer {
        let event_loop = event_loop::current();
        let Timers { pending, next_id } = &event_loop.timers;
        let key = (Instant::now() + duration.min(NEVER), next_id.replace(next_id.get() + 1));
        pending.borrow_mut().insert(key, Waker::noop().clone());
        Timer { event_loop, key }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut pending = self.event_loop.timers.pending.borrow_mut();
        let Some(waker) = pending.get_mut(&self.key) else { return Poll::Ready(()) };
        waker.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.event_loop.timers.pending.borrow_mut().remove(&self.key);
    }
}
