//! What is due in the coordinators of one shard: sessions, rebalances, expiry. One task sleeps until the earliest deadline; without deadlines it sleeps
//! for good.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::Coordinator;
use storage::{MonotonicMs, WakeSignal};

use super::decide::decide;
use super::host::CoordinatorHost;
use super::hosted::{Partition, PartitionState};
use crate::data::append_queue::AppendQueue;

/// What the task sleeps for. A deadline that moves back costs nothing: the task finds out when it wakes.
pub struct TimerArm {
    /// When the task wakes.
    armed_ms: Cell<MonotonicMs>,
    earlier: Rc<WakeSignal>,
}

impl Default for TimerArm {
    fn default() -> Self {
        TimerArm { armed_ms: Cell::new(MonotonicMs::NEVER), earlier: WakeSignal::new() }
    }
}

impl TimerArm {
    /// Something is due at `deadline_ms`; the task is woken if it would sleep longer.
    pub fn note_deadline(&self, deadline_ms: MonotonicMs) {
        if deadline_ms < self.armed_ms.get() {
            self.armed_ms.set(deadline_ms);
            self.earlier.wake();
        }
    }

    /// Wakes the task.
    pub fn wake(&self) {
        self.earlier.wake();
    }
}

/// Does what is due, until the shard is closed.
pub async fn run<H: CoordinatorHost<C>, C: Coordinator>(host: Rc<H>) {
    let timer = &host.coordinators().timer;
    while !host.is_closing() {
        // Whatever becomes due while this goes on is noted, and looked at in the next round.
        timer.armed_ms.set(MonotonicMs::NEVER);
        let now_ms = host.now().monotonic;
        let mut next_ms = MonotonicMs::NEVER;
        for partition in host.coordinators().partitions() {
            if deadline_of(&partition).is_some_and(|deadline_ms| deadline_ms <= now_ms) {
                tick(&host, &partition).await;
            }
            next_ms = next_ms.min(deadline_of(&partition).unwrap_or(MonotonicMs::NEVER));
        }
        timer.armed_ms.set(next_ms.min(timer.armed_ms.get()));
        match u64::try_from(next_ms - host.now().monotonic) {
            _ if next_ms == MonotonicMs::NEVER => timer.earlier.wait().await,
            // More is due already; it waits until others have had their turn.
            Err(_) | Ok(0) => host.yield_now().await,
            Ok(ms) => {
                host.timeout(Duration::from_millis(ms), timer.earlier.wait()).await;
            }
        }
    }
}

fn deadline_of<H: CoordinatorHost<C>, C: Coordinator>(partition: &Partition<H, C>) -> Option<MonotonicMs> {
    match &*partition.state.borrow() {
        PartitionState::Active(coordinator) => coordinator.next_deadline_ms(),
        PartitionState::Loading | PartitionState::Failed => None,
    }
}

/// One round of what is due in a partition, when there is room to append.
async fn tick<H: CoordinatorHost<C>, C: Coordinator>(host: &Rc<H>, partition: &Rc<Partition<H, C>>) {
    let partition = Rc::clone(partition);
    let ticked = AppendQueue::call(host, move |host| {
        if host.coordinators().has(&partition)
            && let Ok(coordinator) = partition.state.borrow_mut().active()
        {
            decide(host, &partition, coordinator, None, C::tick);
        }
    });
    ticked.await;
}
