//! Tests that the ZooKeeper port cannot bypass Kafka's authentication, that Kafka requests cannot bypass
//! znode ACLs, and that the port's resources are bounded.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use brokerctl::zookeeper::Zookeeper;
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use protocol::wire::Few;
use protocol::zookeeper::{ConnectRequest, ErrorCode, Op, Request, Writer};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::{RunningBroker, http, wait_until};
use crate::znodes::{TIMEOUT, ZOOKEEPER_FLAGS, address, children, connect, create, get, with_error_code};

/// For the credentials `super:admin`.
const SUPER_DIGEST: &str = "zookeeper_super_digest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=";

fn set(client: &mut Zookeeper, path: &str, data: &str) -> Result<(), ErrorCode> {
    with_error_code(
        client.call(&Request::Op(Op::SetData { path, data: Some(data.as_bytes()), version: -1 }), |_| ()),
    )
}

#[test]
fn internal_topics_cannot_be_changed_through_the_port() {
    let broker =
        RunningBroker::start(&[&ZOOKEEPER_FLAGS[..], &["--set", "offsets_topic_num_partitions=1"]].concat());
    let mut client = connect(&broker);
    create(&mut client, "/kept", "data", 0).expect("created");
    brokerctl(&broker, "topic create __consumer_offsets --partitions 1", "");
    let configs = r#"{"version":1,"config":{"cleanup.policy":"delete","retention.ms":"1"}}"#;
    let replicas = r#"{"version":1,"partitions":{"0":[1],"1":[1]}}"#;
    let denied = Some(ErrorCode::NO_AUTH);
    for topic in ["__znodes", "__consumer_offsets"] {
        assert_eq!(create(&mut client, &format!("/admin/delete_topics/{topic}"), "", 0).err(), denied);
    }
    assert_eq!(set(&mut client, "/config/topics/__consumer_offsets", configs).err(), denied);
    assert_eq!(set(&mut client, "/brokers/topics/__consumer_offsets", replicas).err(), denied);
    assert_eq!(create(&mut client, "/config/topics/__znodes", configs, 0).err(), denied);
    assert_eq!(create(&mut client, "/brokers/topics/__znodes", replicas, 0).err(), denied);
    assert_eq!(create(&mut client, "/brokers/topics/__transaction_state", replicas, 0).err(), denied);
    assert_eq!(get(&mut client, "/brokers/topics/__znodes", false), Err(ErrorCode::NO_NODE));
    let throttled = r#"{"version":1,"config":{"leader.replication.throttled.replicas":"0:1"}}"#;
    set(&mut client, "/config/topics/__consumer_offsets", throttled).expect("moves can be throttled");
    assert_eq!(get(&mut client, "/kept", false), Ok("data".to_owned()));
}

#[test]
fn the_records_of_the_tree_cannot_be_fetched() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    create(&mut connect(&broker), "/secret", "confidential", 0).expect("created");
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        FetchTopic { topic: "__znodes".into(), partitions: Few::one(partition), ..Default::default() };
    let request = FetchRequest { topics: Few::one(topic), ..Default::default() };
    for version in [0, 4, 12] {
        let error = Client::new(&broker)
            .call(&request, version, |response| response.responses[0].partitions[0].error_code);
        assert_eq!(protocol::ErrorCode(error), protocol::ErrorCode::TOPIC_AUTHORIZATION_FAILED, "v{version}");
    }
    let page = http::get(&broker, "/v1/topics/__znodes/records?from=oldest");
    assert_eq!(page["records"], serde_json::json!([]), "{page}");
    assert_ne!(http::http(&broker, "GET", "/v1/topics/__znodes/records/0/0", &[], "").status, 200);
}

#[test]
fn the_topic_of_the_tree_cannot_be_reconfigured() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    assert!(try_brokerctl(&broker, "topic create __znodes --partitions 1", "").is_err());
    let configs = serde_json::json!({ "cleanup.policy": "compact", "max.message.bytes": "10" });
    let topic = serde_json::json!({ "name": "__znodes", "partitions": 1, "configs": configs });
    assert_eq!(http::post(&broker, "/v1/topics", &topic).0, 409);
    let _session = connect(&broker);
    for line in [
        "config set topic __znodes cleanup.policy=delete",
        "config unset topic __znodes cleanup.policy",
        "config set topic __znodes max.message.bytes=100",
        "topic alter __znodes --partitions 2",
    ] {
        let (_, message) = try_brokerctl(&broker, line, "").expect_err(line);
        assert!(message.contains("holds the ZooKeeper tree"), "{line}: {message}");
    }
    brokerctl(&broker, "config set topic __znodes follower.replication.throttled.replicas=0:1", "");
}

