//! Detection of a disk that lacks the bandwidth to write each byte twice. Performs no I/O.
//!
//! The disk counts as saturated when the flusher falls behind, or is rarely idle: producers with a fixed
//! number of requests in flight slow down instead of building a backlog. Copying to segments then stops until
//! the load has halved, or until a hold time expires. That time doubles, up to a limit, if the disk is soon
//! saturated again.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use crate::clock::MonotonicMs;

/// The flusher is behind when the journal has grown by this many files during consecutive rounds.
const FILES_BEHIND: usize = 2;
/// The disk is also saturated when copying takes this share of an interval of at least [`INTERVAL_MIN`].
const COPY_TIME_SHARE_MAX: f64 = 0.75;
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const HOLD_MS: RangeInclusive<i64> = 30_000..=480_000;
/// Ticks for which the load must stay below half of its peak.
const LOW_LOAD_TICKS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Saturation {
    /// The fewest journal files in use since the flusher was last idle.
    fewest_files: Option<usize>,
    /// The start of the current interval, and the time spent copying in it.
    interval: (Duration, Duration),
    period: Option<Period>,
    /// The end and the length of the last period that has expired under load.
    last_expired_period: Option<(MonotonicMs, i64)>,
    last_tick: (MonotonicMs, u64),
}

#[derive(Debug)]
struct Period {
    until_ms: MonotonicMs,
    hold_ms: i64,
    peak_bytes_per_ms: u64,
    low_load_ticks: u32,
}

impl Saturation {
    pub(crate) fn is_saturated(&self) -> bool {
        self.period.is_some()
    }

    pub(crate) fn on_flusher_idle(&mut self) {
        self.fewest_files = None;
    }

    /// Records the start of a flush round. `is_under_pressure` means that appends will soon have to wait for
    /// the flusher.
    pub(crate) fn on_round_started(
        &mut self,
        used_files: usize,
        is_under_pressure: bool,
        now_ms: MonotonicMs,
    ) {
        let fewest = self.fewest_files.map_or(used_files, |fewest| fewest.min(used_files));
        self.fewest_files = Some(fewest);
        if is_under_pressure || used_files >= fewest + FILES_BEHIND {
            self.start_period(now_ms);
        }
    }

    /// Records when a round that was limited by the disk's bandwidth started and ended.
    pub(crate) fn on_copied(&mut self, round: Range<Duration>, now_ms: MonotonicMs) {
        let (start, copy_time) = &mut self.interval;
        *copy_time += round.end - round.start;
        let (length, copy_time) = (round.end - *start, *copy_time);
        if length >= INTERVAL_MIN {
            self.interval = (round.end, Duration::ZERO);
            if copy_time.div_duration_f64(length) >= COPY_TIME_SHARE_MAX {
                self.start_period(now_ms);
            }
        }
    }

    fn start_period(&mut self, now_ms: MonotonicMs) {
        if self.period.is_none() {
            let recent =
                self.last_expired_period.take().filter(|(end_ms, _)| now_ms - *end_ms < *HOLD_MS.start());
            let hold_ms = recent.map_or(*HOLD_MS.start(), |(_, hold_ms)| (2 * hold_ms).min(*HOLD_MS.end()));
            self.period =
                Some(Period { until_ms: now_ms + hold_ms, hold_ms, peak_bytes_per_ms: 0, low_load_ticks: 0 });
        }
    }

    /// Ends the saturation period when it is due. Call it about once per second, with the total bytes
    /// appended so far.
    pub(crate) fn tick(&mut self, now_ms: MonotonicMs, appended_bytes: u64) {
        let (last_ms, last_bytes) = std::mem::replace(&mut self.last_tick, (now_ms, appended_bytes));
        let Some(period) = &mut self.period else { return };
        let rate = (appended_bytes - last_bytes) / (now_ms - last_ms).max(1).unsigned_abs();
        period.peak_bytes_per_ms = period.peak_bytes_per_ms.max(rate);
        period.low_load_ticks =
            if 2 * rate <= period.peak_bytes_per_ms { period.low_load_ticks + 1 } else { 0 };
        if now_ms >= period.until_ms {
            self.last_expired_period = Some((now_ms, period.hold_ms));
            self.period = None;
        } else if period.low_load_ticks >= LOW_LOAD_TICKS {
            self.period = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE_MB: u64 = 64;

    /// A shard whose disk writes 130 MB/s, and serves commits first.
    #[derive(Default)]
    struct Shard {
        saturation: Saturation,
        seconds: i64,
        appended_mb: u64,
        backlog_mb: u64,
    }

    impl Shard {
        /// Returns the number of seconds in which the disk was saturated.
        fn run(&mut self, seconds: u32, rate_mb: u64) -> u32 {
            let second = |_| {
                (self.seconds, self.appended_mb) = (self.seconds + 1, self.appended_mb + rate_mb);
                let now_ms = MonotonicMs(self.seconds * 1000);
                self.backlog_mb = (self.backlog_mb + rate_mb).saturating_sub(130 - rate_mb);
                self.saturation.on_round_started((self.backlog_mb / FILE_MB) as usize, false, now_ms);
                if self.saturation.is_saturated() || self.backlog_mb == 0 {
                    self.backlog_mb = 0;
                    self.saturation.on_flusher_idle();
                }
                self.saturation.tick(now_ms, self.appended_mb << 20);
                u32::from(self.saturation.is_saturated())
            };
            (0..seconds).map(second).sum()
        }
    }

    #[test]
    fn a_disk_is_saturated_only_while_it_cannot_write_the_load_twice() {
        let mut shard = Shard::default();
        assert_eq!(shard.run(100, 60), 0);
        assert!(shard.run(1000, 125) > 980);
        assert!(shard.run(100, 60) < LOW_LOAD_TICKS);
    }

    /// The second in which rounds of `copy_ms`, one per second, are found to saturate the disk.
    fn first_saturated_second(copy_ms: u64) -> Option<u64> {
        let mut saturation = Saturation::default();
        (100..200).find(|&second| {
            let (start, now_ms) = (Duration::from_secs(second), MonotonicMs(second as i64 * 1000));
            saturation.on_round_started(1, false, now_ms);
            saturation.on_copied(start..start + Duration::from_millis(copy_ms), now_ms);
            saturation.on_flusher_idle();
            saturation.is_saturated()
        })
    }

    #[test]
    fn a_flusher_that_keeps_up_but_is_rarely_idle_saturates_the_disk() {
        assert_eq!(first_saturated_second(900), Some(102));
        assert_eq!(first_saturated_second(600), None);
    }

    #[test]
    fn saturation_from_a_single_flusher_stall_expires() {
        let mut shard = Shard::default();
        shard.saturation.on_round_started(1, true, MonotonicMs(0));
        assert!((1..=30).contains(&shard.run(1000, 60)));
    }
}
