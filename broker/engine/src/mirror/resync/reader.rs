//! Reads the leader's log from either tier.

use std::ops::Range;

use bytes::Bytes;
use storage::{Offset, ReadError, ReadOutcome};

use super::{Attempt, MirrorHost, ResyncError, TRIES};

/// The size of one read from the log or the source.
pub(super) const READ_BYTES: usize = 256 << 10;

impl<H: MirrorHost> Attempt<H> {
    /// Whether the log can be read. A new leader must first load its manifest.
    pub(super) fn is_readable(&self) -> Result<bool, ReadError> {
        match self.log.check_readable() {
            Ok(()) => Ok(self.log.config().tiering.is_none() || self.log.manifest().is_some()),
            Err(ReadError::Loading) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The next batches that end within `offsets`, and the offset after them. `None` if there are no more.
    pub(super) async fn read(&self, offsets: Range<Offset>) -> Result<Option<(Bytes, Offset)>, ResyncError> {
        Ok(self.read_slices(offsets).await?.map(|read| (read.slices.concat().into(), read.next_offset)))
    }

    /// Like [`read`](Self::read), without copying.
    pub(super) async fn read_slices(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Option<ReadOutcome>, ResyncError> {
        let (from, log) = (offsets.start, &self.log);
        if offsets.is_empty() {
            return Ok(None);
        }
        for _ in 0..TRIES {
            self.check_current()?;
            if log.is_downloading(from) {
                self.host.timeout(self.host.mirrors().tick, log.wait_for_download(from)).await;
                continue;
            }
            let read = log.read(from, offsets.end, READ_BYTES, true).await?;
            if read.next_offset > from {
                // Other tasks must run between reads from memory.
                storage::wake::yield_now().await;
                return Ok(Some(read));
            } else if !log.is_downloading(from) {
                return Ok(None);
            }
        }
        Err(ResyncError::Blocked(format!("the download of offset {from} has timed out")))
    }
}
