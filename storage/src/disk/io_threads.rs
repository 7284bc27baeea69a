//! A pool of threads for blocking file operations. Threads start on demand, with the CPU affinity of the
//! shard that needs them.

use futures::channel::oneshot;
use std::{
    collections::VecDeque,
    fmt, io,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// A thread that has been idle for this long exits, unless it is the last one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool whose jobs start in submission order. Dropping the pool waits for all jobs.
pub(super) struct IoThreads {
    shared: Arc<Shared>,
    threads_max: usize,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    job_queued: Condvar,
    thread_exited: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    threads: usize,
    idle_threads: usize,
    is_closed: bool,
}

impl IoThreads {
    /// Starts the first thread.
    pub(crate) fn start(threads_max: usize) -> io::Result<Self> {
        let pool = Self { shared: Arc::default(), threads_max };
        pool.add_thread(&mut pool.shared.lock())?;
        Ok(pool)
    }

    /// Runs `work` to completion, even if the future is dropped after its first poll.
    pub(crate) async fn run<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        let (sender, result) = oneshot::channel();
        self.submit(Box::new(move || drop(sender.send(work()))));
        result.await.expect("file operations do not panic")
    }

    fn submit(&self, job: Job) {
        let mut state = self.shared.lock();
        state.queue.push_back(job);
        if state.queue.len() > state.idle_threads && state.threads < self.threads_max {
            // At the process's thread limit, the job waits for an existing thread.
            let _ = self.add_thread(&mut state);
        }
        drop(state);
        self.shared.job_queued.notify_one();
    }

    fn add_thread(&self, state: &mut State) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        thread::Builder::new().name("disk-io".to_owned()).spawn(move || shared.work())?;
        state.threads += 1;
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        let (mut state, mut timed_out) = (self.lock(), false);
        loop {
            if let Some(job) = state.queue.pop_front() {
                drop(state);
                job();
                (state, timed_out) = (self.lock(), false);
            } else if state.is_closed || timed_out && state.threads > 1 {
                state.threads -= 1;
                return self.thread_exited.notify_all();
            } else {
                state.idle_threads += 1;
                let (woken, wait) =
                    self.job_queued.wait_timeout(state, IDLE_TIMEOUT).unwrap_or_else(PoisonError::into_inner);
                (state, timed_out) = (woken, wait.timed_out());
                state.idle_threads -= 1;
            }
        }
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.is_closed = true;
        self.shared.job_queued.notify_all();
        if !thread::panicking() {
            drop(self.shared.thread_exited.wait_while(state, |state| state.threads > 0));
        }
    }
}

impl fmt::Debug for IoThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IoThreads").field("threads_max", &self.threads_max).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Barrier, mpsc};

    #[test]
    fn blocked_jobs_run_concurrently_up_to_the_limit() {
        let (pool, barrier) = (IoThreads::start(4).unwrap(), Arc::new(Barrier::new(4)));
        let (sender, done) = mpsc::channel();
        for _ in 0..12 {
            let (barrier, sender) = (barrier.clone(), sender.clone());
            pool.submit(Box::new(move || sender.send(barrier.wait().is_leader()).unwrap()));
        }
        assert_eq!(done.iter().take(12).filter(|is_leader| *is_leader).count(), 3);
        assert_eq!(pool.shared.lock().threads, 4);
    }

    #[test]
    fn a_single_thread_runs_jobs_in_order_and_drop_waits_for_them() {
        let (pool, (sender, done)) = (IoThreads::start(1).unwrap(), mpsc::channel());
        for job in 0..100 {
            let sender = sender.clone();
            pool.submit(Box::new(move || sender.send(job).unwrap()));
        }
        drop(pool);
        assert!(done.try_iter().eq(0..100));
    }
}
