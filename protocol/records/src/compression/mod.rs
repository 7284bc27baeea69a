//! The codecs of record batches, in the framings that Kafka's clients write and read.
//!
//! | file | owns |
//! |---|---|
//! | `codec` | [`Compression`], the codec ids and names; [`CompressionError`] |
//! | `compress` | `compress`: one-shot compression |
//! | `compressor` | [`Compressor`]: streaming compression with a bounded output size |
//! | `decompress` | [`Decompressor`]: streaming, in bounded memory; [`decompress_bounded`]: into one buffer |
//! | `gzip`, `snappy`, `lz4`, `zstd` | one framing each |
//!
//! Compressed data is untrusted. Every reader therefore works in blocks, counts its output against the
//! caller's limit, and never allocates based on a declared length alone. The exception is zstd, which
//! reserves address space for the window that a frame declares.

mod codec;
mod compress;
mod compressor;
mod decompress;
mod gzip;
mod lz4;
mod snappy;
mod zstd;

pub use codec::{Compression, CompressionError};
pub use compress::compress;
pub use compressor::Compressor;
pub use decompress::{DecompressionLimit, Decompressor, decompress_bounded};
pub use lz4::{Lz4HeaderChecksum, rewrite_lz4_header_checksum};
