//! Reliable startup of executors.
//!
//! If a thread is descheduled for longer than the preemption timer between the executor's first poll of its
//! ring and its first task, glommio parks before anything has run (see glommio's `run_task_queues`). No task
//! exists yet for a timer or a message to wake, so only a signal helps.

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use glommio::{GlommioError, LocalExecutorBuilder};

use crate::interrupt::{self, ThreadInterrupter};

/// The interval at which an executor is interrupted until it has started.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(5);

/// A thread that runs an executor.
#[derive(Debug)]
pub struct ExecutorThread<T>(JoinHandle<io::Result<T>>);

impl<T> ExecutorThread<T> {
    /// Waits for the thread to exit, and returns the output of its future.
    pub fn join(self) -> io::Result<T> {
        self.0.join().unwrap_or_else(|_| Err(io::Error::other("the executor thread panicked")))
    }
}

/// Starts a thread for `executor`, which calls its argument once it is running. An error before that is
/// returned here, and not by `join`.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    executor: impl FnOnce(&dyn Fn()) -> io::Result<T> + Send + 'static,
) -> io::Result<ExecutorThread<T>> {
    let (started_sender, started_receiver) = mpsc::channel();
    let thread =
        Builder::new().name(name.to_owned()).spawn(move || executor(&|| _ = started_sender.send(())))?;
    match started_receiver.recv() {
        Ok(()) => Ok(ExecutorThread(thread)),
        Err(mpsc::RecvError) => {
            let result = ExecutorThread(thread).join();
            Err(result.err().unwrap_or_else(|| io::Error::other("the executor did not start")))
        }
    }
}

/// Runs `future` on an executor of this thread.
pub(crate) fn run<T>(builder: LocalExecutorBuilder, future: impl Future<Output = T>) -> io::Result<T> {
    let to_io_error = |error: GlommioError<()>| io::Error::other(error.to_string());
    let executor = builder.make().map_err(to_io_error)?;
    let watchdog = StartupWatchdog::for_current_thread()?;
    Ok(executor.run(async {
        drop(watchdog);
        future.await
    }))
}

/// Wakes this thread's executor at each of the given periods, which resumes ready tasks after a lost wakeup.
/// If the lost wakeup is a heartbeat's own, its timer is not rearmed, so a slower heartbeat is needed as a
/// backup.
pub(crate) fn spawn_heartbeats(periods: impl IntoIterator<Item = Duration>) {
    for period in periods {
        glommio::spawn_local(async move {
            loop {
                glommio::timer::sleep(period).await;
            }
        })
        .detach();
    }
}

/// Periodically interrupts the thread that created it, until it is dropped.
struct StartupWatchdog {
    has_started: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StartupWatchdog {
    fn for_current_thread() -> io::Result<StartupWatchdog> {
        interrupt::install()?;
        let interrupter = ThreadInterrupter::default();
        interrupter.register_current_thread();
        let has_started = Arc::new(AtomicBool::new(false));
        let thread = Builder::new().name("start-watchdog".to_owned()).spawn({
            let has_started = has_started.clone();
            move || {
                while !has_started.load(Ordering::Relaxed) {
                    std::thread::park_timeout(INTERRUPT_INTERVAL);
                    interrupter.interrupt();
                }
            }
        })?;
        Ok(StartupWatchdog { has_started, thread: Some(thread) })
    }
}

impl Drop for StartupWatchdog {
    fn drop(&mut self) {
        self.has_started.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use glommio::Placement;

    #[test]
    fn an_executor_starts_even_if_preempted_before_its_first_task() {
        // This timer often expires before the first task. Without the signal, some of these executors never
        // start.
        for _ in 0..50 {
            let builder = LocalExecutorBuilder::new(Placement::Unbound)
                .preempt_timer(Duration::from_micros(20))
                .io_memory(64 * 1024);
            let thread = std::thread::spawn(|| run(builder, async { 7 }));
            assert_eq!(thread.join().expect("no panic").expect("the executor started"), 7);
        }
    }
}
