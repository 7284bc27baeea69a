//! The struct [`Config`]: the documentation of every setting stands here and nowhere else.

pub(crate) mod listeners;
pub(crate) mod names;
pub mod security;
mod warnings;
pub mod zookeeper;

use std::collections::BTreeMap;
use std::path::PathBuf;

use coord::config::ConfigType;
use coord::security::mapping::SubjectMapping;

use crate::console::Console;
use crate::settings::listeners::{NamedAddresses, ProtocolMap};
use crate::settings::security::{Authorizer, ClientAuth, ClusterTls, Principals};
use crate::settings::zookeeper::{Words, ZookeeperListen};
use crate::values::{
    Assignors, ByteSize, Cores, Durability, GroupMigration, HostPort, LogFormat, ProcessRoles,
    RebalanceProtocols, ReplicaSelector, SaslMechanisms, TlsVersions, Value, ZeroCopy,
};
use crate::voters::QuorumVoters;

/// One row of the table made from [`Config`]: what loading, checking and the example file need to know.
#[derive(Debug)]
pub struct Setting {
    /// The key in `broker.toml`; Kafka's dotted spelling of it is accepted too.
    pub name: &'static str,
    /// Kafka's name of the setting, if Kafka has it.
    pub kafka_name: Option<&'static str>,
    /// The documentation, one line each.
    pub doc: &'static [&'static str],
    /// Reads a value into the struct; the error says what is allowed.
    pub set: fn(&mut Config, &str) -> Result<(), String>,
    /// The value in the struct as TOML.
    pub get: fn(&Config) -> String,
    /// The value in the struct as clients are told it; none if it is absent.
    pub text: fn(&Config) -> Option<String>,
    /// The value's type as clients are told it.
    pub kind: ConfigType,
}

/// Writes the struct, its defaults and the table [`SETTINGS`] from one list, so that they cannot disagree. A row is
/// `name as "Kafka's name": type = default`; settings that Kafka does not have are without `as`.
macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $name:ident $(as $kafka_name:literal)?: $type:ty = $default:expr;)*) => {
        /// Everything that the broker can be told, with the values in force.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Config {
            $($(#[doc = $doc])+ pub $name: $type,)*
            /// Settings of single listeners, without `listener_name_`: the listener's name in small letters, and the setting's.
            pub of_listeners: BTreeMap<String, String>,
            /// Defaults of topic configurations, by Kafka's broker-side names (`log.retention.ms`), as the operator wrote them;
            /// `coord` knows their types and ranges.
            pub topic_defaults: BTreeMap<String, String>,
        }

        impl Default for Config {
            fn default() -> Self {
                Config { $($name: $default,)* of_listeners: BTreeMap::new(), topic_defaults: BTreeMap::new() }
            }
        }

        /// All settings in the order of the example file.
        pub static SETTINGS: &[Setting] = &[$(Setting {
            name: stringify!($name),
            kafka_name: first(&[$($kafka_name)?]),
            doc: &[$($doc),+],
            set: |config, text| <$type as Value>::read(text).map(|value| config.$name = value),
            get: |config| config.$name.to_toml(),
            text: |config| config.$name.to_text(),
            kind: <$type as Value>::KIND,
        },)*];
    };
}

