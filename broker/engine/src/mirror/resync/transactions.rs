//! Finds the transactions that a truncation leaves open.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use protocol::records::{EndTxnMarker, iter_batches};
use storage::Offset;

use super::plan::FIRST_STEP;
use super::{Attempt, MirrorHost, ResyncError};

pub(super) struct OpenTransactions {
    /// The first offset of each producer's transaction.
    pub open: BTreeMap<i64, Offset>,
    /// Whether compaction may have removed the start of one, because it is aborted later. A follower may still
    /// have those batches, and this replica would not end their transaction.
    pub may_be_compacted: bool,
}

/// A transactional producer's batches in a range of the log.
#[derive(Clone, Copy)]
struct Seen {
    /// Whether the first batch may belong to a transaction that began earlier.
    may_continue: bool,
    /// Whether the first marker is an abort marker.
    starts_with_abort: bool,
    last_marker: Option<Offset>,
    /// The first offset after the last marker.
    open_since: Option<Offset>,
}

/// The transactional producers from an offset to the log end.
pub(super) struct Suffix {
    start: Offset,
    producers: BTreeMap<i64, Seen>,
}

impl Suffix {
    pub(super) fn empty(log_end: Offset) -> Self {
        Suffix { start: log_end, producers: BTreeMap::new() }
    }

    /// Adds the producers from `start` to the suffix's current start.
    fn extend_to(&mut self, start: Offset, earlier: BTreeMap<i64, Seen>) {
        self.start = start;
        for (producer, earlier) in earlier {
            let seen = self.producers.entry(producer).or_insert(earlier);
            seen.may_continue = earlier.may_continue;
            if earlier.last_marker.is_some() {
                seen.starts_with_abort = earlier.starts_with_abort;
            }
        }
    }
}

impl<H: MirrorHost> Attempt<H> {
    /// The transactions that are open at the end of `kept`. Each is still open or continues in the suffix, which
    /// is extended to that offset.
    pub(super) async fn open_transactions(
        &self,
        kept: Range<Offset>,
        suffix: &mut Suffix,
    ) -> Result<OpenTransactions, ResyncError> {
        let still_open =
            self.log.producers().into_iter().filter(|producer| producer.transaction_start.is_some());
        suffix.extend_to(kept.end, self.observe(kept.end..suffix.start).await?);
        let suffix = &suffix.producers;
        let mut unresolved: BTreeSet<_> = still_open.map(|producer| producer.producer_id.0).collect();
        unresolved.extend(suffix.keys());
        unresolved.retain(|producer| suffix.get(producer).is_none_or(|seen| seen.may_continue));
        let is_aborted = |producer: &i64| suffix.get(producer).is_some_and(|seen| seen.starts_with_abort);
        let (clean_end, mut may_be_compacted) = (self.log.clean_end(), false);
        let (mut open, mut end, mut step) = (BTreeMap::new(), kept.end, FIRST_STEP);
        while !unresolved.is_empty() && kept.start < end {
            let start = Offset(end.0.saturating_sub(step)).max(kept.start);
            let window = self.observe(start..end).await?;
            unresolved.retain(|producer| {
                let Some(seen) = window.get(producer) else { return true };
                open.extend(seen.open_since.map(|first| (*producer, first.max(kept.start))));
                may_be_compacted |=
                    is_aborted(producer) && seen.last_marker.is_some_and(|marker| marker.next() < clean_end);
                seen.may_continue && seen.last_marker.is_none()
            });
            (end, step) = (start, step.saturating_mul(2));
        }
        may_be_compacted |= kept.start < clean_end && unresolved.iter().any(is_aborted);
        Ok(OpenTransactions { open, may_be_compacted })
    }

    /// The transactional producers of a range of the log.
    async fn observe(&self, mut offsets: Range<Offset>) -> Result<BTreeMap<i64, Seen>, ResyncError> {
        let mut producers = BTreeMap::new();
        while let Some((batches, next)) = self.read(offsets.clone()).await? {
            for batch in iter_batches(&batches) {
                let batch = batch?;
                if !batch.is_transactional() {
                    continue;
                }
                let seen = producers.entry(batch.producer_id()).or_insert(Seen {
                    may_continue: batch.is_control() || batch.base_sequence() != 0,
                    starts_with_abort: false,
                    last_marker: None,
                    open_since: None,
                });
                let offset = Offset(batch.base_offset());
                if batch.is_control() {
                    let aborts = EndTxnMarker::read(&batch).is_some_and(|marker| !marker.committed);
                    seen.starts_with_abort |= aborts && seen.last_marker.is_none();
                    (seen.last_marker, seen.open_since) = (Some(offset), None);
                } else {
                    seen.open_since.get_or_insert(offset);
                }
            }
            offsets.start = next;
        }
        Ok(producers)
    }
}
