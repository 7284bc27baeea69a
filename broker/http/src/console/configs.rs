//! Configs of topics and brokers.

use std::collections::BTreeMap;

use coord::config::ConfigResourceType;
use coord::types::BrokerId;
use protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde_json::{Value, json};

use crate::ask::{Operator, check};
use crate::http::{Request, Response};

const SET: i8 = 0;
const DELETE: i8 = 1;

/// Where a value comes from, by Kafka's numbers.
const SOURCES: [&str; 9] = [
    "unknown",
    "topic",
    "this broker",
    "all brokers",
    "file",
    "default",
    "logger",
    "client metrics",
    "group",
];
/// What a value is, by Kafka's numbers.
const TYPES: [&str; 10] =
    ["unknown", "boolean", "string", "int", "short", "long", "double", "list", "class", "password"];

fn word(words: &[&'static str], number: i8) -> &'static str {
    usize::try_from(number).ok().and_then(|index| words.get(index)).copied().unwrap_or("unknown")
}

/// `GET /v1/topics/TOPIC/configs`
pub async fn of_topic(operator: Operator<'_>, topic: &str) -> Result<Response, Response> {
    describe(operator, operator.here(), ConfigResourceType::Topic, topic).await
}

/// `GET /v1/brokers/ID/configs`
pub async fn of_broker(operator: Operator<'_>, id: &str) -> Result<Response, Response> {
    let broker = id.parse().map_err(|_| Response::error(404, "A broker has a number."))?;
    describe(operator, BrokerId(broker), ConfigResourceType::Broker, id).await
}

async fn describe(
    operator: Operator<'_>,
    node: BrokerId,
    kind: ConfigResourceType,
    name: &str,
) -> Result<Response, Response> {
    let resource = DescribeConfigsResource {
        resource_type: kind.wire(),
        resource_name: name.into(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };
    let described = operator.ask(node, &request, 4, |response| {
        let Some(result) = response.results.first() else { return Ok(json!([])) };
        check(result.error_code, result.error_message.as_deref())?;
        let configs = result.configs.iter().map(|config| {
            // What would be in force if it were not set here.
            let beneath = config.synonyms.iter().find(|synonym| synonym.source != config.config_source);
            json!({
                "name": config.name,
                "value": config.value,
                "source": word(&SOURCES, config.config_source),
                "otherwise": beneath.map(|synonym| &synonym.value),
                "is_read_only": config.read_only,
                "is_secret": config.is_sensitive,
                "type": word(&TYPES, config.config_type),
                "documentation": config.documentation,
            })
        });
        Ok(Value::from_iter(configs))
    });
    described.await?.map(|configs| Response::json(&configs))
}

/// `POST /v1/topics/TOPIC/configs`: `{"retention.ms": "1000", "cleanup.policy": null}`; null goes back to what is in force without it.
pub async fn alter_topic(
    operator: Operator<'_>,
    request: &mut Request,
    topic: &str,
) -> Result<Response, Response> {
    let changes: BTreeMap<String, Option<Value>> = request.json().await?;
    let configs = changes.iter().map(|(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.as_ref().map(|value| text(value).into()),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: ConfigResourceType::Topic.wire(),
        resource_name: topic.into(),
        configs: configs.collect(),
        ..Default::default()
    };
    let change = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let altered = operator.ask(operator.here(), &change, 1, |response| {
        response.responses.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    altered.await??;
    of_topic(operator, topic).await
}

/// A config's value may be a number or true, too.
pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
