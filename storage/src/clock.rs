//! Distinct types for monotonic and wall clock time, and a guard that protects deletion from wall clock
//! jumps.
//!
//! The wall clock can be set forwards or backwards by any amount at any time. Therefore:
//!
//! - deadlines, sessions, intervals and ages use [`MonotonicMs`];
//! - stored or displayed timestamps (of records, commits and groups) use [`WallClockMs`];
//! - deletion by stored timestamps (retention, compaction, offset expiry) requires a
//!   [`ValidatedWallClockMs`]. The broker gets it from the [`ClockGuard`], which excludes recent jumps.

mod guard;

use std::fmt;
use std::ops::{Add, AddAssign, Sub};

pub use guard::{ClockEvent, ClockGuard};

macro_rules! point_in_time {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl Add<i64> for $name {
            type Output = Self;

            /// Adds milliseconds, saturating on overflow.
            fn add(self, ms: i64) -> Self {
                Self(self.0.saturating_add(ms))
            }
        }

        impl AddAssign<i64> for $name {
            fn add_assign(&mut self, ms: i64) {
                *self = *self + ms;
            }
        }
    };
}

point_in_time! {
    /// Milliseconds on a monotonic clock. The origin is arbitrary, so a value is meaningless in another
    /// process or after a restart. The clock stops while the machine is suspended, when no heartbeats can
    /// arrive either.
    MonotonicMs
}
point_in_time! {
    /// Wall clock time in milliseconds since the epoch. It does not implement `Sub`, because the clock may
    /// have been set between two readings.
    WallClockMs
}
point_in_time! {
    /// Wall clock time that is safe for deletion decisions, in milliseconds since the epoch. See
    /// [`ClockGuard`].
    ValidatedWallClockMs
}

impl MonotonicMs {
    /// A deadline that never expires.
    pub const NEVER: Self = Self(i64::MAX);
}

impl Sub for MonotonicMs {
    type Output = i64;

    /// The elapsed time in ms.
    fn sub(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl ValidatedWallClockMs {
    /// The age of a stored timestamp in ms; negative if it is in the future.
    pub const fn since(self, timestamp_ms: i64) -> i64 {
        self.0.saturating_sub(timestamp_ms)
    }
}
