//! Tests of starting a broker with Apache Kafka's properties files and environment variables, and of
//! `docs/from-kafka.md`.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use broker_config::sources::from_kafka::names::{
    IMAGE_ONLY, INAPPLICABLE, IgnoredGroup, REJECTED, RejectCondition,
};
use protocol::messages::metadata::MetadataRequest;

use crate::client::Client;
use crate::harness::RunningBroker;

/// A broker command whose flags set no Kafka setting, so that those come only from the file or the
/// environment.
fn command(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_broker"));
    command.args(["--admin", "127.0.0.1:0", "--memory", "512M", "--cores", &first_core()]);
    command.arg("--ready-file").arg(dir.join("ready.json")).stdout(Stdio::null());
    let log = std::fs::File::create(dir.join("log")).expect("a file for the log");
    command.stderr(log);
    command
}

fn first_core() -> String {
    broker_runtime::cores::allowed().expect("the affinity mask is readable")[0].to_string()
}

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk")
}

/// Returns the id, host and port of each broker in a Metadata response.
fn brokers(broker: &RunningBroker) -> Vec<(i32, String, i32)> {
    Client::new(broker).call(&MetadataRequest::default(), 9, |response| {
        let endpoint = |broker: &protocol::messages::metadata::MetadataResponseBroker<'_>| {
            (broker.node_id, broker.host.to_string(), broker.port)
        };
        response.brokers.iter().map(endpoint).collect()
    })
}

fn start(mut command: Command, dir: &Path) -> RunningBroker {
    let mut broker = RunningBroker::launch(&mut command, dir);
    broker.wait_until_ready();
    broker
}

#[test]
fn a_kafka_combined_mode_config_starts_a_standalone_node_that_keeps_its_id() {
    let dir = temp_dir();
    let controller_address =
        TcpListener::bind("127.0.0.1:0").expect("a port that is taken").local_addr().expect("an address");
    let start_with = |id: &str| {
        let text = format!(
            "process.roles=broker,controller\r\n{id}\r\ncontroller.quorum.voters=1@localhost:{port}\r\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}\r\ncontroller.listener.names=CONTROLLER\r\n\
             inter.broker.listener.name=PLAINTEXT\r\nlistener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\r\n\
             num.network.threads=3\r\nlog.dirs={}\r\nlog.retention.hours=168\r\n",
            dir.path().join("kraft-combined-logs").display(),
            port = controller_address.port(),
        );
        let file = dir.path().join("server.properties");
        std::fs::write(&file, text).expect("written");
        let mut command = command(dir.path());
        command.arg("--config").arg(file);
        start(command, dir.path())
    };
    let broker = start_with("node.id=1");
    let port = i32::from(broker.kafka.port());
    assert_eq!(brokers(&broker), [(1, "127.0.0.1".to_owned(), port)]);
    assert!(dir.path().join("kraft-combined-logs/format").exists());
    let log = std::fs::read_to_string(dir.path().join("log")).expect("readable");
    let notices = log.lines().filter(|line| {
        line.contains(
            "do not apply to this broker: controller.quorum.voters, inter.broker.listener.name, num.network.threads",
        )
    });
    assert_eq!(notices.count(), 1, "{log}");
    assert_eq!(broker.terminate(), Some(0));
    let broker = start_with("broker.id=-1");
    assert_eq!(brokers(&broker)[0].0, 1);
    broker.terminate();
}

#[test]
fn container_image_variables_configure_a_broker_whose_id_is_generated_and_persisted() {
    let dir = temp_dir();
    let start = || {
        let mut command = command(dir.path());
        command.envs([
            ("KAFKA_BROKER_ID", "-1"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
            ("KAFKA_LISTENERS", "INSIDE://127.0.0.1:0"),
            ("KAFKA_ADVERTISED_LISTENERS", "INSIDE://kafka:9092"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "INSIDE:PLAINTEXT"),
        ]);
        command.env("KAFKA_LOG_DIRS", dir.path().join("data"));
        start(command, dir.path())
    };
    for _ in 0..2 {
        let broker = start();
        assert_eq!(brokers(&broker), [(1001, "kafka".to_owned(), 9092)]);
        assert_eq!(broker.terminate(), Some(0));
    }
}

#[test]
fn a_directory_with_kafka_data_is_rejected_and_left_unchanged() {
    let dir = temp_dir();
    let data = dir.path().join("kafka-logs");
    std::fs::create_dir_all(data.join("orders-0")).expect("created");
    std::fs::write(data.join("meta.properties"), "version=0\nbroker.id=0\ncluster.id=abc\n")
        .expect("written");
    std::fs::write(data.join("orders-0/00000000000000000000.log"), "records").expect("written");
    let file = dir.path().join("server.properties");
    std::fs::write(&file, format!("listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs={}", data.display()))
        .expect("written");
    let status = command(dir.path()).arg("--config").arg(file).status().expect("it runs");
    let log = std::fs::read_to_string(dir.path().join("log")).expect("readable");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("contains Apache Kafka data"), "{log}");
    assert_eq!(
        std::fs::read(data.join("orders-0/00000000000000000000.log")).expect("still there"),
        b"records"
    );
}

/// The tables of `docs/from-kafka.md`.
fn tables() -> [String; 3] {
    let code = |names: &[&str]| names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    let row = |group: &IgnoredGroup| format!("| {} | {} |\n", code(group.names), group.reason);
    let variable = |name: &&str| format!("KAFKA_{}", name.to_uppercase().replace('.', "_"));
    let variables = IMAGE_ONLY.iter().map(|group| {
        let names: Vec<String> = group.names.iter().map(variable).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        format!("| {} | {} |\n", code(&names), group.reason)
    });
    let rejected = REJECTED.iter().map(|rule| {
        let condition = match rule.condition {
            RejectCondition::Always => "",
            RejectCondition::WithTls => " (with TLS)",
            RejectCondition::WithSasl => " (with SASL)",
        };
        format!("| {}{condition} | {} |\n", code(rule.names), rule.reason)
    });
    let table = |heading: &str, rows: String| format!("| {heading} | reason |\n|---|---|\n{rows}");
    [
        table("ignored setting", INAPPLICABLE.iter().map(row).collect()),
        table("variable", variables.collect()),
        table("rejected setting", rejected.collect()),
    ]
}

#[test]
fn the_tables_of_the_from_kafka_page_match_the_code() {
    generated_docs::assert_tables("from-kafka.md", &tables());
}
