//! Authenticates HTTP clients as the users of a Kafka listener, and provides the HTTP threads with the policy
//! for authorizing them.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::ClientListener;
use broker_config::settings::security::ClientAuth;
use broker_runtime::clock::wall_clock_ms;
use coord::metadata::SecurityImage;
use coord::security::{AuthorizerConfig, Principal};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use kafka_tls::subject::{Subject, expires_at_s};
use protocol::sasl::{bearer, plain};

use super::login;
use crate::security::{Session, SessionAuthorizer};
use crate::shard::Shard;

/// A snapshot of the security settings.
pub struct Policy {
    /// Users, ACLs and quotas.
    pub security: Arc<SecurityImage>,
    /// `None` if ACLs are not enforced.
    pub authorizer_config: Option<Arc<AuthorizerConfig>>,
    /// Whether clients must send a password or a token.
    pub requires_login: bool,
    /// Whether clients must have a certificate.
    pub requires_certificate: bool,
    /// Whether the listener offers SCRAM or PLAIN.
    pub accepts_passwords: bool,
    /// Whether the listener offers OAUTHBEARER.
    pub accepts_tokens: bool,
    /// Whether passwords and tokens may be sent without TLS from addresses other than loopback.
    pub allows_cleartext: bool,
    listener: Arc<str>,
    /// This node's `super.users`, for when ACLs are not enforced.
    local_authorizer_config: AuthorizerConfig,
}

fn listener(shard: &Shard) -> &ClientListener {
    &shard.broker.listeners[shard.http.listener]
}

fn has_mechanism(shard: &Shard, prefix: &str) -> bool {
    let protocol = listener(shard).protocol;
    let offered = shard.live_config().listeners[shard.http.listener].offered_mechanisms(protocol);
    protocol.has_sasl() && offered.iter().any(|name| name.starts_with(prefix))
}

impl Policy {
    pub fn snapshot(shard: &Shard) -> Policy {
        let (live, protocol) = (shard.live_config(), listener(shard).protocol);
        let settings = &live.listeners[shard.http.listener];
        Policy {
            security: Arc::clone(shard.image().security()),
            authorizer_config: live.authorizer.clone(),
            local_authorizer_config: AuthorizerConfig {
                super_users: shard.config().super_users.0.iter().cloned().collect(),
                ..AuthorizerConfig::default()
            },
            requires_login: protocol.has_sasl(),
            requires_certificate: protocol.has_tls() && settings.ssl_client_auth == ClientAuth::Required,
            accepts_passwords: has_mechanism(shard, "SCRAM") || has_mechanism(shard, plain::NAME),
            accepts_tokens: has_mechanism(shard, bearer::NAME),
            allows_cleartext: settings.sasl_plain_without_tls && !protocol.has_tls(),
            listener: Arc::clone(&listener(shard).name),
        }
    }

    /// The session of an HTTP client.
    pub fn session(&self, principal: Principal, client_address: IpAddr) -> Session {
        let listener = Arc::clone(&self.listener);
        Session {
            principal,
            client_address,
            listener,
            is_privileged: false,
            may_create_tokens: false,
            expires_at: None,
        }
    }

    /// Whether a user is in `super.users`.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.authorizer_config.as_deref().unwrap_or(&self.local_authorizer_config).is_super_user(principal)
    }

    /// The authorizer for a session.
    pub fn authorizer<'a>(&'a self, session: &'a Session) -> SessionAuthorizer<'a> {
        SessionAuthorizer { config: self.authorizer_config.as_ref(), acls: &self.security.acls, session }
    }
}

/// The credential that an HTTP client presents.
pub enum HttpCredential {
    /// A user name and a password.
    Password(String, String),
    /// An OAuth token.
    Token(String),
    /// A certificate that TLS has verified, in DER.
    Certificate(Arc<[u8]>),
}

/// A principal and the expiry time of its credential, in ms since the epoch.
type PrincipalAndExpiry = (Principal, Option<i64>);

