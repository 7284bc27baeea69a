//! Produce (key 0): appends record batches to partition logs, and acknowledges them when they are durable.
//!
//! The order of a connection's appends is fixed in the first poll of [`handle`], on receipt, except for
//! requests that need up-conversion. Validation, offset assignment and the journal append normally start
//! there too, and the request's memory is released before the wait for durability. All partitions of another
//! shard are sent in one mesh call, with their records as slices of the frame.
//!
//! Source: KIP-98 (idempotence), KIP-467 (record errors), KIP-516 (topic ids), KIP-951 (leader hints),
//! `kafka.server.ReplicaManager.appendRecords`.

use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_engine::data::append::{AppendOptions, AppendResult, PartitionAppend};
use broker_engine::data::partitions::{self, LeaderPartition, TopicNameOrId};
use broker_engine::rejections::AppendFailure;
use broker_engine::transactions::append::TransactionalClient;
use broker_runtime::clock::monotonic_ms;
use broker_runtime::placement::ShardId;
use coord::security::quotas::QuotaKey;
use coord::security::{Operation, ResourceType};
use futures::FutureExt;
use futures::future::{Either, join_all};
use protocol::ErrorCode;
use protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use protocol::records::BatchView;
use protocol::wire::{Few, Records};
use uuid::Uuid;

use super::leader_hints::LeaderHints;
use super::old_produce;
use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::api::old_versions::storage_error;
use crate::net::DispatchOutcome;
use crate::net::activity::TopicUse;
use crate::shard::Shard;

/// Earlier versions carry message sets.
const FIRST_VERSION_WITH_BATCHES: i16 = 3;
const FIRST_VERSION_WITH_STORAGE_ERRORS: i16 = 4;
const FIRST_VERSION_WITH_ZSTD: i16 = 7;
const FIRST_VERSION_WITH_LEADER_HINTS: i16 = 10;
const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 11;
const FIRST_VERSION_WITH_TRANSACTION_V2: i16 = 12;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// Appends the batches, and responds according to `acks`.
pub(crate) async fn handle(mut call: Call) -> HandlerResult {
    let mut conversion = match call.version >= FIRST_VERSION_WITH_BATCHES {
        true => None,
        false => Some(old_produce::convert(&mut call).boxed_local().await?),
    };
    let request: ProduceRequest<'_> = call.decode()?;
    if request.transactional_id.is_none() && has_transactional_records(&request) {
        // Such a batch would open a transaction that no coordinator ever ends.
        let error = AppendFailure::new(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        return reject_all(&call, &request, error);
    }
    if let Some(id) = request.transactional_id.as_deref()
        && let Err(code) = call.authorize(Operation::Write, ResourceType::TransactionalId, id)
    {
        return reject_all(&call, &request, AppendFailure::new(code));
    }
    let wait_until_durable = match request.acks {
        0 => false,
        1 | -1 => true,
        _ => return reject_all(&call, &request, AppendFailure::new(ErrorCode::INVALID_REQUIRED_ACKS)),
    };
    let client = request.transactional_id.as_deref().map(|id| TransactionalClient {
        transactional_id: id.to_owned(),
        not_in_transaction: match call.version >= FIRST_VERSION_WITH_TRANSACTION_ABORTABLE {
            true => ErrorCode::TRANSACTION_ABORTABLE,
            false => ErrorCode::INVALID_TXN_STATE,
        },
    });
    let options = AppendOptions {
        allow_zstd: call.version >= FIRST_VERSION_WITH_ZSTD,
        wait_until_durable,
        acks_all: request.acks == -1,
        timeout: Duration::from_millis(request.timeout_ms.max(0).unsigned_abs().into()),
        transaction_version: if call.version >= FIRST_VERSION_WITH_TRANSACTION_V2 { 2 } else { 0 },
    };
    let (routed, names) = route(&call, &request);
    let pending = append(&call, routed, options, client);
    conversion.iter_mut().for_each(old_produce::ConvertedRequest::release_order_guard);
    let mut response = response_without_results(&request);
    response.throttle_time_ms = call.charge(QuotaKey::ProducerByteRate, call.frame_bytes() as f64);
    // Lets the receive buffer be reused during the sync. Appends that still need their records hold their own
    // slices.
    call.release_frame();
    let mut results = pending.await;
    if let Some(conversion) = conversion {
        conversion.apply_failures(&mut results);
    }
    if results.iter().any(Result::is_err) {
        count_failures(&call, &response, &names, &results);
    }
    if !wait_until_durable {
        return match results.into_iter().find_map(Result::err) {
            Some(failure) => Err(acks_zero_error(&failure)),
            None => Ok(DispatchOutcome::NoResponse),
        };
    }
    fill_response(&call, &mut response, &names, results);
    call.respond(&response)
}

#[cold]
fn count_failures(call: &Call, response: &ProduceResponse<'_>, names: &[Arc<str>], results: &[AppendResult]) {
    let (image, metrics, mut results) = (call.shard.image(), &call.shard.metrics, results.iter());
    for (position, row) in response.responses.iter().enumerate() {
        let of_topic = results.by_ref().take(row.partition_responses.len());
        let failed = of_topic.filter(|result| result.is_err()).count() as u64;
        metrics.failed_produce_requests.add(failed);
        let name = topic_name(call.version, names.get(position).map_or("", |name| name), row.topic_id);
        if call.shard.broker.config.topic_metrics_max > 0
            && let Ok(topic) = partitions::find_topic(&image, name)
        {
            metrics.topics.count(topic.id, |topic| topic.failed_produce_requests += failed);
        }
    }
}

/// With acks=0, closing the connection is the only way to report an error.
fn acks_zero_error(failure: &AppendFailure) -> FatalRequestError {
    FatalRequestError::new(format!("produce with acks=0 failed: {}", failure.code))
}

/// Whether any batch has the transactional flag.
fn has_transactional_records(request: &ProduceRequest<'_>) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|data| data.records.as_ref()).any(|records| match records {
        Records::Borrowed(bytes) => BatchView::parse(bytes).is_ok_and(|batch| batch.is_transactional()),
        _ => false,
    })
}

