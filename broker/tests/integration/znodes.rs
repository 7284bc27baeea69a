//! Tests of the ZooKeeper port: sessions, znodes and watches across restarts and failovers, four-letter
//! words, and the cluster's topics in the tree.

mod chroots;
mod import;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::harness::brokerctl::{replica_counts, replicas};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use brokerctl::zookeeper::{Zookeeper, ZookeeperError};
use protocol::zookeeper::{Acl, ErrorCode, EventKind, Op, OpCode, Reply, Request};

/// The maximum session timeout that a broker grants, so that no session expires on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);
pub(crate) const ZOOKEEPER_FLAGS: [&str; 2] = ["--set", "zookeeper_listen=127.0.0.1:0"];

pub(crate) fn address(broker: &RunningBroker) -> String {
    let text = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    ready["zookeeper"].as_str().expect("it listens").to_owned()
}

pub(crate) fn connect(broker: &RunningBroker) -> Zookeeper {
    Zookeeper::connect(&address(broker), TIMEOUT).expect("a session")
}

pub(crate) fn create(
    client: &mut Zookeeper,
    path: &str,
    data: &str,
    flags: i32,
) -> Result<String, ErrorCode> {
    let op = Op::Create {
        kind: OpCode::CREATE,
        path,
        data: Some(data.as_bytes()),
        acl: vec![Acl::OPEN],
        flags,
        ttl_ms: None,
    };
    with_error_code(client.call(&Request::Op(op), |reply| match reply {
        Reply::Path(path) => path.into_owned(),
        other => panic!("{other:?}"),
    }))
}

pub(crate) fn get(client: &mut Zookeeper, path: &str, watch: bool) -> Result<String, ErrorCode> {
    with_error_code(client.call(&Request::GetData { path, watch }, |reply| match reply {
        Reply::Data(data, _) => String::from_utf8(data.unwrap_or_default().into_owned()).expect("text"),
        other => panic!("{other:?}"),
    }))
}

pub(crate) fn children(client: &mut Zookeeper, path: &str, watch: bool) -> Vec<String> {
    let names = client.call(&Request::GetChildren { path, watch, with_stat: false }, |reply| match reply {
        Reply::Names(names) => names.into_iter().map(std::borrow::Cow::into_owned).collect(),
        other => panic!("{other:?}"),
    });
    names.expect("the znode exists")
}

pub(crate) fn with_error_code<R>(result: Result<R, ZookeeperError>) -> Result<R, ErrorCode> {
    result.map_err(|error| match error {
        ZookeeperError::Rejected { code, .. } => code,
        other => panic!("{other}"),
    })
}

fn four_letter_word(broker: &RunningBroker, word: &str) -> String {
    let mut stream = TcpStream::connect(address(broker)).expect("connected");
    stream.write_all(word.as_bytes()).expect("sent");
    // Half-close the connection, as `nc` does.
    stream.shutdown(Shutdown::Write).expect("half closed");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    text
}

fn topics(broker: &RunningBroker) -> String {
    crate::harness::brokerctl::brokerctl(broker, "topic list --internal", "")
}

#[test]
fn the_znodes_topic_is_created_on_first_use_but_not_by_health_checks() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    assert_eq!(four_letter_word(&broker, "ruok"), "imok");
    assert!(four_letter_word(&broker, "stat").contains("Mode: standalone\nNode count: "));
    assert!(four_letter_word(&broker, "mntr").contains("zk_server_state\tstandalone\n"));
    assert!(four_letter_word(&broker, "wchc").contains("not in the whitelist"));
    assert!(!topics(&broker).contains("__znodes"));
    let mut client = connect(&broker);
    create(&mut client, "/a", "", 0).expect("created");
    assert!(topics(&broker).contains("__znodes"));
    assert!(four_letter_word(&broker, "srvr").contains("Connections: 1\n"));
    assert_eq!(broker.metric("broker_znode_sessions"), 1.0);
}

#[test]
fn health_checks_are_served_on_every_shard() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let _session = connect(&broker);
    // The connections spread over all shards, only one of which has the tree.
    for _ in 0..40 {
        assert_eq!(four_letter_word(&broker, "ruok"), "imok");
    }
}

