//! This broker's settings as Kafka broker configs, with their dynamic overrides: the settings that Kafka also
//! has, the listeners, the data directories and the defaults of topic configs.

use std::collections::{BTreeMap, BTreeSet};

use coord::config::broker::{self, DYNAMIC_CONFIGS, topic_default_names};
use coord::config::{
    ConfigDefinition, ConfigResourceType, ConfigSource, ConfigType, ServerSynonym, TOPIC_CONFIGS,
};
use coord::metadata::MetadataImage;
use protocol::client::PRODUCE_REJECTION_CONFIG;
use protocol::redact;

use crate::settings::listeners::ClientListener;
use crate::settings::{Config, SETTINGS, Setting};

/// The resource name of the cluster-wide default for broker configs.
pub const ALL_BROKERS: &str = "";

/// Configs that are reported with their effective values: the bound ports and the advertised host names.
const LISTENER_CONFIGS: [&str; 2] = ["listeners", "advertised.listeners"];

/// One broker config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerSetting {
    /// Kafka's name.
    pub name: &'static str,
    pub kind: ConfigType,
    /// All values in order of precedence: the effective value first, the built-in default last.
    pub values: Vec<(ConfigSource, String)>,
    /// Whether it can be changed at run time.
    pub is_dynamic: bool,
    pub documentation: String,
}

impl BrokerSetting {
    /// `configured` is the static value that the operator has set, if any.
    fn new(
        name: &'static str,
        kind: ConfigType,
        configured: Option<String>,
        default: Option<String>,
        documentation: impl Into<String>,
    ) -> Self {
        let static_value = configured.map(|value| (ConfigSource::StaticBroker, redact::value(&value)));
        let built_in = default.map(|value| (ConfigSource::Default, value));
        let values = static_value.into_iter().chain(built_in).collect();
        BrokerSetting { name, kind, values, is_dynamic: false, documentation: documentation.into() }
    }

    /// The effective value.
    pub fn value(&self) -> Option<&str> {
        self.values.first().map(|(_, value)| value.as_str())
    }

    /// The source of the effective value.
    pub fn source(&self) -> ConfigSource {
        self.values.first().map_or(ConfigSource::Default, |(source, _)| *source)
    }
}

/// Returns all broker configs, sorted by name.
pub fn broker_settings(
    config: &Config,
    listeners: &[ClientListener],
    image: &MetadataImage,
) -> Vec<BrokerSetting> {
    let listeners = |address: fn(&ClientListener) -> String| {
        let entries = listeners.iter().map(|listener| format!("{}://{}", listener.name, address(listener)));
        Some(entries.collect::<Vec<_>>().join(","))
    };
    let mut settings = settings_from_config(config, image);
    let fixed = |name, value, documentation: &str| {
        BrokerSetting::new(name, ConfigType::String, value, None, documentation)
    };
    let data_dirs: Vec<_> = config.data_dirs().map(|path| path.to_string_lossy()).collect();
    settings.push(fixed(
        "log.dirs",
        Some(data_dirs.join(",")),
        "Directories for journals, topics and metadata.",
    ));
    let bound = listeners(|listener| listener.address.to_string());
    settings.push(fixed("listeners", bound, "Addresses to listen on for Kafka clients."));
    let advertised = listeners(|listener| listener.advertised.to_string());
    settings.push(fixed("advertised.listeners", advertised, "Addresses advertised to clients."));
    settings.sort_by_key(|setting| setting.name);
    settings
}

/// The reason that tiered storage is failing on this broker, reported like [`produce_rejection`].
pub fn tiering_failure(cause: String) -> BrokerSetting {
    let documentation = "The reason that tiered storage is currently failing on the broker.";
    BrokerSetting::new(
        protocol::client::TIERING_FAILURE_CONFIG,
        ConfigType::String,
        Some(cause),
        None,
        documentation,
    )
}

/// The number of quarantined directories on this broker, reported like [`produce_rejection`].
pub fn stray_partitions(count: usize) -> BrokerSetting {
    let name = protocol::client::STRAY_PARTITIONS_CONFIG;
    let documentation = "The number of directories in strays/, with partitions or retained files.";
    BrokerSetting::new(name, ConfigType::Int, Some(count.to_string()), None, documentation)
}

/// The number of tiered replicas that this broker still stores, reported like [`produce_rejection`].
pub fn tiered_replicas(count: usize) -> BrokerSetting {
    let name = protocol::client::TIERED_REPLICAS_CONFIG;
    let documentation =
        "The number of tiered replicas on the broker's disks, including those in reassigned/.";
    BrokerSetting::new(name, ConfigType::Int, Some(count.to_string()), None, documentation)
}

