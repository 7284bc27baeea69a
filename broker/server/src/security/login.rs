//! The authentication state of a connection.

use std::sync::Arc;

use broker_runtime::clock::wall_clock_ms;
use broker_transport::net::tls::Broken;
use coord::security::sasl::ScramExchange;
use coord::security::{Principal, ScramCredential};
use kafka_tls::subject::{Subject, ends_s};
use rustls::CertificateError;

use super::Session;

/// How far the client of a connection has come with saying who it is.
#[derive(Debug, Default)]
pub struct Login {
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) exchange: Option<Exchange>,
    /// The mechanism of the present session: it stays the same.
    pub(crate) mechanism: Option<&'static str>,
    /// The subject of the client's certificate, if it has presented one.
    pub(crate) subject: Option<Box<Subject>>,
}

impl Login {
    /// Records the certificate of a TLS handshake.
    ///
    /// # Errors
    /// It has expired. rustls does not check that when a session is resumed, and every resumption issues new tickets.
    pub fn present(&mut self, certificate: &[u8]) -> Result<(), Broken> {
        if self.subject.is_some() {
            return Ok(());
        }
        if ends_s(certificate).is_some_and(|ends_s| ends_s < wall_clock_ms().0 / 1000) {
            return Err(Broken { error: CertificateError::Expired.into(), alert: Vec::new() });
        }
        self.subject = Some(Box::new(Subject::of(certificate)));
        Ok(())
    }
}

/// A login that has begun.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) mechanism: &'static str,
    pub(crate) method: Method,
    /// The delegation token that the client has named.
    pub(crate) token: Option<TokenInUse>,
    /// Whether its messages come without headers, as after version 0 of SaslHandshake.
    pub(crate) is_raw: bool,
}

#[derive(Debug)]
pub(crate) struct TokenInUse {
    pub(crate) id: String,
    pub(crate) owner: Principal,
    pub(crate) ends_ms: i64,
    pub(crate) credential: ScramCredential,
}

#[derive(Debug)]
pub(crate) enum Method {
    Scram(ScramExchange),
    Plain,
    Bearer,
    /// None while a background thread has it.
    Kerberos(Option<Box<kafka_kerberos::ServerExchange>>),
}
