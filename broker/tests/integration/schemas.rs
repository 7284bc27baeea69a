//! Tests of the schema registry, and of producing and consuming over HTTP.

mod cluster;
mod connect;
mod converters;
mod migration;
mod proxy;
mod records;
mod registry;
mod spellings;
mod strict_clients;
mod transfer;

use serde_json::json;

use crate::harness::RunningBroker;
use crate::harness::service::{HTTP_PORTS, Service};

const FLAGS: [&str; 4] = ["--set", HTTP_PORTS[0], "--set", HTTP_PORTS[1]];
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;

fn registry(broker: &RunningBroker) -> Service {
    Service::new(broker, "schema_registry")
}

fn proxy(broker: &RunningBroker) -> Service {
    Service::new(broker, "http_proxy")
}

fn registration(subject: &str, kind: &str, schema: &str) -> String {
    format!("POST /subjects/{subject}/versions {}", json!({ "schemaType": kind, "schema": schema }))
}

/// Writes a file beside a broker's data, and returns its path.
fn file(broker: &RunningBroker, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = broker.ready_file.with_file_name(name);
    std::fs::write(&path, content).expect("written");
    path.display().to_string()
}
