//! Routes commands to a partition's catalog, over the links of [transactions](crate::transactions::peers).

use std::rc::Rc;

use bytes::Bytes;
use coord::remote::{Catalog, CatalogReply, Command};
use protocol::frame::decode_request_header;
use protocol::messages::{RemoteLogRequest, RemoteLogResponse};
use protocol::{ApiKey, ErrorCode, Message};
use storage::remote::Manifest;
use storage::remote::codec::Document;
use storage::{PartitionId, TopicIdPartition};

use super::RemoteHost;
use crate::coordinators::operations;
use crate::share::peers::{leader_of, run_detached};
use crate::transactions::peers;

const VERSION: i16 = 0;

/// Returns the partition of `__remote_logs` that stores the manifests of `id` and its clones.
fn catalog_partition_for(
    host: &impl RemoteHost,
    id: TopicIdPartition,
) -> Result<TopicIdPartition, ErrorCode> {
    let topic = host.remote().catalogs.topic().ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let index = storage::remote::clone_family_id(id.topic_id).wrapping_add(id.partition.0 as u64)
        % topic.partition_count as u64;
    Ok(TopicIdPartition::new(topic.id, PartitionId(index as i32)))
}

/// Sends a command to the catalog's leader. On success, the command is committed. After an error, it may
/// still take effect.
pub(super) async fn send<H: RemoteHost>(
    host: &Rc<H>,
    id: TopicIdPartition,
    command: Command,
) -> CatalogReply {
    let _permit = host.remote().command_permits.acquire().await;
    let node = leader_of(&**host, catalog_partition_for(&**host, id)?)
        .ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    if node == host.broker_id() {
        return submit(host, id, command).await;
    }
    let request = RemoteLogRequest {
        topic_id: id.topic_id,
        partition: id.partition.0,
        command: Vec::from(command.to_bytes()).into(),
        ..Default::default()
    };
    let decode = |response: RemoteLogResponse<'_>| match ErrorCode(response.error_code) {
        ErrorCode::NONE if response.manifest.is_empty() => Ok(None),
        ErrorCode::NONE => {
            Manifest::from_bytes(&response.manifest).map(Some).map_err(|_| ErrorCode::CORRUPT_MESSAGE)
        }
        code => Err(code),
    };
    let shard = Rc::clone(host);
    let pending =
        Box::pin(async move { peers::send_request(&shard, node, &request, VERSION, decode).await.ok() });
    run_detached(&**host, pending).await.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?
}

async fn submit<H: RemoteHost>(host: &Rc<H>, id: TopicIdPartition, command: Command) -> CatalogReply {
    let catalog_partition = catalog_partition_for(&**host, id)?;
    let submitted = host.call(host.owner_of(&catalog_partition), move |host| {
        let host = Rc::clone(host);
        async move {
            // The manifests of a restored topic are imported before the topic is created.
            if host.partition_state(&id).is_none()
                && !matches!(command, Command::Discard(_) | Command::Import(_))
            {
                return Err(ErrorCode::UNKNOWN_TOPIC_ID);
            }
            operations::submit(
                &host,
                catalog_partition.partition.0,
                None,
                move |catalog: &mut Catalog, _, token| catalog.command(id, command, token),
            )
            .await?
        }
    });
    submitted.await
}

/// Handles another node's request for tiered storage, share groups or transactions.
pub async fn handle<H: RemoteHost>(host: Rc<H>, frame: Bytes) -> Vec<Bytes> {
    let Ok((header, mut body)) = decode_request_header(&frame) else { return Vec::new() };
    if header.request_api_key == ApiKey::BackupStep as i16
        && let Ok(request) = Message::decode(&mut body, header.request_api_version)
    {
        return super::backup::steps::handle(&host, &request).await;
    }
    if header.request_api_key != ApiKey::RemoteLog as i16 {
        return crate::share::peers::handle(host, frame.clone()).await;
    }
    let Ok(request) = RemoteLogRequest::decode(&mut body, header.request_api_version) else {
        return Vec::new();
    };
    let Ok(command) = Command::from_bytes(&request.command) else { return Vec::new() };
    let response =
        match submit(&host, TopicIdPartition::new(request.topic_id, PartitionId(request.partition)), command)
            .await
        {
            Ok(manifest) => RemoteLogResponse {
                manifest: manifest.map_or_else(Vec::new, |manifest| manifest.to_bytes().into()).into(),
                ..Default::default()
            },
            Err(code) => RemoteLogResponse { error_code: code.0, ..Default::default() },
        };
    peers::respond(&response, VERSION)
}
