//! Translates an Apache Kafka configuration, from `server.properties` or the variables of its container
//! images, into this broker's settings.
//!
//! Supported settings are applied, inapplicable ones are reported and ignored, and those that would be
//! dangerous to ignore are rejected. An unknown name is reported with a suggestion and ignored, as in Kafka,
//! but rejected if it looks like a security setting.
//!
//! - [`names`]: ignored and rejected settings, with the reasons;
//! - `variables`: the `KAFKA_*` variables of container images;
//! - `images`, `bitnami`: emulation of their start scripts; `placeholders`: config providers and templates;
//! - `logins`: users and keytabs from JAAS configuration; `broker_wide`: SASL settings that all listeners
//!   share in this broker;
//! - `authorizer`: the meaning of a missing `authorizer.class.name`; `escapes`: backslashes in variables;
//! - `ranges`: replacements for values that only Kafka accepts;
//! - `stray_pem`: lines of a PEM key that are parsed as settings;
//! - `zookeeper`: the interpretation of `zookeeper.connect`;
//! - `security`: security settings, which are applied or rejected;
//! - `quorum`: whether the settings describe a cluster or a standalone node.

mod authorizer;
pub(super) mod bitnami;
mod broker_wide;
mod escapes;
mod images;
mod logins;
pub mod names;
mod placeholders;
mod quorum;
mod ranges;
pub(super) mod security;
pub(super) mod stray_pem;
pub(crate) mod variables;
mod zookeeper;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use self::names::{IMAGE_ONLY, INAPPLICABLE, IgnoredGroup, REJECTED, RejectCondition, RejectionRule};
pub use self::zookeeper::{chroot_of, port_of};

use super::ConfigError;
use super::merged::{MergedConfig, nearest, topic_default};
use crate::identity;
use crate::settings::Config;
use crate::settings::listeners::{host_name, split_listener_key};
use crate::settings::names::{canonical, find, normalize_name};

/// An unparsed setting from a properties file or a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawSetting {
    /// The normalized name: lower case, with underscores.
    pub name: String,
    /// The name as written.
    pub original_name: String,
    /// Trimmed, as in Kafka.
    pub value: String,
    /// The file or the variable.
    pub origin: String,
}

impl RawSetting {
    pub(super) fn new(origin: &str, key: &str, value: &str) -> RawSetting {
        RawSetting {
            name: normalize_name(key),
            original_name: key.to_owned(),
            value: value.trim().to_owned(),
            origin: origin.to_owned(),
        }
    }

    /// Whether this is a Kafka setting in Kafka's dotted spelling.
    pub(super) fn is_kafka_property(&self) -> bool {
        self.original_name.contains('.') && is_kafka_setting(&self.name)
    }

    fn is_variable(&self) -> bool {
        self.origin.starts_with("environment variable")
    }

    /// Whether this is a `KAFKA_*` variable without `CFG_`, a form that clients and tools also use.
    fn is_plain_variable(&self) -> bool {
        self.origin.strip_prefix("environment variable KAFKA_").is_some_and(|rest| !rest.starts_with("CFG_"))
    }

    /// Whether this is a per-listener setting of one of `listeners`.
    fn belongs_to_listener(&self, listeners: &[String]) -> bool {
        let name = canonical(&self.name);
        let Some(key) = name.strip_prefix("listener_name_") else { return false };
        listeners.iter().map(|listener| canonical(listener)).any(|listener| match split_listener_key(key) {
            Some((owner, _)) => owner == listener,
            None => {
                key.strip_prefix(&listener).and_then(|rest| rest.strip_prefix('_')).and_then(find).is_some()
            }
        })
    }
}

/// An ignored setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusedSetting {
    pub raw: RawSetting,
    pub reason: String,
    /// Whether the name is unknown, and so possibly mistyped.
    pub is_unknown: bool,
}

