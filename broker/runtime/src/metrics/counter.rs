//! A counter that belongs to one shard.

use std::cell::Cell;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(Cell<u64>);

impl Counter {
    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    #[inline]
    pub fn add(&self, amount: u64) {
        self.0.set(self.0.get() + amount);
    }

    #[inline]
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}
