//! Fetch (key 1): sends record batches from the cache, the segments or tiered storage to the socket, without
//! copying. Before version 4, they are first down-converted to message sets.
//!
//! A request below `min_bytes` waits on the shards that own its partitions until appends provide enough data
//! or `max_wait_ms` expires. A response consists of small encoded headers and the stored batches.
//!
//! A leader may redirect a consumer to a follower in its rack (KIP-392). Followers serve any request whose
//! version supports that.
//!
//! Source: KIP-227 (sessions), KIP-320 and KIP-595 (epochs), KIP-516 (topic ids), KIP-951 (leader hints),
//! `KafkaApis.handleFetchRequest`, `DelayedFetch`.

use std::borrow::Cow;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_config::ReplicaSelector;
use broker_engine::data::partitions::{self, LocalPartition, TopicNameOrId};
use broker_engine::data::read::{self, Isolation, MinOneBatch, PartitionRead, ReadLimits, ReadResult};
use broker_engine::data::sessions::{
    FetchPartition, FetchPlan, FinishedFetch, PartitionSummary, SessionRequest, TopicRef,
};
use broker_runtime::budget::{self, Permit};
use broker_runtime::{self as runtime, clock};
use bytes::Bytes;
use coord::metadata::MetadataImage;
use coord::security::quotas::QuotaKey;
use coord::types::BrokerId;
use futures::FutureExt;
use futures::future::{Either, select, select_all};
use protocol::ErrorCode;
use protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use protocol::wire::{Few, Records};
use tokio::sync::oneshot;

use super::fetch_shards::{ReadsByShard, read_shards, reads_of};
use super::leader_hints::LeaderHints;
use super::old_fetch::read_message_sets;
use crate::api::call::{Call, HandlerResult};
use crate::api::old_versions::storage_error;
use crate::net::DispatchOutcome;
use crate::net::activity::TopicUse;
use crate::shard::Shard;

/// Earlier versions have only per-partition limits, and their consumers do not rotate the order of
/// partitions.
const FIRST_VERSION_WITH_TOTAL_LIMIT: i16 = 3;
/// Earlier versions return message sets.
const FIRST_VERSION_WITH_BATCHES: i16 = 4;
const FIRST_VERSION_WITH_STORAGE_ERRORS: i16 = 6;
/// From this version on consumers may read from followers.
const FIRST_VERSION_WITH_RACKS: i16 = 11;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const FIRST_VERSION_WITH_LEADER_HINTS: i16 = 16;
/// A response uses at most this fraction (1/n) of a shard's request budget, or `RESPONSE_LIMIT_BYTES_MIN` if
/// that is more.
const RESPONSE_BUDGET_DIVISOR: u64 = 64;
/// The minimum value of the budget-derived response size limit.
const RESPONSE_LIMIT_BYTES_MIN: usize = 1 << 20;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: FetchRequest<'_> = call.decode()?;
    let uses_topic_ids = call.version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let shard = &call.shard;
    let session_request = session_request(&request, uses_topic_ids, &shard.image());
    let session_plan = shard.fetch_sessions.borrow_mut().begin(session_request, clock::monotonic_ms());
    let mut plan = match session_plan {
        Ok(plan) => plan,
        Err(error) => return call.respond(&FetchResponse { error_code: error.code(), ..Default::default() }),
    };
    // A throttled client gets an empty response with the throttle time.
    let throttle_time_ms = call.charge(QuotaKey::ConsumerByteRate, 0.0);
    if throttle_time_ms > 0 {
        let session_id = plan.session_id();
        return call.respond(&FetchResponse { throttle_time_ms, session_id, ..Default::default() });
    }
    // A read holds memory until its response is sent, so only the request at the front of the connection's
    // queue reads.
    runtime::wait_for_next_poll().await;
    let limits = ReadLimits {
        max_bytes: (request.max_bytes.max(0) as usize)
            .min(max_response_bytes(shard))
            .min(call.max_fetch_bytes()),
        isolation: Isolation::from_wire(request.isolation_level),
        rack: rack(&call, &request),
        min_one_batch: if call.version < FIRST_VERSION_WITH_TOTAL_LIMIT {
            MinOneBatch::Each
        } else {
            MinOneBatch::First
        },
    };
    let wait = FetchWait {
        min_bytes: (request.min_bytes.max(0) as usize).min(limits.max_bytes),
        deadline: Instant::now() + Duration::from_millis(request.max_wait_ms.max(0) as u64),
    };

    let (mut results, permits) = match call.version >= FIRST_VERSION_WITH_BATCHES {
        true => read_or_wait(&call, &plan, &limits, wait).await,
        false => read_message_sets(&call, &mut plan, &limits, wait).boxed_local().await,
    };
    apply_limits(&mut results, limits.max_bytes, |index| match call.version >= FIRST_VERSION_WITH_BATCHES {
        true => plan.partitions[index].max_bytes.max(0) as usize,
        false => usize::MAX,
    });
    record_metrics(shard, &plan, &results);
    let bytes: usize = results.iter().map(|result| result.bytes).sum();
    call.charge(QuotaKey::ConsumerByteRate, bytes as f64);
    for result in results.iter_mut() {
        result.error = storage_error(result.error, call.version >= FIRST_VERSION_WITH_STORAGE_ERRORS);
    }
    let summaries: Few<_> = results.iter().map(summarize).collect();
    let finished =
        shard.fetch_sessions.borrow_mut().finish(&plan, &summaries, uses_topic_ids, clock::monotonic_ms());
    if let Some(connection) = &call.connection {
        connection.fetch_session.set(finished.session_id);
    }
    let image = shard.image();
    let hints = (call.version >= FIRST_VERSION_WITH_LEADER_HINTS)
        .then(|| LeaderHints::new(&image, shard.broker_id(), call.listener()));
    let mut outcome = call.respond(&build_response(&plan, results, finished, hints))?;
    if let DispatchOutcome::Respond(segments) = &mut outcome {
        attach_permits(segments, permits);
    }
    Ok(outcome)
}

