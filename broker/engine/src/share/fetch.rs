//! One shard's part of a ShareFetch. It reads batches first, and then acquires the records that are still
//! available. The stored batches are sent without a copy.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_runtime::budget::Permit;
use bytes::Bytes;
use coord::coordinator::Now;
use coord::group::GroupCoordinator;
use coord::share::{AcquiredRange, Batch, FetchBudget, SharePartition};
use protocol::ErrorCode;
use protocol::records::iter_batches;
use protocol::wire::Few;
use storage::partition::AbortedTransaction;
use storage::{Offset, ReadError, ReadOutcome, TopicIdPartition, WakeSignal};

use super::ShareHost;
use super::hosted_partition::HostedSharePartition;
use super::table::attach;
use crate::coordinators::CoordinatorHost;
use crate::data::partitions::LeaderPartition;
use crate::data::read::BUDGET_TIMEOUT;
use crate::node::share_sessions::LockHolder;

/// The maximum number of reads per partition and pass. Redeliveries may be scattered, and the number of
/// skipped records is unbounded.
const READS_MAX: usize = 64;
/// How often a fetch that waits for `min_bytes` polls for released records.
const MIN_BYTES_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a download from tiered storage may delay the other partitions of a fetch.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_millis(100);

/// The records that a fetch acquired from one partition.
#[derive(Debug, Default)]
pub struct Delivery {
    /// The locked records.
    pub acquired: Vec<AcquiredRange>,
    /// The batches that contain the acquired records.
    pub slices: Few<Bytes>,
    /// The fencing token of the loaded share partition. Acquisition locks do not survive a reload.
    pub token: i64,
}

/// The state of a fetch, which is passed from shard to shard.
#[derive(Debug)]
pub struct ShareFetch {
    holder: Arc<LockHolder>,
    budget: FetchBudget,
    bytes_left: usize,
    /// The partitions with records or an error.
    pub results: Vec<(TopicIdPartition, Result<Delivery, ErrorCode>)>,
    /// The memory permits, which must be held until the records are sent.
    pub memory: Few<Permit>,
}

/// Batches from the log, with the aborted transactions that the group skips.
struct Read {
    from: i64,
    outcome: ReadOutcome,
    aborted: Vec<AbortedTransaction>,
    memory: Permit,
}

impl ShareFetch {
    /// See [`FetchBudget`] for the limits. The first batch may exceed `max_bytes`.
    pub fn new(
        holder: Arc<LockHolder>,
        max_records: i32,
        is_strict: bool,
        batch_size: i32,
        max_bytes: usize,
    ) -> Self {
        let budget = FetchBudget {
            holder: holder.id,
            records: max_records.into(),
            is_strict,
            batch_size: batch_size.into(),
            is_first_acquisition: true,
        };
        ShareFetch { holder, budget, bytes_left: max_bytes, results: Vec::new(), memory: Few::new() }
    }

    /// Returns whether the fetch has reached a limit or its session is closed.
    pub fn is_full(&self) -> bool {
        self.budget.records <= 0 || self.bytes_left == 0 || self.holder.is_closed()
    }

    /// Acquires records from this shard's partitions, in order.
    pub async fn acquire<H: ShareHost>(mut self, host: Rc<H>, partitions: Few<LeaderPartition>) -> Self {
        for partition in partitions {
            let mut delivery = Delivery::default();
            let outcome = match attach(&host, &self.holder, partition) {
                Ok(hosted) if hosted.next_acquirable(0).is_some() => {
                    self.acquire_from(&*host, &hosted, &mut delivery).await
                }
                other => other.map(drop),
            };
            match outcome {
                _ if !delivery.acquired.is_empty() => self.results.push((partition.id, Ok(delivery))),
                Err(code) => self.results.push((partition.id, Err(code))),
                Ok(()) => {}
            }
        }
        self
    }

    async fn acquire_from<H: ShareHost>(
        &mut self,
        host: &H,
        hosted: &HostedSharePartition<H::Disk>,
        delivery: &mut Delivery,
    ) -> Result<(), ErrorCode> {
        if self.is_full() || !hosted.may_acquire(&self.holder) {
            return Ok(());
        }
        let _guard = hosted.read_lock.lock().await;
        let mut from = 0;
        delivery.token = hosted.token.get();
        for _ in 0..READS_MAX {
            let Some(run) = hosted.next_acquirable(from).filter(|_| !self.is_full()) else { break };
            let read = match self.read(host, hosted, run).await {
                Ok(Some(read)) if hosted.refresh(host) && hosted.may_acquire(&self.holder) => read,
                // Retention may have deleted the records. The update below skips them.
                Ok(_) | Err(ReadError::OffsetOutOfRange { .. }) => break,
                Err(error) => return Err(error.code()),
            };
            from = read.outcome.next_offset.0;
            hosted.last_read_was_empty.set(from == read.from);
            if let Some(core) = hosted.core.borrow_mut().as_mut() {
                self.acquire_batches(core, read, delivery, CoordinatorHost::<GroupCoordinator>::now(host));
            }
        }
        hosted.update(host, |_| hosted.handoff_until.set(None));
        Ok(())
    }

