//! The reads of one fetch request on the owning shard, and the wait for more data.
//!
//! Leaders and followers both serve reads, each up to its own high watermark. A leader may instead redirect a
//! consumer to a follower in its rack (KIP-392).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_runtime::budget::Permit;
use bytes::Bytes;
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::wire::Few;
use storage::disk::Disk;
use storage::{
    AbortedTransaction, LeaderEpoch, LogOffsets, Offset, PartitionLog, TopicIdPartition, WakeSignal,
};

use crate::data::host::DataHost;

/// How long a read waits for memory.
pub const BUDGET_TIMEOUT: Duration = Duration::from_secs(1);

/// A read of segments returns a few megabytes at most. It is repeated while the partition's limit has this
/// much room, because a distant reader, such as a mirror, gets only one response per round trip.
const BULK_READ_BYTES: usize = 4 << 20;

/// A consumer's `isolation.level`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Everything below the high watermark.
    ReadUncommitted,
    /// Everything below the last stable offset.
    ReadCommitted,
}

impl Isolation {
    /// From the wire: 1 is read_committed.
    pub fn from_wire(level: i8) -> Self {
        if level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    }

    /// The exclusive upper bound of the visible offsets.
    pub fn end(self, offsets: &LogOffsets) -> Offset {
        match self {
            Isolation::ReadUncommitted => offsets.high_watermark,
            Isolation::ReadCommitted => offsets.last_stable_offset,
        }
    }
}

/// One partition of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct PartitionRead {
    pub id: TopicIdPartition,
    /// The leader epoch in the metadata that the request was routed with.
    pub leader_epoch: LeaderEpoch,
    /// Whether this broker is the leader in that metadata.
    pub is_leader: bool,
    pub fetch_offset: i64,
    /// Epoch of the last record that the client has (KIP-595); -1: unknown.
    pub last_fetched_epoch: i32,
    pub max_bytes: usize,
}

impl PartitionRead {
    /// Returns the fetch offset if it is within the log. It may exceed the high watermark: a consumer that
    /// has read from a replica with a higher high watermark waits until this replica catches up.
    fn checked_offset(&self, offsets: &LogOffsets) -> Result<Offset, ErrorCode> {
        let from = Offset(self.fetch_offset);
        let is_in_range = offsets.log_start_offset <= from && from <= offsets.log_end_offset;
        is_in_range.then_some(from).ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)
    }
}

/// The result of reading one partition.
#[derive(Debug, Clone)]
pub struct ReadResult {
    /// Error, or `NONE`.
    pub error: ErrorCode,
    /// High watermark, or -1.
    pub high_watermark: i64,
    /// Last stable offset, or -1.
    pub last_stable_offset: i64,
    /// Log start offset, or -1.
    pub log_start_offset: i64,
    /// The epoch and end offset at which the client's log diverges from this one.
    pub diverging_epoch: Option<(i32, i64)>,
    /// The follower that the client should fetch from instead.
    pub preferred_read_replica: Option<BrokerId>,
    /// Whole batches.
    pub slices: Few<Bytes>,
    /// Bytes in `slices`.
    pub bytes: usize,
    /// The aborted transactions that overlap the batches. Set only for read_committed.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// Whether the requested records are still being downloaded from tiered storage.
    pub is_downloading: bool,
}

impl ReadResult {
    /// The result for a partition that could not be read.
    pub fn failed(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            preferred_read_replica: None,
            slices: Few::new(),
            bytes: 0,
            aborted: None,
            is_downloading: false,
        }
    }

    /// A successful result without records.
    fn empty(offsets: &LogOffsets) -> Self {
        Self {
            high_watermark: offsets.high_watermark.0,
            last_stable_offset: offsets.last_stable_offset.0,
            log_start_offset: offsets.log_start_offset.0,
            ..Self::failed(ErrorCode::NONE)
        }
    }

    /// Whether this result requires an immediate response.
    pub fn needs_immediate_response(&self) -> bool {
        self.error != ErrorCode::NONE
            || self.diverging_epoch.is_some()
            || self.preferred_read_replica.is_some()
    }

    /// Drops whole slices from the end until at most `max_bytes` are left.
    pub fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes {
            let Some(slice) = self.slices.pop() else { break };
            self.bytes -= slice.len();
        }
    }
}

/// Which partitions with data return at least one batch, even if it exceeds the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinOneBatch {
    /// No partition, because partitions on other shards exhaust the request's limit.
    Never,
    /// Only the first partition with data.
    First,
    /// Every partition, until the request's limit is reached.
    Each,
}

