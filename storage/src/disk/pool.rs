//! A pool of block-aligned buffers for direct I/O, which can be shared across threads.
//!
//! A buffer is written by one owner ([`IoBuf`]), then frozen ([`FrozenBuf`]) and shared as slices ([`Bytes`])
//! that any thread may hold and drop. Dropping the last reference returns the memory to the pool's free list.
//! That list is the only state that threads share, and its mutex is taken per buffer, not per slice.
//!
//! The memory is glommio's `DmaBuffer`, because only that type can be written through its ring. This module
//! holds the storage crate's `unsafe` buffer code for three reasons: `DmaBuffer` is not `Send` although the
//! kind used here (plain heap memory, not part of a ring's registered region) is free of thread affinity; a
//! `DmaBuffer` can only be written as a whole, while we write a prefix; and a buffer that was
//! [split](IoBuf::split_to) is read at its front while it is filled at its back.

use super::{BLOCK, block_align, prefault::PrefaultThread};
use bytes::Bytes;
use glommio::io::DmaBuffer;
use std::{
    collections::BTreeMap,
    fmt,
    mem::ManuallyDrop,
    ops::{Deref, DerefMut, RangeBounds},
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

/// The largest size class that reuses only exact matches. Small classes have enough free buffers that
/// substituting a larger one gains nothing.
const SMALL_BYTES: usize = 64 * 1024;

/// The size of a chunk, a buffer that large journal commits share. The broker's allocator requests huge pages
/// for it, which are faster to pin for direct I/O and to copy.
pub const CHUNK_BYTES: usize = 4 << 20;
/// The number of free chunks that the pool tries to keep ready.
const SPARE_CHUNKS: usize = 2;

/// The pool of an executor's I/O buffers. Cheap to clone; all clones are the same pool.
#[derive(Clone)]
pub struct BufferPool {
    inner: Arc<PoolInner>,
}

/// The state that the pool shares with its buffers, which may be released on any thread.
struct PoolInner {
    max_free_bytes: usize,
    free: Mutex<FreeList>,
    /// The thread that prefaults spare chunks. `None` if it could not be spawned.
    prefault: OnceLock<Option<PrefaultThread>>,
}

#[derive(Default)]
struct FreeList {
    by_capacity: BTreeMap<usize, Vec<HeapBuffer>>,
    free_bytes: usize,
    /// The total size of the buffers in use.
    used_bytes: usize,
}

/// A `DmaBuffer` that is known to be plain heap memory.
struct HeapBuffer(DmaBuffer);

// SAFETY: `HeapBuffer::new` is the only constructor and takes the memory from `allocate_dma_buffer_global`,
// which uses the global allocator and gives `DmaBuffer` its `Sys` storage: a pointer and a layout, without
// reference to an executor or a ring. Such memory may be read, written and freed on any thread.
unsafe impl Send for HeapBuffer {}
// SAFETY: as above; through a shared reference the bytes can only be read.
unsafe impl Sync for HeapBuffer {}

impl HeapBuffer {
    fn new(capacity: usize) -> Self {
        let mut buffer = glommio::allocate_dma_buffer_global(capacity);
        // Zeroing makes references to the uninitialized memory sound. It also faults the pages in, once per
        // buffer instead of once per write.
        //
        // SAFETY: the pointer is valid for `capacity` bytes, and is not aliased yet.
        unsafe { std::ptr::write_bytes(buffer.as_mut_ptr(), 0, capacity) };
        Self(buffer)
    }
}

impl BufferPool {
    /// Creates a pool that keeps at most `max_free_bytes` of unused buffers, and frees the excess.
    pub fn new(max_free_bytes: usize) -> Self {
        Self {
            inner: Arc::new(PoolInner { max_free_bytes, free: Mutex::default(), prefault: OnceLock::new() }),
        }
    }

    /// Returns a buffer of at least `len` bytes, with unspecified content. It may exceed its `size_class`,
    /// because reusing a larger buffer avoids zeroing a new one.
    pub fn alloc(&self, len: usize) -> IoBuf {
        let capacity = size_class(len);
        let reused = {
            let mut free = self.inner.lock();
            let reused = free.take_fitting(capacity);
            free.used_bytes += reused.as_ref().map_or(capacity, |buffer| buffer.0.len());
            reused
        };
        let mut buffer = reused.unwrap_or_else(|| HeapBuffer::new(capacity));
        if len == CHUNK_BYTES {
            self.prepare_chunks();
        }
        let (start, len) = (buffer.0.as_mut_ptr(), buffer.0.len());
        let memory = Arc::new(PooledBuffer { buffer: ManuallyDrop::new(buffer), pool: self.inner.clone() });
        IoBuf(Region { memory, start, len })
    }

    fn prepare_chunks(&self) {
        let lacks_chunks = |inner: &PoolInner| {
            let free = inner.lock();
            free.by_capacity.get(&CHUNK_BYTES).map_or(0, Vec::len) < SPARE_CHUNKS
                && free.free_bytes + CHUNK_BYTES <= inner.max_free_bytes
        };
        if lacks_chunks(&self.inner)
            && let Some(thread) = self.inner.prefault.get_or_init(|| PrefaultThread::start().ok())
        {
            let inner = Arc::clone(&self.inner);
            thread.offer(move || {
                while lacks_chunks(&inner) {
                    let chunk = HeapBuffer::new(CHUNK_BYTES);
                    inner.lock().put(chunk);
                }
            });
        }
    }

    /// The total size of the buffers that are still referenced, whole or through a slice.
    pub fn used_bytes(&self) -> usize {
        self.inner.lock().used_bytes
    }

    /// The total size of the buffers in the free list.
    pub fn free_bytes(&self) -> usize {
        self.inner.lock().free_bytes
    }
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferPool").field("free_bytes", &self.free_bytes()).finish_non_exhaustive()
    }
}

