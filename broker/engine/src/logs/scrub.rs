//! The scrub: verifies all of a shard's segments at a low rate, so that damage is found while other replicas
//! can still repair it.

use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use storage::{Offset, ReadError};
use uuid::Uuid;

use super::host::LogsHost;
use crate::data::host::AppendHost;

const LOGGER: &str = "broker::data::scrub";

/// The maximum delay before the first pass, so that it also runs on a broker that is restarted often.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(600);
/// The bytes charged to the rate limit for opening a segment.
const SEGMENT_COST_BYTES: usize = 16 << 10;

/// Verifies all segments immediately if recovery requires it, and then periodically until the shard closes,
/// unless the scrub rate is 0.
#[expect(clippy::disallowed_methods, reason = "the simulator calls `pass` directly")]
pub async fn run<H: LogsHost>(shard: Rc<H>) {
    if shard.store().needs_scrub() {
        broker_log::warn!(
            shard = shard.shard_id().0,
            "verifying all segments, because a retained journal file is unusable"
        );
        if pass(&*shard, 0, async |_| runtime::yield_now().await).await
            && let Err(error) = shard.store().finish_scrub().await
        {
            broker_log::warn!(%error, "cannot record that the segments are verified");
        }
    }
    let bytes_per_second = shard.config().log_scrub_bytes_per_second.0 as f64 / shard.shard_count() as f64;
    if bytes_per_second == 0.0 {
        return;
    }
    let pace =
        async |bytes: usize| runtime::sleep(Duration::from_secs_f64(bytes as f64 / bytes_per_second)).await;
    let interval = Duration::from_millis(shard.config().log_scrub_interval_ms.max(1));
    runtime::sleep(interval.min(FIRST_DELAY_MAX)).await;
    while !shard.is_closing() {
        // Start at a random partition, so that restarts do not starve the same ones.
        pass(&*shard, Uuid::new_v4().as_u64_pair().1 as usize, &pace).await;
        runtime::sleep(interval).await;
    }
}

/// Verifies all logs once, starting at index `first` and wrapping around. `pace` is awaited with the size of
/// each read. Returns false if a disk error or the shutdown has left segments unread.
pub async fn pass(shard: &impl AppendHost, first: usize, pace: impl AsyncFn(usize)) -> bool {
    let (mut ids, mut is_complete) = (shard.store().partitions(), true);
    let first = first % ids.len().max(1);
    ids.rotate_left(first);
    for id in ids {
        let mut from = Some(Offset::ZERO);
        while let Some((log, offset)) = shard.store().partition(&id).zip(from).filter(|_| !shard.is_closing())
        {
            from = log.verify_segment(offset, &pace).await.unwrap_or_else(|error| {
                broker_log::debug!(partition = %id, %error, "cannot scrub a log");
                is_complete &= !matches!(error, ReadError::Storage(_));
                None
            });
            pace(SEGMENT_COST_BYTES).await;
        }
    }
    is_complete && !shard.is_closing()
}
