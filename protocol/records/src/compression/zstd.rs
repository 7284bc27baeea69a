//! The zstd codec: concatenated frames.
//!
//! Creating a context costs more than decompressing a small batch, so each thread caches one decoder and one
//! encoder. The library reserves address space for the window that a frame header declares (up to 128 MiB,
//! which Java writes at level 22). Only the part that decompressed bytes fill becomes resident, and the
//! caller's limit bounds that.

use std::{cell::RefCell, io::Write};

use zstd::{
    stream::raw::{Decoder, InBuffer, Operation, OutBuffer},
    zstd_safe::CCtx,
};

use super::{Compression, CompressionError};

/// The size of the buffer for decompressed data.
const BLOCK_BYTES: usize = 64 << 10;
/// A decoder that has produced more output than this is not cached, because its window may be large.
const MAX_CACHED_DECODER_OUTPUT_BYTES: usize = 8 << 20;

thread_local! {
    static DECODER: RefCell<Option<Box<CachedDecoder>>> = const { RefCell::new(None) };
    static ENCODER: RefCell<Option<CCtx<'static>>> = const { RefCell::new(None) };
}

struct CachedDecoder {
    decoder: Decoder<'static>,
    block: Vec<u8>,
}

/// Reads frames block by block.
pub(super) struct Reader<'a> {
    cached: Option<Box<CachedDecoder>>,
    rest: &'a [u8],
    filled: usize,
    consumed: usize,
    total_output_bytes: usize,
    /// Whether the reader is at a frame boundary, the only position where the input may end.
    between_frames: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a [u8]) -> Result<Self, CompressionError> {
        let cached = match DECODER.take() {
            Some(cached) => cached,
            None => Box::new(CachedDecoder {
                decoder: Decoder::new().map_err(corrupt)?,
                block: vec![0; BLOCK_BYTES],
            }),
        };
        Ok(Self {
            cached: Some(cached),
            rest: input,
            filled: 0,
            consumed: 0,
            total_output_bytes: 0,
            between_frames: true,
        })
    }

    pub(super) fn fill(&mut self) -> Result<&[u8], CompressionError> {
        let cached = self.cached.as_mut().expect("the decoder stays until the reader is dropped");
        while self.consumed == self.filled {
            if self.between_frames {
                if self.rest.is_empty() {
                    break;
                }
                cached.decoder.reinit().map_err(corrupt)?;
            }
            let mut input = InBuffer::around(self.rest);
            let mut output = OutBuffer::around(&mut cached.block[..]);
            let hint = cached.decoder.run(&mut input, &mut output).map_err(corrupt)?;
            let (read, written) = (input.pos(), output.pos());
            self.rest = &self.rest[read..];
            (self.filled, self.consumed) = (written, 0);
            self.total_output_bytes += written;
            self.between_frames = hint == 0;
            if read == 0 && written == 0 && !self.between_frames {
                return Err(corrupt("truncated frame"));
            }
        }
        Ok(&cached.block[self.consumed..self.filled])
    }

    pub(super) fn consume(&mut self, len: usize) {
        self.consumed += len;
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        if self.total_output_bytes <= MAX_CACHED_DECODER_OUTPUT_BYTES {
            DECODER.set(self.cached.take());
        }
    }
}

fn corrupt(reason: impl std::fmt::Display) -> CompressionError {
    CompressionError::corrupt(Compression::Zstd, reason)
}

/// A streaming writer for one frame.
pub(super) type Writer<W> = zstd::stream::write::Encoder<'static, W>;

pub(super) fn writer<W: Write>(requested_level: Option<i32>, out: W) -> Result<Writer<W>, CompressionError> {
    Writer::new(out, level(requested_level))
        .map_err(|error| CompressionError::compress(Compression::Zstd, error))
}

fn level(level: Option<i32>) -> i32 {
    level.or(Compression::Zstd.default_level()).unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL)
}

pub(super) fn compress(
    requested_level: Option<i32>,
    input: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let level = level(requested_level);
    let start = out.len();
    out.resize(start + zstd::zstd_safe::compress_bound(input.len()), 0);
    let written = ENCODER.with_borrow_mut(|encoder| {
        encoder.get_or_insert_with(CCtx::create).compress(&mut out[start..], input, level)
    });
    let written = written.map_err(|code| {
        CompressionError::compress(Compression::Zstd, zstd::zstd_safe::get_error_name(code))
    })?;
    out.truncate(start + written);
    Ok(())
}
