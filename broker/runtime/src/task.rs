//! Spawning, sleeping and timeouts on the current shard's executor.

use std::future::Future;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures::future::{LocalBoxFuture, maybe_done};

use crate::reactor::event_loop;
use crate::reactor::timer::Timer;

/// Spawns a detached task on this thread's executor, and polls it once immediately.
pub fn spawn<F: Future<Output = ()> + 'static>(future: F) {
    spawn_boxed(Box::pin(future));
}

/// Like [`spawn`]. With a single future type, the task machinery is compiled only once.
pub fn spawn_boxed(future: LocalBoxFuture<'static, ()>) {
    event_loop::current().spawn(future).detach();
}

/// Like `futures::future::join_all`, but avoids its 15 KB of code per future type by boxing each future. The
/// allocations make it unsuitable for the produce and fetch paths.
pub fn join_all<'a, F: Future + 'a>(
    futures: impl IntoIterator<Item = F>,
) -> LocalBoxFuture<'a, Vec<F::Output>> {
    let mut all: Vec<_> = futures.into_iter().map(|future| Box::pin(maybe_done(future))).collect();
    Box::pin(async move {
        complete(all.iter_mut().map(|entry| entry.as_mut() as _).collect()).await;
        all.iter_mut().map(|entry| entry.as_mut().take_output().expect("all are complete")).collect()
    })
}

fn complete<'a>(all: Vec<Pin<&'a mut (dyn Future<Output = ()> + 'a)>>) -> LocalBoxFuture<'a, Vec<()>> {
    Box::pin(futures::future::join_all(all))
}

/// Like [`spawn`], but the task can be awaited, and dropping it cancels it.
pub fn spawn_task<F: Future + 'static>(future: F) -> impl Future<Output = F::Output> {
    event_loop::current().spawn(future)
}

/// Wakes the task and returns `Pending` once. In a request handler, this waits until the request reaches the
/// front of its connection's queue, because it is not polled again before then.
pub async fn wait_for_next_poll() {
    storage::wake::yield_now().await;
}

/// Lets the other tasks of this shard run.
pub async fn yield_now() {
    storage::wake::yield_now().await;
}

/// Sleeps on this thread's executor.
pub async fn sleep(duration: Duration) {
    Timer::after(duration).await;
}

/// Returns the future's output, or `None` if it takes longer than `limit`. The future must be cancel-safe.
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
