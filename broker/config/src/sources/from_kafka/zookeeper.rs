//! `zookeeper.connect`: a local cluster, a single broker, or a member of a cluster that needs controllers.

use std::path::Path;

use coord::metadata::advertised::is_loopback;

use super::quorum::advertised_host;
use super::{KafkaTranslation, RawSetting, has_data, rejected};
use crate::settings::Config;
use crate::settings::listeners::Listener;
use crate::sources::{ConfigError, DEFAULTS, FIRST_GENERATED_ID};

/// The suggested internal port is this plus the last two digits of the broker's id, because brokers may share
/// a host. Client listeners are rare in this range.
const INTERNAL_PORT_BASE: u16 = 9700;

/// The first port in `zookeeper.connect`, if all its hosts are loopback addresses.
pub fn port_of(zookeeper_connect: &str) -> Option<u16> {
    let addresses = zookeeper_connect.split('/').next()?.split(',').map(str::trim);
    let mut port = None;
    for address in addresses {
        let (host, port_text) = address.rsplit_once(':').unwrap_or((address, "2181"));
        port = port.or(Some(port_text.parse().ok()?));
        if !is_loopback(host.trim_matches(['[', ']'])) {
            return None;
        }
    }
    port
}

/// The chroot path of `zookeeper.connect`; empty for the root.
pub fn chroot_of(zookeeper_connect: &str) -> &str {
    zookeeper_connect.find('/').map_or("", |start| zookeeper_connect[start..].trim_end_matches('/'))
}

/// Whether the host name is like `kafka1` or `broker-0.example.com`, or ends in the broker's id.
fn is_numbered(host: &str, id: i32) -> bool {
    let label = host.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let stem = label.trim_end_matches(|next: char| next.is_ascii_digit());
    let Ok(number) = label[stem.len()..].parse::<i32>() else { return false };
    !stem.is_empty()
        && !is_container_id(host)
        && (number == id || ["kafka", "broker", "node"].iter().any(|name| stem.contains(name)))
}

