//! Tests of the translation of Kafka's `server.properties` and container variables.
mod clusters;
mod credentials;
mod images;
mod ranges;

use std::ffi::OsString;

use super::*;
use crate::{Config, HostPort, LoadedConfig, read};

fn from_file(text: &str) -> Result<LoadedConfig, ConfigError> {
    from_both(text, "")
}

fn from_variables(text: &str) -> Result<LoadedConfig, ConfigError> {
    read(None, environment(text), &[])
}

fn from_both(file: &str, variables: &str) -> Result<LoadedConfig, ConfigError> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("server.properties");
    std::fs::write(&path, file).expect("written");
    read(Some(&path), environment(variables), &[])
}

fn environment(text: &str) -> impl Iterator<Item = (OsString, OsString)> {
    let variables = text.lines().map(|line| line.trim().split_once('=').expect("NAME=VALUE"));
    variables.map(|(name, value)| (name.into(), value.into()))
}

/// A data directory of node 1, with `extra` appended to its `meta.properties`.
fn used_directory(extra: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let identity = format!("version=1\ncluster.id=ASNFZ4mrze_-3LqYdlQyEA\nnode.id=1\n{extra}");
    std::fs::write(dir.path().join("meta.properties"), identity).expect("written");
    dir
}

fn notes(loaded: &LoadedConfig) -> String {
    loaded.from_kafka.notes().join("\n")
}

fn error_text(outcome: Result<LoadedConfig, ConfigError>) -> String {
    outcome.expect_err("rejected").to_string()
}

fn unused_names(loaded: &LoadedConfig) -> Vec<&str> {
    loaded.from_kafka.unused.iter().map(|unused| unused.raw.original_name.as_str()).collect()
}

/// Name, protocol, address and advertised address of each listener.
fn listeners(config: &Config) -> Vec<String> {
    let display = |address: Option<HostPort>| address.map_or("-".to_owned(), |address| address.to_string());
    let all = config.client_listeners().expect("consistent").into_iter();
    all.map(|listener| {
        format!(
            "{} {} {} {}",
            listener.name,
            listener.protocol.name(),
            listener.listen,
            display(listener.advertise)
        )
    })
    .collect()
}

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

const STOCK: &str = "num.network.threads=3\nnum.io.threads=8\nsocket.send.buffer.bytes=102400\nsocket.receive.buffer.bytes=102400\n\
    socket.request.max.bytes=104857600\nnum.partitions=1\nnum.recovery.threads.per.data.dir=1\noffsets.topic.replication.factor=1\n\
    transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\nlog.retention.hours=168\nlog.segment.bytes=1073741824\n\
    log.retention.check.interval.ms=300000\n";

#[test]
fn a_zookeeper_era_file_gives_a_standalone_broker_on_all_interfaces() {
    let text = format!(
        "{STOCK}broker.id=0\nlog.dirs=/tmp/kafka-logs\nzookeeper.connect=localhost:2181\nzookeeper.connection.timeout.ms=18000\n"
    );
    let loaded = from_file(&text).unwrap();
    let config = &loaded.merged.config;
    assert_eq!((config.node_id, config.data_dir.to_str()), (0, Some("/tmp/kafka-logs")));
    assert_eq!(listeners(config), ["PLAINTEXT PLAINTEXT 0.0.0.0:9092 -"]);
    assert_eq!(config.topic_defaults["log.retention.hours"], "168");
    let [note] = loaded.from_kafka.notes().try_into().expect("one line");
    assert_eq!(
        note,
        "ignoring Kafka settings that do not apply to this broker: num.io.threads, num.network.threads, num.recovery.threads.per.data.dir, \
         socket.receive.buffer.bytes, socket.send.buffer.bytes, zookeeper.connection.timeout.ms (--print-config shows why)"
    );
}

#[test]
fn the_directory_of_the_metadata_log_is_the_primary_one() {
    for (metadata, expected, unused) in [
        ("", ["/a", "/b", "/c"], vec![]),
        ("metadata.log.dir=/b/", ["/b", "/a", "/c"], vec![]),
        ("metadata.log.dir=/m", ["/a", "/b", "/c"], vec!["metadata.log.dir"]),
    ] {
        let loaded = from_file(&format!("log.dirs=/a, /b,/c,\n{metadata}")).unwrap();
        assert_eq!(loaded.merged.config.data_dirs().collect::<Vec<_>>(), expected.map(Path::new));
        assert_eq!(unused_names(&loaded), unused);
    }
}

