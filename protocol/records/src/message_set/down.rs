//! From record batches to message sets.

use bytes::Bytes;

use super::message::{Magic, Message};
use crate::compression::{Compression, Compressor, Lz4HeaderChecksum, seal_lz4_header};
use crate::records::{BatchError, BatchView, Record, RecordIter, TimestampType, decompress, iter_batches};

/// Messages are compressed in pieces of about this size.
const PIECE_BYTES: usize = 64 << 10;

/// What [`down_convert`] is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownConversion {
    /// The format that the consumer reads.
    pub magic: Magic,
    /// Where the consumer is: it may be in the middle of a batch.
    pub first_offset: i64,
    /// Most bytes of the message set. The first message, or wrapper, may be larger.
    pub max_bytes: usize,
    /// What the records of one batch may come to when they are decompressed.
    pub max_plain_bytes: usize,
}

/// A message set made of batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Converted {
    /// The messages; empty if none of the batches has a record that old consumers see.
    pub message_set: Vec<u8>,
    /// Where to go on: everything below is in the message set, or nothing for the consumer.
    pub next_offset: i64,
    /// Records in the message set.
    pub record_count: usize,
}

/// The records of `slices`, each of which is one or several whole batches, as messages.
///
/// Control records are left out, and headers dropped. A compressed batch becomes a wrapper in the same codec, whole even if the consumer is in its
/// middle: it passes over what it has. Of plain batches it gets only what it has not: some clients rely on that.
///
/// # Errors
/// [`BatchError::UnsupportedCompression`] if the first batch that matters is compressed with zstd, which message sets never are; a later one just ends the
/// set. Other errors mean that a batch is damaged.
pub fn down_convert(slices: &[Bytes], wanted: DownConversion) -> Result<Converted, BatchError> {
    let mut set = MessageSet { wanted, out: Vec::new(), next_offset: wanted.first_offset, record_count: 0 };
    for batch in slices.iter().flat_map(|slice| iter_batches(slice)) {
        let batch = batch?;
        let is_for_clients = !batch.is_control() && batch.record_count() > 0;
        if is_for_clients && batch.last_offset() >= wanted.first_offset {
            let compression = batch.compression()?;
            let goes_on = match compression {
                Compression::None => set.add_plain(&batch)?,
                Compression::Zstd if set.out.is_empty() => {
                    return Err(BatchError::UnsupportedCompression(compression.id()));
                }
                Compression::Zstd => false,
                _ => set.add_wrapper(&batch, compression)?,
            };
            if !goes_on {
                break;
            }
        }
        set.next_offset = set.next_offset.max(batch.next_offset());
    }
    Ok(Converted { message_set: set.out, next_offset: set.next_offset, record_count: set.record_count })
}

struct MessageSet {
    wanted: DownConversion,
    out: Vec<u8>,
    next_offset: i64,
    record_count: usize,
}

impl MessageSet {
    /// Whether so many bytes more are within the limit, or the first ones.
    fn has_room(&self, bytes: usize) -> bool {
        self.out.is_empty() || self.out.len() + bytes <= self.wanted.max_bytes
    }

    /// Adds each record as a message of its own; false if one had no room.
    fn add_plain(&mut self, batch: &BatchView<'_>) -> Result<bool, BatchError> {
        for record in RecordIter::new(batch, batch.payload()) {
            let record = record?;
            if record.offset < self.wanted.first_offset {
                continue;
            }
            let message = self.message(&record, batch.timestamp_type());
            if !self.has_room(message.size()) {
                return Ok(false);
            }
            message.write(&mut self.out);
            self.next_offset = record.offset + 1;
            self.record_count += 1;
        }
        Ok(true)
    }

    /// Adds all records as one wrapper; false if it had no room.
    fn add_wrapper(&mut self, batch: &BatchView<'_>, codec: Compression) -> Result<bool, BatchError> {
        let plain = decompress(batch, self.wanted.max_plain_bytes)?;
        let mut compressor = Compressor::new(codec, None, Vec::new(), usize::MAX)?;
        let mut piece = Vec::with_capacity(PIECE_BYTES.min(2 * plain.len()));
        let (mut first_offset, mut last_offset) = (None, batch.base_offset());
        for record in RecordIter::new(batch, &plain) {
            let record = record?;
            let base = *first_offset.get_or_insert(record.offset);
            last_offset = record.offset;
            let message = self.message(&record, batch.timestamp_type());
            let offset = if self.wanted.magic == Magic::V1 { record.offset - base } else { record.offset };
            Message { offset, ..message }.write(&mut piece);
            if piece.len() >= PIECE_BYTES {
                compressor.write(&piece)?;
                piece.clear();
            }
        }
        if last_offset < self.wanted.first_offset {
            // Compaction has taken what the consumer has not read yet.
            return Ok(true);
        }
        compressor.write(&piece)?;
        let mut value = compressor.finish()?;
        if self.wanted.magic == Magic::V0 && codec == Compression::Lz4 {
            seal_lz4_header(&mut value, Lz4HeaderChecksum::WithMagic);
        }
        let wrapper = Message {
            offset: last_offset,
            magic: self.wanted.magic,
            compression: codec,
            timestamp_type: batch.timestamp_type(),
            timestamp: batch.max_timestamp(),
            key: None,
            value: Some(&value),
        };
        if !self.has_room(wrapper.size()) {
            return Ok(false);
        }
        wrapper.write(&mut self.out);
        self.record_count += batch.record_count() as usize;
        Ok(true)
    }

    fn message<'a>(&self, record: &Record<'a>, timestamp_type: TimestampType) -> Message<'a> {
        Message {
            offset: record.offset,
            magic: self.wanted.magic,
            compression: Compression::None,
            timestamp_type,
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
        }
    }
}
