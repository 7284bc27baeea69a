//! Validates the JWTs of OAUTHBEARER against a key set. Unsigned tokens are never accepted.
//!
//! Source: Kafka's `BrokerJwtValidator`. Unlike there, `iat` is optional and `scope` is not read.

use std::fmt;

use protocol::sasl::bearer::from_base64url;
use serde::Deserialize;
use serde_json::Value;

use crate::jwk::KeySet;

/// The most signatures around one set of claims (nested JWTs, RFC 7519 section 7.2).
const NESTING_MAX: usize = 4;

/// What a token's claims must satisfy: the `sasl.oauthbearer.*` settings.
#[derive(Debug, Clone)]
pub struct ClaimRules {
    /// The required `iss` claim, if any.
    pub issuer: Option<String>,
    /// Accepted values of the `aud` claim.
    pub audience: Vec<String>,
    /// The name of the claim that holds the principal.
    pub user_claim: String,
    /// Allowed clock skew, in seconds.
    pub skew_s: i64,
}

/// The keys and settings that tokens are validated against.
pub struct TokenKeys {
    keys: KeySet,
    issuer: Option<String>,
    audience: Vec<String>,
    user_claim: String,
    skew_s: i64,
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKeys({} keys)", self.keys.usable())
    }
}

/// The subject and expiry of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    /// The user.
    pub user: String,
    /// The expiry, in seconds since the epoch.
    pub ends_s: i64,
}

/// Why a token is rejected. The text never contains a part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BearerError {
    /// The key set may be out of date.
    #[error("no signing key in the key set matches the token's kid and alg")]
    UnknownKey,
    /// The key that it names did not sign it.
    #[error("the token's signature is invalid")]
    InvalidSignature,
    /// It is no signed JWT.
    #[error("malformed token: {0}")]
    Malformed(&'static str),
    /// A claim is absent or has the wrong type.
    #[error("the token's {0} claim is missing or has the wrong type")]
    MissingClaim(String),
    /// A claim has a value that is not accepted.
    #[error("the token {0}")]
    InvalidClaim(&'static str),
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    cty: Option<String>,
    crit: Option<Vec<String>>,
    b64: Option<Value>,
}

impl TokenKeys {
    /// Combines the claim rules with a key set.
    pub fn new(rules: ClaimRules, keys: KeySet) -> TokenKeys {
        let ClaimRules { issuer, audience, user_claim, skew_s } = rules;
        TokenKeys { keys, issuer, audience, user_claim, skew_s }
    }

    /// Validates a token at a time in seconds since the epoch.
    ///
    /// # Errors
    /// Why it is rejected.
    pub fn check(&self, token: &str, now_s: i64) -> Result<Bearer, BearerError> {
        let claims = self.verified_claims(token, NESTING_MAX)?;
        let missing = |name: &str| BearerError::MissingClaim(name.to_owned());
        let time_s = |name: &str| claims[name].as_f64().map(|time| time as i64).ok_or_else(|| missing(name));
        let ends_s = time_s("exp")?;
        if ends_s < now_s - self.skew_s {
            return Err(BearerError::InvalidClaim("has expired"));
        }
        if !claims["nbf"].is_null() && time_s("nbf")? > now_s + self.skew_s {
            return Err(BearerError::InvalidClaim("is not valid yet"));
        }
        if let Some(issuer) = &self.issuer
            && claims["iss"].as_str().ok_or_else(|| missing("iss"))? != issuer
        {
            return Err(BearerError::InvalidClaim(
                "has an issuer other than sasl.oauthbearer.expected.issuer",
            ));
        }
        if !self.audience.is_empty() {
            let audience = match &claims["aud"] {
                Value::Array(all) if all.iter().all(Value::is_string) => all.as_slice(),
                one @ Value::String(_) => std::slice::from_ref(one),
                _ => return Err(missing("aud")),
            };
            if !audience.iter().any(|one| self.audience.iter().any(|expected| one == expected)) {
                return Err(BearerError::InvalidClaim(
                    "has no audience in sasl.oauthbearer.expected.audience",
                ));
            }
        }
        // Kafka trims the name with Java's `String.trim`.
        let user = claims[&self.user_claim].as_str().map(|user| user.trim_matches(|one| one <= ' '));
        let user = user.filter(|user| !user.is_empty()).ok_or_else(|| missing(&self.user_claim))?;
        Ok(Bearer { user: user.to_owned(), ends_s })
    }

    fn verified_claims(&self, token: &str, levels_left: usize) -> Result<Value, BearerError> {
        use BearerError::Malformed;
        let parts =
            token.rsplit_once('.').and_then(|(signed, last)| Some((signed, signed.split_once('.')?, last)));
        let (signed, (header, payload), signature) = parts.ok_or(Malformed("expected three parts"))?;
        let decode = |part| from_base64url(part).ok_or(Malformed("invalid base64"));
        let header: Header =
            serde_json::from_slice(&decode(header)?).map_err(|_| Malformed("invalid header"))?;
        if header.crit.iter().flatten().any(|name| name != "b64") || header.b64 == Some(Value::Bool(false)) {
            return Err(Malformed("unsupported critical header parameter"));
        }
        let (payload, signature) = (decode(payload)?, decode(signature)?);
        if signature.is_empty() {
            return Err(Malformed("missing signature"));
        }
        let keys = self.keys.candidates(&header.alg, header.kid.as_deref());
        if !keys.iter().any(|key| key.verifies(&header.alg, signed.as_bytes(), &signature)) {
            let names_known_key = header.kid.is_some() && !keys.is_empty();
            return Err(if names_known_key {
                BearerError::InvalidSignature
            } else {
                BearerError::UnknownKey
            });
        }
        if let Ok(claims @ Value::Object(_)) = serde_json::from_slice(&payload) {
            return Ok(claims);
        }
        let is_nested = header
            .cty
            .is_some_and(|kind| ["jwt", "application/jwt"].contains(&kind.to_ascii_lowercase().as_str()));
        match std::str::from_utf8(&payload) {
            Ok(inner) if is_nested && levels_left > 1 => self.verified_claims(inner, levels_left - 1),
            _ => Err(Malformed("the payload is not a JSON object")),
        }
    }
}
