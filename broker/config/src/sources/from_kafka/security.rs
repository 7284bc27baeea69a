//! Security settings in Kafka's files and variables. Each is either applied with Kafka's meaning or rejected,
//! never ignored.

use super::names::Matters;
use super::{FromKafka, Given, refused};
use crate::settings::SETTINGS;
use crate::settings::listeners::{SecurityProtocol, listener_key, split_listener_key};
use crate::settings::names::find;
use crate::settings::security::{ClientAuth, ClusterTls};
use crate::sources::ConfigError;
use crate::sources::merged::Merged;

/// Security settings that no client has, so that a variable of this name is meant for a broker.
const BROKER_ONLY: [&str; 26] = [
    "admin_tls_required",
    "admin_token_file",
    "allow_everyone_if_no_acl_found",
    "authorizer_class_name",
    "bootstrap_users_file",
    "cluster_authentication",
    "cluster_secret_file",
    "cluster_tls",
    "connections_max_reauth_ms",
    "delegation_token_secret_key_file",
    "http_listener_name",
    "pending_users_file",
    "sasl_enabled_mechanisms",
    "sasl_oauthbearer_expected_audience",
    "sasl_oauthbearer_expected_issuer",
    "sasl_oauthbearer_jwks_endpoint_url",
    "sasl_plain_without_tls",
    "ssl_client_auth",
    "ssl_principal_mapping_rules",
    "super_users",
    "zookeeper_kafka",
    "zookeeper_listen",
    "zookeeper_security_protocol",
    "zookeeper_super_digest",
    "zookeeper_super_users",
    "zookeeper_words",
];

pub(super) const CLIENT_AUTH: &str = "ssl_client_auth";

/// Together they give each listener its security protocol.
pub(crate) const PROTOCOL_SETTINGS: [&str; 2] = ["listeners", "listener_security_protocol_map"];

pub(crate) const AUTHORIZER: &str = "authorizer_class_name";

/// Whether a list has only empty entries, like a Compose file's `${A},${B}` when neither is set.
pub(crate) fn is_empty_list(value: &str) -> bool {
    value.split(',').all(|entry| entry.trim().is_empty())
}

pub(super) fn is_broker_only(name: &str) -> bool {
    BROKER_ONLY.contains(&name) || is_listener_setting(name)
}

/// Whether the name is `listener.name.NAME.` followed by a per-listener setting.
pub(super) fn is_listener_setting(name: &str) -> bool {
    name.strip_prefix("listener_name_").and_then(split_listener_key).is_some()
}

/// Whether this broker has a security setting of this name.
pub(super) fn is_security_setting(name: &str) -> bool {
    let is_of_protocol = name.starts_with("ssl_") || name.starts_with("sasl_");
    is_broker_only(name)
        || name == "console"
        || PROTOCOL_SETTINGS.contains(&name)
        || (is_of_protocol && find(name).is_some())
}

/// The security setting of which this name is a misspelling.
pub(super) fn misspelled(name: &str) -> Option<&'static str> {
    let is_near = |known: &&str| strsim::osa_distance(name, known) <= if known.len() < 16 { 1 } else { 2 };
    let mut known = SETTINGS.iter().map(|setting| setting.name).filter(|known| is_security_setting(known));
    known.find(is_near).filter(|_| find(name).is_none())
}

/// Kafka's name for the variables `KAFKA_TLS_CLIENT_AUTH` and `KAFKA_TLS_<LISTENER>_CLIENT_AUTH` of
/// bitnami/kafka.
pub(super) fn of_bitnami(name: &str) -> Option<String> {
    match name.strip_prefix("tls_")?.strip_suffix("client_auth")? {
        "" => Some(CLIENT_AUTH.to_owned()),
        listener => listener.ends_with('_').then(|| format!("listener_name_{listener}{CLIENT_AUTH}")),
    }
}

/// The condition under which an unknown name is dangerous to ignore; `None` if it is unrelated to security.
pub(super) fn danger_of_unknown(given: &Given) -> Option<Matters> {
    let meant = misspelled(&given.name);
    let name = meant.unwrap_or(&given.name);
    // Clients have TLS and SASL variables of many names.
    let is_for_broker = meant.is_some_and(is_broker_only) || !given.is_plain_variable();
    let value = given.value.to_ascii_uppercase();
    match name {
        "listeners" => (value.contains("SSL") || value.contains("SASL")).then_some(Matters::Always),
        _ if name.contains("client_auth") => Some(Matters::WithTls),
        _ if name.starts_with("ssl_") || name.starts_with("tls_") => {
            is_for_broker.then_some(Matters::WithTls)
        }
        _ if name.starts_with("sasl_") => is_for_broker.then_some(Matters::WithSasl),
        _ if name.contains("authorizer_class") || name.starts_with("admin_token") => {
            is_for_broker.then_some(Matters::Always)
        }
        _ => meant.map(|_| Matters::Always),
    }
}

/// Fails if two variables give a security setting different values. Variables have no order, so neither can
/// take precedence.
pub(crate) fn check_conflicts(variables: &[Given]) -> Result<(), ConfigError> {
    for (index, given) in variables.iter().enumerate().filter(|(_, given)| is_security_setting(&given.name)) {
        let conflicts = |other: &&Given| other.name == given.name && !has_same_value(other, given);
        if let Some(other) = variables[..index].iter().find(conflicts) {
            return Err(refused(given, &format!("it conflicts with {}; remove one of them", other.origin)));
        }
    }
    Ok(())
}

