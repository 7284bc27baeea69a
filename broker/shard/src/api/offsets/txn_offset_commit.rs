//! TxnOffsetCommit (key 28): commits a group's offsets as part of a transaction.
//!
//! As for any transactional write, the group's offsets partition must first be added to the transaction.
//! Unknown partitions are rejected individually, as in OffsetCommit.
//!
//! Source: `KafkaApis.handleTxnOffsetCommitRequest`, `GroupCoordinatorService.commitTransactionalOffsets`.

use std::rc::Rc;

use broker_engine::coordinators::location::locate_coordinator;
use broker_engine::data::partitions;
use broker_engine::transactions::admission::AdmissionError;
use broker_engine::transactions::offsets::{self, OffsetsClient};
use coord::coordinator::RequestContext;
use coord::group::{GroupCoordinator, GroupReply};
use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use coord::transaction::Producer;
use protocol::ErrorCode;
use protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::rewind;
use super::topic_ids::{TopicNames, check_commit};
use crate::api::call::{Call, FatalRequestError, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest};
use crate::api::merge::merge_by_name;
use crate::shard::Shard;

const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 4;
/// Since this version the group's coordinator adds the group's partition to the transaction.
const FIRST_VERSION_WITH_TRANSACTION_V2: i16 = 5;
/// Before this version, producers treat COORDINATOR_LOAD_IN_PROGRESS as an unknown error (KAFKA-7296).
const FIRST_VERSION_WITH_LOAD_IN_PROGRESS: i16 = 2;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: TxnOffsetCommitRequest<'_> = call.decode()?;
    let authorization = call
        .authorize(Operation::Write, ResourceType::TransactionalId, &request.transactional_id)
        .and_then(|()| call.authorize(Operation::Read, ResourceType::Group, &request.group_id));
    if let Err(code) = authorization {
        let topics = error_topics(&request, code);
        return call.respond(&TxnOffsetCommitResponse { topics, ..Default::default() });
    }
    let names = TopicNames::resolve(
        &call.shard.image(),
        request.topics.iter().map(|topic| (topic.topic_id, &*topic.name)),
    );
    let request = with_names(request, &names);
    let authorize_topic = |topic: &str| check_commit(&call, FIRST_VERSION_WITH_TOPIC_IDS, topic);
    let (valid, topics) = split(&call.shard.image(), &request, authorize_topic);
    let mut response = TxnOffsetCommitResponse { topics, ..Default::default() };
    if !valid.topics.is_empty() || request.topics.is_empty() {
        let committed = match commit(&call, &valid, names).await? {
            Ok(committed) => committed.topics,
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
                if call.version < FIRST_VERSION_WITH_LOAD_IN_PROGRESS =>
            {
                error_topics(&valid, ErrorCode::COORDINATOR_NOT_AVAILABLE)
            }
            Err(error) => error_topics(&valid, error),
        };
        merge_by_name(
            &mut response.topics,
            committed,
            |row| &row.name,
            |existing, row| existing.partitions.extend(row.partitions),
        );
    }
    call.respond(&response)
}

/// Submits the commit to the group coordinator. The inner error applies to all partitions.
async fn commit(
    call: &Call,
    valid: &TxnOffsetCommitRequest<'_>,
    names: TopicNames,
) -> Result<Result<TxnOffsetCommitResponse<'static>, ErrorCode>, FatalRequestError> {
    let location = match locate_coordinator::<_, GroupCoordinator>(&*call.shard, &valid.group_id) {
        Ok(location) => location,
        Err(error) => return Ok(Err(error)),
    };
    let submitted = CoordinatorRequest::with_body(call, valid)?;
    let version = call.version;
    let client = OffsetsClient {
        transactional_id: valid.transactional_id.to_string(),
        producer: Producer { id: valid.producer_id, epoch: valid.producer_epoch },
        version: if version >= FIRST_VERSION_WITH_TRANSACTION_V2 { 2 } else { 0 },
    };
    let observer = call.rewind_observer.take();
    let reply = call.shard.mesh.call(location.owner, move |shard: &Rc<Shard>| {
        let owner = Rc::clone(shard);
        let decision = move |coordinator: &mut GroupCoordinator, now, token| {
            let commit = |context: &RequestContext<'_>| {
                let request = with_names(submitted.decode(), &names);
                rewind::report!(observer, coordinator, context, request);
                coordinator.txn_offset_commit(context, &request)
            };
            submitted.with_context(&owner, now, token, commit)
        };
        offsets::commit(
            Rc::clone(shard),
            location.partition,
            client,
            move |reason| verification_error(reason, version),
            decision,
        )
    });
    match reply.await {
        Ok(GroupReply::TxnOffsetCommit(response)) => Ok(Ok(response)),
        Ok(other) => Err(coordinate::unexpected_reply(call, &other)),
        Err(error) => Ok(Err(error)),
    }
}

