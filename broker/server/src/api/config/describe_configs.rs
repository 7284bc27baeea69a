//! DescribeConfigs (key 32): the configs of topics, brokers, groups, loggers and client metrics, with the
//! source of each value.
//!
//! Topic configs are defined in `coord::config::TOPIC_CONFIGS`, and group configs in `GROUP_CONFIGS`. A
//! broker reports the settings that it shares with Kafka, under Kafka's names, and the defaults of topic
//! configs. The empty broker name selects the dynamic cluster-wide defaults. Source:
//! `ConfigHelper.describeConfigs`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::future::ready;
use std::rc::Rc;

use broker_config::kafka_names::{self, ALL_BROKERS, BrokerSetting};
use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::coordinators::groups::config::group_config as broker_group_config;
use broker_log::subscriber as logging;
use coord::config::client_metrics::CLIENT_METRICS_CONFIGS;
use coord::config::group::{self, GROUP_CONFIGS, GroupCoordinatorConfig};
use coord::config::{
    ConfigDefinition, ConfigResourceType, ConfigSource, EffectiveConfig, TOPIC_CONFIGS, TopicDefaults,
    effective_config,
};
use coord::metadata::MetadataImage;
use coord::names;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::client::{
    PRODUCE_REJECTION_CONFIG, STRAY_PARTITIONS_CONFIG, TIERED_REPLICAS_CONFIG, TIERING_FAILURE_CONFIG,
};
use protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeConfigsSynonym,
};

use super::configs::authorize_configs;
use super::{blocked_queues, loggers};
use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Responds from this shard's image and the node's settings.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeConfigsRequest<'_> = call.decode()?;
    // A denial is audited later, when the resource's result is built.
    let is_authorized = call.is_authorized(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER_NAME);
    let brokers = authorized_brokers(&request, is_authorized);
    let tiering_error = if requests_status(&brokers, TIERING_FAILURE_CONFIG) {
        call.shard.tiering_error().await
    } else {
        None
    };
    let produce_rejection = match requests_status(&brokers, PRODUCE_REJECTION_CONFIG) {
        true => {
            let query = |controller: &Rc<Shard>| ready(controller.produce_rejection_reason());
            call.shard.mesh.call(CONTROLLER_SHARD, query).await
        }
        false => None,
    };
    let stray_count: usize = match requests_status(&brokers, STRAY_PARTITIONS_CONFIG) {
        true => {
            let count = |shard: &Rc<Shard>| Rc::clone(shard).stray_partitions();
            call.shard.mesh.call_all(count).await.into_iter().sum()
        }
        false => 0,
    };
    let tiered_count: usize = match requests_status(&brokers, TIERED_REPLICAS_CONFIG) {
        true => {
            let count = |shard: &Rc<Shard>| Rc::clone(shard).tiered_replicas();
            call.shard.mesh.call_all(count).await.into_iter().sum()
        }
        false => 0,
    };
    let blocked = blocked_queues::collect(&call, &request).await;
    let image = call.shard.image();
    let broker = &call.shard.broker;
    let live = call.shard.live_config();
    let mut settings = if brokers.is_empty() {
        Vec::new()
    } else {
        kafka_names::broker_settings(&broker.config, &broker.listeners, &image)
    };
    settings.extend(produce_rejection.map(kafka_names::produce_rejection));
    settings.extend(tiering_error.map(kafka_names::tiering_failure));
    settings.extend((stray_count > 0).then(|| kafka_names::stray_partitions(stray_count)));
    settings.extend((tiered_count > 0).then(|| kafka_names::tiered_replicas(tiered_count)));
    let describer = ConfigDescriber {
        authorize: &|kind, name| authorize_configs(&call, Operation::DescribeConfigs, kind, name),
        image: &image,
        node_id: broker.config.node_id,
        settings,
        cluster_settings: kafka_names::cluster_settings(&image),
        topic_defaults: &live.topic_defaults,
        group_defaults: broker_group_config(&live.config),
    };
    let mut response = describer.response(&request);
    blocked_queues::report(&call, &blocked, &mut response);
    if call.version == 0 {
        response.results.iter_mut().for_each(mark_defaults);
    }
    call.respond(&response)
}

