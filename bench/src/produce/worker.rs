//! The state of one producer: its partitions, batches in flight and statistics.
//!
//! The worker builds the requests of each connection and handles their responses; `sender` performs the I/O.
//! With transactions, [`TransactionTracker`] decides when records are due and when they are counted.

use std::cell::{Cell, RefCell, RefMut};

use kafka_client::code_text;
use protocol::compression::{Compression, compress};
use protocol::error::ErrorCode;
use protocol::messages::ProduceResponse;

use super::feed::{Batch, Feed, Next, Pace};
use super::frame::{BATCH_OVERHEAD, Frame, RequestFields};
use super::transactions::{Ledger, Numbering, TRANSACTIONAL};
use crate::clock::Clock;
use crate::crew::Seconds;
use crate::error::{BenchError, CONNECTION_LOST};
use crate::payload::{BATCH_HEADER_BYTES, BatchFields, Extent, Payload, PayloadPlan, Stamp, finish};
use crate::signal::Signal;
use crate::stats::Interval;
use crate::timeline::Timeline;

/// Kafka error codes that the producer handles specially.
mod code {
    pub const NONE: i16 = 0;
    pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
    pub const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;
}

/// The delay before a batch is retried.
const RETRY_BACKOFF_NS: u64 = 100_000_000;
/// A batch fails permanently after this many consecutive failures of its partition.
const MOST_RETRIES: u32 = 1200;

#[derive(Debug, Clone)]
pub struct WorkerPlan {
    pub request: RequestFields,
    /// Maximum requests in flight per connection.
    pub max_in_flight: usize,
    /// The request size limit, which only a single batch may exceed.
    pub max_request_bytes: usize,
    pub payload: PayloadPlan,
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
pub struct Slot {
    pub partition: i32,
    pub feed: Feed,
    /// The generator index of the partition's first record, which determines sizes and filler.
    pub origin: u64,
    /// The latest round of [`Worker::collect`] that took a batch from this partition.
    pub round: u64,
    pub numbering: Numbering,
}

/// A partition's sender and wake-up times. They let scans skip idle partitions, as only a few of thousands
/// may have data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    /// The index of the sender to the partition's leader.
    pub lane: usize,
    /// The earliest time at which the partition triggers a request, since the start of the run; 0 if unknown.
    at_rest_until_ns: u64,
    /// The earliest time at which the partition has records to add to another partition's request.
    empty_until_ns: u64,
}