#[test]
fn with_sasl_only_the_super_user_reads_or_changes_the_cluster() {
    for authorizer in ["authorizer.class.name=", "authorizer.class.name=auto"] {
        let settings = [
            "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
            "super.users=User:ANONYMOUS",
            authorizer,
            SUPER_DIGEST,
        ];
        let flags: Vec<&str> =
            settings.iter().flat_map(|setting| ["--set", setting]).chain(ZOOKEEPER_FLAGS).collect();
        let broker = RunningBroker::start(&flags);
        brokerctl(&broker, "topic create orders", "");
        let mut client = connect(&broker);
        assert_eq!(create(&mut client, "/admin/delete_topics/orders", "", 0), Err(ErrorCode::NO_AUTH));
        for path in
            ["/brokers/topics/orders", "/brokers/topics/absent", "/config/topics/orders", "/brokers/ids/1"]
        {
            assert_eq!(get(&mut client, path, false), Err(ErrorCode::NO_AUTH), "{path}");
        }
        create(&mut client, "/app", "", 0).expect("the tree has its own ACLs");
        assert_eq!(children(&mut client, "/", false), ["app", "zookeeper"]);
        client
            .call(&Request::Auth { scheme: "digest", credentials: b"super:admin" }, |_| ())
            .expect("accepted");
        assert_eq!(children(&mut client, "/brokers/topics", false), ["orders"]);
        create(&mut client, "/admin/delete_topics/orders", "", 0).expect("deleted");
    }
}

#[test]
fn only_a_super_user_deletes_the_topic_of_the_tree() {
    let mut broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    create(&mut connect(&broker), "/kept", "data", 0).expect("created");
    let (_, message) = try_brokerctl(&broker, "topic delete __znodes", "").expect_err("rejected");
    assert!(message.contains("super.users"), "{message}");
    assert_ne!(http::delete(&broker, "/v1/topics/__znodes"), 200);
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let settings = ["--set", authorizer, "--set", "super.users=User:ANONYMOUS"];
    broker = RunningBroker::start_in(broker.kill(), &[&ZOOKEEPER_FLAGS[..], &settings].concat());
    assert_eq!(get(&mut connect(&broker), "/kept", false), Ok("data".to_owned()));
    brokerctl(&broker, "topic delete __znodes", "");
}

#[test]
fn with_low_disk_space_sessions_and_locks_work_and_data_is_rejected() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    create(&mut connect(&broker), "/old", "data", 0).expect("created");
    let low_space = ["--set", "low_space_bytes=1000000GiB"];
    let broker = RunningBroker::start_in(broker.kill(), &[&ZOOKEEPER_FLAGS[..], &low_space].concat());
    wait_until(|| broker.metric("broker_disk_low_space") > 0.0);
    let (mut owner, mut other) = (connect(&broker), connect(&broker));
    create(&mut owner, "/lock", "mine", 1).expect("created");
    assert_eq!(create(&mut owner, "/large", &"x".repeat(100_000), 0), Err(ErrorCode::QUOTA_EXCEEDED));
    owner.close().expect("closed");
    assert_eq!(get(&mut other, "/lock", false), Err(ErrorCode::NO_NODE));
    other.call(&Request::Op(Op::Delete { path: "/old", version: -1 }), |_| ()).expect("deleted");
}

/// Opens a session, sends `reads` GetData requests for `/large`, and reads none of the responses.
fn unread_connection(broker: &RunningBroker, reads: i32) -> TcpStream {
    let mut stream = TcpStream::connect(address(broker)).expect("connected");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
    let mut writer = Writer::frame();
    ConnectRequest { last_zxid_seen: 0, timeout_ms: i32::MAX, session_id: 0, password: &[], read_only: None }
        .write(&mut writer);
    stream.write_all(&writer.into_frame()).expect("sent");
    stream.read_exact(&mut [0; 40]).expect("a session");
    let frames = (0..reads).flat_map(|xid| {
        let mut writer = Writer::frame();
        Request::GetData { path: "/large", watch: false }.write(xid, &mut writer);
        writer.into_frame()
    });
    stream.write_all(&frames.collect::<Vec<u8>>()).expect("sent");
    stream.peek(&mut [0]).expect("responses or the end");
    stream
}

#[test]
fn responses_that_clients_do_not_read_are_bounded_over_all_connections() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let mut client = connect(&broker);
    create(&mut client, "/large", &"x".repeat(1_000_000), 0).expect("created");
    let before = broker.resident_bytes();
    let unread: Vec<TcpStream> = (0..30).map(|_| unread_connection(&broker, 30)).collect();
    let growth_bytes = broker.resident_bytes().saturating_sub(before);
    assert!(growth_bytes < 450 << 20, "{} MiB more for 900 MB of responses", growth_bytes >> 20);
    assert_eq!(get(&mut client, "/large", false).map(|data| data.len()), Ok(1_000_000));
    drop(unread);
}

#[test]
fn a_half_closed_client_that_reads_nothing_loses_its_connection() {
    let settings = ["--set", "zookeeper_tick_ms=250"];
    let broker = RunningBroker::start(&[&ZOOKEEPER_FLAGS[..], &settings].concat());
    let mut client = connect(&broker);
    create(&mut client, "/large", &"x".repeat(1_000_000), 0).expect("created");
    let stream = unread_connection(&broker, 30);
    stream.shutdown(Shutdown::Write).expect("half closed");
    // Finds the broker's socket in /proc/net/tcp. Its inode is nonzero while a process has it open.
    let ports =
        [stream.peer_addr(), stream.local_addr()].map(|end| format!(":{:04X}", end.expect("known").port()));
    let is_open_socket = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields[1].ends_with(&ports[0]) && fields[2].ends_with(&ports[1]) && fields[9] != "0"
    };
    let is_open = || std::fs::read_to_string("/proc/net/tcp").expect("readable").lines().any(is_open_socket);
    wait_until(|| !is_open());
}
