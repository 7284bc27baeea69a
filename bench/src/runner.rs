//! Distributes the workers of a run over its cores, starts them simultaneously, and collects their
//! statistics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};

use crate::clock::Clock;
use crate::cpu::{CpuCosts, CpuSnapshot, check_processes};
use crate::error::BenchError;
use crate::executor;
use crate::interrupt;
use crate::report::{INTERRUPTED, ProgressLine};
use crate::stats::{Collector, INTERVAL_NS, Interval, Point};
use crate::terminal;

/// The delay between the start signal and the first record, so that every worker receives the signal in time.
const START_DELAY: Duration = Duration::from_millis(20);
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay between an interrupt and the end of the run, so that every worker sees the new end time before
/// it passes.
const END_DELAY_NS: u64 = 300_000_000;

/// A producer, a consumer or another source of load.
pub(crate) trait Worker: Send + 'static {
    /// The worker's state once it is connected.
    type Ready: 'static;
    /// The worker's final result.
    type Summary: Send + 'static;

    /// The index of the worker's progress line and collector.
    fn role(&self) -> usize {
        0
    }

    /// Performs the setup that is excluded from the measurement.
    fn prepare(self) -> impl Future<Output = Result<Self::Ready, BenchError>>;

    /// Generates load until the end of the run. The run starts at the zero of `clock`.
    fn run(
        ready: Self::Ready,
        clock: Clock,
        intervals: IntervalSender,
    ) -> impl Future<Output = Result<Self::Summary, BenchError>>;
}

/// A worker's channel to the main thread: sends completed intervals, and provides the end time of the run.
#[derive(Debug, Clone)]
pub(crate) struct IntervalSender {
    role: usize,
    events: Sender<Event>,
    /// See [`IntervalSender::end_ns`].
    end_ns: Arc<AtomicU64>,
}

impl IntervalSender {
    /// Sends a completed interval to the main thread.
    pub(crate) fn publish(&self, interval: Interval) {
        // A send fails only if the run was aborted, in which case the interval is not needed.
        let _ = self.events.send(Event::Interval(self.role, Box::new(interval)));
    }

    /// When the run ends, since its start: earlier than planned if it was interrupted.
    pub(crate) fn end_ns(&self) -> u64 {
        self.end_ns.load(Ordering::Relaxed)
    }

    /// Creates a sender for a run that ends at `end_ns`, and a function that returns the intervals published
    /// so far.
    #[cfg(test)]
    pub(crate) fn recording(end_ns: u64) -> (IntervalSender, impl Fn() -> Vec<Interval>) {
        let (events, receiver) = mpsc::channel();
        let interval = |event| if let Event::Interval(_, interval) = event { Some(*interval) } else { None };
        let intervals = IntervalSender { role: 0, events, end_ns: Arc::new(AtomicU64::new(end_ns)) };
        (intervals, move || receiver.try_iter().filter_map(interval).collect())
    }
}

/// A message from a worker thread to the main thread.
#[derive(Debug)]
enum Event {
    /// The thread's workers are connected and wait for the start.
    Ready,
    /// A worker's role and its completed interval.
    Interval(usize, Box<Interval>),
    /// The thread's workers have finished or failed. Joining the thread returns the result.
    Finished,
}

/// Runs workers and prints their progress.
pub(crate) struct Runner<'a> {
    pub cores: Vec<usize>,
    /// Whether workers busy-poll instead of sleeping.
    pub spin: bool,
    /// Initial seconds that are excluded from the totals.
    pub warmup_seconds: u64,
    /// When the run ends, since its start, unless it is interrupted.
    pub end_ns: u64,
    /// Suppresses the progress lines.
    pub quiet: bool,
    /// One for each role.
    pub progress_lines: &'a [ProgressLine],
    /// Printed if the first second has no records, even with `quiet`.
    pub idle_hint: Option<String>,
    /// Processes whose CPU time is counted as the broker's.
    pub broker_pids: &'a [u32],
}

/// The raw results of a run.
pub(crate) struct RunOutcome<E> {
    /// One for each role.
    pub collectors: Vec<Collector>,
    /// One for each worker.
    pub summaries: Vec<E>,
    /// CPU time from the end of the warm-up to the end of the run.
    pub cpu: CpuCosts,
    /// When the schedule ended, since the start of the run. Later completions are counted too.
    pub end_ns: u64,
    /// A remark for the report if the run was interrupted.
    pub interruption: Option<String>,
}