/// The client's rack, if rack-aware replica selection applies.
fn rack(call: &Call, request: &FetchRequest<'_>) -> Option<Arc<str>> {
    let is_rack_aware = call.shard.config().replica_selector_class == Some(ReplicaSelector::RackAware);
    let has_rack = call.version >= FIRST_VERSION_WITH_RACKS && !request.rack_id.is_empty();
    (is_rack_aware && has_rack).then(|| Arc::from(&*request.rack_id))
}

/// The maximum response size: the configured limit, capped at a fraction of the shard's budget so that a few
/// stalled clients cannot exhaust it.
pub(crate) fn max_response_bytes(shard: &Shard) -> usize {
    let share = shard.budget.total_bytes() / RESPONSE_BUDGET_DIVISOR;
    let share = usize::try_from(share).unwrap_or(usize::MAX).max(RESPONSE_LIMIT_BYTES_MIN);
    share.min(shard.config().fetch_max_bytes as usize)
}

/// Attaches the permits to the last segment, so that they are released when the response has been sent.
pub(crate) fn attach_permits(segments: &mut [Bytes], permits: Few<Permit>) {
    if let Some(last) = segments.last_mut()
        && !permits.is_empty()
    {
        *last = budget::charged(std::mem::take(last), permits);
    }
}

fn session_request(
    request: &FetchRequest<'_>,
    uses_topic_ids: bool,
    image: &MetadataImage,
) -> SessionRequest {
    let topic_ref = |name: &str, id: uuid::Uuid| {
        if uses_topic_ids {
            return TopicRef::Id(id);
        }
        let shared_name = image.topic(name).map(|topic| Arc::clone(&topic.name));
        TopicRef::Name(shared_name.unwrap_or_else(|| Arc::from(name)))
    };
    let mut partitions = Few::new();
    for topic in &request.topics {
        let topic_ref = topic_ref(&topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| FetchPartition {
            topic: topic_ref.clone(),
            partition: partition.partition,
            current_leader_epoch: partition.current_leader_epoch,
            fetch_offset: partition.fetch_offset,
            last_fetched_epoch: partition.last_fetched_epoch,
            max_bytes: partition.partition_max_bytes,
        }));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let topic_ref = topic_ref(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|&partition| (topic_ref.clone(), partition)));
    }
    SessionRequest {
        session_id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids,
        partitions,
        forgotten,
    }
}

/// The conditions that complete a delayed fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchWait {
    min_bytes: usize,
    deadline: Instant,
}

