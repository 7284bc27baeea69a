//! Decides whether a run sustained its target rate, which it did unless its backlog grew during the
//! measurement.
//!
//! The size of the backlog alone proves nothing. It includes lingering and in-flight records, so it is large
//! with a distant broker.

/// The backlog may grow by the records of this many seconds.
const TOLERANCE_SECONDS: f64 = 0.1;
/// A minimum latency above this fraction of the measurement time is a stall, not a round trip.
const ROUND_TRIP_FRACTION_MAX: f64 = 0.25;

/// The measurements of an open-loop run that decide whether it was sustained.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoadStats {
    /// Records per second.
    pub target_rate: f64,
    /// The measured part of the schedule.
    pub seconds: f64,
    /// The backlog at the end of the warm-up.
    pub initial_backlog: u64,
    /// The backlog at the end of the schedule, plus the records that failed permanently.
    pub final_backlog: u64,
    pub min_latency_seconds: f64,
    /// Records that producers may hold back or send in one burst, regardless of the broker's speed.
    pub batched_records: f64,
}

impl LoadStats {
    pub(crate) fn is_sustained(&self) -> bool {
        // Without a warm-up, the first round trip adds to the backlog too.
        let in_flight =
            self.target_rate * self.min_latency_seconds.min(ROUND_TRIP_FRACTION_MAX * self.seconds);
        let steady = in_flight.max(self.initial_backlog as f64) + self.batched_records;
        self.final_backlog as f64 <= steady + TOLERANCE_SECONDS * self.target_rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: LoadStats = LoadStats {
        target_rate: 1000.0,
        seconds: 10.0,
        initial_backlog: 0,
        final_backlog: 3,
        min_latency_seconds: 0.001,
        batched_records: 2.0,
    };

    #[test]
    fn a_backlog_that_grows_is_not_sustained() {
        for (case, load) in [
            ("30 %", LoadStats { final_backlog: 7000, ..HEALTHY }),
            ("98 %", LoadStats { final_backlog: 200, ..HEALTHY }),
            (
                "90 %",
                LoadStats { initial_backlog: 6000, final_backlog: 7000, min_latency_seconds: 6.6, ..HEALTHY },
            ),
            ("no response", LoadStats { final_backlog: 10_000, min_latency_seconds: 10.0, ..HEALTHY }),
        ] {
            assert!(!load.is_sustained(), "{case}");
        }
    }

    #[test]
    fn a_steady_backlog_is_sustained() {
        for (case, load) in [
            ("fast broker", HEALTHY),
            ("distant broker", LoadStats { final_backlog: 320, min_latency_seconds: 0.3, ..HEALTHY }),
            ("deep pipeline", LoadStats { initial_backlog: 1500, final_backlog: 1550, ..HEALTHY }),
            ("long linger", LoadStats { final_backlog: 1000, batched_records: 1001.0, ..HEALTHY }),
            ("low rate", LoadStats { target_rate: 2.0, final_backlog: 1, batched_records: 1.0, ..HEALTHY }),
        ] {
            assert!(load.is_sustained(), "{case}");
        }
    }
}