#[test]
fn znodes_sessions_and_ephemeral_znodes_survive_kill_9() {
    let mut broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let mut client = connect(&broker);
    create(&mut client, "/kept", "data", 0).expect("created");
    create(&mut client, "/mine", "", 1).expect("created");
    assert_eq!(create(&mut client, "/kept/n-", "", 2), Ok("/kept/n-0000000000".to_owned()));
    for _ in 0..2 {
        broker = RunningBroker::start_in(broker.kill(), &ZOOKEEPER_FLAGS);
        client = client.reconnect(&address(&broker)).expect("the session resumes");
        assert_eq!(get(&mut client, "/kept", false), Ok("data".to_owned()));
        assert_eq!(get(&mut client, "/mine", false), Ok(String::new()));
    }
    assert_eq!(create(&mut client, "/kept/n-", "", 2), Ok("/kept/n-0000000001".to_owned()));
    let mut other = connect(&broker);
    assert_eq!(get(&mut other, "/mine", true), Ok(String::new()));
    client.close().expect("closed");
    assert_eq!(other.next_event(TIMEOUT).expect("connected"), Some((EventKind::Deleted, "/mine".to_owned())));
    assert_eq!(get(&mut other, "/mine", false), Err(ErrorCode::NO_NODE));
}

#[test]
fn a_malformed_frame_closes_only_its_own_connection() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let mut client = connect(&broker);
    for bytes in [&b"\x7f\xff\xff\xff"[..], b"GET / HTTP/1.1\r\n\r\n", b"\0\0\0\x02ab", b"\xff\xff\xff\xff"] {
        let mut stream = TcpStream::connect(address(&broker)).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set");
        stream.write_all(bytes).expect("sent");
        // The connection is closed or reset without a response.
        assert_eq!(stream.read(&mut [0; 10]).unwrap_or(0), 0, "{bytes:?}");
    }
    create(&mut client, "/a", "", 0).expect("created");
}