/// Sets `is_default` on the configs that a topic does not override, and on other configs that have their
/// built-in default. Version 0 has this flag instead of a config source.
fn mark_defaults(result: &mut DescribeConfigsResult<'_>) {
    let is_topic = result.resource_type == ConfigResourceType::Topic.wire();
    for config in &mut result.configs {
        config.is_default = match is_topic {
            true => config.config_source != ConfigSource::Topic.wire(),
            false => config.config_source == ConfigSource::Default.wire(),
        };
    }
}

/// The request's broker resources, or none if the client may not describe the cluster's configs. Statuses are
/// computed only for these, because that involves every shard and reads directories.
fn authorized_brokers<'r, 'a>(
    request: &'r DescribeConfigsRequest<'a>,
    is_authorized: bool,
) -> Vec<&'r DescribeConfigsResource<'a>> {
    let broker_type = ConfigResourceType::Broker.wire();
    request
        .resources
        .iter()
        .filter(|resource| is_authorized && resource.resource_type == broker_type)
        .collect()
}

/// Whether a resource names a pseudo-config that reports broker status. These are returned only on explicit
/// request.
fn requests_status(brokers: &[&DescribeConfigsResource<'_>], status: &str) -> bool {
    let mut names = brokers.iter().filter_map(|resource| resource.configuration_keys.as_ref()).flatten();
    names.any(|name| name == status)
}

/// The inputs for building a response.
struct ConfigDescriber<'a> {
    /// Authorizes describing a resource, given its type and name.
    authorize: &'a dyn Fn(i8, &str) -> Result<(), ErrorCode>,
    image: &'a MetadataImage,
    node_id: i32,
    /// This broker's settings and the requested pseudo-configs, if there is an authorized broker resource.
    settings: Vec<BrokerSetting>,
    /// The dynamic cluster-wide defaults.
    cluster_settings: Vec<BrokerSetting>,
    topic_defaults: &'a TopicDefaults,
    group_defaults: GroupCoordinatorConfig,
}

type Configs<'a> = Result<Vec<DescribeConfigsResourceResult<'a>>, (ErrorCode, Option<String>)>;

