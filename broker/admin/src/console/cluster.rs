//! The cluster overview, the brokers' disks, and the history of throughput and latency.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_config::console::Console;
use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::metrics::history::Point;
use broker_runtime::join_all;
use broker_server::shard::peers;
use coord::health::{Member, Observation, Problem, ProblemKind};
use coord::types::BrokerId;
use futures::future::{join, join3};
use serde_json::json;
use tokio::time::timeout;

use crate::history::{INTERVAL_MS, aggregate};
use broker_http::http::{Request, Response};
use broker_http::kafka::MetadataView;
use broker_http::kafka::Operator;

/// A broker that does not respond within this time is omitted from the history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(4);

/// How long the overview waits for other nodes.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /v1/cluster`
pub(crate) async fn overview(operator: Operator<'_>) -> Result<Response, Response> {
    // Health also covers topics that the caller cannot see.
    let (caller, operator) = (operator.caller, Operator::node(operator.admin));
    let view = operator.view().await?;
    let info = &operator.admin.broker;
    let observation = observe(operator, &view).await;
    // A problem's text may name a topic, and that of a blocked queue or a mirror a group.
    let sees_all = view.topics.iter().all(|topic| caller.may_describe_topic(&topic.name));
    let problem = |problem: Problem| {
        let may_name_group = matches!(problem.kind, ProblemKind::QueueBlocked | ProblemKind::Mirror);
        let may_see = sees_all && (!may_name_group || caller.is_super_user());
        let text = if may_see { problem.text } else { problem.kind.name().replace('_', " ") };
        json!({ "kind": problem.kind.name(), "text": text })
    };
    let mut partitions = 0;
    let mut replica_counts: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
    for topic in view.topics.iter() {
        partitions += topic.partitions.len();
        for partition in &topic.partitions {
            partition.replicas.iter().for_each(|replica| replica_counts.entry(*replica).or_default().0 += 1);
            replica_counts.entry(partition.leader).or_default().1 += 1;
        }
    }
    let brokers = view.brokers.iter().zip(&view.cordoned_dirs).map(|(broker, cordoned_dirs)| {
        let endpoint = broker.endpoint(&info.main_listener().name).or(broker.endpoints.first());
        let (replicas, leaders) = replica_counts.get(&broker.id).copied().unwrap_or_default();
        json!({
            "id": broker.id.0,
            "host": endpoint.map(|endpoint| &endpoint.host),
            "port": endpoint.map(|endpoint| endpoint.port),
            "rack": broker.rack,
            "is_up": !broker.fenced,
            "log_dirs": broker.log_dirs.count(),
            "cordoned_log_dirs": cordoned_dirs,
            "partitions": replicas,
            "leads": leaders,
        })
    });
    Ok(Response::json(&json!({
        "cluster_id": info.cluster_id_text(view.cluster_id),
        "node_id": info.config.node_id,
        "version": env!("CARGO_PKG_VERSION"),
        "is_read_only": info.config.console == Console::ReadOnly,
        "active_controller": view.controller.map(|controller| controller.0),
        "brokers": brokers.collect::<Vec<_>>(),
        "topics": view.topics.len(),
        "partitions": partitions,
        "offline": observation.partitions.offline,
        "under_replicated": observation.partitions.under_replicated,
        "under_min_isr": observation.partitions.under_min_isr,
        "refuses_produce": view.produce_rejection,
        "problems": observation.problems().into_iter().map(problem).collect::<Vec<_>>(),
    })))
}

