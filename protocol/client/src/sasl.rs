//! The client side of SASL authentication: PLAIN, SCRAM, OAUTHBEARER and GSSAPI.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_kerberos::{ClientExchange, Identity};
use protocol::ErrorCode;
use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use protocol::sasl::scram::{self, Mechanism};
use protocol::sasl::{bearer, plain};
use uuid::Uuid;

use crate::{ClientError, Connection, Stream, check};

/// Acknowledges an OAUTHBEARER error challenge, after which the broker fails the authentication (RFC 7628).
const BEARER_ERROR_ACK: &[u8] = &[1];

/// The fraction of a session's lifetime after which it is renewed. The margin covers requests that the broker
/// has not read yet.
const RENEWAL_LIFETIME_FRACTION: f64 = 0.75;

/// Builds the first OAUTHBEARER message of each login. It may block to renew the token.
pub type BearerSource = Arc<dyn Fn() -> Vec<u8> + Send + Sync>;

/// SASL credentials.
#[derive(Clone, Default)]
pub struct Credentials {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER` or `GSSAPI`. `DIGEST-MD5` is only for
    /// ZooKeeper connections; this client rejects it.
    pub mechanism: &'static str,
    /// The user name, or the id of a delegation token.
    pub user: String,
    /// The password, the HMAC of a delegation token, or the bearer token.
    pub password: String,
    /// Whether these are the SCRAM credentials of a delegation token.
    pub is_token: bool,
    /// For GSSAPI.
    pub kerberos: Option<Identity>,
    /// For OAUTHBEARER; takes precedence over `password`.
    pub bearer: Option<BearerSource>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Credentials");
        debug.field("mechanism", &self.mechanism).field("user", &self.user).finish_non_exhaustive()
    }
}

/// When and how to renew a session that expires.
pub(crate) struct Renewal {
    pub time: Instant,
    pub credentials: Credentials,
}

impl Renewal {
    pub(crate) fn is_due(&self) -> bool {
        now() >= self.time
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a connection outlives its transport, and sessions expire in real time"
)]
fn now() -> Instant {
    Instant::now()
}

/// A broker's SASL message.
struct Step {
    message: Vec<u8>,
    /// After the last message, when to renew the session if it expires.
    renewal_time: Option<Instant>,
}

impl<S: Stream> Connection<S> {
    pub(crate) async fn authenticate(
        &mut self,
        credentials: &Credentials,
    ) -> Result<Option<Renewal>, ClientError> {
        let last = self.log_in(credentials).await?;
        Ok(last.renewal_time.map(|time| Renewal { time, credentials: credentials.clone() }))
    }

    /// Runs the handshake and the mechanism's exchange, and returns the last step.
    async fn log_in(&mut self, credentials: &Credentials) -> Result<Step, ClientError> {
        let Credentials { mechanism, user, password, is_token, kerberos, bearer } = credentials;
        let action = format!("authenticating to {} with {mechanism}", self.address());
        let handshake = self.call_sasl(&SaslHandshakeRequest { mechanism: (*mechanism).into() }).await?;
        let enabled = format!("the broker supports {}", handshake.mechanisms.join(", "));
        check(|| action.clone(), handshake.error_code, Some(&enabled))?;
        if let Some(identity) = kerberos {
            return self.authenticate_kerberos(&action, identity).await;
        }
        match Mechanism::from_name(mechanism) {
            Some(mechanism) => {
                let nonce = Uuid::new_v4().simple().to_string();
                let client = match is_token {
                    true => scram::Client::with_token(mechanism, user, password, &nonce),
                    false => scram::Client::new(mechanism, user, password, &nonce),
                };
                self.authenticate_scram(&action, client).await
            }
            None if *mechanism == bearer::NAME => {
                let message = bearer.as_ref().map_or_else(|| bearer::message(password), |source| source());
                match self.sasl_step(&action, &message).await? {
                    step if step.message.is_empty() => Ok(step),
                    _ => self.sasl_step(&action, BEARER_ERROR_ACK).await,
                }
            }
            None if *mechanism == plain::NAME => {
                self.sasl_step(&action, &plain::Login::message(user, password)).await
            }
            None => Err(ClientError::Rejected {
                action,
                code: ErrorCode::UNSUPPORTED_SASL_MECHANISM,
                message: Some("it is supported only for ZooKeeper".to_owned()),
            }),
        }
    }

    async fn authenticate_scram(
        &mut self,
        action: &str,
        mut client: scram::Client,
    ) -> Result<Step, ClientError> {
        let server_first = self.sasl_step(action, client.first_message().as_bytes()).await?;
        let client_final =
            client.final_message(&server_first.message).map_err(|error| self.protocol_error(error))?;
        let server_final = self.sasl_step(action, client_final.as_bytes()).await?;
        match client.verify_server_final(&server_final.message) {
            true => Ok(server_final),
            false => Err(self.protocol_error("invalid SCRAM server signature")),
        }
    }

    async fn authenticate_kerberos(
        &mut self,
        action: &str,
        identity: &Identity,
    ) -> Result<Step, ClientError> {
        let (mut exchange, mut challenge) = (ClientExchange::new(identity, self.address()), Vec::new());
        loop {
            let (response, is_last) = exchange.step(&challenge).map_err(|reason| ClientError::Rejected {
                action: action.to_owned(),
                code: ErrorCode::SASL_AUTHENTICATION_FAILED,
                message: Some(reason.to_string()),
            })?;
            let step = self.sasl_step(action, &response).await?;
            if is_last {
                return Ok(step);
            }
            challenge = step.message;
        }
    }

    async fn sasl_step(&mut self, action: &str, message: &[u8]) -> Result<Step, ClientError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        // The session does not begin before the request is sent.
        let sent_at = now();
        let response = self.call_sasl(&request).await?;
        check(|| action.to_owned(), response.error_code, response.error_message.as_deref())?;
        let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        let renewal_time = lifetime_ms
            .and_then(|ms| sent_at.checked_add(Duration::from_millis(ms).mul_f64(RENEWAL_LIFETIME_FRACTION)));
        Ok(Step { message: response.auth_bytes.to_vec(), renewal_time })
    }
}
