//! Paces a shard's uploads. A shard that copies data into upload buffers without sleeping does not poll its
//! sockets, and starves the kernel workers that complete its fsyncs on the same core.

use std::cell::Cell;
use std::time::Duration;

use storage::MonotonicMs;

use super::RemoteHost;

/// The number of bytes copied between two pauses, across all of the shard's uploads. Allows about 100 MB/s.
pub(super) const STEP_BYTES: usize = 64 << 10;
const PAUSE: Duration = Duration::from_micros(500);
/// The duration of continuous uploading after which `LARGE_STEP_BYTES` applies, because uploads may be
/// falling behind the producers.
const BURST_MS: i64 = 8_000;
const LARGE_STEP_BYTES: usize = 2 << 20;
/// The idle time that ends a burst.
const IDLE_MS: i64 = 500;

#[derive(Default)]
pub(super) struct Pacer {
    /// The bytes copied since the last pause.
    bytes: Cell<usize>,
    /// The times of the first and the latest step of the current burst.
    burst_ms: Cell<(MonotonicMs, MonotonicMs)>,
    /// Held during a pause.
    gate: tokio::sync::Mutex<()>,
}

impl Pacer {
    /// Accounts for copied bytes, and pauses if they complete a step.
    pub(crate) async fn throttle(&self, host: &impl RemoteHost, bytes: usize) {
        if self.completes_step(bytes, host.now_ms()) {
            let _gate = self.gate.lock().await;
            host.sleep(PAUSE).await;
        }
    }

    fn completes_step(&self, bytes: usize, now_ms: MonotonicMs) -> bool {
        let (first_ms, latest_ms) = self.burst_ms.get();
        let first_ms = if now_ms - latest_ms < IDLE_MS { first_ms } else { now_ms };
        let step_bytes = if now_ms - first_ms < BURST_MS { STEP_BYTES } else { LARGE_STEP_BYTES };
        self.bytes.update(|sum| sum + bytes);
        let is_complete = self.bytes.get() >= step_bytes;
        if is_complete {
            self.bytes.set(0);
            self.burst_ms.set((first_ms, now_ms));
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_burst_takes_large_steps() {
        let pacer = Pacer::default();
        let pauses = |ms: std::ops::Range<i64>| {
            ms.filter(|ms| pacer.completes_step(STEP_BYTES, MonotonicMs::default() + *ms)).count()
        };
        assert_eq!([0..8_000, 8_000..8_320, 20_000..20_320].map(pauses), [8_000, 10, 320]);
    }
}
