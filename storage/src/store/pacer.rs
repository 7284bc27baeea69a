//! Spreads a shard's background writes over time.
//!
//! Back-to-back writes delay each of a commit's disk operations, even if only one is in flight. With pauses
//! between them, a commit queues behind at most one.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures::future::select;

use crate::store::config::Sleep;
use crate::wake::Notify;

const BYTES_PER_SECOND_MIN: u64 = 64 << 20;
/// The ratio of the write rate to the append rate, above `BYTES_PER_SECOND_MIN`.
const HEADROOM: u64 = 4;
/// Shorter pauses accumulate.
const PAUSE_MIN: Duration = Duration::from_millis(1);

pub(crate) struct Pacer {
    sleep: Option<Sleep>,
    next_write_at: Cell<Duration>,
    /// The bytes appended in total, now and at the last two ticks.
    appended_bytes: Cell<[u64; 3]>,
    /// The tasks that wait for a lock, which a paused writer may hold.
    blocked_tasks: Cell<usize>,
    /// Ends the pauses that no longer apply.
    changed: Notify,
}

impl Pacer {
    pub(crate) fn new(sleep: Option<Sleep>) -> Self {
        Pacer {
            sleep,
            next_write_at: Cell::default(),
            appended_bytes: Cell::default(),
            blocked_tasks: Cell::default(),
            changed: Notify::default(),
        }
    }

    /// Records the total of the appended bytes.
    pub(crate) fn set_appended_bytes(&self, total: u64) {
        self.appended_bytes.update(|[_, last, older]| [total, last, older]);
    }

    /// Starts a new interval for the append rate. Call it about once per second.
    pub(crate) fn tick(&self) {
        self.appended_bytes.update(|[total, last, _]| [total, total, last]);
    }

    fn bytes_per_second(&self) -> u64 {
        let [total, last, older] = self.appended_bytes.get();
        BYTES_PER_SECOND_MIN.max(HEADROOM * (total - last).max(last - older))
    }

    /// Waits for the turn of a write of `bytes`, unless `is_urgent` or a task is blocked.
    pub(crate) async fn pace(&self, now: Duration, bytes: usize, is_urgent: impl Fn() -> bool) {
        let is_urgent = || is_urgent() || self.blocked_tasks.get() > 0;
        let Some(sleep) = self.sleep.as_ref().filter(|_| !is_urgent()) else {
            return self.next_write_at.set(now);
        };
        let turn = self.next_write_at.get().max(now);
        self.next_write_at.set(turn + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second() as f64));
        if turn - now >= PAUSE_MIN {
            select(sleep(turn - now), pin!(self.changed.wait_until(is_urgent))).await;
        }
    }

    /// Makes the paused writers check again whether they are urgent.
    pub(crate) fn wake(&self) {
        self.changed.notify_all();
    }

    /// Suspends all pauses while `acquire` waits for a lock.
    pub(crate) async fn while_blocked<T>(&self, acquire: impl Future<Output = T>) -> T {
        let mut acquire = pin!(acquire);
        if let std::task::Poll::Ready(guard) = futures::poll!(acquire.as_mut()) {
            return guard;
        }
        self.blocked_tasks.update(|count| count + 1);
        let _blocked = Blocked(self);
        self.wake();
        acquire.await
    }
}

struct Blocked<'a>(&'a Pacer);

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.blocked_tasks.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use futures::{FutureExt, lock::Mutex};

    use super::*;

    const WRITE_BYTES: usize = 256 << 10;

    /// A pacer whose pauses never expire, and their lengths in microseconds.
    fn pacer() -> (Pacer, Rc<RefCell<Vec<u128>>>) {
        let pauses = Rc::new(RefCell::new(Vec::new()));
        let recorded = Rc::clone(&pauses);
        let sleep: Sleep = Rc::new(move |pause| {
            recorded.borrow_mut().push(pause.as_micros());
            futures::future::pending().boxed_local()
        });
        (Pacer::new(Some(sleep)), pauses)
    }

    #[test]
    fn the_rate_follows_the_appends_of_this_tick_and_the_last() {
        let (pacer, pauses) = pacer();
        let second_pause = |second: u64| {
            (0..2).for_each(|_| {
                _ = pacer.pace(Duration::from_secs(second), WRITE_BYTES, || false).now_or_never()
            });
            pauses.take()
        };
        assert_eq!(second_pause(0), [3906]);
        pacer.set_appended_bytes(32 << 20);
        assert_eq!(second_pause(1), [1953]);
        pacer.tick();
        assert_eq!(second_pause(2), [1953]);
        pacer.tick();
        assert_eq!(second_pause(3), [3906]);
    }

    #[test]
    fn a_disk_that_is_slower_than_the_rate_gets_no_pause() {
        let (pacer, _) = pacer();
        for ms in [0, 4, 8] {
            assert!(pacer.pace(Duration::from_millis(ms), WRITE_BYTES, || false).now_or_never().is_some());
        }
    }

    #[test]
    fn a_pause_ends_when_a_task_waits_for_a_lock() {
        let ((pacer, _), mutex) = (pacer(), Mutex::new(()));
        let pace = || pacer.pace(Duration::ZERO, WRITE_BYTES, || false);
        let _held = (pace().now_or_never(), pacer.while_blocked(mutex.lock()).now_or_never());
        let mut paused = pin!(pace());
        assert!(paused.as_mut().now_or_never().is_none());
        let mut blocked = Box::pin(pacer.while_blocked(mutex.lock()));
        assert!(blocked.as_mut().now_or_never().is_none());
        assert!(paused.now_or_never().is_some());
        drop(blocked);
        assert!(pace().now_or_never().is_none());
    }
}
