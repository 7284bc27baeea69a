//! CloneTopic (key 20034): creates a topic that shares the chunks of a tiered one.

use std::rc::Rc;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::remote::backup::{BackupError, clone_topic};
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{CloneTopicRequest, CloneTopicResponse};

use crate::api::call::{Call, HandlerResult};

/// Responds when the clone is in the metadata.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: CloneTopicRequest<'_> = call.decode()?;
    call.respond(&match clone(&call, &request).await {
        Ok(topic_id) => CloneTopicResponse { topic_id, ..Default::default() },
        Err(BackupError(code, message)) => CloneTopicResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        },
    })
}

/// Authorizes a clone. It exposes the source's records and configs, so it needs READ and DESCRIBE_CONFIGS on
/// the source, as well as CREATE and WRITE on the new topic.
pub(crate) fn authorize(call: &Call, request: &CloneTopicRequest<'_>) -> Result<(), ErrorCode> {
    call.authorize(Operation::Read, ResourceType::Topic, &request.source)?;
    call.authorize(Operation::DescribeConfigs, ResourceType::Topic, &request.source)?;
    if !call.is_authorized(Operation::Create, ResourceType::Cluster, CLUSTER_NAME) {
        call.authorize(Operation::Create, ResourceType::Topic, &request.name)?;
    }
    call.authorize(Operation::Write, ResourceType::Topic, &request.name)
}

async fn clone(call: &Call, request: &CloneTopicRequest<'_>) -> Result<uuid::Uuid, BackupError> {
    authorize(call, request).map_err(super::denied)?;
    let partitions = call.shard.image().topic(&request.source).map_or(0, |topic| topic.partitions.len());
    if let Some(quota) = call.mutation_quota(0)
        && call.charge_mutations(quota, vec![partitions]).await.admitted == 0
    {
        return Err(super::denied(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    }
    let (source, name) = (request.source.to_string(), request.name.to_string());
    call.shard.mesh.call(CONTROLLER_SHARD, move |shard| clone_topic(Rc::clone(shard), source, name)).await
}
