//! The thread of one source. It starts with the first job, and ends when its [`Worker`] is dropped. It inherits
//! the CPU affinity of the shard, so mirroring uses the cores of the shards that it serves.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::mirror::source::{SourceError, SourceFuture};
use futures::future::{Either, LocalBoxFuture, select};
use kafka_client::ClientError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;

use crate::clients::{Clients, Operation};
use crate::settings::Location;
use crate::transport::Client;

/// Limits a call, including its wait for a client. Less than a forwarded command may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);

type Work = Box<dyn for<'a> FnOnce(&'a Clients) -> LocalBoxFuture<'a, Result<(), SourceError>> + Send>;

struct Job {
    work: Work,
    timeout: Duration,
    /// Closing it cancels the job.
    done: oneshot::Sender<Result<(), SourceError>>,
}

pub(crate) struct Worker {
    location: Location,
    jobs: RefCell<Option<mpsc::UnboundedSender<Job>>>,
}

impl Worker {
    pub(crate) fn new(location: Location) -> Worker {
        Worker { location, jobs: RefCell::default() }
    }

    /// Runs `operation` on the thread, with a client that nothing else uses meanwhile.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        operation: impl AsyncFnOnce(&Clients, &Client) -> Result<T, ClientError> + Send + 'static,
    ) -> SourceFuture<'static, T> {
        let (sender, result) = oneshot::channel();
        let operation: Operation = Box::new(|clients, client| {
            Box::pin(async move { operation(clients, client).await.map(|value| drop(sender.send(value))) })
        });
        let done = self.submit_operation(operation);
        Box::pin(async move {
            done.await?;
            result.await.map_err(stopped)
        })
    }

    fn submit_operation(&self, operation: Operation) -> SourceFuture<'static, ()> {
        self.submit(CALL_TIMEOUT, Box::new(|clients| Box::pin(clients.run(operation))))
    }

    /// Runs `work` on the thread, until the returned future is dropped.
    pub(crate) fn submit(&self, timeout: Duration, work: Work) -> SourceFuture<'static, ()> {
        let (done, outcome) = oneshot::channel();
        let sent = self.send(Job { work, timeout, done });
        Box::pin(async move {
            sent.map_err(|error| SourceError::Unreachable(format!("cannot start a thread: {error}")))?;
            outcome.await.map_err(stopped)?
        })
    }

    fn send(&self, job: Job) -> std::io::Result<()> {
        let mut jobs = self.jobs.borrow_mut();
        let jobs = match &mut *jobs {
            Some(jobs) => jobs,
            none => none.insert(start(self.location.clone())?),
        };
        drop(jobs.send(job));
        Ok(())
    }
}

pub(crate) fn stopped(_: oneshot::error::RecvError) -> SourceError {
    SourceError::Unreachable("the client of the source has stopped".to_owned())
}

fn start(location: Location) -> std::io::Result<mpsc::UnboundedSender<Job>> {
    let (sender, mut jobs) = mpsc::unbounded_channel();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().thread_name("mirror-dns").build()?;
    std::thread::Builder::new().name("mirror".to_owned()).spawn(move || {
        let clients = Rc::new(Clients::new(location));
        LocalSet::new().block_on(&runtime, async move {
            while let Some(job) = jobs.recv().await {
                tokio::task::spawn_local(run(Rc::clone(&clients), job));
            }
        });
    })?;
    Ok(sender)
}

async fn run(clients: Rc<Clients>, Job { work, timeout, mut done }: Job) {
    let outcome = match select(pin!(done.closed()), pin!(tokio::time::timeout(timeout, work(&clients)))).await
    {
        Either::Left(_) => return,
        Either::Right((outcome, _)) => outcome,
    };
    let timed_out = || format!("the source did not respond within {} s", timeout.as_secs());
    let outcome = outcome.unwrap_or_else(|_| Err(SourceError::Unreachable(timed_out())));
    if let Err(error) = &outcome {
        clients.on_error(error);
    }
    drop(done.send(outcome));
}
