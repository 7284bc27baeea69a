//! Unsupported Kafka settings: those that do not apply to this broker, and those that would be dangerous to
//! ignore. `docs/from-kafka.md` has the same tables.

/// Setting names. A trailing `*` matches any suffix.
type Names = &'static [&'static str];

/// Settings that are ignored for the same reason.
#[derive(Debug)]
pub struct IgnoredGroup {
    pub reason: &'static str,
    pub names: Names,
}

/// Settings that are reported and ignored.
pub static INAPPLICABLE: &[IgnoredGroup] = &[
    IgnoredGroup {
        reason: "ZooKeeper is not used. Brokers on one machine with the same zookeeper.connect on localhost form a cluster; a cluster across machines requires controller.quorum.voters and cluster.secret.file",
        names: &["zookeeper.*"],
    },
    IgnoredGroup {
        reason: "the broker runs one thread per core instead of thread pools; see `cores`",
        names: &[
            "num.network.threads",
            "num.io.threads",
            "num.recovery.threads.per.data.dir",
            "num.replica.fetchers",
            "num.replica.alter.log.dirs.threads",
            "background.threads",
            "group.coordinator.threads",
            "group.coordinator.background.threads",
        ],
    },
    IgnoredGroup {
        reason: "the kernel sizes socket buffers automatically",
        names: &[
            "socket.send.buffer.bytes",
            "socket.receive.buffer.bytes",
            "replica.socket.receive.buffer.bytes",
        ],
    },
    IgnoredGroup {
        reason: "queued requests are limited by `memory`",
        names: &["queued.max.requests", "queued.max.request.bytes", "max.request.partition.size.limit"],
    },
    IgnoredGroup {
        reason: "nodes communicate over an internal listener with its own authentication and encryption; see `cluster_listen`",
        names: &[
            "inter.broker.listener.name",
            "security.inter.broker.protocol",
            "sasl.mechanism.inter.broker.protocol",
            "sasl.mechanism.controller.protocol",
            "control.plane.listener.name",
            "early.start.listeners",
            "controller.socket.timeout.ms",
            "request.timeout.ms",
            "socket.connection.setup.timeout*",
            "replica.fetch.*",
            "replica.socket.timeout.ms",
            "sasl.client.callback.handler.class",
            "sasl.login.*",
            "ssl.endpoint.identification.algorithm",
        ],
    },
    IgnoredGroup {
        reason: "the metadata quorum needs no tuning",
        names: &[
            "metadata.*",
            "internal.metadata.*",
            "controller.performance.*",
            "controller.quorum.append.linger.ms",
            "controller.quorum.election.backoff.max.ms",
            "controller.quorum.fetch.timeout.ms",
            "controller.quorum.fetch.max.bytes",
            "controller.quorum.fetch.snapshot.max.bytes",
            "controller.quorum.request.timeout.ms",
            "controller.quorum.retry.backoff.ms",
            "initial.broker.registration.timeout.ms",
            "server.max.startup.time.ms",
            "unstable.feature.versions.enable",
        ],
    },
    IgnoredGroup {
        reason: "a generated node id is stored in the data directory",
        names: &["broker.id.generation.enable", "reserved.broker.max.id"],
    },
    IgnoredGroup {
        reason: "all supported record formats and request versions are always enabled",
        names: &["inter.broker.protocol.version", "log.message.format.version"],
    },
    IgnoredGroup {
        reason: "checkpoints and recovery are managed automatically through the journal",
        names: &[
            "log.flush.offset.checkpoint.interval.ms",
            "log.flush.start.offset.checkpoint.interval.ms",
            "replica.high.watermark.checkpoint.interval.ms",
            "log.initial.task.delay.ms",
            "log.cleaner.io.buffer.load.factor",
        ],
    },
    IgnoredGroup {
        reason: "controlled shutdown is always enabled, and unclean elections run within about a second",
        names: &[
            "controlled.shutdown.*",
            "unclean.leader.election.interval.ms",
            "leader.imbalance.per.broker.percentage",
        ],
    },
    IgnoredGroup {
        reason: "the coordinators do not use these buffers, threads or delays",
        names: &[
            "group.coordinator.append.linger.ms",
            "group.coordinator.cached.buffer.max.bytes",
            "group.consumer.assignor.offload.enable",
            "group.coordinator.new.enable",
            "offsets.commit.timeout.ms",
            "offsets.commit.required.acks",
            "offsets.load.buffer.size",
            "offsets.topic.compression.codec",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "transaction.state.log.load.buffer.size",
            "transaction.partition.verification.enable",
            "transaction.two.phase.commit.enable",
            "add.partitions.to.txn.*",
            "producer.purgatory.purge.interval.requests",
            "fetch.purgatory.purge.interval.requests",
            "delete.records.purgatory.purge.interval.requests",
        ],
    },
    IgnoredGroup {
        reason: "the group coordinator stores the state of share groups, and has one assignor for each kind of group",
        names: &["group.share.*", "group.streams.*", "share.*"],
    },
    IgnoredGroup {
        reason: "tiered storage is built in; see remote_url",
        names: &["remote.log.*", "follower.fetch.last.tiered.offset.enable"],
    },
    IgnoredGroup {
        reason: "metrics are served over HTTP; see `admin`",
        names: &[
            "metric.reporters",
            "metrics.*",
            "kafka.metrics.*",
            "auto.include.jmx.reporter",
            "confluent.*",
        ],
    },
    IgnoredGroup {
        reason: "client quotas are set at run time with kafka-configs --entity-type clients",
        names: &[
            "quota.*",
            "replication.quota.*",
            "controller.quota.*",
            "alter.log.dirs.replication.quota.*",
            "max.connection.creation.rate",
        ],
    },
    IgnoredGroup {
        reason: "only secure TLS versions and cipher suites are supported",
        names: &[
            "ssl.protocol",
            "ssl.provider",
            "ssl.secure.random.implementation",
            "ssl.keymanager.algorithm",
            "ssl.trustmanager.algorithm",
            "ssl.allow.dn.changes",
            "ssl.allow.san.changes",
            "security.providers",
            "password.encoder.*",
        ],
    },
    IgnoredGroup {
        reason: "the broker never acts as a SASL client",
        names: &[
            "sasl.kerberos.kinit.cmd",
            "sasl.kerberos.min.time.before.relogin",
            "sasl.kerberos.ticket.*",
            "sasl.oauthbearer.assertion.*",
            "sasl.oauthbearer.client.credentials.*",
            "sasl.oauthbearer.header.urlencode",
            "sasl.oauthbearer.jwt.retriever.class",
            "sasl.oauthbearer.scope*",
            "sasl.oauthbearer.token.endpoint.url",
        ],
    },
    IgnoredGroup {
        reason: "these are client settings, which Kafka brokers also ignore; see `listeners` and `sasl.enabled.mechanisms`",
        names: &["security.protocol", "sasl.mechanism"],
    },
    IgnoredGroup {
        reason: "to enable delegation tokens, put the key in a file and set delegation.token.secret.key.file",
        names: &["delegation.token.master.key", "delegation.token.secret.key"],
    },
];