/// The capacity of a new buffer for `len` bytes: powers of two up to 64 KiB, then four steps per power of
/// two. A large buffer that cached batches pin thus exceeds its content by at most 25%, although a reused one
/// may be larger.
pub(crate) fn size_class(len: usize) -> usize {
    let len = block_align(len.max(1));
    if len <= SMALL_BYTES {
        return len.next_power_of_two();
    }
    let step = (len.next_power_of_two() / 8).max(BLOCK);
    len.next_multiple_of(step)
}

impl PoolInner {
    fn lock(&self) -> MutexGuard<'_, FreeList> {
        // The list is consistent between any two statements, so poisoning can be ignored.
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn release(&self, buffer: HeapBuffer) {
        {
            let mut free = self.lock();
            free.used_bytes -= buffer.0.len();
            free.put(buffer);
        }
        loop {
            // The buffer is freed outside the lock.
            let surplus = self.lock().take_surplus(self.max_free_bytes);
            if surplus.is_none() {
                return;
            }
        }
    }
}

impl FreeList {
    fn take(&mut self, capacity: usize) -> Option<HeapBuffer> {
        let buffer = self.by_capacity.get_mut(&capacity)?.pop()?;
        self.free_bytes -= capacity;
        Some(buffer)
    }

    /// Takes the smallest free buffer that fits: an exact match for small sizes, and up to 50% larger for
    /// large ones.
    fn take_fitting(&mut self, capacity: usize) -> Option<HeapBuffer> {
        let max_capacity = if capacity > SMALL_BYTES { capacity + capacity / 2 } else { capacity };
        let (&fitting, _) =
            self.by_capacity.range(capacity..=max_capacity).find(|(_, free)| !free.is_empty())?;
        self.take(fitting)
    }

    fn put(&mut self, buffer: HeapBuffer) {
        let capacity = buffer.0.len();
        self.free_bytes += capacity;
        self.by_capacity.entry(capacity).or_default().push(buffer);
    }

