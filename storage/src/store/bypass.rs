//! Whether the small batches of busy logs bypass the journal. Pure.
//!
//! Bypassing halves the bytes written, but needs a synced write per log and commit. Which path is faster depends on the device, the file system and
//! the load, so a shard measures the disk time per byte of both. It starts with the journal, then tries the bypass, and keeps it unless it is clearly
//! slower. Both measurements are repeated from time to time.

use std::time::Duration;

/// When the small batches of busy logs are written directly to their segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalBypass {
    /// Under load, unless the disk is measured to be faster with the journal.
    Auto,
    /// Whenever a log is busy.
    Always,
    /// Never.
    Off,
}

/// The bypass is given up if it needs more than this multiple of the journal's disk time. At equal speed it saves half of the bandwidth, but a wider margin
/// would keep it under loads that only the journal can sustain.
const TOLERANCE: f64 = 1.1;
/// Ticks for which the journal is measured.
const JOURNAL_TICKS: u32 = 2;
/// Ticks for which the bypass is measured before it can be given up.
const TRIAL_TICKS: u32 = 3;
/// Ticks until the bypass is tried again; doubles with each failed trial.
const RETRY_TICKS: std::ops::RangeInclusive<u32> = 8..=128;
/// Ticks of bypassing after which the journal is measured again. The first measurement includes the growth of the cache and the journal, so it expires sooner.
const FIRST_REMEASURE_TICKS: u32 = 15;
const REMEASURE_TICKS: u32 = 300;
/// Ticks without load after which the measurements are discarded.
const IDLE_TICKS: u32 = 5;
/// The weight that a measurement keeps with each tick.
const DECAY: f64 = 0.75;

/// Cumulative counters of a store.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WriteCounters {
    pub write_time: Duration,
    pub appended_bytes: u64,
    /// Appended bytes in small batches of busy logs.
    pub busy_bytes: u64,
    /// Bytes that have reached segments, on either path.
    pub flushed_bytes: u64,
}

/// Disk time per byte, weighted towards recent ticks.
#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    seconds: f64,
    bytes: f64,
}

impl Cost {
    fn add(&mut self, sample: Cost) {
        self.seconds = self.seconds * DECAY + sample.seconds;
        self.bytes = self.bytes * DECAY + sample.bytes;
    }

    fn per_byte(self) -> f64 {
        self.seconds / self.bytes
    }
}

#[derive(Debug, Clone, Copy)]
enum Path {
    Journal { ticks_left: u32, cost: Cost },
    Bypass { ticks: u32, cost: Cost, journal_cost: Cost },
}

impl Path {
    fn journal(ticks_left: u32) -> Self {
        Path::Journal { ticks_left, cost: Cost::default() }
    }
}

/// The choice of one shard.
#[derive(Debug)]
pub(crate) struct BypassChoice {
    setting: JournalBypass,
    /// A tick counts only if busy logs have appended this many bytes.
    load_bytes_min: u64,
    path: Path,
    retry_ticks: u32,
    remeasure_ticks: u32,
    idle_ticks: u32,
    previous: WriteCounters,
}

impl BypassChoice {
    pub fn new(setting: JournalBypass, load_bytes_min: u64) -> Self {
        Self {
            setting,
            load_bytes_min: load_bytes_min.max(1),
            path: Path::journal(JOURNAL_TICKS),
            retry_ticks: *RETRY_TICKS.start(),
            remeasure_ticks: FIRST_REMEASURE_TICKS,
            idle_ticks: 0,
            previous: WriteCounters::default(),
        }
    }

    /// Whether busy logs bypass the journal now.
    pub fn is_active(&self) -> bool {
        match self.setting {
            JournalBypass::Auto => matches!(self.path, Path::Bypass { .. }),
            JournalBypass::Always => true,
            JournalBypass::Off => false,
        }
    }

    /// To be called about every second.
    pub fn tick(&mut self, counters: WriteCounters) {
        let previous = std::mem::replace(&mut self.previous, counters);
        let appended = counters.appended_bytes - previous.appended_bytes;
        if counters.busy_bytes - previous.busy_bytes < self.load_bytes_min.max(appended / 2) {
            self.idle_ticks = self.idle_ticks.saturating_add(1);
            if self.idle_ticks >= IDLE_TICKS {
                (self.path, self.retry_ticks) = (Path::journal(JOURNAL_TICKS), *RETRY_TICKS.start());
            }
            return;
        }
        self.idle_ticks = 0;
        // A byte counts half when it is appended and half when it reaches its segment, so the flusher's lag favors neither path.
        let bytes = (appended + counters.flushed_bytes - previous.flushed_bytes) as f64 / 2.0;
        let seconds = counters.write_time.saturating_sub(previous.write_time).as_secs_f64();
        self.measured(Cost { seconds, bytes });
    }

