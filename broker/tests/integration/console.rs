//! Tests of the console's JSON API and its access control. `tools/compat/console` tests the page in a
//! browser.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::brokerctl::{brokerctl, numbers};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{JSON, TOKEN, delete, get, http, post};
use crate::harness::{DEADLINE, RunningBroker, wait_until};
use serde_json::{Value, json};

/// The values of records, as text.
fn values(records: &Value) -> Vec<&str> {
    let records = records["records"].as_array().expect("a list");
    records.iter().map(|record| record["value"]["text"].as_str().expect("text")).collect()
}

#[test]
fn the_root_serves_the_page_to_browsers_and_a_route_list_to_other_clients() {
    let broker = RunningBroker::start(&[]);
    let page = http(&broker, "GET", "/", &["Accept: text/html,*/*;q=0.8"], "");
    assert_eq!(page.status, 200);
    assert!(
        page.head.contains("content-security-policy: default-src 'none'; script-src 'self';"),
        "{}",
        page.head
    );
    let text = String::from_utf8(page.body).expect("text");
    // The broker itself serves every asset that the page references.
    let assets = text.split(['"', '\'']).filter(|part| part.starts_with("console/"));
    let statuses: Vec<u16> =
        assets.map(|name| http(&broker, "GET", &format!("/{name}"), &[], "").status).collect();
    assert!(statuses.len() >= 3 && statuses.iter().all(|status| *status == 200), "{statuses:?}");
    assert!(!text.contains("://"), "nothing is loaded from elsewhere");
    assert_eq!(
        broker.http_get("/").1,
        "/metrics\n/metrics/clients\n/metrics/strimzi\n/health/live\n/health/ready\n/v1/node\n/v1/shards\n"
    );
    let etag = page.head.lines().find_map(|line| line.strip_prefix("etag: ")).expect("a tag").to_owned();
    let revalidated =
        http(&broker, "GET", "/", &["Accept: text/html", &format!("If-None-Match: {etag}")], "");
    assert_eq!((revalidated.status, revalidated.body.len()), (304, 0));
    assert_eq!(http(&broker, "HEAD", "/v1/node", &[], "").body.len(), 0);
    assert_eq!(http(&broker, "PUT", "/metrics", &[], "").status, 405);
}

