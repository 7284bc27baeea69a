//! Requests to a registry's REST API.

use client_security::rest::RestClient;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use protocol::messages::SchemaRegistryRequest;
use schemas::registry::{Error, Version};
use serde_json::Value;

use crate::client::Client;
use crate::ctl::CtlError;

impl From<Error> for CtlError {
    fn from(error: Error) -> CtlError {
        CtlError::Data(error.message)
    }
}

/// Percent-encodes a name for a URL path or query.
pub(crate) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// The path of a scope's `config` or `mode`.
pub(crate) fn setting_path(setting: &str, scope: &str) -> String {
    if scope.is_empty() { format!("/{setting}") } else { format!("/{setting}/{}", escaped(scope)) }
}

pub(crate) trait Registry {
    fn exchange(&mut self, method: &str, target: &str, body: &[u8]) -> Result<(u16, Vec<u8>), CtlError>;

    fn send(&mut self, method: &str, target: &str, body: &str) -> Result<Value, CtlError> {
        let (status, body) = self.exchange(method, target, body.as_bytes())?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = || {
            json["message"].as_str().map_or_else(
                || format!("{method} {target}: unexpected response with status {status}"),
                str::to_owned,
            )
        };
        match status {
            200 if !json.is_null() => Ok(json),
            404 => Err(CtlError::NotFound(message())),
            500.. => Err(CtlError::Unreachable(message())),
            _ => Err(CtlError::Rejected(message())),
        }
    }

    fn get(&mut self, target: &str) -> Result<Value, CtlError> {
        self.send("GET", target, "")
    }

    /// Returns null if the resource does not exist.
    fn get_optional(&mut self, target: &str) -> Result<Value, CtlError> {
        self.get(target).or_else(|error| {
            if matches!(error, CtlError::NotFound(_)) { Ok(Value::Null) } else { Err(error) }
        })
    }

    fn version(&mut self, subject: &str, version: &str, include_deleted: bool) -> Result<Version, CtlError> {
        let mut json = self.get(&format!(
            "/subjects/{}/versions/{}?deleted={include_deleted}",
            escaped(subject),
            escaped(version)
        ))?;
        // Some registries omit the context.
        if let Some(fields) = json.as_object_mut().filter(|_| subject.starts_with(':')) {
            fields.insert("subject".to_owned(), subject.into());
        }
        Ok(Version::from_json(&json)?)
    }
}

impl Registry for Client {
    fn exchange(&mut self, method: &str, target: &str, body: &[u8]) -> Result<(u16, Vec<u8>), CtlError> {
        let request = SchemaRegistryRequest {
            method: method.into(),
            target: target.into(),
            body: body.into(),
            ..Default::default()
        };
        let mut call =
            || self.any()?.call(&request).map(|response| (response.status as u16, response.body.to_vec()));
        match call() {
            // The broker may have closed an idle connection.
            Err(error) if error.is_retriable() && method == "GET" => Ok(call()?),
            outcome => Ok(outcome?),
        }
    }
}

impl Registry for RestClient {
    fn exchange(&mut self, method: &str, target: &str, body: &[u8]) -> Result<(u16, Vec<u8>), CtlError> {
        self.call(method, target, body)
            .map_err(|error| CtlError::Unreachable(format!("cannot reach the other registry: {error}")))
    }
}
