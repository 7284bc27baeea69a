//! Client listeners: their bind addresses, security protocols and advertised addresses.
//!
//! `listen` and `advertise` are shorthand for a single PLAINTEXT listener. Kafka's `listeners`,
//! `advertised.listeners` and `listener.security.protocol.map` configure several named listeners.

use std::fmt;

use coord::config::ConfigType;

use super::Config;
use super::names::{canonical, find};
use super::secrets::redact_invalid_value;
use crate::values::{HostPort, Value, ValueError};

/// The security protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encryption nor authentication.
    Plaintext,
    /// TLS, with optional client certificate authentication.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    const ALL: [SecurityProtocol; 4] = [
        SecurityProtocol::Plaintext,
        SecurityProtocol::Ssl,
        SecurityProtocol::SaslPlaintext,
        SecurityProtocol::SaslSsl,
    ];

    /// The name in Kafka's configuration.
    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// The id in Kafka's wire protocol.
    pub fn number(self) -> i16 {
        match self {
            SecurityProtocol::Plaintext => 0,
            SecurityProtocol::Ssl => 1,
            SecurityProtocol::SaslPlaintext => 2,
            SecurityProtocol::SaslSsl => 3,
        }
    }

    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    fn from_name(name: &str) -> Option<SecurityProtocol> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

impl Value for SecurityProtocol {
    fn read(text: &str) -> Result<Self, ValueError> {
        Self::from_name(text.trim()).ok_or_else(|| "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".into())
    }
    fn to_toml(&self) -> String {
        self.to_text().to_toml()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.name().to_owned())
    }
    const KIND: ConfigType = ConfigType::String;
}

/// The settings that can be overridden per listener.
const PER_LISTENER_SETTINGS: [&str; 20] = [
    "ssl_keystore_location",
    "ssl_key_location",
    "ssl_truststore_location",
    "ssl_crl_location",
    "ssl_client_auth",
    "ssl_enabled_protocols",
    "ssl_cipher_suites",
    "ssl_keystore_password",
    "ssl_keystore_certificate_chain",
    "ssl_keystore_key",
    "ssl_key_password",
    "ssl_truststore_password",
    "ssl_truststore_certificates",
    "sasl_enabled_mechanisms",
    "sasl_plain_without_tls",
    "sasl_jaas_config",
    "sasl_kerberos_keytab",
    "sasl_kerberos_principal",
    "sasl_kerberos_service_name",
    "sasl_kerberos_principal_to_local_rules",
];

/// The key of a listener's setting in [`Config::listener_overrides`].
pub(crate) fn listener_key(listener: &str, setting: &str) -> String {
    format!("{}_{setting}", canonical(listener))
}

/// Splits such a key into listener and setting. Matches on the setting, because one listener's name may be a
/// prefix of another's.
pub(crate) fn split_listener_key(key: &str) -> Option<(&str, &'static str)> {
    PER_LISTENER_SETTINGS
        .into_iter()
        .find_map(|setting| Some((key.strip_suffix(setting)?.strip_suffix('_')?, setting)))
}

/// The name of the listener that `listen` sets up.
pub(crate) const MAIN_LISTENER: &str = "PLAINTEXT";
/// The name of the internal listener in a broker registration.
pub const CLUSTER_LISTENER: &str = coord::metadata::advertised::CLUSTER_LISTENER;

/// The name in the per-listener settings of `zookeeper_listen`.
pub const ZOOKEEPER_LISTENER: &str = "ZOOKEEPER";

/// A configured listener, before it is bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The name, in upper case.
    pub name: String,
    pub protocol: SecurityProtocol,
    /// The bind address.
    pub listen: HostPort,
    /// The advertised address; `None` advertises the bind address.
    pub advertise: Option<HostPort>,
}

/// Addresses with the names of their listeners: `INTERNAL://10.0.0.1:9092,EXTERNAL://:9094`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamedAddresses(pub Vec<(String, HostPort)>);