    fn measured(&mut self, sample: Cost) {
        match &mut self.path {
            Path::Journal { ticks_left, cost } => {
                cost.add(sample);
                *ticks_left -= 1;
                if *ticks_left == 0 {
                    self.path = Path::Bypass { ticks: 0, cost: Cost::default(), journal_cost: *cost };
                }
            }
            Path::Bypass { ticks, cost, journal_cost } => {
                cost.add(sample);
                *ticks += 1;
                if *ticks >= TRIAL_TICKS && cost.per_byte() > TOLERANCE * journal_cost.per_byte() {
                    // If it has worked for a while, the load or the disk has changed, and the journal's cost is outdated.
                    let has_failed_trial = *ticks == TRIAL_TICKS;
                    self.path =
                        Path::journal(if has_failed_trial { self.retry_ticks } else { JOURNAL_TICKS });
                    self.retry_ticks = match has_failed_trial {
                        true => (self.retry_ticks * 2).min(*RETRY_TICKS.end()),
                        false => *RETRY_TICKS.start(),
                    };
                } else if *ticks >= self.remeasure_ticks {
                    self.remeasure_ticks = REMEASURE_TICKS;
                    (self.path, self.retry_ticks) = (Path::journal(JOURNAL_TICKS), *RETRY_TICKS.start());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// A shard with a saturated disk.
    struct Shard {
        choice: BypassChoice,
        counters: WriteCounters,
    }

    impl Shard {
        fn new(setting: JournalBypass) -> Self {
            Shard { choice: BypassChoice::new(setting, 3 * MB), counters: WriteCounters::default() }
        }

        /// Runs at these rates in MB/s, of which busy logs have `busy_percent`. Returns for how many ticks the bypass was active.
        fn run(&mut self, ticks: u32, (journal, bypass): (u64, u64), busy_percent: u64) -> u32 {
            let mut active = 0;
            for _ in 0..ticks {
                active += u32::from(self.choice.is_active());
                let bytes = MB * if self.choice.is_active() { bypass } else { journal };
                self.counters.write_time += Duration::from_secs(1);
                self.counters.appended_bytes += bytes;
                self.counters.flushed_bytes += bytes;
                self.counters.busy_bytes += bytes * busy_percent / 100;
                self.choice.tick(self.counters);
            }
            active
        }
    }

    #[test]
    fn the_bypass_is_used_unless_it_is_clearly_slower() {
        for rates in [(125, 240), (200, 190)] {
            assert!(Shard::new(JournalBypass::Auto).run(1000, rates, 100) > 985, "{rates:?}");
        }
        assert!((1..40).contains(&Shard::new(JournalBypass::Auto).run(1000, (200, 100), 100)));
    }

    #[test]
    fn the_choice_follows_the_disk_in_both_directions() {
        let mut shard = Shard::new(JournalBypass::Auto);
        shard.run(100, (200, 300), 100);
        assert!(shard.run(200, (200, 50), 100) < 30);
        assert!(shard.run(400, (200, 300), 100) > 260);
        // Only a new measurement of the journal can reveal this.
        shard.run(REMEASURE_TICKS, (900, 300), 100);
        assert!(shard.run(200, (900, 300), 100) < 20);
    }

    #[test]
    fn light_load_and_mostly_quiet_partitions_use_the_journal() {
        assert_eq!(Shard::new(JournalBypass::Auto).run(100, (2, 2), 100), 0);
        let mut shard = Shard::new(JournalBypass::Auto);
        assert_eq!(shard.run(100, (200, 400), 40), 0);
        assert_eq!(shard.run(10, (200, 400), 100), 10 - JOURNAL_TICKS);
        assert_eq!(shard.run(100, (200, 400), 40), IDLE_TICKS);
    }

    #[test]
    fn the_setting_overrides_the_measurement() {
        assert_eq!(Shard::new(JournalBypass::Always).run(100, (200, 50), 100), 100);
        assert_eq!(Shard::new(JournalBypass::Off).run(100, (50, 200), 100), 0);
    }
}
