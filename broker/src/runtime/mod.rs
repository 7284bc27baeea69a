//! What a shard runs on: glommio, and a ring of its own beside it; nothing else in the broker names an executor option.
//!
//! - [`executor`]: one pinned executor per shard, with the options that avoid glommio's traps;
//! - `turns`: its tasks, and where it sleeps; `ring`, `timer`: what they wait for;
//! - `tcp`, [`disk`]: sockets and files on that ring;
//! - [`launch`]: executors that are sure to start;
//! - [`cores`]: which cores exist and may be used;
//! - [`uring`]: whether this system allows io_uring, and what to do if not;
//! - [`probe`]: makes glommio see that disks are not pollable, before it gets it wrong;
//! - [`guard`]: the thread that wakes a shard which sleeps although it has work;
//! - [`background`]: heavy work on idle-priority threads;
//! - [`inbox`]: wakes between shards;
//! - [`limits`]: what the system allows the process; [`cgroup`]: what its control groups do;
//! - [`descriptors`]: who gets the file descriptors that there are;
//! - [`allocator`], `small_blocks`: where memory comes from;
//! - [`clock`]: the clocks, and which of them is for what;
//! - [`memory`]: how malloc is set up, how much memory there is.

pub mod allocator;
pub mod background;
pub mod cgroup;
pub mod clock;
pub mod cores;
pub mod descriptors;
pub mod disk;
pub mod executor;
pub mod guard;
pub mod inbox;
pub mod launch;
pub mod limits;
pub mod memory;
mod nudge;
pub mod probe;
mod ring;
mod small_blocks;
mod tcp;
#[cfg(test)]
mod tests;
mod timer;
mod turns;
pub mod uring;

use std::future::Future;
use std::task::Poll;
use std::time::Duration;

use uuid::Uuid;

pub use background::Background;
pub use executor::{ExecutorOptions, spawn_executor};
pub use guard::{Guard, Pulse};
pub use launch::ExecutorThread;
pub use tcp::{TcpListener, TcpStream};
pub use timer::Timer;
use turns::with_glommio;

/// Makes every panic end the process: a broken invariant on one shard is not survived by the others. Call it first thing in `main`.
pub fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Starts a task on this thread's executor; it runs until its first wait at once, and to its end without anybody awaiting it.
pub fn spawn<F: Future<Output = ()> + 'static>(future: F) {
    turns::current().spawn(future).detach();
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

/// Uniform bits from the system's generator.
pub fn random_bits() -> u64 {
    // The six fixed bits of a version 4 UUID meet random ones.
    let (high, low) = Uuid::new_v4().as_u64_pair();
    high.rotate_left(20) ^ low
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
