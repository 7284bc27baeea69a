//! Appends fetched batches at their source offsets.
//!
//! A batch's source epoch is in the metadata before the batch is in the log, so that any later leader can
//! verify the log. The partitions of a response wait for their epochs together.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coord::metadata::mirror::{FirstCopy, LeaderEvent, MirrorPartition, Problem, SourceEpoch};
use coord::mirror::ProducerIdMap;
use coord::mirror::batches::{self, ConvertError};
use coord::planted::PlantedBug;
use protocol::records::{
    BatchView, EndTxnMarker, Origin, ValidatedBatch, end_txn_marker, fill_gap, iter_batches,
};
use storage::{ActiveProducer, AppendContext, LeaderEpoch, Offset};
use uuid::Uuid;

use super::fetcher::{Entry, Failure, Fetcher};
use super::partition::{Partition, may_be_compacted};
use super::verify::{Confirmation, confirm, source_compacts, unreadable};
use super::{reports, ticks_ms};
use crate::data::leader_log::LeaderLog;
use crate::mirror::MirrorHost;
use crate::mirror::source::FetchedPartition;
use crate::replication::LeaderAppendError;

/// The bytes that are appended before other tasks run.
const SLICE_BYTES: usize = 256 << 10;
/// How long a response waits without progress for the controller or the store, before it is dropped.
const BLOCKED_TICKS_MAX: i64 = 2;

/// Whether the source compacts each topic whose policy was queried for this fetch.
type Policies = BTreeMap<Uuid, Result<bool, Problem>>;

/// Why appending has paused.
enum Pause {
    Done,
    /// Other tasks have their turn, or the store needs capacity.
    Yield,
    /// The source's cleanup policy is needed, to decide whether a gap is due to compaction.
    Policy(Rc<Partition>),
    /// The metadata must show this event first.
    Report(LeaderEvent),
    /// The store is making room for the batch.
    Premature(LeaderAppendError),
}

/// A response that is not completely appended.
struct Pending {
    data: FetchedPartition,
    /// Whether the response continues a log that had no records, so that it cannot have missed a tombstone.
    is_first: bool,
    reported: Option<LeaderEvent>,
}

impl<H: MirrorHost> Fetcher<H> {
    pub(super) async fn append_all(&mut self, fetched: Vec<FetchedPartition>) {
        let (host, mut pending) = (Rc::clone(&self.host), Vec::new());
        for data in fetched {
            match self.check_response(&data).await {
                Ok(Some(is_first)) => pending.push(Pending { data, is_first, reported: None }),
                Ok(None) => {}
                Err(failure) => self.fail(data.id, failure),
            }
        }
        let (mut scratch, mut slice_bytes, mut policies) = (Vec::new(), 0, Policies::new());
        let (mut progress_ms, mut backoff) = (host.now_ms(), Duration::from_millis(1));
        while !pending.is_empty() {
            let is_overdue = host.now_ms() - progress_ms > ticks_ms(&*host, BLOCKED_TICKS_MAX);
            let bytes_before = self.window_bytes;
            for mut response in std::mem::take(&mut pending) {
                let id = response.data.id;
                let pause = loop {
                    match self.append_slice(&mut response, &policies, &mut scratch, &mut slice_bytes) {
                        Ok(Pause::Yield) => {
                            slice_bytes = 0;
                            storage::wake::yield_now().await;
                            host.store().wait_for_capacity().await;
                        }
                        Ok(Pause::Policy(partition)) => {
                            let compacts = source_compacts(&self.link, &partition).await;
                            policies.insert(partition.id.topic_id, compacts);
                        }
                        pause => break pause,
                    }
                };
                let Some(partition) = self.entries.get(&id).map(|entry| &entry.partition) else { continue };
                match pause {
                    Ok(Pause::Done | Pause::Yield | Pause::Policy(_)) => self.succeed(id),
                    Ok(Pause::Report(event)) if response.reported.as_ref() != Some(&event) => {
                        reports::send(&*host, partition, event.clone());
                        pending.push(Pending { reported: Some(event), ..response });
                    }
                    Ok(_) if !is_overdue => pending.push(response),
                    Ok(Pause::Report(_)) => {
                        let cause = "the controller has not recorded the copy's progress";
                        self.fail(id, partition.append_problem(cause).into());
                    }
                    Ok(Pause::Premature(error)) => self.fail(id, partition.append_problem(error).into()),
                    Err(failure) => self.fail(id, failure),
                }
            }
            if self.window_bytes > bytes_before {
                (progress_ms, backoff) = (host.now_ms(), Duration::from_millis(1));
            }
            if !pending.is_empty() {
                host.sleep(backoff).await;
                backoff = (backoff * 2).min(host.mirrors().tick / 20);
            }
        }
    }