impl Place {
    pub fn new(lane: usize) -> Place {
        Place { lane, at_rest_until_ns: 0, empty_until_ns: 0 }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Sent {
    slot: usize,
    batch: Batch,
    wire_bytes: usize,
    payload_bytes: u64,
}

fn earlier(wake: Option<u64>, at: u64) -> Option<u64> {
    Some(wake.map_or(at, |wake| wake.min(at)))
}

/// The state that the senders of one producer share.
pub struct Worker {
    pub plan: WorkerPlan,
    /// Producer id and epoch, if idempotent.
    pub producer: Cell<Option<(i64, i16)>>,
    /// Present with `--transactional`.
    pub ledger: Option<Ledger>,
    pub clock: Clock,
    /// Paces records, or transactions if the producer is transactional.
    pub(super) pace: Cell<Pace>,
    /// The end of the run, as of the last check for an interrupt.
    end_ns: Cell<u64>,
    payload: Payload,
    pub(super) slots: RefCell<Vec<Slot>>,
    /// Parallel to `partitions`, and stored separately because every request scans all entries.
    pub(super) places: RefCell<Vec<Place>>,
    round: Cell<u64>,
    completed: Cell<u64>,
    timeline: Timeline,
    pub(super) last_completion_ns: Cell<u64>,
    gave_up: Cell<u64>,
    fatal: RefCell<Option<BenchError>>,
    stopped: Cell<bool>,
    /// Notified to request a metadata refresh.
    pub refresh: Signal,
}

impl Worker {
    /// `partitions` pairs each partition with the index of its sender.
    pub fn new(
        plan: WorkerPlan,
        clock: Clock,
        pace: Pace,
        slots: Vec<(Slot, usize)>,
        seconds: Seconds,
    ) -> Worker {
        let (slots, places) = slots.into_iter().map(|(slot, lane)| (slot, Place::new(lane))).unzip();
        let payload = Payload::new(&plan.payload);
        Worker {
            producer: Cell::new(plan.producer),
            ledger: plan.transaction_records.map(Ledger::new),
            plan,
            clock,
            pace: Cell::new(pace),
            end_ns: Cell::new(seconds.end_ns()),
            payload,
            slots: RefCell::new(slots),
            places: RefCell::new(places),
            round: Cell::new(0),
            completed: Cell::new(0),
            timeline: Timeline::new(seconds),
            last_completion_ns: Cell::new(0),
            gave_up: Cell::new(0),
            fatal: RefCell::new(None),
            stopped: Cell::new(false),
            refresh: Signal::default(),
        }
    }

    /// The pace of the partitions' accumulators.
    fn pace_of_slots(&self) -> Pace {
        match &self.ledger {
            Some(ledger) => Pace::Granted { begun_ns: ledger.begun_ns() },
            None => self.pace.get(),
        }
    }

    /// Appends the ready batches of `sender` to `batches`, and returns when to poll again. `cursor` is where
    /// the next scan starts, so that no partition is favored when requests are full.
    pub fn collect(&self, lane: usize, cursor: &Cell<usize>, sent: &mut Vec<Sent>) -> Option<u64> {
        let now = self.clock.now_ns();
        let pace = self.pace_of_slots();
        let largest_batch = self.payload.largest_batch() + BATCH_OVERHEAD;
        let (mut slots, mut places) = (self.slots.borrow_mut(), self.places.borrow_mut());
        let count = slots.len();
        let mut wake: Option<u64> = None;
        let mut bytes = 0;
        let start = cursor.get();
        let round = self.round.get() + 1;
        self.round.set(round);
        // The first pass looks for a ready batch. The second adds the lingering batches of other partitions
        // to its request.
        for eager in [false, true] {
            for step in 0..count {
                let number = if start + step < count { start + step } else { start + step - count };
                let place = &mut places[number];
                if place.lane != lane {
                    continue;
                }
                let is_eager = eager || !sent.is_empty();
                let rests_until = if is_eager { place.empty_until_ns } else { place.at_rest_until_ns };
                if rests_until > now {
                    wake = earlier(wake, place.at_rest_until_ns);
                    continue;
                }
                let slot = &mut slots[number];
                if slot.round == round {
                    continue;
                }
                let origin = slot.origin;
                let room = |first: u64| self.payload.room(origin.wrapping_add(first));
                match slot.feed.next(&pace, now, room, is_eager) {
                    Next::Ready(batch) => {
                        let Extent { batch_bytes, payload_bytes } =
                            self.payload.extent(origin.wrapping_add(batch.first), batch.count);
                        sent.push(Sent { slot: number, batch, wire_bytes: batch_bytes, payload_bytes });
                        slot.round = round;
                        *place = Place::new(lane);
                        bytes += batch_bytes + BATCH_OVERHEAD;
                        cursor.set((number + 1) % count);
                    }
                    Next::At(at) => {
                        let empty_until_ns = slot.feed.empty_until(&pace);
                        *place = Place { lane, at_rest_until_ns: at, empty_until_ns };
                        wake = earlier(wake, at);
                    }
                    Next::Blocked | Next::Finished => {}
                }
                if !sent.is_empty() && bytes + largest_batch > self.plan.max_request_bytes {
                    return None;
                }
            }
            if sent.is_empty() || count == sent.len() {
                break;
            }
        }
        wake
    }

    /// Encodes the request for `batches`, and updates their sizes after compression.
    pub fn build<'f>(
        &self,
        frame: &'f mut Frame,
        correlation_id: i32,
        sent: &mut [Sent],
    ) -> Result<&'f [u8], BenchError> {
        frame.begin(&self.plan.request, correlation_id, sent.len());
        let slots = self.slots.borrow();
        let pace = self.pace_of_slots();
        let attributes = if self.ledger.is_some() { TRANSACTIONAL } else { 0 };
        let mut scratch = Vec::new();
        let mut packed = Vec::new();
        for entry in sent {
            let Slot { partition, origin, feed, numbering, .. } = &slots[entry.slot];
            let batch = entry.batch;
            let stamp = |number| pace.intended_ns(&feed.share, &batch, number);
            let (producer_id, producer_epoch, base_sequence) = match self.producer.get() {
                Some((id, epoch)) => (id, epoch, batch.sequence),
                None => (-1, -1, -1),
            };
            let fields = BatchFields {
                base_offset: 0,
                timestamp_ms: (self.clock.unix_ns(stamp(0)) / 1_000_000) as i64,
                attributes: attributes | i16::from(self.plan.compression.id()),
                producer_id,
                producer_epoch,
                base_sequence,
            };
            // Record i of the schedule has key i mod keys, which is its position in the cycle.
            let key = |number: u32| match self.plan.payload.keyed {
                true => feed.share.place_of(batch.first + u64::from(number)),
                false => 0,
            };
            let stamp_and_key = |number: u32| {
                let stamp = Stamp {
                    intended_unix_ns: self.clock.unix_ns(stamp(number)),
                    source: self.plan.source,
                    number: numbering.number(batch.first + u64::from(number)),
                    is_aborted: numbering.is_aborted,
                };
                (stamp, key(number))
            };
            let (at, len) = (origin.wrapping_add(batch.first), entry.wire_bytes);
            if self.plan.compression == Compression::None {
                frame.batch(*partition, len, batch.count, |out, patch| {
                    self.payload.write_records(out, at, batch.count, patch, stamp_and_key);
                    finish(out, batch.count, &fields);
                });
            } else {
                scratch.resize(len, 0);
                self.payload.write_records(&mut scratch, at, batch.count, false, stamp_and_key);
                packed.clear();
                compress(self.plan.compression, None, &scratch[BATCH_HEADER_BYTES..], &mut packed).map_err(
                    |error| BenchError::Option(format!("cannot compress a record batch: {error}")),
                )?;
                frame.compressed_batch(*partition, &packed, |out| finish(out, batch.count, &fields));
                entry.wire_bytes = BATCH_HEADER_BYTES + packed.len();
            }
        }
        Ok(frame.finish())
    }

