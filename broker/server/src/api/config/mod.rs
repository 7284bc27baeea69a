//! Requests that describe and alter configs. `configs` has the shared code; `loggers` handles BROKER_LOGGER
//! resources; `dead_letters` authorizes changes to a share group's dead-letter configs; `blocked_queues`
//! reports dead letters that cannot be written.

pub(crate) mod alter_configs;
mod blocked_queues;
pub(crate) mod configs;
mod dead_letters;
pub(crate) mod describe_configs;
pub(crate) mod incremental_alter_configs;
pub(crate) mod list_config_resources;
pub(crate) mod loggers;
