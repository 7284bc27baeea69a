//! The sources of settings, in increasing precedence: defaults; `broker.toml`, or Kafka's `server.properties`
//! and variables; `BROKER_*` variables; flags.

pub(crate) mod environment;
pub mod from_kafka;
pub(crate) mod merged;

use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use protocol::{properties, redact};

use crate::identity;
use crate::settings::Config;
use crate::settings::listeners::SecurityProtocol;
use crate::settings::names::normalize_name;
use crate::settings::secrets::redact_invalid_value;
use crate::settings::security::Authorizer;
use crate::settings::zookeeper::ZookeeperListen;
use crate::sources::environment::is_foreign_variable;
use crate::sources::from_kafka::bitnami;
use crate::sources::from_kafka::variables::{self, Scope, Variables};
use crate::sources::from_kafka::{KafkaTranslation, RawSetting, security, stray_pem};
pub use crate::sources::merged::MergedConfig;

/// An invalid configuration. Messages include the remedy where there is one.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the configuration file {path}: {source}")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{path} is not valid TOML: {message}")]
    NotToml {
        path: PathBuf,
        /// The line, the column and the reason. It does not quote the file.
        message: String,
    },
    /// The file is not a valid Java properties file.
    #[error("{path}: {message}")]
    NotProperties {
        path: PathBuf,
        /// The line and the reason.
        message: String,
    },
    /// A Kafka setting that would be dangerous to ignore.
    #[error("{origin}: {key} is rejected: {reason}")]
    Rejected {
        /// File or variable.
        origin: String,
        key: String,
        /// The reason and the remedy.
        reason: String,
    },
    /// No setting has this name.
    #[error("{origin}: unknown setting {key}{hint}")]
    UnknownKey {
        /// File, variable or flag.
        origin: String,
        /// The name as written.
        key: String,
        /// `; did you mean …?`, or empty.
        hint: String,
    },
    /// The value is invalid for the setting.
    #[error("{origin}: {key} = {value:?} is invalid; expected {allowed}")]
    BadValue {
        /// File, variable or flag.
        origin: String,
        key: String,
        /// The value, with secrets redacted.
        value: String,
        /// A description of the allowed values.
        allowed: String,
    },
    /// The merged settings conflict or are out of range.
    #[error("invalid configuration: {0}")]
    Conflict(String),
}

/// A loaded configuration, with the origins of its values.
#[derive(Debug, Default)]
pub struct LoadedConfig {
    /// The effective values and their origins.
    pub merged: MergedConfig,
    /// The result of translating Kafka settings.
    pub from_kafka: KafkaTranslation,
    /// A warning if a flag replaces the data directory that the configuration file names.
    pub data_dir_warning: Option<String>,
    /// Validation errors; always empty after [`read`].
    pub problems: Vec<ConfigError>,
}

impl LoadedConfig {
    /// The warnings of [`Config::security_warnings`], and those that depend on where a value comes from.
    pub fn security_warnings(&self) -> Vec<String> {
        let config = &self.merged.config;
        let variable = variable_that_disables_authorizer(&self.merged);
        let warning = variable.map(|origin| {
            format!("{origin} disables the authorizer: every client that can connect to this node may have full access; unset it to enforce ACLs")
        });
        config.security_warnings().into_iter().chain(warning).chain(self.zookeeper_warning()).collect()
    }

    /// The operator of a KRaft broker does not expect a ZooKeeper port, so a firewall may not cover it.
    fn zookeeper_warning(&self) -> Option<String> {
        let config = &self.merged.config;
        let (address, _) = config.zookeeper_address()?;
        let is_unexpected =
            self.from_kafka.has_setting("process_roles") && config.zookeeper_listen == ZookeeperListen::Auto;
        let is_exposed =
            !address.is_loopback() && config.zookeeper_security_protocol == SecurityProtocol::Plaintext;
        (is_unexpected && is_exposed).then(|| {
            format!(
                "unlike Kafka with KRaft, this broker also accepts unauthenticated ZooKeeper clients on {address}; set \
                 zookeeper.listen=off to close the port, or zookeeper.listen={address} to keep it"
            )
        })
    }
}