    /// If the list exceeds `max_free_bytes`, evicts a buffer of the size class with the most free bytes. A
    /// class that is released in bulk thus cannot displace the few, frequently used buffers of another, whose
    /// replacements would need zeroing.
    fn take_surplus(&mut self, max_free_bytes: usize) -> Option<HeapBuffer> {
        if self.free_bytes <= max_free_bytes {
            return None;
        }
        let (&capacity, _) = self.by_capacity.iter().max_by_key(|(capacity, free)| *capacity * free.len())?;
        self.take(capacity)
    }
}

/// A buffer in use, which returns to the pool on drop.
struct PooledBuffer {
    buffer: ManuallyDrop<HeapBuffer>,
    pool: Arc<PoolInner>,
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        // SAFETY: taken here only, and `self.buffer` is not used afterwards.
        let buffer = unsafe { ManuallyDrop::take(&mut self.buffer) };
        self.pool.release(buffer);
    }
}

/// A range of a buffer that overlaps no other region.
struct Region {
    /// Only keeps the memory alive: a reference to all its bytes would alias a region that is being written.
    memory: Arc<PooledBuffer>,
    start: *mut u8,
    len: usize,
}

// SAFETY: `start` points into `memory`, which is `Send`, at bytes that only this region refers to.
unsafe impl Send for Region {}

impl AsRef<[u8]> for Region {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `memory` keeps the bytes alive, they are initialized, and writing them requires exclusive
        // access to this region.
        unsafe { std::slice::from_raw_parts(self.start, self.len) }
    }
}

/// A uniquely owned, writable buffer, block-aligned unless it was split within a block. Dereferences to its
/// bytes.
pub struct IoBuf(Region);

impl IoBuf {
    /// Makes the buffer immutable and shareable.
    pub fn freeze(self) -> FrozenBuf {
        FrozenBuf { shared: Arc::clone(&self.0.memory), bytes: Bytes::from_owner(self.0) }
    }

    /// Like [`IoBuf::freeze`], for bytes that will not be written to disk.
    pub fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self.0)
    }

    /// Splits off the first `len` bytes. Either part keeps the whole allocation alive. The remainder stays
    /// aligned only if `len` is a multiple of the block size.
    ///
    /// # Panics
    /// If `len` exceeds the buffer's length.
    pub fn split_to(&mut self, len: usize) -> IoBuf {
        let Region { memory, start, len: total } = &mut self.0;
        assert!(len <= *total, "cannot split {len} bytes off a buffer of {total}");
        let front = Region { memory: Arc::clone(memory), start: *start, len };
        (*start, *total) = (start.wrapping_add(len), *total - len);
        IoBuf(front)
    }
}

impl Deref for IoBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

impl DerefMut for IoBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `Region::as_ref`, and this buffer is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.0.start, self.0.len) }
    }
}

impl fmt::Debug for IoBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IoBuf").field("capacity", &self.len()).finish()
    }
}

/// An immutable buffer that can be written to disk and sliced, on any thread. Its memory returns to the pool
/// when the last slice is dropped.
#[derive(Clone)]
pub struct FrozenBuf {
    bytes: Bytes,
    shared: Arc<PooledBuffer>,
}

impl FrozenBuf {
    /// A part of the buffer, without a copy. Keeps the whole buffer in memory.
    pub fn slice(&self, range: impl RangeBounds<usize>) -> Bytes {
        self.bytes.slice(range)
    }

    /// All bytes of the buffer, used or not.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The buffer's size. Unless the buffer was split, this is the memory that any slice of it pins.
    pub fn capacity(&self) -> usize {
        self.bytes.len()
    }