#[test]
fn a_topic_is_created_written_read_altered_and_deleted() {
    let broker = RunningBroker::start(&[]);
    let new_topic = json!({ "name": "orders", "partitions": 2, "configs": { "retention.ms": 123_456 } });
    assert_eq!(post(&broker, "/v1/topics", &new_topic), (201, json!({ "name": "orders" })));
    let (status, error) = post(&broker, "/v1/topics", &new_topic);
    assert_eq!((status, &error["code"]), (409, &json!("TOPIC_ALREADY_EXISTS")));
    let (status, error) = post(&broker, "/v1/topics", &json!({ "name": "x", "colour": 1 }));
    assert!(status == 400 && error["error"].as_str().is_some_and(|text| text.contains("colour")), "{error}");

    for n in 0..5 {
        let record = json!({ "partition": n % 2, "key": format!("k{n}"), "value": format!("<b>{n}</b>") });
        assert_eq!(post(&broker, "/v1/topics/orders/records", &record).0, 201);
    }
    let bytes = json!({ "partition": 0, "value": { "base64": "//4A" }, "headers": [{ "name": "trace", "value": "42" }] });
    let (_, sent) = post(&broker, "/v1/topics/orders/records", &bytes);
    assert_eq!(sent, json!({ "partition": 0, "offset": 3 }));

    let records = |query: &str| get(&broker, &format!("/v1/topics/orders/records?{query}"));
    let oldest = records("oldest&limit=5");
    assert_eq!(values(&oldest), ["<b>0</b>", "<b>1</b>", "<b>2</b>", "<b>3</b>", "<b>4</b>"]);
    let last = records(&format!("after={}", oldest["after"].as_str().expect("text")));
    assert_eq!(last["records"][0]["value"], json!({ "base64": "//4A", "bytes": 3 }));
    assert_eq!(
        last["records"][0]["headers"],
        json!([{ "name": "trace", "value": { "text": "42", "bytes": 2 } }])
    );
    assert_eq!((last["records"].as_array().map(Vec::len), &last["is_complete"]), (Some(1), &json!(true)));

    let newest = records("limit=2");
    assert_eq!(newest["records"][0]["offset"], 3);
    let before = records(&format!("limit=2&before={}", newest["before"].as_str().expect("text")));
    assert_eq!(values(&before), ["<b>3</b>", "<b>2</b>"]);
    assert_eq!(values(&records("partition=1")), ["<b>3</b>", "<b>1</b>"]);
    assert_eq!(values(&records("key=K4")), ["<b>4</b>"]);
    assert_eq!(values(&records("oldest&text=%3E2%3C")), ["<b>2</b>"]);
    assert_eq!(values(&records("partition=0&offset=1&limit=1")), ["<b>2</b>"]);
    assert_eq!(http(&broker, "GET", "/v1/topics/orders/records?partition=2", &[], "").status, 400);

    let full_record = get(&broker, "/v1/topics/orders/records/0/3");
    assert_eq!(full_record["value"]["bytes"], 3);
    let file = http(&broker, "GET", "/v1/topics/orders/records/0/3?part=value", &[], "");
    assert_eq!(file.body, [0xff, 0xfe, 0]);
    assert!(file.head.contains("content-disposition: attachment"), "{}", file.head);
    assert_eq!(http(&broker, "GET", "/v1/topics/orders/records/0/99", &[], "").status, 404);
    let last_offset = format!("/v1/topics/orders/records/0/{}", i64::MAX);
    assert_eq!(http(&broker, "GET", &last_offset, &[], "").status, 404);

    let value = |configs: &Value, name: &str| {
        let found = configs.as_array().expect("a list").iter().find(|config| config["name"] == name).cloned();
        found.map(|config| (config["value"].clone(), config["source"].clone())).expect("it is listed")
    };
    let configs = get(&broker, "/v1/topics/orders/configs");
    assert_eq!(value(&configs, "retention.ms"), (json!("123456"), json!("topic")));
    let change = json!({ "retention.ms": null, "cleanup.policy": "compact" });
    let (status, configs) = post(&broker, "/v1/topics/orders/configs", &change);
    assert_eq!((status, value(&configs, "cleanup.policy").0), (200, json!("compact")));
    assert_eq!(value(&configs, "retention.ms").1, "default");
    let node_id = &get(&broker, "/v1/node")["node_id"];
    let configs = get(&broker, &format!("/v1/brokers/{node_id}/configs"));
    assert_eq!(value(&configs, "log.dirs").1, "file");

    assert_eq!(post(&broker, "/v1/topics/orders/partitions", &json!({ "count": 3 })).0, 200);
    let topic = get(&broker, "/v1/topics/orders");
    let row = &topic["partitions"]["items"][0];
    assert_eq!(
        (&topic["partitions"]["total"], &row["start_offset"], &row["end_offset"]),
        (&json!(3), &json!(0), &json!(4))
    );
    assert_eq!(get(&broker, "/v1/topics?search=ORD")["items"][0]["name"], "orders");
    assert_eq!(get(&broker, "/v1/topics?search=other")["total"], 0);
    let listed = |field: &str| get(&broker, "/v1/topics?search=orders")["items"][0][field].clone();
    assert_eq!((listed("records"), listed("cleanup_policy")), (json!(6), json!("compact")));
    assert_eq!(delete(&broker, "/v1/topics/orders"), 200);
    for (method, path, body) in [
        ("GET", "", ""),
        ("DELETE", "", ""),
        ("GET", "/configs", ""),
        ("POST", "/configs", r#"{"retention.ms": 1}"#),
        ("POST", "/partitions", r#"{"count": 9}"#),
    ] {
        let response = http(&broker, method, &format!("/v1/topics/orders{path}"), &[JSON], body);
        let missing =
            json!({ "error": "topic 'orders' does not exist", "code": "UNKNOWN_TOPIC_OR_PARTITION" });
        assert_eq!((response.status, response.json()), (404, missing), "{method} {path}");
    }
}

#[test]
fn long_lists_are_paginated_and_a_long_search_returns_a_cursor() {
    let broker = RunningBroker::start(&[]);
    for n in 0..30 {
        post(&broker, "/v1/topics", &json!({ "name": format!("t{n:02}"), "partitions": 1 }));
    }
    let page = get(&broker, "/v1/topics?from=25&limit=10");
    assert_eq!((&page["total"], page["items"].as_array().map(Vec::len)), (&json!(30), Some(5)));
    assert_eq!(page["items"][0]["name"], "t25");

    brokerctl(&broker, "produce t00", &numbers(1..=20_000));
    let search = |query: String| get(&broker, &format!("/v1/topics/t00/records?text=19999&{query}"));
    for (start, cursor_name) in [("oldest", "after"), ("", "before")] {
        let (mut result, mut searched_records) = (search(start.to_owned()), 0);
        while result["records"].as_array().is_some_and(Vec::is_empty) {
            assert_eq!(result["is_complete"], false, "the record exists: {result}");
            searched_records += result["searched"]["records"].as_u64().expect("a number");
            result = search(format!("{cursor_name}={}", result[cursor_name].as_str().expect("text")));
        }
        assert_eq!(values(&result), ["19999"], "after {searched_records} records");
    }
}

#[test]
fn an_oversized_body_is_rejected_before_it_is_sent() {
    let broker = RunningBroker::start(&[]);
    let mut stream = TcpStream::connect(broker.admin).expect("connected");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let head = format!(
        "POST /v1/topics HTTP/1.1\r\nHost: {}\r\n{JSON}\r\nContent-Length: 99999999999\r\n\r\n",
        broker.admin
    );
    stream.write_all(head.as_bytes()).expect("sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 413");
}

#[test]
fn cross_site_requests_and_requests_without_the_token_are_rejected() {
    let broker = RunningBroker::start(&[]);
    let status = |method: &str, headers: &[&str], body: &str| {
        http(&broker, method, "/v1/topics", headers, body).status
    };
    assert_eq!(status("GET", &[], ""), 200);
    let port = broker.admin.port();
    assert_eq!(status("GET", &[&format!("Host: localhost:{port}")], ""), 200);
    assert_eq!(status("GET", &[&format!("Host: rebound.example:{port}")], ""), 403);
    assert_eq!(status("GET", &["Origin: https://evil.example"], ""), 403);
    assert_eq!(status("GET", &["Sec-Fetch-Site: cross-site"], ""), 403);
    assert_eq!(status("GET", &["X-Forwarded-For: 10.0.0.1"], ""), 403);
    let new_topic = r#"{"name": "made-by-a-form"}"#;
    assert_eq!(status("POST", &["Content-Type: text/plain"], new_topic), 415);
    assert_eq!(status("POST", &[JSON, "Origin: null"], new_topic), 403);
    assert_eq!(status("POST", &[JSON, &format!("Origin: http://{}", broker.admin)], new_topic), 201);

    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let file = dir.path().join("token");
    std::fs::write(&file, "0123456789abcdef\n").expect("written");
    let flag = format!("--set=admin_token_file={}", file.display());
    let broker = RunningBroker::start(&[&flag, "--set=console=read-only"]);
    let with_token = |method: &str, path: &str| {
        http(&broker, method, path, &["Authorization: Bearer 0123456789abcdef", "Host: any.example"], "")
            .status
    };
    assert_eq!(http(&broker, "GET", "/v1/topics", &[], "").status, 401);
    assert_eq!(
        http(&broker, "GET", "/", &["Accept: text/html"], "").status,
        200,
        "the page prompts for the token"
    );
    assert_eq!(with_token("GET", "/v1/topics"), 200);
    assert_eq!(with_token("DELETE", "/v1/topics/x"), 403);
    let broker = RunningBroker::start(&["--set=console=off"]);
    assert_eq!(broker.http_get("/v1/topics").0, 404);
    assert!(http(&broker, "GET", "/", &["Accept: text/html"], "").body.starts_with(b"/metrics\n"));
}

#[test]
fn a_group_with_any_name_is_shown_reset_and_deleted() {
    let broker = RunningBroker::start(&[]);
    post(&broker, "/v1/topics", &json!({ "name": "t", "partitions": 1 }));
    brokerctl(&broker, "produce t", &numbers(1..=10));
    // A percent-encoded group id with a slash, markup and a right-to-left override.
    let id = "..%2F%3Cb%3E%E2%80%AE";
    let offsets = |offset: i64| json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": offset }] });
    assert_eq!(post(&broker, &format!("/v1/group/offsets?id={id}"), &offsets(4)).0, 200);
    let groups = get(&broker, "/v1/groups");
    assert_eq!(groups["items"][0]["id"], "../<b>\u{202e}");
    assert_eq!((&groups["items"][0]["lag"], &groups["items"][0]["state"]), (&json!(6), &json!("Empty")));
    let group = get(&broker, &format!("/v1/group?id={id}"));
    assert_eq!(
        (&group["offsets"]["items"][0]["committed"], &group["history"][0]["lag"]),
        (&json!(4), &json!(6))
    );

    let plan = get(&broker, &format!("/v1/group/offsets?id={id}&to=shift&value=-3"));
    assert_eq!((&plan["offsets"][0]["new"], &plan["offsets"][0]["new_lag"]), (&json!(1), &json!(9)));
    assert_eq!(get(&broker, &format!("/v1/group?id={id}"))["lag"], 6, "a plan changes nothing");
    assert_eq!(post(&broker, &format!("/v1/group/offsets?id={id}"), &offsets(1)).0, 200);
    let missing = json!({ "offsets": [{ "topic": "none", "partition": 0, "offset": 0 }] });
    let (status, body) = post(&broker, &format!("/v1/group/offsets?id={id}"), &missing);
    assert_eq!((status, &body["error"]), (404, &json!("topic 'none' does not exist")));
    assert_eq!(get(&broker, &format!("/v1/group?id={id}"))["lag"], 9);
    assert_eq!(delete(&broker, &format!("/v1/group?id={id}")), 200);
    assert_eq!(get(&broker, "/v1/groups")["total"], 0);
    assert_eq!(http(&broker, "GET", "/v1/group?id=none", &[], "").status, 404);
}

#[test]
fn the_admin_token_bypasses_acls_and_manages_users_and_acls() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let file = dir.path().join("token");
    std::fs::write(&file, TOKEN).expect("written");
    let token = format!("--set=admin_token_file={}", file.display());
    let mut flags = vec![
        "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super_users=User:admin",
    ];
    let without_token = RunningBroker::start(&flags);
    assert_eq!(
        http(&without_token, "GET", "/v1/topics", &[], "").status,
        403,
        "ACLs are enabled, and there is no token"
    );
    without_token.terminate();
    flags.push(&token);
    let broker = RunningBroker::start(&flags);
    assert_eq!(post(&broker, "/v1/topics", &json!({ "name": "t" })).0, 201);
    assert_eq!(post(&broker, "/v1/users", &json!({ "name": "ali<ce", "password": "secret" })).0, 200);
    let users = get(&broker, "/v1/users");
    assert_eq!(
        users["items"],
        json!([{ "name": "ali<ce", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"] }])
    );
    assert_eq!(delete(&broker, "/v1/user?name=ali%3Cce"), 200);
    assert_eq!(delete(&broker, "/v1/user?name=ali%3Cce"), 404);

    let entry = json!({
        "resource_type": "TOPIC", "resource_name": "t", "pattern_type": "LITERAL", "principal": "User:alice", "host": "*",
        "operation": "READ", "permission": "ALLOW",
    });
    assert_eq!(post(&broker, "/v1/acls", &entry).0, 201);
    assert_eq!(get(&broker, "/v1/acls?search=alice")["items"], json!([entry]));
    let mut invalid = entry.clone();
    invalid["operation"] = json!("DANCE");
    assert_eq!(post(&broker, "/v1/acls", &invalid).0, 400);
    assert_eq!(post(&broker, "/v1/acls/delete", &entry), (200, json!({ "deleted": 1 })));
    assert_eq!(get(&broker, "/v1/acls")["total"], 0);
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let broker = RunningBroker::start(&[]);
    let set = |entity: Value, quotas: Value| {
        post(&broker, "/v1/quotas", &json!({ "entity": entity, "quotas": quotas }))
    };
    let user_and_client = json!({ "client-id": null, "user": "ali<ce" });
    let quotas = json!({ "producer_byte_rate": 1_000_000, "request_percentage": 12.5 });
    assert_eq!(set(user_and_client.clone(), quotas).0, 200);
    assert_eq!(set(json!({ "ip": "127.0.0.9" }), json!({ "connection_creation_rate": 5 })).0, 200);
    let all = get(&broker, "/v1/quotas");
    assert_eq!(all["total"], 2);
    let user_quotas = json!([{ "entity": user_and_client, "quotas": { "producer_byte_rate": 1e6, "request_percentage": 12.5 } }]);
    assert_eq!(get(&broker, "/v1/quotas?search=ALI")["items"], user_quotas);
    // Quotas that the request omits are unchanged.
    assert_eq!(set(user_and_client.clone(), json!({ "producer_byte_rate": null })).0, 200);
    assert_eq!(
        get(&broker, "/v1/quotas?search=ali")["items"][0]["quotas"],
        json!({ "request_percentage": 12.5 })
    );
    assert_eq!(set(user_and_client, json!({ "request_percentage": null })).0, 200);
    assert_eq!(get(&broker, "/v1/quotas")["total"], 1);

    for (entity, quotas) in [
        (json!({ "user": "a" }), json!({ "speed": 1 })),
        (json!({ "user": "a" }), json!({ "producer_byte_rate": -1 })),
        (json!({ "group": "a" }), json!({ "producer_byte_rate": 1 })),
        (json!({ "ip": "nowhere" }), json!({ "connection_creation_rate": 1 })),
        (json!({}), json!({ "producer_byte_rate": 1 })),
    ] {
        let (status, error) = set(entity, quotas);
        assert!(status == 409 && error["error"].as_str().is_some_and(|text| !text.is_empty()), "{error}");
    }
    assert_eq!(set(json!({ "user": "a" }), json!({})).0, 400);
    assert_eq!(set(json!({ "user": "a" }), json!({ "producer_byte_rate": "fast" })).0, 400);
}

#[test]
fn one_node_shows_the_whole_cluster_and_reports_unreachable_brokers() {
    let settings = [
        "broker_session_timeout_ms=6000",
        "controller_quorum_election_timeout_ms=1000",
        "offsets_topic_num_partitions=3",
        "offsets_topic_replication_factor=3",
    ];
    let mut cluster = RunningCluster::start(3, &settings);
    let get_from_first = |path: &str| get(cluster.node(1), path);
    wait_until(|| get_from_first("/v1/cluster")["brokers"].as_array().map(Vec::len) == Some(3));
    let new_topic = json!({ "name": "t", "partitions": 3, "replicas": 1 });
    wait_until(|| [201, 409].contains(&post(cluster.node(1), "/v1/topics", &new_topic).0));
    for partition in 0..3 {
        let record = json!({ "partition": partition, "value": partition.to_string() });
        let (status, body) = post(cluster.node(1), "/v1/topics/t/records", &record);
        assert_eq!(status, 201, "{body}");
    }
    assert_eq!(values(&get_from_first("/v1/topics/t/records?oldest")), ["0", "1", "2"]);
    let group = json!({ "offsets": [{ "topic": "t", "partition": 2, "offset": 0 }] });
    for id in ["a", "b", "c"] {
        let (status, body) = post(cluster.node(1), &format!("/v1/group/offsets?id={id}"), &group);
        assert_eq!(status, 200, "{body}");
    }
    let groups = get_from_first("/v1/groups");
    assert_eq!((&groups["total"], &groups["items"][2]["lag"]), (&json!(3), &json!(1)));
    let quorum = get_from_first("/v1/quorum");
    assert_eq!(quorum["nodes"].as_array().map(Vec::len), Some(3), "{quorum}");
    wait_until(|| {
        get_from_first("/v1/history?broker=2")["points"].as_array().is_some_and(|points| !points.is_empty())
    });

    cluster.kill(3);
    let partial = get(cluster.node(1), "/v1/topics/t/records?oldest");
    assert_eq!(
        (values(&partial).len(), partial["errors"].as_array().map(Vec::len)),
        (2, Some(1)),
        "{partial}"
    );
    wait_until(|| get(cluster.node(1), "/v1/cluster")["offline"] == 1);
    let topics = get(cluster.node(1), "/v1/topics?problems");
    assert_eq!((&topics["total"], &topics["items"][0]["offline"]), (&json!(1), &json!(1)));
    assert_eq!(topics["items"][0].get("records"), Some(&Value::Null), "a partition is offline");
    for _ in 0..20 {
        let (status, body) = post(cluster.node(1), "/v1/topics/t/records", &json!({ "value": "no key" }));
        assert_eq!(status, 201, "{body}");
    }
}

#[test]
fn records_that_are_produced_during_a_failover_are_stored_once() {
    let mut cluster = RunningCluster::start(3, &[]);
    brokerctl(cluster.node(1), "topic create t --partitions 1 --replication-factor 3", "");
    cluster.wait_for_metadata();
    let topic = crate::harness::brokerctl::json(cluster.node(1), "topic describe t");
    let leader = topic["partitions"][0]["leader"].as_u64().expect("a leader") as usize;
    let follower = leader % 3 + 1;
    for value in 1..=4 {
        if value == 3 {
            cluster.kill(leader);
        }
        let record = json!({ "value": value.to_string() });
        let (status, body) = post(cluster.node(follower), "/v1/topics/t/records", &record);
        assert_eq!(status, 201, "{body}");
    }
    assert_eq!(brokerctl(cluster.node(follower), "consume t", ""), numbers(1..=4));
}

#[test]
fn znodes_are_read_written_and_deleted() {
    let broker = RunningBroker::start(&[]);
    assert_eq!(get(&broker, "/v1/znodes")["is_used"], json!(false));
    let request = json!({ "path": "/a", "data": "<b>x</b>" });
    for _ in 0..2 {
        assert_eq!(post(&broker, "/v1/znodes", &request), (200, json!({ "path": "/a" })));
    }
    let (status, error) = post(&broker, "/v1/znodes", &json!({ "path": "/x/y", "data": "" }));
    assert!(status == 404 && error["error"].as_str().is_some_and(|text| text.contains("/x/y")), "{error}");
    let znode = get(&broker, "/v1/znodes?path=/a");
    assert_eq!((&znode["data"]["text"], &znode["version"]), (&json!("<b>x</b>"), &json!(1)));
    assert_eq!(get(&broker, "/v1/znodes?search=a&limit=1")["children"], json!(["a"]));
    assert_eq!(delete(&broker, "/v1/znodes?path=/a"), 200);
    assert_eq!(http(&broker, "GET", "/v1/znodes?path=/a", &[JSON], "").status, 404);
}

#[test]
fn aborting_the_transaction_of_an_unknown_or_empty_id_is_not_found() {
    let broker = RunningBroker::start(&[]);
    for id in ["unknown", ""] {
        assert_eq!(post(&broker, &format!("/v1/transaction/abort?id={id}"), &json!({})).0, 404, "{id:?}");
    }
    assert_eq!(get(&broker, "/v1/transactions")["total"], 0);
}
