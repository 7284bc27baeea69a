//! Batches, and what a log consists of.

use bytes::Bytes;
use coord::replica::BatchSpan;
use coord::types::LeaderEpoch;
use protocol::records::{BatchView, iter_batches};
use storage::Offset;

/// A batch as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBatch {
    /// Where it lies.
    pub span: BatchSpan,
    /// Its bytes, the same on every replica.
    pub bytes: Bytes,
}

impl StoredBatch {
    /// A batch whose offsets and epoch are assigned.
    pub fn new(bytes: Bytes) -> Self {
        let view = BatchView::parse(&bytes).expect("batches are built here");
        let span = BatchSpan {
            leader_epoch: LeaderEpoch(view.leader_epoch()),
            base_offset: Offset(view.base_offset()),
            end_offset: Offset(view.next_offset()),
        };
        StoredBatch { span, bytes }
    }

    /// The batches in what was read; `None` if there is something else in it.
    pub fn parse_all(slices: &[Bytes]) -> Option<Vec<Self>> {
        let mut batches = Vec::new();
        for slice in slices {
            let mut at = 0;
            for view in iter_batches(slice) {
                let view = view.ok()?;
                view.check_crc().ok()?;
                let end = at + view.size();
                batches.push(StoredBatch::new(slice.slice(at..end)));
                at = end;
            }
            if at != slice.len() {
                return None;
            }
        }
        Some(batches)
    }

    /// The batch's header and records.
    pub fn view(&self) -> BatchView<'_> {
        BatchView::parse(&self.bytes).expect("batches are built here")
    }
}

/// What a log consists of.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    start: Offset,
    /// Compaction may have removed the last batches before it.
    end: Offset,
    batches: Vec<StoredBatch>,
}

impl Content {
    /// What was found in a log.
    pub fn new(start: Offset, end: Offset, batches: Vec<StoredBatch>) -> Self {
        Content { start, end, batches }
    }

    /// Where the log begins.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Where it ends.
    pub fn end(&self) -> Offset {
        self.end.max(self.start)
    }

    /// Where its batches have come to, also if it begins later by now.
    pub fn appended_end(&self) -> Offset {
        self.end
    }

    /// The batches from an offset on.
    pub fn from(&self, offset: Offset) -> &[StoredBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.span.end_offset <= offset)..]
    }

    /// What is known of a log that now has these offsets.
    pub fn within(&self, start: Offset, end: Offset) -> Content {
        let batches = self.from(start).iter().take_while(|batch| batch.span.end_offset <= end);
        // Deleted records may have come back, and are not remembered.
        Content { start: start.max(self.start.min(end)), end, batches: batches.cloned().collect() }
    }

    /// Appends a batch. The first one may hold the start.
    pub fn append(&mut self, batch: StoredBatch) {
        let continues = match self.batches.last() {
            Some(last) => batch.span.base_offset >= last.span.end_offset,
            None => batch.span.end_offset > self.start,
        };
        let last = self.batches.last().map(|last| last.span);
        assert!(
            continues,
            "{:?} does not continue the log after {last:?}, which begins at {}",
            batch.span, self.start
        );
        self.end = batch.span.end_offset;
        self.batches.push(batch);
    }

    /// Cuts the end off.
    pub fn truncate(&mut self, to: Offset) {
        let is_cut = |batch: &StoredBatch| batch.span.base_offset < to && batch.span.end_offset > to;
        assert!(to <= self.end() && !self.batches.iter().any(is_cut), "a truncation cuts between batches");
        self.batches.retain(|batch| batch.span.end_offset <= to);
        self.start = self.start.min(to);
        self.end = to;
    }

    /// Drops everything; the log goes on at `at`.
    pub fn restart_at(&mut self, at: Offset) {
        self.batches.clear();
        (self.start, self.end) = (at, at);
    }

    /// Puts something else in the place of everything up to its end.
    pub fn replace(&mut self, by: &Content) {
        let rest = self.batches.iter().filter(|batch| batch.span.base_offset >= by.end());
        let start = self.start;
        let first = by.batches.iter().filter(|batch| batch.span.end_offset > start);
        self.batches = first.chain(rest).cloned().collect();
    }

    /// Cuts the front off. A batch that holds `to` stays whole.
    pub fn advance_start(&mut self, to: Offset) {
        self.batches.retain(|batch| batch.span.end_offset > to);
        self.start = self.start.max(to);
    }
}
