//! AddOffsetsToTxn (key 25): adds a group's partition of `__consumer_offsets` to a transaction.
//!
//! Source: `KafkaApis.handleAddOffsetsToTxnRequest`.

use broker_engine::coordinators::location::locate_coordinator;
use broker_engine::transactions::request::request;
use coord::coordinator::Coordinator;
use coord::group::GroupCoordinator;
use coord::security::{Operation, ResourceType};
use coord::transaction::api::Partitions;
use coord::transaction::{Producer, Request};
use protocol::ErrorCode;
use protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinators::coordinator_topic;
use crate::api::old_versions::producer_fenced;

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let body: AddOffsetsToTxnRequest<'_> = call.decode()?;
    let error = add(&call, &body).await.err().unwrap_or(ErrorCode::NONE);
    let error = producer_fenced(error, call.version >= FIRST_VERSION_WITH_PRODUCER_FENCED);
    call.respond(&AddOffsetsToTxnResponse { error_code: error.code(), ..Default::default() })
}

async fn add(call: &Call, body: &AddOffsetsToTxnRequest<'_>) -> Result<(), ErrorCode> {
    call.authorize(Operation::Write, ResourceType::TransactionalId, &body.transactional_id)?;
    call.authorize(Operation::Read, ResourceType::Group, &body.group_id)?;
    // The topic does not exist until a group first needs it.
    coordinator_topic::ensure_offsets_topic(&call.shard)
        .await
        .map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let location = locate_coordinator::<_, GroupCoordinator>(&*call.shard, &body.group_id)?;
    let partitions = Partitions::from([(GroupCoordinator::TOPIC.to_owned(), [location.partition].into())]);
    let producer = Producer { id: body.producer_id, epoch: body.producer_epoch };
    let add = Request::Add { producer, partitions, version: 0 };
    request(&call.shard, &body.transactional_id, add).await.map(drop)
}
