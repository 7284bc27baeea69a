//! Parses `client.properties` into TLS and SASL settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use kafka_client::Credentials;
use protocol::providers::Providers;
use protocol::{properties, redact};

use crate::credentials;
use crate::jvm::JvmOptions;

/// The connection settings of a file, with the references to config providers resolved.
#[derive(Clone)]
pub(crate) struct Properties {
    values: BTreeMap<String, String>,
    /// The path of the file; empty if there is none.
    pub file: PathBuf,
    /// Defaults for some of the settings.
    pub jvm: JvmOptions,
}

impl Properties {
    fn parse(bytes: &[u8], file: &Path, jvm: JvmOptions) -> Result<Properties, SettingsError> {
        const PREFIXES: [&str; 5] = ["bootstrap.", "metadata.broker.", "security.", "ssl.", "sasl."];
        let values = properties::parse(bytes).map_err(|error| SettingsError(error.to_string()))?;
        let mut values: BTreeMap<String, String> = values.into_iter().collect();
        let providers = Providers::from_settings(|name| values.get(name).map(String::as_str));
        values.retain(|name, _| PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        for (name, value) in &mut values {
            let expanded = providers.expand(value, &|variable| std::env::var(variable).ok());
            *value = expanded.map_err(|reason| SettingsError(format!("{name}: {reason}")))?;
        }
        Ok(Properties { values, file: file.to_owned(), jvm })
    }

    /// The value of the first of these settings that is present, unless it is empty.
    pub(crate) fn get(&self, names: &[&str]) -> Option<&str> {
        names
            .iter()
            .find_map(|name| self.values.get(*name))
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }
}

/// A password or a key, which debug output omits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(redact::HIDDEN)
    }
}

/// The parsed contents of a client properties file.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `bootstrap.servers`
    pub bootstrap: Option<String>,
    pub security: ClientSecurity,
}

/// TLS and SASL settings. The default is an unauthenticated plaintext connection.
#[derive(Debug, Clone, Default)]
pub struct ClientSecurity {
    /// `None` disables TLS.
    pub tls: Option<Tls>,
    /// `None` disables SASL.
    pub credentials: Option<Credentials>,
}

/// Settings for the verification of brokers and for the client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// The truststore with the brokers' CAs. Defaults to the system CA bundle.
    pub authorities: Option<PathBuf>,
    /// A keystore with the client's own certificate.
    pub certificate: Option<PathBuf>,
    /// A PEM file with the private key. By default, the key is read from the keystore.
    pub key: Option<PathBuf>,
    /// Whether the broker's certificate must match its host name.
    pub verify_hostname: bool,
    /// The brokers' CAs as PEM text. A truststore file takes precedence.
    pub inline_authorities: Option<String>,
    /// The client's certificate chain as PEM text. A file takes precedence.
    pub inline_certificate: Option<String>,
    /// The client's private key as PEM text.
    pub inline_key: Option<Secret>,
    /// `ssl.keystore.password`
    pub keystore_password: Option<Secret>,
    /// `ssl.key.password`
    pub key_password: Option<Secret>,
    /// `ssl.truststore.password`
    pub truststore_password: Option<Secret>,
    /// A PEM file with CRLs.
    pub crls: Option<PathBuf>,
    /// `ssl.enabled.protocols`; `None` enables all supported versions.
    pub protocols: Option<String>,
    /// `ssl.cipher.suites`; `None` enables all supported suites.
    pub cipher_suites: Option<String>,
}

impl Default for Tls {
    fn default() -> Tls {
        Tls {
            authorities: None,
            certificate: None,
            key: None,
            verify_hostname: true,
            inline_authorities: None,
            inline_certificate: None,
            inline_key: None,
            keystore_password: None,
            key_password: None,
            truststore_password: None,
            crls: None,
            protocols: None,
            cipher_suites: None,
        }
    }
}

/// An invalid configuration. The message names the setting, but never a value that may be secret.
#[derive(Debug, PartialEq, Eq)]
pub struct SettingsError(pub String);

impl std::fmt::Display for SettingsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&redact::message(&self.0))
    }
}

impl std::error::Error for SettingsError {}

impl Settings {
    /// Reads a client properties file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has an invalid setting.
    pub fn read(file: &Path) -> Result<Settings, SettingsError> {
        Self::read_with(file, JvmOptions::from_environment())
    }

    /// Like [`Settings::read`], with `jvm` in place of `KAFKA_OPTS`.
    ///
    /// # Errors
    /// See [`Settings::read`].
    pub fn read_with(file: &Path, jvm: JvmOptions) -> Result<Settings, SettingsError> {
        let file_error = |error: String| SettingsError(format!("{}: {error}", file.display()));
        let bytes = std::fs::read(file).map_err(|error| file_error(error.to_string()))?;
        let props = Properties::parse(&bytes, file, jvm);
        props.and_then(|props| Self::from_properties(&props)).map_err(|error| file_error(error.0))
    }

