//! The checkpoint format: the offset up to which each partition is durable in segments, and the state that is
//! expensive to rebuild from them.
//!
//! Each flush round appends one record with the changed partitions to a small record log. The record is
//! durable before the journal is released, and the last entry of a partition wins. So a restart scans only
//! the segment data that was written after the last round.
//!
//! ```text
//! record   = kind u8 (1), count u32, entry* | kind u8 (2 clean shutdown, 3 in use)
//!          | kind u8 (4), commit u64: the records before cover the journal up to this commit;
//!            from format version 2 on
//! entry    = topic id 16 bytes, partition i32, flags u8,
//!            log start i64, flushed end i64, high watermark i64, [clean end i64], [replay after u64],
//!            segment base i64 (-1 none), segment size u64, first timestamp i64,
//!            largest timestamp i64 (i64::MIN not known),
//!            epochs u32 × {epoch i32, start offset i64},
//!            producers u32 × producer,
//!            [transactions], [integrity]
//! producer = id i64, epoch i16,
//!            batches u8 × {last sequence i32, offset delta i32, last offset i64, timestamp i64}
//! ```
//! The flags are 1 (deleted: nothing follows), 2 (`clean end` is present), 4 (`replay after` is present), 8
//! (truncated), 16 ([`transactions`] is present, only in logs that have any) and 32 ([`integrity`] is
//! present, from format version 2 on).
//!
//! Integers are little-endian. The record log adds length and CRC.

mod integrity;
mod transactions;

use std::collections::VecDeque;

use ahash::AHashMap;
use bytes::{Buf, TryGetError};
use uuid::Uuid;

use crate::aborted::AbortedTxnEntry;
use crate::partition::leader_epoch::EpochEntry;
use crate::partition::producer_state::{BATCHES_TO_RETAIN, BatchMetadata, ProducerEntry};
use crate::partition::segment::SegmentMeta;
use crate::partition::state::LogFields;
use crate::partition::transactions::{Transactions, UndoEntry};
use crate::planted::PlantedBug;
use crate::types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicIdPartition};

pub(crate) use integrity::Integrity;

const KIND_ENTRIES: u8 = 1;
const KIND_CLEAN: u8 = 2;
const KIND_IN_USE: u8 = 3;
const KIND_COVERAGE: u8 = 4;
const FLAG_DELETED: u8 = 1;
const FLAG_CLEAN_END: u8 = 2;
const FLAG_REPLAY_AFTER: u8 = 4;
const FLAG_TRUNCATED: u8 = 8;
const FLAG_TRANSACTIONS: u8 = 16;
const FLAG_INTEGRITY: u8 = 32;
const KNOWN_FLAGS: u8 =
    FLAG_DELETED | FLAG_CLEAN_END | FLAG_REPLAY_AFTER | FLAG_TRUNCATED | FLAG_TRANSACTIONS | FLAG_INTEGRITY;
const UNKNOWN_TIME: i64 = i64::MIN;

/// The state of one partition that is known to be durable in segments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionCheckpoint {
    pub log_start: Offset,
    pub flushed_end: Offset,
    pub high_watermark: Offset,
    /// The offset below which the log is compacted.
    pub clean_end: Offset,
    /// The active segment, with its synced size.
    pub active: Option<SegmentMeta>,
    pub epochs: Vec<EpochEntry>,
    pub producers: Vec<ProducerEntry>,
    /// The undo records with which a truncation rolls back transaction state.
    pub undo: Vec<UndoEntry>,
    /// The aborted transactions that are not in the index of a closed segment.
    pub aborted: Vec<AbortedTxnEntry>,
    /// Replay skips the log's journal entries up to this commit, so that truncated or deleted records do not
    /// reappear. 0 if none are skipped.
    pub replay_after_commit: u64,
    /// Whether the log was truncated to `flushed_end`. Recovery removes any later segment data, because a
    /// crash may have interrupted the truncation.
    pub is_truncated: bool,
    /// The closed segments and the known damage.
    pub integrity: Option<Integrity>,
}

