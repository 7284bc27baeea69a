//! Security settings in Kafka's files and variables. Each is applied with Kafka's meaning or rejected, unless
//! it is harmless to ignore or may be meant for a client.

use super::names::RejectCondition;
use super::{KafkaTranslation, RawSetting, rejected};
use crate::settings::SETTINGS;
use crate::settings::listeners::{SecurityProtocol, listener_key, split_listener_key};
use crate::settings::names::find;
use crate::settings::security::{ClientAuth, ClusterTls};
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;

/// Security settings that no client has, so that a variable of this name is meant for a broker.
const BROKER_ONLY: [&str; 27] = [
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
    "sasl_oauthbearer_groups_claim_name",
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
    let is_tls_or_sasl = name.starts_with("ssl_") || name.starts_with("sasl_");
    is_broker_only(name)
        || name == "console"
        || PROTOCOL_SETTINGS.contains(&name)
        || (is_tls_or_sasl && find(name).is_some())
}

/// The security setting of which this name is a misspelling.
pub(super) fn misspelled(name: &str) -> Option<&'static str> {
    let is_near = |known: &&str| strsim::osa_distance(name, known) <= if known.len() < 16 { 1 } else { 2 };
    let mut known = SETTINGS.iter().map(|setting| setting.name).filter(|known| is_security_setting(known));
    known.find(is_near).filter(|_| find(name).is_none())
}

/// Kafka's name for the variables `KAFKA_TLS_CLIENT_AUTH` and `KAFKA_TLS_<LISTENER>_CLIENT_AUTH` of
/// bitnami/kafka.
pub(super) fn translate_bitnami_name(name: &str) -> Option<String> {
    match name.strip_prefix("tls_")?.strip_suffix("client_auth")? {
        "" => Some(CLIENT_AUTH.to_owned()),
        listener => listener.ends_with('_').then(|| format!("listener_name_{listener}{CLIENT_AUTH}")),
    }
}

/// The condition under which an unknown name is dangerous to ignore; `None` if it is unrelated to security.
pub(super) fn reject_condition(raw: &RawSetting) -> Option<RejectCondition> {
    let intended = misspelled(&raw.name);
    let name = intended.unwrap_or(&raw.name);
    // Clients have TLS and SASL variables of many names.
    let is_for_broker = intended.is_some_and(is_broker_only) || !raw.is_plain_variable();
    let value = raw.value.to_ascii_uppercase();
    match name {
        "listeners" => (value.contains("SSL") || value.contains("SASL")).then_some(RejectCondition::Always),
        _ if name.contains("client_auth") => Some(RejectCondition::WithTls),
        _ if name.starts_with("ssl_") || name.starts_with("tls_") => {
            is_for_broker.then_some(RejectCondition::WithTls)
        }
        _ if name.starts_with("sasl_") => is_for_broker.then_some(RejectCondition::WithSasl),
        _ if name.contains("authorizer_class") || name.starts_with("admin_token") => {
            is_for_broker.then_some(RejectCondition::Always)
        }
        _ => intended.map(|_| RejectCondition::Always),
    }
}

/// Fails if two variables give a security setting different values. Variables have no order, so neither can
/// take precedence.
pub(crate) fn check_conflicts(variables: &[RawSetting]) -> Result<(), ConfigError> {
    for (index, raw) in variables.iter().enumerate().filter(|(_, raw)| is_security_setting(&raw.name)) {
        let conflicts = |other: &&RawSetting| other.name == raw.name && !has_same_value(other, raw);
        if let Some(other) = variables[..index].iter().find(conflicts) {
            return Err(rejected(raw, &format!("it conflicts with {}; remove one of them", other.origin)));
        }
    }
    Ok(())
}

/// Whether two values of one setting mean the same, as `none` and `NONE` do.
fn has_same_value(left: &RawSetting, right: &RawSetting) -> bool {
    let parsed = |raw: &RawSetting| {
        // Per-listener settings are stored unparsed, so compare them as the broker-wide setting.
        let name = if raw.name.ends_with(CLIENT_AUTH) { CLIENT_AUTH } else { &raw.name };
        let mut merged = MergedConfig::default();
        merged.apply(&raw.origin, name, &raw.value).ok().map(|()| merged.config)
    };
    left.value == right.value || parsed(left).is_some_and(|config| Some(config) == parsed(right))
}

