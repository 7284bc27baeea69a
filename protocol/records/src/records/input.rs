//! Byte sources for scanning records: a slice, or a streaming decompressor that holds one block at a time.

use super::schema_id::IdSink;
use super::{
    error::{BatchError, RecordFault},
    varint::{unzigzag32, unzigzag64},
    walk::{RecordSummary, walk_record},
};
use crate::compression::{CompressionError, Decompressor};

/// A failure to read a record.
#[derive(Debug)]
pub(super) enum ReadError {
    Fault(RecordFault),
    Compression(CompressionError),
}

impl From<RecordFault> for ReadError {
    fn from(fault: RecordFault) -> Self {
        Self::Fault(fault)
    }
}

impl ReadError {
    /// Converts this to the error for the record at `index`.
    #[cold]
    pub(super) fn into_batch_error(self, index: i32) -> BatchError {
        match self {
            Self::Fault(fault) => BatchError::MalformedRecord { index, fault },
            Self::Compression(error) => BatchError::Compression(error),
        }
    }
}

/// A sequential source of record bytes.
pub(super) trait Input {
    /// Scans one record.
    fn record(&mut self, ids: &mut impl IdSink) -> Result<RecordSummary, ReadError>;
    /// Bytes read so far.
    fn position(&self) -> u64;
    fn byte(&mut self) -> Result<u8, ReadError>;
    fn skip(&mut self, len: usize) -> Result<(), ReadError>;
    fn at_end(&mut self) -> Result<bool, ReadError>;

    fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let mut bytes = [0; N];
        bytes.iter_mut().try_for_each(|byte| self.byte().map(|read| *byte = read))?;
        Ok(bytes)
    }

    /// Reads a zigzag varint of at most 5 bytes.
    #[inline(always)]
    fn varint(&mut self) -> Result<i32, ReadError> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag32(u32::from(first)));
        }
        let mut value = u32::from(first & 0x7f);
        for shift in [7, 14, 21, 28] {
            let byte = self.byte()?;
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(unzigzag32(value));
            }
        }
        Err(RecordFault::Varint.into())
    }

    /// Reads a zigzag varint of at most 10 bytes.
    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, ReadError> {
        let first = self.byte()?;
        if first < 0x80 {
            return Ok(unzigzag64(u64::from(first)));
        }
        let mut value = u64::from(first & 0x7f);
        for shift in (7..64).step_by(7) {
            let byte = self.byte()?;
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(unzigzag64(value));
            }
        }
        Err(RecordFault::Varint.into())
    }
}

/// Records in memory.
#[derive(Debug, Clone)]
pub(super) struct SliceInput<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> SliceInput<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// The next `len` bytes.
    #[inline]
    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], ReadError> {
        let start = self.position;
        self.skip(len)?;
        Ok(&self.bytes[start..self.position])
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }
}

impl Input for SliceInput<'_> {
    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        Ok(self.take(N)?.try_into().expect("N bytes were taken"))
    }

    #[inline(always)]
    fn record(&mut self, ids: &mut impl IdSink) -> Result<RecordSummary, ReadError> {
        walk_record(self, ids)
    }

    #[inline]
    fn position(&self) -> u64 {
        self.position as u64
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, ReadError> {
        let byte = *self.bytes.get(self.position).ok_or(RecordFault::Truncated)?;
        self.position += 1;
        Ok(byte)
    }

    #[inline]
    fn skip(&mut self, len: usize) -> Result<(), ReadError> {
        if len > self.bytes.len() - self.position {
            return Err(RecordFault::Truncated.into());
        }
        self.position += len;
        Ok(())
    }

    #[inline]
    fn at_end(&mut self) -> Result<bool, ReadError> {
        Ok(self.position == self.bytes.len())
    }
}

/// Records that are decompressed while they are read.
pub(super) struct StreamInput<'a> {
    source: Decompressor<'a>,
    position: u64,
}

impl<'a> StreamInput<'a> {
    pub(super) fn new(source: Decompressor<'a>) -> Self {
        Self { source, position: 0 }
    }

    /// The next decompressed bytes; empty only at the end of the input.
    fn fill(&mut self) -> Result<&[u8], ReadError> {
        self.source.fill().map_err(ReadError::Compression)
    }

    fn consume(&mut self, len: usize) {
        self.source.consume(len);
        self.position += len as u64;
    }
}

impl Input for StreamInput<'_> {
    /// Nearly all records lie entirely within the current decompressed block, and are scanned as a slice.
    /// Only a record that crosses a block boundary is read byte by byte.
    fn record(&mut self, ids: &mut impl IdSink) -> Result<RecordSummary, ReadError> {
        let mut ready = SliceInput::new(self.fill()?);
        match walk_record(&mut ready, ids) {
            Err(ReadError::Fault(RecordFault::Truncated)) => walk_record(self, ids),
            record => {
                let length = ready.position;
                self.consume(length);
                record
            }
        }
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn byte(&mut self) -> Result<u8, ReadError> {
        let byte = *self.fill()?.first().ok_or(RecordFault::Truncated)?;
        self.consume(1);
        Ok(byte)
    }

    fn skip(&mut self, mut len: usize) -> Result<(), ReadError> {
        while len > 0 {
            let available = self.fill()?.len().min(len);
            if available == 0 {
                return Err(RecordFault::Truncated.into());
            }
            self.consume(available);
            len -= available;
        }
        Ok(())
    }

    fn at_end(&mut self) -> Result<bool, ReadError> {
        Ok(self.fill()?.is_empty())
    }
}
