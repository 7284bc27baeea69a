//! The state of one producer: its partitions, batches in flight and statistics.
//!
//! The worker builds the requests of each connection and handles their responses; `sender` performs the I/O.
//! With transactions, [`TransactionTracker`] decides when records are due and when they are counted.

use std::cell::{Cell, RefCell, RefMut};

use kafka_client::code_text;
use protocol::compression::{Compression, compress};
use protocol::error::ErrorCode;
use protocol::messages::ProduceResponse;

use super::accumulator::{Accumulator, Batch, NextBatch, Pace};
use super::frame::{BATCH_OVERHEAD, Frame, RequestFields};
use super::transactions::{Numbering, TRANSACTIONAL, TransactionTracker};
use crate::clock::Clock;
use crate::error::{BenchError, CONNECTION_LOST};
use crate::payload::{BATCH_HEADER_BYTES, BatchFields, BatchGenerator, BatchSize, Stamp, finish};
use crate::runner::IntervalSender;
use crate::signal::Signal;
use crate::stats::Interval;
use crate::timeline::Timeline;

/// Kafka error codes that the producer handles specially.
mod code {
    pub(crate) const NONE: i16 = 0;
    pub(crate) const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
    pub(crate) const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;
}

/// The delay before a batch is retried.
const RETRY_BACKOFF_NS: u64 = 100_000_000;
/// A batch fails permanently after this many consecutive failures of its partition.
const MAX_RETRIES: u32 = 1200;

pub(crate) struct WorkerConfig {
    pub request: RequestFields,
    /// Maximum requests in flight per connection.
    pub max_in_flight: usize,
    /// The request size limit, which only a single batch may exceed.
    pub max_request_bytes: usize,
    /// Built before the clock starts, because generating a large record takes long enough to count as latency.
    pub generator: BatchGenerator,
    pub is_keyed: bool,
    /// The id that identifies this producer in record stamps.
    pub source: u32,
    pub compression: Compression,
    /// Producer id and epoch, if idempotent.
    pub producer: Option<(i64, i16)>,
    /// Records per transaction; `None` without transactions.
    pub transaction_records: Option<u32>,
    /// The end of the warm-up, since the start of the run.
    pub warmup_ns: u64,
}

/// The producer's state for one partition.
pub(crate) struct PartitionState {
    pub partition: i32,
    pub accumulator: Accumulator,
    /// The generator index of the partition's first record, which determines sizes and filler.
    pub payload_seed: u64,
    /// The latest round of [`Worker::collect`] that took a batch from this partition.
    pub round: u64,
    pub numbering: Numbering,
}

/// A partition's sender and wake-up times. They let scans skip idle partitions, as only a few of thousands
/// may have data.
#[derive(Debug, Clone, Copy)]
pub(super) struct DispatchState {
    /// The index of the sender to the partition's leader.
    pub sender: usize,
    /// The earliest time at which the partition triggers a request, since the start of the run; 0 if unknown.
    ready_at_ns: u64,
    /// The earliest time at which the partition has records to add to another partition's request.
    empty_until_ns: u64,
}

