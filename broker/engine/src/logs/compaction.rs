//! Schedules log compaction on a shard, and limits its memory and I/O rate. The cleaner itself is in
//! `storage`.
//!
//! Each shard cleans one log at a time. Key hashing and record filtering run on low-priority threads, so
//! that they do not delay produce and fetch requests on the same cores. The shard only moves data between
//! those threads and the disk, one buffer at a time.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use broker_config::Config;
use broker_runtime as runtime;
use coord::metadata::MetadataImage;
use storage::TopicIdPartition;
use storage::cleaner::{CleanReport, CleanerConfig, CleanerHost};
use uuid::Uuid;

use super::host::LogsHost;

const LOGGER: &str = "broker::data::compaction";

/// The broker-wide I/O rate of compaction while producers are active, unless a rate is configured. Segments
/// are read twice and the retained records are written once, so this compacts about 80 to 125 MB of segments
/// per second. On a disk that is several times faster, it barely affects producers.
const BUSY_BYTES_PER_SECOND: f64 = 250e6;
/// Producers count as active for this long after the last batch. Shards report their batch counts once per
/// second.
const PRODUCER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a sleep is interrupted to check for shutdown or changed settings.
const TICK: Duration = Duration::from_secs(1);

/// Compacts logs until the shard closes.
#[expect(clippy::disallowed_methods, reason = "the simulator schedules compaction itself")]
pub async fn run<H: LogsHost + crate::remote::RemoteHost>(shard: Rc<H>) {
    if !shard.config().log_cleaner_enable {
        return;
    }
    let host = ShardCleanerHost { shard: shard.clone(), activity: RefCell::default() };
    while wait_for_backoff(&shard).await {
        loop {
            let budgets = &shard.info().budgets;
            let _permit = {
                // Another shard releases the permit. Mark the wait as work in flight, so that the shard
                // watchdog detects a missed wakeup.
                let _in_flight = shard.progress_signal().begin_work();
                budgets.compaction_permits.acquire().await
            };
            // Tombstone retention depends on the wall clock, so skip compaction until a clock jump has been
            // validated.
            let Some(now_ms) = shard.info().clock.stable_now_ms().filter(|_| !shard.is_closing()) else {
                break;
            };
            let start = Instant::now();
            let config = cleaner_config(&shard.live_config().config, budgets.compaction_concurrency);
            match shard.store().clean_next(&host, &config, now_ms).await {
                Ok(Some(report)) => log_report(&shard, &report, start.elapsed()),
                Ok(None) if crate::remote::compact_next(&shard, &host, &config, now_ms).await => {}
                Ok(None) => break,
                Err(error) => {
                    broker_log::warn!(shard = shard.shard_id().0, %error, "compaction was interrupted and will be retried");
                    break;
                }
            }
        }
    }
}

/// The configuration for one of `passes` concurrent passes. It stays fixed for the duration of the pass.
fn cleaner_config(settings: &Config, passes: usize) -> CleanerConfig {
    let dedupe_buffer_bytes =
        usize::try_from(settings.log_cleaner_dedupe_buffer_size.0).unwrap_or(usize::MAX);
    CleanerConfig {
        dedupe_buffer_bytes: dedupe_buffer_bytes / passes,
        io_buffer_bytes: settings.log_cleaner_io_buffer_size as usize,
    }
}

/// Waits for `log.cleaner.backoff.ms`, which may change during the wait. Returns false if the shard is
/// closing.
#[expect(clippy::disallowed_methods, reason = "the simulator schedules compaction itself")]
async fn wait_for_backoff<H: LogsHost>(shard: &Rc<H>) -> bool {
    let start = Instant::now();
    loop {
        if shard.is_closing() {
            return false;
        }
        let backoff = Duration::from_millis(shard.live_config().config.log_cleaner_backoff_ms);
        let remaining = backoff.saturating_sub(start.elapsed());
        if remaining.is_zero() {
            return true;
        }
        runtime::sleep(remaining.min(TICK)).await;
    }
}

