//! The `KAFKA_*` variables of Kafka's container images: `KAFKA_LOG_DIRS` in apache/kafka,
//! confluentinc/cp-kafka and wurstmeister/kafka, and `KAFKA_CFG_LOG_DIRS` in bitnami/kafka.
//!
//! Clients and tools use the same prefix, also outside containers. So the variables are ignored unless at
//! least one of them can only be meant for a broker: see [`Scope`].

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{Given, OF_START_SCRIPTS, is_setting_of_kafka, security, without_meaning};
use crate::settings::names::{canonical, find};
use crate::sources::environment::is_of_others;

/// The images' data volumes, each with its data subdirectory. The first mounted one is used unless a variable
/// names another directory.
const VOLUMES: [(&str, &str); 3] =
    [("/bitnami/kafka", "data"), ("/var/lib/kafka/data", ""), ("/kafka", "kafka-logs")];

/// Volumes one level above or below, and Kafka's default directories. Releases up to 0.2.0 ignored them, so
/// they apply only if the default directory has no data.
const OUTER_VOLUMES: [(&str, &str); 5] = [
    ("/bitnami/kafka/data", ""),
    ("/bitnami", "kafka/data"),
    ("/var/lib/kafka", "data"),
    ("/tmp/kafka-logs", ""),
    ("/tmp/kraft-combined-logs", ""),
];

/// Prefixes of names that clients also use, or that do not indicate a broker.
const OF_CLIENTS_TOO: [&str; 18] = [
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
const OF_NO_INTEREST: [&str; 6] = ["home", "version", "user", "group", "scala_version", "volume_dir"];

/// Settings that identify a node or its addresses.
const OF_A_NODE: [&str; 10] = [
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
pub enum Scope {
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
    fn of_known(given: &Given) -> Scope {
        let name = given.name.as_str();
        if OF_A_NODE.contains(&name) {
            Scope::Broker
        } else if !given.is_plain_variable() || security::is_broker_only(name) || name == "zookeeper_connect"
        {
            Scope::Settings
        } else if OF_CLIENTS_TOO.iter().any(|start| name.starts_with(start))
            || name.ends_with(super::logins::JAAS_CONFIG)
        {
            Scope::Clients
        } else if without_meaning(name).is_some()
            || OF_START_SCRIPTS.contains(&name)
            || name.starts_with("config_providers")
        {
            Scope::Tools
        } else {
            Scope::Settings
        }
    }

    /// An unknown name that looks like a broker's security setting must not be skipped.
    fn of_unknown(given: &Given) -> Scope {
        let is_of_broker = !given.is_plain_variable()
            || given.name.contains("client_auth")
            || security::misspelled(&given.name).is_some_and(security::is_broker_only);
        if is_of_broker && security::danger_of_unknown(given).is_some() {
            Scope::Settings
        } else {
            Scope::Clients
        }
    }
}

/// Whether this variable made release 0.2.0 read all `KAFKA_` variables, and is not just an option of a tool.
pub(super) fn is_specific_to_brokers(given: &Given) -> bool {
    let is_of_clients_too =
        given.is_plain_variable() && OF_CLIENTS_TOO.iter().any(|start| given.name.starts_with(start));
    given.is_variable()
        && is_setting_of_kafka(&given.name)
        && !is_of_clients_too
        && Scope::of_known(given) >= Scope::Settings
}

/// The classified `KAFKA_*` variables.
#[derive(Debug, Default)]
pub struct Variables {
    /// Known settings, sorted by name.
    pub settings: Vec<Given>,
    /// The listeners derived from the advertised ones. Listeners in a file take precedence.
    pub default_listeners: Option<Given>,
    /// Variables that have the prefix but match no setting.
    pub unknown: Vec<Given>,
    /// Settings that are not used because all variables may be a client's.
    pub of_clients: Vec<Given>,
    /// The highest scope of any variable.
    pub scope: Scope,
    /// Like `scope`, but excluding `KAFKA_*CLIENT_AUTH*`, which is never skipped but may be a client's.
    /// Determines whether `KAFKA_HOST_NAME` and `KAFKA_PORT` apply.
    pub address_scope: Scope,
}

/// Extracts the settings from the environment. There are none if all variables may be a client's.
pub fn read<'e>(environment: impl Iterator<Item = &'e (String, OsString)>) -> Variables {
    let mut found = Variables::default();
    for (variable, value) in environment {
        let Some(rest) = variable.strip_prefix("KAFKA_") else { continue };
        let (key, is_of_bitnami) = match rest.strip_prefix("CFG_") {
            Some(key) => (key, true),
            None => (rest, false),
        };
        let name = canonical(key);
        let name = security::of_bitnami(&name).unwrap_or(name);
        let value = value.to_string_lossy().trim().to_owned();
        if name.is_empty() || OF_NO_INTEREST.contains(&name.as_str()) || is_of_others(rest, &value) {
            continue;
        }
        // Compose files pass an unset variable as an empty one.
        if value.is_empty() && name.ends_with(security::CLIENT_AUTH) {
            continue;
        }
        let is_known = is_setting_of_kafka(&name)
            || security::is_security_setting(&name)
            || (is_of_bitnami && find(&name).is_some());
        let given = Given {
            name,
            written: key.to_owned(),
            value,
            origin: format!("environment variable {variable}"),
        };
        let scope = if is_known { Scope::of_known(&given) } else { Scope::of_unknown(&given) };
        found.scope = found.scope.max(scope);
        let is_client_auth = given.name.contains("client_auth") && !given.name.starts_with("listener_name_");
        if !(is_client_auth && given.is_plain_variable()) {
            found.address_scope = found.address_scope.max(scope);
        }
        if is_known { found.settings.push(given) } else { found.unknown.push(given) }
    }
    if found.scope == Scope::Clients {
        return Variables { of_clients: found.settings, ..Variables::default() };
    }
    found.settings.sort_by(|a, b| a.name.cmp(&b.name));
    // Images without the `CFG_` prefix derive missing listeners from the advertised ones.
    let value_of = |name: &str| found.settings.iter().find(|given| given.name == name);
    if value_of("listeners").is_none()
        && let Some(advertised) = value_of("advertised_listeners")
        && advertised.is_plain_variable()
    {
        let everywhere = |address: &str| {
            let (name, address) = address.split_once("://")?;
            Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
        };
        if let Some(addresses) = advertised.value.split(',').map(everywhere).collect::<Option<Vec<_>>>() {
            let origin = &advertised.origin;
            found.default_listeners = Some(Given::new(origin, "LISTENERS", &addresses.join(",")));
        }
    }
    found
}

/// The data directory on a volume of the Kafka image that this broker replaces. Without `has_variables`,
/// releases up to 0.2.0 ignored all such volumes.
pub fn volume(is_mounted: impl Fn(&Path) -> bool, has_data: bool, has_variables: bool) -> Option<PathBuf> {
    let (volume, folder) = VOLUMES
        .iter()
        .filter(|_| has_variables || !has_data)
        .chain(OUTER_VOLUMES.iter().filter(|_| !has_data))
        .find(|(volume, _)| is_mounted(Path::new(volume)))?;
    Some(if folder.is_empty() { PathBuf::from(volume) } else { Path::new(volume).join(folder) })
}