/// The host name that a container engine generates. It changes when the container is recreated.
fn is_container_id(host: &str) -> bool {
    host.len() == 12 && host.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether systemd has mounted a `/tmp` for this service alone.
fn has_private_tmp(mountinfo: &str) -> bool {
    mountinfo.lines().any(|line| {
        let mut fields = line.split(' ').skip(3);
        fields.next().is_some_and(|root| root.contains("/systemd-private-")) && fields.next() == Some("/tmp")
    })
}

impl KafkaTranslation {
    /// The first setting that requires more than one replica, as `name=value`.
    pub(super) fn replication_evidence(&self) -> Option<String> {
        self.above_one(&[
            "default_replication_factor",
            "offsets_topic_replication_factor",
            "min_insync_replicas",
        ])
    }

    fn above_one(&self, names: &[&str]) -> Option<String> {
        let raw = names
            .iter()
            .filter_map(|name| self.value(name))
            .find(|raw| raw.value.parse().is_ok_and(|count: i32| count > 1))?;
        Some(format!("{}={}", raw.original_name, raw.value))
    }

    /// Brokers that would have formed a cluster through ZooKeeper must not each start a separate one.
    pub(super) fn check_zookeeper_member(&self, config: &Config) -> Result<(), ConfigError> {
        let Some(raw) = self.value("zookeeper_connect") else { return Ok(()) };
        let is_decided =
            config.is_clustered() || config.cluster_standalone || self.value("process_roles").is_some();
        if is_decided || has_data(config) || self.can_discover_local_peers(raw) {
            return Ok(());
        }
        let Some(evidence) = self.cluster_evidence(raw, config) else { return Ok(()) };
        Err(rejected(
            raw,
            &format!(
                "this may be one of several brokers ({evidence}), which would each start a separate cluster without ZooKeeper. If this broker runs alone, \
                 add this line:\n    {}\n  {}",
                self.format_assignment("cluster.standalone", "true"),
                self.cluster_remedy(raw, config)
            ),
        ))
    }

    /// Brokers with a ZooKeeper on localhost find each other through the temporary directory, if they share
    /// it.
    fn can_discover_local_peers(&self, connect: &RawSetting) -> bool {
        port_of(&connect.value).is_some()
            && !self.has_own_container(connect)
            && !has_private_tmp(&std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default())
    }

    /// Whether this is the broker's image, or another container that is configured like one. Several brokers
    /// with files may share a development container.
    fn has_own_container(&self, connect: &RawSetting) -> bool {
        let is_container = || {
            self.environment.contains_key("KUBERNETES_SERVICE_HOST")
                || ["/.dockerenv", "/run/.containerenv"].iter().any(|marker| Path::new(marker).exists())
        };
        self.environment.contains_key(DEFAULTS) || connect.is_variable() && is_container()
    }

    /// A replication factor of 1 proves nothing, because Kafka's stock file has it.
    fn cluster_evidence(&self, connect: &RawSetting, config: &Config) -> Option<String> {
        let id = config.node_id;
        let replicated_topic = config.create_topics.0.iter().find(|topic| topic.replication_factor > 1);
        let mut hosts =
            self.listeners_by_preference(config).into_iter().map(|listener| advertised_host(&listener));
        self.replication_evidence()
            .or_else(|| {
                self.above_one(&["transaction_state_log_replication_factor", "transaction_state_log_min_isr"])
            })
            .or_else(|| {
                replicated_topic
                    .map(|topic| format!("topic {} has {} replicas", topic.name, topic.replication_factor))
            })
            .or_else(|| (id > 1 && id != FIRST_GENERATED_ID).then(|| format!("broker.id={id}")))
            .or_else(|| connect.value.contains(',').then(|| "several ZooKeeper servers".to_owned()))
            .or_else(|| hosts.find(|host| is_numbered(host, id)).map(|host| format!("the host name {host}")))
    }

    fn cluster_remedy(&self, connect: &RawSetting, config: &Config) -> String {
        let has_id = config.node_id != FIRST_GENERATED_ID
            || ["broker_id", "node_id"]
                .iter()
                .any(|name| self.value(name).is_some_and(|raw| raw.value != "-1"));
        let host = self.host_for_peers(connect, config);
        let mut lines = Vec::new();
        let mut notes = vec![
            "The list must be the same on all brokers; each prints its own entry first, and the others must reach that port",
        ];
        let (id, port) = if has_id {
            (config.node_id.to_string(), internal_port(config).to_string())
        } else {
            lines.push(self.format_assignment("broker.id", "ID"));
            notes.push("ID is a different number on each broker, and PORT an unused port");
            ("ID".to_owned(), "PORT".to_owned())
        };
        if host.is_none() {
            notes.push("HOST is the name by which the other containers reach this one, such as its Compose service name");
        }
        let voters = format!("{id}@{}:{port},ID@HOST:PORT,ID@HOST:PORT", host.as_deref().unwrap_or("HOST"));
        lines.extend([
            self.format_assignment("controller.quorum.voters", &voters),
            self.format_assignment("cluster.secret.file", "/etc/broker/secret"),
        ]);
        format!(
            "Otherwise, add these lines on every broker:\n    {}\n  {}. Create the secret once with `head -c 32 /dev/urandom | base64`",
            lines.join("\n    "),
            notes.join(". ")
        )
    }

    /// The advertised host at which other brokers can reach this one.
    fn host_for_peers(&self, connect: &RawSetting, config: &Config) -> Option<String> {
        let shares_loopback = port_of(&connect.value).is_some() || !self.has_own_container(connect);
        let listeners = self.listeners_by_preference(config);
        let is_reachable = |listener: &&Listener| {
            (shares_loopback || !listener.advertise.as_ref().unwrap_or(&listener.listen).is_loopback())
                && !is_container_id(&advertised_host(listener))
        };
        let host = advertised_host(listeners.iter().find(is_reachable)?);
        Some(if host.contains(':') { format!("[{host}]") } else { host })
    }
}

/// A port that none of the broker's listeners uses.
fn internal_port(config: &Config) -> u16 {
    let listeners = config.client_listeners().unwrap_or_default();
    let addresses = listeners.iter().flat_map(|listener| listener.advertise.iter().chain([&listener.listen]));
    let used_ports: Vec<u16> = addresses.chain([&config.admin]).map(|address| address.port).collect();
    let first = INTERNAL_PORT_BASE + config.node_id.rem_euclid(100) as u16;
    (first..=u16::MAX).step_by(100).find(|port| !used_ports.contains(port)).unwrap_or(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_hosts_suggest_a_cluster() {
        for host in ["kafka0", "Broker-2.example.com", "kafka-item-7", "node-3", "hadoop1"] {
            assert!(is_numbered(host, 1), "{host}");
        }
        for host in ["kafka", "kafka.zone1", "server2019", "1.2.3.4", "0123456789a1"] {
            assert!(!is_numbered(host, 1), "{host}");
        }
    }

    #[test]
    fn a_private_tmp_of_systemd_is_recognized() {
        assert!(has_private_tmp(
            "30 1 8:1 / / rw\n91 30 8:1 /tmp/systemd-private-1f-broker.service-x/tmp /tmp rw"
        ));
        assert!(!has_private_tmp("31 30 0:25 / /tmp rw"));
    }
}
