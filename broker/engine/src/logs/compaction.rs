//! Compaction of a shard's logs: when it looks for work, with how much memory, and how fast it may read and write. What it does is `storage`'s.
//!
//! Each shard cleans one log at a time. Keys are hashed and records are filtered on threads of idle priority, so that produce and fetch on the same
//! cores do not wait for it; the shard itself only moves bytes between them and the disk, one piece at a time.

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

/// What compaction reads and writes in a second, on the whole broker, while there are producers and no other rate was set: more than 100 MB of segments,
/// each read twice. On a disk that can do a multiple of it, producers notice little.
const CONSIDERATE_BYTES_PER_SECOND: f64 = 250e6;
/// A producer counts for so long after its last batch. Shards report theirs once per second.
const PRODUCING_FOR: Duration = Duration::from_secs(2);

/// How often a pause is interrupted to see whether the shard is being closed, or the rate was raised.
const TICK: Duration = Duration::from_secs(1);

/// Cleans logs for as long as the shard lives.
pub async fn run<H: LogsHost + crate::remote::RemoteHost>(shard: Rc<H>) {
    if !shard.config().log_cleaner_enable {
        return;
    }
    let host = Host { shard: shard.clone(), producing: RefCell::default() };
    while pause(&shard).await {
        loop {
            let budgets = &shard.info().budgets;
            let _permit = {
                // Another shard releases it: the guard must not let this one sleep over that.
                let _in_flight = shard.pulse().begin();
                budgets.compaction_permits.acquire().await
            };
            // Which tombstones are old, and how long new ones are kept, is not decided by a clock in doubt.
            let Some(now_ms) = shard.info().clock.settled_ms().filter(|_| !shard.is_closing()) else { break };
            let began = Instant::now();
            let config = cleaner_config(&shard.live().config, budgets.compaction_passes);
            match shard.store().clean_next(&host, &config, now_ms).await {
                Ok(Some(report)) => tell(&shard, &report, began.elapsed()),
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

/// The part of one of the concurrent `passes` in what the settings say; it keeps to what they said when it began.
fn cleaner_config(settings: &Config, passes: usize) -> CleanerConfig {
    let dedupe_buffer_bytes =
        usize::try_from(settings.log_cleaner_dedupe_buffer_size.0).unwrap_or(usize::MAX);
    CleanerConfig {
        dedupe_buffer_bytes: dedupe_buffer_bytes / passes,
        io_buffer_bytes: settings.log_cleaner_io_buffer_size as usize,
    }
}

/// Waits for `log.cleaner.backoff.ms`, which may change meanwhile; false when the shard is being closed.
async fn pause<H: LogsHost>(shard: &Rc<H>) -> bool {
    let began = Instant::now();
    loop {
        if shard.is_closing() {
            return false;
        }
        let backoff = Duration::from_millis(shard.live().config.log_cleaner_backoff_ms);
        let left = backoff.saturating_sub(began.elapsed());
        if left.is_zero() {
            return true;
        }
        runtime::sleep(left.min(TICK)).await;
    }
}

fn tell<H: LogsHost>(shard: &Rc<H>, report: &CleanReport, duration: Duration) {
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

/// Whether the metadata say that all replicas of a partition are in sync.
pub fn is_fully_replicated(image: &MetadataImage, id: TopicIdPartition) -> bool {
    let partition = image.topic_by_id(id.topic_id).and_then(|topic| topic.partition(id.partition));
    partition.is_some_and(|partition| partition.in_sync_replicas.len() == partition.replicas.len())
}

struct Host<H: LogsHost> {
    shard: Rc<H>,
    producing: RefCell<Producing>,
}

impl<H: LogsHost> CleanerHost for Host<H> {
    async fn compute<R, F>(&self, work: F) -> R
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static,
    {
        // The answer comes from another thread: the guard must not let the shard sleep over it.
        let _in_flight = self.shard.pulse().begin();
        self.shard.background().run(work).await
    }

    async fn pace(&self, bytes: usize) {
        let now = Instant::now();
        let setting = || self.shard.live().config.log_cleaner_io_max_bytes_per_second;
        let (set, budgets) = (setting(), &self.shard.info().budgets);
        let has_producers = self.producing.borrow_mut().is_now(now, budgets.appended_batches.load(Relaxed));
        let pace = || budgets.compaction_io.lock().unwrap_or_else(PoisonError::into_inner);
        let rate = rate_of_broker(set, has_producers);
        let mut delay = pace().delay(now, bytes, rate);
        while !delay.is_zero() {
            runtime::sleep(delay.min(TICK)).await;
            delay = delay.saturating_sub(TICK);
            if setting() > set {
                // The remaining delay is that of the lower rate.
                *pace() = Default::default();
                return;
            }
        }
    }

    fn is_fully_replicated(&self, id: TopicIdPartition) -> bool {
        is_fully_replicated(&self.shard.image(), id)
    }

    fn secret(&self) -> [u8; 16] {
        Uuid::new_v4().into_bytes()
    }
}

/// `log.cleaner.io.max.bytes.per.second`, or what is considerate if it was not set.
fn rate_of_broker(set: f64, has_producers: bool) -> f64 {
    if set == f64::MAX && has_producers { CONSIDERATE_BYTES_PER_SECOND } else { set }
}

/// Whether batches come in, as far as whoever looks now and then can tell.
#[derive(Debug, Default)]
struct Producing {
    appended_batches: u64,
    last_seen: Option<Instant>,
}

impl Producing {
    fn is_now(&mut self, now: Instant, appended_batches: u64) -> bool {
        if appended_batches != self.appended_batches {
            self.appended_batches = appended_batches;
            self.last_seen = Some(now);
        }
        self.last_seen.is_some_and(|seen| now.duration_since(seen) < PRODUCING_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_config::ByteSize;

    #[test]
    fn without_a_rate_of_its_own_compaction_is_considerate_while_batches_come_in() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut producing = Producing::default();
        assert!(!producing.is_now(at(0), 0));
        assert!(producing.is_now(at(10), 5));
        assert!(producing.is_now(at(1_900), 5));
        assert!(!producing.is_now(at(2_010), 5));
        assert_eq!(rate_of_broker(f64::MAX, true), CONSIDERATE_BYTES_PER_SECOND);
        assert_eq!(rate_of_broker(f64::MAX, false), f64::MAX);
        assert_eq!([1e9, 1.0].map(|set| rate_of_broker(set, true)), [1e9, 1.0], "what was set holds");
    }

    #[test]
    fn memory_is_that_of_the_broker_shared_out_among_concurrent_passes() {
        let settings = Config { log_cleaner_dedupe_buffer_size: ByteSize(64 << 20), ..Config::default() };
        let config = cleaner_config(&settings, 4);
        assert_eq!((config.dedupe_buffer_bytes, config.io_buffer_bytes), (16 << 20, 524_288));
    }
}
