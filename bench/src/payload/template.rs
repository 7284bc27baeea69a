//! Batches of fixed-size records, encoded once and patched for every send.
//!
//! Because all records have the same size, a batch of `n` records is a prefix of the largest batch. Only the
//! batch header with its CRC, the value headers and the keys change. A buffer that already holds a batch of
//! the same length is patched in place, without copying the payload again. The filler differs between the
//! records of a batch, but is the same in every batch.

use super::filler::{Filler, FillerKind};
use super::header::{Stamp, VALUE_HEADER_BYTES, filler_checksum, write_header};
use super::key::{KEY_BYTES, write_key};
use super::{BATCH_HEADER_BYTES, body_len, put_record_prefix, varint_len};

/// One record in the template. Positions are relative to the start of the batch.
#[derive(Debug, Clone, Copy)]
struct RecordLayout {
    value_start: u32,
    end: u32,
    filler_crc: u32,
}

/// The largest batch of a run, encoded.
#[derive(Debug)]
pub(crate) struct Template {
    bytes: Vec<u8>,
    records: Vec<RecordLayout>,
    keyed: bool,
    value_bytes: usize,
    /// The size of the value length field, which separates the key from the value.
    value_length_bytes: usize,
}

impl Template {
    /// Encodes as many records with values of `value_bytes` as fit into `batch_bytes`, but at least one.
    ///
    /// # Panics
    /// If a value cannot hold its header.
    pub(crate) fn new(
        value_bytes: usize,
        keyed: bool,
        filler_kind: FillerKind,
        batch_bytes: usize,
    ) -> Template {
        assert!(value_bytes >= VALUE_HEADER_BYTES, "a value holds at least its header");
        let value_length_bytes = varint_len(value_bytes as i64);
        let mut template = Template {
            bytes: vec![0; BATCH_HEADER_BYTES],
            records: Vec::new(),
            keyed,
            value_bytes,
            value_length_bytes,
        };
        let mut filler = Filler::new(filler_kind);
        loop {
            let delta = template.records.len() as u32;
            let body = body_len(delta, template.key_bytes(), value_bytes);
            let end = template.bytes.len() + varint_len(body as i64) + body;
            if end > batch_bytes && !template.records.is_empty() {
                return template;
            }
            template.push_record(delta, end, &mut filler);
        }
    }

    fn key_bytes(&self) -> usize {
        if self.keyed { KEY_BYTES } else { 0 }
    }

    fn push_record(&mut self, offset_delta: u32, end: usize, filler: &mut Filler) {
        let (start, key_bytes) = (self.bytes.len(), self.key_bytes());
        self.bytes.resize(end - self.value_bytes - 1, 0);
        let prefix_len =
            put_record_prefix(&mut self.bytes[start..], offset_delta, key_bytes, self.value_bytes);
        let value_start = start + prefix_len;
        self.bytes.resize(value_start + VALUE_HEADER_BYTES, 0);
        filler.fill(self.value_bytes - VALUE_HEADER_BYTES, &mut self.bytes);
        let filler_crc = filler_checksum(&self.bytes[value_start + VALUE_HEADER_BYTES..]);
        self.bytes.push(0); // headers
        assert_eq!(self.bytes.len(), end, "a record has the length that was computed");
        self.records.push(RecordLayout { value_start: value_start as u32, end: end as u32, filler_crc });
    }

    /// Records in the largest batch.
    pub(crate) fn max_records(&self) -> u32 {
        self.records.len() as u32
    }

    /// Bytes of a batch of `count` uncompressed records.
    ///
    /// # Panics
    /// If `count` is 0 or larger than [`Template::max_records`].
    pub(crate) fn batch_len(&self, count: u32) -> usize {
        self.records[count as usize - 1].end as usize
    }

    /// Bytes of keys and values of `count` records.
    pub(crate) fn payload_len(&self, count: u32) -> u64 {
        u64::from(count) * (self.value_bytes + self.key_bytes()) as u64
    }

    /// See [`super::BatchGenerator::write_records`].
    pub(crate) fn write_records(
        &self,
        out: &mut [u8],
        count: u32,
        patch: bool,
        mut stamp_and_key: impl FnMut(u32) -> (Stamp, u64),
    ) {
        if !patch {
            out[BATCH_HEADER_BYTES..].copy_from_slice(&self.bytes[BATCH_HEADER_BYTES..self.batch_len(count)]);
        }
        for (number, layout) in self.records[..count as usize].iter().enumerate() {
            let (stamp, key) = stamp_and_key(number as u32);
            let (prefix, value) = out.split_at_mut(layout.value_start as usize);
            let header = value.first_chunk_mut().expect("a value holds at least its header");
            if self.keyed {
                let key_end = prefix.len() - self.value_length_bytes;
                let key_buffer = &mut prefix[key_end - KEY_BYTES..key_end];
                write_key(key, key_buffer);
                write_header(header, stamp, layout.filler_crc, key_buffer);
            } else {
                write_header(header, stamp, layout.filler_crc, &[]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::finish;
    use super::super::tests::FIELDS;
    use super::*;

    #[test]
    fn the_largest_batch_fits_its_limit_and_one_record_more_would_not() {
        let template = Template::new(100, false, FillerKind::Text, 16384);
        let largest = template.batch_len(template.max_records());
        assert!(largest <= 16384 && largest + 110 > 16384, "{largest}");
        assert_eq!(template.payload_len(3), 300);
    }

    #[test]
    fn a_record_larger_than_the_batch_limit_gets_its_own_batch() {
        let template = Template::new(5000, true, FillerKind::Text, 1000);
        assert_eq!(template.max_records(), 1);
        assert_eq!(template.payload_len(1), 5000 + KEY_BYTES as u64);
    }

    #[test]
    fn a_patched_batch_equals_a_newly_encoded_one() {
        let template = Template::new(40, true, FillerKind::Text, 4096);
        let count = 20;
        let records = |from: u64, key: u64| {
            move |n: u32| {
                let number = from + u64::from(n);
                (Stamp { intended_unix_ns: 1000 * number, source: 3, number, is_aborted: false }, key)
            }
        };
        let mut reused = vec![0; template.batch_len(count)];
        template.write_records(&mut reused, count, false, records(0, 7));
        finish(&mut reused, count, &FIELDS);
        template.write_records(&mut reused, count, true, records(1000, 8));
        finish(&mut reused, count, &FIELDS);
        let mut fresh = vec![0; template.batch_len(count)];
        template.write_records(&mut fresh, count, false, records(1000, 8));
        finish(&mut fresh, count, &FIELDS);
        assert_eq!(reused, fresh);
    }
}
