//! Validation of the ranges of settings and of conflicts between them.

use coord::security::mapping::SubjectMapping;
use coord::znode::path;

use super::security::ClusterAuthentication;
use super::{Config, SETTINGS};
use crate::values::HostPort;

impl Config {
    /// Validates the whole configuration. Each problem names the key, the value and the allowed values.
    pub fn problems(&self) -> Vec<String> {
        let range_checks = [
            ("producer_id_expiration_check_interval_ms", self.producer_id_expiration_check_interval_ms > 0),
            ("connection_in_flight_max", self.connection_in_flight_max > 0),
            ("connection_stall_timeout_ms", self.connection_stall_timeout_ms > 0),
            ("socket_request_max_bytes", self.socket_request_max_bytes >= 1024),
            ("telemetry_max_bytes", self.telemetry_max_bytes > 0),
            ("num_partitions", self.num_partitions > 0),
            ("node_id", self.node_id >= 0),
            ("journal_file_bytes", self.journal_file_bytes.0 >= 1 << 20),
            ("log_cleaner_threads", self.log_cleaner_threads > 0),
            ("log_cleaner_dedupe_buffer_size", self.log_cleaner_dedupe_buffer_size.0 >= 1 << 20),
            ("log_cleaner_io_buffer_size", self.log_cleaner_io_buffer_size >= 4096),
            ("log_cleaner_io_max_bytes_per_second", self.log_cleaner_io_max_bytes_per_second >= 1.0),
            ("controller_quorum_election_timeout_ms", self.controller_quorum_election_timeout_ms >= 100),
            ("broker_heartbeat_interval_ms", self.broker_heartbeat_interval_ms > 0),
            ("broker_session_timeout_ms", self.broker_session_timeout_ms > self.broker_heartbeat_interval_ms),
            ("leader_imbalance_check_interval_seconds", self.leader_imbalance_check_interval_seconds > 0),
            ("auto_replica_rebalance_interval_ms", self.auto_replica_rebalance_interval_ms >= 100),
            ("auto_replica_rebalance_max_moves", self.auto_replica_rebalance_max_moves > 0),
            ("sasl_oauthbearer_jwks_endpoint_refresh_ms", self.sasl_oauthbearer_jwks_endpoint_refresh_ms > 0),
            (
                "sasl_oauthbearer_jwks_endpoint_retry_backoff_ms",
                self.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms > 0,
            ),
            (
                "sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms",
                self.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms > 0,
            ),
            ("zookeeper_tick_ms", (1..=100_000_000).contains(&self.zookeeper_tick_ms)),
            ("zookeeper_frame_bytes_max", self.zookeeper_frame_bytes_max >= 1_024),
            ("zookeeper_replication_factor", self.zookeeper_replication_factor > 0),
            ("delegation_token_expiry_check_interval_ms", self.delegation_token_expiry_check_interval_ms > 0),
        ];
        let too_small = range_checks.map(|(name, is_valid)| self.check_positive(&[(name, is_valid.into())]));
        let chroot = &self.zookeeper_kafka_chroot;
        let is_chroot = chroot.is_empty() || chroot != "/" && path::is_valid(chroot);
        let admits_clients =
            self.max_connections_per_ip > 0 || !self.max_connections_per_ip_overrides.0.is_empty();
        let mut super_users = self.zookeeper_super_users.0.iter().map(ToString::to_string);
        let unmatchable = super_users.find(|user| !user.starts_with("sasl:") && !user.starts_with("x509:"));
        let others = [
            unmatchable.map_or(Ok(()), |user| {
                Err(format!("zookeeper_super_users: {user} must begin with sasl: or x509:"))
            }),
            self.check_no_hidden_credentials(),
            self.check_groups(),
            self.check_transactions(),
            self.check_cluster(),
            self.check_listeners(),
            self.check_cordoned(),
            self.check_tiering(),
            SubjectMapping::parse(&self.ssl_principal_mapping_rules)
                .map(drop)
                .map_err(|error| format!("ssl_principal_mapping_rules: {error}")),
            is_chroot
                .then_some(())
                .ok_or(format!("the chroot {chroot:?} is invalid; expected a znode path such as /kafka")),
            admits_clients
                .then_some(())
                .ok_or("max.connections.per.ip = 0 requires max.connections.per.ip.overrides".to_owned()),
        ];
        too_small.into_iter().chain(others).filter_map(Result::err).collect()
    }

