//! Spawning, sleeping and timeouts on the current shard's executor.

use std::future::Future;
use std::task::Poll;
use std::time::Duration;

use crate::reactor::timer::Timer;
use crate::reactor::turns;

/// Starts a task on this thread's executor; it runs until its first wait at once, and to its end without anybody awaiting it.
pub fn spawn<F: Future<Output = ()> + 'static>(future: F) {
    turns::current().spawn(future).detach();
}

/// As [`spawn`], but the task can be awaited, and dropping it cancels it.
pub fn spawn_task<F: Future + 'static>(future: F) -> impl Future<Output = F::Output> {
    turns::current().spawn(future)
}

/// Waits until the task is polled once more, which it asks for: a request that is not at the front of its connection's queue is not polled
/// again before it gets there.
pub async fn wait_for_next_poll() {
    storage::wake::yield_now().await;
}

/// Lets the other tasks of this shard run.
pub async fn yield_now() {
    storage::wake::yield_now().await;
}

/// Waits on this thread's executor.
pub async fn sleep(duration: Duration) {
    Timer::after(duration).await;
}

/// The future's output, or `None` if it took longer than `limit`. Dropping the future must be harmless.
pub async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = std::pin::pin!(future);
    // A timer costs allocations, and most futures need none.
    if let Poll::Ready(output) = futures::poll!(future.as_mut()) {
        return Some(output);
    }
    let timer = std::pin::pin!(sleep(limit));
    match futures::future::select(future, timer).await {
        futures::future::Either::Left((output, _)) => Some(output),
        futures::future::Either::Right(_) => None,
    }
}