    /// Completes the verification if necessary, and notes the source's offsets. Returns whether the log has no
    /// records, or `None` if nothing can be appended yet.
    async fn check_response(&mut self, data: &FetchedPartition) -> Result<Option<bool>, Failure> {
        let Some(entry) = self.entries.get(&data.id).filter(|entry| entry.position.is_some()) else {
            return Ok(None);
        };
        let partition = &entry.partition;
        if !partition.is_verified.get() {
            match confirm(&*self.host, &self.link, entry, data).await? {
                Confirmation::Confirmed => {}
                Confirmation::Pending => return Ok(None),
                Confirmation::Earlier(offset) => {
                    self.entries.entry(data.id).and_modify(|entry| entry.probe = offset);
                    self.seek(data.id, Some(offset));
                    return Ok(None);
                }
            }
        }
        let log = writable_log(&*self.host, entry)?;
        partition.is_verified.set(true);
        partition.point_ms.set(self.point_ms);
        partition.source_start.set(Some(data.log_start_offset));
        partition.source_end.set(Some(data.high_watermark).filter(|end| end.0 >= 0));
        let is_first = log.log().offsets().log_start_offset >= entry.end;
        if is_first || partition.caught_up_ms.get().is_none() {
            partition.caught_up_ms.set(Some(self.received_ms));
        }
        if is_first {
            let oldest = iter_batches(&data.records).flatten().find(|batch| batch.record_count() > 0);
            let oldest_ms = oldest.map_or(0, |batch| batch.max_timestamp().min(self.received_ms).max(0));
            let (broker, epoch) = (self.leader, entry.source_epoch);
            partition.first_copy.set(Some(FirstCopy { broker, epoch, oldest_ms }));
            // Discard the stale target, which the empty log may already have reached.
            self.entries.entry(data.id).and_modify(|entry| entry.target = None);
        } else if let Some(first) = partition.first_copy.get().filter(|_| self.link.has_replicas()) {
            let continued = first.continued_by(self.leader, entry.source_epoch);
            partition.first_copy.set(continued);
            if continued.is_none() {
                partition.caught_up_ms.update(|time_ms| time_ms.min(Some(first.oldest_ms)));
            }
        }
        Ok(Some(is_first))
    }

