//! A shard's timers. The earliest of them bounds its sleep; they cost the kernel nothing else.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::turns::{self, Turns};

/// No process runs so long; a longer time might not fit into an [`Instant`].
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// When a timer is due, and a number that no other has.
type Key = (Instant, u64);

/// All that are not due yet.
#[derive(Default)]
pub(crate) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    count: Cell<u64>,
}

impl Timers {
    /// When the first one is due.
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

/// Ends after a time, and not before the shard has looked at its ring: with no time at all it lets others see what has come.
pub struct Timer {
    turns: Rc<Turns>,
    key: Key,
}

impl Timer {
    /// One that begins now, on this thread's executor.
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
