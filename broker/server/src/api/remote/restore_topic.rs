//! RestoreTopic (key 20037): restores a topic from a restore point.

use std::rc::Rc;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::remote::backup::{BackupError, RestoredTopic, TopicRestoreOptions, restore_topic};
use coord::security::Operation;
use protocol::messages::restore_topic::{RestoreTopicRequest, RestoreTopicResponse, UnrestoredRecords};

use crate::api::call::{Call, HandlerResult};

/// Responds when the topic is in the metadata, or after a few seconds with `is_running`.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: RestoreTopicRequest<'_> = call.decode()?;
    call.respond(&execute(&call, &request).await.unwrap_or_else(|BackupError(code, message)| {
        RestoreTopicResponse { error_code: code.0, error_message: Some(message.into()), ..Default::default() }
    }))
}

async fn execute(
    call: &Call,
    request: &RestoreTopicRequest<'_>,
) -> Result<RestoreTopicResponse<'static>, BackupError> {
    // Topic ACLs are not sufficient, because the source may be an earlier topic of the same name.
    call.authorize_cluster(Operation::Alter).map_err(super::denied)?;
    let options = TopicRestoreOptions {
        source: request.source.to_string(),
        name: request.name.to_string(),
        cluster: request.cluster.as_deref().map(str::to_owned),
        time_ms: request.time_ms,
        validate_only: request.validate_only,
    };
    let token = request.token as u64;
    let restored = call
        .shard
        .mesh
        .call(CONTROLLER_SHARD, move |shard| restore_topic(Rc::clone(shard), token, options))
        .await?;
    let Some(RestoredTopic { point, id, partition_count: partitions, offset_count: offsets, findings }) =
        restored
    else {
        return Ok(RestoreTopicResponse { is_running: true, ..Default::default() });
    };
    let missing = findings.iter().map(|finding| {
        let (topic, partition, start_offset, end_offset) = super::finding_range(finding);
        UnrestoredRecords {
            topic,
            partition,
            start_offset,
            end_offset,
            cause: finding.cause.to_string().into(),
            ..Default::default()
        }
    });
    Ok(RestoreTopicResponse {
        topic_id: id,
        partitions: partitions as i32,
        offsets,
        backup: point.backup as i64,
        owner: point.id.owner as i64,
        cluster_name: point.cluster.name.into(),
        cluster_host: point.cluster.host.into(),
        time_ms: point.id.time_ms,
        missing: missing.collect(),
        ..Default::default()
    })
}
