//! Retries the append of a batch that exceeds a journal file.
//!
//! The store rejects such a batch until it has prepared the segment or a larger journal file, and a producer
//! without retries would lose it. Later batches for the partition wait behind it; other partitions do not.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use ahash::AHashMap;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use protocol::wire::Few;
use storage::{MonotonicMs, TopicIdPartition};
use tokio::sync::oneshot;

use super::append::{AppendOptions, AppendResult, PartitionAppend, try_append};
use super::host::AppendHost;

/// The backoff doubles within this range, because each attempt validates the batch again.
const RETRY_BACKOFF: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_secs(1);
/// How long after its arrival a batch is retried; below the clients' default request timeout.
const TIMEOUT_MS: i64 = 20_000;

type Acknowledgment = LocalBoxFuture<'static, Few<AppendResult>>;

struct WaitingBatch {
    append: PartitionAppend,
    options: AppendOptions,
    deadline_ms: MonotonicMs,
    appended: oneshot::Sender<Acknowledgment>,
}

/// The waiting batches of each partition that has a [`retry_loop`].
#[derive(Default)]
pub(super) struct WaitingBatches(RefCell<AHashMap<TopicIdPartition, VecDeque<WaitingBatch>>>);

/// Whether any batch is oversized, or must wait behind one that is.
pub(super) fn may_wait(host: &impl AppendHost, appends: &[PartitionAppend]) -> bool {
    let (waiting, limit) =
        (host.append_queue().oversized.0.borrow(), host.store().journaled_batch_bytes_max());
    appends.iter().any(|append| append.records.len() as u64 > limit || waiting.contains_key(&append.id))
}

/// Like `append_now`, with retries.
pub(super) fn append<H: AppendHost>(
    host: &Rc<H>,
    appends: Few<PartitionAppend>,
    options: AppendOptions,
) -> Acknowledgment {
    let deadline_ms = host.now_ms() + TIMEOUT_MS;
    let enqueue = |append: PartitionAppend| {
        let (id, (appended, receiver)) = (append.id, oneshot::channel());
        let mut waiting = host.append_queue().oversized.0.borrow_mut();
        let has_loop = waiting.contains_key(&id);
        waiting.entry(id).or_default().push_back(WaitingBatch { append, options, deadline_ms, appended });
        drop(waiting);
        if !has_loop {
            host.spawn(retry_loop(Rc::clone(host), id).boxed_local());
        }
        async { receiver.await.expect("every batch gets a result").await }
    };
    let results = join_all(appends.into_iter().map(enqueue));
    results.map(|results| results.into_iter().flatten().collect()).boxed_local()
}

/// Appends a partition's waiting batches in order, until none is left.
async fn retry_loop<H: AppendHost>(host: Rc<H>, id: TopicIdPartition) {
    let waiting = &host.append_queue().oversized.0;
    let next = || waiting.borrow_mut().get_mut(&id)?.pop_front();
    while let Some(WaitingBatch { append, options, deadline_ms, appended }) = next() {
        let mut backoff = *RETRY_BACKOFF.start();
        let acknowledgment = loop {
            host.store().wait_for_capacity().await;
            let is_premature = Cell::new(false);
            let attempt = try_append(&host, std::slice::from_ref(&append), options, &is_premature);
            if !is_premature.get() || host.now_ms() >= deadline_ms {
                break attempt;
            }
            host.sleep(backoff).await;
            backoff = (2 * backoff).min(*RETRY_BACKOFF.end());
        };
        drop(appended.send(acknowledgment.boxed_local()));
    }
    waiting.borrow_mut().remove(&id);
}
