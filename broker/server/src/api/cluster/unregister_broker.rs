//! UnregisterBroker (key 64): removes the registration of a decommissioned broker.
//!
//! Source: `ControllerApis.handleUnregisterBroker`. Unlike Kafka, this rejects a running broker, which would
//! immediately register again.

use broker_engine::controller;
use coord::security::Operation;
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: UnregisterBrokerRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Alter) {
        return call.respond(&UnregisterBrokerResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let broker = BrokerId(request.broker_id);
    let outcome = if call.shard.image().is_active(broker) {
        let text = format!("Broker {broker} is running and cannot be unregistered.");
        Err((ErrorCode::INVALID_REQUEST, text))
    } else {
        let outcome = controller::unregister_broker(&call.shard, broker).await;
        outcome.map_err(|error| (error.code(), error.to_string()))
    };
    let response = match outcome {
        Ok(()) => UnregisterBrokerResponse { error_message: None, ..Default::default() },
        Err((error, message)) => UnregisterBrokerResponse {
            error_code: error.code(),
            error_message: Some(message.into()),
            ..Default::default()
        },
    };
    call.respond(&response)
}