    /// Appends batches, and removes them from the response, until something has to be awaited.
    fn append_slice(
        &mut self,
        response: &mut Pending,
        policies: &Policies,
        scratch: &mut Vec<u8>,
        slice_bytes: &mut usize,
    ) -> Result<Pause, Failure> {
        let (host, image) = (&self.host, self.host.image());
        let entry = self.entries.get_mut(&response.data.id).ok_or(Failure::Retry(None))?;
        let (partition, log) = (Rc::clone(&entry.partition), writable_log(&**host, entry)?);
        let (_, state) = partition.state(&image).ok_or(Failure::Retry(None))?;
        let (source_start, source_end) = (response.data.log_start_offset, response.data.high_watermark);
        loop {
            let (end, records) = (entry.end, response.data.records.clone());
            let damaged = |error| unreadable(&partition, ConvertError::Unreadable { offset: end.0, error });
            let batch = iter_batches(&records).allow_truncated_tail().next().transpose().map_err(damaged)?;
            // The offsets that the batch covers. A log start may be inside a batch, unless it is the log end.
            let (base, next, epoch) = match &batch {
                Some(batch) => {
                    (Offset(batch.base_offset()), Offset(batch.next_offset()), batch.leader_epoch())
                }
                None if source_start == source_end && source_start > end => (source_start, source_start, -1),
                None => return Ok(Pause::Done),
            };
            if let Some(batch) =
                batch.filter(|batch| next <= end && batch.last_offset_delta() >= 0 && base <= next)
            {
                response.data.records = records.slice(batch.size()..);
                continue;
            }
            if *slice_bytes >= SLICE_BYTES || !host.store().has_capacity() && host.store().writable().is_ok()
            {
                return Ok(Pause::Yield);
            }
            let validated = batch.as_ref().map(batches::validate).transpose().map_err(damaged)?;
            if !batches::is_reachable(end, base) {
                return Err(unreadable(&partition, format!("offset {base} is invalid")).into());
            }
            // A placeholder is a gap too, and need not start where the last one ended.
            let batch = batch.zip(validated).filter(|(batch, _)| !batch.is_placeholder());
            let gap_end = if batch.is_some() { base } else { next };
            if gap_end < end {
                let error = ConvertError::EndInsideBatch { end: end.0, base_offset: base.0 };
                return Err(Failure::diverged(error));
            }
            let is_thinned = batch.is_some_and(|(batch, _)| batch.lacks_records());
            if (is_thinned || gap_end > end.max(source_start)) && !response.is_first {
                // The policy `compact` may be withheld from the copy for longer than the gap is remembered.
                if !partition.may_be_compacted(&log.log().config()) && !partition.is_caught_up(&**host) {
                    let Some(compacts) = policies.get(&partition.id.topic_id).cloned().transpose()? else {
                        return Ok(Pause::Policy(partition));
                    };
                    partition.source_compacts.update(|is_known| is_known || compacts);
                }
                partition.on_compaction_gap(&**host);
                if let Some(divergence) = partition.missed_tombstones(&**host) {
                    return Err(Failure::Diverged(divergence));
                }
            }
            if let Some(missing) = missing_epoch(state, LeaderEpoch(epoch), end, next) {
                return Ok(Pause::Report(LeaderEvent::SourceEpoch(missing)));
            }
            // A later leader cannot derive the copy's age from its files, which a crash, a repair or a move renews.
            let first_copy = partition.first_copy.get();
            let is_new = first_copy.is_some() && state.first_copy != first_copy;
            if (state.caught_up_ms.is_none() || is_new && may_be_compacted(&log.log().config()))
                && let Some(time_ms) = partition.caught_up_ms.get()
            {
                return Ok(Pause::Report(LeaderEvent::CaughtUp(time_ms, first_copy)));
            }
            if is_thinned || gap_end > end {
                partition.gap_end.set(Some(if is_thinned { next } else { gap_end }));
            }
            let open = match gap_end > end && source_start > end {
                true => on_records_missed(&**host, &partition, &log, source_start.min(gap_end))?,
                false => Vec::new(),
            };
            let appended = fill(host, &partition, &log, &open, gap_end).and_then(|()| {
                let Some((batch, validated)) = batch else { return Ok(()) };
                let keeps_ids = log.log().config().planted.has(PlantedBug::ProducerIdsNotTranslated);
                let ids = if keeps_ids { ProducerIdMap(0) } else { self.link.producer_ids };
                let (bytes, validated) = batches::translate(&batch, validated, ids, scratch);
                append(host, &partition, &log, bytes, &validated)?;
                let (topic, count, size) =
                    (&partition.topic, validated.record_count as u64, bytes.len() as u64);
                topic.copied_records.set(topic.copied_records.get() + count);
                topic.copied_bytes.set(topic.copied_bytes.get() + size);
                host.count_received(&partition.id, count, size);
                Ok(())
            });
            entry.end = log.log().offsets().log_end_offset;
            match appended {
                Ok(()) => {
                    let size = batch.map_or(protocol::records::BATCH_HEADER_BYTES, |(batch, _)| batch.size());
                    *slice_bytes += size;
                    self.window_bytes += size;
                }
                Err(error) if matches!(&error, LeaderAppendError::Log(error) if error.is_premature()) => {
                    return Ok(Pause::Premature(error));
                }
                Err(error) => return Err(partition.append_problem(error).into()),
            }
        }
    }
}

/// The log, if this fetcher may append to it now.
fn writable_log<H: MirrorHost>(host: &H, entry: &Entry) -> Result<LeaderLog<H::Disk>, Failure> {
    if !entry.is_assigned() || !entry.partition.is_copying(&host.image()) {
        return Err(Failure::Retry(None));
    }
    let log = entry.partition.log(host)?;
    if log.log().offsets().log_end_offset == entry.end { Ok(log) } else { Err(Failure::Retry(None)) }
}

