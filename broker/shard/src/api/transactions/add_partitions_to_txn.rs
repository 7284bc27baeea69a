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

use crate::api::call::{Answer, Call};
use crate::api::old_versions::producer_fenced;

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_VERSION_OF_BROKERS: i16 = 4;

pub async fn handle(call: Call) -> Answer {
    let asked: AddPartitionsToTxnRequest<'_> = call.decode()?;
    if call.version >= FIRST_VERSION_OF_BROKERS {
        if let Err(refused) = call.check_cluster(Operation::ClusterAction) {
            return call
                .respond(&AddPartitionsToTxnResponse { error_code: refused.code(), ..Default::default() });
        }
        return call.respond(&add_for_broker(&call, asked).await);
    }
    let id = &asked.v3_and_below_transactional_id;
    // Offsets join a transaction by AddOffsetsToTxn, which checks the group's ACLs.
    let may_write = |topic: &str| match is_internal(topic) {
        true => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        false => call.check(Operation::Write, ResourceType::Topic, topic),
    };
    let refused = refused_partitions(&call, &asked.v3_and_below_topics, may_write);
    let outcome = match call.check(Operation::Write, ResourceType::TransactionalId, id) {
        Ok(()) if refused.is_empty() => add_all(&call, &asked).await,
        Ok(()) => Err(ErrorCode::OPERATION_NOT_ATTEMPTED),
        Err(error) => Err(error),
    };
    let error = outcome.err().unwrap_or(ErrorCode::NONE);
    let error = producer_fenced(error, call.version >= FIRST_VERSION_WITH_PRODUCER_FENCED);
    let results =
        add::results(&asked.v3_and_below_topics, |topic, partition| match refused.get(&(topic, partition)) {
            Some(refused) if error != ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => *refused,
            _ => error,
        });
    call.respond(&AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..Default::default() })
}

/// Handles versions 4 and later. A transaction with a rejected partition is not passed to its coordinator.
async fn add_for_broker(
    call: &Call,
    mut asked: AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse<'static> {
    let may_write = |topic: &str| match add::may_be_in_transaction(topic) {
        true => Ok(()),
        false => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    };
    let mut failed = Vec::new();
    asked.transactions.retain(|transaction| {
        let refused = refused_partitions(call, &transaction.topics, may_write);
        if !refused.is_empty() {
            failed.push(AddPartitionsToTxnResult {
                transactional_id: transaction.transactional_id.to_string().into(),
                topic_results: add::results(&transaction.topics, |topic, partition| {
                    refused.get(&(topic, partition)).copied().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED)
                }),
                ..Default::default()
            });
        }
        refused.is_empty()
    });
    let mut response = add::add(&call.shard, &asked).await;
    response.results_by_transaction.extend(failed);
    response
}

/// Returns the unknown and unauthorized partitions. If there are any, none of the partitions is added.
fn refused_partitions<'a>(
    call: &Call,
    topics: &'a [AddPartitionsToTxnTopic<'_>],
    may_write: impl Fn(&str) -> Result<(), ErrorCode>,
) -> BTreeMap<(&'a str, i32), ErrorCode> {
    let image = call.shard.image();
    let mut refused = BTreeMap::new();
    for topic in topics {
        let allowed = may_write(&topic.name);
        for partition in &topic.partitions {
            let outcome = allowed.and_then(|()| match partitions::exists(&image, &topic.name, *partition) {
                true => Ok(()),
                false => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            if let Err(error) = outcome {
                refused.insert((&*topic.name, *partition), error);
            }
        }
    }
    refused
}

async fn add_all(call: &Call, asked: &AddPartitionsToTxnRequest<'_>) -> Result<(), ErrorCode> {
    let producer = Producer { id: asked.v3_and_below_producer_id, epoch: asked.v3_and_below_producer_epoch };
    let partitions = add::partitions_of(&asked.v3_and_below_topics);
    let add = Request::Add { producer, partitions, version: 0 };
    request(&call.shard, &asked.v3_and_below_transactional_id, add).await.map(drop)
}
