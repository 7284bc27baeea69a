//! From `client.properties` to what a connection needs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use kafka_client::Credentials;
use protocol::properties;
use protocol::sasl::scram::Mechanism as Scram;
use protocol::sasl::{bearer, plain};

/// What a file of settings says.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `bootstrap.servers`, if it is there.
    pub bootstrap: Option<String>,
    /// How to connect.
    pub security: ClientSecurity,
}

/// How to connect. Nothing is encrypted, and nobody says who he is, unless something is set.
#[derive(Debug, Clone, Default)]
pub struct ClientSecurity {
    /// With TLS if there is something.
    pub tls: Option<Tls>,
    /// Who the client is, if it says so by SASL.
    pub credentials: Option<Credentials>,
}

/// What is checked of a broker, and shown to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// A PEM file with the authorities of brokers; none: those that this machine trusts.
    pub authorities: Option<PathBuf>,
    /// A PEM file with the client's own certificate.
    pub certificate: Option<PathBuf>,
    /// A PEM file with its key; none: it is in that of the certificate.
    pub key: Option<PathBuf>,
    /// Whether the broker has to have the name that the client connects to.
    pub checks_name: bool,
    /// The CAs of brokers as PEM text. A file of them takes precedence.
    pub inline_authorities: Option<String>,
    /// A PEM file with CRLs.
    pub crls: Option<PathBuf>,
    /// `ssl.enabled.protocols`; none: all that are supported.
    pub protocols: Option<String>,
    /// `ssl.cipher.suites`; none: all that are supported.
    pub cipher_suites: Option<String>,
}

impl Default for Tls {
    fn default() -> Tls {
        Tls {
            authorities: None,
            certificate: None,
            key: None,
            checks_name: true,
            inline_authorities: None,
            crls: None,
            protocols: None,
            cipher_suites: None,
        }
    }
}

/// Why a file of settings cannot be used. It names settings, and never their values where these may be secret.
#[derive(Debug, PartialEq, Eq)]
pub struct SettingsError(pub String);

impl std::fmt::Display for SettingsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SettingsError {}

impl Settings {
    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, or a setting in it cannot be used.
    pub fn read(file: &Path) -> Result<Settings, SettingsError> {
        let wrong = |error: String| SettingsError(format!("{}: {error}", file.display()));
        let bytes = std::fs::read(file).map_err(|error| wrong(error.to_string()))?;
        let mut settings = Self::parse(&bytes).map_err(|error| wrong(error.0))?;
        if let Some(Tls { authorities, certificate, key, crls, .. }) = &mut settings.security.tls {
            [authorities, certificate, key, crls]
                .into_iter()
                .flatten()
                .for_each(|path| find_beside(file, path));
        }
        Ok(settings)
    }

    /// Reads the text of a file. Settings that have nothing to do with connections are of no interest: people use one file for everything.
    ///
    /// # Errors
    /// A setting cannot be used.
    pub fn parse(bytes: &[u8]) -> Result<Settings, SettingsError> {
        let all = properties::parse(bytes).map_err(|error| SettingsError(error.to_string()))?;
        let all: BTreeMap<String, String> = all.into_iter().collect();
        // The second name is librdkafka's.
        let get = |names: &[&str]| {
            names
                .iter()
                .find_map(|name| all.get(*name))
                .map(|value| value.trim())
                .filter(|value| !value.is_empty())
        };
        let protocol = get(&["security.protocol"]).unwrap_or("PLAINTEXT").to_ascii_uppercase();
        let (has_tls, has_sasl) = match protocol.as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            other => {
                return Err(SettingsError(format!(
                    "security.protocol = {other} is not supported; allowed: PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
                )));
            }
        };
        for kind in ["ssl.truststore.type", "ssl.keystore.type"] {
            if has_tls && let Some(kind_set) = get(&[kind]).filter(|value| !value.eq_ignore_ascii_case("PEM"))
            {
                return Err(SettingsError(format!(
                    "{kind} = {kind_set} is not supported; convert the store to a PEM file and set {kind}=PEM"
                )));
            }
        }
        let path = |names: &[&str]| get(names).map(PathBuf::from);
        let name_check =
            all.get("ssl.endpoint.identification.algorithm").map_or("https", |value| value.trim());
        let tls = has_tls.then(|| Tls {
            authorities: path(&["ssl.truststore.location", "ssl.ca.location"]),
            certificate: path(&["ssl.keystore.location", "ssl.certificate.location"]),
            key: path(&["ssl.key.location"]),
            // Java's and librdkafka's values for "off". A typo must not turn the check off.
            checks_name: !(name_check.is_empty() || name_check.eq_ignore_ascii_case("none")),
            inline_authorities: get(&["ssl.truststore.certificates", "ssl.ca.pem"]).map(str::to_owned),
            crls: path(&["ssl.crl.location"]),
            protocols: get(&["ssl.enabled.protocols"]).map(str::to_owned),
            cipher_suites: get(&["ssl.cipher.suites"]).map(str::to_owned),
        });
        let credentials = if has_sasl { Some(credentials(&get)?) } else { None };
        Ok(Settings {
            bootstrap: get(&["bootstrap.servers", "metadata.broker.list"]).map(str::to_owned),
            security: ClientSecurity { tls, credentials },
        })
    }
}

