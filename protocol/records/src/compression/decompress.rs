//! Streaming and one-shot decompression with a limit on the output size.

use super::{Compression, CompressionError, gzip, lz4, snappy, zstd};

/// A limit on the decompressed size.
///
/// The output never exceeds `max_bytes`. Above [`DecompressionLimit::RATIO_EXEMPT_BYTES`], it is also limited
/// to `max_ratio` times the input size. Small outputs are exempt, because legitimate repetitive data also
/// compresses very well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecompressionLimit {
    /// The absolute limit on the output.
    pub max_bytes: usize,
    /// The maximum number of output bytes per input byte.
    pub max_ratio: usize,
}

impl DecompressionLimit {
    /// The output size up to which `max_ratio` is not enforced.
    pub const RATIO_EXEMPT_BYTES: usize = 16 << 20;

    /// An absolute limit without a ratio limit.
    pub fn bytes(max_bytes: usize) -> Self {
        Self { max_bytes, max_ratio: usize::MAX }
    }

    /// The maximum output size for `compressed_len` bytes of input.
    pub fn for_input(self, compressed_len: usize) -> usize {
        self.max_bytes.min(compressed_len.saturating_mul(self.max_ratio).max(Self::RATIO_EXEMPT_BYTES))
    }
}

impl Default for DecompressionLimit {
    /// 128 MiB, which takes at most about 0.1 s to decompress, and a ratio of 2000:1, which is above gzip's
    /// maximum of 1032:1.
    fn default() -> Self {
        Self { max_bytes: 128 << 20, max_ratio: 2000 }
    }
}

/// A streaming decompressor. [`fill`](Self::fill) returns the bytes that are decompressed but not yet
/// consumed.
///
/// Memory is one block of the codec (32-64 KiB as Kafka's clients write them, or more if the input can expand
/// to that) plus the codec's own window.
pub struct Decompressor<'a> {
    source: Source<'a>,
    codec: Compression,
    /// Bytes that may still be consumed.
    remaining_bytes: usize,
    limit: usize,
}

enum Source<'a> {
    Plain(&'a [u8]),
    Gzip(Box<gzip::Reader<'a>>),
    Snappy(snappy::Reader<'a>),
    Lz4(lz4::Reader<'a>),
    Zstd(zstd::Reader<'a>),
}

impl<'a> Decompressor<'a> {
    /// Creates a decompressor for `input` that yields at most `limit` bytes.
    ///
    /// # Errors
    /// [`CompressionError::Corrupt`] if the frame header is invalid.
    pub fn new(codec: Compression, input: &'a [u8], limit: usize) -> Result<Self, CompressionError> {
        let source = match codec {
            Compression::None => Source::Plain(input),
            Compression::Gzip => Source::Gzip(Box::new(gzip::Reader::new(input))),
            Compression::Snappy => Source::Snappy(snappy::Reader::new(input, limit)),
            Compression::Lz4 => Source::Lz4(lz4::Reader::new(input)?),
            Compression::Zstd => Source::Zstd(zstd::Reader::new(input)?),
        };
        Ok(Self { source, codec, remaining_bytes: limit, limit })
    }

    /// Returns the next decompressed bytes. The result is empty only at the end of the input.
    ///
    /// # Errors
    /// [`CompressionError`] if the input is corrupt or truncated, or expands beyond the limit.
    pub fn fill(&mut self) -> Result<&[u8], CompressionError> {
        let ready = match &mut self.source {
            Source::Plain(rest) => rest,
            Source::Gzip(reader) => reader.fill()?,
            Source::Snappy(reader) => reader.fill()?,
            Source::Lz4(reader) => reader.fill()?,
            Source::Zstd(reader) => reader.fill()?,
        };
        if ready.len() > self.remaining_bytes {
            return Err(CompressionError::TooLarge { codec: self.codec, limit: self.limit });
        }
        Ok(ready)
    }

    /// Marks the first `len` bytes returned by [`fill`](Self::fill) as consumed.
    pub fn consume(&mut self, len: usize) {
        self.remaining_bytes -= len;
        match &mut self.source {
            Source::Plain(rest) => *rest = &rest[len..],
            Source::Gzip(reader) => reader.consume(len),
            Source::Snappy(reader) => reader.consume(len),
            Source::Lz4(reader) => reader.consume(len),
            Source::Zstd(reader) => reader.consume(len),
        }
    }
}

/// Decompresses all of `input` into one buffer of at most `limit` bytes.
///
/// # Errors
/// [`CompressionError::Corrupt`] or [`CompressionError::TooLarge`].
pub fn decompress_bounded(
    codec: Compression,
    input: &[u8],
    limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    let mut reader = Decompressor::new(codec, input, limit)?;
    let mut out = Vec::with_capacity(input.len().saturating_mul(3).min(limit).min(4 << 20));
    loop {
        let ready = reader.fill()?;
        if ready.is_empty() {
            return Ok(out);
        }
        out.extend_from_slice(ready);
        let len = ready.len();
        reader.consume(len);
    }
}
