//! DescribeTransactions (key 65): the coordinator's state of transactional ids (KIP-664).
//!
//! Source: `TransactionCoordinator.handleDescribeTransactions`.

use coord::security::{Operation, ResourceType};
use coord::transaction::TransactionCoordinator;
use protocol::ErrorCode;
use protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};

use crate::api::call::{Answer, Call};
use crate::api::coordinate::{self, CoordinatorRequest};

pub async fn handle(call: Call) -> Answer {
    let request: DescribeTransactionsRequest<'_> = call.decode()?;
    let submitted = CoordinatorRequest::of(&call);
    let look = move |coordinator: &TransactionCoordinator, places: &[usize]| {
        let request: DescribeTransactionsRequest<'_> = submitted.decode();
        places.iter().map(|place| coordinator.describe(&request.transactional_ids[*place])).collect()
    };
    let ids = &request.transactional_ids;
    let rows = coordinate::read_keys::<TransactionCoordinator, _, _>(&call, ids, look).await;
    let rows = ids.iter().zip(rows).map(|(id, row)| {
        let allowed = call.check(Operation::Describe, ResourceType::TransactionalId, id);
        let row = if id.is_empty() { Err(ErrorCode::INVALID_REQUEST) } else { row };
        let mut state = allowed.and(row).unwrap_or_else(|error| TransactionState {
            error_code: error.code(),
            transactional_id: id.to_string().into(),
            ..Default::default()
        });
        state.topics.retain(|topic| call.shows(Operation::Describe, ResourceType::Topic, &topic.topic));
        state
    });
    let transaction_states = rows.collect();
    call.respond(&DescribeTransactionsResponse { transaction_states, ..Default::default() })
}