/// The origin of an empty variable that disables an authorizer which authentication would have enabled, or
/// that leaves a controller-only node unprotected.
///
/// Compose files pass an unset variable as an empty one, but without a configuration file an empty value is
/// also the only way to disable the authorizer.
fn variable_that_disables_authorizer(merged: &MergedConfig) -> Option<&String> {
    let MergedConfig { config, origins, .. } = merged;
    let is_disabled = config.authorizer_class_name == Authorizer::Off
        && (config.authenticates_clients() || !config.process_roles.broker());
    origins
        .get(security::AUTHORIZER)
        .filter(|origin| is_disabled && origin.starts_with("environment variable"))
}

/// Like [`read`], but returns only the configuration.
///
/// # Errors
/// See [`ConfigError`].
pub fn load(
    file: Option<&Path>,
    environment: impl Iterator<Item = (OsString, OsString)>,
    overrides: &[(String, String)],
) -> Result<Config, ConfigError> {
    read(file, environment, overrides).map(|loaded| loaded.merged.config)
}

/// Merges all sources, in increasing precedence: `broker.toml`, or else `server.properties` and `KAFKA_*`
/// variables; `BROKER_*` variables; and `overrides`, the names and values from flags.
///
/// # Errors
/// See [`ConfigError`].
pub fn read(
    file: Option<&Path>,
    environment: impl Iterator<Item = (OsString, OsString)>,
    overrides: &[(String, String)],
) -> Result<LoadedConfig, ConfigError> {
    let mut loaded = read_all(file, environment, overrides)?;
    if loaded.problems.is_empty() { Ok(loaded) } else { Err(loaded.problems.swap_remove(0)) }
}