#[test]
fn a_node_that_is_its_own_controller_needs_no_cluster() {
    let quorums = [
        "controller.quorum.voters=1@localhost:9093",
        "controller.quorum.bootstrap.servers=localhost:9093",
        "controller.quorum.bootstrap.servers=kafka-1:9093\ncluster.standalone=true",
    ];
    for quorum in quorums {
        let text = format!(
            "{STOCK}process.roles=controller,broker\nnode.id=1\n{quorum}\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
             inter.broker.listener.name=PLAINTEXT\nadvertised.listeners=PLAINTEXT://kafka-1:9092,CONTROLLER://kafka-1:9093\n\
             controller.listener.names=CONTROLLER\nlistener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
             listener.name.controller.ssl.client.auth=required\n"
        );
        let loaded = from_file(&text).unwrap_or_else(|error| panic!("{quorum}: {error}"));
        let config = &loaded.merged.config;
        assert!(config.controller_quorum_voters.is_empty() && config.cluster_listen.is_none());
        assert_eq!(listeners(config), ["PLAINTEXT PLAINTEXT 0.0.0.0:9092 kafka-1:9092"]);
        assert!(unused_names(&loaded).contains(&quorum.split('=').next().unwrap()));
    }
}

#[test]
fn the_controller_listener_becomes_the_internal_listener() {
    let node = |id: i32, extra: &str| {
        from_file(&format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters=1@a:9093,2@b:9093\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n{extra}"
        ))
    };
    let config = node(2, "cluster.secret.file=/etc/broker/secret").unwrap().merged.config;
    assert_eq!(config.cluster_listen, Some(HostPort { host: "0.0.0.0".into(), port: 9093 }));
    assert_eq!(config.controller_quorum_voters.0.len(), 2);
    assert!(error_text(node(1, "")).contains("set cluster.secret.file"));
    // A node with a single role is always part of a cluster.
    for other in [
        "process.roles=controller\nnode.id=1\ncontroller.quorum.voters=1@a:9093",
        "process.roles=broker\nnode.id=2\ncontroller.quorum.voters=1@a:9093",
    ] {
        let error = error_text(from_file(other));
        assert!(error.contains("requires cluster_secret_file"), "{error}");
    }
    for servers in ["a:9093,b:9093", "elsewhere:9093", "localhost:9095"] {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers={servers}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:9092,CONTROLLER://:9093"
        );
        assert!(error_text(from_file(&text)).contains("set cluster.secret.file"));
        assert!(from_file(&format!("{text}\ncluster.secret.file=/s")).unwrap().merged.config.is_clustered());
    }
}

#[test]
fn a_missing_node_id_is_generated_or_read_from_the_data_directory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let id = |lines: &str| {
        let text = format!("log.dirs={}\n{lines}", dir.path().display());
        from_file(&text).unwrap().merged.config.node_id
    };
    assert_eq!([id("broker.id=-1"), id(""), id("broker.id=4\nnode.id=-1")], [1001, 1001, 4]);
    std::fs::write(
        dir.path().join("meta.properties"),
        "version=1\ncluster.id=ASNFZ4mrze_-3LqYdlQyEA\nnode.id=7\n",
    )
    .expect("written");
    assert_eq!([id("broker.id=-1"), id(""), id("node.id=5")], [7, 7, 5]);
    assert!(
        error_text(from_file("broker.id=1\nnode.id=2")).contains("conflicts with its synonym node.id = 2")
    );
}

#[test]
fn an_unknown_name_is_ignored_and_reported_with_a_suggestion() {
    let loaded =
        from_file("delete.topic.enble=false\n \nlisteners=PLAINTEXT://a:1\nlisteners=PLAINTEXT://b:2\n")
            .unwrap();
    let [note] = loaded.from_kafka.notes().try_into().expect("one line");
    assert!(note.ends_with("server.properties: delete.topic.enble is ignored: unknown setting; did you mean delete.topic.enable?"), "{note}");
    assert!(loaded.merged.config.delete_topic_enable);
    assert_eq!(listeners(&loaded.merged.config), ["PLAINTEXT PLAINTEXT b:2 -"]);
}

