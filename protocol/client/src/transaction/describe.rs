//! Transactions as their coordinators report them.

use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::{DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest};

use crate::error::missing_result;
use crate::fan_out::{BrokerResult, fan_out};
use crate::{Client, ClientError, Connection, CoordinatorType, Partial, Stream, Transport, check};

/// InitProducerId requires a transaction timeout even if no transaction follows.
const FENCING_TIMEOUT_MS: i32 = 60_000;

/// An entry in a list of transactional ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    pub producer_id: i64,
    /// The state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
}

/// A transactional id and its current transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transactional id.
    pub id: String,
    /// The coordinator's broker id.
    pub coordinator: i32,
    /// The state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The producer id and epoch.
    pub producer: (i64, i16),
    /// The transaction timeout.
    pub timeout_ms: i32,
    /// When the transaction started, in ms since the epoch.
    pub started_ms: Option<i64>,
    /// The partitions in the transaction, by topic.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

/// A result for each transactional id.
type Descriptions = BTreeMap<String, Result<TransactionDescription, ClientError>>;

impl<T: Transport> Client<T> {
    /// The transactional ids in one of `states` and of one of `producer_ids`, sorted. An empty filter matches
    /// everything.
    pub async fn list_transactions(
        &self,
        states: &[String],
        producer_ids: &[i64],
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let brokers: Vec<i32> = self.live_brokers().await?.into_keys().collect();
        self.list_transactions_on(&brokers, states, producer_ids).await.complete()
    }

    /// Like [`Client::list_transactions`], for the ids that `brokers` coordinate.
    pub async fn list_transactions_on(
        &self,
        brokers: &[i32],
        states: &[String],
        producer_ids: &[i64],
    ) -> Partial<Vec<TransactionListing>> {
        let request = &ListTransactionsRequest {
            state_filters: states.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: producer_ids.to_vec(),
            ..Default::default()
        };
        let requests = brokers.iter().map(|&broker| {
            let attempt = async move || self.list_transactions_at(broker, request).await;
            (broker, self.retry(attempt, ClientError::is_coordinator_error))
        });
        // Two brokers may list an id while its coordinator moves.
        fan_out(requests).await.map(|listings| {
            let by_id: BTreeMap<_, _> =
                listings.into_iter().map(|listing| (listing.id.clone(), listing)).collect();
            by_id.into_values().collect()
        })
    }

    async fn list_transactions_at(
        &self,
        broker: i32,
        request: &ListTransactionsRequest<'_>,
    ) -> BrokerResult<TransactionListing> {
        let mut connection = self.broker(broker).await?;
        let response = connection.call(request).await?;
        check(|| format!("listing transactions on broker {broker}"), response.error_code, None)?;
        if let Some(unknown) = response.unknown_state_filters.first() {
            return Err(ClientError::Rejected {
                action: format!("listing transactions in state '{unknown}'"),
                code: ErrorCode::INVALID_REQUEST,
                message: Some("unknown transaction state".to_owned()),
            });
        }
        let listings = response.transaction_states.iter().map(|state| TransactionListing {
            id: state.transactional_id.to_string(),
            producer_id: state.producer_id,
            state: state.transaction_state.to_string(),
            coordinator: broker,
        });
        Ok(listings.map(Ok).collect())
    }

    /// Describes one transactional id. Fails with TRANSACTIONAL_ID_NOT_FOUND if it is unknown.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription, ClientError> {
        let described = self.with_coordinator(CoordinatorType::Transaction, id, async |connection| {
            let mut results = describe(connection, -1, &[id]).await?;
            results.remove(id).unwrap_or_else(|| Err(missing_result(describe_action(id))))
        });
        let description = described.await?;
        let coordinator = self.coordinator(CoordinatorType::Transaction, id).await?;
        Ok(TransactionDescription { coordinator, ..description })
    }

    /// Describes several transactional ids with the same coordinator. One request, not retried.
    pub async fn describe_transactions_on(
        &self,
        coordinator: i32,
        ids: &[&str],
    ) -> Result<Descriptions, ClientError> {
        describe(&mut *self.broker(coordinator).await?, coordinator, ids).await
    }

    /// Aborts the open transaction of an existing transactional id and fences its producer, like Kafka's
    /// `forceTerminateTransaction`.
    pub async fn terminate_transaction(&self, id: &str) -> Result<(), ClientError> {
        if id.is_empty() {
            return Err(ClientError::EmptyTransactionalId);
        }
        // Check that the id exists, because InitProducerId would create it.
        self.describe_transaction(id).await?;
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: FENCING_TIMEOUT_MS,
            ..Default::default()
        };
        self.with_coordinator(CoordinatorType::Transaction, id, async |connection| {
            let response = connection.call(&request).await?;
            check(|| format!("fencing transactional id '{id}'"), response.error_code, None)
        })
        .await
    }
}

fn describe_action(id: &str) -> String {
    format!("describing transactional id '{id}'")
}

async fn describe(
    connection: &mut Connection<impl Stream>,
    coordinator: i32,
    ids: &[&str],
) -> Result<Descriptions, ClientError> {
    let transactional_ids = ids.iter().map(|id| (*id).into()).collect();
    let response =
        connection.call(&DescribeTransactionsRequest { transactional_ids, ..Default::default() }).await?;
    let results = response.transaction_states.iter().map(|state| {
        let id = state.transactional_id.to_string();
        let result =
            check(|| describe_action(&id), state.error_code, None).map(|()| TransactionDescription {
                id: id.clone(),
                coordinator,
                state: state.transaction_state.to_string(),
                producer: (state.producer_id, state.producer_epoch),
                timeout_ms: state.transaction_timeout_ms,
                started_ms: Some(state.transaction_start_time_ms).filter(|ms| *ms >= 0),
                partitions: state
                    .topics
                    .iter()
                    .map(|topic| (topic.topic.to_string(), topic.partitions.clone()))
                    .collect(),
            });
        (id, result)
    });
    Ok(results.collect())
}