    /// The first `len` bytes in the form that glommio writes.
    pub(super) fn dma_prefix(&self, len: usize) -> DmaPrefix {
        assert!(len <= self.capacity(), "a write of {len} bytes from a buffer of {}", self.capacity());
        // glommio writes only from the start of its buffers.
        if self.capacity() < self.shared.buffer.0.len() {
            let mut whole = BufferPool { inner: Arc::clone(&self.shared.pool) }.alloc(len);
            whole[..len].copy_from_slice(&self.bytes[..len]);
            return whole.freeze().dma_prefix(len);
        }
        // SAFETY: this creates a second `DmaBuffer` for the same memory, so three conditions must hold. (1)
        // The alias is never dropped, which would be a double free: `DmaPrefix::drop` forgets it if it holds
        // the last reference, and otherwise leaks a reference. (2) The memory outlives it: `DmaPrefix` holds
        // `keep_alive`, and leaks it in the latter case. (3) The memory is not written in the meantime:
        // frozen buffers are read-only, and `keep_alive` prevents its return to the pool.
        let mut alias = unsafe { std::ptr::read(&self.shared.buffer.0) };
        alias.trim_to_size(len);
        DmaPrefix {
            alias: ManuallyDrop::new(Rc::new(alias)),
            keep_alive: ManuallyDrop::new(self.shared.clone()),
        }
    }
}

impl fmt::Debug for FrozenBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrozenBuf").field("capacity", &self.capacity()).finish()
    }
}

/// A shortened alias of a frozen buffer for the duration of one write.
pub(super) struct DmaPrefix {
    alias: ManuallyDrop<Rc<DmaBuffer>>,
    keep_alive: ManuallyDrop<Arc<PooledBuffer>>,
}

impl DmaPrefix {
    /// A handle for `DmaFile::write_rc_at`. It outlives `self` if a cancelled write is still in flight.
    pub(super) fn handle(&self) -> Rc<DmaBuffer> {
        Rc::clone(&self.alias)
    }
}

