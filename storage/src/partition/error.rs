//! Append and read errors, and their Kafka error codes.

use crate::{
    error::{JournalError, StorageError},
    types::{LeaderEpoch, Offset, ProducerId},
};
use protocol::ErrorCode;
use std::rc::Rc;

/// Why a batch was not appended.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AppendError {
    /// The partition is deleted, being deleted, or sealed for a move to another data directory.
    #[error("the partition has been deleted")]
    Deleted,
    /// The partition is damaged, or was taken offline after a failure.
    #[error("the partition is offline: {0}")]
    Offline(Rc<str>),
    /// The log must first be restored, or compared with the catalog of tiered storage.
    #[error("the partition is being loaded from tiered storage")]
    Loading,
    /// The log is being truncated to follow a new leader.
    #[error("the log is being truncated")]
    BeingTruncated,
    /// A leader's batch starts below the log end, has an older leader epoch than the log, or has invalid
    /// offsets or an invalid epoch.
    #[error("cannot append a batch from the leader: {0}")]
    InvalidReplicaBatch(&'static str),
    /// The caller's leader epoch is older than the log's.
    #[error("leader epoch {received} is older than {current}")]
    StaleLeaderEpoch { received: LeaderEpoch, current: LeaderEpoch },
    /// The batch does not fit into a segment.
    #[error("a batch of {size} bytes exceeds segment.bytes = {segment_bytes}")]
    LargerThanSegment {
        /// The batch size in bytes.
        size: usize,
        segment_bytes: u64,
    },
    /// No journal file can hold the batch, and this log's batches all go through the journal.
    #[error(
        "a batch of {size} bytes exceeds the journal file capacity of {limit_bytes} bytes (journal_file_bytes)"
    )]
    LargerThanJournal {
        /// The batch size in bytes.
        size: usize,
        /// The largest batch that fits in a journal file.
        limit_bytes: u64,
    },
    /// The batch is too large for the journal, and its segment is still being prepared for a direct write.
    /// Retriable.
    #[error("the segment is being prepared for a batch of {size} bytes")]
    SegmentNotReady {
        /// The batch size in bytes.
        size: usize,
    },
    /// The batch does not continue its producer's sequence.
    #[error("out of order sequence number for producer {producer_id}: got {got}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: ProducerId,
        /// First sequence number of the batch.
        got: i32,
        expected: i32,
    },
    /// A transactional batch starts with a sequence number of an ended transaction.
    #[error(
        "producer {producer_id} reused sequence number {sequence} of an ended transaction; abort the transaction"
    )]
    ReusedSequence { producer_id: ProducerId, sequence: i32 },
    /// The producer was fenced by a newer epoch.
    #[error("epoch {received} of producer {producer_id} is older than {current}")]
    InvalidProducerEpoch {
        producer_id: ProducerId,
        /// The batch's epoch.
        received: i16,
        /// The newest epoch.
        current: i16,
    },
    /// A producer with an open transaction sent a non-transactional batch.
    #[error("producer {producer_id} has an open transaction, but the batch is not part of it")]
    InvalidTransactionState { producer_id: ProducerId },
    /// The producer is new to the partition, and the shard has reached its limit on producer entries or has
    /// rejected an earlier batch of this producer for that reason. Retriable.
    #[error(
        "too many active producers: producer {producer_id} is rejected until others have been idle for five minutes; the limit of {limit} per core is derived from the `memory` setting"
    )]
    TooManyProducers {
        producer_id: ProducerId,
        /// The limit on producer entries across all partitions of the shard. A partition that is below its
        /// guaranteed share is exempt.
        limit: usize,
    },
    /// The topic is being copied from another cluster.
    #[error(
        "the topic is being migrated from another cluster and rejects produce requests until 'brokerctl migrate finish' is run"
    )]
    Migrating,
    /// The topic belongs to a mirror.
    #[error(
        "the topic is a read-only mirror of another cluster's topic: produce to that cluster, or see 'brokerctl mirror list'"
    )]
    Copy,
    /// Another cluster's mirror has taken over the topic.
    #[error(
        "the topic is read-only because another cluster has taken it over: produce to that cluster, or see 'brokerctl mirror list'"
    )]
    Fenced,
    /// The marker comes from a fenced transaction coordinator.
    #[error(
        "transaction marker for producer {producer_id} has coordinator epoch {received}, which is older than {current}"
    )]
    CoordinatorFenced {
        producer_id: ProducerId,
        /// The marker's coordinator epoch.
        received: i32,
        /// The coordinator epoch of the producer's last marker.
        current: i32,
    },
    /// The store currently rejects appends because of low space, a failed disk, a change in the number of
    /// shards, a lagging flusher, or a shutdown.
    #[error(transparent)]
    NotWritable(#[from] StorageError),
}

