//! The producer state of a partition (KIP-98). It detects duplicates and returns their original offsets,
//! rejects sequence gaps, fences old producer epochs, and tracks open transactions. No I/O.
//!
//! The rules are Kafka's (`ProducerAppendInfo`, `ProducerStateEntry`): the last five batches are retained; a
//! batch must continue the sequence; a new epoch starts at 0; an unknown producer may start anywhere, because
//! its state may have expired or been lost to retention.
//!
//! All state is derived from the log's batches by [`ProducerStates::apply`], whether they come from clients,
//! a leader, the journal or segments.

use crate::clock::MonotonicMs;
use crate::types::{Offset, ProducerId};
use ahash::AHashMap;
use protocol::records::{BatchView, EndTxnMarker};
use std::collections::{BTreeMap, VecDeque, btree_map::Entry};

/// The number of batches retained per producer. Idempotent producers have at most this many requests in
/// flight.
pub const BATCHES_TO_RETAIN: usize = 5;

/// The role of a batch in its producer's transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchKind {
    /// Records that belong to no transaction.
    Plain,
    /// Records of a transaction, which begins with the first such batch.
    Transactional,
    /// The end of the transaction, if one is open. Written by its coordinator.
    Marker(EndTxnMarker),
}

/// The producer fields of a batch header, and the batch's offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerBatch {
    /// Never negative.
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    /// The sequence number of the first record, or -1 in batches written by coordinators.
    pub base_sequence: i32,
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The largest timestamp of the batch, or its append time.
    pub timestamp_ms: i64,
    pub kind: BatchKind,
}

impl ProducerBatch {
    /// Returns `None` for a batch without a producer id, and for a marker that compaction has emptied.
    pub fn from_batch(batch: &BatchView<'_>) -> Option<Self> {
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

    pub fn is_marker(&self) -> bool {
        matches!(self.kind, BatchKind::Marker(_))
    }

    fn metadata(&self) -> BatchMetadata {
        let delta = (self.last_offset.0 - self.base_offset.0) as i32;
        BatchMetadata {
            last_sequence: add_sequence(self.base_sequence, delta),
            offset_delta: delta,
            last_offset: self.last_offset,
            timestamp_ms: self.timestamp_ms,
        }
    }
}

/// A recent batch of a producer, retained to detect duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchMetadata {
    /// Sequence number of the last record.
    pub last_sequence: i32,
    /// The last offset minus the first offset.
    pub offset_delta: i32,
    /// Offset of the last record.
    pub last_offset: Offset,
    pub timestamp_ms: i64,
}

impl BatchMetadata {
    /// Sequence number of the first record.
    pub fn first_sequence(&self) -> i32 {
        subtract_sequence(self.last_sequence, self.offset_delta)
    }

    /// Offset of the first record.
    pub fn first_offset(&self) -> Offset {
        Offset(self.last_offset.0 - self.offset_delta as i64)
    }
}

/// The state of one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerEntry {
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    /// The most recent batches in `producer_epoch`, oldest first, at most [`BATCHES_TO_RETAIN`]. Empty after
    /// a marker with a new epoch.
    pub batches: VecDeque<BatchMetadata>,
    /// The offset of the producer's last record or marker.
    pub last_offset: Offset,
    /// The timestamp of the producer's last record or marker.
    pub last_timestamp_ms: i64,
    /// The coordinator epoch of the producer's last marker, or 0 if its first transaction was deleted.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<Offset>,
}

impl ProducerEntry {
    /// The base sequence of the producer's next batch in this epoch.
    fn next_sequence(&self) -> i32 {
        self.batches.back().map_or(0, |last| add_sequence(last.last_sequence, 1))
    }

    /// Whether a retained batch that precedes the open transaction, if any, contains this sequence number.
    pub(crate) fn used_before_transaction(&self, sequence: i32) -> bool {
        // A transaction whose records are all deleted has no start. Only its last batch is known to be in it.
        let start = self.transaction_start.unwrap_or(self.last_offset);
        self.batches.iter().any(|batch| {
            subtract_sequence(batch.last_sequence, sequence) <= batch.offset_delta
                && batch.last_offset < start
        })
    }

