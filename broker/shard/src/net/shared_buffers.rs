//! Buffer pools that a shard's connections share, so that an idle connection holds no buffer. One pool
//! receives small requests, and another holds encrypted responses until they are sent.
//!
//! A Produce request borrows the receive buffer, because its first poll usually copies its records to the
//! journal. If it holds them longer, for example to wait for journal space or to cross to another shard, the
//! buffer stays lent until its last slice is dropped, on any thread, and another buffer is used. Only a few
//! buffers may be lent, so that waiting requests cannot exhaust memory. Further requests are copied.
//!
//! Letting every request hold its buffer until its response would cost 30 MB more with 2,000 connections.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) const RECEIVE_BUFFER_BYTES: usize = 64 * 1024;
/// The maximum number of lent buffers per pool. Pooled buffers are not charged to the memory budget.
const LENT_MAX: usize = 4;

/// A reference-counted buffer from a pool.
#[derive(Clone)]
pub(crate) struct SharedBuffer {
    memory: Arc<Vec<u8>>,
}

impl SharedBuffer {
    fn new(bytes: usize) -> SharedBuffer {
        SharedBuffer { memory: Arc::new(vec![0; bytes]) }
    }

    /// Returns the memory for writing, or `None` while it is lent.
    pub(crate) fn writable(&mut self) -> Option<&mut Vec<u8>> {
        Arc::get_mut(&mut self.memory)
    }

    fn is_lent(&self) -> bool {
        Arc::strong_count(&self.memory) > 1
    }

    /// Shares the memory as `Bytes`. The buffer is lent until all slices are dropped.
    pub(crate) fn lend(&self) -> Bytes {
        Bytes::from_owner(self.clone())
    }
}

impl AsRef<[u8]> for SharedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

/// A shard's pool of equally sized buffers.
pub(crate) struct SharedBuffers {
    /// The size of each buffer.
    bytes: usize,
    /// Free and lent buffers, most recently used first.
    pool: RefCell<Vec<SharedBuffer>>,
}

impl SharedBuffers {
    /// Creates an empty pool. Buffers are allocated on demand.
    pub(crate) fn new(bytes: usize) -> SharedBuffers {
        SharedBuffers { bytes, pool: RefCell::default() }
    }

    /// Takes a free buffer, or allocates one.
    pub(crate) fn take(&self) -> SharedBuffer {
        let mut pool = self.pool.borrow_mut();
        let free = pool.iter_mut().position(|buffer| buffer.writable().is_some());
        free.map_or_else(|| SharedBuffer::new(self.bytes), |index| pool.remove(index))
    }

    /// Whether another buffer may be lent.
    pub(crate) fn may_lend(&self) -> bool {
        self.pool.borrow().iter().filter(|buffer| buffer.is_lent()).count() < LENT_MAX
    }

    /// Returns a buffer to the pool, even if it is lent.
    pub(crate) fn put_back(&self, buffer: SharedBuffer) {
        self.pool.borrow_mut().insert(0, buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(buffer: &SharedBuffer) -> usize {
        buffer.as_ref().as_ptr().addr()
    }

    #[test]
    fn a_buffer_is_reused_unless_it_is_lent() {
        let buffers = SharedBuffers::new(RECEIVE_BUFFER_BYTES);
        let first = buffers.take();
        let first_address = address(&first);
        let lent = first.lend().slice(10..20);
        buffers.put_back(first);
        let mut second = buffers.take();
        assert_ne!(address(&second), first_address, "the first buffer is lent");
        assert!(second.writable().is_some());
        buffers.put_back(second);
        std::thread::spawn(move || drop(lent)).join().expect("joined");
        let all: Vec<_> = (0..2).map(|_| buffers.take()).collect();
        assert!(all.iter().any(|buffer| address(buffer) == first_address), "the first buffer is free again");
    }

    #[test]
    fn the_number_of_lent_buffers_is_bounded() {
        let buffers = SharedBuffers::new(RECEIVE_BUFFER_BYTES);
        let mut lent = Vec::new();
        while buffers.may_lend() {
            let buffer = buffers.take();
            lent.push(buffer.lend());
            buffers.put_back(buffer);
        }
        assert_eq!(lent.len(), LENT_MAX);
        let mut another = buffers.take();
        assert!(another.writable().is_some());
        buffers.put_back(another);
        assert_eq!(buffers.pool.borrow().len(), LENT_MAX + 1);
        lent.pop();
        assert!(buffers.may_lend());
    }
}
