//! Validates the JWTs of OAUTHBEARER against a key set. Unsigned tokens are never accepted.
//!
//! Follows Kafka's `BrokerJwtValidator`, except that `iat` is optional and `scope` is ignored.

use std::fmt;

use protocol::sasl::bearer::from_base64url;
use serde::Deserialize;
use serde_json::Value;

use crate::groups::{self, GROUPS_BYTES_MAX, GROUPS_MAX};
use crate::json::parse_object;
use crate::jwk::KeySet;

/// The maximum depth of nested JWTs (RFC 7519 section 7.2).
const NESTING_MAX: usize = 4;

/// The requirements on a token's claims, from the `sasl.oauthbearer.*` settings.
#[derive(Debug, Clone)]
pub struct ClaimRules {
    /// The required `iss` claim, if any.
    pub issuer: Option<String>,
    /// Accepted values of the `aud` claim.
    pub audience: Vec<String>,
    /// The name of the claim that holds the principal.
    pub user_claim: String,
    /// The name or path of the claim that holds the groups, if any.
    pub groups_claim: Option<String>,
    /// Allowed clock skew, in seconds.
    pub skew_s: i64,
}

/// The keys and settings that tokens are validated against.
pub struct TokenKeys {
    keys: KeySet,
    issuer: Option<String>,
    audience: Vec<String>,
    user_claim: String,
    groups_claim: Option<String>,
    skew_s: i64,
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKeys({} keys)", self.keys.usable())
    }
}

/// The subject, groups and expiry of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    pub user: String,
    /// Empty unless a groups claim is configured.
    pub groups: Vec<String>,
    /// The expiry, in seconds since the epoch.
    pub expires_at_s: i64,
}