#[test]
fn settings_that_are_dangerous_to_ignore_are_rejected() {
    let sasl = "listeners=SASL_SSL://:9092\n";
    for (text, expected) in [
        ("log.dirs=/a,C:/b".to_owned(), "is a Windows path"),
        ("log.dirs=D:/kafka/logs".to_owned(), "\"D:/kafka/logs\" is a Windows path"),
        ("log.dirs=C:\\\\kafka\\\\logs".to_owned(), "is a Windows path"),
        ("log.dirs=${env:DATA}".to_owned(), "add config.providers=env"),
        (
            "authorizer.class.name=org.example.Mine".to_owned(),
            "authorizer.class.name = \"org.example.Mine\" is invalid",
        ),
        ("create.topic.policy.class.name=org.example.Mine".to_owned(), "would lift the restrictions"),
        ("principal.builder.class=org.example.Mine".to_owned(), "would change principal names"),
        ("max.connections.per.ip=0".to_owned(), "requires max.connections.per.ip.overrides"),
        ("advertised.host.name={{ host }}".to_owned(), "unexpanded placeholder {{ host }}"),
        (format!("{sasl}ssl.keystore.type=PKCS11"), "only PEM, JKS and PKCS12"),
        (
            format!("{sasl}listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} user_ann=\"s3cret;"),
            "expected a closing quote",
        ),
        (
            format!("{sasl}listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN} user_ann=\"${{s3cret}}\";"),
            "unexpanded placeholder",
        ),
        (
            format!(
                "{sasl}listener.name.sasl_ssl.oauthbearer.sasl.server.callback.handler.class=org.example.Mine"
            ),
            "would change who can authenticate",
        ),
    ] {
        let error = error_text(from_file(&text));
        assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
    }
    // Where there is neither TLS nor SASL, their settings do no harm.
    let loaded = from_file(
        "ssl.keystore.type=JKS\nsasl.jaas.config=a required user_b=\"c\";\nssl.keystore.password=x",
    )
    .unwrap();
    assert_eq!(unused_names(&loaded), ["sasl.jaas.config"]);
}

#[test]
fn legacy_host_and_port_settings_define_a_listener() {
    let config = |text| listeners(&from_file(text).unwrap().merged.config);
    assert_eq!(config("port=9093\nadvertised.host.name=a"), ["PLAINTEXT PLAINTEXT 0.0.0.0:9093 a:9093"]);
    assert_eq!(
        config("host.name=10.0.0.1\nadvertised.host.name=a\nadvertised.port=19092"),
        ["PLAINTEXT PLAINTEXT 10.0.0.1:9092 a:19092"]
    );
    assert_eq!(config("port=9093\nlisteners=PLAINTEXT://b:9094"), ["PLAINTEXT PLAINTEXT b:9094 -"]);
    let both = "listeners=SSL://:9093, PLAINTEXT://0.0.0.0:9094\nadvertised.host.name=a";
    assert_eq!(config(both), ["SSL SSL 0.0.0.0:9093 -", "PLAINTEXT PLAINTEXT 0.0.0.0:9094 a:9094"]);
    for (extra, advertised) in
        [("advertised.port=19094", "a:19094"), ("advertised.listeners=PLAINTEXT://b:1", "b:1")]
    {
        let found = listeners(&from_file(&format!("{both}\n{extra}")).unwrap().merged.config);
        assert_eq!(found[1], format!("PLAINTEXT PLAINTEXT 0.0.0.0:9094 {advertised}"));
    }
    let loaded = from_file(
        "listeners=OUTSIDE://:9092\nlistener.security.protocol.map=OUTSIDE:PLAINTEXT\nadvertised.host.name=a",
    )
    .unwrap();
    assert_eq!(unused_names(&loaded), ["advertised.host.name"]);
}

