//! Sizes the background I/O in flight from the latency of commits. Pure.
//!
//! A disk that serves one request at a time delays a commit by everything in flight. A network volume or an SSD serves
//! many at once, and needs them to reach its bandwidth. So the window doubles while background I/O waits for it, and
//! halves when commits become slower than they were with the smallest window. Failed attempts back off exponentially.

use std::time::Duration;

pub(super) const WINDOW_BYTES_MIN: usize = 256 << 10;
/// Enough to keep a disk busy.
pub(super) const WINDOW_BYTES_MAX: usize = 4 << 20;
/// Each decision uses the median latency of this many commits.
const SAMPLE_COMMITS: usize = 15;
/// Keeps failed attempts out of the p99.
const BACKOFF_SAMPLES_MAX: u32 = 256;

#[derive(Debug)]
pub(super) struct IoWindow {
    bytes: usize,
    latencies: Vec<Duration>,
    /// The commits of this sample at whose end background I/O was waiting.
    commits_with_queue: usize,
    /// The last median with the smallest window.
    baseline: Duration,
    /// The window that last delayed commits, and the backoff in samples that followed.
    failure: Option<(usize, u32)>,
    /// Samples until the window may grow.
    hold: u32,
}

impl Default for IoWindow {
    fn default() -> Self {
        IoWindow {
            bytes: WINDOW_BYTES_MIN,
            latencies: Vec::new(),
            commits_with_queue: 0,
            baseline: Duration::ZERO,
            failure: None,
            hold: 0,
        }
    }
}

impl IoWindow {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records a commit. `has_queue` says whether background I/O is waiting for the window.
    pub fn note_commit(&mut self, latency: Duration, has_queue: bool) {
        self.latencies.push(latency);
        self.commits_with_queue += usize::from(has_queue);
        if self.latencies.len() == SAMPLE_COMMITS {
            let median = *self.latencies.select_nth_unstable(SAMPLE_COMMITS / 2).1;
            self.resize(median);
            self.latencies.clear();
            self.commits_with_queue = 0;
        }
    }

    fn resize(&mut self, median: Duration) {
        if self.bytes == WINDOW_BYTES_MIN {
            self.baseline = median;
        }
        if median > self.baseline + self.baseline / 4 {
            self.hold = self.failure.map_or(4, |(_, backoff)| (4 * backoff).min(BACKOFF_SAMPLES_MAX));
            self.failure = Some((self.bytes, self.hold));
            self.bytes /= 2;
        } else if self.commits_with_queue == 0 {
            // An unused window is untested, so the next burst must not get it.
            self.bytes = (self.bytes / 2).max(WINDOW_BYTES_MIN);
        } else if self.commits_with_queue > SAMPLE_COMMITS / 2 {
            self.failure.take_if(|(bytes, _)| self.bytes >= *bytes);
            match self.hold {
                0 => self.bytes = (2 * self.bytes).min(WINDOW_BYTES_MAX),
                _ => self.hold -= 1,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The windows of 20,000 commits, sorted, on a disk that serves `parallel_bytes` at once.
    fn windows(window: &mut IoWindow, parallel_bytes: usize, has_queue: bool) -> Vec<usize> {
        let commit = |index| {
            let stall_ms = if index % 10 == 0 { 50 } else { 0 };
            let latency_ms = window.bytes().div_ceil(parallel_bytes) as u64 + stall_ms;
            window.note_commit(Duration::from_millis(latency_ms), has_queue);
            window.bytes()
        };
        let mut windows: Vec<_> = (0..20_000).map(commit).collect();
        windows.sort_unstable();
        windows
    }

    #[test]
    fn the_window_follows_the_disks_parallelism_and_exceeds_it_for_under_one_percent_of_commits() {
        let mut window = IoWindow::default();
        for parallel_bytes in [WINDOW_BYTES_MIN, WINDOW_BYTES_MAX, 1 << 20, WINDOW_BYTES_MIN] {
            let windows = windows(&mut window, parallel_bytes, true);
            assert_eq!([25, 99].map(|percent| windows[windows.len() * percent / 100]), [parallel_bytes; 2]);
        }
    }

    #[test]
    fn an_unused_window_shrinks() {
        let mut window = IoWindow::default();
        for (has_queue, expected) in [(true, WINDOW_BYTES_MAX), (false, WINDOW_BYTES_MIN)] {
            windows(&mut window, WINDOW_BYTES_MAX, has_queue);
            assert_eq!(window.bytes(), expected);
        }
    }
}
