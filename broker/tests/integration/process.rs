//! Tests of the broker process: startup errors, ports, resource limits, shutdown and invalid connections.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use crate::client::Client;
use crate::harness::cluster::free_ports;
use crate::harness::{RunningBroker, broker_command, wait_until, with_limit};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};

#[test]
fn unavailable_cores_are_rejected_with_a_one_line_error() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output = broker_command(dir.path()).args(["--cores", "0,1000-1007"]).output().expect("it runs");
    let text = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("this machine has no cores 1000-1007; available: --cores"), "{text}");
    assert_eq!(text.trim_end().lines().count(), 1, "{text}");
}

#[test]
fn a_mistyped_setting_is_rejected_with_a_suggestion() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output =
        broker_command(dir.path()).args(["--check", "--set", "num.partitons=3"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    let text = String::from_utf8(output.stderr).expect("text");
    assert_eq!(text, "broker: command line: unknown setting num.partitons; did you mean num_partitions?\n");
}

#[test]
fn startup_fails_on_a_port_that_another_broker_uses() {
    let first = RunningBroker::start(&[]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(env!("CARGO_BIN_EXE_broker"))
        .args(["--listen", &first.kafka.to_string(), "--admin", "127.0.0.1:0", "--data-dir"])
        .arg(dir.path())
        .output()
        .expect("it runs");
    let text = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(1));
    assert!(text.contains("another process is using the port"), "{text}");
    first.terminate();
}

#[test]
fn a_default_admin_port_yields_to_a_configured_port() {
    // Not 127.0.0.1, where another test may have been allocated the next port.
    let address = SocketAddr::from(([127, 0, 0, 2], free_ports(1)[0]));
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let template = broker_command(dir.path());
    let args: Vec<_> = template.get_args().collect();
    let mut command = Command::new(template.get_program());
    command.args(args.chunks(2).filter(|flag| flag[0] != "--admin").flatten());
    command.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.env("BROKER_DEFAULTS", format!("admin={address}"));
    command.arg(format!("--set=schema_registry_listen={address}"));
    let mut broker = RunningBroker::launch(command.stdout(Stdio::null()).stderr(Stdio::piped()), dir.path());
    broker.wait_until_ready();
    assert_ne!(broker.admin, address);
}

#[test]
fn one_of_two_brokers_started_concurrently_on_the_same_port_fails() {
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1)[0]));
    for setting in ["listen", "admin"] {
        let dirs = [(); 2].map(|()| tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory"));
        let start = |dir: &tempfile::TempDir| {
            let mut command = broker_command(dir.path());
            command
                .args(["--set", &format!("{setting}={address}")])
                .stderr(Stdio::piped())
                .spawn()
                .expect("it starts")
        };
        let mut brokers = dirs.each_ref().map(start);
        let mut failed = None;
        wait_until(|| {
            failed = brokers
                .iter_mut()
                .position(|broker| broker.try_wait().expect("the process status").is_some());
            failed.is_some()
        });
        let failed = failed.expect("one broker has exited");
        let is_ready = |index: usize| dirs[index].path().join("ready.json").exists();
        wait_until(|| is_ready(1 - failed));
        assert!(!is_ready(failed));
        let [first, second] = brokers;
        let (exited, mut running) = if failed == 0 { (first, second) } else { (second, first) };
        let output = exited.wait_with_output().expect("the process has exited");
        let text = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("another process is using the port"), "{text}");
        running.kill().expect("killed");
        running.wait().expect("gone");
    }
}

