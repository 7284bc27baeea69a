//! Authentication of client connections. A listener without SASL establishes the session immediately; the
//! others run a SASL exchange.
//!
//! ```text
//! ApiVersions ─► SaslHandshake ─► SaslAuthenticate … ─► other requests ─► SaslHandshake (KIP-368) ─► …
//! ```
//!
//! An unauthenticated client may send only these three requests, one at a time and in small frames. If its
//! credentials are rejected, it gets a delayed error that does not reveal the cause, and is disconnected.

use std::future::Future;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::settings::secrets::{self, Password};
use broker_config::{ClientListener, Config};
use broker_oauth::bearer::{Bearer, BearerError};
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use broker_runtime::{self as runtime, random_bits};
use coord::metadata::SecurityImage;
use coord::security::credentials::InvalidUserLine;
use coord::security::decoy::Decoy;
use coord::security::mapping::SubjectMapping;
use coord::security::principal::UNKNOWN_GROUPS;
use coord::security::sasl::{LoginError, ScramContext, ScramExchange, Step};
use coord::security::{Principal, ScramCredential, UserLine};
use kafka_tls::subject::Subject;
use protocol::ErrorCode;
use protocol::sasl::scram::{ClientFirst, ITERATIONS_MIN, Mechanism as ScramMechanism};
use protocol::sasl::{bearer, is_same_secret, plain};
use storage::clock::MonotonicMs;

use super::{kerberos, passwords, tokens};
use crate::net::Connection;
use crate::security::Session;
use crate::security::login::{MechanismState, PresentedToken, SaslExchange};
use crate::shard::Shard;

const LOGGER: &str = "broker::security::authorize";

/// Why `bootstrap_users_file` is unusable.
#[derive(Debug, thiserror::Error)]
pub enum UsersFileError {
    #[error("bootstrap_users_file {file}: {error}")]
    Unreadable { file: PathBuf, error: std::io::Error },
    #[error("bootstrap_users_file {file}: {error}")]
    Invalid { file: PathBuf, error: InvalidUserLine },
}

/// Returns the users to create in a cluster that has none.
///
/// # Errors
/// `bootstrap_users_file` is unreadable or malformed.
pub fn load_bootstrap_users(config: &Config) -> Result<Vec<UserLine>, UsersFileError> {
    let Some(file) = &config.bootstrap_users_file else {
        let users = config.bootstrap_users.0.iter();
        let lines = users.flat_map(|(user, password)| {
            ScramMechanism::ALL.map(|mechanism| hash_user(user, password.reveal(), mechanism))
        });
        return Ok(lines.collect());
    };
    let text = std::fs::read_to_string(file)
        .map_err(|error| UsersFileError::Unreadable { file: file.clone(), error })?;
    UserLine::parse_all(&text).map_err(|error| UsersFileError::Invalid { file: file.clone(), error })
}

fn hash_user(user: &str, password: &str, mechanism: ScramMechanism) -> UserLine {
    let salt = [random_bits(), random_bits()].map(u64::to_be_bytes).concat();
    let keys = mechanism.keys(&mechanism.salt_password(password, &salt, ITERATIONS_MIN));
    UserLine {
        user: user.to_owned(),
        mechanism,
        credential: ScramCredential { salt, iterations: ITERATIONS_MIN, keys },
    }
}

/// The limit on a principal's name and aliases together, so that they fit into a Kafka protocol string, whose
/// length is an int16.
const NAMES_BYTES_MAX: usize = 32_000;

pub(super) fn is_too_long(principal: &Principal) -> bool {
    principal.names().map(str::len).sum::<usize>() > NAMES_BYTES_MAX
}

/// The result of a successful SASL exchange.
struct Identity {
    principal: Principal,
    mechanism: &'static str,
    /// The expiry time of the credential, in ms since the epoch.
    expires_ms: Option<i64>,
    may_create_tokens: bool,
}

/// The server's reply in a SASL exchange: a challenge, or the final message on success.
#[derive(Debug)]
pub struct SaslReply {
    /// The mechanism's message.
    pub message: Vec<u8>,
    /// The session lifetime; 0 means unlimited.
    pub lifetime_ms: i64,
}

/// The error message for every failed SaslAuthenticate request.
pub const AUTH_FAILED_MESSAGE: &str = "Authentication failed: invalid credentials";