impl PartitionCheckpoint {
    /// Captures the current contents of the log's segments, which the caller must have synced.
    pub(crate) fn from_state(state: &LogFields) -> Self {
        let epochs = state.leader_epochs.entries().iter();
        let mut producers: Vec<ProducerEntry> = state.producers_as_written();
        if state.config.planted.has(PlantedBug::CheckpointForgetsTransactions) {
            producers.iter_mut().for_each(|producer| producer.transaction_start = None);
        }
        Self {
            // A later log start is in the journal, like the batches below it.
            log_start: state.log_start.min(state.written_end),
            flushed_end: state.written_end,
            high_watermark: state.high_watermark.min(state.written_end),
            clean_end: state.clean_end,
            active: state.segments.last().copied(),
            epochs: epochs.filter(|e| e.start_offset < state.written_end).copied().collect(),
            producers,
            undo: Transactions::undo_below(&state.transactions, state.written_end),
            aborted: state.aborted_below(state.written_end),
            replay_after_commit: state.replay_after_commit,
            is_truncated: false,
            integrity: state
                .has_integrity_checkpoints
                .then(|| Integrity::new(&state.segments, state.gaps_below, state.damage.clone())),
        }
    }
}

/// The result of replaying a shard's checkpoint records.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    pub partitions: AHashMap<TopicIdPartition, PartitionCheckpoint>,
    pub is_clean: bool,
    /// Whether the file had records. A store writes some before it accepts any data.
    pub has_records: bool,
    /// Whether the downgrade guard is present; see [`RecordBuilder::put_downgrade_guard`].
    pub has_downgrade_guard: bool,
    /// Whether checkpoint records are known to be missing or corrupt. A log without a checkpoint may then
    /// have had data.
    pub are_lost: bool,
    /// The last journal commit that the checkpoints cover; see [`coverage_record`].
    pub covered_commit: Option<u64>,
}

/// The error for a checkpoint record that is truncated or has an unknown format.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MalformedRecord;

impl From<TryGetError> for MalformedRecord {
    fn from(_: TryGetError) -> Self {
        MalformedRecord
    }
}

/// Builds a record of changed partitions.
#[derive(Debug)]
pub(crate) struct RecordBuilder {
    bytes: Vec<u8>,
    count: u32,
}

