//! What a partition remembers of its producers (KIP-98): duplicates are answered with the offsets that they got the first time, gaps are refused, replaced
//! producers are fenced, and it is known which transactions are open. Pure.
//!
//! The rules are Kafka's (`ProducerAppendInfo`, `ProducerStateEntry`): the last five batches are remembered; a batch must continue the sequence; a new
//! epoch starts at 0; a producer that is not known may start anywhere (its state may have expired or been lost to retention).
//!
//! All that is known follows from the batches of the log, by [`ProducerStates::apply`]: live, from a leader, from the journal and from segments.

use crate::clock::MonotonicMs;
use crate::types::{Offset, ProducerId};
use ahash::AHashMap;
use protocol::records::{BatchView, EndTxnMarker};
use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

/// How many batches per producer are remembered; idempotent producers keep at most this many requests in flight.
pub const BATCHES_REMEMBERED: usize = 5;

/// What a batch is for its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchKind {
    /// Records that belong to no transaction.
    Plain,
    /// Records of a transaction, which begins with the first such batch.
    Transactional,
    /// The end of the transaction, if one is open. Written by its coordinator.
    Marker(EndTxnMarker),
}

/// What a batch header says about its producer, and where the batch went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The producer; not negative.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: i16,
    /// Sequence number of the first record; -1 for none, as coordinators write.
    pub base_sequence: i32,
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Largest timestamp of the batch (or its append time). Milliseconds.
    pub timestamp_ms: i64,
    /// What it is for the producer.
    pub kind: BatchKind,
}

impl ProducerBatch {
    /// What a stored batch says about its producer. `None` if it has none, and for a marker that compaction has emptied.
    pub fn of(batch: &BatchView<'_>) -> Option<Self> {
        if !batch.has_producer_id() {
            return None;
        }
        let kind = match (batch.is_control(), batch.is_transactional()) {
            (true, _) => BatchKind::Marker(EndTxnMarker::read(batch)?),
            (false, true) => BatchKind::Transactional,
            (false, false) => BatchKind::Plain,
        };
        Some(Self {
            producer_id: ProducerId(batch.producer_id()),
            producer_epoch: batch.producer_epoch(),
            base_sequence: batch.base_sequence(),
            base_offset: Offset(batch.base_offset()),
            last_offset: Offset(batch.last_offset()),
            timestamp_ms: batch.max_timestamp(),
            kind,
        })
    }

    /// Whether it ends a transaction.
    pub fn is_marker(&self) -> bool {
        matches!(self.kind, BatchKind::Marker(_))
    }

    fn remembered(&self) -> RememberedBatch {
        let delta = (self.last_offset.0 - self.base_offset.0) as i32;
        RememberedBatch {
            last_sequence: add_sequence(self.base_sequence, delta),
            offset_delta: delta,
            last_offset: self.last_offset,
            timestamp_ms: self.timestamp_ms,
        }
    }
}

/// One of the last batches of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RememberedBatch {
    /// Sequence number of the last record.
    pub last_sequence: i32,
    /// Number of records minus one.
    pub offset_delta: i32,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Timestamp of the batch. Milliseconds.
    pub timestamp_ms: i64,
}

impl RememberedBatch {
    /// Sequence number of the first record.
    pub fn first_sequence(&self) -> i32 {
        subtract_sequence(self.last_sequence, self.offset_delta)
    }

    /// Offset of the first record.
    pub fn first_offset(&self) -> Offset {
        Offset(self.last_offset.0 - self.offset_delta as i64)
    }
}

/// All that is known about one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its newest epoch.
    pub producer_epoch: i16,
    /// Its last batches under that epoch, oldest first, at most [`BATCHES_REMEMBERED`]. None after a marker with a new epoch.
    pub batches: VecDeque<RememberedBatch>,
    /// Offset of the last record that it, or its transaction's coordinator, has written.
    pub last_offset: Offset,
    /// Timestamp of that. Milliseconds.
    pub last_timestamp_ms: i64,
    /// Epoch of the coordinator that sent its last marker.
    pub coordinator_epoch: Option<i32>,
    /// First offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