/// Variables that configure the container image rather than the broker.
pub static IMAGE_ONLY: &[IgnoredGroup] = &[
    IgnoredGroup {
        reason: "the broker does not use a JVM; it reads only the paths of the JAAS file and of krb5.conf from its options",
        names: &[
            "heap.opts",
            "opts",
            "jvm.*",
            "jmx.*",
            "log4j.*",
            "gc.*",
            "debug",
            "tools.log4j.*",
            "extra.args",
        ],
    },
    IgnoredGroup {
        reason: "the data directory needs no formatting",
        names: &["enable.kraft", "skip.kraft.storage.init"],
    },
    IgnoredGroup {
        reason: "nodes authenticate each other with `cluster_secret_file`",
        names: &["controller.user", "controller.password"],
    },
];

/// The condition under which a setting must not be ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectCondition {
    Always,
    /// If a listener has TLS.
    WithTls,
    /// If a listener has SASL.
    WithSasl,
}

/// Settings that would be dangerous to ignore.
#[derive(Debug)]
pub struct RejectionRule {
    pub names: Names,
    pub condition: RejectCondition,
    /// Whether a value requires no unsupported feature.
    pub is_harmless: fn(&str) -> bool,
    /// The unsupported feature and the remedy.
    pub reason: &'static str,
}

const PLUGINS_UNSUPPORTED: &str =
    "Java plugins are not supported, and ignoring this one would lift the restrictions that it enforces";

/// Checked first, because some of these names also match a pattern in [`INAPPLICABLE`].
pub static REJECTED: &[RejectionRule] = &[
    RejectionRule {
        names: &[
            "create.topic.policy.class.name",
            "alter.config.policy.class.name",
            "client.quota.callback.class",
        ],
        condition: RejectCondition::Always,
        is_harmless: str::is_empty,
        reason: PLUGINS_UNSUPPORTED,
    },
    RejectionRule {
        names: &["principal.builder.class"],
        condition: RejectCondition::Always,
        is_harmless: |class| class.is_empty() || class.starts_with("org.apache.kafka."),
        reason: "Java plugins are not supported, and ignoring this one would change principal names; see ssl.principal.mapping.rules",
    },
    RejectionRule {
        names: &["ssl.keystore.type", "ssl.truststore.type", "tls.type"],
        condition: RejectCondition::WithTls,
        is_harmless: |kind| ["", "PEM", "JKS", "PKCS12"].iter().any(|known| kind.eq_ignore_ascii_case(known)),
        reason: "only PEM, JKS and PKCS12 are supported; convert the store with keytool -importkeystore -deststoretype PKCS12",
    },
    RejectionRule {
        names: &["ssl.engine.factory.class"],
        condition: RejectCondition::WithTls,
        is_harmless: str::is_empty,
        reason: PLUGINS_UNSUPPORTED,
    },
    RejectionRule {
        names: &["sasl.server.callback.handler.class", "sasl.oauthbearer.jwt.validator.class"],
        condition: RejectCondition::WithSasl,
        is_harmless: |class| class.is_empty() || class.starts_with("org.apache.kafka."),
        reason: "Java plugins are not supported, and ignoring this one would change who can authenticate",
    },
];