/// The mechanism name that is logged for mutual TLS.
pub const CERTIFICATE_MECHANISM: &str = "certificate";

/// Counts a failed authentication and writes it to the audit log.
pub fn record_auth_failure(shard: &Shard, connection: &Connection, mechanism: &str, reason: &str) {
    let client_address = connection.peer.ip().to_canonical();
    let listener = &listener(shard, connection).name;
    broker_log::info!(target: "audit", %client_address, %listener, mechanism, reason, "authentication failed");
    shard.metrics.failed_authentications.increment();
}

/// Returns the session of a connection, or `None` if it is unauthenticated or its certificate maps to no
/// valid principal. Without SASL, the first call creates the session.
pub fn session(shard: &Shard, connection: &Connection) -> Option<Arc<Session>> {
    let mut auth_state = connection.auth_state.borrow_mut();
    if let Some(session) = &auth_state.session {
        return Some(Arc::clone(session));
    }
    let listener = listener(shard, connection);
    if listener.protocol.has_sasl() {
        return None;
    }
    let principal = match &auth_state.subject {
        None => Principal::anonymous(),
        Some(subject) => certificate_principal(subject, &shard.live_config().subject_mapping)
            .filter(|mapped| !is_too_long(mapped))?,
    };
    let session = Arc::new(new_session(listener, connection, principal));
    auth_state.session = Some(Arc::clone(&session));
    Some(session)
}

/// Returns the principal of a certificate. Maps each string form of the subject, because rules written for
/// Kafka or for an earlier release may match only one of them.
pub(super) fn certificate_principal(subject: &Subject, mapping: &SubjectMapping) -> Option<Principal> {
    let names = subject.spellings().map(|spelling| mapping.name(spelling).filter(|name| !name.is_empty()));
    Principal::user_with_aliases(names.iter().flatten().map(String::as_str))
}

/// Explains why a connection that sent an ordinary request has no session. A certificate that maps to no
/// valid principal is recorded as a failed authentication.
pub fn unauthenticated_reason(shard: &Shard, connection: &Connection) -> String {
    match &connection.auth_state.borrow().subject {
        Some(subject) if !listener(shard, connection).protocol.has_sasl() => {
            let reason = match certificate_principal(subject, &shard.live_config().subject_mapping) {
                None => format!("no rule in ssl.principal.mapping.rules matches {}", subject.name),
                Some(_) => format!("the certificate's subject is longer than {NAMES_BYTES_MAX} bytes"),
            };
            record_auth_failure(shard, connection, CERTIFICATE_MECHANISM, &reason);
            reason
        }
        _ => "the listener requires SASL".to_owned(),
    }
}

/// An anonymous session for the requests that precede authentication.
pub fn unauthenticated_session(shard: &Shard, connection: &Connection) -> Arc<Session> {
    Arc::new(new_session(listener(shard, connection), connection, Principal::anonymous()))
}

fn new_session(listener: &ClientListener, connection: &Connection, principal: Principal) -> Session {
    Session {
        may_create_tokens: principal != Principal::anonymous(),
        principal,
        client_address: connection.peer.ip().to_canonical(),
        listener: Arc::clone(&listener.name),
        is_privileged: false,
        expires_at: None,
    }
}

fn listener<'s>(shard: &'s Shard, connection: &Connection) -> &'s ClientListener {
    shard.broker.listener(connection.listener)
}

/// The SASL mechanisms that a connection's listener offers. They depend on its protocol, because passwords
/// and tokens sent without TLS can be intercepted.
pub fn mechanisms(shard: &Shard, connection: &Connection) -> Vec<&'static str> {
    shard.live_config().listeners[usize::from(connection.listener.0)]
        .offered_mechanisms(listener(shard, connection).protocol)
}

/// Starts a SASL exchange.
///
/// # Errors
/// The error code to send before closing the connection.
pub fn begin(shard: &Shard, connection: &Connection, mechanism: &str, is_raw: bool) -> Result<(), ErrorCode> {
    let is_reauthentication = connection.auth_state.borrow().session.is_some();
    if !listener(shard, connection).protocol.has_sasl() || (is_reauthentication && is_raw) {
        return Err(ErrorCode::ILLEGAL_SASL_STATE);
    }
    let enabled = mechanisms(shard, connection).into_iter().find(|enabled| *enabled == mechanism);
    let mechanism = enabled.ok_or(ErrorCode::UNSUPPORTED_SASL_MECHANISM)?;
    let state = match ScramMechanism::from_name(mechanism) {
        Some(scram) => MechanismState::Scram(ScramExchange::new(scram)),
        None if mechanism == bearer::NAME => MechanismState::OAuthBearer,
        None if mechanism == kafka_kerberos::NAME => {
            let service =
                shard.live_config().listeners[usize::from(connection.listener.0)].kerberos_service();
            MechanismState::Kerberos(service.map(kafka_kerberos::ServerExchange::new).map(Box::new))
        }
        None => MechanismState::Plain,
    };
    connection.auth_state.borrow_mut().exchange =
        Some(SaslExchange { mechanism, state, token: None, is_raw });
    Ok(())
}