#[test]
fn variables_of_kafka_images_keep_their_meaning() {
    let confluent = "KAFKA_BROKER_ID=1\nKAFKA_ZOOKEEPER_CONNECT=zookeeper:2181\nKAFKA_HEAP_OPTS=-Xmx1g\nKAFKA_HOME=/opt/kafka\n\
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092\nKAFKA_AUTO_CREATE_TOPICS.ENABLE=False\n\
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT\nKAFKA_LOG_DIRS=/data\nKAFKA_NUM_PARTITONS=3\n\
        KAFKA_PORT_9092_TCP=tcp://10.0.0.1:9092";
    let loaded = from_variables(confluent).unwrap();
    let config = &loaded.merged.config;
    assert_eq!(
        (config.node_id, config.auto_create_topics_enable, config.data_dir.to_str()),
        (1, false, Some("/data"))
    );
    assert_eq!(
        listeners(config),
        [
            "PLAINTEXT PLAINTEXT 0.0.0.0:29092 broker:29092",
            "PLAINTEXT_HOST PLAINTEXT 0.0.0.0:9092 localhost:9092"
        ]
    );
    assert_eq!(unused_names(&loaded), ["HEAP_OPTS", "NUM_PARTITONS", "ZOOKEEPER_CONNECT"]);
    assert!(loaded.from_kafka.notes()[1].contains("did you mean num.partitions?"));

    let bitnami = "KAFKA_CFG_NODE_ID=0\nKAFKA_CFG_PROCESS_ROLES=controller,broker\nKAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@kafka:9093\n\
        KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093\nKAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER\nALLOW_PLAINTEXT_LISTENER=yes\n\
        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\nKAFKA_ENABLE_KRAFT=yes";
    let config = from_variables(bitnami).unwrap().merged.config;
    assert_eq!(
        (config.node_id, listeners(&config)),
        (0, vec!["PLAINTEXT PLAINTEXT 0.0.0.0:9092 -".to_owned()])
    );

    let with_users = "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092\nKAFKA_OPTS=-Djava.security.auth.login.config=/etc/kafka/jaas.conf";
    assert!(
        error_text(from_variables(with_users))
            .contains("the JAAS file /etc/kafka/jaas.conf is rejected: No such file")
    );
}

#[test]
fn variables_of_clients_and_services_called_kafka_configure_no_broker() {
    let foreign = "KAFKA_HOME=/opt/kafka\nKAFKA_PORT=9092\nKAFKA_HOST=a\nKAFKA_BOOTSTRAP_SERVERS=a:9092\nKAFKA_GROUP_ID=g\nKAFKA_OPTS=-Xmx1g\n\
        KAFKA_SASL_JAAS_CONFIG=x\nKAFKA_SSL_KEYSTORE_LOCATION=/k\nKAFKA_COMPRESSION_TYPE=lz4\nKAFKA_SERVICE_HOST=10.0.0.1\nKAFKA_ADMIN=x";
    let loaded = from_variables(foreign).unwrap();
    assert_eq!(loaded.merged, MergedConfig::default());
    assert!(loaded.from_kafka.notes().is_empty());
}

#[test]
fn kafka_variables_override_server_properties_but_are_ignored_with_broker_toml() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        let variables = [("KAFKA_NUM_PARTITIONS", "2"), ("KAFKA_BROKER_ID", "2"), ("BROKER_NODE_ID", "3")];
        let variables = variables.map(|(name, value)| (OsString::from(name), OsString::from(value)));
        read(Some(&path), variables.into_iter(), &[]).unwrap().merged.config
    };
    let from_properties =
        file("server.properties", "num.partitions=1\nbroker.id=1\ndefault.replication.factor=1");
    assert_eq!(
        (from_properties.num_partitions, from_properties.node_id, from_properties.listen.host.as_str()),
        (2, 3, "0.0.0.0")
    );
    let from_toml = file("broker.toml", "delete_topic_enable = false");
    assert_eq!(
        (from_toml.num_partitions, from_toml.node_id, from_toml.listen),
        (1, 3, Config::default().listen)
    );
}

#[test]
fn the_file_format_is_detected_by_name_or_content() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let partitions = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        read(Some(&path), std::iter::empty(), &[]).map(|loaded| loaded.merged.config.num_partitions)
    };
    for (name, text) in [
        ("server-1.properties.bak", "num.partitions=3"),
        ("kafka.conf", "log.dirs=/a\nnum.partitions=3"),
        ("kafka.conf", "num_partitions = 3"),
        ("broker.toml", "\u{feff}num_partitions = 3\r\n"),
    ] {
        assert_eq!(partitions(name, text).unwrap(), 3, "{name}");
    }
    assert!(error_text_of(partitions("broker.toml", "log.dirs=/a")).contains("is not valid TOML"));
    assert!(error_text_of(partitions("kafka.conf", "num_partitions = x y")).contains("is not valid TOML"));
    assert!(
        error_text_of(partitions("a.properties", "a=b\nlog.dirs=C:\\users"))
            .contains("line 2: \\u needs four")
    );
}

