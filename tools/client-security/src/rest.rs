//! JSON requests to an HTTP service, with Basic authentication.

use std::time::Duration;

use protocol::sasl::scram::to_base64;
use ureq::Agent;
use ureq::http::Request;

use crate::settings::{SettingsError, Tls};
use crate::{https, tls};

const RESPONSE_BYTES_MAX: u64 = 256 << 20;

/// A client for the service at a base URL.
pub struct RestClient {
    agent: Agent,
    url: String,
    authorization: Option<String>,
}

impl RestClient {
    /// `login` is `USER:PASSWORD`.
    pub fn new(
        url: &str,
        login: Option<&str>,
        tls: &Tls,
        timeout: Duration,
    ) -> Result<RestClient, SettingsError> {
        let tls = url.starts_with("https:").then(|| tls::client_config(tls)).transpose()?;
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_global(Some(timeout));
        Ok(RestClient {
            agent: https::agent(config.build(), tls),
            url: url.trim_end_matches('/').to_owned(),
            authorization: login.map(|login| format!("Basic {}", to_base64(login.as_bytes()))),
        })
    }

    /// Sends a request, and returns the status and the body of the response.
    pub fn call(&self, method: &str, target: &str, body: &[u8]) -> Result<(u16, Vec<u8>), ureq::Error> {
        let mut request = Request::builder().method(method).uri(format!("{}{target}", self.url));
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let mut response = match body {
            [] => self.agent.run(request.body(())?)?,
            _ => self.agent.run(request.header("Content-Type", "application/json").body(body)?)?,
        };
        Ok((
            response.status().as_u16(),
            response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?,
        ))
    }
}
