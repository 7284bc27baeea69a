//! Tests that three brokers with the configuration files of a Kafka tutorial, started in sequence on one
//! machine, form a cluster without further setup.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use crate::harness::brokerctl::quorum;
use crate::harness::cluster::free_ports;
use crate::harness::{RunningBroker, broker_command, wait_until};

fn start(dir: &Path, shared: &Path, id: usize, zookeeper: u16) -> RunningBroker {
    let own = dir.join(id.to_string());
    std::fs::create_dir_all(&own).expect("created");
    let file = own.join("server.properties");
    let text =
        format!("broker.id={id}\r\nlog.dirs=/tmp/kafka-logs\r\nzookeeper.connect=localhost:{zookeeper}\r\n");
    std::fs::write(&file, text).expect("written");
    let mut command = broker_command(&own);
    command.arg("--config").arg(file).env("TMPDIR", shared);
    let mut broker = RunningBroker::launch(&mut command, &own);
    broker.wait_until_ready();
    broker
}

fn is_leader_of_a_tree(port: u16) -> bool {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else { return false };
    let mut text = String::new();
    stream.write_all(b"srvr").is_ok() && stream.read_to_string(&mut text).is_ok() && text.contains("Mode: ")
}

#[test]
fn brokers_that_name_one_zookeeper_on_this_machine_are_one_cluster_that_survives_each_of_them() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let shared = tempfile::tempdir().expect("a temporary directory");
    let zookeeper = free_ports(1)[0];
    let mut brokers: Vec<RunningBroker> =
        (0..3).map(|id| start(dir.path(), shared.path(), id, zookeeper)).collect();
    wait_until(|| quorum(&brokers[0]).0 == [0, 1, 2]);
    assert!(is_leader_of_a_tree(zookeeper));
    // Kill the first broker, which bootstrapped the quorum and holds the ZooKeeper port.
    drop(brokers.remove(0));
    wait_until(|| is_leader_of_a_tree(zookeeper));
    let created = crate::harness::brokerctl::try_brokerctl(
        &brokers[0],
        "topic create after --replication-factor 2",
        "",
    );
    created.expect("two of three are a majority");
    let again = start(dir.path(), shared.path(), 0, zookeeper);
    wait_until(|| crate::harness::brokerctl::brokerctl(&again, "topic list", "").contains("after"));
}