    /// The entry after all records of its open transaction are deleted. It gets a coordinator epoch, to show that
    /// the producer is transactional. Epoch 0 fences no coordinator.
    pub(crate) fn with_transaction_deleted(&self) -> Self {
        Self {
            transaction_start: None,
            coordinator_epoch: self.coordinator_epoch.or(Some(0)),
            ..self.clone()
        }
    }

    /// Whether the producer's last transaction has no marker: it is open, or deleted before `log_start`.
    pub(crate) fn lacks_marker(&self, log_start: Offset) -> bool {
        let ends_with_batch = self.batches.back().is_some_and(|last| last.last_offset == self.last_offset);
        self.transaction_start.is_some()
            || self.coordinator_epoch.is_some() && ends_with_batch && self.last_offset < log_start
    }

    /// Creates an entry without transaction state from a producer's last batches.
    pub fn from_batches(
        producer_id: ProducerId,
        producer_epoch: i16,
        batches: VecDeque<BatchMetadata>,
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

    /// Creates an entry from a producer's first batch.
    fn new(batch: &ProducerBatch) -> Self {
        let batches = VecDeque::with_capacity(usize::from(batch.base_sequence >= 0));
        let mut entry = Self::from_batches(batch.producer_id, batch.producer_epoch, batches);
        entry.apply(batch);
        entry
    }

    /// Whether `from_batches` would reconstruct this entry exactly.
    pub fn is_derivable_from_batches(&self) -> bool {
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
            if self.batches.len() == BATCHES_TO_RETAIN {
                self.batches.pop_front();
            }
            self.batches.push_back(batch.metadata());
        }
    }
}

/// The result of validating a batch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceCheck {
    /// The batch continues the sequence.
    Append,
    /// The batch is a duplicate. Holds the metadata of the original.
    Duplicate(BatchMetadata),
    /// The batch's epoch is older than `current` (`INVALID_PRODUCER_EPOCH`).
    StaleEpoch {
        /// The newest epoch known.
        current: i16,
    },
    /// The batch does not continue the sequence (`OUT_OF_ORDER_SEQUENCE_NUMBER`).
    OutOfOrder { expected: i32 },
}

/// The producer entries of one partition. Clients choose the producer ids, so insertion must be cheap in any
/// order. Entries are boxed, because most partitions have only a few.
#[derive(Debug, Clone, Default)]
pub struct ProducerStates {
    by_id: BTreeMap<ProducerId, Box<TrackedProducer>>,
}

