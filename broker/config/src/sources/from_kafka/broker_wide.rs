//! SASL settings that Kafka has for each listener and mechanism, and this broker only once. They apply if all
//! listeners agree.

use std::collections::BTreeSet;

use protocol::sasl::bearer;

use super::{KafkaTranslation, ranges, rejected};
use crate::settings::listeners::Listener;
use crate::settings::names::{canonical, find};
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;

const REAUTH: &str = "connections_max_reauth_ms";

/// The broker-wide setting that the per-listener setting `name` corresponds to.
pub(super) fn setting_of(name: &str) -> Option<&'static str> {
    let key = name.strip_prefix("listener_name_")?;
    let start = key.rfind(REAUTH).or(key.rfind("sasl_oauthbearer_"))?;
    find(&key[start..]).map(|setting| setting.name)
}

impl KafkaTranslation {
    pub(super) fn finalize_broker_wide(
        &mut self,
        listeners: &[Listener],
        merged: &mut MergedConfig,
    ) -> Vec<ConfigError> {
        let controllers = self.controller_listeners();
        let client_settings = self.settings.values().filter(|raw| !raw.belongs_to_listener(&controllers));
        let (mut problems, mut warnings) = (Vec::new(), Vec::new());
        for (raw, setting) in client_settings.filter_map(|raw| Some((raw, setting_of(&raw.name)?))) {
            let mut values = BTreeSet::new();
            for Listener { name, .. } in listeners.iter().filter(|listener| listener.protocol.has_sasl()) {
                let Ok(config) = merged.config.for_listener(name) else { continue };
                let affected = config
                    .sasl_enabled_mechanisms
                    .0
                    .iter()
                    .filter(|mechanism| setting == REAUTH || *mechanism == bearer::NAME);
                values.extend(affected.map(|mechanism| self.effective_value(name, mechanism, setting)));
            }
            let outcome = self.resolved(raw).and_then(|value| match values == BTreeSet::from([Some(value)]) {
                true => {
                    let (value, warning) = ranges::supported_value(setting, raw);
                    warnings.extend(warning);
                    merged.apply(&raw.origin, setting, &value)
                }
                false => {
                    let name = setting.replace('_', ".");
                    Err(rejected(raw, &format!("it must be the same for all SASL listeners and mechanisms; replace it with {name}={value}")))
                }
            });
            problems.extend(outcome.err());
        }
        self.warnings.extend(warnings);
        problems
    }

    fn effective_value(&self, listener: &str, mechanism: &str, setting: &str) -> Option<&str> {
        let prefixes = [
            format!("listener_name_{listener}_{mechanism}_"),
            format!("listener_name_{listener}_"),
            String::new(),
        ];
        prefixes.into_iter().find_map(|prefix| {
            let name = canonical(&(prefix + setting));
            self.settings.values().find(|raw| canonical(&raw.name) == name).map(|raw| raw.value.as_str())
        })
    }
}
