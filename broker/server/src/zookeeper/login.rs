//! Authenticates a ZooKeeper client by SASL or by its certificate. This runs on the node that has the
//! connection, which then reports the identity to the tree.

use std::net::SocketAddr;
use std::time::Duration;

use broker_config::Config;
use broker_config::settings::security::ClientAuth;
use broker_runtime::clock::wall_clock_ms;
use broker_runtime::{self as runtime, random_bits};
use coord::znode::Identity;
use kafka_kerberos::{ServerExchange, Step};
use kafka_tls::subject::{Subject, expires_at_s};
use protocol::sasl::digest_md5::{self, Response};

use crate::access::kerberos;
use crate::shard::Shard;

/// The SASL state of a connection. ZooKeeper does not negotiate a mechanism: DIGEST-MD5 begins with an empty
/// message, and GSSAPI with a ticket.
#[derive(Default)]
pub(super) enum Sasl {
    #[default]
    NotStarted,
    Digest {
        nonce: String,
    },
    Kerberos(Option<Box<ServerExchange>>),
    Authenticated,
}

/// The next token for the client, and its identity once it is authenticated.
type StepOutcome = (Option<Vec<u8>>, Option<Identity>);

impl Sasl {
    /// Processes a client's token. If authentication fails, returns `None` after the configured delay.
    pub(crate) async fn step(
        &mut self,
        shard: &Shard,
        peer: SocketAddr,
        token: &[u8],
    ) -> Option<StepOutcome> {
        let client_address = peer.ip().to_canonical();
        match self.advance(shard, &shard.live_config().zookeeper, token).await {
            Ok((token, Some(user))) => {
                broker_log::info!(target: "audit", principal = user, %client_address, listener = "ZOOKEEPER", "authenticated");
                shard.metrics.successful_authentications.increment();
                *self = Sasl::Authenticated;
                Some((token, Some(Identity { scheme: "sasl", id: user })))
            }
            Ok((token, None)) => Some((token, None)),
            Err(reason) => {
                record_auth_failure(shard, peer, &reason);
                runtime::sleep(Duration::from_millis(
                    shard.config().connection_failed_authentication_delay_ms.into(),
                ))
                .await;
                None
            }
        }
    }

    async fn advance(
        &mut self,
        shard: &Shard,
        config: &Config,
        token: &[u8],
    ) -> Result<(Option<Vec<u8>>, Option<String>), String> {
        if matches!(self, Sasl::NotStarted) && !token.is_empty() {
            *self = Sasl::Kerberos(config.kerberos_service().map(ServerExchange::new).map(Box::new));
        }
        match self {
            Sasl::NotStarted => {
                let nonce = format!("{:016x}{:016x}", random_bits(), random_bits());
                let challenge = digest_md5::challenge(&nonce);
                *self = Sasl::Digest { nonce };
                Ok((Some(challenge.into()), None))
            }
            Sasl::Digest { nonce } => {
                let response = Response::parse(token, nonce).map_err(|error| error.to_string())?;
                let stored = config.sasl_jaas_config.0.get(response.user());
                // Hash for unknown users too, so that timing does not reveal them.
                let proof = response
                    .verify(stored.map_or("", |password| password.reveal()))
                    .filter(|_| stored.is_some());
                let proof =
                    proof.ok_or_else(|| format!("unknown user {:?} or wrong password", response.user()))?;
                Ok((Some(proof.into()), Some(response.user().to_owned())))
            }
            Sasl::Kerberos(exchange) => match kerberos::step(&shard.background, exchange, token).await? {
                Step::Challenge(token) => Ok((Some(token), None)),
                Step::Done { principal, user } if config.zookeeper_kerberos_short_names => Ok((
                    None,
                    Some(user.ok_or_else(|| {
                        format!("no rule in sasl.kerberos.principal.to.local.rules maps {principal}")
                    })?),
                )),
                Step::Done { principal, .. } => Ok((None, Some(principal))),
            },
            Sasl::Authenticated => Err("the connection is already authenticated".to_owned()),
        }
    }
}

/// Whether this node's ZooKeeper port admits only clients that authenticate, by SASL or by certificate.
pub fn requires_login(shard: &Shard) -> bool {
    let protocol = shard.config().zookeeper_security_protocol;
    protocol.has_sasl()
        || protocol.has_tls() && shard.live_config().zookeeper.ssl_client_auth == ClientAuth::Required
}

/// Returns `None` if the certificate cannot be parsed or has expired. The expiry is checked here because TLS
/// skips that check when it resumes a session.
pub(super) fn certificate_identity(certificate: &[u8]) -> Option<Identity> {
    let is_valid = expires_at_s(certificate)? >= wall_clock_ms().0 / 1000;
    is_valid.then(|| Identity { scheme: "x509", id: Subject::from_der(certificate).name })
}

pub(super) fn record_auth_failure(shard: &Shard, peer: SocketAddr, reason: &str) {
    broker_log::info!(target: "audit", client_address = %peer.ip().to_canonical(), listener = "ZOOKEEPER", reason, "authentication failed");
    shard.metrics.failed_authentications.increment();
}
