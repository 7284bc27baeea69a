//! The token for OAUTHBEARER: from a file, or from an identity provider by the client credentials grant (KIP-768).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker_tls::stores::{Source, trusted_certificates};
use protocol::jaas::LoginModule;
use protocol::sasl::scram::to_base64;
use rustls::crypto::aws_lc_rs;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::settings::{Properties, SettingsError};
use crate::tls::system_truststore;

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn token(all: &Properties, module: &LoginModule) -> Result<String, SettingsError> {
    let url = all.get(&[TOKEN_URL]).ok_or_else(|| {
        SettingsError(format!(
            "{TOKEN_URL} is not set; set it to the identity provider's endpoint, or to file:///path/to/token"
        ))
    })?;
    let token = match url.strip_prefix("file:") {
        Some(path) => read_file(path.strip_prefix("//").unwrap_or(path)),
        None => request(url, all, module),
    };
    token.map_err(|reason| SettingsError(format!("{TOKEN_URL} = {url}: {reason}")))
}

fn read_file(path: &str) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    match protocol::client::text::decode(&bytes)?.trim() {
        "" => Err("the token file is empty".to_owned()),
        token => Ok(token.to_owned()),
    }
}

fn request(url: &str, all: &Properties, module: &LoginModule) -> Result<String, String> {
    let is_encoded = all
        .get(&["sasl.oauthbearer.header.urlencode"])
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let credential = |name: &str, option: &str| {
        let names = [
            format!("sasl.oauthbearer.client.credentials.client.{name}"),
            format!("sasl.oauthbearer.client.{name}"),
        ];
        match all.get(&[&names[0], &names[1]]).or(module.option(option)) {
            Some(value) if is_encoded => Ok(form_urlencoded::byte_serialize(value.as_bytes()).collect()),
            Some(value) => Ok(value.to_owned()),
            None => Err(format!(
                "{} is not set; for other grants than client credentials, save the token in a file and use a file: URL",
                names[0]
            )),
        }
    };
    let basic = format!("{}:{}", credential("id", "clientId")?, credential("secret", "clientSecret")?);
    let scope = all.get(&["sasl.oauthbearer.scope"]).or(module.option("scope"));
    let form = [("grant_type", "client_credentials")].into_iter().chain(scope.map(|scope| ("scope", scope)));
    let request =
        agent(module)?.post(url).header("Authorization", format!("Basic {}", to_base64(basic.as_bytes())));
    let body = request
        .header("Accept", "application/json")
        .send_form(form)
        .and_then(|mut response| response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec())
        .map_err(|error| error.to_string())?;
    let response: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    response["access_token"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| "the response has no access_token".to_owned())
}

/// As in the Java client, the identity provider's truststore is an option of the login module.
fn agent(module: &LoginModule) -> Result<Agent, String> {
    const LOCATION: &str = "ssl.truststore.location";
    let file = module.option(LOCATION).map(Path::new).or(system_truststore());
    let trusted = file.map(|file| {
        trusted_certificates(Source::File(LOCATION, file), module.option("ssl.truststore.password"))
    });
    let trusted = trusted.transpose()?.unwrap_or_default();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::from(trusted.iter().map(|der| Certificate::from_der(der).to_owned())))
        .unversioned_rustls_crypto_provider(Arc::new(aws_lc_rs::default_provider()))
        .build();
    Ok(Agent::config_builder()
        .tls_config(tls)
        .max_redirects(0)
        .timeout_global(Some(REQUEST_TIMEOUT))
        .build()
        .new_agent())
}