/// Limits of a whole request, or of a shard's part of it.
#[derive(Debug, Clone)]
pub struct ReadLimits {
    /// The size limit for all partitions together.
    pub max_bytes: usize,
    pub isolation: Isolation,
    /// The consumer's rack, if leaders select preferred read replicas.
    pub rack: Option<Arc<str>>,
    /// Which partitions yield a batch even if it exceeds the limits.
    pub min_one_batch: MinOneBatch,
}

/// The results of one shard's reads, and their memory permit. Hold the permit until the last slice is sent.
#[derive(Debug)]
pub struct ShardReads {
    /// In request order.
    pub results: Few<ReadResult>,
    /// Acquired from the budget of the reading shard.
    pub permit: Option<Permit>,
}

/// Reads the partitions like [`read_all`] if they have at most `shard_max_bytes` readable bytes in total.
/// Otherwise reads nothing, and returns an estimate of each partition's readable bytes.
pub async fn read_within<H: DataHost>(
    shard: Rc<H>,
    reads: Few<PartitionRead>,
    limits: ReadLimits,
    shard_max_bytes: usize,
) -> Result<ShardReads, Few<usize>> {
    let available =
        |read: &PartitionRead| ResolvedRead::new(&*shard, *read).available_bytes(limits.isolation);
    let available: Few<usize> = reads.iter().map(|read| available(read).unwrap_or(0)).collect();
    match available.iter().sum::<usize>() <= shard_max_bytes {
        true => Ok(read_all(shard, reads, limits).await),
        false => Err(available),
    }
}

/// Reads the partitions in order.
///
/// The data is charged to the shard's memory budget first. If no memory is available within
/// [`BUDGET_TIMEOUT`], the results are empty. Without the timeout, two requests that each hold memory of one
/// shard and wait for another's would deadlock.
pub async fn read_all<H: DataHost>(
    shard: Rc<H>,
    reads: Few<PartitionRead>,
    limits: ReadLimits,
) -> ShardReads {
    let mut resolved: Few<_> = reads.into_iter().map(|read| ResolvedRead::new(&*shard, read)).collect();
    if let Some(rack) = &limits.rack {
        resolved.iter_mut().for_each(|resolved| resolved.select_read_replica(&*shard, rack));
    }
    let reads_nothing = limits.max_bytes == 0 && limits.min_one_batch == MinOneBatch::Never;
    let permit = match if reads_nothing { 0 } else { available_bytes(&resolved, &limits) } {
        0 => None,
        bytes => {
            let bytes = bytes.max(oversized_batch_bytes(&resolved, &limits).await);
            shard.timeout(BUDGET_TIMEOUT, shard.budget().acquire(bytes)).await
        }
    };
    let has_memory = permit.is_some();
    let mut results = Few::with_capacity(resolved.len());
    let mut remaining = if has_memory { limits.max_bytes } else { 0 };
    let mut at_least_one = has_memory && limits.min_one_batch != MinOneBatch::Never;
    for resolved in &resolved {
        let max_bytes = resolved.read.max_bytes.min(remaining);
        let result = match resolved.read(&*shard, limits.isolation, max_bytes, at_least_one).await {
            Ok(result) => result,
            Err(error) => ReadResult::failed(error),
        };
        if !resolved.read.is_leader {
            shard.metrics().follower_bytes_out.add(result.bytes as u64);
        }
        remaining = remaining.saturating_sub(result.bytes);
        if result.bytes == 0
            && max_bytes < resolved.read.max_bytes
            && !at_least_one
            && resolved.is_cold(limits.isolation)
        {
            // The remaining limit is smaller than a batch. Each further partition would need a disk read to
            // find that out.
            remaining = 0;
        }
        at_least_one &= result.bytes == 0 || (limits.min_one_batch == MinOneBatch::Each && remaining > 0);
        results.push(result);
    }
    ShardReads { results, permit }
}

/// The readable bytes of all partitions, capped at the size limit. A limit of 0 counts as 1.
fn available_bytes<D: Disk>(resolved: &[ResolvedRead<D>], limits: &ReadLimits) -> usize {
    let cap = limits.max_bytes.max(1);
    let mut available = 0;
    for resolved in resolved {
        available += resolved.available_bytes(limits.isolation).unwrap_or(0);
        if available >= cap {
            return cap;
        }
    }
    available
}

