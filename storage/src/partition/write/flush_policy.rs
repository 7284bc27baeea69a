//! `flush.messages` and `flush.ms`: decides when written data must be synced. No I/O.
//!
//! These settings matter only with [`Durability::Write`]; otherwise everything is synced before it is
//! acknowledged. A journal sync covers all partitions of the shard, whichever topic required it.

use crate::clock::{MonotonicMs, WallClockMs};
use crate::config::LogConfig;
use crate::journal::Durability;

/// Tracks the records of a log that may not be synced yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UnsyncedRecords {
    /// Records since the last sync.
    records: i64,
    /// The wall-clock time of the first unsynced append.
    since_ms: WallClockMs,
    /// The same time on the store's monotonic clock, which ticks once per second.
    since_tick_ms: MonotonicMs,
    /// The commit of the last append.
    last_commit: u64,
}

impl UnsyncedRecords {
    /// Counts an append of `records` records and returns its required durability. `synced` is the last synced
    /// commit.
    ///
    /// The age is measured on the wall clock, because appends are too frequent to read a second clock. If
    /// that clock has moved back, the age is unknown and a sync is due.
    pub(crate) fn durability(
        &mut self,
        config: &LogConfig,
        min_durability: Durability,
        synced: u64,
        records: i64,
        (now_ms, tick_ms): (WallClockMs, MonotonicMs),
    ) -> Durability {
        if min_durability == Durability::Sync {
            return min_durability;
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
    pub(crate) fn record_commit(&mut self, commit: u64) {
        self.last_commit = commit;
    }

    /// The deadline for a sync if nothing more is appended.
    pub(crate) fn due_ms(&self, config: &LogConfig) -> Option<MonotonicMs> {
        (self.records > 0 && config.flush_ms < i64::MAX).then(|| self.since_tick_ms + config.flush_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Durability::{Sync, Write};

    const START_MS: i64 = 1_700_000_000_000;

    fn at(ms: i64) -> (WallClockMs, MonotonicMs) {
        (WallClockMs(START_MS + ms), MonotonicMs(ms))
    }

    #[test]
    fn flush_messages_triggers_a_sync() {
        let config = LogConfig { flush_messages: 5, ..LogConfig::default() };
        let mut log = UnsyncedRecords::default();
        let mut synced = 0;
        let mut append = |commit: u64, records| {
            let durability = log.durability(&config, Write, synced, records, at(0));
            log.record_commit(commit);
            if durability == Sync {
                synced = commit;
            }
            durability
        };
        let required: Vec<_> =
            [3, 1, 1, 4, 1, 9].iter().zip(1..).map(|(n, commit)| append(commit, *n)).collect();
        assert_eq!(required, [Write, Write, Sync, Write, Sync, Sync]);
    }

    #[test]
    fn flush_ms_triggers_a_sync() {
        let config = LogConfig { flush_ms: 100, ..LogConfig::default() };
        let mut log = UnsyncedRecords::default();
        assert_eq!(log.due_ms(&config), None);
        assert_eq!(log.durability(&config, Write, 0, 1, at(0)), Write);
        log.record_commit(1);
        assert_eq!(log.durability(&config, Write, 0, 1, at(99)), Write);
        log.record_commit(2);
        assert_eq!(log.due_ms(&config), Some(MonotonicMs(100)));
        assert_eq!(log.durability(&config, Write, 0, 1, at(100)), Sync);
        log.record_commit(3);
        assert_eq!(log.durability(&config, Write, 3, 1, at(101)), Write, "the timer restarts after a sync");
        log.record_commit(4);
        assert_eq!(log.due_ms(&config), Some(MonotonicMs(201)));
    }

    #[test]
    fn a_backward_clock_jump_does_not_delay_a_sync() {
        let config = LogConfig { flush_ms: 100, ..LogConfig::default() };
        let mut log = UnsyncedRecords::default();
        assert_eq!(log.durability(&config, Write, 0, 1, at(0)), Write);
        log.record_commit(1);
        assert_eq!(
            log.durability(&config, Write, 0, 1, (WallClockMs(START_MS - 3_600_000), MonotonicMs(1))),
            Sync
        );
    }

    #[test]
    fn the_default_config_does_not_change_the_durability() {
        let mut log = UnsyncedRecords::default();
        assert_eq!(log.durability(&LogConfig::default(), Write, 0, i64::MAX - 1, at(0)), Write);
        assert_eq!(log.due_ms(&LogConfig::default()), None);
        assert_eq!(log.durability(&LogConfig::default(), Sync, 0, 1, at(0)), Sync);
    }
}
