//! The header of each record value, which lets a consumer measure latency and verify the record without
//! further information.
//!
//! ```text
//! offset size field
//!  0      8   intended send time, nanoseconds since the Unix epoch
//!  8      2   magic
//! 10      6   sequence number per source and partition, from 0; the highest bit is set in
//!             deliberately aborted transactions, whose records are numbered separately
//! 16      4   source: the producer of one run
//! 20      4   CRC-32C of the value's other bytes from 24 on, then of the key, then of bytes 0 to 19
//! 24          filler
//! ```
//! All fields are big-endian. The checksum covers the per-record fields last, so that a producer with
//! constant filler can precompute most of it.

use crc32c::{crc32c, crc32c_append};

/// The size of the header, and thus the minimum value size.
pub(crate) const VALUE_HEADER_BYTES: usize = 24;
const MAGIC: [u8; 2] = [0xbe, 0x9c];
const CRC_POSITION: usize = 20;
/// The bit of the sequence number that encodes [`Stamp::is_aborted`].
const ABORTED_BIT: u64 = 1 << 47;
/// Sequence numbers wrap to 0 after this value.
const MAX_SEQUENCE_NUMBER: u64 = ABORTED_BIT - 1;

/// The metadata that a producer embeds in each record value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The intended send time, in nanoseconds since the Unix epoch.
    pub intended_unix_ns: u64,
    /// A random id of the producer, which differs in every run.
    pub source: u32,
    /// The sequence number per source, partition and transaction outcome.
    pub number: u64,
    /// Whether the record belongs to a deliberately aborted transaction.
    pub is_aborted: bool,
}

/// The part of the checksum that does not depend on the stamp.
pub(crate) fn filler_checksum(filler: &[u8]) -> u32 {
    crc32c(filler)
}

/// Writes the header of a value. `filler_crc` is the checksum of the rest of the value.
#[inline]
pub(crate) fn write_header(out: &mut [u8; VALUE_HEADER_BYTES], stamp: Stamp, filler_crc: u32, key: &[u8]) {
    out[..8].copy_from_slice(&stamp.intended_unix_ns.to_be_bytes());
    // The sequence number takes the low six bytes, and the magic overwrites the high two.
    let aborted_bit = if stamp.is_aborted { ABORTED_BIT } else { 0 };
    out[8..16].copy_from_slice(&(stamp.number & MAX_SEQUENCE_NUMBER | aborted_bit).to_be_bytes());
    out[8..10].copy_from_slice(&MAGIC);
    out[16..20].copy_from_slice(&stamp.source.to_be_bytes());
    let checksum = crc32c_append(
        if key.is_empty() { filler_crc } else { crc32c_append(filler_crc, key) },
        &out[..CRC_POSITION],
    );
    out[CRC_POSITION..].copy_from_slice(&checksum.to_be_bytes());
}

/// The result of verifying a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueStatus {
    Valid(Stamp),
    /// The value has the magic, but its checksum does not match.
    Corrupt,
    /// The value was written by another program.
    Foreign,
}

/// Reads a value's stamp without verifying the checksum.
#[inline]
pub(crate) fn stamp(value: &[u8]) -> Option<Stamp> {
    let header = value.first_chunk::<VALUE_HEADER_BYTES>().filter(|header| header[8..10] == MAGIC)?;
    let word =
        |position: usize| u64::from_be_bytes(*header[position..].first_chunk().expect("inside the header"));
    Some(Stamp {
        intended_unix_ns: word(0),
        source: (word(16) >> 32) as u32,
        number: word(8) & MAX_SEQUENCE_NUMBER,
        is_aborted: word(8) & ABORTED_BIT != 0,
    })
}

/// Reads a value's stamp and verifies the checksum.
#[inline]
pub(crate) fn check(value: &[u8], key: &[u8]) -> ValueStatus {
    let Some(stamp) = stamp(value) else {
        return ValueStatus::Foreign;
    };
    let filler_crc = filler_checksum(&value[VALUE_HEADER_BYTES..]);
    let checksum = crc32c_append(crc32c_append(filler_crc, key), &value[..CRC_POSITION]);
    if value[CRC_POSITION..VALUE_HEADER_BYTES] == checksum.to_be_bytes() {
        ValueStatus::Valid(stamp)
    } else {
        ValueStatus::Corrupt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamped_value(filler: &[u8], key: &[u8]) -> (Stamp, Vec<u8>) {
        let stamp = Stamp {
            intended_unix_ns: 1_790_000_000_123_456_789,
            source: 0xdead_beef,
            number: 0x1234_5678_9abc,
            is_aborted: key.is_empty(),
        };
        let mut value = [&[0; VALUE_HEADER_BYTES], filler].concat();
        write_header(value.first_chunk_mut().expect("long enough"), stamp, filler_checksum(filler), key);
        (stamp, value)
    }

    #[test]
    fn a_stamp_round_trips() {
        for (filler, key) in
            [(&b""[..], &b""[..]), (b"some text", b""), (b"", b"k"), (b"some text", b"0000000007")]
        {
            let (expected, value) = stamped_value(filler, key);
            assert_eq!(check(&value, key), ValueStatus::Valid(expected));
            assert_eq!(stamp(&value), Some(expected));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let (_, value) = stamped_value(b"some text", b"key");
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let status = check(&flipped, b"key");
            assert!(matches!(status, ValueStatus::Corrupt | ValueStatus::Foreign), "bit {bit}: {status:?}");
        }
        assert_eq!(check(&value, b"kez"), ValueStatus::Corrupt, "another key");
        assert_eq!(check(&value[..value.len() - 1], b"key"), ValueStatus::Corrupt, "truncated");
    }

    #[test]
    fn foreign_values_are_not_reported_as_corrupt() {
        for value in [&b""[..], b"short", b"a text of more than twenty-four bytes"] {
            assert_eq!(check(value, b""), ValueStatus::Foreign);
        }
    }
}