/// The size of the largest batch that may have to be read from disk although it exceeds the limits, or 0.
/// Cached batches do not count, because readers share them.
async fn oversized_batch_bytes<D: Disk>(resolved: &[ResolvedRead<D>], limits: &ReadLimits) -> usize {
    let partitions = match limits.min_one_batch {
        MinOneBatch::Never => 0,
        MinOneBatch::First => 1,
        MinOneBatch::Each => usize::MAX,
    };
    let mut largest = 0;
    for ResolvedRead { read, log, .. } in
        resolved.iter().filter(|partition| partition.is_cold(limits.isolation)).take(partitions)
    {
        if let Some(log) = log {
            let max_bytes = read.max_bytes.min(limits.max_bytes);
            largest = largest.max(log.oversized_batch_bytes(Offset(read.fetch_offset), max_bytes).await);
        }
    }
    largest
}

/// One partition of a fetch with its log, which is looked up once.
struct ResolvedRead<D: Disk> {
    read: PartitionRead,
    log: Option<PartitionLog<D>>,
    /// The follower that the client is redirected to.
    preferred_read_replica: Option<BrokerId>,
}

impl<D: Disk> ResolvedRead<D> {
    fn new(shard: &impl DataHost<Disk = D>, read: PartitionRead) -> Self {
        Self { read, log: shard.store().partition(&read.id), preferred_read_replica: None }
    }

    /// On the leader, selects a follower in the consumer's rack that has the fetch offset.
    fn select_read_replica(&mut self, shard: &impl DataHost<Disk = D>, rack: &str) {
        let Some(log) = self.log.as_ref().filter(|log| self.read.is_leader && log.is_replicated()) else {
            return;
        };
        let Ok(from) = self.read.checked_offset(&log.offsets()) else { return };
        let Some(replica) = shard.replicas().get(&self.read.id) else { return };
        let image = shard.image();
        let rack_of = |id| image.broker(id).filter(|broker| !broker.fenced)?.rack.as_deref();
        self.preferred_read_replica = replica.preferred_read_replica(from, rack, rack_of, shard.now_ms());
        if self.preferred_read_replica.is_some() {
            shard.metrics().preferred_read_replicas.increment();
        }
    }

    /// The readable bytes; `None` for a redirect, a missing or unreadable log, or an offset out of range.
    fn available_bytes(&self, isolation: Isolation) -> Option<usize> {
        if self.preferred_read_replica.is_some() {
            return None;
        }
        let log = self.log.as_ref()?;
        let offsets = log.offsets();
        let from = self.read.checked_offset(&offsets).ok()?;
        log.available_bytes(from, isolation.end(&offsets), self.read.max_bytes.max(1)).ok()
    }

    /// Whether the partition has readable data that is not in memory.
    fn is_cold(&self, isolation: Isolation) -> bool {
        self.log.as_ref().is_some_and(|log| !log.is_in_memory(Offset(self.read.fetch_offset)))
            && self.available_bytes(isolation).is_some_and(|bytes| bytes > 0)
    }

