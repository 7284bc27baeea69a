//! Appends wait here, in order, while the store has no room: its cache of unflushed data is full, or its journal nearly so.
//!
//! A producer's batches must not overtake each other, so as long as one append waits all later ones of the shard wait behind it. What waits
//! is charged to the memory budget of the connections that it came from, or lies in one of their few receive buffers, so the queue needs no bound of its own.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use futures::FutureExt;
use futures::future::Either;
use tokio::sync::oneshot;

use super::host::AppendHost;

type Job<H> = Box<dyn FnOnce(&Rc<H>)>;

/// The appends of one shard that wait for room.
pub struct AppendQueue<H> {
    waiting: RefCell<VecDeque<Job<H>>>,
}

impl<H> Default for AppendQueue<H> {
    fn default() -> Self {
        AppendQueue { waiting: RefCell::default() }
    }
}

impl<H: AppendHost> AppendQueue<H> {
    /// Runs `job` now if nothing waits and the store has room; else in its turn.
    pub fn run(host: &Rc<H>, job: impl FnOnce(&Rc<H>) + 'static) {
        let mut waiting = host.append_queue().waiting.borrow_mut();
        if waiting.is_empty() && host.store().has_room() {
            drop(waiting);
            return job(host);
        }
        waiting.push_back(Box::new(job));
        let is_first = waiting.len() == 1;
        // A spawned task is polled at once, and `drain` does not wait if the store is closing or full.
        drop(waiting);
        if is_first {
            host.spawn(drain(Rc::clone(host)).boxed_local());
        }
    }

    /// As [`AppendQueue::run`], and answers with what the job returns. The job runs whether or not the answer is awaited.
    pub fn call<R: 'static, F>(host: &Rc<H>, job: F) -> impl Future<Output = R> + use<R, F, H>
    where
        F: FnOnce(&Rc<H>) -> R + 'static,
    {
        if host.append_queue().is_empty() && host.store().has_room() {
            return Either::Left(std::future::ready(job(host)));
        }
        let (answer, answered) = oneshot::channel();
        AppendQueue::run(host, move |host| drop(answer.send(job(host))));
        Either::Right(async move { answered.await.expect("every job runs") })
    }

    /// Appends that wait.
    pub fn len(&self) -> usize {
        self.waiting.borrow().len()
    }

    /// Whether none waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }
}

/// Runs what waits, one after the other, until nothing does.
async fn drain<H: AppendHost>(host: Rc<H>) {
    loop {
        host.store().wait_for_room().await;
        // The front leaves the queue only after it has run: until then nobody may overtake it.
        let job = host
            .append_queue()
            .waiting
            .borrow_mut()
            .front_mut()
            .map(|job| std::mem::replace(job, Box::new(|_| ())));
        let Some(job) = job else { return };
        job(&host);
        let mut waiting = host.append_queue().waiting.borrow_mut();
        waiting.pop_front();
        if waiting.is_empty() {
            return;
        }
    }
}
