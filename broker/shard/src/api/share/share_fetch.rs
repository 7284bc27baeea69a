//! ShareFetch (key 78): acknowledges records, and acquires the next ones.
//!
//! Unlike Fetch, it cannot drop records to fit a limit, because they are locked. It therefore visits the
//! shards sequentially, passing on its remaining limits.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_engine::data::partitions::{self, ByOwner, LeaderPartition, TopicNameOrId};
use broker_engine::node::share_sessions::{INITIAL_EPOCH, Session};
use broker_engine::share::fetch::{self, Delivery, ShareFetch};
use broker_runtime as runtime;
use coord::security::quotas::QuotaKey;
use coord::share::{Acknowledgements, AcquiredRange};
use futures::future::{Either, join, select, select_all};
use protocol::messages::share_fetch::{
    AcquiredRecords, FetchPartition, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest,
    ShareFetchResponse, ShareFetchableTopicResponse,
};
use protocol::{ErrorCode, Records};
use storage::{PartitionId, TopicIdPartition};
use tokio::sync::oneshot;

use super::access::{self, error_fields};
use super::session;
use crate::api::call::{Call, HandlerResult};
use crate::api::records::fetch::{attach_permits, max_response_bytes};
use crate::api::records::leader_hints::{LeaderEndpoint, LeaderHints};
use crate::net::DispatchOutcome;
use crate::shard::Shard;

const RECORD_LIMIT_MODE: i8 = 1;
/// The delay of a response that has only errors other than NOT_LEADER_OR_FOLLOWER, because clients refetch
/// immediately after them.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// Responds when the acknowledgements are durable, and there are records or the wait is over.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ShareFetchRequest<'_> = call.decode()?;
    let session = match begin_session(&call, &request) {
        Ok(session) => session,
        Err(code) => {
            // Clients retry immediately, so this delay acts as their backoff.
            if code == ErrorCode::SHARE_SESSION_LIMIT_REACHED {
                runtime::sleep(max_wait(&request).min(Duration::from_secs(1))).await;
            }
            return call.respond(&ShareFetchResponse { error_code: code.0, ..Default::default() });
        }
    };
    let mut acks = requested_partitions(&request)
        .filter(|(_, partition)| !partition.acknowledgement_batches.is_empty())
        .map(|(id, partition)| {
            let batches = partition
                .acknowledgement_batches
                .iter()
                .map(|batch| (batch.first_offset, batch.last_offset, &batch.acknowledge_types[..]));
            (id, Acknowledgements::parse(batches, request.is_renew_ack))
        });
    let added =
        requested_partitions(&request).filter(|(_, partition)| partition.acknowledgement_batches.is_empty());
    for leader in added.filter_map(|(id, _)| access::find_leader_partition(&call, id).ok()) {
        let holder = Arc::clone(&session.holder);
        call.shard.mesh.send(leader.owner, move |shard| fetch::preload(shard, &holder, leader));
    }
    let acknowledged = session::acknowledge(&call, &session, request.share_session_epoch, &mut acks);
    let (acknowledged, fetched) = join(acknowledged, acquire(&call, &request, &session)).await;

    let mut rows: BTreeMap<_, _> =
        requested_partitions(&request).map(|(id, _)| (id, PartitionData::default())).collect();
    for (id, error) in acknowledged {
        let row = rows.entry(id).or_default();
        (row.acknowledge_error_code, row.acknowledge_error_message) = error_fields(error);
    }
    for (id, result) in fetched.results {
        fill_partition(&call.shard, id, rows.entry(id).or_default(), result);
    }
    call.charge(QuotaKey::ConsumerByteRate, rows.values().map(|row| row.records.len()).sum::<usize>() as f64);
    let mut outcome = call.respond(&build_response(&call, &request, rows))?;
    if let DispatchOutcome::Respond(segments) = &mut outcome {
        attach_permits(segments, fetched.memory);
    }
    Ok(outcome)
}

