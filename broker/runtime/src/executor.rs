//! One pinned executor per shard. The options here are the cures for glommio's traps; see each comment.
//!
//! # What bounds a record that comes alone
//! The shard sleeps before such a record and wakes twice for it: when the request is there, and when the commit is on
//! disk. The disk's write and flush, and to wake cores, take most of that time. The broker's own code takes little.
//!
//! Tried, without gain:
//! - A shard that spins instead of sleeping keeps the core from the kernel's workers that complete a synced write: 6 ms
//!   instead of 0.4. So [`ExecutorOptions::spin_before_park`] is zero unless somebody asks for more.
//! - Scheduler slices of 0.1 ms for the shards, together with the ring's workers held on the shard's core, change
//!   neither the median nor the tail.

use std::future::Future;
use std::io;
use std::time::Duration;

use glommio::{LocalExecutorBuilder, Placement, PoolPlacement};

use crate::launch::{self, ExecutorThread};
use crate::reactor::turns::Turns;

/// What differs between executors; everything else is decided here.
#[derive(Debug, Clone)]
pub struct ExecutorOptions {
    /// The core to pin to; `None` leaves the thread to the scheduler (tests).
    pub core: Option<usize>,
    /// Name of the thread.
    pub name: String,
    /// How long to spin before sleeping; zero sleeps at once.
    pub spin_before_park: Duration,
    /// See `PREEMPT_TIMER`.
    pub preempt_timer: Duration,
    /// Whether the ring uses what Linux has from 6.1 on, where it can. Without it tests see what older kernels do.
    pub defers_results: bool,
}

/// The executor-wide preemption timer. glommio takes "preempted before anything ran" for "nothing to run" and parks although work is
/// ready. With a timer of 5 µs that happens within seconds; with 1 ms it happens several times a minute where other processes compete for
/// the core, because whoever is descheduled for longer than the timer finds it expired. A shard's tasks are short and yield by themselves,
/// so they need no shorter one than what makes this rare.
pub const PREEMPT_TIMER: Duration = Duration::from_millis(10);

/// The guard knows of a shard's work only what it is told. Whatever else sleeps with work at hand goes on at one of these beats.
const HEARTBEATS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(7)];

/// Pinned three times per executor, and ours are pools of their own: the smallest that glommio takes is enough.
const IO_MEMORY_BYTES: usize = 64 * 1024;

impl Default for ExecutorOptions {
    fn default() -> Self {
        ExecutorOptions {
            core: None,
            name: "shard".into(),
            spin_before_park: Duration::ZERO,
            preempt_timer: PREEMPT_TIMER,
            defers_results: true,
        }
    }
}

/// Starts a thread with an executor and runs the future that `start` makes on it. Task queues with `Latency` requirements must not be created
/// on it: they preempt so often that glommio parks with work at hand.
pub fn spawn_executor<G, F, T>(options: ExecutorOptions, start: G) -> io::Result<ExecutorThread<T>>
where
    G: FnOnce() -> F + Send + 'static,
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let placement = options.core.map_or(Placement::Unbound, Placement::Fixed);
    let builder = LocalExecutorBuilder::new(placement)
        .preempt_timer(options.preempt_timer)
        .io_memory(IO_MEMORY_BYTES)
        // The thread for rename, truncate and unlink must not compete with the pinned shard.
        .blocking_thread_pool_placement(PoolPlacement::Unbound(1));
    launch::spawn(&options.name, builder, move || {
        launch::beat(HEARTBEATS);
        crate::small_blocks::keep_on_this_thread();
        Ok(Turns::new(options.defers_results)?.run(options.spin_before_park, async { start().await }))
    })
}
