//! The `KAFKA_*` variables of Kafka's container images: `KAFKA_LOG_DIRS` in apache/kafka,
//! confluentinc/cp-kafka and wurstmeister/kafka, and `KAFKA_CFG_LOG_DIRS` in bitnami/kafka.
//!
//! Clients and tools use the same prefix, also outside containers. So the variables are ignored unless at
//! least one of them can only be meant for a broker: see [`Scope`].

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{RawSetting, START_SCRIPT_VARIABLES, inapplicable_group, is_kafka_setting, security};
use crate::settings::names::{canonical, find};
use crate::sources::environment::is_foreign_variable;

/// The images' data volumes, each with its data subdirectory. The first mounted one is used unless a variable
/// names another directory.
const VOLUMES: [(&str, &str); 3] =
    [("/bitnami/kafka", "data"), ("/var/lib/kafka/data", ""), ("/kafka", "kafka-logs")];

/// Mount points one level above or below those in [`VOLUMES`], and Kafka's default directories. Releases up
/// to 0.2.0 ignored them, so they apply only if this broker's default data directory has no data.
const FALLBACK_VOLUMES: [(&str, &str); 5] = [
    ("/bitnami/kafka/data", ""),
    ("/bitnami", "kafka/data"),
    ("/var/lib/kafka", "data"),
    ("/tmp/kafka-logs", ""),
    ("/tmp/kraft-combined-logs", ""),
];

/// Prefixes of names that clients also use, or that do not indicate a broker.
const CLIENT_PREFIXES: [&str; 18] = [
    "client_",
    "compression_",
    "connections_",
    "console",
    "fetch_",
    "group_",
    "host_name",
    "message_",
    "metric",
    "opts",
    "port",
    "request_",
    "sasl_",
    "security_",
    "socket_",
    "ssl_",
    "tls_",
    "transaction_timeout",
];

/// Variables of the images that are not settings.
const NON_SETTINGS: [&str; 6] = ["home", "version", "user", "group", "scala_version", "volume_dir"];

/// Settings that identify a node or its addresses.
const NODE_SETTINGS: [&str; 10] = [
    "advertised_host_name",
    "advertised_listeners",
    "advertised_port",
    "broker_id",
    "controller_listener_names",
    "controller_quorum_bootstrap_servers",
    "controller_quorum_voters",
    "listeners",
    "node_id",
    "process_roles",
];

/// The intended target of a variable. The highest scope of any variable applies to all of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Also used by clients. Ignored.
    #[default]
    Clients,
    /// Also used by Kafka's tools, and not settings of this broker: `KAFKA_HEAP_OPTS`. Read only together
    /// with a `server.properties`.
    Tools,
    /// Broker settings that leave the default listen address unchanged.
    Settings,
    /// A complete Kafka broker, which listens on all interfaces by default.
    Broker,
}

impl Scope {
    fn for_known(raw: &RawSetting) -> Scope {
        let name = raw.name.as_str();
        if NODE_SETTINGS.contains(&name) {
            Scope::Broker
        } else if !raw.is_plain_variable() || security::is_broker_only(name) || name == "zookeeper_connect" {
            Scope::Settings
        } else if CLIENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || name.ends_with(super::logins::JAAS_CONFIG)
        {
            Scope::Clients
        } else if inapplicable_group(name).is_some()
            || START_SCRIPT_VARIABLES.contains(&name)
            || name.starts_with("config_providers")
        {
            Scope::Tools
        } else {
            Scope::Settings
        }
    }

    /// An unknown name that looks like a broker's security setting must not be skipped.
    fn for_unknown(raw: &RawSetting) -> Scope {
        let is_for_broker = !raw.is_plain_variable()
            || raw.name.contains("client_auth")
            || security::misspelled(&raw.name).is_some_and(security::is_broker_only);
        if is_for_broker && security::reject_condition(raw).is_some() {
            Scope::Settings
        } else {
            Scope::Clients
        }
    }
}

/// Whether this variable made release 0.2.0 read all `KAFKA_` variables, and is not just an option of a tool.
pub(super) fn is_specific_to_brokers(raw: &RawSetting) -> bool {
    let may_be_for_client =
        raw.is_plain_variable() && CLIENT_PREFIXES.iter().any(|prefix| raw.name.starts_with(prefix));
    raw.is_variable()
        && is_kafka_setting(&raw.name)
        && !may_be_for_client
        && Scope::for_known(raw) >= Scope::Settings
}

