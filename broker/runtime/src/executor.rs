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
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use glommio::{LocalExecutorBuilder, Placement, PoolPlacement};

use crate::launch::{self, ExecutorThread};
use crate::reactor::turns::{self, Turns};

const LOGGER: &str = "broker::runtime::executor";

/// The kernel interface that an executor waits in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventLoop {
    /// glommio and the shard's own ring.
    IoUring,
    /// epoll for sockets, and I/O threads for files.
    Epoll,
}

impl EventLoop {
    /// That of this thread's executor.
    pub fn current() -> EventLoop {
        if turns::current().ring.is_io_uring() { EventLoop::IoUring } else { EventLoop::Epoll }
    }

    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            EventLoop::IoUring => "io_uring",
            EventLoop::Epoll => "epoll",
        }
    }
}

/// What differs between executors; everything else is decided here.
#[derive(Debug, Clone)]
pub struct ExecutorOptions {
    /// The core to pin to; `None` leaves the thread to the scheduler (tests).
    pub core: Option<usize>,
    /// Name of the thread.
    pub name: String,
    /// The preferred event loop.
    pub event_loop: EventLoop,
    /// Whether to use epoll if io_uring cannot be set up. All rings of a user share one locked memory limit.
    pub may_fall_back: bool,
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
            event_loop: EventLoop::IoUring,
            may_fall_back: false,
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
    launch::spawn(&options.name.clone(), move |running| {
        let mut start = Some(start);
        let mut run = |turns: Rc<Turns>| {
            let start = start.take().expect("only one event loop starts");
            crate::small_blocks::keep_on_this_thread();
            running();
            turns.run(options.spin_before_park, async { start().await })
        };
        if options.event_loop == EventLoop::IoUring {
            let on_glommio = launch::run(glommio_builder(&options), async {
                launch::beat(HEARTBEATS);
                let outcome = run(Turns::new(options.defers_results)?).await;
                drain_blocking_thread().await;
                Ok(outcome)
            });
            match on_glommio.flatten() {
                Err(error) if options.may_fall_back => broker_log::warn!(
                    thread = options.name,
                    %error,
                    "cannot set up io_uring, so this thread uses epoll; raise the locked memory limit (ulimit -l)"
                ),
                outcome => return outcome,
            }
        }
        if let Some(Err(error)) = options.core.map(crate::cores::pin_this_thread) {
            broker_log::warn!(thread = options.name, %error, "sched_setaffinity failed, so this thread is not pinned to its core");
        }
        Ok(run(Turns::on_epoll()?).now_or_never().expect("only glommio suspends the event loop"))
    })
}

/// Runs `future` on this thread, on epoll.
pub fn block_on<F: Future + 'static>(future: F) -> io::Result<F::Output> {
    Ok(Turns::on_epoll()?
        .run(Duration::ZERO, future)
        .now_or_never()
        .expect("only glommio suspends the event loop"))
}

/// glommio's blocking thread panics if an operation completes after its executor is dropped. There is one such thread, and it works in order.
async fn drain_blocking_thread() {
    glommio::executor().spawn_blocking(|| ()).await;
}

fn glommio_builder(options: &ExecutorOptions) -> LocalExecutorBuilder {
    LocalExecutorBuilder::new(options.core.map_or(Placement::Unbound, Placement::Fixed))
        .preempt_timer(options.preempt_timer)
        .io_memory(IO_MEMORY_BYTES)
        // The thread for rename, truncate and unlink must not compete with the pinned shard.
        .blocking_thread_pool_placement(PoolPlacement::Unbound(1))
}
