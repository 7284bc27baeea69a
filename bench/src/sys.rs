//! System call wrappers: CPU affinity, thread CPU time, non-blocking receives, and buffers and preallocation
//! for direct I/O.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

/// The alignment of memory, position and length that direct I/O requires.
pub(crate) const DIRECT_ALIGN: usize = 4096;

/// Pins the calling thread to `core`.
pub(crate) fn pin_to_core(core: usize) -> io::Result<()> {
    // SAFETY: `cpu_set_t` is a plain bit set, for which all zeros is the empty set. CPU_SET stays in bounds
    // for cores below CPU_SETSIZE (asserted), and the kernel only reads the set during the call.
    let result = unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        assert!(core < libc::CPU_SETSIZE as usize, "core {core} cannot be named in a cpu_set_t");
        libc::CPU_SET(core, &mut set);
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The cores that this process may run on, ascending.
pub(crate) fn allowed_cores() -> io::Result<Vec<usize>> {
    // SAFETY: all zeros is a valid `cpu_set_t`, the kernel writes at most the given size, and all indexes are
    // below CPU_SETSIZE.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        if libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &mut set) != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok((0..libc::CPU_SETSIZE as usize).filter(|core| libc::CPU_ISSET(*core, &set)).collect())
    }
}

/// The CPU time of the calling thread.
pub(crate) fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one timespec, which lives for the duration of the call.
    let outcome = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
    assert_eq!(outcome, 0, "Linux has this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Reads from a socket without blocking, bypassing the executor. Fails with [`io::ErrorKind::WouldBlock`] if
/// no data is available.
pub(crate) fn try_receive(socket: RawFd, buffer: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the pointer and length come from a slice that is exclusively borrowed for the call. An invalid
    // descriptor only causes an error.
    let received =
        unsafe { libc::recv(socket, buffer.as_mut_ptr().cast(), buffer.len(), libc::MSG_DONTWAIT) };
    usize::try_from(received).map_err(|_| io::Error::last_os_error())
}

/// Preallocates a range of a file, which then reads as zeros.
pub(crate) fn preallocate(file: &File, position: u64, bytes: u64) -> io::Result<()> {
    let [position, bytes] = [position, bytes].map(|n| libc::off_t::try_from(n).map_err(io::Error::other));
    // SAFETY: the call takes no pointers, and the descriptor stays open during it.
    match unsafe { libc::posix_fallocate(file.as_raw_fd(), position?, bytes?) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Zeroed memory whose first byte lies on a [`DIRECT_ALIGN`] boundary.
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

impl AlignedBuffer {
    pub(crate) fn new(len: usize) -> AlignedBuffer {
        let memory = vec![0; len + DIRECT_ALIGN];
        let start = memory.as_ptr().align_offset(DIRECT_ALIGN);
        AlignedBuffer { memory, start, len }
    }

    pub(crate) fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.len]
    }

    pub(crate) fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_thread_may_run_on_its_core_only() {
        let core = *allowed_cores().expect("readable").last().expect("at least one core");
        let allowed = std::thread::spawn(move || {
            pin_to_core(core).expect("the core is allowed");
            allowed_cores().expect("readable")
        });
        assert_eq!(allowed.join().expect("no panic"), [core]);
    }

    #[test]
    fn buffers_for_direct_io_are_aligned() {
        let mut buffer = AlignedBuffer::new(8192);
        assert_eq!(buffer.as_ref().as_ptr() as usize % DIRECT_ALIGN, 0);
        assert_eq!(buffer.as_mut().len(), 8192);
    }
}
