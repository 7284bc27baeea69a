//! A shard's own io_uring, for sockets and file I/O. The operations of an event loop iteration are normally
//! submitted by one system call, which also waits.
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
const IGNORED_USER_DATA: u64 = u64::MAX;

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
    resources: Option<(Rc<dyn Any>, Buffer)>,
}

/// The memory that the kernel uses for a file operation.
enum Buffer {
    None,
    Source { _bytes: Bytes },
    Target(IoBuf),
}

enum State {
    Pending(Option<Waker>),
    Completed(i32),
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
    pub(crate) fn new(signal: RawFd, defer_taskrun: bool) -> io::Result<Rc<Ring>> {
        let mut builder = IoUring::builder();
        if defer_taskrun {
            // Since Linux 6.1, completion work can be deferred until the shard enters the ring, instead of
            // interrupting it.
            builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
        }
        let uring = builder.build(ENTRIES).or_else(|_| IoUring::new(ENTRIES))?;
        uring.submitter().register_eventfd(signal)?;
        let ring = Ring::with_driver(Driver::Uring(Box::new(RefCell::new(uring))));
        ring.set_eventfd_enabled(false);
        Ok(ring)
    }

    /// Creates an epoll-backed ring, which supports only [`Ring::ready`].
    pub(crate) fn on_epoll() -> io::Result<Rc<Ring>> {
        Ok(Ring::with_driver(Driver::Epoll(RefCell::new(Epoll::new()?))))
    }

    fn with_driver(driver: Driver) -> Rc<Ring> {
        Rc::new(Ring { driver, queued: RefCell::default(), slots: RefCell::default() })
    }

    pub(crate) fn is_io_uring(&self) -> bool {
        matches!(self.driver, Driver::Uring(_))
    }

    /// Sets whether completions signal the eventfd.
    pub(crate) fn set_eventfd_enabled(&self, enabled: bool) {
        let Driver::Uring(uring) = &self.driver else { return };
        let mut uring = uring.borrow_mut();
        if enabled { uring.completion().enable_eventfd() } else { uring.completion().disable_eventfd() }
    }

    /// Completes when the descriptor is ready for the poll(2) `events`, or has an error.
    pub(crate) fn ready(self: &Rc<Self>, descriptor: RawFd, events: libc::c_short) -> Operation {
        let Driver::Epoll(epoll) = &self.driver else {
            return self.enqueue(
                descriptor,
                opcode::PollAdd::new(Fd(descriptor), events as u32).build(),
                None,
            );
        };
        let slot = self.slots.borrow_mut().insert(Slot { state: State::Pending(None), resources: None });
        if let Err(errno) = epoll.borrow_mut().add(descriptor, slot, events as u32) {
            self.complete(slot as u64, -errno);
        }
        Operation { ring: Rc::clone(self), slot, descriptor }
    }

    /// Reads at a position, and returns the part of `buffer` that was filled.
    pub(crate) async fn read(
        self: &Rc<Self>,
        file: Rc<impl AsRawFd + 'static>,
        position: u64,
        mut buffer: IoBuf,
    ) -> io::Result<IoBuf> {
        let length = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let read = opcode::Read::new(Fd(file.as_raw_fd()), buffer.as_mut_ptr(), length).offset(position);
        let mut operation =
            self.enqueue(file.as_raw_fd(), read.build(), Some((file, Buffer::Target(buffer))));
        let filled = (&mut operation).await?;
        let resources = self.slots.borrow_mut()[operation.slot].resources.take();
        let Some((_, Buffer::Target(mut buffer))) = resources else { unreachable!("a read has a target") };
        Ok(buffer.split_to(filled))
    }

    /// Writes at a position. Completes with the number of bytes written.
    pub(crate) fn write(
        self: &Rc<Self>,
        file: Rc<impl AsRawFd + 'static>,
        position: u64,
        bytes: Bytes,
    ) -> Operation {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let write = opcode::Write::new(Fd(file.as_raw_fd()), bytes.as_ptr(), length).offset(position);
        self.enqueue(file.as_raw_fd(), write.build(), Some((file, Buffer::Source { _bytes: bytes })))
    }

