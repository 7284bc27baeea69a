//! Changes of configs and log levels.

use std::borrow::Cow;
use std::collections::BTreeMap;

use coord::config::{self, ConfigResourceType};
use coord::metadata::MetadataImage;
use protocol::{messages, redact};
use serde_json::{Value, json};

use super::{Described, describe};
use crate::api::call::Call;
use crate::audit::{Change, clip};

/// Computes the old and the new value from a resource's current configs.
type OldAndNew<'a> = dyn Fn(ConfigResourceType, &BTreeMap<String, String>) -> (Value, Value) + 'a;

fn type_name(wire: i8) -> &'static str {
    match ConfigResourceType::from_wire(wire) {
        Some(ConfigResourceType::Topic) => "topic",
        Some(ConfigResourceType::Broker) => "broker",
        Some(ConfigResourceType::BrokerLogger) => "broker-logger",
        Some(ConfigResourceType::ClientMetrics) => "client-metrics",
        Some(ConfigResourceType::Group) => "group",
        None => "unknown",
    }
}

/// Hides the value of a config that this broker does not define: it may be one of Kafka's passwords.
fn entry(kind: ConfigResourceType, name: &str, value: Option<&str>) -> (String, Value) {
    let is_defined = match kind {
        ConfigResourceType::Topic => config::topic::topic_config(name).is_some(),
        ConfigResourceType::Broker => {
            config::broker::dynamic_config(name).is_some() || config::broker::topic_default(name).is_some()
        }
        ConfigResourceType::BrokerLogger => value.is_none_or(|level| level.len() <= "TRACE".len()),
        ConfigResourceType::ClientMetrics => config::client_metrics::client_metrics_config(name).is_some(),
        ConfigResourceType::Group => config::group::group_config(name).is_some(),
    };
    match is_defined && !redact::is_secret(&name.replace('.', "_")) {
        true => (clip(name), value.map(|value| redact::value(&clip(value))).into()),
        false => (redact::unknown_name(&clip(name)), value.map(|_| redact::HIDDEN).into()),
    }
}

/// Configs as an object, without secrets.
pub(super) fn redacted<'a>(
    kind: ConfigResourceType,
    configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Value {
    configs.map(|(name, value)| entry(kind, name, value)).collect()
}

/// Like [`redacted`], for the configs in the image.
pub(super) fn stored(kind: ConfigResourceType, configs: &BTreeMap<String, String>) -> Value {
    redacted(kind, configs.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))))
}

fn current<'i>(
    image: &'i MetadataImage,
    kind: ConfigResourceType,
    name: &str,
) -> Cow<'i, BTreeMap<String, String>> {
    match kind {
        ConfigResourceType::Topic => {
            image.topic(name).map(|topic| Cow::Borrowed(&topic.configs)).unwrap_or_default()
        }
        ConfigResourceType::BrokerLogger => {
            let levels = broker_log::subscriber::levels().into_iter();
            Cow::Owned(levels.map(|(logger, level)| (logger, level.to_owned())).collect())
        }
        _ => Cow::Borrowed(image.resource_configs(kind, name)),
    }
}

/// The record of one resource. `values` returns the old and the new value from the current configs.
fn change(image: &MetadataImage, (resource_type, name): (i8, &str), values: &OldAndNew<'_>) -> Change {
    let kind = ConfigResourceType::from_wire(resource_type);
    let (old, new) = kind.map(|kind| values(kind, &current(image, kind, name))).unwrap_or_default();
    Change::new(type_name(resource_type), name, &old, &new)
}

pub(super) fn replace(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::AlterConfigsRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.resources.iter().map(|resource| {
        change(image, (resource.resource_type, &resource.resource_name), &|kind, current| {
            let new = resource.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
            (stored(kind, current), redacted(kind, new))
        })
    });
    let read = reader!(AlterConfigsResponse, |response, results| {
        for row in &response.responses {
            results.add(type_name(row.resource_type), &row.resource_name, [row.error_code]);
        }
    });
    describe(changes, read)
}

pub(super) fn alter(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::IncrementalAlterConfigsRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.resources.iter().map(|resource| {
        change(image, (resource.resource_type, &resource.resource_name), &|kind, current| {
            let old = resource
                .configs
                .iter()
                .map(|config| (&*config.name, current.get(&*config.name).map(String::as_str)));
            let new = resource.configs.iter().map(|config| {
                let (name, value) = entry(kind, &config.name, config.value.as_deref());
                match config.config_operation {
                    1 => (name, Value::Null),
                    2 => (name, json!({ "append": value })),
                    3 => (name, json!({ "subtract": value })),
                    _ => (name, value),
                }
            });
            (redacted(kind, old), new.collect())
        })
    });
    let read = reader!(IncrementalAlterConfigsResponse, |response, results| {
        for row in &response.responses {
            results.add(type_name(row.resource_type), &row.resource_name, [row.error_code]);
        }
    });
    describe(changes, read)
}
