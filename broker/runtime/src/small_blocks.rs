//! Small blocks of memory that a shard keeps for its next requests, in front of malloc.
//!
//! A commit ends dozens of requests at once. malloc keeps seven blocks of a size at hand, joins the others with their neighbours, and has to cut them apart
//! again for the next dozens: that is a tenth of a small request's time.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr;

/// malloc's blocks are multiples of this, which is also their alignment, less a word of its own. Bytes.
const STEP_BYTES: usize = 16;
const HEADER_BYTES: usize = size_of::<usize>();
const SIZES: usize = 256;
/// So much is kept of each size. A load has some dozens of sizes. Bytes.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// And no more blocks than this: each keeps a page from going back to the system.
const KEPT_BLOCKS_MAX: usize = 128;

/// Unused blocks of one size. Each begins with the address of the next.
struct List {
    first: Cell<*mut u8>,
    /// How many more it takes.
    room: Cell<usize>,
}

thread_local! {
    static LISTS: [List; SIZES] =
        const { [const { List { first: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; SIZES] };
}

/// One of the sizes that are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size(usize);

impl Size {
    /// The smallest that serves a layout, if that is small.
    #[inline]
    pub fn of(layout: &Layout) -> Option<Size> {
        let steps = (layout.size() + HEADER_BYTES).div_ceil(STEP_BYTES);
        (steps < SIZES && layout.align() <= STEP_BYTES).then_some(Size(steps.max(2)))
    }

    /// What malloc is asked for.
    #[inline]
    pub fn layout(self) -> Layout {
        Layout::from_size_align(self.0 * STEP_BYTES - HEADER_BYTES, STEP_BYTES).expect("it is small")
    }

    /// A block that this thread has kept.
    #[inline]
    pub fn take(self) -> Option<*mut u8> {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let block = Some(list.first.get()).filter(|block| !block.is_null())?;
            // SAFETY: `put` has written an address there, and nobody else has had the block since.
            list.first.set(unsafe { block.cast::<*mut u8>().read() });
            list.room.update(|room| room + 1);
            Some(block)
        })
    }

    /// Keeps a block, if there is room for it.
    ///
    /// # Safety
    /// It has this size's layout, and nobody uses it any more.
    #[inline]
    pub unsafe fn put(self, block: *mut u8) -> bool {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let Some(room) = list.room.get().checked_sub(1) else { return false };
            // SAFETY: the smallest size has room for an address, and is aligned for it.
            unsafe { block.cast::<*mut u8>().write(list.first.replace(block)) };
            list.room.set(room);
            true
        })
    }
}

/// This thread keeps blocks from now on. For threads that live as long as the process: what they have at their end is not given back.
pub fn keep_on_this_thread() {
    LISTS.with(|lists| {
        for (steps, list) in lists.iter().enumerate().skip(1) {
            list.room.set((KEPT_BYTES_MAX / (steps * STEP_BYTES)).min(KEPT_BLOCKS_MAX));
        }
    });
}

#[cfg(test)]
mod tests {
    use std::alloc::GlobalAlloc;

    use super::*;
    use crate::allocator::Allocator;

    #[test]
    fn blocks_have_room_and_keep_their_content_whoever_had_them_last() {
        keep_on_this_thread();
        for (bytes, align) in (1..5_000).zip([1, 8, 16, 64, 2].into_iter().cycle()) {
            let (layout, new_bytes) = (Layout::from_size_align(bytes, align).unwrap(), 1 + bytes * 7 % 5_000);
            // SAFETY: each block is used within its size, and given back with its layout.
            unsafe {
                let block =
                    if bytes % 2 == 0 { Allocator.alloc(layout) } else { Allocator.alloc_zeroed(layout) };
                assert!(block.addr() % align == 0 && libc::malloc_usable_size(block.cast()) >= bytes);
                assert!(bytes % 2 == 0 || (0..bytes).all(|at| *block.add(at) == 0));
                block.write_bytes(7, bytes);
                let block = Allocator.realloc(block, layout, new_bytes);
                assert!(libc::malloc_usable_size(block.cast()) >= new_bytes);
                assert!((0..bytes.min(new_bytes)).all(|at| *block.add(at) == 7));
                Allocator.dealloc(block, Layout::from_size_align(new_bytes, align).unwrap());
            }
        }
    }

    #[test]
    fn only_a_thread_that_says_so_keeps_blocks_and_only_so_many() {
        let layout = Layout::new::<[u8; 100]>();
        let kept = move || {
            // SAFETY: the blocks are given back unused, with their layout.
            unsafe {
                [(); 1_000]
                    .map(|()| Allocator.alloc(layout))
                    .into_iter()
                    .for_each(|block| Allocator.dealloc(block, layout))
            };
            std::iter::from_fn(|| Size::of(&layout)?.take()).count()
        };
        let counts = std::thread::spawn(move || {
            let at_first = kept();
            keep_on_this_thread();
            (at_first, kept())
        });
        assert_eq!(counts.join().unwrap(), (0, KEPT_BLOCKS_MAX));
    }
}
