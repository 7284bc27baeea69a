//! From message sets to a record batch.

use std::borrow::Cow;

use bytes::Bytes;

use super::message::{Magic, Message, messages};
use crate::compression::{Compression, Lz4HeaderChecksum, decompress_bounded, seal_lz4_header};
use crate::records::{BatchBuilder, BatchError, BatchOptions, RecordFault, TimestampType};

/// Limits of [`up_convert`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpConversion {
    /// `max.message.bytes`: size of each message, or of the wrapper, as it is sent.
    pub max_message_bytes: usize,
    /// What the messages of a wrapper may come to when they are decompressed.
    pub max_plain_bytes: usize,
}

/// One record batch with all messages of a set, in the codec that they came in. It still has to be validated like any other: rules of the topic are
/// not looked at here.
///
/// # Errors
/// [`BatchError`] for what Kafka refuses too: a wrong checksum, LogAppendTime, a codec that message sets do not have, a wrapper that is not alone, or that holds
/// another wrapper or messages of the other format. A last message that is cut is refused; Kafka drops it.
pub fn up_convert(message_set: &[u8], limits: UpConversion) -> Result<Bytes, BatchError> {
    let first = messages(message_set).next().ok_or(NO_RECORDS)??;
    if first.compression == Compression::None {
        return batch(message_set, Compression::None, |message| {
            check(message, limits)?;
            Ok(message.compression == Compression::None)
        });
    }
    check(&first, limits)?;
    if first.size() < message_set.len() {
        return Err(WRAPPER);
    }
    let plain = unwrap(&first, limits.max_plain_bytes)?;
    batch(&plain, first.compression, |inner| {
        Ok(inner.compression == Compression::None && inner.magic == first.magic)
    })
}

const NO_RECORDS: BatchError = BatchError::RecordCount { record_count: 0, last_offset_delta: -1 };
const WRAPPER: BatchError = BatchError::MalformedRecord { index: 0, fault: RecordFault::Wrapper };

/// What holds for messages that are not in a wrapper.
fn check(message: &Message<'_>, limits: UpConversion) -> Result<(), BatchError> {
    let (size, max) = (message.size(), limits.max_message_bytes);
    if size > max {
        return Err(BatchError::TooLarge { size, max });
    }
    match message.timestamp_type {
        TimestampType::CreateTime => Ok(()),
        TimestampType::LogAppendTime => Err(BatchError::LogAppendTime),
    }
}

/// The messages in a wrapper, as plain bytes.
fn unwrap(wrapper: &Message<'_>, max_bytes: usize) -> Result<Vec<u8>, BatchError> {
    let mut compressed = Cow::Borrowed(wrapper.value.ok_or(WRAPPER)?);
    if wrapper.magic == Magic::V0 && wrapper.compression == Compression::Lz4 {
        seal_lz4_header(compressed.to_mut(), Lz4HeaderChecksum::Standard);
    }
    Ok(decompress_bounded(wrapper.compression, &compressed, max_bytes)?)
}

/// A batch of plain messages; `may_be_there` tells which belong where they are.
fn batch(
    plain: &[u8],
    compression: Compression,
    may_be_there: impl Fn(&Message<'_>) -> Result<bool, BatchError>,
) -> Result<Bytes, BatchError> {
    let options = BatchOptions { compression, ..BatchOptions::default() };
    let mut builder = BatchBuilder::with_capacity(options, plain.len());
    for message in messages(plain) {
        let message = message?;
        if !may_be_there(&message)? {
            return Err(BatchError::MalformedRecord {
                index: builder.record_count(),
                fault: RecordFault::Wrapper,
            });
        }
        builder.append(message.timestamp, message.key, message.value, &[]);
    }
    if builder.record_count() == 0 {
        return Err(NO_RECORDS);
    }
    Ok(builder.build()?)
}
