//! Measures how long a disk has at least one write or sync in flight.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

#[derive(Debug, Default)]
pub(super) struct WriteTime {
    in_flight: Cell<usize>,
    /// When `in_flight` last rose from 0; `None` while it is 0.
    busy_since: Cell<Option<Instant>>,
    completed: Cell<Duration>,
}

/// A write or sync in flight.
pub(super) struct InFlight<'a>(&'a WriteTime);

impl WriteTime {
    pub fn begin(&self) -> InFlight<'_> {
        if self.in_flight.replace(self.in_flight.get() + 1) == 0 {
            self.busy_since.set(Some(Instant::now()));
        }
        InFlight(self)
    }

    pub fn total(&self) -> Duration {
        self.completed.get() + self.busy_since.get().map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let time = self.0;
        if time.in_flight.replace(time.in_flight.get() - 1) == 1 {
            time.completed.set(time.total());
            time.busy_since.set(None);
        }
    }
}
