//! Tests of a transaction coordinator whose metadata lags behind that of a partition leader.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};

use super::producer::{Producer, Protocol, TOPIC, committed_values, write_pipelined};
use crate::client::Client;
use crate::harness::cluster::{RunningCluster, free_ports};
use crate::harness::wait_until;
use crate::heartbeats::{HELLO_BYTES, PURPOSE_OFFSET, forward};

/// The purpose byte of the links that replicate metadata.
const PURPOSE_QUORUM: u8 = 1;

/// Starts a TCP proxy to `target` and returns its address. Metadata traffic is held back while `gate` is
/// locked.
fn proxy(target: SocketAddr, gate: Arc<Mutex<()>>) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let address = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let (Ok(mut dialer), Ok(mut node)) = (stream, TcpStream::connect(target)) else { continue };
            let gate = Arc::clone(&gate);
            thread::spawn(move || {
                let mut hello = [0; HELLO_BYTES];
                if dialer.read_exact(&mut hello).and_then(|()| node.write_all(&hello)).is_err() {
                    return;
                }
                let (from, to) = (node.try_clone().expect("cloned"), dialer.try_clone().expect("cloned"));
                thread::spawn(move || forward(from, to, || {}));
                forward(dialer, node, || {
                    if hello[PURPOSE_OFFSET] == PURPOSE_QUORUM {
                        drop(gate.lock());
                    }
                });
            });
        }
    });
    address
}

#[test]
fn a_partition_joins_a_transaction_only_when_the_coordinator_knows_it() {
    let cluster = RunningCluster::start_controllers(1, &["cores=0", "broker_session_timeout_ms=120000"]);
    let gate = Arc::new(Mutex::new(()));
    let listen_address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)[0]));
    let advertised = proxy(listen_address, Arc::clone(&gate));
    let coordinator = cluster
        .join(2, &[&format!("cluster_listen={listen_address}"), &format!("cluster_advertise={advertised}")]);
    let coordinator_client = &mut Client::new(&coordinator);
    // The internal topics are created while this is the only broker.
    let mut producer = Producer::init(coordinator_client, Protocol::New);
    let leader = cluster.join(3, &[]);
    let leader_client = &mut Client::new(&leader);

    let lagging = gate.lock().expect("not poisoned");
    let assignment =
        CreatableReplicaAssignment { broker_ids: [3].into_iter().collect(), ..Default::default() };
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assignment],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let created = leader_client.call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(created, ErrorCode::NONE);
    assert_eq!(producer.write(leader_client, 0, "committed"), ErrorCode::NOT_ENOUGH_REPLICAS);

    drop(lagging);
    // Another transaction proves that the coordinator has caught up. The rejected batch's successor is still
    // rejected.
    let mut probe = Producer::init_with_id(coordinator_client, Protocol::New, "probe", 60_000);
    wait_until(|| probe.write(leader_client, 0, "aborted") == ErrorCode::NONE);
    assert_eq!(probe.end(coordinator_client, false), ErrorCode::NONE);
    assert_eq!(write_pipelined(leader_client, &[(&producer, 1, "next")]), [ErrorCode::NOT_ENOUGH_REPLICAS]);
    wait_until(|| producer.write(leader_client, 0, "committed") == ErrorCode::NONE);
    assert_eq!(producer.end(coordinator_client, true), ErrorCode::NONE);
    wait_until(|| committed_values(leader_client, 0) == ["committed"]);
}
