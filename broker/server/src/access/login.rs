//! Authentication of client connections. A listener without SASL establishes the session immediately; the
//! others run a SASL exchange.
//!
//! ```text
//! ApiVersions ─► SaslHandshake ─► SaslAuthenticate … ─► other requests ─► SaslHandshake (KIP-368) ─► …
//! ```
//!
//! An unauthenticated client may send only these three requests, one at a time and in small frames. After a
//! failure it gets a delayed error that does not reveal the cause, and is disconnected.

use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::settings::secrets::{self, Password};
use broker_config::{ClientListener, Config};
use broker_engine::controller::CONTROLLER_SHARD;
use broker_oauth::bearer::{Bearer, BearerError};
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use broker_runtime::{self as runtime, random_bits};
use coord::metadata::SecurityImage;
use coord::security::decoy::Decoy;
use coord::security::mapping::SubjectMapping;
use coord::security::sasl::{LoginError, ScramExchange, Step, Surroundings};
use coord::security::{Principal, ScramCredential, UserLine};
use kafka_tls::subject::Subject;
use protocol::ErrorCode;
use protocol::sasl::scram::{ClientFirst, ITERATIONS_MIN, Mechanism as ScramMechanism};
use protocol::sasl::{bearer, is_same_secret, plain};
use storage::clock::MonotonicMs;

use super::{kerberos, passwords, tokens};
use crate::net::Connection;
use crate::security::Session;
use crate::security::login::{Exchange, Method, TokenInUse};
use crate::shard::Shard;

/// Returns the users to create in a cluster that has none.
///
/// # Errors
/// `bootstrap_users_file` is unreadable or malformed.
pub fn first_users(config: &Config) -> Result<Vec<UserLine>, String> {
    let Some(file) = &config.bootstrap_users_file else {
        let users = config.bootstrap_users.0.iter();
        let lines = users.flat_map(|(user, password)| {
            ScramMechanism::ALL.map(|mechanism| hashed(user, password.reveal(), mechanism))
        });
        return Ok(lines.collect());
    };
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    let users = text.and_then(|text| UserLine::read_all(&text));
    users.map_err(|error| format!("bootstrap_users_file {}: {error}", file.display()))
}

fn hashed(user: &str, password: &str, mechanism: ScramMechanism) -> UserLine {
    let salt = [random_bits(), random_bits()].map(u64::to_be_bytes).concat();
    let keys = mechanism.keys(&mechanism.salt_password(password, &salt, ITERATIONS_MIN));
    UserLine {
        user: user.to_owned(),
        mechanism,
        credential: ScramCredential { salt, iterations: ITERATIONS_MIN, keys },
    }
}

/// The limit on a principal's name and aliases together, so that they fit into one string of the protocol.
const NAMES_BYTES_MAX: usize = 32_000;

pub(super) fn is_too_long(principal: &Principal) -> bool {
    principal.names().map(str::len).sum::<usize>() > NAMES_BYTES_MAX
}

/// The result of a successful SASL exchange.
struct Proved {
    principal: Principal,
    mechanism: &'static str,
    /// The expiry time of the credential, in ms since the epoch.
    ends_ms: Option<i64>,
    by_token: bool,
}

/// The server's reply in a SASL exchange: a challenge, or the final message on success.
#[derive(Debug)]
pub struct Answer {
    /// The mechanism's message.
    pub message: Vec<u8>,
    /// The session lifetime; 0 means unlimited.
    pub lifetime_ms: i64,
}

/// The error message for every failed authentication.
pub const REFUSAL: &str = "Authentication failed: invalid credentials";

/// The mechanism name that is logged for mutual TLS.
pub const CERTIFICATE: &str = "certificate";

/// Counts a failed authentication and writes it to the audit log.
pub fn note_refusal(shard: &Shard, connection: &Connection, mechanism: &str, reason: &str) {
    let client_address = connection.peer.ip().to_canonical();
    let listener = &listener(shard, connection).name;
    broker_log::info!(target: "audit", %client_address, %listener, mechanism, reason, "authentication failed");
    shard.metrics.failed_logins.increment();
}

/// Returns the session of a connection, or `None` if it is unauthenticated. Without SASL, the first call
/// creates the session.
pub fn session(shard: &Shard, connection: &Connection) -> Option<Arc<Session>> {
    let mut login = connection.login.borrow_mut();
    if let Some(session) = &login.session {
        return Some(Arc::clone(session));
    }
    let listener = listener(shard, connection);
    if listener.protocol.has_sasl() {
        return None;
    }
    let principal = match &login.subject {
        None => Principal::anonymous(),
        Some(subject) => {
            principal_of(subject, &shard.live().subject_mapping).filter(|one| !is_too_long(one))?
        }
    };
    let session = Arc::new(session_of(listener, connection, principal));
    login.session = Some(Arc::clone(&session));
    Some(session)
}

