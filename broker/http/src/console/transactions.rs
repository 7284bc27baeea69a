//! Transactional ids and their transactions. An id may be any text, so it stands in the query.
//!
//! - [`hanging`]: transactions in partitions that no coordinator has.

pub(crate) mod hanging;

use std::collections::BTreeMap;

use broker_runtime::clock::wall_clock_ms;
use coord::types::BrokerId;
use futures::future::join_all;
use protocol::messages::describe_transactions::DescribeTransactionsRequest;
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::list_transactions::ListTransactionsRequest;
use serde_json::{Value, json};

use super::list::{Coordinated, coordinated};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};

/// A producer needs some time-out to be made; nothing is begun with it.
const TIMEOUT_MS: i32 = 60_000;

struct Producer {
    id: i64,
}

/// `GET /v1/transactions`: `search`, `state`, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let brokers = operator.view().await?.active();
    let found =
        coordinated(&brokers, &request.query, |broker| transactions_of(operator, broker, &[])).await?;
    let by_coordinator = found.by_coordinator();
    let described = by_coordinator.iter().map(|(coordinator, ids)| describe(operator, *coordinator, ids));
    let described: BTreeMap<String, Transaction> =
        join_all(described).await.into_iter().flatten().flatten().collect();
    Ok(Response::json(&found.listed(|one| {
        json!({
            "id": one.id,
            "state": one.state,
            "producer_id": one.details.id,
            "coordinator": one.coordinator.0,
            "transaction": described.get(&one.id).map(Transaction::json),
        })
    })))
}

/// What a broker coordinates; of these producers, if some are named.
async fn transactions_of(
    operator: Operator<'_>,
    broker: BrokerId,
    producers: &[i64],
) -> Result<Vec<Coordinated<Producer>>, Response> {
    let request = ListTransactionsRequest { producer_id_filters: producers.to_vec(), ..Default::default() };
    let listed = operator.ask(broker, &request, 1, |response| {
        check(response.error_code, None)?;
        let listing = |one: &protocol::messages::list_transactions::TransactionState<'_>| Coordinated {
            id: one.transactional_id.to_string(),
            state: one.transaction_state.to_string(),
            coordinator: broker,
            details: Producer { id: one.producer_id },
        };
        Ok::<_, Response>(response.transaction_states.iter().map(listing).collect())
    });
    listed.await?
}

/// What a transactional id has open, or had.
struct Transaction {
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    begun: Option<i64>,
    partitions: BTreeMap<String, Vec<i32>>,
}

impl Transaction {
    fn json(&self) -> Value {
        let now = wall_clock_ms().0;
        json!({
            "producer_epoch": self.producer_epoch,
            "timeout_ms": self.timeout_ms,
            "begun": self.begun,
            "open_ms": self.begun.map(|begun| (now - begun).max(0)),
            "partitions": self.partitions,
        })
    }
}

async fn describe(
    operator: Operator<'_>,
    coordinator: BrokerId,
    ids: &[&str],
) -> Result<Vec<(String, Transaction)>, Response> {
    let request = DescribeTransactionsRequest {
        transactional_ids: ids.iter().map(|id| (*id).into()).collect(),
        ..Default::default()
    };
    let described = operator.ask(coordinator, &request, 0, |response| {
        let known = response.transaction_states.iter().filter(|one| one.error_code == 0);
        let described = known.map(|one| {
            let topics = one.topics.iter();
            let transaction = Transaction {
                producer_id: one.producer_id,
                producer_epoch: one.producer_epoch,
                timeout_ms: one.transaction_timeout_ms,
                begun: Some(one.transaction_start_time_ms).filter(|at| *at >= 0),
                partitions: topics.map(|t| (t.topic.to_string(), t.partitions.clone())).collect(),
            };
            (one.transactional_id.to_string(), transaction)
        });
        described.collect()
    });
    Ok(described.await?)
}

/// `POST /v1/transaction/abort?id=…`: ends the open transaction, and fences the producer that has it, as Kafka's `forceTerminateTransaction` does
pub async fn abort(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    let coordinator = operator.coordinator_of_transaction(id).await?;
    // Asking for a producer of an id that is unknown would make it known.
    if describe(operator, coordinator, &[id]).await?.is_empty() {
        return Err(Response::error(404, "There is no such transactional id."));
    }
    let change = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let aborted = operator.ask(coordinator, &change, 5, |response| check(response.error_code, None));
    aborted.await??;
    Ok(Response::json(&json!({ "id": id })))
}
