//! SplitMix64, a small pseudorandom generator for reproducible sequences. It is not cryptographically secure.
//! It is a separate crate so that the fault injectors need not depend on `protocol`, which re-exports it.
//!
//! The output must not change: shard placement, the quorum's checksums and the simulator's seeds depend on
//! it.

/// The increment of the state: 2^64 divided by the golden ratio.
pub const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Hashes `value`, so that adjacent inputs give unrelated outputs.
#[inline]
pub fn mix(value: u64) -> u64 {
    finalize(value.wrapping_add(GAMMA))
}

/// The finalizer: every input bit changes every output bit with probability one half.
#[inline]
pub fn finalize(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Returns the next number of the sequence, and advances `state`. Any value is a valid seed.
#[inline]
pub fn next(state: &mut u64) -> u64 {
    let bits = mix(*state);
    *state = state.wrapping_add(GAMMA);
    bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_matches_the_reference_implementation() {
        let mut state = 0;
        for expected in [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4, 0x06c4_5d18_8009_454f] {
            assert_eq!(next(&mut state), expected);
        }
    }
}
