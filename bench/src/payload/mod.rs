//! Generates record batches, at little more than the cost of their checksums.
//!
//! | module | contents |
//! |---|---|
//! | `header` | the header of each value: intended send time, sequence number, source, checksum |
//! | `template` | batches of fixed-size records, encoded once and patched for every send |
//! | `variable_size` | batches of records with random sizes |
//! | `sizes`, `filler`, `key` | value sizes, value contents and keys |
//! | `random` | deterministic random numbers |

mod filler;
mod header;
mod key;
mod random;
mod sizes;
mod template;
mod variable_size;

use template::Template;
use variable_size::VariableSizeGenerator;

pub(crate) use filler::FillerKind;
pub(crate) use header::{Stamp, ValueStatus, check, stamp};
pub(crate) use key::partition_of;
pub(crate) use random::scramble;
pub(crate) use sizes::SizeDistribution;

/// Bytes before the records of a batch (record batch format, magic 2).
pub(crate) const BATCH_HEADER_BYTES: usize = protocol::records::BATCH_HEADER_BYTES;

/// The shape of a run's records and batches.
#[derive(Debug, Clone)]
pub(crate) struct PayloadConfig {
    /// The distribution of value sizes.
    pub sizes: SizeDistribution,
    pub filler_kind: FillerKind,
    /// Whether records have keys.
    pub keyed: bool,
    /// Maximum batch size before compression. A larger record gets a batch of its own.
    pub batch_bytes: usize,
}

/// The size of a batch of consecutive records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchSize {
    /// The uncompressed size, including all headers.
    pub batch_bytes: usize,
    /// The size of the keys and values.
    pub payload_bytes: u64,
}

/// Generates batches. Random record sizes and contents depend only on the record's `index`.
pub(crate) enum BatchGenerator {
    Fixed(Template),
    Variable(VariableSizeGenerator),
}

impl BatchGenerator {
    pub(crate) fn new(config: &PayloadConfig) -> BatchGenerator {
        match config.sizes {
            SizeDistribution::Fixed(value_bytes) => BatchGenerator::Fixed(Template::new(
                value_bytes,
                config.keyed,
                config.filler_kind,
                config.batch_bytes,
            )),
            _ => BatchGenerator::Variable(VariableSizeGenerator::new(config)),
        }
    }

    /// The number of records starting at `index` that fit into a batch; at least one.
    #[inline]
    pub(crate) fn batch_capacity(&self, index: u64) -> u32 {
        match self {
            BatchGenerator::Fixed(template) => template.max_records(),
            BatchGenerator::Variable(generator) => generator.batch_capacity(index),
        }
    }

    /// An upper bound on the uncompressed size of a batch.
    pub(crate) fn max_batch_bytes(&self) -> usize {
        match self {
            BatchGenerator::Fixed(template) => template.batch_len(template.max_records()),
            BatchGenerator::Variable(generator) => generator.max_batch_bytes(),
        }
    }

    /// The size of a batch of `count` records starting at `index`.
    pub(crate) fn batch_size(&self, index: u64, count: u32) -> BatchSize {
        match self {
            BatchGenerator::Fixed(template) => BatchSize {
                batch_bytes: template.batch_len(count),
                payload_bytes: template.payload_len(count),
            },
            BatchGenerator::Variable(generator) => generator.batch_size(index, count),
        }
    }

    /// Writes the records of a batch into `out`, which has the length of the whole batch. The header is left
    /// for [`finish`]. `stamp_and_key` returns each record's stamp and key, in order. With `patch`, `out`
    /// already holds a batch of `count` records.
    pub(crate) fn write_records(
        &self,
        out: &mut [u8],
        index: u64,
        count: u32,
        patch: bool,
        stamp_and_key: impl FnMut(u32) -> (Stamp, u64),
    ) {
        match self {
            BatchGenerator::Fixed(template) => template.write_records(out, count, patch, stamp_and_key),
            BatchGenerator::Variable(generator) => generator.write_records(out, index, count, stamp_and_key),
        }
    }
}

/// The variable fields of a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchFields {
    /// Offset of the first record. Producers send 0, and the leader assigns it.
    pub base_offset: i64,
    /// Timestamp of all records, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// Compression codec and other attribute bits.
    pub attributes: i16,
    /// Producer id, or -1.
    pub producer_id: i64,
    /// Producer epoch, or -1.
    pub producer_epoch: i16,
    /// Sequence number of the first record, or -1.
    pub base_sequence: i32,
}

/// The position of the first byte that the CRC covers.
const CRC_START: usize = protocol::records::CRC_START;

