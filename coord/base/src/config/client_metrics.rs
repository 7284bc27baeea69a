//! The configs of a client metrics subscription (KIP-714).

use super::definition::{ConfigDefinition, ConfigType, Importance, Support, Validator};

/// The push interval.
pub const INTERVAL_MS: &str = "interval.ms";
/// Selects the clients that the subscription applies to.
pub const MATCH: &str = "match";
/// Selects the metrics that clients push.
pub const METRICS: &str = "metrics";

/// The definitions, sorted by name.
pub static CLIENT_METRICS_CONFIGS: &[ConfigDefinition] = &[
    define(
        INTERVAL_MS,
        ConfigType::Int,
        "300000",
        "The interval at which clients push metrics, from 100 to 3600000.",
    ),
    define(
        MATCH,
        ConfigType::List,
        "",
        "SELECTOR=REGEX pairs, all of which a client must match. An empty list matches every client.",
    ),
    define(METRICS, ConfigType::List, "", "Prefixes of the names of the requested metrics, or * for all."),
];

const fn define(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    documentation: &'static str,
) -> ConfigDefinition {
    let (validator, importance, support) = (Validator::Any, Importance::Medium, Support::Full);
    ConfigDefinition { name, kind, default, validator, importance, synonyms: &[], support, documentation }
}

/// Looks up a definition by name.
pub fn client_metrics_config(name: &str) -> Option<&'static ConfigDefinition> {
    CLIENT_METRICS_CONFIGS.iter().find(|definition| definition.name == name)
}
