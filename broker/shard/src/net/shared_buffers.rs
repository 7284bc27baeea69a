//! The buffers that a shard's connections receive small requests into: one after the other into the same, so that a silent connection holds none. With TLS
//! there are others that answers are sealed into, which are lent until these are sent.
//!
//! A request that needs its bytes for a moment only (a produce request: they are in the journal's buffer after its first poll) reads them where they were received. Should it keep
//! them all the same, as when it waits for room or goes to another shard, its buffer is lent until the last slice of it is dropped, on whatever thread; meanwhile
//! another one is received into. So that requests that wait cannot take all memory, only a few are lent, and what comes then is copied.
//!
//! Tried, and not kept: every request takes its buffer along until it is answered. With 2,000 connections that takes
//! 30 MB more.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;

/// Size of those that are received into.
pub const RECEIVE_BUFFER_BYTES: usize = 64 * 1024;
/// As many may be lent. With the one that is received into they are what a shard has, outside its memory budget.
const LENT_MAX: usize = 4;

/// One of them.
#[derive(Clone)]
pub struct SharedBuffer {
    memory: Arc<Vec<u8>>,
}

impl SharedBuffer {
    fn new(bytes: usize) -> SharedBuffer {
        SharedBuffer { memory: Arc::new(vec![0; bytes]) }
    }

    /// Its memory, to write to; none while somebody reads from it.
    pub fn writable(&mut self) -> Option<&mut Vec<u8>> {
        Arc::get_mut(&mut self.memory)
    }

    fn is_lent(&self) -> bool {
        Arc::strong_count(&self.memory) > 1
    }

    /// Its memory, to keep slices of.
    pub fn lend(&self) -> Bytes {
        Bytes::from_owner(self.clone())
    }
}

impl AsRef<[u8]> for SharedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

/// All of a shard, for one purpose.
pub struct SharedBuffers {
    /// Size of each.
    bytes: usize,
    /// The last that was received into first. They are free, or lent and may have become free since.
    kept: RefCell<Vec<SharedBuffer>>,
}

impl SharedBuffers {
    /// Buffers of this size; they are made when they are needed.
    pub fn new(bytes: usize) -> SharedBuffers {
        SharedBuffers { bytes, kept: RefCell::default() }
    }

    /// One that nobody reads from.
    pub fn take(&self) -> SharedBuffer {
        let mut kept = self.kept.borrow_mut();
        let free = kept.iter_mut().position(|buffer| buffer.writable().is_some());
        free.map_or_else(|| SharedBuffer::new(self.bytes), |place| kept.remove(place))
    }

    /// Whether requests may keep slices of the one that has been taken.
    pub fn may_lend(&self) -> bool {
        self.kept.borrow().iter().filter(|buffer| buffer.is_lent()).count() < LENT_MAX
    }

    /// Takes it back, lent or not.
    pub fn put_back(&self, buffer: SharedBuffer) {
        self.kept.borrow_mut().insert(0, buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(buffer: &SharedBuffer) -> usize {
        buffer.as_ref().as_ptr().addr()
    }

    #[test]
    fn one_buffer_does_unless_it_is_lent() {
        let buffers = SharedBuffers::new(RECEIVE_BUFFER_BYTES);
        let first = buffers.take();
        let place = address(&first);
        let lent = first.lend().slice(10..20);
        buffers.put_back(first);
        let mut second = buffers.take();
        assert_ne!(address(&second), place, "somebody reads from the first");
        assert!(second.writable().is_some());
        buffers.put_back(second);
        std::thread::spawn(move || drop(lent)).join().expect("joined");
        let all: Vec<_> = (0..2).map(|_| buffers.take()).collect();
        assert!(all.iter().any(|buffer| address(buffer) == place), "it is free again");
    }

    #[test]
    fn only_a_few_are_lent() {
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
        assert_eq!(buffers.kept.borrow().len(), LENT_MAX + 1);
        lent.pop();
        assert!(buffers.may_lend());
    }
}
