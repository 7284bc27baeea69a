//! Appends of transactional batches, which take the normal append path after [`super::admission`].

use std::rc::Rc;

use coord::transaction::Producer;
use coord::transaction::state::TRANSACTION_VERSION_2;
use futures::future::join_all;
use futures::future::{Either, ready};
use protocol::ErrorCode;
use protocol::records::BatchView;
use protocol::wire::Few;
use storage::{ProducerId, TopicIdPartition};

use super::admission::{self, AdmissionError, AdmissionRequest};
use super::host::TransactionHost;
use crate::data::append::{self, AppendOptions, AppendResult, PartitionAppend};
use crate::rejections::AppendFailure;

/// The client of a transactional Produce request.
#[derive(Debug, Clone)]
pub struct TransactionalClient {
    pub transactional_id: String,
    /// The error for a partition that is not in an open transaction. Depends on the request version.
    pub not_in_transaction: ErrorCode,
}

/// Appends the batches of a transactional request. The future yields the results in the order of `appends`
/// once they are acknowledged as `options` requires. The append order is fixed before this function returns.
pub fn append_all<H: TransactionHost>(
    host: &Rc<H>,
    client: &TransactionalClient,
    appends: Few<PartitionAppend>,
    options: AppendOptions,
) -> impl Future<Output = Few<AppendResult>> + use<H> {
    let results = appends.into_iter().map(|append| append_one(host, client, append, options));
    let results: Vec<_> = results.collect();
    async move { join_all(results).await.into_iter().flatten().collect() }
}

fn append_one<H: TransactionHost>(
    host: &Rc<H>,
    client: &TransactionalClient,
    append: PartitionAppend,
    options: AppendOptions,
) -> impl Future<Output = Few<AppendResult>> + use<H> {
    let batch = BatchView::parse(&append.records).ok().filter(BatchView::is_transactional);
    let header = batch.map(|batch| {
        (Producer { id: batch.producer_id(), epoch: batch.producer_epoch() }, batch.base_sequence())
    });
    // Corrupt and non-transactional batches take the normal path, which validates them.
    let Some((producer, sequence)) = header else {
        return Either::Left(append::append_all(host, Few::one(append), options));
    };
    let request = AdmissionRequest {
        transactional_id: client.transactional_id.clone(),
        producer,
        version: options.transaction_version,
        partition: append.id,
    };
    let not_in_transaction = client.not_in_transaction;
    let started = admission::run(host, request, move |host, verdict| {
        let key = (append.id, producer);
        let lowest_sequences = &host.transactions().lowest_sequences;
        let accepts_any_sequence = options.transaction_version < TRANSACTION_VERSION_2
            && !matches!(verdict, Err(AdmissionError::Rejected(_)))
            && !has_producer_state(&**host, key);
        let lowest = match accepts_any_sequence {
            true => lowest_sequences.borrow_mut().observe(key, sequence, host.now_ms()),
            false => sequence,
        };
        let failure = match verdict {
            Ok(()) if sequence == lowest => {
                let appended = append::append_now(host, &[append], options);
                if accepts_any_sequence && has_producer_state(&**host, key) {
                    lowest_sequences.borrow_mut().remove(key);
                }
                return Either::Left(appended);
            }
            Ok(()) => AppendFailure::with_message(
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
                format!("Producer {} sent sequence {sequence}, expected {lowest}.", producer.id),
            ),
            Err(AdmissionError::NotLeader) => AppendFailure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            // All clients simply retry this error, unlike the coordinator's errors.
            Err(AdmissionError::Retriable) => AppendFailure::new(ErrorCode::NOT_ENOUGH_REPLICAS),
            Err(AdmissionError::NotInTransaction) => AppendFailure::new(not_in_transaction),
            Err(AdmissionError::Rejected(code)) => AppendFailure::new(code),
        };
        let rejected =
            host.append_rejections().guard(append.id, &append.records, || host.now_ms(), |_| Err(failure));
        Either::Right(ready(Few::one(rejected)))
    });
    Either::Right(async move { started.await.await })
}

/// Returns whether the log has state for the producer id, and so checks its sequence numbers.
fn has_producer_state<H: TransactionHost>(
    host: &H,
    (partition, producer): (TopicIdPartition, Producer),
) -> bool {
    host.store()
        .partition(&partition)
        .is_some_and(|log| log.producer_epoch(ProducerId(producer.id)).is_some())
}
