//! Authenticates requests. Every request repeats its credentials, so successes are cached until the
//! credentials change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use broker_engine::controller::CONTROLLER_SHARD;
use broker_runtime::clock::{monotonic_ms, wall_clock_ms};
use broker_runtime::mesh::MeshHandle;
use broker_runtime::{RecentMap, random_bits};
use broker_server::access::http::{AuthenticatedUser, HttpCredential, Policy, authenticate, has_expired};
use broker_server::shard::Shard;
use broker_server::shard::http::HttpShared;
use coord::security::{Principal, ScramCredential};
use futures::FutureExt;
use hyper::header;
use protocol::crypto::sha256;
use protocol::sasl::scram::from_base64;

use super::caller::{Caller, Port};
use crate::http::{Request, Response};
use crate::limits::{LOGINS, Tenant};

const PASSWORD_CACHE_TTL_MS: i64 = 3_600_000;
/// How long a token outlives the removal of its signing key.
const TOKEN_CACHE_TTL_MS: i64 = 60_000;
const SESSION_TTL_MS: i64 = 12 * 3_600_000;
/// At this limit, a new session evicts the user's oldest.
const SESSIONS_PER_USER: usize = 100;
const UNPOISONED: &str = "a panic ends the process";

struct Login {
    principal: Principal,
    /// The user's credentials when the secret was checked.
    credentials: Vec<ScramCredential>,
    /// On the monotonic clock.
    expires_ms: i64,
}

/// Logins by a keyed hash of their secret.
#[derive(Default)]
struct Cache(Mutex<RecentMap<[u8; 32], Option<Login>>>);

fn credentials_of<'a>(
    policy: &'a Policy,
    principal: &'a Principal,
) -> impl Iterator<Item = &'a ScramCredential> {
    policy.security.credentials.for_user(principal.name()).map(|(_, credential)| credential)
}

impl Cache {
    fn get(&self, key: &[u8; 32], policy: &Policy) -> Option<Principal> {
        self.0.lock().expect(UNPOISONED).get(key)?.as_ref()?.principal_if_valid(policy)
    }

    fn set(&self, key: &[u8; 32], login: Option<Login>) {
        *self.0.lock().expect(UNPOISONED).get_or_default(key) = login;
    }
}

impl Login {
    fn principal_if_valid(&self, policy: &Policy) -> Option<Principal> {
        let Login { principal, credentials, expires_ms } = self;
        (monotonic_ms().0 < *expires_ms && credentials_of(policy, principal).eq(credentials))
            .then(|| principal.clone())
    }

    fn new(principal: &Principal, policy: &Policy, lifetime_ms: i64) -> Login {
        let credentials = credentials_of(policy, principal).cloned().collect();
        Login { principal: principal.clone(), credentials, expires_ms: monotonic_ms().0 + lifetime_ms }
    }
}

/// Verifies credentials, and keeps the console's sessions.
pub struct Logins {
    shards: MeshHandle<Shard>,
    link: Arc<HttpShared>,
    policy: Mutex<Option<(u64, Arc<Policy>)>>,
    secret: String,
    verified: Cache,
    /// Tokens that stand in for the passwords of console users.
    sessions: Mutex<BTreeMap<[u8; 32], Login>>,
}

fn random_token() -> String {
    (0..4).map(|_| format!("{:016x}", random_bits())).collect()
}

fn unauthorized(message: &str) -> Response {
    Response::error(401, message)
}

fn parse_basic_auth(authorization: &str) -> Option<HttpCredential> {
    let (_, encoded) =
        authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let text = String::from_utf8(from_base64(encoded.trim())?).ok()?;
    text.split_once(':')
        .map(|(user, password)| HttpCredential::Password(user.to_owned(), password.to_owned()))
}

impl Logins {
    pub(crate) fn new(shards: MeshHandle<Shard>, link: Arc<HttpShared>) -> Logins {
        let (policy, verified, sessions) = Default::default();
        Logins { shards, link, policy, secret: random_token(), verified, sessions }
    }

    /// The current users, ACLs and quotas.
    pub async fn policy(&self) -> Arc<Policy> {
        let version = self.link.policy_version();
        if let Some((_, policy)) = self
            .policy
            .lock()
            .expect(UNPOISONED)
            .as_ref()
            .filter(|(cached_version, _)| *cached_version == version)
        {
            return Arc::clone(policy);
        }
        let policy = Arc::new(
            self.shards.call(CONTROLLER_SHARD, |shard| std::future::ready(Policy::snapshot(shard))).await,
        );
        *self.policy.lock().expect(UNPOISONED) = Some((version, Arc::clone(&policy)));
        policy
    }

    /// Whether passwords and tokens are accepted on this request's connection.
    pub fn accepts_credentials(policy: &Policy, request: &Request) -> bool {
        request.channel.is_encrypted || request.peer.ip().is_loopback() || policy.allows_cleartext
    }