const fn first(names: &[&'static str]) -> Option<&'static str> {
    match names {
        [name, ..] => Some(*name),
        [] => None,
    }
}

settings! {
    /// Number of this node in its cluster. -1 chooses one and keeps it (Kafka: `node.id`).
    node_id as "node.id": i32 = 1;
    /// Where data lives: journals, topics, metadata. One broker at a time may use it.
    data_dir: PathBuf = PathBuf::from("data");
    /// Where Kafka clients connect. 0.0.0.0 or [::] listens on every interface; port 0 lets the kernel choose. Given after `listeners`
    /// (as `--listen`), it changes the address of the listener and keeps its security protocol.
    listen: HostPort = HostPort { host: "127.0.0.1".into(), port: 9092 };
    /// The address that clients are told to use. Empty: the one of `listen`, or this machine's name when that is a wildcard.
    advertise: Option<HostPort> = None;
    /// Where Kafka clients connect, if there is more than one place, or more than PLAINTEXT: "INTERNAL://10.0.0.1:9092,EXTERNAL://:9094". It replaces
    /// `listen` (Kafka: `listeners`).
    listeners as "listeners": NamedAddresses = NamedAddresses::default();
    /// The address of each listener that its clients are told to use, "EXTERNAL://kafka.example.com:9094" (Kafka: `advertised.listeners`).
    advertised_listeners as "advertised.listeners": NamedAddresses = NamedAddresses::default();
    /// What is spoken at each listener, if its name does not say it: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
    /// (Kafka: `listener.security.protocol.map`).
    listener_security_protocol_map as "listener.security.protocol.map": ProtocolMap = ProtocolMap::default();
    /// Where metrics, health and the JSON interface are served over HTTP. Without admin_token_file it has no authentication: keep it private.
    admin: HostPort = HostPort { host: "127.0.0.1".into(), port: 9644 };
    /// A file with at least 16 bytes. Who asks for more than health at `admin` has to send it: "Authorization: Bearer TOKEN". Empty: nobody has to.
    admin_token_file: Option<PathBuf> = None;
    /// The console, which `admin` serves to browsers, and its JSON: "full" shows and changes topics, records, groups and users; "read-only" shows them;
    /// "off": there is none. Without admin_token_file it is for this machine only, and not there where access control lists are in force.
    console: Console = Console::Full;
    /// Topics with metrics of their own (traffic and size), at most: those with the most traffic. 0: none.
    topic_metrics_max: u32 = 1_000;
    /// Groups whose lag is among the metrics, for each topic that they read, at most: those that are furthest behind. 0: none.
    group_metrics_max: u32 = 1_000;
    /// Cores to run on, one shard each, such as "0-7" or "0,2,4"; "all" takes every core that the process may use, or as many as the quota of its
    /// control group and the memory are for.
    cores: Cores = Cores::All;
    /// Memory for caches, buffers and requests in flight, shared out evenly among the cores. Empty: half of the machine's, or of what its
    /// control group may have.
    memory: Option<ByteSize> = None;
    /// What is logged: a level, and levels of parts, such as "info,broker::net=debug".
    log_filter: String = "info".into();
    /// "text" for people and journald, "json" for one object a line.
    log_format: LogFormat = LogFormat::Text;
    /// A file to write once the broker is ready, with the addresses it listens on as JSON. Empty: none.
    ready_file: Option<PathBuf> = None;
    /// Rack or availability zone of this node (Kafka: `broker.rack`). Empty: none.
    broker_rack as "broker.rack": Option<String> = None;

    /// The controllers of the cluster and the addresses of their internal listeners, "1@host:port,2@host:port,3@host:port", the same on all nodes.
    /// Empty: this node by itself is the cluster, and there is no internal listener (Kafka: `controller.quorum.voters`).
    controller_quorum_voters as "controller.quorum.voters": QuorumVoters = QuorumVoters::default();
    /// What this process does: "broker" (holds partitions, serves clients), "controller" (votes on the metadata; has to be in
    /// controller_quorum_voters), or both (Kafka: `process.roles`).
    process_roles as "process.roles": ProcessRoles = ProcessRoles::default();
    /// Where the other nodes of the cluster connect. Keep it private. Empty: this node's address in controller_quorum_voters.
    cluster_listen: Option<HostPort> = None;
    /// The address of the internal listener that the other nodes are told to use, if this node is not in controller_quorum_voters.
    /// Empty: that of cluster_listen.
    cluster_advertise: Option<HostPort> = None;
    /// A file with at least 16 bytes that all nodes of the cluster have and nobody else: by it they know each other. It is needed with
    /// controller_quorum_voters.
    cluster_secret_file: Option<PathBuf> = None;
    /// Which links between the nodes are encrypted: "auto": those to other machines, unless the node there is of version 0.1.0 or has "off"; "required": all, and no
    /// others are taken in; "off": none.
    cluster_tls: ClusterTls = ClusterTls::Auto;
    /// How long a controller waits without a word from the active one before it stands for election; up to twice as long
    /// (Kafka: `controller.quorum.election.timeout.ms`).
    controller_quorum_election_timeout_ms as "controller.quorum.election.timeout.ms": u32 = 1_000;
    /// How often a broker tells the active controller that it is alive (Kafka: `broker.heartbeat.interval.ms`).
    broker_heartbeat_interval_ms as "broker.heartbeat.interval.ms": u32 = 500;
    /// A broker that has been silent for so long leads nothing any more (Kafka: `broker.session.timeout.ms`). Kafka gives it 9 s. One whose process
    /// has ended is noticed at once.
    broker_session_timeout_ms as "broker.session.timeout.ms": u32 = 3_000;
    /// Whether partitions go back to their preferred leaders when those can lead again (Kafka: `auto.leader.rebalance.enable`).
    auto_leader_rebalance_enable as "auto.leader.rebalance.enable": bool = true;
    /// How often that is looked at (Kafka: `leader.imbalance.check.interval.seconds`).
    leader_imbalance_check_interval_seconds as "leader.imbalance.check.interval.seconds": u32 = 300;

    /// What an acknowledgement promises: "sync" (data survives loss of power) or "write" (synced a little later).
    /// Internal topics and transaction markers are always synced.
    durability: Durability = Durability::Sync;
    /// Size of one journal file. Each shard keeps at least two, filled with zeros ahead of use.
    journal_file_bytes: ByteSize = ByteSize(64 << 20);
    /// Most journal files of one shard; when all are in use, producers wait for the flusher.
    journal_files_max: u32 = 16;
    /// Free space in the file system below which producing is refused while fetching goes on.
    low_space_bytes: ByteSize = ByteSize(1 << 30);
    /// How often old segments are looked for (Kafka: `log.retention.check.interval.ms`).
    log_retention_check_interval_ms as "log.retention.check.interval.ms": u64 = 300_000;
    /// A partition keeps as many files of deleted segments as it has filled within this time, and writes its next segments over them, which is faster. 0: never.
    log_segment_recycle_ms: u64 = 300_000;

    /// Whether topics with `cleanup.policy=compact` are compacted (Kafka: `log.cleaner.enable`).
    log_cleaner_enable as "log.cleaner.enable": bool = true;
    /// Idle-priority threads that compaction computes on; each shard compacts one partition at a time (Kafka: `log.cleaner.threads`).
    log_cleaner_threads as "log.cleaner.threads": u32 = 1;
    /// How long compaction waits before it looks again when there was nothing to do (Kafka: `log.cleaner.backoff.ms`).
    log_cleaner_backoff_ms as "log.cleaner.backoff.ms": u64 = 15_000;
    /// Memory for the keys of what is being compacted, on top of `memory`, shared out evenly among the cores, taken while there is
    /// something to do: 24 bytes a key; with more keys a pass takes more rounds (Kafka: `log.cleaner.dedupe.buffer.size`).
    log_cleaner_dedupe_buffer_size as "log.cleaner.dedupe.buffer.size": ByteSize = ByteSize(128 << 20);
    /// How much compaction reads, and writes, at once, on each core (Kafka: `log.cleaner.io.buffer.size`).
    log_cleaner_io_buffer_size as "log.cleaner.io.buffer.size": u32 = 524_288;
    /// Bytes that compaction may read and write in a second, of the whole broker (Kafka: `log.cleaner.io.max.bytes.per.second`).
    log_cleaner_io_max_bytes_per_second as "log.cleaner.io.max.bytes.per.second": f64 = f64::MAX;

    /// Largest request that is accepted; a connection that announces a larger one is closed (Kafka: `socket.request.max.bytes`).
    socket_request_max_bytes as "socket.request.max.bytes": u32 = 104_857_600;
    /// Most client connections of the whole broker; more are closed at once (Kafka: `max.connections`). So are those for which the process may not have
    /// enough open files.
    max_connections as "max.connections": u32 = 100_000;
    /// A connection that neither sends nor awaits anything for so long is closed (Kafka: `connections.max.idle.ms`).
    connections_max_idle_ms as "connections.max.idle.ms": u64 = 600_000;
    /// A connection that stops in the middle of a request, or does not take its answers, for so long is closed.
    connection_stall_timeout_ms: u64 = 30_000;
    /// Requests of one connection that may be in progress at once; further ones wait in the socket.
    connection_in_flight_max: u32 = 256;
    /// Bytes of answers that may wait for one connection's socket before it is no longer read.
    connection_queued_response_bytes: ByteSize = ByteSize(1 << 20);
    /// Connections that the kernel may hold ready for each core (Kafka: `socket.listen.backlog.size`).
    socket_listen_backlog_size as "socket.listen.backlog.size": u32 = 1024;
    /// Whether a connection whose requests mostly need another core than its own is moved to that core; clients do not notice.
    /// Then one core does all of its work; where a few connections have to carry more than a core can, switch it off.
    connection_moves: bool = true;
    /// Where large answers are sent without a copy in the kernel: "auto" tries it on each connection that does not stay on this machine and stops
    /// where the kernel has to copy after all; "always" goes on all the same, and on this machine, too, for measurements; "off" never.
    socket_zero_copy: ZeroCopy = ZeroCopy::Auto;
    /// On SIGTERM, requests in progress may take so long before their connections are closed.
    shutdown_timeout_ms: u64 = 10_000;
    /// Microseconds that an idle core spins before it sleeps. 0: sleep at once. A spinning core answers sooner, and is never idle: 100 cuts a call
    /// to another core from 58 to 13 microseconds; but on a core that also completes disk writes a synced write takes ten times as long.
    spin_before_park_us: u64 = 0;

    /// Who may do everything, whatever the access control lists say: "User:admin;User:operator" (Kafka: `super.users`).
    super_users as "super.users": Principals = Principals::default();
    /// Whether access control lists are in force: "auto": as soon as clients say who they are at any listener; "": never, everybody may do everything;
    /// "org.apache.kafka.metadata.authorizer.StandardAuthorizer": always (Kafka: `authorizer.class.name`).
    /// In a cluster, all nodes enforce ACLs as soon as one broker does.
    authorizer_class_name as "authorizer.class.name": Authorizer = Authorizer::Auto;
    /// Whether everybody may use what no access control list is about (Kafka: `allow.everyone.if.no.acl.found`).
    allow_everyone_if_no_acl_found as "allow.everyone.if.no.acl.found": bool = false;
    /// How clients may say who they are at listeners with SASL: "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN" and, with sasl_oauthbearer_jwks_endpoint_url,
    /// "OAUTHBEARER" (Kafka: `sasl.enabled.mechanisms`).
    sasl_enabled_mechanisms as "sasl.enabled.mechanisms": SaslMechanisms = SaslMechanisms::default();
    /// Whether PLAIN and OAUTHBEARER, which send what others could log in with, are offered without TLS, too.
    sasl_plain_without_tls: bool = false;
    /// The largest request before a client has said who it is (Kafka: `sasl.server.max.receive.size`).
    sasl_server_max_receive_size as "sasl.server.max.receive.size": u32 = 524_288;
    /// After so long a client has to say again who it is. 0: never (Kafka: `connections.max.reauth.ms`).
    connections_max_reauth_ms as "connections.max.reauth.ms": u64 = 0;
    /// Where the public keys of who signs the tokens of OAUTHBEARER are, a JSON Web Key Set: "https://login.example.com/keys", or a file,
    /// "file:///etc/broker/keys.json". Empty: no tokens are taken (Kafka: `sasl.oauthbearer.jwks.endpoint.url`).
    sasl_oauthbearer_jwks_endpoint_url as "sasl.oauthbearer.jwks.endpoint.url": Option<String> = None;
    /// How often they are fetched again (Kafka: `sasl.oauthbearer.jwks.endpoint.refresh.ms`).
    sasl_oauthbearer_jwks_endpoint_refresh_ms as "sasl.oauthbearer.jwks.endpoint.refresh.ms": u64 = 3_600_000;
    /// How long to wait after they could not be fetched; each time twice as long (Kafka: `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`).
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms as "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": u64 = 100;
    /// The longest such pause (Kafka: `sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms`).
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms as "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": u64 = 10_000;
    /// A PEM file with the authorities of the server that has the keys. Empty: those that this system trusts.
    sasl_oauthbearer_jwks_endpoint_truststore_location: Option<PathBuf> = None;
    /// Who must have signed a token, if only one may (Kafka: `sasl.oauthbearer.expected.issuer`).
    sasl_oauthbearer_expected_issuer as "sasl.oauthbearer.expected.issuer": Option<String> = None;
    /// Whom a token must be made for: one of these, separated by commas. Empty: anybody (Kafka: `sasl.oauthbearer.expected.audience`).
    sasl_oauthbearer_expected_audience as "sasl.oauthbearer.expected.audience": Option<String> = None;
    /// Silences the warning that no audience is expected (Kafka: `sasl.oauthbearer.allow.unverified.audience`).
    sasl_oauthbearer_allow_unverified_audience as "sasl.oauthbearer.allow.unverified.audience": bool = false;
    /// Silences the warning that no issuer is expected (Kafka: `sasl.oauthbearer.allow.unverified.issuer`).
    sasl_oauthbearer_allow_unverified_issuer as "sasl.oauthbearer.allow.unverified.issuer": bool = false;
    /// Which part of a token is the user's name (Kafka: `sasl.oauthbearer.sub.claim.name`).
    sasl_oauthbearer_sub_claim_name as "sasl.oauthbearer.sub.claim.name": String = "sub".into();
    /// How far the clock of who signs tokens may be off (Kafka: `sasl.oauthbearer.clock.skew.seconds`).
    sasl_oauthbearer_clock_skew_seconds as "sasl.oauthbearer.clock.skew.seconds": u32 = 30;
    /// A file with the secret by which delegation tokens are made, the same on all brokers (Kafka has it as `delegation.token.secret.key`). Empty: there are no tokens.
    delegation_token_secret_key_file: Option<PathBuf> = None;
    /// How long a delegation token can be renewed (Kafka: `delegation.token.max.lifetime.ms`).
    delegation_token_max_lifetime_ms as "delegation.token.max.lifetime.ms": i64 = 604_800_000;
    /// How long a delegation token is good without being renewed (Kafka: `delegation.token.expiry.time.ms`).
    delegation_token_expiry_time_ms as "delegation.token.expiry.time.ms": i64 = 86_400_000;
    /// How often expired delegation tokens are removed; they are good for nothing as soon as they have expired
    /// (Kafka: `delegation.token.expiry.check.interval.ms`).
    delegation_token_expiry_check_interval_ms as "delegation.token.expiry.check.interval.ms": u64 = 3_600_000;
    /// How long a client waits for the answer that it is not let in (Kafka: `connection.failed.authentication.delay.ms`).
    connection_failed_authentication_delay_ms as "connection.failed.authentication.delay.ms": u32 = 100;
    /// Users that a new cluster begins with, one line each, made by `brokerctl user hash`. Empty: none.
    bootstrap_users_file: Option<PathBuf> = None;

    /// For listeners with TLS: a PEM file with this broker's certificate, those between it and its authority, and the key, if that has no file of its own. These seven
    /// settings of TLS can be different for a listener: `listener.name.external.ssl.keystore.location` (Kafka: `ssl.keystore.location`).
    ssl_keystore_location as "ssl.keystore.location": Option<PathBuf> = None;
    /// A PEM file with the key alone. It must not be encrypted, nor readable for everybody. Empty: it is in ssl_keystore_location.
    ssl_key_location: Option<PathBuf> = None;
    /// A PEM file with the CAs of clients' certificates, or those certificates themselves (Kafka: `ssl.truststore.location`).
    ssl_truststore_location as "ssl.truststore.location": Option<PathBuf> = None;
    /// A PEM file with certificates that are not valid any more. Empty: none.
    ssl_crl_location: Option<PathBuf> = None;
    /// Whether clients show a certificate: "none", "requested" or "required" (Kafka: `ssl.client.auth`).
    ssl_client_auth as "ssl.client.auth": ClientAuth = ClientAuth::None;
    /// Versions of TLS that clients may have (Kafka: `ssl.enabled.protocols`).
    ssl_enabled_protocols as "ssl.enabled.protocols": TlsVersions = TlsVersions::default();
    /// Cipher suites that are offered, by their standard names, separated by commas. Empty: all that are supported (Kafka: `ssl.cipher.suites`).
    ssl_cipher_suites as "ssl.cipher.suites": Option<String> = None;
    /// How the name in a client's certificate becomes that of a user, such as "RULE:^CN=(.*?),.*$/$1/L,DEFAULT" (Kafka: `ssl.principal.mapping.rules`).
    ssl_principal_mapping_rules as "ssl.principal.mapping.rules": String = "DEFAULT".into();

    /// Partitions of a topic created without a number (Kafka: `num.partitions`).
    num_partitions as "num.partitions": i32 = 1;
    /// Replicas of a topic created without a number (Kafka: `default.replication.factor`).
    default_replication_factor as "default.replication.factor": i32 = 1;
    /// A replica that has not had everything for so long leaves the in-sync replicas (Kafka: `replica.lag.time.max.ms`).
    replica_lag_time_max_ms as "replica.lag.time.max.ms": u64 = 10_000;
    /// A replica that has not had everything for so long leaves the in-sync replicas if as many are left as `min.insync.replicas` asks for:
    /// one slow disk shall not own everybody's latency.
    replica_slow_time_max_ms: u64 = 2_000;
    /// Which replica consumers are told to read from (Kafka: `replica.selector.class`): the leader, or with
    /// "org.apache.kafka.common.replica.RackAwareReplicaSelector" one in their own rack.
    replica_selector_class as "replica.selector.class": Option<ReplicaSelector> = None;
    /// Bytes that the broker may read from segments in a second for replicas that are behind. 0: no limit.
    replica_catch_up_bytes_per_second: ByteSize = ByteSize(0);
    /// Whether a client that asks for an unknown topic may create it (Kafka: `auto.create.topics.enable`).
    auto_create_topics_enable as "auto.create.topics.enable": bool = true;
    /// Whether topics can be deleted (Kafka: `delete.topic.enable`).
    delete_topic_enable as "delete.topic.enable": bool = true;
    /// Most bytes of one fetch response, whatever the client asks for (Kafka: `fetch.max.bytes`).
    fetch_max_bytes as "fetch.max.bytes": u32 = 57_671_680;
    /// Incremental fetch sessions kept by the whole broker (Kafka: `max.incremental.fetch.session.cache.slots`).
    max_incremental_fetch_session_cache_slots as "max.incremental.fetch.session.cache.slots": u32 = 1_000;
    /// An idle producer's sequence numbers are forgotten after so long (Kafka: `producer.id.expiration.ms`).
    producer_id_expiration_ms as "producer.id.expiration.ms": u64 = 86_400_000;
    /// Idle producers are forgotten at most so long after `producer.id.expiration.ms` has passed (Kafka: `producer.id.expiration.check.interval.ms`).
    producer_id_expiration_check_interval_ms as "producer.id.expiration.check.interval.ms": u64 = 600_000;

    /// The protocols that groups may use; "classic" is always one of them (Kafka: `group.coordinator.rebalance.protocols`).
    group_coordinator_rebalance_protocols as "group.coordinator.rebalance.protocols": RebalanceProtocols = RebalanceProtocols::default();
    /// How long an empty group waits for more members before its first rebalance (Kafka: `group.initial.rebalance.delay.ms`).
    group_initial_rebalance_delay_ms as "group.initial.rebalance.delay.ms": i32 = 3_000;
    /// The shortest session time-out that a member of a classic group may ask for (Kafka: `group.min.session.timeout.ms`).
    group_min_session_timeout_ms as "group.min.session.timeout.ms": i32 = 6_000;
    /// The longest session time-out that a member of a classic group may ask for (Kafka: `group.max.session.timeout.ms`).
    group_max_session_timeout_ms as "group.max.session.timeout.ms": i32 = 1_800_000;
    /// Most members of one classic group (Kafka: `group.max.size`).
    group_max_size as "group.max.size": i32 = i32::MAX;
    /// Session time-out of members of consumer groups (Kafka: `group.consumer.session.timeout.ms`).
    group_consumer_session_timeout_ms as "group.consumer.session.timeout.ms": i32 = 45_000;
    /// The least session time-out that a consumer group may be given (Kafka: `group.consumer.min.session.timeout.ms`).
    group_consumer_min_session_timeout_ms as "group.consumer.min.session.timeout.ms": i32 = 45_000;
    /// The greatest session time-out that a consumer group may be given (Kafka: `group.consumer.max.session.timeout.ms`).
    group_consumer_max_session_timeout_ms as "group.consumer.max.session.timeout.ms": i32 = 60_000;
    /// How often members of consumer groups send heartbeats (Kafka: `group.consumer.heartbeat.interval.ms`).
    group_consumer_heartbeat_interval_ms as "group.consumer.heartbeat.interval.ms": i32 = 5_000;
    /// The least heartbeat interval that a consumer group may be given (Kafka: `group.consumer.min.heartbeat.interval.ms`).
    group_consumer_min_heartbeat_interval_ms as "group.consumer.min.heartbeat.interval.ms": i32 = 5_000;
    /// The greatest heartbeat interval that a consumer group may be given (Kafka: `group.consumer.max.heartbeat.interval.ms`).
    group_consumer_max_heartbeat_interval_ms as "group.consumer.max.heartbeat.interval.ms": i32 = 15_000;
    /// Most members of one consumer group (Kafka: `group.consumer.max.size`).
    group_consumer_max_size as "group.consumer.max.size": i32 = i32::MAX;
    /// Where ZooKeeper's clients connect, and Kafka's tools with --zookeeper: HOST:PORT, "off", or "auto": port 2181 at the host of `listen`, if it is free and there are
    /// neither logins nor access control lists, which ZooKeeper's clients would pass by.
    zookeeper_listen: ZookeeperListen = ZookeeperListen::Auto;
    /// The unit of ZooKeeper's session timeouts: they are between 2 and 20 of these.
    zookeeper_tick_ms: u32 = 2_000;
    /// Replicas of the internal topic that has the tree of znodes; fewer in a smaller cluster.
    zookeeper_replication_factor: i16 = 3;
    /// Memory for the tree of znodes: beyond it nodes are refused. Empty: an eighth of the broker's.
    zookeeper_memory: Option<ByteSize> = None;
    /// Longest request of ZooKeeper's clients, in bytes (ZooKeeper: `jute.maxbuffer`).
    zookeeper_frame_bytes_max: u32 = 1_048_575;
    /// Connections of ZooKeeper's clients from one address to each core. 0: no limit.
    zookeeper_max_connections_per_address: u32 = 60;
    /// Who may do everything in the tree of znodes: `user:` and the digest of user and password, as ZooKeeper's DigestAuthenticationProvider writes it.
    zookeeper_super_digest: Option<String> = None;
    /// Whether quotas of znodes refuse what is beyond their hard limits.
    zookeeper_enforce_quota: bool = false;
    /// Four-letter words that are answered; "*": all.
    zookeeper_words: Words = Words::usual();
    /// Whether this cluster's topics, brokers and configs are shown to ZooKeeper's clients.
    zookeeper_kafka: bool = true;
    /// Assignors of consumer groups, the default first: "uniform", "range" (Kafka: `group.consumer.assignors`).
    group_consumer_assignors as "group.consumer.assignors": Assignors = Assignors::default();
    /// Which groups may change their protocol while they have members (Kafka: `group.consumer.migration.policy`).
    group_consumer_migration_policy as "group.consumer.migration.policy": GroupMigration = GroupMigration::Bidirectional;
    /// How often regular expressions of subscriptions are resolved again (Kafka: `group.consumer.regex.refresh.interval.ms`).
    group_consumer_regex_refresh_interval_ms as "group.consumer.regex.refresh.interval.ms": i32 = 600_000;
    /// The longest text that a committed offset may carry, in bytes (Kafka: `offset.metadata.max.bytes`).
    offset_metadata_max_bytes as "offset.metadata.max.bytes": i32 = 4_096;
    /// Offsets of a group without members, or of topics that it has left, are kept for so long (Kafka: `offsets.retention.minutes`).
    offsets_retention_minutes as "offsets.retention.minutes": i32 = 10_080;
    /// How often expired offsets are looked for (Kafka: `offsets.retention.check.interval.ms`).
    offsets_retention_check_interval_ms as "offsets.retention.check.interval.ms": i64 = 600_000;
    /// Partitions of the topic of offsets when it is created; never change them afterwards (Kafka: `offsets.topic.num.partitions`).
    offsets_topic_num_partitions as "offsets.topic.num.partitions": i32 = 50;
    /// Replicas of the topic of offsets when it is created; -1: one on each broker, up to three (Kafka: `offsets.topic.replication.factor`).
    offsets_topic_replication_factor as "offsets.topic.replication.factor": i16 = 1;
    /// Size of a segment of the topic of offsets when it is created (Kafka: `offsets.topic.segment.bytes`).
    offsets_topic_segment_bytes as "offsets.topic.segment.bytes": i32 = 104_857_600;
    /// Whether requests are served that do not work in full yet: for tests (Kafka: `unstable.api.versions.enable`).
    unstable_api_versions_enable as "unstable.api.versions.enable": bool = false;
    /// The longest time-out that a transactional producer may ask for: a transaction that is open for longer is aborted (Kafka: `transaction.max.timeout.ms`).
    transaction_max_timeout_ms as "transaction.max.timeout.ms": i32 = 900_000;
    /// A transactional id that is not used is forgotten after so long (Kafka: `transactional.id.expiration.ms`).
    transactional_id_expiration_ms as "transactional.id.expiration.ms": i32 = 604_800_000;
    /// Interval between checks for expired transactional ids (Kafka: `transaction.remove.expired.transaction.cleanup.interval.ms`).
    transaction_remove_expired_transaction_cleanup_interval_ms as "transaction.remove.expired.transaction.cleanup.interval.ms": i32 = 3_600_000;
    /// Partitions of the topic of transactions when it is created; never change them afterwards (Kafka: `transaction.state.log.num.partitions`).
    transaction_state_log_num_partitions as "transaction.state.log.num.partitions": i32 = 50;
    /// Replicas of the topic of transactions when it is created; if there are not so many brokers, as many as there are (Kafka: `transaction.state.log.replication.factor`).
    transaction_state_log_replication_factor as "transaction.state.log.replication.factor": i16 = 3;
    /// Replicas that have to have a change of a transaction before it counts, as `min.insync.replicas` of the topic (Kafka: `transaction.state.log.min.isr`).
    transaction_state_log_min_isr as "transaction.state.log.min.isr": i32 = 2;
    /// Size of a segment of the topic of transactions when it is created (Kafka: `transaction.state.log.segment.bytes`).
    transaction_state_log_segment_bytes as "transaction.state.log.segment.bytes": i32 = 104_857_600;
}

impl Config {
    /// Checks that need more than one setting; the error names the key, the value and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        let positive = [
            ("producer_id_expiration_check_interval_ms", self.producer_id_expiration_check_interval_ms > 0),
            ("connection_in_flight_max", self.connection_in_flight_max > 0),
            ("connection_stall_timeout_ms", self.connection_stall_timeout_ms > 0),
            ("socket_request_max_bytes", self.socket_request_max_bytes >= 1024),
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
        for (name, holds) in positive {
            if !holds {
                let setting = SETTINGS.iter().find(|setting| setting.name == name).expect("named above");
                return Err(format!("{name} = {} is too small", (setting.get)(self)));
            }
        }
        self.check_groups()?;
        self.check_transactions()?;
        self.check_cluster()?;
        self.check_listeners()?;
        SubjectMapping::parse(&self.ssl_principal_mapping_rules)
            .map(drop)
            .map_err(|error| format!("ssl_principal_mapping_rules: {error}"))
    }
}

impl Config {
    /// The error names the first setting whose figure is not positive.
    fn check_positive(&self, figures: &[(&str, i64)]) -> Result<(), String> {
        let Some((name, _)) = figures.iter().find(|(_, figure)| *figure <= 0) else { return Ok(()) };
        let setting = SETTINGS.iter().find(|setting| setting.name == *name).expect("the name of a setting");
        Err(format!("{name} = {} is too small", (setting.get)(self)))
    }

    /// Kafka's `TransactionLogConfig` and `TransactionStateManagerConfig` check the same.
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

    /// How many replicas the topic of offsets gets where there are so many brokers.
    pub fn offsets_replicas(&self, brokers: usize) -> i16 {
        match self.offsets_topic_replication_factor {
            -1 => brokers.clamp(1, 3) as i16,
            factor => factor,
        }
    }

    /// Kafka's `GroupCoordinatorConfig` checks the same.
    fn check_groups(&self) -> Result<(), String> {
        self.check_positive(&[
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
                // Kafka's least value is 10 s.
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
            Some(((low, least), (high, most))) => {
                Err(format!("{low} = {least} must not be greater than {high} = {most}"))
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

    fn check_cluster(&self) -> Result<(), String> {
        if self.controller_quorum_voters.is_empty() {
            return match self.process_roles.broker() && self.process_roles.controller() {
                true => Ok(()),
                false => {
                    Err("process_roles needs controller_quorum_voters: without it this node is the cluster"
                        .into())
                }
            };
        }
        if self.cluster_secret_file.is_none() {
            return Err("controller_quorum_voters needs cluster_secret_file: a file that all nodes of the cluster have".into());
        }
        let node_id = self.node_id;
        match (self.process_roles.controller(), self.voter_address().is_some()) {
            (true, false) => Err(format!(
                "process_roles has controller, but controller_quorum_voters does not have node {node_id}: add it there on all nodes, or \
                 set process_roles = \"broker\""
            )),
            (false, true) => Err(format!(
                "controller_quorum_voters has node {node_id}, so process_roles must have controller"
            )),
            (false, false) if self.cluster_listen.is_none() => {
                Err("cluster_listen is needed on a node that is not in controller_quorum_voters".into())
            }
            _ if self.cluster_advertise.as_ref().is_some_and(|address| address.port == 0) => {
                Err("cluster_advertise has port 0, which no node can reach: give the real port".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_reads_back_what_it_writes() {
        let defaults = Config::default();
        for setting in SETTINGS {
            let written: toml::Table =
                format!("value = {}", (setting.get)(&defaults)).parse().expect("valid TOML");
            let text = match &written["value"] {
                toml::Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let mut config = defaults.clone();
            (setting.set)(&mut config, &text).unwrap_or_else(|allowed| panic!("{}: {allowed}", setting.name));
            assert_eq!(config, defaults, "{}", setting.name);
        }
    }

    #[test]
    fn settings_of_a_cluster_that_contradict_each_other_are_refused() {
        let voters = QuorumVoters::read("1@a:1,2@b:2").unwrap();
        let whole = Config {
            controller_quorum_voters: voters,
            cluster_secret_file: Some("secret".into()),
            ..Config::default()
        };
        assert_eq!(whole.check(), Ok(()));
        let mut other = Config { node_id: 3, ..whole.clone() };
        assert!(other.check().unwrap_err().contains("does not have node 3"));
        other.process_roles = ProcessRoles(vec!["broker".into()]);
        assert!(other.check().unwrap_err().contains("cluster_listen is needed"));
        other.cluster_listen = Some(HostPort { host: "c".into(), port: 0 });
        assert_eq!(other.check(), Ok(()));
        let without_role = Config { process_roles: other.process_roles.clone(), ..whole.clone() };
        assert!(without_role.check().unwrap_err().contains("must have controller"));
        let open = Config { cluster_secret_file: None, ..whole };
        assert!(open.check().unwrap_err().contains("needs cluster_secret_file"));
    }

    #[test]
    fn limits_of_groups_that_contradict_each_other_are_refused_by_name() {
        assert_eq!(Config::default().check(), Ok(()));
        let config =
            Config { group_min_session_timeout_ms: 10, group_max_session_timeout_ms: 5, ..Config::default() };
        assert_eq!(
            config.check(),
            Err(
                "group_min_session_timeout_ms = 10 must not be greater than group_max_session_timeout_ms = 5"
                    .to_owned()
            )
        );
        let config = Config { offsets_topic_segment_bytes: 1000, ..Config::default() };
        assert_eq!(config.check(), Err("offsets_topic_segment_bytes = 1000 is too small".to_owned()));
    }
}
