//! Iteration over the records of a batch and their headers.

use super::{
    batch::BatchView,
    error::{BatchError, RecordFault},
    header::TimestampType,
    input::{Input, ReadError, SliceInput},
};

/// One record; key, value and headers are slices of the (decompressed) batch.
#[derive(Debug, Clone)]
pub struct Record<'a> {
    /// Offset in the log.
    pub offset: i64,
    /// The create time or the batch's log append time, in ms.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    /// `None` is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    pub headers: RecordHeaders<'a>,
    /// The encoded size in bytes, including the length field.
    pub size: usize,
}

/// Iterates over a batch's records.
///
/// Offsets need not be consecutive, because compaction leaves gaps. The iterator ends after the first error.
#[derive(Debug, Clone)]
pub struct RecordIter<'a> {
    input: SliceInput<'a>,
    base_offset: i64,
    base_timestamp: i64,
    log_append_time: Option<i64>,
    index: i32,
    count: i32,
    failed: bool,
}

impl<'a> RecordIter<'a> {
    /// Iterates over `payload`, the result of [`decompress`](super::decompress) for `batch`.
    pub fn new(batch: &BatchView<'_>, payload: &'a [u8]) -> Self {
        let log_append_time = match batch.timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(batch.max_timestamp()),
        };
        Self {
            input: SliceInput::new(payload),
            base_offset: batch.base_offset(),
            base_timestamp: batch.base_timestamp(),
            log_append_time,
            index: 0,
            count: batch.record_count(),
            failed: false,
        }
    }

    fn read(&mut self) -> Result<Record<'a>, ReadError> {
        let start = self.input.position();
        let length = usize::try_from(self.input.varint()?).map_err(|_| RecordFault::Size)?;
        let mut body = SliceInput::new(self.input.take(length)?);
        body.byte()?;
        let timestamp_delta = body.varlong()?;
        let offset_delta = body.varint()?;
        let key = nullable(&mut body)?;
        let value = nullable(&mut body)?;
        let count = body.varint()?;
        let headers = RecordHeaders::checked(count, body.rest())?;
        Ok(Record {
            offset: self.base_offset.wrapping_add(i64::from(offset_delta)),
            timestamp: self.log_append_time.unwrap_or(self.base_timestamp.wrapping_add(timestamp_delta)),
            key,
            value,
            headers,
            size: (self.input.position() - start) as usize,
        })
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let item = if self.index < self.count {
            self.read().map_err(|error| error.into_batch_error(self.index))
        } else if self.input.rest().is_empty() {
            return None;
        } else {
            Err(BatchError::BytesAfterRecords)
        };
        self.index = self.index.saturating_add(1);
        self.failed = item.is_err();
        Some(item)
    }
}

/// A record's headers, in the producer's order; names may repeat.
#[derive(Debug, Clone, Default)]
pub struct RecordHeaders<'a> {
    input: Option<SliceInput<'a>>,
    remaining: usize,
}

/// One header of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// UTF-8 according to the protocol, but not validated.
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

impl<'a> RecordHeaders<'a> {
    /// Validates all headers up front, so that iteration cannot fail.
    fn checked(count: i32, bytes: &'a [u8]) -> Result<Self, ReadError> {
        let remaining = usize::try_from(count).map_err(|_| RecordFault::HeaderCount)?;
        let mut input = SliceInput::new(bytes);
        if remaining > bytes.len() / 2 {
            return Err(RecordFault::HeaderCount.into());
        }
        for _ in 0..remaining {
            header(&mut input)?;
        }
        if !input.at_end()? {
            return Err(RecordFault::Size.into());
        }
        Ok(Self { input: Some(SliceInput::new(bytes)), remaining })
    }
}

impl<'a> Iterator for RecordHeaders<'a> {
    type Item = RecordHeader<'a>;

    fn next(&mut self) -> Option<RecordHeader<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        header(self.input.as_mut()?).ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for RecordHeaders<'_> {}

fn header<'a>(input: &mut SliceInput<'a>) -> Result<RecordHeader<'a>, ReadError> {
    let length = usize::try_from(input.varint()?).map_err(|_| RecordFault::NegativeLength)?;
    Ok(RecordHeader { key: input.take(length)?, value: nullable(input)? })
}

fn nullable<'a>(input: &mut SliceInput<'a>) -> Result<Option<&'a [u8]>, ReadError> {
    match input.varint()? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| RecordFault::NegativeLength)?;
            Ok(Some(input.take(length)?))
        }
    }
}