impl From<JournalError> for AppendError {
    fn from(error: JournalError) -> Self {
        Self::NotWritable(error.into())
    }
}

impl AppendError {
    /// Whether the store is making room for the batch, so that a retry can succeed soon.
    pub fn is_premature(&self) -> bool {
        matches!(
            self,
            Self::SegmentNotReady { .. }
                | Self::NotWritable(StorageError::Journal(crate::JournalError::Full))
        )
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Deleted => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::StaleLeaderEpoch { .. } | Self::BeingTruncated | Self::Loading => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            Self::LargerThanSegment { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
            Self::LargerThanJournal { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            Self::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            // librdkafka then aborts and bumps its epoch. It treats OUT_OF_ORDER_SEQUENCE_NUMBER as fatal.
            Self::ReusedSequence { .. } => ErrorCode::UNKNOWN_PRODUCER_ID,
            Self::InvalidProducerEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
            Self::InvalidTransactionState { .. } => ErrorCode::INVALID_TXN_STATE,
            Self::CoordinatorFenced { .. } => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
            Self::Migrating | Self::Copy | Self::Fenced => ErrorCode::POLICY_VIOLATION,
            // Not THROTTLING_QUOTA_EXCEEDED, which not every producer retries.
            Self::TooManyProducers { .. } => ErrorCode::KAFKA_STORAGE_ERROR,
            Self::Offline(_)
            | Self::NotWritable(_)
            | Self::InvalidReplicaBatch(_)
            | Self::SegmentNotReady { .. } => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }
}

/// Why a read or lookup failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// Below the log start offset, or above the log end offset (the high watermark for DeleteRecords).
    #[error("offset {offset} is out of range: the valid offsets are {log_start_offset} to {log_end_offset}")]
    OffsetOutOfRange { offset: Offset, log_start_offset: Offset, log_end_offset: Offset },
    /// The partition is deleted or being deleted. A log that is sealed for a move also rejects truncation and
    /// DeleteRecords with this error.
    #[error("the partition has been deleted")]
    Deleted,
    /// The partition is damaged, or was taken offline after a failure.
    #[error("the partition is offline: {0}")]
    Offline(Rc<str>),
    /// The log must first be restored, or compared with the catalog of tiered storage.
    #[error("the partition is being loaded from tiered storage")]
    Loading,
    /// This replica has lost the records from `first` to `last`.
    #[error(
        "the records at offsets {first} to {last} are missing from this replica; see 'brokerctl log repair'"
    )]
    Missing {
        first: Offset,
        /// Inclusive.
        last: Offset,
    },
    /// The records are in tiered storage, and cannot be read right now.
    #[error(transparent)]
    Remote(#[from] crate::remote::RemoteError),
    /// A file is unreadable or corrupt, or a write that the operation requires has failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<crate::error::DiskError> for ReadError {
    fn from(error: crate::error::DiskError) -> Self {
        Self::Storage(error.into())
    }
}

impl ReadError {
    /// Whether the cause is damage that a repair may remove.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Storage(StorageError::Corrupt { .. }))
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            Self::OffsetOutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            Self::Deleted => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Self::Loading => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::Offline(_) | Self::Missing { .. } | Self::Remote(_) | Self::Storage(_) => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        }
    }
}
