//! A thread that prepares large buffers while its core is idle. The first use of their pages can take
//! milliseconds.

use std::io;
use std::sync::mpsc::{self, SyncSender};

/// A thread that runs jobs at idle priority, and exits when this handle is dropped.
pub(super) struct IdleThread(SyncSender<Box<dyn FnOnce() + Send>>);

impl IdleThread {
    pub(crate) fn start() -> io::Result<Self> {
        let (sender, jobs) = mpsc::sync_channel::<Box<dyn FnOnce() + Send>>(1);
        std::thread::Builder::new().name("prefault".to_owned()).spawn(move || {
            // SAFETY: the call only reads the parameters. If it fails, the thread keeps its priority.
            unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) };
            jobs.into_iter().for_each(|job| job());
        })?;
        Ok(IdleThread(sender))
    }

    /// Queues `job`, or drops it if another job is already queued.
    pub(crate) fn offer(&self, job: impl FnOnce() + Send + 'static) {
        drop(self.0.try_send(Box::new(job)));
    }
}
