//! Transactions of one log: which are open, what the last stable offset follows from, and how a marker is taken back. Pure.
//!
//! The last stable offset is a function of the log below the high watermark and of nothing else: the first offset of the oldest transaction that has no marker
//! there, or the high watermark. So it is the same on every replica, and never moves back. A transaction whose marker is not below the high watermark therefore
//! counts as open still.
//!
//! Where a transaction begins or ends at or above the high watermark, the producer's state of before is kept until the high watermark has passed: a truncation
//! may have to put it back.

use std::collections::{BTreeMap, VecDeque};

use protocol::records::EndTxnMarker;

use crate::aborted::Aborted;
use crate::partition::producer_state::{BatchKind, ProducerBatch, ProducerEntry, ProducerStates};
use crate::types::{Offset, ProducerId};

/// The version of the protocol since which each transaction has its own epoch (KIP-890).
pub(crate) const EPOCH_PER_TRANSACTION: i16 = 2;

/// An open transaction of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// Its first offset that the log still has.
    pub start: Offset,
}

/// What to do with a marker that comes from a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkerCheck {
    /// Append it, also if there is no transaction to be ended: it keeps out what is late.
    Append,
    /// It is there already, and nothing has come from the producer since.
    Repeated { offset: Offset, timestamp_ms: i64 },
    /// Its producer epoch is none that can end anything.
    StaleProducerEpoch { current: i16 },
    /// Another coordinator has taken over since.
    Fenced { current: i32 },
}

/// Decides about a marker; `entry` is what is known of its producer.
pub(crate) fn check_marker(
    entry: Option<&ProducerEntry>,
    producer_epoch: i16,
    marker: EndTxnMarker,
    transaction_version: i16,
) -> MarkerCheck {
    let Some(entry) = entry else { return MarkerCheck::Append };
    if let Some(current) = entry.coordinator_epoch.filter(|epoch| *epoch > marker.coordinator_epoch) {
        return MarkerCheck::Fenced { current };
    }
    let current = entry.producer_epoch;
    let has_own_epoch = transaction_version >= EPOCH_PER_TRANSACTION;
    match producer_epoch.cmp(&current) {
        std::cmp::Ordering::Greater => MarkerCheck::Append,
        std::cmp::Ordering::Equal if !has_own_epoch => MarkerCheck::Append,
        std::cmp::Ordering::Equal if entry.transaction_start.is_none() => {
            MarkerCheck::Repeated { offset: entry.last_offset, timestamp_ms: entry.last_timestamp_ms }
        }
        _ => MarkerCheck::StaleProducerEpoch { current },
    }
}

/// A producer as it was before a transaction began or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Undo {
    /// Offset of the transaction's first batch, or of its marker.
    pub at: Offset,
    pub producer_id: ProducerId,
    /// `None`: it was not known.
    pub before: Option<ProducerEntry>,
}

impl Undo {
    /// First offset of the transaction that was ended here, if one was.
    fn ended_start(&self) -> Option<Offset> {
        self.before.as_ref()?.transaction_start
    }
}

/// What a log with transactions knows of them, besides its producers' state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transactions {
    /// By first offset. A transaction without a marker, or with one that is not below the high watermark.
    unstable: BTreeMap<Offset, Unstable>,
    /// In order of offset; none is below the high watermark.
    undo: VecDeque<Undo>,
    /// Those that were aborted, in the order of their markers, which are in the active segment or behind it.
    aborted: Vec<Aborted>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unstable {
    Open {
        producer_id: ProducerId,
        /// When its first batch was appended here. Of one that was open at a start: the timestamp of its last batch by then. Milliseconds since the epoch.
        since_ms: i64,
    },
    Ended,
}

impl Transactions {
    /// The transactions of a log with these producers. None if there is nothing to be known.
    pub fn restored(
        producers: &ProducerStates,
        undo: VecDeque<Undo>,
        aborted: Vec<Aborted>,
    ) -> Option<Box<Self>> {
        let open = producers.entries().filter_map(|entry| {
            let (producer_id, since_ms) = (entry.producer_id, entry.last_timestamp_ms);
            Some((entry.transaction_start?, Unstable::Open { producer_id, since_ms }))
        });
        let ended = undo.iter().filter_map(|undo| Some((undo.ended_start()?, Unstable::Ended)));
        let transactions = Self { unstable: ended.chain(open).collect(), undo, aborted };
        (!transactions.is_empty()).then(|| Box::new(transactions))
    }

    /// Nothing is known that the log's producers do not tell.
    pub fn is_empty(&self) -> bool {
        self.unstable.is_empty() && self.undo.is_empty() && self.aborted.is_empty()
    }