impl DispatchState {
    pub(crate) fn new(sender: usize) -> DispatchState {
        DispatchState { sender, ready_at_ns: 0, empty_until_ns: 0 }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct InFlightBatch {
    state_index: usize,
    batch: Batch,
    wire_bytes: usize,
    payload_bytes: u64,
    sent_ns: u64,
}

fn earlier(wake: Option<u64>, at: u64) -> Option<u64> {
    Some(wake.map_or(at, |wake| wake.min(at)))
}

/// The state that the senders of one producer share.
pub(crate) struct Worker {
    pub config: WorkerConfig,
    /// Producer id and epoch, if idempotent.
    pub producer: Cell<Option<(i64, i16)>>,
    /// Present with `--transactional`.
    pub transactions: Option<TransactionTracker>,
    pub clock: Clock,
    /// Paces records, or transactions if the producer is transactional.
    pub(super) pace: Cell<Pace>,
    /// The end of the run, as of the last check for an interrupt.
    end_ns: Cell<u64>,
    pub(super) partitions: RefCell<Vec<PartitionState>>,
    /// Parallel to `partitions`, and stored separately because every request scans all entries.
    pub(super) dispatch_states: RefCell<Vec<DispatchState>>,
    round: Cell<u64>,
    completed: Cell<u64>,
    timeline: Timeline,
    last_completion_ns: Cell<u64>,
    warmup_overlap_ns: Cell<u64>,
    failed_records: Cell<u64>,
    fatal: RefCell<Option<BenchError>>,
    stopped: Cell<bool>,
    /// Notified to request a metadata refresh.
    pub refresh: Signal,
}

impl Worker {
    /// `partitions` pairs each partition with the index of its sender.
    pub(crate) fn new(
        config: WorkerConfig,
        clock: Clock,
        pace: Pace,
        partitions: Vec<(PartitionState, usize)>,
        intervals: IntervalSender,
    ) -> Worker {
        let (partitions, dispatch_states) =
            partitions.into_iter().map(|(state, sender)| (state, DispatchState::new(sender))).unzip();
        Worker {
            producer: Cell::new(config.producer),
            transactions: config.transaction_records.map(TransactionTracker::new),
            config,
            clock,
            pace: Cell::new(pace),
            end_ns: Cell::new(intervals.end_ns()),
            partitions: RefCell::new(partitions),
            dispatch_states: RefCell::new(dispatch_states),
            round: Cell::new(0),
            completed: Cell::new(0),
            timeline: Timeline::new(intervals),
            last_completion_ns: Cell::new(0),
            warmup_overlap_ns: Cell::new(0),
            failed_records: Cell::new(0),
            fatal: RefCell::new(None),
            stopped: Cell::new(false),
            refresh: Signal::default(),
        }
    }

    /// The pace of the partitions' accumulators.
    fn partition_pace(&self) -> Pace {
        match &self.transactions {
            Some(transactions) => Pace::Granted { start_ns: transactions.start_ns() },
            None => self.pace.get(),
        }
    }

    /// Appends the ready batches of `sender` to `batches`, and returns when to poll again. `cursor` is where
    /// the next scan starts, so that no partition is favored when requests are full.
    pub(crate) fn collect(
        &self,
        sender: usize,
        cursor: &Cell<usize>,
        batches: &mut Vec<InFlightBatch>,
    ) -> Option<u64> {
        let now = self.clock.now_ns();
        let pace = self.partition_pace();
        let max_batch_bytes = self.config.generator.max_batch_bytes() + BATCH_OVERHEAD;
        let (mut partitions, mut dispatch_states) =
            (self.partitions.borrow_mut(), self.dispatch_states.borrow_mut());
        let count = partitions.len();
        let mut wake: Option<u64> = None;
        let mut bytes = 0;
        let start = cursor.get();
        let round = self.round.get() + 1;
        self.round.set(round);
        // The first pass looks for a ready batch. The second adds the lingering batches of other partitions
        // to its request.
        for eager in [false, true] {
            for step in 0..count {
                let index = if start + step < count { start + step } else { start + step - count };
                let dispatch = &mut dispatch_states[index];
                if dispatch.sender != sender {
                    continue;
                }
                let is_eager = eager || !batches.is_empty();
                let idle_until_ns = if is_eager { dispatch.empty_until_ns } else { dispatch.ready_at_ns };
                if idle_until_ns > now {
                    wake = earlier(wake, dispatch.ready_at_ns);
                    continue;
                }
                let state = &mut partitions[index];
                if state.round == round {
                    continue;
                }
                let payload_seed = state.payload_seed;
                let batch_capacity =
                    |first: u64| self.config.generator.batch_capacity(payload_seed.wrapping_add(first));
                match state.accumulator.next(&pace, now, batch_capacity, is_eager) {
                    NextBatch::Ready(batch) => {
                        let BatchSize { batch_bytes, payload_bytes } = self
                            .config
                            .generator
                            .batch_size(payload_seed.wrapping_add(batch.first), batch.count);
                        batches.push(InFlightBatch {
                            state_index: index,
                            batch,
                            wire_bytes: batch_bytes,
                            payload_bytes,
                            sent_ns: now,
                        });
                        state.round = round;
                        *dispatch = DispatchState::new(sender);
                        bytes += batch_bytes + BATCH_OVERHEAD;
                        cursor.set((index + 1) % count);
                    }
                    NextBatch::At(at) => {
                        let empty_until_ns = state.accumulator.empty_until(&pace);
                        *dispatch = DispatchState { sender, ready_at_ns: at, empty_until_ns };
                        wake = earlier(wake, at);
                    }
                    NextBatch::Blocked | NextBatch::Finished => {}
                }
                if !batches.is_empty() && bytes + max_batch_bytes > self.config.max_request_bytes {
                    return None;
                }
            }
            if batches.is_empty() || count == batches.len() {
                break;
            }
        }
        wake
    }

    /// Encodes the request for `batches`, and updates their sizes after compression.
    pub(crate) fn build_request<'f>(
        &self,
        frame: &'f mut Frame,
        correlation_id: i32,
        batches: &mut [InFlightBatch],
    ) -> Result<&'f [u8], BenchError> {
        frame.begin(&self.config.request, correlation_id, batches.len());
        let partitions = self.partitions.borrow();
        let pace = self.partition_pace();
        let attributes = if self.transactions.is_some() { TRANSACTIONAL } else { 0 };
        let mut scratch = Vec::new();
        let mut compressed = Vec::new();
        for entry in batches {
            let PartitionState { partition, payload_seed, accumulator, numbering, .. } =
                &partitions[entry.state_index];
            let batch = entry.batch;
            let stamp = |index| pace.intended_ns(&accumulator.slice, &batch, index);
            let (producer_id, producer_epoch, base_sequence) = match self.producer.get() {
                Some((id, epoch)) => (id, epoch, batch.sequence),
                None => (-1, -1, -1),
            };
            let fields = BatchFields {
                base_offset: 0,
                timestamp_ms: (self.clock.unix_ns(stamp(0)) / 1_000_000) as i64,
                attributes: attributes | i16::from(self.config.compression.id()),
                producer_id,
                producer_epoch,
                base_sequence,
            };
            // Record i of the schedule has key i mod keys, which is its position in the cycle.
            let key = |index: u32| match self.config.is_keyed {
                true => accumulator.slice.position_of(batch.first + u64::from(index)),
                false => 0,
            };
            let stamp_and_key = |index: u32| {
                let stamp = Stamp {
                    intended_unix_ns: self.clock.unix_ns(stamp(index)),
                    source: self.config.source,
                    number: numbering.number(batch.first + u64::from(index)),
                    is_aborted: numbering.is_aborted,
                };
                (stamp, key(index))
            };
            let (first_index, len) = (payload_seed.wrapping_add(batch.first), entry.wire_bytes);
            if self.config.compression == Compression::None {
                frame.batch(*partition, len, batch.count, |out, patch| {
                    self.config.generator.write_records(out, first_index, batch.count, patch, stamp_and_key);
                    finish(out, batch.count, &fields);
                });
            } else {
                scratch.resize(len, 0);
                self.config.generator.write_records(
                    &mut scratch,
                    first_index,
                    batch.count,
                    false,
                    stamp_and_key,
                );
                compressed.clear();
                compress(self.config.compression, None, &scratch[BATCH_HEADER_BYTES..], &mut compressed)
                    .map_err(|error| {
                        BenchError::Option(format!("cannot compress a record batch: {error}"))
                    })?;
                frame.compressed_batch(*partition, &compressed, |out| finish(out, batch.count, &fields));
                entry.wire_bytes = BATCH_HEADER_BYTES + compressed.len();
            }
        }
        Ok(frame.finish())
    }

