//! Protects time-based deletion from wall clock jumps. Performs no I/O.

use super::{ProvenWallClockMs, WallClockMs};

/// The bounds of the probation period, for which the wall clock must run steadily after a jump before it is
/// trusted again.
const PROVING_MS_MIN: i64 = 30_000;
const PROVING_MS_MAX: i64 = 600_000;

/// Drift up to this much between two readings is not a jump. It covers slewing, and that the two clocks are
/// not read at the same instant.
const TOLERANCE_MS: i64 = 2_000;
/// Longer downtime is treated as a jump, because it cannot be distinguished from a wrong clock.
const ABSENCE_MS: i64 = 3_600_000;

/// Hides wall clock jumps from deletion until the clock has run steadily for a probation period.
///
/// The reference is `CLOCK_BOOTTIME`, which cannot be set and keeps running during suspend, so a suspend is
/// not a jump. While the clocks disagree, deletion uses the earlier of the wall clock time and the time
/// without the jump. Nothing is deleted early, whichever is right, and a jump that is reverted has no effect.
///
/// At startup, the reference is the time of the broker's last write. A difference of more than an hour means
/// either downtime or a wrong clock, and is accepted as downtime after the same probation period.
#[derive(Debug, Clone)]
pub struct ClockGuard {
    proving_ms: i64,
    trusted: Reading,
    doubted: Option<Doubted>,
}

/// A simultaneous reading of both clocks.
#[derive(Debug, Clone, Copy)]
struct Reading {
    wall: WallClockMs,
    boot_ms: i64,
}

/// A wall clock jump that is still on probation.
#[derive(Debug, Clone, Copy)]
struct Doubted {
    since_boot_ms: i64,
    latest: Reading,
}

/// A change of the guard's state, for logging.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockEvent {
    /// The wall clock jumped by this many ms; negative if backwards.
    Jumped(i64),
    /// The jump was undone.
    Returned,
    /// The probation period has passed, and the new time is trusted.
    Proven,
}

impl Reading {
    /// The expected wall clock time at `boot_ms`, if the clock is not set in between.
    fn at(&self, boot_ms: i64) -> WallClockMs {
        self.wall + boot_ms.saturating_sub(self.boot_ms)
    }

    /// How far `later` is ahead of the expected time, in ms.
    fn jump_to(&self, later: Reading) -> i64 {
        later.wall.0.saturating_sub(self.at(later.boot_ms).0)
    }

    fn leads_to(&self, later: Reading) -> bool {
        self.jump_to(later).unsigned_abs() <= TOLERANCE_MS as u64
    }
}

impl ClockGuard {
    /// `probation_ms` is clamped to its bounds. `last_written` is the time of the broker's last write, if
    /// any.
    pub fn new(proving_ms: i64, last_written: Option<WallClockMs>, wall: WallClockMs, boot_ms: i64) -> Self {
        let now = Reading { wall, boot_ms };
        let proving_ms = proving_ms.clamp(PROVING_MS_MIN, PROVING_MS_MAX);
        let before = last_written.map(|wall| Reading { wall, boot_ms });
        match before.filter(|before| before.jump_to(now).unsigned_abs() > ABSENCE_MS as u64) {
            None => ClockGuard { proving_ms, trusted: now, doubted: None },
            Some(before) => {
                let doubted = Some(Doubted { since_boot_ms: boot_ms, latest: now });
                ClockGuard { proving_ms, trusted: before, doubted }
            }
        }
    }

    /// How long the wall clock must run steadily after a jump.
    pub fn proving_ms(&self) -> i64 {
        self.proving_ms
    }

    /// The size of the jump that is on probation, or 0 if there is none.
    pub fn doubted_ms(&self) -> i64 {
        self.doubted.map_or(0, |doubted| self.trusted.jump_to(doubted.latest))
    }

