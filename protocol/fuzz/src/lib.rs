//! Bounds the memory that a parser uses for each byte of its input. A target that uses this crate gets its
//! counting allocator.

#[path = "../../tests/support/counting_allocator.rs"]
mod counting_allocator;

/// A limit on the peak heap memory of a parser, including its result.
#[derive(Debug, Clone, Copy)]
pub struct MemoryBound {
    /// The fixed allowance, independent of the input size.
    pub constant_bytes: usize,
    /// The additional bytes allowed per input byte.
    pub factor: usize,
}

impl MemoryBound {
    /// Runs `parse`, which reads `input_bytes` of input.
    ///
    /// # Panics
    /// If two consecutive runs exceed the bound. The first run may initialize a library's static tables.
    #[track_caller]
    pub fn check<T>(self, input_bytes: usize, parse: impl Fn() -> T) -> T {
        let (limit, mut peak) = (self.constant_bytes + self.factor * input_bytes, 0);
        for _ in 0..2 {
            let result;
            (result, peak) = counting_allocator::peak_of(&parse);
            if peak <= limit {
                return result;
            }
        }
        panic!("{input_bytes} bytes of input took {peak} bytes of memory, which exceeds {self:?}");
    }
}
