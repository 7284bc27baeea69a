//! The settings of the controller runtime. The broker derives them from its configuration; the simulator uses
//! shorter timeouts and smaller limits.

use std::path::PathBuf;
use std::time::Duration;

use broker_config::{Config, HostPort, SecurityProtocol};
use broker_transport::cluster::CLUSTER_LISTENER;
use coord::metadata::Endpoint;
use coord::metadata::decide::InternalTopic;
use coord::names::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, ZNODES_TOPIC};
use coord::planted::Planted;
use coord::security::UserLine;
use coord::types::BrokerId;

use crate::node::BrokerInfo;

/// The `auto_replica_*` settings.
#[derive(Debug, Clone, Copy)]
pub struct AutoRebalance {
    /// The interval between rebalance plans.
    pub interval: Duration,
    /// How long a broker is fenced before its replicas are replaced.
    pub replace_after: Duration,
    /// The number of ongoing reassignments at which no further move starts.
    pub moves_max: usize,
    /// The minimum free space that moves leave on a disk.
    pub reserve_bytes: u64,
}

/// Settings that do not change while the node runs.
#[derive(Clone)]
pub struct ControllerConfig {
    /// The directory that contains `metadata.log`.
    pub data_dir: PathBuf,
    /// The number of shards of this node.
    pub shards: usize,
    /// Whether `process_roles` includes `broker`.
    pub is_broker: bool,
    /// Whether `process_roles` includes `controller`.
    pub is_controller: bool,
    /// Whether the node adds itself to the voters at startup.
    pub auto_joins: bool,
    /// The advertised client listeners.
    pub client_endpoints: Vec<Endpoint>,
    /// The advertised listener for links between nodes; `None` on a standalone node.
    pub cluster_endpoint: Option<Endpoint>,
    /// The configured cluster id. Without one, a new cluster gets a random id.
    pub cluster_id: Option<uuid::Uuid>,
    /// Whether nodes authenticate each other.
    pub has_secret: bool,
    /// `broker_rack`
    pub rack: Option<String>,
    /// The ids in `controller_quorum_voters`, in the configured order.
    pub voters: Vec<BrokerId>,
    /// Whether the node is in an automatically formed cluster on its machine, even as its only member.
    pub is_in_local_cluster: bool,
    /// `controller_quorum_election_timeout_ms`
    pub election_timeout: Duration,
    /// `broker_heartbeat_interval_ms`
    pub heartbeat_interval: Duration,
    /// `broker_session_timeout_ms`
    pub session_timeout: Duration,
    /// `leader_imbalance_check_interval_seconds`; `None` if automatic leader rebalancing is disabled.
    pub leader_rebalance_interval: Option<Duration>,
    /// The maximum number of leaders that one rebalance moves.
    pub leader_moves_max: usize,
    /// `None` if automatic replica rebalancing is disabled.
    pub auto_rebalance: Option<AutoRebalance>,
    /// The target replication of the internal topics.
    pub internal_topics: Vec<InternalTopic>,
    /// `delegation_token_expiry_check_interval_ms`; `None` if delegation tokens are disabled.
    pub token_expiry_interval: Option<Duration>,
    /// The users to create in a cluster that has none.
    pub bootstrap_users: Vec<UserLine>,
    /// The maximum size of the entries in one quorum message. A larger entry is sent alone.
    pub message_bytes_max: u64,
    /// The minimum size of `metadata.log` for a snapshot. The log must also have doubled since the last
    /// snapshot.
    pub snapshot_bytes_min: u64,
    /// The bug that a simulation has planted; none in a real broker.
    pub planted: Planted,
}

