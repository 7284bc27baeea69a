//! What can be wrong with a batch, and the error code that tells the producer.

use crate::{
    compression::{Compression, CompressionError},
    error::ErrorCode,
};

/// Why bytes are not a batch, or not one that may be appended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// A produce request's partition without a batch, or with less than its header announces.
    #[error("The record batch is truncated: expected {needed} bytes, got {available}")]
    Truncated {
        /// Bytes that the whole batch needs, as far as known.
        needed: usize,
        /// Bytes that there are.
        available: usize,
    },
    /// The length field is smaller than a header or negative.
    #[error("The record batch has an invalid length of {0}")]
    InvalidLength(i32),
    /// A message set of format v0 or v1.
    #[error("Only record batches with magic version 2 are supported, got {0}")]
    OldMagic(i8),
    /// A format that nobody has defined.
    #[error("The record batch has unknown magic version {0}")]
    UnknownMagic(i8),
    /// The stored CRC is not that of the bytes.
    #[error("The record batch is corrupt (stored crc = {stored}, computed crc = {computed})")]
    CrcMismatch {
        /// In the header.
        stored: u32,
        /// Of the bytes.
        computed: u32,
    },
    /// Larger than `max.message.bytes`.
    #[error("The record batch size of {size} bytes exceeds the maximum of {max}")]
    TooLarge {
        /// Whole batch in bytes.
        size: usize,
        /// The topic's limit in bytes.
        max: usize,
    },
    /// Larger than `max.message.bytes` in the codec that the topic wants its batches in.
    #[error(
        "The record batch exceeds the maximum of {max} bytes after recompression with {codec}, the topic's compression.type"
    )]
    TooLargeRecompressed {
        /// The topic's codec.
        codec: Compression,
        /// The topic's limit in bytes.
        max: usize,
    },
    /// More than one batch for a partition, or bytes behind the only one.
    #[error(
        "A produce request must contain exactly one record batch per partition, but {0} bytes follow the first"
    )]
    TrailingBytes(usize),
    /// A producer's batch must start at offset 0.
    #[error("The base offset of a produced record batch should be 0, but it is {0}")]
    BaseOffset(i64),
    /// Count of records and range of offsets do not agree, or one of them is not positive.
    #[error("The record count {record_count} is inconsistent with the last offset delta {last_offset_delta}")]
    RecordCount {
        /// As in the header.
        record_count: i32,
        /// As in the header.
        last_offset_delta: i32,
    },
    /// Clients write no control records.
    #[error("Clients are not allowed to write control records")]
    ControlBatch,
    /// Only compaction sets a delete horizon.
    #[error("Clients are not allowed to set a delete horizon")]
    DeleteHorizon,
    /// A producer id without a sequence.
    #[error("Invalid sequence number {base_sequence} in a record batch with producer id {producer_id}")]
    Sequence {
        /// As in the header.
        producer_id: i64,
        /// As in the header.
        base_sequence: i32,
    },
    /// Only brokers write LogAppendTime.
    #[error("Producers should not set the timestamp type to LogAppendTime")]
    LogAppendTime,
    /// An undefined codec, or one that this request's version must not use.
    #[error("Unsupported compression codec {0}")]
    UnsupportedCompression(u8),
    /// The compressed records cannot be read.
    #[error("Cannot decompress the records: {0}")]
    Compression(CompressionError),
    /// A record's fields do not fit together.
    #[error("Invalid record {index}: {fault}")]
    MalformedRecord {
        /// Place in the batch, from 0.
        index: i32,
        /// What is wrong.
        fault: RecordFault,
    },
    /// Bytes are left behind the last record.
    #[error("Incorrect declared batch size: bytes remain after the last record")]
    BytesBehindRecords,
    /// A record of a compressed batch is larger than the topic allows.
    #[error(
        "record {index} has {size} bytes after decompression, but max.decompressed.message.bytes is {max}"
    )]
    RecordTooLarge {
        /// Its index in the batch.
        index: i32,
        /// Its size in bytes.
        size: u32,
        /// The limit.
        max: u32,
    },
    /// The batch is sound, but some of its records break the topic's rules (KIP-467).
    #[error("{}", .0.message())]
    Records(Box<RecordErrors>),
}

