//! Background verification of segments.

use super::intact_batches::{IntactBatches, ScanItem};
use crate::disk::Disk;
use crate::partition::error::ReadError;
use crate::partition::log::PartitionLog;
use crate::store::shared::add;
use crate::types::Offset;
use protocol::records::iter_batches;

impl<D: Disk> PartitionLog<D> {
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
            let (found, swaps) = {
                let state = log.state.borrow();
                state.check_available()?;
                (state.segment_ranges().find(|(segment, _)| segment.base_offset >= from), state.swaps)
            };
            let Some((segment, offsets)) = found else { return Ok(None) };
            let is_current = || {
                !log.files_changed_since(swaps) && log.has_segment(&segment) && log.state.borrow().is_online()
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
                        break Some(log.corruption_error(&segment, position, reason));
                    }
                    _ => break None,
                }
            };
            // Apparent damage may be due to a concurrent truncation, swap or recycling.
            if corruption.is_some() && log.files_changed_since(swaps) {
                continue;
            }
            let is_closed = !log.state.borrow().is_active(segment.base_offset);
            if corruption.is_none() && is_current() && is_closed && !segment.is_corrupt {
                // Refresh the largest timestamp: retention depends on it, and it may come from the time
                // index, which has no checksum.
                log.state.borrow_mut().update_segment_timestamps(&segment, |meta| {
                    if meta.size == segment.size {
                        meta.max_timestamp = Some(max_timestamp);
                    }
                });
            }
            match corruption.filter(|_| is_current()) {
                Some(corruption) => log.mark_corrupt(segment.base_offset, &corruption),
                // Loading rebuilds a damaged transaction index. If the rebuild needs a damaged segment,
                // readers retry after that segment is repaired.
                None if is_current() && is_closed && segment.has_aborted => {
                    drop(log.load_txn_index(&segment, offsets.end).await)
                }
                None => {}
            }
            return Ok(Some(segment.base_offset.next()));
        }
    }
}
