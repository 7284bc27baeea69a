//! Throttling of appends by the utilization of the journal and the cache. Performs no I/O.
//!
//! From [`THROTTLE_THRESHOLD`] on, appends consume credit that the flusher earns with each write: twice the
//! written size at first, and less as the utilization approaches 1. So the two rates converge, write by write
//! and without a timer, and no append stalls for a whole flush round.

use std::cell::Cell;

/// The utilization at which appends are throttled.
pub(crate) const SLOW_FROM: f64 = 0.6;
/// The utilization at which the flusher writes as fast as the disk allows, regardless of commit latency.
pub(crate) const PRESSED_FROM: f64 = 0.55;
/// The credit per flushed byte at [`THROTTLE_THRESHOLD`]. It falls linearly to zero at full utilization.
const GAIN_AT_FIRST: f64 = 2.0;

/// Admits appends at a rate that follows the flusher's.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// The bytes that may be appended while throttled. Negative if the last append exceeded the credit.
    credit: Cell<i64>,
    burst_credit: i64,
    most_credit: i64,
}

impl Throttle {
    /// Allows bursts of `burst_bytes`. Up to `saved_bytes` of unused credit bridge the time in which the
    /// flusher creates or syncs files.
    pub fn new(burst_bytes: usize, saved_bytes: usize) -> Self {
        let (burst_credit, most_credit) = (burst_bytes as i64, burst_bytes.max(saved_bytes) as i64);
        Self { credit: Cell::new(burst_credit), burst_credit, most_credit }
    }

    /// Whether an append may proceed at this utilization.
    pub fn admits(&self, used: f64) -> bool {
        used < SLOW_FROM || self.credit.get() > 0
    }

    /// Charges an admitted append.
    pub fn note_appended(&self, bytes: usize, used: f64) {
        if used >= SLOW_FROM {
            self.credit.set(self.credit.get() - bytes as i64);
        }
    }

    /// Adds the credit for a segment write.
    pub fn note_flushed(&self, bytes: usize, used: f64) {
        let left = ((1.0 - used) / (1.0 - SLOW_FROM)).clamp(0.0, 1.0);
        let earned = (bytes as f64 * GAIN_AT_FIRST * left) as i64;
        self.credit.set((self.credit.get() + earned).min(self.most_credit));
    }

    /// Tops up the credit to one burst after a flush round, because an idle flusher earns none.
    pub fn refill(&self) {
        self.credit.set(self.credit.get().max(self.burst_credit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_much_room_nothing_is_held_back() {
        let throttle = Throttle::new(100, 0);
        for _ in 0..1000 {
            assert!(throttle.admits(SLOW_FROM - 0.01));
            throttle.note_appended(1000, SLOW_FROM - 0.01);
        }
    }

    /// In each step, the flusher writes one piece and the producer tries to append four.
    #[test]
    fn a_producer_that_is_too_fast_is_slowed_down_to_the_flushers_pace_and_never_stopped() {
        const ROOM: usize = 1000 << 10;
        const PIECE: usize = 4 << 10;
        let throttle = Throttle::new(8 << 10, ROOM / 8);
        let (mut waiting, mut admitted, mut longest_pause, mut pause) = (0usize, Vec::new(), 0, 0);
        for _ in 0..5000 {
            let used = |waiting: usize| waiting as f64 / ROOM as f64;
            let mut in_step = 0;
            while in_step < 4 * PIECE && throttle.admits(used(waiting)) {
                throttle.note_appended(1 << 10, used(waiting));
                waiting += 1 << 10;
                in_step += 1 << 10;
            }
            pause = if in_step == 0 { pause + 1 } else { 0 };
            longest_pause = longest_pause.max(pause);
            admitted.push(in_step);
            assert!(waiting < ROOM, "the capacity is never exhausted");
            let written = PIECE.min(waiting);
            waiting -= written;
            throttle.note_flushed(written, used(waiting));
        }
        assert_eq!(admitted[0], 4 * PIECE);
        let mean: usize = admitted[4000..].iter().sum::<usize>() / 1000;
        assert!((PIECE - 64..=PIECE + 64).contains(&mean), "{mean}");
        assert!(longest_pause <= 1, "{longest_pause} steps without an append");
    }
}
