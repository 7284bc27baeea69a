//! The security settings that all connections to a cluster share.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::settings::{ClientSecurity, SettingsError};
use crate::tls;

/// A client's security settings, and the TLS configuration built from them.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    pub security: ClientSecurity,
    tls: Option<Arc<ClientConfig>>,
}

impl Connector {
    /// Builds the TLS configuration, if `security` enables TLS.
    ///
    /// # Errors
    /// Fails if a certificate or key is invalid.
    pub fn new(security: ClientSecurity) -> Result<Connector, SettingsError> {
        let tls = security.tls.as_ref().map(tls::client_config).transpose()?;
        Ok(Connector { security, tls })
    }

    /// Returns the TLS configuration and server name for the broker at `host:port`, or `None` without TLS.
    ///
    /// # Errors
    /// Fails if the host is not a valid TLS server name.
    pub fn tls_for(&self, address: &str) -> io::Result<Option<(Arc<ClientConfig>, ServerName<'static>)>> {
        let Some(config) = &self.tls else { return Ok(None) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Ok(Some((Arc::clone(config), name)))
    }

    /// The value of Kafka's `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.security.tls, &self.security.credentials) {
            (None, None) => "PLAINTEXT",
            (Some(_), None) => "SSL",
            (None, Some(_)) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }
}