/// Whether a connection has logged in as a SCRAM user who no longer exists. The result does not apply to a
/// delegation-token session: it uses SCRAM too, but the token's owner need not have a SCRAM credential.
pub(crate) fn is_user_deleted(shard: &Shard, connection: &Connection) -> bool {
    let auth_state = connection.auth_state.borrow();
    let (Some(session), Some(mechanism)) = (&auth_state.session, auth_state.mechanism) else { return false };
    let has_configured_users =
        !shard.live_config().listeners[usize::from(connection.listener.0)].sasl_jaas_config.0.is_empty();
    let is_scram_user =
        ScramMechanism::from_name(mechanism).is_some() || mechanism == plain::NAME && !has_configured_users;
    is_scram_user && shard.image().security().credentials.for_user(session.principal.name()).next().is_none()
}

/// Processes the next client message of a SASL exchange.
///
/// # Errors
/// Authentication failed: the caller must send [`AUTH_FAILED_MESSAGE`], unless the exchange is raw, and
/// disconnect. `connection.failed.authentication.delay.ms` has already been applied, unless no exchange was
/// in progress.
pub async fn step(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    message: &[u8],
) -> Result<SaslReply, ErrorCode> {
    let exchange = connection.auth_state.borrow_mut().exchange.take();
    let Some(mut exchange) = exchange else { return Err(ErrorCode::ILLEGAL_SASL_STATE) };
    let mechanism = exchange.mechanism;
    let (mut expires_ms, mut groups) = (None, Vec::new());
    let live = shard.live_config();
    let configured_users = &live.listeners[usize::from(connection.listener.0)].sasl_jaas_config;
    let outcome = match &mut exchange.state {
        MechanismState::Scram(scram) => {
            if !scram.has_started() {
                exchange.token = lookup_delegation_token(shard, mechanism, message).await;
            }
            let decoy_key = decoy_key(shard);
            let image = shard.image();
            let users =
                CredentialLookup { image: image.security(), token: exchange.token.as_ref(), decoy_key };
            scram.step(message, &users).map_err(|error| error.to_string())
        }
        MechanismState::Kerberos(kerberos) => {
            match kerberos::step(&shard.background, kerberos, message).await {
                Ok(kafka_kerberos::Step::Challenge(message)) => {
                    connection.auth_state.borrow_mut().exchange = Some(exchange);
                    return Ok(SaslReply { message, lifetime_ms: 0 });
                }
                Ok(kafka_kerberos::Step::Done { principal, user }) => {
                    user.map(|user| Step::Done { user, message: String::new() }).ok_or_else(|| {
                        format!("no rule in sasl.kerberos.principal.to.local.rules maps {principal}")
                    })
                }
                Err(reason) => Err(reason),
            }
        }
        MechanismState::Plain if !configured_users.0.is_empty() => {
            jaas_login(configured_users, message).map_err(|error| error.to_string())
        }
        MechanismState::Plain => {
            plain_login(shard, connection.listener.0.into(), message).await.map_err(|error| error.to_string())
        }
        MechanismState::OAuthBearer => bearer_login(shard, message).await.map(|bearer| {
            expires_ms = Some(bearer.expires_at_s.saturating_mul(1000));
            groups = bearer.groups;
            Step::Done { user: bearer.user, message: String::new() }
        }),
    };
    let failure = match outcome {
        Ok(Step::Challenge(message)) => {
            connection.auth_state.borrow_mut().exchange = Some(exchange);
            return Ok(SaslReply { message: message.into_bytes(), lifetime_ms: 0 });
        }
        Ok(Step::Done { user, message }) => {
            let token = exchange.token.as_ref();
            // A delegation token has no groups, so its holder would escape their DENY entries. That includes
            // the groups that the user joins later.
            let may_have_groups = mechanism == bearer::NAME
                && (shard.config().sasl_oauthbearer_groups_claim_name.is_some()
                    || shard.image().security().acls.has_group_principal());
            let identity = Identity {
                principal: token
                    .map_or_else(|| Principal::user(&user).with_groups(groups), |token| token.owner.clone()),
                mechanism,
                expires_ms: expires_ms.or(token.map(|token| token.expires_at_ms)),
                may_create_tokens: token.is_none() && !may_have_groups,
            };
            match establish_session(shard, connection, identity) {
                Ok(lifetime_ms) => return Ok(SaslReply { message: message.into_bytes(), lifetime_ms }),
                Err(reason) => reason,
            }
        }
        Err(reason) => reason,
    };
    record_auth_failure(shard, connection, mechanism, &failure);
    // Slows down password guessing.
    runtime::sleep(Duration::from_millis(shard.config().connection_failed_authentication_delay_ms.into()))
        .await;
    Err(ErrorCode::SASL_AUTHENTICATION_FAILED)
}

