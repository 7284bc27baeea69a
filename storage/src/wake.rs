//! Wakeup primitives within one executor, for parked fetches and the store's loops. They use no timers or
//! threads.

use ahash::AHashSet;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    rc::{Rc, Weak},
    task::{Poll, Waker},
};

/// Yields once to the other tasks of the executor.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// A signal that one task awaits and many logs can fire: a parked fetch registers one signal with all its
/// partitions.
#[derive(Debug, Default)]
pub struct WakeSignal {
    fired: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl WakeSignal {
    pub fn new() -> Rc<Self> {
        Rc::default()
    }

    /// Fires the signal. If no task is waiting, the next [`wait`](Self::wait) returns immediately.
    pub fn wake(&self) {
        self.fired.set(true);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Whether the signal has fired since the last wait.
    pub fn has_fired(&self) -> bool {
        self.fired.get()
    }

    /// Waits until the signal fires, and resets it. Supports one waiter at a time.
    pub async fn wait(&self) {
        poll_fn(|cx| {
            if self.fired.replace(false) {
                return Poll::Ready(());
            }
            *self.waker.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}

/// The number of most recent entries that `subscribe` checks for a duplicate.
const DEDUP_WINDOW: usize = 16;

/// The signals subscribed to one event, in subscription order. Dropped signals and duplicates are swept out
/// as the list grows. Duplicates arise when a fetch that other partitions wake keeps resubscribing to an idle
/// one.
#[derive(Debug, Default)]
pub struct WakeList {
    signals: Vec<Weak<WakeSignal>>,
    sweep_at: u32,
}

impl WakeList {
    /// Registers a signal for the next [`wake_all`](Self::wake_all).
    pub fn subscribe(&mut self, signal: &Rc<WakeSignal>) {
        if self.signals.iter().rev().take(DEDUP_WINDOW).any(|s| s.as_ptr() == Rc::as_ptr(signal)) {
            return;
        }
        if self.signals.len() >= self.sweep_at as usize {
            self.sweep();
            self.sweep_at = (self.signals.len() * 2).max(4) as u32;
        }
        self.signals.push(Rc::downgrade(signal));
    }

    fn sweep(&mut self) {
        let mut seen = AHashSet::new();
        // A list this short has no duplicates, because `subscribe` checks all of it.
        let may_have_duplicates = self.signals.len() > DEDUP_WINDOW;
        self.signals.retain(|s| s.strong_count() > 0 && (!may_have_duplicates || seen.insert(s.as_ptr())));
    }

    /// Fires and unsubscribes all signals.
    pub fn wake_all(&mut self) {
        for signal in self.signals.drain(..) {
            if let Some(signal) = signal.upgrade() {
                signal.wake();
            }
        }
        if self.signals.capacity() > 16 {
            self.signals = Vec::new();
        }
        self.sweep_at = 0;
    }

    pub fn is_empty(&self) -> bool {
        self.signals.is_empty()
    }

    /// The allocated size of the list.
    pub fn heap_bytes(&self) -> usize {
        self.signals.capacity() * size_of::<Weak<WakeSignal>>()
    }
}

/// Lets any number of tasks wait for the next notification.
#[derive(Debug, Default)]
pub struct Notify {
    generation: Cell<u64>,
    wakers: RefCell<Vec<Waker>>,
}

impl Notify {
    /// Wakes all waiting tasks.
    pub fn notify_all(&self) {
        self.generation.set(self.generation.get() + 1);
        for waker in self.wakers.take() {
            waker.wake();
        }
    }

    /// Waits until `ready` returns true. It is evaluated again after every notification.
    pub async fn wait_until(&self, mut ready: impl FnMut() -> bool) {
        // The generation in which the waker was stored, and its position.
        let mut registered = None;
        poll_fn(|cx| {
            if ready() {
                return Poll::Ready(());
            }
            let (generation, mut wakers) = (self.generation.get(), self.wakers.borrow_mut());
            match registered {
                // The waker can change between polls: a cross-shard call is first polled with a no-op waker.
                Some((stored_in, position)) if stored_in == generation => {
                    Waker::clone_from(&mut wakers[position], cx.waker());
                }
                _ => {
                    registered = Some((generation, wakers.len()));
                    wakers.push(cx.waker().clone());
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// A FIFO semaphore that limits the bytes of disk I/O in flight. Small requests cannot starve a large one.
#[derive(Debug)]
pub(crate) struct ByteGate {
    limit: Cell<usize>,
    used: Cell<usize>,
    /// In arrival order, and therefore sorted by ticket.
    waiters: RefCell<VecDeque<Waiter>>,
    next_ticket: Cell<u64>,
}

#[derive(Debug)]
struct Waiter {
    ticket: u64,
    waker: Waker,
}

impl ByteGate {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit: Cell::new(limit),
            used: Cell::default(),
            waiters: RefCell::default(),
            next_ticket: Cell::default(),
        }
    }

    /// Changes the limit. Operations in flight are not affected.
    pub(crate) fn set_limit(&self, limit: usize) {
        if self.limit.replace(limit) < limit {
            self.wake_first();
        }
    }

    /// Waits until all earlier waiters have been admitted and `bytes` more fit. A request larger than the
    /// limit runs alone.
    pub(crate) async fn acquire(&self, bytes: usize) -> ByteGateGuard<'_> {
        let pending = PendingAcquire { gate: self, ticket: self.next_ticket.get() };
        self.next_ticket.set(pending.ticket + 1);
        poll_fn(|cx| pending.poll_acquire(bytes, cx.waker())).await;
        self.used.set(self.used.get() + bytes);
        // Leaving the queue wakes the next waiter, which may fit too.
        drop(pending);
        ByteGateGuard { gate: self, bytes }
    }

    fn has_capacity(&self, bytes: usize) -> bool {
        self.used.get() == 0 || self.used.get() + bytes <= self.limit.get()
    }

    /// Wakes the first waiter, so that it checks the capacity again.
    fn wake_first(&self) {
        let first = self.waiters.borrow().front().map(|first| first.waker.clone());
        if let Some(waker) = first {
            waker.wake();
        }
    }
}

/// A pending `acquire`. Dropping it removes its waiter from the queue, if it had to wait.
struct PendingAcquire<'a> {
    gate: &'a ByteGate,
    ticket: u64,
}

impl PendingAcquire<'_> {
    fn poll_acquire(&self, bytes: usize, waker: &Waker) -> Poll<()> {
        // Declared first so that it is dropped after the borrow ends: dropping a waker can drop a task that
        // is also in this queue.
        let _old_waker;
        let waiters = &mut *self.gate.waiters.borrow_mut();
        let is_first = waiters.front().is_none_or(|first| first.ticket >= self.ticket);
        if is_first && self.gate.has_capacity(bytes) {
            return Poll::Ready(());
        }
        match waiters.binary_search_by_key(&self.ticket, |w| w.ticket) {
            Ok(index) if waiters[index].waker.will_wake(waker) => {}
            Ok(index) => _old_waker = std::mem::replace(&mut waiters[index].waker, waker.clone()),
            Err(index) => waiters.insert(index, Waiter { ticket: self.ticket, waker: waker.clone() }),
        }
        Poll::Pending
    }
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        let found = self.gate.waiters.borrow().binary_search_by_key(&self.ticket, |w| w.ticket);
        let Ok(index) = found else { return };
        let _removed = self.gate.waiters.borrow_mut().remove(index);
        if index == 0 {
            self.gate.wake_first();
        }
    }
}

#[derive(Debug)]
pub(crate) struct ByteGateGuard<'a> {
    gate: &'a ByteGate,
    bytes: usize,
}

impl Drop for ByteGateGuard<'_> {
    fn drop(&mut self) {
        self.gate.used.set(self.gate.used.get() - self.bytes);
        self.gate.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, executor::LocalPool, task::LocalSpawnExt};
    use std::{
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering::Relaxed},
        },
        task::{Context, Wake},
    };

    #[test]
    fn a_notification_wakes_the_waker_of_the_latest_poll() {
        use futures::task::LocalSpawnExt;

        let state = Rc::new((Notify::default(), Cell::new(false)));
        let shared_state = Rc::clone(&state);
        let mut waiting = Box::pin(async move { shared_state.0.wait_until(|| shared_state.1.get()).await });
        assert!(waiting.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())).is_pending());
        let mut pool = futures::executor::LocalPool::new();
        pool.spawner().spawn_local(waiting).unwrap();
        pool.run_until_stalled();
        state.1.set(true);
        state.0.notify_all();
        assert!(pool.try_run_one(), "the waiting task completes");
    }

    #[test]
    fn a_signal_that_fires_before_the_wait_is_not_lost() {
        let signal = WakeSignal::new();
        let mut list = WakeList::default();
        list.subscribe(&signal);
        list.wake_all();
        assert_eq!(signal.wait().now_or_never(), Some(()));
        assert_eq!(signal.wait().now_or_never(), None);
    }

    #[test]
    fn dropped_signals_do_not_accumulate() {
        let mut list = WakeList::default();
        for _ in 0..10_000 {
            list.subscribe(&WakeSignal::new());
        }
        assert!(list.signals.len() <= 8, "{}", list.signals.len());
    }

    #[test]
    fn the_gate_enforces_its_limit_but_always_admits_one_request() {
        let mut pool = LocalPool::new();
        let gate = Rc::new(ByteGate::new(100));
        let peak = Rc::new(Cell::new(0));
        for bytes in [60, 60, 30, 500, 10] {
            let (gate, peak) = (gate.clone(), peak.clone());
            let task = async move {
                let guard = gate.acquire(bytes).await;
                if bytes < 500 {
                    peak.set(peak.get().max(gate.used.get()));
                }
                yield_now().await;
                drop(guard);
            };
            pool.spawner().spawn_local(task).unwrap();
        }
        pool.run();
        assert_eq!(gate.used.get(), 0);
        assert!(peak.get() <= 100);
    }

    #[test]
    fn a_lowered_limit_blocks_new_requests_and_a_raised_limit_admits_waiters() {
        let gate = ByteGate::new(100);
        let first = gate.acquire(60).now_or_never().expect("the gate is idle");
        gate.set_limit(80);
        let mut second = std::pin::pin!(gate.acquire(30));
        assert!(second.as_mut().now_or_never().is_none(), "60 bytes are in flight");
        gate.set_limit(100);
        assert!(second.now_or_never().is_some());
        drop(first);
    }

    #[test]
    fn small_requests_do_not_starve_a_large_one() {
        let mut pool = LocalPool::new();
        let gate = Rc::new(ByteGate::new(256 << 10));
        let is_done = Rc::new(Cell::new(false));
        let small_reads = Rc::new(Cell::new(0));
        for _ in 0..4 {
            let (gate, is_done, small_reads) = (gate.clone(), is_done.clone(), small_reads.clone());
            let reader = async move {
                while !is_done.get() && small_reads.get() < 10_000 {
                    let _guard = gate.acquire(124 << 10).await;
                    yield_now().await;
                    yield_now().await;
                    small_reads.set(small_reads.get() + 1);
                }
            };
            pool.spawner().spawn_local(reader).unwrap();
        }
        let large_gate = gate.clone();
        let large = async move {
            yield_now().await;
            let _guard = large_gate.acquire(1 << 20).await;
            is_done.set(true);
        };
        pool.spawner().spawn_local(large).unwrap();
        pool.run();
        assert!(small_reads.get() < 20, "{} small reads came first", small_reads.get());
        assert_eq!((gate.used.get(), gate.waiters.borrow().len()), (0, 0));
    }

    #[test]
    fn a_cancelled_waiter_does_not_block_later_ones() {
        let gate = ByteGate::new(100);
        let guard = gate.acquire(60).now_or_never().expect("the gate is idle");
        let (mut large, mut small) = (Box::pin(gate.acquire(500)), Box::pin(gate.acquire(30)));
        assert!(large.as_mut().now_or_never().is_none(), "60 bytes are in flight");
        assert!(small.as_mut().now_or_never().is_none(), "it is queued behind the large request");
        assert!(gate.acquire(10).now_or_never().is_none(), "a third request queues behind both");
        let woken = Arc::new(WakeFlag::default());
        let waker = Waker::from(woken.clone());
        assert!(small.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        drop(large);
        assert!(woken.0.load(Relaxed), "it is now first in the queue");
        assert!(small.now_or_never().is_some());
        drop(guard);
        assert_eq!((gate.used.get(), gate.waiters.borrow().len()), (0, 0));
    }

    #[derive(Default)]
    struct WakeFlag(AtomicBool);

    impl Wake for WakeFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    #[test]
    fn fetches_woken_by_a_busy_log_do_not_accumulate_on_an_idle_one() {
        for fetches in [5, 17, 1000] {
            let (mut busy, mut quiet) = (WakeList::default(), WakeList::default());
            let fetches: Vec<_> = (0..fetches).map(|_| WakeSignal::new()).collect();
            for _ in 0..100 {
                for signal in &fetches {
                    busy.subscribe(signal);
                    quiet.subscribe(signal);
                }
                busy.wake_all();
            }
            let entries = quiet.signals.len();
            assert!(entries <= 2 * fetches.len(), "{entries} entries of {} fetches", fetches.len());
            fetches.iter().for_each(|signal| assert_eq!(signal.wait().now_or_never(), Some(())));
            quiet.wake_all();
            assert!(fetches.iter().all(|signal| signal.has_fired()), "all are still subscribed");
        }
    }
}
