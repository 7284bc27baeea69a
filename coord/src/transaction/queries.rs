//! DescribeTransactions and ListTransactions.

use protocol::ErrorCode;
use protocol::messages::describe_transactions;
use protocol::messages::list_transactions::{self, ListTransactionsRequest};

use super::coordinator::TransactionCoordinator;
use super::state::TransactionState;
use crate::coordinator::Now;
use crate::pattern::NamePattern;

impl TransactionCoordinator {
    /// Returns the DescribeTransactions entry of an id.
    pub fn describe(&self, id: &str) -> describe_transactions::TransactionState<'static> {
        let Some(transaction) = self.transaction(id) else {
            return describe_transactions::TransactionState {
                error_code: ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.code(),
                transactional_id: id.to_owned().into(),
                ..Default::default()
            };
        };
        let topics =
            transaction.partitions.iter().map(|(topic, partitions)| describe_transactions::TopicData {
                topic: topic.clone().into(),
                partitions: partitions.iter().copied().collect(),
                ..Default::default()
            });
        describe_transactions::TransactionState {
            error_code: 0,
            transactional_id: id.to_owned().into(),
            transaction_state: transaction.state.name().into(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started_ms.0,
            producer_id: transaction.producer.id,
            producer_epoch: transaction.producer.epoch,
            topics: topics.collect(),
            ..Default::default()
        }
    }

    /// The transaction state of each id.
    pub fn states(&self) -> impl Iterator<Item = TransactionState> {
        self.ids.values().map(|entry| entry.transaction.state)
    }

    /// The ids whose open transaction includes a matching topic and partition.
    pub fn ids_with_open_transaction(&self, matches: &dyn Fn(&str, i32) -> bool) -> Vec<String> {
        let includes = |transaction: &super::state::Transaction| {
            transaction.state == TransactionState::Ongoing
                && transaction
                    .partitions
                    .iter()
                    .any(|(topic, indexes)| indexes.iter().any(|index| matches(topic, *index)))
        };
        self.ids
            .iter()
            .filter(|(_, entry)| includes(&entry.transaction))
            .map(|(id, _)| id.to_string())
            .collect()
    }

    /// The producer ids whose commit is decided, but whose markers may be missing.
    pub fn committing(&self) -> impl Iterator<Item = i64> {
        let transactions = self.ids.values().map(|entry| &entry.transaction);
        transactions
            .filter(|transaction| transaction.state.prepared_outcome() == Some(true))
            .map(|transaction| transaction.producer.id)
    }

    /// Returns the ids that match the request's filters.
    ///
    /// # Errors
    /// INVALID_REGULAR_EXPRESSION if the pattern does not compile.
    pub fn list(
        &self,
        request: &ListTransactionsRequest<'_>,
        now: Now,
    ) -> Result<Vec<list_transactions::TransactionState<'static>>, ErrorCode> {
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let pattern = pattern.map(NamePattern::compile).transpose();
        let pattern = pattern.map_err(|_| ErrorCode::INVALID_REGULAR_EXPRESSION)?;
        let matches_state = |state: TransactionState| {
            request.state_filters.is_empty()
                || request.state_filters.iter().any(|filter| *filter == state.name())
        };
        let matching = self.ids.iter().filter(|(id, entry)| {
            let transaction = &entry.transaction;
            let producers = &request.producer_id_filters;
            let open_for_ms = now.wall.0 - transaction.started_ms.0;
            matches_state(transaction.state)
                && (producers.is_empty() || producers.contains(&transaction.producer.id))
                && (request.duration_filter < 0
                    || transaction.started_ms.0 >= 0 && open_for_ms > request.duration_filter)
                && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
        });
        let rows = matching.map(|(id, entry)| list_transactions::TransactionState {
            transactional_id: id.to_string().into(),
            producer_id: entry.transaction.producer.id,
            transaction_state: entry.transaction.state.name().into(),
            ..Default::default()
        });
        Ok(rows.collect())
    }
}
