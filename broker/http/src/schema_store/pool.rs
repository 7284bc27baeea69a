//! Starts workers on demand and hands them jobs.

use std::io::{self, BufReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use schemas::registry::{Code, Error};
use schemas::{SchemaError, Source};

use super::job::{self, CPU_TIME_MAX, MEMORY_BYTES_MAX, Operation, Output};
use super::worker::OUTPUT_BYTES_MAX;
use crate::limits::{self, FairPool, LimitError, account};

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

struct Worker {
    process: Child,
    last_used: Instant,
}

impl Worker {
    fn start() -> io::Result<Worker> {
        // This path still names the running program after an upgrade has replaced its file.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("broker")
            .arg("--schema-worker")
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
        let process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        Ok(Worker { process, last_used: Instant::now() })
    }

    fn exchange(&mut self, request: &[Vec<u8>]) -> io::Result<Vec<Vec<u8>>> {
        self.last_used = Instant::now();
        job::send(self.process.stdin.as_mut().expect("it is piped"), request)?;
        job::receive(&mut BufReader::new(self.process.stdout.as_mut().expect("it is piped")))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

#[derive(Clone)]
pub(crate) struct Pool {
    idle: Arc<Mutex<Vec<Worker>>>,
    running: &'static FairPool,
}

fn failed(error: impl std::fmt::Display) -> Error {
    Code::Storage.with_message(format!("The schema worker failed: {error}"))
}

impl From<LimitError> for Error {
    fn from(shortage: LimitError) -> Error {
        let code =
            if matches!(shortage, LimitError::Exhausted(_)) { Code::Overloaded } else { Code::TooLarge };
        code.with_message(format!("Cannot process the request: {shortage}"))
    }
}

impl Pool {
    pub(crate) fn new(running: &'static FairPool) -> Pool {
        Pool { idle: Arc::default(), running }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Worker>> {
        self.idle.lock().expect("a panic ends the process")
    }

    /// Terminates the workers that have not been used recently.
    pub(crate) fn expire(&self) {
        self.idle().retain(|worker| worker.last_used.elapsed() < IDLE_TIMEOUT);
    }

    /// Returns one output for each input. The outer error is transient, or means that the inputs are too
    /// large for one job.
    pub(crate) async fn run(
        &self,
        operation: &Operation,
        source: &Source,
        inputs: Vec<Vec<u8>>,
    ) -> Result<Vec<Output>, Error> {
        let request: Vec<_> =
            [job::to_json(operation), job::to_json(source)].into_iter().chain(inputs).collect();
        // The caller keeps the source too.
        let bytes = request.iter().map(Vec::len).sum::<usize>() + request[1].len();
        let memory =
            (bytes > account::FREE_BYTES).then(|| account::take(bytes.min(2 * limits::item_bytes_max())));
        let permit = (memory.transpose()?, self.running.wait(account::tenant(), 1).await?);
        let (pool, is_decode) = (self.clone(), matches!(operation, Operation::Decode));
        let finished = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            pool.run_blocking(&request, is_decode)
        });
        finished.await.map_err(failed)?
    }

    fn run_blocking(&self, request: &[Vec<u8>], is_decode: bool) -> Result<Vec<Output>, Error> {
        let (mut idle, inputs) = (self.idle().pop(), request.len() - 2);
        loop {
            let is_new = idle.is_none();
            let mut worker = idle.take().map_or_else(Worker::start, Ok).map_err(failed)?;
            if let Ok(parts) = worker.exchange(request) {
                self.idle().push(worker);
                if parts.len() < inputs {
                    return Err(Code::TooLarge
                        .with_message(format!("The records together exceed {OUTPUT_BYTES_MAX} bytes")));
                }
                return Ok(parts.into_iter().map(job::unpack).collect());
            }
            let status = worker.process.wait().map_err(failed)?;
            let cause = match status.signal() {
                Some(libc::SIGPROF) => format!("it takes more than {} s of CPU time", CPU_TIME_MAX.as_secs()),
                // Earlier jobs may have used up its memory.
                _ if !is_new => continue,
                // The caller retries with fewer records, so that one of them does not fail the others.
                Some(libc::SIGABRT | libc::SIGSEGV) if is_decode && inputs > 1 => {
                    return Err(Code::TooLarge.with_message("The records together need too much memory"));
                }
                Some(libc::SIGABRT | libc::SIGSEGV) => {
                    format!(
                        "it is malformed, too deeply nested, or needs more than {} MiB of memory",
                        MEMORY_BYTES_MAX >> 20
                    )
                }
                _ => return Err(failed(status)),
            };
            return Ok(vec![Err(SchemaError::new(cause)); inputs]);
        }
    }
}
