//! Unsigned OAUTHBEARER tokens, for Kafka clusters that accept them in development (KIP-255).
//!
//! Source: `OAuthBearerUnsecuredLoginCallbackHandler`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use protocol::jaas::LoginModule;
use protocol::sasl::bearer;
use protocol::sasl::scram::to_base64;
use serde_json::{Map, Number, Value};

use crate::settings::SettingsError;

const PREFIX: &str = "unsecuredLogin";
const DEFAULT_LIFETIME_SECONDS: u32 = 3600;

/// The token that the `unsecuredLogin*` options of a login module describe.
pub(crate) struct UnsecuredLogin {
    claims: Map<String, Value>,
    extensions: Vec<(String, String)>,
    lifetime_seconds: u32,
}

impl UnsecuredLogin {
    /// None if the module has no such option.
    pub(crate) fn from_module(module: &LoginModule) -> Result<Option<UnsecuredLogin>, SettingsError> {
        if !module.options.keys().any(|name| name.starts_with(PREFIX)) {
            return Ok(None);
        }
        let (mut claims, mut extensions) = (Map::new(), Vec::new());
        let mut lifetime_seconds = DEFAULT_LIFETIME_SECONDS;
        for (option, value) in &module.options {
            let Some(rest) = option.strip_prefix(PREFIX) else { continue };
            let invalid = |reason: &str| SettingsError(format!("login module option {option}: {reason}"));
            let (kind, name) = rest.split_once('_').unwrap_or((rest, ""));
            let claim = match kind {
                "StringClaim" => Value::from(value.as_str()),
                "NumberClaim" => {
                    let number = value.trim().parse().ok().and_then(Number::from_f64);
                    number.ok_or_else(|| invalid("expected a number"))?.into()
                }
                // The first character is the delimiter.
                "ListClaim" => {
                    let mut rest = value.chars();
                    let delimiter = rest.next().filter(|_| !rest.as_str().is_empty());
                    delimiter.into_iter().flat_map(|delimiter| rest.as_str().split(delimiter)).collect()
                }
                "LifetimeSeconds" => {
                    lifetime_seconds =
                        value.trim().parse().map_err(|_| invalid("expected a number of seconds"))?;
                    continue;
                }
                "Extension" => {
                    extensions.push((name.to_owned(), value.clone()));
                    continue;
                }
                _ => continue,
            };
            if ["iat", "exp"].contains(&name) {
                return Err(invalid("this claim cannot be set; use unsecuredLoginLifetimeSeconds"));
            }
            claims.insert(name.to_owned(), claim);
        }
        let principal = module.option("unsecuredLoginPrincipalClaimName").map_or("sub", str::trim);
        if !claims.get(principal).is_some_and(Value::is_string) {
            return Err(SettingsError(format!(
                "the unsecured token has no principal; set the login module option {PREFIX}StringClaim_{principal}"
            )));
        }
        Ok(Some(UnsecuredLogin { claims, extensions, lifetime_seconds }))
    }

    /// The first SASL message, with a token that is issued at `now`.
    pub(crate) fn message(&self, now: SystemTime) -> Vec<u8> {
        let issued = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let expires = issued + Duration::from_secs(self.lifetime_seconds.into());
        let mut claims = self.claims.clone();
        claims.insert("iat".to_owned(), issued.as_secs().into());
        claims.insert("exp".to_owned(), expires.as_secs().into());
        let [header, claims] = [r#"{"alg":"none"}"#, &Value::from(claims).to_string()]
            .map(|json| to_base64(json.as_bytes()).trim_end_matches('=').replace('+', "-").replace('/', "_"));
        let extensions = self.extensions.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        bearer::message_with(&format!("{header}.{claims}."), extensions)
    }
}

#[cfg(test)]
mod tests {
    use protocol::jaas;
    use serde_json::json;

    use super::*;

    fn login(options: &str) -> Result<Option<UnsecuredLogin>, SettingsError> {
        let text = format!("a.B required {};", options.replace('@', PREFIX));
        UnsecuredLogin::from_module(&jaas::parse_modules(&text).unwrap()[0])
    }

    #[test]
    fn the_token_has_the_claims_of_the_options_and_no_signature() {
        let options = r#"@StringClaim_sub="a???>>>" @NumberClaim_n="1.5" @ListClaim_scope="|r|w" @ListClaim_none=","
                         @LifetimeSeconds="60" @Extension_trace="7""#;
        let message = login(options).unwrap().unwrap().message(UNIX_EPOCH + Duration::from_secs(100));
        assert!(message.ends_with(b".\x01trace=7\x01\x01"));
        let token = bearer::parse(&message).unwrap().0;
        assert!(!token.contains(['+', '/', '=']), "{token}");
        let decode = |part| serde_json::from_slice(&bearer::from_base64url(part).unwrap()).unwrap();
        let parts: Vec<Value> = token.split_terminator('.').map(decode).collect();
        let claims =
            json!({ "sub": "a???>>>", "n": 1.5, "scope": ["r", "w"], "none": [], "iat": 100, "exp": 160 });
        assert_eq!(parts, [json!({ "alg": "none" }), claims]);
    }

    #[test]
    fn an_invalid_option_is_named() {
        assert!(login("clientId=a").unwrap().is_none());
        for (options, expected) in [
            ("@StringClaim_sub=a @PrincipalClaimName=user", "StringClaim_user"),
            ("@StringClaim_sub=a @NumberClaim_n=x", "NumberClaim_n: expected a number"),
            ("@StringClaim_sub=a @StringClaim_exp=x", "StringClaim_exp: this claim cannot be set"),
            ("@StringClaim_sub=a @LifetimeSeconds=x", "LifetimeSeconds: expected"),
        ] {
            let error = login(options).err().expect("invalid").0;
            assert!(error.contains(expected), "{error}");
        }
    }
}
