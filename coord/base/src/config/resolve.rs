//! Resolution of the effective value and the source of a topic config.

use std::collections::BTreeMap;

use super::defaults::TopicDefaults;
use super::definition::ConfigDefinition;

/// The source of a config value (Kafka's `DescribeConfigsResponse.ConfigSource`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic,
    /// Set at run time on one broker.
    DynamicBroker,
    /// Set at run time for all brokers.
    DynamicDefaultBroker,
    /// Set in the broker's configuration file, environment or flags.
    StaticBroker,
    /// The built-in default.
    Default,
    /// The level of a logger.
    BrokerLogger,
    /// Set on a client metrics subscription.
    ClientMetrics,
    /// Set on the group.
    Group,
}

impl ConfigSource {
    /// The source's id in DescribeConfigs and CreateTopics.
    pub fn wire(self) -> i8 {
        match self {
            ConfigSource::Topic => 1,
            ConfigSource::DynamicBroker => 2,
            ConfigSource::DynamicDefaultBroker => 3,
            ConfigSource::StaticBroker => 4,
            ConfigSource::Default => 5,
            ConfigSource::BrokerLogger => 6,
            ConfigSource::ClientMetrics => 7,
            ConfigSource::Group => 8,
        }
    }
}

/// The value of a config at one level of precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The name under which the value was set.
    pub name: String,
    /// The value as it was set.
    pub value: String,
    pub source: ConfigSource,
}

/// The effective value of a config, with its source and synonyms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveConfig {
    /// The value in the config's own unit.
    pub value: String,
    pub source: ConfigSource,
    /// All configured values in order of precedence, ending with the built-in default. As in Kafka, the
    /// built-in default is omitted if the config has no broker property, or if it has several and the first
    /// (such as `log.retention.ms`) is not set.
    pub synonyms: Vec<Synonym>,
}

/// Resolves a topic config: the topic's override, else the broker-level default, else the built-in default.
pub fn effective_config(
    definition: &ConfigDefinition,
    topic_configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> EffectiveConfig {
    let mut synonyms = Vec::new();
    if let Some(value) = topic_configs.get(definition.name) {
        synonyms.push(Synonym {
            name: definition.name.to_owned(),
            value: value.clone(),
            source: ConfigSource::Topic,
        });
    }
    for broker_default in defaults.get(definition.name) {
        synonyms.push(Synonym {
            name: broker_default.property.to_owned(),
            value: broker_default.raw_value.clone(),
            source: broker_default.source,
        });
    }
    let is_finest_set = defaults.get(definition.name).first().is_some_and(|broker_default| {
        definition.synonyms.first().is_some_and(|finest| finest.name == broker_default.property)
    });
    if let Some(synonym) = definition.synonyms.last()
        && (is_finest_set || definition.synonyms.len() == 1)
    {
        synonyms.push(Synonym {
            name: synonym.name.to_owned(),
            value: definition.default_in_unit_of(synonym),
            source: ConfigSource::Default,
        });
    }
    let (value, source) = effective_value(definition, topic_configs, defaults);
    EffectiveConfig { value, source, synonyms }
}

/// The effective value and its source, without the synonyms.
pub fn effective_value(
    definition: &ConfigDefinition,
    topic_configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> (String, ConfigSource) {
    if let Some(value) = topic_configs.get(definition.name) {
        return (definition.normalize(value), ConfigSource::Topic);
    }
    match defaults.get(definition.name).first() {
        Some(broker_default) => (broker_default.value.clone(), broker_default.source),
        None => (definition.default.to_owned(), ConfigSource::Default),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::topic_config;

    fn map(name: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn topic_overrides_broker_which_overrides_the_built_in_default() {
        let definition = topic_config("retention.ms").unwrap();
        let file = map("log.retention.hours", "1");
        let defaults =
            TopicDefaults::layered(&file, &map("log.retention.ms", "9"), &BTreeMap::new()).unwrap();
        let topic = map("retention.ms", " 77");

        let config = effective_config(definition, &topic, &defaults);
        assert_eq!((config.value.as_str(), config.source), ("77", ConfigSource::Topic));
        let sources: Vec<_> = config.synonyms.iter().map(|s| (s.name.as_str(), s.source)).collect();
        assert_eq!(
            sources,
            [
                ("retention.ms", ConfigSource::Topic),
                ("log.retention.ms", ConfigSource::DynamicDefaultBroker),
                ("log.retention.hours", ConfigSource::StaticBroker),
                ("log.retention.hours", ConfigSource::Default),
            ]
        );
        let none = BTreeMap::new();
        assert_eq!(effective_config(definition, &none, &defaults).value, "9");
        let built_in = effective_config(definition, &none, &TopicDefaults::default());
        assert_eq!((built_in.value.as_str(), built_in.source), ("604800000", ConfigSource::Default));
        assert_eq!(built_in.synonyms, []);
    }

    #[test]
    fn the_built_in_default_is_listed_under_its_only_synonym() {
        let definition = topic_config("segment.bytes").unwrap();
        let config = effective_config(definition, &BTreeMap::new(), &TopicDefaults::default());
        let expected = Synonym {
            name: "log.segment.bytes".to_owned(),
            value: "1073741824".to_owned(),
            source: ConfigSource::Default,
        };
        assert_eq!(config.synonyms, [expected]);
    }
}