    /// Completes the batches of an acks=0 request that has been written to the socket.
    pub fn written_without_answer(&self, sent: &[Sent]) {
        self.count_request();
        for entry in sent {
            self.complete(entry);
        }
    }

    /// Handles a produce response. Returns false if its partitions do not match the request.
    pub fn answered(&self, sent: &[Sent], response: &ProduceResponse<'_>) -> bool {
        self.count_request();
        let mut open: Vec<Option<&Sent>> = sent.iter().map(Some).collect();
        let answers = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        for (number, answer) in answers.enumerate() {
            let position = {
                let slots = self.slots.borrow();
                let is_meant = |entry: &Option<&Sent>| {
                    entry.is_some_and(|sent| slots[sent.slot].partition == answer.index)
                };
                // Brokers usually keep the order of the request, but the protocol does not require it.
                let expected = open.get(number).is_some_and(is_meant).then_some(number);
                expected.or_else(|| open.iter().position(is_meant))
            };
            let Some(entry) = position.and_then(|position| open[position].take()) else {
                return false;
            };
            self.answered_batch(entry, answer.error_code, answer.error_message.as_deref());
        }
        open.iter().all(Option::is_none)
    }

    /// The number of records that a `read_committed` consumer must receive, by partition.
    pub fn written(&self) -> Vec<(i32, u64)> {
        let written = |slot: &Slot| match self.ledger {
            Some(_) => slot.numbering.committed(),
            None => slot.feed.written(),
        };
        self.slots.borrow().iter().map(|slot| (slot.partition, written(slot))).collect()
    }

