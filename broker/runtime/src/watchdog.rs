//! The shard watchdog: a thread that wakes shards that are parked with work pending.
//!
//! glommio can park while tasks are ready (see [`crate::executor::PREEMPT_TIMER`]), and an external wakeup
//! makes it check again. The watchdog wakes a shard that has work in flight or messages in its inbox but
//! makes no progress. It backs off if that has no effect, because a request may be waiting legitimately, as a
//! delayed fetch does. Startup, shutdown and disk operations on io_uring (recovery, the journal, the flusher)
//! also count as work. Shards without work are never woken, so an idle broker stays idle.
//!
//! Waking a task has no effect if glommio parks before running it, and that task cannot be woken again. The
//! watchdog therefore also interrupts the shard's wait with a signal (see [`crate::interrupt`]).

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::task::AtomicWaker;

use crate::inbox::InboxSignal;
use crate::interrupt::{self, ThreadInterrupter};

/// The check interval while any shard is busy.
const TICK: Duration = Duration::from_millis(5);
/// The check interval while all shards are idle, or have ignored their wakeups for this long.
const IDLE_TICKS: u32 = 10;
/// The maximum backoff between wakeups of a stalled shard.
const BACKOFF_TICKS_MAX: u32 = 40;

/// The progress and pending work of one shard, updated by the shard and monitored by the watchdog.
#[derive(Debug, Default)]
pub struct ProgressSignal {
    progress: AtomicU64,
    in_flight: AtomicU64,
    waker: AtomicWaker,
    wakes: AtomicU64,
    rescues: AtomicU64,
    pongs: AtomicU64,
    inbox: InboxSignal,
    thread: ThreadInterrupter,
}

/// Marks work as in flight on this shard until it is dropped.
#[derive(Debug)]
pub struct InFlight {
    signal: Arc<ProgressSignal>,
}