    /// Completes the batches of an acks=0 request that has been written to the socket.
    pub(crate) fn on_sent_without_acks(&self, batches: &[InFlightBatch]) {
        self.count_request();
        for entry in batches {
            self.complete(entry);
        }
    }

    /// Handles a produce response. Returns false if its partitions do not match the request.
    pub(crate) fn on_response(&self, batches: &[InFlightBatch], response: &ProduceResponse<'_>) -> bool {
        self.count_request();
        let mut pending: Vec<Option<&InFlightBatch>> = batches.iter().map(Some).collect();
        let partition_responses = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        for (index, partition_response) in partition_responses.enumerate() {
            let position = {
                let partitions = self.partitions.borrow();
                let is_match = |entry: &Option<&InFlightBatch>| {
                    entry.is_some_and(|batch| {
                        partitions[batch.state_index].partition == partition_response.index
                    })
                };
                // Brokers usually keep the order of the request, but the protocol does not require it.
                let expected = pending.get(index).is_some_and(is_match).then_some(index);
                expected.or_else(|| pending.iter().position(is_match))
            };
            let Some(entry) = position.and_then(|position| pending[position].take()) else {
                return false;
            };
            self.on_batch_response(
                entry,
                partition_response.error_code,
                partition_response.error_message.as_deref(),
            );
        }
        pending.iter().all(Option::is_none)
    }

