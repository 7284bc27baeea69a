//! EndTxn (key 26): commits or aborts a transaction. The response is sent once the decision is durable, and
//! the markers are written afterwards.
//!
//! Source: `KafkaApis.handleEndTxnRequest`, KIP-890 (version 5 returns the epoch for the next transaction).

use broker_engine::transactions::request::request;
use coord::security::{Operation, ResourceType};
use coord::transaction::{Producer, Request};
use protocol::messages::{EndTxnRequest, EndTxnResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::old_versions::producer_fenced;

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_VERSION_WITH_NEXT_EPOCH: i16 = 5;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let end_request: EndTxnRequest<'_> = call.decode()?;
    let end = Request::End {
        producer: Producer { id: end_request.producer_id, epoch: end_request.producer_epoch },
        is_commit: end_request.committed,
        version: if call.version >= FIRST_VERSION_WITH_NEXT_EPOCH { 2 } else { 0 },
        spare_producer_id: None,
    };
    let authorization =
        call.authorize(Operation::Write, ResourceType::TransactionalId, &end_request.transactional_id);
    let result = match authorization {
        Ok(()) => request(&call.shard, &end_request.transactional_id, end).await,
        Err(code) => Err(code),
    };
    let response = match result {
        Ok(producer) => {
            EndTxnResponse { producer_id: producer.id, producer_epoch: producer.epoch, ..Default::default() }
        }
        Err(error) => {
            let error = producer_fenced(error, call.version >= FIRST_VERSION_WITH_PRODUCER_FENCED);
            EndTxnResponse { error_code: error.code(), ..Default::default() }
        }
    };
    call.respond(&response)
}
