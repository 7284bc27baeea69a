//! One-shot compression of a buffer.

use super::{Compression, CompressionError, gzip, lz4, snappy, zstd};

/// Compresses all of `input` with `codec` and appends the result to `out`.
///
/// `level` is on the codec's own scale ([`Compression::levels`]); `None` means
/// [`Compression::default_level`]. Snappy has no levels. LZ4 ignores the level: the high-compression variants
/// are not implemented, which does not affect the format.
///
/// # Errors
/// [`CompressionError::Compress`] if the codec library fails.
pub fn compress(
    codec: Compression,
    level: Option<i32>,
    input: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    match codec {
        Compression::None => out.extend_from_slice(input),
        Compression::Gzip => gzip::compress(level, input, out)?,
        Compression::Snappy => snappy::compress(input, out)?,
        Compression::Lz4 => lz4::compress(input, out)?,
        Compression::Zstd => zstd::compress(level, input, out)?,
    }
    Ok(())
}
