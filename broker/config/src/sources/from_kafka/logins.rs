//! The users and Kerberos keytabs of SASL listeners.
//!
//! For each listener and mechanism, the first of these that exists applies:
//!
//! 1. `listener.name.LISTENER.MECHANISM.sasl.jaas.config`;
//! 2. the section `LISTENER.KafkaServer` of the JAAS file, or else `KafkaServer`;
//! 3. the variables of bitnami/kafka;
//! 4. `sasl.jaas.config` without a mechanism, which Kafka does not accept on its own.

use std::collections::BTreeMap;

use protocol::jaas::{self, LoginModule};
use protocol::properties;
use protocol::sasl::{bearer, plain};
use uuid::Uuid;

use super::images::{BITNAMI_DEFAULT, bitnami_file};
use super::{KAFKA_DEFAULT, KafkaTranslation, RawSetting, has_data, placeholders, rejected};
use crate::settings::Config;
use crate::settings::listeners::{Listener, ZOOKEEPER_LISTENER, listener_key};
use crate::settings::names::canonical;
use crate::settings::secrets::Users;
use crate::sources::ConfigError;
use crate::sources::merged::MergedConfig;

pub(super) const JAAS_CONFIG: &str = "sasl_jaas_config";
/// Variables with JVM options.
const JVM_OPTIONS: [&str; 5] =
    ["KAFKA_OPTS", "EXTRA_ARGS", "KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "JAVA_TOOL_OPTIONS"];

const MECHANISMS: &str = "sasl_enabled_mechanisms";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
const KERBEROS_MODULES: [&str; 2] =
    ["com.sun.security.auth.module.Krb5LoginModule", "com.ibm.security.auth.module.Krb5LoginModule"];
/// Kafka can load it, and it has no effect on a listener.
const ZOOKEEPER_MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";

#[derive(Default)]
struct JaasFile {
    /// Empty if there is no file.
    path: String,
    sections: BTreeMap<String, Vec<LoginModule>>,
}

/// Login modules with their origin, if any are configured.
type ConfiguredModules = Option<(String, Vec<LoginModule>)>;

/// The login modules of one mechanism on one listener.
struct Login<'l> {
    listener: &'l Listener,
    mechanism: String,
    origin: String,
    modules: Vec<LoginModule>,
}

impl Login<'_> {
    /// Options without a class belong to every mechanism.
    fn modules_of_class(&self, classes: &[&str]) -> impl Iterator<Item = &LoginModule> {
        self.modules
            .iter()
            .filter(|module| module.class.is_empty() || classes.contains(&module.class.as_str()))
    }

    fn keytab_module(&self) -> Option<&LoginModule> {
        let module =
            self.modules_of_class(&KERBEROS_MODULES).find(|module| module.option("keyTab").is_some());
        module.filter(|_| self.mechanism == kafka_kerberos::NAME)
    }

    /// Sets a setting of the listener. This broker's own settings take precedence.
    fn set(&self, merged: &mut MergedConfig, setting: &str, value: &str) -> Result<(), ConfigError> {
        match merged.is_explicit(setting) {
            true => Ok(()),
            false => {
                merged.apply_default(&self.origin, &listener_setting_name(self.listener, setting), value)
            }
        }
    }
}

fn listener_setting_name(listener: &Listener, setting: &str) -> String {
    format!("listener_name_{}", listener_key(&listener.name, setting))
}

fn listener_config(listener: &Listener, merged: &MergedConfig) -> Result<Config, ConfigError> {
    merged.config.for_listener(&listener.name).map_err(|error| ConfigError::Conflict(error.to_string()))
}

