//! SASL settings that Kafka has for each listener and mechanism, and this broker only once. They apply if all
//! listeners agree.

use std::collections::BTreeSet;

use protocol::sasl::bearer;

use super::{FromKafka, refused};
use crate::settings::listeners::Listener;
use crate::settings::names::{canonical, find};
use crate::sources::ConfigError;
use crate::sources::merged::Merged;

const REAUTH: &str = "connections_max_reauth_ms";

/// The broker-wide setting that the per-listener setting `name` corresponds to.
pub(super) fn setting_of(name: &str) -> Option<&'static str> {
    let own = name.strip_prefix("listener_name_")?;
    let start = own.rfind(REAUTH).or(own.rfind("sasl_oauthbearer_"))?;
    find(&own[start..]).map(|setting| setting.name)
}

impl FromKafka {
    pub(super) fn settle_broker_wide(&self, listeners: &[Listener], merged: &mut Merged) -> Vec<ConfigError> {
        let controllers = self.controller_listeners();
        let of_clients = self.settings.values().filter(|given| !given.is_of_listener(&controllers));
        let mut problems = Vec::new();
        for (given, setting) in of_clients.filter_map(|given| Some((given, setting_of(&given.name)?))) {
            let mut values = BTreeSet::new();
            for Listener { name, .. } in listeners.iter().filter(|listener| listener.protocol.has_sasl()) {
                let Ok(own) = merged.config.for_listener(name) else { continue };
                let affected = own
                    .sasl_enabled_mechanisms
                    .0
                    .iter()
                    .filter(|mechanism| setting == REAUTH || *mechanism == bearer::NAME);
                values.extend(affected.map(|mechanism| self.effective_value(name, mechanism, setting)));
            }
            let outcome = self.resolved(given).and_then(|value| match values == BTreeSet::from([Some(value)]) {
                true => merged.apply(&given.origin, setting, value),
                false => {
                    let name = setting.replace('_', ".");
                    Err(refused(given, &format!("it must be the same for all SASL listeners and mechanisms; replace it with {name}={value}")))
                }
            });
            problems.extend(outcome.err());
        }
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
            self.settings
                .values()
                .find(|given| canonical(&given.name) == name)
                .map(|given| given.value.as_str())
        })
    }
}
