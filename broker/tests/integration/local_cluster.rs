//! Tests that three brokers with the configuration files of a Kafka tutorial, started in sequence on one
//! machine, form a cluster without further setup.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use crate::harness::brokerctl::quorum;
use crate::harness::cluster::free_ports;
use crate::harness::{RunningBroker, broker_command, wait_until};

fn start(dir: &Path, shared_tmp: &Path, id: usize, zookeeper_port: u16) -> RunningBroker {
    let node_dir = dir.join(id.to_string());
    std::fs::create_dir_all(&node_dir).expect("created");
    let file = node_dir.join("server.properties");
    let text = format!(
        "broker.id={id}\r\nlog.dirs=/tmp/kafka-logs\r\nzookeeper.connect=localhost:{zookeeper_port}\r\n"
    );
    std::fs::write(&file, text).expect("written");
    let mut command = broker_command(&node_dir);
    command.arg("--config").arg(file).env("TMPDIR", shared_tmp);
    let mut broker = RunningBroker::launch(&mut command, &node_dir);
    broker.wait_until_ready();
    broker
}

fn serves_zookeeper(port: u16) -> bool {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else { return false };
    let mut text = String::new();
    stream.write_all(b"srvr").is_ok() && stream.read_to_string(&mut text).is_ok() && text.contains("Mode: ")
}

#[test]
fn brokers_with_the_same_local_zookeeper_connect_form_a_cluster_that_survives_the_first_broker() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let shared_tmp = tempfile::tempdir().expect("a temporary directory");
    let zookeeper_port = free_ports(1)[0];
    let mut brokers: Vec<RunningBroker> =
        (0..3).map(|id| start(dir.path(), shared_tmp.path(), id, zookeeper_port)).collect();
    wait_until(|| quorum(&brokers[0]).0 == [0, 1, 2]);
    assert!(serves_zookeeper(zookeeper_port));
    // Kill the first broker, which bootstrapped the quorum and holds the ZooKeeper port.
    drop(brokers.remove(0));
    wait_until(|| serves_zookeeper(zookeeper_port));
    let created = crate::harness::brokerctl::try_brokerctl(
        &brokers[0],
        "topic create after --replication-factor 2",
        "",
    );
    created.expect("two of three are a majority");
    let restarted = start(dir.path(), shared_tmp.path(), 0, zookeeper_port);
    wait_until(|| crate::harness::brokerctl::brokerctl(&restarted, "topic list", "").contains("after"));
}
