//! The store's handling of journal events: the start of a commit's write, and the completion of its sync.

use crate::{
    disk::Disk,
    error::{JournalError, StorageError},
    journal::{Commit, CommitSeq, JournalEvent},
    store::{
        config::{CommitEvent, HighWatermarkMode},
        shared::Shared,
    },
    types::{Offset, TopicIdPartition},
};
use std::time::Duration;

impl<D: Disk> Shared<D> {
    /// The journal's observer.
    pub(crate) fn on_journal_event(&self, event: JournalEvent) {
        match event {
            JournalEvent::Started(commit) => self.on_commit_started(&commit),
            JournalEvent::Done(commit) => {
                self.on_commit_durable(commit.seq, self.disk.elapsed() - commit.started)
            }
            JournalEvent::FileReady => self.capacity_available.notify_all(),
            JournalEvent::Failed(error) => self.fail(&StorageError::Journal(JournalError::Failed(error))),
        }
    }

    /// Handles the start of a commit's write. Its bytes are final, so its batches become readable, primarily
    /// for replication and the writers of large batches.
    fn on_commit_started(&self, commit: &Commit) {
        self.gates.on_commit_started();
        self.gates.pacer.set_appended_bytes(self.counters.appended_bytes.get());
        if self.flags.is_flush_paced.get() {
            // The flusher cannot notice pressure while it pauses.
            self.gates.limit_writes(self.is_under_pressure());
        }
        let (data, charged_bytes) = match &commit.packed {
            // Charging whole blocks limits the number of cached commits.
            Some(packed) => (packed.clone(), commit.bytes),
            None => (commit.buffer.slice(..commit.bytes), commit.buffer.capacity()),
        };
        self.cache.borrow_mut().freeze(commit.seq.0, data, charged_bytes);
        self.cache.borrow_mut().set_location(commit.seq.0, commit.file_seq, commit.position);
        self.frozen_commit.set(commit.seq.0);
        self.freeze_notify.notify_all();
        self.notify_observer(CommitEvent::Readable);
    }

    /// Handles a completed commit, which has reached the durability that its batches requested. Afterward the
    /// journal wakes the commit's waiters (`Journal::durable`), including producers.
    fn on_commit_durable(&self, commit: CommitSeq, latency: Duration) {
        // 1. Report the latency, and let cold reads use the disk.
        self.gates.on_commit_completed(latency);
        self.notify_observer(CommitEvent::Done(latency));

        // 2. Advance the durable ends, and the high watermarks of single-replica logs, which wakes waiting
        //    fetches.
        assert!(commit.0 > self.durable.get(), "commits become durable in order");
        self.durable.set(commit.0);
        let replicated = self.advance_durable_ends(commit);

        // 3. Report the durable ends of replicated logs: followers acknowledge, and leaders count their own
        //    replica.
        if !replicated.is_empty() {
            self.notify_observer(CommitEvent::Durable(&replicated));
        }

        // 4. Durable batches can now be flushed to segments. Wake the flusher if a round is due.
        if self.dirty_since_ms.get().is_none() {
            self.dirty_since_ms.set(Some(self.now_ms.get()));
        }
        self.capacity_available.notify_all();
        if self.needs_flush() {
            self.flusher_wakeup.notify_all();
        }

        // 5. Evict old commits, even during a flush: buffers evicted one by one are reused, whereas hundreds
        //    evicted together are freed.
        self.evict();
    }

    /// Advances the durable ends of the logs that have batches in `commit`. Returns the new ends of the
    /// replicated logs.
    fn advance_durable_ends(&self, commit: CommitSeq) -> Vec<(TopicIdPartition, Offset)> {
        let cache = self.cache.borrow();
        let mut replicated = Vec::new();
        for &index in cache.touched(commit.0) {
            let Some(log) = self.log(index) else { continue };
            let mut state = log.state.borrow_mut();
            let Some(end) = state.tail.end_of_commit(commit.0) else { continue };
            state.advance_durable_end(end);
            if state.high_watermark_mode == HighWatermarkMode::Replicated {
                replicated.push((log.id, end));
            }
        }
        replicated
    }

    fn notify_observer(&self, event: CommitEvent<'_>) {
        let observer = self.commit_observer.borrow().clone();
        if let Some(observer) = observer {
            observer(event);
        }
    }
}