/// The entry to report, unless the metadata has `epoch` for all of `end..next`.
fn missing_epoch(
    state: &MirrorPartition,
    epoch: LeaderEpoch,
    end: Offset,
    next: Offset,
) -> Option<SourceEpoch> {
    let has_epoch = |offset| state.source_epoch_at(offset).unwrap_or(LeaderEpoch::UNKNOWN) == epoch;
    if has_epoch(end) && has_epoch(Offset(next.0 - 1)) {
        return None;
    }
    // An entry of a tail that a local leader change has dropped may be in the way. The controller would
    // ignore an entry that it already has.
    let start = if has_epoch(end) { end.next() } else { end };
    Some(SourceEpoch { epoch, start })
}

/// Called when the source has deleted the records from the log end to `until`. Returns the transactions to
/// abort in that gap, because it may have held their markers. The source has deleted all their copied records
/// too. Those that this log has deleted as well get a marker only if there is room.
fn on_records_missed<H: MirrorHost>(
    host: &H,
    partition: &Partition,
    log: &LeaderLog<H::Disk>,
    until: Offset,
) -> Result<Vec<ActiveProducer>, Failure> {
    let end = log.log().offsets().log_end_offset;
    if end > Offset::ZERO {
        partition.missed_ms.set(Some(host.now_ms()));
    }
    let (open, deleted): (Vec<_>, Vec<_>) =
        log.log().producers_without_marker().into_iter().partition(|it| it.transaction_start.is_some());
    let room = (until - end) as usize;
    match open.len() <= room {
        true => Ok(open.into_iter().chain(deleted).take(room).collect()),
        false => Err(Failure::diverged(format!(
            "the source deleted the offsets from {end} to {until} before they were copied, so the outcome of transactions is unknown"
        ))),
    }
}

/// Extends the log to `gap_end`, with abort markers for `open` and then with empty batches.
pub(super) fn fill<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    log: &LeaderLog<H::Disk>,
    open: &[ActiveProducer],
    gap_end: Offset,
) -> Result<(), LeaderAppendError> {
    open.iter().try_for_each(|producer| append_marker(host, partition, log, producer, false))?;
    let mut fillers = Vec::new();
    fill_gap(log.log().offsets().log_end_offset.0, gap_end.0, &mut fillers);
    append_built(host, partition, log, &fillers)
}

/// Ends a copied transaction. The marker has the producer's current epochs, so that it fences neither the
/// producer nor its coordinator once a failback has copied it to their cluster.
pub(super) fn append_marker<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    log: &LeaderLog<H::Disk>,
    producer: &ActiveProducer,
    committed: bool,
) -> Result<(), LeaderAppendError> {
    let marker = EndTxnMarker { committed, coordinator_epoch: producer.coordinator_epoch.unwrap_or(0) };
    let batch =
        end_txn_marker(producer.producer_id.0, producer.producer_epoch, marker, host.wall_clock_ms().0);
    append_built(host, partition, log, &batch)
}

fn append_built<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    log: &LeaderLog<H::Disk>,
    bytes: &[u8],
) -> Result<(), LeaderAppendError> {
    iter_batches(bytes).try_for_each(|batch| {
        let valid = batch.and_then(|batch: BatchView<'_>| Ok((batch, batches::validate(&batch)?)));
        let (batch, validated) = valid.expect("a locally built batch is valid");
        append(host, partition, log, batch.bytes(), &validated)
    })
}

fn append<H: MirrorHost>(
    host: &Rc<H>,
    partition: &Partition,
    log: &LeaderLog<H::Disk>,
    batch: &[u8],
    validated: &ValidatedBatch,
) -> Result<(), LeaderAppendError> {
    let context = AppendContext {
        leader_epoch: partition.leader_epoch,
        now_ms: host.wall_clock_ms(),
        origin: Origin::Replication,
        transaction_version: 0,
    };
    log.append(host, batch, validated, context, true).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_is_reported_unless_it_covers_the_whole_batch() {
        let entry = |epoch, start| SourceEpoch { epoch: LeaderEpoch(epoch), start: Offset(start) };
        let state =
            MirrorPartition { source_epochs: vec![entry(5, 90), entry(6, 100)], ..Default::default() };
        let missing = |epoch, end, next| missing_epoch(&state, LeaderEpoch(epoch), Offset(end), Offset(next));
        assert_eq!((missing(5, 90, 100), missing(6, 100, 120), missing(-1, 0, 90)), (None, None, None));
        assert_eq!(missing(7, 120, 130), Some(entry(7, 120)));
        assert_eq!(missing(5, 90, 105), Some(entry(5, 91)), "the entry of a dropped tail is replaced");
    }
}
