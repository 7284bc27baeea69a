//! The [`Config`] struct, which is the only source of each setting's documentation.

pub(crate) mod checks;
mod groups;
pub(crate) mod listeners;
pub mod lists;
pub(crate) mod names;
pub mod secrets;
pub mod security;
mod warnings;
pub mod zookeeper;

use std::collections::BTreeMap;
use std::path::PathBuf;

use coord::config::ConfigType;

use crate::console::Console;
use crate::settings::listeners::{NamedAddresses, ProtocolMap, SecurityProtocol};
use crate::settings::lists::{HostLimit, InitialTopic, List};
use crate::settings::secrets::{Password, Users};
use crate::settings::security::{Authorizer, ClientAuth, ClusterAuthentication, ClusterTls, Principals};
use crate::settings::zookeeper::{FourLetterWords, ZookeeperListen};
use crate::values::{
    Assignors, ByteSize, ClusterId, Cores, Durability, FileIo, GroupMigration, HostPort, IoBackend,
    JournalBypass, LogFormat, Paths, ProcessRoles, RebalanceProtocols, ReplicaSelector, SaslMechanisms,
    TlsVersions, Value, ValueError, ZeroCopy,
};
use crate::voters::QuorumVoters;

/// The descriptor of one field of [`Config`], used for loading, validation and the example file.
#[derive(Debug)]
pub struct Setting {
    /// The key in `broker.toml`. Kafka's dotted spelling is also accepted.
    pub name: &'static str,
    /// The name under which DescribeConfigs reports the setting. `None` if Kafka does not have the setting,
    /// and for passwords and inline PEM text.
    pub kafka_name: Option<&'static str>,
    /// The lines of the doc comment.
    pub doc: &'static [&'static str],
    /// Parses and stores a value. The error describes the allowed values.
    pub set: fn(&mut Config, &str) -> Result<(), ValueError>,
    /// Formats the value as TOML.
    pub get: fn(&Config) -> String,
    /// Formats the value for DescribeConfigs; `None` if it is unset.
    pub text: fn(&Config) -> Option<String>,
    /// The type that DescribeConfigs reports.
    pub kind: ConfigType,
}

