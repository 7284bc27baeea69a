//! Sends [steps](Step) to every shard of the brokers, executes them, and merges their reports.

use std::collections::BTreeSet;
use std::rc::Rc;

use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use bytes::Bytes;
use coord::config::ROLE_FENCED;
use coord::mirror::{PartitionStatus, Step, StepReport};
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::frame::decode_request_header;
use protocol::messages::{MirrorStepRequest, MirrorStepResponse};
use protocol::{ApiKey, Message};
use storage::remote::codec::Document;

use super::{MirrorHost, cuts, groups, leader};
use crate::remote::backup::steps::active_brokers;
use crate::remote::backup::tail::abort_matching;
use crate::share::peers::run_detached;
use crate::transactions::peers;

const LOGGER: &str = "broker::mirror";
const VERSION: i16 = 0;
/// The timeout of a step that only reads memory, and of one that waits for commits.
const READ_TIMEOUT_TICKS: u32 = 2;
const COMMIT_TIMEOUT_TICKS: u32 = 6;

/// The status of the mirror's partitions, ordered by id. Omits those whose leader does not respond.
pub async fn status<H: MirrorHost>(host: &Rc<H>, mirror: &str) -> Vec<PartitionStatus> {
    let (nodes, step) = (active_brokers(&**host), Step::Status(mirror.to_owned()));
    let reports = join_all(nodes.iter().map(|node| send(host, *node, 0, &step))).await;
    let (image, mut partitions) = (host.image(), Vec::new());
    for (node, mut report) in nodes.into_iter().zip(reports) {
        report.partitions.retain_mut(|status| {
            // A missing file or route may affect only this node.
            if let Some(problem) = status.problem.as_mut().filter(|problem| problem.topic.is_empty()) {
                problem.message = format!("broker {node}: {}", problem.message);
            }
            image.partition(status.id).is_some_and(|state| state.leader == node)
        });
        partitions.append(&mut report.partitions);
    }
    partitions.sort_by_key(|status| status.id);
    partitions
}

/// Aborts the transactions that are open in the mirror's fenced topics. Skips unavailable coordinators.
pub async fn abort_transactions<H: MirrorHost>(host: &Rc<H>, mirror: &str) {
    let report =
        broadcast(host, &active_brokers(&**host), 0, Step::AbortTransactions(mirror.to_owned())).await;
    if let Some(error) = report.error {
        broker_log::debug!(mirror, error, "cannot abort the open transactions of fenced topics");
    }
}

/// Executes a step on `nodes` concurrently, and merges their reports.
pub(super) async fn broadcast<H: MirrorHost>(
    host: &Rc<H>,
    nodes: &[BrokerId],
    token: u64,
    step: Step,
) -> StepReport {
    let reports = join_all(nodes.iter().map(|node| send(host, *node, token, &step))).await;
    reports.into_iter().fold(StepReport::default(), StepReport::merge)
}

/// Executes a step on one broker.
pub(super) fn send<'a, H: MirrorHost>(
    host: &'a Rc<H>,
    node: BrokerId,
    token: u64,
    step: &Step,
) -> LocalBoxFuture<'a, StepReport> {
    let ticks = match step {
        Step::WriteOffsets(_) | Step::AbortTransactions(_) | Step::Resume => COMMIT_TIMEOUT_TICKS,
        _ => READ_TIMEOUT_TICKS,
    };
    let (shard, step) = (Rc::clone(host), step.clone());
    let pending = async move {
        if node == shard.broker_id() {
            return Some(execute_on_all_shards(&shard, token, step).await);
        }
        let step = Vec::from(step.to_bytes()).into();
        let request = MirrorStepRequest { token: token as i64, step, ..Default::default() };
        let decode = |response: MirrorStepResponse<'_>| StepReport::from_bytes(&response.report).ok();
        peers::send_request(&shard, node, &request, VERSION, decode).await.ok()?
    };
    Box::pin(async move {
        let report =
            host.timeout(ticks * host.mirrors().tick, run_detached(&**host, pending.boxed_local())).await;
        let report = report.flatten().unwrap_or_else(|| StepReport::failed("no response"));
        StepReport { error: report.error.map(|error| format!("broker {node}: {error}")), ..report }
    })
}

/// Handles another node's step, and passes other requests to [`crate::schemas::handle`].
pub async fn handle<H: MirrorHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    if header.request_api_key != ApiKey::MirrorStep as i16 {
        return crate::schemas::handle(host, frame.clone()).await;
    }
    let Ok(request) = MirrorStepRequest::decode(&mut body, header.request_api_version) else {
        return Vec::new();
    };
    let report = match Step::from_bytes(&request.step) {
        Ok(step) => execute_on_all_shards(&host, request.token as u64, step).boxed_local().await,
        Err(error) => StepReport::failed(error),
    };
    peers::respond(
        &MirrorStepResponse { report: Vec::from(report.to_bytes()).into(), ..Default::default() },
        VERSION,
    )
}

async fn execute_on_all_shards<H: MirrorHost>(host: &Rc<H>, token: u64, step: Step) -> StepReport {
    let reports = (0..host.shard_count()).map(|shard| {
        let step = step.clone();
        host.call(ShardId(shard), move |host| execute(Rc::clone(host), token, step).boxed_local())
    });
    join_all(reports).await.into_iter().fold(StepReport::default(), StepReport::merge)
}

async fn execute<H: MirrorHost>(host: Rc<H>, token: u64, step: Step) -> StepReport {
    let report = match step {
        Step::Status(mirror) => {
            Some(StepReport { partitions: leader::status(&*host, &mirror), ..StepReport::default() })
        }
        Step::AbortTransactions(mirror) => Some(abort_on_shard(&host, &mirror).await),
        Step::WriteOffsets(write) => Some(groups::write_on_shard(&host, write).await),
        Step::Prepare => Some(cuts::capture::prepare(&*host, token)),
        Step::Pause(ms) => cuts::capture::pause(&host, token, ms),
        Step::CutGroups(committing) => cuts::capture::cut_groups(&*host, token, &committing),
        Step::CutData => cuts::capture::cut_data(&*host, token),
        Step::Resume => cuts::capture::resume(&host, token).await,
    };
    report.unwrap_or_else(|| StepReport::failed("the pause of transactions has timed out"))
}

async fn abort_on_shard<H: MirrorHost>(host: &Rc<H>, mirror: &str) -> StepReport {
    let fenced: BTreeSet<_> = {
        let image = host.image();
        let ids = image.mirrors().get(mirror).into_iter().flat_map(|mirror| mirror.topics.keys());
        let topics = ids.filter_map(|id| image.topic_by_id(*id));
        topics
            .filter(|topic| topic.mirror_role() == Some(ROLE_FENCED))
            .map(|topic| topic.name.clone())
            .collect()
    };
    StepReport {
        error: abort_matching(host, &|topic, _| fenced.contains(topic)).await.error,
        ..StepReport::default()
    }
}