/// The state of the translation, including the checks that are deferred until all sources are merged.
#[derive(Debug, Default)]
pub struct KafkaTranslation {
    /// Whether there is a `server.properties`, or variables that are meant for a broker.
    is_in_use: bool,
    settings: BTreeMap<String, RawSetting>,
    environment: BTreeMap<String, String>,
    /// The settings whose values could not be resolved, with the reasons.
    unresolved: BTreeMap<String, String>,
    /// Whether there is a `server.properties`.
    pub(super) has_file: bool,
    /// Whether the credentials are in a form that release 0.2.0 could not use, so that Kafka's meaning
    /// changes no existing deployment.
    has_new_credentials: bool,
    deferred_rejections: Vec<(RawSetting, &'static RejectionRule)>,
    /// The origin of `ssl.client.auth`, if Kafka's file or variables set it.
    client_auth_origin: Option<String>,
    warnings: Vec<String>,
    pub unused: Vec<UnusedSetting>,
}

/// Kafka's default port.
const DEFAULT_PORT: &str = "9092";

/// The origin of values that come from Kafka's defaults.
pub(super) const KAFKA_DEFAULT: &str = "Kafka's default";

/// Kafka settings that are translated into other settings instead of being applied directly.
const TRANSLATED: [&str; 8] = [
    "advertised_host_name",
    "advertised_port",
    "broker_id",
    "controller_listener_names",
    "controller_quorum_bootstrap_servers",
    "host_name",
    "log_message_timestamp_difference_max_ms",
    "port",
];

/// Variables that the start scripts of images read.
const START_SCRIPT_VARIABLES: [&str; 20] = [
    "advertised_protocol_name",
    "certificate_password",
    "client_password",
    "client_passwords",
    "client_user",
    "client_users",
    "cluster_id",
    "create_topics",
    "create_topics_separator",
    "initial_controllers",
    "inter_broker_password",
    "inter_broker_user",
    "kraft_cluster_id",
    "protocol_name",
    "ssl_key_credentials",
    "ssl_keystore_credentials",
    "ssl_keystore_filename",
    "ssl_truststore_credentials",
    "ssl_truststore_filename",
    "tls_truststore_file",
];

fn is_translated(name: &str) -> bool {
    TRANSLATED.contains(&name)
        || START_SCRIPT_VARIABLES.contains(&name)
        || name.starts_with("config_providers")
        || logins::is_jaas_config(name)
}

/// Whether Kafka or its images accept a setting with this name.
fn is_kafka_setting(name: &str) -> bool {
    is_translated(name)
        || name == "cluster_standalone"
        || name.starts_with("listener_name_")
        || find(name).is_some_and(|setting| setting.kafka_name.is_some() || name.starts_with("log_dir"))
        || topic_default(name).is_some()
        || REJECTED.iter().any(|rule| matches(rule.names, name))
        || inapplicable_group(name).is_some()
}

/// The group of inapplicable settings that contains `name`. A pattern such as `zookeeper.*` never matches a
/// setting of this broker or a misspelled security setting.
fn inapplicable_group(name: &str) -> Option<&'static IgnoredGroup> {
    let is_native =
        find(name).is_some_and(|setting| setting.name == name) || security::is_listener_setting(name);
    let group = INAPPLICABLE.iter().chain(IMAGE_ONLY).find(|group| matches(group.names, name));
    group.filter(|_| !is_native && security::misspelled(name).is_none())
}

/// Whether `name` matches one of the patterns in `names`. A per-listener setting is matched by the part after
/// the listener's name.
fn matches(names: &[&str], name: &str) -> bool {
    let listener_key = name.strip_prefix("listener_name_");
    names.iter().any(|pattern| {
        let pattern = normalize_name(pattern);
        match (pattern.strip_suffix('*'), listener_key) {
            (Some(prefix), None) => name.starts_with(prefix),
            (Some(prefix), Some(key)) => key.contains(&format!("_{prefix}")),
            (None, None) => name == pattern,
            (None, Some(key)) => key.ends_with(&format!("_{pattern}")),
        }
    })
}

