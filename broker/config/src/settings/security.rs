//! The types of the security settings, and the configuration derived from them.

use std::collections::BTreeSet;

use broker_oauth::bearer::ClaimRules;
use coord::config::ConfigType;
use coord::security::{AuthorizerConfig, Principal};
use kafka_tls::ciphers;
use protocol::sasl::{bearer, plain, scram};
use rustls::crypto::CryptoProvider;

use crate::settings::Config;
use crate::settings::listeners::{ClientListener, Listener, SecurityProtocol};
use crate::values::{Value, ValueError};

/// Principals, as Kafka lists them: `User:admin;User:CN=ops,O=example`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Principals(pub BTreeSet<Principal>);

impl Value for Principals {
    fn read(text: &str) -> Result<Self, ValueError> {
        let names = text.split(';').map(str::trim).filter(|name| !name.is_empty());
        let principals = names.map(Principal::parse).collect::<Option<_>>();
        principals
            .map(Principals)
            .ok_or_else(|| "a semicolon-separated list of TYPE:NAME, such as User:admin;User:operator".into())
    }
    fn to_toml(&self) -> String {
        toml::Value::String(self.to_text().unwrap_or_default()).to_string()
    }
    fn to_text(&self) -> Option<String> {
        Some(self.0.iter().map(Principal::as_str).collect::<Vec<_>>().join(";"))
    }
    const KIND: ConfigType = ConfigType::String;
}

/// Whether ACLs are enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authorizer {
    /// Enforced if clients authenticate on any listener.
    Auto,
    /// All clients have full access.
    Off,
    /// Always enforced.
    On,
}

/// The current and former class names of Kafka's authorizer.
const CLASSES: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

impl Value for Authorizer {
    fn read(text: &str) -> Result<Self, ValueError> {
        match text.trim() {
            "auto" => Ok(Authorizer::Auto),
            "" => Ok(Authorizer::Off),
            class if CLASSES.contains(&class) => Ok(Authorizer::On),
            _ => Err(ValueError(format!("\"auto\", \"\" (no authorization), or {}", CLASSES[0]))),
        }
    }
    fn to_toml(&self) -> String {
        toml::Value::String(self.to_text().unwrap_or_default()).to_string()
    }
    fn to_text(&self) -> Option<String> {
        let text = match self {
            Authorizer::Auto => "auto",
            Authorizer::Off => "",
            Authorizer::On => CLASSES[0],
        };
        Some(text.to_owned())
    }
    const KIND: ConfigType = ConfigType::String;
}

crate::values::word_value! {
    /// Whether clients present certificates.
    ClientAuth {
        /// No certificate is requested.
        None = "none",
        /// A certificate is optional.
        Requested = "requested",
        /// A certificate is mandatory.
        Required = "required",
    }
}

crate::values::word_value! {
    /// Which links between the nodes of a cluster are encrypted.
    ClusterTls {
        /// Links to other hosts, if the peer supports TLS.
        Auto = "auto",
        /// No link is encrypted.
        Off = "off",
        /// All links. Unencrypted ones are rejected.
        Required = "required",
    }
}

crate::values::word_value! {
    /// How nodes without `cluster_secret_file` authenticate each other.
    ClusterAuthentication {
        /// The secret file is required.
        Secret = "secret",
        /// Nodes do not authenticate each other.
        None = "none",
    }
}

/// Why `ssl_cipher_suites` leaves no usable suite.
#[derive(Debug, thiserror::Error)]
pub enum CipherSuitesError {
    #[error("ssl_cipher_suites {0}")]
    Unsupported(ciphers::NoSupportedSuite),
    #[error("ssl_cipher_suites has no suite for ssl_enabled_protocols ({})", .0.join(", "))]
    NoneForProtocols(Vec<String>),
}

/// Why no listener can supply the security settings of the HTTP ports.
#[derive(Debug, thiserror::Error)]
pub enum HttpListenerError {
    #[error("schema_registry_listen and http_proxy_listen need the broker role")]
    NotABroker,
    #[error("http_listener_name: there is no listener {0}")]
    UnknownListener(String),
    #[error("admin_tls_required needs a listener with TLS, but {0} has none")]
    NoTls(String),
}

impl Config {
    /// Whether anything on this node is protected by TLS, SASL or ACLs.
    pub fn is_secured(&self) -> bool {
        let mut listeners =
            self.client_listeners().unwrap_or_default().into_iter().chain(self.zookeeper_listener());
        self.authorizer_config().is_some()
            || self.cluster_tls == ClusterTls::Required
            || listeners.any(|listener| listener.protocol != SecurityProtocol::Plaintext)
    }