impl ProgressSignal {
    /// Records that a task of the shard has run.
    #[inline]
    pub fn record_progress(&self) {
        // Only the shard's thread writes.
        self.progress.store(self.progress.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Counts work as in flight until the returned value is dropped.
    #[inline]
    pub fn begin_work(self: &Arc<Self>) -> InFlight {
        self.work_started();
        InFlight { signal: self.clone() }
    }

    /// Like [`ProgressSignal::begin_work`], but must be paired with [`ProgressSignal::work_finished`].
    #[inline]
    pub(super) fn work_started(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn work_finished(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// The task that the watchdog wakes. Spawn it once on the shard.
    pub async fn run(self: Arc<Self>) {
        self.thread.register_current_thread();
        poll_fn::<(), _>(|cx| {
            self.waker.register(cx.waker());
            self.pongs.fetch_add(1, Ordering::Relaxed);
            Poll::Pending
        })
        .await;
    }

    /// Pings the shard. [`ProgressSignal::pongs`] increases when it responds.
    pub fn ping(&self) {
        self.waker.wake();
    }

    /// Wakes the shard with both its waker and a signal, because either can be lost.
    pub fn wake(&self) {
        self.waker.wake();
        self.thread.interrupt();
    }

    /// The signal that notifies this shard of new mesh messages.
    #[inline]
    pub fn inbox(&self) -> &InboxSignal {
        &self.inbox
    }

    fn has_work(&self) -> bool {
        self.in_flight() > 0 || self.inbox.is_raised()
    }

    /// The number of times that the shard has responded to a ping or wakeup, plus one for the start of `run`.
    pub fn pongs(&self) -> u64 {
        self.pongs.load(Ordering::Relaxed)
    }

    /// The number of calls to `record_progress`.
    pub fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    /// Requests, calls and disk operations in flight.
    pub fn in_flight(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// The number of times that the watchdog has woken the shard.
    pub fn watchdog_wakes(&self) -> u64 {
        self.wakes.load(Ordering::Relaxed)
    }

    /// The number of times that the shard made progress right after the watchdog woke it: an upper bound on
    /// the lost wakeups that the watchdog has recovered from.
    pub fn watchdog_rescues(&self) -> u64 {
        self.rescues.load(Ordering::Relaxed)
    }
}

impl Drop for InFlight {
    #[inline]
    fn drop(&mut self) {
        self.signal.work_finished();
    }
}

/// The handle of the watchdog thread. Dropping it stops the thread.
#[derive(Debug)]
pub struct ShardWatchdog {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ShardWatchdog {
    /// Starts monitoring the shards.
    pub fn start(signals: Vec<Arc<ProgressSignal>>) -> std::io::Result<ShardWatchdog> {
        interrupt::install()?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn({
            let stop = stop.clone();
            move || watch(&signals, &stop)
        })?;
        Ok(ShardWatchdog { stop, thread: Some(thread) })
    }
}

impl Drop for ShardWatchdog {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// The watchdog's state for one shard.
#[derive(Default)]
struct ShardMonitor {
    progress: u64,
    stalled_ticks: u32,
    backoff_ticks: u32,
    woken: bool,
    /// Whether the shard needs the next check after one tick.
    is_busy: bool,
}

impl ShardMonitor {
    /// Checks the shard's progress during the last `ticks`, and returns whether to wake it.
    fn check(&mut self, signal: &ProgressSignal, ticks: u32) -> bool {
        let progress = signal.progress();
        let has_progressed = std::mem::replace(&mut self.progress, progress) != progress;
        if has_progressed || !signal.has_work() {
            if has_progressed && std::mem::take(&mut self.woken) {
                signal.rescues.fetch_add(1, Ordering::Relaxed);
            }
            *self = ShardMonitor { progress, is_busy: has_progressed, ..ShardMonitor::default() };
            return false;
        }
        self.woken = false;
        self.is_busy = self.backoff_ticks < IDLE_TICKS;
        self.stalled_ticks += ticks;
        if self.stalled_ticks <= self.backoff_ticks {
            return false;
        }
        self.backoff_ticks = (self.backoff_ticks * 2).clamp(1, BACKOFF_TICKS_MAX);
        self.stalled_ticks = 0;
        self.woken = true;
        true
    }
}

fn watch(signals: &[Arc<ProgressSignal>], stop: &AtomicBool) {
    let mut monitors: Vec<ShardMonitor> = signals.iter().map(|_| ShardMonitor::default()).collect();
    let mut ticks = 1;
    while !stop.load(Ordering::Relaxed) {
        for (signal, monitor) in signals.iter().zip(&mut monitors) {
            if monitor.check(signal, ticks) {
                signal.wakes.fetch_add(1, Ordering::Relaxed);
                signal.wake();
            }
        }
        ticks = if monitors.iter().any(|monitor| monitor.is_busy) { 1 } else { IDLE_TICKS };
        std::thread::park_timeout(TICK * ticks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_shard_with_work_is_woken_with_backoff() {
        let signal = Arc::new(ProgressSignal::default());
        let mut monitor = ShardMonitor::default();
        signal.record_progress();
        let work = signal.begin_work();
        assert!(!monitor.check(&signal, 1), "the shard just made progress");
        let woken: Vec<u32> = (0..30).filter(|_| monitor.check(&signal, 1)).collect();
        assert_eq!(woken, [0, 2, 5, 10, 19]);
        signal.record_progress();
        assert!(!monitor.check(&signal, 1));
        assert!(monitor.check(&signal, 1), "progress resets the backoff");
        drop(work);
        assert!(!monitor.check(&signal, 1), "the shard has no work, which also resets the backoff");
        signal.inbox().raise();
        assert!(monitor.check(&signal, 1), "an unread message counts as work");
        let signal = ProgressSignal::default();
        assert!((0..100).all(|_| !monitor.check(&signal, 1)), "an idle shard is not woken");
    }

    #[test]
    fn a_long_poll_is_checked_less_often_but_woken_as_often() {
        let (signal, mut monitor) = (Arc::new(ProgressSignal::default()), ShardMonitor::default());
        let _work = signal.begin_work();
        let busy_ticks = (0..100).take_while(|_| {
            monitor.check(&signal, 1);
            monitor.is_busy
        });
        assert_eq!(busy_ticks.count(), 20);
        let woken: Vec<u32> = (0..15).filter(|_| monitor.check(&signal, IDLE_TICKS)).collect();
        assert_eq!((woken, monitor.is_busy), (vec![1, 5, 10], false));
        signal.record_progress();
        monitor.check(&signal, IDLE_TICKS);
        assert!(monitor.is_busy);
    }
}
