//! Tests of which configurations form a cluster, and of the remedies that are suggested for the others.

use super::*;

const IMAGE: &str = "BROKER_DEFAULTS=listen=0.0.0.0:9092";

fn member(extra: &str) -> Result<LoadedConfig, ConfigError> {
    from_file(&format!(
        "broker.id=1\nzookeeper.connect=zk:2181\nadvertised.listeners=PLAINTEXT://k:9092\noffsets.topic.replication.factor=1\n{extra}"
    ))
}

#[test]
fn a_possible_member_of_a_zookeeper_cluster_starts_only_with_a_decision_or_existing_data() {
    let used = used_directory("");
    assert!(member("").is_ok() && member("broker.id=1001").is_ok());
    for evidence in [
        "default.replication.factor=3",
        "transaction.state.log.replication.factor=3",
        "create.topics=t:3:3",
        "broker.id=2",
        "broker.id=101",
        "zookeeper.connect=a:2181,b:2181",
        "advertised.listeners=PLAINTEXT://kafka0:9092",
        "advertised.listeners=\nlisteners=PLAINTEXT://node-1:9092",
    ] {
        let error = error_text(member(evidence));
        for part in ["may be one of several", "\n    cluster.standalone=true\n", "\n    cluster.secret.file="]
        {
            assert!(error.contains(part), "{evidence}: {error}");
        }
        for remedy in [
            "cluster.standalone=true",
            "process.roles=broker\ncontroller.quorum.voters=9@j:1\ncluster.secret.file=/s",
            &format!("log.dirs={}", used.path().display()),
        ] {
            assert!(member(&format!("{evidence}\n{remedy}")).is_ok(), "{evidence} with {remedy}");
        }
    }
    let both = "cluster.standalone=true\ncontroller.quorum.voters=1@j:1,2@l:1\ncluster.secret.file=/s";
    assert!(error_text(member(both)).contains("cluster_standalone conflicts"));
}

#[test]
fn brokers_in_containers_do_not_rely_on_a_shared_temporary_directory() {
    let file =
        "broker.id=2\nzookeeper.connect=localhost:2181\nadvertised.listeners=PLAINTEXT://localhost:29092";
    assert!(from_file(file).is_ok());
    assert!(error_text(from_both(file, IMAGE)).contains("controller.quorum.voters=2@localhost:9702,"));
    let pod = "KUBERNETES_SERVICE_HOST=a\nKAFKA_BROKER_ID=2\nKAFKA_ZOOKEEPER_CONNECT=localhost:2181";
    assert!(error_text(from_variables(pod)).contains("KAFKA_CLUSTER_STANDALONE=true"));
    assert!(from_variables(&format!("{pod}\nKAFKA_CLUSTER_STANDALONE=true")).is_ok());
}

#[test]
fn the_suggested_voter_has_its_own_id_a_reachable_host_and_an_unused_port() {
    for (id, advertised, expected) in [
        (2, "PLAINTEXT://k:9092", "VOTERS=2@k:9702,"),
        (102, "PLAINTEXT://k:9702", "VOTERS=102@k:9802,"),
        (2, "PLAINTEXT://[fd00::1]:9092", "VOTERS=2@[fd00::1]:9702,"),
        (2, "PLAINTEXT://localhost:9092", "VOTERS=2@HOST:9702,"),
        (2, "PLAINTEXT://0123456789ab:9092", "VOTERS=2@HOST:9702,"),
        (2, "PLAINTEXT://localhost:9092,SSL://k:9093", "VOTERS=2@k:9702,"),
        (-1, "PLAINTEXT://k:9092", "KAFKA_BROKER_ID=ID\n    KAFKA_CONTROLLER_QUORUM_VOTERS=ID@k:PORT,"),
    ] {
        let error = error_text(from_variables(&format!(
            "{IMAGE}\nKAFKA_ZOOKEEPER_CONNECT=a:1,b:1\nKAFKA_BROKER_ID={id}\nKAFKA_ADVERTISED_LISTENERS={advertised}"
        )));
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_voter_whose_advertised_address_is_not_local_listens_where_the_inter_broker_listener_does() {
    let listen = |advertised: &str, voter: &str| {
        let extra = format!(
            "advertised.listeners=PLAINTEXT://{advertised}:9092\ncontroller.quorum.voters=1@{voter}:9701,2@j:9702\ncluster.secret.file=/s"
        );
        member(&extra).unwrap().merged.config.cluster_listen.map(|address| address.to_string())
    };
    assert_eq!(listen("203.0.113.7", "203.0.113.7").as_deref(), Some("0.0.0.0:9701"));
    assert_eq!([listen("203.0.113.7", "203.0.113.8"), listen("127.0.0.1", "127.0.0.1")], [None, None]);
}

fn combined_node(extra: &str) -> Result<LoadedConfig, ConfigError> {
    from_file(&format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@k1:9093\ncontroller.listener.names=C\n\
         listeners=PLAINTEXT://:9092,C://:9093\nlistener.security.protocol.map=C:PLAINTEXT\noffsets.topic.replication.factor=1\n{extra}"
    ))
}

#[test]
fn the_only_controller_accepts_other_nodes_if_that_grants_no_new_access() {
    let (standalone, clustered) = (used_directory(""), used_directory("registration=5"));
    let [standalone, clustered] =
        [&standalone, &clustered].map(|dir| format!("log.dirs={}", dir.path().display()));
    let bootstrap = "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=k1:9093\nadvertised.listeners=PLAINTEXT://k1:9092";
    for extra in ["", &clustered, bootstrap] {
        assert_eq!(
            combined_node(extra).unwrap().merged.config.controller_quorum_voters.to_string(),
            "1@k1:9093",
            "{extra}"
        );
    }
    let (open, secret) = ("cluster.authentication=none", "cluster.secret.file=/etc/broker/secret");
    for (extra, remedy) in [
        (standalone.as_str(), open),
        ("controller.quorum.voters=1@localhost:9093", open),
        ("listeners=PLAINTEXT://127.0.0.1:9092,C://:9093", open),
        ("listeners=PLAINTEXT://:9092,C://203.0.113.7:9093", open),
        ("listener.security.protocol.map=PLAINTEXT:PLAINTEXT", open),
        ("listeners=SASL_PLAINTEXT://:9092,C://:9093", secret),
        ("listener.security.protocol.map=C:SASL_PLAINTEXT", secret),
    ] {
        let loaded = combined_node(extra).unwrap();
        assert!(
            !loaded.merged.config.is_clustered() && notes(&loaded).contains(&format!("join, add {remedy}")),
            "{extra}"
        );
        assert!(
            combined_node(&format!("{extra}\n{remedy}")).unwrap().merged.config.is_clustered(),
            "{extra}"
        );
    }
    let peer = combined_node("process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://:9092").unwrap();
    assert!(notes(&peer).contains(&format!("runs standalone; then add {open} on the controller")));
}

#[test]
fn the_error_for_a_missing_protocol_map_suggests_the_line_to_add() {
    let node = "node.id=1\ncontroller.quorum.voters=1@a:1,2@b:1\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:2,C://:1";
    let line = "listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT";
    assert!(error_text(from_file(node)).contains(&format!("\n    {line}\n")));
    assert!(from_file(&format!("{node}\n{line}")).unwrap().merged.config.is_clustered());
}
