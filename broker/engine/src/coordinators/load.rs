//! Loads a coordinator by replaying its partition when this broker becomes the leader. The replay yields
//! regularly, so that it does not block the shard.

use std::rc::Rc;
use std::time::Duration;

use coord::coordinator::{Coordinator, CoordinatorRecord};
use coord::planted::PlantedBug;
use futures::FutureExt;
use protocol::records::{self, BatchError, BatchView, RecordIter};
use storage::{MonotonicMs, ReadError};

use super::decide::decide;
use super::host::CoordinatorHost;
use super::hosted::{Partition, PartitionState};
use super::marker;
use crate::data::append::DECOMPRESSED_BATCH_BYTES_MAX;
use crate::data::append_queue::AppendQueue;
use crate::replication::Host;

const LOGGER: &str = "broker::coordinators::load";

/// The size limit of each read. A larger first batch is read whole.
const READ_BYTES: usize = 1 << 20;
/// The replay yields after this many bytes of records.
const YIELD_INTERVAL_BYTES: usize = 128 << 10;

/// The initial backoff between load attempts. It doubles after each failure.
const RETRY_BACKOFF_MIN: Duration = Duration::from_secs(1);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Why a partition cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("read failed: {0}")]
    Read(#[from] ReadError),
    #[error("corrupt record batch: {0}")]
    Batch(#[from] BatchError),
    #[error("offset {offset}: {error}; the record may have been written by a newer broker version")]
    Record { offset: i64, error: String },
}

impl LoadError {
    /// Whether a retry may succeed, for example when file descriptors are available again, or after a repair.
    fn is_retriable(&self) -> bool {
        matches!(
            self,
            LoadError::Read(
                ReadError::Storage(_)
                    | ReadError::Missing { .. }
                    | ReadError::Offline(_)
                    | ReadError::Loading
            )
        )
    }
}

/// Statistics of loading one or more partitions.
#[derive(Debug, Default, Clone, Copy)]
pub struct LoadReport {
    /// Partitions that could not be loaded.
    pub failed: usize,
    /// Records that were replayed.
    pub records: u64,
    /// The total size of the replayed batches.
    pub bytes: u64,
    pub duration: Duration,
}

/// Spawns a task that loads the partitions sequentially. A failure is logged, and leaves its partition
/// without a coordinator; retriable failures are retried in the background.
pub(crate) fn spawn<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partitions: Vec<Rc<Partition<H, C>>>,
) {
    if !partitions.is_empty() {
        host.spawn(load_all(Rc::clone(host), partitions).boxed_local());
    }
}

async fn load_all<H: CoordinatorHost<C>, C: Coordinator>(host: Rc<H>, partitions: Vec<Rc<Partition<H, C>>>) {
    let start_ms = host.now_ms();
    let mut total = LoadReport::default();
    for partition in &partitions {
        match try_load(&host, partition).await {
            Ok(loaded) => {
                total.records += loaded.records;
                total.bytes += loaded.bytes;
            }
            Err(error) => {
                total.failed += 1;
                if error.is_retriable() {
                    host.spawn(retry_load(Rc::clone(&host), Rc::clone(partition)).boxed_local());
                }
            }
        }
    }
    total.duration = elapsed_since(&*host, start_ms);
    host.on_loaded(&partitions, &total);
}

/// Retries a failed load with backoff, while the error is retriable and the partition is still hosted.
async fn retry_load<H: CoordinatorHost<C>, C: Coordinator>(host: Rc<H>, partition: Rc<Partition<H, C>>) {
    let mut backoff = RETRY_BACKOFF_MIN;
    loop {
        host.sleep(backoff).await;
        if host.is_closing() || !host.coordinators().is_current(&partition) {
            return;
        }
        *partition.state.borrow_mut() = PartitionState::Loading;
        match try_load(&host, &partition).await {
            Ok(_) => {
                broker_log::info!(
                    topic = C::TOPIC,
                    partition = partition.index,
                    "coordinator loaded after an earlier failure"
                );
                return;
            }
            Err(error) if !error.is_retriable() => return,
            Err(_) => backoff = (2 * backoff).min(RETRY_BACKOFF_MAX),
        }
    }
}