impl ProducerEntry {
    /// A producer of which only its last batches are known.
    pub fn of_batches(
        producer_id: ProducerId,
        producer_epoch: i16,
        batches: VecDeque<RememberedBatch>,
    ) -> Self {
        let last = batches.back();
        Self {
            producer_id,
            producer_epoch,
            last_offset: last.map_or(Offset(-1), |batch| batch.last_offset),
            last_timestamp_ms: last.map_or(-1, |batch| batch.timestamp_ms),
            coordinator_epoch: None,
            transaction_start: None,
            batches,
        }
    }

    /// What a producer's first batch says of it.
    fn new(batch: &ProducerBatch) -> Self {
        let batches = VecDeque::with_capacity(usize::from(batch.base_sequence >= 0));
        let mut entry = Self::of_batches(batch.producer_id, batch.producer_epoch, batches);
        entry.apply(batch);
        entry
    }

    /// Whether its last batches say all that is known of it.
    pub fn is_told_by_batches(&self) -> bool {
        let last = self.batches.back().map(|batch| (batch.last_offset, batch.timestamp_ms));
        last == Some((self.last_offset, self.last_timestamp_ms))
            && self.coordinator_epoch.is_none()
            && self.transaction_start.is_none()
    }

    fn apply(&mut self, batch: &ProducerBatch) {
        if batch.producer_epoch != self.producer_epoch {
            self.producer_epoch = batch.producer_epoch;
            self.batches.clear();
        }
        (self.last_offset, self.last_timestamp_ms) = (batch.last_offset, batch.timestamp_ms);
        match batch.kind {
            BatchKind::Marker(marker) => {
                self.transaction_start = None;
                self.coordinator_epoch = Some(marker.coordinator_epoch).filter(|epoch| *epoch >= 0);
            }
            BatchKind::Transactional => {
                self.transaction_start.get_or_insert(batch.base_offset);
            }
            BatchKind::Plain => {}
        }
        if batch.base_sequence >= 0 {
            if self.batches.len() == BATCHES_REMEMBERED {
                self.batches.pop_front();
            }
            self.batches.push_back(batch.remembered());
        }
    }
}

/// What to do with a batch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceCheck {
    /// It is the next one: append it.
    Append,
    /// It is already there: this is what is remembered of it.
    Duplicate(RememberedBatch),
    /// Its epoch is older than `current` (`INVALID_PRODUCER_EPOCH`).
    StaleEpoch {
        /// The newest epoch known.
        current: i16,
    },
    /// It does not continue the sequence (`OUT_OF_ORDER_SEQUENCE_NUMBER`).
    OutOfOrder {
        /// The sequence number that would.
        expected: i32,
    },
}

/// The producers of one partition. Clients choose their ids, so inserting one must be cheap in any order. Boxed, because most partitions have only a few.
#[derive(Debug, Clone, Default)]
pub struct ProducerStates {
    known: BTreeMap<ProducerId, Box<Known>>,
}

#[derive(Debug, Clone)]
struct Known {
    entry: ProducerEntry,
    /// When [`ProducerStates::expire`] first saw it as it is; `None` if it has appended since. Records may carry any timestamp, so expiry goes by this clock,
    /// and a restart begins it anew.
    seen_ms: Option<MonotonicMs>,
}

impl PartialEq for ProducerStates {
    fn eq(&self, other: &Self) -> bool {
        self.entries().eq(other.entries())
    }
}

impl Eq for ProducerStates {}

impl ProducerStates {
    /// Restores the state from entries that were stored; their order does not matter.
    pub fn from_entries(entries: impl IntoIterator<Item = ProducerEntry>) -> Self {
        let mut states = Self::default();
        for e in entries {
            states.put(e);
        }
        states
    }

