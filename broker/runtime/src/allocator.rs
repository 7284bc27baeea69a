//! The global allocator: malloc, except that large disk buffers get their own `mmap` and threads can cache
//! [small blocks](crate::small_blocks).
//!
//! Disk buffers stay in the cache for seconds or hours, while requests live for milliseconds. On a shared
//! heap under full load, the resulting fragmentation wastes a third of the process's memory. A mapped buffer
//! can be returned to the system as soon as it is freed.
//!
//! A few freed mappings are cached for reuse, because the pages of a new mapping must be faulted in and
//! zeroed. For cold reads, which allocate one buffer per read and free it after the send, these faults cost
//! as much CPU time as everything else together.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::small_blocks::SizeClass;

/// The alignment that identifies disk buffers. Every page size is a multiple of it.
const BUFFER_ALIGN: usize = 4096;
/// The minimum size of a mapped buffer. Smaller buffers are not worth a system call.
const MAPPED_BYTES_MIN: usize = 256 << 10;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Limits of the cache of freed mappings.
const CACHED_BYTES_MAX: usize = 16 << 20;
const CACHED_BLOCKS_MAX: usize = 32;

/// The global allocator: malloc, with separate paths for large disk buffers and small blocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Allocator;

/// Freed mappings that are available for reuse.
struct MappingCache {
    /// The address and size of each mapping. Size 0 marks an empty slot.
    blocks: [(usize, usize); CACHED_BLOCKS_MAX],
    bytes: usize,
}

static MAPPING_CACHE: Mutex<MappingCache> = Mutex::new(MappingCache::new());

impl MappingCache {
    const fn new() -> Self {
        MappingCache { blocks: [(0, 0); CACHED_BLOCKS_MAX], bytes: 0 }
    }

    /// Removes a block of exactly this size and returns its address.
    fn take(&mut self, bytes: usize) -> Option<usize> {
        let block = self.blocks.iter_mut().find(|block| block.1 == bytes)?;
        self.bytes -= bytes;
        Some(std::mem::take(block).0)
    }

    /// Evicts a block whose size differs from `bytes`. Blocks left by an earlier workload would otherwise
    /// stay forever.
    fn evict_other_size(&mut self, bytes: usize) -> Option<(usize, usize)> {
        let block = self.blocks.iter_mut().find(|block| block.1 > 0 && block.1 != bytes)?;
        self.bytes -= block.1;
        Some(std::mem::take(block))
    }

    /// Caches a block. Returns `false` if the cache is full.
    fn put(&mut self, address: usize, bytes: usize) -> bool {
        let slot = self.blocks.iter_mut().find(|block| block.1 == 0);
        let Some(slot) = slot.filter(|_| self.bytes + bytes <= CACHED_BYTES_MAX) else { return false };
        *slot = (address, bytes);
        self.bytes += bytes;
        true
    }
}

fn mapping_cache() -> MutexGuard<'static, MappingCache> {
    // Nothing panics under this lock.
    MAPPING_CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Unmaps all cached blocks.
pub(crate) fn release_cached_mappings() {
    let blocks = std::mem::replace(&mut *mapping_cache(), MappingCache::new()).blocks;
    for (address, bytes) in blocks.into_iter().filter(|block| block.1 > 0) {
        unmap(ptr::with_exposed_provenance_mut(address), bytes);
    }
}

/// Grows the thread's heap in large steps.
///
/// malloc extends it only by the requested size, which costs one system call per small journal commit until
/// the tail cache is full. Periodically allocating a large block and freeing it untouched leaves space for
/// the buffers of hundreds of commits.
fn grow_heap_ahead(bytes: usize) {
    const STEP_BYTES: usize = 1 << 20;
    thread_local! {
        static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
    }
    ALLOCATED_BYTES.set(ALLOCATED_BYTES.get() + bytes);
    if ALLOCATED_BYTES.get() >= STEP_BYTES {
        ALLOCATED_BYTES.set(0);
        // Alignment can double a buffer's footprint, and other allocations grow too.
        // SAFETY: any result of malloc, including null, may be freed.
        unsafe { libc::free(std::hint::black_box(libc::malloc(3 * STEP_BYTES))) };
    }
}

