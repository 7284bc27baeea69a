//! Tests of the list of client connections, in `brokerctl` and the console.

use std::io::{Read, Write};
use std::net::TcpStream;

use brokerctl::client::{Client as Operator, Connection, ConnectionQuery, Connector};
use client_security::ClientSecurity;
use client_security::settings::Tls;
use coord::security::{Operation, ResourceType};
use protocol::frame::{decode_response, encode_request};
use protocol::messages::*;
use protocol::wire::Few;
use protocol::{ErrorCode, Request, parse_uuid_text};
use serde_json::{Value, json};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::get;
use crate::harness::service::{HTTP_PORTS, Service};
use crate::harness::{DEADLINE, RunningBroker, wait_until};
use crate::security::{self, anonymous_acl, sasl_address};
use crate::tls::{authority, certificate, temp_dir, write_private};
use crate::znodes;

/// A connection with its own client id, which counts its traffic.
struct Application {
    client: Client,
    id: String,
    written_bytes: usize,
    read_bytes: usize,
}

impl Application {
    fn connect(broker: &RunningBroker, id: &str) -> Application {
        let mut application =
            Application { client: Client::new(broker), id: id.to_owned(), written_bytes: 0, read_bytes: 0 };
        let request = ApiVersionsRequest {
            client_software_name: "app".into(),
            client_software_version: "1.2".into(),
            ..Default::default()
        };
        application.send(&request, 3);
        application
    }

    fn send<'a>(&mut self, request: &impl Request<'a>, version: i16) -> Vec<u8> {
        let frame = encode_request(1, Some(&self.id), request, version).expect("encodable").concat();
        let response = self.client.call_raw(&frame).expect("a response");
        self.written_bytes += frame.len();
        self.read_bytes += size_of::<i32>() + response.len();
        response
    }

    /// Sends `bytes` that are no valid batch, which count toward quotas all the same.
    fn produce(&mut self, topic: &str, bytes: usize) {
        let records = vec![0; bytes];
        let partition = produce::PartitionProduceData {
            records: Some(protocol::Records::Borrowed(&records)),
            ..Default::default()
        };
        let topic = produce::TopicProduceData {
            name: topic.into(),
            partition_data: Few::one(partition),
            ..Default::default()
        };
        self.send(&ProduceRequest { acks: 1, topic_data: Few::one(topic), ..Default::default() }, 9);
    }

    /// Fetches in a session, whose id it returns.
    fn fetch(&mut self, topics: &[&str], session_id: i32, session_epoch: i32) -> i32 {
        let topics = topics.iter().map(|name| fetch::FetchTopic {
            topic: (*name).into(),
            partitions: Few::one(Default::default()),
            ..Default::default()
        });
        let request =
            FetchRequest { session_id, session_epoch, topics: topics.collect(), ..Default::default() };
        let frame = self.send(&request, 12);
        let (_, response): (_, FetchResponse<'_>) = decode_response(&frame, 12).expect("decodable");
        assert_eq!(response.error_code, 0);
        response.session_id
    }

    fn row(&self, broker: &RunningBroker) -> Value {
        let list = json(broker, &format!("connection list --client-id {}", self.id));
        assert_eq!(list["total"], 1, "{list}");
        list["connections"][0].clone()
    }
}

fn client_ids(broker: &RunningBroker, options: &str) -> Vec<String> {
    let list = json(broker, &format!("connection list {options}"));
    let rows = list["connections"].as_array().expect("a list").iter();
    rows.map(|row| row["client_id"].as_str().expect("text").to_owned()).collect()
}

#[test]
fn http_and_zookeeper_clients_are_listed_while_they_are_connected() {
    let flags = [["--set", HTTP_PORTS[0]], ["--set", HTTP_PORTS[1]], znodes::ZOOKEEPER_FLAGS];
    let broker = RunningBroker::start(&flags.concat());
    let list = |service: &str| json(&broker, &format!("connection list --client-id {service}"));
    for (port, service, path) in
        [("schema_registry", "schema-registry", "/subjects"), ("http_proxy", "http-proxy", "/topics")]
    {
        let address = Service::new(&broker, port).address;
        let mut stream = TcpStream::connect(address).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_exact(&mut [0]).unwrap();
        let row = list(service)["connections"][0].clone();
        assert_eq!(row["address"], stream.local_addr().unwrap().to_string());
        assert_eq!((&row["listener"], &row["principal"]), (&json!(service), &json!("User:ANONYMOUS")));
        assert_eq!(row["received_bytes"], request.len());
        wait_until(|| list(service)["connections"][0]["sent_bytes"].as_u64() > Some(0));
        drop(stream);
        wait_until(|| list(service)["total"] == 0);
    }
    let session = znodes::connect(&broker);
    assert_eq!(list("zookeeper")["total"], 1);
    drop(session);
    wait_until(|| list("zookeeper")["total"] == 0);
}

