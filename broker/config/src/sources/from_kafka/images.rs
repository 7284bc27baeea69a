//! Emulates the start scripts of Kafka's container images, which locate keystores, create topics and set the
//! cluster id.

use std::path::Path;

use protocol::properties;

use super::{DEFAULT_PORT, KafkaTranslation, RawSetting, has_data, rejected};
use crate::settings::Config;
use crate::settings::listeners::Listener;
use crate::settings::lists::{InitialTopic, List};
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;
use crate::values::Value;

/// The directory of the `*_FILENAME` and `*_CREDENTIALS` files in confluentinc/cp-kafka and apache/kafka.
const SECRETS_DIR: &str = "/etc/kafka/secrets";
/// The configuration directories of bitnami/kafka.
const BITNAMI_DIRS: [&str; 2] = ["/opt/bitnami/kafka/config", "/bitnami/kafka/config"];

pub(super) const BITNAMI_DEFAULT: &str = "the default of bitnami/kafka";

/// Finds a file in the configuration directories of bitnami/kafka.
pub(super) fn bitnami_file(name: &str) -> Option<String> {
    BITNAMI_DIRS.iter().map(|dir| format!("{dir}/{name}")).find(|path| Path::new(path).exists())
}

impl KafkaTranslation {
    /// Locates the keystore, the truststore and their passwords for a broker with a TLS listener. Explicit
    /// settings take precedence.
    pub(super) fn finalize_stores(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        for store in ["keystore", "truststore", "key"] {
            if let Some(raw) = self.value(&format!("ssl_{store}_filename")) {
                let path = format!("{SECRETS_DIR}/{}", self.resolved(raw)?);
                merged.apply_default(&raw.origin, &format!("ssl_{store}_location"), &path)?;
            }
            let setting = format!("ssl_{store}_password");
            let Some(raw) =
                self.value(&format!("ssl_{store}_credentials")).filter(|_| !merged.is_explicit(&setting))
            else {
                continue;
            };
            let path = format!("{SECRETS_DIR}/{}", self.resolved(raw)?);
            match std::fs::read(&path) {
                Ok(bytes) => merged.apply(&raw.origin, &setting, properties::decode(&bytes).trim())?,
                // If the store needs the password, loading it reports the error.
                Err(error) => self.warnings.push(format!("{}: cannot read {path}: {error}", raw.origin)),
            }
        }
        if let Some(raw) = self.value("certificate_password") {
            for setting in ["ssl_keystore_password", "ssl_truststore_password"] {
                merged.apply_default(&raw.origin, setting, self.resolved(raw)?)?;
            }
        }
        if let Some(raw) = self.value("tls_truststore_file") {
            merged.apply_default(&raw.origin, "ssl_truststore_location", self.resolved(raw)?)?;
        }
        self.finalize_bitnami_stores(merged)
    }

    fn finalize_bitnami_stores(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let is_pem = self.value("tls_type").is_some_and(|raw| raw.value.eq_ignore_ascii_case("PEM"));
        let store =
            |name| bitnami_file(&format!("certs/kafka.{name}.{}", if is_pem { "pem" } else { "jks" }));
        let Some(keystore) = store("keystore").filter(|_| merged.config.ssl_keystore_key.is_none()) else {
            return Ok(());
        };
        if merged.config.ssl_keystore_location.is_some() && is_pem {
            return Ok(());
        }
        merged.apply_default(BITNAMI_DEFAULT, "ssl_keystore_location", &keystore)?;
        let key = bitnami_file("certs/kafka.keystore.key").filter(|_| is_pem);
        for (setting, path) in [("ssl_key_location", key), ("ssl_truststore_location", store("truststore"))] {
            path.map_or(Ok(()), |path| merged.apply_default(BITNAMI_DEFAULT, setting, &path))?;
        }
        if !merged.is_explicit("ssl_client_auth") {
            merged.apply(BITNAMI_DEFAULT, "ssl_client_auth", "required")?;
            self.client_auth_origin = merged.origins.get("ssl_client_auth").cloned();
        }
        Ok(())
    }