#[derive(Debug, Clone)]
struct TrackedProducer {
    entry: ProducerEntry,
    /// The time of the first [`ProducerStates::expire`] call since the producer's last append. Expiry uses
    /// this clock because record timestamps are arbitrary. A restart resets it.
    idle_since_ms: Option<MonotonicMs>,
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
        self.by_id.values().map(|tracked| &tracked.entry)
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.by_id.get(&id).map(|tracked| &tracked.entry)
    }

    /// Inserts or replaces a producer's entry.
    pub fn put(&mut self, entry: ProducerEntry) {
        self.by_id.insert(entry.producer_id, Box::new(TrackedProducer { entry, idle_since_ms: None }));
    }

    pub fn remove(&mut self, id: ProducerId) {
        self.by_id.remove(&id);
    }

    /// Validates a client batch of `record_count` records.
    pub fn check(&self, id: ProducerId, epoch: i16, base_sequence: i32, record_count: i32) -> SequenceCheck {
        let Some(entry) = self.get(id) else {
            return SequenceCheck::Append;
        };
        if epoch < entry.producer_epoch {
            return SequenceCheck::StaleEpoch { current: entry.producer_epoch };
        }
        let last_sequence = add_sequence(base_sequence, record_count - 1);
        let is_same =
            |b: &&BatchMetadata| b.first_sequence() == base_sequence && b.last_sequence == last_sequence;
        let is_new_epoch = epoch > entry.producer_epoch;
        if !is_new_epoch && let Some(b) = entry.batches.iter().find(is_same) {
            return SequenceCheck::Duplicate(*b);
        }
        let expected = if is_new_epoch { 0 } else { entry.next_sequence() };
        match base_sequence == expected {
            true => SequenceCheck::Append,
            false => SequenceCheck::OutOfOrder { expected },
        }
    }

    /// Whether `base_sequence` is ahead of the producer's next sequence number, which is 0 if it is unknown.
    pub fn has_gap(&self, id: ProducerId, epoch: i16, base_sequence: i32) -> bool {
        match self.get(id).filter(|entry| entry.producer_epoch >= epoch) {
            Some(entry) => {
                let skipped = subtract_sequence(base_sequence, entry.next_sequence());
                entry.producer_epoch == epoch && (1..i32::MAX / 2).contains(&skipped)
            }
            None => base_sequence > 0,
        }
    }

    /// Updates the state for a batch that was appended to the log.
    pub fn apply(&mut self, batch: &ProducerBatch) {
        debug_assert!(batch.producer_id.0 >= 0);
        match self.by_id.entry(batch.producer_id) {
            Entry::Occupied(tracked) => {
                let tracked = tracked.into_mut();
                tracked.idle_since_ms = None;
                tracked.entry.apply(batch);
            }
            Entry::Vacant(vacant) => {
                vacant.insert(Box::new(TrackedProducer {
                    entry: ProducerEntry::new(batch),
                    idle_since_ms: None,
                }));
            }
        }
    }

    /// Removes the batches from `end` on. Returns the sorted ids of the producers that this removes entirely,
    /// although they may have older batches in the log.
    ///
    /// A remaining producer may end up with fewer retained batches. That is harmless: a producer retries at
    /// most its last [`BATCHES_TO_RETAIN`] batches, and the truncated batches count toward that limit.
    pub fn truncate(&mut self, end: Offset) -> Vec<ProducerId> {
        let mut removed = Vec::new();
        self.by_id.retain(|_, tracked| {
            let entry = &mut tracked.entry;
            if entry.last_offset < end {
                return true;
            }
            entry.batches.retain(|batch| batch.last_offset < end);
            match entry.batches.back() {
                Some(last) => {
                    (entry.last_offset, entry.last_timestamp_ms) = (last.last_offset, last.timestamp_ms);
                }
                None => removed.push(entry.producer_id),
            }
            !entry.batches.is_empty()
        });
        removed
    }

    /// Removes the producers that have been idle for `expiration_ms`, as measured between calls of this
    /// function, except those with an open transaction. Returns the number removed.
    pub fn expire(&mut self, now_ms: MonotonicMs, expiration_ms: i64) -> usize {
        let before = self.by_id.len();
        self.by_id.retain(|_, tracked| {
            let TrackedProducer { entry, idle_since_ms } = &mut **tracked;
            let since_ms = *idle_since_ms.get_or_insert(now_ms);
            now_ms - since_ms < expiration_ms || entry.transaction_start.is_some()
        });
        if self.by_id.is_empty() {
            *self = Self::default();
        }
        before - self.by_id.len()
    }

    /// Removes the `count` producers whose last batches are the oldest, except those with an open
    /// transaction. Returns the number removed.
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
        let batches: usize = self.entries().map(|e| e.batches.capacity() * size_of::<BatchMetadata>()).sum();
        // The tree's nodes are at least half full.
        self.len() * (size_of::<TrackedProducer>() + 2 * size_of::<(ProducerId, Box<TrackedProducer>)>())
            + batches
    }
}

/// A copy-on-write snapshot of the producer state at an earlier offset. Stores only the producers that have
/// appended since it was created.
#[derive(Debug, Default)]
pub(crate) struct ProducerSnapshot {
    /// `None` if the producer was unknown at that offset.
    changed: AHashMap<ProducerId, Option<ProducerEntry>>,
}

impl ProducerSnapshot {
    /// Saves a producer's entry before its first change.
    pub(crate) fn save(&mut self, id: ProducerId, current: &ProducerStates) {
        self.changed.entry(id).or_insert_with(|| current.get(id).cloned());
    }

    /// Advances the snapshot past this batch.
    pub(crate) fn apply(&mut self, batch: &ProducerBatch) {
        match self.changed.get_mut(&batch.producer_id) {
            Some(Some(entry)) => entry.apply(batch),
            Some(unknown) => *unknown = Some(ProducerEntry::new(batch)),
            None => {}
        }
    }

