//! The authentication state of a connection.

use std::sync::Arc;

use broker_runtime::clock::wall_clock_ms;
use broker_transport::net::tls::SessionError;
use coord::security::sasl::ScramExchange;
use coord::security::{Principal, ScramCredential};
use kafka_tls::subject::{Subject, expires_at_s};
use rustls::CertificateError;

use super::Session;

#[derive(Debug, Default)]
pub struct AuthState {
    /// The session, once SASL authentication has succeeded. On a listener without SASL, it is created on
    /// first use, and is anonymous unless the client has presented a certificate.
    pub session: Option<Arc<Session>>,
    /// The SASL exchange in progress.
    pub exchange: Option<SaslExchange>,
    /// The mechanism of the current session. Reauthentication must use the same one.
    pub mechanism: Option<&'static str>,
    /// The subject of the client's certificate, if it has presented one.
    pub subject: Option<Box<Subject>>,
}

impl AuthState {
    /// Whether the next frame is a raw SASL message without a request header, as after SaslHandshake v0.
    pub fn awaits_raw_message(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.is_raw)
    }

    /// Records the certificate of a TLS handshake.
    ///
    /// # Errors
    /// The certificate has expired. rustls does not check that when a session is resumed, and every
    /// resumption issues new tickets.
    pub fn record_certificate(&mut self, certificate: &[u8]) -> Result<(), SessionError> {
        if self.subject.is_some() {
            return Ok(());
        }
        if expires_at_s(certificate).is_some_and(|expires_at_s| expires_at_s < wall_clock_ms().0 / 1000) {
            return Err(SessionError { error: CertificateError::Expired.into(), alert: Vec::new() });
        }
        self.subject = Some(Box::new(Subject::from_der(certificate)));
        Ok(())
    }
}

/// A SASL exchange in progress.
#[derive(Debug)]
pub struct SaslExchange {
    /// The name of the SASL mechanism.
    pub mechanism: &'static str,
    pub state: MechanismState,
    /// The delegation token that the client has named.
    pub token: Option<PresentedToken>,
    /// Whether SASL messages are sent without Kafka headers, as after SaslHandshake v0.
    pub is_raw: bool,
}

/// A delegation token that a client authenticates with.
#[derive(Debug)]
pub struct PresentedToken {
    pub id: String,
    /// The principal of the resulting session.
    pub owner: Principal,
    /// When the token expires, in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
    /// Verifies the client's proof.
    pub credential: ScramCredential,
}

/// The state of a SASL mechanism.
#[derive(Debug)]
pub enum MechanismState {
    /// SCRAM-SHA-256 or SCRAM-SHA-512.
    Scram(ScramExchange),
    Plain,
    OAuthBearer,
    /// GSSAPI. `None` while a background thread runs a step of the exchange.
    Kerberos(Option<Box<kafka_kerberos::ServerExchange>>),
}
