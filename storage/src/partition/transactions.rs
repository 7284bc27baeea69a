//! The transaction state of a log: open transactions, the last stable offset, and rollback on truncation. No
//! I/O.
//!
//! The last stable offset depends only on the log below the high watermark. It is the first offset of the
//! oldest transaction that has no marker there, or else the high watermark. It is therefore the same on all
//! replicas with the same high watermark, and moves back only if the high watermark does. A transaction whose
//! marker is at or above the high watermark still counts as open.
//!
//! A transaction whose records are all deleted does not count until it continues. A replica that applies the
//! deletion only after that batch keeps its last stable offset at its log start until the marker.
//!
//! When a transaction begins or ends at or above the high watermark, the producer's previous state is kept
//! until the high watermark passes that offset, because a truncation may have to restore it.

use std::collections::{BTreeMap, VecDeque};

use protocol::records::EndTxnMarker;

use crate::aborted::AbortedTxnEntry;
use crate::partition::producer_state::{BatchKind, ProducerBatch, ProducerEntry, ProducerStates};
use crate::types::{Offset, ProducerId};

/// The first transaction protocol version in which each transaction has its own epoch (KIP-890).
pub(crate) const TRANSACTION_VERSION_2: i16 = 2;

/// An open transaction of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer_epoch: i16,
    /// The first offset of the transaction, clamped to the log start.
    pub start: Offset,
}

/// The result of validating a transaction marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkerCheck {
    /// Append the marker, even without an open transaction: it fences late batches.
    Append,
    /// The marker is already in the log: the producer has its epoch, and no open transaction.
    Duplicate { offset: Offset, timestamp_ms: i64 },
    /// The marker's producer epoch is too old to end a transaction.
    StaleProducerEpoch { current: i16 },
    /// The marker's coordinator epoch is stale.
    StaleCoordinatorEpoch { current: i32 },
}

/// Validates a marker against the state of its producer.
pub(crate) fn check_marker(
    entry: Option<&ProducerEntry>,
    producer_epoch: i16,
    marker: EndTxnMarker,
    transaction_version: i16,
) -> MarkerCheck {
    let Some(entry) = entry else { return MarkerCheck::Append };
    if let Some(current) = entry.coordinator_epoch.filter(|epoch| *epoch > marker.coordinator_epoch) {
        return MarkerCheck::StaleCoordinatorEpoch { current };
    }
    let current = entry.producer_epoch;
    let has_own_epoch = transaction_version >= TRANSACTION_VERSION_2;
    match producer_epoch.cmp(&current) {
        std::cmp::Ordering::Greater => MarkerCheck::Append,
        std::cmp::Ordering::Equal if !has_own_epoch => MarkerCheck::Append,
        std::cmp::Ordering::Equal if entry.transaction_start.is_none() => {
            MarkerCheck::Duplicate { offset: entry.last_offset, timestamp_ms: entry.last_timestamp_ms }
        }
        _ => MarkerCheck::StaleProducerEpoch { current },
    }
}

/// A producer's state before a transaction began or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UndoEntry {
    /// Offset of the transaction's first batch, or of its marker.
    pub offset: Offset,
    pub producer_id: ProducerId,
    /// `None` if the producer was unknown.
    pub before: Option<ProducerEntry>,
}

impl UndoEntry {
    /// The first offset of the transaction that this entry's marker ended, if any.
    fn ended_transaction_start(&self) -> Option<Offset> {
        self.before.as_ref()?.transaction_start
    }
}

/// The transaction state of a log, in addition to its producer state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transactions {
    /// The transactions without a marker below the high watermark, by first offset.
    unstable: BTreeMap<Offset, UnstableTransaction>,
    /// The undo entries in offset order, all at or above the high watermark.
    undo: VecDeque<UndoEntry>,
    /// The aborted transactions whose markers are in the active segment or not yet flushed, in marker order.
    aborted: Vec<AbortedTxnEntry>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnstableTransaction {
    Open {
        producer_id: ProducerId,
        /// The wall-clock time of the first append. After a restart or a truncation, the timestamp of the
        /// transaction's last batch at that point.
        since_ms: i64,
    },
    Ended,
}

