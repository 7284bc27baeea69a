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
use coord::security::{Principal, Rules};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use kafka_tls::subject::{Subject, ends_s};
use protocol::sasl::{bearer, plain};

use super::login;
use crate::security::{Authority, Session};
use crate::shard::Shard;

/// A snapshot of the security settings.
pub struct Policy {
    /// Users, ACLs and quotas.
    pub security: Arc<SecurityImage>,
    /// `None` if ACLs are not enforced.
    pub rules: Option<Arc<Rules>>,
    /// Whether clients must send a password or a token.
    pub requires_login: bool,
    /// Whether clients must have a certificate.
    pub requires_certificate: bool,
    /// Whether the listener offers SCRAM or PLAIN.
    pub accepts_passwords: bool,
    /// Whether the listener offers OAUTHBEARER.
    pub accepts_tokens: bool,
    /// Whether passwords and tokens may be sent without TLS.
    pub allows_cleartext: bool,
    listener: Arc<str>,
    /// This node's `super.users`, for when ACLs are not enforced.
    own_rules: Rules,
}

fn listener(shard: &Shard) -> &ClientListener {
    &shard.broker.listeners[shard.http.listener]
}

fn has_mechanism(shard: &Shard, prefix: &str) -> bool {
    let protocol = listener(shard).protocol;
    let offered = shard.live().listeners[shard.http.listener].offered_mechanisms(protocol);
    protocol.has_sasl() && offered.iter().any(|name| name.starts_with(prefix))
}

impl Policy {
    pub fn of(shard: &Shard) -> Policy {
        let (live, protocol) = (shard.live(), listener(shard).protocol);
        let own = &live.listeners[shard.http.listener];
        Policy {
            security: Arc::clone(shard.image().security()),
            rules: live.authorizer.clone(),
            own_rules: Rules {
                super_users: shard.config().super_users.0.iter().cloned().collect(),
                ..Rules::default()
            },
            requires_login: protocol.has_sasl(),
            requires_certificate: protocol.has_tls() && own.ssl_client_auth == ClientAuth::Required,
            accepts_passwords: has_mechanism(shard, "SCRAM") || has_mechanism(shard, plain::NAME),
            accepts_tokens: has_mechanism(shard, bearer::NAME),
            allows_cleartext: own.sasl_plain_without_tls && !protocol.has_tls(),
            listener: Arc::clone(&listener(shard).name),
        }
    }

    /// The session of an HTTP client.
    pub fn session(&self, principal: Principal, client_address: IpAddr) -> Session {
        let listener = Arc::clone(&self.listener);
        Session { principal, client_address, listener, is_node: false, may_have_tokens: false, ends: None }
    }

    /// Whether a user is in `super.users`.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.rules.as_deref().unwrap_or(&self.own_rules).is_super_user(principal)
    }

    /// The authorizer for a session.
    pub fn authority<'a>(&'a self, session: &'a Session) -> Authority<'a> {
        Authority { rules: self.rules.as_ref(), acls: &self.security.acls, session }
    }
}

/// The credential that an HTTP client presents.
pub enum Proof {
    /// A user name and a password.
    Password(String, String),
    /// An OAuth token.
    Token(String),
    /// A certificate that TLS has verified, in DER.
    Certificate(Arc<[u8]>),
}

/// A principal and the expiry time of its credential, in ms since the epoch.
type Proved = (Principal, Option<i64>);

/// A successful login.
pub struct Verified {
    pub principal: Principal,
    /// The expiry time of the credential, in ms since the epoch.
    pub expires_ms: Option<i64>,
    /// The policy at login, including the stored credentials that matched.
    pub policy: Arc<Policy>,
}

/// Whether a certificate in DER has expired. TLS does not check that for an open connection or a resumed
/// session.
pub fn has_expired(certificate: &[u8]) -> bool {
    ends_s(certificate).is_some_and(|ends_s| ends_s < wall_clock_ms().0 / 1000)
}

/// Verifies a credential, and writes the outcome to the audit log.
pub fn authenticate(
    shard: &Rc<Shard>,
    proof: Proof,
    client_address: IpAddr,
) -> LocalBoxFuture<'static, Option<Verified>> {
    let shard = Rc::clone(shard);
    let checked = async move {
        let (mechanism, outcome) = match proof {
            Proof::Password(user, password) => ("HTTP Basic", check_password(&shard, &user, &password).await),
            Proof::Token(token) => ("HTTP Bearer", check_token(&shard, &token).await),
            Proof::Certificate(der) => ("HTTP certificate", map_certificate(&shard, &der)),
        };
        let listener = &listener(&shard).name;
        let reason = match outcome {
            Ok((principal, _)) if login::is_too_long(&principal) => "the user name is too long".to_owned(),
            Ok((principal, expires_ms)) => {
                broker_log::info!(target: "audit", %principal, %client_address, %listener, mechanism, "authenticated");
                shard.metrics.logins.increment();
                return Some(Verified { principal, expires_ms, policy: Arc::new(Policy::of(&shard)) });
            }
            Err(reason) => reason,
        };
        broker_log::info!(target: "audit", %client_address, %listener, mechanism, reason, "authentication failed");
        shard.metrics.failed_logins.increment();
        broker_runtime::sleep(Duration::from_millis(
            shard.config().connection_failed_authentication_delay_ms.into(),
        ))
        .await;
        None
    };
    checked.boxed_local()
}

async fn check_password(shard: &Rc<Shard>, user: &str, password: &str) -> Result<Proved, String> {
    if user.contains('\0') {
        return Err("invalid user name".to_owned());
    }
    let (live, message) = (shard.live(), format!("\0{user}\0{password}"));
    let configured = &live.listeners[shard.http.listener].sasl_jaas_config;
    let has_plain = has_mechanism(shard, plain::NAME);
    if !has_plain || login::configured_login(configured, message.as_bytes()).is_err() {
        if !(has_mechanism(shard, "SCRAM") || has_plain && configured.0.is_empty()) {
            return Err(format!("wrong password or unknown user {user:?}"));
        }
        let checked = login::plain_login(shard, shard.http.listener, message.as_bytes()).await;
        checked.map_err(|error| error.to_string())?;
    }
    Ok((Principal::user(user), None))
}

async fn check_token(shard: &Shard, token: &str) -> Result<Proved, String> {
    if !has_mechanism(shard, bearer::NAME) {
        return Err("unknown token, and the listener does not have OAUTHBEARER".to_owned());
    }
    let bearer = login::bearer_login(shard, format!("n,,\x01auth=Bearer {token}\x01\x01").as_bytes()).await?;
    Ok((Principal::user(&bearer.user), Some(bearer.ends_s.saturating_mul(1000))))
}

fn map_certificate(shard: &Shard, der: &[u8]) -> Result<Proved, String> {
    let subject = Subject::of(der);
    let principal = login::principal_of(&subject, &shard.live().subject_mapping);
    Ok((
        principal
            .ok_or_else(|| format!("no rule in ssl.principal.mapping.rules matches {}", subject.name))?,
        None,
    ))
}