    fn answered_batch(&self, entry: &Sent, error_code: i16, message: Option<&str>) {
        match error_code {
            code::NONE | code::DUPLICATE_SEQUENCE_NUMBER => self.complete(entry),
            error_code => {
                let error = ErrorCode(error_code);
                self.interval().count_error(error.name(), u64::from(entry.batch.count));
                // After a failed batch, an idempotent producer's later batches are out of order until it is
                // retried.
                let order = error_code == code::OUT_OF_ORDER_SEQUENCE_NUMBER && self.plan.producer.is_some();
                if error.is_retriable() || order {
                    self.refresh.raise();
                    self.send_again(entry);
                } else {
                    self.give_up(entry, &code_text(error, message));
                }
            }
        }
    }

    /// Retries the batches that were in flight on a lost connection.
    pub fn connection_lost(&self, sent: &[Sent]) {
        for entry in sent {
            self.interval().count_error(CONNECTION_LOST, u64::from(entry.batch.count));
            self.send_again(entry);
        }
        self.refresh.raise();
    }

    /// Moves each partition to the sender that `choose` returns for its position and partition index. `None`
    /// keeps the current sender.
    pub fn choose_lanes(&self, mut choose: impl FnMut(usize, i32) -> Option<usize>) {
        let (mut slots, mut places) = (self.slots.borrow_mut(), self.places.borrow_mut());
        for (position, (slot, place)) in slots.iter_mut().zip(places.iter_mut()).enumerate() {
            if let Some(lane) = choose(position, slot.partition).filter(|lane| *lane != place.lane) {
                *place = Place::new(lane);
                slot.feed.change_connection();
            }
        }
    }

    pub fn count_reconnect(&self) {
        self.interval().reconnects += 1;
    }

    fn send_again(&self, entry: &Sent) {
        let failures = self.slots.borrow()[entry.slot].feed.failures_in_a_row();
        if failures >= MOST_RETRIES {
            return self.give_up(entry, "too many retries");
        }
        self.interval().retried += u64::from(entry.batch.count);
        let not_before = self.clock.now_ns() + RETRY_BACKOFF_NS;
        self.slots.borrow_mut()[entry.slot].feed.send_again(entry.batch, not_before);
        let place = &mut self.places.borrow_mut()[entry.slot];
        *place = Place::new(place.lane);
    }

    fn give_up(&self, entry: &Sent, why: &str) {
        let mut slots = self.slots.borrow_mut();
        slots[entry.slot].feed.give_up(&entry.batch);
        self.gave_up.set(self.gave_up.get() + u64::from(entry.batch.count));
        if self.plan.producer.is_some() {
            // The sequence now has a gap, so the broker would reject all later batches.
            let partition = slots[entry.slot].partition;
            self.fail(BenchError::Failed(format!("idempotent produce to partition {partition}: {why}")));
        }
    }

