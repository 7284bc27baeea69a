//! Batches of records with random sizes. They are encoded for every send, with filler from a pool.

use super::filler::Filler;
use super::header::{Stamp, VALUE_HEADER_BYTES, filler_checksum, write_header};
use super::key::{KEY_BYTES, write_key};
use super::random::scramble;
use super::sizes::SizeTable;
use super::{BATCH_HEADER_BYTES, BatchSize, PayloadConfig, body_len, put_record_prefix, varint_len};

/// The pool exceeds the largest value by this much, so that values can start at different positions.
const POOL_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct VariableSizeGenerator {
    sizes: SizeTable,
    pool: Vec<u8>,
    keyed: bool,
    batch_bytes: usize,
    max_value_bytes: usize,
}

impl VariableSizeGenerator {
    pub(crate) fn new(config: &PayloadConfig) -> VariableSizeGenerator {
        let max_value_bytes = config.sizes.max_size();
        let mut pool = Vec::new();
        Filler::new(config.filler_kind).fill(POOL_BYTES + max_value_bytes, &mut pool);
        VariableSizeGenerator {
            sizes: config.sizes.to_table(),
            pool,
            keyed: config.keyed,
            batch_bytes: config.batch_bytes,
            max_value_bytes,
        }
    }

    fn key_bytes(&self) -> usize {
        if self.keyed { KEY_BYTES } else { 0 }
    }

    /// The size of record `index`, including its length field.
    #[inline]
    fn record_len(&self, index: u64, offset_delta: u32) -> usize {
        let body = body_len(offset_delta, self.key_bytes(), self.sizes.get(index));
        varint_len(body as i64) + body
    }

    /// See [`super::BatchGenerator::batch_capacity`].
    pub(crate) fn batch_capacity(&self, index: u64) -> u32 {
        let mut bytes = BATCH_HEADER_BYTES;
        let mut count = 0;
        loop {
            bytes += self.record_len(index.wrapping_add(u64::from(count)), count);
            if bytes > self.batch_bytes {
                return count.max(1);
            }
            count += 1;
        }
    }

    /// See [`super::BatchGenerator::max_batch_bytes`].
    pub(crate) fn max_batch_bytes(&self) -> usize {
        let body = body_len(0, self.key_bytes(), self.max_value_bytes);
        self.batch_bytes.max(BATCH_HEADER_BYTES + varint_len(body as i64) + body)
    }

    /// See [`super::BatchGenerator::batch_size`].
    pub(crate) fn batch_size(&self, index: u64, count: u32) -> BatchSize {
        let mut batch_size = BatchSize { batch_bytes: BATCH_HEADER_BYTES, payload_bytes: 0 };
        for delta in 0..count {
            let index = index.wrapping_add(u64::from(delta));
            batch_size.batch_bytes += self.record_len(index, delta);
            batch_size.payload_bytes += (self.key_bytes() + self.sizes.get(index)) as u64;
        }
        batch_size
    }

    /// See [`super::BatchGenerator::write_records`].
    pub(crate) fn write_records(
        &self,
        out: &mut [u8],
        index: u64,
        count: u32,
        mut stamp_and_key: impl FnMut(u32) -> (Stamp, u64),
    ) {
        let mut rest = &mut out[BATCH_HEADER_BYTES..];
        for delta in 0..count {
            let index = index.wrapping_add(u64::from(delta));
            let (stamp, key) = stamp_and_key(delta);
            let value_bytes = self.sizes.get(index);
            let prefix_len = put_record_prefix(rest, delta, self.key_bytes(), value_bytes);
            let (prefix, value) = rest.split_at_mut(prefix_len);
            let (value, tail) = value.split_at_mut(value_bytes);
            let from = scramble(index ^ 0x5eed) as usize % POOL_BYTES;
            let filler = &self.pool[from..from + value_bytes - VALUE_HEADER_BYTES];
            value[VALUE_HEADER_BYTES..].copy_from_slice(filler);
            let header = value.first_chunk_mut().expect("a value holds at least its header");
            let key_end = prefix.len() - varint_len(value_bytes as i64);
            let key_buffer = &mut prefix[key_end - self.key_bytes()..key_end];
            write_key(key, key_buffer);
            write_header(header, stamp, filler_checksum(filler), key_buffer);
            tail[0] = 0; // headers
            rest = &mut tail[1..];
        }
    }
}
