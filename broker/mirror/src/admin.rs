//! The source's configs, ACLs, quotas and schemas, and its side of a mirror.

use std::collections::BTreeMap;

use broker_engine::mirror::source::{PeerMirror, PerPartition, SourceConfig};
use bytes::Bytes;
use coord::config::ConfigResourceType;
use coord::metadata::mirror::Cut;
use coord::security::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use kafka_client::{AclFilter, ClientError, check};
use protocol::ErrorCode;
use protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use protocol::messages::{
    AlterMirrorRequest, DescribeConfigsRequest, DescribeMirrorsRequest, SchemaLogRequest, TakeCutRequest,
};
use protocol::records::iter_batches;
use storage::Offset;
use storage::remote::codec::Document;
use uuid::Uuid;

use crate::clients::Clients;
use crate::error::checked;
use crate::transport::Client;

const TOPICS_PER_REQUEST: usize = 500;
/// Kafka's `ConfigSource` values.
const TOPIC_CONFIG: i8 = 1;
const DEFAULT_CONFIG: i8 = 5;
/// A read of the schema log returns no further batches beyond this size.
const SCHEMA_BYTES_MAX: usize = 8 << 20;

pub(crate) async fn topic_configs(
    client: &Client,
    topics: &[String],
) -> Result<PerPartition<Vec<SourceConfig>>, ClientError> {
    let resource = |name: &String| DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic.wire(),
        resource_name: name.clone().into(),
        configuration_keys: None,
        ..Default::default()
    };
    let config = |row: &DescribeConfigsResourceResult<'_>| SourceConfig {
        name: row.name.to_string(),
        value: row.value.as_deref().map(str::to_owned),
        is_override: row.config_source == TOPIC_CONFIG,
        is_default: row.config_source == DEFAULT_CONFIG,
    };
    let (mut connection, mut configs) = (client.any().await?, Vec::new());
    for names in topics.chunks(TOPICS_PER_REQUEST) {
        let request =
            DescribeConfigsRequest { resources: names.iter().map(resource).collect(), ..Default::default() };
        let response = connection.call(&request).await?;
        let results: BTreeMap<_, _> = response.results.iter().map(|it| (&*it.resource_name, it)).collect();
        configs.extend(names.iter().map(|name| {
            let result = results.get(name.as_str()).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
            checked(result.error_code)?;
            // Every topic has configs. An empty list would remove all of the copy's.
            let configs: Vec<_> = result.configs.iter().map(config).collect();
            (!configs.is_empty()).then_some(configs).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)
        }));
    }
    Ok(configs)
}

pub(crate) async fn acls(client: &Client) -> Result<Option<Vec<AclBinding>>, ClientError> {
    match client.acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        acls => acls.map(Some),
    }
}

/// Omits the entities and keys that this broker does not have.
pub(crate) async fn quotas(client: &Client) -> Result<BTreeMap<(QuotaEntity, QuotaKey), f64>, ClientError> {
    let mut quotas = BTreeMap::new();
    for entry in client.quotas().await? {
        let parts = entry.entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref()));
        let Ok(entity) = QuotaEntity::from_parts(parts) else { continue };
        for (name, value) in entry.quotas {
            quotas.extend(QuotaKey::from_name(&name).map(|key| ((entity.clone(), key), value)));
        }
    }
    Ok(quotas)
}

/// A position in the schema log. The source continues only from one that it has returned.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SchemaCursor {
    topic_id: Uuid,
    next_offset: i64,
    last_epoch: i32,
}

/// If the log was replaced since the last read, its end is reported as 0, so that the caller starts over.
pub(crate) async fn schema_log(
    clients: &Clients,
    client: &Client,
    offset: Offset,
) -> Result<Option<(Bytes, Offset)>, ClientError> {
    let mut connection = client.any().await?;
    if connection.version::<SchemaLogRequest<'_>>().is_none() {
        return Ok(None);
    }
    let mut cursor =
        Some(clients.schema_cursor.get()).filter(|it| it.next_offset <= offset.0).unwrap_or_default();
    let (mut batches, mut returned) = (Vec::new(), cursor);
    loop {
        let SchemaCursor { topic_id, next_offset, last_epoch } = cursor;
        let request = SchemaLogRequest { topic_id, next_offset, last_epoch, ..Default::default() };
        let response = connection.call(&request).await?;
        check(|| "reading schemas, which needs ALTER on the cluster".to_owned(), response.error_code, None)?;
        if response.topic_id.is_nil() || response.starts_over && next_offset > 0 {
            clients.schema_cursor.take();
            return Ok((!response.topic_id.is_nil()).then_some((Bytes::new(), Offset::ZERO)));
        }
        cursor = SchemaCursor {
            topic_id: response.topic_id,
            next_offset: response.next_offset,
            last_epoch: response.last_epoch,
        };
        if batches.len() < SCHEMA_BYTES_MAX {
            let read = iter_batches(&response.batches).map_while(Result::ok);
            read.filter(|batch| batch.last_offset() >= offset.0).for_each(|it| batches.extend(it.bytes()));
            returned = cursor;
        }
        if response.is_at_end {
            clients.schema_cursor.set(returned);
            return Ok(Some((batches.into(), Offset(cursor.next_offset))));
        }
    }
}

pub(crate) async fn cut(client: &Client, max_bytes: usize) -> Result<Cut, ClientError> {
    let mut connection = client.controller().await?;
    let address = connection.address().to_owned();
    let request = TakeCutRequest { offset_bytes_max: max_bytes as i64, ..Default::default() };
    let response = connection.call(&request).await?;
    // The source's upgrade is not finalized.
    if response.error_code == ErrorCode::UNSUPPORTED_VERSION.0 {
        return Err(ClientError::Unsupported { address, api: "TakeCut", is_controller_only: false });
    }
    check(|| "taking a cut".to_owned(), response.error_code, response.error_message.as_deref())?;
    Cut::from_bytes(&response.cut)
        .map_err(|error| ClientError::Protocol { address, reason: format!("invalid cut: {error}") })
}

pub(crate) async fn peer_mirror(
    client: &Client,
    name: &str,
    includes_copied: bool,
) -> Result<Option<PeerMirror>, ClientError> {
    let mut connection = client.controller().await?;
    let request = DescribeMirrorsRequest { name: Some(name.into()), includes_copied, ..Default::default() };
    let response = connection.call(&request).await?;
    let action = || format!("describing the source's mirror '{name}'");
    check(action, response.error_code, response.error_message.as_deref())?;
    Ok(response.mirrors.iter().find(|mirror| mirror.name == name).map(PeerMirror::from))
}

pub(crate) async fn alter_peer_mirror(
    client: &Client,
    request: &AlterMirrorRequest<'_>,
) -> Result<(), ClientError> {
    let mut connection = client.controller().await?;
    let address = connection.address().to_owned();
    let response = connection.call(request).await?;
    if response.error_code == ErrorCode::UNSUPPORTED_VERSION.0 {
        return Err(ClientError::Unsupported { address, api: "AlterMirror", is_controller_only: false });
    }
    let action = || format!("asking the source to {} its topics", request.action);
    check(action, response.error_code, response.error_message.as_deref())
}
