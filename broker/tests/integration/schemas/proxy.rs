//! Tests of the HTTP proxy, and of the audit log of HTTP changes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

use super::*;
use crate::harness::brokerctl::brokerctl;

fn start(partitions: u32) -> (RunningBroker, Service) {
    let broker = RunningBroker::start(&FLAGS);
    brokerctl(&broker, &format!("topic create t --partitions {partitions}"), "");
    let proxy = proxy(&broker);
    (broker, proxy)
}

#[test]
fn the_body_is_the_value() {
    let (broker, proxy) = start(1);
    registry(&broker).ok(&registration("t-value", "AVRO", ORDER));
    proxy.expect(r#"
        POST /v1/topics/t/records?key=k&header=a:b:c&timestamp=5 hé llo => {"partition":0,"offset":0}
        POST /v1/topics/t/records?schema=latest {"id":1} => {"offset":1}
        POST /v1/topics/t/records?schema=latest {"id":"x"} => !422 id: expected long
        POST /v1/topics/t/records?partition=1 x => !404 no partition 1
        POST /v1/topics/t/records?kye=k x => !400 kye
        POST /v1/topics/__consumer_offsets/records x => !403
        POST /v1/topics/new/records x => {"offset":0}
        GET /v1/topics/t/records?limit=1 => {"records":[{"key":"k","value":"hé llo","timestamp":5,"headers":[{"name":"a","value":"b:c"}]}]}
        GET /v1/topics/t/records?from=0:1 => {"records":[{"value_base64":"AAAAAAEC"}]}
        GET /v1/topics/t/records?from=0:1&decode=true => {"records":[{"value":{"id":1},"value_schema_id":1}]}
        GET /v1/topics/t/records?from=latest => {"records":[]}
        GET /v1/topics/t/records?from=0:3 => !409 beyond the end
        GET /v1/topics/t/records?from=soon => !400
        GET /v1/topics/none/records => !404
    "#);
    proxy.expect(&format!("POST /v1/topics/t/records {} => !413", "x".repeat(2 << 20)));
    proxy.expect(r#"POST /v1/topics/t/records x => {"offset":2}"#);
}

#[test]
fn a_group_reads_each_record_once_by_committing_cursors() {
    let (broker, proxy) = start(3);
    for partition in 0..3 {
        let lines = format!("\u{feff}{partition}a\r\n{partition}b\r\n\r\n{partition}c");
        proxy
            .with("Content-Type: application/x-ndjson")
            .ok(&format!("POST /v1/topics/t/records?partition={partition} {lines}"));
    }
    let (mut values, mut cursor) = (Vec::new(), String::new());
    for _ in 0..6 {
        let page = proxy.ok("GET /v1/topics/t/records?group=g&limit=2");
        values.extend(
            page["records"]
                .as_array()
                .unwrap()
                .iter()
                .map(|record| record["value"].as_str().unwrap().to_owned()),
        );
        page["cursor"].as_str().unwrap().clone_into(&mut cursor);
        proxy.ok(&format!("POST /v1/groups/g/offsets {}", json!({ "topic": "t", "cursor": cursor })));
    }
    values.sort();
    assert_eq!(values.concat(), "0a0b0c1a1b1c2a2b2c");
    brokerctl(&broker, "topic delete t", "");
    brokerctl(&broker, "topic create t --partitions 3", "");
    proxy.expect(&format!("GET /v1/topics/t/records?from={cursor} => !409 recreated"));
}

#[test]
fn an_event_stream_resumes_after_its_last_event() {
    let (_broker, proxy) = start(1);
    let (events, request) = (proxy.with("Accept: text/event-stream"), "GET /v1/topics/t/records?from=latest");
    let open = |service: &Service| {
        service.open(request).1.lines().map(Result::unwrap).filter(|line| line.len() > 1).skip(1)
    };
    let mut lines = open(&events);
    proxy.ok("POST /v1/topics/t/records one\n\nid: forged");
    proxy.ok("POST /v1/topics/t/records two");
    let id = lines.next().unwrap();
    assert!(lines.next().unwrap().contains(r#""value":"one\n\nid: forged""#));
    assert!(open(&events.with(&format!("Last-Event-{id}"))).nth(1).unwrap().contains(r#""value":"two""#));
}

#[test]
fn confluent_v2_and_v3_produce() {
    let (_broker, proxy) = start(1);
    let v2 = |format: &str| proxy.with(&format!("Content-Type: application/vnd.kafka.{format}.v2+json"));
    v2("binary").expect(r#"POST /topics/t/partitions/0 {"records":[{"key":"aw==","value":"dg=="}]} => {"offsets":[{"offset":0}]}"#);
    v2("json")
        .expect(r#"POST /topics/t {"records":[{"value":{"b":1.10,"a":2}}]} => {"offsets":[{"offset":1}]}"#);
    v2("avro").expect(
        r#"
        POST /topics/t {"records":[{"value":1}]} => !42202
        POST /topics/t {"value_schema":"\"int\"","records":[{"value":7}]} => {"value_schema_id":1}
        POST /topics/t {"value_schema_id":1,"records":[{"value":1},{"value":"x"}]} => !42203 record 2
        GET /topics/t/partitions/0/offsets => {"beginning_offset":0,"end_offset":3}
        GET /topics/none => !40401
    "#,
    );
    let cluster = proxy.ok("GET /v3/clusters")["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let objects = r#"{"value":{"type":"STRING","data":"}"}} {"value":{"data":"x"}}{"value":{"schema_id":1,"data":8}} {"value":"#;
    let (_, responses) = proxy.open(&format!("POST /v3/clusters/{cluster}/topics/t/records {objects}"));
    let codes = responses
        .lines()
        .map(|line| line.unwrap().parse::<serde_json::Value>().unwrap()["error_code"].clone());
    assert_eq!(codes.collect::<Vec<_>>(), [200, 400, 200, 400]);
    let values = json!([{ "key": "k", "value": "v" }, { "value": r#"{"b":1.10,"a":2}"# }, { "value": 7 }, { "value": "}" }, { "value": 8 }]);
    proxy.expect(&format!("GET /v1/topics/t/records?decode=true => {}", json!({ "records": values })));
}

#[test]
fn a_reader_skips_deleted_records_and_gets_an_error_for_an_invalid_offset() {
    let (broker, proxy) = start(2);
    for request in ["0 deleted", "0 kept", "1 other"] {
        proxy.ok(&format!("POST /v1/topics/t/records?partition={request}"));
    }
    let partitions = vec![DeleteRecordsPartition { offset: 1, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    crate::client::Client::new(&broker)
        .call(&request, 2, |response| assert_eq!(response.topics[0].partitions[0].low_watermark, 1));
    proxy.expect(
        r#"
        GET /v1/topics/t/records?from=0:0&partition=0,0 => {"records":[{"value":"kept"}],"skipped":1}
        GET /v1/topics/t/records?from=0:99,1:0 => !409 beyond the end
        POST /v1/groups/g/offsets {"topic":"t","cursor":"0:1,1:1"} => {}
        GET /v1/topics/t/records?group=g&from=0:2 => {"records":[]}
    "#,
    );
    let events = proxy.with("Accept: text/event-stream").open("GET /v1/topics/t/records?from=0:0,1:1").1;
    let event: Vec<_> = events.lines().map(Result::unwrap).skip(2).take(3).collect();
    assert!(event[0].ends_with(".0:1,1:1") && event[1..] == ["event: skipped", "data: 1"], "{event:?}");
    Service::new(&broker, "admin")
        .expect(r#"GET /v1/topics/t/records?after=0:0 => {"records":[{"offset":1}]}"#);
}

#[test]
fn idle_streams_hold_no_memory_budget() {
    let (_broker, proxy) = start(1);
    let cluster = proxy.ok("GET /v3/clusters")["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let open = |_| {
        let mut stream = TcpStream::connect(proxy.address).unwrap();
        let padding = " ".repeat(7 << 20);
        write!(stream, "POST /v3/clusters/{cluster}/topics/t/records HTTP/1.0\r\nContent-Length: 99000000\r\n\r\n{padding}{{}}").unwrap();
        assert_eq!(BufReader::new(&stream).lines().next().unwrap().unwrap(), "HTTP/1.0 200 OK");
        stream
    };
    let _streams: Vec<_> = (0..5).map(open).collect();
}

#[test]
fn a_change_is_audited_even_if_its_client_disconnects() {
    let mut cluster = crate::harness::cluster::RunningCluster::start(3, &[]);
    Service::new(cluster.node(1), "admin").ok(r#"POST /v1/topics {"name":"audited"}"#);
    cluster.kill(2);
    cluster.kill(3);
    let mut stream = TcpStream::connect(cluster.node(1).admin).unwrap();
    let headers = "Content-Type: application/json\r\nContent-Length: 11\r\nExpect: 100-continue";
    write!(stream, "POST /v1/topics/audited/partitions HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    assert_eq!(BufReader::new(&stream).lines().next().unwrap().unwrap(), "HTTP/1.1 100 Continue");
    stream.write_all(br#"{"count":9}"#).unwrap();
    drop(stream);
    let count = || {
        cluster
            .log(1)
            .lines()
            .filter(|line| line.contains("change request") && line.contains("audited"))
            .count()
    };
    crate::harness::wait_until(|| count() == 2);
}

#[test]
fn rejected_requests_do_not_crowd_changes_out_of_the_audit_log() {
    let cluster = crate::harness::cluster::RunningCluster::start(1, &[]);
    let admin = Service::new(cluster.node(1), "admin");
    admin.ok(r#"POST /v1/topics {"name":"t"}"#);
    for number in 0..120 {
        assert_eq!(admin.send(&format!("DELETE /v1/topics/missing-{number}")).0, 404);
        admin.ok(&format!(r#"POST /v1/topics/t/configs {{"retention.ms":{}}}"#, 7_000_000 + number));
    }
    let log = cluster.log(1);
    let count = |text: &str| {
        log.lines().filter(|line| line.contains("change request") && line.contains(text)).count()
    };
    assert_eq!((count("retention.ms"), count("7000119")), (120, 1));
}

#[test]
fn a_throttled_reader_is_not_at_the_end_of_the_log_and_keeps_its_cursor() {
    let (broker, proxy) = start(1);
    let cursor = proxy.ok("GET /v1/topics/t/records")["cursor"].as_str().unwrap().to_owned();
    proxy.ok(&format!("POST /v1/topics/t/records {}", "x".repeat(500_000)));
    brokerctl(&broker, "quota set --client-id http-proxy consumer_byte_rate=100", "");
    proxy.ok("GET /v1/topics/t/records");
    // A change of the quota ends the wait in the HTTP layer, so the next fetch reaches the shard and is
    // throttled there.
    brokerctl(&broker, "quota set --client-id http-proxy consumer_byte_rate=101", "");
    proxy.expect("GET /v1/topics/t/records => !429 THROTTLING_QUOTA_EXCEEDED");
    // 500,000 bytes at about 100 per second, whether the request ends in the HTTP layer or in the shard.
    for rate in [101, 102] {
        brokerctl(&broker, &format!("quota set --client-id http-proxy consumer_byte_rate={rate}"), "");
        let seconds = proxy.header("GET /v1/topics/t/records", "retry-after").expect("the header");
        assert!((6..6_000).contains(&seconds.parse::<u32>().unwrap()), "{seconds}");
    }
    let resuming = proxy.with("Accept: text/event-stream").with(&format!("Last-Event-ID: {cursor}"));
    let (status, events) = resuming.send("GET /v1/topics/t/records?from=latest");
    assert_eq!(status, 200);
    assert!(events.as_str().unwrap().starts_with(&format!("id: {cursor}\nevent: error\n")), "{events}");
}
