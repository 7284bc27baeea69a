//! StreamsGroupTopologyDescriptionUpdate (key 93, KIP-1331). Like Kafka without a plugin, this broker never
//! requests a topology description and rejects any that it receives.

use coord::group::consumer::error::GroupError;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use crate::api::call::{Call, HandlerResult};

/// Authorizes the request and rejects it.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: StreamsGroupTopologyDescriptionUpdateRequest<'_> = call.decode()?;
    let error = match call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        Ok(()) => GroupError::new(
            ErrorCode::UNSUPPORTED_VERSION,
            "This broker does not store topology descriptions.",
        ),
        Err(denied) => denied.into(),
    };
    call.respond(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.into()),
        ..Default::default()
    })
}
