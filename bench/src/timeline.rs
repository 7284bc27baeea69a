//! Divides a worker's statistics into intervals, so that every completion is counted in the interval in which
//! it happened.
//!
//! An interval lasts one second. The last interval of the schedule ends with the schedule, and the drain
//! starts a new one. The final interval ends when the worker finishes.

use std::cell::{Cell, RefCell, RefMut};

use crate::runner::IntervalSender;
use crate::stats::{INTERVAL_NS, Interval};

/// The timeline of one worker. Times are nanoseconds since the start of the run.
pub(crate) struct Timeline {
    current: RefCell<Interval>,
    sender: IntervalSender,
    is_finished: Cell<bool>,
}

impl Timeline {
    pub(crate) fn new(sender: IntervalSender) -> Timeline {
        Timeline { current: RefCell::new(Interval::new(0)), sender, is_finished: Cell::new(false) }
    }

    /// When the schedule ends: earlier than planned if the run was interrupted.
    pub(crate) fn end_ns(&self) -> u64 {
        self.sender.end_ns()
    }

    /// The current interval as of the last `roll`.
    pub(crate) fn current(&self) -> RefMut<'_, Interval> {
        self.current.borrow_mut()
    }

    /// Publishes the intervals that have ended by `now_ns`. Call it before counting an event.
    pub(crate) fn roll(&self, now_ns: u64) {
        self.roll_with_backlog(now_ns, |_| 0);
    }

    /// Like [`Timeline::roll`]; `backlog` returns the backlog at the last moment of an interval.
    pub(crate) fn roll_with_backlog(&self, now_ns: u64, backlog: impl Fn(u64) -> u64) {
        while !self.is_finished.get() {
            let boundary_ns = self.boundary_ns();
            if now_ns < boundary_ns {
                return;
            }
            self.publish(boundary_ns, backlog(boundary_ns - 1));
        }
    }

    /// Publishes the last interval, which ends at `now_ns`. Later events are ignored.
    pub(crate) fn finish(&self, now_ns: u64, backlog: u64) {
        self.roll(now_ns);
        self.publish(now_ns, backlog);
        self.is_finished.set(true);
    }

    /// When the current interval ends.
    fn boundary_ns(&self) -> u64 {
        let (start_ns, end_ns) = (self.current.borrow().start_ns, self.end_ns());
        if start_ns < end_ns { end_ns.min(start_ns + INTERVAL_NS) } else { start_ns + INTERVAL_NS }
    }

    fn publish(&self, at_ns: u64, backlog: u64) {
        let next = Interval { start_ns: at_ns, ..Interval::new(self.current.borrow().second + 1) };
        let interval = self.current.replace(next);
        self.sender.publish(Interval {
            duration_ns: at_ns.saturating_sub(interval.start_ns),
            is_drain: interval.start_ns >= self.end_ns(),
            backlog,
            ..interval
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// One record completes every 100 ms until `finish_ms`. Returns each interval's length in ms, records and
    /// drain flag.
    fn intervals(end_ms: u64, finish_ms: u64) -> Vec<(u64, u64, bool)> {
        let (sender, published) = IntervalSender::recording(end_ms * MS);
        let timeline = Timeline::new(sender);
        for now_ms in (50..finish_ms).step_by(100) {
            timeline.roll(now_ms * MS);
            timeline.current().records += 1;
        }
        timeline.finish(finish_ms * MS, 0);
        timeline.roll(10 * finish_ms * MS);
        published()
            .iter()
            .map(|interval| (interval.duration_ns / MS, interval.records, interval.is_drain))
            .collect()
    }

    #[test]
    fn the_drain_has_intervals_of_its_own() {
        let expected = [(1000, 10, false), (1000, 10, false), (1000, 10, true), (300, 3, true)];
        assert_eq!(intervals(2000, 3300), expected);
    }

    #[test]
    fn the_last_interval_of_the_schedule_ends_with_it() {
        let expected = [(1000, 10, false), (500, 5, false), (1000, 10, true), (200, 2, true)];
        assert_eq!(intervals(1500, 2700), expected);
    }

    #[test]
    fn a_worker_that_finishes_early_has_no_drain() {
        assert_eq!(intervals(60_000, 1200), [(1000, 10, false), (200, 2, false)]);
    }

    #[test]
    fn each_interval_of_a_stall_has_the_backlog_at_its_own_end() {
        let (sender, published) = IntervalSender::recording(2500 * MS);
        Timeline::new(sender).roll_with_backlog(2600 * MS, |at_ns| at_ns / MS);
        assert_eq!(
            published().iter().map(|interval| interval.backlog).collect::<Vec<_>>(),
            [999, 1999, 2499]
        );
    }
}