/// Makes one attempt to load. On failure, logs the error and marks the partition as failed.
async fn try_load<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Rc<Partition<H, C>>,
) -> Result<LoadReport, LoadError> {
    let start_ms = host.now_ms();
    let outcome = load(host, partition).await;
    if let Err(error) = &outcome {
        broker_log::error!(
            topic = C::TOPIC,
            partition = partition.index,
            %error,
            "cannot load coordinator; its clients get COORDINATOR_NOT_AVAILABLE"
        );
        *partition.state.borrow_mut() = PartitionState::Failed;
    }
    host.coordinators().metrics.record_load(elapsed_since(&**host, start_ms));
    outcome
}

fn elapsed_since(host: &impl Host, start_ms: MonotonicMs) -> Duration {
    Duration::from_millis(u64::try_from(host.now_ms() - start_ms).unwrap_or(0))
}

async fn load<H: CoordinatorHost<C>, C: Coordinator>(
    host: &Rc<H>,
    partition: &Rc<Partition<H, C>>,
) -> Result<LoadReport, LoadError> {
    // Batches that this broker has just appended as a follower are not readable until their journal commit
    // has started.
    host.store().all_durable().await.map_err(ReadError::from)?;
    let mut coordinator = host.new_coordinator();
    let loaded = match host.replicas().planted().has(PlantedBug::CoordinatorNotLoaded) {
        true => LoadReport::default(),
        false => replay_log(&**host, partition, &mut coordinator).await?,
    };
    let partition = Rc::clone(partition);
    let activated = AppendQueue::call(host, move |host| {
        if !host.coordinators().is_current(&partition) {
            // Leadership was lost, and possibly regained, during the load.
            return;
        }
        // Responses depend on the replayed records, so they must wait until those are committed too.
        partition.last_appended.replace(partition.log.uncommitted_tail());
        decide(host, &partition, &mut coordinator, None, C::on_loaded);
        for event in partition.take_deferred_events() {
            decide(host, &partition, &mut coordinator, None, event);
        }
        *partition.state.borrow_mut() = PartitionState::Active(Box::new(coordinator));
    });
    activated.await;
    Ok(loaded)
}

/// Replays the whole log. There are no concurrent appends, because the coordinator is its only writer.
async fn replay_log<H: CoordinatorHost<C>, C: Coordinator>(
    host: &H,
    partition: &Partition<H, C>,
    coordinator: &mut C,
) -> Result<LoadReport, LoadError> {
    let log = partition.log.log();
    let mut loaded = LoadReport::default();
    let mut bytes_since_yield = 0;
    let mut next = log.offsets().log_start_offset;
    let end = log.offsets().log_end_offset;
    while next < end {
        let read = log.read(next, end, READ_BYTES, true).await?;
        for slice in &read.slices {
            for batch in records::iter_batches(slice) {
                let batch = batch?;
                batch.check_crc()?;
                loaded.bytes += batch.size() as u64;
                bytes_since_yield += batch.size();
                if batch.is_control() {
                    if !host.replicas().planted().has(PlantedBug::LoadSkipsMarkers) {
                        marker::replay(&batch, coordinator);
                    }
                } else {
                    let (records, bytes) = replay_records(&batch, coordinator)?;
                    bytes_since_yield += bytes.saturating_sub(batch.size());
                    loaded.records += records;
                }
                if bytes_since_yield >= YIELD_INTERVAL_BYTES {
                    bytes_since_yield = 0;
                    host.yield_now().await;
                }
            }
        }
        if read.next_offset <= next {
            // The rest of the log was removed by compaction.
            break;
        }
        next = read.next_offset;
    }
    Ok(loaded)
}

/// Replays a batch that is not a control batch. Returns the number of records, and their uncompressed size.
pub(crate) fn replay_records<C: Coordinator>(
    batch: &BatchView<'_>,
    coordinator: &mut C,
) -> Result<(u64, usize), LoadError> {
    let (payload, mut count) = (records::decompress(batch, DECOMPRESSED_BATCH_BYTES_MAX)?, 0);
    for record in RecordIter::new(batch, &payload) {
        let record = record?;
        let decoded = C::Record::decode(record.key.unwrap_or_default(), record.value)
            .map_err(|error| LoadError::Record { offset: record.offset, error: error.to_string() })?;
        match batch.is_transactional() {
            true => coordinator.replay_in_transaction(&decoded, batch.producer_id()),
            false => coordinator.replay(&decoded),
        }
        count += 1;
    }
    Ok((count, payload.len()))
}
