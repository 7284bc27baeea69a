//! Protects time-based deletion from wall clock jumps. Performs no I/O.

use super::{ValidatedWallClockMs, WallClockMs};

/// The bounds of the probation period, for which the wall clock must run steadily after a jump before it is
/// trusted again.
const PROBATION_MS_MIN: i64 = 30_000;
const PROBATION_MS_MAX: i64 = 600_000;

/// The largest drift between two readings that does not count as a jump. Allows for slewing, and for the
/// delay between reading the two clocks.
const TOLERANCE_MS: i64 = 2_000;
/// The longest downtime that is trusted immediately. Longer downtime is treated as a jump, because it cannot
/// be distinguished from a wrong clock.
const DOWNTIME_MS_MAX: i64 = 3_600_000;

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
    probation_ms: i64,
    trusted: Reading,
    pending_jump: Option<PendingJump>,
}

/// A simultaneous reading of both clocks.
#[derive(Debug, Clone, Copy)]
struct Reading {
    wall: WallClockMs,
    boot_ms: i64,
}

/// A wall clock jump that is still on probation.
#[derive(Debug, Clone, Copy)]
struct PendingJump {
    since_boot_ms: i64,
    latest: Reading,
}

/// A change of the guard's state, for logging.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockEvent {
    /// The wall clock jumped by this many ms; negative if backwards.
    Jumped(i64),
    /// The jump was undone.
    Reverted,
    /// The probation period has passed, and the new time is trusted.
    Accepted,
}

impl Reading {
    /// The expected wall clock time at `boot_ms`, if the clock is not set in between.
    fn expected_at(&self, boot_ms: i64) -> WallClockMs {
        self.wall + boot_ms.saturating_sub(self.boot_ms)
    }

    /// How far `later` is ahead of the expected time, in ms.
    fn jump_to(&self, later: Reading) -> i64 {
        later.wall.0.saturating_sub(self.expected_at(later.boot_ms).0)
    }

    fn is_consistent_with(&self, later: Reading) -> bool {
        self.jump_to(later).unsigned_abs() <= TOLERANCE_MS as u64
    }
}

impl ClockGuard {
    /// `probation_ms` is clamped to its bounds. `last_written` is the time of the broker's last write, if
    /// any.
    pub fn new(
        probation_ms: i64,
        last_written: Option<WallClockMs>,
        wall: WallClockMs,
        boot_ms: i64,
    ) -> Self {
        let now = Reading { wall, boot_ms };
        let probation_ms = probation_ms.clamp(PROBATION_MS_MIN, PROBATION_MS_MAX);
        let before = last_written.map(|wall| Reading { wall, boot_ms });
        match before.filter(|before| before.jump_to(now).unsigned_abs() > DOWNTIME_MS_MAX as u64) {
            None => ClockGuard { probation_ms, trusted: now, pending_jump: None },
            Some(before) => {
                let pending_jump = Some(PendingJump { since_boot_ms: boot_ms, latest: now });
                ClockGuard { probation_ms, trusted: before, pending_jump }
            }
        }
    }

    /// How long the wall clock must run steadily after a jump.
    pub fn probation_ms(&self) -> i64 {
        self.probation_ms
    }

    /// The size of the jump that is on probation, or 0 if there is none.
    pub fn pending_jump_ms(&self) -> i64 {
        self.pending_jump.map_or(0, |pending_jump| self.trusted.jump_to(pending_jump.latest))
    }