/// Like [`read`], but continues after an invalid setting and collects [`LoadedConfig::problems`].
///
/// # Errors
/// The file cannot be read or parsed, or `BROKER_DEFAULTS` is invalid.
pub fn read_all(
    file: Option<&Path>,
    environment: impl Iterator<Item = (OsString, OsString)>,
    overrides: &[(String, String)],
) -> Result<LoadedConfig, ConfigError> {
    let mut problems = Vec::new();
    let is_mounted_for_bitnami = file == Some(Path::new(bitnami::MOUNTED_FILE));
    let has_file = file.is_some();
    let file_origin = file.map(|path| path.display().to_string()).unwrap_or_default();
    let file = file.map(ConfigFile::read).transpose()?;
    // A name that is not UTF-8 cannot be a setting.
    let mut environment: Vec<(String, OsString)> =
        environment.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
    let mut merged = MergedConfig::default();
    let (kafka_settings, toml_file) = match file {
        Some(ConfigFile::Properties(settings)) => (Some(settings), None),
        Some(ConfigFile::Toml(origin, entries)) => (None, Some((origin, entries))),
        None => (None, None),
    };
    apply_defaults(&mut merged, &environment)?;
    let mut from_kafka = KafkaTranslation::default();
    if toml_file.is_none() {
        let has_data = stored_node_id(&merged.config).is_some()
            || variables::volume(is_mounted, false, true)
                .is_some_and(|path| !matches!(crate::identity::read(&path), Ok(None)));
        problems.extend(bitnami::normalize(&mut environment, has_data).err());
    }
    let Variables { mut settings, default_listeners, unknown, client_variables, scope, address_scope } =
        variables::read(environment.iter());
    let mut ignored_variables = Vec::new();
    let mounted = kafka_settings.as_ref().filter(|_| is_mounted_for_bitnami);
    let overriding = mounted.map(|file| bitnami::overriding_variables(file, &settings)).unwrap_or_default();
    if let Some((origin, entries)) = &toml_file {
        // With a `broker.toml`, `KAFKA_*` variables are assumed to be meant for another program.
        problems.extend(entries.iter().filter_map(|(key, value)| merged.apply(origin, key, value).err()));
        ignored_variables = settings.into_iter().chain(default_listeners).collect();
    } else {
        let (has_variables, is_in_image) = (scope >= Scope::Tools, merged.origins.contains_key("data_dir"));
        if (has_variables || is_in_image)
            && let Some(dir) =
                variables::volume(is_mounted, stored_node_id(&merged.config).is_some(), has_variables)
        {
            merged.apply("Kafka image volume", "data_dir", &dir.to_string_lossy())?;
        }
        if kafka_settings.is_some() || scope >= Scope::Settings {
            problems.extend(security::check_conflicts(&settings).err());
            if kafka_settings.iter().flatten().any(|raw| raw.name == security::AUTHORIZER) {
                settings.retain(|raw| raw.name != security::AUTHORIZER || !raw.value.is_empty());
            }
            let min_scope = if kafka_settings.is_some() { Scope::Tools } else { Scope::Settings };
            if address_scope < min_scope {
                settings.retain(|raw| !matches!(raw.name.as_str(), "host_name" | "port"));
            }
            let is_full_config = kafka_settings.is_some() || scope == Scope::Broker;
            let raw =
                default_listeners.into_iter().chain(kafka_settings.into_iter().flatten()).chain(settings);
            from_kafka =
                KafkaTranslation::apply(raw, &environment, is_full_config, &mut merged, &mut problems);
            from_kafka.has_file = has_file;
            from_kafka.add_unknown(unknown);
            from_kafka.warn_of_skipped(&client_variables);
        }
    }
    let file_data_dir = (has_file
        && merged.origins.get("data_dir").is_some_and(|origin| origin.starts_with(&file_origin)))
    .then(|| merged.config.data_dir.clone());
    for (name, value) in &environment {
        if let Some(key) = name.strip_prefix("BROKER_").filter(|_| name != DEFAULTS) {
            problems.extend(apply_variable(&mut merged, key, value).err());
        }
    }
    for (name, value) in overrides {
        problems.extend(merged.apply("command line", name, value).err());
    }
    let data_dir_warning =
        file_data_dir.and_then(|ignored| overridden_data_dir(&merged, &file_origin, &ignored));
    problems.extend(merged.finalize_listen().err());
    problems.extend(security::check_ignored_variables(&ignored_variables, &merged).err());
    if toml_file.is_none() && scope == Scope::Tools && !merged.origins.contains_key("node_id") {
        // Release 0.2.0 generated a node id when such variables were set, and stored it in the data
        // directory.
        merged.config.node_id = stored_node_id(&merged.config).unwrap_or(merged.config.node_id);
    }
    resolve_node_id(&mut merged.config);
    from_kafka.finalize(&mut merged, &mut problems);
    problems.extend(from_kafka.check_ambiguous_variables(&overriding, &merged.config));
    if let Some(origin) = variable_that_disables_authorizer(&merged).filter(|_| has_file) {
        problems.push(ConfigError::Rejected {
            origin: origin.clone(),
            key: "an empty authorizer.class.name".to_owned(),
            reason: "it could give every client of this node full access. Unset the variable to enforce ACLs, or set the \
                     empty value in the configuration file to disable them"
                .to_owned(),
        });
    }
    problems.extend(merged.config.problems().into_iter().map(ConfigError::Conflict));
    Ok(LoadedConfig { merged, from_kafka, data_dir_warning, problems })
}

/// The warning for a data directory in `file` that a flag overrides, as that of the systemd unit does. The
/// flag keeps its precedence, because its directory holds the data of an existing installation.
fn overridden_data_dir(merged: &MergedConfig, file: &str, ignored: &Path) -> Option<String> {
    let used = &merged.config.data_dir;
    let is_flag = merged.origins.get("data_dir")?.starts_with("command line");
    (is_flag && used != ignored).then(|| {
        let (used, ignored) = (used.display(), ignored.display());
        format!(
            "{file}: the data directory {ignored} is ignored, because --data-dir selects {used}; to use it, stop the broker, \
             move the data there, and remove the flag (with systemd, from ExecStart=, and add ReadWritePaths={ignored})"
        )
    })
}