fn is_mapped(layout: &Layout) -> bool {
    layout.align() == BUFFER_ALIGN && layout.size() >= MAPPED_BYTES_MIN
}

/// Rounds the layout's size up to a size class, so that similar layouts can reuse each other's mappings.
fn mapping_bytes(layout: &Layout) -> usize {
    layout.size().next_multiple_of(layout.size().next_power_of_two() / 16)
}

fn map(bytes: usize) -> *mut u8 {
    let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping at an address of the kernel's choice touches no other memory.
    let mapped = unsafe { libc::mmap(ptr::null_mut(), bytes, protection, flags, -1, 0) };
    if mapped == libc::MAP_FAILED {
        return ptr::null_mut();
    }
    if bytes >= HUGE_PAGE_BYTES {
        // SAFETY: the range is the mapping just created. Without huge pages the call fails and has no effect.
        unsafe { libc::madvise(mapped, bytes, libc::MADV_HUGEPAGE) };
    }
    mapped.cast()
}

/// `memory` must be the start of an unused mapping of this size.
fn unmap(memory: *mut u8, bytes: usize) {
    // SAFETY: all callers pass an unused mapping that `map` returned.
    unsafe { libc::munmap(memory.cast(), bytes) };
}

// SAFETY: `SizeClass::for_layout`, `is_mapped` and `mapping_bytes` depend only on the layout, so memory is
// freed by the path that allocated it. Mappings are page-aligned and never aliased: a block is either in use
// or cached.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(class) = SizeClass::for_layout(&layout) {
            // SAFETY: no size class has size 0.
            return class.take().unwrap_or_else(|| unsafe { System.alloc(class.layout()) });
        }
        if !is_mapped(&layout) {
            if layout.align() == BUFFER_ALIGN {
                grow_heap_ahead(layout.size());
            }
            // SAFETY: the caller upholds the contract of `alloc`.
            return unsafe { System.alloc(layout) };
        }
        let bytes = mapping_bytes(&layout);
        // A separate statement releases the lock before the system call.
        let cached = mapping_cache().take(bytes);
        match cached {
            Some(address) => ptr::with_exposed_provenance_mut(address),
            None => map(bytes),
        }
    }

    #[inline]
    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        if let Some(class) = SizeClass::for_layout(&layout) {
            // SAFETY: the block was allocated with this size class's layout, and the caller no longer uses
            // it.
            unsafe {
                if !class.put(memory) {
                    System.dealloc(memory, class.layout());
                }
            }
            return;
        }
        if !is_mapped(&layout) {
            // SAFETY: the caller upholds the contract of `dealloc`.
            return unsafe { System.dealloc(memory, layout) };
        }
        let bytes = mapping_bytes(&layout);
        let is_cached = mapping_cache().put(memory.expose_provenance(), bytes);
        if !is_cached {
            unmap(memory, bytes);
            let evicted = mapping_cache().evict_other_size(bytes);
            if let Some((address, bytes)) = evicted {
                unmap(ptr::with_exposed_provenance_mut(address), bytes);
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(&layout) {
            // A new mapping is zeroed.
            map(mapping_bytes(&layout))
        } else {
            // SAFETY: the caller upholds the contract of `alloc_zeroed`.
            unsafe { System.alloc_zeroed(SizeClass::for_layout(&layout).map_or(layout, SizeClass::layout)) }
        }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, new_bytes: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid for this alignment.
        let new_layout = unsafe { Layout::from_size_align_unchecked(new_bytes, layout.align()) };
        let (class, new_class) = (SizeClass::for_layout(&layout), SizeClass::for_layout(&new_layout));
        if class.is_some() && class == new_class {
            return memory;
        }
        if class.or(new_class).is_none() && !is_mapped(&layout) && !is_mapped(&new_layout) {
            // SAFETY: the caller upholds the contract of `realloc`.
            return unsafe { System.realloc(memory, layout, new_bytes) };
        }
        // SAFETY: the caller upholds the contract of `realloc`. The blocks are distinct, and both cover the
        // copied length.
        unsafe {
            let new = self.alloc(new_layout);
            if !new.is_null() {
                ptr::copy_nonoverlapping(memory, new, layout.size().min(new_bytes));
                self.dealloc(memory, layout);
            }
            new
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_disk_buffers_are_mapped_and_keep_their_content_when_they_grow_or_shrink() {
        let layout = |bytes| Layout::from_size_align(bytes, BUFFER_ALIGN).expect("valid");
        assert!(!is_mapped(&Layout::from_size_align(1 << 20, 16).expect("valid")));
        for (from, to) in [(4096, 1 << 20), (1 << 20, 4096), (1 << 20, 2 << 20)] {
            // SAFETY: each block is accessed within its size and freed once, with its layout.
            unsafe {
                let memory = Allocator.alloc(layout(from));
                ptr::write_bytes(memory, 7, from);
                let memory = Allocator.realloc(memory, layout(from), to);
                assert!(memory.addr().is_multiple_of(BUFFER_ALIGN));
                let preserved = std::slice::from_raw_parts(memory, from.min(to));
                assert!(preserved.iter().all(|byte| *byte == 7));
                Allocator.dealloc(memory, layout(to));
            }
        }
    }

    #[test]
    fn the_cache_reuses_blocks_of_the_same_size_and_is_bounded() {
        let mut cache = MappingCache::new();
        assert!(cache.put(1, 1 << 20) && cache.put(2, 9 << 17));
        assert_eq!(cache.take(1 << 19), None);
        assert_eq!(cache.take(9 << 17), Some(2));
        assert_eq!(cache.take(9 << 17), None, "the block is in use");
        let count = (3..).take_while(|address| cache.put(*address, 1 << 20)).count();
        assert_eq!((count, cache.bytes), (15, CACHED_BYTES_MAX), "one block was already cached");
        assert_eq!(
            (cache.evict_other_size(1 << 20), cache.evict_other_size(1 << 19)),
            (None, Some((1, 1 << 20)))
        );
        assert!(cache.put(1, 1 << 19), "the eviction freed capacity");
        assert_eq!(cache.take(1 << 20).into_iter().len(), 1);
        let mut small = MappingCache::new();
        assert_eq!(
            (1..).take_while(|address| small.put(*address, MAPPED_BYTES_MIN)).count(),
            CACHED_BLOCKS_MAX
        );
    }

    #[test]
    fn similar_sizes_share_blocks_and_at_most_an_eighth_of_one_is_wasted() {
        let bytes = |size| mapping_bytes(&Layout::from_size_align(size, BUFFER_ALIGN).expect("valid"));
        assert_eq!(bytes(1 << 20), 1 << 20);
        assert_eq!((bytes((1 << 20) + 4096), bytes((1 << 20) + 65536)), (9 << 17, 9 << 17));
        for pages in MAPPED_BYTES_MIN / BUFFER_ALIGN..3000 {
            let size = pages * BUFFER_ALIGN;
            assert!((size..=size + size / 8).contains(&bytes(size)), "{size}");
        }
    }

    #[test]
    fn alloc_zeroed_does_not_return_a_dirty_cached_block() {
        let layout = Layout::from_size_align(1 << 20, BUFFER_ALIGN).expect("valid");
        // SAFETY: each block is accessed within its size and freed once, with its layout.
        unsafe {
            let memory = Allocator.alloc(layout);
            ptr::write_bytes(memory, 7, layout.size());
            Allocator.dealloc(memory, layout);
            let memory = Allocator.alloc_zeroed(layout);
            assert!(std::slice::from_raw_parts(memory, layout.size()).iter().all(|byte| *byte == 0));
            Allocator.dealloc(memory, layout);
        }
        release_cached_mappings();
    }
}
