//! TxnOffsetCommit (key 28): commits a group's offsets as part of a transaction.
//!
//! As for any transactional write, the group's offsets partition must first be added to the transaction.
//! Unknown partitions are rejected individually, as in OffsetCommit.
//!
//! Source: `KafkaApis.handleTxnOffsetCommitRequest`, `GroupCoordinatorService.commitTransactionalOffsets`.

use std::rc::Rc;

use broker_engine::coordinators::home::home_of;
use broker_engine::data::partitions;
use broker_engine::transactions::admission::NotAdmitted;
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

use super::topic_ids::{TopicNames, check_commit};
use crate::api::call::{Answer, Call, Refusal};
use crate::api::coordinate::{self, CoordinatorRequest};
use crate::api::merge::merge_by_name;
use crate::shard::Shard;

const FIRST_VERSION_WITH_TRANSACTION_ABORTABLE: i16 = 4;
/// Since this version the group's coordinator adds the group's partition to the transaction.
const FIRST_VERSION_THAT_ADDS_PARTITIONS: i16 = 5;
/// Before this version, producers treat COORDINATOR_LOAD_IN_PROGRESS as an unknown error (KAFKA-7296).
const FIRST_VERSION_WITH_LOADING: i16 = 2;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;

pub async fn handle(call: Call) -> Answer {
    let request: TxnOffsetCommitRequest<'_> = call.decode()?;
    let allowed = call
        .check(Operation::Write, ResourceType::TransactionalId, &request.transactional_id)
        .and_then(|()| call.check(Operation::Read, ResourceType::Group, &request.group_id));
    if let Err(refused) = allowed {
        let topics = failed(&request, refused);
        return call.respond(&TxnOffsetCommitResponse { topics, ..Default::default() });
    }
    let names = TopicNames::resolve(
        &call.shard.image(),
        request.topics.iter().map(|topic| (topic.topic_id, &*topic.name)),
    );
    let request = with_names(request, &names);
    let may_read = |topic: &str| check_commit(&call, FIRST_VERSION_WITH_TOPIC_IDS, topic);
    let (known, topics) = split(&call.shard.image(), &request, may_read);
    let mut response = TxnOffsetCommitResponse { topics, ..Default::default() };
    if !known.topics.is_empty() || request.topics.is_empty() {
        let answer = match commit(&call, &known, names).await? {
            Ok(answer) => answer.topics,
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) if call.version < FIRST_VERSION_WITH_LOADING => {
                failed(&known, ErrorCode::COORDINATOR_NOT_AVAILABLE)
            }
            Err(error) => failed(&known, error),
        };
        merge_by_name(
            &mut response.topics,
            answer,
            |row| &row.name,
            |known, row| known.partitions.extend(row.partitions),
        );
    }
    call.respond(&response)
}

/// Submits the commit to the group coordinator. The inner error applies to all partitions.
async fn commit(
    call: &Call,
    known: &TxnOffsetCommitRequest<'_>,
    names: TopicNames,
) -> Result<Result<TxnOffsetCommitResponse<'static>, ErrorCode>, Refusal> {
    let home = match home_of::<_, GroupCoordinator>(&*call.shard, &known.group_id) {
        Ok(home) => home,
        Err(error) => return Ok(Err(error)),
    };
    let submitted = CoordinatorRequest::changed(call, known)?;
    let version = call.version;
    let client = OffsetsClient {
        transactional_id: known.transactional_id.to_string(),
        producer: Producer { id: known.producer_id, epoch: known.producer_epoch },
        version: if version >= FIRST_VERSION_THAT_ADDS_PARTITIONS { 2 } else { 0 },
    };
    let reply = call.shard.mesh.call(home.owner, move |shard: &Rc<Shard>| {
        let here = Rc::clone(shard);
        let decision = move |coordinator: &mut GroupCoordinator, now, token| {
            let commit = |context: &RequestContext<'_>| {
                coordinator.txn_offset_commit(context, &with_names(submitted.decode(), &names))
            };
            submitted.decided_by(&here, now, token, commit)
        };
        offsets::commit(Rc::clone(shard), home.partition, client, move |why| refusal(why, version), decision)
    });
    match reply.await {
        Ok(GroupReply::TxnOffsetCommit(response)) => Ok(Ok(response)),
        Ok(other) => Err(coordinate::mismatch(call, &other)),
        Err(error) => Ok(Err(error)),
    }
}

/// The error code for offsets that failed transaction verification.
fn refusal(why: NotAdmitted, version: i16) -> ErrorCode {
    match why {
        // Makes the producer retry without rediscovering the coordinator.
        NotAdmitted::Later => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        NotAdmitted::NotInTransaction if version >= FIRST_VERSION_WITH_TRANSACTION_ABORTABLE => {
            ErrorCode::TRANSACTION_ABORTABLE
        }
        NotAdmitted::NotInTransaction => ErrorCode::INVALID_TXN_STATE,
        NotAdmitted::Fenced(code) => code,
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
    may_read: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (TxnOffsetCommitRequest<'a>, Vec<TxnOffsetCommitResponseTopic<'static>>) {
    let mut known = TxnOffsetCommitRequest { topics: Vec::new(), ..request.clone() };
    let mut refused = Vec::new();
    for topic in &request.topics {
        if let Err(error) = may_read(&topic.name) {
            refused.push(topic_error(topic, &topic.partitions, error));
            continue;
        }
        let exists = |row: &TxnOffsetCommitRequestPartition<'_>| {
            partitions::exists(image, &topic.name, row.partition_index)
        };
        let (have, have_not): (Vec<_>, Vec<_>) = topic.partitions.iter().cloned().partition(exists);
        if !have.is_empty() {
            known.topics.push(TxnOffsetCommitRequestTopic { partitions: have, ..topic.clone() });
        }
        if !have_not.is_empty() {
            refused.push(topic_error(topic, &have_not, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
    }
    (known, refused)
}

/// Builds response topics with `error` for every partition.
fn failed(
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