impl Transactions {
    /// Rebuilds the state from the producers and the saved entries. Returns `None` if it would be empty.
    pub(crate) fn restore(
        producers: &ProducerStates,
        undo: VecDeque<UndoEntry>,
        aborted: Vec<AbortedTxnEntry>,
    ) -> Option<Box<Self>> {
        let open = producers.entries().filter_map(|entry| {
            let (producer_id, since_ms) = (entry.producer_id, entry.last_timestamp_ms);
            Some((entry.transaction_start?, UnstableTransaction::Open { producer_id, since_ms }))
        });
        let ended = undo
            .iter()
            .filter_map(|undo| Some((undo.ended_transaction_start()?, UnstableTransaction::Ended)));
        let transactions = Self { unstable: ended.chain(open).collect(), undo, aborted };
        (!transactions.is_empty()).then(|| Box::new(transactions))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unstable.is_empty() && self.undo.is_empty() && self.aborted.is_empty()
    }

    /// Records a transactional batch or marker that was appended at `now_ms`. `before` is the producer's
    /// previous state.
    pub(crate) fn on_appended(
        &mut self,
        batch: &ProducerBatch,
        before: Option<ProducerEntry>,
        high_watermark: Offset,
        now_ms: i64,
    ) {
        let start = before.as_ref().and_then(|entry| entry.transaction_start);
        let is_replicated = batch.base_offset < high_watermark;
        match (batch.kind, start) {
            (BatchKind::Plain, _) | (BatchKind::Transactional, Some(_)) => return,
            (BatchKind::Transactional, None) => {
                let open = UnstableTransaction::Open { producer_id: batch.producer_id, since_ms: now_ms };
                self.unstable.insert(batch.base_offset, open);
            }
            (BatchKind::Marker(_), Some(start)) if is_replicated => {
                self.unstable.remove(&start);
            }
            (BatchKind::Marker(_), Some(start)) => {
                self.unstable.insert(start, UnstableTransaction::Ended);
            }
            (BatchKind::Marker(_), None) => {}
        }
        if let (BatchKind::Marker(EndTxnMarker { committed: false, .. }), Some(first_offset)) =
            (batch.kind, start)
        {
            let (producer_id, marker) = (batch.producer_id, batch.base_offset);
            let last_stable_offset = self.first_open().unwrap_or(marker.next());
            self.aborted.push(AbortedTxnEntry {
                producer_id,
                first_offset,
                marker_offset: marker,
                last_stable_offset,
            });
        }
        if !is_replicated {
            self.undo.push_back(UndoEntry {
                offset: batch.base_offset,
                producer_id: batch.producer_id,
                before,
            });
        }
    }

    /// Drops the undo entries below `high_watermark`. The transactions that ended there become stable.
    pub(crate) fn on_high_watermark(&mut self, high_watermark: Offset) {
        while let Some(undo) = self.undo.pop_front_if(|undo| undo.offset < high_watermark) {
            if let Some(start) = undo.ended_transaction_start() {
                self.unstable.remove(&start);
            }
        }
    }

    /// Forgets the open transactions whose records are all below `offset`. Returns whether there were any.
    pub(crate) fn forget_below(&mut self, offset: Offset, producers: &mut ProducerStates) -> bool {
        let forgotten = self.unstable.extract_if(..offset, |_, unstable| {
            let UnstableTransaction::Open { producer_id, .. } = unstable else { return false };
            let deleted = producers.get(*producer_id).filter(|entry| entry.last_offset < offset);
            let Some(entry) = deleted.map(ProducerEntry::with_transaction_deleted) else { return false };
            producers.put(entry);
            true
        });
        forgotten.count() > 0
    }