/// Reads all partitions, and waits and rereads until `min_bytes` are available or the deadline passes.
/// Returns earlier if a result needs an immediate response, or a reread yields no more data.
pub(crate) async fn read_or_wait(
    call: &Call,
    plan: &FetchPlan,
    limits: &ReadLimits,
    mut wait: FetchWait,
) -> (Few<ReadResult>, Few<Permit>) {
    let shard = &call.shard;
    let mut bytes_before = None;
    loop {
        let (mut results, reads_by_shard) = route(call, plan);
        reads_by_shard.iter().for_each(|(owner, _)| call.record_affinity(*owner));
        let permits = read_shards(shard, &reads_by_shard, limits, &mut results).await;
        let bytes: usize = results.iter().map(|result| result.bytes).sum();
        if bytes == 0 && bytes_before.is_none() && results.iter().any(|result| result.is_downloading) {
            let remote_wait =
                Duration::from_millis(shard.live_config().config.remote_fetch_max_wait_ms.into());
            wait = FetchWait { min_bytes: 1, deadline: wait.deadline.max(Instant::now() + remote_wait) };
        }
        let is_enough = bytes >= wait.min_bytes || results.iter().any(ReadResult::needs_immediate_response);
        // Whether the last wakeup yielded no new data, for example because no further batch fits within the
        // limits.
        let is_stuck = bytes_before.is_some_and(|before| bytes <= before);
        let remaining = wait.deadline.saturating_duration_since(Instant::now());
        if is_enough || is_stuck || remaining.is_zero() || reads_by_shard.is_empty() {
            return (results, permits);
        }
        let bytes_read: Few<usize> = reads_by_shard
            .iter()
            .map(|(_, partitions)| partitions.iter().map(|(index, _)| results[*index].bytes).sum())
            .collect();
        // Do not pin cache buffers while waiting.
        drop((results, permits));
        let missing = wait.min_bytes - bytes;
        if !wait_for_bytes(shard, &reads_by_shard, limits.isolation, &bytes_read, missing, remaining).await {
            // Timed out or shutting down: read one last time.
            bytes_before = Some(usize::MAX);
            continue;
        }
        bytes_before = Some(bytes);
    }
}

/// Groups the reads by owning shard. Unreadable partitions get their error result immediately.
fn route(call: &Call, plan: &FetchPlan) -> (Few<ReadResult>, ReadsByShard) {
    let shard = &call.shard;
    let image = shard.image();
    let mut results = Few::with_capacity(plan.partitions.len());
    let mut reads = Few::with_capacity(plan.partitions.len());
    for (index, partition) in plan.partitions.iter().enumerate() {
        match find_readable(call, &image, partition) {
            Ok(replica) => {
                let read = PartitionRead {
                    id: replica.id,
                    leader_epoch: replica.leader_epoch,
                    is_leader: replica.is_leader,
                    fetch_offset: partition.fetch_offset,
                    last_fetched_epoch: partition.last_fetched_epoch,
                    max_bytes: partition.max_bytes.max(0) as usize,
                };
                reads.push((replica.owner, (index, read)));
                // A placeholder until the owning shard responds.
                results.push(ReadResult::failed(ErrorCode::UNKNOWN_SERVER_ERROR));
            }
            Err(error) => results.push(ReadResult::failed(error)),
        }
    }
    (results, partitions::group_by_owner(reads))
}

