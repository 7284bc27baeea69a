//! Retries the append of a batch that exceeds a journal file.
//!
//! The store rejects such a batch until it has prepared the segment or a larger journal file, and a producer
//! without retries would lose it. Later batches for the partition wait behind it; other partitions do not.
//!
//! A transactional batch is rejected instead: its transaction could end during the wait, and its producer
//! always retries.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use ahash::AHashMap;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join, join_all};
use protocol::wire::Few;
use storage::{MonotonicMs, TopicIdPartition};
use tokio::sync::oneshot;

use super::append::{AppendOptions, AppendResult, Deferred, PartitionAppend, try_append};
use super::host::AppendHost;

/// The backoff doubles within this range, because each attempt may recompress the batch.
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

impl WaitingBatches {
    pub(super) fn contains(&self, id: TopicIdPartition) -> bool {
        let waiting = self.0.borrow();
        !waiting.is_empty() && waiting.contains_key(&id)
    }
}

/// Retries the deferred batches of a request, and replaces their results in `first_attempt`.
pub(super) fn retry<H: AppendHost>(
    host: &Rc<H>,
    first_attempt: Acknowledgment,
    deferred: Vec<Deferred>,
    options: AppendOptions,
) -> Acknowledgment {
    let deadline_ms = host.now_ms() + TIMEOUT_MS;
    let enqueue = |Deferred { index, append }| {
        let (id, (appended, receiver)) = (append.id, oneshot::channel());
        let mut waiting = host.append_queue().oversized.0.borrow_mut();
        let has_loop = waiting.contains_key(&id);
        waiting.entry(id).or_default().push_back(WaitingBatch { append, options, deadline_ms, appended });
        drop(waiting);
        if !has_loop {
            host.spawn(retry_loop(Rc::clone(host), id).boxed_local());
        }
        async move { (index, receiver.await.expect("every batch gets a result").await) }
    };
    let retries = join_all(deferred.into_iter().map(enqueue));
    Box::pin(async move {
        let (mut results, retries) = join(first_attempt, retries).await;
        for (index, retried) in retries {
            results[index] = retried[0].clone();
        }
        results
    })
}

/// Appends a partition's waiting batches in order, until none is left.
async fn retry_loop<H: AppendHost>(host: Rc<H>, id: TopicIdPartition) {
    let waiting = &host.append_queue().oversized.0;
    let next = || waiting.borrow_mut().get_mut(&id)?.pop_front();
    while let Some(WaitingBatch { mut append, options, deadline_ms, appended }) = next() {
        let mut backoff = *RETRY_BACKOFF.start();
        let acknowledgment = loop {
            host.store().wait_for_capacity().await;
            let mut deferred = Vec::new();
            let attempt = try_append(&host, &[append], options, &|_| false, &mut deferred);
            match deferred.pop() {
                Some(premature) if host.now_ms() < deadline_ms => append = premature.append,
                _ => break attempt,
            }
            host.sleep(backoff).await;
            backoff = (2 * backoff).min(*RETRY_BACKOFF.end());
        };
        drop(appended.send(acknowledgment.boxed_local()));
    }
    waiting.borrow_mut().remove(&id);
}
