//! Payload checksums that avoid a second pass over large batches.
//!
//! A record batch contains a CRC-32C of all but its first bytes, which the caller has just verified or
//! computed. CRCs are linear, so the checksum of the whole batch follows from that of the prefix and the
//! stored one: a multiplication by x^(8 n) in GF(2)\[x\] modulo the polynomial shifts a CRC over n subsequent
//! bytes (Mark Adler's method of `crc32_combine` in zlib).

use super::entry::EntryKind;
use protocol::records::CRC_START;

/// CRC-32C (Castagnoli), bits reversed: the coefficient of x^0 is the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// The position of a batch's checksum, directly before the bytes that it covers.
const CRC_OFFSET: usize = CRC_START - 4;

/// Element `[i][d]` is x^(8 n) modulo the polynomial for n = d * 256^i, so each byte of a length takes one
/// lookup.
static SHIFTS: [[u32; 256]; 4] = shifts();

/// The minimum payload size for combining checksums. Below it, rereading the payload is faster than two
/// multiplications.
const COMBINE_BYTES_MIN: usize = 2048;

/// Returns the CRC-32C of a payload. If the payload is a batch, its stored checksum must be valid.
pub(super) fn for_payload(kind: EntryKind, payload: &[u8]) -> u32 {
    if kind != EntryKind::Batch || payload.len() < COMBINE_BYTES_MIN {
        return crc32c::crc32c(payload);
    }
    let (prefix, covered) = payload.split_at(CRC_START);
    let stored = prefix[CRC_OFFSET..].try_into().expect("the CRC has four bytes");
    let combined = combine(crc32c::crc32c(prefix), u32::from_be_bytes(stored), covered.len() as u32);
    debug_assert_eq!(combined, crc32c::crc32c(payload), "a batch with a wrong checksum is appended");
    combined
}

/// Returns the checksum of the concatenation of two buffers, given their checksums and the length of the
/// second.
fn combine(a: u32, b: u32, b_bytes: u32) -> u32 {
    let digits = b_bytes.to_le_bytes().into_iter().zip(&SHIFTS).filter(|(digit, _)| *digit > 0);
    digits.fold(a, |shifted, (digit, shifts)| multiply(shifted, shifts[usize::from(digit)])) ^ b
}

/// The product of two polynomials modulo `POLYNOMIAL`.
const fn multiply(a: u32, mut b: u32) -> u32 {
    let (mut product, mut bit) = (0, u32::BITS);
    // Use masks, because branches on these bits are unpredictable.
    while bit > 0 {
        bit -= 1;
        product ^= b & (a >> bit & 1).wrapping_neg();
        b = (b >> 1) ^ (POLYNOMIAL & (b & 1).wrapping_neg());
    }
    product
}

const fn shifts() -> [[u32; 256]; 4] {
    let (mut shifts, mut step, mut i) = ([[ONE; 256]; 4], ONE >> 8, 0);
    while i < shifts.len() {
        let mut digit = 1;
        while digit < 256 {
            shifts[i][digit] = multiply(shifts[i][digit - 1], step);
            digit += 1;
        }
        step = multiply(shifts[i][255], step);
        i += 1;
    }
    shifts
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn combining_gives_the_checksum_of_the_concatenation(bytes in proptest::collection::vec(any::<u8>(), 0..5000), split in any::<prop::sample::Index>()) {
            let (a, b) = bytes.split_at(split.index(bytes.len() + 1));
            prop_assert_eq!(combine(crc32c::crc32c(a), crc32c::crc32c(b), b.len() as u32), crc32c::crc32c(&bytes));
        }

        #[test]
        fn combining_agrees_with_the_library_for_any_length(a: u32, b: u32, bytes in 1..=u32::MAX) {
            prop_assert_eq!(combine(a, b, bytes), crc32c::crc32c_combine(a, b, bytes as usize));
        }
    }

    #[test]
    fn a_large_batch_has_the_checksum_of_its_bytes() {
        let mut batch: Vec<u8> = (0..1_000_003u32).map(|i| (i * 7) as u8).collect();
        let stored = crc32c::crc32c(&batch[CRC_START..]);
        batch[CRC_OFFSET..CRC_START].copy_from_slice(&stored.to_be_bytes());
        assert_eq!(for_payload(EntryKind::Batch, &batch), crc32c::crc32c(&batch));
    }

    #[test]
    fn other_payloads_are_checksummed_in_full() {
        let bytes = vec![7; 100_000];
        assert_eq!(for_payload(EntryKind::Truncate, &bytes), crc32c::crc32c(&bytes));
    }
}
