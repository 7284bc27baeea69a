//! An ordered set of deadlines. Scheduling, rescheduling and popping a timer take amortized O(log n) time.
//!
//! Session deadlines are extended by every heartbeat and commit, and rarely expire. A postponed timer
//! therefore keeps its position in the queue, and is requeued only when its old deadline passes.

use std::collections::{BTreeMap, BTreeSet};

use storage::clock::MonotonicMs;

/// A timer's deadline and its position in the queue.
#[derive(Debug, Clone, Copy)]
struct Entry {
    deadline_ms: MonotonicMs,
    /// The timer's key in the queue; never later than the deadline.
    queued_ms: MonotonicMs,
}

/// The timers of one coordinator. `T` identifies a timer.
#[derive(Debug)]
pub struct Timers<T> {
    entries: BTreeMap<T, Entry>,
    queue: BTreeSet<(MonotonicMs, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Timers { entries: BTreeMap::new(), queue: BTreeSet::new() }
    }
}

impl<T: Ord + Clone> Timers<T> {
    /// Schedules or reschedules a timer.
    pub fn schedule(&mut self, timer: T, deadline_ms: MonotonicMs) {
        if let Some(entry) = self.entries.get_mut(&timer) {
            entry.deadline_ms = deadline_ms;
            if entry.queued_ms <= deadline_ms {
                return;
            }
            let queued_ms = std::mem::replace(&mut entry.queued_ms, deadline_ms);
            self.queue.remove(&(queued_ms, timer.clone()));
        } else {
            self.entries.insert(timer.clone(), Entry { deadline_ms, queued_ms: deadline_ms });
        }
        self.queue.insert((deadline_ms, timer));
    }

    pub fn cancel(&mut self, timer: &T) {
        if let Some(entry) = self.entries.remove(timer) {
            self.queue.remove(&(entry.queued_ms, timer.clone()));
        }
    }

    /// The timer's deadline, if it is scheduled.
    pub fn deadline_ms(&self, timer: &T) -> Option<MonotonicMs> {
        self.entries.get(timer).map(|entry| entry.deadline_ms)
    }

    /// When to call [`Timers::pop_due`] next: at or before the earliest deadline.
    pub fn next_ms(&self) -> Option<MonotonicMs> {
        self.queue.first().map(|(queued_ms, _)| *queued_ms)
    }

    /// Removes and returns the next expired timer, in queue order.
    pub fn pop_due(&mut self, now_ms: MonotonicMs) -> Option<T> {
        while self.next_ms().is_some_and(|next_ms| next_ms <= now_ms) {
            let (_, timer) = self.queue.pop_first().expect("the queue has a first entry");
            let entry = self.entries.get_mut(&timer).expect("every queued timer has an entry");
            if entry.deadline_ms > now_ms {
                entry.queued_ms = entry.deadline_ms;
                self.queue.insert((entry.queued_ms, timer));
                continue;
            }
            self.entries.remove(&timer);
            return Some(timer);
        }
        None
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(member: &str) -> String {
        member.to_owned()
    }

    #[test]
    fn a_timer_fires_once_and_not_before_its_deadline() {
        let mut timers = Timers::default();
        timers.schedule(session("a"), MonotonicMs(10));
        assert_eq!(timers.pop_due(MonotonicMs(9)), None);
        assert_eq!(timers.pop_due(MonotonicMs(10)), Some(session("a")));
        assert_eq!(timers.pop_due(MonotonicMs(1000)), None);
        assert!(timers.is_empty());
    }

    #[test]
    fn a_rescheduled_timer_fires_only_at_its_new_deadline() {
        let mut timers = Timers::default();
        timers.schedule(session("later"), MonotonicMs(10));
        timers.schedule(session("later"), MonotonicMs(30));
        timers.schedule(session("earlier"), MonotonicMs(40));
        timers.schedule(session("earlier"), MonotonicMs(20));
        assert_eq!(timers.pop_due(MonotonicMs(15)), None);
        assert_eq!(timers.next_ms(), Some(MonotonicMs(20)));
        assert_eq!(timers.pop_due(MonotonicMs(29)), Some(session("earlier")));
        assert_eq!(timers.pop_due(MonotonicMs(29)), None);
        assert_eq!(timers.pop_due(MonotonicMs(30)), Some(session("later")));
        assert_eq!(timers.next_ms(), None);
    }

    #[test]
    fn a_cancelled_timer_never_fires() {
        let mut timers = Timers::default();
        timers.schedule(session("a"), MonotonicMs(10));
        timers.schedule(session("a"), MonotonicMs(20));
        timers.cancel(&session("a"));
        assert_eq!(timers.pop_due(MonotonicMs(100)), None);
        assert_eq!(timers.next_ms(), None);
    }
}
