//! StreamsGroupTopologyDescriptionUpdate (key 93, KIP-1331). Like Kafka without a plugin, this broker never
//! requests a topology description and rejects any that it receives.

use coord::group::consumer::refusal::Refusal;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

use crate::api::call::{Answer, Call};

/// Authorizes the request and rejects it.
pub async fn handle(call: Call) -> Answer {
    let request: StreamsGroupTopologyDescriptionUpdateRequest<'_> = call.decode()?;
    let refusal = match call.check(Operation::Read, ResourceType::Group, &request.group_id) {
        Ok(()) => {
            Refusal::new(ErrorCode::UNSUPPORTED_VERSION, "This broker does not store topology descriptions.")
        }
        Err(denied) => denied.into(),
    };
    call.respond(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: refusal.code.code(),
        error_message: Some(refusal.message.into()),
        ..Default::default()
    })
}
