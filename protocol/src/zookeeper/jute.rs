//! The primitive types of Jute, ZooKeeper's serialization format. Integers are big-endian. Strings, buffers
//! and lists have an i32 length prefix, which is -1 for null.

use thiserror::Error;

use crate::cursor::{Buf, SliceCursor, TryGetError};

/// A malformed ZooKeeper message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum JuteError {
    /// A field extends beyond the end of the message.
    #[error("truncated message: {needed} bytes needed, {remaining} remaining")]
    Truncated {
        /// Bytes that the field needs.
        needed: usize,
        remaining: usize,
    },
    /// A negative length other than -1.
    #[error("invalid length {0}")]
    Length(i32),
    /// A string that is not UTF-8.
    #[error("invalid UTF-8 in string")]
    Utf8,
    /// A type code that is unknown or invalid in its context.
    #[error("unknown operation type {0}")]
    Kind(i32),
}

/// Decodes fields from a slice. Its allocations are bounded by the length of the slice.
#[derive(Debug, Clone)]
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

    pub fn bool(&mut self) -> Result<bool, JuteError> {
        Ok(self.bytes.try_get_u8().map_err(truncated)? != 0)
    }

    /// An `int`.
    pub fn i32(&mut self) -> Result<i32, JuteError> {
        self.bytes.try_get_i32().map_err(truncated)
    }

    /// A `long`.
    pub fn i64(&mut self) -> Result<i64, JuteError> {
        self.bytes.try_get_i64().map_err(truncated)
    }

    /// Reads a length prefix; `None` for -1.
    fn length(&mut self) -> Result<Option<usize>, JuteError> {
        match self.i32()? {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| JuteError::Length(length)),
        }
    }

    /// Reads a nullable `buffer`.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, JuteError> {
        self.length()?.map(|length| self.bytes.try_get_slice(length).map_err(truncated)).transpose()
    }

    /// Reads a `ustring`. Null is read as empty, because no field distinguishes the two.
    pub fn string(&mut self) -> Result<&'a str, JuteError> {
        let bytes = self.buffer()?.unwrap_or_default();
        std::str::from_utf8(bytes).map_err(|_| JuteError::Utf8)
    }

    /// Reads a `vector` whose elements take at least `element_bytes` each. Null is read as empty.
    pub fn list<T>(
        &mut self,
        element_bytes: usize,
        mut element: impl FnMut(&mut Self) -> Result<T, JuteError>,
    ) -> Result<Vec<T>, JuteError> {
        let length = self.length()?.unwrap_or_default();
        let needed = length.saturating_mul(element_bytes);
        if needed > self.remaining() {
            return Err(JuteError::Truncated { needed, remaining: self.remaining() });
        }
        (0..length).map(|_| element(self)).collect()
    }
}

fn truncated(error: TryGetError) -> JuteError {
    JuteError::Truncated { needed: error.requested, remaining: error.available }
}

/// Appends fields to a buffer.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Writer {
    pub bytes: Vec<u8>,
}

impl Writer {
    /// A frame whose length is filled in by [`Writer::into_frame`].
    pub fn frame() -> Self {
        Writer { bytes: vec![0; super::LENGTH_BYTES] }
    }

    /// Fills in the length prefix and returns the frame.
    pub fn into_frame(mut self) -> Vec<u8> {
        let length = Self::as_length(self.bytes.len() - super::LENGTH_BYTES);
        self.bytes[..super::LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        self.bytes
    }

    fn as_length(length: usize) -> i32 {
        i32::try_from(length).expect("a message is smaller than 2 GiB")
    }

    pub fn bool(&mut self, value: bool) {
        self.bytes.push(u8::from(value));
    }

    /// An `int`.
    pub fn i32(&mut self, value: i32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    /// A `long`.
    pub fn i64(&mut self, value: i64) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    /// A `buffer`.
    pub fn buffer(&mut self, value: Option<&[u8]>) {
        self.i32(value.map_or(-1, |value| Self::as_length(value.len())));
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    /// A `ustring`.
    pub fn string(&mut self, value: &str) {
        self.buffer(Some(value.as_bytes()));
    }

    /// A `vector`.
    pub fn list<T>(
        &mut self,
        values: impl ExactSizeIterator<Item = T>,
        mut element: impl FnMut(&mut Self, T),
    ) {
        self.i32(Self::as_length(values.len()));
        values.for_each(|value| element(self, value));
    }
}