#[test]
fn produce_and_consume_send_the_given_client_id() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "produce t --client-id my_app", "first\n");
    std::thread::scope(|scope| {
        let consumer =
            scope.spawn(|| brokerctl(&broker, "consume t --follow --count 2 --client-id my_reader", ""));
        wait_until(|| client_ids(&broker, "--topic t --search brokerctl") == ["my_reader"]);
        brokerctl(&broker, "produce t", "second\n");
        assert_eq!(consumer.join().unwrap(), "first\nsecond\n");
    });
}

#[test]
fn connections_are_described_filtered_sorted_and_limited() {
    let broker = RunningBroker::start(&[]);
    for topic in ["in", "out", "queue"] {
        Client::new(&broker).create_topic(7, topic, 1, &[]);
    }
    let [mut reader, mut writer, mut worker] =
        ["reader", "writer", "worker"].map(|id| Application::connect(&broker, id));
    writer.produce("out", 100_000);
    writer.produce("absent", 1);
    reader.produce("out", 50_000);
    reader.fetch(&["in"], 0, 0);
    let topic_id = parse_uuid_text(get(&broker, "/v1/topics/queue")["id"].as_str().unwrap()).unwrap();
    let topic =
        share_fetch::FetchTopic { topic_id, partitions: vec![Default::default()], ..Default::default() };
    let (group_id, member_id) = (Some("g".into()), Some("m".into()));
    worker.send(&ShareFetchRequest { group_id, member_id, topics: vec![topic], ..Default::default() }, 2);

    let topics = |row: Value| json!([row["produced_topics"], row["consumed_topics"]]);
    assert_eq!(topics(writer.row(&broker)), json!([["out"], []]));
    assert_eq!(topics(reader.row(&broker)), json!([["out"], ["in"]]));
    assert_eq!(topics(worker.row(&broker)), json!([[], ["queue"]]));
    let (mut row, mut console) =
        (writer.row(&broker), get(&broker, "/v1/connections?limit=1")["items"][0].take());
    for time in ["age_ms", "idle_ms"] {
        assert!(row[time].take().is_u64() && console[time].take().is_u64());
    }
    assert_eq!(row, console);
    let fields = ["principal", "software_name", "software_version", "tls_version"].map(|name| &row[name]);
    assert_eq!(json!(fields), json!(["User:ANONYMOUS", "app", "1.2", null]));

    assert_eq!(client_ids(&broker, "--topic out"), ["writer", "reader"]);
    assert_eq!(client_ids(&broker, "--search WORK"), ["worker"]);
    assert_eq!(client_ids(&broker, &format!("--search {}", row["address"].as_str().unwrap())), ["writer"]);
    assert!(client_ids(&broker, "--user alice").is_empty());
    let limited = brokerctl(&broker, "connection list --search app --limit 1", "");
    assert!(limited.contains("writer") && limited.contains("2 more connections not shown"), "{limited}");
    assert_eq!(get(&broker, "/v1/connections?search=app&limit=2")["omitted"], 1);
    assert_eq!(get(&broker, "/v1/connections?topic=absent")["total"], 0);

    brokerctl(&broker, "quota set --client-id worker producer_byte_rate=1", "");
    worker.produce("out", 10_000);
    assert_eq!(client_ids(&broker, "--sort throttled --limit 1"), ["worker"]);
    assert_eq!([&worker, &writer].map(|one| one.row(&broker)["is_throttled"] == true), [true, false]);
    drop(writer);
    wait_until(|| client_ids(&broker, "--topic out") == ["reader", "worker"]);
}

#[test]
fn bad_input_is_rejected_or_escaped() {
    let broker = RunningBroker::start(&[]);
    for (options, exit_code) in
        [("--broker 9", 4), ("--topic absent", 4), ("--sort x", 2), ("--limit 1001", 2)]
    {
        let result = try_brokerctl(&broker, &format!("connection list {options}"), "");
        assert_eq!(result.map_err(|(code, _)| code), Err(exit_code), "{options}");
    }
    for (query, status) in [("broker=9", 404), ("sort=x", 400), ("limit=-1", 400), ("usr=a", 400)] {
        assert_eq!(broker.http_get(&format!("/v1/connections?{query}")).0, status, "{query}");
    }
    for (sort_by, limit) in [(5, 1), (0, -1)] {
        let request = DescribeConnectionsRequest { sort_by, limit, ..Default::default() };
        let error = Client::new(&broker).call(&request, 0, |response| ErrorCode(response.error_code));
        assert_eq!(error, ErrorCode::INVALID_REQUEST);
    }
    let application = Application::connect(&broker, &format!("\x1b[2J\n{}", "é".repeat(10_000)));
    assert!(application.row(&broker)["client_id"].as_str().unwrap().len() < 300);
    let table = brokerctl(&broker, "connection list --search app", "");
    assert!(table.lines().count() == 2 && !table.contains('\x1b'), "{table}");
}