    /// All entries, by producer id.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &ProducerEntry> + '_ {
        self.known.values().map(|known| &known.entry)
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Number of producers.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// What is known about a producer.
    pub fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.known.get(&id).map(|known| &known.entry)
    }

    /// Stores an entry in place of what was known about its producer.
    pub fn put(&mut self, entry: ProducerEntry) {
        self.known.insert(entry.producer_id, Box::new(Known { entry, seen_ms: None }));
    }

    /// Forgets a producer.
    pub fn remove(&mut self, id: ProducerId) {
        self.known.remove(&id);
    }

    /// Decides about a batch of `record_count` records from a client. Changes nothing.
    pub fn check(&self, id: ProducerId, epoch: i16, base_sequence: i32, record_count: i32) -> SequenceCheck {
        let Some(entry) = self.get(id) else {
            return SequenceCheck::Append;
        };
        if epoch < entry.producer_epoch {
            return SequenceCheck::StaleEpoch { current: entry.producer_epoch };
        }
        let last_sequence = add_sequence(base_sequence, record_count - 1);
        let same =
            |b: &&RememberedBatch| b.first_sequence() == base_sequence && b.last_sequence == last_sequence;
        let is_new_epoch = epoch > entry.producer_epoch;
        if !is_new_epoch && let Some(b) = entry.batches.iter().find(same) {
            return SequenceCheck::Duplicate(*b);
        }
        let expected = match entry.batches.back() {
            Some(last) if !is_new_epoch => add_sequence(last.last_sequence, 1),
            _ => 0,
        };
        match base_sequence == expected {
            true => SequenceCheck::Append,
            false => SequenceCheck::OutOfOrder { expected },
        }
    }

    /// Notes a batch that the log has. Everything that is known of producers comes by this way.
    pub fn apply(&mut self, batch: &ProducerBatch) {
        debug_assert!(batch.producer_id.0 >= 0);
        match self.known.entry(batch.producer_id) {
            Entry::Occupied(known) => {
                let known = known.into_mut();
                known.seen_ms = None;
                known.entry.apply(batch);
            }
            Entry::Vacant(place) => {
                place.insert(Box::new(Known { entry: ProducerEntry::new(batch), seen_ms: None }));
            }
        }
    }

    /// Forgets the batches from `end` on. Answers which producers, in order of id, are no longer known by that, although they may have had batches before `end`
    /// that are not remembered.
    ///
    /// A producer of which something remains may be remembered with less than before, which does no harm: what it may send once more are its last batches
    /// that were not acknowledged, at most [`BATCHES_REMEMBERED`], and the forgotten ones are the last of these.
    pub fn truncate(&mut self, end: Offset) -> Vec<ProducerId> {
        let mut unknown = Vec::new();
        self.known.retain(|_, known| {
            let entry = &mut known.entry;
            if entry.last_offset < end {
                return true;
            }
            entry.batches.retain(|batch| batch.last_offset < end);
            match entry.batches.back() {
                Some(last) => {
                    (entry.last_offset, entry.last_timestamp_ms) = (last.last_offset, last.timestamp_ms);
                }
                None => unknown.push(entry.producer_id),
            }
            !entry.batches.is_empty()
        });
        unknown
    }

    /// Forgets producers that have not appended for `expiration_ms`, as far as calls of this function can tell. Who has an open transaction stays: its end is yet
    /// to come. Answers how many.
    pub fn expire(&mut self, now_ms: MonotonicMs, expiration_ms: i64) -> usize {
        let before = self.known.len();
        self.known.retain(|_, known| {
            let Known { entry, seen_ms } = &mut **known;
            let since_ms = *seen_ms.get_or_insert(now_ms);
            now_ms - since_ms < expiration_ms || entry.transaction_start.is_some()
        });
        if self.known.is_empty() {
            *self = Self::default();
        }
        before - self.known.len()
    }

    /// Forgets the `count` producers whose last batches are the oldest, except those with an open transaction. Returns how many were forgotten.
    pub fn evict_oldest(&mut self, count: usize) -> usize {
        let evictable = self.entries().filter(|entry| entry.transaction_start.is_none());
        let mut oldest: Vec<_> = evictable.map(|entry| (entry.last_offset, entry.producer_id)).collect();
        if count < oldest.len() {
            oldest.select_nth_unstable(count);
            oldest.truncate(count);
        }
        oldest.iter().for_each(|(_, id)| self.remove(*id));
        oldest.len()
    }

    /// Bytes of memory held, approximately.
    pub fn heap_bytes(&self) -> usize {
        let batches: usize =
            self.entries().map(|e| e.batches.capacity() * size_of::<RememberedBatch>()).sum();
        // The tree's nodes are at least half full.
        self.len() * (size_of::<Known>() + 2 * size_of::<(ProducerId, Box<Known>)>()) + batches
    }
}