impl KafkaTranslation {
    /// Applies the JAAS configuration of a broker with a SASL listener.
    pub(super) fn finalize_logins(
        &mut self,
        listeners: &[Listener],
        merged: &mut MergedConfig,
    ) -> Result<(), ConfigError> {
        let file = self.jaas_file(merged)?;
        let mut logins = Vec::new();
        for listener in listeners.iter().filter(|listener| listener.protocol.has_sasl()) {
            logins.extend(self.logins_of(listener, &file, merged)?);
        }
        // Release 0.2.0 started with such listeners, but no client could authenticate.
        let has_no_mechanism = |listener: &Listener| {
            listener.protocol.has_sasl()
                && listener_config(listener, merged)
                    .is_ok_and(|config| config.offered_mechanisms(listener.protocol).is_empty())
        };
        self.has_new_credentials |= !logins.is_empty() && listeners.iter().all(has_no_mechanism);
        // Release 0.2.0 did not read these users, and without super users no principal could create others.
        let has_users = |login: &Login<'_>| {
            login.modules_of_class(&[PLAIN_MODULE]).flat_map(LoginModule::users).next().is_some()
                || merged.config.pending_users_file.is_some()
                    && login.modules_of_class(&[SCRAM_MODULE]).next().is_some()
        };
        self.has_new_credentials |= merged.config.super_users.0.is_empty() && logins.iter().any(has_users);
        let mut scram_users = String::new();
        for login in &logins {
            match login.mechanism.as_str() {
                plain::NAME => self.finalize_plain(login, merged)?,
                bearer::NAME => finalize_bearer(login, merged)?,
                kafka_kerberos::NAME => finalize_kerberos(login, merged)?,
                _ => scram_users += &self.scram_users(login),
            }
        }
        if !scram_users.is_empty() && merged.config.bootstrap_users_file.is_none() {
            merged.apply_default("JAAS configuration", "bootstrap_users", &scram_users)?;
        }
        self.warn_of_missing_scram_users(&logins, &merged.config);
        let mut options = JVM_OPTIONS.iter().filter_map(|name| self.environment.get(*name));
        let krb5_conf = options.find_map(|options| jaas::system_property(options, "java.security.krb5.conf"));
        krb5_conf.map_or(Ok(()), |path| {
            merged.apply_default("java.security.krb5.conf", "sasl_kerberos_config", path)
        })
    }

    /// Finds and checks the modules of a listener's mechanisms.
    fn logins_of<'l>(
        &mut self,
        listener: &'l Listener,
        file: &JaasFile,
        merged: &mut MergedConfig,
    ) -> Result<Vec<Login<'l>>, ConfigError> {
        let config = listener_config(listener, merged)?;
        let mut logins = Vec::new();
        for mechanism in config.sasl_enabled_mechanisms.0.iter().cloned() {
            let found = self.modules(&listener.name, &mechanism, file)?;
            logins.extend(found.map(|(origin, modules)| Login { listener, mechanism, origin, modules }));
        }
        self.check_modules(listener, &config, &logins, file)?;
        if logins.iter().all(|login| login.keytab_module().is_none()) {
            return Ok(logins);
        }
        let mechanisms = listener_setting_name(listener, MECHANISMS);
        if merged.is_explicit(MECHANISMS) || merged.is_explicit(&mechanisms) {
            // Release 0.2.0 rejected the name GSSAPI.
            self.has_new_credentials = true;
        } else if config.bootstrap_users_file.is_none() {
            merged.apply(KAFKA_DEFAULT, &mechanisms, kafka_kerberos::NAME)?;
            logins.retain(|login| login.mechanism == kafka_kerberos::NAME);
        }
        Ok(logins)
    }

    fn check_modules(
        &mut self,
        listener: &Listener,
        config: &Config,
        logins: &[Login<'_>],
        file: &JaasFile,
    ) -> Result<(), ConfigError> {
        let may_be_in_use = has_data(config)
            || config.bootstrap_users_file.is_some()
            || config.sasl_oauthbearer_jwks_endpoint_url.is_some();
        let name = &listener.name;
        let has_own_credentials =
            config.sasl_kerberos_keytab.is_some() || !config.sasl_jaas_config.0.is_empty();
        if logins.is_empty() && !file.path.is_empty() && !has_own_credentials {
            let reason = format!(
                "it has no section KafkaServer or {}.KafkaServer for listener {name}; add one, or do not pass the file to the broker",
                name.to_ascii_lowercase()
            );
            self.reject_or_warn(&RawSetting::new(&file.path, "the JAAS file", ""), &reason, may_be_in_use)?;
        }
        let known = ["", PLAIN_MODULE, SCRAM_MODULE, OAUTH_MODULE, ZOOKEEPER_MODULE];
        for login in logins {
            for class in login.modules.iter().map(|module| module.class.as_str()) {
                if known.contains(&class) || KERBEROS_MODULES.contains(&class) {
                    continue;
                }
                let reason = format!(
                    "Java plugins are not supported, so it cannot authenticate the clients of listener {name}; use {PLAIN_MODULE}, or Kafka's module for \
                     SCRAM, OAUTHBEARER or Kerberos"
                );
                // In a malformed value, the first word may be a password.
                let module = format!(
                    "the login module {}",
                    if class.contains('.') { class } else { "without a package" }
                );
                self.reject_or_warn(&RawSetting::new(&login.origin, &module, ""), &reason, may_be_in_use)?;
            }
        }
        Ok(())
    }

    fn finalize_plain(&mut self, login: &Login<'_>, merged: &mut MergedConfig) -> Result<(), ConfigError> {
        let users =
            Users::to_jaas_options(login.modules_of_class(&[PLAIN_MODULE]).flat_map(LoginModule::users));
        if !users.is_empty() {
            login.set(merged, JAAS_CONFIG, &users)?;
            return login.set(merged, "sasl_plain_without_tls", "true");
        }
        let (config, Listener { name, protocol, .. }) =
            (listener_config(login.listener, merged)?, login.listener);
        if !config.sasl_jaas_config.0.is_empty()
            || !config.offered_mechanisms(*protocol).contains(&plain::NAME)
        {
            return Ok(());
        }
        let cause =
            format!("listener {name}: the JAAS configuration lists no PLAIN user (user_NAME=\"PASSWORD\")");
        if !self.follows_kafka(&config) {
            self.warnings.push(format!(
                "{cause}, so PLAIN accepts the SCRAM users, as in release 0.2.0; to refuse them as Kafka does, remove PLAIN from sasl.enabled.mechanisms"
            ));
            return Ok(());
        }
        self.warnings.push(format!("{cause}, so as in Kafka nobody can log in with PLAIN"));
        // An empty list would fall back to the SCRAM users, so add one user with random credentials.
        let [user, password] = [Uuid::new_v4(), Uuid::new_v4()].map(|random| random.to_string());
        login.set(merged, JAAS_CONFIG, &Users::to_jaas_options([(user.as_str(), password.as_str())]))
    }

    /// Kafka creates no user from a ScramLoginModule. But its brokers log in to each other with one, whose
    /// password must therefore be valid.
    fn scram_users(&self, login: &Login<'_>) -> String {
        let is_inter_broker = self.inter_broker_listener().eq_ignore_ascii_case(&login.listener.name)
            && self
                .value("sasl_mechanism_inter_broker_protocol")
                .is_some_and(|raw| raw.value == login.mechanism);
        let mut users = Vec::new();
        for module in login.modules_of_class(&[SCRAM_MODULE]) {
            users
                .extend(module.option("username").zip(module.option("password")).filter(|_| is_inter_broker));
            users.extend(module.users().filter(|_| module.class.is_empty()));
        }
        Users::to_jaas_options(users)
    }

    fn warn_of_missing_scram_users(&mut self, logins: &[Login<'_>], config: &Config) {
        if has_data(config) || config.bootstrap_users_file.is_some() || config.pending_users_file.is_some() {
            return;
        }
        let logins = logins.iter().filter(|login| login.mechanism.starts_with("SCRAM-"));
        let users = logins
            .flat_map(|login| login.modules_of_class(&[SCRAM_MODULE]))
            .filter_map(|module| module.option("username"));
        for user in users.filter(|user| !config.bootstrap_users.0.contains_key(*user)) {
            self.warn_once(format!(
                "as in Kafka, a ScramLoginModule does not create its user; to create it, run `brokerctl user set {user}` or kafka-configs"
            ));
        }
    }

    fn jaas_file(&mut self, merged: &MergedConfig) -> Result<JaasFile, ConfigError> {
        let from_options = JVM_OPTIONS
            .iter()
            .find_map(|name| Some((*name, jaas::file_in_jvm_options(self.environment.get(*name)?)?)));
        let mounted = bitnami_file("kafka_jaas.conf");
        let (origin, path) = match (from_options, &mounted) {
            (Some((name, path)), _) if mounted.is_none() || std::path::Path::new(path).exists() => {
                (format!("environment variable {name}"), path)
            }
            (_, Some(path)) => (BITNAMI_DEFAULT.to_owned(), path.as_str()),
            _ => return Ok(JaasFile::default()),
        };
        // The users have moved to this broker's format, and the variable may be left over, or be meant for a
        // tool.
        if merged.config.bootstrap_users_file.is_some() {
            self.warnings.push(format!(
                "{origin}: the JAAS file {path} is ignored, because bootstrap.users.file is set"
            ));
            return Ok(JaasFile::default());
        }
        let reject = |reason: String| {
            rejected(&RawSetting::new(&origin, &format!("the JAAS file {path}"), ""), &reason)
        };
        let remedy = "mount a readable file there, or remove -Djava.security.auth.login.config if variables define the users";
        let bytes = std::fs::read(path).map_err(|error| reject(format!("{error}; {remedy}")))?;
        let mut sections =
            jaas::parse_file(&properties::decode(&bytes)).map_err(|error| reject(error.to_string()))?;
        sections.retain(|name, _| name.ends_with("KafkaServer"));
        let mut values = sections.values().flatten().flat_map(|module| module.options.values());
        match values.find_map(|value| placeholders::find(value, JAAS_CONFIG)) {
            Some(_) => Err(reject(placeholders::error_message("", JAAS_CONFIG))),
            None => Ok(JaasFile { path: path.to_owned(), sections }),
        }
    }

    fn modules(
        &self,
        listener: &str,
        mechanism: &str,
        file: &JaasFile,
    ) -> Result<ConfiguredModules, ConfigError> {
        let inline = |prefix: String| -> Result<ConfiguredModules, ConfigError> {
            let name = canonical(&format!("{prefix}_{JAAS_CONFIG}"));
            let Some(raw) =
                self.settings.values().find(|raw| canonical(&raw.name) == name && !raw.value.is_empty())
            else {
                return Ok(None);
            };
            let modules = jaas::parse_modules(self.resolved(raw)?)
                .map_err(|error| rejected(raw, &error.to_string()))?;
            Ok(Some((raw.origin.clone(), modules)))
        };
        if let found @ Some(_) =
            inline(format!("listener_name_{listener}_{mechanism}"))?.or(inline(mechanism.to_owned())?)
        {
            return Ok(found);
        }
        let listener_section = file.sections.get(&format!("{}.KafkaServer", listener.to_ascii_lowercase()));
        if let Some(modules) = listener_section.or(file.sections.get("KafkaServer")) {
            return Ok(Some((file.path.clone(), modules.clone())));
        }
        Ok(self
            .bitnami_users(listener)?
            .or(inline(format!("listener_name_{listener}"))?)
            .or(inline(String::new())?))
    }

    /// The image's default user, whose password is public, is never created.
    fn bitnami_users(&self, listener: &str) -> Result<ConfiguredModules, ConfigError> {
        let is_inter_broker = self.inter_broker_listener().eq_ignore_ascii_case(listener);
        let pairs = [
            ("client_users", "client_passwords"),
            ("client_user", "client_password"),
            ("inter_broker_user", "inter_broker_password"),
        ];
        let (mut origin, mut module) = (None, LoginModule::default());
        for (names, passwords) in &pairs[..if is_inter_broker { 3 } else { 2 }] {
            // The singular names may be a client's own login, and only the image's variables begin with
            // KAFKA_CFG_.
            let is_for_broker = *names == "client_users"
                || self.environment.keys().any(|name| name.starts_with("KAFKA_CFG_"));
            let Some(raw) = self.value(names).filter(|_| is_for_broker) else { continue };
            let secrets =
                self.value(passwords).map(|raw| self.resolved(raw)).transpose()?.unwrap_or_default();
            let [users, secrets] = [self.resolved(raw)?, secrets].map(|list| {
                list.split(|next| names.ends_with('s') && [',', ';', ' '].contains(&next))
                    .filter(|item| !item.is_empty())
                    .collect::<Vec<_>>()
            });
            if users.len() != secrets.len() && *names == "client_users" {
                return Err(rejected(raw, "set KAFKA_CLIENT_PASSWORDS to one password for each user"));
            }
            module.options.extend(
                users.iter().zip(secrets).map(|(user, secret)| (format!("user_{user}"), secret.to_owned())),
            );
            origin.get_or_insert(raw.origin.clone());
        }
        Ok(origin.map(|origin| (origin, vec![module])))
    }
}

fn finalize_bearer(login: &Login<'_>, merged: &mut MergedConfig) -> Result<(), ConfigError> {
    // OAUTHBEARER without TLS needs `sasl_plain_without_tls`, which would also allow PLAIN.
    let has_plain = listener_config(login.listener, merged)?
        .sasl_enabled_mechanisms
        .0
        .iter()
        .any(|name| name == plain::NAME);
    if has_plain || login.modules_of_class(&[OAUTH_MODULE]).next().is_none() {
        return Ok(());
    }
    login.set(merged, "sasl_plain_without_tls", "true")
}

fn finalize_kerberos(login: &Login<'_>, merged: &mut MergedConfig) -> Result<(), ConfigError> {
    let Some(module) = login.keytab_module() else { return Ok(()) };
    for (option, setting) in
        [("keyTab", "keytab"), ("principal", "principal"), ("serviceName", "service_name")]
    {
        if let Some(value) = module.option(option).filter(|value| *value != "*") {
            login.set(merged, &format!("sasl_kerberos_{setting}"), jaas::without_file_scheme(value))?;
        }
    }
    Ok(())
}

/// Whether [`KafkaTranslation::finalize_logins`] reads this setting. The JAAS configuration of the ZooKeeper
/// port is a native setting instead.
pub(super) fn is_jaas_config(name: &str) -> bool {
    name.ends_with(JAAS_CONFIG)
        && name != format!("listener_name_{}", listener_key(ZOOKEEPER_LISTENER, JAAS_CONFIG))
}
