//! A shard's own io_uring, for sockets and file I/O. All operations of an event loop iteration are submitted
//! by one system call, which also waits.
//!
//! An operation occupies a slot until the kernel has completed it and its owner has dropped it. The slot
//! keeps the file and buffer alive for the kernel.
//!
//! Without io_uring, epoll provides the readiness operations, and files do not use the ring.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, opcode, squeue};
use slab::Slab;
use storage::disk::IoBuf;

use super::epoll::Epoll;

/// The size of the submission queue. More operations need another system call. The completion queue is twice
/// as large, and the kernel buffers any overflow.
const ENTRIES: u32 = 256;
/// The `user_data` of entries whose completion is ignored.
const NOBODY: u64 = u64::MAX;

/// A shard's I/O driver and its operations in flight.
pub(crate) struct Ring {
    driver: Driver,
    queued: RefCell<VecDeque<squeue::Entry>>,
    slots: RefCell<Slab<Slot>>,
}

enum Driver {
    Uring(Box<RefCell<IoUring>>),
    Epoll(RefCell<Epoll>),
}

struct Slot {
    state: State,
    /// The file and buffer of a file operation.
    in_use: Option<(Rc<dyn Any>, Buffer)>,
}

/// The memory that the kernel uses for a file operation.
enum Buffer {
    None,
    Source { _bytes: Bytes },
    Target(IoBuf),
}

enum State {
    Awaited(Option<Waker>),
    Ended(i32),
    /// The `Operation` was dropped before it completed.
    Abandoned,
}

/// An I/O operation, which may be polled again after completion. Dropping it cancels a socket poll, but a
/// file operation runs to completion.
pub(crate) struct Operation {
    ring: Rc<Ring>,
    slot: usize,
    descriptor: RawFd,
}

impl Ring {
    /// Creates a ring for this thread. It signals completions on the eventfd `signal` while enabled by
    /// [`Ring::set_eventfd_enabled`].
    pub fn new(signal: RawFd, defers_results: bool) -> io::Result<Rc<Ring>> {
        let mut builder = IoUring::builder();
        if defers_results {
            // Since Linux 6.1, completion work can be deferred until the shard enters the ring, instead of
            // interrupting it.
            builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
        }
        let uring = builder.build(ENTRIES).or_else(|_| IoUring::new(ENTRIES))?;
        uring.submitter().register_eventfd(signal)?;
        let ring = Ring::with(Driver::Uring(Box::new(RefCell::new(uring))));
        ring.signal_results(false);
        Ok(ring)
    }

    /// Creates an epoll-backed ring, which supports only [`Ring::ready`].
    pub fn on_epoll() -> io::Result<Rc<Ring>> {
        Ok(Ring::with(Driver::Epoll(RefCell::new(Epoll::new()?))))
    }

    fn with(driver: Driver) -> Rc<Ring> {
        Rc::new(Ring { driver, queued: RefCell::default(), slots: RefCell::default() })
    }

    pub fn is_io_uring(&self) -> bool {
        matches!(self.driver, Driver::Uring(_))
    }

    /// Sets whether completions signal the eventfd.
    pub fn signal_results(&self, signals: bool) {
        let Driver::Uring(uring) = &self.driver else { return };
        let mut uring = uring.borrow_mut();
        if signals { uring.completion().enable_eventfd() } else { uring.completion().disable_eventfd() }
    }

    /// Completes when the descriptor is ready for the poll(2) `events`, or has an error.
    pub fn ready(self: &Rc<Self>, descriptor: RawFd, events: libc::c_short) -> Operation {
        let Driver::Epoll(epoll) = &self.driver else {
            return self.begin(descriptor, opcode::PollAdd::new(Fd(descriptor), events as u32).build(), None);
        };
        let slot = self.slots.borrow_mut().insert(Slot { state: State::Awaited(None), in_use: None });
        if let Err(errno) = epoll.borrow_mut().add(descriptor, slot, events as u32) {
            self.ended(slot as u64, -errno);
        }
        Operation { ring: Rc::clone(self), slot, descriptor }
    }

    /// Reads at a position, and returns the part of `buffer` that was filled.
    pub async fn read(
        self: &Rc<Self>,
        file: Rc<impl AsRawFd + 'static>,
        position: u64,
        mut buffer: IoBuf,
    ) -> io::Result<IoBuf> {
        let length = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let read = opcode::Read::new(Fd(file.as_raw_fd()), buffer.as_mut_ptr(), length).offset(position);
        let mut operation = self.begin(file.as_raw_fd(), read.build(), Some((file, Buffer::Target(buffer))));
        let filled = (&mut operation).await?;
        let in_use = self.slots.borrow_mut()[operation.slot].in_use.take();
        let Some((_, Buffer::Target(mut buffer))) = in_use else { unreachable!("a read has a target") };
        Ok(buffer.split_to(filled))
    }

    /// Writes at a position. Completes with the number of bytes written.
    pub fn write(
        self: &Rc<Self>,
        file: Rc<impl AsRawFd + 'static>,
        position: u64,
        bytes: Bytes,
    ) -> Operation {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let write = opcode::Write::new(Fd(file.as_raw_fd()), bytes.as_ptr(), length).offset(position);
        self.begin(file.as_raw_fd(), write.build(), Some((file, Buffer::Source { _bytes: bytes })))
    }