/// What producers were at an earlier end of the log: of those that have appended since, the state of then.
#[derive(Debug, Default)]
pub(crate) struct EarlierProducers {
    /// `None`: it was not known.
    changed: AHashMap<ProducerId, Option<ProducerEntry>>,
}

impl EarlierProducers {
    /// The producer is about to append.
    pub fn keep(&mut self, id: ProducerId, now: &ProducerStates) {
        self.changed.entry(id).or_insert_with(|| now.get(id).cloned());
    }

    /// The earlier end has moved behind this batch.
    pub fn apply(&mut self, batch: &ProducerBatch) {
        match self.changed.get_mut(&batch.producer_id) {
            Some(Some(known)) => known.apply(batch),
            Some(unknown) => *unknown = Some(ProducerEntry::new(batch)),
            None => {}
        }
    }

    /// Whether nothing has changed since.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    /// All producers as they were then, by id; `now` is what they are now. Those that have expired since are left out.
    pub fn all(&self, now: &ProducerStates) -> Vec<ProducerEntry> {
        let then = |entry: &ProducerEntry| match self.changed.get(&entry.producer_id) {
            Some(changed) => changed.clone(),
            None => Some(entry.clone()),
        };
        now.entries().filter_map(then).collect()
    }

    /// Bytes of memory held, but for what the entries hold.
    pub fn heap_bytes(&self) -> usize {
        self.changed.capacity() * size_of::<(ProducerId, Option<ProducerEntry>)>()
    }
}

/// Sequence numbers wrap from 2^31-1 to 0 (`DefaultRecordBatch.incrementSequence`).
fn add_sequence(sequence: i32, increment: i32) -> i32 {
    ((sequence as i64 + increment as i64) & 0x7fff_ffff) as i32
}

