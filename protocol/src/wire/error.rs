//! Why a message could not be read or written.

use thiserror::Error;

/// Why bytes are not the message they should be. The sender is at fault in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The frame ends before the message does.
    #[error("truncated message: {needed} bytes needed, {remaining} remaining")]
    Truncated {
        /// Bytes that the next field needs at least.
        needed: usize,
        /// Bytes left.
        remaining: usize,
    },
    /// Bytes follow the end of the message.
    #[error("{0} trailing bytes after the message")]
    TrailingBytes(usize),
    /// A length is negative and does not mean null.
    #[error("negative length {0}")]
    NegativeLength(i32),
    /// A field that cannot be null in this version is null.
    #[error("non-nullable field is null")]
    UnexpectedNull,
    /// A string is longer than Kafka allows (32767 bytes).
    #[error("string length {0} exceeds the maximum of 32767 bytes")]
    StringTooLong(usize),
    /// A variable-length integer does not end where it must.
    #[error("varint is too long")]
    VarintTooLong,
    /// A tagged field that the schema knows appears in a version that does not have it.
    #[error("tagged field {tag} does not exist in version {version}")]
    TagNotInVersion {
        /// The tag.
        tag: u32,
        /// The version of the message.
        version: i16,
    },
    /// Decoding would take more memory than the frame entitles to ([`MEMORY_FACTOR`](super::MEMORY_FACTOR)).
    #[error("decoding the message would exceed the memory limit for its size")]
    TooMuchMemory,
    /// The API key is unknown.
    #[error("unknown API key {0}")]
    UnknownApiKey(i16),
    /// The message does not exist in this version.
    #[error("unsupported {message} version {version}")]
    UnsupportedVersion {
        /// Kafka's name of the message.
        message: &'static str,
        /// The version that was asked for.
        version: i16,
    },
}

/// Why a message cannot be written in a version. Our side is at fault in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// The message does not exist in this version.
    #[error("unsupported {message} version {version}")]
    UnsupportedVersion {
        /// Kafka's name of the message.
        message: &'static str,
        /// The version that was asked for.
        version: i16,
    },
    /// A field is set that the version has no room for and that must not be dropped silently.
    #[error("{structure}.{field} is set but does not exist in version {version}")]
    FieldNotInVersion {
        /// Name of the struct.
        structure: &'static str,
        /// Name of the field.
        field: &'static str,
        /// The version that was asked for.
        version: i16,
    },
    /// A field is null that cannot be null in this version.
    #[error("{structure}.{field} cannot be null in version {version}")]
    UnexpectedNull {
        /// Name of the struct.
        structure: &'static str,
        /// Name of the field.
        field: &'static str,
        /// The version that was asked for.
        version: i16,
    },
    /// Unknown tagged fields are set, but the version has no tagged fields.
    #[error("version {0} does not support tagged fields")]
    TagsNotInVersion(i16),
    /// An unknown tagged field has the tag of a known one, or the tags do not ascend.
    #[error("unknown tagged field {0} is out of order or uses the tag of a known field")]
    BadTag(u32),
    /// A string, byte sequence, array or frame is longer than its length field can say.
    #[error("length {0} is too large for the length field")]
    TooLong(usize),
}
