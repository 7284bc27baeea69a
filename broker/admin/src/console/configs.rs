//! Configs of topics, brokers and groups.

use std::collections::BTreeMap;

use kafka_client::{ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ResourceKind};
use serde_json::{Value, json};

use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;
use broker_http::kafka::topic_error;

/// `GET /v1/topics/TOPIC/configs`
pub(crate) async fn describe_topic(operator: Operator<'_>, topic: &str) -> Result<Response, Response> {
    describe(operator, &ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() }).await
}

/// `GET /v1/brokers/ID/configs`
pub(crate) async fn describe_broker(operator: Operator<'_>, id: &str) -> Result<Response, Response> {
    if id.parse::<i32>().is_err() {
        return Err(Response::error(404, format!("broker id must be an integer, got {id:?}")));
    }
    describe(operator, &ConfigResource { kind: ResourceKind::Broker, name: id.to_owned() }).await
}

/// `POST /v1/topics/TOPIC/configs`: `{"retention.ms": "1000", "cleanup.policy": null}`, where null removes
/// the override
pub(crate) async fn alter_topic(
    operator: Operator<'_>,
    request: &mut Request,
    topic: &str,
) -> Result<Response, Response> {
    alter(operator, request, ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() }).await
}

/// `GET /v1/group/configs?id=…`
pub(crate) async fn describe_group(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    describe(operator, &group_resource(request)?).await
}

/// `POST /v1/group/configs?id=…`, with a body as for a topic
pub(crate) async fn alter_group(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let resource = group_resource(request)?;
    alter(operator, request, resource).await
}

fn group_resource(request: &Request) -> Result<ConfigResource, Response> {
    Ok(ConfigResource { kind: ResourceKind::Group, name: request.query.required("id")?.to_owned() })
}

async fn alter(
    operator: Operator<'_>,
    request: &mut Request,
    resource: ConfigResource,
) -> Result<Response, Response> {
    let values: BTreeMap<String, Option<Value>> = request.json().await?;
    request.set_audit_object(&values);
    let changes = values.into_iter().map(|(name, value)| match value {
        Some(value) => ConfigChange { name, operation: ConfigOperation::Set, value: config_value(&value) },
        None => ConfigChange { name, operation: ConfigOperation::Unset, value: String::new() },
    });
    let altered = operator.client().alter_configs(&resource, &changes.collect::<Vec<_>>(), false).await;
    altered.map_err(|error| topic_error(&resource.name, error))?;
    describe(operator, &resource).await
}

/// A config value as a string. Requests may also give it as a JSON number or boolean.
pub(crate) fn config_value(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

async fn describe(operator: Operator<'_>, resource: &ConfigResource) -> Result<Response, Response> {
    let described = operator.client().describe_configs(resource, true).await;
    let entries = described.map_err(|error| topic_error(&resource.name, error))?;
    Ok(Response::json(&entries.iter().map(entry_json).collect::<Vec<_>>()))
}

fn entry_json(entry: &ConfigEntry) -> Value {
    let fallback = entry.synonyms.iter().find(|(_, _, source)| *source != entry.source);
    // The HTTP API has its own names for these sources.
    let source = match entry.source {
        "broker" => "this broker",
        "broker file" => "file",
        "broker logger" => "logger",
        source => source,
    };
    json!({
        "name": entry.name,
        "value": entry.value,
        "source": source,
        "otherwise": fallback.map(|(_, value, _)| value),
        "is_read_only": entry.is_read_only,
        "is_secret": entry.is_sensitive,
        "type": entry.kind,
        "documentation": entry.documentation,
    })
}
