//! A pool of low-priority threads for long computations.
//!
//! A long computation on a shard delays the shard's other tasks until it yields. On these threads, it is
//! preempted when a shard wakes up, and gets about a tenth of a core that is never idle.
//!
//! SCHED_IDLE would starve them on such a core for seconds. That would delay logins, and also the exit of a
//! killed process, which holds its ports and locks until its last thread has run.

use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex, mpsc};

use tokio::sync::oneshot;

const LOGGER: &str = "broker::runtime::background";

enum Job {
    Run(Box<dyn FnOnce() + Send>),
    /// Terminates the thread that receives it.
    Exit,
}

const NICE: i32 = 10;

/// A handle to the pool. The threads exit when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct Background {
    jobs: mpsc::Sender<Job>,
    pool: Arc<Pool>,
}

/// State shared by the threads.
#[derive(Debug)]
struct Pool {
    queue: Mutex<mpsc::Receiver<Job>>,
    threads: Mutex<usize>,
}

impl Background {
    pub fn start(threads: usize) -> io::Result<Background> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let pool = Arc::new(Pool { queue: Mutex::new(queue), threads: Mutex::new(0) });
        let background = Background { jobs, pool };
        background.try_set_threads(threads)?;
        Ok(background)
    }

    /// Changes the number of threads. Surplus threads exit after the jobs that are already queued.
    pub fn set_threads(&self, threads: usize) {
        if let Err(error) = self.try_set_threads(threads) {
            broker_log::warn!(%error, threads, "cannot start a background thread");
        }
    }

    fn try_set_threads(&self, threads: usize) -> io::Result<()> {
        let mut running = self.pool.threads.lock().expect("nothing panics under the lock");
        while *running < threads.max(1) {
            let pool = self.pool.clone();
            let name = format!("background-{}", *running);
            std::thread::Builder::new().name(name).spawn(move || pool.run_worker())?;
            *running += 1;
        }
        while *running > threads.max(1) {
            self.send(Job::Exit);
            *running -= 1;
        }
        Ok(())
    }

    fn send(&self, job: Job) {
        self.jobs.send(job).expect("the queue lives as long as a handle does");
    }

    /// Runs `job` on the pool. The job completes even if its result is not awaited.
    ///
    /// # Panics
    /// The returned future panics if the job panicked, so that a broken invariant is not ignored.
    pub fn run<R, F>(&self, job: F) -> impl Future<Output = R> + use<R, F>
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        self.send(Job::Run(Box::new(move || drop(sender.send(job())))));
        async move { receiver.await.expect("the background job panicked") }
    }
}

impl Pool {
    fn run_worker(&self) {
        become_low_priority();
        loop {
            let job = self.queue.lock().expect("a job never runs under the lock").recv();
            let Ok(Job::Run(work)) = job else { break };
            work();
        }
    }
}

fn become_low_priority() {
    // SAFETY: the call takes no pointers. On Linux, process 0 is the calling thread.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) } != 0 {
        broker_log::warn!(error = %io::Error::last_os_error(), "cannot lower the priority of a background thread");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn jobs_run_at_low_priority_and_return_their_result_to_the_shard() {
        let background = Background::start(1).expect("threads");
        let executor = crate::spawn_executor(Default::default(), move || async move {
            background
                .run(|| {
                    // SAFETY: only reads the scheduling policy and priority of the calling thread.
                    unsafe { (libc::sched_getscheduler(0), libc::getpriority(libc::PRIO_PROCESS, 0)) }
                })
                .await
        });
        let (policy, nice) = executor.expect("an executor").join().expect("joined");
        assert_ne!(policy, libc::SCHED_IDLE);
        assert!(nice >= NICE, "{nice}");
    }

    #[test]
    fn resizing_the_pool_loses_no_jobs() {
        let background = Background::start(1).expect("threads");
        let thread_count = || Arc::strong_count(&background.pool) - 1;
        background.set_threads(3);
        assert_eq!(thread_count(), 3);
        let done = Arc::new(AtomicU64::new(0));
        for _ in 0..100 {
            let done = done.clone();
            drop(background.run(move || done.fetch_add(1, Ordering::Relaxed)));
        }
        background.set_threads(0);
        while thread_count() > 1 {
            std::thread::yield_now();
        }
        let (sender, receiver) = mpsc::channel();
        drop(background.run(move || sender.send(())));
        receiver.recv().expect("one thread always stays");
        assert_eq!(done.load(Ordering::Relaxed), 100);
    }
}
