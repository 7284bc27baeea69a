//! Transaction tracking for batches that become a chunk without passing through a log. Performs no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::records::{BatchView, EndTxnMarker};

use super::{ChunkBuilder, Extent};
use crate::aborted::AbortedTxnEntry;
use crate::{Offset, ProducerId};

/// A transaction without a marker so far.
#[derive(Debug, Clone, Copy)]
pub struct OpenTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    /// The first offset of the transaction among the observed batches.
    pub first_offset: Offset,
}

/// Tracks open and aborted transactions across a sequence of batches.
#[derive(Debug, Default)]
pub struct TransactionTracker {
    open: BTreeMap<ProducerId, OpenTransaction>,
    aborted: Vec<AbortedTxnEntry>,
}

impl TransactionTracker {
    /// Updates the state with the next batch.
    pub fn observe(&mut self, batch: &BatchView<'_>) {
        let (producer_id, offset) = (ProducerId(batch.producer_id()), Offset(batch.base_offset()));
        match EndTxnMarker::read(batch) {
            Some(marker) if marker.committed => drop(self.open.remove(&producer_id)),
            Some(_) => self.abort(producer_id, offset),
            None if batch.is_transactional() => {
                let transaction = OpenTransaction {
                    producer_id,
                    producer_epoch: batch.producer_epoch(),
                    first_offset: offset,
                };
                self.open.entry(producer_id).or_insert(transaction);
            }
            None => {}
        }
    }

    fn abort(&mut self, producer_id: ProducerId, marker: Offset) {
        let Some(OpenTransaction { first_offset, .. }) = self.open.remove(&producer_id) else { return };
        let last_stable_offset =
            self.open.values().map(|open| open.first_offset).fold(marker.next(), Offset::min);
        self.aborted.push(AbortedTxnEntry {
            producer_id,
            first_offset,
            marker_offset: marker,
            last_stable_offset,
        });
    }

    /// The open transactions, sorted by producer id.
    pub fn open(&self) -> Vec<OpenTransaction> {
        self.open.values().copied().collect()
    }

    /// Completes a chunk of the batches since the last call. The markers of open transactions are lost, so
    /// they count as aborted.
    pub fn finish(&mut self, chunk: ChunkBuilder) -> (Extent, Bytes) {
        self.open().iter().for_each(|open| self.abort(open.producer_id, chunk.extent().end));
        chunk.finish(std::mem::take(&mut self.aborted))
    }
}