/// The error code for offsets that failed transaction verification.
fn verification_error(reason: AdmissionError, version: i16) -> ErrorCode {
    match reason {
        // Makes the producer retry without rediscovering the coordinator.
        AdmissionError::Retriable => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        AdmissionError::NotLeader => ErrorCode::NOT_COORDINATOR,
        AdmissionError::NotInTransaction if version >= FIRST_VERSION_WITH_TRANSACTION_ABORTABLE => {
            ErrorCode::TRANSACTION_ABORTABLE
        }
        AdmissionError::NotInTransaction => ErrorCode::INVALID_TXN_STATE,
        AdmissionError::Rejected(code) => code,
    }
}

fn with_names<'a>(mut request: TxnOffsetCommitRequest<'a>, names: &TopicNames) -> TxnOffsetCommitRequest<'a> {
    request.topics.iter_mut().for_each(|topic| names.fill(&mut topic.topic_id, &mut topic.name));
    request
}

/// Splits a request into its valid part and the error rows for unknown or unauthorized partitions.
fn split<'a>(
    image: &MetadataImage,
    request: &TxnOffsetCommitRequest<'a>,
    authorize_topic: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (TxnOffsetCommitRequest<'a>, Vec<TxnOffsetCommitResponseTopic<'static>>) {
    let mut valid = TxnOffsetCommitRequest { topics: Vec::new(), ..request.clone() };
    let mut rejected = Vec::new();
    for topic in &request.topics {
        if let Err(error) = authorize_topic(&topic.name) {
            rejected.push(topic_error(topic, &topic.partitions, error));
            continue;
        }
        let exists = |row: &TxnOffsetCommitRequestPartition<'_>| {
            partitions::exists(image, &topic.name, row.partition_index)
        };
        let (existing, missing): (Vec<_>, Vec<_>) = topic.partitions.iter().cloned().partition(exists);
        if !existing.is_empty() {
            valid.topics.push(TxnOffsetCommitRequestTopic { partitions: existing, ..topic.clone() });
        }
        if !missing.is_empty() {
            rejected.push(topic_error(topic, &missing, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
    }
    (valid, rejected)
}

/// Builds response topics with `error` for every partition.
fn error_topics(
    request: &TxnOffsetCommitRequest<'_>,
    error: ErrorCode,
) -> Vec<TxnOffsetCommitResponseTopic<'static>> {
    request.topics.iter().map(|topic| topic_error(topic, &topic.partitions, error)).collect()
}

fn topic_error(
    topic: &TxnOffsetCommitRequestTopic<'_>,
    partitions: &[TxnOffsetCommitRequestPartition<'_>],
    error: ErrorCode,
) -> TxnOffsetCommitResponseTopic<'static> {
    let row = |row: &TxnOffsetCommitRequestPartition<'_>| TxnOffsetCommitResponsePartition {
        partition_index: row.partition_index,
        error_code: error.code(),
        ..Default::default()
    };
    TxnOffsetCommitResponseTopic {
        name: topic.name.to_string().into(),
        topic_id: topic.topic_id,
        partitions: partitions.iter().map(row).collect(),
        ..Default::default()
    }
}
