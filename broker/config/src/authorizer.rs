//! The authorizer config in effect on a node.
//!
//! ACLs are a property of the cluster: once one registered broker enforces them, every node does, including
//! controller-only nodes. A node whose own settings enable the authorizer uses its own config. Any other node
//! inherits the intersection of the configs of all enforcing brokers, and adds its own super users.
//!
//! `broker_server::access::discovery` stores each broker's settings in the metadata log as JSON, in a
//! `ResourceConfig` record of type BROKER_LOGGER. Logger levels are never stored, so every release replays
//! such records, none shows them, and no client can write one.

use std::collections::BTreeSet;

use coord::config::ConfigResourceType;
use coord::metadata::{BrokerRegistration, MetadataImage, MetadataRecord};
use coord::security::{AuthorizerConfig, Principal};
use coord::types::BrokerId;
use serde::{Deserialize, Serialize};

use crate::settings::listeners::CLUSTER_LISTENER;
use crate::settings::security::Authorizer;
use crate::{Config, SecurityProtocol};

const RESOURCE_TYPE: ConfigResourceType = ConfigResourceType::BrokerLogger;
const CONFIG_NAME: &str = "authorizer";

/// The authorization settings in a node's own configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AuthorizerSettings {
    /// Whether `authorizer.class.name` enables the authorizer.
    pub is_enabled: bool,
    /// `super.users`
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_everyone_if_no_acl_found: bool,
    /// Whether every client listener requires SASL or a client certificate.
    #[serde(default)]
    pub requires_authentication: bool,
    /// Whether `authorizer.class.name` is set to the empty value.
    #[serde(default)]
    pub is_explicitly_disabled: bool,
}

/// A broker's settings in the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedSettings {
    /// The epoch of the registration that the settings belong to.
    pub broker_epoch: i64,
    pub settings: AuthorizerSettings,
}

impl AuthorizerSettings {
    pub fn from_config(config: &Config) -> AuthorizerSettings {
        AuthorizerSettings {
            is_enabled: config.authorizer_config().is_some(),
            super_users: config.super_users.0.iter().map(Principal::to_string).collect(),
            allow_everyone_if_no_acl_found: config.allow_everyone_if_no_acl_found,
            requires_authentication: config.requires_authentication(),
            is_explicitly_disabled: config.authorizer_class_name == Authorizer::Off,
        }
    }

    /// The authorizer config of `node`, which has these settings; `None` if ACLs are not enforced.
    pub fn resolve(&self, node: BrokerId, image: &MetadataImage) -> Option<AuthorizerConfig> {
        if self.is_enabled {
            return Some(self.own_config());
        }
        let others = image.brokers().filter(|broker| broker.id != node);
        let recorded = others.filter_map(|broker| RecordedSettings::read(image, broker.id));
        let enforcing = recorded.filter(|recorded| recorded.settings.is_enabled);
        let mut resolved = enforcing.map(|recorded| recorded.settings.own_config()).reduce(strictest)?;
        resolved.super_users.extend(self.own_config().super_users);
        Some(resolved)
    }

    /// The authorizer config of a controller-only node that inherits none. Such a node must not give
    /// unrestricted access to a secured cluster.
    pub fn controller_config(&self, image: &MetadataImage) -> Option<AuthorizerConfig> {
        let must_deny = has_unknown_secured_broker(image)
            || (!self.is_explicitly_disabled && all_brokers_require_authentication(image));
        must_deny.then(|| self.deny_by_default())
    }

    fn deny_by_default(&self) -> AuthorizerConfig {
        AuthorizerConfig { allow_everyone_if_no_acl_found: false, ..self.own_config() }
    }

    fn own_config(&self) -> AuthorizerConfig {
        AuthorizerConfig {
            super_users: self.super_users.iter().filter_map(|name| Principal::parse(name)).collect(),
            allow_everyone_if_no_acl_found: self.allow_everyone_if_no_acl_found,
        }
    }
}

fn strictest(a: AuthorizerConfig, b: AuthorizerConfig) -> AuthorizerConfig {
    AuthorizerConfig {
        super_users: &a.super_users & &b.super_users,
        allow_everyone_if_no_acl_found: a.allow_everyone_if_no_acl_found && b.allow_everyone_if_no_acl_found,
    }
}

