//! A no-op signal that interrupts a thread's blocking system call.
//!
//! A thread that sleeps in its ring returns with `EINTR` and checks for work, even if earlier wakeups were
//! lost. The signal has no effect on a running thread.

use std::io;
use std::sync::atomic::{AtomicI32, Ordering};

/// The interrupting signal. SIGURG is ignored by default, and no library uses it in a way that affects the
/// broker.
const SIGNAL: libc::c_int = libc::SIGURG;

extern "C" fn do_nothing(_signal: libc::c_int) {}

/// Installs the handler, so that the signal interrupts instead of being ignored. Idempotent.
pub(crate) fn install() -> io::Result<()> {
    // SAFETY: the structure is plain data, initialized as sigaction requires. The empty handler is
    // async-signal-safe.
    let outcome = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = do_nothing as extern "C" fn(libc::c_int) as libc::sighandler_t;
        libc::sigemptyset(&mut action.sa_mask);
        // No SA_RESTART, because the wait must end.
        libc::sigaction(SIGNAL, &action, std::ptr::null_mut())
    };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Interrupts a thread that has registered itself.
#[derive(Debug, Default)]
pub(crate) struct ThreadInterrupter {
    /// The kernel thread id, or 0 before registration.
    id: AtomicI32,
}

impl ThreadInterrupter {
    pub(crate) fn register_current_thread(&self) {
        // SAFETY: gettid has no preconditions.
        self.id.store(unsafe { libc::gettid() }, Ordering::Relaxed);
    }

    /// Interrupts the thread's wait. Harmless after the thread has exited: at worst, another thread of this
    /// process is interrupted.
    pub(crate) fn interrupt(&self) {
        let id = self.id.load(Ordering::Relaxed);
        if id != 0 {
            // SAFETY: tgkill takes plain numbers and signals threads of this process only; the handler is
            // harmless everywhere.
            unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), id, SIGNAL) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn a_thread_that_waits_in_the_kernel_is_interrupted() {
        install().expect("a handler");
        let thread: Arc<ThreadInterrupter> = Arc::default();
        let waiting = std::thread::spawn({
            let thread = thread.clone();
            move || {
                thread.register_current_thread();
                // SAFETY: no descriptors are given, so none is read; it waits for a signal.
                let outcome = unsafe { libc::poll(std::ptr::null_mut(), 0, -1) };
                (outcome, io::Error::last_os_error().kind())
            }
        });
        while !waiting.is_finished() {
            thread.interrupt();
            std::thread::yield_now();
        }
        assert_eq!(waiting.join().expect("no panic"), (-1, io::ErrorKind::Interrupted));
    }
}