    /// Whether this node, as the active controller, lets topics be tiered.
    pub fn allows_tiering(&self) -> bool {
        self.remote_url.is_some()
    }

    fn check_tiering(&self) -> Result<(), String> {
        let problem = if self.remote_url.is_some() {
            return Ok(());
        } else if self.remote_log_storage_system_enable {
            "remote.log.storage.system.enable requires remote_url; Kafka's storage plugins are not supported"
        } else if self.remote_tier_all_topics {
            "remote_tier_all_topics requires remote_url"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }

    /// Fails with the name of the first setting whose value is not positive.
    fn check_positive(&self, values: &[(&str, i64)]) -> Result<(), String> {
        let Some((name, _)) = values.iter().find(|(_, value)| *value <= 0) else { return Ok(()) };
        let setting = SETTINGS.iter().find(|setting| setting.name == *name).expect("the name of a setting");
        Err(format!("{name} = {} is too small", (setting.get)(self)))
    }

    /// Mirrors the checks of Kafka's `TransactionLogConfig` and `TransactionStateManagerConfig`.
    fn check_transactions(&self) -> Result<(), String> {
        self.check_positive(&[
            ("transaction_max_timeout_ms", self.transaction_max_timeout_ms.into()),
            ("transactional_id_expiration_ms", self.transactional_id_expiration_ms.into()),
            (
                "transaction_remove_expired_transaction_cleanup_interval_ms",
                self.transaction_remove_expired_transaction_cleanup_interval_ms.into(),
            ),
            ("transaction_state_log_num_partitions", self.transaction_state_log_num_partitions.into()),
            (
                "transaction_state_log_replication_factor",
                self.transaction_state_log_replication_factor.into(),
            ),
            ("transaction_state_log_min_isr", self.transaction_state_log_min_isr.into()),
            (
                "transaction_state_log_segment_bytes",
                i64::from(self.transaction_state_log_segment_bytes) - ((1 << 20) - 1),
            ),
        ])
    }

    /// The replication factor of `__consumer_offsets` in a cluster with this number of brokers.
    pub fn offsets_replicas(&self, brokers: usize) -> i16 {
        match self.offsets_topic_replication_factor {
            -1 => brokers.clamp(1, 3) as i16,
            factor => factor,
        }
    }

    /// Mirrors the checks of Kafka's `GroupCoordinatorConfig`.
    fn check_groups(&self) -> Result<(), String> {
        self.check_bounded_group_configs()?;
        self.check_positive(&[
            ("group_share_max_size", self.group_share_max_size.into()),
            ("group_share_max_share_sessions", self.group_share_max_share_sessions.into()),
            ("group_streams_max_size", self.group_streams_max_size.into()),
            ("group_min_session_timeout_ms", self.group_min_session_timeout_ms.into()),
            ("group_max_session_timeout_ms", self.group_max_session_timeout_ms.into()),
            ("group_max_size", self.group_max_size.into()),
            ("group_consumer_min_session_timeout_ms", self.group_consumer_min_session_timeout_ms.into()),
            ("group_consumer_session_timeout_ms", self.group_consumer_session_timeout_ms.into()),
            (
                "group_consumer_min_heartbeat_interval_ms",
                self.group_consumer_min_heartbeat_interval_ms.into(),
            ),
            ("group_consumer_heartbeat_interval_ms", self.group_consumer_heartbeat_interval_ms.into()),
            ("group_consumer_max_size", self.group_consumer_max_size.into()),
            (
                "group_consumer_regex_refresh_interval_ms",
                // Kafka's minimum is 10 s.
                i64::from(self.group_consumer_regex_refresh_interval_ms) - 9_999,
            ),
            ("offsets_retention_minutes", self.offsets_retention_minutes.into()),
            ("offsets_retention_check_interval_ms", self.offsets_retention_check_interval_ms),
            ("offsets_topic_num_partitions", self.offsets_topic_num_partitions.into()),
            ("offsets_topic_replication_factor", self.offsets_replicas(1).into()),
            ("offsets_topic_segment_bytes", i64::from(self.offsets_topic_segment_bytes) - ((1 << 20) - 1)),
        ])?;
        for (name, value) in [
            ("group_initial_rebalance_delay_ms", self.group_initial_rebalance_delay_ms),
            ("offset_metadata_max_bytes", self.offset_metadata_max_bytes),
        ] {
            if value < 0 {
                return Err(format!("{name} = {value} is too small"));
            }
        }
        let ordered = [
            (
                ("group_min_session_timeout_ms", self.group_min_session_timeout_ms),
                ("group_max_session_timeout_ms", self.group_max_session_timeout_ms),
            ),
            (
                ("group_consumer_min_session_timeout_ms", self.group_consumer_min_session_timeout_ms),
                ("group_consumer_session_timeout_ms", self.group_consumer_session_timeout_ms),
            ),
            (
                ("group_consumer_session_timeout_ms", self.group_consumer_session_timeout_ms),
                ("group_consumer_max_session_timeout_ms", self.group_consumer_max_session_timeout_ms),
            ),
            (
                ("group_consumer_min_heartbeat_interval_ms", self.group_consumer_min_heartbeat_interval_ms),
                ("group_consumer_heartbeat_interval_ms", self.group_consumer_heartbeat_interval_ms),
            ),
            (
                ("group_consumer_heartbeat_interval_ms", self.group_consumer_heartbeat_interval_ms),
                ("group_consumer_max_heartbeat_interval_ms", self.group_consumer_max_heartbeat_interval_ms),
            ),
            (
                ("group_consumer_heartbeat_interval_ms", self.group_consumer_heartbeat_interval_ms),
                ("group_consumer_session_timeout_ms", self.group_consumer_session_timeout_ms),
            ),
        ];
        match ordered.iter().find(|((_, low), (_, high))| low > high) {
            Some(((low, low_value), (high, high_value))) => {
                Err(format!("{low} = {low_value} must not be greater than {high} = {high_value}"))
            }
            None => Ok(()),
        }
    }
}

impl Config {
    /// The address in the list of voters, if this node is one.
    pub fn voter_address(&self) -> Option<&HostPort> {
        self.controller_quorum_voters.address(self.node_id)
    }

