//! The topic configs to set on a copy, as the operator sees them. `coord::mirror::configs` selects them.

use std::collections::BTreeMap;

use coord::mirror::configs::{self, SourceConfig, TargetConfig};

use crate::client::ConfigEntry;

/// A config to set on a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigToCopy {
    pub name: String,
    /// The effective value in the source cluster.
    pub value: String,
    /// The config source that the source cluster reports, such as `default`.
    pub source: &'static str,
    /// The value that the copy would have otherwise; `None` if the target cluster does not know the config.
    pub replaces: Option<String>,
    /// The reason, if the target cluster rejects the config.
    pub rejection: Option<String>,
}

impl ConfigToCopy {
    /// Whether records could be lost or changed without this config.
    pub(crate) fn is_required(&self) -> bool {
        configs::is_required(&self.name)
    }

    /// The migration's action for this config, as a table cell.
    pub(crate) fn action(&self) -> String {
        match &self.rejection {
            None => "set".to_owned(),
            Some(reason) if self.is_required() => format!("fail: {reason}"),
            Some(reason) => format!("skip: {reason}"),
        }
    }

    /// [`ConfigToCopy::action`] as the value of the JSON field `todo`, whose prefixes are stable.
    pub(crate) fn json_action(&self) -> String {
        match &self.rejection {
            None => "set".to_owned(),
            Some(reason) if self.is_required() => format!("refuse the topic: {reason}"),
            Some(reason) => format!("leave out: {reason}"),
        }
    }
}

/// Returns the source topic's configs to set on a copy that has, or would have, the `current` ones.
pub(crate) fn to_copy(
    source_configs: &[ConfigEntry],
    current: &BTreeMap<String, TargetConfig>,
) -> Vec<ConfigToCopy> {
    let selected = source_configs.iter().filter_map(|entry| {
        let (name, value, current) = (entry.name.clone(), entry.value.clone(), current.get(&entry.name));
        let config =
            SourceConfig { name, value, is_override: entry.is_override, is_default: !entry.is_set() };
        Some(ConfigToCopy {
            value: configs::value_to_set(&config, current)?.to_owned(),
            name: config.name,
            source: entry.source,
            replaces: current.map(|current| current.value.clone()),
            rejection: None,
        })
    });
    selected.collect()
}
