//! Handles SIGTERM and SIGINT: the first requests a graceful shutdown, and the second exits immediately.

use std::io;
use std::sync::mpsc;

use broker_server::shard::event::Event;

/// Blocks the signals in this thread and in the threads that it spawns. Must be called before any other
/// thread exists.
pub fn block() -> io::Result<()> {
    let set = stop_signals();
    // SAFETY: the pointer is to a valid signal set, and the pointer for the old mask may be null.
    match unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut()) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Starts the thread that turns the signals into events. [`block`] must have been called.
pub fn forward(events: mpsc::Sender<Event>) -> io::Result<()> {
    std::thread::Builder::new().name("signals".into()).spawn(move || {
        let first = wait();
        let _ = events.send(Event::Signal(first));
        let second = wait();
        eprintln!("received a second signal, exiting immediately");
        std::process::exit(128 + second);
    })?;
    Ok(())
}

/// Consumes a pending stop signal, and returns whether there was one. For use before [`forward`].
pub(super) fn take_stop_signal() -> bool {
    let immediately = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the set and the timeout outlive the call, and the `siginfo` pointer may be null.
    unsafe { libc::sigtimedwait(&stop_signals(), std::ptr::null_mut(), &immediately) > 0 }
}

fn wait() -> libc::c_int {
    let set = stop_signals();
    let mut signal = 0;
    loop {
        // SAFETY: both pointers are to valid values of their types.
        if unsafe { libc::sigwait(&set, &mut signal) } == 0 {
            return signal;
        }
    }
}

fn stop_signals() -> libc::sigset_t {
    // SAFETY: sigset_t is plain data; sigemptyset initialises it before anything reads it.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGTERM);
        libc::sigaddset(&mut set, libc::SIGINT);
        set
    }
}
