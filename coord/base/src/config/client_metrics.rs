//! The configs of a client metrics subscription (KIP-714).

use super::definition::{ConfigDefinition, ConfigType, Importance, Support, Valid};

/// The push interval.
pub const INTERVAL_MS: &str = "interval.ms";
/// Selects the clients that the subscription applies to.
pub const MATCH: &str = "match";
/// Selects the metrics that clients push.
pub const METRICS: &str = "metrics";

/// The definitions, sorted by name.
pub static CLIENT_METRICS_CONFIGS: &[ConfigDefinition] = &[
    row(
        INTERVAL_MS,
        ConfigType::Int,
        "300000",
        "The interval at which clients push metrics, from 100 to 3600000.",
    ),
    row(
        MATCH,
        ConfigType::List,
        "",
        "SELECTOR=REGEX pairs, all of which a client must match. An empty list matches every client.",
    ),
    row(METRICS, ConfigType::List, "", "Prefixes of the names of the requested metrics, or * for all."),
];

const fn row(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    documentation: &'static str,
) -> ConfigDefinition {
    let (valid, importance, support) = (Valid::Any, Importance::Medium, Support::Works);
    ConfigDefinition { name, kind, default, valid, importance, synonyms: &[], support, documentation }
}

/// Looks up a definition by name.
pub fn client_metrics_config(name: &str) -> Option<&'static ConfigDefinition> {
    CLIENT_METRICS_CONFIGS.iter().find(|definition| definition.name == name)
}