#[test]
fn topics_appear_as_znodes_and_znode_writes_manage_topics() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let mut client = connect(&broker);
    assert_eq!(children(&mut client, "/brokers/ids", false), ["1"]);
    assert!(
        get(&mut client, "/brokers/ids/1", false)
            .expect("the znode exists")
            .contains(&broker.kafka.port().to_string())
    );
    assert!(children(&mut client, "/brokers/topics", true).is_empty());
    crate::harness::brokerctl::brokerctl(&broker, "topic create made-elsewhere --partitions 2", "");
    let event = client.next_event(TIMEOUT).expect("connected");
    assert_eq!(event, Some((EventKind::ChildrenChanged, "/brokers/topics".to_owned())));
    // Write the configs first, as `kafka-topics --zookeeper` does.
    let configs = r#"{"version":1,"config":{"retention.ms":"12345"}}"#;
    create(&mut client, "/config/topics/made-here", configs, 0).expect("kept");
    let replicas = r#"{"version":1,"partitions":{"1":[1],"0":[1],"2":[1]}}"#;
    create(&mut client, "/brokers/topics/made-here", replicas, 0).expect("created");
    assert_eq!(create(&mut client, "/brokers/topics/made-here", replicas, 0), Err(ErrorCode::NODE_EXISTS));
    assert_eq!(children(&mut client, "/brokers/topics", false), ["made-elsewhere", "made-here"]);
    let described = crate::harness::brokerctl::json(&broker, "topic describe made-here --json");
    assert_eq!(described.to_string().matches("12345").count(), 1, "{described}");
    let state =
        get(&mut client, "/brokers/topics/made-here/partitions/2/state", false).expect("the znode exists");
    assert!(state.contains(r#""leader":1"#), "{state}");
    create(&mut client, "/admin/delete_topics/made-here", "", 0).expect("deleted");
    assert_eq!(children(&mut client, "/brokers/topics", false), ["made-elsewhere"]);
}

#[test]
fn a_session_outlives_the_leader_of_the_tree() {
    let mut cluster =
        RunningCluster::start(3, &["zookeeper_listen=127.0.0.1:0", "broker_session_timeout_ms=2000"]);
    let mut clients: Vec<Zookeeper> = (1..=3).map(|id| connect(cluster.node(id))).collect();
    create(&mut clients[0], "/lock", "mine", 1).expect("created");
    for client in &mut clients {
        assert_eq!(get(client, "/lock", false), Ok("mine".to_owned()), "all of them see one tree");
    }
    assert_eq!(create(&mut clients[2], "/lock", "", 1), Err(ErrorCode::NODE_EXISTS));
    assert_eq!(replica_counts(cluster.node(1), "__znodes"), [3], "created right after the cluster started");
    let modes: Vec<bool> =
        (1..=3).map(|id| four_letter_word(cluster.node(id), "srvr").contains("Mode: leader")).collect();
    let leader = modes.iter().position(|is_leader| *is_leader).expect("a leader") + 1;
    assert_eq!(modes.iter().filter(|is_leader| **is_leader).count(), 1);
    cluster.kill(leader);
    let other = cluster.running()[0];
    let mut owner = None;
    wait_until(|| {
        owner = clients[0].reconnect(&address(cluster.node(other))).ok();
        owner.is_some()
    });
    let mut owner = owner.expect("set by the wait");
    assert_eq!(get(&mut owner, "/lock", false), Ok("mine".to_owned()));
    create(&mut owner, "/after", "", 0).expect("a majority is available");
}

#[test]
fn four_letter_words_describe_the_queried_node() {
    let cluster = RunningCluster::start(3, &["zookeeper_listen=127.0.0.1:0"]);
    let nodes_reporting = |text: &str, line: &str| {
        (1..=3).map(|id| four_letter_word(cluster.node(id), text).contains(line)).collect::<Vec<_>>()
    };
    wait_until(|| nodes_reporting("srvr", "Mode: leader") == [true, false, false]);
    let mut clients = [1, 1, 2].map(|id| connect(cluster.node(id)));
    create(&mut clients[0], "/a", "", 0).expect("created");
    get(&mut clients[2], "/a", true).expect("read");
    assert_eq!(nodes_reporting("srvr", "Connections: 2\n"), [true, false, false]);
    assert_eq!(nodes_reporting("mntr", "zk_watch_count\t1\n"), [false, true, false]);
    assert_eq!(nodes_reporting("conf", "serverId=3\n"), [false, false, true]);
    wait_until(|| {
        nodes_reporting("mntr", "zk_synced_followers\t2\n").iter().filter(|is_leader| **is_leader).count()
            == 1
    });
    four_letter_word(cluster.node(2), "srst");
    assert_eq!(nodes_reporting("srvr", "Received: 0\n"), [false, true, true]);
}

#[test]
fn four_letter_words_report_that_a_tree_below_its_minimum_isr_is_not_served() {
    let cluster = RunningCluster::start_controllers(1, &[]);
    let [first, second, third] = [2, 3, 4].map(|id| cluster.join(id, &["zookeeper_listen=127.0.0.1:0"]));
    create(&mut connect(&first), "/a", "", 0).expect("created");
    wait_until(|| replicas(&first, "__znodes").1 && replica_counts(&first, "__znodes") == [3]);
    assert_eq!(four_letter_word(&first, "isro"), "rw");
    assert_eq!([second.terminate(), third.terminate()], [Some(0); 2]);
    wait_until(|| four_letter_word(&first, "isro") == "null");
    assert!(four_letter_word(&first, "srvr").contains("not currently serving requests"));
}

#[test]
fn a_client_is_disconnected_from_a_hung_leader_and_keeps_its_session() {
    let cluster = RunningCluster::start(3, &["zookeeper_listen=127.0.0.1:0"]);
    create(&mut connect(cluster.node(1)), "/a", "", 0).expect("created");
    cluster.wait_for_metadata();
    cluster.wait_on_all_nodes(|node| replicas(node, "__znodes").1);
    let leader = (1..=3)
        .find(|id| four_letter_word(cluster.node(*id), "srvr").contains("Mode: leader"))
        .expect("a leader");
    let other = cluster.node(leader % 3 + 1);
    let mut client = connect(other);
    create(&mut client, "/lock", "mine", 1).expect("created");
    cluster.node(leader).suspend();
    let outcome = client.call(&Request::Ping, |_| ());
    assert!(
        matches!(&outcome, Err(ZookeeperError::Connection { source, .. }) if source.kind() == std::io::ErrorKind::UnexpectedEof),
        "{outcome:?}"
    );
    wait_until(|| {
        client.reconnect(&address(other)).is_ok_and(|mut client| get(&mut client, "/lock", false).is_ok())
    });
}
