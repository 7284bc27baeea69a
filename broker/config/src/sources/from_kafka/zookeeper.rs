//! `zookeeper.connect`: a local cluster, a single broker, or a member of a cluster that needs controllers.

use std::net::IpAddr;

use super::{FromKafka, refused};
use crate::identity;
use crate::settings::Config;
use crate::sources::ConfigError;

/// The port, if all the addresses of `zookeeper.connect` are this machine's.
pub fn port_of(zookeeper_connect: &str) -> Option<u16> {
    let addresses = zookeeper_connect.split('/').next()?.split(',').map(str::trim);
    let mut port = None;
    for address in addresses {
        let (host, given) = address.rsplit_once(':').unwrap_or((address, "2181"));
        let host = host.trim_matches(['[', ']']);
        let is_here =
            host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        port = port.or(Some(given.parse().ok()?));
        if !is_here {
            return None;
        }
    }
    port
}

/// The chroot path of `zookeeper.connect`; empty for the root.
pub fn chroot_of(zookeeper_connect: &str) -> &str {
    zookeeper_connect.find('/').map_or("", |start| zookeeper_connect[start..].trim_end_matches('/'))
}

/// Whether it is like `kafka1` or `broker-0.example.com`.
fn is_numbered(host: &str) -> bool {
    let label = host.split('.').next().unwrap_or_default();
    let stem = label.trim_end_matches(|next: char| next.is_ascii_digit());
    stem != label && ["kafka", "broker"].iter().any(|name| stem.trim_end_matches(['-', '_']).ends_with(name))
}

impl FromKafka {
    /// The setting that asks for more than one replica, as `name=value`.
    pub(super) fn replication_evidence(&self) -> Option<String> {
        self.above_one(&[
            "default_replication_factor",
            "offsets_topic_replication_factor",
            "min_insync_replicas",
        ])
    }

    fn above_one(&self, names: &[&str]) -> Option<String> {
        let given = names
            .iter()
            .filter_map(|name| self.value(name))
            .find(|given| given.value.parse().is_ok_and(|count: i32| count > 1))?;
        Some(format!("{}={}", given.written, given.value))
    }

    /// Brokers that would have met in ZooKeeper must not each start a cluster of their own.
    pub(super) fn check_zookeeper_member(&self, config: &Config) -> Result<(), ConfigError> {
        let Some(given) = self.value("zookeeper_connect").filter(|given| port_of(&given.value).is_none())
        else {
            return Ok(());
        };
        if config.is_clustered()
            || self.value("process_roles").is_some()
            || !matches!(identity::read(&config.data_dir), Ok(None))
        {
            return Ok(());
        }
        let id = config.node_id;
        let host = self.inter_broker_host(config);
        // With Kafka's default of 3, a single broker cannot serve consumer groups.
        let replicates_offsets = config.offsets_topic_replication_factor != 1;
        let has_ensemble = given.value.contains(',') && (replicates_offsets || id > 1);
        let is_numbered = replicates_offsets
            && self.value("advertised_listeners").is_some_and(|given| given.value.contains(&host))
            && is_numbered(&host);
        let replicated_topic = config.create_topics.0.iter().find(|topic| topic.replication_factor > 1);
        let evidence = self
            .replication_evidence()
            .or_else(|| {
                self.above_one(&["transaction_state_log_replication_factor", "transaction_state_log_min_isr"])
            })
            .or_else(|| {
                replicated_topic
                    .map(|topic| format!("topic {} has {} replicas", topic.name, topic.replication_factor))
            })
            .or_else(|| (2..10).contains(&id).then(|| format!("broker.id={id}")))
            .or_else(|| has_ensemble.then(|| "several ZooKeeper servers".to_owned()))
            .or_else(|| {
                is_numbered
                    .then(|| format!("the host name {host}, and offsets.topic.replication.factor is not 1"))
            });
        let Some(evidence) = evidence else { return Ok(()) };
        let [voters, secret] = match given.origin.starts_with("environment variable") {
            true => ["KAFKA_CONTROLLER_QUORUM_VOTERS", "KAFKA_CLUSTER_SECRET_FILE"],
            false => ["controller.quorum.voters", "cluster.secret.file"],
        };
        Err(refused(
            given,
            &format!(
                "this is one of several brokers ({evidence}), and without ZooKeeper it would start a separate cluster. Add these lines on every \
                 broker, listing each broker's id and host:\n    {voters}={id}@{host}:9193,ID@HOST:9193,ID@HOST:9193\n    {secret}=/etc/broker/secret\n  \
                 Create the secret once with `head -c 32 /dev/urandom | base64`. If this is the only broker, remove {} instead",
                given.origin.strip_prefix("environment variable ").unwrap_or(&given.written)
            ),
        ))
    }
}
