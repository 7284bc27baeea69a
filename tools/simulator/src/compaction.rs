//! A model of compaction, which may remove superseded records, records of aborted transactions, and
//! tombstones. A marker may be removed only after the records of its transaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::records::{EndTxnMarker, RecordIter};
use storage::Offset;

use super::shard::StoredBatch;

/// Tracks which records of one partition compaction may remove.
#[derive(Debug, Default)]
pub(crate) struct CompactionModel {
    /// The offset of each key's latest record, excluding open and aborted transactions.
    latest: HashMap<Vec<u8>, Offset>,
    /// Batches of open transactions, by producer id.
    open: BTreeMap<i64, Vec<StoredBatch>>,
    /// The base offsets of the batches of aborted transactions.
    aborted: BTreeSet<Offset>,
}

impl CompactionModel {
    /// Records the next committed batch.
    pub(crate) fn on_committed(&mut self, batch: &StoredBatch) {
        let view = batch.view();
        if let Some(marker) = EndTxnMarker::read(&view) {
            for batch in self.open.remove(&view.producer_id()).unwrap_or_default() {
                match marker.committed {
                    true => self.index_keys(&batch),
                    false => drop(self.aborted.insert(batch.span.base_offset)),
                }
            }
        } else if view.is_transactional() {
            self.open.entry(view.producer_id()).or_default().push(batch.clone());
        } else {
            self.index_keys(batch);
        }
    }

    /// Forgets the batches from `end` on. A transaction that was aborted there stays removable, because the new
    /// history cannot commit it.
    pub(crate) fn rewind(&mut self, kept: &[StoredBatch], end: Offset) {
        let aborted = self.aborted.range(..end).copied().collect();
        *self = CompactionModel { aborted, ..CompactionModel::default() };
        kept.iter().for_each(|batch| self.on_committed(batch));
    }

    fn index_keys(&mut self, batch: &StoredBatch) {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let latest = self.latest.entry(record.key.unwrap_or_default().to_vec()).or_default();
            *latest = Offset(record.offset).max(*latest);
        }
    }

    /// Returns the first expected batch with a record that compaction must retain but `found` lacks. Both
    /// slices are sorted by offset.
    pub(crate) fn first_missing<'a>(
        &self,
        expected: &'a [StoredBatch],
        found: &[StoredBatch],
    ) -> Option<&'a StoredBatch> {
        let mut found = found.iter().peekable();
        expected.iter().find(|batch| {
            let base_offset = batch.span.base_offset;
            while found.next_if(|found| found.span.base_offset < base_offset).is_some() {}
            !self.is_valid_compaction(batch, found.next_if(|found| found.span.base_offset == base_offset))
        })
    }

    /// Whether compaction may remove a record of `batch`.
    pub(crate) fn may_remove(
        &self,
        batch: &StoredBatch,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> bool {
        value.is_none()
            || self.aborted.contains(&batch.span.base_offset)
            || self.latest.get(key.unwrap_or_default()).is_some_and(|latest| *latest > offset)
    }

    /// Whether compaction may reduce `batch` to `retained`.
    pub(crate) fn is_valid_compaction(&self, batch: &StoredBatch, retained: Option<&StoredBatch>) -> bool {
        let view = batch.view();
        if retained == Some(batch) || view.is_control() || self.aborted.contains(&batch.span.base_offset) {
            return true;
        }
        let retained = retained.map(StoredBatch::view);
        let retained: Vec<_> = retained
            .iter()
            .flat_map(|retained| RecordIter::new(retained, retained.payload()).flatten())
            .collect();
        RecordIter::new(&view, view.payload()).flatten().all(|record| {
            match retained.iter().find(|retained| retained.offset == record.offset) {
                Some(retained) => (retained.key, retained.value) == (record.key, record.value),
                None => self.may_remove(batch, Offset(record.offset), record.key, record.value),
            }
        })
    }
}

/// The first batch of each transaction that is still open after `batches`, by producer id.
fn open_transactions(batches: &[StoredBatch]) -> BTreeMap<i64, &StoredBatch> {
    let mut open = BTreeMap::new();
    for batch in batches {
        let view = batch.view();
        if view.is_control() {
            open.remove(&view.producer_id());
        } else if view.is_transactional() {
            open.entry(view.producer_id()).or_insert(batch);
        }
    }
    open
}

/// Returns the first batch of a transaction that has a marker in `expected` but none in `retained`.
pub(crate) fn find_lost_marker<'a>(
    expected: &[StoredBatch],
    retained: &'a [StoredBatch],
) -> Option<&'a StoredBatch> {
    let expected_open = open_transactions(expected);
    open_transactions(retained)
        .into_iter()
        .find(|(producer, _)| !expected_open.contains_key(producer))
        .map(|(_, batch)| batch)
}
