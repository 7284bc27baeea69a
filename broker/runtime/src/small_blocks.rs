//! A per-thread cache of small allocations in front of malloc.
//!
//! A journal commit completes dozens of requests together. malloc caches only seven blocks per size,
//! coalesces the others, and must split them again for the next requests. That costs a tenth of the time of a
//! small request.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr;

/// malloc's size granularity and alignment. Each block includes a header of one word.
const STEP_BYTES: usize = 16;
const HEADER_BYTES: usize = size_of::<usize>();
const SIZE_CLASSES: usize = 256;
/// The cache limit per size class. A typical workload uses a few dozen classes.
const CACHED_BYTES_MAX: usize = 64 << 10;
/// The block limit per size class. Each cached block keeps a page from returning to the system.
const CACHED_BLOCKS_MAX: usize = 128;

/// The free blocks of one size class. Each block starts with the address of the next.
struct FreeList {
    head: Cell<*mut u8>,
    /// The number of additional blocks that the list accepts.
    remaining: Cell<usize>,
}

thread_local! {
    static LISTS: [FreeList; SIZE_CLASSES] =
        const { [const { FreeList { head: Cell::new(ptr::null_mut()), remaining: Cell::new(0) } }; SIZE_CLASSES] };
}

/// A cached block size, in units of `STEP_BYTES`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SizeClass(usize);

impl SizeClass {
    /// Returns the smallest class that fits `layout`, if any does.
    #[inline]
    pub(crate) fn for_layout(layout: &Layout) -> Option<SizeClass> {
        let steps = (layout.size() + HEADER_BYTES).div_ceil(STEP_BYTES);
        (steps < SIZE_CLASSES && layout.align() <= STEP_BYTES).then_some(SizeClass(steps.max(2)))
    }

    /// The layout to request from malloc.
    #[inline]
    pub(crate) fn layout(self) -> Layout {
        Layout::from_size_align(self.0 * STEP_BYTES - HEADER_BYTES, STEP_BYTES)
            .expect("a size class has a valid layout")
    }

    /// Takes a block from this thread's cache.
    #[inline]
    pub(crate) fn take(self) -> Option<*mut u8> {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let block = Some(list.head.get()).filter(|block| !block.is_null())?;
            // SAFETY: `put` stored a pointer in the block, which has not been used since.
            list.head.set(unsafe { block.cast::<*mut u8>().read() });
            list.remaining.update(|remaining| remaining + 1);
            Some(block)
        })
    }

    /// Caches a block. Returns `false` if the list is full.
    ///
    /// # Safety
    /// `block` must have this class's layout and must no longer be in use.
    #[inline]
    pub(crate) unsafe fn put(self, block: *mut u8) -> bool {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let Some(remaining) = list.remaining.get().checked_sub(1) else { return false };
            // SAFETY: even the smallest class has the size and alignment for a pointer.
            unsafe { block.cast::<*mut u8>().write(list.head.replace(block)) };
            list.remaining.set(remaining);
            true
        })
    }
}

/// Enables the cache on this thread. Only for threads that live as long as the process, because cached blocks
/// leak at thread exit.
pub fn enable_on_this_thread() {
    LISTS.with(|lists| {
        for (steps, list) in lists.iter().enumerate().skip(1) {
            list.remaining.set((CACHED_BYTES_MAX / (steps * STEP_BYTES)).min(CACHED_BLOCKS_MAX));
        }
    });
}

#[cfg(test)]
mod tests {
    use std::alloc::GlobalAlloc;

    use super::*;
    use crate::allocator::Allocator;

    #[test]
    fn reused_blocks_are_large_enough_and_realloc_preserves_their_content() {
        enable_on_this_thread();
        for (bytes, align) in (1..5_000).zip([1, 8, 16, 64, 2].into_iter().cycle()) {
            let (layout, new_bytes) = (Layout::from_size_align(bytes, align).unwrap(), 1 + bytes * 7 % 5_000);
            // SAFETY: each block is accessed within its size, and freed with its layout.
            unsafe {
                let block =
                    if bytes % 2 == 0 { Allocator.alloc(layout) } else { Allocator.alloc_zeroed(layout) };
                assert!(block.addr() % align == 0 && libc::malloc_usable_size(block.cast()) >= bytes);
                assert!(bytes % 2 == 0 || (0..bytes).all(|index| *block.add(index) == 0));
                block.write_bytes(7, bytes);
                let block = Allocator.realloc(block, layout, new_bytes);
                assert!(libc::malloc_usable_size(block.cast()) >= new_bytes);
                assert!((0..bytes.min(new_bytes)).all(|index| *block.add(index) == 7));
                Allocator.dealloc(block, Layout::from_size_align(new_bytes, align).unwrap());
            }
        }
    }

    #[test]
    fn the_cache_is_opt_in_per_thread_and_bounded() {
        let layout = Layout::new::<[u8; 100]>();
        let count_cached = move || {
            // SAFETY: the blocks are freed unused, with their layout.
            unsafe {
                [(); 1_000]
                    .map(|()| Allocator.alloc(layout))
                    .into_iter()
                    .for_each(|block| Allocator.dealloc(block, layout))
            };
            std::iter::from_fn(|| SizeClass::for_layout(&layout)?.take()).count()
        };
        let counts = std::thread::spawn(move || {
            let before = count_cached();
            enable_on_this_thread();
            (before, count_cached())
        });
        assert_eq!(counts.join().unwrap(), (0, CACHED_BLOCKS_MAX));
    }
}
