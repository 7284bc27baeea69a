//! A model of compaction, which may remove superseded records, records of aborted transactions, and
//! tombstones. A marker may be removed only after the records of its transaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::records::{EndTxnMarker, RecordIter};
use storage::Offset;

use super::shard::StoredBatch;

/// Tracks which records of one partition compaction may remove.
#[derive(Debug, Default)]
pub struct Cleaning {
    /// The offset of each key's latest record, excluding open and aborted transactions.
    latest: HashMap<Vec<u8>, Offset>,
    /// Batches of open transactions, by producer id.
    open: BTreeMap<i64, Vec<StoredBatch>>,
    /// The base offsets of the batches of aborted transactions.
    aborted: BTreeSet<Offset>,
}

impl Cleaning {
    /// Records the next committed batch.
    pub fn committed(&mut self, batch: &StoredBatch) {
        let view = batch.view();
        if let Some(marker) = EndTxnMarker::read(&view) {
            for batch in self.open.remove(&view.producer_id()).unwrap_or_default() {
                match marker.committed {
                    true => self.counts(&batch),
                    false => drop(self.aborted.insert(batch.span.base_offset)),
                }
            }
        } else if view.is_transactional() {
            self.open.entry(view.producer_id()).or_default().push(batch.clone());
        } else {
            self.counts(batch);
        }
    }

    fn counts(&mut self, batch: &StoredBatch) {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let latest = self.latest.entry(record.key.unwrap_or_default().to_vec()).or_default();
            *latest = Offset(record.offset).max(*latest);
        }
    }

    /// Returns the first expected batch with a record that compaction must retain but `found` lacks. Both
    /// slices are sorted by offset.
    pub fn lacking<'a>(&self, expected: &'a [StoredBatch], found: &[StoredBatch]) -> Option<&'a StoredBatch> {
        let mut found = found.iter().peekable();
        expected.iter().find(|batch| {
            let base_offset = batch.span.base_offset;
            while found.next_if(|found| found.span.base_offset < base_offset).is_some() {}
            !self.may_become(batch, found.next_if(|found| found.span.base_offset == base_offset))
        })
    }

    /// Whether compaction may reduce `batch` to `retained`.
    pub fn may_become(&self, batch: &StoredBatch, left: Option<&StoredBatch>) -> bool {
        let view = batch.view();
        if left == Some(batch) || view.is_control() || self.aborted.contains(&batch.span.base_offset) {
            return true;
        }
        let left = left.map(StoredBatch::view);
        let left: Vec<_> =
            left.iter().flat_map(|left| RecordIter::new(left, left.payload()).flatten()).collect();
        let may_go = |offset, key: &[u8]| self.latest.get(key).is_some_and(|latest| *latest > Offset(offset));
        RecordIter::new(&view, view.payload()).flatten().all(|record| {
            let key = record.key.unwrap_or_default();
            match left.iter().find(|left| left.offset == record.offset) {
                Some(left) => (left.key, left.value) == (record.key, record.value),
                None => record.value.is_none() || may_go(record.offset, key),
            }
        })
    }
}

/// The first batch of each transaction that is still open after `batches`, by producer id.
fn open(batches: &[StoredBatch]) -> BTreeMap<i64, &StoredBatch> {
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
pub fn without_marker<'a>(expected: &[StoredBatch], left: &'a [StoredBatch]) -> Option<&'a StoredBatch> {
    let known = open(expected);
    open(left).into_iter().find(|(producer, _)| !known.contains_key(producer)).map(|(_, batch)| batch)
}
