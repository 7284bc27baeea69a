//! Which batches of transactions count, and when a marker may go. Pure.
//!
//! Compaction stays below the last stable offset, where each transaction has its outcome. Records of aborted ones go at once, and their keys displace nothing.
//! Committed ones are records like any others.
//!
//! A marker stays for as long as a pass comes upon a batch of its transaction: without it that would be open for ever. The first pass that finds none gives the
//! marker a delete horizon, as tombstones get one, so that readers who are amid the transaction still hear of its end; a pass behind the horizon removes it
//! (KIP-534, `CleanedTransactionMetadata`).

use ahash::{AHashMap, AHashSet};
use protocol::records::{BatchView, EndTxnMarker};

use crate::aborted::Aborted;
use crate::planted::Planted;
use crate::types::Offset;

/// The aborted transactions of what is cleaned.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// By producer: first offset and marker of each, in order.
    aborted: AHashMap<i64, Vec<(Offset, Offset)>>,
    pub(super) planted: Planted,
}

impl Outcomes {
    /// From the entries that the log has of them, in the order of the markers.
    pub(crate) fn new(entries: &[Aborted], planted: Planted) -> Self {
        let mut aborted = AHashMap::<_, Vec<_>>::new();
        for entry in entries {
            aborted.entry(entry.producer_id.0).or_default().push((entry.first_offset, entry.marker));
        }
        Self { aborted, planted }
    }

    /// Whether the records of a batch were taken back.
    pub fn is_aborted(&self, batch: &BatchView<'_>) -> bool {
        if !batch.is_transactional() || batch.is_control() {
            return false;
        }
        let Some(aborted) = self.aborted.get(&batch.producer_id()) else { return false };
        let offset = Offset(batch.base_offset());
        let next = aborted.partition_point(|(_, marker)| *marker < offset);
        aborted.get(next).is_some_and(|(first, _)| *first <= offset)
    }
}

/// What a pass has come upon on its way through the log.
#[derive(Debug, Default)]
pub struct Progress {
    /// Producers with a batch of a transaction behind their last marker.
    amid_transaction: AHashSet<i64>,
    /// Markers of aborted transactions that still had batches. In order.
    aborted_with_batches: Vec<Offset>,
    /// Of the previous batch.
    leader_epoch: i32,
}

impl Progress {
    /// Whether records of an earlier leader epoch precede the batch, or once may have.
    pub fn begins_epoch(&mut self, batch: &BatchView<'_>) -> bool {
        std::mem::replace(&mut self.leader_epoch, batch.leader_epoch()) < batch.leader_epoch()
            && batch.base_offset() > 0
    }

    /// Batches come in order. Of a marker it answers whether its transaction still had some.
    pub fn note(&mut self, batch: &BatchView<'_>) -> bool {
        let producer = batch.producer_id();
        if !batch.is_control() {
            if batch.is_transactional() {
                self.amid_transaction.insert(producer);
            }
            return false;
        }
        let had_batches = self.amid_transaction.remove(&producer);
        if had_batches && EndTxnMarker::read(batch).is_some_and(|marker| !marker.committed) {
            self.aborted_with_batches.push(Offset(batch.base_offset()));
        }
        had_batches
    }

    /// Markers of aborted transactions that still had batches, since this was last asked. In order.
    pub fn take_aborted_with_batches(&mut self) -> Vec<Offset> {
        std::mem::take(&mut self.aborted_with_batches)
    }
}
