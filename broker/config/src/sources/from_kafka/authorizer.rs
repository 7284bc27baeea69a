//! The meaning of a missing `authorizer.class.name`.
//!
//! In Kafka, it gives every client full access. Release 0.2.0 enforced ACLs as soon as clients authenticated,
//! and an upgrade must not remove that protection. So Kafka's meaning applies only with credentials that
//! 0.2.0 could not use. Other newer settings do not count: adding a data directory must not disable ACLs.

use protocol::properties;

use super::images::BITNAMI_DEFAULT;
use super::security::AUTHORIZER;
use super::{KAFKA_DEFAULT, KafkaTranslation, RawSetting, matches, variables};
use crate::settings::Config;
use crate::settings::listeners::Listener;
use crate::settings::security::ClientAuth;
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

impl KafkaTranslation {
    /// The settings that release 0.2.0 read too.
    fn legacy_settings(&self) -> impl Iterator<Item = &RawSetting> {
        let read_variables = self.settings.values().any(variables::is_specific_to_brokers);
        self.settings
            .values()
            .filter(move |raw| !raw.value.is_empty() && (read_variables || !raw.is_variable()))
    }

    /// Whether release 0.2.0 rejected these settings on a broker with a SASL listener. It checked the values
    /// without applying config providers.
    pub(super) fn has_new_sasl_settings(&self) -> bool {
        self.legacy_settings().any(|RawSetting { name, value, .. }| match name.as_str() {
            "client_users" | "client_passwords" => true,
            "opts" => value.contains("java.security.auth.login.config"),
            _ => {
                matches(&["sasl.jaas.config"], name)
                    && value.split_whitespace().any(|word| word.starts_with("user_"))
            }
        })
    }

    /// Whether release 0.2.0 rejected, or could not find or read, the stores of a TLS listener.
    pub(super) fn has_new_stores(&self, listeners: &[Listener], merged: &MergedConfig) -> bool {
        const TYPES: [&str; 3] = ["ssl.keystore.type", "ssl.truststore.type", "tls.type"];
        const SOURCES: [&str; 5] = [
            "ssl.keystore.filename",
            "ssl.truststore.filename",
            "ssl.keystore.key",
            "ssl.keystore.certificate.chain",
            "ssl.truststore.certificates",
        ];
        let is_rejected = |raw: &RawSetting| {
            matches(&SOURCES, &raw.name)
                || matches(&TYPES, &raw.name) && !raw.value.eq_ignore_ascii_case("PEM")
        };
        let mut secured = listeners.iter().filter(|listener| listener.protocol.has_tls());
        self.legacy_settings().any(is_rejected)
            || merged.origins.get("ssl_keystore_location").is_some_and(|origin| origin == BITNAMI_DEFAULT)
            || secured.any(|listener| {
                merged.config.for_listener(&listener.name).is_ok_and(|config| uses_new_store_format(&config))
            })
    }

    /// Whether Kafka's meaning applies where it differs from that of release 0.2.0. With
    /// `bootstrap.users.file`, the configuration is written for this broker.
    pub(super) fn follows_kafka(&self, config: &Config) -> bool {
        self.has_new_credentials && config.bootstrap_users_file.is_none()
    }

    pub(super) fn finalize_authorizer(&mut self, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        if !self.is_in_use
            || !merged.config.authenticates_clients()
            || merged.origins.contains_key(AUTHORIZER)
        {
            return Ok(());
        }
        let [open, enforcing] =
            ["", STANDARD_AUTHORIZER].map(|class| self.format_assignment("authorizer.class.name", class));
        if !self.follows_kafka(&merged.config) {
            self.warnings.push(format!(
                "authorizer.class.name is not set. Kafka would give every client full access, but ACLs are enforced, as in release 0.2.0. For Kafka's \
                 meaning, add {open} (an empty value); to keep ACLs without this warning, add {enforcing}"
            ));
            return Ok(());
        }
        self.warnings.push(format!(
            "authorizer.class.name is not set, so as in Kafka every client that can connect has full access; to enforce ACLs, set {enforcing} and super.users"
        ));
        merged.apply(KAFKA_DEFAULT, AUTHORIZER, "")
    }
}

/// Whether a listener with these settings has a Java store or an encrypted key.
fn uses_new_store_format(config: &Config) -> bool {
    let paths = [&config.ssl_keystore_location, &config.ssl_key_location, &config.ssl_truststore_location];
    let texts = paths.map(|path| Some(properties::decode(&std::fs::read(path.as_ref()?).ok()?)));
    let [keystore, key, truststore] = texts.each_ref().map(Option::as_deref);
    let is_java_store = |text: &str| !text.contains("-----BEGIN ");
    let is_encrypted =
        |text: &str| text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");
    // Release 0.2.0 did not open the truststore without client certificates.
    let is_truststore_used = config.ssl_client_auth != ClientAuth::None;
    keystore.is_some_and(is_java_store)
        || key.or(keystore).is_some_and(is_encrypted)
        || is_truststore_used && truststore.is_some_and(is_java_store)
}