#[test]
fn a_killed_or_stopped_broker_restarts_on_the_same_ports() {
    let broker = RunningBroker::start(&[]);
    let ports = [format!("listen={}", broker.kafka), format!("admin={}", broker.admin)];
    let flags = ["--set", &ports[0], "--set", &ports[1]];
    // These connections linger in the kernel after the broker exits, and must not prevent the next bind.
    let clients: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(broker.kafka).expect("connected")).collect();
    assert_eq!(broker.http_get("/health/ready").0, 200);
    let (kafka, dir) = (broker.kafka, broker.kill());
    let broker = RunningBroker::start_in(dir, &flags);
    assert_eq!(broker.kafka, kafka);
    let more_clients: Vec<TcpStream> =
        (0..20).map(|_| TcpStream::connect(broker.kafka).expect("connected")).collect();
    let (code, dir) = broker.terminate_keeping_data();
    assert_eq!(code, Some(0));
    let broker = RunningBroker::start_in(dir, &flags);
    Client::new(&broker).call(&MetadataRequest::default(), 12, |_| ());
    drop((clients, more_clients));
    broker.terminate();
}

#[test]
fn insufficient_resource_limits_are_reported_at_startup() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    for (limit, expected) in [("-n 64", "the open file limit is 64"), ("-f 1000", "the file size limit is")] {
        let output = with_limit(&broker_command(dir.path()), limit).output().expect("it runs");
        let text = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn idle_connections_do_not_exhaust_the_file_descriptors_for_storage() {
    const PARTITIONS: i32 = 60;
    const IDLE_CONNECTIONS: usize = 800;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let log_path = dir.path().join("log");
    let mut command = broker_command(dir.path());
    // A small journal forces frequent segment writes.
    command.args(["--set", "journal_file_bytes=4M", "--set", "journal_files_max=4"]);
    let log = std::fs::File::create(&log_path).expect("a file for the log");
    let mut broker = RunningBroker::launch(with_limit(&command, "-n 512").stderr(log), dir.path());
    broker.wait_until_ready();
    let mut producer = Client::new(&broker);
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let error = producer.call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);

    let connect = || TcpStream::connect(broker.kafka).expect("accepted by the kernel");
    let idle: Vec<TcpStream> = (0..IDLE_CONNECTIONS).map(|_| connect()).collect();
    let metric = |name: &str| broker.metric(&format!("kafka_server_socket_server_metrics_{name}"));
    wait_until(|| {
        metric("connection_count") + metric("connection_refused_total") == (IDLE_CONNECTIONS + 1) as f64
    });
    assert!(metric("connection_count") > 100.0 && metric("connection_refused_total") > 100.0);

    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&[7; 10_000]), &[]);
    let batch = builder.build().expect("small").to_vec();
    for _ in 0..60 {
        let partition_data = (0..PARTITIONS).map(|index| PartitionProduceData {
            index,
            records: Some(Records::Borrowed(&batch)),
            ..Default::default()
        });
        let topic = TopicProduceData {
            name: "t".into(),
            partition_data: partition_data.collect(),
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: Few::one(topic),
            ..Default::default()
        };
        let errors: Vec<i16> = producer.call(&request, 9, |response| {
            response.responses[0].partition_responses.iter().map(|row| row.error_code).collect()
        });
        assert_eq!(errors, vec![0; PARTITIONS as usize]);
    }
    let log_text = std::fs::read_to_string(&log_path).expect("readable");
    let lines = log_text.matches("rejecting new connections").count();
    assert!((1..5).contains(&lines), "{log_text}");

    drop(idle);
    wait_until(|| metric("connection_count") == 1.0);
    Client::new(&broker).call(&MetadataRequest::default(), 12, |_| ());
    drop(broker);
    let mut broker = RunningBroker::launch(&mut with_limit(&command, "-n 512"), dir.path());
    broker.wait_until_ready();
    assert_eq!(broker.terminate(), Some(0));
}

#[test]
fn kubernetes_variables_of_a_service_named_broker_do_not_prevent_startup() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut command = broker_command(dir.path());
    command.arg("--check").env("BROKER_SERVICE_PORT_KAFKA", "9092").env("BROKER_PORT", "tcp://10.0.0.1:9092");
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn sigterm_stops_the_broker_cleanly_with_clients_connected() {
    let broker = RunningBroker::start(&[]);
    let mut client = TcpStream::connect(broker.kafka).expect("connected");
    let ready_file = broker.ready_file.clone();
    assert_eq!(broker.terminate(), Some(0));
    assert!(matches!(client.read(&mut [0; 1]), Ok(0) | Err(_)));
    assert!(!ready_file.exists(), "the ready file is gone");
}