/// Responds with the same error for every partition.
fn reject_all(call: &Call, request: &ProduceRequest<'_>, failure: AppendFailure) -> HandlerResult {
    if request.acks == 0 {
        return Err(acks_zero_error(&failure));
    }
    let named_topics = request.topic_data.iter().filter(|_| !has_topic_ids(call.version));
    let names: Few<Arc<str>> = named_topics.map(|topic| topic.name.as_ref().into()).collect();
    let mut response = response_without_results(request);
    fill_response(call, &mut response, &names, std::iter::repeat_with(|| Err(failure.clone())));
    call.respond(&response)
}

/// Appends each batch on its owning shard. The order of the appends is fixed before this returns, and the
/// results are in request order.
fn append(
    call: &Call,
    routed: Few<RoutedAppend>,
    options: AppendOptions,
    client: Option<TransactionalClient>,
) -> impl Future<Output = Few<AppendResult>> + use<> {
    match sole_owner(&routed) {
        Some(owner) => {
            let appends =
                routed.into_iter().filter_map(|routed| routed.ok().map(|(_, append)| append)).collect();
            Either::Left(append_on(call, owner, appends, options, client))
        }
        None => Either::Right(append_by_owner(call, routed, options, client)),
    }
}

/// The shard that owns all partitions, if there is only one and routing rejected none.
fn sole_owner(routed: &[RoutedAppend]) -> Option<ShardId> {
    let mut owners = routed.iter().map(|routed| routed.as_ref().ok().map(|(owner, _)| *owner));
    let first = owners.next()??;
    owners.all(|owner| owner == Some(first)).then_some(first)
}

