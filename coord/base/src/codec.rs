//! The encoding of primitive types in metadata records, znode records, and the quorum's journal and messages.
//! Every length is checked against the remaining bytes.
//!
//! | type | bytes |
//! |---|---|
//! | u8, u16, i16, u32, i32, i64 | big-endian, fixed width |
//! | bool | one byte, 0 or 1 |
//! | uuid | 16 bytes |
//! | string | u32 length in bytes, then UTF-8 |
//! | optional string | one byte 0 (absent) or 1, then the string |
//! | list | u32 number of elements, then the elements |

use protocol::cursor::{Buf, SliceCursor, TryGetError};
use thiserror::Error;
use uuid::Uuid;

/// The version of the framing of metadata entries.
pub const ENTRY_VERSION: u8 = 1;

/// Why a metadata entry, a znode record, or a record or message of the quorum could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The entry ends in the middle of a field, or a length points beyond its end.
    #[error("truncated metadata entry: {what} needs {needed} bytes, {left} remaining")]
    Truncated {
        /// The field being read.
        what: &'static str,
        needed: u64,
        left: usize,
    },
    /// Bytes were left over after the last field.
    #[error("metadata {what} has {extra} trailing bytes")]
    TrailingBytes {
        /// The entry or the record type that has the trailing bytes.
        what: &'static str,
        extra: usize,
    },
    /// The entry's framing has an unknown version.
    #[error(
        "metadata entry has format version {0}, but this broker supports up to {max}: it was written by a newer broker",
        max = ENTRY_VERSION
    )]
    UnknownEntryVersion(u8),
    /// The record type is unknown to this release.
    #[error("unknown metadata record type {0}: it was written by a newer broker")]
    UnknownKind(u8),
    /// The record type is known, but this version of it is not.
    #[error(
        "metadata record {kind} has version {version}, but this broker supports version {known}: it was written by a newer broker"
    )]
    UnknownRecordVersion {
        kind: &'static str,
        version: u8,
        /// The newest supported version.
        known: u8,
    },
    /// The named field has an invalid value.
    #[error("metadata record has an invalid {0}")]
    Invalid(&'static str),
}

/// Appends fields to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    pub bytes: Vec<u8>,
}

impl Writer {
    pub fn u8(&mut self, value: u8) {
        self.bytes.push(value);
    }

    pub fn bool(&mut self, value: bool) {
        self.bytes.push(u8::from(value));
    }

    pub fn u16(&mut self, value: u16) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn i16(&mut self, value: i16) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn i32(&mut self, value: i32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn i64(&mut self, value: i64) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn len(&mut self, value: usize) {
        let value = u32::try_from(value).expect("no list or string of a metadata record has 2^32 elements");
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn u32(&mut self, value: u32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    pub fn byte_string(&mut self, value: &[u8]) {
        self.len(value.len());
        self.bytes.extend_from_slice(value);
    }

    pub fn uuid(&mut self, value: Uuid) {
        self.bytes.extend_from_slice(value.as_bytes());
    }

    pub fn string(&mut self, value: &str) {
        self.len(value.len());
        self.bytes.extend_from_slice(value.as_bytes());
    }

    pub fn optional_string(&mut self, value: Option<&str>) {
        self.bool(value.is_some());
        if let Some(value) = value {
            self.string(value);
        }
    }

    /// Reserves space for a u32 length that [`Writer::close_length`] fills in.
    pub fn open_length(&mut self) -> usize {
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.len()
    }

    pub fn close_length(&mut self, start: usize) {
        let length = u32::try_from(self.bytes.len() - start).expect("a metadata record is far below 4 GiB");
        self.bytes[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }
}

/// Reads fields from a slice. Lengths are checked against the remaining bytes, which bounds allocations by
/// the input size.
#[derive(Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Reader { bytes }
    }

    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    pub fn take(&mut self, needed: usize, field: &'static str) -> Result<&'a [u8], RecordError> {
        self.bytes.try_get_slice(needed).map_err(truncated(field))
    }

    pub fn u8(&mut self, field: &'static str) -> Result<u8, RecordError> {
        self.bytes.try_get_u8().map_err(truncated(field))
    }

    pub fn bool(&mut self, field: &'static str) -> Result<bool, RecordError> {
        match self.u8(field)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(RecordError::Invalid(field)),
        }
    }

    pub fn u16(&mut self, field: &'static str) -> Result<u16, RecordError> {
        self.bytes.try_get_u16().map_err(truncated(field))
    }

    pub fn i16(&mut self, field: &'static str) -> Result<i16, RecordError> {
        self.bytes.try_get_i16().map_err(truncated(field))
    }

    pub fn u32(&mut self, field: &'static str) -> Result<u32, RecordError> {
        self.bytes.try_get_u32().map_err(truncated(field))
    }

    pub fn i32(&mut self, field: &'static str) -> Result<i32, RecordError> {
        self.bytes.try_get_i32().map_err(truncated(field))
    }

    pub fn i64(&mut self, field: &'static str) -> Result<i64, RecordError> {
        self.bytes.try_get_i64().map_err(truncated(field))
    }

    pub fn uuid(&mut self, field: &'static str) -> Result<Uuid, RecordError> {
        self.bytes.try_get_array().map(Uuid::from_bytes).map_err(truncated(field))
    }

    /// Reads the length of a list whose elements each take at least `element_size` bytes.
    pub fn len(&mut self, element_size: usize, field: &'static str) -> Result<usize, RecordError> {
        let count = self.u32(field)?;
        let needed = u64::from(count) * element_size as u64;
        if needed > self.bytes.len() as u64 {
            return Err(RecordError::Truncated { what: field, needed, left: self.bytes.len() });
        }
        Ok(count as usize)
    }

    pub fn byte_string(&mut self, field: &'static str) -> Result<&'a [u8], RecordError> {
        let length = self.len(1, field)?;
        self.take(length, field)
    }

    pub fn string(&mut self, field: &'static str) -> Result<&'a str, RecordError> {
        std::str::from_utf8(self.byte_string(field)?).map_err(|_| RecordError::Invalid(field))
    }

    pub fn optional_string(&mut self, field: &'static str) -> Result<Option<&'a str>, RecordError> {
        if self.bool(field)? { self.string(field).map(Some) } else { Ok(None) }
    }
}

fn truncated(what: &'static str) -> impl FnOnce(TryGetError) -> RecordError {
    move |error| RecordError::Truncated { what, needed: error.requested as u64, left: error.available }
}
