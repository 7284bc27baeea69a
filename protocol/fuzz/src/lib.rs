//! Bounds the memory that a parser uses for each byte of its input. A target that uses this crate gets its counting allocator.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// Bytes that this thread has allocated and not freed since the measurement began, and their maximum.
    static USAGE: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(change: isize) {
    let (live, peak) = USAGE.get();
    let live = live.saturating_add(change);
    USAGE.set((live, peak.max(live)));
}

// SAFETY: `System` does the work, and counting does not allocate. The default `realloc` counts both blocks while it copies.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: `alloc` got the block from `System`.
        unsafe { System.dealloc(block, layout) }
    }
}

/// The most heap memory that a parser may use at once, including its result.
#[derive(Debug, Clone, Copy)]
pub struct MemoryBound {
    /// For any input.
    pub constant_bytes: usize,
    /// In addition, for each byte of input.
    pub factor: usize,
}

impl MemoryBound {
    /// Runs `parse`, which reads `input_bytes` of input.
    ///
    /// # Panics
    /// It exceeds the bound twice. The first run may initialize a library's static tables.
    #[track_caller]
    pub fn check<T>(self, input_bytes: usize, parse: impl Fn() -> T) -> T {
        let (limit, mut peak) = (self.constant_bytes + self.factor * input_bytes, 0);
        for _ in 0..2 {
            USAGE.set((0, 0));
            let result = parse();
            peak = USAGE.get().1.unsigned_abs();
            if peak <= limit {
                return result;
            }
        }
        panic!("{input_bytes} bytes of input took {peak} bytes of memory, which exceeds {self:?}");
    }
}