fn find_readable(
    call: &Call,
    image: &MetadataImage,
    partition: &FetchPartition,
) -> Result<LocalPartition, ErrorCode> {
    let topic = call.find_readable_topic(image, topic_name(&partition.topic))?;
    call.record_topic(topic.id, TopicUse::Consume);
    let replica = partitions::find_local_partition(&call.shard, topic, partition.partition)?;
    partitions::check_leader_epoch(partition.current_leader_epoch, replica.leader_epoch)?;
    let allows_follower = call.version >= FIRST_VERSION_WITH_RACKS;
    (replica.is_leader || allows_follower).then_some(replica).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

/// Waits until the partitions are worth rereading. Returns `false` on timeout or shutdown. `bytes_read` is
/// the size of the last read on each shard.
///
/// With several shards, each waits for an equal share of the missing bytes. Once the total has arrived, at
/// least one shard has its share.
async fn wait_for_bytes(
    shard: &Rc<Shard>,
    reads_by_shard: &ReadsByShard,
    isolation: Isolation,
    bytes_read: &[usize],
    missing: usize,
    remaining: Duration,
) -> bool {
    let mut is_draining = shard.is_draining.subscribe();
    let stopping = pin!(is_draining.wait_for(|is_draining| *is_draining));
    if let ([(owner, partitions)], [bytes_read]) = (&reads_by_shard[..], bytes_read)
        && *owner == shard.id
    {
        shard.mesh.record_local_call();
        let wait =
            pin!(read::wait_for_bytes(shard.clone(), reads_of(partitions), isolation, bytes_read + missing));
        return matches!(runtime::timeout(remaining, select(wait, stopping)).await, Some(Either::Left(_)));
    }
    let share = missing.div_ceil(reads_by_shard.len()).max(1);
    let mut cancels: Vec<oneshot::Sender<()>> = Vec::with_capacity(reads_by_shard.len());
    let waits = reads_by_shard.iter().zip(bytes_read).map(|((owner, partitions), bytes_read)| {
        let reads = reads_of(partitions);
        let (cancel, cancelled) = oneshot::channel();
        cancels.push(cancel);
        let threshold = bytes_read + share;
        let wait = shard.mesh.call(*owner, move |shard| {
            let shard = shard.clone();
            async move {
                let wait = pin!(read::wait_for_bytes(shard, reads, isolation, threshold));
                drop(select(wait, cancelled).await);
            }
        });
        Box::pin(wait)
    });
    let waits: Vec<_> = waits.collect();
    matches!(runtime::timeout(remaining, select(select_all(waits), stopping)).await, Some(Either::Left(_)))
}

/// Trims the results to the limits. Each shard may exceed its estimated share of `max_bytes` by one batch,
/// but only the first partition with data may exceed a limit (KIP-74).
fn apply_limits(results: &mut [ReadResult], max_bytes: usize, partition_max_bytes: impl Fn(usize) -> usize) {
    let mut remaining = max_bytes;
    let mut is_first = true;
    for (index, result) in results.iter_mut().enumerate().filter(|(_, result)| result.bytes > 0) {
        if !is_first {
            result.trim(remaining.min(partition_max_bytes(index)));
        }
        is_first = false;
        remaining = remaining.saturating_sub(result.bytes);
    }
}

fn record_metrics(shard: &Shard, plan: &FetchPlan, results: &[ReadResult]) {
    let failed = results.iter().filter(|result| result.error != ErrorCode::NONE).count();
    shard.metrics.failed_fetch_requests.add(failed as u64);
    shard.metrics.bytes_out.add(results.iter().map(|result| result.bytes as u64).sum());
    shard.metrics.reads.add(results.iter().filter(|result| result.bytes > 0).count() as u64);
    if shard.config().topic_metrics_max == 0 {
        return;
    }
    let image = shard.image();
    for (partition, result) in plan.partitions.iter().zip(results) {
        let (has_records, has_failed) = (result.bytes > 0, result.error != ErrorCode::NONE);
        if (has_records || has_failed)
            && let Ok(topic) = partitions::find_topic(&image, topic_name(&partition.topic))
        {
            shard.metrics.topics.count(topic.id, |topic| {
                topic.bytes_out += result.bytes as u64;
                topic.reads += u64::from(has_records);
                topic.failed_fetch_requests += u64::from(has_failed);
            });
        }
    }
}

fn summarize(result: &ReadResult) -> PartitionSummary {
    PartitionSummary {
        error: result.error,
        high_watermark: result.high_watermark,
        log_start_offset: result.log_start_offset,
        bytes: result.bytes,
        has_hint: result.diverging_epoch.is_some() || result.preferred_read_replica.is_some(),
    }
}

fn build_response<'a>(
    plan: &'a FetchPlan,
    results: Few<ReadResult>,
    finished: FinishedFetch,
    mut hints: Option<LeaderHints<'_>>,
) -> FetchResponse<'a> {
    let mut responses: Few<FetchableTopicResponse<'a>> = Few::new();
    let mut last_topic: Option<&TopicRef> = None;
    let rows = plan.partitions.iter().zip(results).zip(finished.include).filter(|(_, included)| *included);
    for ((partition, result), _) in rows {
        let mut data = partition_data(partition.partition, result);
        if let Some(hints) = &mut hints
            && let Some((leader, epoch)) =
                hints.leader_of(topic_name(&partition.topic), partition.partition, ErrorCode(data.error_code))
        {
            let (leader_id, leader_epoch) = (leader.0, epoch.0);
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
        }
        if last_topic != Some(&partition.topic) {
            let mut topic = FetchableTopicResponse::default();
            match &partition.topic {
                TopicRef::Name(name) => topic.topic = Cow::Borrowed(name),
                TopicRef::Id(id) => topic.topic_id = *id,
            }
            responses.push(topic);
            last_topic = Some(&partition.topic);
        }
        responses.last_mut().expect("pushed above").partitions.push(data);
    }
    let endpoints = hints.map(|hints| hints.endpoints()).unwrap_or_default();
    let node_endpoints = endpoints.into_iter().map(|endpoint| NodeEndpoint {
        node_id: endpoint.id.0,
        host: endpoint.host.into(),
        port: endpoint.port,
        rack: endpoint.rack.map(Into::into),
        ..Default::default()
    });
    let session_id = finished.session_id;
    FetchResponse { session_id, responses, node_endpoints: node_endpoints.collect(), ..Default::default() }
}