/// Generates the struct, its defaults and the [`SETTINGS`] table from one list, so that they cannot disagree.
/// Each row is `name as "kafka.name": type = default`, where the optional `as` clause sets
/// [`Setting::kafka_name`].
macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $name:ident $(as $kafka_name:literal)?: $type:ty = $default:expr;)*) => {
        /// The values of all broker settings.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Config {
            $($(#[doc = $doc])+ pub $name: $type,)*
            /// Per-listener overrides, keyed by `<listener>_<setting>` in lower case, without the
            /// `listener_name_` prefix.
            pub listener_overrides: BTreeMap<String, String>,
            /// Unparsed defaults of topic configs, keyed by Kafka's broker-level names (`log.retention.ms`).
            /// `coord` defines their types and ranges.
            pub topic_defaults: BTreeMap<String, String>,
        }

        impl Default for Config {
            fn default() -> Self {
                Config { $($name: $default,)* listener_overrides: BTreeMap::new(), topic_defaults: BTreeMap::new() }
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
    /// Unique id of this node in the cluster. -1 uses the id stored in the data directory, or 1001 for a new
    /// one. (Kafka: `node.id`)
    node_id as "node.id": i32 = 1;
    /// Directory for journals, topics and metadata. Only one broker can use it at a time.
    data_dir: PathBuf = PathBuf::from("data");
    /// Further directories for topics, one on each additional disk, such as "/mnt/b,/mnt/c". Kafka's
    /// `log.dirs` sets `data_dir` to its first entry and this to the others.
    extra_data_dirs: Paths = Paths::default();
    /// Data directories that get no new replicas, or "*" for all of them. (Kafka: `cordoned.log.dirs`)
    cordoned_log_dirs as "cordoned.log.dirs": Paths = Paths::default();
    /// The broker stops if a synced test write to a data directory takes longer than this. Values below 1000
    /// count as 1000. (Kafka: `log.dir.failure.timeout.ms`)
    log_dir_failure_timeout_ms as "log.dir.failure.timeout.ms": u64 = 30_000;
    /// Address to listen on for Kafka clients. `0.0.0.0` or `[::]` listens on all interfaces, and port 0
    /// selects a free port. When it overrides `listeners` (as with `--listen`), it changes the listener's
    /// address but keeps its security protocol.
    listen: HostPort = HostPort { host: "127.0.0.1".into(), port: 9092 };
    /// Address advertised to clients. Empty: the address of `listen`, or the host name if that is a wildcard
    /// address.
    advertise: Option<HostPort> = None;
    /// Named listeners for Kafka clients, such as "INTERNAL://10.0.0.1:9092,EXTERNAL://:9094". Use this
    /// instead of `listen` for multiple listeners, TLS or SASL. (Kafka: `listeners`)
    listeners as "listeners": NamedAddresses = NamedAddresses::default();
    /// Address advertised to the clients of each listener, such as "EXTERNAL://kafka.example.com:9094".
    /// (Kafka: `advertised.listeners`)
    advertised_listeners as "advertised.listeners": NamedAddresses = NamedAddresses::default();
    /// Security protocol of each listener that is not named after its protocol: PLAINTEXT, SSL,
    /// SASL_PLAINTEXT or SASL_SSL. (Kafka: `listener.security.protocol.map`)
    listener_security_protocol_map as "listener.security.protocol.map": ProtocolMap = ProtocolMap::default();
    /// Address of the HTTP server for metrics, health checks, the console and the JSON API. Without
    /// `admin_token_file`, anyone can read the metrics, so keep it private. If this is not set and the port is
    /// in use, the broker takes the next free port.
    admin: HostPort = HostPort { host: "127.0.0.1".into(), port: 9644 };
    /// File with a token of at least 16 bytes. Requests to `admin` must send it as "Authorization: Bearer
    /// TOKEN", except health checks and those of users who log in to the console. Empty: no token is needed.
    admin_token_file: Option<PathBuf> = None;
    /// Mode of the web console and its JSON API: "full" can view and change topics, records, groups and
    /// users, "read-only" can only view them, and "off" disables both. Without `admin_token_file`, it
    /// requires a user's login, except from this host while ACLs are disabled.
    console: Console = Console::Full;
    /// Whether `admin` serves only health checks without TLS. It accepts TLS whenever `http_listener_name`
    /// has it.
    admin_tls_required: bool = false;
    /// Address of the schema registry, such as "127.0.0.1:8081". Empty: no such port.
    schema_registry_listen: Option<HostPort> = None;
    /// Address for producing and consuming over HTTP, such as "127.0.0.1:8082". Empty: no such port.
    http_proxy_listen: Option<HostPort> = None;
    /// The listener whose TLS settings and users the HTTP ports use. Empty: the most secure one.
    http_listener_name: Option<String> = None;
    /// Maximum number of topics with their own traffic and size metrics. The busiest topics are reported. 0
    /// disables these metrics.
    topic_metrics_max: u32 = 1_000;
    /// Maximum number of group-topic pairs with lag metrics. The pairs with the highest lag are
    /// reported. 0 disables these metrics.
    group_metrics_max: u32 = 1_000;
    /// Let clients push their own metrics (KIP-714). They do so only if a subscription matches them.
    client_metrics_enable: bool = true;
    /// Maximum number of client instances whose metrics this broker keeps.
    client_metrics_max_instances: u32 = 10_000;
    /// Memory for the metrics of clients. It is in addition to `memory`, and allocated as they arrive.
    client_metrics_memory: ByteSize = ByteSize(32 << 20);
    /// Maximum size of one push of client metrics, before and after decompression. (Kafka:
    /// `telemetry.max.bytes`)
    telemetry_max_bytes as "telemetry.max.bytes": i32 = 1_048_576;
    /// CPU cores to run on, with one shard per core, such as "0-7" or "0,2,4". "all" uses every core
    /// available to the process, limited by the cgroup CPU quota and by `memory`.
    cores: Cores = Cores::All;
    /// Number of shards, which are assigned to `cores` in turn. Empty: one per core, which is the fastest.
    shards: Option<u32> = None;
    /// Memory for caches, buffers and in-flight requests, divided evenly among the cores. Empty: half of the
    /// machine's memory or of the cgroup memory limit.
    memory: Option<ByteSize> = None;
    /// Event loop: "io_uring", "epoll" (with I/O threads), or "auto" for io_uring where it is available.
    io_backend: IoBackend = IoBackend::Auto;
    /// File access: "direct", "buffered", or "auto" for direct I/O where the file system supports it. Both
    /// are equally durable.
    file_io: FileIo = FileIo::Auto;
    /// Log level, optionally with per-module levels, such as "info,broker::net=debug".
    log_filter: String = "info".into();
    /// Log format: "text" for terminals and journald, or "json" for one JSON object per line.
    log_format: LogFormat = LogFormat::Text;
    /// File to which the broker writes its listening addresses, as JSON, once it is ready. Empty: none.
    ready_file: Option<PathBuf> = None;
    /// Rack or availability zone of this node. Empty: none. (Kafka: `broker.rack`)
    broker_rack as "broker.rack": Option<String> = None;

    /// Node ids and internal listener addresses of the controllers, such as
    /// "1@host:port,2@host:port,3@host:port". Must be the same on all nodes. Empty: the node runs standalone,
    /// without an internal listener. (Kafka: `controller.quorum.voters`)
    controller_quorum_voters as "controller.quorum.voters": QuorumVoters = QuorumVoters::default();
    /// Internal listener addresses of all controllers, as an alternative to `controller_quorum_voters`. At
    /// its first start, a node asks them for their ids. (Kafka: `controller.quorum.bootstrap.servers`)
    controller_quorum_bootstrap_servers as "controller.quorum.bootstrap.servers": List<HostPort> = List(Vec::new());
    /// At startup, a controller that is not a voter adds itself to the voters. It need not be listed in
    /// either of the two settings above. (Kafka: `controller.quorum.auto.join.enable`)
    controller_quorum_auto_join_enable as "controller.quorum.auto.join.enable": bool = false;
    /// Id of a new cluster, as `kafka-storage random-uuid` prints it. An existing cluster keeps its id.
    /// Empty: generated.
    cluster_id: Option<ClusterId> = None;
    /// Roles of this node: "broker" (hosts partitions and serves clients), "controller" (votes in the
    /// metadata quorum, and must be listed in `controller_quorum_voters`), or both. (Kafka: `process.roles`)
    process_roles as "process.roles": ProcessRoles = ProcessRoles::default();
    /// Address of the internal listener, to which other nodes connect. Keep it private. Empty: this node's
    /// address in `controller_quorum_voters`.
    cluster_listen: Option<HostPort> = None;
    /// Address of the internal listener that is advertised to other nodes, if this node is not in
    /// `controller_quorum_voters`. Empty: the address of `cluster_listen`.
    cluster_advertise: Option<HostPort> = None;
    /// File with a secret of at least 16 bytes, which nodes use to authenticate each other. Must be the same
    /// on all nodes, and known only to them. Required with `controller_quorum_voters`.
    cluster_secret_file: Option<PathBuf> = None;
    /// "none" lets nodes without `cluster_secret_file` form a cluster: anyone who can reach the internal
    /// listener then has full access. It is rejected on a node with TLS, SASL or ACLs.
    cluster_authentication: ClusterAuthentication = ClusterAuthentication::Secret;
    /// Run standalone, even if `zookeeper.connect` or the controller listener of a Kafka configuration
    /// suggests that there are other nodes.
    cluster_standalone: bool = false;
    /// Encryption of links between nodes. "auto" encrypts links to other hosts, unless the peer runs version
    /// 0.1.0 or has "off". "required" encrypts all links and rejects unencrypted ones. "off" disables
    /// encryption.
    cluster_tls: ClusterTls = ClusterTls::Auto;
    /// Time without contact with the active controller after which a voter starts an election. The actual
    /// timeout is between one and two times this value. (Kafka: `controller.quorum.election.timeout.ms`)
    controller_quorum_election_timeout_ms as "controller.quorum.election.timeout.ms": u32 = 1_000;
    /// Interval between a broker's heartbeats to the active controller. (Kafka:
    /// `broker.heartbeat.interval.ms`)
    broker_heartbeat_interval_ms as "broker.heartbeat.interval.ms": u32 = 500;
    /// Time without a heartbeat after which a broker is fenced and loses leadership of its partitions. A
    /// broker whose process has exited is detected without waiting for this timeout. Kafka's default is 9 s.
    /// (Kafka: `broker.session.timeout.ms`)
    broker_session_timeout_ms as "broker.session.timeout.ms": u32 = 3_000;
    /// Return leadership to the preferred replicas once they are able to lead again.
    /// (Kafka: `auto.leader.rebalance.enable`)
    auto_leader_rebalance_enable as "auto.leader.rebalance.enable": bool = true;
    /// Interval between checks for partitions that are not led by their preferred replica.
    /// (Kafka: `leader.imbalance.check.interval.seconds`)
    leader_imbalance_check_interval_seconds as "leader.imbalance.check.interval.seconds": u32 = 300;
    /// Whether the active controller rebalances replicas continuously, and replaces those of dead brokers.
    auto_replica_rebalance_enable: bool = false;
    /// Interval between checks of the replica balance.
    auto_replica_rebalance_interval_ms: u64 = 60_000;
    /// The controller starts no reassignment while this many are ongoing.
    auto_replica_rebalance_max_moves: u32 = 10;
    /// How long a broker must be down before the controller replaces its replicas.
    auto_replica_replace_after_ms: u64 = 1_800_000;

    /// When a write is acknowledged: "sync" after the fsync, so that it survives a power failure, or "write"
    /// shortly before the fsync. Internal topics and transaction markers are always fsynced first.
    durability: Durability = Durability::Sync;
    /// Size of each journal file. Each shard keeps at least two files, which are zero-filled in advance.
    /// The defaults of this and the next setting shrink until the journals fit in one eighth of the volume,
    /// and a file in a quarter of the cache.
    journal_file_bytes: ByteSize = ByteSize(64 << 20);
    /// Maximum number of journal files per shard. When all are in use, producers wait until journaled data
    /// has been flushed to segments.
    journal_files_max: u32 = 16;
    /// How small batches are written only once. "auto" keeps journal files instead of copying them while the
    /// disk is saturated. With "always", busy partitions write directly to their segments. "off" writes them
    /// twice.
    journal_bypass: JournalBypass = JournalBypass::Auto;
    /// Segment reads, and background writes, that the shards on one disk may have in flight while producers
    /// are active. Each shard uses at most 256 KiB of it. 0: adapts to the latency of commits, up to 4 MiB
    /// per shard.
    disk_background_io_bytes: ByteSize = ByteSize(0);
    /// Free disk space below which produce requests are rejected. Fetch requests are still served.
    /// The default is at most one eighth of the volume.
    low_space_bytes: ByteSize = ByteSize(1 << 30);
    /// Interval between checks for segments that are eligible for deletion.
    /// (Kafka: `log.retention.check.interval.ms`)
    log_retention_check_interval_ms as "log.retention.check.interval.ms": u64 = 300_000;
    /// Time window for segment recycling. A partition keeps as many deleted segment files as it filled within
    /// this window and reuses them for new segments, which is faster than creating files. 0 disables
    /// recycling.
    log_segment_recycle_ms: u64 = 300_000;
    /// Rate at which the broker verifies its segments in the background, in bytes per second. 0 disables the
    /// scrub.
    log_scrub_bytes_per_second: ByteSize = ByteSize(8 << 20);
    /// Pause between two passes of the scrub. The first pass starts after this time or 10 minutes, whichever
    /// is shorter.
    log_scrub_interval_ms: u64 = 86_400_000;

    /// The bucket of tiered storage: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, or
    /// `file:///DIRECTORY` on a file system that all nodes share. Empty: no tiered storage.
    remote_url: Option<String> = None;
    /// URL of the object store, if it is not the cloud's own.
    remote_endpoint: Option<String> = None;
    /// Region of an S3 bucket. Empty: `AWS_REGION` from the credentials, or us-east-1.
    remote_region: Option<String> = None;
    /// Source of the bucket's credentials: "environment", "instance" for the machine's identity, or the path
    /// of a file with the same variables as the environment.
    remote_credentials: String = "environment".to_owned();
    /// The part of `memory` for uploads and downloads. Empty: an eighth. At least 16 MiB per core, and at
    /// most half.
    remote_memory: Option<ByteSize> = None;
    /// Maximum time that the records of a slow partition wait for their upload.
    remote_upload_delay_max_ms: u64 = 21_600_000;
    /// Time that the objects of deleted records stay in the bucket, for reads that are in progress.
    remote_delete_delay_ms: u64 = 600_000;
    /// Time that objects stay in the bucket if no partition lists them, or if a takeover could still be
    /// reversed.
    remote_quarantine_ms: u64 = 604_800_000;
    /// Rate at which the broker reads and verifies its objects in the background, in bytes per second. At 0,
    /// only their existence, sizes and footers are checked.
    remote_scrub_bytes_per_second: ByteSize = ByteSize(1 << 20);
    /// Name of this cluster in the list of restore points. Empty: its cluster id.
    cluster_name: Option<String> = None;
    /// Set `remote.storage.enable=true` on every existing and new topic that does not set it, so that restore
    /// points cover them all. Disabling this leaves them tiered.
    remote_tier_all_topics: bool = false;
    /// Interval between restore points; 0 disables them.
    restore_point_interval_ms: u64 = 60_000;
    /// How far back a restore can go. Deleted records stay in the bucket for at least this long.
    restore_point_retention_ms: u64 = 3_600_000;
    /// File with keys that encrypt the metadata, groups and znodes in restore points, one per line. The first
    /// one encrypts. Empty: no encryption.
    restore_point_key_file: Option<PathBuf> = None;
    /// Directory with the files that mirrors name: the client.properties of source clusters, and the settings of
    /// source buckets. Every node needs the same files. Empty: mirrors connect only without TLS and SASL.
    mirror_config_dir: Option<PathBuf> = None;
    /// Has no effect, other than to require `remote_url`.
    /// (Kafka: `remote.log.storage.system.enable`)
    remote_log_storage_system_enable as "remote.log.storage.system.enable": bool = false;
    /// Maximum upload rate of this broker; 0 is no limit. (Kafka:
    /// `remote.log.manager.copy.max.bytes.per.second`)
    remote_log_manager_copy_max_bytes_per_second as "remote.log.manager.copy.max.bytes.per.second": u64 = i64::MAX as u64;
    /// Maximum download rate of this broker; 0 is no limit. (Kafka:
    /// `remote.log.manager.fetch.max.bytes.per.second`)
    remote_log_manager_fetch_max_bytes_per_second as "remote.log.manager.fetch.max.bytes.per.second": u64 = i64::MAX as u64;
    /// Time that an otherwise empty fetch waits for the bucket, even if it asks for less.
    /// (Kafka: `remote.fetch.max.wait.ms`)
    remote_fetch_max_wait_ms as "remote.fetch.max.wait.ms": u32 = 500;
    /// Timeout of a lookup by timestamp in a tiered topic. (Kafka: `remote.list.offsets.request.timeout.ms`)
    remote_list_offsets_request_timeout_ms as "remote.list.offsets.request.timeout.ms": u32 = 30_000;

    /// Enable compaction of topics with `cleanup.policy=compact`. (Kafka: `log.cleaner.enable`)
    log_cleaner_enable as "log.cleaner.enable": bool = true;
    /// Number of low-priority threads for compaction. Each shard compacts one partition at a time.
    /// (Kafka: `log.cleaner.threads`)
    log_cleaner_threads as "log.cleaner.threads": u32 = 1;
    /// Time to wait before checking again when no log needs compaction. (Kafka: `log.cleaner.backoff.ms`)
    log_cleaner_backoff_ms as "log.cleaner.backoff.ms": u64 = 15_000;
    /// Memory for deduplicating keys during compaction, at 24 bytes per key. It is in addition to `memory`,
    /// divided among the concurrent passes, and allocated only during compaction. Logs with more keys need
    /// more passes. (Kafka: `log.cleaner.dedupe.buffer.size`)
    log_cleaner_dedupe_buffer_size as "log.cleaner.dedupe.buffer.size": ByteSize = ByteSize(128 << 20);
    /// Size in bytes of the largest compaction read or write. (Kafka: `log.cleaner.io.buffer.size`)
    log_cleaner_io_buffer_size as "log.cleaner.io.buffer.size": u32 = 524_288;
    /// Limit on the broker's combined compaction reads and writes, in bytes per second.
    /// (Kafka: `log.cleaner.io.max.bytes.per.second`)
    log_cleaner_io_max_bytes_per_second as "log.cleaner.io.max.bytes.per.second": f64 = f64::MAX;

    /// Maximum size of a request. A connection that sends a larger one is closed.
    /// (Kafka: `socket.request.max.bytes`)
    socket_request_max_bytes as "socket.request.max.bytes": u32 = 104_857_600;
    /// Maximum number of client connections to the broker. Further connections are closed immediately, as are
    /// connections that the open file limit does not allow. (Kafka: `max.connections`)
    max_connections as "max.connections": u32 = 100_000;
    /// Maximum number of client connections from one IP address. (Kafka: `max.connections.per.ip`)
    max_connections_per_ip as "max.connections.per.ip": u32 = i32::MAX as u32;
    /// Other limits for particular hosts, such as "10.0.0.5:200,app.example.com:0". Names are resolved at
    /// startup. (Kafka: `max.connections.per.ip.overrides`)
    max_connections_per_ip_overrides as "max.connections.per.ip.overrides": List<HostLimit> = List(Vec::new());
    /// Time after which an idle connection with no pending requests is closed. (Kafka:
    /// `connections.max.idle.ms`)
    connections_max_idle_ms as "connections.max.idle.ms": u64 = 600_000;
    /// Time after which a connection is closed if it stalls in the middle of a request or does not read its
    /// responses.
    connection_stall_timeout_ms: u64 = 30_000;
    /// Maximum number of in-flight requests per connection. At the limit, the broker stops reading from the
    /// connection.
    connection_in_flight_max: u32 = 256;
    /// Maximum size of the unsent responses of a connection. At the limit, the broker stops reading from the
    /// connection.
    connection_queued_response_bytes: ByteSize = ByteSize(1 << 20);
    /// Maximum number of pending connections in the listen backlog of each core.
    /// (Kafka: `socket.listen.backlog.size`)
    socket_listen_backlog_size as "socket.listen.backlog.size": u32 = 1024;
    /// Move a connection to the core that serves most of its requests. This is transparent to clients. That
    /// core then does all of the connection's work, so disable this if a few connections carry more traffic
    /// than one core can handle.
    connection_moves: bool = true;
    /// Zero-copy sends for large responses. "auto" uses them on connections to other hosts, and stops on a
    /// connection if the kernel copies the data anyway. "always" uses them on all connections, including
    /// local ones, and is meant for benchmarks. "off" disables them.
    socket_zero_copy: ZeroCopy = ZeroCopy::Auto;
    /// Time that in-flight requests have to complete after SIGTERM, before their connections are closed.
    shutdown_timeout_ms: u64 = 10_000;
    /// Time in microseconds that an idle core busy-polls before it sleeps. 0 disables polling. Polling lowers
    /// latency but keeps the core busy. On a core that also completes disk writes, it makes fsynced writes an
    /// order of magnitude slower.
    spin_before_park_us: u64 = 0;

    /// Also write the audit records of administrative changes to the protected topic `__audit_log`. Set it on
    /// all nodes, including controllers.
    audit_topic_enable: bool = false;
    /// Time that `__audit_log` keeps its records. The active controller's value applies. Empty: the topic keeps
    /// its current retention, which starts at 90 days.
    audit_topic_retention_ms: Option<u64> = None;

    /// Principals that bypass all ACLs, such as "User:admin;User:operator". (Kafka: `super.users`)
    super_users as "super.users": Principals = Principals::default();
    /// When ACLs are enforced: "auto" if clients authenticate on any listener, "" never (all clients have
    /// full access), or "org.apache.kafka.metadata.authorizer.StandardAuthorizer" always. In a cluster, all
    /// nodes enforce ACLs as soon as one broker does. (Kafka: `authorizer.class.name`)
    authorizer_class_name as "authorizer.class.name": Authorizer = Authorizer::Auto;
    /// Allow every principal to access resources that have no ACL. (Kafka: `allow.everyone.if.no.acl.found`)
    allow_everyone_if_no_acl_found as "allow.everyone.if.no.acl.found": bool = false;
    /// Mechanisms enabled on SASL listeners: "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER" and
    /// "GSSAPI". OAUTHBEARER also requires `sasl_oauthbearer_jwks_endpoint_url`, and GSSAPI
    /// `sasl_kerberos_keytab`. (Kafka: `sasl.enabled.mechanisms`)
    sasl_enabled_mechanisms as "sasl.enabled.mechanisms": SaslMechanisms = SaslMechanisms::default();
    /// Allow PLAIN and OAUTHBEARER without TLS. Both then send reusable credentials in cleartext.
    sasl_plain_without_tls: bool = false;
    /// The users of PLAIN, as JAAS options such as 'user_ann="password"'. Empty: PLAIN authenticates the
    /// cluster's SCRAM users.
    sasl_jaas_config: Users = Users::default();
    /// Keytab with the keys of the broker's Kerberos principal. Empty: GSSAPI is disabled.
    sasl_kerberos_keytab: Option<PathBuf> = None;
    /// The principal that tickets must be for, such as "kafka/host.example.com@EXAMPLE.COM". Empty: any
    /// principal of `sasl_kerberos_service_name` in the keytab.
    sasl_kerberos_principal: Option<String> = None;
    /// First component of the broker's Kerberos principal. (Kafka: `sasl.kerberos.service.name`)
    sasl_kerberos_service_name as "sasl.kerberos.service.name": String = "kafka".into();
    /// Rules that map a Kerberos principal to a user name. DEFAULT takes the first component of principals in
    /// the default realm. (Kafka: `sasl.kerberos.principal.to.local.rules`)
    sasl_kerberos_principal_to_local_rules as "sasl.kerberos.principal.to.local.rules": String = "DEFAULT".into();
    /// Kerberos configuration file. Empty: that of KRB5_CONFIG, or /etc/krb5.conf.
    sasl_kerberos_config: Option<PathBuf> = None;
    /// Maximum size in bytes of a request before the client has authenticated.
    /// (Kafka: `sasl.server.max.receive.size`)
    sasl_server_max_receive_size as "sasl.server.max.receive.size": u32 = 524_288;
    /// Time after which a SASL client must re-authenticate. 0 disables re-authentication.
    /// (Kafka: `connections.max.reauth.ms`)
    connections_max_reauth_ms as "connections.max.reauth.ms": u64 = 0;
    /// URL of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens, such as
    /// `https://login.example.com/keys` or `file:///etc/broker/keys.json`. Empty: OAUTHBEARER is disabled.
    /// (Kafka: `sasl.oauthbearer.jwks.endpoint.url`)
    sasl_oauthbearer_jwks_endpoint_url as "sasl.oauthbearer.jwks.endpoint.url": Option<String> = None;
    /// Interval between refreshes of the JWKS. (Kafka: `sasl.oauthbearer.jwks.endpoint.refresh.ms`)
    sasl_oauthbearer_jwks_endpoint_refresh_ms as "sasl.oauthbearer.jwks.endpoint.refresh.ms": u64 = 3_600_000;
    /// Initial backoff after a failed JWKS fetch. It doubles after each failure.
    /// (Kafka: `sasl.oauthbearer.jwks.endpoint.retry.backoff.ms`)
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms as "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms": u64 = 100;
    /// Maximum backoff between attempts to fetch the JWKS.
    /// (Kafka: `sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms`)
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms as "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": u64 = 10_000;
    /// PEM file with the CA certificates that verify the JWKS server. Empty: the system's CAs.
    sasl_oauthbearer_jwks_endpoint_truststore_location: Option<PathBuf> = None;
    /// Required issuer (`iss` claim) of a token. Empty: any issuer. (Kafka:
    /// `sasl.oauthbearer.expected.issuer`)
    sasl_oauthbearer_expected_issuer as "sasl.oauthbearer.expected.issuer": Option<String> = None;
    /// Comma-separated list of accepted audiences (`aud` claim). A token must match at least one. Empty: any
    /// audience. (Kafka: `sasl.oauthbearer.expected.audience`)
    sasl_oauthbearer_expected_audience as "sasl.oauthbearer.expected.audience": Option<String> = None;
    /// Suppress the warning that no expected audience is set.
    /// (Kafka: `sasl.oauthbearer.allow.unverified.audience`)
    sasl_oauthbearer_allow_unverified_audience as "sasl.oauthbearer.allow.unverified.audience": bool = false;
    /// Suppress the warning that no expected issuer is set. (Kafka:
    /// `sasl.oauthbearer.allow.unverified.issuer`)
    sasl_oauthbearer_allow_unverified_issuer as "sasl.oauthbearer.allow.unverified.issuer": bool = false;
    /// Token claim that holds the principal name. (Kafka: `sasl.oauthbearer.sub.claim.name`)
    sasl_oauthbearer_sub_claim_name as "sasl.oauthbearer.sub.claim.name": String = "sub".into();
    /// Claim of an OAUTHBEARER token that lists the user's groups, which ACLs match as `Group:NAME`. Empty:
    /// tokens have no groups.
    sasl_oauthbearer_groups_claim_name: Option<String> = None;
    /// Allowed clock skew between the token issuer and the broker. (Kafka:
    /// `sasl.oauthbearer.clock.skew.seconds`)
    sasl_oauthbearer_clock_skew_seconds as "sasl.oauthbearer.clock.skew.seconds": u32 = 30;
    /// File with the secret key for generating and verifying delegation tokens. Must be the same on all
    /// brokers. Replaces Kafka's `delegation.token.secret.key`. Empty: delegation tokens are disabled.
    delegation_token_secret_key_file: Option<PathBuf> = None;
    /// Maximum lifetime of a delegation token, after which it cannot be renewed.
    /// (Kafka: `delegation.token.max.lifetime.ms`)
    delegation_token_max_lifetime_ms as "delegation.token.max.lifetime.ms": i64 = 604_800_000;
    /// Time for which a delegation token is valid before it must be renewed.
    /// (Kafka: `delegation.token.expiry.time.ms`)
    delegation_token_expiry_time_ms as "delegation.token.expiry.time.ms": i64 = 86_400_000;
    /// Interval between removals of expired delegation tokens. An expired token is rejected even before it is
    /// removed. (Kafka: `delegation.token.expiry.check.interval.ms`)
    delegation_token_expiry_check_interval_ms as "delegation.token.expiry.check.interval.ms": u64 = 3_600_000;
    /// Delay before the broker responds to a failed authentication.
    /// (Kafka: `connection.failed.authentication.delay.ms`)
    connection_failed_authentication_delay_ms as "connection.failed.authentication.delay.ms": u32 = 100;
    /// File with the initial users of a new cluster, one per line, as generated by `brokerctl user hash`.
    /// Empty: none.
    bootstrap_users_file: Option<PathBuf> = None;
    /// The initial SCRAM users of a new cluster, in the syntax of `sasl_jaas_config`. `bootstrap_users_file`
    /// takes precedence, and keeps passwords out of the configuration.
    bootstrap_users: Users = Users::default();
    /// File in which the container image's `kafka-configs` and `kafka-storage` leave SCRAM users for the next
    /// start. The broker deletes it once it has created them. Empty: none.
    pending_users_file: Option<PathBuf> = None;

    /// PEM, JKS or PKCS#12 file with the broker's certificate, any intermediate certificates, and the private
    /// key. All TLS settings except the mapping rules can be overridden per listener, as in
    /// `listener.name.external.ssl.keystore.location`. (Kafka: `ssl.keystore.location`)
    ssl_keystore_location as "ssl.keystore.location": Option<PathBuf> = None;
    /// Password of a JKS or PKCS#12 keystore.
    ssl_keystore_password: Option<Password> = None;
    /// The certificates as PEM text, instead of `ssl_keystore_location`.
    ssl_keystore_certificate_chain: Option<String> = None;
    /// The private key as PEM text.
    ssl_keystore_key: Option<Password> = None;
    /// PEM file with the private key. Empty: the key is in `ssl_keystore_location`.
    ssl_key_location: Option<PathBuf> = None;
    /// Password of the private key. Empty: that of the keystore.
    ssl_key_password: Option<Password> = None;
    /// PEM, JKS or PKCS#12 file with the CA certificates that verify client certificates, or with the client
    /// certificates themselves. (Kafka: `ssl.truststore.location`)
    ssl_truststore_location as "ssl.truststore.location": Option<PathBuf> = None;
    /// Password of the truststore.
    ssl_truststore_password: Option<Password> = None;
    /// The trusted certificates as PEM text, instead of `ssl_truststore_location`.
    ssl_truststore_certificates: Option<String> = None;
    /// PEM file with certificate revocation lists (CRLs). Empty: none.
    ssl_crl_location: Option<PathBuf> = None;
    /// Client certificate authentication: "none", "requested" or "required". (Kafka: `ssl.client.auth`)
    ssl_client_auth as "ssl.client.auth": ClientAuth = ClientAuth::None;
    /// Enabled TLS versions. (Kafka: `ssl.enabled.protocols`)
    ssl_enabled_protocols as "ssl.enabled.protocols": TlsVersions = TlsVersions::default();
    /// Comma-separated list of enabled cipher suites, by their standard names. Empty: all supported suites.
    /// (Kafka: `ssl.cipher.suites`)
    ssl_cipher_suites as "ssl.cipher.suites": Option<String> = None;
    /// Rules that map the distinguished name in a client certificate to a principal name, such as
    /// "RULE:^CN=(.*?),.*$/$1/L,DEFAULT". (Kafka: `ssl.principal.mapping.rules`)
    ssl_principal_mapping_rules as "ssl.principal.mapping.rules": String = "DEFAULT".into();

    /// Default number of partitions for new topics. (Kafka: `num.partitions`)
    num_partitions as "num.partitions": i32 = 1;
    /// Default replication factor for new topics. (Kafka: `default.replication.factor`)
    default_replication_factor as "default.replication.factor": i32 = 1;
    /// Time after which a follower that has not caught up is removed from the ISR.
    /// (Kafka: `replica.lag.time.max.ms`)
    replica_lag_time_max_ms as "replica.lag.time.max.ms": u64 = 10_000;
    /// Shorter time after which a follower that has not caught up is removed from the ISR, provided that
    /// `min.insync.replicas` replicas remain. This keeps one slow disk from raising the latency of all
    /// producers.
    replica_slow_time_max_ms: u64 = 2_000;
    /// Selects the replica that consumers fetch from.
    /// "org.apache.kafka.common.replica.RackAwareReplicaSelector" selects one in the consumer's rack. Empty:
    /// the leader. (Kafka: `replica.selector.class`)
    replica_selector_class as "replica.selector.class": Option<ReplicaSelector> = None;
    /// Limit on the broker's segment reads for lagging replicas, in bytes per second. 0: no limit.
    replica_catch_up_bytes_per_second: ByteSize = ByteSize(0);
    /// Create a topic automatically when a client requests metadata for one that does not exist.
    /// (Kafka: `auto.create.topics.enable`)
    auto_create_topics_enable as "auto.create.topics.enable": bool = true;
    /// Topics to create at startup unless they exist, as NAME:PARTITIONS:REPLICAS with an optional cleanup
    /// policy, such as "jobs:4:1,state:1:1:compact".
    create_topics: List<InitialTopic> = List(Vec::new());
    /// Allow topics to be deleted. (Kafka: `delete.topic.enable`)
    delete_topic_enable as "delete.topic.enable": bool = true;
    /// Maximum size of a fetch response, regardless of the size that the client requests.
    /// (Kafka: `fetch.max.bytes`)
    fetch_max_bytes as "fetch.max.bytes": u32 = 57_671_680;
    /// Maximum number of incremental fetch sessions on the broker.
    /// (Kafka: `max.incremental.fetch.session.cache.slots`)
    max_incremental_fetch_session_cache_slots as "max.incremental.fetch.session.cache.slots": u32 = 1_000;
    /// Time after which the state of an idle producer, including its sequence numbers, expires.
    /// (Kafka: `producer.id.expiration.ms`)
    producer_id_expiration_ms as "producer.id.expiration.ms": u64 = 86_400_000;
    /// Interval between checks for expired producer ids. (Kafka: `producer.id.expiration.check.interval.ms`)
    producer_id_expiration_check_interval_ms as "producer.id.expiration.check.interval.ms": u64 = 600_000;

    /// Enabled group rebalance protocols. Must include "classic".
    /// (Kafka: `group.coordinator.rebalance.protocols`)
    group_coordinator_rebalance_protocols as "group.coordinator.rebalance.protocols": RebalanceProtocols = RebalanceProtocols::default();
    /// Time that the coordinator waits for more members to join an empty group before the first rebalance.
    /// (Kafka: `group.initial.rebalance.delay.ms`)
    group_initial_rebalance_delay_ms as "group.initial.rebalance.delay.ms": i32 = 3_000;
    /// Minimum session timeout that a member of a classic group can request.
    /// (Kafka: `group.min.session.timeout.ms`)
    group_min_session_timeout_ms as "group.min.session.timeout.ms": i32 = 6_000;
    /// Maximum session timeout that a member of a classic group can request.
    /// (Kafka: `group.max.session.timeout.ms`)
    group_max_session_timeout_ms as "group.max.session.timeout.ms": i32 = 1_800_000;
    /// Maximum number of members in a classic group. (Kafka: `group.max.size`)
    group_max_size as "group.max.size": i32 = i32::MAX;
    /// Session timeout for groups that use the consumer protocol (KIP-848).
    /// (Kafka: `group.consumer.session.timeout.ms`)
    group_consumer_session_timeout_ms as "group.consumer.session.timeout.ms": i32 = 45_000;
    /// Minimum session timeout that can be configured for a group that uses the consumer protocol.
    /// (Kafka: `group.consumer.min.session.timeout.ms`)
    group_consumer_min_session_timeout_ms as "group.consumer.min.session.timeout.ms": i32 = 45_000;
    /// Maximum session timeout that can be configured for a group that uses the consumer protocol.
    /// (Kafka: `group.consumer.max.session.timeout.ms`)
    group_consumer_max_session_timeout_ms as "group.consumer.max.session.timeout.ms": i32 = 60_000;
    /// Heartbeat interval for groups that use the consumer protocol.
    /// (Kafka: `group.consumer.heartbeat.interval.ms`)
    group_consumer_heartbeat_interval_ms as "group.consumer.heartbeat.interval.ms": i32 = 5_000;
    /// Minimum heartbeat interval that can be configured for a group that uses the consumer protocol.
    /// (Kafka: `group.consumer.min.heartbeat.interval.ms`)
    group_consumer_min_heartbeat_interval_ms as "group.consumer.min.heartbeat.interval.ms": i32 = 5_000;
    /// Maximum heartbeat interval that can be configured for a group that uses the consumer protocol.
    /// (Kafka: `group.consumer.max.heartbeat.interval.ms`)
    group_consumer_max_heartbeat_interval_ms as "group.consumer.max.heartbeat.interval.ms": i32 = 15_000;
    /// Maximum number of members in a group that uses the consumer protocol. (Kafka:
    /// `group.consumer.max.size`)
    group_consumer_max_size as "group.consumer.max.size": i32 = i32::MAX;
    /// Address to listen on for ZooKeeper clients, including Kafka's tools with `--zookeeper`: HOST:PORT,
    /// "if-free HOST:PORT", "off" or "auto". "auto" uses port 2181 on the host of `listen` if the port is
    /// free and the broker has neither authentication nor ACLs, which ZooKeeper clients would bypass.
    zookeeper_listen: ZookeeperListen = ZookeeperListen::Auto;
    /// Security protocol of `zookeeper_listen`: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. The port has the
    /// TLS and SASL settings of a listener named ZOOKEEPER.
    zookeeper_security_protocol: SecurityProtocol = SecurityProtocol::Plaintext;
    /// Authenticated ZooKeeper clients that bypass znode ACLs, such as "sasl:admin;x509:CN=ops".
    zookeeper_super_users: Principals = Principals::default();
    /// Identify Kerberos clients of the ZooKeeper port by the result of
    /// `sasl_kerberos_principal_to_local_rules` instead of their full principal (ZooKeeper:
    /// `kerberos.removeHostFromPrincipal` and `removeRealmFromPrincipal`).
    zookeeper_kerberos_short_names: bool = false;
    /// Length of a ZooKeeper tick. Session timeouts range from 2 to 20 ticks.
    zookeeper_tick_ms: u32 = 2_000;
    /// Replication factor of the internal topic that stores znodes, limited to the number of registered
    /// brokers.
    zookeeper_replication_factor: i16 = 3;
    /// Memory limit for znodes. At the limit, new znodes are rejected. Empty: one eighth of `memory`.
    zookeeper_memory: Option<ByteSize> = None;
    /// Maximum size of a ZooKeeper request (ZooKeeper: `jute.maxbuffer`).
    zookeeper_frame_bytes_max: u32 = 1_048_575;
    /// Maximum number of ZooKeeper connections from one IP address, per core. 0: no limit.
    zookeeper_max_connections_per_address: u32 = 60;
    /// ZooKeeper super user, who bypasses znode ACLs, in the `user:digest` format of ZooKeeper's
    /// DigestAuthenticationProvider. Empty: none.
    zookeeper_super_digest: Option<Password> = None;
    /// Reject writes that exceed the hard limit of a znode quota.
    zookeeper_enforce_quota: bool = false;
    /// Enabled four-letter-word commands. "*" enables all of them.
    zookeeper_words: FourLetterWords = FourLetterWords::defaults();
    /// Expose this cluster's topics, brokers and configs as znodes.
    zookeeper_kafka: bool = true;
    /// Path under which they appear, such as "/kafka". Empty: the root.
    zookeeper_kafka_chroot: String = String::new();
    /// Server-side assignors for the consumer protocol: "uniform", "range". The first is the default.
    /// (Kafka: `group.consumer.assignors`)
    group_consumer_assignors as "group.consumer.assignors": Assignors = Assignors::default();
    /// Directions in which a non-empty group can switch between the classic and consumer protocols:
    /// "bidirectional", "upgrade", "downgrade" or "disabled". (Kafka: `group.consumer.migration.policy`)
    group_consumer_migration_policy as "group.consumer.migration.policy": GroupMigration = GroupMigration::Bidirectional;
    /// Interval at which regular expression subscriptions are re-evaluated.
    /// (Kafka: `group.consumer.regex.refresh.interval.ms`)
    group_consumer_regex_refresh_interval_ms as "group.consumer.regex.refresh.interval.ms": i32 = 600_000;
    /// Minimum time between two assignments of a consumer group.
    /// (Kafka: `group.consumer.assignment.interval.ms`)
    group_consumer_assignment_interval_ms as "group.consumer.assignment.interval.ms": i32 = 1_000;
    /// Minimum of the group config `consumer.assignment.interval.ms`.
    /// (Kafka: `group.consumer.min.assignment.interval.ms`)
    group_consumer_min_assignment_interval_ms as "group.consumer.min.assignment.interval.ms": i32 = 0;
    /// Maximum of the group config `consumer.assignment.interval.ms`.
    /// (Kafka: `group.consumer.max.assignment.interval.ms`)
    group_consumer_max_assignment_interval_ms as "group.consumer.max.assignment.interval.ms": i32 = 15_000;
    /// Minimum time between two assignments of a share group.
    /// (Kafka: `group.share.assignment.interval.ms`)
    group_share_assignment_interval_ms as "group.share.assignment.interval.ms": i32 = 1_000;
    /// Minimum of the group config `share.assignment.interval.ms`.
    /// (Kafka: `group.share.min.assignment.interval.ms`)
    group_share_min_assignment_interval_ms as "group.share.min.assignment.interval.ms": i32 = 0;
    /// Maximum of the group config `share.assignment.interval.ms`.
    /// (Kafka: `group.share.max.assignment.interval.ms`)
    group_share_max_assignment_interval_ms as "group.share.max.assignment.interval.ms": i32 = 15_000;
    /// Maximum number of delivery attempts for a record in a share group.
    /// (Kafka: `group.share.delivery.count.limit`)
    group_share_delivery_count_limit as "group.share.delivery.count.limit": i32 = 5;
    /// Minimum of the group config `share.delivery.count.limit`.
    /// (Kafka: `group.share.min.delivery.count.limit`)
    group_share_min_delivery_count_limit as "group.share.min.delivery.count.limit": i32 = 2;
    /// Maximum of the group config `share.delivery.count.limit`.
    /// (Kafka: `group.share.max.delivery.count.limit`)
    group_share_max_delivery_count_limit as "group.share.max.delivery.count.limit": i32 = 10;
    /// Heartbeat interval for members of a share group.
    /// (Kafka: `group.share.heartbeat.interval.ms`)
    group_share_heartbeat_interval_ms as "group.share.heartbeat.interval.ms": i32 = 5_000;
    /// Minimum of the group config `share.heartbeat.interval.ms`.
    /// (Kafka: `group.share.min.heartbeat.interval.ms`)
    group_share_min_heartbeat_interval_ms as "group.share.min.heartbeat.interval.ms": i32 = 5_000;
    /// Maximum of the group config `share.heartbeat.interval.ms`.
    /// (Kafka: `group.share.max.heartbeat.interval.ms`)
    group_share_max_heartbeat_interval_ms as "group.share.max.heartbeat.interval.ms": i32 = 15_000;
    /// Unfinished records that a share group may have in one partition.
    /// (Kafka: `group.share.partition.max.record.locks`)
    group_share_partition_max_record_locks as "group.share.partition.max.record.locks": i32 = 2_000;
    /// Minimum of the group config `share.partition.max.record.locks`.
    /// (Kafka: `group.share.min.partition.max.record.locks`)
    group_share_min_partition_max_record_locks as "group.share.min.partition.max.record.locks": i32 = 100;
    /// Maximum of the group config `share.partition.max.record.locks`.
    /// (Kafka: `group.share.max.partition.max.record.locks`)
    group_share_max_partition_max_record_locks as "group.share.max.partition.max.record.locks": i32 = 4_000;
    /// How long a member of a share group holds an acquired record.
    /// (Kafka: `group.share.record.lock.duration.ms`)
    group_share_record_lock_duration_ms as "group.share.record.lock.duration.ms": i32 = 30_000;
    /// Minimum of the group config `share.record.lock.duration.ms`.
    /// (Kafka: `group.share.min.record.lock.duration.ms`)
    group_share_min_record_lock_duration_ms as "group.share.min.record.lock.duration.ms": i32 = 15_000;
    /// Maximum of the group config `share.record.lock.duration.ms`.
    /// (Kafka: `group.share.max.record.lock.duration.ms`)
    group_share_max_record_lock_duration_ms as "group.share.max.record.lock.duration.ms": i32 = 60_000;
    /// Session timeout for members of a share group.
    /// (Kafka: `group.share.session.timeout.ms`)
    group_share_session_timeout_ms as "group.share.session.timeout.ms": i32 = 45_000;
    /// Minimum of the group config `share.session.timeout.ms`.
    /// (Kafka: `group.share.min.session.timeout.ms`)
    group_share_min_session_timeout_ms as "group.share.min.session.timeout.ms": i32 = 45_000;
    /// Maximum of the group config `share.session.timeout.ms`.
    /// (Kafka: `group.share.max.session.timeout.ms`)
    group_share_max_session_timeout_ms as "group.share.max.session.timeout.ms": i32 = 60_000;
    /// Minimum time between two assignments of a streams group.
    /// (Kafka: `group.streams.assignment.interval.ms`)
    group_streams_assignment_interval_ms as "group.streams.assignment.interval.ms": i32 = 1_000;
    /// Minimum of the group config `streams.assignment.interval.ms`.
    /// (Kafka: `group.streams.min.assignment.interval.ms`)
    group_streams_min_assignment_interval_ms as "group.streams.min.assignment.interval.ms": i32 = 0;
    /// Maximum of the group config `streams.assignment.interval.ms`.
    /// (Kafka: `group.streams.max.assignment.interval.ms`)
    group_streams_max_assignment_interval_ms as "group.streams.max.assignment.interval.ms": i32 = 15_000;
    /// Heartbeat interval for members of a streams group.
    /// (Kafka: `group.streams.heartbeat.interval.ms`)
    group_streams_heartbeat_interval_ms as "group.streams.heartbeat.interval.ms": i32 = 5_000;
    /// Minimum of the group config `streams.heartbeat.interval.ms`.
    /// (Kafka: `group.streams.min.heartbeat.interval.ms`)
    group_streams_min_heartbeat_interval_ms as "group.streams.min.heartbeat.interval.ms": i32 = 5_000;
    /// Maximum of the group config `streams.heartbeat.interval.ms`.
    /// (Kafka: `group.streams.max.heartbeat.interval.ms`)
    group_streams_max_heartbeat_interval_ms as "group.streams.max.heartbeat.interval.ms": i32 = 15_000;
    /// Time that an empty streams group waits for more members.
    /// (Kafka: `group.streams.initial.rebalance.delay.ms`)
    group_streams_initial_rebalance_delay_ms as "group.streams.initial.rebalance.delay.ms": i32 = 3_000;
    /// Standby replicas for each stateful task of a streams group.
    /// (Kafka: `group.streams.num.standby.replicas`)
    group_streams_num_standby_replicas as "group.streams.num.standby.replicas": i32 = 0;
    /// Maximum of the group config `streams.num.standby.replicas`.
    /// (Kafka: `group.streams.max.standby.replicas`)
    group_streams_max_standby_replicas as "group.streams.max.standby.replicas": i32 = 2;
    /// Maximum of the group config `streams.num.warmup.replicas`.
    /// (Kafka: `group.streams.max.warmup.replicas`)
    group_streams_max_warmup_replicas as "group.streams.max.warmup.replicas": i32 = 20;
    /// Interval at which members of a streams group report their task offsets.
    /// (Kafka: `group.streams.task.offset.interval.ms`)
    group_streams_task_offset_interval_ms as "group.streams.task.offset.interval.ms": i32 = 60_000;
    /// Minimum of the group config `streams.task.offset.interval.ms`.
    /// (Kafka: `group.streams.min.task.offset.interval.ms`)
    group_streams_min_task_offset_interval_ms as "group.streams.min.task.offset.interval.ms": i32 = 15_000;
    /// Default of the group config `streams.num.warmup.replicas`, which has no effect.
    /// (Kafka: `group.streams.num.warmup.replicas`)
    group_streams_num_warmup_replicas as "group.streams.num.warmup.replicas": i32 = 2;
    /// Session timeout for members of a streams group.
    /// (Kafka: `group.streams.session.timeout.ms`)
    group_streams_session_timeout_ms as "group.streams.session.timeout.ms": i32 = 45_000;
    /// Minimum of the group config `streams.session.timeout.ms`.
    /// (Kafka: `group.streams.min.session.timeout.ms`)
    group_streams_min_session_timeout_ms as "group.streams.min.session.timeout.ms": i32 = 45_000;
    /// Maximum of the group config `streams.session.timeout.ms`.
    /// (Kafka: `group.streams.max.session.timeout.ms`)
    group_streams_max_session_timeout_ms as "group.streams.max.session.timeout.ms": i32 = 60_000;
    /// Maximum number of members in a streams group.
    /// (Kafka: `group.streams.max.size`)
    group_streams_max_size as "group.streams.max.size": i32 = i32::MAX;
    /// Maximum number of members in a share group.
    /// (Kafka: `group.share.max.size`)
    group_share_max_size as "group.share.max.size": i32 = 200;
    /// Maximum number of share consumers that fetch from this broker.
    /// (Kafka: `group.share.max.share.sessions`)
    group_share_max_share_sessions as "group.share.max.share.sessions": u32 = 2_000;
    /// Whether a share group's missing dead-letter topic is created.
    /// (Kafka: `errors.deadletterqueue.auto.create.topics.enable`)
    errors_deadletterqueue_auto_create_topics_enable as "errors.deadletterqueue.auto.create.topics.enable": bool = false;
    /// Required prefix of dead-letter topics; empty for none. (Kafka:
    /// `errors.deadletterqueue.topic.name.prefix`)
    errors_deadletterqueue_topic_name_prefix as "errors.deadletterqueue.topic.name.prefix": Option<String> = Some("dlq.".to_owned());
    /// Maximum size of the metadata of a committed offset. (Kafka: `offset.metadata.max.bytes`)
    offset_metadata_max_bytes as "offset.metadata.max.bytes": i32 = 4_096;
    /// Retention time for committed offsets, once their group is empty or no longer subscribes to the topic.
    /// (Kafka: `offsets.retention.minutes`)
    offsets_retention_minutes as "offsets.retention.minutes": i32 = 10_080;
    /// Interval between checks for expired offsets. (Kafka: `offsets.retention.check.interval.ms`)
    offsets_retention_check_interval_ms as "offsets.retention.check.interval.ms": i64 = 600_000;
    /// Number of partitions with which `__consumer_offsets` is created. Do not change it afterward.
    /// (Kafka: `offsets.topic.num.partitions`)
    offsets_topic_num_partitions as "offsets.topic.num.partitions": i32 = 50;
    /// Replication factor of `__consumer_offsets`. -1: the number of registered brokers, up to 3.
    /// (Kafka: `offsets.topic.replication.factor`)
    offsets_topic_replication_factor as "offsets.topic.replication.factor": i16 = -1;
    /// Segment size with which `__consumer_offsets` is created. (Kafka: `offsets.topic.segment.bytes`)
    offsets_topic_segment_bytes as "offsets.topic.segment.bytes": i32 = 104_857_600;
    /// Enable requests that are not fully implemented yet. For testing only.
    /// (Kafka: `unstable.api.versions.enable`)
    unstable_api_versions_enable as "unstable.api.versions.enable": bool = false;
    /// Maximum transaction timeout that a producer can request. A transaction that exceeds its timeout is
    /// aborted. (Kafka: `transaction.max.timeout.ms`)
    transaction_max_timeout_ms as "transaction.max.timeout.ms": i32 = 900_000;
    /// Time after which an unused transactional id expires. (Kafka: `transactional.id.expiration.ms`)
    transactional_id_expiration_ms as "transactional.id.expiration.ms": i32 = 604_800_000;
    /// Interval between checks for expired transactional ids.
    /// (Kafka: `transaction.remove.expired.transaction.cleanup.interval.ms`)
    transaction_remove_expired_transaction_cleanup_interval_ms as "transaction.remove.expired.transaction.cleanup.interval.ms": i32 = 3_600_000;
    /// Number of partitions with which `__transaction_state` is created. Do not change it afterward.
    /// (Kafka: `transaction.state.log.num.partitions`)
    transaction_state_log_num_partitions as "transaction.state.log.num.partitions": i32 = 50;
    /// Replication factor of `__transaction_state`, limited to the number of registered brokers.
    /// (Kafka: `transaction.state.log.replication.factor`)
    transaction_state_log_replication_factor as "transaction.state.log.replication.factor": i16 = 3;
    /// `min.insync.replicas` of `__transaction_state`: the number of replicas that must store a transaction
    /// state change before it takes effect. (Kafka: `transaction.state.log.min.isr`)
    transaction_state_log_min_isr as "transaction.state.log.min.isr": i32 = 2;
    /// Segment size with which `__transaction_state` is created. (Kafka:
    /// `transaction.state.log.segment.bytes`)
    transaction_state_log_segment_bytes as "transaction.state.log.segment.bytes": i32 = 104_857_600;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_round_trips_through_toml() {
        let defaults = Config::default();
        for setting in SETTINGS {
            let table: toml::Table =
                format!("value = {}", (setting.get)(&defaults)).parse().expect("valid TOML");
            let text = match &table["value"] {
                toml::Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let mut config = defaults.clone();
            (setting.set)(&mut config, &text).unwrap_or_else(|allowed| panic!("{}: {allowed}", setting.name));
            assert_eq!(config, defaults, "{}", setting.name);
        }
    }

    #[test]
    fn conflicting_cluster_settings_are_rejected() {
        let voters = QuorumVoters::read("1@a:1,2@b:2").unwrap();
        let valid = Config {
            controller_quorum_voters: voters,
            cluster_secret_file: Some("secret".into()),
            ..Config::default()
        };
        assert_eq!(valid.problems().first(), None);
        let mut other = Config { node_id: 3, ..valid.clone() };
        assert!(other.problems()[0].contains("node 3 is not in controller_quorum_voters"));
        other.process_roles = ProcessRoles(vec!["broker".into()]);
        assert!(other.problems()[0].contains("cluster_listen is required"));
        other.cluster_listen = Some(HostPort { host: "c".into(), port: 0 });
        assert_eq!(other.problems().first(), None);
        let without_role = Config { process_roles: other.process_roles.clone(), ..valid.clone() };
        assert!(without_role.problems()[0].contains("must include controller"));
        let without_secret = Config { cluster_secret_file: None, ..valid };
        assert!(without_secret.problems()[0].contains("requires cluster_secret_file"));
    }

    #[test]
    fn invalid_group_limits_are_rejected_by_name() {
        assert_eq!(Config::default().problems().first(), None);
        let config =
            Config { group_min_session_timeout_ms: 10, group_max_session_timeout_ms: 5, ..Config::default() };
        assert_eq!(
            config.problems()[0],
            "group_min_session_timeout_ms = 10 must not be greater than group_max_session_timeout_ms = 5"
        );
        let config = Config { offsets_topic_segment_bytes: 1000, ..Config::default() };
        assert_eq!(config.problems()[0], "offsets_topic_segment_bytes = 1000 is too small");
    }
}