    /// Records a reading of both clocks, and returns the time to use for deletion. Called about once per
    /// second, and before each deletion.
    pub fn look(&mut self, wall: WallClockMs, boot_ms: i64) -> (ProvenWallClockMs, Option<ClockEvent>) {
        let now = Reading { wall, boot_ms };
        let without_jump = self.trusted.at(boot_ms);
        if self.trusted.leads_to(now) {
            self.trusted = now;
            let event = self.doubted.take().map(|_| ClockEvent::Returned);
            return (ProvenWallClockMs(wall.0), event);
        }
        let event = match &mut self.doubted {
            Some(doubted) if doubted.latest.leads_to(now) => {
                doubted.latest = now;
                if boot_ms.saturating_sub(doubted.since_boot_ms) >= self.proving_ms {
                    self.trusted = now;
                    self.doubted = None;
                    return (ProvenWallClockMs(wall.0), Some(ClockEvent::Proven));
                }
                None
            }
            _ => {
                self.doubted = Some(Doubted { since_boot_ms: boot_ms, latest: now });
                Some(ClockEvent::Jumped(self.trusted.jump_to(now)))
            }
        };
        (ProvenWallClockMs(wall.min(without_jump).0), event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000;
    const HOUR: i64 = 3_600 * SECOND;
    const DAY: i64 = 24 * HOUR;
    const BEGAN: i64 = 1_700_000_000_000;
    const PROVING: i64 = 300 * SECOND;

    /// A machine whose wall clock can be set.
    struct Machine {
        guard: ClockGuard,
        boot_ms: i64,
        ahead_ms: i64,
        events: Vec<ClockEvent>,
    }

    impl Machine {
        /// Starts with a clock that is `ahead_ms` fast, `downtime_ms` after the last write.
        fn start(ahead_ms: i64, away_ms: Option<i64>) -> Self {
            let last_written = away_ms.map(|away_ms| WallClockMs(BEGAN - away_ms));
            let guard = ClockGuard::new(PROVING, last_written, WallClockMs(BEGAN + ahead_ms), 0);
            Machine { guard, boot_ms: 0, ahead_ms, events: Vec::new() }
        }

        /// Advances by `ms` with one reading per second. Returns the largest lead of the deletion time over
        /// the true time.
        fn pass(&mut self, ms: i64) -> i64 {
            let looks = (0..ms / SECOND).map(|_| {
                self.boot_ms += SECOND;
                let truth = BEGAN + self.boot_ms;
                let (proven, event) = self.guard.look(WallClockMs(truth + self.ahead_ms), self.boot_ms);
                self.events.extend(event);
                proven.0 - truth
            });
            looks.max().unwrap()
        }
    }

    #[test]
    fn nothing_is_deleted_by_a_clock_that_is_days_ahead_for_some_seconds() {
        for before_ms in [SECOND, HOUR] {
            let mut machine = Machine::start(0, None);
            machine.pass(before_ms);
            machine.ahead_ms = 8 * DAY;
            assert_eq!(machine.pass(3 * SECOND), 0);
            assert_eq!(machine.guard.doubted_ms(), 8 * DAY);
            machine.ahead_ms = 0;
            assert_eq!(machine.pass(HOUR), 0);
            assert_eq!(machine.guard.doubted_ms(), 0);
            assert_eq!(machine.events, [ClockEvent::Jumped(8 * DAY), ClockEvent::Returned], "each event is reported once");
        }
    }

    #[test]
    fn a_clock_that_is_put_right_counts_when_it_has_gone_on_for_a_while() {
        let mut machine = Machine::start(-DAY, None);
        machine.pass(60 * SECOND);
        machine.ahead_ms = 0;
        assert_eq!(machine.pass(PROVING), -DAY);
        assert_eq!(machine.pass(SECOND), 0);
        assert_eq!(machine.events, [ClockEvent::Jumped(DAY), ClockEvent::Proven]);
    }

    #[test]
    fn a_clock_that_goes_back_counts_at_once_because_it_deletes_less() {
        let mut machine = Machine::start(0, None);
        machine.pass(SECOND);
        machine.ahead_ms = -HOUR;
        assert_eq!(machine.pass(60 * SECOND), -HOUR);
        machine.ahead_ms = 0;
        assert_eq!(machine.pass(SECOND), 0, "a reverted jump needs no probation");
        machine.ahead_ms = -HOUR;
        machine.pass(2 * PROVING);
        machine.ahead_ms = 0;
        assert_eq!(machine.pass(PROVING), -HOUR, "the backward jump had been accepted");
    }

    #[test]
    fn a_clock_that_jumps_again_has_to_prove_itself_anew() {
        let mut machine = Machine::start(0, None);
        for days in 1..50 {
            machine.ahead_ms = days * DAY;
            assert_eq!(machine.pass(PROVING), 0);
        }
    }

    #[test]
    fn a_clock_that_is_slewed_does_not_jump() {
        let mut machine = Machine::start(0, None);
        for _ in 0..3_600 {
            machine.ahead_ms += 80;
            assert_eq!(machine.pass(SECOND), machine.ahead_ms);
        }
        assert!(machine.events.is_empty());
    }

    #[test]
    fn a_broker_that_was_away_for_a_month_deletes_what_has_expired_soon() {
        let mut machine = Machine::start(0, Some(30 * DAY));
        assert_eq!(machine.pass(PROVING - SECOND), -30 * DAY);
        assert_eq!(machine.pass(SECOND), 0);
        assert_eq!(Machine::start(0, Some(60 * SECOND)).pass(SECOND), 0, "short downtime needs no probation");
    }

    #[test]
    fn a_broker_that_starts_with_a_clock_days_ahead_deletes_nothing_by_it() {
        let mut machine = Machine::start(8 * DAY, Some(60 * SECOND));
        assert!(machine.pass(3 * SECOND) <= 0);
        machine.ahead_ms = 0;
        assert!(machine.pass(HOUR) <= 0);
        assert_eq!(machine.pass(SECOND), 0);
    }
}