    /// Parses the contents of a properties file. Settings unrelated to connections are ignored, because tools
    /// often share one file.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn parse(bytes: &[u8]) -> Result<Settings, SettingsError> {
        Self::from_properties(&Properties::parse(bytes, Path::new(""), JvmOptions::from_environment())?)
    }

    fn from_properties(props: &Properties) -> Result<Settings, SettingsError> {
        // The second name is librdkafka's.
        let get = |names: &[&str]| props.get(names);
        let protocol = get(&["security.protocol"]).unwrap_or("PLAINTEXT").to_ascii_uppercase();
        let (has_tls, has_sasl) = match protocol.as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let other = redact::rejected(get(&["security.protocol"]).unwrap_or_default());
                return Err(SettingsError(format!(
                    "security.protocol = {other} is not supported; allowed: PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
                )));
            }
        };
        let secret = |names: &[&str]| get(names).map(|value| Secret(value.to_owned()));
        let path = |names: &[&str]| get(names).map(|path| PathBuf::from(resolve_path(&props.file, path)));
        let identification_algorithm =
            props.values.get("ssl.endpoint.identification.algorithm").map_or("https", |value| value.trim());
        let mut tls = has_tls.then(|| Tls {
            authorities: path(&["ssl.truststore.location", "ssl.ca.location"]),
            certificate: path(&["ssl.keystore.location", "ssl.certificate.location"]),
            key: path(&["ssl.key.location"]),
            // Java's and librdkafka's values for "off". A typo must not turn the check off.
            verify_hostname: !(identification_algorithm.is_empty()
                || identification_algorithm.eq_ignore_ascii_case("none")),
            inline_authorities: get(&["ssl.truststore.certificates", "ssl.ca.pem"]).map(str::to_owned),
            inline_certificate: get(&["ssl.keystore.certificate.chain", "ssl.certificate.pem"])
                .map(str::to_owned),
            inline_key: secret(&["ssl.keystore.key", "ssl.key.pem"]),
            keystore_password: secret(&["ssl.keystore.password"]),
            key_password: secret(&["ssl.key.password"]),
            truststore_password: secret(&["ssl.truststore.password"]),
            crls: path(&["ssl.crl.location"]),
            protocols: get(&["ssl.enabled.protocols"]).map(str::to_owned),
            cipher_suites: get(&["ssl.cipher.suites"]).map(str::to_owned),
        });
        tls.iter_mut().try_for_each(|tls| props.jvm.apply_truststore(tls))?;
        let credentials = if has_sasl { Some(credentials::read(props)?) } else { None };
        Ok(Settings {
            bootstrap: get(&["bootstrap.servers", "metadata.broker.list"])
                .map(|list| without_schemes(list, has_tls, has_sasl)),
            security: ClientSecurity { tls, credentials },
        })
    }
}

/// The Java client ignores the scheme in `SASL_SSL://host:9093`. A scheme that implies more security than is
/// configured is kept, so that the address is rejected.
fn without_schemes(list: &str, has_tls: bool, has_sasl: bool) -> String {
    let is_satisfied =
        |scheme: String| (has_tls || !scheme.contains("SSL")) && (has_sasl || !scheme.contains("SASL"));
    let addresses = list.split(',').map(|entry| match entry.split_once("://") {
        Some((scheme, address)) if is_satisfied(scheme.to_ascii_uppercase()) => address,
        _ => entry,
    });
    addresses.collect::<Vec<_>>().join(",")
}