/// The reason that this broker rejects produce requests. It is exposed as the pseudo-config
/// [`PRODUCE_REJECTION_CONFIG`] so that any client can query it.
pub fn produce_rejection(cause: String) -> BrokerSetting {
    let documentation = "The reason that the broker is currently rejecting produce requests.";
    BrokerSetting::new(PRODUCE_REJECTION_CONFIG, ConfigType::String, Some(cause), None, documentation)
}

/// Returns the cluster-wide dynamic configs, sorted by name.
pub fn cluster_settings(image: &MetadataImage) -> Vec<BrokerSetting> {
    let overrides = image.resource_configs(ConfigResourceType::Broker, ALL_BROKERS);
    let row = |(name, value): (&String, &String)| {
        let definition = broker::dynamic_config(name)?;
        let name = dynamic_name(definition, name);
        Some(BrokerSetting {
            name,
            kind: definition.kind,
            values: vec![(ConfigSource::DynamicDefaultBroker, value.clone())],
            is_dynamic: true,
            documentation: documentation_of(definition, name),
        })
    };
    overrides.iter().filter_map(row).collect()
}

/// The names of the broker configs that cannot be changed at run time.
pub fn read_only_names() -> BTreeSet<&'static str> {
    let setting_names = SETTINGS.iter().filter_map(|setting| setting.kafka_name);
    setting_names
        .chain(topic_default_names())
        .chain(["log.dirs"])
        .filter(|name| broker::dynamic_config(name).is_none())
        .collect()
}

/// Looks up a setting by its Kafka name.
pub fn setting(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.kafka_name == Some(name))
}

fn settings_from_config(config: &Config, image: &MetadataImage) -> Vec<BrokerSetting> {
    let built_in = Config::default();
    let mut settings: Vec<BrokerSetting> = SETTINGS
        .iter()
        .filter(|setting| !setting.kafka_name.is_some_and(|name| LISTENER_CONFIGS.contains(&name)))
        .filter_map(|setting| {
            let (value, default) = ((setting.text)(config), (setting.text)(&built_in));
            let configured = value.filter(|value| default.as_ref() != Some(value));
            let documentation = setting.doc.join(" ").replace("  ", " ").trim().to_owned();
            Some(BrokerSetting::new(setting.kafka_name?, setting.kind, configured, default, documentation))
        })
        .collect();
    for definition in TOPIC_CONFIGS {
        for (index, synonym) in definition.synonyms.iter().enumerate() {
            let is_last = index + 1 == definition.synonyms.len();
            settings.push(topic_default(config, definition, synonym, is_last));
        }
    }
    let broker = image.resource_configs(ConfigResourceType::Broker, &config.node_id.to_string());
    let cluster = image.resource_configs(ConfigResourceType::Broker, ALL_BROKERS);
    for ConfigDefinition { name, kind, documentation, .. } in DYNAMIC_CONFIGS {
        // A dynamic config without a matching setting has no static value, so it is only listed when set.
        if setting(name).is_none() && (broker.contains_key(*name) || cluster.contains_key(*name)) {
            settings.push(BrokerSetting::new(name, *kind, None, None, *documentation));
        }
    }
    for row in &mut settings {
        add_dynamic(row, broker, cluster);
    }
    settings
}

fn add_dynamic(
    row: &mut BrokerSetting,
    broker: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) {
    row.is_dynamic = broker::dynamic_config(row.name).is_some();
    let overrides = [(ConfigSource::DynamicBroker, broker), (ConfigSource::DynamicDefaultBroker, cluster)];
    let overrides =
        overrides.into_iter().filter_map(|(source, configs)| Some((source, configs.get(row.name)?.clone())));
    row.values.splice(0..0, overrides.collect::<Vec<_>>());
}

/// Among the synonyms of a topic config, such as `log.retention.ms`, `.minutes` and `.hours`, only the last
/// and coarsest has a default in Kafka.
fn topic_default(
    config: &Config,
    definition: &'static ConfigDefinition,
    synonym: &'static ServerSynonym,
    is_last: bool,
) -> BrokerSetting {
    let default = is_last.then(|| definition.default_in_unit_of(synonym));
    let configured = config.topic_defaults.get(synonym.name).cloned();
    // In Kafka, hours and minutes are 32-bit values, while milliseconds are 64-bit.
    let kind = if synonym.factor > 1 { ConfigType::Int } else { definition.kind };
    BrokerSetting::new(synonym.name, kind, configured, default, documentation_of(definition, synonym.name))
}

fn documentation_of(definition: &ConfigDefinition, name: &str) -> String {
    if definition.name == name && definition.synonyms.is_empty() {
        return definition.documentation.to_owned();
    }
    format!("Default for the topic config {}. {}", definition.name, definition.documentation)
}