/// Kafka's tools look for `ca.pem` in the folder where they are started; if it is not there, it may be beside the file that names it.
fn find_beside(file: &Path, path: &mut PathBuf) {
    let beside = file.parent().map(|folder| folder.join(&*path));
    if let Some(beside) = beside.filter(|beside| !path.exists() && beside.exists()) {
        *path = beside;
    }
}

fn credentials<'a>(get: &impl Fn(&[&str]) -> Option<&'a str>) -> Result<Credentials, SettingsError> {
    let known = Scram::ALL.map(Scram::name).into_iter().chain([plain::NAME, bearer::NAME]);
    let wanted = get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or("GSSAPI");
    let mechanism = known.into_iter().find(|name| *name == wanted).ok_or_else(|| {
        SettingsError(format!(
            "sasl.mechanism = {wanted} is not supported; allowed: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER"
        ))
    })?;
    if mechanism == bearer::NAME {
        let password = token(get(&[TOKEN_URL]))?;
        return Ok(Credentials { mechanism, user: String::new(), password, is_token: false });
    }
    let jaas = get(&["sasl.jaas.config"]).unwrap_or_default();
    let of = |option: &str, name: &str| {
        let value = jaas_option(jaas, option).or_else(|| get(&[name]).map(str::to_owned));
        value.ok_or_else(|| {
            SettingsError(format!("no {option} is configured; set it in sasl.jaas.config or as {name}"))
        })
    };
    Ok(Credentials {
        mechanism,
        user: of("username", "sasl.username")?,
        password: of("password", "sasl.password")?,
        is_token: jaas_option(jaas, "tokenauth").is_some_and(|value| value == "true"),
    })
}

/// Where the token is, by Kafka's name.
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// The token in the file that the setting names, as `FileJwtRetriever` of Kafka's clients finds it.
fn token(url: Option<&str>) -> Result<String, SettingsError> {
    let Some(file) = url.and_then(|url| url.strip_prefix("file:")) else {
        let shown = url.unwrap_or("(not set)");
        return Err(SettingsError(format!(
            "{TOKEN_URL} = {shown} is not supported; save the token in a file and set {TOKEN_URL}=file:///path/to/token"
        )));
    };
    let file = Path::new(file.strip_prefix("//").unwrap_or(file));
    let wrong = |error: String| SettingsError(format!("{TOKEN_URL}: {}: {error}", file.display()));
    let bytes = std::fs::read(file).map_err(|error| wrong(error.to_string()))?;
    let text = protocol::client::text::decode(&bytes).map_err(wrong)?;
    match text.trim() {
        "" => Err(wrong("the token file is empty".to_owned())),
        token => Ok(token.to_owned()),
    }
}

