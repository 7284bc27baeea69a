//! Tests that the HTTP ports stay within `memory`, and that one client cannot lock out the others.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::ErrorCode;
use protocol::compression::Compression;
use protocol::records::{BatchBuilder, BatchOptions, RecordHeader};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::routes::{CONSOLE, PROXY, REGISTRY};
use crate::client::Client;
use crate::client_metrics::{gauge, new_push, send};
use crate::harness::brokerctl::brokerctl;
use crate::harness::cluster::RunningCluster;
use crate::harness::service::{HTTP_PORTS, Service};
use crate::harness::{DEADLINE, RunningBroker, broker_command, metric_sum, wait_until, with_limit};

const MEMORY_BYTES: u64 = 300 << 20;
const BODY_BYTES_MAX: usize = 8 << 20;
const SCHEMA_BYTES_MAX: usize = 1 << 20;
const RECORDS_MAX: usize = 10_000;
const ADMIN: &str = "
    ~ GET /metrics
    ~ GET /metrics/clients
    ~ GET /metrics/strimzi
    ~ GET /v1/node
    ~ GET /v1/shards
    ~ GET /v1/login
    ~ GET /console/app.js
    ~ GET /v1/registry/subjects/large-0/versions/1
";

/// Starts a broker with the topic `secret`, and returns it with its registry, proxy and admin ports.
fn start() -> (RunningBroker, [Service; 3]) {
    let (broker, services) = start_in(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    Client::new(&broker).create_topic(
        7,
        "secret",
        1,
        &[("retention.ms", "-1"), ("max.message.bytes", "30000000")],
    );
    (broker, services)
}

fn start_in(dir: tempfile::TempDir) -> (RunningBroker, [Service; 3]) {
    broker_runtime::limits::raise(libc::RLIMIT_NOFILE).unwrap();
    let memory = format!("memory={MEMORY_BYTES}");
    let flags = ["--set", HTTP_PORTS[0], "--set", HTTP_PORTS[1], "--set", &memory, "--set=log_filter=warn"];
    let broker = RunningBroker::start_in(dir, &flags);
    let services = ["schema_registry", "http_proxy", "admin"].map(|port| Service::new(&broker, port));
    (broker, services)
}

fn produce(broker: &RunningBroker, compression: Compression, value: &[u8], headers: usize) {
    let mut batch = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    batch.append(1, None, Some(value), &vec![RecordHeader { key: b"", value: None }; headers]);
    let batch = batch.build().unwrap();
    assert_eq!(
        crate::resilience::produce(&mut Client::new(broker), "secret", 1, &batch)[0].0,
        ErrorCode::NONE
    );
}

/// Connects from 127.0.0.`host` and sends `text`. A small receive buffer stalls the response.
fn stalled_connection(host: u8, to: SocketAddr, text: &str) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&to.into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

fn request_head(method: &str, path: &str, length: usize) -> String {
    format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
    )
}

fn status(stream: &TcpStream) -> u16 {
    let mut line = String::new();
    BufReader::with_capacity(16, stream).read_line(&mut line).unwrap();
    line[9..12].parse().unwrap()
}

fn pool_metric(broker: &RunningBroker, name: &str, pool: &str) -> f64 {
    let page =
        String::from_utf8(crate::harness::http::http(broker, "GET", "/metrics", &[], "").body).unwrap();
    let line = page.lines().find(|line| line.starts_with(name) && line.contains(&format!("\"{pool}\"")));
    metric_sum(line.expect("the pool has this metric"), name)
}