    async fn read(
        &self,
        shard: &impl DataHost<Disk = D>,
        isolation: Isolation,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadResult, ErrorCode> {
        let read = &self.read;
        let log = self.log.as_ref().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let offsets = log.offsets();
        let mut result = ReadResult::empty(&offsets);
        if self.preferred_read_replica.is_some() {
            return Ok(ReadResult { preferred_read_replica: self.preferred_read_replica, ..result });
        }
        result.diverging_epoch = find_diverging_epoch(log, read)?;
        if result.diverging_epoch.is_some() {
            return Ok(result);
        }
        if log.is_unverified() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let from = read.checked_offset(&offsets)?;
        let end = isolation.end(&offsets);
        result.is_downloading = log.is_downloading(from);
        // Even with a limit of zero, a remote read reports a failed download.
        if from < end && (max_bytes > 0 || at_least_one || log.is_remote(from)) {
            let truncations = log.truncations_and_repairs();
            let mut outcome =
                log.read(from, end, max_bytes, at_least_one).await.map_err(|error| error.code())?;
            if max_bytes > BULK_READ_BYTES && log.truncations_and_repairs() == truncations {
                Box::pin(extend_read(log, &mut outcome, end, max_bytes)).await;
            }
            if matches!(isolation, Isolation::ReadCommitted) {
                let aborted = log.aborted_transactions(from, &mut outcome).await;
                result.aborted = Some(aborted.map_err(|error| error.code())?);
            }
            result.bytes = outcome.bytes;
            result.slices = outcome.slices;
        } else if from >= end && self.is_stale_leader(shard) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(result)
    }

    /// Whether this broker is a stale leader of the partition, so that another broker may have newer records.
    fn is_stale_leader(&self, shard: &impl DataHost<Disk = D>) -> bool {
        let is_replicated = self.log.as_ref().is_some_and(PartitionLog::is_replicated);
        is_replicated && shard.replicas().get(&self.read.id).is_some_and(|replica| replica.is_stale_leader())
    }

    /// Whether the partition is replicated, and was deleted or has changed its leader epoch since the request
    /// was routed.
    fn is_outdated(&self, shard: &impl DataHost<Disk = D>) -> bool {
        let is_replicated = self.log.as_ref().is_some_and(PartitionLog::is_replicated);
        is_replicated && {
            let image = shard.image();
            let partition = image.partition(self.read.id);
            partition.is_none_or(|partition| partition.leader_epoch != self.read.leader_epoch)
        }
    }
}

/// Continues a short read. An error is left to the next fetch.
async fn extend_read<D: Disk>(
    log: &PartitionLog<D>,
    read: &mut storage::ReadOutcome,
    end: Offset,
    max_bytes: usize,
) {
    let truncations = log.truncations_and_repairs();
    while read.bytes > 0 && read.next_offset < end && read.bytes + BULK_READ_BYTES < max_bytes {
        match log.read(read.next_offset, end, max_bytes - read.bytes, false).await {
            Ok(more) if more.bytes > 0 && log.truncations_and_repairs() == truncations => {
                read.slices.extend(more.slices);
                (read.bytes, read.next_offset) = (read.bytes + more.bytes, more.next_offset);
            }
            _ => return,
        }
    }
}

/// Detects log divergence (KIP-595): if the client's last fetched epoch ends earlier in this log, the client
/// has records that this log lacks. Divergence cannot be determined for an unknown epoch, which yields
/// OFFSET_OUT_OF_RANGE, as does an offset below the log start.
fn find_diverging_epoch<D: Disk>(
    log: &PartitionLog<D>,
    read: &PartitionRead,
) -> Result<Option<(i32, i64)>, ErrorCode> {
    if read.last_fetched_epoch < 0 {
        return Ok(None);
    }
    let epoch_if_leader = read.is_leader.then_some(read.leader_epoch);
    let found = log.end_offset_for_epoch(LeaderEpoch(read.last_fetched_epoch), epoch_if_leader);
    let (epoch, end) = found.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
    if read.fetch_offset < log.offsets().log_start_offset.0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let diverges = epoch.0 < read.last_fetched_epoch || end.0 < read.fetch_offset;
    Ok(diverges.then_some((epoch.0, end.0)))
}

/// Waits until the partitions have at least `min_bytes` readable bytes in total, or one of them becomes
/// unreadable or changes its leader.
pub async fn wait_for_bytes<H: DataHost>(
    shard: Rc<H>,
    reads: Few<PartitionRead>,
    isolation: Isolation,
    min_bytes: usize,
) {
    let signal = WakeSignal::new();
    let resolved: Few<_> = reads.into_iter().map(|read| ResolvedRead::new(&*shard, read)).collect();
    loop {
        let mut available = 0;
        for resolved in &resolved {
            // Subscribe before checking, so that no wakeup is missed.
            if let Some(log) = &resolved.log {
                log.subscribe(&signal);
            }
            let is_stale = resolved.is_outdated(&*shard) || resolved.is_stale_leader(&*shard);
            let Some(bytes) = resolved.available_bytes(isolation).filter(|_| !is_stale) else { return };
            available += bytes;
            if available >= min_bytes {
                return;
            }
        }
        signal.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::PartitionId;
    use uuid::Uuid;

    #[test]
    fn a_fetch_offset_may_exceed_the_high_watermark_but_not_the_log_end() {
        let offsets = LogOffsets {
            log_start_offset: Offset(10),
            log_end_offset: Offset(30),
            durable_end_offset: Offset(30),
            high_watermark: Offset(20),
            last_stable_offset: Offset(20),
        };
        let from = |fetch_offset| {
            let id = TopicIdPartition::new(Uuid::nil(), PartitionId(0));
            let (leader_epoch, last_fetched_epoch) = (LeaderEpoch(0), -1);
            let read = PartitionRead {
                id,
                leader_epoch,
                is_leader: true,
                fetch_offset,
                last_fetched_epoch,
                max_bytes: 1,
            };
            read.checked_offset(&offsets)
        };
        for offset in [10, 20, 25, 30] {
            assert_eq!(from(offset), Ok(Offset(offset)));
        }
        for offset in [-1, 9, 31] {
            assert_eq!(from(offset), Err(ErrorCode::OFFSET_OUT_OF_RANGE), "{offset}");
        }
    }
}
