//! The users and Kerberos keytabs of SASL listeners.
//!
//! For each listener and mechanism, the first of these that exists applies:
//!
//! 1. `listener.name.LISTENER.MECHANISM.sasl.jaas.config`;
//! 2. the section `LISTENER.KafkaServer` of the JAAS file, or else `KafkaServer`;
//! 3. the variables of bitnami/kafka;
//! 4. `sasl.jaas.config` without a mechanism, with which alone Kafka does not start.

use std::collections::BTreeMap;

use protocol::jaas::{self, LoginModule};
use protocol::properties;
use protocol::sasl::{bearer, plain};

use super::images::bitnami_file;
use super::security::AUTHORIZER;
use super::{FromKafka, Given, KAFKAS_DEFAULT, placeholders, refused};
use crate::settings::Config;
use crate::settings::listeners::{Listener, ZOOKEEPER_LISTENER, listener_key};
use crate::settings::names::canonical;
use crate::settings::secrets::Users;
use crate::sources::ConfigError;
use crate::sources::merged::Merged;

pub(super) const JAAS_CONFIG: &str = "sasl_jaas_config";
/// Variables with JVM options.
const JVM_OPTIONS: [&str; 5] =
    ["KAFKA_OPTS", "EXTRA_ARGS", "KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "JAVA_TOOL_OPTIONS"];

#[derive(Default)]
struct JaasFile {
    path: String,
    sections: BTreeMap<String, Vec<LoginModule>>,
}

/// Login modules, and where they come from.
type Found = Option<(String, Vec<LoginModule>)>;

impl FromKafka {
    /// For a broker with a SASL listener.
    pub(super) fn settle_logins(
        &mut self,
        listeners: &[Listener],
        merged: &mut Merged,
    ) -> Result<(), ConfigError> {
        let file = self.jaas_file(merged)?;
        let mut scram_users = String::new();
        for listener in listeners.iter().filter(|listener| listener.protocol.has_sasl()) {
            let own = merged.config.for_listener(&listener.name).map_err(ConfigError::Contradiction)?;
            for mechanism in &own.sasl_enabled_mechanisms.0 {
                let Some((origin, modules)) = self.modules(&listener.name, mechanism, &file)? else {
                    continue;
                };
                self.has_login_module = true;
                // This broker's own settings take precedence.
                let mut set = |setting: &str, value: &str| match merged.is_given(setting) {
                    true => Ok(()),
                    false => merged.apply_default(
                        &origin,
                        &format!("listener_name_{}", listener_key(&listener.name, setting)),
                        value,
                    ),
                };
                let of_class = |class: &'static str| {
                    modules
                        .iter()
                        .filter(move |module| module.class.is_empty() || module.class.ends_with(class))
                };
                if mechanism == plain::NAME {
                    let users = Users::text_of(of_class(".PlainLoginModule").flat_map(LoginModule::users));
                    if !users.is_empty() {
                        set(JAAS_CONFIG, &users)?;
                        set("sasl_plain_without_tls", "true")?;
                        self.has_own_users = true;
                    }
                } else if mechanism == broker_kerberos::NAME {
                    let Some(module) =
                        of_class(".Krb5LoginModule").find(|module| module.option("keyTab").is_some())
                    else {
                        continue;
                    };
                    for (option, setting) in
                        [("keyTab", "keytab"), ("principal", "principal"), ("serviceName", "service_name")]
                    {
                        let value = module
                            .option(option)
                            .filter(|value| *value != "*")
                            .map(jaas::without_file_scheme);
                        value.map_or(Ok(()), |value| set(&format!("sasl_kerberos_{setting}"), value))?;
                    }
                    self.has_own_users = true;
                } else if mechanism == bearer::NAME {
                    // The setting would also allow PLAIN.
                    let has_plain = own.sasl_enabled_mechanisms.0.iter().any(|name| name == plain::NAME);
                    if !has_plain && of_class(".OAuthBearerLoginModule").next().is_some() {
                        set("sasl_plain_without_tls", "true")?;
                    }
                } else if mechanism.starts_with("SCRAM-") {
                    // A Kafka cluster works only once its brokers' own user exists. It ignores `user_NAME` in a ScramLoginModule.
                    for module in of_class(".ScramLoginModule") {
                        let listed = module.users().filter(|_| module.class.is_empty());
                        scram_users += &Users::text_of(
                            module
                                .option("username")
                                .zip(module.option("password"))
                                .into_iter()
                                .chain(listed),
                        );
                    }
                }
            }
        }
        if !scram_users.is_empty() && merged.config.bootstrap_users_file.is_none() {
            merged.apply_default("JAAS configuration", "bootstrap_users", &scram_users)?;
            self.has_own_users = true;
        }
        let mut options = JVM_OPTIONS.iter().filter_map(|name| self.environment.get(*name));
        let krb5_conf = options.find_map(|options| jaas::system_property(options, "java.security.krb5.conf"));
        krb5_conf.map_or(Ok(()), |path| {
            merged.apply_default("java.security.krb5.conf", "sasl_kerberos_config", path)
        })
    }

    fn jaas_file(&mut self, merged: &Merged) -> Result<JaasFile, ConfigError> {
        let named = JVM_OPTIONS
            .iter()
            .find_map(|name| Some((*name, jaas::file_in_jvm_options(self.environment.get(*name)?)?)));
        let mounted = bitnami_file("kafka_jaas.conf");
        let (origin, path) = match (named, &mounted) {
            (Some((name, path)), _) if mounted.is_none() || std::path::Path::new(path).exists() => {
                (format!("environment variable {name}"), path)
            }
            (_, Some(path)) => ("the default of bitnami/kafka".to_owned(), path.as_str()),
            _ => return Ok(JaasFile::default()),
        };
        // The users have moved to this broker's format, and the variable may be left over, or be meant for a tool.
        if merged.config.bootstrap_users_file.is_some() {
            self.warnings.push(format!(
                "{origin}: the JAAS file {path} is ignored, because bootstrap.users.file is set"
            ));
            return Ok(JaasFile::default());
        }
        let wrong =
            |reason: String| refused(&Given::new(&origin, &format!("the JAAS file {path}"), ""), &reason);
        let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let mut sections =
            jaas::parse_file(&properties::decode(&bytes)).map_err(|error| wrong(error.to_string()))?;
        sections.retain(|name, _| name.ends_with("KafkaServer"));
        let mut values = sections.values().flatten().flat_map(|module| module.options.values());
        match values.find_map(|value| placeholders::find(value, JAAS_CONFIG)) {
            Some(_) => Err(wrong(placeholders::advice("", JAAS_CONFIG))),
            None => Ok(JaasFile { path: path.to_owned(), sections }),
        }
    }

    fn modules(&self, listener: &str, mechanism: &str, file: &JaasFile) -> Result<Found, ConfigError> {
        let inline = |prefix: String| -> Result<Found, ConfigError> {
            let name = canonical(&format!("{prefix}_{JAAS_CONFIG}"));
            let Some(given) = self
                .settings
                .values()
                .find(|given| canonical(&given.name) == name && !given.value.is_empty())
            else {
                return Ok(None);
            };
            let modules = jaas::parse_modules(self.resolved(given)?)
                .map_err(|error| refused(given, &error.to_string()))?;
            Ok(Some((given.origin.clone(), modules)))
        };
        if let found @ Some(_) =
            inline(format!("listener_name_{listener}_{mechanism}"))?.or(inline(mechanism.to_owned())?)
        {
            return Ok(found);
        }
        let own_section = file.sections.get(&format!("{}.KafkaServer", listener.to_ascii_lowercase()));
        if let Some(modules) = own_section.or(file.sections.get("KafkaServer")) {
            return Ok(Some((file.path.clone(), modules.clone())));
        }
        Ok(self
            .bitnami_users(listener)?
            .or(inline(format!("listener_name_{listener}"))?)
            .or(inline(String::new())?))
    }

    /// The image's default user, whose password is public, is never created.
    fn bitnami_users(&self, listener: &str) -> Result<Found, ConfigError> {
        let is_inter_broker = self.inter_broker_listener().eq_ignore_ascii_case(listener);
        let pairs = [
            ("client_users", "client_passwords"),
            ("client_user", "client_password"),
            ("inter_broker_user", "inter_broker_password"),
        ];
        let (mut origin, mut module) = (None, LoginModule::default());
        for (names, passwords) in &pairs[..if is_inter_broker { 3 } else { 2 }] {
            // The singular names may be a client's own login, and only the image's variables begin with KAFKA_CFG_.
            let is_for_broker = *names == "client_users"
                || self.environment.keys().any(|name| name.starts_with("KAFKA_CFG_"));
            let Some(given) = self.value(names).filter(|_| is_for_broker) else { continue };
            let secrets =
                self.value(passwords).map(|given| self.resolved(given)).transpose()?.unwrap_or_default();
            let [users, secrets] = [self.resolved(given)?, secrets].map(|list| {
                list.split(|next| names.ends_with('s') && [',', ';', ' '].contains(&next))
                    .filter(|item| !item.is_empty())
                    .collect::<Vec<_>>()
            });
            if users.len() != secrets.len() && *names == "client_users" {
                return Err(refused(given, "set KAFKA_CLIENT_PASSWORDS to one password for each user"));
            }
            module.options.extend(
                users.iter().zip(secrets).map(|(user, secret)| (format!("user_{user}"), secret.to_owned())),
            );
            origin.get_or_insert(given.origin.clone());
        }
        Ok(origin.map(|origin| (origin, vec![module])))
    }

    /// Kafka has no authorizer by default. That applies to a configuration with Kafka's kinds of credentials; one that was written for this broker keeps `auto`.
    pub(super) fn settle_authorizer(&mut self, merged: &mut Merged) -> Result<(), ConfigError> {
        let config = &merged.config;
        let has_password = merged
            .origins
            .keys()
            .any(|name| name.ends_with("store_password") || name.ends_with("ssl_keystore_key"));
        // Earlier releases ignored a password that was left over beside PEM files.
        let listeners = config.client_listeners().unwrap_or_default();
        let has_java_store = has_password
            && listeners.iter().filter(|listener| listener.protocol.has_tls()).any(|listener| {
                config.for_listener(&listener.name).is_ok_and(|own| !has_only_pem_files(&own))
            });
        let is_kafkas = self.has_own_users
            || (has_java_store || self.has_login_module) && config.super_users.0.is_empty();
        let is_applicable =
            self.is_in_use && config.authenticates_clients() && config.bootstrap_users_file.is_none();
        if !(is_kafkas && is_applicable) || merged.origins.contains_key(AUTHORIZER) {
            return Ok(());
        }
        self.warnings.push(
            "authorizer.class.name is not set, so as in Kafka every client that can connect has full access; to enforce ACLs, set \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer and super.users"
                .to_owned(),
        );
        merged.apply(KAFKAS_DEFAULT, AUTHORIZER, "")
    }
}

fn has_only_pem_files(own: &Config) -> bool {
    let is_pem =
        |path| std::fs::read(path).is_ok_and(|bytes| properties::decode(&bytes).contains("-----BEGIN "));
    own.ssl_keystore_key.is_none()
        && own.ssl_keystore_location.iter().chain(&own.ssl_truststore_location).all(is_pem)
}

/// Whether [`FromKafka::settle_logins`] reads it. The users of the ZooKeeper port are a setting of this broker.
pub(super) fn is_jaas_config(name: &str) -> bool {
    name.ends_with(JAAS_CONFIG)
        && name != format!("listener_name_{}", listener_key(ZOOKEEPER_LISTENER, JAAS_CONFIG))
}
