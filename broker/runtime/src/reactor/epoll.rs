//! Socket readiness by epoll, with the one-shot semantics of io_uring's poll operation.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use ahash::AHashMap;

/// Events per `epoll_wait` call.
const EVENTS: usize = 256;
/// The events that epoll reports whether or not they were requested.
const ERROR_EVENTS: u32 = (libc::EPOLLERR | libc::EPOLLHUP) as u32;

pub(super) struct Epoll {
    descriptor: OwnedFd,
    /// The registrations by descriptor. An entry is reused by the next socket with the same descriptor, so
    /// that a wait does not allocate.
    interests: AHashMap<RawFd, Interest>,
}

#[derive(Default)]
struct Interest {
    /// The slot of each waiting operation, and its events.
    waiters: Vec<(usize, u32)>,
    /// Identifies the current registration. An old registration outlives its descriptor while a duplicate is
    /// open, and its event must not reach the next socket with that number.
    generation: u32,
}

impl Epoll {
    pub(crate) fn new() -> io::Result<Epoll> {
        // SAFETY: the call takes no pointers.
        let descriptor = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
        if descriptor < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is new, and has no other owner.
        Ok(Epoll { descriptor: unsafe { OwnedFd::from_raw_fd(descriptor) }, interests: AHashMap::new() })
    }

    /// Makes `slot` wait for `events`. The error is an errno.
    pub(crate) fn add(&mut self, socket: RawFd, slot: usize, events: u32) -> Result<(), i32> {
        let interest = self.interests.entry(socket).or_default();
        interest.waiters.push((slot, events));
        interest.arm(&self.descriptor, socket).inspect_err(|_| self.remove(socket, slot))
    }

    /// Cancels a wait. The registration stays armed, and its event is ignored.
    pub(crate) fn remove(&mut self, socket: RawFd, slot: usize) {
        if let Some(interest) = self.interests.get_mut(&socket) {
            interest.waiters.retain(|(waiter, _)| *waiter != slot);
        }
    }

    /// Waits for at most `timeout`, and calls `complete` with each slot that is ready and its events or
    /// negated errno.
    pub(crate) fn wait(&mut self, timeout: Duration, mut complete: impl FnMut(usize, i32)) {
        let mut timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        if timeout_ms == 0 && !timeout.is_zero() && !self.is_ready_within(timeout) {
            return;
        }
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS];
        loop {
            // SAFETY: `events` holds `EVENTS` entries.
            let count = unsafe {
                libc::epoll_wait(self.descriptor.as_raw_fd(), events.as_mut_ptr(), EVENTS as i32, timeout_ms)
            };
            let Ok(count) = usize::try_from(count) else {
                let error = io::Error::last_os_error();
                return assert!(error.kind() == io::ErrorKind::Interrupted, "epoll_wait failed: {error}");
            };
            events[..count].iter().for_each(|event| self.dispatch(event.u64, event.events, &mut complete));
            if count < EVENTS {
                return;
            }
            timeout_ms = 0;
        }
    }

    /// Handles timeouts below the millisecond resolution of `epoll_wait`. Older kernels and seccomp profiles
    /// lack `epoll_pwait2`.
    fn is_ready_within(&self, timeout: Duration) -> bool {
        let mut polled = libc::pollfd { fd: self.descriptor.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let timeout = libc::timespec { tv_sec: 0, tv_nsec: timeout.subsec_nanos().into() };
        // SAFETY: both structures outlive the call.
        unsafe { libc::ppoll(&mut polled, 1, &timeout, std::ptr::null()) != 0 }
    }

    fn dispatch(&mut self, token: u64, events: u32, complete: &mut impl FnMut(usize, i32)) {
        let (socket, generation) = (token as RawFd, (token >> 32) as u32);
        let current = self.interests.get_mut(&socket).filter(|interest| interest.generation == generation);
        let Some(interest) = current else { return };
        for (slot, _) in interest.waiters.extract_if(.., |(_, wanted)| events & (*wanted | ERROR_EVENTS) != 0)
        {
            complete(slot, events as i32);
        }
        if !interest.waiters.is_empty()
            && let Err(errno) = interest.arm(&self.descriptor, socket)
        {
            interest.waiters.drain(..).for_each(|(slot, _)| complete(slot, -errno));
        }
    }
}

impl Interest {
    fn arm(&mut self, epoll: &OwnedFd, socket: RawFd) -> Result<(), i32> {
        let generation = self.generation.wrapping_add(1);
        let mut event = libc::epoll_event {
            events: self.waiters.iter().fold(libc::EPOLLONESHOT as u32, |all, (_, events)| all | events),
            u64: u64::from(generation) << 32 | socket as u64,
        };
        // SAFETY: `event` outlives the call.
        let mut control =
            |operation| match unsafe { libc::epoll_ctl(epoll.as_raw_fd(), operation, socket, &mut event) } {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO)),
            };
        match control(libc::EPOLL_CTL_MOD) {
            Err(libc::ENOENT) => control(libc::EPOLL_CTL_ADD)?,
            outcome => outcome?,
        }
        self.generation = generation;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn ready(epoll: &mut Epoll) -> Vec<usize> {
        let mut slots = Vec::new();
        epoll.wait(Duration::ZERO, |slot, _| slots.push(slot));
        slots
    }

    #[test]
    fn a_reader_and_a_writer_of_one_socket_complete_separately_and_once() {
        let (mut epoll, (local, mut peer)) = (Epoll::new().unwrap(), UnixStream::pair().unwrap());
        epoll.add(local.as_raw_fd(), 1, libc::EPOLLIN as u32).unwrap();
        epoll.add(local.as_raw_fd(), 2, libc::EPOLLOUT as u32).unwrap();
        assert_eq!(ready(&mut epoll), [2]);
        peer.write_all(&[0]).unwrap();
        assert_eq!(ready(&mut epoll), [1]);
        assert!(ready(&mut epoll).is_empty());
    }

    #[test]
    fn a_moved_socket_does_not_wake_the_socket_that_reuses_its_descriptor() {
        let (mut epoll, (old, mut old_peer)) = (Epoll::new().unwrap(), UnixStream::pair().unwrap());
        let (fd, _moved, (new, mut new_peer)) =
            (old.as_raw_fd(), old.try_clone(), UnixStream::pair().unwrap());
        epoll.add(fd, 1, libc::EPOLLIN as u32).unwrap();
        epoll.remove(fd, 1);
        // SAFETY: `old` owns the descriptor before and after the call.
        assert_eq!(unsafe { libc::dup2(new.as_raw_fd(), fd) }, fd);
        epoll.add(fd, 2, libc::EPOLLIN as u32).unwrap();
        old_peer.write_all(&[0]).unwrap();
        assert!(ready(&mut epoll).is_empty());
        new_peer.write_all(&[0]).unwrap();
        assert_eq!(ready(&mut epoll), [2]);
    }
}
