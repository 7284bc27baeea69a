//! A pool of idle-priority threads for long computations.
//!
//! A long computation on a shard delays the shard's other tasks until it yields. On a SCHED_IDLE thread, it
//! runs only while no shard needs the core.
//!
//! If the cores are never idle, such a thread starves. After a job has starved, later jobs therefore run for
//! a while on a fallback thread with nice 10, which gets about a tenth of a core.

use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

const LOGGER: &str = "broker::runtime::background";

struct Job {
    submitted_at: Instant,
    work: Work,
}

enum Work {
    Run(Box<dyn FnOnce() + Send>),
    /// Terminates the thread that receives it.
    Exit,
}

/// A job counts as starved if it takes at least this long and gets less than a quarter of a core.
const STARVATION_THRESHOLD: Duration = Duration::from_millis(50);
/// How long jobs go to the fallback thread after starvation is detected.
const FALLBACK_DURATION: Duration = Duration::from_secs(3);
const FALLBACK_NICE: i32 = 10;

/// A handle to the pool. The threads exit when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct Background {
    jobs: mpsc::Sender<Job>,
    fallback: mpsc::Sender<Box<dyn FnOnce() + Send>>,
    pool: Arc<Pool>,
}

/// State shared by the idle-priority threads.
#[derive(Debug)]
struct Pool {
    queue: Mutex<mpsc::Receiver<Job>>,
    threads: Mutex<usize>,
    starvation: StarvationDetector,
}

/// Tracks the deadline until which jobs go to the fallback thread.
#[derive(Debug)]
struct StarvationDetector {
    started: Instant,
    until_ms: AtomicU64,
}

impl StarvationDetector {
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn is_starved(&self) -> bool {
        self.now_ms() < self.until_ms.load(Ordering::Relaxed)
    }

    fn record_job(&self, wall: Duration, cpu: Duration) {
        if was_starved(wall, cpu) {
            self.until_ms.store(self.now_ms() + FALLBACK_DURATION.as_millis() as u64, Ordering::Relaxed);
        }
    }
}

fn was_starved(wall: Duration, cpu: Duration) -> bool {
    wall >= STARVATION_THRESHOLD && cpu * 4 < wall
}

impl Background {
    /// Starts `threads` idle-priority threads and the fallback thread.
    pub fn start(threads: usize) -> io::Result<Background> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let starvation = StarvationDetector { started: Instant::now(), until_ms: AtomicU64::new(0) };
        let pool = Arc::new(Pool { queue: Mutex::new(queue), threads: Mutex::new(0), starvation });
        let (fallback, fallback_queue) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        std::thread::Builder::new().name("background-nice".into()).spawn(move || {
            become_low_priority();
            for work in fallback_queue {
                work();
            }
        })?;
        let background = Background { jobs, fallback, pool };
        background.try_set_threads(threads)?;
        Ok(background)
    }

    /// Changes the number of idle-priority threads. Surplus threads exit after the jobs that are already
    /// queued.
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
            self.send(Work::Exit);
            *running -= 1;
        }
        Ok(())
    }

    fn send(&self, work: Work) {
        let job = Job { submitted_at: Instant::now(), work };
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
        let work = Box::new(move || {
            let _ = sender.send(job());
        });
        match self.pool.starvation.is_starved() {
            true => self.fallback.send(work).expect("the thread lives as long as a handle does"),
            false => self.send(Work::Run(work)),
        }
        async move { receiver.await.expect("the background job panicked") }
    }
}

impl Pool {
    /// The main loop of an idle-priority thread.
    fn run_worker(&self) {
        become_idle_priority();
        let mut idle_since = Instant::now();
        loop {
            let job = self.queue.lock().expect("a job never runs under the lock").recv();
            let Ok(Job { submitted_at, work: Work::Run(work) }) = job else { break };
            // Time spent queued behind this thread's previous job does not count as starvation.
            let (ready_at, cpu_before) = (submitted_at.max(idle_since), thread_cpu_time());
            work();
            idle_since = Instant::now();
            self.starvation.record_job(idle_since - ready_at, thread_cpu_time().saturating_sub(cpu_before));
        }
    }
}

fn become_idle_priority() {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: thread 0 is the calling one, and the pointer is to a valid sched_param.
    if unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &parameters) } != 0 {
        broker_log::warn!(error = %io::Error::last_os_error(), "cannot lower the priority of a background thread");
    }
}

fn become_low_priority() {
    // SAFETY: the call takes no pointers. On Linux, process 0 is the calling thread.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, FALLBACK_NICE) } != 0 {
        broker_log::warn!(error = %io::Error::last_os_error(), "cannot lower the priority of a background thread");
    }
}

fn thread_cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a valid timespec.
    if unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) } != 0 {
        return Duration::ZERO;
    }
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_with_almost_no_cpu_time_counts_as_starved() {
        let ms = Duration::from_millis;
        assert!(was_starved(ms(1000), ms(5)));
        assert!(!was_starved(ms(1000), ms(900)), "the job was running");
        assert!(!was_starved(ms(40), ms(1)), "a short delay is normal at idle priority");
        let starvation = StarvationDetector { started: Instant::now(), until_ms: AtomicU64::new(0) };
        assert!(!starvation.is_starved());
        starvation.record_job(ms(1000), ms(5));
        assert!(starvation.is_starved());
    }

    #[test]
    fn jobs_run_at_idle_priority_and_return_their_result_to_the_shard() {
        let background = Background::start(1).expect("threads");
        let executor = crate::spawn_executor(Default::default(), move || async move {
            background
                .run(|| {
                    // SAFETY: only reads the scheduling class of the calling thread.
                    unsafe { libc::sched_getscheduler(0) }
                })
                .await
        });
        assert_eq!(executor.expect("an executor").join().expect("joined"), libc::SCHED_IDLE);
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