/// Checks the `KAFKA_*` variables that are ignored because a `broker.toml` is used.
///
/// # Errors
/// A variable has a security setting that differs from the configured one.
pub(crate) fn check_ignored_variables(
    variables: &[RawSetting],
    merged: &MergedConfig,
) -> Result<(), ConfigError> {
    let is_for_broker = |raw: &&RawSetting| {
        is_broker_only(&raw.name)
            || (!raw.is_plain_variable()
                && is_security_setting(&raw.name)
                && !PROTOCOL_SETTINGS.contains(&raw.name.as_str()))
    };
    let differs = |raw: &&RawSetting| {
        let mut applied = merged.clone();
        applied.apply(&raw.origin, &raw.name, &raw.value).is_err() || applied.config != merged.config
    };
    let skipped = variables.iter().filter(is_for_broker).find(differs);
    let Some(raw) = skipped.or_else(|| find_missing_protocol(variables, merged)) else { return Ok(()) };
    let reason = format!(
        "it is a security setting, and KAFKA_ variables do not apply when a broker.toml is used; set {} in the file, or unset the variable",
        raw.name
    );
    Err(rejected(raw, &reason))
}

/// The variable that requests a client listener with TLS or SASL, if no configured listener has that
/// protocol.
fn find_missing_protocol<'v>(variables: &'v [RawSetting], merged: &MergedConfig) -> Option<&'v RawSetting> {
    let variable = |name: &str| variables.iter().find(|raw| raw.name == name && !raw.value.is_empty());
    let [listeners, map] = PROTOCOL_SETTINGS.map(variable);
    let raw = listeners.or(map)?;
    let configured = merged.config.client_listeners().ok()?;
    let mut applied = merged.clone();
    if let Some(map) = map {
        // An invalid map could request any protocol.
        if applied.apply(&map.origin, &map.name, &map.value).is_err() {
            return Some(map);
        }
    }
    let names: Vec<&str> = match listeners {
        Some(raw) => {
            raw.value.split(',').filter_map(|entry| Some(entry.split_once("://")?.0.trim())).collect()
        }
        None => configured.iter().map(|listener| listener.name.as_str()).collect(),
    };
    let controllers = variable("controller_listener_names").map_or("", |raw| &raw.value);
    let is_missing = names
        .into_iter()
        .filter(|name| !controllers.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(name)))
        .filter_map(|name| applied.config.listener_security_protocol_map.get(&name.to_ascii_uppercase()))
        .filter(|protocol| *protocol != SecurityProtocol::Plaintext)
        .any(|protocol| configured.iter().all(|listener| listener.protocol != protocol));
    is_missing.then_some(raw)
}

impl KafkaTranslation {
    /// Warns of security settings in variables that are not used because they may be a client's.
    pub(crate) fn warn_of_skipped(&mut self, variables: &[RawSetting]) {
        for RawSetting { origin, original_name: written, .. } in
            variables.iter().filter(|raw| is_security_setting(&raw.name))
        {
            self.warnings.push(format!(
                "{origin} is ignored because it may be meant for a client; to apply it to the broker, set KAFKA_CFG_{written}"
            ));
        }
    }

    /// In Kafka an unprefixed `ssl.client.auth` does not apply to SASL_SSL listeners (KIP-684). One from a
    /// flag or a `BROKER_` variable does.
    pub(super) fn finalize_client_auth(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let is_from_kafka = merged.origins.get(CLIENT_AUTH) == self.client_auth_origin.as_ref();
        if !is_from_kafka || merged.config.ssl_client_auth == ClientAuth::None {
            return Ok(());
        }
        let listeners =
            merged.config.client_listeners().map_err(|error| ConfigError::Conflict(error.to_string()))?;
        for listener in listeners.iter().filter(|listener| listener.protocol == SecurityProtocol::SaslSsl) {
            let key = listener_key(&listener.name, CLIENT_AUTH);
            if merged.config.listener_overrides.contains_key(&key) {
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
    pub(super) fn finalize_cluster_tls(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        if merged.origins.contains_key("cluster_tls") {
            return Ok(());
        }
        let protocols = &merged.config.listener_security_protocol_map;
        let has_tls = |name: &str| {
            protocols.get(&name.trim().to_ascii_uppercase()).is_some_and(SecurityProtocol::has_tls)
        };
        let names =
            ["security_inter_broker_protocol", "inter_broker_listener_name", "controller_listener_names"];
        let mut settings = names.into_iter().filter_map(|name| self.value(name));
        let Some(raw) = settings.find(|raw| raw.value.split(',').any(has_tls)).cloned() else {
            return Ok(());
        };
        self.unused.retain(|unused| unused.raw != raw);
        merged.config.cluster_tls = ClusterTls::Required;
        merged.origins.insert("cluster_tls".into(), format!("{}: {}", raw.origin, raw.original_name));
        Ok(())
    }
}
