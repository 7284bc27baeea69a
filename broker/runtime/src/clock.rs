//! The broker's clocks.
//!
//! Deadlines use [`monotonic_ms`], stored and displayed timestamps use [`wall_clock_ms`], and time-based
//! deletion uses the [`DeletionClock`].

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use storage::clock::{ClockEvent, ClockGuard, MonotonicMs, ValidatedWallClockMs, WallClockMs};

use crate::metrics::Samples;

const LOGGER: &str = "broker::runtime::clock";

/// Monotonic time, with the same origin on all shards.
#[inline]
pub fn monotonic_ms() -> MonotonicMs {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    MonotonicMs(i64::try_from(ORIGIN.get_or_init(Instant::now).elapsed().as_millis()).unwrap_or(i64::MAX))
}

/// Milliseconds since the Unix epoch.
pub fn wall_clock_ms() -> WallClockMs {
    since_epoch(SystemTime::now())
}

fn since_epoch(time: SystemTime) -> WallClockMs {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    WallClockMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}

/// Milliseconds since boot, including time spent suspended.
fn since_boot_ms() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a timespec that the call may fill.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(result, 0, "Linux has had CLOCK_BOOTTIME since 2.6.39");
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}

/// The wall clock for time-based deletion, protected against jumps by a [`ClockGuard`]. All shards share one
/// instance.
#[derive(Debug)]
pub struct DeletionClock {
    guard: Mutex<ClockGuard>,
    latest_ms: AtomicI64,
    jumps: AtomicU64,
}

impl DeletionClock {
    /// Starts monitoring the clocks. `last_written` is the time of this broker's last write, if any.
    pub fn new(probation_ms: i64, last_written: Option<SystemTime>) -> Self {
        let guard =
            ClockGuard::new(probation_ms, last_written.map(since_epoch), wall_clock_ms(), since_boot_ms());
        let downtime_ms = guard.pending_jump_ms();
        if downtime_ms != 0 {
            broker_log::info!(
                away_ms = downtime_ms,
                proving_ms = guard.probation_ms(),
                "the last write was long ago, or the wall clock is wrong; delaying time-based deletion until the clock has run steadily"
            );
        }
        let clock = DeletionClock {
            guard: Mutex::new(guard),
            latest_ms: AtomicI64::new(0),
            jumps: AtomicU64::new(0),
        };
        clock.tick();
        clock
    }

    /// Samples the clocks and returns the time to use for deletion. Must be called every second.
    pub fn tick(&self) -> ValidatedWallClockMs {
        let mut guard = self.guard.lock().unwrap_or_else(PoisonError::into_inner);
        let (validated_ms, event) = guard.observe(wall_clock_ms(), since_boot_ms());
        self.latest_ms.store(validated_ms.0, Ordering::Relaxed);
        match event {
            None => {}
            Some(ClockEvent::Jumped(ahead_ms)) => {
                self.jumps.fetch_add(1, Ordering::Relaxed);
                broker_log::warn!(
                    ahead_ms,
                    proving_ms = guard.probation_ms(),
                    "the wall clock has jumped; time-based deletion ignores the new time until the clock has run steadily"
                );
            }
            Some(ClockEvent::Reverted) => {
                broker_log::info!("the wall clock has returned to its previous time")
            }
            Some(ClockEvent::Accepted) => {
                broker_log::info!("the wall clock has run steadily; resuming time-based deletion");
            }
        }
        validated_ms
    }

    /// The result of the most recent `tick`.
    pub fn latest_ms(&self) -> ValidatedWallClockMs {
        ValidatedWallClockMs(self.latest_ms.load(Ordering::Relaxed))
    }

    /// Returns the time to use for deletion, or `None` while a clock jump is unconfirmed.
    pub fn stable_now_ms(&self) -> Option<ValidatedWallClockMs> {
        let now_ms = self.tick();
        (self.unconfirmed_jump_ms() == 0).then_some(now_ms)
    }

    fn unconfirmed_jump_ms(&self) -> i64 {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner).pending_jump_ms()
    }

    /// Adds the clock's metrics to `samples`.
    pub fn collect(&self, samples: &mut Samples) {
        samples.counter(
            "broker_clock_jumps_total",
            "Wall clock jumps of more than two seconds.",
            &[],
            self.jumps.load(Ordering::Relaxed),
        );
        samples.gauge(
            "broker_clock_doubted_seconds",
            "Size in seconds of a wall clock jump that time-based deletion does not follow yet; otherwise 0.",
            &[],
            self.unconfirmed_jump_ms() as f64 / 1_000.0,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_wall_clock_is_trusted_after_a_short_downtime_but_not_after_a_month() {
        let restarted = DeletionClock::new(0, Some(SystemTime::now() - Duration::from_secs(5)));
        let before_ms = wall_clock_ms();
        assert!(restarted.stable_now_ms().is_some_and(|now_ms| now_ms.0 >= before_ms.0));
        let month = Duration::from_secs(30 * 24 * 3_600);
        let long_offline = DeletionClock::new(0, Some(SystemTime::now() - month));
        assert_eq!(long_offline.stable_now_ms(), None);
        assert!(long_offline.tick().0 < before_ms.0);
    }
}