fn error_text_of(outcome: Result<i32, ConfigError>) -> String {
    outcome.expect_err("rejected").to_string()
}

#[test]
fn the_volume_of_the_replaced_image_is_used() {
    let volume = |mounted: &str| variables::volume(|path| path == Path::new(mounted), false, false);
    assert_eq!(volume("/tmp/kafka-logs"), Some("/tmp/kafka-logs".into()));
    assert_eq!(variables::volume(|path| path == Path::new("/kafka"), true, false), None);
    assert_eq!(volume("/bitnami/kafka"), Some("/bitnami/kafka/data".into()));
    assert_eq!(volume("/var/lib/kafka/data"), Some("/var/lib/kafka/data".into()));
    assert_eq!(volume("/var/lib/broker"), None);
    assert_eq!(volume("/bitnami"), Some("/bitnami/kafka/data".into()));
    assert_eq!(
        variables::volume(|path| path == Path::new("/bitnami"), true, true),
        None,
        "existing data stays in use"
    );
}

#[test]
fn ignored_and_rejected_names_are_not_supported_settings() {
    let groups = INAPPLICABLE.iter().chain(IMAGE_ONLY).flat_map(|group| group.names);
    let names: Vec<_> = groups.chain(REJECTED.iter().flat_map(|rule| rule.names)).collect();
    for name in &names {
        let normalized = normalize_name(name);
        let is_used = find(&normalized).is_some_and(|setting| setting.kafka_name.is_some());
        assert!(!is_used && topic_default(&normalized).is_none(), "{name} is used");
    }
}

#[test]
fn the_offsets_topic_has_up_to_three_replicas_by_default() {
    let replicas =
        |text| [1, 2, 5].map(|brokers| from_file(text).unwrap().merged.config.offsets_replicas(brokers));
    assert_eq!(replicas("broker.id=0\n"), [1, 2, 3]);
    assert_eq!(replicas("broker.id=0\noffsets.topic.replication.factor=2\n"), [2, 2, 2]);
}

#[test]
fn only_loopback_zookeeper_addresses_enable_local_discovery() {
    for (text, port) in [
        ("localhost:2181", Some(2181)),
        ("localhost", Some(2181)),
        ("127.0.0.1:2182/kafka", Some(2182)),
        ("[::1]:2181,localhost:2181", Some(2181)),
        ("localhost:2181,zk2:2181", None),
        ("zookeeper:2181", None),
        ("10.0.0.1:2181", None),
        ("localhost:x", None),
    ] {
        assert_eq!(super::port_of(text), port, "{text}");
    }
}

#[test]
fn each_listener_gets_the_users_that_kafka_would_give_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("KafkaServer {{ {PLAIN} user_all=a; }}; b.KafkaServer {{ {PLAIN} user_section=b; }}; KafkaClient {{ {PLAIN} user_no=c; }};")).unwrap();
    let loaded = from_variables(&format!(
        "KAFKA_LISTENERS=A://:1,B://:2,C://:3\nKAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT\n\
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN\nKAFKA_OPTS=-Djava.security.auth.login.config={}\nKAFKA_SASL_JAAS_CONFIG={PLAIN} user_unprefixed=d;\n\
         KAFKA_LISTENER_NAME_C_PLAIN_SASL_JAAS_CONFIG={PLAIN} username=self password=e user_inline=s3cret;",
        file.path().display()
    )).unwrap();
    let config = &loaded.merged.config;
    for (listener, user) in [("A", "all"), ("B", "section"), ("C", "inline")] {
        let listener_config = config.for_listener(listener).unwrap();
        assert!(
            listener_config.sasl_jaas_config.0.keys().eq([user]) && listener_config.sasl_plain_without_tls,
            "{listener}"
        );
    }
    assert!(
        config.authorizer_config().is_none()
            && loaded.from_kafka.notes().concat().contains("has full access")
    );
    assert!(!crate::example::render(&loaded).contains("s3cret"));
}