impl RecordBuilder {
    pub(crate) fn new() -> Self {
        Self { bytes: vec![KIND_ENTRIES, 0, 0, 0, 0], count: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn put(&mut self, id: &TopicIdPartition, checkpoint: &PartitionCheckpoint) {
        // Recovery relies on these invariants: see `LogState::restore_checkpoint`.
        assert!(
            checkpoint.log_start <= checkpoint.flushed_end
                && checkpoint.high_watermark <= checkpoint.flushed_end,
            "{id}: {checkpoint:?}"
        );
        assert!(
            checkpoint.active.is_none_or(|active| active.base_offset <= checkpoint.flushed_end),
            "{id}: {checkpoint:?}"
        );
        let is_compacted = checkpoint.clean_end > Offset::ZERO;
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(is_compacted, FLAG_CLEAN_END)
            | flag(checkpoint.replay_after_commit > 0, FLAG_REPLAY_AFTER)
            | flag(checkpoint.is_truncated, FLAG_TRUNCATED)
            | flag(checkpoint.has_transactions(), FLAG_TRANSACTIONS)
            | flag(checkpoint.integrity.is_some(), FLAG_INTEGRITY);
        self.begin(id, flags);
        let out = &mut self.bytes;
        let mut put_i64s =
            |values: &[i64]| values.iter().for_each(|v| out.extend_from_slice(&v.to_le_bytes()));
        put_i64s(&[checkpoint.log_start.0, checkpoint.flushed_end.0, checkpoint.high_watermark.0]);
        if is_compacted {
            put_i64s(&[checkpoint.clean_end.0]);
        }
        if checkpoint.replay_after_commit > 0 {
            put_i64s(&[checkpoint.replay_after_commit as i64]);
        }
        match &checkpoint.active {
            None => put_i64s(&[-1, 0, UNKNOWN_TIME, UNKNOWN_TIME]),
            Some(s) => put_i64s(&[
                s.base_offset.0,
                s.size as i64,
                s.first_timestamp.unwrap_or(UNKNOWN_TIME),
                s.verified_max_timestamp().unwrap_or(UNKNOWN_TIME),
            ]),
        }
        out.extend_from_slice(&(checkpoint.epochs.len() as u32).to_le_bytes());
        for e in &checkpoint.epochs {
            out.extend_from_slice(&e.epoch.0.to_le_bytes());
            out.extend_from_slice(&e.start_offset.0.to_le_bytes());
        }
        out.extend_from_slice(&(checkpoint.producers.len() as u32).to_le_bytes());
        for p in &checkpoint.producers {
            put_producer(out, p);
        }
        if checkpoint.has_transactions() {
            checkpoint.put_transactions(out);
        }
        if let Some(integrity) = &checkpoint.integrity {
            integrity.put(out);
        }
    }

    pub(crate) fn put_deleted(&mut self, id: &TopicIdPartition) {
        self.begin(id, FLAG_DELETED);
    }

    /// Adds an entry that release 0.1.0 rejects: the deletion of a partition that cannot exist, with a flag
    /// unknown to that release.
    pub(crate) fn put_downgrade_guard(&mut self) {
        self.begin(&TopicIdPartition::new(Uuid::nil(), PartitionId(0)), FLAG_DELETED | FLAG_TRANSACTIONS);
    }

    fn begin(&mut self, id: &TopicIdPartition, flags: u8) {
        self.count += 1;
        self.bytes.extend_from_slice(id.topic_id.as_bytes());
        self.bytes.extend_from_slice(&id.partition.0.to_le_bytes());
        self.bytes.push(flags);
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.bytes[1..5].copy_from_slice(&self.count.to_le_bytes());
        self.bytes
    }
}

/// Encodes a producer's id, epoch and recent batches.
fn put_producer(out: &mut Vec<u8>, producer: &ProducerEntry) {
    out.extend_from_slice(&producer.producer_id.0.to_le_bytes());
    out.extend_from_slice(&producer.producer_epoch.to_le_bytes());
    out.push(producer.batches.len() as u8);
    for batch in &producer.batches {
        out.extend_from_slice(&batch.last_sequence.to_le_bytes());
        out.extend_from_slice(&batch.offset_delta.to_le_bytes());
        out.extend_from_slice(&batch.last_offset.0.to_le_bytes());
        out.extend_from_slice(&batch.timestamp_ms.to_le_bytes());
    }
}

/// The clean shutdown record: everything was flushed before the store was closed.
pub(crate) fn clean_record() -> Vec<u8> {
    vec![KIND_CLEAN]
}

/// The record that marks the store as open, and so as not clean until the next clean shutdown record.
pub(crate) fn in_use_record() -> Vec<u8> {
    vec![KIND_IN_USE]
}

/// The record stating that the checkpoints cover the journal up to `commit`. If recovery finds the journal
/// released beyond that commit, later checkpoint records were lost.
pub(crate) fn coverage_record(commit: u64) -> Vec<u8> {
    [&[KIND_COVERAGE][..], &commit.to_le_bytes()].concat()
}

impl Checkpoints {
    /// Applies one record. Records must be applied in the order in which they were written.
    pub(crate) fn apply(&mut self, record: &[u8]) -> Result<(), MalformedRecord> {
        let mut r = record;
        match r.try_get_u8()? {
            KIND_CLEAN => self.is_clean = true,
            KIND_IN_USE => self.is_clean = false,
            KIND_COVERAGE => self.covered_commit = Some(r.try_get_u64_le()?),
            KIND_ENTRIES => {
                self.is_clean = false;
                for _ in 0..r.try_get_u32_le()? {
                    self.apply_entry(&mut r)?;
                }
            }
            _ => return Err(MalformedRecord),
        }
        if r.is_empty() { Ok(()) } else { Err(MalformedRecord) }
    }

    fn apply_entry(&mut self, r: &mut &[u8]) -> Result<(), MalformedRecord> {
        let topic_id = Uuid::from_u128(r.try_get_u128()?);
        let id = TopicIdPartition::new(topic_id, PartitionId(r.try_get_i32_le()?));
        let flags = r.try_get_u8()?;
        if flags & !KNOWN_FLAGS != 0 {
            return Err(MalformedRecord);
        }
        if flags & FLAG_DELETED != 0 {
            self.has_downgrade_guard |= flags & FLAG_TRANSACTIONS != 0;
            self.partitions.remove(&id);
            return Ok(());
        }
        let time = |t: i64| (t != UNKNOWN_TIME).then_some(t);
        let (log_start, flushed_end, high_watermark) =
            (Offset(r.try_get_i64_le()?), Offset(r.try_get_i64_le()?), Offset(r.try_get_i64_le()?));
        let clean_end = if flags & FLAG_CLEAN_END != 0 { Offset(r.try_get_i64_le()?) } else { Offset::ZERO };
        let replay_after_commit = if flags & FLAG_REPLAY_AFTER != 0 { r.try_get_u64_le()? } else { 0 };
        let segment = SegmentMeta {
            base_offset: Offset(r.try_get_i64_le()?),
            size: r.try_get_u64_le()?,
            first_timestamp: time(r.try_get_i64_le()?),
            max_timestamp: time(r.try_get_i64_le()?),
            // The remaining fields are recovered from the file.
            ..SegmentMeta::new(Offset::ZERO)
        };
        let mut epochs = Vec::new();
        for _ in 0..r.try_get_u32_le()? {
            epochs.push(EpochEntry {
                epoch: LeaderEpoch(r.try_get_i32_le()?),
                start_offset: Offset(r.try_get_i64_le()?),
            });
        }
        let mut producers = Vec::new();
        for _ in 0..r.try_get_u32_le()? {
            producers.push(read_producer(r)?);
        }
        let active = (segment.base_offset.0 >= 0).then_some(segment);
        let mut entry = PartitionCheckpoint {
            log_start,
            flushed_end,
            high_watermark,
            clean_end,
            active,
            epochs,
            producers,
            undo: Vec::new(),
            aborted: Vec::new(),
            replay_after_commit,
            is_truncated: flags & FLAG_TRUNCATED != 0,
            integrity: None,
        };
        if flags & FLAG_TRANSACTIONS != 0 {
            entry.read_transactions(r)?;
        }
        if flags & FLAG_INTEGRITY != 0 {
            entry.integrity = Some(Integrity::read(r)?);
        }
        self.partitions.insert(id, entry);
        Ok(())
    }
}

fn read_producer(r: &mut &[u8]) -> Result<ProducerEntry, MalformedRecord> {
    let producer_id = ProducerId(r.try_get_i64_le()?);
    let producer_epoch = r.try_get_i16_le()?;
    let count = r.try_get_u8()? as usize;
    if count > BATCHES_TO_RETAIN {
        return Err(MalformedRecord);
    }
    let mut batches = VecDeque::with_capacity(count);
    for _ in 0..count {
        batches.push_back(BatchMetadata {
            last_sequence: r.try_get_i32_le()?,
            offset_delta: r.try_get_i32_le()?,
            last_offset: Offset(r.try_get_i64_le()?),
            timestamp_ms: r.try_get_i64_le()?,
        });
    }
    Ok(ProducerEntry::from_batches(producer_id, producer_epoch, batches))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: i32) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::from_u128(n as u128), PartitionId(n))
    }

    fn checkpoint(end: i64) -> PartitionCheckpoint {
        let batch = BatchMetadata {
            last_sequence: 4,
            offset_delta: 4,
            last_offset: Offset(end - 1),
            timestamp_ms: 77,
        };
        PartitionCheckpoint {
            log_start: Offset(3),
            flushed_end: Offset(end),
            high_watermark: Offset(end),
            active: Some(SegmentMeta {
                size: 1234,
                max_timestamp: None,
                first_timestamp: Some(5),
                ..SegmentMeta::new(Offset(0))
            }),
            clean_end: Offset(2),
            epochs: vec![EpochEntry { epoch: LeaderEpoch(2), start_offset: Offset(0) }],
            producers: vec![ProducerEntry::from_batches(ProducerId(9), 1, VecDeque::from([batch; 2]))],
            undo: Vec::new(),
            aborted: Vec::new(),
            replay_after_commit: 0,
            is_truncated: false,
            integrity: (end % 2 == 1).then(|| {
                let missing = vec![Offset(3)..Offset(5), Offset(7)..Offset(8)];
                let closed = SegmentMeta { size: 9, max_timestamp: None, ..SegmentMeta::new(Offset(0)) };
                Integrity {
                    gaps_below: Offset(2),
                    damage: crate::partition::repair::damage::Damage {
                        missing,
                        resync_below: Offset(1),
                        is_incomplete: true,
                    },
                    is_active_corrupt: true,
                    closed: vec![SegmentMeta { has_txn_index: true, txn_index_crc: Some(7), ..closed }],
                }
            }),
        }
    }

    #[test]
    fn the_last_entry_of_a_partition_wins() {
        let mut first = RecordBuilder::new();
        first.put(&id(1), &checkpoint(10));
        first.put(&id(2), &PartitionCheckpoint { active: None, clean_end: Offset(0), ..checkpoint(5) });
        let mut second = RecordBuilder::new();
        let truncated = PartitionCheckpoint { replay_after_commit: 77, is_truncated: true, ..checkpoint(20) };
        second.put(&id(1), &truncated);
        second.put_deleted(&id(2));
        let mut checkpoints = Checkpoints::default();
        checkpoints.apply(&first.finish()).unwrap();
        assert_eq!(
            (checkpoints.partitions[&id(2)].active, checkpoints.partitions[&id(2)].clean_end),
            (None, Offset(0))
        );
        checkpoints.apply(&second.finish()).unwrap();
        assert_eq!(checkpoints.partitions.len(), 1);
        assert_eq!(checkpoints.partitions[&id(1)], truncated);
    }

    #[test]
    fn only_a_clean_record_at_the_end_means_clean() {
        let mut checkpoints = Checkpoints::default();
        checkpoints.apply(&clean_record()).unwrap();
        assert!(checkpoints.is_clean);
        checkpoints.apply(&in_use_record()).unwrap();
        assert!(!checkpoints.is_clean);
    }

    /// A checkpoint with one open transaction, and one recently aborted transaction whose producer has a
    /// marker but no retained batches.
    fn with_transactions(end: i64) -> PartitionCheckpoint {
        let plain = checkpoint(end);
        let open = ProducerEntry {
            transaction_start: Some(Offset(4)),
            coordinator_epoch: Some(2),
            ..plain.producers[0].clone()
        };
        let ended = ProducerEntry {
            producer_id: ProducerId(10),
            last_offset: Offset(end - 1),
            last_timestamp_ms: 99,
            coordinator_epoch: Some(7),
            transaction_start: None,
            batches: VecDeque::new(),
            ..open.clone()
        };
        let before = ProducerEntry { producer_id: ProducerId(10), ..open.clone() };
        let undo = vec![
            UndoEntry { offset: Offset(4), producer_id: ProducerId(9), before: None },
            UndoEntry { offset: Offset(end - 1), producer_id: ProducerId(10), before: Some(before) },
        ];
        let aborted = AbortedTxnEntry {
            producer_id: ProducerId(10),
            first_offset: Offset(5),
            marker_offset: Offset(end - 1),
            last_stable_offset: Offset(4),
        };
        PartitionCheckpoint { producers: vec![open, ended], undo, aborted: vec![aborted; 2], ..plain }
    }

    #[test]
    fn transaction_state_is_encoded_only_for_logs_that_have_it() {
        let mut b = RecordBuilder::new();
        b.put(&id(1), &checkpoint(10));
        let i64s = |values: &[i64]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<_>>();
        let batch = [&[4, 0, 0, 0, 4, 0, 0, 0][..], &i64s(&[9, 77])].concat();
        let expected = [
            &[KIND_ENTRIES, 1, 0, 0, 0][..],
            &Uuid::from_u128(1).into_bytes(),
            &[1, 0, 0, 0, FLAG_CLEAN_END],
            &i64s(&[3, 10, 10, 2, 0, 1234, 5, UNKNOWN_TIME]),
            &[1, 0, 0, 0, 2, 0, 0, 0],
            &i64s(&[0]),
            &[1, 0, 0, 0],
            &i64s(&[9]),
            &[1, 0, 2],
            &batch.repeat(2),
        ];
        assert_eq!(b.finish(), expected.concat(), "the encoding is readable by older versions");
        let mut b = RecordBuilder::new();
        b.put(&id(1), &with_transactions(10));
        b.put(&id(2), &checkpoint(5));
        let mut checkpoints = Checkpoints::default();
        checkpoints.apply(&b.finish()).unwrap();
        assert_eq!(checkpoints.partitions[&id(1)], with_transactions(10));
        assert_eq!(checkpoints.partitions[&id(2)], checkpoint(5));
    }

    #[test]
    fn truncated_or_unknown_records_are_rejected() {
        let mut b = RecordBuilder::new();
        b.put(&id(1), &checkpoint(10));
        b.put(&id(2), &with_transactions(10));
        let whole = b.finish();
        for len in 0..whole.len() {
            assert_eq!(Checkpoints::default().apply(&whole[..len]), Err(MalformedRecord), "{len}");
        }
        assert_eq!(Checkpoints::default().apply(&[9]), Err(MalformedRecord));
    }
}
