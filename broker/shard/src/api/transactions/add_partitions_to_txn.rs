//! AddPartitionsToTxn (key 24): adds partitions to a transaction. Clients send versions 0 to 3. Brokers send
//! later versions on behalf of a client when they receive its first batch (KIP-890).
//!
//! Source: `KafkaApis.handleAddPartitionsToTxnRequest`.

use std::collections::BTreeMap;

use broker_engine::data::partitions;
use broker_engine::transactions::add;
use broker_engine::transactions::request::request;
use coord::names::is_internal;
use coord::security::{Operation, ResourceType};
use coord::transaction::{Producer, Request};
use protocol::ErrorCode;
use protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
};

use crate::api::call::{Call, HandlerResult};
use crate::api::old_versions::producer_fenced;

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_BROKER_VERSION: i16 = 4;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let add_request: AddPartitionsToTxnRequest<'_> = call.decode()?;
    if call.version >= FIRST_BROKER_VERSION {
        if let Err(code) = call.authorize_cluster(Operation::ClusterAction) {
            return call
                .respond(&AddPartitionsToTxnResponse { error_code: code.code(), ..Default::default() });
        }
        return call.respond(&add_for_broker(&call, add_request).await);
    }
    let id = &add_request.v3_and_below_transactional_id;
    // Offsets join a transaction by AddOffsetsToTxn, which checks the group's ACLs.
    let is_audit_log = |name: &str| {
        name == coord::names::AUDIT_TOPIC
            && call.shard.image().topic(name).is_some_and(|topic| topic.is_audit_log())
    };
    let authorize_topic = |topic: &str| match is_internal(topic) || is_audit_log(topic) {
        true => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        false => call.authorize(Operation::Write, ResourceType::Topic, topic),
    };
    let rejected = rejected_partitions(&call, &add_request.v3_and_below_topics, authorize_topic);
    let outcome = match call.authorize(Operation::Write, ResourceType::TransactionalId, id) {
        Ok(()) if rejected.is_empty() => add_all(&call, &add_request).await,
        Ok(()) => Err(ErrorCode::OPERATION_NOT_ATTEMPTED),
        Err(error) => Err(error),
    };
    let error = outcome.err().unwrap_or(ErrorCode::NONE);
    let error = producer_fenced(error, call.version >= FIRST_VERSION_WITH_PRODUCER_FENCED);
    let results = add::results(&add_request.v3_and_below_topics, |topic, partition| {
        match rejected.get(&(topic, partition)) {
            Some(partition_error) if error != ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
                *partition_error
            }
            _ => error,
        }
    });
    call.respond(&AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..Default::default() })
}

/// Handles versions 4 and later. A transaction with a rejected partition is not passed to its coordinator.
async fn add_for_broker(
    call: &Call,
    mut add_request: AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse<'static> {
    let authorize_topic = |topic: &str| match add::may_be_in_transaction(topic) {
        true => Ok(()),
        false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    };
    let mut failed = Vec::new();
    add_request.transactions.retain(|transaction| {
        let rejected = rejected_partitions(call, &transaction.topics, authorize_topic);
        if !rejected.is_empty() {
            failed.push(AddPartitionsToTxnResult {
                transactional_id: transaction.transactional_id.to_string().into(),
                topic_results: add::results(&transaction.topics, |topic, partition| {
                    rejected.get(&(topic, partition)).copied().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED)
                }),
                ..Default::default()
            });
        }
        rejected.is_empty()
    });
    let mut response = add::add_partitions(&call.shard, &add_request).await;
    response.results_by_transaction.extend(failed);
    response
}

/// Returns the unknown and unauthorized partitions. If there are any, the caller adds none of the partitions.
fn rejected_partitions<'a>(
    call: &Call,
    topics: &'a [AddPartitionsToTxnTopic<'_>],
    authorize_topic: impl Fn(&str) -> Result<(), ErrorCode>,
) -> BTreeMap<(&'a str, i32), ErrorCode> {
    let image = call.shard.image();
    let mut rejected = BTreeMap::new();
    for topic in topics {
        let authorization = authorize_topic(&topic.name);
        for partition in &topic.partitions {
            let outcome =
                authorization.and_then(|()| match partitions::exists(&image, &topic.name, *partition) {
                    true => Ok(()),
                    false => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                });
            if let Err(error) = outcome {
                rejected.insert((&*topic.name, *partition), error);
            }
        }
    }
    rejected
}

async fn add_all(call: &Call, add_request: &AddPartitionsToTxnRequest<'_>) -> Result<(), ErrorCode> {
    let producer =
        Producer { id: add_request.v3_and_below_producer_id, epoch: add_request.v3_and_below_producer_epoch };
    let partitions = add::requested_partitions(&add_request.v3_and_below_topics);
    let add = Request::Add { producer, partitions, version: 0 };
    request(&call.shard, &add_request.v3_and_below_transactional_id, add).await.map(drop)
}
