//! Log operations for replication: follower appends, the high watermark, the log start offset and leader
//! epochs.

use crate::clock::WallClockMs;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::journal::{CommitSeq, Durability, EntryHeader, EntryKind};
use crate::partition::error::{AppendError, ReadError};
use crate::partition::leader_epoch::EpochEntry;
use crate::partition::log::PartitionLog;
use crate::partition::producer_state::ProducerBatch;
use crate::partition::write::append::BatchContent;
use crate::store::HighWatermarkMode;
use crate::types::{LeaderEpoch, Offset};
use protocol::records::CheckedBatch;

/// The result of a follower append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaAppend {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset after the batch's last record.
    pub end_offset: Offset,
    /// The batch is durable when this commit is.
    pub commit: CommitSeq,
}

impl<D: Disk> PartitionLog<D> {
    /// Appends a leader's batch unchanged, at the offset and leader epoch in its header. It may start beyond
    /// the log end, if compaction has left a gap in the leader's log.
    ///
    /// # Errors
    /// [`AppendError::InvalidReplicaBatch`] if the batch starts below the log end or has an older leader
    /// epoch; see [`AppendError`]. Nothing is appended on error.
    pub fn append_replica(
        &self,
        batch: &CheckedBatch<'_>,
        now_ms: WallClockMs,
    ) -> Result<ReplicaAppend, AppendError> {
        let shared = &self.inner.shared;
        let mut state = self.inner.state.borrow_mut();
        state.check_appendable()?;
        let base_offset = Offset(batch.base_offset());
        let (last_offset, leader_epoch) = (Offset(batch.last_offset()), LeaderEpoch(batch.leader_epoch()));
        if base_offset < state.log_end || last_offset < base_offset {
            return Err(AppendError::InvalidReplicaBatch(
                "its offsets are invalid or below the log end offset",
            ));
        }
        if leader_epoch.0 < 0 || state.leader_epochs.latest().is_some_and(|latest| leader_epoch < latest) {
            return Err(AppendError::InvalidReplicaBatch("its leader epoch is older than the log's"));
        }
        // The caller has called `check_writable` for the whole message. If space has run low since, waiting
        // here would stall all partitions of the link.
        shared.check_writable(true)?;

        let kind = match base_offset == state.log_end {
            true => EntryKind::Batch,
            false => EntryKind::BatchAfterGap,
        };
        let entry = EntryHeader { kind, partition: self.id(), base_offset, last_offset, leader_epoch };
        if kind == EntryKind::BatchAfterGap && state.log_end == Offset::ZERO {
            // Until the first checkpoint, only an entry with offset 0 shows recovery that the journal has the
            // whole log.
            let (base_offset, last_offset) = (Offset::ZERO, Offset::ZERO);
            let start = EntryHeader { kind: EntryKind::LogStartOffset, base_offset, last_offset, ..entry };
            let _ = shared.journal.add_entry(&start, Durability::Sync, &[], |_| {})?;
        }
        let content = BatchContent {
            bytes: batch.bytes(),
            record_count: batch.record_count().into(),
            max_timestamp: batch.max_record_timestamp(),
            producer: ProducerBatch::from_batch(batch),
        };
        let commit = self.inner.append_entry(&mut state, &entry, content, now_ms, |_| {})?;
        drop(state);
        shared.evict_after_append();
        Ok(ReplicaAppend { base_offset, end_offset: last_offset.next(), commit })
    }

    /// Checks that the log currently accepts these batches from the leader. Transaction markers may use the
    /// reserved disk space.
    ///
    /// # Errors
    /// The store is not writable.
    pub fn check_writable(&self, batches: &[CheckedBatch<'_>]) -> Result<(), StorageError> {
        let uses_reserve = self.inner.state.borrow().config.uses_reserve;
        self.inner.shared.check_writable(uses_reserve || batches.iter().all(|batch| batch.is_control()))
    }

    /// The offset up to which the log can be read now: the log end, excluding journaled batches whose commit
    /// is not being written yet.
    pub fn readable_end(&self) -> Offset {
        let state = self.inner.state.borrow();
        let frozen = self.inner.shared.frozen_commit.get();
        let end = match (state.tail.end_of_commit(frozen), state.tail.first_offset()) {
            (Some(end), _) => end,
            (None, Some(_)) => state.written_end,
            (None, None) => state.log_end,
        };
        if state.large_batches.is_none() {
            return end;
        }
        // Batches that bypass the journal are readable already, so followers write them concurrently with the
        // leader.
        let bypassing = state.tail.iter_from(end).take_while(|batch| batch.bypassed_journal());
        bypassing.last().map_or(end, |batch| batch.end_offset())
    }

    /// Whether a read at `offset` is served from memory.
    pub fn is_in_memory(&self, offset: Offset) -> bool {
        self.inner.state.borrow().is_in_memory(offset)
    }

    /// Whether replication controls the high watermark.
    pub fn is_replicated(&self) -> bool {
        self.inner.state.borrow().high_watermark_mode == HighWatermarkMode::Replicated
    }

    /// Takes the log offline, because it contradicts the leader's, is damaged or cannot store a batch.
    pub fn take_offline(&self, reason: &str) {
        self.inner.take_offline(reason);
    }

    pub fn set_high_watermark_mode(&self, mode: HighWatermarkMode) {
        self.inner.state.borrow_mut().set_high_watermark_mode(mode);
    }

    /// Forgets the open transactions whose records the leader has deleted. A follower of a tiered log cannot
    /// tell that from its own log start offset.
    pub fn forget_deleted_transactions(&self, leader_start: Offset) {
        let mut state = self.inner.state.borrow_mut();
        let start = leader_start.min(state.log_start);
        state.forget_transactions_below(start);
    }

    /// Advances the log start offset to the leader's, but not beyond the log end. Does not wait for
    /// durability: after a crash, the leader sends the offset again.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn advance_log_start(&self, to: Offset) -> Result<(), ReadError> {
        let mut state = self.inner.state.borrow_mut();
        state.check_available()?;
        let to = to.min(state.log_end);
        if to > state.log_start {
            self.inner.advance_log_start(&mut state, to)?;
            state.raise_high_watermark_to_log_start();
        }
        Ok(())
    }

    /// The offset at which the locally stored batches begin. At or below the local log start offset, which
    /// may be inside a batch.
    pub fn first_batch_offset(&self) -> Offset {
        self.inner.state.borrow().first_batch_offset()
    }

    /// The number of truncations and repairs. A change means that records read earlier may have been
    /// replaced.
    pub fn truncations_and_repairs(&self) -> u64 {
        self.inner.state.borrow().truncations_and_repairs
    }

    /// The leader epoch of the record at `offset`, if known.
    pub fn epoch_of_record(&self, offset: Offset) -> Option<crate::types::LeaderEpoch> {
        self.inner.state.borrow().leader_epochs.epoch_for_offset(offset)
    }

    /// The start offset of each leader epoch.
    pub fn leader_epochs(&self) -> Vec<EpochEntry> {
        self.inner.state.borrow().leader_epochs.entries().to_vec()
    }
}
