//! Estimates the time until the copies catch up. It uses the rate at which the backlog shrinks, which
//! accounts for newly produced records.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The sliding window over which the rate is measured.
const WINDOW: Duration = Duration::from_secs(30);
/// Samples that span less than this give no estimate.
const SHORTEST: Duration = Duration::from_secs(2);

/// Recent samples of the backlog.
#[derive(Debug, Default)]
pub struct Pace {
    seen: VecDeque<(Instant, f64)>,
}

impl Pace {
    /// Records the current backlog.
    pub fn note(&mut self, now: Instant, left: f64) {
        self.seen.push_back((now, left));
        while self.seen.front().is_some_and(|(at, _)| now - *at > WINDOW) {
            self.seen.pop_front();
        }
    }

    /// Returns `None` if there are too few samples or the backlog is not shrinking.
    pub fn time_left(&self) -> Option<Duration> {
        let ((first, before), (last, now)) = (self.seen.front()?, self.seen.back()?);
        let took = *last - *first;
        let done = before - now;
        if took < SHORTEST || done <= 0.0 {
            return None;
        }
        Duration::try_from_secs_f64(now / done * took.as_secs_f64()).ok()
    }
}

/// `40 s`, `12 min`, `3 h 5 min`, `2 days`.
pub fn time_text(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_how_the_rest_becomes_less() {
        let begin = Instant::now();
        let mut pace = Pace::default();
        pace.note(begin, 100.0);
        assert_eq!(pace.time_left(), None);
        pace.note(begin + Duration::from_secs(10), 80.0);
        assert_eq!(pace.time_left(), Some(Duration::from_secs(40)));
        pace.note(begin + Duration::from_secs(50), 79.0);
        pace.note(begin + Duration::from_secs(60), 99.0);
        assert_eq!(pace.time_left(), None, "the backlog is growing");
    }

    #[test]
    fn times_are_told_in_the_unit_that_fits() {
        for (seconds, text) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (11_100, "3 h 5 min"), (200_000, "2 days")]
        {
            assert_eq!(time_text(Duration::from_secs(seconds)), text);
        }
    }
}
