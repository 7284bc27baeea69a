//! The effective settings: the static configuration, overridden by cluster-wide and per-broker dynamic
//! configs (KIP-226).
//!
//! Each shard resolves them from its own image, at startup and whenever it replays a record that changes a
//! broker config or may change the authorizer config. Code that honors a dynamic setting reads it from
//! `Shard::live_config`. `coord::config::broker` lists the dynamic settings.

use std::sync::Arc;

use coord::config::broker::DYNAMIC_CONFIGS;
use coord::config::group::bounded::{BOUNDED, BoundedConfig};
use coord::config::{ConfigResourceType, TopicDefaults};
use coord::metadata::MetadataImage;
use coord::security::AuthorizerConfig;
use coord::security::mapping::SubjectMapping;

use crate::Config;
use crate::authorizer::effective_authorizer_config;
use crate::kafka_names::{self, ALL_BROKERS};

const LOGGER: &str = "broker::shard::live";

/// The effective settings of this broker.
#[derive(Debug, Clone)]
pub struct LiveConfig {
    /// All settings, with dynamic overrides applied.
    pub config: Config,
    /// The operator's defaults for topics.
    pub topic_defaults: TopicDefaults,
    /// The defaults and ranges of numeric group configs.
    pub group_defaults: [BoundedConfig; BOUNDED.len()],
    /// The settings of each client listener, with its overrides applied.
    pub listeners: Vec<Config>,
    /// The settings of the ZooKeeper listener, with its overrides applied.
    pub zookeeper: Config,
    /// Maps the subjects of client certificates to principal names.
    pub subject_mapping: SubjectMapping,
    /// The authorizer config, this node's own or inherited from the cluster's brokers; `None` if ACLs are
    /// not enforced.
    pub authorizer: Option<Arc<AuthorizerConfig>>,
}

impl LiveConfig {
    /// Applies the dynamic configs in `image` to `static_config`, which must already be validated. An invalid
    /// value, which a newer release may have set, is logged and ignored.
    pub fn resolve(static_config: &Config, image: &MetadataImage) -> LiveConfig {
        let cluster = image.resource_configs(ConfigResourceType::Broker, ALL_BROKERS);
        let broker = image.resource_configs(ConfigResourceType::Broker, &static_config.node_id.to_string());
        let dynamic_value = |name: &str| broker.get(name).or_else(|| cluster.get(name));
        let mut config = static_config.clone();
        for definition in DYNAMIC_CONFIGS {
            if let (Some(value), Some(setting)) =
                (dynamic_value(definition.name), kafka_names::setting(definition.name))
                && let Err(allowed) = (setting.set)(&mut config, value)
            {
                broker_log::warn!(
                    setting = definition.name,
                    value,
                    allowed = allowed.to_string(),
                    "ignoring an invalid dynamic setting"
                );
            }
        }
        let topic_defaults = TopicDefaults::layered(&static_config.topic_defaults, cluster, broker);
        let topic_defaults = topic_defaults.unwrap_or_else(|problem| {
            broker_log::warn!(problem = problem.to_string(), "ignoring invalid dynamic topic defaults");
            TopicDefaults::from_properties(&static_config.topic_defaults).unwrap_or_default()
        });
        let authorizer = effective_authorizer_config(&config, image).map(Arc::new);
        let listeners = config.client_listeners().unwrap_or_default();
        let listeners = listeners
            .iter()
            .map(|listener| config.for_listener(&listener.name).unwrap_or_else(|_| config.clone()))
            .collect();
        let subject_mapping = SubjectMapping::parse(&config.ssl_principal_mapping_rules)
            .expect("checked when the settings were read");
        let zookeeper = config.for_listener(crate::ZOOKEEPER_LISTENER).unwrap_or_else(|_| config.clone());
        let group_defaults = config.bounded_group_configs();
        LiveConfig {
            config,
            zookeeper,
            group_defaults,
            topic_defaults,
            listeners,
            subject_mapping,
            authorizer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use coord::config::{effective_config, topic_config};

    use super::*;
    use crate::testing::set_dynamic_config;

    fn set(image: &mut MetadataImage, broker: &str, config: &str, value: &str) {
        set_dynamic_config(image, ConfigResourceType::Broker, broker, config, value);
    }

    #[test]
    fn broker_configs_override_cluster_configs_which_override_static_ones() {
        let mut static_config = Config { node_id: 3, max_connections: 10, ..Config::default() };
        static_config.topic_defaults.insert("log.retention.hours".into(), "1".into());
        let mut image = MetadataImage::new();
        let retention = |image: &MetadataImage| {
            let live = LiveConfig::resolve(&static_config, image);
            let definition = topic_config("retention.ms").unwrap();
            let value = effective_config(definition, &BTreeMap::new(), &live.topic_defaults).value;
            (live.config.max_connections, value)
        };
        assert_eq!(retention(&image), (10, "3600000".to_owned()));
        set(&mut image, "", "max.connections", "20");
        set(&mut image, "", "log.retention.ms", "5");
        set(&mut image, "4", "max.connections", "99");
        assert_eq!(retention(&image), (20, "5".to_owned()));
        set(&mut image, "3", "max.connections", "30");
        set(&mut image, "3", "log.retention.ms", "6");
        assert_eq!(retention(&image), (30, "6".to_owned()));
    }

    #[test]
    fn dynamic_settings_have_the_defaults_of_their_definitions() {
        let config = Config::default();
        for definition in DYNAMIC_CONFIGS {
            let Some(setting) = kafka_names::setting(definition.name) else { continue };
            assert_eq!((setting.text)(&config).as_deref(), Some(definition.default), "{}", definition.name);
        }
    }
}
