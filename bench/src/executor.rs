//! Executors that are pinned to cores, and timeouts that support busy-polling.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use broker_runtime::{EventLoopKind, ExecutorOptions, ExecutorThread, Timer, spawn_executor, uring};

use crate::error::BenchError;
use crate::sys;

thread_local! {
    static IS_SPINNING: Cell<bool> = const { Cell::new(false) };
}

/// Whether the tasks of this executor busy-poll. They then poll sockets and deadlines directly, because going
/// through the executor's ring would cost more than the wake-up that spinning avoids.
pub(crate) fn is_spinning() -> bool {
    IS_SPINNING.get()
}

/// The cores that this process may use, ascending.
pub(crate) fn allowed_cores() -> Result<Vec<usize>, BenchError> {
    sys::allowed_cores()
        .map_err(|source| BenchError::Limit { name: "the available CPU cores".to_owned(), source })
}

/// Validates the requested cores. Defaults to the last core that this process may use.
pub(crate) fn choose_cores(requested: Option<&[usize]>) -> Result<Vec<usize>, BenchError> {
    let allowed = allowed_cores()?;
    match requested {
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
pub(crate) fn spawn<F, T>(
    core: usize,
    spin: bool,
    task: impl FnOnce() -> F + Send + 'static,
) -> Result<ExecutorThread<T>, BenchError>
where
    F: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let event_loop = if uring::check().is_ok() { EventLoopKind::IoUring } else { EventLoopKind::Epoll };
    let options = ExecutorOptions {
        core: Some(core),
        name: "bench".into(),
        event_loop,
        may_fall_back: true,
        ..Default::default()
    };
    let start = move || {
        IS_SPINNING.set(spin);
        task()
    };
    spawn_executor(options, start).map_err(start_error)
}

/// Returns the output of `future`, or `None` if `timeout` expires first.
pub(crate) async fn with_timeout<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    let (mut future, mut timer) = (pin!(future), pin!(Timer::after(timeout)));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
        // A spinning task checks the clock instead, because every poll would re-arm the timer.
        Poll::Pending if is_spinning() && Instant::now() < deadline => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
        Poll::Pending if is_spinning() => Poll::Ready(None),
        Poll::Pending => timer.as_mut().poll(cx).map(|_| None),
    })
    .await
}

/// Runs `task` to completion on the current thread, for setup and cleanup.
pub(crate) fn run<T>(task: impl Future<Output = T> + 'static) -> Result<T, BenchError> {
    broker_runtime::block_on(task).map_err(start_error)
}

fn start_error(error: std::io::Error) -> BenchError {
    BenchError::Option(format!("cannot start an executor: {error}"))
}