impl KafkaTranslation {
    /// Applies Kafka settings. If a name occurs more than once, the last value wins. `is_full_config` means
    /// that they describe a complete Kafka broker, which listens on all interfaces by default.
    pub(super) fn apply(
        raw: impl IntoIterator<Item = RawSetting>,
        environment: &[(String, OsString)],
        is_full_config: bool,
        merged: &mut MergedConfig,
        problems: &mut Vec<ConfigError>,
    ) -> KafkaTranslation {
        // An empty value must not replace secured listeners with the default.
        let is_set = |raw: &RawSetting| {
            !security::is_empty_list(&raw.value) || !security::PROTOCOL_SETTINGS.contains(&raw.name.as_str())
        };
        let raw = raw.into_iter().filter(is_set);
        let settings = raw.map(|raw| (raw.name.clone(), raw)).collect();
        let environment = environment
            .iter()
            .map(|(name, value)| (name.clone(), value.to_string_lossy().into_owned()))
            .collect();
        let mut from_kafka =
            KafkaTranslation { is_in_use: true, settings, environment, ..KafkaTranslation::default() };
        from_kafka.has_new_credentials = from_kafka.has_new_sasl_settings();
        from_kafka.unescape_credentials();
        from_kafka.resolve_values();
        from_kafka.translate_protocol_names();
        from_kafka.default_controller_listener();
        if is_full_config && merged.config.listeners.0.is_empty() {
            // A controller leaves the default port to a broker on the same machine.
            let (host, port) =
                if from_kafka.is_controller_only() { ("127.0.0.1", "0") } else { ("0.0.0.0", DEFAULT_PORT) };
            problems.extend(merged.apply(KAFKA_DEFAULT, "listen", &format!("{host}:{port}")).err());
        }
        problems.extend(merged.apply(KAFKA_DEFAULT, "node_id", "-1").err());
        // A placeholder is reported below, with a better message.
        let has_placeholder = TRANSLATED
            .iter()
            .any(|name| from_kafka.unresolved.contains_key(*name) && !from_kafka.is_overridden(name));
        problems.extend(from_kafka.translate(merged).err().filter(|_| !has_placeholder));
        problems.extend(from_kafka.translate_initial_controllers(merged).err());
        from_kafka.translate_image_variables(is_full_config, merged);
        for raw in from_kafka.settings.clone().values() {
            problems.extend(from_kafka.apply_one(raw, merged).err());
        }
        if from_kafka.settings.contains_key("ssl_client_auth") {
            from_kafka.client_auth_origin = merged.origins.get("ssl_client_auth").cloned();
        }
        from_kafka
    }

    fn is_overridden(&self, name: &str) -> bool {
        name.starts_with("advertised_") && self.value("advertised_listeners").is_some()
    }

