//! `flush.messages` and `flush.ms`: decides when written data must be synced. No I/O.
//!
//! These settings matter only with [`Durability::Write`]; otherwise everything is synced before it is
//! acknowledged. A journal sync covers all partitions of the shard, whichever topic required it.

use crate::clock::{MonotonicMs, WallClockMs};
use crate::config::LogConfig;
use crate::journal::Durability;

/// Tracks the records of a log that may not be synced yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Unsynced {
    /// Records since the last sync.
    records: i64,
    /// The wall-clock time of the first unsynced append.
    since_ms: WallClockMs,
    /// The same time on the store's monotonic clock, which ticks once per second.
    since_tick_ms: MonotonicMs,
    /// The commit of the last append.
    last_commit: u64,
}

impl Unsynced {
    /// Counts an append of `records` records and returns its required durability. `synced` is the last synced
    /// commit.
    ///
    /// The age is measured on the wall clock, because appends are too frequent to read a second clock. If
    /// that clock has moved back, the age is unknown and a sync is due.
    pub fn durability(
        &mut self,
        config: &LogConfig,
        at_least: Durability,
        synced: u64,
        records: i64,
        (now_ms, tick_ms): (WallClockMs, MonotonicMs),
    ) -> Durability {
        if at_least == Durability::Sync {
            return at_least;
        }
        if self.last_commit <= synced {
            *self = Self::default();
        }
        if self.records == 0 {
            (self.since_ms, self.since_tick_ms) = (now_ms, tick_ms);
        }
        self.records = self.records.saturating_add(records);
        let is_old = || now_ms < self.since_ms || now_ms >= self.since_ms + config.flush_ms;
        let is_due = self.records >= config.flush_messages || (config.flush_ms < i64::MAX && is_old());
        if is_due { Durability::Sync } else { Durability::Write }
    }

    /// Records the commit of the latest append.
    pub fn note(&mut self, commit: u64) {
        self.last_commit = commit;
    }

    /// The deadline for a sync if nothing more is appended.
    pub fn due_ms(&self, config: &LogConfig) -> Option<MonotonicMs> {
        (self.records > 0 && config.flush_ms < i64::MAX).then(|| self.since_tick_ms + config.flush_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Durability::{Sync, Write};

    const BEGAN: i64 = 1_700_000_000_000;

    fn at(ms: i64) -> (WallClockMs, MonotonicMs) {
        (WallClockMs(BEGAN + ms), MonotonicMs(ms))
    }

    #[test]
    fn every_so_many_records_are_synced() {
        let config = LogConfig { flush_messages: 5, ..LogConfig::default() };
        let mut log = Unsynced::default();
        let mut synced = 0;
        let mut append = |commit: u64, records| {
            let durability = log.durability(&config, Write, synced, records, at(0));
            log.note(commit);
            if durability == Sync {
                synced = commit;
            }
            durability
        };
        let asked: Vec<_> =
            [3, 1, 1, 4, 1, 9].iter().zip(1..).map(|(n, commit)| append(commit, *n)).collect();
        assert_eq!(asked, [Write, Write, Sync, Write, Sync, Sync]);
    }

    #[test]
    fn nothing_stays_unsynced_for_longer_than_so_long() {
        let config = LogConfig { flush_ms: 100, ..LogConfig::default() };
        let mut log = Unsynced::default();
        assert_eq!(log.due_ms(&config), None);
        assert_eq!(log.durability(&config, Write, 0, 1, at(0)), Write);
        log.note(1);
        assert_eq!(log.durability(&config, Write, 0, 1, at(99)), Write);
        log.note(2);
        assert_eq!(log.due_ms(&config), Some(MonotonicMs(100)));
        assert_eq!(log.durability(&config, Write, 0, 1, at(100)), Sync);
        log.note(3);
        assert_eq!(
            log.durability(&config, Write, 3, 1, at(101)),
            Write,
            "the timer restarts after a sync"
        );
        log.note(4);
        assert_eq!(log.due_ms(&config), Some(MonotonicMs(201)));
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_put_off_a_sync() {
        let config = LogConfig { flush_ms: 100, ..LogConfig::default() };
        let mut log = Unsynced::default();
        assert_eq!(log.durability(&config, Write, 0, 1, at(0)), Write);
        log.note(1);
        assert_eq!(
            log.durability(&config, Write, 0, 1, (WallClockMs(BEGAN - 3_600_000), MonotonicMs(1))),
            Sync
        );
    }

    #[test]
    fn by_default_nothing_is_asked_for_and_what_is_synced_anyway_stays_so() {
        let mut log = Unsynced::default();
        assert_eq!(log.durability(&LogConfig::default(), Write, 0, i64::MAX - 1, at(0)), Write);
        assert_eq!(log.due_ms(&LogConfig::default()), None);
        assert_eq!(log.durability(&LogConfig::default(), Sync, 0, 1, at(0)), Sync);
    }
}