impl From<CompressionError> for BatchError {
    fn from(error: CompressionError) -> Self {
        Self::Compression(error)
    }
}

/// What is wrong with a record's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The batch ends within the record.
    #[error("unexpected end of batch")]
    Truncated,
    /// A varint of more bytes or bits than its type has.
    #[error("varint is too long")]
    Varint,
    /// The record's length is negative, or not what its fields add up to.
    #[error("record size does not match the size of its fields")]
    Size,
    /// A negative length of something that cannot be null, or below -1 elsewhere.
    #[error("negative length")]
    NegativeLength,
    /// More headers than the record's bytes could hold, or a negative count.
    #[error("invalid header count")]
    HeaderCount,
    /// Offset deltas do not count 0, 1, 2 and so on.
    #[error("offset delta does not match the record's position in the batch")]
    OffsetDelta,
    /// A compressed message of format v0 or v1 that is not alone, or holds anything but plain messages of the same format.
    #[error(
        "a compressed message must be the only message in its set and contain uncompressed messages with the same magic version"
    )]
    Wrapper,
}

/// Records that a topic's rules refuse; the whole batch is refused with them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordErrors {
    /// Whether a timestamp out of range is among them.
    pub(super) timestamp: bool,
    /// How many records are affected.
    pub total: u32,
    /// The first [`RecordErrors::MAX_LISTED`] of them.
    pub listed: Vec<RecordError>,
}

/// One record that a topic's rules refuse: `batch_index` and `batch_index_error_message` of a produce response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// Place in the batch, from 0.
    pub batch_index: i32,
    /// What the producer is told.
    pub message: String,
}

impl RecordErrors {
    /// A batch can hold 100,000 bad records; a producer learns from the first of them.
    pub const MAX_LISTED: usize = 100;

    /// The response's error message for the partition, in Kafka's words.
    pub fn message(&self) -> String {
        if self.timestamp {
            "One or more records have been rejected due to invalid timestamp".to_owned()
        } else {
            format!("One or more records have been rejected due to {} record errors in total", self.total)
        }
    }
}

impl BatchError {
    /// The error code for a produce response, as Kafka's `ProduceRequest.validateRecords`, `UnifiedLog` and
    /// `LogValidator` choose it.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidLength(_) | Self::UnknownMagic(_) | Self::CrcMismatch { .. } => {
                ErrorCode::CORRUPT_MESSAGE
            }
            // A Java producer answers this one by splitting the batch, which is what helps here too.
            Self::TooLarge { .. }
            | Self::TooLargeRecompressed { .. }
            | Self::Compression(CompressionError::TooLarge { .. }) => ErrorCode::MESSAGE_TOO_LARGE,
            Self::LogAppendTime => ErrorCode::INVALID_TIMESTAMP,
            Self::Records(errors) if errors.timestamp => ErrorCode::INVALID_TIMESTAMP,
            Self::UnsupportedCompression(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            Self::Truncated { .. }
            | Self::OldMagic(_)
            | Self::TrailingBytes(_)
            | Self::BaseOffset(_)
            | Self::RecordCount { .. }
            | Self::ControlBatch
            | Self::DeleteHorizon
            | Self::Sequence { .. }
            | Self::Compression(_)
            | Self::MalformedRecord { .. }
            | Self::BytesBehindRecords
            | Self::RecordTooLarge { .. }
            | Self::Records(_) => ErrorCode::INVALID_RECORD,
        }
    }

    /// The records to list in a produce response of version 8 and later; empty if the error is about the whole batch.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::Records(errors) => &errors.listed,
            _ => &[],
        }
    }
}