/// A successful login.
pub struct AuthenticatedUser {
    pub principal: Principal,
    /// The expiry time of a token, in ms since the epoch. `None` for a password or a certificate.
    pub expires_ms: Option<i64>,
    /// The policy at login, including the stored credentials that matched.
    pub policy: Arc<Policy>,
}

/// Whether a certificate in DER has expired. TLS does not check that for an open connection or a resumed
/// session.
pub fn has_expired(certificate: &[u8]) -> bool {
    expires_at_s(certificate).is_some_and(|not_after_s| not_after_s < wall_clock_ms().0 / 1000)
}

/// Verifies a credential, and writes the outcome to the audit log.
pub fn authenticate(
    shard: &Rc<Shard>,
    credential: HttpCredential,
    client_address: IpAddr,
) -> LocalBoxFuture<'static, Option<AuthenticatedUser>> {
    let shard = Rc::clone(shard);
    let authentication = async move {
        let (mechanism, outcome) = match credential {
            HttpCredential::Password(user, password) => {
                ("HTTP Basic", check_password(&shard, &user, &password).await)
            }
            HttpCredential::Token(token) => ("HTTP Bearer", check_token(&shard, &token).await),
            HttpCredential::Certificate(der) => ("HTTP certificate", map_certificate(&shard, &der)),
        };
        let listener = &listener(&shard).name;
        let reason = match outcome {
            Ok((principal, _)) if login::is_too_long(&principal) => "the user name is too long".to_owned(),
            Ok((principal, expires_ms)) => {
                broker_log::info!(target: "audit", %principal, %client_address, %listener, mechanism, "authenticated");
                shard.metrics.successful_authentications.increment();
                return Some(AuthenticatedUser {
                    principal,
                    expires_ms,
                    policy: Arc::new(Policy::snapshot(&shard)),
                });
            }
            Err(reason) => reason,
        };
        broker_log::info!(target: "audit", %client_address, %listener, mechanism, reason, "authentication failed");
        shard.metrics.failed_authentications.increment();
        broker_runtime::sleep(Duration::from_millis(
            shard.config().connection_failed_authentication_delay_ms.into(),
        ))
        .await;
        None
    };
    authentication.boxed_local()
}

async fn check_password(shard: &Rc<Shard>, user: &str, password: &str) -> Result<PrincipalAndExpiry, String> {
    if user.contains('\0') {
        return Err("invalid user name".to_owned());
    }
    let (live, message) = (shard.live_config(), format!("\0{user}\0{password}"));
    let jaas_users = &live.listeners[shard.http.listener].sasl_jaas_config;
    let has_plain = has_mechanism(shard, plain::NAME);
    if !has_plain || login::jaas_login(jaas_users, message.as_bytes()).is_err() {
        if !(has_mechanism(shard, "SCRAM") || has_plain && jaas_users.0.is_empty()) {
            return Err(format!("wrong password or unknown user {user:?}"));
        }
        let result = login::plain_login(shard, shard.http.listener, message.as_bytes()).await;
        result.map_err(|error| error.to_string())?;
    }
    Ok((Principal::user(user), None))
}

async fn check_token(shard: &Shard, token: &str) -> Result<PrincipalAndExpiry, String> {
    if !has_mechanism(shard, bearer::NAME) {
        return Err("unknown token, and the listener does not have OAUTHBEARER".to_owned());
    }
    let bearer = login::bearer_login(shard, format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes()).await?;
    Ok((
        Principal::user(&bearer.user).with_groups(bearer.groups),
        Some(bearer.expires_at_s.saturating_mul(1000)),
    ))
}

fn map_certificate(shard: &Shard, der: &[u8]) -> Result<PrincipalAndExpiry, String> {
    let subject = Subject::from_der(der);
    let principal = login::certificate_principal(&subject, &shard.live_config().subject_mapping);
    Ok((
        principal
            .ok_or_else(|| format!("no rule in ssl.principal.mapping.rules matches {}", subject.name))?,
        None,
    ))
}