impl NamedAddresses {
    fn get(&self, listener: &str) -> Option<&HostPort> {
        self.0.iter().find(|(name, _)| name == listener).map(|(_, address)| address)
    }
}

impl fmt::Display for NamedAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_list(f, self.0.iter().map(|(name, address)| format!("{name}://{address}")))
    }
}

impl Value for NamedAddresses {
    fn read(text: &str) -> Result<Self, ValueError> {
        const ALLOWED: &str = "a list of NAME://HOST:PORT, such as PLAINTEXT://127.0.0.1:9092,EXTERNAL://:9094 (an empty host means all interfaces)";
        let parse_entry = |element: &str| {
            let (name, address) = element.split_once("://").unwrap_or((MAIN_LISTENER, element));
            let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
            if name.is_empty() || !name.bytes().all(is_name) {
                return Err(ValueError::from(ALLOWED));
            }
            let wildcard = address.strip_prefix(':').map(|port| format!("0.0.0.0:{port}"));
            let address = HostPort::read(&wildcard.unwrap_or_else(|| address.to_owned()));
            Ok((name.to_ascii_uppercase(), address.map_err(|_| ALLOWED)?))
        };
        elements(text).map(parse_entry).collect::<Result<_, _>>().map(NamedAddresses)
    }
    fn to_toml(&self) -> String {
        toml::Value::String(self.to_string()).to_string()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.to_string()).filter(|text| !text.is_empty())
    }
    const KIND: ConfigType = ConfigType::List;
}

/// Maps listener names to security protocols: `INTERNAL:PLAINTEXT,EXTERNAL:SASL_SSL`. A listener named after
/// a protocol needs no entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtocolMap(Vec<(String, SecurityProtocol)>);

impl Default for ProtocolMap {
    fn default() -> Self {
        ProtocolMap(SecurityProtocol::ALL.map(|protocol| (protocol.name().to_owned(), protocol)).to_vec())
    }
}

impl ProtocolMap {
    pub(crate) fn get(&self, listener: &str) -> Option<SecurityProtocol> {
        let mapped = self.0.iter().find(|(name, _)| name == listener).map(|(_, protocol)| *protocol);
        mapped.or_else(|| SecurityProtocol::from_name(listener))
    }
}

impl fmt::Display for ProtocolMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_list(f, self.0.iter().map(|(name, protocol)| format!("{name}:{}", protocol.name())))
    }
}

impl Value for ProtocolMap {
    fn read(text: &str) -> Result<Self, ValueError> {
        const ALLOWED: &str = "a list of NAME:PROTOCOL, such as EXTERNAL:SASL_SSL, where PROTOCOL is PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
        let parse_entry = |element: &str| {
            let (name, protocol) = element.rsplit_once(':')?;
            let name = Some(name.trim().to_ascii_uppercase()).filter(|name| !name.is_empty())?;
            Some((name, SecurityProtocol::from_name(protocol.trim())?))
        };
        let entries = elements(text).map(parse_entry).collect::<Option<Vec<_>>>().ok_or(ALLOWED)?;
        Ok(ProtocolMap(entries))
    }
    fn to_toml(&self) -> String {
        toml::Value::String(self.to_string()).to_string()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.to_string())
    }
    const KIND: ConfigType = ConfigType::String;
}

/// Splits a comma-separated list, or the text of a TOML array.
fn elements(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim();
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    inner.split(',').map(|part| part.trim().trim_matches(['"', '\''])).filter(|part| !part.is_empty())
}

fn write_list(f: &mut fmt::Formatter<'_>, parts: impl Iterator<Item = String>) -> fmt::Result {
    f.write_str(&parts.collect::<Vec<_>>().join(","))
}