#[test]
fn only_an_explicitly_open_cluster_needs_no_secret() {
    let node = |extra: &str| {
        from_file(&format!(
            "process.roles=broker\nnode.id=4\ncontroller.quorum.voters=1@a:9093\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:9092\n\
             advertised.listeners=PLAINTEXT://d:9092\nlistener.security.protocol.map=C:PLAINTEXT\n{extra}"
        ))
    };
    let open = node("").unwrap();
    assert_eq!(open.merged.config.cluster_advertise, Some(HostPort { host: "d".into(), port: 0 }));
    assert!(open.security_warnings().concat().contains("nodes do not authenticate each other"));
    for secured in [
        "listener.security.protocol.map=C:SSL",
        "listener.security.protocol.map=C:SASL_PLAINTEXT",
        "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9094\ncluster.authentication=none",
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
    ] {
        assert!(error_text(node(secured)).contains("requires cluster_secret_file"), "{secured}");
    }
}

#[test]
fn sasl_settings_of_listeners_apply_if_all_agree() {
    let file = |extra: &str| {
        from_file(&format!(
            "listeners=A://:1,B://:2\nlistener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT\nsasl.enabled.mechanisms=SCRAM-SHA-256\n\
             listener.name.a.scram-sha-256.connections.max.reauth.ms=5\n{extra}"
        ))
    };
    assert!(error_text(file("")).contains("replace it with connections.max.reauth.ms=5"));
    assert_eq!(
        file("listener.name.b.connections.max.reauth.ms=5").unwrap().merged.config.connections_max_reauth_ms,
        5
    );
}

#[test]
fn protocol_names_define_listeners() {
    let loaded = from_file(
        "listener.security.protocol.map=IN:PLAINTEXT,OUT:SSL\nadvertised.protocol.name=OUT\nadvertised.host.name=a\nadvertised.port=1\n\
         protocol.name=IN\nhost.name=b\nport=2",
    );
    assert_eq!(
        listeners(&loaded.unwrap().merged.config),
        ["OUT SSL 0.0.0.0:1 a:1", "IN PLAINTEXT 0.0.0.0:2 b:2"]
    );
}

#[test]
fn an_invalid_initial_topic_does_not_drop_the_others() {
    let loaded = from_variables("KAFKA_BROKER_ID=1\nKAFKA_CREATE_TOPICS=a:1:1,b:x:1,c:2:1").unwrap();
    let names: Vec<_> =
        loaded.merged.config.create_topics.0.iter().map(|topic| topic.name.as_str()).collect();
    assert_eq!(names, ["a", "c"]);
    assert!(notes(&loaded).contains("\"b:x:1\" is invalid"));
}

#[test]
fn placeholders_that_earlier_releases_accepted_stop_only_a_first_start() {
    let used = used_directory("");
    for (line, placeholder) in [
        ("zookeeper.connect={{ zk }}", "{{ zk }}"),
        ("zookeeper.connect=$ZK:2181", "$ZK"),
        ("super.users=User:a;User:$ADMIN", "$ADMIN"),
        ("advertised.listeners=PLAINTEXT://((HOST)):1", "((HOST))"),
        ("advertised.host.name=__HOST__", "__HOST__"),
        ("broker.rack=%RACK%", "%RACK%"),
    ] {
        let expected = format!("unexpanded placeholder {placeholder};");
        assert!(error_text(from_file(line)).contains(&expected), "{line}");
        assert!(
            notes(&from_file(&format!("{line}\nlog.dirs={}", used.path().display())).unwrap())
                .contains(&expected)
        );
    }
    assert!(from_file("advertised.host.name=__HOST__\nadvertised.listeners=PLAINTEXT://a:1").is_ok());
}

#[test]
fn a_kraft_file_that_exposes_the_zookeeper_port_causes_a_warning() {
    for (host, extra, warns) in [
        ("", "", true),
        ("[::]", "", true),
        ("127.0.0.1", "", false),
        ("", "zookeeper.listen=off", false),
        ("", "zookeeper.listen=0.0.0.0:2181", false),
    ] {
        let file = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://{host}:9092,CONTROLLER://:9093\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:9093\n{extra}"
        );
        let warnings = from_file(&file).unwrap().security_warnings().concat();
        assert_eq!(warnings.contains("zookeeper.listen=off"), warns, "{host} {extra}");
    }
}