impl ConfigDescriber<'_> {
    /// Builds one result per distinct resource. Duplicates are dropped, so that a small request cannot
    /// produce a huge response.
    fn response<'a>(&'a self, request: &'a DescribeConfigsRequest<'_>) -> DescribeConfigsResponse<'a> {
        // As in Kafka, one resource of an unknown type fails the whole request.
        let is_unknown = |resource: &DescribeConfigsResource<'_>| {
            ConfigResourceType::from_wire(resource.resource_type).is_none()
        };
        if request.resources.iter().any(is_unknown) {
            return invalid_request_response(request);
        }
        let mut seen = HashSet::new();
        let resources = request.resources.iter();
        let results = resources
            .filter(|resource| seen.insert((resource.resource_type, resource.resource_name.as_ref())))
            .map(|resource| self.result(resource, request))
            .collect();
        DescribeConfigsResponse { results, ..Default::default() }
    }

    fn result<'a>(
        &'a self,
        resource: &'a DescribeConfigsResource<'_>,
        request: &DescribeConfigsRequest<'_>,
    ) -> DescribeConfigsResult<'a> {
        let name = resource.resource_name.as_ref();
        let options = DescribeOptions::new(resource, request);
        let allowed = (self.authorize)(resource.resource_type, name);
        let outcome = match ConfigResourceType::from_wire(resource.resource_type) {
            _ if let Err(denied) = allowed => Err((denied, None)),
            Some(ConfigResourceType::Topic) => self.topic(name, &options),
            Some(ConfigResourceType::Broker) => self.broker(name, &options),
            Some(ConfigResourceType::Group) => self.group(name, &options),
            Some(ConfigResourceType::BrokerLogger) => self.loggers(name, &options),
            Some(ConfigResourceType::ClientMetrics) => self.subscription(name, &options),
            None => Err((ErrorCode::INVALID_REQUEST, None)),
        };
        let (error, message, configs) = match outcome {
            Ok(configs) => (ErrorCode::NONE, None, configs),
            Err((error, message)) => (error, message, Vec::new()),
        };
        DescribeConfigsResult {
            error_code: error.code(),
            // Kafka never sends a null message here.
            error_message: Some(Cow::Owned(message.unwrap_or_default())),
            resource_type: resource.resource_type,
            resource_name: Cow::Borrowed(name),
            configs,
            ..Default::default()
        }
    }

    fn topic<'a>(&'a self, name: &str, options: &DescribeOptions<'_>) -> Configs<'a> {
        names::validate(name).map_err(|error| (error.code(), Some(error.to_string())))?;
        let topic = self.image.topic(name).ok_or((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None))?;
        let definitions = TOPIC_CONFIGS.iter().filter(|definition| options.includes(definition.name));
        Ok(definitions
            .map(|definition| topic_config(definition, &topic.configs, self.topic_defaults, options))
            .collect())
    }

    fn broker<'a>(&'a self, name: &str, options: &DescribeOptions<'_>) -> Configs<'a> {
        let id = self.node_id.to_string();
        let settings = match name {
            ALL_BROKERS => &self.cluster_settings,
            name if name == id => &self.settings,
            name => {
                let message = match name.parse::<i32>() {
                    Ok(_) => {
                        format!("Unexpected broker id, expected {id} or empty string, but received {name}")
                    }
                    Err(_) => format!("Broker id must be an integer, but it is: {name}"),
                };
                return Err((ErrorCode::INVALID_REQUEST, Some(message)));
            }
        };
        let settings = settings.iter().filter(|setting| options.includes(setting.name));
        Ok(settings.map(|setting| broker_config(setting, options)).collect())
    }

    fn loggers<'a>(&'a self, name: &str, options: &DescribeOptions<'_>) -> Configs<'a> {
        loggers::check_describe_name(name, self.node_id)
            .map_err(|text| (ErrorCode::INVALID_REQUEST, Some(text)))?;
        let levels = logging::levels().into_iter().filter(|(logger, _)| options.includes(logger));
        let config = |(logger, level): (String, &'static str)| DescribeConfigsResourceResult {
            name: Cow::Owned(logger),
            value: Some(Cow::Borrowed(level)),
            config_source: ConfigSource::BrokerLogger.wire(),
            config_type: loggers::CONFIG_TYPE,
            documentation: Some(Cow::Borrowed("")),
            ..Default::default()
        };
        Ok(levels.map(config).collect())
    }

    /// A subscription that does not exist has the default configs.
    fn subscription<'a>(&'a self, name: &str, options: &DescribeOptions<'_>) -> Configs<'a> {
        if name.is_empty() {
            let message = "Client metrics subscription name must not be empty".to_owned();
            return Err((ErrorCode::INVALID_REQUEST, Some(message)));
        }
        let overrides = self.image.resource_configs(ConfigResourceType::ClientMetrics, name);
        let config = |definition: &'static ConfigDefinition| match overrides.get(definition.name) {
            Some(value) => {
                config_result(definition, definition.normalize(value), ConfigSource::ClientMetrics, options)
            }
            None => config_result(definition, definition.default.to_owned(), ConfigSource::Default, options),
        };
        Ok(CLIENT_METRICS_CONFIGS
            .iter()
            .filter(|definition| options.includes(definition.name))
            .map(config)
            .collect())
    }

    /// Any group has configs, whether or not it exists.
    fn group<'a>(&'a self, name: &str, options: &DescribeOptions<'_>) -> Configs<'a> {
        if name.is_empty() {
            let message = "Group name must not be empty".to_owned();
            return Err((ErrorCode::INVALID_REQUEST, Some(message)));
        }
        let overrides = self.image.group_configs(name);
        let definitions = GROUP_CONFIGS.iter().filter(|definition| options.includes(definition.name));
        let describe = |definition: &'static ConfigDefinition| {
            let (value, source) = match overrides.get(definition.name) {
                Some(value) => (definition.normalize(value), ConfigSource::Group),
                None => self.group_default(definition),
            };
            config_result(definition, value, source, options)
        };
        Ok(definitions.map(describe).collect())
    }

    /// The default value of a group config, and its source.
    fn group_default(&self, definition: &ConfigDefinition) -> (String, ConfigSource) {
        let name = format!("group.{}", definition.name);
        let dynamic = |broker: &str, source| {
            let configs = self.image.resource_configs(coord::config::ConfigResourceType::Broker, broker);
            Some((configs.get(&name)?.as_str(), source))
        };
        let found = dynamic(&self.node_id.to_string(), ConfigSource::DynamicBroker)
            .or_else(|| dynamic("", ConfigSource::DynamicDefaultBroker));
        let value = group::default_value(definition, &self.group_defaults, found.map(|(value, _)| value));
        (value, found.map_or(ConfigSource::Default, |(_, source)| source))
    }
}