fn requested_partitions<'r, 'a>(
    request: &'r ShareFetchRequest<'a>,
) -> impl Iterator<Item = (TopicIdPartition, &'r FetchPartition<'a>)> {
    request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            (TopicIdPartition::new(topic.topic_id, PartitionId(partition.partition_index)), partition)
        })
    })
}

fn max_wait(request: &ShareFetchRequest<'_>) -> Duration {
    Duration::from_millis(request.max_wait_ms.max(0) as u64)
}

/// Validates the request, and opens or advances its session.
fn begin_session(call: &Call, request: &ShareFetchRequest<'_>) -> Result<Session, ErrorCode> {
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, PartitionId(*index)))
    });
    let key = session::key(
        call,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
        requested_partitions(request).count() + forgotten.clone().count(),
    )?;
    let is_opening = request.share_session_epoch == INITIAL_EPOCH;
    if is_opening
        && requested_partitions(request).any(|(_, partition)| !partition.acknowledgement_batches.is_empty())
        || request.is_renew_ack
            && [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4]
        || !(0..=RECORD_LIMIT_MODE).contains(&request.share_acquire_mode)
    {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let added: Vec<_> = requested_partitions(request).map(|(id, _)| id).collect();
    match is_opening {
        true => session::open(call, key, &added),
        false => call.shard.broker.share_sessions.advance(
            &key,
            request.share_session_epoch,
            &added,
            &forgotten.collect::<Vec<_>>(),
        ),
    }
}

async fn acquire(call: &Call, request: &ShareFetchRequest<'_>, session: &Session) -> ShareFetch {
    let shard = &call.shard;
    let max_bytes =
        (request.max_bytes.max(1) as usize).min(max_response_bytes(shard)).min(call.max_fetch_bytes().max(1));
    let is_record_limit_mode = request.share_acquire_mode == RECORD_LIMIT_MODE;
    let mut fetch = ShareFetch::new(
        Arc::clone(&session.holder),
        request.max_records,
        is_record_limit_mode,
        request.batch_size,
        max_bytes,
    );
    if fetch.is_full() || session.partitions.is_empty() || call.charge(QuotaKey::ConsumerByteRate, 0.0) > 0 {
        return fetch;
    }
    // Records hold memory until the response is sent, so only the request at the front of the connection's
    // queue reads.
    runtime::wait_for_next_poll().await;
    let (deadline, min_bytes) =
        (Instant::now() + max_wait(request), (request.min_bytes.max(1) as usize).min(max_bytes));
    let mut must_wait = min_bytes > 1;
    let first = session.holder.next_rotation() % session.partitions.len();
    loop {
        let mut leaders = Vec::with_capacity(session.partitions.len());

        for id in session.partitions.iter().cycle().skip(first).take(session.partitions.len()) {
            match access::find_leader_partition(call, *id) {
                Ok(partition) => leaders.push((partition.owner, partition)),
                Err(code) => fetch.results.push((*id, Err(code))),
            }
        }
        let partitions_by_shard = partitions::group_by_owner(leaders);
        let is_timed_out = must_wait
            && fetch.results.is_empty()
            && !wait(shard, session, &partitions_by_shard, min_bytes, deadline).await;
        for (owner, partitions) in partitions_by_shard {
            if fetch.is_full() {
                break;
            }
            call.record_affinity(owner);
            fetch = shard.mesh.call(owner, move |shard| fetch.acquire(Rc::clone(shard), partitions)).await;
        }
        let is_persistent = |code: &ErrorCode| *code != ErrorCode::NOT_LEADER_OR_FOLLOWER;
        if !fetch.results.is_empty()
            && fetch.results.iter().all(|(_, result)| result.as_ref().is_err_and(is_persistent))
        {
            runtime::sleep(deadline.saturating_duration_since(Instant::now()).min(ERROR_BACKOFF)).await;
        }
        if is_timed_out || fetch.is_full() || !fetch.results.is_empty() || Instant::now() >= deadline {
            return fetch;
        }
        if std::mem::replace(&mut must_wait, true) {
            // A pass that only skips records would otherwise never yield.
            runtime::yield_now().await;
        }
    }
}