/// The general case of `append`, with several owners or rejected partitions.
fn append_by_owner(
    call: &Call,
    routed: Few<RoutedAppend>,
    options: AppendOptions,
    client: Option<TransactionalClient>,
) -> impl Future<Output = Few<AppendResult>> + use<> {
    let mut results = Few::with_capacity(routed.len());
    let mut appends = Vec::with_capacity(routed.len());
    for (position, routed) in routed.into_iter().enumerate() {
        match routed {
            Ok((owner, append)) => {
                appends.push((owner, (position, append)));
                // A placeholder: each owner returns a result for every append.
                results.push(Err(AppendFailure::new(ErrorCode::UNKNOWN_SERVER_ERROR)));
            }
            Err(failure) => results.push(Err(failure)),
        }
    }
    let calls = partitions::group_by_owner(appends).into_iter().map(|(owner, group)| {
        let (positions, appends): (Vec<usize>, Few<PartitionAppend>) = group.into_iter().unzip();
        let pending = append_on(call, owner, appends, options, client.clone());
        async move { (positions, pending.await) }
    });
    // Collecting starts all appends now, rather than when they are awaited.
    let calls: Vec<_> = calls.collect();
    async move {
        for (positions, group) in join_all(calls).await {
            for (position, result) in positions.into_iter().zip(group) {
                results[position] = result;
            }
        }
        results
    }
}

/// Starts the appends on their owning shard.
fn append_on(
    call: &Call,
    owner: ShardId,
    appends: Few<PartitionAppend>,
    options: AppendOptions,
    client: Option<TransactionalClient>,
) -> impl Future<Output = Few<AppendResult>> + use<> {
    call.record_affinity(owner);
    let mesh = &call.shard.mesh;
    let append = move |shard: &Rc<Shard>| {
        super::validated_append::append_all(shard, appends, options, client.as_ref())
    };
    if owner == call.shard.id {
        // `append_all` fixes the order before it returns, so the mesh's eager poll is not needed.
        mesh.record_local_call();
        return Either::Left(append(&call.shard));
    }
    Either::Right(mesh.call(owner, append))
}

type RoutedAppend = Result<(ShardId, PartitionAppend), AppendFailure>;

/// Resolves the owning shard of each batch. For versions with topic names, also returns the names. Those of
/// known topics are shared with the metadata image.
fn route(call: &Call, request: &ProduceRequest<'_>) -> (Few<RoutedAppend>, Few<Arc<str>>) {
    let image = call.shard.image();
    let mut names = Few::new();
    let mut routed =
        Few::with_capacity(request.topic_data.iter().map(|topic| topic.partition_data.len()).sum());
    for topic_data in &request.topic_data {
        let name = topic_name(call.version, &topic_data.name, topic_data.topic_id);
        let topic = call.find_topic(&image, Operation::Write, name);
        if let TopicNameOrId::Name(name) = name {
            names.push(topic.map_or_else(|_| name.into(), |topic| Arc::clone(&topic.name)));
        }
        let topic = topic.and_then(|topic| {
            if topic.is_internal() { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) } else { Ok(topic) }
        });
        if let Ok(topic) = topic {
            call.record_topic(topic.id, TopicUse::Produce);
        }
        for data in &topic_data.partition_data {
            let leader =
                topic.and_then(|topic| partitions::find_leader_partition(&call.shard, topic, data.index));
            let build_append = || partition_append(call, leader.map_err(AppendFailure::new)?, data);
            routed.push(match &data.records {
                // Unauthorized requests bypass `routing_rejections`, so that they cannot clear another
                // client's entry.
                Some(Records::Borrowed(bytes)) if topic.err().is_none_or(ErrorCode::is_retriable) => call
                    .shard
                    .broker
                    .routing_rejections
                    .guard((name, data.index), bytes, monotonic_ms, |_| build_append()),
                _ => build_append(),
            });
        }
    }
    (routed, names)
}

fn partition_append(call: &Call, leader: LeaderPartition, data: &PartitionProduceData<'_>) -> RoutedAppend {
    let records = match &data.records {
        Some(Records::Borrowed(bytes)) if !bytes.is_empty() => call.slice_ref(bytes),
        _ => {
            let message = "A produce request must contain exactly one record batch per partition.";
            return Err(AppendFailure::with_message(ErrorCode::INVALID_RECORD, message));
        }
    };
    Ok((
        leader.owner,
        PartitionAppend { id: leader.id, leader_epoch: leader.leader_epoch, records, validation: None },
    ))
}

fn has_topic_ids(version: i16) -> bool {
    version >= FIRST_VERSION_WITH_TOPIC_IDS
}