fn subtract_sequence(sequence: i32, decrement: i32) -> i32 {
    ((sequence as i64 - decrement as i64) & 0x7fff_ffff) as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const P: ProducerId = ProducerId(7);

    struct Log {
        states: ProducerStates,
        end: i64,
    }

    impl Log {
        fn new() -> Self {
            Self { states: ProducerStates::default(), end: 0 }
        }

        fn offer(&mut self, epoch: i16, base_sequence: i32, count: i32) -> SequenceCheck {
            let check = self.states.check(P, epoch, base_sequence, count);
            if check == SequenceCheck::Append {
                let base = self.end;
                self.end += count as i64;
                self.states.apply(&ProducerBatch {
                    producer_id: P,
                    producer_epoch: epoch,
                    base_sequence,
                    base_offset: Offset(base),
                    last_offset: Offset(self.end - 1),
                    timestamp_ms: base,
                    kind: BatchKind::Plain,
                });
            }
            check
        }
    }

    fn duplicate_of(check: SequenceCheck) -> Option<(i64, i64)> {
        match check {
            SequenceCheck::Duplicate(b) => Some((b.first_offset().0, b.last_offset.0)),
            _ => None,
        }
    }

    #[test]
    fn an_unknown_producer_may_start_anywhere() {
        assert_eq!(Log::new().offer(3, 1000, 2), SequenceCheck::Append);
    }

    #[test]
    fn a_repetition_of_the_last_five_is_answered_with_its_offsets_and_an_older_one_refused() {
        let mut log = Log::new();
        for i in 0..6 {
            assert_eq!(log.offer(0, i * 10, 10), SequenceCheck::Append);
        }
        for i in 1..6 {
            let base = i as i64 * 10;
            assert_eq!(duplicate_of(log.offer(0, i * 10, 10)), Some((base, base + 9)));
        }
        assert_eq!(log.offer(0, 0, 10), SequenceCheck::OutOfOrder { expected: 60 });
        assert_eq!(log.offer(0, 50, 11), SequenceCheck::OutOfOrder { expected: 60 });
        assert_eq!(log.offer(0, 61, 1), SequenceCheck::OutOfOrder { expected: 60 });
    }

    #[test]
    fn a_new_epoch_starts_at_zero_and_an_old_one_is_fenced() {
        let mut log = Log::new();
        log.offer(1, 0, 5);
        assert_eq!(log.offer(2, 5, 1), SequenceCheck::OutOfOrder { expected: 0 });
        assert_eq!(log.offer(2, 0, 1), SequenceCheck::Append);
        assert_eq!(log.offer(1, 5, 1), SequenceCheck::StaleEpoch { current: 2 });
    }

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        let mut log = Log::new();
        assert_eq!(log.offer(0, i32::MAX - 1, 4), SequenceCheck::Append);
        assert_eq!(duplicate_of(log.offer(0, i32::MAX - 1, 4)), Some((0, 3)));
        assert_eq!(log.offer(0, 2, 1), SequenceCheck::Append);
        let mut edge = Log::new();
        assert_eq!(edge.offer(0, i32::MAX, 1), SequenceCheck::Append);
        assert_eq!(edge.offer(0, 0, 1), SequenceCheck::Append);
    }

    #[test]
    fn producers_that_fell_silent_are_forgotten() {
        let mut log = Log::new();
        log.offer(0, 0, 1);
        assert_eq!(log.states.expire(MonotonicMs(5_000), 100), 0, "the records' old timestamps do not count");
        assert_eq!(log.states.expire(MonotonicMs(5_099), 100), 0);
        log.offer(0, 1, 1);
        assert_eq!(log.states.expire(MonotonicMs(5_100), 100), 0, "it has appended");
        assert_eq!(log.states.expire(MonotonicMs(5_199), 100), 0);
        assert_eq!(log.states.expire(MonotonicMs(5_200), 100), 1);
        assert!(log.states.is_empty());
    }

    proptest! {
        /// A producer that sends batches in order, with repetitions of anything among the last five, gets each batch stored exactly once.
        #[test]
        fn retries_never_store_a_batch_twice(
            start in prop_oneof![Just(0i32), Just(i32::MAX - 20)],
            steps in prop::collection::vec((1i32..20, 0usize..8), 1..60),
        ) {
            let mut log = Log::new();
            let mut sent: Vec<(i32, i32, i64)> = Vec::new();
            let mut next = start;
            for (count, back) in steps {
                let base = log.end;
                prop_assert_eq!(log.offer(0, next, count), SequenceCheck::Append);
                sent.push((next, count, base));
                next = add_sequence(next, count);
                if let Some(&(seq, n, offset)) = sent.len().checked_sub(1 + back).and_then(|i| sent.get(i)) {
                    let got = log.offer(0, seq, n);
                    if back < BATCHES_REMEMBERED {
                        prop_assert_eq!(duplicate_of(got), Some((offset, offset + n as i64 - 1)));
                    } else {
                        prop_assert_eq!(got, SequenceCheck::OutOfOrder { expected: next });
                    }
                }
            }
        }
    }
}
