//! A value that tasks of one shard can wait on.
//!
//! Unlike `tokio::sync::watch`, which spreads waiters over several queues at random, it wakes them in a fixed
//! order. The simulator depends on that to reproduce a run from its seed.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Notify;

/// A shared value with change notification.
#[derive(Default)]
pub(crate) struct Watched<T>(Rc<(Cell<T>, Notify)>);

impl<T: Copy + PartialEq> Watched<T> {
    pub(crate) fn get(&self) -> T {
        self.0.0.get()
    }

    /// Sets the value and returns whether it changed.
    pub(crate) fn set(&self, value: T) -> bool {
        let (current, changed) = &*self.0;
        let is_new = current.replace(value) != value;
        if is_new {
            changed.notify_waiters();
        }
        is_new
    }

    /// Resolves with the first observed value that satisfies `condition`. Values that are overwritten before
    /// the task runs are skipped.
    pub(crate) fn wait_for<F: Fn(T) -> bool>(&self, condition: F) -> impl Future<Output = T> + use<T, F> {
        let shared = Rc::clone(&self.0);
        async move {
            let (current, changed) = &*shared;
            while !condition(current.get()) {
                changed.notified().await;
            }
            current.get()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::executor::LocalPool;
    use futures::task::LocalSpawnExt;

    use super::*;

    #[test]
    fn waiters_resume_in_order_once_their_condition_holds() {
        let mut pool = LocalPool::new();
        let watched = Watched::<u64>::default();
        let resumed = Rc::new(RefCell::new(Vec::new()));
        for waiter in 0..20 {
            let (reached, resumed) = (watched.wait_for(move |value| value > waiter % 2), Rc::clone(&resumed));
            let task = async move {
                reached.await;
                resumed.borrow_mut().push(waiter);
            };
            pool.spawner().spawn_local(task).unwrap();
        }
        pool.run_until_stalled();
        assert!(!watched.set(0), "the value is unchanged");
        for (value, first) in [(1, 0), (2, 1)] {
            assert!(resumed.borrow().is_empty());
            assert!(watched.set(value));
            pool.run_until_stalled();
            assert_eq!(resumed.take(), (first..20).step_by(2).collect::<Vec<_>>());
        }
    }
}