    /// Records a reading of both clocks, and returns the time to use for deletion. Must be called about once
    /// per second.
    pub fn observe(&mut self, wall: WallClockMs, boot_ms: i64) -> (ValidatedWallClockMs, Option<ClockEvent>) {
        let now = Reading { wall, boot_ms };
        let without_jump = self.trusted.expected_at(boot_ms);
        if self.trusted.is_consistent_with(now) {
            self.trusted = now;
            let event = self.pending_jump.take().map(|_| ClockEvent::Reverted);
            return (ValidatedWallClockMs(wall.0), event);
        }
        let event = match &mut self.pending_jump {
            Some(pending_jump) if pending_jump.latest.is_consistent_with(now) => {
                pending_jump.latest = now;
                if boot_ms.saturating_sub(pending_jump.since_boot_ms) >= self.probation_ms {
                    self.trusted = now;
                    self.pending_jump = None;
                    return (ValidatedWallClockMs(wall.0), Some(ClockEvent::Accepted));
                }
                None
            }
            _ => {
                self.pending_jump = Some(PendingJump { since_boot_ms: boot_ms, latest: now });
                Some(ClockEvent::Jumped(self.trusted.jump_to(now)))
            }
        };
        (ValidatedWallClockMs(wall.min(without_jump).0), event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000;
    const HOUR: i64 = 3_600 * SECOND;
    const DAY: i64 = 24 * HOUR;
    const START_MS: i64 = 1_700_000_000_000;
    const PROBATION: i64 = 300 * SECOND;

    /// A machine whose wall clock can be set.
    struct Machine {
        guard: ClockGuard,
        boot_ms: i64,
        ahead_ms: i64,
        events: Vec<ClockEvent>,
    }

    impl Machine {
        /// Starts with a clock that is `ahead_ms` fast, `downtime_ms` after the last write.
        fn start(ahead_ms: i64, downtime_ms: Option<i64>) -> Self {
            let last_written = downtime_ms.map(|downtime_ms| WallClockMs(START_MS - downtime_ms));
            let guard = ClockGuard::new(PROBATION, last_written, WallClockMs(START_MS + ahead_ms), 0);
            Machine { guard, boot_ms: 0, ahead_ms, events: Vec::new() }
        }

        /// Advances by `ms` with one reading per second. Returns the largest lead of the deletion time over
        /// the true time.
        fn advance(&mut self, ms: i64) -> i64 {
            let leads = (0..ms / SECOND).map(|_| {
                self.boot_ms += SECOND;
                let true_ms = START_MS + self.boot_ms;
                let (validated, event) =
                    self.guard.observe(WallClockMs(true_ms + self.ahead_ms), self.boot_ms);
                self.events.extend(event);
                validated.0 - true_ms
            });
            leads.max().unwrap()
        }
    }

    #[test]
    fn a_brief_forward_jump_does_not_affect_deletion() {
        for before_ms in [SECOND, HOUR] {
            let mut machine = Machine::start(0, None);
            machine.advance(before_ms);
            machine.ahead_ms = 8 * DAY;
            assert_eq!(machine.advance(3 * SECOND), 0);
            assert_eq!(machine.guard.pending_jump_ms(), 8 * DAY);
            machine.ahead_ms = 0;
            assert_eq!(machine.advance(HOUR), 0);
            assert_eq!(machine.guard.pending_jump_ms(), 0);
            assert_eq!(
                machine.events,
                [ClockEvent::Jumped(8 * DAY), ClockEvent::Reverted],
                "each event is reported once"
            );
        }
    }

    #[test]
    fn a_corrected_clock_is_trusted_after_probation() {
        let mut machine = Machine::start(-DAY, None);
        machine.advance(60 * SECOND);
        machine.ahead_ms = 0;
        assert_eq!(machine.advance(PROBATION), -DAY);
        assert_eq!(machine.advance(SECOND), 0);
        assert_eq!(machine.events, [ClockEvent::Jumped(DAY), ClockEvent::Accepted]);
    }

    #[test]
    fn a_backward_jump_applies_immediately_because_it_deletes_less() {
        let mut machine = Machine::start(0, None);
        machine.advance(SECOND);
        machine.ahead_ms = -HOUR;
        assert_eq!(machine.advance(60 * SECOND), -HOUR);
        machine.ahead_ms = 0;
        assert_eq!(machine.advance(SECOND), 0, "a reverted jump needs no probation");
        machine.ahead_ms = -HOUR;
        machine.advance(2 * PROBATION);
        machine.ahead_ms = 0;
        assert_eq!(machine.advance(PROBATION), -HOUR, "the backward jump had been accepted");
    }

    #[test]
    fn another_jump_restarts_the_probation() {
        let mut machine = Machine::start(0, None);
        for days in 1..50 {
            machine.ahead_ms = days * DAY;
            assert_eq!(machine.advance(PROBATION), 0);
        }
    }

    #[test]
    fn slewing_is_not_a_jump() {
        let mut machine = Machine::start(0, None);
        for _ in 0..3_600 {
            machine.ahead_ms += 80;
            assert_eq!(machine.advance(SECOND), machine.ahead_ms);
        }
        assert!(machine.events.is_empty());
    }

    #[test]
    fn deletion_catches_up_after_long_downtime_and_probation() {
        let mut machine = Machine::start(0, Some(30 * DAY));
        assert_eq!(machine.advance(PROBATION - SECOND), -30 * DAY);
        assert_eq!(machine.advance(SECOND), 0);
        assert_eq!(
            Machine::start(0, Some(60 * SECOND)).advance(SECOND),
            0,
            "short downtime needs no probation"
        );
    }

    #[test]
    fn a_clock_that_is_days_ahead_at_startup_does_not_affect_deletion() {
        let mut machine = Machine::start(8 * DAY, Some(60 * SECOND));
        assert!(machine.advance(3 * SECOND) <= 0);
        machine.ahead_ms = 0;
        assert!(machine.advance(HOUR) <= 0);
        assert_eq!(machine.advance(SECOND), 0);
    }
}