pub(crate) fn topic_name(topic: &TopicRef) -> TopicNameOrId<'_> {
    match topic {
        TopicRef::Name(name) => TopicNameOrId::Name(name),
        TopicRef::Id(id) => TopicNameOrId::Id(*id),
    }
}

fn partition_data(partition_index: i32, result: ReadResult) -> PartitionData<'static> {
    let diverging_epoch = match result.diverging_epoch {
        Some((epoch, end_offset)) => EpochEndOffset { epoch, end_offset, ..Default::default() },
        None => EpochEndOffset::default(),
    };
    let aborted = result.aborted.map(|aborted| {
        let row = |aborted: storage::AbortedTransaction| AbortedTransaction {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            ..Default::default()
        };
        aborted.into_iter().map(row).collect()
    });
    PartitionData {
        partition_index,
        aborted_transactions: aborted,
        error_code: result.error.code(),
        high_watermark: result.high_watermark,
        last_stable_offset: result.last_stable_offset,
        log_start_offset: result.log_start_offset,
        diverging_epoch,
        preferred_read_replica: result.preferred_read_replica.unwrap_or(BrokerId::NONE).0,
        // Never null, which old clients cannot read.
        records: Some(Records::Shared(result.slices)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{Message, frame::encode_response};

    fn result(slices: &[usize]) -> ReadResult {
        let slices: Few<_> = slices.iter().map(|&len| Bytes::from(vec![0; len])).collect();
        let bytes = slices.iter().map(Bytes::len).sum();
        ReadResult { slices, bytes, error: ErrorCode::NONE, ..ReadResult::failed(ErrorCode::NONE) }
    }

    #[test]
    fn responses_encode_in_every_supported_version() {
        for version in FetchResponse::VERSIONS {
            let read = ReadResult {
                high_watermark: 9,
                last_stable_offset: 8,
                log_start_offset: 1,
                ..result(&[10, 2000])
            };
            let rows = vec![
                partition_data(0, read),
                partition_data(1, ReadResult::failed(ErrorCode::OFFSET_OUT_OF_RANGE)),
            ];
            let topic = FetchableTopicResponse { partitions: rows.into(), ..Default::default() };
            let response = FetchResponse { responses: Few::one(topic), ..Default::default() };
            assert!(encode_response(1, &response, version).is_ok(), "version {version}");
        }
    }

    #[test]
    fn limits_trim_later_partitions_but_never_the_first_with_data() {
        let mut results = vec![result(&[]), result(&[100]), result(&[30, 30, 30]), result(&[10])];
        apply_limits(&mut results, 50, |_| usize::MAX);
        let bytes: Vec<_> = results.iter().map(|result| result.bytes).collect();
        assert_eq!(bytes, vec![0, 100, 0, 0], "the first batch is kept and exhausts the limit");
        let mut results = vec![result(&[10]), result(&[30, 30, 30]), result(&[10])];
        apply_limits(&mut results, 75, |_| usize::MAX);
        let bytes: Vec<_> = results.iter().map(|result| result.bytes).collect();
        assert_eq!(bytes, vec![10, 60, 0], "whole slices only");
        let mut results = vec![result(&[30]), result(&[30]), result(&[10])];
        apply_limits(&mut results, 75, |_| 20);
        let bytes: Vec<_> = results.iter().map(|result| result.bytes).collect();
        assert_eq!(bytes, vec![30, 0, 10], "the same holds for the partitions' limits");
    }
}