/// Combines the metadata with the health information from the active controller and the other brokers.
async fn observe(operator: Operator<'_>, view: &MetadataView) -> Observation {
    let topics = view.topics.iter().map(|topic| &**topic);
    let mut observation =
        Observation::from_metadata(view.brokers.iter(), topics, &view.defaults, view.format);
    let quorum = async {
        view.controller?;
        timeout(HEALTH_TIMEOUT, operator.client().quorum()).await.ok()?.ok()?
    };
    let rejections = view.active().into_iter().map(async |broker| {
        let cause = match broker == operator.node_id() {
            true => view.produce_rejection.clone(),
            false => timeout(HEALTH_TIMEOUT, operator.client().produce_rejection_reason(broker.0))
                .await
                .ok()?
                .ok()?,
        };
        Some(Problem::produce_rejected(broker.0, &cause?))
    });
    let tiering = view.active().into_iter().map(async |broker| {
        let cause =
            timeout(HEALTH_TIMEOUT, operator.client().tiering_failure(broker.0)).await.ok()?.ok()??;
        Some(Problem::tiering_failing(broker.0, &cause))
    });
    let strays = view.active().into_iter().map(async |broker| {
        let count =
            timeout(HEALTH_TIMEOUT, operator.client().stray_partitions(broker.0)).await.ok()?.ok()??;
        Some(Problem::strays(broker.0, count))
    });
    let queues = view.active().into_iter().map(async |broker| {
        let cause =
            timeout(HEALTH_TIMEOUT, operator.client().blocked_queue(broker.0, None)).await.ok()?.ok()??;
        Some(Problem::queue_blocked(broker.0, &cause))
    });
    let ((quorum, strays, queues), (rejections, tiering)) = join(
        join3(quorum, join_all(strays), join_all(queues)),
        join(join_all(rejections), join_all(tiering)),
    )
    .await;
    observation.reported.extend(rejections.into_iter().chain(tiering).flatten());
    observation.reported.extend(strays.into_iter().chain(queues).flatten());
    observation.reported.extend(view.mirror_problems.iter().cloned());
    observation.lacks_controller = quorum.is_none();
    if let Some(quorum) = quorum {
        let members = quorum.members.iter().map(|member| Member {
            id: member.id,
            is_voter: member.is_voter,
            is_responding: quorum.is_responding(member),
            has_diverged: member.has_diverged,
        });
        observation.members = members.collect();
    }
    observation
}

/// `GET /v1/brokers/ID/disks`
pub(crate) async fn disks(operator: Operator<'_>, id: &str) -> Result<Response, Response> {
    let id =
        id.parse().map_err(|_| Response::error(404, format!("broker id must be an integer, got {id:?}")))?;
    let disks = operator.client().log_dirs(id, None).await?.into_iter().map(|dir| {
        json!({
            "path": dir.path,
            "is_offline": dir.is_offline,
            "is_cordoned": dir.is_cordoned,
            "total_bytes": dir.total_bytes,
            "usable_bytes": dir.usable_bytes,
            "replicas": dir.replicas.len(),
            "log_bytes": dir.replicas.iter().map(|replica| replica.bytes).sum::<u64>(),
        })
    });
    Ok(Response::json(&disks.collect::<Vec<_>>()))
}

/// `GET /v1/history`: recent samples, aggregated over all brokers or only from `broker`
pub(crate) async fn history(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let brokers = match request.query.number("broker")? {
        Some(broker) => vec![BrokerId(broker)],
        None => operator.view().await?.active(),
    };
    let requests =
        brokers.iter().map(|broker| async move { (broker.0, fetch_history(operator, *broker).await) });
    let responses = join_all(requests).await;
    let unresponsive: Vec<i32> =
        responses.iter().filter(|(_, points)| points.is_none()).map(|(broker, _)| *broker).collect();
    let points = aggregate(responses.into_iter().filter_map(|(_, points)| points));
    Ok(Response::json(
        &json!({ "interval_ms": INTERVAL_MS, "points": points, "silent_brokers": unresponsive }),
    ))
}

async fn fetch_history(operator: Operator<'_>, broker: BrokerId) -> Option<Vec<Point>> {
    if broker == operator.node_id() {
        return Some(operator.admin.broker.history.all());
    }
    let response = operator.admin.shards.call(CONTROLLER_SHARD, move |shard| {
        let shard = shard.clone();
        async move { peers::fetch_history(&shard, broker).await }
    });
    timeout(HISTORY_TIMEOUT, response).await.ok()?.ok()
}
