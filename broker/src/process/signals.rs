//! SIGTERM and SIGINT as events: the first asks for an orderly stop, the second ends the process at once.

use std::io;
use std::sync::mpsc;

use broker_server::shard::event::Event;

/// Blocks the signals in this thread and all that it will start; call it in `main` before any other thread exists.
pub fn block() -> io::Result<()> {
    let set = stop_signals();
    // SAFETY: the pointer is to a valid signal set; the old mask is not asked for.
    match unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut()) } {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Starts the thread that waits for the signals; [`block`] was called before.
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

/// Whether one of the blocked signals has arrived, before [`forward`] takes them.
pub(super) fn is_stop_pending() -> bool {
    let immediately = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the set and the timeout live through the call, and no details are asked for.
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