#[test]
fn health_metrics_and_json_are_served_on_the_admin_port() {
    let broker = RunningBroker::start(&["--node-id", "7"]);
    assert_eq!(broker.http_get("/health/live"), (200, "live\n".into()));
    assert_eq!(broker.http_get("/health/ready"), (200, "ready\n".into()));
    assert_eq!(broker.http_get("/nothing").0, 404);
    let (_, node) = broker.http_get("/v1/node");
    let node: serde_json::Value = serde_json::from_str(&node).expect("JSON");
    assert_eq!(node["node_id"], 7);
    let (_, metrics) = broker.http_get("/metrics");
    assert!(
        metrics.contains("kafka_server_socket_server_metrics_connection_count{shard=\"0\"} 0\n"),
        "{metrics}"
    );
    assert!(metrics.contains("\nprocess_resident_memory_bytes "), "{metrics}");
    broker.terminate();
}

#[test]
fn connections_that_send_garbage_are_closed_and_the_broker_stays_ready() {
    let broker = RunningBroker::start(&[]);
    let tls_hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    let two_gib = 0x7fff_ffff_i32.to_be_bytes();
    let unknown_key = [&12i32.to_be_bytes()[..], &[0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0]].concat();
    let inputs: [&[u8]; 5] = [b"GET / HTTP/1.1\r\n\r\n", &tls_hello, &two_gib, &[0xee; 1000], &unknown_key];
    for input in inputs {
        let mut client = TcpStream::connect(broker.kafka).expect("connected");
        client.set_read_timeout(Some(crate::harness::DEADLINE)).expect("set");
        client.write_all(input).expect("sent");
        assert!(matches!(client.read(&mut [0; 1]), Ok(0) | Err(_)), "{input:?}");
    }
    assert_eq!(broker.http_get("/health/ready").0, 200);
    let (_, metrics) = broker.http_get("/metrics");
    let garbage: f64 =
        crate::harness::metric_sum(&metrics, "kafka_server_socket_server_metrics_connection_garbage_total");
    assert_eq!(garbage, 4.0, "the unknown request type has a valid frame, so it is not counted\n{metrics}");
    assert_eq!(broker.terminate(), Some(0));
}

#[test]
fn idle_connections_use_little_memory() {
    const CONNECTIONS: usize = 2000;
    let broker = RunningBroker::start(&[]);
    let before = broker.resident_bytes();
    let idle: Vec<TcpStream> =
        (0..CONNECTIONS).map(|_| TcpStream::connect(broker.kafka).expect("connected")).collect();
    let name = "kafka_server_socket_server_metrics_connection_count";
    crate::harness::wait_until(|| broker.metric(name) == CONNECTIONS as f64);
    let bytes_per_connection = broker.resident_bytes().saturating_sub(before) / CONNECTIONS as u64;
    println!("{bytes_per_connection} bytes for each silent connection");
    assert!(bytes_per_connection < 16 * 1024, "{bytes_per_connection} bytes per idle connection");
    drop(idle);
    crate::harness::wait_until(|| broker.metric(name) == 0.0);
    broker.terminate();
}

#[test]
fn core_dumps_are_disabled() {
    let broker = RunningBroker::start(&[]);
    let ready = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&ready).expect("JSON");
    let read_proc =
        |name| std::fs::read_to_string(format!("/proc/{}/{name}", ready["pid"])).expect("readable");
    let limits = read_proc("limits").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(limits.contains("Max core file size 0 0 bytes"), "{limits}");
    assert_eq!(read_proc("coredump_filter"), "00000000\n");
}
