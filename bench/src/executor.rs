//! Executors that are pinned to cores, and timeouts that support busy-polling.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use broker_runtime::{EventLoop, ExecutorOptions, ExecutorThread, Timer, spawn_executor, uring};

use crate::error::BenchError;
use crate::sys;

thread_local! {
    static SPINS: Cell<bool> = const { Cell::new(false) };
}

/// Whether the tasks of this executor busy-poll. They then poll sockets and deadlines directly, because going
/// through the executor's ring would cost more than the wake-up that spinning avoids.
pub fn spins() -> bool {
    SPINS.get()
}

/// The cores that this process may use, ascending.
pub fn allowed_cores() -> Result<Vec<usize>, BenchError> {
    sys::allowed_cores()
        .map_err(|source| BenchError::Limit { what: "the available CPU cores".to_owned(), source })
}

/// Validates the requested cores. Defaults to the last core that this process may use.
pub fn choose_cores(asked: Option<&[usize]>) -> Result<Vec<usize>, BenchError> {
    let allowed = allowed_cores()?;
    match asked {
        None => Ok(allowed.last().into_iter().copied().collect()),
        Some(cores) => match cores.iter().find(|core| !allowed.contains(core)) {
            None => Ok(cores.to_vec()),
            Some(core) => Err(BenchError::Option(format!(
                "--cores: core {core} is not available to this process; available cores: {allowed:?}"
            ))),
        },
    }
}

/// Runs `task` on a new executor thread that is pinned to `core`.
///
/// With `spin` the thread busy-polls, which removes wake-up time from latencies but uses the whole core. If
/// that core handles the disk's interrupts (`/proc/interrupts`), each synced write of the broker waits for
/// the next scheduler tick: 8 ms instead of 0.4.
pub fn spawn<F, T>(
    core: usize,
    spin: bool,
    task: impl FnOnce() -> F + Send + 'static,
) -> Result<ExecutorThread<T>, BenchError>
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let event_loop = if uring::check().is_ok() { EventLoop::IoUring } else { EventLoop::Epoll };
    let options = ExecutorOptions {
        core: Some(core),
        name: "bench".into(),
        event_loop,
        may_fall_back: true,
        ..Default::default()
    };
    let start = move || {
        SPINS.set(spin);
        task()
    };
    spawn_executor(options, start).map_err(refused)
}

/// Returns the output of `future`, or `None` if `timeout` expires first.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let until = Instant::now() + limit;
    let (mut work, mut timer) = (pin!(work), pin!(Timer::after(limit)));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
        // A spinning task checks the clock instead, because every poll would re-arm the timer.
        Poll::Pending if spins() && Instant::now() < until => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
        Poll::Pending if spins() => Poll::Ready(None),
        Poll::Pending => timer.as_mut().poll(cx).map(|_| None),
    })
    .await
}

/// Runs `task` to completion on the current thread, for setup and cleanup.
pub fn run<T>(task: impl Future<Output = T> + 'static) -> Result<T, BenchError> {
    broker_runtime::block_on(task).map_err(refused)
}

fn refused(error: std::io::Error) -> BenchError {
    BenchError::Option(format!("cannot start an executor: {error}"))
}
