//! Long-running operator commands. The client polls by resending its request with the same token until the
//! job finishes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, Shared};
use protocol::ErrorCode;
use storage::MonotonicMs;

use super::RemoteHost;
use super::backup::BackupError;

/// How long a request waits for its job.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without a poll after which a job counts as abandoned.
const IDLE_TIMEOUT_MS: i64 = 60_000;
const RUNNING_MAX: usize = 4;

/// The state that a job shares with its requests.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub done_bytes: Cell<u64>,
    polled_ms: Cell<MonotonicMs>,
}

impl Progress {
    pub(crate) fn is_abandoned(&self, now_ms: MonotonicMs) -> bool {
        now_ms - self.polled_ms.get() > IDLE_TIMEOUT_MS
    }
}

type Job<T> = (Rc<Progress>, Shared<LocalBoxFuture<'static, Result<T, BackupError>>>);

/// The jobs of one kind, by token.
pub(super) struct Jobs<T>(RefCell<BTreeMap<u64, Job<T>>>);

impl<T> Default for Jobs<T> {
    fn default() -> Self {
        Jobs(RefCell::default())
    }
}

impl<T: Clone + 'static> Jobs<T> {
    /// Starts the job if `token` is new. Returns its result if it finishes within `POLL_TIMEOUT`, and the
    /// bytes read so far.
    pub(crate) async fn poll(
        &self,
        host: &impl RemoteHost,
        token: u64,
        start: impl FnOnce(Rc<Progress>) -> LocalBoxFuture<'static, Result<T, BackupError>>,
    ) -> Result<(Option<T>, u64), BackupError> {
        let is_new = !self.0.borrow().contains_key(&token);
        let (progress, result) = {
            let (mut jobs, now_ms) = (self.0.borrow_mut(), host.now_ms());
            if is_new {
                jobs.retain(|_, (progress, result)| {
                    result.peek().is_none() || !progress.is_abandoned(now_ms)
                });
                if jobs.values().filter(|(_, result)| result.peek().is_none()).count() >= RUNNING_MAX {
                    let text = format!("The node is already running {RUNNING_MAX} such commands.");
                    return Err(BackupError(ErrorCode::THROTTLING_QUOTA_EXCEEDED, text));
                }
                let progress = Rc::new(Progress { polled_ms: now_ms.into(), ..Progress::default() });
                jobs.insert(token, (Rc::clone(&progress), start(progress).shared()));
            }
            jobs[&token].clone()
        };
        progress.polled_ms.set(host.now_ms());
        if is_new {
            host.spawn(result.clone().map(drop).boxed_local());
        }
        let outcome = host.timeout(POLL_TIMEOUT, result).await;
        if outcome.is_some() {
            self.0.borrow_mut().remove(&token);
        }
        Ok((outcome.transpose()?, progress.done_bytes.get()))
    }
}
