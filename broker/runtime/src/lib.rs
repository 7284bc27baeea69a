//! The runtime of a shard: glommio plus a separate io_uring ring, or epoll as a fallback. Elsewhere in the
//! broker, only the disk layer of `storage` uses glommio's executor.
//!
//! - `executor`: one pinned executor per shard; `launch`: starts executors reliably; `watchdog`, `interrupt`:
//!   wake an executor that parks with work pending;
//! - `reactor`: a shard's event loop, ring and timers; `task`: spawn, sleep and timeout;
//! - `tcp`, `disk`: sockets and files on that ring; `probe`: disables polled disk I/O; `uring`: checks at
//!   startup that io_uring is available;
//! - `mesh`: calls between shards; `inbox`: wakeups between them; `placement`: shard ids;
//! - `background`: long computations on low-priority threads;
//! - `allocator`, `small_blocks`, `memory`: memory allocation; `budget`: a shard's memory for requests in
//!   flight;
//! - `cores`, `cgroup`, `limits`, `descriptors`: the resources that the process may use;
//! - `clock`: monotonic time and the wall clock;
//! - `metrics`: counters, histograms and the Prometheus text format;
//! - `recent`: a bounded map for keys that clients choose.

mod allocator;
mod background;
pub mod budget;
pub mod cgroup;
pub mod clock;
pub mod cores;
pub mod descriptors;
pub mod disk;
mod executor;
mod inbox;
mod interrupt;
mod launch;
pub mod limits;
pub mod memory;
pub mod mesh;
pub mod metrics;
pub mod placement;
pub mod probe;
mod reactor;
mod recent;
mod small_blocks;
mod task;
mod tcp;
#[cfg(test)]
mod tests;
pub mod uring;
mod watchdog;

use uuid::Uuid;

pub use allocator::Allocator;
pub use background::Background;
pub use executor::{EventLoopKind, ExecutorOptions, block_on, spawn_executor};
pub use launch::ExecutorThread;
pub use reactor::timer::Timer;
pub use recent::RecentMap;
pub use task::{join_all, sleep, spawn, spawn_boxed, spawn_task, timeout, wait_for_next_poll, yield_now};
pub use tcp::{TcpListener, TcpStream};
pub use watchdog::InFlight;
pub use watchdog::{ProgressSignal, ShardWatchdog};

/// Makes every panic abort the process, so that no shard outlives a broken invariant on another. Call it at
/// the start of `main`.
pub fn abort_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        std::process::abort();
    }));
}

/// Returns uniformly distributed bits from the system's random number generator.
pub fn random_bits() -> u64 {
    // The rotation XORs the six fixed bits of a version 4 UUID with random ones.
    let (high, low) = Uuid::new_v4().as_u64_pair();
    high.rotate_left(20) ^ low
}
pub use small_blocks::enable_on_this_thread as enable_small_blocks;