    /// The equivalent of fdatasync(2).
    pub(crate) fn sync_data(self: &Rc<Self>, file: Rc<impl AsRawFd + 'static>) -> Operation {
        let sync = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC);
        self.enqueue(file.as_raw_fd(), sync.build(), Some((file, Buffer::None)))
    }

    fn enqueue(
        self: &Rc<Self>,
        descriptor: RawFd,
        entry: squeue::Entry,
        resources: Option<(Rc<dyn Any>, Buffer)>,
    ) -> Operation {
        assert!(self.is_io_uring(), "without io_uring, files use I/O threads");
        let slot = self.slots.borrow_mut().insert(Slot { state: State::Pending(None), resources });
        self.queued.borrow_mut().push_back(entry.user_data(slot as u64));
        Operation { ring: Rc::clone(self), slot, descriptor }
    }

    /// Submits queued entries, waits up to `timeout` for a completion, and wakes the completed operations.
    pub(crate) fn enter(&self, mut timeout: Duration) {
        let mut uring = match &self.driver {
            Driver::Uring(uring) => uring.borrow_mut(),
            Driver::Epoll(epoll) => {
                return epoll.borrow_mut().wait(timeout, |slot, result| self.complete(slot as u64, result));
            }
        };
        loop {
            let to_submit = self.fill_submission_queue(&mut uring);
            let is_drained = self.queued.borrow().is_empty();
            let entered = if is_drained && !timeout.is_zero() {
                uring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&Timespec::from(timeout)))
            } else {
                // SAFETY: no argument is passed, and the entries are valid; see `fill_submission_queue`.
                unsafe {
                    uring.submitter().enter::<libc::sigset_t>(
                        to_submit,
                        0,
                        EnterFlags::GETEVENTS.bits(),
                        None,
                    )
                }
            };
            if let Err(error) = entered {
                let transient_errors = [libc::ETIME, libc::EINTR, libc::EBUSY, libc::EAGAIN].map(Some);
                assert!(transient_errors.contains(&error.raw_os_error()), "io_uring_enter failed: {error}");
            }
            let completions = uring.completion();
            let count = completions.len();
            completions.for_each(|result| self.complete(result.user_data(), result.result()));
            let submission = uring.submission();
            if is_drained
                && submission.is_empty()
                && !has_more_completions(count, submission.taskrun() || submission.cq_overflow())
            {
                return;
            }
            timeout = Duration::ZERO;
        }
    }

    /// Moves as many queued entries as fit into the submission queue, and returns its length.
    fn fill_submission_queue(&self, uring: &mut IoUring) -> u32 {
        let (mut queued, mut submission) = (self.queued.borrow_mut(), uring.submission());
        // SAFETY: an entry refers only to the buffer in its slot, which stays there until completion or is
        // leaked.
        while queued.pop_front_if(|entry| unsafe { submission.push(entry) }.is_ok()).is_some() {}
        submission.len() as u32
    }

    fn complete(&self, user_data: u64, result: i32) {
        if user_data == IGNORED_USER_DATA {
            return;
        }
        let (slot, mut slots) = (user_data as usize, self.slots.borrow_mut());
        match std::mem::replace(&mut slots[slot].state, State::Completed(result)) {
            State::Pending(waker) => waker.into_iter().for_each(Waker::wake),
            State::Abandoned => drop(slots.remove(slot)),
            State::Completed(_) => unreachable!("an operation has one result"),
        }
    }

    /// Wakes the tasks of all pending operations.
    pub(crate) fn wake_all(&self) {
        for (_, slot) in self.slots.borrow_mut().iter_mut() {
            if let State::Pending(waker) = &mut slot.state {
                waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    pub(crate) fn has_file_io_in_flight(&self) -> bool {
        let is_in_flight =
            |slot: &Slot| slot.resources.is_some() && !matches!(slot.state, State::Completed(_));
        self.slots.borrow().iter().any(|(_, slot)| is_in_flight(slot))
    }
}

/// Whether to enter the ring again for more completions.
///
/// The kernel posts a limited number per call, and sets a flag for the rest without signaling them. The flag
/// can also stay set spuriously until the next completion, so it counts only if the last call returned
/// completions.
fn has_more_completions(reaped: usize, is_flagged: bool) -> bool {
    is_flagged && reaped > 0
}

impl Drop for Ring {
    fn drop(&mut self) {
        // After a panic the kernel may still use these buffers.
        self.slots.get_mut().drain().for_each(|slot| std::mem::forget(slot.resources));
    }
}

impl Future for Operation {
    type Output = io::Result<usize>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.ring.slots.borrow_mut()[self.slot].state {
            State::Completed(result) => {
                return Poll::Ready(
                    usize::try_from(*result).map_err(|_| io::Error::from_raw_os_error(-*result)),
                );
            }
            State::Pending(Some(waker)) => waker.clone_from(cx.waker()),
            state => *state = State::Pending(Some(cx.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut slots = self.ring.slots.borrow_mut();
        let slot = &mut slots[self.slot];
        if let State::Completed(_) = std::mem::replace(&mut slot.state, State::Abandoned) {
            slots.remove(self.slot);
        } else if let Driver::Epoll(epoll) = &self.ring.driver {
            epoll.borrow_mut().remove(self.descriptor, self.slot);
            slots.remove(self.slot);
        } else if slot.resources.is_none() {
            // A pending poll keeps the socket open. Any operation that reuses the slot is queued after this
            // removal.
            let remove = opcode::PollRemove::new(self.slot as u64);
            self.ring.queued.borrow_mut().push_back(remove.build().user_data(IGNORED_USER_DATA));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spurious_taskrun_flag_does_not_cause_a_busy_loop() {
        assert!(has_more_completions(20, true));
        assert!(!has_more_completions(0, true) && !has_more_completions(20, false));
    }
}