#[test]
fn counters_and_topics_survive_a_move_between_shards() {
    let broker = RunningBroker::start(&["--cores", "0-1"]);
    for topic in ["in", "out"] {
        Client::new(&broker).create_topic(7, topic, 1, &[]);
    }
    // Each connection has a 50% chance of starting on the other shard.
    for index in 0..24 {
        let mut application = Application::connect(&broker, &format!("app-{index}"));
        application.produce("out", 1000);
        let session = application.fetch(&["in"], 0, 0);
        for epoch in 1..200 {
            application.fetch(&[], session, epoch);
        }
        let row = application.row(&broker);
        assert_eq!(
            json!([row["received_bytes"], row["sent_bytes"], row["produced_topics"], row["consumed_topics"]]),
            json!([application.written_bytes, application.read_bytes, ["out"], ["in"]])
        );
    }
    assert!(broker.metric("kafka_server_socket_server_metrics_connection_moved_here_total") > 0.0);
}

#[test]
fn a_long_list_of_topics_is_truncated_but_keeps_the_requested_one() {
    let broker = RunningBroker::start(&[]);
    let names: Vec<String> = (10..43).map(|number| format!("t{number}")).collect();
    let mut application = Application::connect(&broker, "mirror");
    for name in &names {
        application.client.create_topic(7, name, 1, &[]);
    }
    let session = application.fetch(&["t10"], 0, 0);
    application.fetch(&Vec::from_iter(names[1..].iter().map(String::as_str)), session, 1);
    let row = application.row(&broker);
    assert_eq!(json!([row["consumed_topics"], row["has_more_topics"]]), json!([names[..32], true]));
    assert_eq!(json(&broker, "connection list --topic t42")["connections"][0]["consumed_topics"][0], "t42");
}

#[test]
fn principals_are_shown_and_topics_need_permission() {
    let (broker, mut operator) = security::start_with(&[]);
    security::create_topic(&broker, &mut operator);
    let write = [anonymous_acl(&(ResourceType::Topic, Operation::Write, "t"))];
    operator.add_acls(&write).expect("added");
    let mut writer = Application::connect(&broker, "writer");
    writer.produce("t", 1);
    assert_eq!(try_brokerctl(&broker, "connection list", "").map_err(|(code, _)| code), Err(1));
    let describe = anonymous_acl(&(ResourceType::Cluster, Operation::Describe, "kafka-cluster"));
    operator.add_acls(&[describe]).expect("added");
    assert_eq!(writer.row(&broker)["produced_topics"], json!(["t"]));
    operator.remove_acls(&write).expect("removed");
    assert_eq!(writer.row(&broker)["produced_topics"], json!([]));

    for user in ["admin", "User:admin"] {
        let row = json(&broker, &format!("connection list --user {user}"))["connections"][0].take();
        assert_eq!(json!([row["principal"], row["sasl_mechanism"]]), json!(["User:admin", "SCRAM-SHA-256"]));
    }
    let silent = TcpStream::connect(sasl_address(&broker)).expect("connected");
    let command = format!("connection list --search {}", silent.local_addr().unwrap());
    wait_until(|| brokerctl(&broker, &command, "").contains("(unauthenticated)"));
}

#[test]
fn a_tls_connection_shows_its_version_and_the_subject_of_its_certificate() {
    let (dir, authority) = (temp_dir(), authority("known"));
    let authorities = write_private(dir.path(), "ca.pem", &authority.pem());
    let settings = [
        "listeners=SSL://127.0.0.1:0".to_owned(),
        "ssl.client.auth=required".to_owned(),
        format!("ssl.truststore.location={}", authorities.display()),
        format!("ssl.keystore.location={}", certificate(dir.path(), "broker", &authority, 4000).display()),
        "super.users=User:CN=carol".to_owned(),
    ];
    let broker =
        RunningBroker::start(&Vec::from_iter(settings.iter().flat_map(|setting| ["--set", setting])));
    let certificate = Some(certificate(dir.path(), "carol", &authority, 4000));
    let tls = Tls { authorities: Some(authorities), certificate, ..Tls::default() };
    let connector = Connector::new(ClientSecurity { tls: Some(tls), credentials: None }).expect("readable");
    let mut connection =
        Connection::open(&connector, &broker.kafka.to_string(), DEADLINE).expect("connected");
    let response = connection.call(&DescribeConnectionsRequest::default()).expect("a response");
    let row = &response.connections[0];
    assert_eq!(
        (row.principal.as_deref(), row.tls_version.as_deref()),
        (Some("User:CN=carol"), Some("TLSv1.3"))
    );
    assert!(row.tls_cipher.as_ref().is_some_and(|cipher| cipher.starts_with("TLS_AES_")), "{row:?}");
}