fn log_report<H: LogsHost>(shard: &Rc<H>, report: &CleanReport, duration: Duration) {
    let CleanReport { stats, segments, bytes, .. } = report;
    broker_log::info!(
        shard = shard.shard_id().0,
        partition = %format_args!("{}-{}", report.topic, report.partition.partition),
        dirty_from = report.first_dirty.0,
        clean_to = report.clean_end.0,
        keys = report.keys,
        map_bytes = report.map_bytes,
        is_map_full = report.is_map_full,
        records_read = stats.records_read,
        records_kept = stats.records_kept,
        tombstones_removed = stats.tombstones_removed,
        keyless_removed = stats.keyless_removed,
        segments_before = segments.0,
        segments_after = segments.1,
        bytes_before = bytes.0,
        bytes_after = bytes.1,
        duration_ms = duration.as_millis() as u64,
        "log compacted"
    );
}

/// Whether all replicas of the partition are in its ISR.
pub fn is_fully_replicated(image: &MetadataImage, id: TopicIdPartition) -> bool {
    let partition = image.partition(id);
    partition.is_some_and(|partition| partition.in_sync_replicas.len() == partition.replicas.len())
}

struct ShardCleanerHost<H: LogsHost> {
    shard: Rc<H>,
    activity: RefCell<ProducerActivity>,
}

impl<H: LogsHost> CleanerHost for ShardCleanerHost<H> {
    async fn compute<R, F>(&self, work: F) -> R
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static,
    {
        // The result comes from another thread. Mark the wait as work in flight, so that the shard watchdog
        // detects a missed wakeup.
        let _in_flight = self.shard.progress_signal().begin_work();
        self.shard.background().run(work).await
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator has its own cleaner host")]
    async fn throttle(&self, bytes: usize) {
        let now = Instant::now();
        let setting = || self.shard.live_config().config.log_cleaner_io_max_bytes_per_second;
        let (configured, budgets) = (setting(), &self.shard.info().budgets);
        let has_producers = self.activity.borrow_mut().is_active(now, budgets.appended_batches.load(Relaxed));
        let limiter = || budgets.compaction_io.lock().unwrap_or_else(PoisonError::into_inner);
        let rate = effective_rate(configured, has_producers);
        let mut delay = limiter().delay(now, bytes, rate);
        while !delay.is_zero() {
            runtime::sleep(delay.min(TICK)).await;
            delay = delay.saturating_sub(TICK);
            if setting() > configured {
                // The remaining delay was computed for the lower rate, so discard it.
                *limiter() = Default::default();
                return;
            }
        }
    }

    fn is_fully_replicated(&self, id: TopicIdPartition) -> bool {
        is_fully_replicated(&self.shard.image(), id)
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator has its own cleaner host")]
    fn random_hash_key(&self) -> [u8; 16] {
        Uuid::new_v4().into_bytes()
    }
}

/// `log.cleaner.io.max.bytes.per.second`, or the default limit if that is unset and producers are active.
fn effective_rate(configured: f64, has_producers: bool) -> f64 {
    if configured == f64::MAX && has_producers { BUSY_BYTES_PER_SECOND } else { configured }
}

/// Detects produce traffic by sampling the count of appended batches.
#[derive(Debug, Default)]
struct ProducerActivity {
    appended_batches: u64,
    last_seen: Option<Instant>,
}

impl ProducerActivity {
    fn is_active(&mut self, now: Instant, appended_batches: u64) -> bool {
        if appended_batches != self.appended_batches {
            self.appended_batches = appended_batches;
            self.last_seen = Some(now);
        }
        self.last_seen.is_some_and(|seen| now.duration_since(seen) < PRODUCER_IDLE_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_config::ByteSize;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the origin is arbitrary")]
    fn compaction_without_a_configured_rate_is_throttled_while_producers_are_active() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut activity = ProducerActivity::default();
        assert!(!activity.is_active(at(0), 0));
        assert!(activity.is_active(at(10), 5));
        assert!(activity.is_active(at(1_900), 5));
        assert!(!activity.is_active(at(2_010), 5));
        assert_eq!(effective_rate(f64::MAX, true), BUSY_BYTES_PER_SECOND);
        assert_eq!(effective_rate(f64::MAX, false), f64::MAX);
        assert_eq!(
            [1e9, 1.0].map(|configured| effective_rate(configured, true)),
            [1e9, 1.0],
            "a configured rate takes precedence"
        );
    }

    #[test]
    fn the_dedupe_buffer_is_divided_among_concurrent_passes() {
        let settings = Config { log_cleaner_dedupe_buffer_size: ByteSize(64 << 20), ..Config::default() };
        let config = cleaner_config(&settings, 4);
        assert_eq!((config.dedupe_buffer_bytes, config.io_buffer_bytes), (16 << 20, 524_288));
    }
}