impl Runner<'_> {
    /// Assigns `workers` to the cores round-robin and runs them.
    pub(crate) fn run<W: Worker>(&self, workers: Vec<W>) -> Result<RunOutcome<W::Summary>, BenchError> {
        check_processes(self.broker_pids)?;
        let mut workers_per_role = vec![0; self.progress_lines.len()];
        workers.iter().for_each(|worker| workers_per_role[worker.role()] += 1);
        let mut workers_by_core: Vec<Vec<W>> = self.cores.iter().map(|_| Vec::new()).collect();
        for (index, worker) in workers.into_iter().enumerate() {
            workers_by_core[index % self.cores.len()].push(worker);
        }
        let (event_sender, events) = mpsc::channel();
        let end_ns = Arc::new(AtomicU64::new(self.end_ns));
        let mut start_senders = Vec::new();
        let mut threads = Vec::new();
        for (core, core_workers) in
            self.cores.iter().zip(workers_by_core).filter(|(_, core_workers)| !core_workers.is_empty())
        {
            let (start_sender, start) = mpsc::channel();
            let (events, end_ns) = (event_sender.clone(), Arc::clone(&end_ns));
            threads.push(executor::spawn(*core, self.spin, move || async move {
                let outcome = run_workers(core_workers, &events, &end_ns, start).await;
                // A send fails only if the run was aborted.
                let _ = events.send(Event::Finished);
                outcome
            })?);
            start_senders.push(start_sender);
        }
        drop(event_sender);
        let (collectors, cpu) = self.supervise(&workers_per_role, events, start_senders, &end_ns);
        let join_error = |error| BenchError::Option(format!("a worker thread failed: {error}"));
        let summaries: Result<Vec<Vec<W::Summary>>, BenchError> =
            threads.into_iter().map(|thread| thread.join().map_err(join_error)?).collect();
        let end_ns = end_ns.load(Ordering::Relaxed);
        let interruption = (end_ns < self.end_ns)
            .then(|| format!("{INTERRUPTED} after {:.1} s, including the warm-up", end_ns as f64 / 1e9));
        Ok(RunOutcome {
            collectors,
            summaries: summaries?.into_iter().flatten().collect(),
            cpu,
            end_ns,
            interruption,
        })
    }

    /// Waits until all threads are ready, starts them simultaneously, and collects their intervals until all
    /// have finished.
    ///
    /// If a thread fails before it sends `Ready`, no worker is started.
    fn supervise(
        &self,
        workers_per_role: &[usize],
        events: Receiver<Event>,
        start_senders: Vec<Sender<Clock>>,
        end_ns: &AtomicU64,
    ) -> (Vec<Collector>, CpuCosts) {
        let mut collectors: Vec<Collector> =
            workers_per_role.iter().map(|workers| Collector::new(*workers, self.warmup_seconds)).collect();
        for _ in &start_senders {
            match events.recv() {
                Ok(Event::Ready) => {}
                Ok(Event::Interval(..) | Event::Finished) | Err(_) => {
                    return (collectors, CpuCosts::default());
                }
            }
        }
        let mut signals = interrupt::listen();
        let clock = Clock::starting_in(START_DELAY);
        for start_sender in &start_senders {
            // A thread that has already exited returns its error when it is joined.
            let _ = start_sender.send(clock);
        }
        let mut cpu_start = CpuSnapshot::now(self.broker_pids);
        let mut cpu_end = cpu_start;
        let mut warmup_end_ns = Some(self.warmup_seconds * INTERVAL_NS);
        let mut running = start_senders.len();
        while running > 0 {
            if signals.is_interrupted(Instant::now()) {
                end_ns.fetch_min(clock.now_ns() + END_DELAY_NS, Ordering::Relaxed);
            }
            // Use the clock, because a worker that waits for a slow broker publishes its intervals late.
            if warmup_end_ns.take_if(|at_ns| clock.until(*at_ns).is_zero()).is_some() {
                cpu_start = CpuSnapshot::now(self.broker_pids);
            }
            match events.recv_timeout(
                warmup_end_ns
                    .map_or(INTERRUPT_POLL_INTERVAL, |at_ns| clock.until(at_ns).min(INTERRUPT_POLL_INTERVAL)),
            ) {
                Ok(Event::Interval(role, interval)) => {
                    if let Some((point, merged)) = collectors[role].deliver(*interval) {
                        self.print_progress(role, &point, &merged);
                    }
                }
                Ok(Event::Ready) => {}
                Ok(Event::Finished) => {
                    cpu_end = CpuSnapshot::now(self.broker_pids);
                    running -= 1;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        for (role, collector) in collectors.iter_mut().enumerate() {
            collector.close().iter().for_each(|(point, merged)| self.print_progress(role, point, merged));
        }
        (collectors, cpu_end.since(&cpu_start))
    }

    fn print_progress(&self, role: usize, point: &Point, merged: &Interval) {
        // Every run has a drain, which usually lasts one round trip.
        let is_trivial = point.is_drain
            && point.errors == 0
            && !point.is_full_second()
            && (point.records == 0 || point.seconds < 0.1);
        if !self.quiet && !is_trivial {
            terminal::print_status(self.progress_lines[role].format(point, &merged.errors));
        }
        if let Some(hint) = self.idle_hint.as_ref().filter(|_| point.second == 0 && point.records == 0) {
            terminal::print_status(hint);
        }
    }
}

/// Prepares and runs the workers of one core.
async fn run_workers<W: Worker>(
    workers: Vec<W>,
    events: &Sender<Event>,
    end_ns: &Arc<AtomicU64>,
    start: Receiver<Clock>,
) -> Result<Vec<W::Summary>, BenchError> {
    let roles: Vec<usize> = workers.iter().map(Worker::role).collect();
    let ready = try_join_all(workers.into_iter().map(W::prepare)).await?;
    // Blocking until the other threads are ready is harmless: nothing else runs on this thread.
    let started = events.send(Event::Ready).is_ok().then(|| start.recv().ok()).flatten();
    let Some(clock) = started else {
        return Ok(Vec::new());
    };
    let intervals = roles.into_iter().map(|role| IntervalSender {
        role,
        events: events.clone(),
        end_ns: Arc::clone(end_ns),
    });
    let runs = ready.into_iter().zip(intervals).map(|(ready, intervals)| {
        // One task per worker, so that a wake-up does not poll all workers.
        broker_runtime::spawn_task(W::run(ready, clock, intervals))
    });
    join_all(runs.collect::<Vec<_>>()).await.into_iter().collect()
}
