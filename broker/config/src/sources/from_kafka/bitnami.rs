//! Variables that mean something else to bitnami/kafka than to the other images.

use std::ffi::OsString;

use protocol::properties;

use super::{KafkaTranslation, RawSetting, has_data, is_translated, matches, quorum, rejected};
use crate::settings::Config;
use crate::settings::names::find;
use crate::sources::ConfigError;
use crate::sources::merged::topic_default;

/// With this file, the image ignores the variables for Kafka's settings.
pub(crate) const MOUNTED_FILE: &str = "/bitnami/kafka/config/server.properties";

/// Former names and current ones, without `KAFKA_`.
const RENAMED: [(&str, &str); 5] = [
    ("BROKER_PASSWORD", "CLIENT_PASSWORD"),
    ("BROKER_USER", "CLIENT_USER"),
    ("LOGS_DIRS", "LOG_DIRS"),
    ("MAX_MESSAGE_BYTES", "MESSAGE_MAX_BYTES"),
    ("SEGMENT_BYTES", "LOG_SEGMENT_BYTES"),
];

/// Variables whose value may be in the file that `NAME_FILE` names.
const SECRETS: [&str; 5] = [
    "CERTIFICATE_PASSWORD",
    "CLIENT_PASSWORDS",
    "CLIENT_USERS",
    "INTER_BROKER_PASSWORD",
    "INTER_BROKER_USER",
];

/// Settings that delete data or grant access, and that the image reads only with `CFG_`.
const RISKY_WITHOUT_PREFIX: [&str; 7] = [
    "allow.everyone.if.no.acl.found",
    "log.cleanup.policy",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.minutes",
    "super.users",
    "unclean.leader.election.enable",
];

fn is_bitnami_variable(variable: &str) -> bool {
    variable.starts_with("KAFKA_CFG_")
}

/// Replaces former names, and reads secrets from files. A broker that `has_data` keeps its directory.
pub(crate) fn normalize(environment: &mut [(String, OsString)], has_data: bool) -> Result<(), ConfigError> {
    let names: Vec<_> = environment.iter().map(|(name, _)| name.clone()).collect();
    if !names.iter().any(|name| is_bitnami_variable(name)) {
        return Ok(());
    }
    let is_set =
        |key: &str| ["KAFKA_", "KAFKA_CFG_"].iter().any(|prefix| names.contains(&format!("{prefix}{key}")));
    for (name, value) in environment.iter_mut().filter(|(_, value)| !value.is_empty()) {
        let Some(key) = name.strip_prefix("KAFKA_").filter(|key| !has_data || *key != "LOGS_DIRS") else {
            continue;
        };
        if let Some((_, current)) =
            RENAMED.iter().find(|(former, current)| *former == key && !is_set(current))
        {
            *name = format!("KAFKA_{current}");
        } else if let Some(secret) = key.strip_suffix("_FILE").filter(|key| SECRETS.contains(key)) {
            let reject = |reason: String| rejected(&RawSetting::new("the environment", name, ""), &reason);
            if is_set(secret) {
                return Err(reject(format!("KAFKA_{secret} is set too; remove one of them")));
            }
            let bytes = std::fs::read(&*value)
                .map_err(|error| reject(format!("cannot read {}: {error}", value.display())))?;
            (*name, *value) = (format!("KAFKA_{secret}"), properties::decode(&bytes).trim().into());
        }
    }
    Ok(())
}

/// The variables that would override or add a Kafka setting when the [`MOUNTED_FILE`] is used.
pub(crate) fn overriding_variables(file: &[RawSetting], variables: &[RawSetting]) -> Vec<RawSetting> {
    let overrides = |variable: &&RawSetting| {
        let name = variable.name.as_str();
        match file.iter().rfind(|line| line.name == name) {
            Some(line) => line.value != variable.value,
            None if is_translated(name) => false,
            None => {
                topic_default(name).is_some()
                    || find(name).is_some_and(|setting| setting.kafka_name.is_some())
            }
        }
    };
    variables.iter().filter(overrides).cloned().collect()
}

impl KafkaTranslation {
    /// Some versions of the image default `controller.listener.names`. That listener must not serve clients.
    pub(super) fn default_controller_listener(&mut self) {
        const NAME: &str = "CONTROLLER";
        let has_controller =
            |raw: &&RawSetting| quorum::without_listeners(&raw.value, &[NAME.to_owned()]) != raw.value;
        if self.value("controller_listener_names").or(self.value("zookeeper_connect")).is_none()
            && self.value("advertised_listeners").filter(has_controller).is_none()
            && let Some(listeners) = self.value("listeners").filter(has_controller)
        {
            let raw = RawSetting::new(&listeners.origin, "controller.listener.names", NAME);
            self.settings.insert(raw.name.clone(), raw);
        }
    }

    /// The original image is unknown, so the operator decides on variables that only some images apply.
    pub(crate) fn check_ambiguous_variables(
        &mut self,
        overriding: &[RawSetting],
        config: &Config,
    ) -> Vec<ConfigError> {
        // Our `kafka-server-start` passes `--override` in `KAFKA_CFG_` variables.
        if self.environment.contains_key("IMAGE_HAS_OVERRIDES") {
            return Vec::new();
        }
        let mounted_file_reason = format!(
            "bitnami/kafka ignores it because of {MOUNTED_FILE}; remove it, or move it into that file"
        );
        let mut ambiguous: Vec<_> =
            overriding.iter().map(|raw| (raw.clone(), mounted_file_reason.clone())).collect();
        if let Some(prefixed) = self.environment.keys().filter(|name| is_bitnami_variable(name)).min() {
            let is_risky = |raw: &&RawSetting| {
                raw.is_plain_variable() && !raw.value.is_empty() && matches(&RISKY_WITHOUT_PREFIX, &raw.name)
            };
            ambiguous.extend(self.settings.values().filter(is_risky).map(|raw| {
                let reason = format!("bitnami/kafka ignores it, but other images apply it; remove it, or rename it to KAFKA_CFG_{}. If the variables are not for bitnami/kafka, remove CFG_ from {prefixed} and any others", raw.original_name);
                (raw.clone(), reason)
            }));
        }
        ambiguous
            .iter()
            .filter_map(|(raw, reason)| self.reject_or_warn(raw, reason, has_data(config)).err())
            .collect()
    }
}
