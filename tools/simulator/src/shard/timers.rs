//! Timers in virtual time, driven by the simulator's event loop, and the latency of disk operations.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{LocalBoxFuture, ready};
use storage::disk::sim::SimOp;

use crate::random::Random;

/// The current time, and the state of a node's disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Conditions {
    pub now_us: u64,
    /// Whether writes and syncs have a very high latency.
    pub is_slow: bool,
    /// Whether the log disk is full.
    pub is_full: bool,
}

pub(crate) struct Timers {
    conditions: Cell<Conditions>,
    sleepers: RefCell<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    next_sleeper: Cell<u64>,
    random: RefCell<Random>,
    /// The maximum sync latency of a healthy disk.
    max_sync_us: u64,
}

impl Timers {
    pub(crate) fn new(seed: u64, max_sync_us: u64, conditions: Conditions) -> Rc<Self> {
        Rc::new(Timers {
            conditions: Cell::new(conditions),
            sleepers: RefCell::default(),
            next_sleeper: Cell::new(0),
            random: RefCell::new(Random::new(seed)),
            max_sync_us,
        })
    }

    /// Advances time, and fires the timers that are due.
    pub(crate) fn update(&self, conditions: Conditions) {
        self.conditions.set(conditions);
        let mut sleepers = self.sleepers.borrow_mut();
        while let Some(first) = sleepers.first_entry().filter(|first| first.key().0 <= conditions.now_us) {
            let _ = first.remove().send(());
        }
    }

    /// Virtual time, µs.
    pub(crate) fn now_us(&self) -> u64 {
        self.conditions.get().now_us
    }

    /// The deadline of the next timer.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        let mut sleepers = self.sleepers.borrow_mut();
        // Many timers are canceled before they fire.
        while let Some(canceled) = sleepers.first_entry().filter(|first| first.get().is_canceled()) {
            canceled.remove();
        }
        sleepers.keys().next().map(|(due_us, _)| *due_us)
    }

    pub(crate) fn sleep(&self, us: u64) -> LocalBoxFuture<'static, ()> {
        let (wake, woken) = oneshot::channel();
        let number = self.next_sleeper.replace(self.next_sleeper.get() + 1);
        self.sleepers.borrow_mut().insert((self.conditions.get().now_us + us, number), wake);
        woken.map(|_| ()).boxed_local()
    }

    /// Sleeps for the latency of one operation on `metadata.log`, whose writes include a sync.
    pub(crate) fn write_through_operation(&self, op: SimOp) -> LocalBoxFuture<'static, ()> {
        self.disk_operation(if op == SimOp::Write { SimOp::Sync } else { op })
    }

    /// Sleeps for the latency of one disk operation.
    pub(crate) fn disk_operation(&self, op: SimOp) -> LocalBoxFuture<'static, ()> {
        let is_slow = self.conditions.get().is_slow;
        let random = &mut *self.random.borrow_mut();
        let us = match op {
            SimOp::Sync if is_slow => random.between(40_000, 900_000),
            SimOp::Sync => random.between(300, self.max_sync_us),
            SimOp::Write if is_slow => random.between(1_000, 100_000),
            SimOp::Write => random.between(20, 300),
            // Most reads and metadata operations hit a cache.
            SimOp::Read | SimOp::Meta if random.one_in(6) => random.between(50, 2_000),
            SimOp::Read | SimOp::Meta => return ready(()).boxed_local(),
        };
        self.sleep(us)
    }
}