/// Why the listener settings are inconsistent. An invalid `value` is already redacted.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error("listener {0} is in advertised_listeners but not in listeners")]
    OnlyAdvertised(String),
    #[error("{setting} contains {name} more than once")]
    Duplicate { setting: &'static str, name: String },
    #[error(
        "the listener name {CLUSTER_LISTENER} is reserved for the internal listener; use another name in \
         listeners"
    )]
    ReservedName,
    #[error(
        "no security protocol is defined for listener {0}; add it to listener_security_protocol_map, such \
         as {0}:SASL_SSL"
    )]
    NoProtocol(String),
    #[error("listener_name_{key} = {value:?} is invalid; expected {allowed}")]
    InvalidOverride { key: String, value: String, allowed: String },
}

impl Config {
    /// Returns the client listeners. The error names the conflicting settings.
    pub fn client_listeners(&self) -> Result<Vec<Listener>, ListenerError> {
        if self.listeners.0.is_empty() {
            if let Some((name, _)) =
                self.advertised_listeners.0.iter().find(|(name, _)| name != MAIN_LISTENER)
            {
                return Err(ListenerError::OnlyAdvertised(name.clone()));
            }
            return Ok(vec![Listener {
                name: MAIN_LISTENER.to_owned(),
                protocol: self
                    .listener_security_protocol_map
                    .get(MAIN_LISTENER)
                    .expect("the name of a protocol"),
                listen: self.listen.clone(),
                advertise: self.advertise.as_ref().or(self.advertised_listeners.get(MAIN_LISTENER)).cloned(),
            }]);
        }
        let names =
            |addresses: &NamedAddresses, setting: &'static str| -> Result<Vec<String>, ListenerError> {
                let mut names: Vec<String> = Vec::new();
                for (name, _) in &addresses.0 {
                    if names.contains(name) {
                        return Err(ListenerError::Duplicate { setting, name: name.clone() });
                    }
                    names.push(name.clone());
                }
                Ok(names)
            };
        let known = names(&self.listeners, "listeners")?;
        let advertised = names(&self.advertised_listeners, "advertised_listeners")?;
        if let Some(name) = advertised.iter().find(|name| !known.contains(name)) {
            return Err(ListenerError::OnlyAdvertised(name.clone()));
        }
        let build_listener = |(index, (name, listen)): (usize, &(String, HostPort))| {
            if name == CLUSTER_LISTENER {
                return Err(ListenerError::ReservedName);
            }
            let protocol = self
                .listener_security_protocol_map
                .get(name)
                .ok_or_else(|| ListenerError::NoProtocol(name.clone()))?;
            let fallback = self.advertise.as_ref().filter(|_| index == 0);
            let advertise = self.advertised_listeners.get(name).or(fallback).cloned();
            Ok(Listener { name: name.clone(), protocol, listen: listen.clone(), advertise })
        };
        self.listeners.0.iter().enumerate().map(build_listener).collect()
    }

    /// Returns the configuration with the overrides of one listener applied.
    ///
    /// # Errors
    /// An override has an invalid value.
    pub fn for_listener(&self, name: &str) -> Result<Config, ListenerError> {
        let mut listener_config = self.clone();
        if name == ZOOKEEPER_LISTENER {
            (listener_config.sasl_kerberos_service_name, listener_config.sasl_kerberos_principal) =
                ("zookeeper".to_owned(), None);
        }
        for setting in PER_LISTENER_SETTINGS {
            let key = listener_key(name, setting);
            let Some(value) = self.listener_overrides.get(&key) else { continue };
            (find(setting).expect("the name of a setting").set)(&mut listener_config, value).map_err(
                |ValueError(allowed)| {
                    let value = redact_invalid_value(setting, value);
                    ListenerError::InvalidOverride { key, value, allowed }
                },
            )?;
        }
        Ok(listener_config)
    }

    /// Checks that a per-listener setting belongs to exactly one listener.
    fn check_listener_key(key: &str, listeners: &[Listener]) -> Result<(), String> {
        let unknown_listener =
            |key: &str| format!("listener_name_{key} refers to a listener that is not in listeners");
        let Some((owner, _)) = split_listener_key(key) else {
            let key = protocol::redact::unknown_name(key);
            let settings =
                listeners.iter().filter_map(|listener| key.strip_prefix(&listener_key(&listener.name, "")));
            let setting =
                settings.min_by_key(|setting| setting.len()).ok_or_else(|| unknown_listener(&key))?;
            return Err(format!(
                "listener_name_{key}: {setting} cannot be set per listener; the per-listener settings are {}",
                PER_LISTENER_SETTINGS.join(", ")
            ));
        };
        let owners: Vec<_> = listeners.iter().filter(|listener| canonical(&listener.name) == owner).collect();
        match owners.as_slice() {
            [] if owner.eq_ignore_ascii_case(ZOOKEEPER_LISTENER) => Ok(()),
            [] => Err(unknown_listener(key)),
            [_] => Ok(()),
            [first, second, ..] => Err(format!(
                "listener_name_{key} is ambiguous between listeners {} and {}; rename one of them",
                first.name, second.name
            )),
        }
    }

    pub(crate) fn check_listeners(&self) -> Result<(), String> {
        let listeners = self.client_listeners().map_err(|error| error.to_string())?;
        self.listener_overrides.keys().try_for_each(|key| Self::check_listener_key(key, &listeners))?;
        for listener in listeners.iter().chain(&self.zookeeper_listener()) {
            let listener_config = self.for_listener(&listener.name).map_err(|error| error.to_string())?;
            if listener.protocol.has_tls() {
                listener_config
                    .crypto_provider()
                    .map_err(|error| format!("listener {}: {error}", listener.name))?;
            }
        }
        for (index, listener) in listeners.iter().enumerate() {
            let (name, listen) = (&listener.name, &listener.listen);
            let is_same = |other: &&Listener| listen.port != 0 && other.listen == *listen;
            if let Some(other) = listeners[..index].iter().find(is_same) {
                return Err(format!("listeners {} and {name} have the same address, {listen}", other.name));
            }
            let Some(advertise) = &listener.advertise else { continue };
            let setting = match self.advertise.as_ref() == Some(advertise) {
                true => "advertise",
                false => "advertised_listeners",
            };
            if advertise.port == 0 {
                return Err(format!(
                    "{setting} has port 0, which clients cannot connect to; specify the actual port"
                ));
            }
            if setting == "advertised_listeners" && matches!(advertise.host.as_str(), "0.0.0.0" | "::") {
                return Err(format!(
                    "advertised_listeners has a wildcard address for {name}, which clients cannot connect to; specify a host name or IP address"
                ));
            }
        }
        Ok(())
    }
}