/// Maps each spelling of a subject, because rules written for Kafka or for an earlier release may match only
/// one of them.
pub(super) fn principal_of(subject: &Subject, mapping: &SubjectMapping) -> Option<Principal> {
    let names = subject.spellings().map(|spelling| mapping.name(spelling).filter(|name| !name.is_empty()));
    Principal::user_with_aliases(names.iter().flatten().map(String::as_str))
}

/// Explains why a connection that sent an ordinary request has no session. A certificate that maps to no
/// valid principal is recorded as a failed authentication.
pub fn why_unknown(shard: &Shard, connection: &Connection) -> String {
    match &connection.login.borrow().subject {
        Some(subject) if !listener(shard, connection).protocol.has_sasl() => {
            let reason = match principal_of(subject, &shard.live().subject_mapping) {
                None => format!("no rule in ssl.principal.mapping.rules matches {}", subject.name),
                Some(_) => format!("the certificate's subject is longer than {NAMES_BYTES_MAX} bytes"),
            };
            note_refusal(shard, connection, CERTIFICATE, &reason);
            reason
        }
        _ => "the listener requires SASL".to_owned(),
    }
}

/// An anonymous session for the requests that precede authentication.
pub fn stranger(shard: &Shard, connection: &Connection) -> Arc<Session> {
    Arc::new(session_of(listener(shard, connection), connection, Principal::anonymous()))
}

fn session_of(listener: &ClientListener, connection: &Connection, principal: Principal) -> Session {
    Session {
        may_have_tokens: principal != Principal::anonymous(),
        principal,
        client_address: connection.peer.ip().to_canonical(),
        listener: Arc::clone(&listener.name),
        is_node: false,
        ends: None,
    }
}

fn listener<'s>(shard: &'s Shard, connection: &Connection) -> &'s ClientListener {
    shard.broker.listener(connection.listener)
}

/// The SASL mechanisms that a connection's listener offers. They depend on its protocol, because passwords
/// and tokens sent without TLS can be intercepted.
pub fn mechanisms(shard: &Shard, connection: &Connection) -> Vec<&'static str> {
    shard.live().listeners[usize::from(connection.listener.0)]
        .offered_mechanisms(listener(shard, connection).protocol)
}

/// Starts a SASL exchange.
///
/// # Errors
/// The error code to send before closing the connection.
pub fn begin(shard: &Shard, connection: &Connection, mechanism: &str, is_raw: bool) -> Result<(), ErrorCode> {
    let is_again = connection.login.borrow().session.is_some();
    if !listener(shard, connection).protocol.has_sasl() || (is_again && is_raw) {
        return Err(ErrorCode::ILLEGAL_SASL_STATE);
    }
    let enabled = mechanisms(shard, connection).into_iter().find(|enabled| *enabled == mechanism);
    let mechanism = enabled.ok_or(ErrorCode::UNSUPPORTED_SASL_MECHANISM)?;
    let method = match ScramMechanism::from_name(mechanism) {
        Some(scram) => Method::Scram(ScramExchange::new(scram)),
        None if mechanism == bearer::NAME => Method::Bearer,
        None if mechanism == kafka_kerberos::NAME => {
            let service = shard.live().listeners[usize::from(connection.listener.0)].kerberos_service();
            Method::Kerberos(service.map(kafka_kerberos::ServerExchange::new).map(Box::new))
        }
        None => Method::Plain,
    };
    connection.login.borrow_mut().exchange = Some(Exchange { mechanism, method, token: None, is_raw });
    Ok(())
}

/// Whether a connection has logged in as a SCRAM user who no longer exists.
pub(crate) fn is_of_deleted_user(shard: &Shard, connection: &Connection) -> bool {
    let login = connection.login.borrow();
    let (Some(session), Some(mechanism)) = (&login.session, login.mechanism) else { return false };
    let has_configured_users =
        !shard.live().listeners[usize::from(connection.listener.0)].sasl_jaas_config.0.is_empty();
    let is_scram_user =
        ScramMechanism::from_name(mechanism).is_some() || mechanism == plain::NAME && !has_configured_users;
    is_scram_user && shard.image().security().credentials.of(session.principal.name()).next().is_none()
}

/// Whether the next frame is a raw SASL message without a request header, as after SaslHandshake v0.
pub fn awaits_raw_message(connection: &Connection) -> bool {
    connection.login.borrow().exchange.as_ref().is_some_and(|exchange| exchange.is_raw)
}