/// The variable with a container image's defaults, which every other source overrides:
/// `listen=0.0.0.0:9092 data_dir=/var/lib/broker`.
const DEFAULTS: &str = "BROKER_DEFAULTS";

fn apply_defaults(merged: &mut MergedConfig, environment: &[(String, OsString)]) -> Result<(), ConfigError> {
    let Some((_, settings)) = environment.iter().find(|(name, _)| name == DEFAULTS) else { return Ok(()) };
    let origin = format!("environment variable {DEFAULTS}");
    for setting in settings.to_string_lossy().split_whitespace() {
        let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
        merged.apply(&origin, name, value)?;
    }
    Ok(())
}

/// Whether `dir` is a mount point.
fn is_mounted(dir: &Path) -> bool {
    let device = |path: &Path| std::fs::metadata(path).map(|metadata| metadata.dev()).ok();
    let parent = dir.parent().and_then(device);
    parent.is_some() && device(dir).is_some_and(|dir_device| Some(dir_device) != parent)
}

/// The first id that Kafka would generate.
const FIRST_GENERATED_ID: i32 = 1001;

/// Replaces a node id of -1 with the id stored in the data directory, or else [`FIRST_GENERATED_ID`].
fn resolve_node_id(config: &mut Config) {
    if config.node_id == -1 {
        config.node_id = stored_node_id(config).unwrap_or(FIRST_GENERATED_ID);
    }
}

fn stored_node_id(config: &Config) -> Option<i32> {
    // Errors are reported later, when the directory is opened.
    identity::read(&config.data_dir).ok().flatten().map(|identity| identity.node_id)
}

/// Applies `BROKER_<key>`. A variable that other programs are known to set is ignored unless it is also a
/// valid setting.
fn apply_variable(merged: &mut MergedConfig, key: &str, value: &OsStr) -> Result<(), ConfigError> {
    // Compose files pass an unset variable as an empty one, which must not replace secured listeners or an
    // authorizer.
    let name = normalize_name(key);
    let is_protected = security::PROTOCOL_SETTINGS.contains(&name.as_str())
        || (name == security::AUTHORIZER && merged.origins.contains_key(security::AUTHORIZER));
    if is_protected && value.to_str().is_some_and(security::is_empty_list) {
        return Ok(());
    }
    let origin = format!("environment variable BROKER_{key}");
    let applied = match value.to_str() {
        Some(value) => merged.apply(&origin, key, value),
        None => Err(ConfigError::BadValue {
            origin: origin.clone(),
            key: key.to_owned(),
            value: redact_invalid_value(&name, &value.to_string_lossy()),
            allowed: "valid UTF-8".into(),
        }),
    };
    match applied {
        Err(_) if is_foreign_variable(key, &value.to_string_lossy()) => Ok(()),
        Err(ConfigError::UnknownKey { hint, .. }) if hint.is_empty() => Err(ConfigError::UnknownKey {
            hint: format!(
                "; if the variable is meant for another program, unset it for the broker: env -u BROKER_{key}"
            ),
            origin,
            key: key.to_owned(),
        }),
        outcome => outcome,
    }
}

/// The entries of a configuration file.
enum ConfigFile {
    /// `broker.toml`: its path, and its name-value pairs.
    Toml(String, Vec<(String, String)>),
    /// `server.properties`.
    Properties(Vec<RawSetting>),
}

impl ConfigFile {
    /// Detects the format from the file name. If that is inconclusive (`/dev/stdin`, `kafka.conf`), a file
    /// that is not valid TOML and contains Kafka settings is read as properties.
    fn read(path: &Path) -> Result<ConfigFile, ConfigError> {
        let bytes = std::fs::read(path)
            .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        let is_toml = name.ends_with(".toml");
        if !is_toml && name.contains(".properties") {
            return Self::parse_properties(path, &bytes);
        }
        match Self::parse_toml(path, &bytes) {
            Err(error) if !is_toml => match Self::parse_properties(path, &bytes) {
                Ok(ConfigFile::Properties(entries)) if entries.iter().any(RawSetting::is_kafka_property) => {
                    Ok(ConfigFile::Properties(entries))
                }
                _ => Err(error),
            },
            outcome => outcome,
        }
    }