/// Why a token is rejected. The text never contains a part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BearerError {
    /// The key set may be out of date.
    #[error("no signing key in the key set matches the token's kid and alg")]
    UnknownKey,
    /// The signature does not match the key that the token names.
    #[error("the token's signature is invalid")]
    InvalidSignature,
    /// The token is not a signed JWT.
    #[error("malformed token: {0}")]
    Malformed(&'static str),
    /// A claim is absent or has the wrong type.
    #[error("the token's {0} claim is missing or has the wrong type")]
    MissingClaim(String),
    /// A claim has a value that is not accepted.
    #[error("the token {0}")]
    InvalidClaim(&'static str),
    #[error("the token's {0} claim is neither a string nor an array of strings")]
    InvalidGroups(String),
    #[error(
        "the token has {count} groups of {bytes} bytes in total; the limits are {GROUPS_MAX} and {GROUPS_BYTES_MAX} bytes"
    )]
    TooManyGroups { count: usize, bytes: usize },
    #[error(
        "the token has an overage marker for its {0} claim; configure the provider to include fewer groups"
    )]
    GroupsOverage(String),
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
    pub fn new(rules: ClaimRules, keys: KeySet) -> TokenKeys {
        let ClaimRules { issuer, audience, user_claim, groups_claim, skew_s } = rules;
        TokenKeys { keys, issuer, audience, user_claim, groups_claim, skew_s }
    }

    /// Validates a token at a time in seconds since the epoch.
    ///
    /// # Errors
    /// The token is malformed, or its signature or claims are invalid.
    pub fn check(&self, token: &str, now_s: i64) -> Result<Bearer, BearerError> {
        let claims = self.verified_claims(token, NESTING_MAX)?;
        let missing = |name: &str| BearerError::MissingClaim(name.to_owned());
        let expires_at_s = self.check_times(&claims, now_s)?;
        // Registered claims must have their type even if nothing uses them.
        let is_mistyped = |name: &&str| !matches!(claims[*name], Value::Null | Value::String(_));
        if let Some(name) = ["iss", "sub", "jti"].into_iter().find(is_mistyped) {
            return Err(missing(name));
        }
        if let Some(issuer) = &self.issuer
            && claims["iss"].as_str().ok_or_else(|| missing("iss"))? != issuer
        {
            return Err(BearerError::InvalidClaim(
                "has an issuer other than sasl.oauthbearer.expected.issuer",
            ));
        }
        let audience = match &claims["aud"] {
            Value::Null => None,
            Value::Array(values) if values.iter().all(Value::is_string) => Some(values.as_slice()),
            value @ Value::String(_) => Some(std::slice::from_ref(value)),
            _ => return Err(missing("aud")),
        };
        if !self.audience.is_empty() {
            let audience = audience.ok_or_else(|| missing("aud"))?;
            if !audience.iter().any(|value| self.audience.iter().any(|expected| value == expected)) {
                return Err(BearerError::InvalidClaim(
                    "has no audience in sasl.oauthbearer.expected.audience",
                ));
            }
        }
        // Kafka trims the name with Java's `String.trim`.
        let user = claims[&self.user_claim].as_str().map(|user| user.trim_matches(|c| c <= ' '));
        let user = user.filter(|user| !user.is_empty()).ok_or_else(|| missing(&self.user_claim))?;
        let groups = self.groups_claim.as_ref().map(|name| groups::read(&claims, name)).transpose()?;
        Ok(Bearer { user: user.to_owned(), groups: groups.unwrap_or_default(), expires_at_s })
    }

    /// Validates `exp`, `iat` and `nbf`, and returns the expiry.
    fn check_times(&self, claims: &Value, now_s: i64) -> Result<i64, BearerError> {
        let expires_at_s =
            time_s(claims, "exp")?.ok_or_else(|| BearerError::MissingClaim("exp".to_owned()))?;
        let (issued_s, not_before_s) = (time_s(claims, "iat")?, time_s(claims, "nbf")?);
        let problem = if expires_at_s <= now_s - self.skew_s {
            "has expired"
        } else if not_before_s.is_some_and(|not_before_s| not_before_s > now_s + self.skew_s) {
            "is not valid yet"
        } else if issued_s.max(not_before_s).is_some_and(|latest_s| latest_s > expires_at_s) {
            "expires before its iat or nbf claim"
        } else if issued_s.is_some_and(|issued_s| issued_s < 0) {
            "has a negative iat claim"
        } else {
            return Ok(expires_at_s);
        };
        Err(BearerError::InvalidClaim(problem))
    }

    fn verified_claims(&self, token: &str, levels_left: usize) -> Result<Value, BearerError> {
        use BearerError::Malformed;
        let parts =
            token.rsplit_once('.').and_then(|(signed, last)| Some((signed, signed.split_once('.')?, last)));
        let (signed, (header, payload), signature) = parts.ok_or(Malformed("expected three parts"))?;
        let decode = |part| from_base64url(part).ok_or(Malformed("invalid base64"));
        let header = parse_object(&decode(header)?).and_then(|header| Header::deserialize(header).ok());
        let header = header.ok_or(Malformed("invalid header"))?;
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
        if let Some(claims) = parse_object(&payload) {
            return Ok(claims);
        }
        let is_nested = header
            .cty
            .is_some_and(|kind| ["jwt", "application/jwt"].contains(&kind.to_ascii_lowercase().as_str()));
        match std::str::from_utf8(&payload) {
            Ok(inner) if is_nested && levels_left > 1 => self.verified_claims(inner, levels_left - 1),
            _ => Err(Malformed("the payload is not a JSON object with unique names")),
        }
    }
}

/// An optional claim in seconds since the epoch. As in Kafka, it must be representable in milliseconds.
fn time_s(claims: &Value, name: &str) -> Result<Option<i64>, BearerError> {
    if claims[name].is_null() {
        return Ok(None);
    }
    let time_s = claims[name].as_f64().ok_or_else(|| BearerError::MissingClaim(name.to_owned()))? as i64;
    match time_s.checked_mul(1000) {
        Some(_) => Ok(Some(time_s)),
        None => Err(BearerError::InvalidClaim("has a time that is out of range")),
    }
}
