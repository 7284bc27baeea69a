//! A shard's timers. The earliest deadline bounds the event loop's sleep, so they need no kernel timers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::turns::{self, Turns};

/// Caps durations, which could otherwise overflow an [`Instant`]. No process runs this long.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// A timer's deadline and unique id.
type Key = (Instant, u64);

/// The pending timers of a shard.
#[derive(Default)]
pub(crate) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    count: Cell<u64>,
}

impl Timers {
    pub fn next(&self) -> Option<Instant> {
        self.waiting.borrow().first_key_value().map(|((due, _), _)| *due)
    }

    pub fn wake_due(&self, now: Instant) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            first.remove().wake();
        }
    }

    pub fn wake_all(&self) {
        self.waiting.take().into_values().for_each(Waker::wake);
    }
}

/// A future that completes after a duration, but never before the shard has polled its ring. A zero duration
/// thus lets other tasks process new I/O events.
pub struct Timer {
    turns: Rc<Turns>,
    key: Key,
}

impl Timer {
    /// Starts a timer on this thread's executor.
    pub fn after(duration: Duration) -> Timer {
        let turns = turns::current();
        let Timers { waiting, count } = &turns.timers;
        let key = (Instant::now() + duration.min(NEVER), count.replace(count.get() + 1));
        waiting.borrow_mut().insert(key, Waker::noop().clone());
        Timer { turns, key }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut waiting = self.turns.timers.waiting.borrow_mut();
        let Some(waker) = waiting.get_mut(&self.key) else { return Poll::Ready(()) };
        waker.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.turns.timers.waiting.borrow_mut().remove(&self.key);
    }
}