    /// Whether this node has an internal listener.
    pub fn is_clustered(&self) -> bool {
        !self.controller_quorum_voters.is_empty() || !self.controller_quorum_bootstrap_servers.0.is_empty()
    }

    fn check_cluster(&self) -> Result<(), String> {
        if !self.is_clustered() {
            return match self.process_roles.broker() && self.process_roles.controller() {
                true => Ok(()),
                false => {
                    Err("process_roles requires controller_quorum_voters: a standalone node has both roles"
                        .into())
                }
            };
        }
        if self.cluster_standalone {
            return Err(
                "cluster_standalone conflicts with the configured controller quorum; remove one of them"
                    .into(),
            );
        }
        if self.cluster_secret_file.is_none()
            && (self.cluster_authentication == ClusterAuthentication::Secret || self.is_secured())
        {
            let (cluster, alternative) = match self.is_secured() {
                true => ("a cluster with TLS, SASL or ACLs", ""),
                false => (
                    "a cluster",
                    "; on a trusted network, cluster_authentication=none (BROKER_CLUSTER_AUTHENTICATION) also works",
                ),
            };
            return Err(format!(
                "{cluster} requires cluster_secret_file (BROKER_CLUSTER_SECRET_FILE), a file with the same secret on all nodes; create it with \
                 `head -c 32 /dev/urandom | base64`{alternative}"
            ));
        }
        if self.controller_quorum_voters.is_empty() {
            // The remaining checks run once the controllers' ids have been discovered.
            return self
                .cluster_listen
                .as_ref()
                .map(drop)
                .ok_or("controller_quorum_bootstrap_servers requires cluster_listen".into());
        }
        let has_port_0 =
            |address: &Option<HostPort>| address.as_ref().is_some_and(|address| address.port == 0);
        let node_id = self.node_id;
        match (self.process_roles.controller(), self.voter_address().is_some()) {
            (true, false) if !self.controller_quorum_auto_join_enable => Err(format!(
                "process_roles includes controller, but node {node_id} is not in controller_quorum_voters; add it there on all nodes, or \
                 set process_roles = \"broker\""
            )),
            (false, true) => Err(format!(
                "node {node_id} is in controller_quorum_voters, so process_roles must include controller"
            )),
            (_, false) if self.cluster_listen.is_none() => {
                Err("cluster_listen is required on a node that is not in controller_quorum_voters".into())
            }
            _ if has_port_0(&self.cluster_advertise) && !has_port_0(&self.cluster_listen) => Err(
                "cluster_advertise has port 0, which other nodes cannot connect to; specify the actual port"
                    .into(),
            ),
            _ => Ok(()),
        }
    }
}