    /// Reads the whole batches within `run`, or else the batch that contains its start. Returns `None` if a
    /// download is pending, memory is short, the response is full or the share partition is closed.
    async fn read<H: ShareHost>(
        &self,
        host: &H,
        hosted: &HostedSharePartition<H::Disk>,
        run: Range<i64>,
    ) -> Result<Option<Read>, ReadError> {
        let start = Offset(run.start);
        if hosted.log.is_downloading(start)
            && host.timeout(DOWNLOAD_TIMEOUT, hosted.log.wait_for_download(start)).await.is_none()
        {
            return Ok(None);
        }
        let reserve = async |bytes| match host.response_budget().try_acquire(bytes) {
            None => host.timeout(BUDGET_TIMEOUT, host.response_budget().acquire(bytes)).await,
            permit => permit,
        };
        let Some((end, is_read_committed)) =
            hosted.inspect(|core| (hosted.readable_end(core.config()), core.config().is_read_committed))
        else {
            return Ok(None);
        };
        let (log, from, upper) =
            (&hosted.log, Offset(run.start), Offset(run.end.min(run.start + self.budget.records)));
        let expected = log.available_bytes(from, upper, self.bytes_left)?;
        let expected = expected.max(log.oversized_batch_bytes(from, self.bytes_left).await);
        let Some(mut memory) = reserve(expected.max(1)).await else { return Ok(None) };
        let mut outcome = log.read(from, upper, self.bytes_left, false).await?;
        if outcome.bytes == 0 {
            outcome = log.read(from, Offset(end), 1, true).await?;
        }
        if outcome.bytes > self.bytes_left && !self.budget.is_first_acquisition
            || outcome.bytes == 0 && log.is_remote(from)
        {
            return Ok(None);
        }
        let aborted =
            if is_read_committed { log.aborted_transactions(from, &mut outcome).await? } else { Vec::new() };
        if outcome.bytes > expected {
            drop(memory);
            let Some(larger) = reserve(outcome.bytes).await else { return Ok(None) };
            memory = larger;
        }
        Ok(Some(Read { from: run.start, outcome, aborted, memory }))
    }

    fn acquire_batches(&mut self, core: &mut SharePartition, read: Read, delivery: &mut Delivery, now: Now) {
        let (Read { mut from, outcome, mut aborted, memory }, slices_before) = (read, delivery.slices.len());
        for slice in &outcome.slices {
            for batch in iter_batches(slice) {
                let batch = batch.expect("the log returns whole batches");
                let offsets = batch.base_offset()..batch.last_offset() + 1;
                let contains_batch = |transaction: &AbortedTransaction| {
                    transaction.producer_id.0 == batch.producer_id()
                        && transaction.first_offset.0 < offsets.end
                };
                let is_skipped = batch.is_control()
                    || batch.record_count() == 0
                    || batch.is_transactional() && aborted.iter().any(contains_batch);
                if batch.is_control() {
                    aborted.retain(|transaction| !contains_batch(transaction));
                }
                core.skip(from..if is_skipped { offsets.end } else { offsets.start });
                from = offsets.end;
                let offered = Batch { offsets, timestamp_ms: batch.max_timestamp() };
                if !is_skipped && core.acquire(&offered, &mut self.budget, &mut delivery.acquired, now) {
                    self.bytes_left = self.bytes_left.saturating_sub(batch.size());
                    delivery.slices.push(slice.slice_ref(batch.bytes()));
                }
            }
        }
        core.skip(from..outcome.next_offset.0);
        if delivery.slices.len() > slices_before {
            self.memory.push(memory);
        }
    }
}

/// Starts loading a partition that a session has added. This resolves the `latest` offset reset strategy even
/// if no fetch has capacity for the partition's records yet.
pub fn preload<H: ShareHost>(host: &Rc<H>, holder: &LockHolder, partition: LeaderPartition) {
    // A fetch reports the error.
    let _ = attach(host, holder, partition);
}

/// Waits until another pass over this shard's partitions may yield at least `min_bytes` of records, or an
/// error.
pub async fn wait<H: ShareHost>(
    host: Rc<H>,
    holder: Arc<LockHolder>,
    partitions: Few<LeaderPartition>,
    min_bytes: usize,
) {
    let signal = WakeSignal::new();
    while !holder.is_closed() {
        let mut bytes = 0;
        for partition in &partitions {
            let Ok(hosted) = attach(&host, &holder, *partition) else { return };
            if let Some(run) = hosted.next_acquirable(0).filter(|_| hosted.may_acquire(&holder)) {
                let end = hosted.log.offsets().high_watermark;
                bytes +=
                    hosted.log.available_bytes(Offset(run.start), end, min_bytes).unwrap_or(min_bytes).max(1);
            }
            match min_bytes {
                _ if bytes >= min_bytes.max(1) => return,
                ..=1 => hosted.add_waiter(&signal),
                _ => hosted.log.subscribe(&signal),
            }
        }
        if min_bytes <= 1 {
            return signal.wait().await;
        }
        host.timeout(MIN_BYTES_POLL_INTERVAL, signal.wait()).await;
    }
}