    /// The number of records that a `read_committed` consumer must receive, by partition.
    pub(crate) fn written(&self) -> Vec<(i32, u64)> {
        let written = |state: &PartitionState| match self.transactions {
            Some(_) => state.numbering.committed(),
            None => state.accumulator.written(),
        };
        self.partitions.borrow().iter().map(|state| (state.partition, written(state))).collect()
    }

    fn on_batch_response(&self, entry: &InFlightBatch, error_code: i16, message: Option<&str>) {
        match error_code {
            code::NONE | code::DUPLICATE_SEQUENCE_NUMBER => self.complete(entry),
            error_code => {
                let error = ErrorCode(error_code);
                self.interval().count_error(error.name(), u64::from(entry.batch.count));
                // After a failed batch, an idempotent producer's later batches are out of order until it is
                // retried.
                let is_out_of_order =
                    error_code == code::OUT_OF_ORDER_SEQUENCE_NUMBER && self.config.producer.is_some();
                if error.is_retriable() || is_out_of_order {
                    self.refresh.notify();
                    self.retry(entry);
                } else {
                    self.fail_batch(entry, &code_text(error, message));
                }
            }
        }
    }

    /// Retries the batches that were in flight on a lost connection.
    pub(crate) fn on_connection_lost(&self, batches: &[InFlightBatch]) {
        for entry in batches {
            self.interval().count_error(CONNECTION_LOST, u64::from(entry.batch.count));
            self.retry(entry);
        }
        self.refresh.notify();
    }

    /// Moves each partition to the sender that `choose` returns for its position and partition index. `None`
    /// keeps the current sender.
    pub(crate) fn assign_senders(&self, mut choose: impl FnMut(usize, i32) -> Option<usize>) {
        let (mut partitions, mut dispatch_states) =
            (self.partitions.borrow_mut(), self.dispatch_states.borrow_mut());
        for (position, (state, dispatch)) in partitions.iter_mut().zip(dispatch_states.iter_mut()).enumerate()
        {
            if let Some(sender) =
                choose(position, state.partition).filter(|sender| *sender != dispatch.sender)
            {
                *dispatch = DispatchState::new(sender);
                state.accumulator.change_connection();
            }
        }
    }

    pub(crate) fn count_reconnect(&self) {
        self.interval().reconnects += 1;
    }