/// The configs and details requested for one resource.
struct DescribeOptions<'a> {
    /// `None` selects all configs.
    names: Option<HashSet<&'a str>>,
    synonyms: bool,
    documentation: bool,
}

impl<'a> DescribeOptions<'a> {
    fn new(resource: &'a DescribeConfigsResource<'_>, request: &DescribeConfigsRequest<'_>) -> Self {
        // An empty list also selects all configs.
        let names = resource.configuration_keys.as_ref().filter(|names| !names.is_empty());
        DescribeOptions {
            names: names.map(|names| names.iter().map(AsRef::as_ref).collect()),
            synonyms: request.include_synonyms,
            documentation: request.include_documentation,
        }
    }

    fn includes(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }
}

fn topic_config<'a>(
    definition: &'static ConfigDefinition,
    configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
    options: &DescribeOptions<'_>,
) -> DescribeConfigsResourceResult<'a> {
    let EffectiveConfig { value, source, synonyms } = effective_config(definition, configs, defaults);
    let synonyms = if options.synonyms { synonyms } else { Vec::new() };
    DescribeConfigsResourceResult {
        name: Cow::Borrowed(definition.name),
        value: Some(Cow::Owned(value)),
        config_source: source.wire(),
        synonyms: synonyms
            .into_iter()
            .map(|synonym| synonym_result(synonym.name, synonym.value, synonym.source))
            .collect(),
        config_type: definition.kind.wire(),
        documentation: options.documentation.then_some(Cow::Borrowed(definition.documentation)),
        ..Default::default()
    }
}

fn broker_config<'a>(
    setting: &'a BrokerSetting,
    options: &DescribeOptions<'_>,
) -> DescribeConfigsResourceResult<'a> {
    let synonym =
        |(source, value): &'a (ConfigSource, String)| synonym_result(setting.name, value.as_str(), *source);
    let synonyms = if options.synonyms { setting.values.iter().map(synonym).collect() } else { Vec::new() };
    DescribeConfigsResourceResult {
        name: Cow::Borrowed(setting.name),
        value: setting.value().map(Cow::Borrowed),
        read_only: !setting.is_dynamic,
        config_source: setting.source().wire(),
        synonyms,
        config_type: setting.kind.wire(),
        documentation: options.documentation.then_some(Cow::Borrowed(&setting.documentation)),
        ..Default::default()
    }
}

fn config_result<'a>(
    definition: &'static ConfigDefinition,
    value: String,
    source: ConfigSource,
    options: &DescribeOptions<'_>,
) -> DescribeConfigsResourceResult<'a> {
    // As in Kafka, the effective value is the only synonym.
    let synonym = options.synonyms.then(|| synonym_result(definition.name, value.clone(), source));
    DescribeConfigsResourceResult {
        name: Cow::Borrowed(definition.name),
        value: Some(Cow::Owned(value)),
        config_source: source.wire(),
        synonyms: synonym.into_iter().collect(),
        config_type: definition.kind.wire(),
        documentation: options.documentation.then_some(Cow::Borrowed(definition.documentation)),
        ..Default::default()
    }
}

fn synonym_result<'a>(
    name: impl Into<Cow<'a, str>>,
    value: impl Into<Cow<'a, str>>,
    source: ConfigSource,
) -> DescribeConfigsSynonym<'a> {
    DescribeConfigsSynonym {
        name: name.into(),
        value: Some(value.into()),
        source: source.wire(),
        ..Default::default()
    }
}

fn invalid_request_response<'a>(request: &'a DescribeConfigsRequest<'_>) -> DescribeConfigsResponse<'a> {
    let resources = request.resources.iter();
    let results = resources
        .map(|resource| DescribeConfigsResult {
            error_code: ErrorCode::INVALID_REQUEST.code(),
            error_message: Some(Cow::Borrowed(ErrorCode::INVALID_REQUEST.message())),
            resource_type: resource.resource_type,
            resource_name: Cow::Borrowed(&resource.resource_name),
            ..Default::default()
        })
        .collect();
    DescribeConfigsResponse { results, ..Default::default() }
}

#[cfg(test)]
mod tests;
