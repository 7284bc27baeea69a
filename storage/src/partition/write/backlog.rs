//! Detects busy logs: those whose average backlog justifies bypassing the journal with a synced write to
//! their segment. No I/O.

/// The maximum ratio of the backlog threshold to the mean batch size for a busy log. Smaller batches gain
/// little, because each costs a buffer and a journal entry on either path.
const BATCHES_PER_THRESHOLD_MAX: u64 = 8;
/// The moving averages give a new sample a weight of `1 / SMOOTHING`.
const SMOOTHING: u64 = 8;

/// Tracks the bytes of a log that are appended but not yet durable.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Backlog {
    pub bytes: u64,
    mean_bytes: u64,
    mean_batch_bytes: u64,
    is_busy: bool,
}

impl Backlog {
    /// Takes a sample before a batch is appended. Returns whether the log is busy: the mean backlog has
    /// reached `threshold`, and the batches are large enough.
    pub(crate) fn sample(&mut self, batch_bytes: u64, threshold: u64) -> bool {
        // Capped, so that a single stall of the disk does not dominate the average.
        let smooth = |mean: u64, sample: u64| {
            (mean * (SMOOTHING - 1) + sample.min(threshold.saturating_mul(4))) / SMOOTHING
        };
        self.mean_bytes = smooth(self.mean_bytes, self.bytes + batch_bytes);
        self.mean_batch_bytes = smooth(self.mean_batch_bytes, batch_bytes);
        // Hysteresis: each switch away from the journal costs an extra commit.
        let threshold = if self.is_busy { threshold / 4 * 3 } else { threshold };
        self.is_busy =
            self.mean_bytes >= threshold && self.mean_batch_bytes >= threshold / BATCHES_PER_THRESHOLD_MAX;
        self.is_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THRESHOLD: u64 = 24 << 10;

    /// Appends 100 batches, with `in_flight` of them not durable at a time. Returns whether the log ends up
    /// busy.
    fn run(backlog: &mut Backlog, batch_bytes: u64, in_flight: u64) -> bool {
        backlog.bytes = batch_bytes * (in_flight - 1);
        (0..100).fold(false, |_, _| backlog.sample(batch_bytes, THRESHOLD))
    }

    #[test]
    fn a_log_is_busy_while_several_batches_are_in_flight() {
        let mut backlog = Backlog::default();
        assert!(!run(&mut backlog, 16 << 10, 1));
        assert!(run(&mut backlog, 16 << 10, 3));
        assert!(!run(&mut backlog, 16 << 10, 1));
    }

    #[test]
    fn tiny_batches_do_not_make_a_log_busy() {
        assert!(!run(&mut Backlog::default(), 1000, 1000));
    }

    #[test]
    fn one_stall_does_not_make_a_log_busy() {
        let mut backlog = Backlog::default();
        run(&mut backlog, 8 << 10, 1);
        backlog.bytes = 100 << 20;
        assert!(!backlog.sample(8 << 10, THRESHOLD));
    }

    #[test]
    fn the_busy_state_has_hysteresis() {
        let mut backlog = Backlog::default();
        assert!(!run(&mut backlog, 7 << 10, 3));
        assert!(run(&mut backlog, 7 << 10, 4));
        assert!(run(&mut backlog, 7 << 10, 3));
    }
}
