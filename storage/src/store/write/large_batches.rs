//! Direct writes of large batches, which go to their segment only. The journal holds just their offsets and
//! checksum.
//!
//! A batch of at least [`StoreConfig::large_batch_bytes`](crate::store::StoreConfig) is copied into its own
//! buffer, aligned as in the segment's blocks, and an entry that references it is added to the open commit.
//! That commit is *held*: the journal does not write it until the batch is durable in the segment. So every
//! entry that recovery finds has its batch, and acknowledgements keep their usual guarantee. Later appends
//! accumulate in later commits meanwhile.
//!
//! The batches of one log are written in order, with O_DSYNC, by one task at a time, together with any
//! earlier batches of the log that are only in the journal. So everything before such a batch is durable in
//! the segment, and recovery, which scans the segment's tail batch by batch, always reaches it. Different
//! logs are written concurrently.
//!
//! If the segment is not ready (it does not exist, is due to roll, or has no reserved space), the batch goes
//! through the journal, and the log is prepared for the next one. A batch that no regular journal file can
//! hold is rejected instead, and the log is prepared for its retry. If the disk is full, a held commit waits
//! until there is space. The predicted segment position affects only speed: if it turns out wrong, the bytes
//! are copied.
//!
//! Under load, the small batches of a [busy](crate::partition::write::backlog) log take the same path with
//! [`JournalBypass::Always`](crate::store::JournalBypass). They wait until the previous commit is durable,
//! and are then copied into one write per log: group commit for segments.
//!
//! Batches of compacted topics always go through the journal, and so do batches that fit in a regular journal
//! file if they have [`Durability::Write`](crate::journal::Durability::Write) or the active segment has
//! [holes](crate::retained).
//!
//! The file system limits the throughput. The blocks of a new segment are preallocated, but each sync must
//! record that they now hold data. Such writes are about 0.6 times as fast as overwrites, as in the journal
//! or a [recycled](crate::partition::write::recycle) segment.
//!
//! Two alternatives are slower: limiting a commit to 1 MiB of such batches, so that early ones do not wait
//! for late ones, and using a write and a separate sync instead of O_DSYNC.

use crate::disk::{Disk, Packer};
use crate::error::StorageError;
use crate::store::StoreConfig;
use crate::store::read::cache::{BypassedBatch, LogIndex};
use crate::store::shared::Shared;
use crate::wake::{ByteGate, Notify};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::Poll,
};

/// The limit on O_DSYNC writes in flight.
const DURABLE_BYTES_IN_FLIGHT: usize = 8 << 20;

/// The maximum number of logs that are written concurrently.
const WRITERS_MAX: usize = 64;

/// The size of a buffer that the small batches of busy logs share, if the cache holds at least
/// [`SHARED_BUFFERS_PER_CACHE_MIN`] of them. A buffer for each batch would fragment the heap.
const SHARED_BUFFER_BYTES: usize = 512 << 10;
const SHARED_BUFFERS_PER_CACHE_MIN: usize = 32;

/// The queue of logs with pending direct writes.
#[derive(Debug)]
pub(crate) struct LargeBatchQueue {
    logs: RefCell<Vec<LogIndex>>,
    wakeup: Notify,
    /// The number of logs whose large batches are waiting for disk space, and so are blocking commits.
    pub awaiting_space: Cell<usize>,
    /// Limits the bytes in flight.
    pub gate: ByteGate,
    /// Limits the logs that are written concurrently, and so their open files.
    pub writers: ByteGate,
    packer: RefCell<Packer>,
}

impl LargeBatchQueue {
    pub(crate) fn new(config: &StoreConfig) -> Self {
        Self {
            logs: RefCell::default(),
            wakeup: Notify::default(),
            awaiting_space: Cell::default(),
            gate: ByteGate::new(DURABLE_BYTES_IN_FLIGHT),
            writers: ByteGate::new(config.log_concurrency(WRITERS_MAX)),
            packer: RefCell::new(Packer::new(
                SHARED_BUFFER_BYTES.min(config.cache_bytes / SHARED_BUFFERS_PER_CACHE_MIN),
            )),
        }
    }

    /// Copies a small batch into the shared buffer, after the previous one. `patch` edits the copy.
    pub(crate) fn pack(
        &self,
        disk: &impl Disk,
        batch: &[u8],
        patch: impl FnOnce(&mut [u8]),
    ) -> BypassedBatch {
        let (batch, skipped_bytes) = self.packer.borrow_mut().copy(disk, batch, patch);
        BypassedBatch::Packed { batch, skipped_bytes }
    }

    /// Schedules the write of a log's large batches.
    pub(crate) fn push(&self, log: LogIndex) {
        self.logs.borrow_mut().push(log);
        self.wake();
    }

    /// Wakes [`run`] to check for work or shutdown.
    pub(crate) fn wake(&self) {
        self.wakeup.notify_all();
    }

    /// Whether commits wait for space on the disk.
    pub(crate) fn awaits_space(&self) -> bool {
        self.awaiting_space.get() > 0
    }
}

/// Writes the queued large batches of all logs until the store is closed. An error is fatal, because commits
/// are waiting for the write. A full disk is an error only if the store is closed during the wait.
pub(crate) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    let mut running = FuturesUnordered::new();
    loop {
        for index in shared.large_batches.logs.take() {
            if let Some(log) = shared.log(index) {
                running.push(async move { log.write_large_batches().await });
            }
        }
        shared.check_healthy()?;
        if running.is_empty() && shared.flags.closing.get() {
            return Ok(());
        }
        let is_idle = running.is_empty();
        let is_woken = || {
            !shared.large_batches.logs.borrow().is_empty()
                || shared.flags.failed.borrow().is_some()
                || (is_idle && shared.flags.closing.get())
        };
        let mut woken = pin!(shared.large_batches.wakeup.wait_until(is_woken));
        let finished = poll_fn(|cx| match running.poll_next_unpin(cx) {
            Poll::Ready(Some(outcome)) => Poll::Ready(Some(outcome)),
            _ => woken.as_mut().poll(cx).map(|()| None),
        })
        .await;
        if let Some(Err(error)) = finished {
            shared.fail(&error);
            return Err(error);
        }
    }
}
