//! In-memory copies of batches and logs.

use bytes::Bytes;
use coord::replica::BatchSpan;
use coord::types::LeaderEpoch;
use protocol::records::{BatchView, iter_batches};
use storage::Offset;

/// A batch as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredBatch {
    /// The batch's offsets and leader epoch.
    pub span: BatchSpan,
    /// The encoded batch, which is identical on every replica until it is compacted.
    pub bytes: Bytes,
}

impl StoredBatch {
    /// Wraps a batch whose offsets and epoch are already assigned.
    pub(crate) fn new(bytes: Bytes) -> Self {
        let view = BatchView::parse(&bytes).expect("the batch is well-formed");
        let span = BatchSpan {
            leader_epoch: LeaderEpoch(view.leader_epoch()),
            base_offset: Offset(view.base_offset()),
            end_offset: Offset(view.next_offset()),
        };
        StoredBatch { span, bytes }
    }

    /// Splits the result of a read into batches. Returns `None` if any data is corrupt or incomplete.
    pub(crate) fn parse_all(slices: &[Bytes]) -> Option<Vec<Self>> {
        let mut batches = Vec::new();
        for slice in slices {
            let mut position = 0;
            for view in iter_batches(slice) {
                let view = view.ok()?;
                view.check_crc().ok()?;
                let end = position + view.size();
                batches.push(StoredBatch::new(slice.slice(position..end)));
                position = end;
            }
            if position != slice.len() {
                return None;
            }
        }
        Some(batches)
    }

    /// The batch's header and records.
    pub(crate) fn view(&self) -> BatchView<'_> {
        BatchView::parse(&self.bytes).expect("the batch is well-formed")
    }
}

/// The offset range and the batches of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LogContent {
    start: Offset,
    /// May exceed the end of the last batch after compaction.
    end: Offset,
    batches: Vec<StoredBatch>,
}

impl LogContent {
    pub(crate) fn new(start: Offset, end: Offset, batches: Vec<StoredBatch>) -> Self {
        LogContent { start, end, batches }
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// The log end offset, which is never below the start.
    pub(crate) fn end(&self) -> Offset {
        self.end.max(self.start)
    }

    /// The end offset of the last append, even if the log start has since passed it.
    pub(crate) fn appended_end(&self) -> Offset {
        self.end
    }

    /// The batches that end after `offset`.
    pub(crate) fn batches_from(&self, offset: Offset) -> &[StoredBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.span.end_offset <= offset)..]
    }

    /// A copy that is restricted to `start..end`.
    pub(crate) fn within(&self, start: Offset, end: Offset) -> LogContent {
        let batches = self.batches_from(start).iter().take_while(|batch| batch.span.end_offset <= end);
        // Deleted records may reappear in the real log, but the model no longer has them, so `start` may have
        // to be raised.
        LogContent { start: start.max(self.start.min(end)), end, batches: batches.cloned().collect() }
    }

    /// Appends a batch. The first batch may begin below the start offset.
    pub(crate) fn append(&mut self, batch: StoredBatch) {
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

    /// Truncates to `to`, which must be a batch boundary.
    pub(crate) fn truncate(&mut self, to: Offset) {
        let is_split = |batch: &StoredBatch| batch.span.base_offset < to && batch.span.end_offset > to;
        assert!(
            to <= self.end() && !self.batches.iter().any(is_split),
            "truncation must be at a batch boundary"
        );
        self.batches.retain(|batch| batch.span.end_offset <= to);
        self.start = self.start.min(to);
        self.end = to;
    }

    /// Discards all batches, and restarts the log at `at`.
    pub(crate) fn restart_at(&mut self, at: Offset) {
        self.batches.clear();
        (self.start, self.end) = (at, at);
    }

    /// Replaces all batches below the end of `prefix` with those of `prefix`.
    pub(crate) fn replace_prefix(&mut self, prefix: &LogContent) {
        let rest = self.batches.iter().filter(|batch| batch.span.end_offset > prefix.end());
        let start = self.start;
        let first = prefix.batches.iter().filter(|batch| batch.span.end_offset > start);
        self.batches = first.chain(rest).cloned().collect();
    }

    /// Advances the start offset. A batch that contains `to` is kept whole.
    pub(crate) fn advance_start(&mut self, to: Offset) {
        self.batches.retain(|batch| batch.span.end_offset > to);
        self.start = self.start.max(to);
    }
}
