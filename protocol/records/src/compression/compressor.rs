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
    Plain(Bounded),
    Gzip(Box<GzEncoder<Bounded>>),
    Snappy(Box<snappy::Writer<Bounded>>),
    Lz4(Box<FrameEncoder<Bounded>>),
    Zstd(zstd::Writer<Bounded>),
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
        let out = Bounded { out, max_bytes };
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
    pub fn write(&mut self, piece: &[u8]) -> Result<(), CompressionError> {
        let written = match &mut self.encoder {
            Encoder::Plain(out) => out.write_all(piece),
            Encoder::Gzip(encoder) => encoder.write_all(piece),
            Encoder::Snappy(encoder) => encoder.write_all(piece),
            Encoder::Lz4(encoder) => encoder.write_all(piece),
            Encoder::Zstd(encoder) => encoder.write_all(piece),
        };
        written.map_err(|error| failure(self.codec, self.max_bytes, &error))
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
        finished.map(|bounded| bounded.out).map_err(|error| failure(self.codec, self.max_bytes, &error))
    }
}

fn failure(codec: Compression, max_bytes: usize, error: &io::Error) -> CompressionError {
    match error.kind() {
        io::ErrorKind::FileTooLarge => CompressionError::TooLarge { codec, limit: max_bytes },
        _ => CompressionError::compress(codec, error),
    }
}

/// A buffer whose writes fail once it would exceed `max_bytes`.
struct Bounded {
    out: Vec<u8>,
    max_bytes: usize,
}

impl Write for Bounded {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        if self.out.len() + piece.len() > self.max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.out.extend_from_slice(piece);
        Ok(piece.len())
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
    fn pieces_come_back_as_one_and_a_result_that_is_too_large_is_given_up() {
        let plain = noise(200_000);
        for codec in Compression::ALL {
            let compress = |max_bytes| {
                let mut compressor = Compressor::new(codec, None, b"head".to_vec(), max_bytes)?;
                for piece in plain.chunks(7_001) {
                    compressor.write(piece)?;
                }
                compressor.finish()
            };
            let whole = compress(300_000).unwrap();
            let payload = whole.strip_prefix(b"head").unwrap();
            assert_eq!(decompress_bounded(codec, payload, plain.len()).unwrap(), plain, "{codec}");
            assert!(compress(whole.len()).is_ok(), "{codec}");
            let refused = compress(whole.len() - 1);
            assert_eq!(refused, Err(CompressionError::TooLarge { codec, limit: whole.len() - 1 }), "{codec}");
        }
    }
}
