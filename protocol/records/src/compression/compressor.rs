//! Streaming compression with a limit on the output size.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use lz4_flex::frame::FrameEncoder;

use super::{Compression, CompressionError, gzip, lz4, snappy, zstd};

/// A streaming compressor that fails as soon as its output exceeds a limit. It holds the output so far, one
/// block and the codec's window in memory.
pub struct Compressor {
    encoder: Encoder,
    codec: Compression,
    max_bytes: usize,
}

enum Encoder {
    Plain(BoundedWriter),
    Gzip(Box<GzEncoder<BoundedWriter>>),
    Snappy(Box<snappy::Writer<BoundedWriter>>),
    Lz4(Box<FrameEncoder<BoundedWriter>>),
    Zstd(zstd::Writer<BoundedWriter>),
}

impl Compressor {
    /// Creates a compressor that appends to `out`. `max_bytes` includes the existing contents of `out`.
    /// `level` is as for `compress`.
    ///
    /// # Errors
    /// [`CompressionError::Compress`] if the level is invalid for the codec.
    pub fn new(
        codec: Compression,
        level: Option<i32>,
        out: Vec<u8>,
        max_bytes: usize,
    ) -> Result<Self, CompressionError> {
        let out = BoundedWriter { out, max_bytes };
        let encoder = match codec {
            Compression::None => Encoder::Plain(out),
            Compression::Gzip => Encoder::Gzip(Box::new(GzEncoder::new(out, gzip::level(level)?))),
            Compression::Snappy => Encoder::Snappy(Box::new(snappy::Writer::new(out))),
            Compression::Lz4 => Encoder::Lz4(Box::new(lz4::encoder(out))),
            Compression::Zstd => Encoder::Zstd(zstd::writer(level, out)?),
        };
        Ok(Self { encoder, codec, max_bytes })
    }

    /// Compresses the next chunk of input.
    ///
    /// # Errors
    /// [`CompressionError::TooLarge`] if the output would exceed the limit; [`CompressionError::Compress`].
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), CompressionError> {
        let written = match &mut self.encoder {
            Encoder::Plain(out) => out.write_all(chunk),
            Encoder::Gzip(encoder) => encoder.write_all(chunk),
            Encoder::Snappy(encoder) => encoder.write_all(chunk),
            Encoder::Lz4(encoder) => encoder.write_all(chunk),
            Encoder::Zstd(encoder) => encoder.write_all(chunk),
        };
        written.map_err(|error| map_io_error(self.codec, self.max_bytes, &error))
    }

    /// Flushes the encoder and returns the output.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub fn finish(self) -> Result<Vec<u8>, CompressionError> {
        let finished = match self.encoder {
            Encoder::Plain(out) => Ok(out),
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Snappy(encoder) => encoder.finish(),
            Encoder::Lz4(encoder) => encoder.finish().map_err(io::Error::from),
            Encoder::Zstd(encoder) => encoder.finish(),
        };
        finished.map(|bounded| bounded.out).map_err(|error| map_io_error(self.codec, self.max_bytes, &error))
    }
}

fn map_io_error(codec: Compression, max_bytes: usize, error: &io::Error) -> CompressionError {
    match error.kind() {
        io::ErrorKind::FileTooLarge => CompressionError::TooLarge { codec, limit: max_bytes },
        _ => CompressionError::compress(codec, error),
    }
}

/// A buffer whose writes fail once it would exceed `max_bytes`.
struct BoundedWriter {
    out: Vec<u8>,
    max_bytes: usize,
}

impl Write for BoundedWriter {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        if self.out.len() + chunk.len() > self.max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.out.extend_from_slice(chunk);
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::decompress_bounded;

    /// Incompressible pseudorandom bytes.
    fn noise(len: usize) -> Vec<u8> {
        let mut state = 1u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        };
        (0..len).map(|_| next()).collect()
    }

    #[test]
    fn chunked_input_round_trips_and_oversized_output_is_rejected() {
        let plain = noise(200_000);
        for codec in Compression::ALL {
            let compress = |max_bytes| {
                let mut compressor = Compressor::new(codec, None, b"head".to_vec(), max_bytes)?;
                for chunk in plain.chunks(7_001) {
                    compressor.write(chunk)?;
                }
                compressor.finish()
            };
            let output = compress(300_000).unwrap();
            let payload = output.strip_prefix(b"head").unwrap();
            assert_eq!(decompress_bounded(codec, payload, plain.len()).unwrap(), plain, "{codec}");
            assert!(compress(output.len()).is_ok(), "{codec}");
            let result = compress(output.len() - 1);
            assert_eq!(result, Err(CompressionError::TooLarge { codec, limit: output.len() - 1 }), "{codec}");
        }
    }
}
