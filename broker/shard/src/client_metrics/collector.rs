//! The queue between the shards and the console thread, which owns the [`Store`]. That thread has a low
//! priority, so shards share no lock with it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker_config::Config;
use broker_runtime::metrics::Samples;
use broker_runtime::{clock, timeout};
use coord::client_metrics::{Admission, Rejection, RequestedMetrics};
use coord::security::Principal;
use protocol::ErrorCode;
use tokio::sync::{Semaphore, mpsc, oneshot};
use uuid::Uuid;

use super::store::{Push, Store};

/// The queue's capacity, unless the largest allowed push is larger.
const QUEUE_BYTES: u32 = 8 << 20;
/// The minimum size that a queued push is charged for.
const PUSH_BYTES_MIN: u32 = 8 << 10;
/// How long a PushTelemetry response waits for its push to be decoded. The wait delays later responses on the
/// same connection.
const DECODE_TIMEOUT: Duration = Duration::from_millis(100);

type Job = Box<dyn FnOnce(&mut Store) + Send>;

/// The console thread's end of the queue.
pub type Jobs = mpsc::UnboundedReceiver<Job>;

/// The sending end of the queue, shared by all shards of a node.
pub struct Collector {
    admission: Mutex<Admission>,
    jobs: mpsc::UnboundedSender<Job>,
    /// One permit per byte of free queue capacity.
    queue_bytes: Arc<Semaphore>,
    dropped_instance_limit: AtomicU64,
    dropped_queue_full: AtomicU64,
}

impl Collector {
    /// Returns both ends of the queue.
    pub fn new(config: &Config) -> (Arc<Collector>, Jobs) {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let collector = Collector {
            admission: Mutex::new(Admission::new(config.client_metrics_max_instances as usize)),
            jobs,
            queue_bytes: Arc::new(Semaphore::new(
                QUEUE_BYTES.max(config.telemetry_max_bytes.unsigned_abs()) as usize
            )),
            dropped_instance_limit: AtomicU64::new(0),
            dropped_queue_full: AtomicU64::new(0),
        };
        (Arc::new(collector), receiver)
    }

    /// See [`Admission::admit`].
    pub fn admit(
        &self,
        id: Uuid,
        principal: &Principal,
        requested: &RequestedMetrics,
        is_terminating: bool,
    ) -> Result<(), Rejection> {
        let mut admission = self.admission.lock().expect("a panic aborts the broker");
        let outcome = admission.admit(id, principal, requested, is_terminating, clock::monotonic_ms());
        if outcome == Err(Rejection::TooManyInstances) {
            self.dropped_instance_limit.fetch_add(1, Ordering::Relaxed);
        }
        outcome
    }

    /// Queues a push. A dropped push is not reported as an error: values are cumulative, and most errors make
    /// a client stop pushing permanently.
    pub async fn submit(&self, push: Push) -> Result<(), ErrorCode> {
        let bytes = u32::try_from(push.payload.len()).unwrap_or(u32::MAX).max(PUSH_BYTES_MIN);
        let Ok(permit) = Arc::clone(&self.queue_bytes).try_acquire_many_owned(bytes) else {
            self.dropped_queue_full.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        };
        let ingested = self.with_store(move |store| {
            let _queued = permit;
            store.ingest(push, clock::monotonic_ms())
        });
        timeout(DECODE_TIMEOUT, ingested).await.flatten().unwrap_or(Ok(()))
    }

    /// Builds the page `/metrics/clients`. Returns `None` if the console thread has exited.
    pub async fn metrics_page(&self) -> Option<super::Page> {
        let mut broker_samples = Samples::default();
        for (reason, count) in
            [("instance_limit", &self.dropped_instance_limit), ("queue_full", &self.dropped_queue_full)]
        {
            let help = "Pushes that were dropped without being decoded.";
            broker_samples.counter(
                "broker_client_metrics_dropped_pushes_total",
                help,
                &[("reason", reason)],
                count.load(Ordering::Relaxed),
            );
        }
        self.with_store(|store| store.to_page(broker_samples)).await
    }

    /// A JSON array of [`super::InstanceReport`]: the instance with this id and its series, or all instances
    /// if the id is empty.
    pub async fn report(&self, id: String) -> Option<Vec<u8>> {
        let report = move |store: &mut Store| {
            let id = Some(id.as_str()).filter(|id| !id.is_empty());
            serde_json::to_vec(&store.report(id, clock::monotonic_ms())).expect("a report is serializable")
        };
        self.with_store(report).await
    }

    /// Runs `job` on the console thread. Returns `None` if that thread has exited.
    async fn with_store<R: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Store) -> R + Send + 'static,
    ) -> Option<R> {
        let (reply, result) = oneshot::channel();
        self.jobs.send(Box::new(|store| drop(reply.send(job(store))))).ok()?;
        result.await.ok()
    }
}
