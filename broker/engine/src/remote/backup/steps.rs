//! Sends backup steps to every shard of the brokers, and merges their reports. The sender is the controller,
//! or for `AbortTransactions` the leader of a recovered partition.

use std::rc::Rc;

use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::remote::{Report, Step};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, Shared};
use protocol::messages::{BackupStepRequest, BackupStepResponse};
use storage::remote::codec::Document;

use super::{clone, cuts, fill, packer, tail};
use crate::remote::RemoteHost;
use crate::remote::state::TieringError;
use crate::share::peers::run_detached;
use crate::transactions::peers;

const VERSION: i16 = 0;

/// A long-running step that outlives its request.
pub(super) struct Job {
    token: u64,
    report: Shared<LocalBoxFuture<'static, Report>>,
}

/// Executes a step on one broker.
pub(super) async fn send_step<H: RemoteHost>(
    host: &Rc<H>,
    node: BrokerId,
    token: u64,
    step: &Step,
) -> Report {
    let mut report = if node == host.broker_id() {
        execute_on_all_shards(host, token, step).await
    } else {
        let request = BackupStepRequest {
            token: token as i64,
            step: Vec::from(step.to_bytes()).into(),
            ..Default::default()
        };
        let (shard, decode) =
            (Rc::clone(host), |response: BackupStepResponse<'_>| Report::from_bytes(&response.report).ok());
        let pending =
            Box::pin(async move { peers::send_request(&shard, node, &request, VERSION, decode).await.ok()? });
        run_detached(&**host, pending).await.unwrap_or_else(|| Report::failed("no response"))
    };
    report.error = report.error.map(|error| format!("broker {node}: {error}"));
    report
}

/// Executes a step on `nodes` concurrently and merges their reports.
pub(super) async fn broadcast_step<H: RemoteHost>(
    host: &Rc<H>,
    nodes: &[BrokerId],
    token: u64,
    step: Step,
) -> Report {
    join_all(nodes.iter().map(|node| send_step(host, *node, token, &step)))
        .await
        .into_iter()
        .fold(Report::default(), Report::merge)
}

pub(crate) fn active_brokers(host: &impl RemoteHost) -> Vec<BrokerId> {
    host.image().brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect()
}

pub(in crate::remote) async fn handle<H: RemoteHost>(
    host: &Rc<H>,
    request: &BackupStepRequest<'_>,
) -> Vec<Bytes> {
    let report = match Step::from_bytes(&request.step) {
        Ok(step) => execute_on_all_shards(host, request.token as u64, &step).await,
        Err(error) => Report::failed(error),
    };
    peers::respond(
        &BackupStepResponse { report: Vec::from(report.to_bytes()).into(), ..Default::default() },
        VERSION,
    )
}

async fn execute_on_all_shards<H: RemoteHost>(host: &Rc<H>, token: u64, step: &Step) -> Report {
    let reports = (0..host.shard_count()).map(|shard| {
        let step = step.clone();
        host.call(ShardId(shard), move |host| execute(Rc::clone(host), token, step).boxed_local())
    });
    join_all(reports).await.into_iter().fold(Report::default(), Report::merge)
}

async fn execute<H: RemoteHost>(host: Rc<H>, token: u64, step: Step) -> Report {
    let state = &host.remote().backup;
    if let Err(error) = host.remote().bucket() {
        return Report::failed(error);
    }
    let report = match step {
        Step::Prepare if has_running_job(&*host) => {
            Some(Report::failed("it is still uploading an earlier restore point"))
        }
        Step::Prepare => Some(cuts::prepare(&host, token)),
        Step::Pause(ms) => cuts::pause(&host, token, ms),
        Step::CutInternal => cuts::cut(&*host, token, true),
        Step::CutData => cuts::cut(&*host, token, false),
        Step::Resume => cuts::resume(&*host, token),
        Step::Abandon => cuts::end(&*host, token).map(|_| Report::default()),
        Step::Pack(request) => {
            Some(run_job(&host, token, packer::pack(Rc::clone(&host), token, request)).await)
        }
        Step::Fill(offset) => {
            let report = run_job(&host, token, fill::fill(Rc::clone(&host), offset)).await;
            // Clear a failed job so that the next request retries it.
            state.job.borrow_mut().take_if(|job| report.error.is_some() && job.report.peek().is_some());
            let (done_bytes, total_bytes) = state.restored_bytes.get();
            Some(Report { done_bytes, total_bytes, ..report })
        }
        Step::AbortTransactions(id) => Some(tail::abort_on_shard(&host, id).await),
        Step::Flush(topic_id) => Some(clone::flush(&*host, token, topic_id)),
    };
    report.unwrap_or_else(|| Report::failed("the attempt to create a restore point timed out"))
}

fn has_running_job(host: &impl RemoteHost) -> bool {
    host.remote().backup.job.borrow().as_ref().is_some_and(|job| job.report.peek().is_none())
}

/// Starts `work` once per token, provided that no other job is running. Waits up to one tick for its report,
/// and otherwise reports busy.
async fn run_job<H: RemoteHost>(
    host: &Rc<H>,
    token: u64,
    work: impl Future<Output = Result<Report, TieringError>> + 'static,
) -> Report {
    let job = &host.remote().backup.job;
    if !has_running_job(&**host) && job.borrow().as_ref().is_none_or(|job| job.token != token) {
        let report = work.map(|result| result.unwrap_or_else(Report::failed)).boxed_local().shared();
        job.replace(Some(Job { token, report: report.clone() }));
        host.spawn(report.map(drop).boxed_local());
    }
    let running = job.borrow().as_ref().map(|job| (job.token == token, job.report.clone()));
    let Some((is_own, report)) = running else { return Report::busy() };
    host.timeout(host.remote().settings.ticks(1), report)
        .await
        .filter(|_| is_own)
        .unwrap_or_else(Report::busy)
}

/// Waits up to ten ticks for the shard's metadata image to reach `offset`.
pub(super) async fn wait_for_metadata(host: &impl RemoteHost, offset: i64) -> Result<(), TieringError> {
    reaches_metadata(host, offset, host.remote().settings.ticks(1))
        .await
        .then_some(())
        .ok_or(TieringError::Outdated)
}

/// Whether the shard's metadata image reaches `offset` within ten ticks of the given length.
pub(crate) async fn reaches_metadata(host: &impl RemoteHost, offset: i64, tick: std::time::Duration) -> bool {
    for _ in 0..100 {
        if host.image().next_offset() >= offset {
            return true;
        }
        host.sleep(tick / 10).await;
    }
    false
}
