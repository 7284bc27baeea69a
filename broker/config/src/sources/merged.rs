//! Merges settings from their sources, and tracks the origin of each value.

use std::collections::BTreeMap;

use coord::config::broker::topic_default_names;

use super::ConfigError;
use crate::settings::listeners::{NamedAddresses, SecurityProtocol};
use crate::settings::names::{canonical, find, normalize_name};
use crate::settings::secrets::redact_invalid_value;
use crate::settings::{Config, SETTINGS};

/// The effective values and their origins.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MergedConfig {
    pub config: Config,
    /// The origin of each explicit value, by the setting's name in `broker.toml`. Settings without an entry
    /// have their default.
    pub origins: BTreeMap<String, String>,
}

impl MergedConfig {
    /// Whether the setting `name` has a value from any origin other than `BROKER_DEFAULTS`, which holds the
    /// defaults of the container image. Defaults applied on behalf of Kafka or Bitnami count as explicit.
    pub fn is_explicit(&self, name: &str) -> bool {
        self.origins.get(name).is_some_and(|origin| !origin.ends_with(super::DEFAULTS))
    }

    /// Whether ACLs are off only because that is Kafka's default.
    pub fn has_kafka_default_authorizer(&self) -> bool {
        self.origins
            .get("authorizer_class_name")
            .is_some_and(|origin| origin == super::from_kafka::KAFKA_DEFAULT)
    }

    /// Sets a value unless the setting already has an explicit one.
    pub(crate) fn apply_default(&mut self, origin: &str, name: &str, value: &str) -> Result<(), ConfigError> {
        if self.is_explicit(name) { Ok(()) } else { self.apply(origin, name, value) }
    }

    /// Sets one value. `origin` is a file, a variable or the command line; `key` is the name as written
    /// there.
    pub(crate) fn apply(&mut self, origin: &str, key: &str, value: &str) -> Result<(), ConfigError> {
        let name = normalize_name(key);
        let bad_value = |allowed| ConfigError::BadValue {
            origin: origin.to_owned(),
            key: key.to_owned(),
            value: redact_invalid_value(&name, value),
            allowed,
        };
        let is_key_implied =
            |known: &str| normalize_name(known) == name || normalize_name(origin).ends_with(&name);
        let describe_origin =
            |known| if is_key_implied(known) { origin.to_owned() } else { format!("{origin}: {key}") };
        let config = &mut self.config;
        if let Some(setting) = find(&name) {
            (setting.set)(config, value).map_err(|allowed| bad_value(allowed.to_string()))?;
            self.origins.insert(setting.name.to_owned(), describe_origin(setting.name));
            // The short forms and Kafka's settings are equivalent, so the last one wins. For `listen` after
            // `listeners`, see `finalize_listen`.
            let replaced = match setting.name {
                "listeners" if !config.listeners.0.is_empty() => {
                    config.listen = Config::default().listen;
                    "listen"
                }
                "advertise" => {
                    config.advertised_listeners = NamedAddresses::default();
                    "advertised_listeners"
                }
                "advertised_listeners" if !config.advertised_listeners.0.is_empty() => {
                    config.advertise = None;
                    "advertise"
                }
                _ => return Ok(()),
            };
            self.origins.remove(replaced);
            return Ok(());
        }
        if let Some(known) = topic_default(&name) {
            config.topic_defaults.insert(known.to_owned(), value.trim().to_owned());
            self.origins.insert(known.to_owned(), describe_origin(known));
            return Ok(());
        }
        let name = canonical(&name);
        if let Some(listener_key) = name.strip_prefix("listener_name_") {
            // The listener name is validated later, once all listeners are known.
            config.listener_overrides.insert(listener_key.to_owned(), value.to_owned());
            self.origins.insert(name.clone(), describe_origin(&name));
            return Ok(());
        }
        let hint = nearest(&name).map(|known| format!("; did you mean {known}?")).unwrap_or_default();
        Err(ConfigError::UnknownKey {
            origin: origin.to_owned(),
            key: protocol::redact::unknown_name(key),
            hint,
        })
    }

    /// Applies a `listen` that overrides `listeners`, once all protocols are known. It changes an address,
    /// never a security protocol.
    pub(crate) fn finalize_listen(&mut self) -> Result<(), ConfigError> {
        let MergedConfig { config, origins } = self;
        let Some(origin) = origins.get("listen").cloned() else { return Ok(()) };
        let is_plaintext = |(name, _): &(String, _)| {
            config.listener_security_protocol_map.get(name) == Some(SecurityProtocol::Plaintext)
        };
        if config.listeners.0.iter().all(is_plaintext) {
            config.listeners = NamedAddresses::default();
            origins.remove("listeners");
            return Ok(());
        }
        let [(_, address)] = config.listeners.0.as_mut_slice() else {
            let reason = format!(
                "one address cannot replace several listeners unless all are PLAINTEXT ({}); set listeners instead",
                config.listeners
            );
            return Err(ConfigError::Rejected { origin, key: "listen".to_owned(), reason });
        };
        *address = std::mem::replace(&mut config.listen, Config::default().listen);
        origins.remove("listen");
        origins.entry("listeners".to_owned()).or_default().push_str(&format!("; address: {origin}"));
        Ok(())
    }
}

/// Looks up Kafka's name for the default of a topic config by its normalized name.
pub(crate) fn topic_default(name: &str) -> Option<&'static str> {
    topic_default_names().find(|known| normalize_name(known) == name)
}

/// The known name with the smallest edit distance, if it is close enough to suggest.
pub(crate) fn nearest(name: &str) -> Option<&'static str> {
    let known = SETTINGS.iter().map(|setting| setting.name).chain(topic_default_names());
    let (distance, best) =
        known.map(|known| (strsim::levenshtein(name, &normalize_name(known)), known)).min()?;
    (distance <= 2 + name.len() / 4).then_some(best)
}
