//! A seeded pseudorandom number generator.

/// SplitMix64. Adjacent seeds give unrelated sequences.
#[derive(Debug, Clone)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Random(seed.wrapping_mul(protocol::splitmix::GAMMA) ^ 0x2545_f491_4f6c_dd1d)
    }

    /// Uniformly distributed bits.
    pub(crate) fn bits(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.0)
    }

    /// A number in `0..limit`, or 0 if `limit` is 0.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.bits() % limit.max(1)
    }

    /// A number in `min..=max`.
    pub(crate) fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.below(max - min + 1)
    }

    /// Returns true with probability `1 / n`.
    pub(crate) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// A random element, or `None` if the list is empty.
    pub(crate) fn pick<'a, T>(&mut self, list: &'a [T]) -> Option<&'a T> {
        list.get(self.below(list.len() as u64) as usize)
    }
}