    fn retry(&self, entry: &InFlightBatch) {
        let failures = self.partitions.borrow()[entry.state_index].accumulator.consecutive_failures();
        if failures >= MAX_RETRIES {
            return self.fail_batch(entry, "too many retries");
        }
        self.interval().retried += u64::from(entry.batch.count);
        let not_before = self.clock.now_ns() + RETRY_BACKOFF_NS;
        self.partitions.borrow_mut()[entry.state_index].accumulator.retry_after(entry.batch, not_before);
        let dispatch = &mut self.dispatch_states.borrow_mut()[entry.state_index];
        *dispatch = DispatchState::new(dispatch.sender);
    }

    fn fail_batch(&self, entry: &InFlightBatch, reason: &str) {
        let mut partitions = self.partitions.borrow_mut();
        partitions[entry.state_index].accumulator.fail(&entry.batch);
        self.failed_records.set(self.failed_records.get() + u64::from(entry.batch.count));
        if self.config.producer.is_some() {
            // The sequence now has a gap, so the broker would reject all later batches.
            let partition = partitions[entry.state_index].partition;
            self.fail(BenchError::Failed(format!("idempotent produce to partition {partition}: {reason}")));
        }
    }

    fn complete(&self, entry: &InFlightBatch) {
        let now = self.clock.now_ns();
        let mut current = self.interval_at(now);
        let mut partitions = self.partitions.borrow_mut();
        let accumulator = &mut partitions[entry.state_index].accumulator;
        accumulator.complete(&entry.batch);
        let batch = &entry.batch;
        if let Some(transactions) = &self.transactions {
            return transactions.on_acknowledged(batch.count, entry.payload_bytes, entry.wire_bytes);
        }
        self.record_completion(entry.sent_ns, now);
        match batch.closed_loop_ns {
            Some(sent_ns) => {
                current.latency.saturating_record_n(now.saturating_sub(sent_ns), u64::from(batch.count))
            }
            None => {
                let pace = self.pace.get();
                for index in 0..batch.count {
                    let intended = pace.intended_ns(&accumulator.slice, batch, index);
                    self.record_latency(&mut current, intended, now);
                }
            }
        }
        self.completed.set(self.completed.get() + u64::from(batch.count));
        current.records += u64::from(batch.count);
        current.batches += 1;
        current.payload_bytes += entry.payload_bytes;
        current.wire_bytes += entry.wire_bytes as u64;
    }

    /// Notes that a batch or a transaction, which began at `start_ns`, has completed at `now_ns`.
    pub(super) fn record_completion(&self, start_ns: u64, now_ns: u64) {
        let (previous_ns, warmup_ns) = (self.last_completion_ns.replace(now_ns), self.config.warmup_ns);
        if previous_ns < warmup_ns && now_ns >= warmup_ns {
            self.warmup_overlap_ns.set(warmup_ns.saturating_sub(previous_ns.max(start_ns)));
        }
    }

    /// Records the latency of a record or transaction that was due at `intended_ns` and completed at
    /// `now_ns`.
    #[inline]
    pub(super) fn record_latency(&self, interval: &mut Interval, intended_ns: u64, now_ns: u64) {
        let latency_ns = now_ns.saturating_sub(intended_ns);
        if intended_ns >= self.config.warmup_ns {
            interval.latency.saturating_record(latency_ns);
        } else {
            interval.record_warmup_latency(latency_ns);
        }
    }

    fn count_request(&self) {
        self.interval().requests += 1;
    }

