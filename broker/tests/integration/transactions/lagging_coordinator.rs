//! Tests of a transaction coordinator whose metadata lags behind that of a partition leader.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};

use super::producer::{
    Producer, Protocol, TOPIC, TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID, committed_values, find_coordinator,
    write_pipelined,
};
use crate::client::Client;
use crate::harness::cluster::{RunningCluster, free_ports};
use crate::harness::{RunningBroker, wait_until};
use crate::heartbeats::{HELLO_BYTES, PURPOSE_OFFSET, forward};

/// The purpose bytes of the links that replicate metadata, and of those that carry admissions.
const PURPOSE_QUORUM: u8 = 1;
const PURPOSE_TRANSACTIONS: u8 = 4;

/// Counts the links of one purpose, and holds back their traffic while it is locked.
struct Gate {
    purpose: u8,
    lock: Mutex<()>,
    links: AtomicUsize,
}

fn gate(purpose: u8) -> Arc<Gate> {
    Arc::new(Gate { purpose, lock: Mutex::default(), links: AtomicUsize::default() })
}

/// Starts a TCP proxy to `target` and returns its address.
fn proxy(target: SocketAddr, gate: Arc<Gate>) -> SocketAddr {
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
                let is_gated = hello[PURPOSE_OFFSET] == gate.purpose;
                gate.links.fetch_add(usize::from(is_gated), Ordering::Relaxed);
                forward(dialer, node, || {
                    if is_gated {
                        drop(gate.lock.lock());
                    }
                });
            });
        }
    });
    address
}

/// Starts a controller, and a broker behind `gate`.
fn start_coordinator(gate: &Arc<Gate>) -> (RunningCluster, RunningBroker) {
    let cluster = RunningCluster::start_controllers(1, &["cores=0", "broker_session_timeout_ms=120000"]);
    let listen_address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)[0]));
    let advertised = proxy(listen_address, Arc::clone(gate));
    let coordinator = cluster
        .join(2, &[&format!("cluster_listen={listen_address}"), &format!("cluster_advertise={advertised}")]);
    (cluster, coordinator)
}

fn create_topic_on(client: &mut Client, brokers: &[i32]) {
    let assignment = CreatableReplicaAssignment { broker_ids: brokers.to_vec(), ..Default::default() };
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![assignment],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let created = client.call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(created, ErrorCode::NONE);
}

#[test]
fn a_first_batch_waits_for_the_coordinator_while_its_broker_is_the_leader() {
    for stops in [false, true] {
        let gate = gate(PURPOSE_QUORUM);
        let (cluster, coordinator) = start_coordinator(&gate);
        let producer = Producer::init(&mut Client::new(&coordinator), Protocol::New);
        let (leader, follower) = (cluster.join(3, &[]), cluster.join(4, &[]));
        let client = &mut Client::new(&leader);
        let lagging = gate.lock.lock().expect("not poisoned");
        create_topic_on(client, &[3, 4]);
        // A batch that needs no coordinator shows that the leader is ready.
        let plain = Producer { id: -1, epoch: -1, ..producer.clone() }.frame(0, -1, "plain", false);
        wait_until(|| {
            client.send_raw(&plain);
            producer.produce_result(client).is_none()
        });

        client.send_raw(&producer.frame(0, 0, "first", true));
        // These round trips follow the leader's first attempt.
        for node in [&leader, &coordinator, &follower] {
            find_coordinator(&mut Client::new(node), TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
        }
        if stops {
            leader.signal("-TERM");
            assert_eq!(producer.produce_result(client), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        } else {
            drop(lagging);
            assert_eq!(producer.produce_result(client), ErrorCode::NONE);
        }
    }
}

#[test]
fn a_partition_joins_a_transaction_only_when_the_coordinator_knows_it() {
    let gate = gate(PURPOSE_QUORUM);
    let (cluster, coordinator) = start_coordinator(&gate);
    let coordinator_client = &mut Client::new(&coordinator);
    // The internal topics are created while this is the only broker.
    let mut producer = Producer::init(coordinator_client, Protocol::New);
    let leader = cluster.join(3, &[]);
    let leader_client = &mut Client::new(&leader);

    let lagging = gate.lock.lock().expect("not poisoned");
    create_topic_on(leader_client, &[3]);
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

#[test]
fn a_first_batch_gets_a_retriable_error_while_its_coordinator_is_suspended() {
    let (cluster, coordinator) = start_coordinator(&gate(PURPOSE_QUORUM));
    let mut producer = Producer::init(&mut Client::new(&coordinator), Protocol::New);
    let leader = cluster.join(3, &[]);
    let client = &mut Client::new(&leader);
    create_topic_on(client, &[3]);
    wait_until(|| producer.write(client, 0, "opens the link") == ErrorCode::NONE);
    assert_eq!(producer.end(&mut Client::new(&coordinator), true), ErrorCode::NONE);

    coordinator.signal("-STOP");
    // The client would time out before the link does.
    assert_eq!(producer.write(client, 0, "next"), ErrorCode::NOT_ENOUGH_REPLICAS);
    coordinator.signal("-CONT");
    wait_until(|| producer.write(client, 0, "next") == ErrorCode::NONE);
}

#[test]
fn a_slow_dial_outlives_the_batches_that_wait_for_it() {
    let gate = gate(PURPOSE_TRANSACTIONS);
    let (cluster, coordinator) = start_coordinator(&gate);
    let mut producer = Producer::init(&mut Client::new(&coordinator), Protocol::New);
    let leader = cluster.join(3, &[]);
    let client = &mut Client::new(&leader);
    create_topic_on(client, &[3]);

    let slow = gate.lock.lock().expect("not poisoned");
    let other_epoch = Producer { epoch: producer.epoch + 1, ..producer.clone() };
    client.send_raw(&[&producer, &other_epoch].map(|it| it.frame(0, 0, "first", true)).concat());
    assert_eq!(producer.produce_result(client), ErrorCode::NOT_ENOUGH_REPLICAS);
    drop(slow);
    assert_eq!(other_epoch.produce_result(client), ErrorCode::NOT_ENOUGH_REPLICAS, "they fail together");
    wait_until(|| producer.write(client, 0, "first") == ErrorCode::NONE);
    assert_eq!(gate.links.load(Ordering::Relaxed), 1);
}