    fn complete(&self, entry: &Sent) {
        let now = self.clock.now_ns();
        let mut current = self.interval_at(now);
        self.last_completion_ns.set(now);
        let mut slots = self.slots.borrow_mut();
        let feed = &mut slots[entry.slot].feed;
        feed.settle(&entry.batch);
        let batch = &entry.batch;
        if let Some(ledger) = &self.ledger {
            return ledger.acknowledged(batch.count, entry.payload_bytes, entry.wire_bytes);
        }
        match batch.closed_loop_ns {
            Some(sent) => {
                current.latency.saturating_record_n(now.saturating_sub(sent), u64::from(batch.count))
            }
            None => {
                let pace = self.pace.get();
                for number in 0..batch.count {
                    let intended = pace.intended_ns(&feed.share, batch, number);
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

    /// Records the latency of a record or transaction that was due at `intended_ns` and completed at
    /// `now_ns`.
    #[inline]
    pub(super) fn record_latency(&self, interval: &mut Interval, intended_ns: u64, now_ns: u64) {
        let latency_ns = now_ns.saturating_sub(intended_ns);
        if intended_ns >= self.plan.warmup_ns {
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
    pub fn end_ns(&self) -> u64 {
        self.end_ns.get()
    }

    /// Shortens the schedule if the run was interrupted, so that batches do not linger for cancelled records.
    /// Returns true if the end has changed.
    pub fn heed_interruption(&self) -> bool {
        let end_ns = self.timeline.end_ns();
        if end_ns == self.end_ns.replace(end_ns) {
            return false;
        }
        self.pace.set(self.pace.get().until(end_ns));
        self.places.borrow_mut().iter_mut().for_each(|place| *place = Place::new(place.lane));
        true
    }

    /// Publishes the intervals that have ended by `now_ns`.
    pub fn roll(&self, now_ns: u64) {
        self.timeline.roll_with_backlog(now_ns, |at_ns| self.backlog(at_ns));
    }

    /// Publishes the last interval, including the time that unacknowledged records have waited until
    /// `end_ns`.
    pub fn finish(&self, end_ns: u64) {
        {
            let mut current = self.interval_at(end_ns);
            let Interval { latency, lower_bounds, .. } = &mut *current;
            let (pace, from_ns) = (self.pace.get(), self.plan.warmup_ns);
            *lower_bounds += match &self.ledger {
                Some(ledger) => ledger.charge_unfinished(&pace, from_ns, end_ns, latency),
                None => {
                    let slots = self.slots.borrow();
                    slots.iter().map(|slot| slot.feed.charge_unwritten(&pace, from_ns, end_ns, latency)).sum()
                }
            };
        }
        self.timeline.finish(end_ns, self.backlog(end_ns));
    }

    fn backlog(&self, now_ns: u64) -> u64 {
        let pace = self.pace.get();
        match &self.ledger {
            Some(ledger) => ledger.backlog(&pace, now_ns),
            None => self.slots.borrow().iter().map(|slot| slot.feed.backlog(&pace, now_ns)).sum(),
        }
    }

    /// Scheduled records (in a closed loop, sent records) that have neither completed nor failed permanently.
    pub fn unfinished(&self) -> u64 {
        if let Some(ledger) = &self.ledger {
            return ledger.unfinished(&self.pace.get());
        }
        let slots = self.slots.borrow();
        let all: u64 = match &self.pace.get() {
            Pace::Open { schedule, .. } => {
                slots.iter().map(|slot| slot.feed.share.count_in(schedule.total())).sum()
            }
            Pace::Closed { .. } | Pace::Granted { .. } => slots.iter().map(|slot| slot.feed.taken()).sum(),
        };
        // After an interrupt, more records may have been sent than the shortened schedule contains.
        all.saturating_sub(self.completed.get() + self.gave_up.get())
    }

    /// Records that failed permanently.
    pub fn gave_up(&self) -> u64 {
        self.gave_up.get()
    }

    /// When the last batch completed, since the start of the run.
    pub fn last_completion_ns(&self) -> u64 {
        self.last_completion_ns.get()
    }

    /// Takes the fatal error, if any.
    pub fn take_fatal(&self) -> Option<BenchError> {
        self.fatal.take()
    }

    /// Whether a fatal error has occurred.
    pub fn has_failed(&self) -> bool {
        self.fatal.borrow().is_some()
    }

    /// Ends the run with `error`.
    pub fn fail(&self, error: BenchError) {
        self.fatal.borrow_mut().get_or_insert(error);
    }

    /// Whether the senders should exit.
    pub fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    /// Makes the senders exit instead of reconnecting.
    pub fn stop(&self) {
        self.stopped.set(true);
    }
}