    /// Advances the timeline and returns the current interval.
    pub(super) fn interval(&self) -> RefMut<'_, Interval> {
        self.interval_at(self.clock.now_ns())
    }

    /// Returns the interval that contains `now_ns`. Call it before an event changes the backlog.
    pub(super) fn interval_at(&self, now_ns: u64) -> RefMut<'_, Interval> {
        self.roll(now_ns);
        self.timeline.current()
    }

    /// When the run ends.
    pub(crate) fn end_ns(&self) -> u64 {
        self.end_ns.get()
    }

    /// Shortens the schedule if the run was interrupted, so that batches do not linger for cancelled records.
    /// Returns true if the end has changed.
    pub(crate) fn check_interrupt(&self) -> bool {
        let end_ns = self.timeline.end_ns();
        if end_ns == self.end_ns.replace(end_ns) {
            return false;
        }
        self.pace.set(self.pace.get().until(end_ns));
        self.dispatch_states
            .borrow_mut()
            .iter_mut()
            .for_each(|dispatch| *dispatch = DispatchState::new(dispatch.sender));
        true
    }

    /// Publishes the intervals that have ended by `now_ns`.
    pub(crate) fn roll(&self, now_ns: u64) {
        self.timeline.roll_with_backlog(now_ns, |at_ns| self.backlog(at_ns));
    }

    /// Publishes the last interval, including the time that unacknowledged records have waited until
    /// `end_ns`.
    pub(crate) fn finish(&self, end_ns: u64) {
        {
            let mut current = self.interval_at(end_ns);
            let Interval { latency, lower_bounds, .. } = &mut *current;
            let (pace, from_ns) = (self.pace.get(), self.config.warmup_ns);
            *lower_bounds += match &self.transactions {
                Some(transactions) => transactions.record_unfinished_latency(&pace, from_ns, end_ns, latency),
                None => {
                    let partitions = self.partitions.borrow();
                    partitions
                        .iter()
                        .map(|state| {
                            state.accumulator.record_unwritten_latency(&pace, from_ns, end_ns, latency)
                        })
                        .sum()
                }
            };
        }
        self.timeline.finish(end_ns, self.backlog(end_ns));
    }

    fn backlog(&self, now_ns: u64) -> u64 {
        let pace = self.pace.get();
        match &self.transactions {
            Some(transactions) => transactions.backlog(&pace, now_ns),
            None => {
                self.partitions.borrow().iter().map(|state| state.accumulator.backlog(&pace, now_ns)).sum()
            }
        }
    }

    /// Scheduled records (in a closed loop, sent records) that have neither completed nor failed permanently.
    pub(crate) fn unfinished(&self) -> u64 {
        if let Some(transactions) = &self.transactions {
            return transactions.unfinished(&self.pace.get());
        }
        let partitions = self.partitions.borrow();
        let total: u64 = match &self.pace.get() {
            Pace::OpenLoop { schedule, .. } => {
                partitions.iter().map(|state| state.accumulator.slice.count_in(schedule.total())).sum()
            }
            Pace::ClosedLoop { .. } | Pace::Granted { .. } => {
                partitions.iter().map(|state| state.accumulator.taken()).sum()
            }
        };
        // After an interrupt, more records may have been sent than the shortened schedule contains.
        total.saturating_sub(self.completed.get() + self.failed_records.get())
    }

    /// Records that failed permanently.
    pub(crate) fn failed_records(&self) -> u64 {
        self.failed_records.get()
    }

    /// When the last batch or transaction completed, since the start of the run.
    pub(crate) fn last_completion_ns(&self) -> u64 {
        self.last_completion_ns.get()
    }

    /// How much of the warm-up the broker spent on the first request or transaction that completed after it.
    /// Its records count in full, so throughput is too high on a slow link unless this time counts too.
    pub(crate) fn warmup_overlap_ns(&self) -> u64 {
        self.warmup_overlap_ns.get()
    }

    /// Takes the fatal error, if any.
    pub(crate) fn take_fatal(&self) -> Option<BenchError> {
        self.fatal.take()
    }

    /// Whether a fatal error has occurred.
    pub(crate) fn has_failed(&self) -> bool {
        self.fatal.borrow().is_some()
    }

    /// Ends the run with `error`.
    pub(crate) fn fail(&self, error: BenchError) {
        self.fatal.borrow_mut().get_or_insert(error);
    }

    /// Whether the senders should exit.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    /// Makes the senders exit instead of reconnecting.
    pub(crate) fn stop(&self) {
        self.stopped.set(true);
    }
}