    /// Authenticates a request. The caller is anonymous if the listener has no authentication.
    pub async fn authenticate(&self, request: &Request, port: Port) -> Result<Caller, Response> {
        let mut policy = self.policy().await;
        let principal = match &request.channel.certificate {
            None if policy.requires_certificate => {
                return Err(unauthorized("a TLS client certificate is required"));
            }
            Some(der) if has_expired(der) => {
                return Err(unauthorized("the TLS client certificate has expired"));
            }
            _ if policy.requires_login => self.log_in(request, &mut policy).await?,
            Some(der) => {
                self.verify(der, HttpCredential::Certificate(Arc::clone(der)), request, &mut policy).await?
            }
            None => Principal::anonymous(),
        };
        Ok(Caller {
            traffic: super::TrafficClass::from_request(request),
            session: policy.session(principal, request.peer.ip()),
            port,
            policy: Some(policy),
            audited: Default::default(),
        })
    }

    async fn log_in(&self, request: &Request, policy: &mut Arc<Policy>) -> Result<Principal, Response> {
        if !Logins::accepts_credentials(policy, request) {
            let remedy = if self.link.tls().is_some() {
                "use https://"
            } else {
                "enable TLS, or set sasl_plain_without_tls"
            };
            return Err(Response::error(403, format!("credentials from other hosts need TLS; {remedy}")));
        }
        if let Some(principal) = request.token().and_then(|token| {
            self.sessions
                .lock()
                .expect(UNPOISONED)
                .get(&self.key("session", token.as_bytes()))?
                .principal_if_valid(policy)
        }) {
            return Ok(principal);
        }
        let authorization = request.header(header::AUTHORIZATION).unwrap_or_default();
        let proof = parse_basic_auth(authorization)
            .or_else(|| Some(HttpCredential::Token(request.token()?.to_owned())));
        let proof = proof.ok_or_else(|| {
            unauthorized("authentication is required; send a user name and password, or a bearer token")
        })?;
        self.verify(authorization.as_bytes(), proof, request, policy).await
    }

    /// Verification may wait in a queue, so `policy` is replaced with the one that was used. Cached logins
    /// and sessions record their credentials from that policy.
    async fn verify(
        &self,
        credential: &[u8],
        proof: HttpCredential,
        request: &Request,
        policy: &mut Arc<Policy>,
    ) -> Result<Principal, Response> {
        // The cache key includes the address, so that each address appears in the audit log.
        let kind = if matches!(proof, HttpCredential::Certificate(_)) { "certificate" } else { "header" };
        let key = self.key(&format!("{kind} from {} ", request.peer.ip()), credential);
        if let Some(principal) = self.verified.get(&key, policy) {
            return Ok(principal);
        }
        let (user, address) =
            (if let HttpCredential::Password(user, _) = &proof { user } else { "" }, request.peer.ip());
        let permit = Box::pin(LOGINS.wait(Tenant::for_login(address, user, &key), 1)).await?;
        // The shard holds the permit, because the check continues if the client disconnects.
        let checked = Box::pin(self.shards.call(CONTROLLER_SHARD, move |shard| {
            authenticate(shard, proof, address).inspect(|_| drop(permit))
        }));
        let AuthenticatedUser { principal, expires_ms, policy: current } =
            checked.await.ok_or_else(|| unauthorized("authentication failed: invalid credentials"))?;
        *policy = current;
        let lifetime_ms = expires_ms.map_or(PASSWORD_CACHE_TTL_MS, |at_ms| {
            at_ms.saturating_sub(wall_clock_ms().0).clamp(0, TOKEN_CACHE_TTL_MS)
        });
        self.verified.set(&key, Some(Login::new(&principal, policy, lifetime_ms)));
        Ok(principal)
    }

    /// Issues a session token to a caller that has sent its password. The token is valid on this node until
    /// it expires or the password changes.
    pub fn open_session(&self, caller: &Caller, request: &Request) -> Option<String> {
        let policy =
            caller.policy.as_ref().filter(|policy| policy.requires_login && request.token().is_none())?;
        let (token, user, now_ms) = (random_token(), &caller.session.principal, monotonic_ms().0);
        let mut sessions = self.sessions.lock().expect(UNPOISONED);
        sessions.retain(|_, login| now_ms < login.expires_ms);
        let user_sessions: Vec<_> = sessions
            .iter()
            .filter(|(_, login)| login.principal == *user)
            .map(|(key, login)| (login.expires_ms, *key))
            .collect();
        if let Some((_, oldest)) =
            user_sessions.iter().min().filter(|_| user_sessions.len() >= SESSIONS_PER_USER)
        {
            sessions.remove(oldest);
        }
        sessions.insert(self.key("session", token.as_bytes()), Login::new(user, policy, SESSION_TTL_MS));
        Some(token)
    }

    /// Invalidates a session token.
    pub fn close_session(&self, token: &str) {
        self.sessions.lock().expect(UNPOISONED).remove(&self.key("session", token.as_bytes()));
    }

    fn key(&self, kind: &str, secret: &[u8]) -> [u8; 32] {
        sha256(&[self.secret.as_ref(), kind.as_bytes(), secret])
    }
}
