//! Config definitions: names, types, defaults, ranges, documentation, and whether this broker supports them.
//!
//! - [`definition`]: the definition of one config ([`ConfigDefinition`]);
//! - [`topic`]: the definitions and the validation of topic configs;
//! - [`defaults`]: broker-level defaults of topic configs (`log.retention.hours`);
//! - [`broker`]: dynamic broker configs;
//! - [`group`]: group configs;
//! - [`client_metrics`], [`subscription`]: the configs of a client metrics subscription, and their parsed
//!   form;
//! - [`mod@format`]: the configs that require format version 2;
//! - [`resource`]: the resource types that have configs;
//! - [`throttle`]: replication throttles;
//! - `validation`: the topic configs of schema validation;
//! - [`resolve`]: the effective values of a topic's configs, with their sources;
//! - `log_config`: the same values as storage's typed `LogConfig`.
//!
//! A topic config is either honored or rejected when it is set: none is silently ignored.

pub mod broker;
pub mod client_metrics;
pub mod defaults;
pub mod definition;
pub mod format;
pub mod group;
pub mod log_config;
pub mod resolve;
pub mod resource;
pub mod subscription;
pub mod throttle;
pub mod topic;
mod validation;

pub use defaults::TopicDefaults;
pub use definition::{
    ConfigDefinition, ConfigType, Importance, ServerSynonym, Support, Validator, is_true, list_elements,
};
pub use log_config::{
    ConversionConfig, ReplicationConfig, conversion_config, log_config, replication_config,
};
pub use resolve::{ConfigSource, EffectiveConfig, Synonym, effective_config};
pub use resource::ConfigResourceType;
pub use topic::{
    MIGRATION_SOURCE, MIRROR_ROLE, ROLE_COPY, ROLE_DIVERGED, ROLE_FENCED, TOPIC_CONFIGS, topic_config,
    validate_topic_configs,
};
pub use validation::{SchemaValidation, SubjectStrategy};
