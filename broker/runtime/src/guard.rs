//! The liveness guard: a watchdog thread that wakes shards that are parked with work pending.
//!
//! glommio can park while tasks are ready (see [`crate::executor::PREEMPT_TIMER`]), and an external wakeup
//! makes it check again. The guard wakes a shard that has work in flight or messages in its inbox but makes
//! no progress. It backs off if that has no effect, because a request may be waiting legitimately, as a
//! delayed fetch does. Startup, shutdown and all disk operations (recovery, the journal, the flusher) also
//! count as work. Shards without work are never woken, so an idle broker stays idle.
//!
//! Waking a task has no effect if glommio parks before running it, and that task cannot be woken again. The
//! guard therefore also interrupts the shard's wait with a signal (see [`crate::interrupt`]).

use std::cell::Cell;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::task::AtomicWaker;

use crate::inbox::InboxSignal;
use crate::nudge::{self, NudgedThread};

/// The check interval while any shard makes progress or has work in flight.
const TICK: Duration = Duration::from_millis(5);
/// The check interval while all shards are idle.
const IDLE_TICK: Duration = Duration::from_millis(50);
/// The maximum backoff between wakeups of a stalled shard.
const BACK_OFF_TICKS_MAX: u32 = 40;

/// The liveness state of one shard, updated by the shard and monitored by the guard.
#[derive(Debug, Default)]
pub struct Pulse {
    turns: AtomicU64,
    in_flight: AtomicU64,
    waker: AtomicWaker,
    wakes: AtomicU64,
    rescues: AtomicU64,
    answers: AtomicU64,
    inbox: InboxSignal,
    thread: NudgedThread,
}

/// Marks work as in flight on this shard until it is dropped.
#[derive(Debug)]
pub struct InFlight {
    pulse: Arc<Pulse>,
    /// Makes the type `!Sync`: only the shard's thread updates the count.
    _home: PhantomData<Cell<()>>,
}

impl Pulse {
    /// Records that a task of the shard has run.
    #[inline]
    pub fn turn(&self) {
        // Only the shard's thread writes.
        self.turns.store(self.turns.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Counts work as in flight until the returned value is dropped.
    #[inline]
    pub fn begin(self: &Arc<Self>) -> InFlight {
        self.begun();
        InFlight { pulse: self.clone(), _home: PhantomData }
    }

    /// Like [`Pulse::begin_work`], but must be paired with [`Pulse::work_finished`].
    #[inline]
    pub(super) fn begun(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn ended(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// The task that the guard wakes. Spawn it once on the shard.
    pub async fn run(self: Arc<Self>) {
        self.thread.is_this();
        poll_fn::<(), _>(|cx| {
            self.waker.register(cx.waker());
            self.answers.fetch_add(1, Ordering::Relaxed);
            Poll::Pending
        })
        .await;
    }

    /// Pings the shard. [`Pulse::pongs`] increases when it responds.
    pub fn ask(&self) {
        self.waker.wake();
    }

    /// Wakes the shard with both its waker and a signal, because either can be lost.
    pub fn wake(&self) {
        self.waker.wake();
        self.thread.nudge();
    }

    /// The signal that notifies this shard of new mesh messages.
    #[inline]
    pub fn inbox(&self) -> &InboxSignal {
        &self.inbox
    }

    fn has_work(&self) -> bool {
        self.in_flight() > 0 || self.inbox.is_raised()
    }

    /// The number of times that the shard has responded to a ping or wakeup.
    pub fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// The number of calls to `record_progress`.
    pub fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// Requests, calls and disk operations in flight.
    pub fn in_flight(&self) -> u64 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// How often the guard woke the shard.
    pub fn guard_wakes(&self) -> u64 {
        self.wakes.load(Ordering::Relaxed)
    }

    /// How often the shard made progress right after the guard woke it: an upper bound on glommio's lost
    /// wakeups.
    pub fn guard_rescues(&self) -> u64 {
        self.rescues.load(Ordering::Relaxed)
    }
}

impl Drop for InFlight {
    #[inline]
    fn drop(&mut self) {
        self.pulse.ended();
    }
}

/// The guard thread; dropping it stops the thread.
#[derive(Debug)]
pub struct Guard {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Guard {
    /// Starts monitoring the shards.
    pub fn start(pulses: Vec<Arc<Pulse>>) -> std::io::Result<Guard> {
        nudge::install()?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::Builder::new().name("liveness-guard".into()).spawn({
            let stop = stop.clone();
            move || watch(&pulses, &stop)
        })?;
        Ok(Guard { stop, thread: Some(thread) })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// The guard's state for one shard.
#[derive(Default)]
struct Watched {
    turns: u64,
    still_for_ticks: u32,
    back_off_ticks: u32,
    woken: bool,
}

impl Watched {
    /// Checks the shard's progress, and returns whether to wake it.
    fn tick(&mut self, pulse: &Pulse) -> bool {
        let turns = pulse.turns();
        let moved = std::mem::replace(&mut self.turns, turns) != turns;
        if moved || !pulse.has_work() {
            if moved && std::mem::take(&mut self.woken) {
                pulse.rescues.fetch_add(1, Ordering::Relaxed);
            }
            *self = Watched { turns, ..Watched::default() };
            return false;
        }
        self.woken = false;
        self.still_for_ticks += 1;
        if self.still_for_ticks <= self.back_off_ticks {
            return false;
        }
        self.back_off_ticks = (self.back_off_ticks * 2).clamp(1, BACK_OFF_TICKS_MAX);
        self.still_for_ticks = 0;
        self.woken = true;
        true
    }
}

fn watch(pulses: &[Arc<Pulse>], stop: &AtomicBool) {
    let mut watched: Vec<Watched> = pulses.iter().map(|_| Watched::default()).collect();
    while !stop.load(Ordering::Relaxed) {
        let before: u64 = watched.iter().map(|watched| watched.turns).sum();
        for (pulse, watched) in pulses.iter().zip(&mut watched) {
            if watched.tick(pulse) {
                pulse.wakes.fetch_add(1, Ordering::Relaxed);
                pulse.wake();
            }
        }
        let after: u64 = watched.iter().map(|watched| watched.turns).sum();
        let busy = before != after || pulses.iter().any(|pulse| pulse.has_work());
        std::thread::park_timeout(if busy { TICK } else { IDLE_TICK });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_stands_still_with_work_is_woken_and_ever_less_often_if_that_changes_nothing() {
        let pulse = Arc::new(Pulse::default());
        let mut watched = Watched::default();
        pulse.turn();
        let work = pulse.begin();
        assert!(!watched.tick(&pulse), "the shard just made progress");
        let woken: Vec<u32> = (0..30).filter(|_| watched.tick(&pulse)).collect();
        assert_eq!(woken, [0, 2, 5, 10, 19]);
        pulse.turn();
        assert!(!watched.tick(&pulse));
        assert!(watched.tick(&pulse), "progress resets the backoff");
        drop(work);
        pulse.inbox().raise();
        assert!(!watched.tick(&pulse) || watched.woken);
        assert!((0..50).any(|_| watched.tick(&pulse)), "an unread message counts as work");
        let pulse = Pulse::default();
        assert!((0..100).all(|_| !watched.tick(&pulse)), "an idle shard is not woken");
    }
}
