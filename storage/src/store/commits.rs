//! What follows from the journal's commits: everything that happens when one begins to be written, and when its sync returns, in order.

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
    pub fn on_journal_event(&self, event: JournalEvent) {
        match event {
            JournalEvent::Started(commit) => self.commit_began(&commit),
            JournalEvent::Done(commit) => {
                self.commit_is_durable(commit.seq, self.disk.elapsed() - commit.started)
            }
            JournalEvent::FileReady => self.room.notify_all(),
            JournalEvent::Failed(error) => self.fail(&StorageError::Journal(JournalError::Failed(error))),
        }
    }

    /// A commit is being written. Its bytes are final, so its batches can be read, by replicas and the writers of large batches first of all.
    fn commit_began(&self, commit: &Commit) {
        self.gates.commit_began();
        let (data, charged_bytes) = match &commit.packed {
            // Charging whole blocks limits the number of cached commits.
            Some(packed) => (packed.clone(), commit.bytes),
            None => (commit.buffer.slice(..commit.bytes), commit.buffer.capacity()),
        };
        self.cache.borrow_mut().freeze(commit.seq.0, data, charged_bytes);
        self.cache.borrow_mut().place(commit.seq.0, commit.file_seq, commit.position);
        self.frozen_commit.set(commit.seq.0);
        self.frozen.notify_all();
        self.observe(CommitEvent::Readable);
    }

    /// The sync of a commit has returned: it is as durable as its batches asked for. When this is done the journal wakes those who wait for the commit
    /// (`Journal::durable`), producers among them.
    fn commit_is_durable(&self, commit: CommitSeq, latency: Duration) {
        // 1. The disk has time for cold reads.
        self.gates.commit_ended(latency);
        self.observe(CommitEvent::Done(latency));

        // 2. The durable ends of the logs move, and the high watermarks of those with one replica: fetches that wait for that wake.
        assert!(commit.0 > self.durable.get(), "commits become durable in order");
        self.durable.set(commit.0);
        let replicated = self.logs_made_durable(commit);

        // 3. Replication hears of the others: followers acknowledge, leaders count themselves.
        if !replicated.is_empty() {
            self.observe(CommitEvent::Durable(&replicated));
        }

        // 4. What is durable can go to segments. The flusher begins if it is time.
        if self.dirty_since_ms.get().is_none() {
            self.dirty_since_ms.set(Some(self.now_ms.get()));
        }
        self.room.notify_all();
        if self.needs_flush() {
            self.flush_wanted.notify_all();
        }

        // 5. Old commits leave memory, also while a flush is under way: buffers that go one by one are used again, those that go by the hundred are freed.
        self.evict();
    }

    /// Moves the durable ends of the logs that have batches in `commit`. Answers those of replicated logs.
    fn logs_made_durable(&self, commit: CommitSeq) -> Vec<(TopicIdPartition, Offset)> {
        let cache = self.cache.borrow();
        let mut replicated = Vec::new();
        for &index in cache.touched(commit.0) {
            let Some(log) = self.log(index) else { continue };
            let mut state = log.state.borrow_mut();
            let Some(end) = state.tail.end_of_commit(commit.0) else { continue };
            state.made_durable(end);
            if state.high_watermark_mode == HighWatermarkMode::Replicated {
                replicated.push((log.id, end));
            }
        }
        replicated
    }

    fn observe(&self, event: CommitEvent<'_>) {
        let observer = self.commit_observer.borrow().clone();
        if let Some(observer) = observer {
            observer(event);
        }
    }
}
