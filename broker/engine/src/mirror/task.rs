//! Tasks that end with their owner.

use futures::FutureExt;
use futures::future::{AbortHandle, LocalBoxFuture, abortable};

use super::MirrorHost;

/// A task that is canceled when this handle is dropped.
pub(super) struct Task(AbortHandle);

impl Task {
    pub(super) fn spawn(host: &impl MirrorHost, work: LocalBoxFuture<'static, ()>) -> Task {
        // The caller may have borrowed state that the task uses, and a task starts immediately.
        let (work, handle) = abortable(storage::wake::yield_now().then(|()| work));
        host.spawn(work.map(drop).boxed_local());
        Task(handle)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