#[test]
fn the_list_covers_the_cluster_and_names_a_broker_that_is_down() {
    let mut cluster = RunningCluster::start(3, &[]);
    cluster.wait_for_metadata();
    let _applications = [1, 2, 3].map(|id| {
        let mut application = Application::connect(cluster.node(id), &format!("on-{id}"));
        application.produce("absent", 1000 * id);
        application
    });
    let first = cluster.node(1);
    wait_until(|| client_ids(first, "--search on-") == ["on-3", "on-2", "on-1"]);
    assert_eq!(client_ids(first, "--search on- --broker 2"), ["on-2"]);
    let list = get(first, "/v1/connections?search=on-&limit=1");
    assert_eq!(json!([list["items"][0]["broker"], list["total"], list["omitted"]]), json!([3, 3, 2]));

    cluster.kill(3);
    let first = cluster.node(1);
    // Before it is fenced, the request fails.
    let query = ConnectionQuery { search: Some("on-"), limit: 10, ..Default::default() };
    let mut operator = Operator::new(vec![first.kafka.to_string()], DEADLINE);
    let list = operator.connections(&[(1, false), (2, false), (3, false)], query).expect("a partial list");
    assert_eq!((list.total, Vec::from_iter(list.missing_brokers.into_keys())), (2, vec![3]));
    let down = json!([{ "broker": 3, "reason": "it is down" }]);
    wait_until(|| get(first, "/v1/connections")["missing_brokers"] == down);
    let table = brokerctl(first, "connection list", "");
    assert!(table.contains("on-2") && table.contains("broker 3 are missing: it is down"), "{table}");
}

#[test]
fn the_list_names_a_broker_that_hangs() {
    let cluster = RunningCluster::start_controllers(1, &["broker.session.timeout.ms=600000"]);
    let (first, second) = (cluster.join(2, &[]), cluster.join(3, &[]));
    let _applications = [&first, &second].map(|broker| {
        let mut application = Application::connect(broker, "app");
        application.produce("absent", 10);
        application
    });
    wait_until(|| get(&first, "/v1/connections?client_id=app")["total"] == 2);
    wait_until(|| json(&first, "connection list --client-id app")["total"] == 2);
    second.suspend();
    let expected = json!([1, [{ "broker": 3, "reason": "it did not respond within 3 s" }]]);
    for list in
        [get(&first, "/v1/connections?client_id=app"), json(&first, "connection list --client-id app")]
    {
        assert_eq!(json!([list["total"], list["missing_brokers"]]), expected);
    }
}

#[test]
fn a_fenced_broker_stays_listed_only_for_the_topics_of_connected_librdkafka_clients() {
    let mut cluster = RunningCluster::start(3, &[]);
    brokerctl(cluster.node(1), "topic create t", "");
    let connect = |cluster: &RunningCluster, name: &str| {
        let mut client = Client::new(cluster.node(1));
        let request = ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "2.16.0".into(),
            ..Default::default()
        };
        assert_eq!(client.call(&request, 3, |response| response.error_code), 0);
        client
    };
    let brokers = |client: &mut Client, topic: Option<&str>| {
        let topic = topic
            .map(|name| metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
        let request = MetadataRequest { topics: topic.map(|topic| vec![topic]), ..Default::default() };
        client.call(&request, 12, |response| response.brokers.len())
    };
    let [mut librdkafka, mut java] = ["librdkafka", "apache-kafka-java"].map(|name| connect(&cluster, name));
    let address = cluster.node(3).kafka;
    cluster.kill(3);
    wait_until(|| brokers(&mut java, Some("t")) == 2);
    wait_until(|| brokers(&mut librdkafka, None) == 2);
    assert_eq!(brokers(&mut librdkafka, Some("t")), 3);
    wait_until(|| brokers(&mut connect(&cluster, "librdkafka"), Some("t")) == 2);

    let _replacement = cluster.join(4, &[&format!("advertise={address}")]);
    wait_until(|| brokers(&mut java, Some("t")) == 3);
    assert_eq!(brokers(&mut librdkafka, Some("t")), 3, "broker 4 has the address of broker 3");
}
