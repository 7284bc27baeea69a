//! The client side of SASL authentication: PLAIN, SCRAM, OAUTHBEARER and GSSAPI.

use std::fmt;
use std::sync::Arc;

use broker_kerberos::{ClientExchange, Identity};
use protocol::ErrorCode;
use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use protocol::sasl::scram::{self, Mechanism};
use protocol::sasl::{bearer, plain};
use uuid::Uuid;

use crate::{ClientError, Connection, Stream, check};

/// Acknowledges an OAUTHBEARER error challenge, after which the broker fails the authentication (RFC 7628).
const BEARER_ERROR_ACK: &[u8] = &[1];

/// Makes the first OAUTHBEARER message of each connection. It may block to renew the token.
pub type BearerSource = Arc<dyn Fn() -> Vec<u8> + Send + Sync>;

/// SASL credentials.
#[derive(Clone, Default)]
pub struct Credentials {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER` or `GSSAPI`.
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

impl<S: Stream> Connection<S> {
    pub(crate) async fn authenticate(&mut self, credentials: &Credentials) -> Result<(), ClientError> {
        let Credentials { mechanism, user, password, is_token, kerberos, bearer } = credentials;
        let what = format!("authenticating to {} with {mechanism}", self.address());
        let handshake = self.call(&SaslHandshakeRequest { mechanism: (*mechanism).into() }).await?;
        let enabled = format!("the broker supports {}", handshake.mechanisms.join(", "));
        check(|| what.clone(), handshake.error_code, Some(&enabled))?;
        if let Some(identity) = kerberos {
            return self.authenticate_kerberos(&what, identity).await;
        }
        match Mechanism::from_name(mechanism) {
            Some(mechanism) => {
                let nonce = Uuid::new_v4().simple().to_string();
                let client = match is_token {
                    true => scram::Client::with_token(mechanism, user, password, &nonce),
                    false => scram::Client::new(mechanism, user, password, &nonce),
                };
                self.authenticate_scram(&what, client).await
            }
            None if *mechanism == bearer::NAME => {
                let message = bearer.as_ref().map_or_else(|| bearer::message(password), |source| source());
                if !self.sasl_step(&what, &message).await?.is_empty() {
                    self.sasl_step(&what, BEARER_ERROR_ACK).await?;
                }
                Ok(())
            }
            None if *mechanism == plain::NAME => {
                self.sasl_step(&what, &plain::Login::message(user, password)).await.map(drop)
            }
            None => check(
                || what.clone(),
                ErrorCode::UNSUPPORTED_SASL_MECHANISM.0,
                Some("it is supported only for ZooKeeper"),
            ),
        }
    }

    async fn authenticate_scram(&mut self, what: &str, mut client: scram::Client) -> Result<(), ClientError> {
        let server_first = self.sasl_step(what, client.first().as_bytes()).await?;
        let client_final = client.answer(&server_first).map_err(|error| self.protocol_error(error))?;
        let server_final = self.sasl_step(what, client_final.as_bytes()).await?;
        match client.is_proof(&server_final) {
            true => Ok(()),
            false => Err(self.protocol_error("invalid SCRAM server signature")),
        }
    }

    async fn authenticate_kerberos(&mut self, what: &str, identity: &Identity) -> Result<(), ClientError> {
        let (mut exchange, mut challenge) = (ClientExchange::new(identity, self.address()), Vec::new());
        loop {
            let (response, is_last) = match exchange.step(&challenge) {
                Ok(step) => step,
                Err(reason) => {
                    return check(|| what.to_owned(), ErrorCode::SASL_AUTHENTICATION_FAILED.0, Some(&reason));
                }
            };
            challenge = self.sasl_step(what, &response).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn sasl_step(&mut self, what: &str, message: &[u8]) -> Result<Vec<u8>, ClientError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let response = self.call(&request).await?;
        check(|| what.to_owned(), response.error_code, response.error_message.as_deref())?;
        Ok(response.auth_bytes.to_vec())
    }
}
