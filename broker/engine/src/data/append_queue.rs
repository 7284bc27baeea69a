//! Queues appends while the store has no capacity: its cache of unflushed data or its journal is nearly full,
//! the flusher throttles appends, or the store must first measure or release disk space.
//!
//! A producer's batches must not be reordered, so once one append is queued, all later appends of the shard
//! queue behind it. The queue needs no limit of its own: each batch is charged to the request budget of the
//! shard that received it, or occupies one of that shard's few receive buffers.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use futures::FutureExt;
use futures::future::Either;
use tokio::sync::oneshot;

use super::host::AppendHost;
use super::oversized::WaitingBatches;

type Job<H> = Box<dyn FnOnce(&Rc<H>)>;

/// The FIFO queue of one shard's append jobs.
pub struct AppendQueue<H> {
    jobs: RefCell<VecDeque<Job<H>>>,
    pub(super) oversized: WaitingBatches,
}

impl<H> Default for AppendQueue<H> {
    fn default() -> Self {
        AppendQueue { jobs: RefCell::default(), oversized: WaitingBatches::default() }
    }
}

impl<H: AppendHost> AppendQueue<H> {
    /// Runs `job` immediately if the queue is empty and the store has capacity. Otherwise queues it.
    pub fn run(host: &Rc<H>, job: impl FnOnce(&Rc<H>) + 'static) {
        let mut jobs = host.append_queue().jobs.borrow_mut();
        if jobs.is_empty() && host.store().has_capacity() {
            drop(jobs);
            return job(host);
        }
        jobs.push_back(Box::new(job));
        let is_first = jobs.len() == 1;
        // Release the borrow first: a spawned task is polled immediately, and `drain` does not wait if the
        // store rejects all appends, for example because it is closing or its disk is full.
        drop(jobs);
        if is_first {
            host.spawn(drain(Rc::clone(host)).boxed_local());
        }
    }

    /// Like [`AppendQueue::run`], but resolves with the job's result. The job runs even if the future is
    /// dropped.
    pub fn call<R: 'static, F>(host: &Rc<H>, job: F) -> impl Future<Output = R> + use<R, F, H>
    where
        F: FnOnce(&Rc<H>) -> R + 'static,
    {
        if host.append_queue().is_empty() && host.store().has_capacity() {
            return Either::Left(std::future::ready(job(host)));
        }
        let (sender, receiver) = oneshot::channel();
        AppendQueue::run(host, move |host| drop(sender.send(job(host))));
        Either::Right(async move { receiver.await.expect("every job runs") })
    }

    pub fn len(&self) -> usize {
        self.jobs.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.jobs.borrow().is_empty()
    }
}

/// Runs queued jobs in order until the queue is empty.
async fn drain<H: AppendHost>(host: Rc<H>) {
    loop {
        host.store().wait_for_capacity().await;
        // A placeholder stays at the front while the job runs, so that no new job overtakes it.
        let job = host
            .append_queue()
            .jobs
            .borrow_mut()
            .front_mut()
            .map(|job| std::mem::replace(job, Box::new(|_| ())));
        let Some(job) = job else { return };
        job(&host);
        let mut jobs = host.append_queue().jobs.borrow_mut();
        jobs.pop_front();
        if jobs.is_empty() {
            return;
        }
    }
}