fn topic_name(version: i16, name: &str, id: Uuid) -> TopicNameOrId<'_> {
    if has_topic_ids(version) { TopicNameOrId::Id(id) } else { TopicNameOrId::Name(name) }
}

/// Builds a response with an empty row per partition and no topic names. It borrows nothing, because the
/// request is released first.
fn response_without_results<'a>(request: &ProduceRequest<'_>) -> ProduceResponse<'a> {
    let topics = request.topic_data.iter().map(|topic| TopicProduceResponse {
        topic_id: topic.topic_id,
        partition_responses: topic
            .partition_data
            .iter()
            .map(|data| PartitionProduceResponse { index: data.index, ..Default::default() })
            .collect(),
        ..Default::default()
    });
    ProduceResponse { responses: topics.collect(), ..Default::default() }
}

/// Fills in the topic names, if any, and the results. Both are in request order.
fn fill_response<'a>(
    call: &Call,
    response: &mut ProduceResponse<'a>,
    names: &'a [Arc<str>],
    results: impl IntoIterator<Item = AppendResult>,
) {
    let image = call.shard.image();
    let mut hints = LeaderHints::new(&image, call.shard.broker_id(), call.listener());
    let mut results = results.into_iter();
    for (position, topic) in response.responses.iter_mut().enumerate() {
        topic.name = names.get(position).map(|name| name.as_ref().into()).unwrap_or_default();
        let name = topic_name(call.version, &topic.name, topic.topic_id);
        for row in &mut topic.partition_responses {
            *row = partition_response(row.index, results.next().expect("one result per partition"));
            let supports_storage_errors = call.version >= FIRST_VERSION_WITH_STORAGE_ERRORS;
            row.error_code = storage_error(ErrorCode(row.error_code), supports_storage_errors).code();
            if call.version >= FIRST_VERSION_WITH_LEADER_HINTS
                && let Some((leader, epoch)) = hints.leader_of(name, row.index, ErrorCode(row.error_code))
            {
                let (leader_id, leader_epoch) = (leader.0, epoch.0);
                row.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
            }
        }
    }
    let node_endpoints = hints.endpoints().into_iter().map(|endpoint| NodeEndpoint {
        node_id: endpoint.id.0,
        host: endpoint.host.into(),
        port: endpoint.port,
        rack: endpoint.rack.map(Into::into),
        ..Default::default()
    });
    response.node_endpoints = node_endpoints.collect();
}

fn partition_response(index: i32, result: AppendResult) -> PartitionProduceResponse<'static> {
    match result {
        Ok(success) => PartitionProduceResponse {
            index,
            base_offset: success.base_offset,
            log_append_time_ms: success.log_append_time_ms,
            log_start_offset: success.log_start_offset,
            ..Default::default()
        },
        Err(failure) => PartitionProduceResponse {
            index,
            error_code: failure.code.code(),
            base_offset: -1,
            error_message: failure.message.map(Into::into),
            record_errors: failure
                .record_errors
                .into_iter()
                .map(|error| BatchIndexAndErrorMessage {
                    batch_index: error.batch_index,
                    batch_index_error_message: Some(error.message.into()),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::data::append::AppendSuccess;
    use protocol::records::RecordError;
    use protocol::{Message, frame::encode_response};

    #[test]
    fn successes_and_failures_encode_in_every_supported_version() {
        for version in ProduceResponse::VERSIONS {
            let success = AppendSuccess { base_offset: 4, log_append_time_ms: 5, log_start_offset: 1 };
            let bad_record = RecordError { batch_index: 2, message: "no key".into() };
            let failure = AppendFailure {
                record_errors: vec![bad_record],
                ..AppendFailure::with_message(ErrorCode::INVALID_RECORD, "bad records")
            };
            let rows = vec![partition_response(0, Ok(success)), partition_response(1, Err(failure))];
            let topic = TopicProduceResponse { partition_responses: rows.into(), ..Default::default() };
            let response = ProduceResponse { responses: Few::one(topic), ..Default::default() };
            assert!(encode_response(1, &response, version).is_ok(), "version {version}");
        }
    }
}
