//! Large batches are written once: straight to their segment. The journal holds only their offsets and checksum.
//!
//! A batch from [`StoreConfig::large_batch_bytes`](crate::store::StoreConfig) on is copied into a buffer of its own, laid out as the segment's
//! blocks will be, and an entry that names it goes into the commit that is gathering. That commit is *held*: the journal does not write it before
//! the batch is in the segment and durable there, so an entry that is found at a start always has its batch, and an acknowledgement means
//! what it always means. Later appends gather in later commits meanwhile.
//!
//! Batches of one log are written in order, with O_DSYNC, by one task at a time; whatever of the log is only in the journal before them goes along. So all
//! of a segment below such a batch is durable, and the recovery of the segment's tail, which goes from batch to batch, always comes to it. Different logs
//! write at the same time.
//!
//! Where that cannot be done at once (no segment yet, one that is to be closed, no space reserved in it) the batch goes into the journal as any other, and
//! the log is prepared for the next one. A batch that no journal file can hold is refused instead, and the log is prepared for that very one, which has to come again. Where the disk is full while a commit waits, it goes on waiting until there is space. Nothing but speed depends on the planned place: if it turns out to be another one the bytes are copied there.
//!
//! Under load, the small batches of a [busy](crate::partition::backlog) log take the same path with [`JournalBypass::Always`](super::JournalBypass). They wait until the
//! previous commit is durable, and are then copied into one write per log: group commit for segments.
//!
//! Batches of compacted topics always go through the journal, and so do all batches with [`Durability::Write`](crate::journal::Durability::Write).
//!
//! The limit is the file system. A new segment is new space: its blocks are reserved, but with each sync the file system
//! has to note that something is there now. Such writes are about 0.6 times as fast as overwriting, which is what a
//! journal does, and a [recycled](crate::partition::recycle) segment.
//!
//! Tried, and slower: commits that name at most 1 MiB of such batches, so that early ones do not wait for late ones;
//! and ordinary writes with a sync of their own instead of O_DSYNC.

use crate::{
    disk::{Disk, Packer},
    error::StorageError,
    store::{
        StoreConfig,
        cache::{BypassedBatch, LogIndex},
        shared::Shared,
    },
    wake::{ByteGate, Notify},
};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::Poll,
};

/// Bytes of durable writes under way at once.
const DURABLE_BYTES_IN_FLIGHT: usize = 8 << 20;

/// Logs that are written at once.
const WRITERS_MAX: usize = 64;

/// The size of a buffer that the small batches of busy logs share, if the cache holds at least [`PACKS_PER_CACHE_MIN`] of them. A buffer for each
/// batch would fragment the heap.
const PACK_BYTES: usize = 512 << 10;
const PACKS_PER_CACHE_MIN: usize = 32;

/// Logs that somebody has to write for.
#[derive(Debug)]
pub(crate) struct LargeBatchQueue {
    logs: RefCell<Vec<LogIndex>>,
    wanted: Notify,
    /// Logs whose large batches wait for space on the disk, and commits for them.
    pub awaiting_space: Cell<usize>,
    /// Bounds what is under way at once.
    pub gate: ByteGate,
    /// Bounds the logs that are written at once, and so their open files.
    pub writers: ByteGate,
    packer: RefCell<Packer>,
}

impl LargeBatchQueue {
    pub fn new(config: &StoreConfig) -> Self {
        Self {
            logs: RefCell::default(),
            wanted: Notify::default(),
            awaiting_space: Cell::default(),
            gate: ByteGate::new(DURABLE_BYTES_IN_FLIGHT),
            writers: ByteGate::new(config.logs_at_once(WRITERS_MAX)),
            packer: RefCell::new(Packer::new(PACK_BYTES.min(config.cache_bytes / PACKS_PER_CACHE_MIN))),
        }
    }

    /// Copies a small batch behind the previous one. `patch` edits the copy.
    pub fn pack(&self, disk: &impl Disk, batch: &[u8], patch: impl FnOnce(&mut [u8])) -> BypassedBatch {
        let (batch, skipped_bytes) = self.packer.borrow_mut().copy(disk, batch, patch);
        BypassedBatch::Packed { batch, skipped_bytes }
    }

    /// Has the large batches of a log written.
    pub fn push(&self, log: LogIndex) {
        self.logs.borrow_mut().push(log);
        self.wake();
    }

    /// Wakes [`run`], which looks whether it is over.
    pub fn wake(&self) {
        self.wanted.notify_all();
    }

    /// Whether commits wait for space on the disk.
    pub fn awaits_space(&self) -> bool {
        self.awaiting_space.get() > 0
    }
}

/// Writes large batches of all logs as they come, until the store is closed. An error is final: commits wait for what cannot be written. A full disk is one only
/// if the store is closed meanwhile.
pub(crate) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    let mut running = FuturesUnordered::new();
    loop {
        for index in shared.large_batches.logs.take() {
            if let Some(log) = shared.log(index) {
                running.push(async move { log.write_large_batches().await });
            }
        }
        shared.check_healthy()?;
        if running.is_empty() && shared.switches.closing.get() {
            return Ok(());
        }
        let is_idle = running.is_empty();
        let is_woken = || {
            !shared.large_batches.logs.borrow().is_empty()
                || shared.switches.failed.borrow().is_some()
                || (is_idle && shared.switches.closing.get())
        };
        let mut woken = pin!(shared.large_batches.wanted.wait_until(is_woken));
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