impl ControllerConfig {
    /// The settings of a broker process.
    pub fn new(info: &BrokerInfo) -> Self {
        let config = &info.config;
        let endpoint = |name: &str, address: &HostPort, protocol: SecurityProtocol| Endpoint {
            listener: name.to_owned(),
            host: address.host.clone(),
            port: address.port,
            security_protocol: protocol.number(),
        };
        let listeners = info.listeners.iter();
        ControllerConfig {
            data_dir: config.data_dir.clone(),
            shards: info.shard_count(),
            is_broker: config.process_roles.broker(),
            is_controller: config.process_roles.controller(),
            auto_joins: config.process_roles.controller()
                && config.controller_quorum_auto_join_enable
                && info.cluster.is_some(),
            client_endpoints: listeners
                .map(|listener| endpoint(&listener.name, &listener.advertised, listener.protocol))
                .collect(),
            cluster_endpoint: info
                .cluster
                .as_ref()
                .map(|cluster| endpoint(CLUSTER_LISTENER, &cluster.advertised, SecurityProtocol::Plaintext)),
            cluster_id: config.cluster_id.as_ref().map(|id| id.uuid),
            has_secret: config.cluster_secret_file.is_some(),
            rack: config.broker_rack.clone(),
            voters: config.controller_quorum_voters.0.iter().map(|voter| BrokerId(voter.id)).collect(),
            is_in_local_cluster: info.is_in_local_cluster,
            election_timeout: Duration::from_millis(config.controller_quorum_election_timeout_ms.into()),
            heartbeat_interval: Duration::from_millis(config.broker_heartbeat_interval_ms.into()),
            session_timeout: Duration::from_millis(config.broker_session_timeout_ms.into()),
            leader_rebalance_interval: config
                .auto_leader_rebalance_enable
                .then(|| Duration::from_secs(config.leader_imbalance_check_interval_seconds.into())),
            leader_moves_max: 1000,
            auto_rebalance: config.auto_replica_rebalance_enable.then(|| AutoRebalance {
                interval: Duration::from_millis(config.auto_replica_rebalance_interval_ms),
                replace_after: Duration::from_millis(config.auto_replica_replace_after_ms),
                moves_max: config.auto_replica_rebalance_max_moves as usize,
                reserve_bytes: config.low_space_bytes.0.saturating_mul(2),
            }),
            internal_topics: internal_topics(config),
            token_expiry_interval: info
                .delegation_token_key
                .is_some()
                .then(|| Duration::from_millis(config.delegation_token_expiry_check_interval_ms)),
            bootstrap_users: info.bootstrap_users.clone(),
            message_bytes_max: 1 << 20,
            snapshot_bytes_min: 1 << 20,
            planted: Planted::default(),
        }
    }

    /// Whether the node is a quorum of one, without links.
    pub(crate) fn is_standalone(&self) -> bool {
        self.cluster_endpoint.is_none()
    }
}

fn internal_topics(config: &Config) -> Vec<InternalTopic> {
    let topic = |name, replication_factor: i16, min_insync_replicas: Option<i32>| InternalTopic {
        name,
        replication_factor: replication_factor.unsigned_abs().into(),
        min_insync_replicas: min_insync_replicas.and_then(|count| count.try_into().ok()),
    };
    vec![
        topic(GROUP_METADATA_TOPIC, config.offsets_replicas(usize::MAX), None),
        topic(
            TRANSACTION_STATE_TOPIC,
            config.transaction_state_log_replication_factor,
            Some(config.transaction_state_log_min_isr),
        ),
        topic(ZNODES_TOPIC, config.zookeeper_replication_factor, Some(2)),
        topic(coord::names::REMOTE_LOGS_TOPIC, 3, Some(2)),
        topic(coord::names::SCHEMAS_TOPIC, 3, Some(2)),
        topic(coord::names::AUDIT_TOPIC, 3, Some(2)),
    ]
}

/// Converts a duration to milliseconds, the unit of the host's clock.
pub(crate) fn millis(duration: Duration) -> i64 {
    // The cap prevents overflow when the result is added to a timestamp.
    duration.as_millis().min(i64::MAX as u128 / 2) as i64
}