impl Drop for DmaPrefix {
    fn drop(&mut self) {
        // SAFETY: both are taken here only, and not used afterwards.
        let (alias, keep_alive) =
            unsafe { (ManuallyDrop::take(&mut self.alias), ManuallyDrop::take(&mut self.keep_alive)) };
        match Rc::try_unwrap(alias) {
            Ok(alias) => std::mem::forget(alias),
            // The write's future was dropped while the kernel still uses the memory, so leak both. This
            // happens only at shutdown.
            Err(in_flight) => {
                std::mem::forget(in_flight);
                std::mem::forget(keep_alive);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_buffer_returns_to_the_pool_with_its_last_part() {
        let pool = BufferPool::new(1 << 20);
        let mut rest = pool.alloc(BLOCK);
        let mut first = rest.split_to(3);
        first.copy_from_slice(b"one");
        let first = first.freeze().slice(..);
        rest.fill(7);
        let second = rest.freeze().slice(..);
        std::thread::spawn(move || assert_eq!(second, vec![7; BLOCK - 3])).join().unwrap();
        assert_eq!((&first[..], pool.used_bytes(), pool.free_bytes()), (&b"one"[..], BLOCK, 0));
        drop(first);
        assert_eq!((pool.used_bytes(), pool.free_bytes()), (0, BLOCK));
    }

    #[test]
    fn size_classes_are_whole_blocks_and_waste_at_most_a_quarter_of_large_requests() {
        for len in [1, 4096, 4097, 65_536, 65_537, 100_000, 1 << 20, (1 << 20) + 4096, 5_000_000] {
            let capacity = size_class(len);
            assert!(capacity >= len && capacity.is_multiple_of(BLOCK), "{len} -> {capacity}");
            assert!(len <= 65_536 || capacity <= len + len / 4, "{len} -> {capacity}");
            assert_eq!(size_class(capacity), capacity);
        }
        assert_eq!(size_class(200), 4096);
    }

    #[test]
    fn a_buffer_returns_to_the_pool_when_its_last_slice_is_dropped_on_any_thread() {
        let pool = BufferPool::new(1 << 20);
        let mut buffer = pool.alloc(64 * 1024);
        for (i, byte) in buffer.iter_mut().enumerate() {
            *byte = (i % 251) as u8;
        }
        let frozen = buffer.freeze();
        let threads: Vec<_> = (0..8usize)
            .map(|t| {
                let slice = frozen.slice(t * 8192..(t + 1) * 8192);
                std::thread::spawn(move || {
                    assert!(slice.iter().enumerate().all(|(i, byte)| *byte == ((t * 8192 + i) % 251) as u8));
                })
            })
            .collect();
        let last = frozen.slice(1..2);
        drop(frozen);
        for thread in threads {
            thread.join().expect("the slice holds the written bytes");
        }
        assert_eq!(pool.free_bytes(), 0, "one slice still holds the buffer");
        std::thread::spawn(move || drop(last)).join().expect("dropping a slice does not panic");
        assert_eq!(pool.free_bytes(), 64 * 1024);
        let reused = pool.alloc(64 * 1024);
        assert_eq!(pool.free_bytes(), 0, "the buffer was used again");
        drop(reused);
        assert_eq!(pool.free_bytes(), 64 * 1024);
    }

    #[test]
    fn buffers_beyond_the_free_limit_are_freed() {
        let pool = BufferPool::new(100_000);
        let buffers: Vec<_> = (0..4).map(|_| pool.alloc(65_536)).collect();
        drop(buffers);
        assert_eq!(pool.free_bytes(), 65_536);
    }

    #[test]
    fn the_size_class_with_the_most_free_bytes_is_evicted_first() {
        let pool = BufferPool::new(1 << 20);
        let many: Vec<_> = (0..40).map(|_| pool.alloc(65_536)).collect();
        let few = [pool.alloc(256 << 10), pool.alloc(256 << 10)];
        drop(many);
        drop(few);
        assert_eq!(pool.free_bytes(), 1 << 20);
        let reused = [pool.alloc(256 << 10), pool.alloc(256 << 10)];
        assert_eq!(pool.free_bytes(), 512 << 10, "both buffers were reused");
        drop(reused);
    }

    #[test]
    fn a_slightly_larger_free_buffer_is_reused() {
        let pool = BufferPool::new(4 << 20);
        drop([pool.alloc(8192), pool.alloc(300 << 10), pool.alloc(400 << 10)]);
        let free_bytes = pool.free_bytes();
        let large = pool.alloc(256 << 10);
        assert_eq!(large.len(), 320 << 10, "the best fit is reused");
        let another = pool.alloc(256 << 10);
        assert_eq!(another.len(), 256 << 10, "the remaining buffer is too large");
        let small = pool.alloc(4096);
        assert_eq!(small.len(), 4096, "small sizes require an exact match");
        assert_eq!(pool.free_bytes(), free_bytes - (320 << 10));
    }

    #[test]
    fn slices_outlive_the_pool() {
        let pool = BufferPool::new(1 << 20);
        let mut buffer = pool.alloc(4096);
        buffer.fill(7);
        let slice = buffer.freeze().slice(..);
        drop(pool);
        assert!(slice.iter().all(|byte| *byte == 7));
    }

    #[test]
    fn a_write_alias_covers_a_prefix_and_does_not_free_the_buffer() {
        let pool = BufferPool::new(1 << 20);
        let frozen = pool.alloc(8192).freeze();
        let prefix = frozen.dma_prefix(4096);
        assert_eq!(prefix.handle().len(), 4096);
        drop(frozen);
        assert_eq!(pool.free_bytes(), 0, "the write keeps the memory");
        drop(prefix);
        assert_eq!(pool.free_bytes(), 8192);
    }

    #[test]
    fn a_write_alias_that_outlives_its_guard_leaks_the_memory() {
        let pool = BufferPool::new(1 << 20);
        let mut buffer = pool.alloc(4096);
        buffer.fill(3);
        let frozen = buffer.freeze();
        let prefix = frozen.dma_prefix(4096);
        let kernel = prefix.handle();
        drop((frozen, prefix));
        assert!(kernel.as_bytes().iter().all(|byte| *byte == 3));
        drop(kernel);
        assert_eq!(pool.free_bytes(), 0);
    }
}