    /// A batch of a transaction, or a marker, has come to the log's end at `now_ms`; `before` is what was known of its producer.
    pub fn appended(
        &mut self,
        batch: &ProducerBatch,
        before: Option<ProducerEntry>,
        high_watermark: Offset,
        now_ms: i64,
    ) {
        let start = before.as_ref().and_then(|entry| entry.transaction_start);
        let is_committed = batch.base_offset < high_watermark;
        match (batch.kind, start) {
            (BatchKind::Plain, _) | (BatchKind::Transactional, Some(_)) => return,
            (BatchKind::Transactional, None) => {
                let open = Unstable::Open { producer_id: batch.producer_id, since_ms: now_ms };
                self.unstable.insert(batch.base_offset, open);
            }
            (BatchKind::Marker(_), Some(start)) if is_committed => {
                self.unstable.remove(&start);
            }
            (BatchKind::Marker(_), Some(start)) => {
                self.unstable.insert(start, Unstable::Ended);
            }
            (BatchKind::Marker(_), None) => {}
        }
        if let (BatchKind::Marker(EndTxnMarker { committed: false, .. }), Some(first_offset)) =
            (batch.kind, start)
        {
            let (producer_id, marker) = (batch.producer_id, batch.base_offset);
            let last_stable_offset = self.first_open().unwrap_or(marker.next());
            self.aborted.push(Aborted { producer_id, first_offset, marker, last_stable_offset });
        }
        if !is_committed {
            self.undo.push_back(Undo { at: batch.base_offset, producer_id: batch.producer_id, before });
        }
    }

    /// Everything below `high_watermark` stays.
    pub fn committed(&mut self, high_watermark: Offset) {
        while let Some(undo) = self.undo.pop_front_if(|undo| undo.at < high_watermark) {
            if let Some(start) = undo.ended_start() {
                self.unstable.remove(&start);
            }
        }
    }

    /// What [`PlantedBug::UnreplicatedMarkerCounts`](crate::planted::PlantedBug) does: every marker counts.
    pub fn forget_ended(&mut self) {
        self.unstable.retain(|_, unstable| matches!(unstable, Unstable::Open { .. }));
    }

    /// First offset of the oldest transaction that has no marker at all.
    pub fn first_open(&self) -> Option<Offset> {
        let is_open = |(_, unstable): &(&Offset, &Unstable)| matches!(unstable, Unstable::Open { .. });
        self.unstable.iter().find(is_open).map(|(start, _)| *start)
    }

    /// Since when the oldest transaction without a marker has been open. Milliseconds since the epoch.
    pub fn open_since_ms(&self) -> Option<i64> {
        let since = self.unstable.values().find_map(|unstable| match unstable {
            Unstable::Open { since_ms, .. } => Some(*since_ms),
            Unstable::Ended => None,
        });
        // Records may have no timestamps.
        since.filter(|since_ms| *since_ms > 0)
    }

    /// The aborted ones that no closed segment tells of.
    pub fn aborted(&self) -> &[Aborted] {
        &self.aborted
    }

    /// Closed segments tell of all that was aborted below `end`.
    pub fn aborted_written(&mut self, end: Offset) {
        self.aborted.drain(..self.aborted.partition_point(|aborted| aborted.marker < end));
    }

    /// First offset of the oldest transaction whose end is not below the high watermark.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.unstable.first_key_value().map(|(start, _)| *start)
    }

    /// What may have to be taken back of a log that ends at `end`.
    pub fn undo_in(transactions: &Option<Box<Self>>, end: Offset) -> Vec<Undo> {
        let undo = transactions.iter().flat_map(|transactions| &transactions.undo);
        undo.take_while(|undo| undo.at < end).cloned().collect()
    }

    /// Makes the producers what they were before the first transaction began or ended at or behind `end`, which is not below the high watermark.
    pub fn take_back(&mut self, end: Offset, producers: &mut ProducerStates) {
        while let Some(undo) = self.undo.pop_back_if(|undo| undo.at >= end) {
            match undo.before {
                Some(entry) => producers.put(entry),
                None => producers.remove(undo.producer_id),
            }
        }
    }

    /// What remains to be undone.
    pub fn into_undo(self) -> VecDeque<Undo> {
        self.undo
    }

    /// Bytes on the heap, about.
    pub fn heap_bytes(&self) -> usize {
        size_of::<Self>()
            + self.undo.capacity() * size_of::<Undo>()
            + self.aborted.capacity() * size_of::<Aborted>()
            + self.unstable.len() * size_of::<(Offset, Unstable)>()
    }

    /// What holds after each change.
    pub fn check(&self, producers: &ProducerStates, high_watermark: Offset) {
        let started =
            producers.entries().filter_map(|entry| Some((entry.transaction_start?, entry.producer_id)));
        let mut started: Vec<_> = started.collect();
        started.sort_unstable();
        let open = self.unstable.iter().filter_map(|(start, unstable)| match unstable {
            Unstable::Open { producer_id, .. } => Some((*start, *producer_id)),
            Unstable::Ended => None,
        });
        assert!(
            open.eq(started.iter().copied()),
            "open are those that producers have: {self:?}, {started:?}"
        );
        assert!(self.undo.front().is_none_or(|undo| undo.at >= high_watermark), "{self:?}");
        assert!(self.undo.iter().is_sorted_by(|a, b| a.at < b.at), "{self:?}");
        assert!(self.aborted.iter().is_sorted_by(|a, b| a.marker < b.marker), "{self:?}");
    }
}