impl RecordedSettings {
    /// The last settings recorded for a broker, which may be those of an earlier registration.
    pub fn read(image: &MetadataImage, broker: BrokerId) -> Option<RecordedSettings> {
        let text = image.resource_configs(RESOURCE_TYPE, &broker.to_string()).get(CONFIG_NAME)?;
        serde_json::from_str(text).ok()
    }

    /// The settings of a broker's current registration, if they are recorded yet.
    pub fn current(image: &MetadataImage, broker: BrokerId) -> Option<AuthorizerSettings> {
        let recorded = RecordedSettings::read(image, broker)?;
        (recorded.broker_epoch == image.broker(broker)?.broker_epoch).then_some(recorded.settings)
    }

    /// The metadata record that stores these settings.
    pub fn record(&self, broker: BrokerId) -> MetadataRecord {
        MetadataRecord::ResourceConfig {
            resource_type: RESOURCE_TYPE,
            resource_name: broker.to_string(),
            config: CONFIG_NAME.to_owned(),
            value: Some(serde_json::to_string(self).expect("numbers, flags and strings")),
        }
    }
}

/// Whether the result of [`effective_authorizer_config`] may change with this record.
pub fn affects_authorizer(record: &MetadataRecord) -> bool {
    matches!(
        record,
        MetadataRecord::RegisterBroker(_)
            | MetadataRecord::UnregisterBroker { .. }
            | MetadataRecord::ResourceConfig { resource_type: RESOURCE_TYPE, .. }
    )
}

/// The authorizer config for clients of the node with this configuration; `None` if it does not enforce ACLs.
pub fn effective_authorizer_config(config: &Config, image: &MetadataImage) -> Option<AuthorizerConfig> {
    let settings = AuthorizerSettings::from_config(config);
    let resolved = settings.resolve(BrokerId(config.node_id), image);
    if config.process_roles.broker() {
        resolved
    } else {
        resolved.or_else(|| settings.controller_config(image))
    }
}

/// Whether a broker may enforce ACLs, and its settings are not recorded: it is new, or the active controller
/// runs an older release.
fn has_unknown_secured_broker(image: &MetadataImage) -> bool {
    let has_acls = !image.security().acls.is_empty();
    let mut unknown = image.brokers().filter(|broker| RecordedSettings::read(image, broker.id).is_none());
    unknown.any(|broker| has_acls || !is_plaintext_only(broker))
}

/// In such a cluster, the listener of a controller-only node would be the only unauthenticated entry point.
fn all_brokers_require_authentication(image: &MetadataImage) -> bool {
    let sasl = [SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl].map(SecurityProtocol::number);
    // A registration shows SASL, but not whether client certificates are required.
    let requires = |broker: &BrokerRegistration| {
        client_protocols(broker).all(|protocol| sasl.contains(&protocol))
            || RecordedSettings::read(image, broker.id)
                .is_some_and(|recorded| recorded.settings.requires_authentication)
    };
    image.brokers().len() > 0 && image.brokers().all(requires)
}

/// The authorizer config for changes from other hosts on a controller-only node that has no broker to inherit
/// security settings from yet; `None` on any other node.
pub fn config_before_first_broker(config: &Config, image: &MetadataImage) -> Option<AuthorizerConfig> {
    let is_waiting = !config.process_roles.broker()
        && config.authorizer_class_name == Authorizer::Auto
        && config.authorizer_config().is_none()
        && image.brokers().len() == 0;
    is_waiting.then(|| AuthorizerSettings::from_config(config).deny_by_default())
}

/// Whether all client listeners of the broker are PLAINTEXT.
pub fn is_plaintext_only(broker: &BrokerRegistration) -> bool {
    client_protocols(broker).all(|protocol| protocol == SecurityProtocol::Plaintext.number())
}

fn client_protocols(broker: &BrokerRegistration) -> impl Iterator<Item = i16> {
    let endpoints = broker.endpoints.iter().filter(|endpoint| endpoint.listener != CLUSTER_LISTENER);
    endpoints.map(|endpoint| endpoint.security_protocol)
}
