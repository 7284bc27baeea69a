//! InitProducerId (key 22): an id for an idempotent or transactional producer.
//!
//! As in Kafka, a producer without a transactional id always gets a new id with epoch 0: an idempotent
//! producer bumps its own epoch (KIP-360). Otherwise the transaction coordinator assigns id and epoch, and
//! fences the previous producer. Source: `KafkaApis.handleInitProducerIdRequest`,
//! `TransactionCoordinator.handleInitProducerId`.

use broker_engine::transactions;
use coord::security::{Operation, ResourceType};
use coord::transaction::{Producer, Request};
use protocol::ErrorCode;
use protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::old_versions::producer_fenced;

const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// The first version in which a fenced producer gets PRODUCER_FENCED.
const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 4;

/// Responds with an id from this shard's producer id block, or with the transaction coordinator's result.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: InitProducerIdRequest<'_> = call.decode()?;
    let result = match request.transactional_id.as_deref() {
        _ if !is_valid(&request) => Err(ErrorCode::INVALID_REQUEST),
        _ if let Err(denied) = authorize(&call, &request) => Err(denied),
        None => call.shard.control.next_producer_id(&call.shard).await.map(|id| Producer { id, epoch: 0 }),
        Some(transactional_id) => {
            let expected = Producer { id: request.producer_id, epoch: request.producer_epoch };
            let init = Request::Init {
                timeout_ms: request.transaction_timeout_ms,
                expected: (expected.id != NO_PRODUCER_ID).then_some(expected),
                spare_producer_id: None,
            };
            let principal = call
                .with_authorizer(|authorizer| authorizer.config.is_some())
                .then_some(&call.session.principal);
            transactions::request::request_as(&call.shard, principal, transactional_id, init).await
        }
    };
    let response = match result {
        Ok(Producer { id, epoch }) => {
            InitProducerIdResponse { producer_id: id, producer_epoch: epoch, ..Default::default() }
        }
        Err(error) => {
            error_response(producer_fenced(error, call.version >= FIRST_VERSION_WITH_PRODUCER_FENCED))
        }
    };
    call.respond(&response)
}

/// A non-transactional producer needs WRITE on at least one topic, or IDEMPOTENT_WRITE on the cluster
/// (KIP-679).
fn authorize(call: &Call, request: &InitProducerIdRequest<'_>) -> Result<(), ErrorCode> {
    match request.transactional_id.as_deref() {
        Some(id) => call.authorize(Operation::Write, ResourceType::TransactionalId, id),
        None if call
            .with_authorizer(|authorizer| authorizer.allows_any(Operation::Write, ResourceType::Topic)) =>
        {
            Ok(())
        }
        None => call.authorize_cluster(Operation::IdempotentWrite),
    }
}

fn is_valid(request: &InitProducerIdRequest<'_>) -> bool {
    let is_partial = (request.producer_id == NO_PRODUCER_ID) != (request.producer_epoch == NO_PRODUCER_EPOCH);
    !is_partial && request.transactional_id.as_deref() != Some("")
}

fn error_response(error: ErrorCode) -> InitProducerIdResponse<'static> {
    InitProducerIdResponse {
        error_code: error.code(),
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_id_and_epoch_must_both_be_set_or_both_be_absent() {
        let idempotent = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        assert!(is_valid(&idempotent));
        assert!(is_valid(&InitProducerIdRequest { producer_id: 5, producer_epoch: 3, ..idempotent.clone() }));
        assert!(!is_valid(&InitProducerIdRequest {
            producer_id: 5,
            producer_epoch: -1,
            ..idempotent.clone()
        }));
        assert!(is_valid(&InitProducerIdRequest {
            transactional_id: Some("t".into()),
            ..idempotent.clone()
        }));
        assert!(!is_valid(&InitProducerIdRequest { transactional_id: Some("".into()), ..idempotent }));
    }
}