/// Processes the next client message of a SASL exchange.
///
/// # Errors
/// Authentication failed: the caller must send [`AUTH_FAILED_MESSAGE`] and disconnect.
/// `connection.failed.authentication.delay.ms` has already been applied.
pub async fn step(
    shard: &Rc<Shard>,
    connection: &Rc<Connection>,
    message: &[u8],
) -> Result<Answer, ErrorCode> {
    let exchange = connection.login.borrow_mut().exchange.take();
    let Some(mut exchange) = exchange else { return Err(ErrorCode::ILLEGAL_SASL_STATE) };
    let mechanism = exchange.mechanism;
    let mut ends_ms = None;
    let live = shard.live();
    let configured_users = &live.listeners[usize::from(connection.listener.0)].sasl_jaas_config;
    let outcome = match &mut exchange.method {
        Method::Scram(scram) => {
            if !scram.has_begun() {
                exchange.token = named_token(shard, mechanism, message).await;
            }
            let decoy_key = decoy_key(shard).await;
            let image = shard.image();
            let users = Users { image: image.security(), token: exchange.token.as_ref(), decoy_key };
            scram.step(message, &users).map_err(|error| error.to_string())
        }
        Method::Kerberos(kerberos) => match kerberos::step(&shard.background, kerberos, message).await {
            Ok(kafka_kerberos::Step::Challenge(message)) => {
                connection.login.borrow_mut().exchange = Some(exchange);
                return Ok(Answer { message, lifetime_ms: 0 });
            }
            Ok(kafka_kerberos::Step::Done { principal, user }) => user
                .map(|user| Step::Done { user, message: String::new() })
                .ok_or_else(|| format!("no rule in sasl.kerberos.principal.to.local.rules maps {principal}")),
            Err(reason) => Err(reason),
        },
        Method::Plain if !configured_users.0.is_empty() => {
            configured_login(configured_users, message).map_err(|error| error.to_string())
        }
        Method::Plain => {
            plain_login(shard, connection.listener.0.into(), message).await.map_err(|error| error.to_string())
        }
        Method::Bearer => bearer_login(shard, message).await.map(|bearer| {
            ends_ms = Some(bearer.ends_s.saturating_mul(1000));
            Step::Done { user: bearer.user, message: String::new() }
        }),
    };
    let refused = match outcome {
        Ok(Step::Challenge(message)) => {
            connection.login.borrow_mut().exchange = Some(exchange);
            return Ok(Answer { message: message.into_bytes(), lifetime_ms: 0 });
        }
        Ok(Step::Done { user, message }) => {
            let token = exchange.token.as_ref();
            let proved = Proved {
                principal: token.map_or_else(|| Principal::user(&user), |token| token.owner.clone()),
                mechanism,
                ends_ms: ends_ms.or(token.map(|token| token.ends_ms)),
                by_token: token.is_some(),
            };
            match let_in(shard, connection, proved) {
                Ok(lifetime_ms) => return Ok(Answer { message: message.into_bytes(), lifetime_ms }),
                Err(problem) => problem,
            }
        }
        Err(problem) => problem,
    };
    note_refusal(shard, connection, mechanism, &refused);
    // Slows down password guessing.
    runtime::sleep(Duration::from_millis(shard.config().connection_failed_authentication_delay_ms.into()))
        .await;
    Err(ErrorCode::SASL_AUTHENTICATION_FAILED)
}

/// Sets the connection's session and returns its lifetime in ms, or 0 if unlimited. A session never outlives
/// the token that authenticated it.
fn let_in(shard: &Shard, connection: &Connection, proved: Proved) -> Result<i64, String> {
    let Proved { principal, mechanism, ends_ms, by_token } = proved;
    if is_too_long(&principal) {
        return Err(format!("the user name is longer than {NAMES_BYTES_MAX} bytes"));
    }
    let mut login = connection.login.borrow_mut();
    if let Some(former) = &login.session
        && (former.principal != principal || login.mechanism != Some(mechanism))
    {
        return Err(format!(
            "re-authentication cannot change the mechanism or the principal (from {} to {principal})",
            former.principal
        ));
    }
    let longest_ms = i64::try_from(shard.config().connections_max_reauth_ms).unwrap_or(i64::MAX);
    let longest_ms = (longest_ms > 0).then_some(longest_ms);
    let left_ms = ends_ms.map(|ends_ms| ends_ms.saturating_sub(wall_clock_ms().0).max(1));
    let lifetime_ms = longest_ms.into_iter().chain(left_ms).min().unwrap_or(0);
    let ends = (lifetime_ms > 0).then(|| MonotonicMs(monotonic_ms().0.saturating_add(lifetime_ms)));
    let session = session_of(listener(shard, connection), connection, principal);
    let session = Session { ends, may_have_tokens: session.may_have_tokens && !by_token, ..session };
    let Session { principal, client_address, listener, .. } = &session;
    broker_log::info!(target: "audit", %principal, %client_address, %listener, mechanism, "authenticated");
    shard.metrics.logins.increment();
    login.session = Some(Arc::new(session));
    login.mechanism = Some(mechanism);
    connection.let_in();
    Ok(lifetime_ms)
}