/// Writes the header of the batch whose `count` records fill the rest of `batch`, checksum included.
pub(crate) fn finish(batch: &mut [u8], count: u32, fields: &BatchFields) {
    let length = (batch.len() - 12) as i32;
    let mut header = [0; BATCH_HEADER_BYTES];
    header[..8].copy_from_slice(&fields.base_offset.to_be_bytes());
    header[8..12].copy_from_slice(&length.to_be_bytes());
    header[12..16].copy_from_slice(&(-1i32).to_be_bytes()); // partition leader epoch
    header[16] = 2; // magic
    header[21..23].copy_from_slice(&fields.attributes.to_be_bytes());
    header[23..27].copy_from_slice(&(count as i32 - 1).to_be_bytes()); // last offset delta
    header[27..35].copy_from_slice(&fields.timestamp_ms.to_be_bytes()); // base timestamp
    header[35..43].copy_from_slice(&fields.timestamp_ms.to_be_bytes()); // max timestamp
    header[43..51].copy_from_slice(&fields.producer_id.to_be_bytes());
    header[51..53].copy_from_slice(&fields.producer_epoch.to_be_bytes());
    header[53..57].copy_from_slice(&fields.base_sequence.to_be_bytes());
    header[57..61].copy_from_slice(&(count as i32).to_be_bytes());
    batch[..BATCH_HEADER_BYTES].copy_from_slice(&header);
    let crc = crc32c::crc32c(&batch[CRC_START..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Writes a zig-zag varint at the start of `out`; returns its length.
#[inline]
fn put_varint(out: &mut [u8], value: i64) -> usize {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    let mut len = 0;
    while rest >= 0x80 {
        out[len] = rest as u8 | 0x80;
        rest >>= 7;
        len += 1;
    }
    out[len] = rest as u8;
    len + 1
}

/// The encoded length of a zig-zag varint.
#[inline]
fn varint_len(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    (64 - (zigzag | 1).leading_zeros() as usize).div_ceil(7)
}

/// The value of a record's length field.
#[inline]
fn body_len(offset_delta: u32, key_bytes: usize, value_bytes: usize) -> usize {
    // attributes, timestamp delta, length of the key (one byte: -1 or 10), header count
    4 + varint_len(i64::from(offset_delta)) + key_bytes + varint_len(value_bytes as i64) + value_bytes
}

/// Writes the fields that precede a record's value, leaving space for the key. Returns the position of the
/// value.
#[inline]
fn put_record_prefix(out: &mut [u8], offset_delta: u32, key_bytes: usize, value_bytes: usize) -> usize {
    let mut end = put_varint(out, body_len(offset_delta, key_bytes, value_bytes) as i64);
    out[end] = 0; // attributes
    out[end + 1] = 0; // timestamp delta
    end += 2;
    end += put_varint(&mut out[end..], i64::from(offset_delta));
    end += put_varint(&mut out[end..], if key_bytes == 0 { -1 } else { key_bytes as i64 });
    end += key_bytes;
    end + put_varint(&mut out[end..], value_bytes as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::records::{BatchView, RecordIter};

    pub(super) const FIELDS: BatchFields = BatchFields {
        base_offset: 0,
        timestamp_ms: 5,
        attributes: 0,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
    };

    #[test]
    fn batches_of_every_shape_are_read_back_record_by_record() {
        for sizes in ["24", "100", "24..300", "lognormal:200:1", "mix:30=1,9000=1"] {
            for keyed in [false, true] {
                let config = PayloadConfig {
                    sizes: sizes.parse().expect("sizes"),
                    filler_kind: FillerKind::Text,
                    keyed,
                    batch_bytes: 20_000,
                };
                let generator = BatchGenerator::new(&config);
                for index in [0, 1, 1_000_000] {
                    let count = generator.batch_capacity(index);
                    let batch_size = generator.batch_size(index, count);
                    assert!(batch_size.batch_bytes <= generator.max_batch_bytes());
                    assert!(batch_size.batch_bytes <= 20_000 && count >= 1, "{sizes}: {count}");
                    let mut batch = vec![0xff; batch_size.batch_bytes];
                    generator.write_records(&mut batch, index, count, false, |n| {
                        (
                            Stamp {
                                intended_unix_ns: 7,
                                source: 9,
                                number: index + u64::from(n),
                                is_aborted: false,
                            },
                            u64::from(n % 3),
                        )
                    });
                    finish(&mut batch, count, &FIELDS);
                    let view = BatchView::parse(&batch).expect("a batch");
                    view.check_crc().expect("the right CRC");
                    let mut bytes = 0;
                    for (n, record) in RecordIter::new(&view, view.payload()).enumerate() {
                        let record = record.expect("a valid record");
                        let (key, value) = (record.key.unwrap_or_default(), record.value.expect("a value"));
                        let stamp = Stamp {
                            intended_unix_ns: 7,
                            source: 9,
                            number: index + n as u64,
                            is_aborted: false,
                        };
                        assert_eq!(check(value, key), ValueStatus::Valid(stamp), "{sizes} {keyed}");
                        bytes += (key.len() + value.len()) as u64;
                    }
                    assert_eq!(bytes, batch_size.payload_bytes);
                }
            }
        }
    }

    #[test]
    fn varint_len_matches_the_encoded_length() {
        let mut out = [0; 10];
        for value in [0, -1, 63, 64, -64, -65, 8191, 8192, i64::from(i32::MAX), i64::MIN] {
            assert_eq!(put_varint(&mut out, value), varint_len(value), "{value}");
        }
    }
}
