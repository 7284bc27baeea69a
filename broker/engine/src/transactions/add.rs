//! Partitions of transactions, as brokers and clients tell their coordinators (AddPartitionsToTxn).
//!
//! Source: `KafkaApis.handleAddPartitionsToTxnRequest`, `TransactionCoordinator.handleVerifyPartitionsInTransaction`.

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

/// Leaders that add a partition speak version 2 of the transaction protocol for their clients.
const VERSION_OF_LEADERS: i16 = 2;

/// Adds partitions to the transactions of a request of version 4 or later, or looks whether they are there.
pub async fn add<H: TransactionHost>(
    host: &Rc<H>,
    request: &AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse<'static> {
    let results = request.transactions.iter().map(|transaction| async move {
        let code = add_to_one(host, transaction).await.err().unwrap_or(ErrorCode::NONE);
        AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.to_string().into(),
            topic_results: results(&transaction.topics, |_, _| code),
            ..Default::default()
        }
    });
    AddPartitionsToTxnResponse { results_by_transaction: join_all(results).await, ..Default::default() }
}

async fn add_to_one<H: TransactionHost>(
    host: &Rc<H>,
    transaction: &AddPartitionsToTxnTransaction<'_>,
) -> Result<(), ErrorCode> {
    let producer = Producer { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let partitions = partitions_of(&transaction.topics);
    let asked = match transaction.verify_only {
        true => Request::Verify { producer, partitions },
        false => Request::Add { producer, partitions, version: VERSION_OF_LEADERS },
    };
    request(host, &transaction.transactional_id, asked).await.map(drop)
}

/// Whether a transaction can write to the topic. Of the internal topics only that of the groups' offsets takes part.
pub fn may_be_in_transaction(topic: &str) -> bool {
    !is_internal(topic) || topic == GROUP_METADATA_TOPIC
}

/// The partitions that a request names.
pub fn partitions_of(topics: &[AddPartitionsToTxnTopic<'_>]) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics {
        partitions.entry(topic.name.to_string()).or_default().extend(&topic.partitions);
    }
    partitions
}

/// A row for each partition that a request names.
pub fn results(
    topics: &[AddPartitionsToTxnTopic<'_>],
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult<'static>> {
    let result = |topic: &AddPartitionsToTxnTopic<'_>| {
        let rows = topic.partitions.iter().map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: code(&topic.name, *index).code(),
            ..Default::default()
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.to_string().into(),
            results_by_partition: rows.collect(),
            ..Default::default()
        }
    };
    topics.iter().map(result).collect()
}