/// Sets the connection's session and returns its lifetime in ms, or 0 if unlimited. A session never outlives
/// the token that authenticated it. Re-authentication may change the groups.
fn establish_session(shard: &Shard, connection: &Connection, identity: Identity) -> Result<i64, String> {
    let Identity { principal, mechanism, expires_ms, may_create_tokens } = identity;
    if is_too_long(&principal) {
        return Err(format!("the user name is longer than {NAMES_BYTES_MAX} bytes"));
    }
    let mut auth_state = connection.auth_state.borrow_mut();
    if let Some(previous) = &auth_state.session
        && (previous.principal.without_groups() != principal.without_groups()
            || auth_state.mechanism != Some(mechanism))
    {
        return Err(format!(
            "re-authentication cannot change the mechanism or the principal (from {} to {principal})",
            previous.principal
        ));
    }
    let max_lifetime_ms = i64::try_from(shard.config().connections_max_reauth_ms).unwrap_or(i64::MAX);
    let max_lifetime_ms = (max_lifetime_ms > 0).then_some(max_lifetime_ms);
    let remaining_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(wall_clock_ms().0).max(1));
    let lifetime_ms = max_lifetime_ms.into_iter().chain(remaining_ms).min().unwrap_or(0);
    let expires_at = (lifetime_ms > 0).then(|| MonotonicMs(monotonic_ms().0.saturating_add(lifetime_ms)));
    // The authorization cache compares the principal on every request, which is fast only for a clone.
    let unchanged = auth_state.session.as_ref().filter(|previous| previous.principal == principal);
    let principal = unchanged.map_or(principal, |previous| previous.principal.clone());
    let session = new_session(listener(shard, connection), connection, principal);
    let session =
        Session { expires_at, may_create_tokens: session.may_create_tokens && may_create_tokens, ..session };
    let Session { principal, client_address, listener, .. } = &session;
    broker_log::info!(target: "audit", %principal, %client_address, %listener, mechanism, "authenticated");
    shard.metrics.successful_authentications.increment();
    auth_state.session = Some(Arc::new(session));
    auth_state.mechanism = Some(mechanism);
    connection.set_authenticated();
    Ok(lifetime_ms)
}

fn parse_plain(message: &[u8]) -> Result<plain::Login<'_>, LoginError> {
    let login = plain::Login::parse(message)?;
    if !login.authorization_id.is_empty() && login.authorization_id != login.user {
        return Err(LoginError::AuthorizationIdMismatch { user: login.user.to_owned() });
    }
    Ok(login)
}

/// Authenticates a PLAIN message against the users of `sasl.jaas.config`. As in Kafka, a listener that
/// defines such users accepts no others over SASL/PLAIN.
pub(super) fn jaas_login(users: &secrets::Users, message: &[u8]) -> Result<Step, LoginError> {
    let login = parse_plain(message)?;
    let (user, expected) = (login.user.to_owned(), users.0.get(login.user).map(Password::reveal));
    match is_same_secret(login.password, expected.unwrap_or_default()) && expected.is_some() {
        true => Ok(Step::Done { user, message: String::new() }),
        false => Err(LoginError::WrongPassword { user }),
    }
}