/// The value of an option in `some.LoginModule required username="alice" password="…";`.
fn jaas_option(config: &str, option: &str) -> Option<String> {
    let mut rest = config;
    loop {
        let (before, after) = rest.split_once('=')?;
        let name = before.trim_end().rsplit(|character: char| character.is_whitespace()).next()?;
        let after = after.trim_start();
        let (value, after) = match after.chars().next().filter(|first| matches!(first, '"' | '\'')) {
            Some(quote) => {
                let quoted = &after[1..];
                let mut value = String::new();
                let mut characters = quoted.char_indices();
                let end = loop {
                    match characters.next()? {
                        (_, '\\') => value.push(characters.next()?.1),
                        (end, character) if character == quote => break end,
                        (_, character) => value.push(character),
                    }
                };
                (value, &quoted[end + 1..])
            }
            None => {
                let end = after.find(|character: char| character.is_whitespace() || character == ';');
                let (value, after) = after.split_at(end.unwrap_or(after.len()));
                (value.to_owned(), after)
            }
        };
        if name == option {
            return Some(value);
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_for_kafkas_tools_and_one_for_librdkafka_mean_the_same() {
        let java = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.location=/ca.pem\nssl.truststore.type=PEM\n\
                    sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=\"alice\" \\\n  password=\"a\\\\\"b = c\";\n";
        let librdkafka = "security.protocol=sasl_ssl\r\nsasl.mechanisms=SCRAM-SHA-512\r\nssl.ca.location=/ca.pem\r\nsasl.username=alice\r\nsasl.password=a\"b = c\r\n";
        let read = |text: &str| Settings::parse(text.as_bytes()).unwrap().security;
        let (java, librdkafka) = (read(java), read(librdkafka));
        assert_eq!(java.credentials, librdkafka.credentials);
        assert_eq!(java.credentials.unwrap().password, "a\"b = c");
        assert_eq!(java.tls, librdkafka.tls);
        assert!(java.tls.unwrap().checks_name);
    }

    #[test]
    fn jaas_options_may_have_single_quotes_and_spaces() {
        let config = r#"Module required username = 'alice' password='a"b c' note="it's";"#;
        let values = ["username", "password", "note"].map(|option| jaas_option(config, option).unwrap());
        assert_eq!(values, ["alice", "a\"b c", "it's"]);
    }

    #[test]
    fn what_cannot_be_used_is_named_without_secrets() {
        for (text, told) in [
            ("security.protocol=TLS", "allowed: PLAINTEXT, SSL"),
            ("security.protocol=SASL_SSL", "sasl.mechanism = GSSAPI"),
            ("security.protocol=SSL\nssl.truststore.type=JKS", "ssl.truststore.type = JKS"),
            ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=s3cret", "no username"),
        ] {
            let error = Settings::parse(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(told) && !error.contains("s3cret"), "{error}");
        }
        let bearer = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://login.example.com";
        let error = Settings::parse(bearer.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("https://login.example.com is not supported"), "{error}");
        let nothing = Settings::parse(b"acks=all\n").unwrap().security;
        assert!(nothing.tls.is_none() && nothing.credentials.is_none());
    }

    #[test]
    fn the_host_name_is_checked_unless_that_is_turned_off() {
        for (value, is_checked) in [("HTTPS", true), ("htps", true), ("", false), ("none", false)] {
            let text = format!("security.protocol=SSL\nssl.endpoint.identification.algorithm={value}");
            let tls = Settings::parse(text.as_bytes()).unwrap().security.tls.unwrap();
            assert_eq!(tls.checks_name, is_checked, "{value}");
        }
    }

    #[test]
    fn files_are_found_beside_the_settings_that_name_them() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::write(at("token"), "\u{feff}abc.def.g\r\n").unwrap();
        std::fs::write(at("ca-of-this-test.pem"), "").unwrap();
        let text = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location=ca-of-this-test.pem\nssl.key.location=missing.key\n\
             sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{}\n",
            at("token").display()
        );
        std::fs::write(at("client.properties"), text).unwrap();
        let security = Settings::read(&at("client.properties")).unwrap().security;
        let tls = security.tls.unwrap();
        assert_eq!(tls.authorities, Some(at("ca-of-this-test.pem")));
        assert_eq!(tls.key, Some(PathBuf::from("missing.key")), "the name that people know is in the error");
        assert_eq!(security.credentials.unwrap().password, "abc.def.g");
    }
}
