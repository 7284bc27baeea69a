//! EndTxn (key 26): commits or aborts a transaction. The response is sent once the decision is durable, and
//! the markers are written afterwards.
//!
//! Source: `KafkaApis.handleEndTxnRequest`, KIP-890 (version 5 returns the epoch for the next transaction).

use broker_engine::transactions::request::request;
use coord::security::{Operation, ResourceType};
use coord::transaction::{Producer, Request};
use protocol::messages::{EndTxnRequest, EndTxnResponse};

use crate::api::call::{Answer, Call};
use crate::api::old_versions::producer_fenced;

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_VERSION_WITH_NEXT_EPOCH: i16 = 5;

pub async fn handle(call: Call) -> Answer {
    let asked: EndTxnRequest<'_> = call.decode()?;
    let end = Request::End {
        producer: Producer { id: asked.producer_id, epoch: asked.producer_epoch },
        is_commit: asked.committed,
        version: if call.version >= FIRST_VERSION_WITH_NEXT_EPOCH { 2 } else { 0 },
        spare_producer_id: None,
    };
    let allowed = call.check(Operation::Write, ResourceType::TransactionalId, &asked.transactional_id);
    let ended = match allowed {
        Ok(()) => request(&call.shard, &asked.transactional_id, end).await,
        Err(refused) => Err(refused),
    };
    let response = match ended {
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