    /// The Kerberos service for which a listener with these settings accepts tickets.
    pub fn kerberos_service(&self) -> Option<kafka_kerberos::Service> {
        Some(kafka_kerberos::Service {
            keytab: self.sasl_kerberos_keytab.clone()?,
            principal: self.sasl_kerberos_principal.clone(),
            name: self.sasl_kerberos_service_name.clone(),
            rules: self.sasl_kerberos_principal_to_local_rules.clone(),
        })
    }

    /// The authorizer config; `None` if these settings do not enable it.
    pub fn authorizer_config(&self) -> Option<AuthorizerConfig> {
        let is_on = match self.authorizer_class_name {
            Authorizer::On => true,
            Authorizer::Off => false,
            Authorizer::Auto => self.authenticates_clients(),
        };
        is_on.then(|| AuthorizerConfig {
            super_users: self.super_users.0.clone(),
            allow_everyone_if_no_acl_found: self.allow_everyone_if_no_acl_found,
        })
    }

    /// Whether any listener uses SASL or requests client certificates.
    pub fn authenticates_clients(&self) -> bool {
        let authenticates = |listener: Listener| {
            self.authentication_of(&listener.name, listener.protocol) != ClientAuth::None
        };
        self.client_listeners().is_ok_and(|listeners| listeners.into_iter().any(authenticates))
    }

    /// Whether every listener has SASL or requires client certificates.
    pub fn requires_authentication(&self) -> bool {
        let requires = |listener: Listener| {
            self.authentication_of(&listener.name, listener.protocol) == ClientAuth::Required
        };
        self.client_listeners().is_ok_and(|listeners| listeners.into_iter().all(requires))
    }

    /// Whether a client without credentials can connect to the listener, and no ACLs restrict it.
    pub fn is_unprotected(&self, listener: &ClientListener) -> bool {
        self.authorizer_config().is_none()
            && self.authentication_of(&listener.name, listener.protocol) != ClientAuth::Required
    }

    /// Whether the clients of a listener authenticate, by SASL or by certificate.
    fn authentication_of(&self, listener_name: &str, protocol: SecurityProtocol) -> ClientAuth {
        match protocol {
            protocol if protocol.has_sasl() => ClientAuth::Required,
            SecurityProtocol::Ssl => {
                self.for_listener(listener_name).map_or(ClientAuth::None, |config| config.ssl_client_auth)
            }
            _ => ClientAuth::None,
        }
    }