    /// The equivalent of fdatasync(2).
    pub fn sync_data(self: &Rc<Self>, file: Rc<impl AsRawFd + 'static>) -> Operation {
        let sync = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC);
        self.begin(file.as_raw_fd(), sync.build(), Some((file, Buffer::None)))
    }

    fn begin(
        self: &Rc<Self>,
        descriptor: RawFd,
        entry: squeue::Entry,
        in_use: Option<(Rc<dyn Any>, Buffer)>,
    ) -> Operation {
        assert!(self.is_io_uring(), "without io_uring, files use I/O threads");
        let slot = self.slots.borrow_mut().insert(Slot { state: State::Awaited(None), in_use });
        self.queued.borrow_mut().push_back(entry.user_data(slot as u64));
        Operation { ring: Rc::clone(self), slot, descriptor }
    }

    /// Submits queued entries, waits up to `timeout` for a completion, and wakes the completed operations.
    pub fn enter(&self, mut patience: Duration) {
        let mut uring = match &self.driver {
            Driver::Uring(uring) => uring.borrow_mut(),
            Driver::Epoll(epoll) => {
                return epoll.borrow_mut().wait(patience, |slot, result| self.ended(slot as u64, result));
            }
        };
        loop {
            let handed = self.fill(&mut uring);
            let is_all = self.queued.borrow().is_empty();
            let entered = if is_all && !patience.is_zero() {
                uring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&Timespec::from(patience)))
            } else {
                // SAFETY: no argument is passed, and the entries are valid; see `fill_submission_queue`.
                unsafe {
                    uring.submitter().enter::<libc::sigset_t>(handed, 0, EnterFlags::GETEVENTS.bits(), None)
                }
            };
            if let Err(error) = entered {
                let passes = [libc::ETIME, libc::EINTR, libc::EBUSY, libc::EAGAIN].map(Some);
                assert!(passes.contains(&error.raw_os_error()), "io_uring_enter failed: {error}");
            }
            let results = uring.completion();
            let count = results.len();
            results.for_each(|result| self.ended(result.user_data(), result.result()));
            let left = uring.submission();
            if is_all && left.is_empty() && !has_more(count, left.taskrun() || left.cq_overflow()) {
                return;
            }
            patience = Duration::ZERO;
        }
    }

    /// Moves as many queued entries as fit into the submission queue, and returns its length.
    fn fill(&self, uring: &mut IoUring) -> u32 {
        let (mut queued, mut submission) = (self.queued.borrow_mut(), uring.submission());
        // SAFETY: an entry refers only to the buffer in its slot, which stays there until completion or is
        // leaked.
        while queued.pop_front_if(|entry| unsafe { submission.push(entry) }.is_ok()).is_some() {}
        submission.len() as u32
    }

    fn ended(&self, name: u64, result: i32) {
        if name == NOBODY {
            return;
        }
        let (slot, mut slots) = (name as usize, self.slots.borrow_mut());
        match std::mem::replace(&mut slots[slot].state, State::Ended(result)) {
            State::Awaited(waker) => waker.into_iter().for_each(Waker::wake),
            State::Abandoned => drop(slots.remove(slot)),
            State::Ended(_) => unreachable!("an operation has one result"),
        }
    }

    /// Wakes the tasks of all pending operations.
    pub fn wake_all(&self) {
        for (_, slot) in self.slots.borrow_mut().iter_mut() {
            if let State::Awaited(waker) = &mut slot.state {
                waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    pub fn uses_files(&self) -> bool {
        let is_at_work = |slot: &Slot| slot.in_use.is_some() && !matches!(slot.state, State::Ended(_));
        self.slots.borrow().iter().any(|(_, slot)| is_at_work(slot))
    }
}

/// Whether to enter the ring again for more completions.
///
/// The kernel posts a limited number per call, and sets a flag for the rest without signaling them. The flag
/// can also stay set spuriously until the next completion, so it counts only if the last call returned
/// completions.
fn has_more(gathered: usize, is_flagged: bool) -> bool {
    is_flagged && gathered > 0
}

impl Drop for Ring {
    fn drop(&mut self) {
        // After a panic the kernel may still use these buffers.
        self.slots.get_mut().drain().for_each(|slot| std::mem::forget(slot.in_use));
    }
}

impl Future for Operation {
    type Output = io::Result<usize>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.ring.slots.borrow_mut()[self.slot].state {
            State::Ended(result) => {
                return Poll::Ready(
                    usize::try_from(*result).map_err(|_| io::Error::from_raw_os_error(-*result)),
                );
            }
            State::Awaited(Some(waker)) => waker.clone_from(cx.waker()),
            state => *state = State::Awaited(Some(cx.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut slots = self.ring.slots.borrow_mut();
        let slot = &mut slots[self.slot];
        if let State::Ended(_) = std::mem::replace(&mut slot.state, State::Abandoned) {
            slots.remove(self.slot);
        } else if let Driver::Epoll(epoll) = &self.ring.driver {
            epoll.borrow_mut().remove(self.descriptor, self.slot);
            slots.remove(self.slot);
        } else if slot.in_use.is_none() {
            // A pending poll keeps the socket open. Any operation that reuses the slot is queued after this
            // removal.
            let remove = opcode::PollRemove::new(self.slot as u64);
            self.ring.queued.borrow_mut().push_back(remove.build().user_data(NOBODY));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_with_nothing_behind_it_does_not_keep_the_shard_from_its_tasks() {
        assert!(has_more(20, true));
        assert!(!has_more(0, true) && !has_more(20, false));
    }
}
