//! Produce requests built in one reused buffer.
//!
//! Versions 9 to 12 share one layout (flexible, topics by name). It is encoded by hand so that batches are
//! built directly in the send buffer. A test decodes it with the generated codec.

use crate::payload::BATCH_HEADER_BYTES;

/// Kafka's API key of Produce.
const PRODUCE: i16 = 0;

/// The versions of Produce with this layout.
pub(crate) const VERSIONS: std::ops::RangeInclusive<i16> = 9..=12;

/// The fields that are the same in all requests of a producer.
#[derive(Debug, Clone)]
pub(crate) struct RequestFields {
    /// Version of the request, one of [`VERSIONS`].
    pub version: i16,
    pub client_id: String,
    /// 0, 1 or -1 (all).
    pub acks: i16,
    pub timeout_ms: i32,
    pub transactional_id: Option<String>,
    pub topic: String,
}

/// A request buffer that remembers the positions of its batches, so that a batch of the same length at the
/// same position is only patched.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    bytes: Vec<u8>,
    len: usize,
    /// The position and record count of each uncompressed batch in the previous request.
    previous_batches: Vec<(usize, u32)>,
    /// The number of batches written to the current request.
    batch_count: usize,
}

impl Frame {
    /// Starts a request with `batches` batches.
    pub(crate) fn begin(&mut self, fields: &RequestFields, correlation_id: i32, batches: usize) {
        self.len = 0;
        self.batch_count = 0;
        self.put(&[0; 4]);
        self.put(&PRODUCE.to_be_bytes());
        self.put(&fields.version.to_be_bytes());
        self.put(&correlation_id.to_be_bytes());
        self.put(&(fields.client_id.len() as i16).to_be_bytes());
        self.put(fields.client_id.as_bytes());
        self.put(&[0]); // tagged fields of the header
        match &fields.transactional_id {
            None => self.put(&[0]),
            Some(id) => {
                self.put_uvarint(id.len() + 1);
                self.put(id.as_bytes());
            }
        }
        self.put(&fields.acks.to_be_bytes());
        self.put(&fields.timeout_ms.to_be_bytes());
        self.put_uvarint(2); // one topic
        self.put_uvarint(fields.topic.len() + 1);
        self.put(fields.topic.as_bytes());
        self.put_uvarint(batches + 1);
    }

    /// Adds an uncompressed batch of `len` bytes and `count` records, which `write` fills in. Its second
    /// argument is true if the buffer already holds an earlier batch with the same record count.
    pub(crate) fn batch(
        &mut self,
        partition: i32,
        len: usize,
        count: u32,
        write: impl FnOnce(&mut [u8], bool),
    ) {
        self.put(&partition.to_be_bytes());
        self.put_uvarint(len + 1);
        let start = self.len;
        self.reserve(len);
        let layout = (start, count);
        let patch = self.previous_batches.get(self.batch_count) == Some(&layout);
        write(&mut self.bytes[start..start + len], patch);
        self.previous_batches.truncate(if patch { self.previous_batches.len() } else { self.batch_count });
        if !patch {
            self.previous_batches.push(layout);
        }
        self.len += len;
        self.batch_count += 1;
        self.put(&[0]); // tagged fields of the partition
    }

    /// Adds a batch whose records are compressed: `payload` follows a header that `write` fills in, given the
    /// whole batch.
    pub(crate) fn compressed_batch(&mut self, partition: i32, payload: &[u8], write: impl FnOnce(&mut [u8])) {
        let len = BATCH_HEADER_BYTES + payload.len();
        self.put(&partition.to_be_bytes());
        self.put_uvarint(len + 1);
        let start = self.len;
        self.put(&[0; BATCH_HEADER_BYTES]);
        self.put(payload);
        write(&mut self.bytes[start..start + len]);
        self.previous_batches.clear();
        self.batch_count += 1;
        self.put(&[0]);
    }

    /// Completes the request and returns it, including the length prefix.
    pub(crate) fn finish(&mut self) -> &[u8] {
        self.put(&[0, 0]); // tagged fields of the topic and of the request
        let size = (self.len - 4) as i32;
        self.bytes[..4].copy_from_slice(&size.to_be_bytes());
        &self.bytes[..self.len]
    }

    fn reserve(&mut self, additional: usize) {
        if self.bytes.len() < self.len + additional {
            self.bytes.resize((self.len + additional).next_power_of_two(), 0);
        }
    }

    fn put(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    fn put_uvarint(&mut self, value: usize) {
        let mut rest = value;
        while rest >= 0x80 {
            self.put(&[rest as u8 | 0x80]);
            rest >>= 7;
        }
        self.put(&[rest as u8]);
    }
}

/// The maximum framing per batch: partition index, length and tagged fields.
pub(crate) const BATCH_OVERHEAD: usize = 4 + 5 + 1;