/// Waits until a shard has its share of `min_bytes`. Returns `false` on timeout or shutdown.
async fn wait(
    shard: &Rc<Shard>,
    session: &Session,
    partitions_by_shard: &ByOwner<LeaderPartition>,
    min_bytes: usize,
    deadline: Instant,
) -> bool {
    let (mut cancels, min_bytes) =
        (Vec::with_capacity(partitions_by_shard.len()), min_bytes.div_ceil(partitions_by_shard.len()));
    let waits = select_all(partitions_by_shard.iter().map(|(owner, partitions)| {
        let (holder, partitions) = (Arc::clone(&session.holder), partitions.clone());
        let (cancel, cancelled) = oneshot::channel::<()>();
        cancels.push(cancel);
        Box::pin(shard.mesh.call(*owner, move |shard| {
            let ready = fetch::wait(Rc::clone(shard), holder, partitions, min_bytes);
            async move {
                select(pin!(ready), cancelled).await;
            }
        }))
    }));
    let mut is_draining = shard.is_draining.subscribe();
    let stopping = pin!(is_draining.wait_for(|is_draining| *is_draining));
    matches!(
        runtime::timeout(deadline.saturating_duration_since(Instant::now()), select(waits, stopping)).await,
        Some(Either::Left(_))
    )
}

fn fill_partition(
    shard: &Shard,
    id: TopicIdPartition,
    row: &mut PartitionData<'_>,
    result: Result<Delivery, ErrorCode>,
) {
    (row.error_code, row.error_message) = error_fields(result.as_ref().err().copied());
    let Ok(Delivery { acquired, slices, .. }) = result else {
        if shard.config().topic_metrics_max > 0 && shard.image().topic_by_id(id.topic_id).is_some() {
            shard.metrics.topics.count(id.topic_id, |topic| topic.failed_fetch_requests += 1);
        }
        return shard.metrics.failed_fetch_requests.increment();
    };
    let range = |AcquiredRange { offsets, delivery_count }| AcquiredRecords {
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        delivery_count,
        ..Default::default()
    };
    (row.acquired_records, row.records) =
        (acquired.into_iter().map(range).collect(), Records::Shared(slices));
    let bytes = row.records.len() as u64;
    shard.metrics.bytes_out.add(bytes);
    shard.metrics.reads.add(u64::from(bytes > 0));
    if shard.config().topic_metrics_max > 0 {
        shard.metrics.topics.count(id.topic_id, |topic| {
            topic.bytes_out += bytes;
            topic.reads += u64::from(bytes > 0);
        });
    }
}

fn build_response<'a>(
    call: &Call,
    request: &ShareFetchRequest<'_>,
    mut rows: BTreeMap<TopicIdPartition, PartitionData<'a>>,
) -> ShareFetchResponse<'a> {
    let image = call.shard.image();
    let mut hints = LeaderHints::new(&image, call.shard.broker_id(), call.listener());
    for (id, row) in &mut rows {
        let leader = [row.error_code, row.acknowledge_error_code].into_iter().find_map(|code| {
            hints.leader_of(TopicNameOrId::Id(id.topic_id), id.partition.0, ErrorCode(code))
        });
        let (leader_id, leader_epoch) = leader.map_or((-1, -1), |(leader, epoch)| (leader.0, epoch.0));
        (row.partition_index, row.current_leader) =
            (id.partition.0, LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() });
    }
    let topic =
        |(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions, ..Default::default() };
    let endpoint = |LeaderEndpoint { id, host, port, rack }| NodeEndpoint {
        node_id: id.0,
        host: host.into(),
        port,
        rack: rack.map(Into::into),
        ..Default::default()
    };
    ShareFetchResponse {
        acquisition_lock_timeout_ms: session::lock_duration_ms(&call.shard, request.group_id.as_deref()),
        responses: session::by_topic(rows).into_iter().map(topic).collect(),
        node_endpoints: hints.endpoints().into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}