/// Returns the name of a dynamic config with a `'static` lifetime.
fn dynamic_name(definition: &'static ConfigDefinition, name: &str) -> &'static str {
    let synonym = definition.synonyms.iter().find(|synonym| synonym.name == name);
    synonym.map_or(definition.name, |synonym| synonym.name)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::set_dynamic_config;

    fn find(settings: &[BrokerSetting], name: &str) -> BrokerSetting {
        settings.iter().find(|setting| setting.name == name).unwrap_or_else(|| panic!("{name}")).clone()
    }

    fn static_settings(config: &Config) -> Vec<BrokerSetting> {
        settings_from_config(config, &MetadataImage::new())
    }

    #[test]
    fn settings_have_kafkas_names_types_and_values() {
        let mut config = Config { node_id: 7, broker_rack: Some("west".into()), ..Config::default() };
        config.topic_defaults.insert("log.retention.minutes".into(), "5".into());
        let settings = static_settings(&config);
        let node = find(&settings, "node.id");
        assert_eq!(
            (node.value(), node.kind, node.source()),
            (Some("7"), ConfigType::Int, ConfigSource::StaticBroker)
        );
        assert_eq!(node.values[1], (ConfigSource::Default, "1".to_owned()));
        assert_eq!(find(&settings, "broker.rack").value(), Some("west"));
        assert_eq!(find(&static_settings(&Config::default()), "broker.rack").value(), None);
        let create = find(&settings, "auto.create.topics.enable");
        assert_eq!((create.value(), create.kind), (Some("true"), ConfigType::Boolean));
        assert_eq!(create.source(), ConfigSource::Default);
        let retention = |unit: &str| {
            let row = find(&settings, &format!("log.retention.{unit}"));
            (row.values, row.kind, row.is_dynamic)
        };
        assert_eq!(retention("ms"), (vec![], ConfigType::Long, true));
        let minutes = vec![(ConfigSource::StaticBroker, "5".to_owned())];
        assert_eq!(retention("minutes"), (minutes, ConfigType::Int, false));
        let hours = vec![(ConfigSource::Default, "168".to_owned())];
        assert_eq!(retention("hours"), (hours, ConfigType::Int, false));
    }

    #[test]
    fn dynamic_configs_take_precedence() {
        let mut image = MetadataImage::new();
        let mut set = |broker: &str, config: &str, value: &str| {
            set_dynamic_config(&mut image, ConfigResourceType::Broker, broker, config, value);
        };
        set("", "log.segment.bytes", "3000000");
        set("1", "log.segment.bytes", "2000000");
        set("", "max.connections", "5");
        set("1", "leader.replication.throttled.rate", "8");
        let settings = settings_from_config(&Config::default(), &image);
        let sources = |name: &str| {
            let values = find(&settings, name).values.into_iter();
            values.map(|(source, value)| (source.wire(), value)).collect::<Vec<_>>()
        };
        let text = |source: i8, value: &str| (source, value.to_owned());
        assert_eq!(
            sources("log.segment.bytes"),
            [text(2, "2000000"), text(3, "3000000"), text(5, "1073741824")]
        );
        assert_eq!(sources("max.connections"), [text(3, "5"), text(5, "100000")]);
        assert_eq!(sources("leader.replication.throttled.rate"), [text(2, "8")]);
        assert!(settings.iter().all(|row| row.name != "follower.replication.throttled.rate"));
        let cluster = cluster_settings(&image);
        let names: Vec<_> = cluster.iter().map(|row| (row.name, row.value().unwrap())).collect();
        assert_eq!(names, [("log.segment.bytes", "3000000"), ("max.connections", "5")]);
    }

    #[test]
    fn no_name_appears_twice_and_the_documentation_gives_the_same_names() {
        let settings = static_settings(&Config::default());
        let names: std::collections::HashSet<_> = settings.iter().map(|setting| setting.name).collect();
        assert_eq!(names.len(), settings.len());
        for setting in SETTINGS {
            let doc = setting.doc.concat();
            let documented = doc.split_once("(Kafka: `").and_then(|(_, rest)| rest.split('`').next());
            assert_eq!(setting.kafka_name, documented, "{}", setting.name);
        }
        assert!(settings.iter().all(|setting| !setting.documentation.is_empty()));
    }

    #[test]
    fn a_setting_is_read_only_or_dynamic_and_never_both() {
        let read_only = read_only_names();
        for row in static_settings(&Config::default()) {
            assert_eq!(read_only.contains(row.name), !row.is_dynamic, "{}", row.name);
        }
        assert!(read_only.contains("log.retention.hours") && read_only.contains("num.partitions"));
    }
}
