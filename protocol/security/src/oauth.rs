//! The token for OAUTHBEARER: from a file, or from an identity provider by the client credentials grant
//! (KIP-768).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use kafka_client::BearerSource;
use protocol::escape::printable;
use protocol::jaas::LoginModule;
use protocol::redact;
use protocol::sasl::bearer;
use protocol::sasl::scram::to_base64;
use ureq::Agent;

use crate::settings::{Properties, Secret, SettingsError, Tls, resolve_path};
use crate::unsecured::UnsecuredLogin;
use crate::{https, tls};

/// A login gets a new token if the last attempt is this old. Tokens are valid for minutes at least.
const RENEW_AFTER: Duration = Duration::from_secs(30);
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// Creates a token source that renews its token. Fails if the initial token cannot be obtained.
pub(crate) fn source(props: Properties, module: LoginModule) -> Result<BearerSource, SettingsError> {
    if props.get(&[TOKEN_URL]).is_none()
        && let Some(login) = UnsecuredLogin::from_module(&module)?
    {
        return Ok(Arc::new(move || login.message(SystemTime::now())));
    }
    let latest = Mutex::new((token(&props, &module)?, Instant::now()));
    Ok(Arc::new(move || {
        let (current, last_attempt) = &mut *latest.lock().unwrap_or_else(PoisonError::into_inner);
        if last_attempt.elapsed() > RENEW_AFTER {
            match token(&props, &module) {
                Ok(renewed) => *current = renewed,
                Err(error) => eprintln!("warning: cannot renew the token: {}", printable(&error.to_string())),
            }
            *last_attempt = Instant::now();
        }
        let extensions = module
            .options
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix("extension_")?, value.as_str())));
        bearer::message_with(current, extensions)
    }))
}

fn token(props: &Properties, module: &LoginModule) -> Result<String, SettingsError> {
    let url = props.get(&[TOKEN_URL]).ok_or_else(|| {
        SettingsError(format!(
            "{TOKEN_URL} is not set; set it to the identity provider's endpoint, or to file:///path/to/token"
        ))
    })?;
    let token = match url.strip_prefix("file:") {
        Some(path) => read_file(&resolve_path(&props.file, path.strip_prefix("//").unwrap_or(path))),
        None => request(url, props, module),
    };
    token.map_err(|reason| SettingsError(format!("{TOKEN_URL} = {}: {reason}", redact::rejected(url))))
}

fn read_file(path: &str) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    match protocol::client::text::decode(&bytes).map_err(|error| error.to_string())?.trim() {
        "" => Err("the token file is empty".to_owned()),
        token => Ok(token.to_owned()),
    }
}

fn request(url: &str, props: &Properties, module: &LoginModule) -> Result<String, String> {
    let is_encoded = props
        .get(&["sasl.oauthbearer.header.urlencode"])
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let credential = |name: &str, option: &str| {
        let names = [
            format!("sasl.oauthbearer.client.credentials.client.{name}"),
            format!("sasl.oauthbearer.client.{name}"),
        ];
        match props.get(&[&names[0], &names[1]]).or(module.option(option)) {
            Some(value) if is_encoded => Ok(form_urlencoded::byte_serialize(value.as_bytes()).collect()),
            Some(value) => Ok(value.to_owned()),
            None => Err(format!(
                "{} is not set; for other grants than client credentials, save the token in a file and use a file: URL",
                names[0]
            )),
        }
    };
    let basic = format!("{}:{}", credential("id", "clientId")?, credential("secret", "clientSecret")?);
    let scope = props.get(&["sasl.oauthbearer.scope"]).or(module.option("scope"));
    let form = [("grant_type", "client_credentials")].into_iter().chain(scope.map(|scope| ("scope", scope)));
    let request = agent(url, props, module)?
        .post(url)
        .header("Authorization", format!("Basic {}", to_base64(basic.as_bytes())));
    let mut response =
        request.header("Accept", "application/json").send_form(form).map_err(|error| error.to_string())?;
    let body = response
        .body_mut()
        .with_config()
        .limit(RESPONSE_BYTES_MAX)
        .read_to_vec()
        .map_err(|error| error.to_string())?;
    let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    if !response.status().is_success() {
        let details = ["error", "error_description"].into_iter().filter_map(|name| body[name].as_str());
        return Err(details.fold(format!("HTTP status {}", response.status()), |text, detail| {
            format!("{text}: {detail:?}")
        }));
    }
    body["access_token"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| "the response has no access_token".to_owned())
}

/// As in the Java client, the TLS settings for the identity provider are options of the login module.
fn agent(url: &str, props: &Properties, module: &LoginModule) -> Result<Agent, String> {
    let secret = |name| module.option(name).map(|value| Secret(value.to_owned()));
    let mut settings = Tls {
        authorities: module.option("ssl.truststore.location").map(Into::into),
        inline_authorities: module.option("ssl.truststore.certificates").map(Into::into),
        truststore_password: secret("ssl.truststore.password"),
        certificate: module.option("ssl.keystore.location").map(Into::into),
        keystore_password: secret("ssl.keystore.password"),
        key_password: secret("ssl.key.password"),
        ..Tls::default()
    };
    let tls = (!url.starts_with("http:"))
        .then(|| props.jvm.apply_truststore(&mut settings).and_then(|()| tls::client_config(&settings)))
        .transpose()
        .map_err(|error| error.0)?;
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_global(Some(REQUEST_TIMEOUT));
    Ok(https::agent(config.build(), tls))
}
