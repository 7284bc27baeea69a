//! Passes the requests of transactional producers to the engine, and converts the results to responses.

use std::rc::Rc;
use std::time::Duration;

use broker_engine::data::append::{AppendOptions, PartitionAppend};
use broker_engine::data::host::AppendHost;
use broker_engine::data::partitions::find_leader_partition;
use broker_engine::replication::Host;
use broker_engine::transactions::admission::AdmissionError;
use broker_engine::transactions::append::{self, TransactionalClient};
use broker_engine::transactions::offsets::{self, OffsetsClient};
use broker_engine::transactions::request::request;
use bytes::Bytes;
use coord::group::{GroupCoordinator, GroupReply};
use protocol::ErrorCode;
use protocol::messages::TxnOffsetCommitRequest;
use protocol::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use protocol::wire::Few;
use storage::{Offset, TopicIdPartition};

use super::groups::context;
use crate::message::{Response, TransactionRequest};
use crate::shard::{ClientRequest, Shard};

/// The replication timeout, which is longer than the client's request timeout.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The versions of TxnOffsetCommit for version 2 of the transaction protocol and for older ones.
const COMMIT_VERSIONS: [i16; 2] = [5, 4];

/// Handles the request in a new task, which sends the response.
pub(super) fn serve(
    shard: &Rc<Shard>,
    (client, correlation_id): ClientRequest,
    txn_request: TransactionRequest,
) {
    let responder = Rc::clone(shard);
    let host = Rc::clone(shard);
    // Everything that depends on request order happens before the first await.
    let response = async move {
        match txn_request {
            TransactionRequest::Coordinator { transactional_id, request: coordinator_request } => {
                Response::Producer(request(&host, &transactional_id, coordinator_request).await)
            }
            TransactionRequest::Produce { transactional_id, version, partition, batch } => {
                Response::Produced(produce(&host, transactional_id, version, partition, batch).await)
            }
            TransactionRequest::CommitOffset {
                transactional_id,
                version,
                producer,
                key,
                offset,
                metadata,
            } => {
                let client = OffsetsClient { transactional_id, producer, version };
                let api_version = COMMIT_VERSIONS[usize::from(version < 2)];
                let coordinator_partition = key.coordinator_partition.partition.0;
                let request = TxnOffsetCommitRequest {
                    transactional_id: client.transactional_id.clone().into(),
                    group_id: key.group.into(),
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    generation_id: -1,
                    topics: vec![TxnOffsetCommitRequestTopic {
                        name: key.topic.into(),
                        partitions: vec![TxnOffsetCommitRequestPartition {
                            partition_index: key.partition,
                            committed_offset: offset,
                            committed_metadata: Some(metadata.into()),
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                let decision = move |core: &mut GroupCoordinator, now, token| {
                    core.txn_offset_commit(&context(api_version, now, token), &request)
                };
                let committed =
                    offsets::commit(host, coordinator_partition, client, admission_error, decision).await;
                Response::OffsetCommitted(match committed {
                    Ok(GroupReply::TxnOffsetCommit(reply)) => {
                        ErrorCode(reply.topics[0].partitions[0].error_code)
                    }
                    Ok(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
                    Err(code) => code,
                })
            }
        }
    };
    shard.spawn(Box::pin(async move {
        let response = response.await;
        responder.respond(client, correlation_id, response);
    }));
}

/// The error code for offsets that fail transaction verification (KIP-890), in TxnOffsetCommit version 4 and
/// later.
fn admission_error(reason: AdmissionError) -> ErrorCode {
    match reason {
        AdmissionError::Retriable => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        AdmissionError::NotLeader => ErrorCode::NOT_COORDINATOR,
        AdmissionError::NotInTransaction => ErrorCode::TRANSACTION_ABORTABLE,
        AdmissionError::Rejected(code) => code,
    }
}

async fn produce(
    shard: &Rc<Shard>,
    transactional_id: String,
    version: i16,
    id: TopicIdPartition,
    records: Bytes,
) -> Result<Offset, ErrorCode> {
    let leader = {
        let image = shard.image();
        let topic = image.topic_by_id(id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        find_leader_partition(shard, topic, id.partition.0)?
    };
    let client =
        TransactionalClient { transactional_id, not_in_transaction: ErrorCode::TRANSACTION_ABORTABLE };
    let append = PartitionAppend { id, leader_epoch: leader.leader_epoch, records, validation: None };
    let options = AppendOptions {
        allow_zstd: true,
        wait_until_durable: true,
        acks_all: true,
        timeout: PRODUCE_TIMEOUT,
        transaction_version: version,
    };
    let results = append::append_all(shard, &client, Few::one(append), options).await;
    let result = results.into_iter().next().expect("one result per append");
    result.map(|success| Offset(success.base_offset)).map_err(|failure| failure.code)
}