    /// Applies the initial topics and the cluster id. Invalid values only cause warnings, because Kafka and
    /// earlier releases start despite them.
    pub(super) fn translate_image_variables(&mut self, is_full_config: bool, merged: &mut MergedConfig) {
        let mut outcomes = Vec::new();
        if let Some(raw) = self.value("create_topics") {
            let list = raw.value.trim_matches(['"', '\'']);
            let list = match self.settings.get("create_topics_separator").map(|raw| raw.value.as_str()) {
                None | Some(",") => list.to_owned(),
                Some("" | "$'\\n'" | "$'\n'") => list.replace(',', "+").replace(char::is_whitespace, ","),
                Some(separator) => list.replace(',', "+").replace(separator, ","),
            };
            // The image creates each topic separately, and reads four fields.
            let entries = list
                .split(',')
                .map(|entry| entry.match_indices(':').nth(3).map_or(entry, |(end, _)| &entry[..end]));
            let (valid, invalid): (Vec<_>, Vec<_>) =
                entries.partition(|entry| List::<InitialTopic>::read(entry).is_ok());
            let mut apply = |list: &str| merged.apply(&raw.origin, "create_topics", list);
            match self.resolved(raw) {
                Ok(_) => {
                    outcomes.extend(invalid.into_iter().chain([valid.join(",").as_str()]).map(&mut apply))
                }
                Err(error) => outcomes.push(Err(error)),
            }
        }
        let prefixed = self
            .value("cluster_id")
            .or(self.value("kraft_cluster_id"))
            .map(|raw| (raw.origin.as_str(), &raw.value));
        let unprefixed = self.environment.get("CLUSTER_ID").filter(|_| is_full_config);
        if let Some((origin, id)) = prefixed.or(unprefixed.map(|id| ("environment variable CLUSTER_ID", id)))
        {
            outcomes.push(merged.apply(origin, "cluster_id", id.trim_matches(['"', '\''])));
        }
        self.warnings.extend(
            outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error}; it is ignored")),
        );
        // Debezium's image reads it, but the name is too general to change the id of an existing node.
        let has_id = self.value("node_id").or(self.value("broker_id")).is_some();
        if is_full_config && !has_id && self.environment.contains_key("NODE_ID") {
            self.warnings.push("NODE_ID is ignored; on a new node, rename it to KAFKA_NODE_ID".to_owned());
        }
        for (command, variable) in
            [("HOSTNAME", "ADVERTISED_LISTENERS"), ("PORT", "ADVERTISED_LISTENERS"), ("RACK", "BROKER_RACK")]
        {
            if self.environment.contains_key(&format!("{command}_COMMAND")) {
                self.warnings.push(format!("{command}_COMMAND is ignored, because the broker runs no commands; put its result in KAFKA_{variable}"));
            }
        }
    }

    /// Older versions of wurstmeister/kafka derive one listener from `KAFKA_ADVERTISED_PROTOCOL_NAME` and one
    /// from `KAFKA_PROTOCOL_NAME`.
    pub(super) fn translate_protocol_names(&mut self) {
        if self.value("listeners").is_some()
            || self.unresolved.keys().any(|name| name.ends_with("port") || name.ends_with("host_name"))
        {
            return;
        }
        for prefix in ["advertised_", ""] {
            let Some(name) = self.value(&format!("{prefix}protocol_name")).cloned() else { continue };
            let [host, port] = ["host_name", "port"]
                .map(|part| self.settings.remove(&format!("{prefix}{part}")).map(|raw| raw.value));
            for (setting, host) in [("listeners", None), ("advertised_listeners", host)] {
                let entry = format!(
                    "{}://{}:{}",
                    name.value,
                    host.unwrap_or_default(),
                    port.as_deref().unwrap_or(DEFAULT_PORT)
                );
                let entries =
                    self.value(setting).map_or(entry.clone(), |earlier| format!("{},{entry}", earlier.value));
                self.settings.insert(setting.to_owned(), RawSetting::new(&name.origin, setting, &entries));
            }
        }
    }

    /// Without the command's result, a new broker would advertise an address that clients cannot reach.
    pub(super) fn check_hostname_command(
        &self,
        listeners: &[Listener],
        config: &Config,
    ) -> Result<(), ConfigError> {
        let is_needed = self.environment.get("HOSTNAME_COMMAND").is_some_and(|command| !command.is_empty())
            && listeners.iter().all(|listener| listener.advertise.is_none());
        if !is_needed || has_data(config) {
            return Ok(());
        }
        let raw = RawSetting::new("the environment", "HOSTNAME_COMMAND", "");
        Err(rejected(&raw, "the broker runs no commands; put its result in KAFKA_ADVERTISED_HOST_NAME"))
    }

    /// `KAFKA_INITIAL_CONTROLLERS` of bitnami/kafka: voters, each followed by a directory id.
    pub(super) fn translate_initial_controllers(&self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let Some(raw) = self.value("initial_controllers") else { return Ok(()) };
        let voters: Option<Vec<_>> =
            raw.value.split(',').map(|voter| Some(voter.rsplit_once(':')?.0)).collect();
        let voters = voters.ok_or_else(|| rejected(raw, "expected a list of ID@HOST:PORT:DIRECTORY_ID"))?;
        merged.apply(&raw.origin, "controller_quorum_voters", &voters.join(","))
    }
}