/// Resolves `path` against the working directory, as Kafka's tools do, and falls back to the directory of
/// `file`.
pub(crate) fn resolve_path(file: &Path, path: &str) -> String {
    let sibling = file.parent().map(|dir| dir.join(path));
    let sibling = sibling.filter(|sibling| !Path::new(path).exists() && sibling.exists());
    sibling.as_deref().and_then(Path::to_str).unwrap_or(path).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_and_librdkafka_properties_are_equivalent() {
        let java = "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.location=/ca.pem\nssl.truststore.type=PEM\n\
                    sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=\"alice\" \\\n  password=\"a\\\\\"b = c\";\n";
        let librdkafka = "security.protocol=sasl_ssl\r\nsasl.mechanisms=SCRAM-SHA-512\r\nssl.ca.location=/ca.pem\r\nsasl.username=alice\r\nsasl.password=a\"b = c\r\n";
        let read = |text: &str| Settings::parse(text.as_bytes()).unwrap().security;
        let (java, librdkafka) = (read(java), read(librdkafka));
        for credentials in [java.credentials.unwrap(), librdkafka.credentials.unwrap()] {
            assert_eq!(
                [credentials.mechanism, &credentials.user, &credentials.password],
                ["SCRAM-SHA-512", "alice", "a\"b = c"]
            );
        }
        assert_eq!(java.tls, librdkafka.tls);
        assert!(java.tls.unwrap().verify_hostname);
    }

    #[test]
    fn errors_name_the_invalid_setting_without_secrets() {
        for (text, expected) in [
            ("security.protocol=TLS", "allowed: PLAINTEXT, SSL"),
            ("security.protocol=SASL_SSL", "sasl.mechanism = GSSAPI"),
            ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=s3cret", "no username"),
        ] {
            let error = Settings::parse(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
        let bearer = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://login.example.com";
        let error = Settings::parse(bearer.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("client.id is not set"), "{error}");
        let plaintext = Settings::parse(b"acks=all\n").unwrap().security;
        assert!(plaintext.tls.is_none() && plaintext.credentials.is_none());
    }

    #[test]
    fn hostname_verification_is_on_unless_disabled() {
        for (value, is_checked) in [("HTTPS", true), ("htps", true), ("", false), ("none", false)] {
            let text = format!("security.protocol=SSL\nssl.endpoint.identification.algorithm={value}");
            let tls = Settings::parse(text.as_bytes()).unwrap().security.tls.unwrap();
            assert_eq!(tls.verify_hostname, is_checked, "{value}");
        }
    }

    fn read_with(file: &Path, text: &str, options: &str) -> Result<ClientSecurity, SettingsError> {
        let props = Properties::parse(text.as_bytes(), file, JvmOptions(options.to_owned()))?;
        Settings::from_properties(&props).map(|settings| settings.security)
    }

    #[test]
    fn the_jvms_truststore_applies_unless_one_is_configured() {
        let store = tempfile::NamedTempFile::new().unwrap();
        let options = format!(
            "-Djavax.net.ssl.trustStorePassword=p -Djavax.net.ssl.trustStore={}",
            store.path().display()
        );
        let tls = |extra: &str, options: &str| {
            let security = read_with(Path::new(""), &format!("security.protocol=SSL\n{extra}"), options)?;
            let tls = security.tls.unwrap();
            Ok::<_, SettingsError>((tls.authorities, tls.truststore_password))
        };
        assert_eq!(tls("", &options), Ok((Some(store.path().into()), Some(Secret("p".to_owned())))));
        assert_eq!(tls("ssl.truststore.location=own", &options), Ok((Some("own".into()), None)));
        assert_eq!(tls("ssl.truststore.certificates=pem", &options), Ok((None, None)));
        let error = tls("", "-Djavax.net.ssl.trustStore=missing.jks").unwrap_err().0;
        assert!(error.contains("KAFKA_OPTS") && error.contains("missing.jks"), "{error}");
    }

    #[test]
    fn kerberos_paths_resolve_relative_to_the_referencing_file() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name);
        let module = "a.B required useKeyTab=true keyTab=\"a.keytab\" ticketCache=tickets;";
        for (name, text) in
            [("a.keytab", ""), ("tickets", ""), ("jaas", &format!("KafkaClient {{ {module} }};"))]
        {
            std::fs::write(path_of(name), text).unwrap();
        }
        let jaas_file = format!("-Djava.security.auth.login.config={}", path_of("jaas").display());
        for (file, setting, options, cache) in [
            (path_of("client"), format!("sasl.jaas.config={module}"), "", Some(path_of("tickets"))),
            (path_of("elsewhere/client"), String::new(), &jaas_file, Some(path_of("tickets"))),
            (path_of("client"), "sasl.kerberos.keytab=a.keytab".to_owned(), "", None),
        ] {
            let text =
                format!("security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\n{setting}");
            let identity = read_with(&file, &text, options).unwrap().credentials.unwrap().kerberos.unwrap();
            let paths = [identity.keytab, identity.ticket_cache].map(|path| path.map(PathBuf::from));
            assert_eq!(paths, [Some(path_of("a.keytab")), cache], "{setting}");
        }
    }

    #[test]
    fn paths_resolve_relative_to_the_properties_file() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name);
        std::fs::write(path_of("token"), "\u{feff}abc.def.g\r\n").unwrap();
        std::fs::write(path_of("ca-of-this-test.pem"), "").unwrap();
        let text = "security.protocol=SASL_SSL\nssl.truststore.location=ca-of-this-test.pem\nssl.key.location=missing.key\n\
             sasl.jaas.config=a.B required extension_cluster=\"a\";\n\
             sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:token\n";
        std::fs::write(path_of("client.properties"), text).unwrap();
        let security = Settings::read(&path_of("client.properties")).unwrap().security;
        let tls = security.tls.unwrap();
        assert_eq!(tls.authorities, Some(path_of("ca-of-this-test.pem")));
        assert_eq!(tls.key, Some(PathBuf::from("missing.key")), "errors must show the configured path");
        assert_eq!(
            security.credentials.unwrap().bearer.unwrap()(),
            b"n,,\x01auth=Bearer abc.def.g\x01cluster=a\x01\x01"
        );
    }
}