    fn parse_toml(path: &Path, bytes: &[u8]) -> Result<ConfigFile, ConfigError> {
        let text = properties::decode(bytes);
        let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
            let message = redact::syntax_error(&text, error.span(), error.message());
            ConfigError::NotToml { path: path.to_owned(), message }
        })?;
        let mut entries = Vec::new();
        flatten("", &table, &mut entries);
        Ok(ConfigFile::Toml(path.display().to_string(), entries))
    }

    fn parse_properties(path: &Path, bytes: &[u8]) -> Result<ConfigFile, ConfigError> {
        let settings = properties::parse(bytes).map_err(|error| ConfigError::NotProperties {
            path: path.to_owned(),
            message: error.to_string(),
        })?;
        let origin = path.display().to_string();
        let raw = settings.into_iter().map(|(key, value)| RawSetting::new(&origin, &key, &value));
        Ok(ConfigFile::Properties(stray_pem::collapse(raw.collect())))
    }
}

/// Joins nested keys with dots. TOML parses `num.partitions = 3` as a table, so this lets Kafka's names be
/// written unquoted.
fn flatten(prefix: &str, table: &toml::Table, entries: &mut Vec<(String, String)>) {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        match value {
            toml::Value::Table(inner) => flatten(&key, inner, entries),
            toml::Value::String(text) => entries.push((key, text.clone())),
            other => entries.push((key, other.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cores, HostPort};

    fn from_text(text: &str) -> Result<Config, ConfigError> {
        let mut merged = MergedConfig::default();
        let ConfigFile::Toml(origin, entries) =
            ConfigFile::parse_toml(Path::new("broker.toml"), text.as_bytes())?
        else {
            panic!("not TOML");
        };
        entries.iter().try_for_each(|(key, value)| merged.apply(&origin, key, value))?;
        Ok(merged.config)
    }

    fn variables(entries: &[(&str, &str)]) -> impl Iterator<Item = (OsString, OsString)> {
        entries.iter().map(|(name, value)| (name.into(), value.into()))
    }

    #[test]
    fn kafkas_names_work_quoted_unquoted_and_with_underscores() {
        for text in [
            "num.partitions = 3",
            "\"num.partitions\" = 3",
            "num_partitions = \"3\"",
            "[num]\npartitions = 3",
        ] {
            assert_eq!(from_text(text).expect("accepted").num_partitions, 3, "{text}");
        }
        let config = from_text("log.retention.ms = 1000\nlog_segment_bytes = 1048576").expect("accepted");
        assert_eq!(config.topic_defaults["log.retention.ms"], "1000");
        assert_eq!(config.topic_defaults["log.segment.bytes"], "1048576");
    }

    #[test]
    fn an_unknown_key_is_rejected_with_a_suggestion() {
        let error = from_text("num_partition = 3").expect_err("rejected").to_string();
        assert_eq!(error, "broker.toml: unknown setting num_partition; did you mean num_partitions?");
        let error = from_text("zzzzzzzzzz = 1").expect_err("rejected").to_string();
        assert_eq!(error, "broker.toml: unknown setting zzzzzzzzzz");
    }

    #[test]
    fn the_error_for_an_invalid_value_names_the_key_and_the_allowed_values() {
        let error = from_text("durability = \"maybe\"").expect_err("rejected").to_string();
        assert_eq!(error, "broker.toml: durability = \"maybe\" is invalid; expected one of: sync, write");
    }

    #[test]
    fn flags_win_over_variables_and_variables_over_the_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("broker.toml");
        std::fs::write(&path, "node_id = 7\ncores = \"0\"\nlisten = \"127.0.0.1:1\"").expect("written");
        let variables = variables(&[("BROKER_NODE_ID", "8"), ("BROKER_CORES", "1")]);
        let config = load(Some(&path), variables, &[("node_id".into(), "9".into())]).expect("accepted");
        assert_eq!(config.node_id, 9);
        assert_eq!(config.cores, Cores::List(vec![1]));
        assert_eq!(config.listen, HostPort { host: "127.0.0.1".into(), port: 1 });
    }

    #[test]
    fn a_flag_that_overrides_the_data_directory_of_the_file_causes_a_warning() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("broker.toml");
        for (text, warns) in [("data_dir = \"/mnt/a\"", true), ("data_dir = \"/flag/\"", false), ("", false)]
        {
            std::fs::write(&path, text).expect("written");
            let loaded =
                read(Some(&path), variables(&[]), &[("data_dir".into(), "/flag".into())]).expect("accepted");
            assert_eq!(loaded.merged.config.data_dir, Path::new("/flag"));
            assert_eq!(loaded.data_dir_warning.is_some(), warns, "{text}");
            assert_eq!(read(Some(&path), variables(&[]), &[]).expect("accepted").data_dir_warning, None);
        }
    }

    #[test]
    fn every_source_overrides_the_defaults_of_a_container_image() {
        let image = ("BROKER_DEFAULTS", "listen=0.0.0.0:9092 data_dir=/var/lib/broker num_partitions=2");
        let config = load(None, variables(&[("BROKER_DATA_DIR", "/d"), image]), &[]).expect("accepted");
        assert_eq!((config.listen.host.as_str(), config.data_dir.to_str()), ("0.0.0.0", Some("/d")));
        let kafka_settings = [image, ("KAFKA_LISTENERS", "PLAINTEXT://a:1"), ("KAFKA_NUM_PARTITIONS", "3")];
        let config = load(None, variables(&kafka_settings), &[]).expect("accepted");
        assert_eq!((config.num_partitions, config.data_dir.to_str()), (3, Some("/var/lib/broker")));
        assert_eq!(config.listeners.to_string(), "PLAINTEXT://a:1");
        assert!(load(None, variables(&[("BROKER_DEFAULTS", "listne=a:1")]), &[]).is_err());
    }

    #[test]
    fn a_mistyped_variable_is_rejected() {
        let error = load(None, variables(&[("BROKER_CORSE", "1")]), &[]).expect_err("rejected").to_string();
        assert_eq!(error, "environment variable BROKER_CORSE: unknown setting CORSE; did you mean cores?");
    }

    #[test]
    fn variables_of_a_service_named_broker_are_ignored() {
        let service_variables = variables(&[
            ("BROKER_SERVICE_HOST", "10.0.0.1"),
            ("BROKER_PORT", "tcp://10.0.0.1:9092"),
            ("BROKER_PORT_9092_TCP_PORT", "9092"),
            ("BROKER_NODE_ID", "3"),
        ]);
        let config = load(None, service_variables, &[]).expect("accepted");
        assert_eq!(config, Config { node_id: 3, ..Config::default() });
        let error = load(None, variables(&[("BROKER_PORT", "9093")]), &[]).expect_err("rejected").to_string();
        assert!(error.starts_with("environment variable BROKER_PORT: unknown setting PORT"), "{error}");
    }

    #[test]
    fn non_utf8_variables_are_rejected_only_if_they_are_broker_settings() {
        use std::os::unix::ffi::OsStringExt;
        let non_utf8 = || OsString::from_vec(vec![b'/', 0xff]);
        let unrelated = [(non_utf8(), non_utf8()), ("LS_COLORS".into(), non_utf8())];
        assert!(load(None, unrelated.into_iter(), &[]).is_ok());
        let broker_variables = [(OsString::from("BROKER_DATA_DIR"), non_utf8())];
        let error = load(None, broker_variables.into_iter(), &[]).expect_err("rejected").to_string();
        assert!(error.contains("BROKER_DATA_DIR") && error.contains("expected valid UTF-8"), "{error}");
    }
}