    fn apply_one(&mut self, raw: &RawSetting, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let name = raw.name.as_str();
        // Brokers on the same machine use this setting to discover each other.
        let is_used_for_discovery = name == "zookeeper_connect" && port_of(&raw.value).is_some();
        let is_primary_dir = name == "metadata_log_dir" && self.is_primary_directory(raw.value.trim());
        if is_used_for_discovery || TRANSLATED.contains(&name) && !self.is_overridden(name) {
            self.resolved(raw)?;
        }
        if is_translated(name) || is_used_for_discovery || is_primary_dir {
            return Ok(());
        }
        let rule = REJECTED.iter().find(|rule| matches(rule.names, name));
        let controllers = self.controller_listeners();
        if let Some(rule) = rule.filter(|rule| !(rule.is_harmless)(&raw.value)) {
            self.deferred_rejections.push((raw.clone(), rule));
        } else if let Some(group) = inapplicable_group(name) {
            self.unused.push(unused(raw, group.reason));
        } else if raw.belongs_to_listener(&controllers) {
            self.unused.push(unused(raw, "controllers use the internal listener"));
        } else if rule.is_none() && broker_wide::setting_of(name).is_none() {
            let key = if normalize_name(&raw.original_name) == name { &raw.original_name } else { name };
            match self
                .translate_value(raw, &controllers)
                .and_then(|value| merged.apply(&raw.origin, key, &value))
            {
                Err(ConfigError::UnknownKey { .. }) => self.unused.push(unknown(raw.clone())),
                // This only matters if a store needs the password, and loading that store reports the error.
                Err(error) if name.ends_with("_password") => self.warnings.push(error.to_string()),
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Records unknown variables that look like settings.
    pub(super) fn add_unknown(&mut self, variables: Vec<RawSetting>) {
        self.unused.extend(variables.into_iter().map(unknown));
    }

    fn value(&self, name: &str) -> Option<&RawSetting> {
        self.settings.get(name).filter(|raw| !raw.value.is_empty())
    }

    /// Formats a setting as the operator would add it: as a line of the file, or as a variable.
    fn format_assignment(&self, name: &str, value: &str) -> String {
        match self.settings.get(&normalize_name(name)).filter(|raw| raw.is_variable()) {
            Some(raw) => format!("{}={value}", raw.origin.trim_start_matches("environment variable ")),
            None if self.has_file => format!("{name}={value}"),
            None => format!("KAFKA_{}={value}", normalize_name(name).to_ascii_uppercase()),
        }
    }

    /// Rejects a setting that release 0.2.0 ignored. A broker that `may_be_in_use` only gets a warning, so
    /// that it still starts.
    fn reject_or_warn(
        &mut self,
        raw: &RawSetting,
        reason: &str,
        may_be_in_use: bool,
    ) -> Result<(), ConfigError> {
        if !may_be_in_use {
            return Err(rejected(raw, reason));
        }
        self.warn_once(format!("{}: {}: {reason}", raw.origin, raw.original_name));
        Ok(())
    }

    fn warn_once(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// The value of `zookeeper.connect`.
    pub fn zookeeper_connect(&self) -> Option<&str> {
        self.value("zookeeper_connect").map(|raw| raw.value.as_str())
    }

    /// Translates the settings that have several forms in Kafka, or that Kafka derives from others.
    fn translate(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let port = self.value("port").map_or(DEFAULT_PORT, |raw| &raw.value).to_owned();
        if let Some(raw) = self.value("host_name").or(self.value("port")) {
            let default = merged.config.listen.to_string();
            let default = default.rsplit_once(':').map_or("", |(host, _)| host);
            let host = self.value("host_name").map_or(default, |raw| &raw.value);
            merged.apply(&raw.origin, "listen", &format!("{host}:{port}"))?;
        }
        self.translate_advertised(&port, merged)?;
        self.translate_id(merged)?;
        if self.value("node_id").is_some_and(|raw| raw.value == "-1") {
            self.settings.remove("node_id");
        }
        if let Some(raw) = self.value("log_message_timestamp_difference_max_ms") {
            for side in ["before", "after"] {
                merged.apply(&raw.origin, &format!("log.message.timestamp.{side}.max.ms"), &raw.value)?;
            }
        }
        // `log.dirs` takes precedence over `log.dir`.
        if self.value("log_dirs").is_some() {
            self.settings.remove("log_dir");
        }
        if let Some(raw) = self.value("log_dirs").or(self.value("log_dir")) {
            let others = self.directories(raw)?[1..].join(",");
            if !others.is_empty() || self.value("extra_data_dirs").is_none() {
                merged.apply(&raw.origin, "extra_data_dirs", &others)?;
            }
        }
        Ok(())
    }

    fn is_primary_directory(&self, path: &str) -> bool {
        let listed = self.value("log_dirs").and_then(|raw| self.directories(raw).ok());
        listed.is_some_and(|listed| Path::new(listed[0]) == Path::new(path))
    }

    /// The directories of `log.dirs`, at least one, with the metadata log directory first.
    fn directories<'g>(&self, raw: &'g RawSetting) -> Result<Vec<&'g str>, ConfigError> {
        let mut directories: Vec<_> =
            raw.value.split(',').map(str::trim).filter(|path| !path.is_empty()).collect();
        let is_windows =
            |path: &&&str| matches!(path.as_bytes(), [drive, b':', ..] if drive.is_ascii_alphabetic());
        if let Some(path) = directories.iter().find(is_windows) {
            return Err(rejected(
                raw,
                &format!("{path:?} is a Windows path; use a Linux path such as /var/lib/broker"),
            ));
        }
        match directories.len() {
            0 => return Err(rejected(raw, "it names no directory")),
            2.. if raw.name == "data_dir" => {
                return Err(rejected(raw, "it takes one directory; list the others in extra_data_dirs"));
            }
            _ => {}
        }
        let metadata = self.value("metadata_log_dir").map(|raw| Path::new(raw.value.trim()));
        directories.sort_by_key(|path| Some(Path::new(path)) != metadata);
        Ok(directories)
    }

    /// Translates the legacy `advertised.host.name` and `advertised.port`, which apply to the PLAINTEXT
    /// listener if `advertised.listeners` is unset.
    fn translate_advertised(&mut self, port: &str, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let Some(host) =
            self.value("advertised_host_name").filter(|_| self.value("advertised_listeners").is_none())
        else {
            return Ok(());
        };
        let (setting, port) = match self.value("listeners") {
            None => ("advertise", port),
            Some(listeners) => {
                let mut entries = listeners.value.split(',').map(str::trim);
                let Some(address) = entries.find_map(|entry| entry.strip_prefix("PLAINTEXT://")) else {
                    let reason = "no listener is named PLAINTEXT; use advertised.listeners";
                    self.unused.push(unused(&host.clone(), reason));
                    return Ok(());
                };
                ("advertised_listeners", address.rsplit_once(':').map_or(port, |(_, port)| port))
            }
        };
        let port = self.value("advertised_port").map_or(port, |raw| &raw.value);
        let scheme = if setting == "advertise" { "" } else { "PLAINTEXT://" };
        merged.apply(&host.origin, setting, &format!("{scheme}{}:{port}", host.value))
    }

    /// Reconciles the synonyms `node.id` and `broker.id`. Their default, -1, counts as unset.
    fn translate_id(&self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let explicit_id = |name| self.value(name).filter(|raw| raw.value != "-1");
        match (explicit_id("node_id"), explicit_id("broker_id")) {
            (Some(node), Some(broker)) if node.value != broker.value => Err(rejected(
                broker,
                &format!("it conflicts with its synonym node.id = {}; remove one of them", node.value),
            )),
            (None, Some(broker)) => merged.apply(&broker.origin, &broker.original_name, &broker.value),
            _ => Ok(()),
        }
    }

    /// Converts a value to the form that this broker accepts.
    fn translate_value(&mut self, raw: &RawSetting, controllers: &[String]) -> Result<String, ConfigError> {
        self.resolved(raw)?;
        match raw.name.as_str() {
            "log_dir" | "log_dirs" | "data_dir" => Ok(self.directories(raw)?[0].to_owned()),
            "controller_quorum_voters" => Ok(raw.value.replace("@:", "@localhost:")),
            "listeners" => Ok(quorum::without_listeners(&raw.value, controllers)),
            "advertised_listeners" => Ok(quorum::without_listeners(&raw.value, controllers)
                .replace("://:", &format!("://{}:", host_name()))),
            name if name.ends_with("ssl_enabled_protocols") => {
                // Many files still list obsolete versions, which are safe to drop.
                let is_supported =
                    |version: &&str| !matches!(*version, "TLSv1" | "TLSv1.1" | "SSLv3" | "SSLv2Hello");
                Ok(raw.value.split(',').map(str::trim).filter(is_supported).collect::<Vec<_>>().join(","))
            }
            name => {
                let (value, warning) = ranges::supported_value(name, raw);
                self.warnings.extend(warning);
                Ok(value)
            }
        }
    }

    /// Runs the translations and checks that depend on the fully merged configuration.
    pub(super) fn finalize(&mut self, merged: &mut MergedConfig, problems: &mut Vec<ConfigError>) {
        self.finalize_ranges(&mut merged.config);
        // An error here is reported with the other conflicts.
        let Ok(listeners) = merged.config.client_listeners() else { return };
        let has_tls = listeners.iter().any(|listener| listener.protocol.has_tls());
        let has_sasl = listeners.iter().any(|listener| listener.protocol.has_sasl());
        problems.extend(self.finalize_broker_wide(&listeners, merged));
        problems.extend(self.check_hostname_command(&listeners, &merged.config).err());
        self.check_remaining_placeholders(&merged.config, problems);
        self.has_new_credentials &= has_sasl;
        if self.is_in_use && has_tls {
            problems.extend(self.finalize_stores(merged).err());
            self.has_new_credentials |= self.has_new_stores(&listeners, merged);
        }
        if self.is_in_use && has_sasl {
            problems.extend(self.finalize_logins(&listeners, merged).err());
        } else {
            let logins = self
                .settings
                .values()
                .filter(|raw| logins::is_jaas_config(&raw.name) || raw.name == "client_users");
            self.unused.extend(logins.map(|raw| unused(raw, "no listener uses SASL")));
        }
        for step in [
            Self::finalize_escapes,
            Self::finalize_client_auth,
            Self::finalize_cluster_tls,
            Self::finalize_authorizer,
            Self::finalize_quorum,
        ] {
            problems.extend(step(self, merged).err());
        }
        problems.extend(self.check_zookeeper_member(&merged.config).err());
        let harmless_reason = |condition| match condition {
            RejectCondition::WithTls if !has_tls => Some("no listener uses TLS"),
            RejectCondition::WithSasl if !has_sasl => Some("no listener uses SASL"),
            _ => None,
        };
        for (raw, rule) in std::mem::take(&mut self.deferred_rejections) {
            match harmless_reason(rule.condition) {
                Some(explanation) => self.unused.push(unused(&raw, explanation)),
                None => problems.push(rejected(&raw, rule.reason)),
            }
        }
        for UnusedSetting { raw, reason, .. } in self.unused.iter().filter(|unused| unused.is_unknown) {
            if security::reject_condition(raw).is_some_and(|condition| harmless_reason(condition).is_none()) {
                let reason = format!("it looks like a security setting and cannot be ignored: {reason}");
                problems.push(rejected(raw, &reason));
            }
        }
        self.unused.sort_by(|a, b| a.raw.name.cmp(&b.raw.name));
    }

    /// The messages to log at startup: one line for all inapplicable settings, one for each unknown setting,
    /// and the warnings.
    pub fn notes(&self) -> Vec<String> {
        let (unknown, known): (Vec<_>, Vec<_>) = self.unused.iter().partition(|unused| unused.is_unknown);
        let names: Vec<_> = known.iter().map(|unused| unused.raw.original_name.as_str()).collect();
        let ignored = (!names.is_empty()).then(|| {
            format!(
                "ignoring Kafka settings that do not apply to this broker: {} (--print-config shows why)",
                names.join(", ")
            )
        });
        let unknown_notes = unknown.iter().map(|unused| {
            format!("{}: {} is ignored: {}", unused.raw.origin, unused.raw.original_name, unused.reason)
        });
        ignored.into_iter().chain(unknown_notes).chain(self.warnings.iter().cloned()).collect()
    }
}

/// Whether the data directory has been used. Errors are reported later, when it is opened.
fn has_data(config: &Config) -> bool {
    !matches!(identity::read(&config.data_dir), Ok(None))
}

fn unused(raw: &RawSetting, reason: &str) -> UnusedSetting {
    UnusedSetting { raw: raw.clone(), reason: reason.to_owned(), is_unknown: false }
}

/// The suggestion uses Kafka's spelling, to match the rest of the file.
fn unknown(mut raw: RawSetting) -> UnusedSetting {
    raw.original_name = protocol::redact::unknown_name(&raw.original_name);
    let kafka_name = |name| find(name).and_then(|setting| setting.kafka_name).unwrap_or(name);
    let hint = nearest(&raw.name).map(|name| format!("; did you mean {}?", kafka_name(name)));
    let reason = format!("unknown setting{}", hint.unwrap_or_default());
    UnusedSetting { raw, reason, is_unknown: true }
}

fn rejected(raw: &RawSetting, reason: &str) -> ConfigError {
    ConfigError::Rejected {
        origin: raw.origin.clone(),
        key: raw.original_name.clone(),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests;
