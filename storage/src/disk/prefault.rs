//! A thread that prepares large buffers in advance. The first use of their pages can take milliseconds.

use std::io;
use std::sync::mpsc::{self, SyncSender};

/// Not SCHED_IDLE, with which a killed process needs seconds to exit on busy cores.
const NICE: i32 = 10;

/// A thread that runs jobs at low priority, and exits when this handle is dropped.
pub(super) struct PrefaultThread(SyncSender<Box<dyn FnOnce() + Send>>);

impl PrefaultThread {
    pub(crate) fn start() -> io::Result<Self> {
        let (sender, jobs) = mpsc::sync_channel::<Box<dyn FnOnce() + Send>>(1);
        std::thread::Builder::new().name("prefault".to_owned()).spawn(move || {
            // SAFETY: the call takes no pointers. If it fails, the thread keeps its priority.
            unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
            jobs.into_iter().for_each(|job| job());
        })?;
        Ok(PrefaultThread(sender))
    }

    /// Queues `job`, or drops it if another job is already queued.
    pub(crate) fn offer(&self, job: impl FnOnce() + Send + 'static) {
        drop(self.0.try_send(Box::new(job)));
    }
}