/// The classified `KAFKA_*` variables.
#[derive(Debug, Default)]
pub(crate) struct Variables {
    /// Known settings, sorted by name.
    pub settings: Vec<RawSetting>,
    /// The listeners derived from the advertised ones. Listeners in a file take precedence.
    pub default_listeners: Option<RawSetting>,
    /// Variables that have the prefix but match no setting.
    pub unknown: Vec<RawSetting>,
    /// Settings that are not used because all variables may be a client's.
    pub client_variables: Vec<RawSetting>,
    /// The highest scope of any variable.
    pub scope: Scope,
    /// Like `scope`, but excluding `KAFKA_*CLIENT_AUTH*`, which is never skipped but may be a client's.
    /// Determines whether `KAFKA_HOST_NAME` and `KAFKA_PORT` apply.
    pub address_scope: Scope,
}

/// Extracts the settings from the environment. There are none if all variables may be a client's.
pub(crate) fn read<'e>(environment: impl Iterator<Item = &'e (String, OsString)>) -> Variables {
    let mut variables = Variables::default();
    for (variable, value) in environment {
        let Some(rest) = variable.strip_prefix("KAFKA_") else { continue };
        let (key, is_bitnami) = match rest.strip_prefix("CFG_") {
            Some(key) => (key, true),
            None => (rest, false),
        };
        let name = canonical(key);
        let name = security::translate_bitnami_name(&name).unwrap_or(name);
        let value = value.to_string_lossy().trim().to_owned();
        if name.is_empty() || NON_SETTINGS.contains(&name.as_str()) || is_foreign_variable(rest, &value) {
            continue;
        }
        // Compose files pass an unset variable as an empty one.
        if value.is_empty() && name.ends_with(security::CLIENT_AUTH) {
            continue;
        }
        let is_known = is_kafka_setting(&name)
            || security::is_security_setting(&name)
            || (is_bitnami && find(&name).is_some());
        let raw = RawSetting {
            name,
            original_name: key.to_owned(),
            value,
            origin: format!("environment variable {variable}"),
        };
        let scope = if is_known { Scope::for_known(&raw) } else { Scope::for_unknown(&raw) };
        variables.scope = variables.scope.max(scope);
        let is_client_auth = raw.name.contains("client_auth") && !raw.name.starts_with("listener_name_");
        if !(is_client_auth && raw.is_plain_variable()) {
            variables.address_scope = variables.address_scope.max(scope);
        }
        if is_known { variables.settings.push(raw) } else { variables.unknown.push(raw) }
    }
    if variables.scope == Scope::Clients {
        return Variables { client_variables: variables.settings, ..Variables::default() };
    }
    variables.settings.sort_by(|a, b| a.name.cmp(&b.name));
    // Images without the `CFG_` prefix derive missing listeners from the advertised ones.
    let value_of = |name: &str| variables.settings.iter().find(|raw| raw.name == name);
    if value_of("listeners").is_none()
        && let Some(advertised) = value_of("advertised_listeners")
        && advertised.is_plain_variable()
    {
        let to_wildcard = |address: &str| {
            let (name, address) = address.split_once("://")?;
            Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
        };
        if let Some(addresses) = advertised.value.split(',').map(to_wildcard).collect::<Option<Vec<_>>>() {
            let origin = &advertised.origin;
            variables.default_listeners = Some(RawSetting::new(origin, "LISTENERS", &addresses.join(",")));
        }
    }
    variables
}

/// The data directory on a volume of the Kafka image that this broker replaces. Without `has_variables`,
/// releases up to 0.2.0 ignored all such volumes.
pub(crate) fn volume(
    is_mounted: impl Fn(&Path) -> bool,
    has_data: bool,
    has_variables: bool,
) -> Option<PathBuf> {
    let (volume, subdir) = VOLUMES
        .iter()
        .filter(|_| has_variables || !has_data)
        .chain(FALLBACK_VOLUMES.iter().filter(|_| !has_data))
        .find(|(volume, _)| is_mounted(Path::new(volume)))?;
    Some(if subdir.is_empty() { PathBuf::from(volume) } else { Path::new(volume).join(subdir) })
}
