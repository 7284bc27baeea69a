//! Batch validation errors, and their Kafka error codes.

use crate::{
    compression::{Compression, CompressionError},
    error::ErrorCode,
};

/// The reason that a batch is malformed or may not be appended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch is missing, or shorter than its header declares.
    #[error("The record batch is truncated: expected {needed} bytes, got {available}")]
    Truncated {
        /// The size of the complete batch, as far as known.
        needed: usize,
        available: usize,
    },
    /// The length field is negative or too small for a header. `CheckedBatch::parse` also reports trailing
    /// bytes this way.
    #[error("The record batch has an invalid length of {0}")]
    InvalidLength(i32),
    /// A message set of format v0 or v1.
    #[error("Only record batches with magic version 2 are supported, got {0}")]
    OldMagic(i8),
    /// An undefined magic value.
    #[error("The record batch has unknown magic version {0}")]
    UnknownMagic(i8),
    /// The stored CRC does not match the computed one.
    #[error("The record batch is corrupt (stored crc = {stored}, computed crc = {computed})")]
    CrcMismatch { stored: u32, computed: u32 },
    /// Larger than `max.message.bytes`.
    #[error("The record batch size of {size} bytes exceeds the maximum of {max}")]
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// The topic's limit in bytes.
        max: usize,
    },
    /// Larger than `max.message.bytes` after recompression with the topic's codec.
    #[error(
        "The record batch exceeds the maximum of {max} bytes after recompression with {codec}, the topic's compression.type"
    )]
    TooLargeRecompressed {
        /// The topic's codec.
        codec: Compression,
        /// The topic's limit in bytes.
        max: usize,
    },
    /// A second batch or other bytes follow a partition's first batch.
    #[error(
        "A produce request must contain exactly one record batch per partition, but {0} bytes follow the first"
    )]
    TrailingBytes(usize),
    /// A producer's batch must start at offset 0.
    #[error("The base offset of a produced record batch should be 0, but it is {0}")]
    BaseOffset(i64),
    /// The record count and the offset range are inconsistent, or a batch from a client or a coordinator has
    /// no records.
    #[error("The record count {record_count} is inconsistent with the last offset delta {last_offset_delta}")]
    RecordCount { record_count: i32, last_offset_delta: i32 },
    /// Clients may not write control records.
    #[error("Clients are not allowed to write control records")]
    ControlBatch,
    /// Only compaction sets a delete horizon.
    #[error("Clients are not allowed to set a delete horizon")]
    DeleteHorizon,
    /// A producer id without a sequence.
    #[error("Invalid sequence number {base_sequence} in a record batch with producer id {producer_id}")]
    Sequence { producer_id: i64, base_sequence: i32 },
    /// Only brokers write LogAppendTime.
    #[error("Producers should not set the timestamp type to LogAppendTime")]
    LogAppendTime,
    /// An undefined codec, or one that this request's version must not use.
    #[error("Unsupported compression codec {0}")]
    UnsupportedCompression(u8),
    /// The compressed records cannot be read.
    #[error("Cannot decompress the records: {0}")]
    Compression(CompressionError),
    /// A record's fields are inconsistent.
    #[error("Invalid record {index}: {fault}")]
    MalformedRecord {
        /// The record's index in the batch.
        index: i32,
        fault: RecordFault,
    },
    /// Bytes remain after the last record.
    #[error("Incorrect declared batch size: bytes remain after the last record")]
    BytesAfterRecords,
    /// A record of a compressed batch is larger than the topic allows.
    #[error(
        "record {index} has {size} bytes after decompression, but max.decompressed.message.bytes is {max}"
    )]
    RecordTooLarge {
        /// Its index in the batch.
        index: i32,
        /// Its size in bytes.
        size: u32,
        max: u32,
    },
    /// The batch is well-formed, but some of its records violate the topic's rules (KIP-467).
    #[error("{}", .0.message())]
    Records(Box<RecordErrors>),
}

impl From<CompressionError> for BatchError {
    fn from(error: CompressionError) -> Self {
        Self::Compression(error)
    }
}

/// The way in which a record is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The batch ends within the record.
    #[error("unexpected end of batch")]
    Truncated,
    /// A varint overflows its type.
    #[error("varint is too long")]
    Varint,
    /// The record's length is negative, or differs from the total size of its fields.
    #[error("record size does not match the size of its fields")]
    Size,
    /// A length is negative for a non-nullable field, or below -1 for a nullable one.
    #[error("negative length")]
    NegativeLength,
    /// More headers than the record's bytes could hold, or a negative count.
    #[error("invalid header count")]
    HeaderCount,
    /// The offset deltas are not consecutive from 0 or, in a replicated batch, not ascending within its
    /// range.
    #[error("offset delta does not match the record's position in the batch")]
    OffsetDelta,
    /// A compressed v0 or v1 message is not the only one in its set, or contains anything but uncompressed
    /// messages of the same format.
    #[error(
        "a compressed message must be the only message in its set and contain uncompressed messages with the same magic version"
    )]
    Wrapper,
}

/// The records that violate a topic's rules. They cause the whole batch to be rejected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordErrors {
    /// Whether any of the errors is an out-of-range timestamp.
    pub(super) has_invalid_timestamp: bool,
    /// How many records are affected.
    pub total: u32,
    /// The first [`RecordErrors::MAX_LISTED`] of them.
    pub listed: Vec<RecordError>,
}

/// One rejected record: `batch_index` and `batch_index_error_message` of a produce response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub batch_index: i32,
    pub message: String,
}

impl RecordErrors {
    /// A batch can hold 100,000 invalid records; the first few are enough for a diagnosis.
    pub const MAX_LISTED: usize = 100;

    /// The partition's error message in the response, with Kafka's wording.
    pub fn message(&self) -> String {
        if self.has_invalid_timestamp {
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
            // The Java producer reacts to this code by splitting the batch, which helps in all these cases.
            Self::TooLarge { .. }
            | Self::TooLargeRecompressed { .. }
            | Self::Compression(CompressionError::TooLarge { .. }) => ErrorCode::MESSAGE_TOO_LARGE,
            Self::LogAppendTime => ErrorCode::INVALID_TIMESTAMP,
            Self::Records(errors) if errors.has_invalid_timestamp => ErrorCode::INVALID_TIMESTAMP,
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
            | Self::BytesAfterRecords
            | Self::RecordTooLarge { .. }
            | Self::Records(_) => ErrorCode::INVALID_RECORD,
        }
    }

    /// The records to list in a produce response of version 8 and later; empty if the error is about the
    /// whole batch.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::Records(errors) => &errors.listed,
            _ => &[],
        }
    }
}
