//! AddPartitionsToTxn, which brokers and clients send to transaction coordinators.
//!
//! Source: `KafkaApis.handleAddPartitionsToTxnRequest`,
//! `TransactionCoordinator.handleVerifyPartitionsInTransaction`.

use std::rc::Rc;

use coord::names::{GROUP_METADATA_TOPIC, is_internal};
use coord::transaction::api::Partitions;
use coord::transaction::{Producer, Request};
use futures::future::join_all;
use protocol::ErrorCode;
use protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};

use super::host::TransactionHost;
use super::request::request;

/// The transaction protocol version of requests from partition leaders. A leader adds a partition only on
/// behalf of clients that use version 2.
const LEADER_TRANSACTION_VERSION: i16 = 2;

/// Handles a request of version 4 or later: adds partitions to each transaction, or only verifies that they
/// were added.
pub async fn add_partitions<H: TransactionHost>(
    host: &Rc<H>,
    request: &AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse<'static> {
    let results = request.transactions.iter().map(|transaction| async move {
        let code = add_to_transaction(host, transaction).await.err().unwrap_or(ErrorCode::NONE);
        AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.to_string().into(),
            topic_results: results(&transaction.topics, |_, _| code),
            ..Default::default()
        }
    });
    AddPartitionsToTxnResponse { results_by_transaction: join_all(results).await, ..Default::default() }
}

async fn add_to_transaction<H: TransactionHost>(
    host: &Rc<H>,
    transaction: &AddPartitionsToTxnTransaction<'_>,
) -> Result<(), ErrorCode> {
    let producer = Producer { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let partitions = requested_partitions(&transaction.topics);
    let coordinator_request = match transaction.verify_only {
        true => Request::Verify { producer, partitions },
        false => Request::Add { producer, partitions, version: LEADER_TRANSACTION_VERSION },
    };
    request(host, &transaction.transactional_id, coordinator_request).await.map(drop)
}

/// Returns whether a transaction may write to the topic. The only internal topic allowed is
/// `__consumer_offsets`.
pub fn may_be_in_transaction(topic: &str) -> bool {
    !is_internal(topic) || topic == GROUP_METADATA_TOPIC
}

pub fn requested_partitions(topics: &[AddPartitionsToTxnTopic<'_>]) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics {
        partitions.entry(topic.name.to_string()).or_default().extend(&topic.partitions);
    }
    partitions
}

/// Builds a result for each requested partition, with the error that `code` returns for it.
pub fn results(
    topics: &[AddPartitionsToTxnTopic<'_>],
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult<'static>> {
    let result = |topic: &AddPartitionsToTxnTopic<'_>| {
        let partition_results = topic.partitions.iter().map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: code(&topic.name, *index).code(),
            ..Default::default()
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.to_string().into(),
            results_by_partition: partition_results.collect(),
            ..Default::default()
        }
    };
    topics.iter().map(result).collect()
}