fn parse_plain(message: &[u8]) -> Result<plain::Login<'_>, LoginError> {
    let login = plain::Login::parse(message)?;
    if !login.authorization_id.is_empty() && login.authorization_id != login.user {
        return Err(LoginError::ActsForAnother { user: login.user.to_owned() });
    }
    Ok(login)
}

/// PLAIN with the users of `sasl.jaas.config`. As in Kafka, there are no others on such a listener.
pub(super) fn configured_login(users: &secrets::Users, message: &[u8]) -> Result<Step, LoginError> {
    let login = parse_plain(message)?;
    let (user, known) = (login.user.to_owned(), users.0.get(login.user).map(Password::reveal));
    match is_same_secret(login.password, known.unwrap_or_default()) && known.is_some() {
        true => Ok(Step::Done { user, message: String::new() }),
        false => Err(LoginError::WrongPassword { user }),
    }
}

/// PLAIN with the cluster's SCRAM users, on the listener with this index.
pub(super) async fn plain_login(
    shard: &Rc<Shard>,
    listener: usize,
    message: &[u8],
) -> Result<Step, LoginError> {
    let decoy_key = decoy_key(shard).await;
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
    let begun = bearer::parse(message).map_err(|error| error.to_string()).and_then(|(token, acts_as)| {
        let keys = shard.token_keys.get().ok_or("OAuth tokens are no longer accepted")?;
        let (token, acts_as) = (token.to_owned(), acts_as.to_owned());
        let token_keys = Arc::clone(&shard.token_keys);
        Ok(shard.background.run(move || {
            let bearer = keys.check(&token, wall_clock_ms().0 / 1000).map_err(|error| {
                if error == BearerError::UnknownKey {
                    token_keys.note_unknown_key();
                }
                error.to_string()
            })?;
            match acts_as.is_empty() || acts_as == bearer.user {
                true => Ok(bearer),
                false => Err(LoginError::ActsForAnother { user: bearer.user }.to_string()),
            }
        }))
    });
    async move { begun?.await }
}

/// Looks up the delegation token named in a SCRAM client-first message. Returns `None` for an ordinary login,
/// or an unknown or expired token.
fn named_token(
    shard: &Shard,
    mechanism: &'static str,
    message: &[u8],
) -> impl Future<Output = Option<TokenInUse>> + use<> {
    let begun = (|| {
        let first = ClientFirst::parse(message).ok().filter(|first| first.is_token)?;
        let mechanism = ScramMechanism::from_name(mechanism)?;
        let key = shard.broker.token_key.clone()?;
        let image = shard.image();
        let token = image.security().tokens.get(&first.user)?;
        if token.has_expired(wall_clock_ms().0) {
            return None;
        }
        let token = token.clone();
        Some(shard.background.run(move || TokenInUse {
            credential: tokens::credential(&key, &token.id, mechanism),
            owner: token.owner,
            ends_ms: token.expires_ms,
            id: token.id,
        }))
    })();
    async move { Some(begun?.await) }
}

/// The key for [`Decoy`]s: unknown to clients, equal on all brokers and stable across restarts. A standalone
/// node has no cluster secret and uses the random id of its data directory.
async fn decoy_key(shard: &Rc<Shard>) -> Vec<u8> {
    if let Some(cluster) = &shard.broker.cluster {
        return cluster.secret.proof("scram decoy", &[]).to_vec();
    }
    let directory_id = |there: &Rc<Shard>| std::future::ready(there.metadata.directory_id());
    shard.mesh.call(CONTROLLER_SHARD, directory_id).await.as_bytes().to_vec()
}

/// The credentials for a SCRAM exchange: the users in the metadata, and the delegation token that the client
/// named.
struct Users<'a> {
    image: &'a SecurityImage,
    token: Option<&'a TokenInUse>,
    decoy_key: Vec<u8>,
}

impl Surroundings for Users<'_> {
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
        Decoy::of_user(&self.image.credentials, &self.decoy_key, user, mechanism)
    }
}