/// A body of `bytes` with `objects` tiny objects, which cost the most memory.
fn dense_json(objects: usize, bytes: usize) -> String {
    let start = format!(r#"{{"configs":{{"a":[{}0]}},"name":""#, r#"{"":0},"#.repeat(objects));
    format!(r#"{start}{}"}}"#, "x".repeat(bytes - start.len() - 2))
}

/// Makes the responses of many routes large.
fn fill(broker: &RunningBroker, registry: &Service, console: &Service) {
    produce(broker, Compression::None, &[1; 1 << 20], 0);
    let schema = json!({ "type": "record", "name": "R", "doc": "x".repeat(50_000), "fields": [] });
    registry.ok(&format!("POST /subjects/secret-value/versions {}", json!({ "schema": schema.to_string() })));
    for version in 0..10 {
        let schema = json!({ "type": "record", "name": "R", "doc": format!("{version}é\"").repeat(180_000), "fields": [] });
        let subject = format!("large-{version}");
        registry
            .ok(&format!("POST /subjects/{subject}/versions {}", json!({ "schema": schema.to_string() })));
    }
    console.ok(r#"POST /v1/client-metrics/subscriptions {"name":"all","configs":{"metrics":"*"}}"#);
    let payload: Vec<u8> = (0..3000).flat_map(|index| gauge(&format!("m{index:0>90}"), 1.0)).collect();
    assert_eq!(send(broker, &new_push(broker, &payload)), ErrorCode::NONE);
}

/// Sends one route a generic body of the largest size, input past each limit, and slow clients (100 at full
/// `TEST_SCALE`). Returns the violations.
fn load(service: &Service, method: &str, path: &str, [largest, too_dense]: &[String; 2]) -> Vec<String> {
    let mut violations = Vec::new();
    let mut expect =
        |case: &str, (status, body): (u16, serde_json::Value), is_expected: &dyn Fn(u16, &str) -> bool| {
            violations.extend(
                (!is_expected(status, &body.to_string()))
                    .then(|| format!("{method} {path}, {case}: {status} {:.200}", body.to_string())),
            );
        };
    let long_url = format!("{method} {path}?{}", "a&".repeat(256));
    expect("a long URL", service.send(&long_url), &|status, body| status == 414 && body.contains("limit of"));
    let has_body =
        matches!(method, "POST" | "PUT") && !path.contains("/session") && !path.contains("/transaction/");
    let slow_clients = |length| -> Vec<_> {
        storage::sweep::seeds(0..100)
            .map(|_| stalled_connection(1, service.address, &request_head(method, path, length)))
            .collect()
    };
    let is_stream = path.starts_with("/v3/");
    if has_body {
        let post = |body: &str| service.send(&format!("{method} {path} {body}"));
        let mentions_limit = |_: u16, body: &str| body.contains("limit");
        expect("the largest body", post(largest), &|status, body| {
            status < 429 && !body.contains("HTTP memory")
        });
        expect(
            "a larger body",
            post(&format!("{}{largest}", " ".repeat(if is_stream { 1 << 20 } else { 1 }))),
            &mentions_limit,
        );
        if !path.starts_with("/v1/topics/secret/records") {
            expect("too many tokens", post(too_dense), &mentions_limit);
        }
        drop(slow_clients(BODY_BYTES_MAX));
    } else if method == "GET" {
        let readers = slow_clients(0);
        let statuses: Vec<u16> = readers.iter().map(status).collect();
        if statuses.iter().any(|status| *status >= 500) || statuses.iter().all(|status| *status == 429) {
            violations.push(format!("{method} {path}, slow readers: {statuses:?}"));
        }
    }
    violations
}

#[test]
fn every_route_stays_within_memory_while_probes_succeed() {
    let (broker, [registry, proxy, console]) = start();
    fill(&broker, &registry, &console);
    let guid = registry.ok("GET /schemas/ids/1")["guid"].clone();
    let cluster = registry.ok("GET /v1/metadata/id")["id"].clone();
    let proxy = proxy.with("Content-Type: application/vnd.kafka.json.v2+json");
    let bodies = [dense_json(33_000, BODY_BYTES_MAX), dense_json(300_000, 3 << 20)];
    let (routes_done, mut worker_peak) = (AtomicUsize::new(0), 0);
    let violations = std::thread::scope(|scope| {
        let loads = scope.spawn(|| {
            let mut violations = Vec::new();
            for (service, table) in
                [(&console, ADMIN), (&console, CONSOLE), (&proxy, PROXY), (&registry, REGISTRY)]
            {
                let table = table
                    .replace("/2/", "/1/")
                    .replace("GUID", guid.as_str().unwrap())
                    .replace("CLUSTER", cluster.as_str().unwrap());
                for line in
                    table.lines().filter(|line| !line.trim().is_empty()).step_by(storage::sweep::stride())
                {
                    let words: Vec<&str> = line.split_whitespace().collect();
                    violations.extend(load(service, words[1], words[2], &bodies));
                    wait_until(|| pool_metric(&broker, "broker_http_pool_usage_ratio", "memory") == 0.0);
                    routes_done.fetch_add(1, Ordering::Relaxed);
                }
            }
            violations
        });
        while !loads.is_finished() {
            let before = routes_done.load(Ordering::Relaxed);
            worker_peak = worker_peak.max(broker.worker_bytes());
            wait_until(|| {
                for probe in ["/health/live", "/health/ready"] {
                    let (status, body) = broker.http_get(probe);
                    assert_eq!(status, 200, "{probe} after {before} routes: {body}");
                }
                loads.is_finished() || routes_done.load(Ordering::Relaxed) > before
            });
        }
        loads.join().unwrap()
    });
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    let peak = broker.peak_resident_bytes() + worker_peak;
    assert!(worker_peak > 0 && peak <= MEMORY_BYTES / 10 * 11, "{peak} bytes, {worker_peak} in workers");
}

/// Replaces the `*` in `template` with as many `filler` characters as make it `bytes` long.
fn padded(template: &str, filler: &str, bytes: usize) -> String {
    template.replace('*', &filler.repeat(bytes + 1 - template.len()))
}

/// Posts a body of the largest size, which must succeed within `memory`. Returns the response.
fn post_largest(broker: &RunningBroker, service: &Service, path: &str, body: &str) -> serde_json::Value {
    assert_eq!(body.len(), BODY_BYTES_MAX);
    wait_until(|| pool_metric(broker, "broker_http_pool_usage_ratio", "memory") == 0.0);
    let (status, response) = service.send(&format!("POST {path} {body}"));
    assert!((200..300).contains(&status), "{path}: {status} {:.300}", response.to_string());
    let peak = broker.peak_resident_bytes() + broker.worker_bytes();
    assert!(peak <= MEMORY_BYTES / 10 * 11, "{path}: {} MiB", peak >> 20);
    response
}

#[test]
fn the_largest_produce_requests_succeed_within_memory() {
    let (broker, [registry, proxy, console]) = start();
    let post = |service: &Service, path: &str, template: &str| {
        post_largest(&broker, service, path, &padded(template, "x", BODY_BYTES_MAX))
    };
    let v1 = "/v1/topics/secret/records";
    assert_eq!(post(&proxy, v1, "*")["offset"], 0);
    assert_eq!(post(&console, v1, r#"{"value":"*"}"#)["offset"], 1);
    let cluster = registry.ok("GET /v1/metadata/id")["id"].clone();
    let v3 = format!("/v3/clusters/{}/topics/secret/records", cluster.as_str().unwrap());
    assert_eq!(post(&proxy, &v3, r#"{"value":{"type":"STRING","data":"*"}}"#)["offset"], 2);
    let v2 = proxy.with("Content-Type: application/vnd.kafka.json.v2+json");
    let response = post(&v2, "/topics/secret/partitions/0", r#"{"records":[{"value":"*"}]}"#);
    assert_eq!(response["offsets"][0]["offset"], 3);

    // The last offset shows that every record was stored.
    let last = RECORDS_MAX - 1;
    let all_but_last = |template: &str| padded(template, "x", BODY_BYTES_MAX / RECORDS_MAX).repeat(last);
    let records = format!(r#"{{"records":[{}{{"value":"*"}}]}}"#, all_but_last(r#"{"value":"*"},"#));
    assert_eq!(post(&v2, "/topics/secret", &records)["offsets"][last]["offset"], 3 + RECORDS_MAX);
    let ndjson = proxy.with("Content-Type: application/x-ndjson");
    let lines = all_but_last("*\n") + "*";
    assert_eq!(post(&ndjson, v1, &lines)["records"][last]["offset"], 3 + 2 * RECORDS_MAX);
}

#[test]
fn the_largest_schemas_are_registered_and_checked_within_memory() {
    let (broker, [registry, ..]) = start();
    // One long string keeps an unoptimized worker far below its CPU time limit, which many fields would not.
    for (kind, template) in [
        ("AVRO", r#"{"type":"record","name":"R","doc":"*","fields":[{"name":"f","type":"TYPE"}]}"#),
        ("JSON", r#"{"type":"TYPE","description":"*"}"#),
    ] {
        let post = |path: &str, value_type: &str, filler: &str| {
            let schema = padded(&template.replace("TYPE", value_type), filler, SCHEMA_BYTES_MAX);
            let body = format!("{}*", json!({ "schemaType": kind, "schema": schema }));
            post_largest(&broker, &registry, path, &padded(&body, " ", BODY_BYTES_MAX))
        };
        let versions = format!("/subjects/{kind}/versions");
        post(&versions, "string", "x");
        assert_eq!(post(&format!("/subjects/{kind}"), "string", "x")["version"], 1);
        assert_eq!(post(&format!("/compatibility{versions}"), "string", "y")["is_compatible"], true);
        assert_eq!(post(&format!("/compatibility{versions}/1"), "boolean", "y")["is_compatible"], false);
    }
}

#[test]
fn only_a_schema_that_exceeds_an_ordinary_worker_starts_the_large_one() {
    let (broker, [registry, ..]) = start();
    let register = |count: usize| {
        let field = |index| json!({ "name": format!("f{index}"), "type": ["null", "int"] });
        let schema =
            json!({ "type": "record", "name": "R", "fields": (0..count).map(field).collect::<Vec<_>>() });
        registry.ok(&format!("POST /subjects/s{count}/versions {}", json!({ "schema": schema.to_string() })));
    };
    register(100);
    assert_eq!(broker.worker_heap_limits(), [16 << 20]);
    // This takes about 27 MiB.
    register(12_000);
    register(101);
    assert_eq!(broker.worker_heap_limits(), [16 << 20, MEMORY_BYTES / 3]);
}

#[test]
fn a_streamed_list_has_the_same_schemas_as_single_lookups() {
    let (broker, [registry, _, console]) = start();
    fill(&broker, &registry, &console);
    let all = registry.ok("GET /schemas");
    assert_eq!(all.as_array().unwrap().len(), 11);
    assert!(all[9] == registry.ok("GET /subjects/large-9/versions/1"));
    assert!(all == console.ok("GET /v1/registry/schemas"));
    let strict = registry.with("User-Agent: Java/17");
    assert!(strict.ok("GET /schemas")[9] == strict.ok("GET /subjects/large-9/versions/1"));
    let page = console.ok("GET /metrics/clients");
    assert_eq!(
        page.as_str().unwrap().lines().filter(|line| line.starts_with("kafka_client_m")).count(),
        3000
    );
}

#[test]
fn a_list_of_small_schemas_with_large_metadata_is_streamed() {
    let (_broker, [registry, ..]) = start();
    let body = json!({ "schema": "\"int\"", "metadata": { "properties": { "x": "\u{1}".repeat(150_000) } } });
    for subject in ["a", "b"] {
        registry.ok(&format!("POST /subjects/{subject}/versions {body}"));
    }
    assert_eq!(registry.header("GET /schemas", "content-length"), None);
    assert!(registry.ok("GET /schemas")[1] == registry.ok("GET /subjects/b/versions/1"));
}

#[test]
fn the_configs_of_one_topic_leave_memory_for_the_schemas_of_others() {
    let (broker, [registry, ..]) = start();
    let config = |bytes| json!({ "defaultMetadata": { "properties": { "x": "x".repeat(bytes) } } });
    registry.expect(&format!("PUT /config/a-value {} => !42209 the limit is 262144", config(300_000)));
    let put = |context| registry.send(&format!("PUT /config/:.c{context}:a-value {}", config(250_000)));
    let (_, rejection) = (0..200).map(put).find(|(status, _)| *status != 200).expect("50 MB do not fit");
    assert!(rejection.to_string().contains("topic 'a' have used their share"), "{rejection}");
    assert!((0.7..=0.75).contains(&broker.metric("broker_schema_memory_ratio")));
    registry.expect(
        r#"
        POST /subjects/b-value/versions {"schema":"\"int\""} => {"id":1}
        DELETE /config/:.c0:a-value => {}
    "#,
    );
    assert_eq!(put(0).0, 200);
}

#[test]
fn a_record_that_expands_beyond_the_limit_is_reported_and_can_be_skipped() {
    let (broker, [_, proxy, console]) = start();
    produce(&broker, Compression::None, b"first", 500_000);
    produce(&broker, Compression::Gzip, b"", 1_000_000);
    produce(&broker, Compression::Zstd, &vec![0; 30 << 20], 0);
    produce(&broker, Compression::None, &vec![0; 25 << 20], 0);
    produce(&broker, Compression::None, b"last", 0);
    console.expect(
        r#"GET /v1/topics/secret/records/0/0 => {"more_headers":490000}
           GET /v1/topics/secret/records/0/1 => {"more_headers":990000}
           GET /v1/topics/secret/records/0/2 => !413 limit of 24 MiB
           GET /v1/topics/secret/records?offset=2 => {"records":[{"offset":4}],"errors":[{"partition":0}]}"#,
    );
    proxy.expect(
        r#"GET /v1/topics/secret/records?from=0:1 => !413 offset 1 of secret-0
           GET /v1/topics/secret/records?from=0:2 => !413 offsets 2 to 2 of secret-0
           GET /v1/topics/secret/records?from=0:3 => !413 offset 3 of secret-0
           GET /v1/topics/secret/records?from=0:4 => {"records":[{"value":"last"}]}"#,
    );
    let mut page = String::new();
    proxy.open("GET /v1/topics/secret/records").1.read_to_string(&mut page).unwrap();
    assert_eq!(page.matches(r#"{"name":"","value":null}"#).count(), 500_000);
    assert!(broker.peak_resident_bytes() <= MEMORY_BYTES);
}

#[test]
fn a_binary_value_counts_with_its_size_in_base64() {
    let (broker, [_, proxy, _]) = start();
    produce(&broker, Compression::None, &vec![0; 6 << 20], 0);
    let page = proxy.ok("GET /v1/topics/secret/records");
    assert_eq!(page["records"][0]["value_base64"].as_str().map(str::len), Some(8 << 20));
}

#[test]
fn slow_readers_of_an_uncached_record_and_long_urls_stay_within_memory() {
    let (broker, _) = start();
    produce(&broker, Compression::None, &vec![0xff; 10 << 20], 0);
    let dir = broker.terminate_keeping_data().1;
    let (broker, [registry, proxy, _]) = start_in(dir);
    let read = request_head("GET", "/v1/topics/secret/records", 0);
    let readers: Vec<_> = storage::sweep::seeds(0..100)
        .map(|host| stalled_connection(1 + host as u8 % 10, proxy.address, &read))
        .collect();
    let statuses: Vec<u16> = readers.iter().map(status).collect();
    assert!(statuses.contains(&200) && statuses.contains(&429), "{statuses:?}");
    drop(readers);
    let upload = request_head("POST", &format!("/subjects/a/versions?{}", "x".repeat(30_000)), 4000);
    let _uploads: Vec<_> = (0..1000).map(|_| stalled_connection(1, registry.address, &upload)).collect();
    wait_until(|| pool_metric(&broker, "broker_http_pool_usage_ratio", "memory") > 0.7);
    assert!(broker.peak_resident_bytes() <= MEMORY_BYTES / 10 * 11, "{}", broker.peak_resident_bytes());
}

#[test]
fn batches_above_the_topics_current_limit_stay_within_memory() {
    let (broker, [_, _, console]) = start();
    produce(&broker, Compression::None, &vec![b'x'; 15 << 20], 0);
    console.ok(r#"POST /v1/topics/secret/configs {"max.message.bytes":null}"#);
    let (broker, [_, proxy, _]) = start_in(broker.terminate_keeping_data().1);
    let read = request_head("GET", "/v1/topics/secret/records", 0);
    let readers: Vec<_> = (0..30).map(|_| stalled_connection(1, proxy.address, &read)).collect();
    assert!(readers.iter().map(status).collect::<Vec<_>>().contains(&200));
    assert!(broker.peak_resident_bytes() <= MEMORY_BYTES, "{} MiB", broker.peak_resident_bytes() >> 20);
}

#[test]
fn long_polls_of_several_leaders_stay_within_memory() {
    let memory = format!("memory={MEMORY_BYTES}");
    let cluster = RunningCluster::start(3, &[HTTP_PORTS[1], &memory]);
    brokerctl(
        cluster.node(1),
        "topic create t --partitions 3 --replication-factor 1 --config max.message.bytes=6000000",
        "",
    );
    let proxy = Service::new(cluster.node(1), "http_proxy");
    wait_until(|| proxy.send("GET /v1/topics/t/records?from=latest").0 == 200);
    let read =
        |partition| request_head("GET", &format!("/v1/topics/t/records?partition={partition}&wait=60"), 0);
    let readers: Vec<_> =
        (0..240).map(|index| stalled_connection(1, proxy.address, &read(index % 3))).collect();
    wait_until(|| pool_metric(cluster.node(1), "broker_http_pool_usage_ratio", "readers") * 512.0 >= 240.0);
    let (producer, value) = (Service::new(cluster.node(2), "http_proxy"), "x".repeat(5_000_000));
    for partition in 0..3 {
        producer.ok(&format!("POST /v1/topics/t/records?partition={partition} {value}"));
    }
    assert!(readers.iter().map(status).collect::<Vec<_>>().contains(&200));
    let peak = cluster.node(1).peak_resident_bytes();
    assert!(peak <= MEMORY_BYTES / 10 * 11, "{} MiB", peak >> 20);
}

#[test]
fn a_hung_leader_is_reported_as_unavailable_although_other_readers_queue_for_it() {
    let memory = format!("memory={MEMORY_BYTES}");
    let cluster = RunningCluster::start(3, &[HTTP_PORTS[1], &memory, "broker.session.timeout.ms=600000"]);
    let create = "topic create t --partitions 3 --replication-factor 1 --config max.message.bytes=12000000";
    brokerctl(cluster.node(1), create, "");
    let (proxy, path) =
        (Service::new(cluster.node(1), "http_proxy"), "/v1/topics/t/records?from=0:0,1:0,2:0");
    wait_until(|| proxy.send(&format!("GET {path}")).0 == 200);
    cluster.node(3).suspend();
    let (status, body) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| proxy.send(&format!("GET {path}")));
        // A reader leaves the queue of the `fetches` pool once its fetch starts, so keep adding new readers.
        // The metrics request paces the loop.
        let mut others = VecDeque::new();
        while !reader.is_finished() {
            others.push_front(stalled_connection(2, proxy.address, &request_head("GET", path, 0)));
            others.truncate(20);
            pool_metric(cluster.node(1), "broker_http_pool_usage_ratio", "fetches");
        }
        reader.join().unwrap()
    });
    cluster.node(3).resume();
    assert!(status == 503 && body.to_string().contains("does not respond"), "{status} {body}");
}

#[test]
fn records_that_only_together_exceed_the_limit_are_all_decoded() {
    let (_broker, [registry, proxy, console]) = start();
    let schema =
        json!({ "type": "record", "name": "R", "fields": [{ "name": "f".repeat(100_000), "type": "null" }] });
    registry.ok(&format!("POST /subjects/secret-value/versions {}", json!({ "schema": schema.to_string() })));
    let lines = "\0\0\0\0\x01\n".repeat(256);
    proxy.with("Content-Type: application/x-ndjson").ok(&format!("POST /v1/topics/secret/records {lines}"));
    let page = proxy.ok("GET /v1/topics/secret/records?decode");
    let records = page["records"].as_array().unwrap();
    assert!(!records.is_empty() && records.iter().all(|record| record["value_schema_id"] == 1));
    console.expect(r#"GET /v1/topics/secret/records?oldest&text=fff&limit=1 => {"records":[{"offset":0}]}"#);
}

#[test]
fn records_that_only_together_exceed_a_workers_output_are_all_decoded() {
    let broker = RunningBroker::start(&["--set", HTTP_PORTS[0], "--set", HTTP_PORTS[1], "--set=memory=1G"]);
    let [registry, proxy, console] =
        ["schema_registry", "http_proxy", "admin"].map(|port| Service::new(&broker, port));
    Client::new(&broker).create_topic(7, "t", 1, &[]);
    let fields =
        json!([{ "name": "f".repeat(200_000), "type": "null" }, { "name": "last", "type": "boolean" }]);
    let schema = json!({ "type": "record", "name": "R", "fields": fields });
    registry.ok(&format!("POST /subjects/t-value/versions {}", json!({ "schema": schema.to_string() })));
    let lines = "\0\0\0\0\x01\0\n".repeat(199) + "\0\0\0\0\x01\x01\n";
    proxy.with("Content-Type: application/x-ndjson").ok(&format!("POST /v1/topics/t/records {lines}"));
    let page = proxy.ok("GET /v1/topics/t/records?decode");
    assert_eq!(page["records"].as_array().unwrap().len(), 6, "a page ends after 1 MiB");
    console.expect(r#"GET /v1/topics/t/records?oldest&text=true => {"records":[{"offset":199}]}"#);
}

#[test]
fn ordinary_heavy_requests_succeed_beside_stalled_uploads() {
    let (broker, [_, proxy, console]) = start();
    let upload = request_head("POST", "/v1/topics/secret/records", BODY_BYTES_MAX) + &"x".repeat(10_000);
    let _stalled: Vec<_> = (1..5).map(|host| stalled_connection(host, proxy.address, &upload)).collect();
    let record = json!({ "value": (0..60).map(|field| (format!("f{field}"), json!(1))).collect::<serde_json::Map<_, _>>() });
    let v2 = proxy.with("Content-Type: application/vnd.kafka.json.v2+json");
    v2.ok(&format!(r#"POST /topics/secret {{"records":[{}]}}"#, vec![record.to_string(); 10_000].join(",")));

    Client::new(&broker).create_topic(7, "wide", 200, &[("retention.ms", "-1")]);
    let lines = format!("POST /v1/topics/wide/records {}", "a\n".repeat(10_000));
    let requests = [(); 12].map(|()| proxy.with("Content-Type: application/x-ndjson").write(&lines));
    for mut request in requests {
        let mut response = String::new();
        request.read_to_string(&mut response).unwrap();
        assert!(response.contains(" 200 OK"), "{response:.300}");
    }
    let page = console.ok("GET /v1/topics/wide/records?oldest&limit=500");
    assert!(page["errors"] == json!([]) && page["records"][0]["offset"] == 0, "{}", page["errors"]);
}

#[test]
fn a_bulk_produce_leaves_no_memory_behind_for_its_partition() {
    const PARTITIONS: i32 = 32;
    let (broker, [_, proxy, _]) = start();
    Client::new(&broker).create_topic(7, "wide", PARTITIONS, &[]);
    let (ndjson, lines) = (proxy.with("Content-Type: application/x-ndjson"), "a\n".repeat(RECORDS_MAX));
    let post = |partition| ndjson.ok(&format!("POST /v1/topics/wide/records?partition={partition} {lines}"));
    for _ in 0..4 {
        post(0);
    }
    let before = broker.resident_bytes();
    for partition in 0..PARTITIONS {
        post(partition);
    }
    // One request grows the proxy's queue for its partition to over 1 MiB, while its records take 100 KiB.
    let growth = broker.resident_bytes().saturating_sub(before);
    assert!(growth < PARTITIONS as u64 * (700 << 10), "{} KiB", growth >> 10);
}

#[test]
fn concurrent_v3_requests_wait_for_memory() {
    let (_broker, [registry, proxy, _]) = start();
    let cluster = registry.ok("GET /v1/metadata/id")["id"].clone();
    let record = json!({ "value": { "type": "STRING", "data": "x".repeat(900_000) } });
    let request = format!("POST /v3/clusters/{}/topics/secret/records {record}", cluster.as_str().unwrap());
    std::thread::scope(|scope| {
        for _ in 0..25 {
            scope.spawn(|| assert_eq!(proxy.ok(&request)["error_code"], 200));
        }
    });
}

#[test]
fn slow_uploads_that_finish_together_leave_memory_for_parsing() {
    const UPLOADS: usize = 25;
    let (broker, [registry, proxy, _]) = start();
    let cluster = registry.ok("GET /v1/metadata/id")["id"].clone();
    let path = format!("/v3/clusters/{}/topics/secret/records", cluster.as_str().unwrap());
    let record = json!({ "value": { "type": "STRING", "data": "x".repeat(900_000) } }).to_string();
    let (prefix, last) = record.split_at(record.len() - 1);
    let start = request_head("POST", &path, record.len()).replace("HTTP/1.1", "HTTP/1.0") + prefix;
    let mut uploads = [(); UPLOADS].map(|()| stalled_connection(1, proxy.address, &start));
    // Wait until each upload has released its reservation and holds only the bytes received.
    let received = (UPLOADS * prefix.len()) as f64 / f64::from(96 << 20);
    wait_until(|| (pool_metric(&broker, "broker_http_pool_usage_ratio", "memory") - received).abs() < 0.001);
    uploads.iter_mut().for_each(|upload| upload.write_all(last.as_bytes()).unwrap());
    for upload in uploads {
        let response = std::io::read_to_string(upload).unwrap();
        assert!(response.contains(r#""error_code":200"#), "{response}");
    }
}

#[test]
fn idle_connections_are_evicted_for_new_ones() {
    let (broker, [registry, proxy, console]) = start();
    for (service, pool, path, count) in [
        (&console, "console", "/health/live", 300),
        (&registry, "schema-registry", "/subjects", 1600),
        (&proxy, "http-proxy", "/topics", 1600),
    ] {
        let mut other = stalled_connection(2, service.address, "");
        let idle: Vec<_> = (0..count).map(|_| stalled_connection(1, service.address, "G")).collect();
        service.ok(&format!("GET {path}"));
        other.write_all(request_head("GET", path, 0).as_bytes()).unwrap();
        assert_eq!(status(&other), 200, "another address has kept its connection");
        assert!(pool_metric(&broker, "broker_http_rejections_total", &format!("{pool}-connections")) > 0.0);
        drop(idle);
    }
}

#[test]
fn idle_connections_do_not_exhaust_a_low_descriptor_limit() {
    broker_runtime::limits::raise(libc::RLIMIT_NOFILE).unwrap();
    for (limit, kafka_clients, idle_connections) in [("-n 1024", 300, 1000), ("-n 256", 4, 100)] {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut command = broker_command(dir.path());
        command.args(["--set", HTTP_PORTS[0], "--set", HTTP_PORTS[1], "--set=log_filter=warn"]);
        let mut broker = RunningBroker::launch(&mut with_limit(&command, limit), dir.path());
        broker.wait_until_ready();
        let _kafka: Vec<_> = (0..kafka_clients).map(|_| Client::new(&broker)).collect();
        let ports = [("schema_registry", "/subjects"), ("http_proxy", "/topics"), ("admin", "/v1/topics")];
        let _idle = ports.map(|(port, path)| {
            let service = Service::new(&broker, port);
            let idle: Vec<_> =
                (0..idle_connections).map(|_| stalled_connection(1, service.address, "G")).collect();
            service.ok(&format!("GET {path}"));
            idle
        });
        Client::new(&broker).create_topic(7, "t", 1, &[]);
        // A browser opens six connections at once.
        for path in ["/health/live", "/v1/topics"] {
            let requests =
                [(); 6].map(|()| stalled_connection(2, broker.admin, &request_head("GET", path, 0)));
            assert_eq!(requests.each_ref().map(status), [200; 6], "{limit} {path}");
        }
    }
}

#[test]
fn oversized_headers_get_status_431() {
    let (_broker, services) = start();
    for service in services {
        for headers in [format!("Cookie: {}\r\n", "x".repeat(100 << 10)), "A: b\r\n".repeat(101)] {
            let client = stalled_connection(1, service.address, &format!("GET / HTTP/1.1\r\n{headers}\r\n"));
            assert_eq!(status(&client), 431);
        }
    }
}

#[test]
fn an_incomplete_header_times_out_but_a_request_in_progress_does_not() {
    let (_broker, [_, _, console]) = start();
    let body = r#"{"name":"t"}"#;
    let mut upload = stalled_connection(1, console.address, &request_head("POST", "/v1/topics", body.len()));
    let mut idle = stalled_connection(1, console.address, "G");
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    upload.write_all(body.as_bytes()).unwrap();
    assert_eq!(status(&upload), 201);
}

#[test]
fn stalled_requests_leave_capacity_for_probes_and_other_addresses() {
    let (broker, [_, proxy, console]) = start();
    let uploads: Vec<_> = (0..200)
        .map(|_| stalled_connection(1, console.address, &request_head("POST", "/v1/topics", 100)))
        .collect();
    wait_until(|| console.send("GET /v1/topics").0 == 429);
    let idle: Vec<_> = (0..300).map(|_| stalled_connection(1, console.address, "G")).collect();
    assert_eq!([broker.http_get("/health/live").0, broker.http_get("/metrics").0], [200, 200]);
    drop((uploads, idle));

    produce(&broker, Compression::None, &[1; 1 << 20], 0);
    let read = request_head("GET", "/v1/topics/secret/records", 0);
    let readers: Vec<_> = (0..30).map(|_| stalled_connection(2, proxy.address, &read)).collect();
    assert!(readers.iter().map(status).collect::<Vec<_>>().contains(&429));
    proxy.expect(r#"GET /v1/topics/secret/records => {"records":[{"offset":0}]}"#);
}

#[test]
fn a_search_without_memory_is_rejected_instead_of_reported_as_complete() {
    let (broker, [_, proxy, console]) = start();
    produce(&broker, Compression::Zstd, &vec![b'x'; 23 << 20], 0);
    produce(&broker, Compression::None, &vec![b'x'; 3 << 20], 0);
    let usage = || pool_metric(&broker, "broker_http_pool_usage_ratio", "memory");
    let (read, mut readers) = (request_head("GET", "/v1/topics/secret/records?from=0:1", 0), Vec::new());
    // The unsent responses of different addresses leave less memory than the first record needs.
    while usage() < 0.72 {
        let reader = stalled_connection(2 + readers.len() as u8, proxy.address, &read);
        assert_eq!(status(&reader), 200);
        readers.push(reader);
    }
    let search = "GET /v1/topics/secret/records?oldest&limit=1";
    console.expect(&format!("{search} => !429"));
    drop(readers);
    wait_until(|| usage() == 0.0);
    console.expect(&format!(r#"{search} => {{"records":[{{"offset":0}}]}}"#));
}

#[test]
fn wrong_passwords_do_not_delay_another_login() {
    const GUESSES: usize = 400;
    let (deployment, [registry, ..]) = super::routes::start();
    let node = deployment.node(super::deployment::Node::SecuredBroker);
    let guesses: Vec<_> = (0..GUESSES)
        .map(|guess| {
            registry
                .as_user(&["alice".to_owned(), guess.to_string()][guess % 2], &guess.to_string())
                .write("GET /subjects")
        })
        .collect();
    wait_until(|| pool_metric(node, "broker_http_pool_usage_ratio", "logins") == 1.0);
    registry.as_user("alice", super::deployment::PASSWORD).ok("GET /subjects");
    let is_waiting = |guess: &&BufReader<TcpStream>| {
        guess.get_ref().set_nonblocking(true).unwrap();
        guess.get_ref().peek(&mut [0]).is_err()
    };
    assert!(
        guesses.iter().filter(is_waiting).count() > 8,
        "the login has overtaken queued guesses, not only the 8 being checked"
    );
}

#[test]
fn a_user_without_permissions_is_denied_before_the_body_is_read() {
    let (_deployment, [registry, proxy, console]) = super::routes::start();
    let mut violations = Vec::new();
    for (service, table) in [(&registry, REGISTRY), (&console, CONSOLE), (&proxy, PROXY)] {
        let alice = service.as_user("alice", super::deployment::PASSWORD);
        let alice = if table == PROXY {
            alice.with("Content-Type: application/vnd.kafka.json.v2+json")
        } else {
            alice
        };
        for line in table.lines().filter(|line| !line.contains("CLUSTER")) {
            let ["-", method @ ("POST" | "PUT"), path, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            else {
                continue;
            };
            let (status, body) = alice.send(&format!("{method} {path} {{not JSON"));
            violations.extend((status != 403).then(|| format!("{method} {path}: {status} {body}")));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