/// Whether two values of one setting mean the same, as `none` and `NONE` do.
fn has_same_value(one: &Given, other: &Given) -> bool {
    let parsed = |given: &Given| {
        // Per-listener settings are stored unparsed, so compare them as the broker-wide setting.
        let name = if given.name.ends_with(CLIENT_AUTH) { CLIENT_AUTH } else { &given.name };
        let mut merged = Merged::default();
        merged.apply(&given.origin, name, &given.value).ok().map(|()| merged.config)
    };
    one.value == other.value || parsed(one).is_some_and(|config| Some(config) == parsed(other))
}

/// Checks the `KAFKA_*` variables that are ignored because a `broker.toml` is used.
///
/// # Errors
/// A variable has a security setting that differs from the configured one.
pub(crate) fn check_beside_own_file(variables: &[Given], merged: &Merged) -> Result<(), ConfigError> {
    let is_for_broker = |given: &&Given| {
        is_broker_only(&given.name)
            || (!given.is_plain_variable()
                && is_security_setting(&given.name)
                && !PROTOCOL_SETTINGS.contains(&given.name.as_str()))
    };
    let differs = |given: &&Given| {
        let mut applied = merged.clone();
        applied.apply(&given.origin, &given.name, &given.value).is_err() || applied.config != merged.config
    };
    let skipped = variables.iter().filter(is_for_broker).find(differs);
    let Some(given) = skipped.or_else(|| of_missing_protocol(variables, merged)) else { return Ok(()) };
    let reason = format!(
        "it is a security setting, and KAFKA_ variables do not apply when a broker.toml is used; set {} in the file, or unset the variable",
        given.name
    );
    Err(refused(given, &reason))
}

/// The variable that requests a client listener with TLS or SASL, if no configured listener has that
/// protocol.
fn of_missing_protocol<'v>(variables: &'v [Given], merged: &Merged) -> Option<&'v Given> {
    let variable = |name: &str| variables.iter().find(|given| given.name == name && !given.value.is_empty());
    let [listeners, map] = PROTOCOL_SETTINGS.map(variable);
    let given = listeners.or(map)?;
    let configured = merged.config.client_listeners().ok()?;
    let mut applied = merged.clone();
    if let Some(map) = map {
        // An invalid map could request any protocol.
        if applied.apply(&map.origin, &map.name, &map.value).is_err() {
            return Some(map);
        }
    }
    let names: Vec<&str> = match listeners {
        Some(given) => {
            given.value.split(',').filter_map(|one| Some(one.split_once("://")?.0.trim())).collect()
        }
        None => configured.iter().map(|listener| listener.name.as_str()).collect(),
    };
    let controllers = variable("controller_listener_names").map_or("", |given| &given.value);
    let is_missing = names
        .into_iter()
        .filter(|name| !controllers.split(',').any(|one| one.trim().eq_ignore_ascii_case(name)))
        .filter_map(|name| applied.config.listener_security_protocol_map.of(&name.to_ascii_uppercase()))
        .filter(|protocol| *protocol != SecurityProtocol::Plaintext)
        .any(|protocol| configured.iter().all(|listener| listener.protocol != protocol));
    is_missing.then_some(given)
}

impl FromKafka {
    /// Warns of security settings in variables that are not used because they may be a client's.
    pub(crate) fn warn_of_skipped(&mut self, variables: &[Given]) {
        for Given { origin, written, .. } in variables.iter().filter(|given| is_security_setting(&given.name))
        {
            self.warnings.push(format!(
                "{origin} is ignored because it may be meant for a client; to apply it to the broker, set KAFKA_CFG_{written}"
            ));
        }
    }

    /// In Kafka an unprefixed `ssl.client.auth` does not apply to SASL_SSL listeners (KIP-684). One from a
    /// flag or a `BROKER_` variable does.
    pub(super) fn settle_client_auth(&mut self, merged: &mut Merged) -> Result<(), ConfigError> {
        let is_kafkas = merged.origins.get(CLIENT_AUTH) == self.client_auth_origin.as_ref();
        if !is_kafkas || merged.config.ssl_client_auth == ClientAuth::None {
            return Ok(());
        }
        let listeners = merged.config.client_listeners().map_err(ConfigError::Contradiction)?;
        for listener in listeners.iter().filter(|listener| listener.protocol == SecurityProtocol::SaslSsl) {
            let key = listener_key(&listener.name, CLIENT_AUTH);
            if merged.config.of_listeners.contains_key(&key) {
                continue;
            }
            merged.apply("Kafka's default for SASL_SSL", &format!("listener_name_{key}"), "none")?;
            self.warnings.push(format!(
                "ssl.client.auth does not apply to the SASL_SSL listener {} (KIP-684); to use client certificates on it, set \
                 listener.name.{}.ssl.client.auth={}",
                listener.name,
                listener.name.to_ascii_lowercase(),
                merged.config.ssl_client_auth,
            ));
        }
        Ok(())
    }

    /// Where Kafka would encrypt the traffic between brokers or to controllers, cluster links require
    /// encryption.
    pub(super) fn settle_cluster_tls(&mut self, merged: &mut Merged) -> Result<(), ConfigError> {
        if merged.origins.contains_key("cluster_tls") {
            return Ok(());
        }
        let protocols = &merged.config.listener_security_protocol_map;
        let has_tls = |name: &str| {
            protocols.of(&name.trim().to_ascii_uppercase()).is_some_and(SecurityProtocol::has_tls)
        };
        let names =
            ["security_inter_broker_protocol", "inter_broker_listener_name", "controller_listener_names"];
        let mut settings = names.into_iter().filter_map(|name| self.value(name));
        let Some(given) = settings.find(|given| given.value.split(',').any(has_tls)).cloned() else {
            return Ok(());
        };
        self.unused.retain(|unused| unused.given != given);
        merged.config.cluster_tls = ClusterTls::Required;
        merged.origins.insert("cluster_tls".into(), format!("{}: {}", given.origin, given.written));
        Ok(())
    }
}