    /// Whether no producer has appended since the snapshot was created.
    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    /// Returns all entries of the snapshot, sorted by id. Producers that have expired from `current` are
    /// omitted.
    pub(crate) fn entries(&self, current: &ProducerStates) -> Vec<ProducerEntry> {
        let snapshot_entry = |entry: &ProducerEntry| match self.changed.get(&entry.producer_id) {
            Some(changed) => changed.clone(),
            None => Some(entry.clone()),
        };
        current.entries().filter_map(snapshot_entry).collect()
    }

    /// The memory used, excluding the entries' own allocations.
    pub(crate) fn heap_bytes(&self) -> usize {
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

        fn try_append(&mut self, epoch: i16, base_sequence: i32, count: i32) -> SequenceCheck {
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
        assert_eq!(Log::new().try_append(3, 1000, 2), SequenceCheck::Append);
    }

    #[test]
    fn a_retry_of_the_last_five_batches_returns_its_offsets_and_an_older_one_is_rejected() {
        let mut log = Log::new();
        for i in 0..6 {
            assert_eq!(log.try_append(0, i * 10, 10), SequenceCheck::Append);
        }
        for i in 1..6 {
            let base = i as i64 * 10;
            assert_eq!(duplicate_of(log.try_append(0, i * 10, 10)), Some((base, base + 9)));
        }
        assert_eq!(log.try_append(0, 0, 10), SequenceCheck::OutOfOrder { expected: 60 });
        assert_eq!(log.try_append(0, 50, 11), SequenceCheck::OutOfOrder { expected: 60 });
        assert_eq!(log.try_append(0, 61, 1), SequenceCheck::OutOfOrder { expected: 60 });
    }

    #[test]
    fn a_new_epoch_starts_at_zero_and_an_old_one_is_fenced() {
        let mut log = Log::new();
        log.try_append(1, 0, 5);
        assert_eq!(log.try_append(2, 5, 1), SequenceCheck::OutOfOrder { expected: 0 });
        assert_eq!(log.try_append(2, 0, 1), SequenceCheck::Append);
        assert_eq!(log.try_append(1, 5, 1), SequenceCheck::StaleEpoch { current: 2 });
    }

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        let mut log = Log::new();
        assert_eq!(log.try_append(0, i32::MAX - 1, 4), SequenceCheck::Append);
        assert_eq!(duplicate_of(log.try_append(0, i32::MAX - 1, 4)), Some((0, 3)));
        assert_eq!(log.try_append(0, 2, 1), SequenceCheck::Append);
        let mut edge = Log::new();
        assert_eq!(edge.try_append(0, i32::MAX, 1), SequenceCheck::Append);
        assert_eq!(edge.try_append(0, 0, 1), SequenceCheck::Append);
    }

    #[test]
    fn idle_producers_expire() {
        let mut log = Log::new();
        log.try_append(0, 0, 1);
        assert_eq!(log.states.expire(MonotonicMs(5_000), 100), 0, "the records' old timestamps do not count");
        assert_eq!(log.states.expire(MonotonicMs(5_099), 100), 0);
        log.try_append(0, 1, 1);
        assert_eq!(log.states.expire(MonotonicMs(5_100), 100), 0, "an append resets the idle time");
        assert_eq!(log.states.expire(MonotonicMs(5_199), 100), 0);
        assert_eq!(log.states.expire(MonotonicMs(5_200), 100), 1);
        assert!(log.states.is_empty());
    }

    proptest! {
        /// If a producer sends batches in order and retries any of the last five, each batch is stored
        /// exactly once.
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
                prop_assert_eq!(log.try_append(0, next, count), SequenceCheck::Append);
                sent.push((next, count, base));
                next = add_sequence(next, count);
                if let Some(&(seq, n, offset)) = sent.len().checked_sub(1 + back).and_then(|i| sent.get(i)) {
                    let got = log.try_append(0, seq, n);
                    if back < BATCHES_TO_RETAIN {
                        prop_assert_eq!(duplicate_of(got), Some((offset, offset + n as i64 - 1)));
                    } else {
                        prop_assert_eq!(got, SequenceCheck::OutOfOrder { expected: next });
                    }
                }
            }
        }
    }
}