    /// Implements [`PlantedBug::LsoPassesUncommittedMarker`](crate::planted::PlantedBug): treats every marker
    /// as replicated.
    pub(crate) fn remove_ended(&mut self) {
        self.unstable.retain(|_, unstable| matches!(unstable, UnstableTransaction::Open { .. }));
    }

    /// First offset of the oldest transaction that has no marker at all.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        let is_open = |(_, unstable): &(&Offset, &UnstableTransaction)| {
            matches!(unstable, UnstableTransaction::Open { .. })
        };
        self.unstable.iter().find(is_open).map(|(start, _)| *start)
    }

    /// The start time of the oldest transaction without a marker, in milliseconds since the epoch.
    pub(crate) fn open_since_ms(&self) -> Option<i64> {
        let since = self.unstable.values().find_map(|unstable| match unstable {
            UnstableTransaction::Open { since_ms, .. } => Some(*since_ms),
            UnstableTransaction::Ended => None,
        });
        // Records may have no timestamps.
        since.filter(|since_ms| *since_ms > 0)
    }

    /// The aborted transactions that are not in the index of a closed segment.
    pub(crate) fn aborted(&self) -> &[AbortedTxnEntry] {
        &self.aborted
    }

    /// Drops the aborted transactions below `end`, which are now in the indexes of closed segments.
    pub(crate) fn on_txn_index_written(&mut self, end: Offset) {
        self.aborted.drain(..self.aborted.partition_point(|aborted| aborted.marker_offset < end));
    }

    /// First offset of the oldest transaction that has no marker below the high watermark.
    pub(crate) fn first_unstable(&self) -> Option<Offset> {
        self.unstable.first_key_value().map(|(start, _)| *start)
    }

    /// Returns the undo entries below `end`.
    pub(crate) fn undo_below(transactions: &Option<Box<Self>>, end: Offset) -> Vec<UndoEntry> {
        let undo = transactions.iter().flat_map(|transactions| &transactions.undo);
        undo.take_while(|undo| undo.offset < end).cloned().collect()
    }

    /// Restores the producers to their state before any transaction began or ended at or after `end`. Only
    /// changes at or above the high watermark can be undone.
    pub(crate) fn roll_back(&mut self, end: Offset, producers: &mut ProducerStates) {
        while let Some(undo) = self.undo.pop_back_if(|undo| undo.offset >= end) {
            match undo.before {
                Some(entry) => producers.put(entry),
                None => producers.remove(undo.producer_id),
            }
        }
    }

    pub(crate) fn into_undo(self) -> VecDeque<UndoEntry> {
        self.undo
    }

    /// The approximate heap usage.
    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<Self>()
            + self.undo.capacity() * size_of::<UndoEntry>()
            + self.aborted.capacity() * size_of::<AbortedTxnEntry>()
            + self.unstable.len() * size_of::<(Offset, UnstableTransaction)>()
    }

    /// Asserts the invariants that hold after each change.
    pub(crate) fn check_invariants(&self, producers: &ProducerStates, high_watermark: Offset) {
        let started =
            producers.entries().filter_map(|entry| Some((entry.transaction_start?, entry.producer_id)));
        let mut started: Vec<_> = started.collect();
        started.sort_unstable();
        let open = self.unstable.iter().filter_map(|(start, unstable)| match unstable {
            UnstableTransaction::Open { producer_id, .. } => Some((*start, *producer_id)),
            UnstableTransaction::Ended => None,
        });
        assert!(
            open.eq(started.iter().copied()),
            "open transactions match the producer state: {self:?}, {started:?}"
        );
        assert!(self.undo.front().is_none_or(|undo| undo.offset >= high_watermark), "{self:?}");
        assert!(self.undo.iter().is_sorted_by(|a, b| a.offset < b.offset), "{self:?}");
        assert!(self.aborted.iter().is_sorted_by(|a, b| a.marker_offset < b.marker_offset), "{self:?}");
    }
}