    /// The index of the listener whose TLS settings and users apply to the HTTP ports.
    ///
    /// # Errors
    /// The HTTP settings conflict with the node's roles or listeners.
    pub fn http_listener(&self) -> Result<usize, HttpListenerError> {
        if !self.process_roles.broker()
            && (self.schema_registry_listen.is_some() || self.http_proxy_listen.is_some())
        {
            return Err(HttpListenerError::NotABroker);
        }
        // Invalid listeners are reported elsewhere.
        let Ok(listeners) = self.client_listeners() else { return Ok(0) };
        let strength = |listener: &Listener| {
            let authentication = self.authentication_of(&listener.name, listener.protocol);
            (
                authentication == ClientAuth::Required,
                listener.protocol.has_tls(),
                listener.protocol.has_sasl(),
            )
        };
        let is_named = |listener: &Listener| {
            self.http_listener_name.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&listener.name))
        };
        match listeners
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, candidate)| is_named(candidate))
            .max_by_key(|(_, candidate)| strength(candidate))
        {
            None => {
                Err(HttpListenerError::UnknownListener(self.http_listener_name.clone().unwrap_or_default()))
            }
            Some((_, listener)) if self.admin_tls_required && !listener.protocol.has_tls() => {
                Err(HttpListenerError::NoTls(listener.name.clone()))
            }
            Some((index, _)) => Ok(index),
        }
    }

    /// Whether there are neither ACLs nor authentication and the first listener is PLAINTEXT, so that an
    /// unauthenticated port bypasses nothing.
    pub fn allows_anonymous_access(&self) -> bool {
        let is_plaintext = |listener: &Listener| listener.protocol == SecurityProtocol::Plaintext;
        self.authorizer_config().is_none()
            && !self.authenticates_clients()
            && self.client_listeners().is_ok_and(|listeners| listeners.first().is_some_and(is_plaintext))
    }

    /// The SASL mechanisms of a listener with these settings. PLAIN and OAUTHBEARER send reusable
    /// credentials, so they need TLS or `sasl_plain_without_tls`.
    pub fn offered_mechanisms(&self, protocol: SecurityProtocol) -> Vec<&'static str> {
        let mut offered = scram::Mechanism::ALL.map(scram::Mechanism::name).to_vec();
        if protocol.has_tls() || self.sasl_plain_without_tls {
            offered.push(plain::NAME);
            offered.extend(self.sasl_oauthbearer_jwks_endpoint_url.as_ref().map(|_| bearer::NAME));
        }
        offered.extend(self.sasl_kerberos_keytab.as_ref().map(|_| kafka_kerberos::NAME));
        offered.retain(|name| self.sasl_enabled_mechanisms.0.iter().any(|enabled| enabled == name));
        offered
    }

    /// The requirements on the claims of OAUTHBEARER tokens.
    pub fn claim_rules(&self) -> ClaimRules {
        let audience = self.sasl_oauthbearer_expected_audience.as_deref().unwrap_or_default().split(',');
        ClaimRules {
            issuer: self.sasl_oauthbearer_expected_issuer.clone(),
            audience: audience.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect(),
            user_claim: self.sasl_oauthbearer_sub_claim_name.clone(),
            groups_claim: self.sasl_oauthbearer_groups_claim_name.clone(),
            skew_s: self.sasl_oauthbearer_clock_skew_seconds.into(),
        }
    }

    /// The TLS provider of a listener with these settings, restricted to the supported suites in
    /// `ssl.cipher.suites`.
    ///
    /// # Errors
    /// No listed suite is supported, or none belongs to an enabled protocol.
    pub fn crypto_provider(&self) -> Result<CryptoProvider, CipherSuitesError> {
        let provider = ciphers::provider_of(self.ssl_cipher_suites.as_deref())
            .map_err(CipherSuitesError::Unsupported)?;
        let enabled = &self.ssl_enabled_protocols.0;
        let is_usable = provider.cipher_suites.iter().any(|suite| {
            let protocol = if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" };
            enabled.iter().any(|name| name == protocol)
        });
        if !is_usable {
            return Err(CipherSuitesError::NoneForProtocols(enabled.clone()));
        }
        Ok(provider)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_are_enforced_when_clients_authenticate() {
        let config = |listeners: &str, authorizer: &str| {
            let settings = [("listeners", listeners), ("authorizer.class.name", authorizer)];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
            crate::load(None, std::iter::empty(), &settings).expect("accepted").authorizer_config()
        };
        assert_eq!(config("PLAINTEXT://h:1", "auto"), None);
        assert!(config("PLAINTEXT://h:1,SASL_PLAINTEXT://h:2", "auto").is_some());
        assert_eq!(config("SASL_PLAINTEXT://h:2", ""), None);
        for class in CLASSES {
            assert!(config("PLAINTEXT://h:1", class).is_some());
        }
        assert!(Authorizer::read("org.example.MyAuthorizer").is_err());
    }

    #[test]
    fn a_listener_is_unprotected_without_acls_unless_it_requires_credentials() {
        for (protocol, ssl_client_auth, authorizer_class_name, expected) in [
            (SecurityProtocol::Plaintext, ClientAuth::Required, Authorizer::Off, true),
            (SecurityProtocol::Ssl, ClientAuth::None, Authorizer::Auto, true),
            (SecurityProtocol::Ssl, ClientAuth::Requested, Authorizer::Off, true),
            (SecurityProtocol::Ssl, ClientAuth::Required, Authorizer::Off, false),
            (SecurityProtocol::Ssl, ClientAuth::None, Authorizer::On, false),
            (SecurityProtocol::SaslSsl, ClientAuth::None, Authorizer::Off, false),
        ] {
            let config = Config { ssl_client_auth, authorizer_class_name, ..Config::default() };
            let listener = ClientListener {
                name: "CLIENTS".into(),
                protocol,
                address: ([127, 0, 0, 1], 9092).into(),
                advertised: config.listen.clone(),
            };
            assert_eq!(config.is_unprotected(&listener), expected, "{protocol:?}, {ssl_client_auth:?}");
        }
    }

    #[test]
    fn super_users_are_separated_by_semicolons_because_names_have_commas() {
        let principals = Principals::read("User:admin; User:CN=ops,O=example;").unwrap();
        assert_eq!(principals.0.len(), 2);
        assert_eq!(Principals::read(&principals.to_text().unwrap()), Ok(principals));
        assert!(Principals::read("admin").is_err());
    }
}
