//! Background verification of segments.

use super::intact_batches::{IntactBatches, ScanItem};
use crate::disk::Disk;
use crate::partition::aborted;
use crate::partition::error::ReadError;
use crate::partition::log::PartitionLog;
use crate::partition::segment::SegmentMeta;
use crate::store::shared::add;
use crate::types::Offset;
use protocol::records::iter_batches;

impl<D: Disk> PartitionLog<D> {
    /// Loads an unknown largest timestamp from the segment's index, or verifies a loaded one against the
    /// batches. Retention takes the second step only for a segment that appears to have expired.
    ///
    /// Returns whether it made progress. If not, as after a concurrent append, the caller must not retry at
    /// once.
    pub(crate) async fn load_or_verify_timestamp(&self, base_offset: Offset) -> Result<bool, ReadError> {
        let log = &*self.inner;
        let find = || -> Option<SegmentMeta> {
            log.state.borrow().segments.iter().find(|segment| segment.base_offset == base_offset).copied()
        };
        let progress =
            || find().map(|segment| (segment.max_timestamp.is_some(), segment.is_timestamp_unverified));
        let before = progress();
        if before == Some((true, true)) {
            // The shard's background I/O limit applies, but no rate limit, which would delay freeing space.
            Box::pin(self.verify_segment(base_offset, async |_| ())).await?;
        } else {
            log.retry_on_file_change(async || {
                let Some(segment) = find() else { return Ok(()) };
                let is_active = log.state.borrow().is_active(base_offset);
                log.largest_timestamp(&segment, is_active).await.map(drop)
            })
            .await?;
        }
        Ok(progress() != before)
    }

    /// Verifies the first segment that begins at or after `from` and its transaction index, and marks a
    /// damaged segment as corrupt. `throttle` is awaited with the size of each sequential read of the
    /// segment. Returns the `from` for the next call, or `None` if there is no such segment.
    ///
    /// # Errors
    /// The log is not available, or a file cannot be opened.
    pub async fn verify_segment(
        &self,
        from: Offset,
        throttle: impl AsyncFn(usize),
    ) -> Result<Option<Offset>, ReadError> {
        let log = &*self.inner;
        loop {
            log.wait_for_swap().await;
            let (found, swap_count) = {
                let state = log.state.borrow();
                state.check_available()?;
                (state.segment_ranges().find(|(segment, _)| segment.base_offset >= from), state.swap_count)
            };
            let Some((segment, offsets)) = found else { return Ok(None) };
            let is_current = || {
                !log.files_changed_since(swap_count)
                    && log.has_segment(&segment)
                    && log.state.borrow().is_online()
            };
            let mut batches = IntactBatches::open(log, &segment, offsets.clone()).await?;
            let mut max_timestamp = -1;
            let corruption = loop {
                match batches.next_throttled(&throttle).await? {
                    ScanItem::Batches(bytes) if log.has_segment(&segment) && !segment.is_corrupt => {
                        add(&log.shared.counters.scrubbed_bytes, bytes.len() as u64);
                        max_timestamp = iter_batches(&bytes)
                            .flatten()
                            .map(|batch| batch.max_record_timestamp())
                            .fold(max_timestamp, i64::max);
                    }
                    ScanItem::Damage(position, reason) => {
                        break Some(log.corruption_error(&segment, position, &reason.to_string()));
                    }
                    _ => break None,
                }
            };
            // Apparent damage may be due to a concurrent truncation, swap or recycling.
            if corruption.is_some() && log.files_changed_since(swap_count) {
                continue;
            }
            let is_closed = !log.state.borrow().is_active(segment.base_offset);
            if corruption.is_none() && is_current() && !segment.is_corrupt {
                // Refresh the largest timestamp: retention depends on it, and it may come from the time
                // index, which has no checksum.
                log.state.borrow_mut().update_segment_timestamps(&segment, |meta| {
                    if meta.size == segment.size {
                        (meta.max_timestamp, meta.is_timestamp_unverified) = (Some(max_timestamp), false);
                    }
                });
            }
            match corruption.filter(|_| is_current()) {
                Some(corruption) => log.mark_corrupt(segment.base_offset, &corruption),
                // Loading rebuilds a damaged transaction index. If the rebuild needs a damaged segment,
                // readers retry after that segment is repaired.
                None if is_current() && is_closed && segment.has_txn_index => {
                    let entries = log.load_txn_index(&segment, offsets.end).await;
                    // An upgrade or a lost checkpoint leaves an index without a checksum.
                    if let Some(entries) =
                        entries.ok().filter(|_| segment.txn_index_crc.is_none() && is_current())
                    {
                        log.state.borrow_mut().update_segment(segment.base_offset, |meta| {
                            meta.txn_index_crc = meta.txn_index_crc.or(aborted::checksum(&entries));
                        });
                    }
                }
                None => {}
            }
            return Ok(Some(segment.base_offset.next()));
        }
    }
}