/// Authenticates a PLAIN message against the cluster's SCRAM users. `listener` is the listener's index.
pub(super) async fn plain_login(
    shard: &Rc<Shard>,
    listener: usize,
    message: &[u8],
) -> Result<Step, LoginError> {
    let decoy_key = decoy_key(shard);
    let login = parse_plain(message)?;
    let user = login.user.to_owned();
    match passwords::is_valid(shard, listener, login.user, login.password, &decoy_key).await {
        true => Ok(Step::Done { user, message: String::new() }),
        false => Err(LoginError::WrongPassword { user }),
    }
}

/// Validates an OAUTHBEARER token on a background thread, because signature checks are too slow for a shard.
pub(super) fn bearer_login(
    shard: &Shard,
    message: &[u8],
) -> impl Future<Output = Result<Bearer, String>> + use<> {
    let task =
        bearer::parse(message).map_err(|error| error.to_string()).and_then(|(token, authorization_id)| {
            let keys = shard.oauth_keys.get().ok_or("OAuth tokens are no longer accepted")?;
            let (token, authorization_id) = (token.to_owned(), authorization_id.to_owned());
            let oauth_keys = Arc::clone(&shard.oauth_keys);
            Ok(shard.background.run(move || {
                let bearer = keys.check(&token, wall_clock_ms().0 / 1000).map_err(|error| {
                    if error == BearerError::UnknownKey {
                        oauth_keys.on_unknown_key();
                    }
                    error.to_string()
                })?;
                match authorization_id.is_empty() || authorization_id == bearer.user {
                    true => Ok(bearer),
                    false => Err(LoginError::AuthorizationIdMismatch { user: bearer.user }.to_string()),
                }
            }))
        });
    let has_groups_claim = shard.config().sasl_oauthbearer_groups_claim_name.is_some();
    let has_group_acls = shard.image().security().acls.has_group_principal();
    async move {
        let bearer = task?.await?;
        if has_group_acls && !has_groups_claim {
            broker_log::warn!(
                "this node applies every Group: DENY to all OAuth clients, and no Group: ALLOW; set sasl.oauthbearer.groups.claim.name"
            );
        }
        Ok(if has_groups_claim {
            bearer
        } else {
            Bearer { groups: vec![UNKNOWN_GROUPS.to_owned()], ..bearer }
        })
    }
}

/// Looks up the delegation token named in a SCRAM client-first message. Returns `None` for an ordinary login,
/// or an unknown or expired token.
fn lookup_delegation_token(
    shard: &Shard,
    mechanism: &'static str,
    message: &[u8],
) -> impl Future<Output = Option<PresentedToken>> + use<> {
    let task = (|| {
        let first = ClientFirst::parse(message).ok().filter(|first| first.is_token)?;
        let mechanism = ScramMechanism::from_name(mechanism)?;
        let key = shard.broker.delegation_token_key.clone()?;
        let image = shard.image();
        let token = image.security().tokens.get(&first.user)?;
        if token.has_expired(wall_clock_ms().0) {
            return None;
        }
        let token = token.clone();
        Some(shard.background.run(move || PresentedToken {
            credential: tokens::credential(&key, &token.id, mechanism),
            owner: token.owner,
            expires_at_ms: token.expires_ms,
            id: token.id,
        }))
    })();
    async move { Some(task?.await) }
}

/// The key for [`Decoy`]s.
fn decoy_key(shard: &Shard) -> Vec<u8> {
    shard.broker.decoy_secret.proof("scram decoy", &[]).to_vec()
}

/// The credentials for a SCRAM exchange: the users in the metadata, and the delegation token that the client
/// named.
struct CredentialLookup<'a> {
    image: &'a SecurityImage,
    token: Option<&'a PresentedToken>,
    decoy_key: Vec<u8>,
}

impl ScramContext for CredentialLookup<'_> {
    fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        self.image.credentials.get(user, mechanism).cloned()
    }

    fn token(&self, id: &str) -> Option<ScramCredential> {
        let current = self.image.tokens.get(id).filter(|token| !token.has_expired(wall_clock_ms().0));
        current.and(self.token).filter(|token| token.id == id).map(|token| token.credential.clone())
    }

    fn nonce(&self) -> String {
        format!("{:016x}{:016x}", random_bits(), random_bits())
    }

    fn decoy(&self, user: &str, mechanism: ScramMechanism) -> Decoy {
        Decoy::for_user(&self.image.credentials, &self.decoy_key, user, mechanism)
    }
}