/// A bound client listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientListener {
    /// The name, in upper case.
    pub name: std::sync::Arc<str>,
    pub protocol: SecurityProtocol,
    /// The bound address, with the actual port.
    pub address: std::net::SocketAddr,
    /// The address advertised to clients.
    pub advertised: HostPort,
}

/// The host name of this machine, or `localhost` if it has none.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_owned())
        .ok()
        .filter(|name| !name.is_empty() && name != "(none)")
        .unwrap_or_else(|| "localhost".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(settings: &[(&str, &str)]) -> Config {
        let overrides: Vec<_> =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        crate::load(None, std::iter::empty(), &overrides).expect("accepted")
    }

    fn load_error(settings: &[(&str, &str)]) -> String {
        let overrides: Vec<_> =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        crate::load(None, std::iter::empty(), &overrides).expect_err("rejected").to_string()
    }

    #[test]
    fn the_short_form_is_one_plaintext_listener() {
        let listeners =
            config(&[("listen", "127.0.0.1:1"), ("advertise", "a:2")]).client_listeners().unwrap();
        let address = |text| HostPort::read(text).unwrap();
        let expected = Listener {
            name: "PLAINTEXT".into(),
            protocol: SecurityProtocol::Plaintext,
            listen: address("127.0.0.1:1"),
            advertise: Some(address("a:2")),
        };
        assert_eq!(listeners, std::slice::from_ref(&expected));
        // Kafka's names, with and without a scheme.
        for listen in ["127.0.0.1:1", "PLAINTEXT://127.0.0.1:1"] {
            for advertise in ["a:2", "plaintext://a:2"] {
                let config = config(&[("listeners", listen), ("advertised.listeners", advertise)]);
                assert_eq!(config.client_listeners().unwrap(), std::slice::from_ref(&expected));
            }
        }
    }

    #[test]
    fn each_listener_has_its_protocol_and_its_address() {
        let config = config(&[
            ("listeners", "Internal://10.0.0.1:9092, EXTERNAL://:9094,SSL://[::1]:0"),
            ("advertised_listeners", "EXTERNAL://kafka.example.com:9094"),
            ("listener.security.protocol.map", "INTERNAL:PLAINTEXT,external:sasl_ssl"),
        ]);
        let listeners = config.client_listeners().unwrap();
        let summary: Vec<_> = listeners
            .iter()
            .map(|listener| {
                (
                    listener.name.as_str(),
                    listener.protocol.name(),
                    listener.listen.to_string(),
                    listener.advertise.is_some(),
                )
            })
            .collect();
        assert_eq!(
            summary,
            [
                ("INTERNAL", "PLAINTEXT", "10.0.0.1:9092".to_owned(), false),
                ("EXTERNAL", "SASL_SSL", "0.0.0.0:9094".to_owned(), true),
                ("SSL", "SSL", "[::1]:0".to_owned(), false),
            ]
        );
    }

    #[test]
    fn a_listener_can_override_settings() {
        let config = config(&[
            ("listeners", "IN-1://h:1,OUT://h:2"),
            ("listener.security.protocol.map", "IN-1:SSL,OUT:SSL"),
            ("ssl.client.auth", "none"),
            ("listener.name.in-1.ssl.client.auth", "required"),
        ]);
        let auth = |name: &str| config.for_listener(name).unwrap().ssl_client_auth.to_string();
        assert_eq!((auth("IN-1"), auth("OUT")), ("required".to_owned(), "none".to_owned()));
        let error = load_error(&[("listener.name.plaintext.num.partitions", "3")]);
        assert!(error.contains("num_partitions cannot be set per listener"), "{error}");
        let error = load_error(&[("listener.name.other.ssl.client.auth", "none")]);
        assert!(error.contains("a listener that is not in listeners"), "{error}");
    }

    #[test]
    fn conflicting_listeners_are_rejected_by_name() {
        for (settings, expected) in [
            (vec![("listeners", "A://h:1")], "no security protocol is defined for listener A"),
            (vec![("listeners", "SSL://h:1,SSL://h:2")], "listeners contains SSL more than once"),
            (vec![("listeners", "SSL://h:1,PLAINTEXT://h:1")], "have the same address, h:1"),
            (
                vec![("listeners", "SSL://h:1"), ("advertised.listeners", "B://h:1")],
                "listener B is in advertised_listeners but not in listeners",
            ),
            (
                vec![("listeners", "SSL://h:1"), ("advertised.listeners", "SSL://:1")],
                "a wildcard address for SSL",
            ),
            (vec![("advertise", "h:0")], "advertise has port 0"),
            (vec![("listeners", "CLUSTER://h:1")], "CLUSTER is reserved for the internal listener"),
            (vec![("listeners", "SSL:h:1")], "NAME://HOST:PORT"),
            (vec![("listener.security.protocol.map", "A:TLS")], "PROTOCOL is PLAINTEXT, SSL"),
        ] {
            let error = load_error(&settings);
            assert!(error.contains(expected), "{settings:?}: {error}");
        }
    }

    #[test]
    fn the_last_listen_setting_wins() {
        let both = [("listeners", "SSL://h:1"), ("listen", "127.0.0.1:5")];
        assert_eq!(config(&both).listeners.to_string(), "SSL://127.0.0.1:5");
        let both = [("listen", "127.0.0.1:5"), ("listeners", "SSL://h:1")];
        assert_eq!(config(&both).client_listeners().unwrap()[0].protocol, SecurityProtocol::Ssl);
    }
}
