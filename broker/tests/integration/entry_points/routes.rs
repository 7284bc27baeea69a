//! Tests of authentication and authorization on every HTTP route. Every resource that Alice must not learn
//! about has "secret" in its name.

use std::io::Read;

use protocol::messages::SchemaRegistryRequest;

use super::clients::{self, Identity};
use super::deployment::{Deployment, Node, PASSWORD, SHORT_FAILED_LOGIN_DELAY};
use super::{grant, kafka};
use crate::harness::http::TOKEN;
use crate::harness::service::{HTTP_PORTS, Service};

/// In these tables, `-` marks a request that a user without ACLs is denied, and `~` one whose response is
/// filtered.
pub(super) const REGISTRY: &str = r#"
    ~ GET /
    ~ GET /v1/metadata/id
    ~ GET /schemas/types
    - POST /subjects/secret-value/versions {"schema":"\"int\""}
    - POST /contexts/.secret/subjects/secret/versions {"schema":"\"int\""}
    ~ GET /schemas
    ~ GET /subjects
    ~ GET /contexts
    - GET /schemas/ids/1
    - GET /schemas/ids/1/schema
    - GET /schemas/ids/1/subjects
    - GET /schemas/ids/1/versions
    - GET /schemas/guids/GUID
    - GET /subjects/secret-value/versions
    - GET /subjects/secret-value/metadata
    - GET /subjects/secret-value/versions/1
    - GET /subjects/secret-value/versions/1/schema
    - GET /subjects/secret-value/versions/1/referencedby
    - POST /subjects/secret-value {"schema":"\"int\""}
    - POST /compatibility/subjects/secret-value/versions {"schema":"\"int\""}
    - POST /compatibility/subjects/secret-value/versions/1 {"schema":"\"int\""}
    - PUT /config {"compatibility":"FULL"}
    ~ GET /config
    - DELETE /config
    - PUT /config/secret-value {"compatibility":"FULL"}
    - GET /config/secret-value
    - DELETE /config/secret-value
    - PUT /mode {"mode":"READWRITE"}
    ~ GET /mode
    - DELETE /mode
    - PUT /mode/secret-value {"mode":"READWRITE"}
    - GET /mode/secret-value
    - DELETE /mode/secret-value
    - POST /v1/import []
    - DELETE /subjects/:.secret:secret/versions/1
    - DELETE /subjects/:.secret:secret?permanent=true
    - DELETE /contexts/.secret
"#;

pub(super) const PROXY: &str = r#"
    - POST /v1/topics/secret/records value
    - GET /v1/topics/secret/records
    - POST /v1/groups/secret/offsets {"topic":"secret","cursor":"0:0"}
    - POST /topics/secret {"records":[{"value":1}]}
    - POST /topics/secret/partitions/0 {"records":[{"value":1}]}
    ~ GET /brokers
    ~ GET /topics
    - GET /topics/secret
    - GET /topics/secret/partitions
    - GET /topics/secret/partitions/0
    - GET /topics/secret/partitions/0/offsets
    ~ GET /v3/clusters
    ~ GET /v3/clusters/CLUSTER
    ~ GET /v3/clusters/CLUSTER/topics
    - GET /v3/clusters/CLUSTER/topics/secret
    - POST /v3/clusters/CLUSTER/topics/secret/records {}
"#;

/// `?` is like `-`, but the super user's request fails too, because its resource does not exist.
pub(super) const CONSOLE: &str = r#"
    ~ GET /v1/session
    ~ POST /v1/session
    ~ DELETE /v1/session
    ~ GET /v1/permissions?topic=secret
    ~ GET /v1/subjects
    - GET /v1/cluster
    - GET /v1/history
    - GET /v1/quorum
    - GET /v1/mirrors
    ? GET /v1/mirrors/secret/topics
    - GET /v1/brokers/2/configs
    - GET /v1/brokers/2/disks
    - GET /v1/connections
    ~ GET /v1/topics
    - POST /v1/topics {"name":"secret2"}
    - GET /v1/topics/secret
    - DELETE /v1/topics/secret2
    - POST /v1/topics/secret/partitions {"count":2}
    - GET /v1/topics/secret/configs
    - POST /v1/topics/secret/configs {"retention.ms":"-1"}
    - GET /v1/topics/secret/records
    - POST /v1/topics/secret/records {"value":"v","partition":0}
    - GET /v1/topics/secret/records/0/0
    - GET /v1/topics/secret/groups
    ~ GET /v1/groups
    - GET /v1/group?id=secret
    - GET /v1/group/offsets?id=secret&to=earliest
    - POST /v1/group/offsets?id=secret {"offsets":[{"topic":"secret","partition":0,"offset":1}]}
    - GET /v1/group/configs?id=secret
    - POST /v1/group/configs?id=secret {"share.auto.offset.reset":"earliest"}
    - DELETE /v1/group?id=secret
    ~ GET /v1/transactions
    ? POST /v1/transaction/abort?id=secret {}
    - GET /v1/transactions/hanging
    ? POST /v1/transactions/hanging/abort {}
    - POST /v1/users {"name":"secret","password":"p"}
    - GET /v1/users
    - DELETE /v1/user?name=secret
    - POST /v1/quotas {"entity":{"user":"secret"},"quotas":{"producer_byte_rate":1}}
    - GET /v1/quotas
    - POST /v1/acls ACL
    - GET /v1/acls
    - POST /v1/acls/delete ACL
    - POST /v1/client-metrics/subscriptions {"name":"secret","configs":{"metrics":"*"}}
    - GET /v1/client-metrics/subscriptions
    - DELETE /v1/client-metrics/subscription?name=secret
    - GET /v1/client-metrics/instances
    ? GET /v1/client-metrics/instances/secret
    - POST /v1/znodes {"path":"/secret","data":""}
    - GET /v1/znodes?path=/secret
    - DELETE /v1/znodes?path=/secret
"#;

const ACL: &str = r#"{"resource_type":"TOPIC","resource_name":"secret","pattern_type":"LITERAL","principal":"User:bob","host":"*","operation":"READ","permission":"ALLOW"}"#;

/// Starts a secured cluster with the topic `secret`, and returns it with its registry, proxy and console
/// ports.
pub(super) fn start() -> (Deployment, [Service; 3]) {
    start_with(&[])
}

fn start_with(extra_settings: &[&str]) -> (Deployment, [Service; 3]) {
    let settings = [HTTP_PORTS[0], HTTP_PORTS[1], "http_listener_name=SASL_PLAINTEXT"];
    let deployment = Deployment::start_cluster_with(&[&settings[..], extra_settings].concat());
    deployment.create_topic(Node::SecuredBroker, "secret");
    let services = ["schema_registry", "http_proxy", "admin"]
        .map(|port| Service::new(deployment.node(Node::SecuredBroker), port));
    (deployment, services)
}

pub(super) fn operator(service: &Service) -> Service {
    service.with(&format!("Authorization: Bearer {TOKEN}"))
}

#[test]
fn each_route_needs_credentials_and_permissions() {
    let (_deployment, [registry, proxy, console]) = start_with(&[SHORT_FAILED_LOGIN_DELAY]);
    let guid = operator(&registry).ok(r#"POST /subjects/secret-value/versions {"schema":"\"int\""}"#)["guid"]
        .clone();
    let cluster = operator(&registry).ok("GET /v1/metadata/id")["id"].clone();
    let (proxy, mut violations) =
        (proxy.with("Content-Type: application/vnd.kafka.json.v2+json"), Vec::new());
    let embedded = REGISTRY.replace(" /", " /v1/registry/").replace("/\n", "\n");
    for (service, table) in
        [(&registry, REGISTRY), (&proxy, PROXY), (&console, CONSOLE), (&console, &embedded)]
    {
        let table = table
            .replace("ACL", ACL)
            .replace("GUID", guid.as_str().unwrap())
            .replace("CLUSTER", cluster.as_str().unwrap());
        for (kind, request) in table.lines().filter_map(|line| line.trim().split_once(' ')) {
            let [anonymous, guess, alice, admin] = [
                service.clone(),
                service.with("Authorization: Bearer a guess"),
                service.as_user("alice", PASSWORD),
                service.as_user("admin", PASSWORD),
            ]
            .map(|caller| caller.send(request));
            let leaks = alice.1.to_string().contains("secret") && !request.contains("secret");
            let is_allowed = admin.0 < 300 || kind == "?" && matches!(admin.0, 400 | 404 | 409);
            if [anonymous.0, guess.0, alice.0] != [401, 401, if kind == "~" { 200 } else { 403 }]
                || leaks
                || !is_allowed
            {
                violations.push(format!(
                    "{request}: {} {}; alice: {} {}; admin: {} {}",
                    anonymous.0, guess.0, alice.0, alice.1, admin.0, admin.1
                ));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_registry_needs_the_same_permissions_on_the_kafka_port() {
    let (deployment, _) = start();
    for (kind, line) in
        REGISTRY.lines().filter(|line| !line.contains("GUID")).filter_map(|line| line.trim().split_once(' '))
    {
        let mut parts = line.splitn(3, ' ');
        let [method, target, body] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        let request = SchemaRegistryRequest {
            method: method.into(),
            target: target.into(),
            body: body.as_bytes().into(),
            ..Default::default()
        };
        let [alice, admin] = [Identity::User, Identity::SuperUser].map(|identity| {
            kafka(clients::ssl(&deployment, Node::SecuredBroker, identity))
                .call(&request, 0, |response| response.status)
                .unwrap()
        });
        assert!(alice == if kind == "~" { 200 } else { 403 } && admin < 300, "{line}: {alice} {admin}");
    }
}

#[test]
fn access_to_one_topic_does_not_extend_to_other_schemas() {
    let (deployment, [registry, proxy, _]) = start();
    grant(&deployment, "User:alice", "mine");
    operator(&registry).ok(r#"POST /subjects/secret-value/versions {"schemaType":"JSON","schema":"{}"}"#);
    let referrer = r#"POST /subjects/mine-value/versions {"schemaType":"JSON","schema":"{}","references":[{"name":"s","subject":"secret-value","version":1}]}"#;
    let alice = registry.as_user("alice", PASSWORD);
    alice.expect(&format!("{referrer} => !40301"));
    alice.expect(
        r#"
        PUT /mode/mine-value {"mode":"IMPORT"} => !40301
        PUT /config/mine-key {"alias":"secret-value"} => !40301
    "#,
    );
    proxy.as_user("alice", PASSWORD).expect(
        r#"
        POST /v1/topics/mine/records?schema=1 {} => !403
        POST /v1/topics/mine/records {} => {"offset":0}
        POST /v1/groups/secret/offsets {"topic":"mine","cursor":"0:0"} => !403
        GET /v1/topics/mine/records?group=secret => !403
    "#,
    );
    operator(&registry).ok(referrer);
    alice.expect(
        r#"
        GET /subjects/secret-value/versions/1 => {"id":1}
        GET /subjects => ["mine-value"]
    "#,
    );
}

#[test]
fn a_new_password_ends_sessions_and_streams() {
    let (deployment, [registry, proxy, console]) = start();
    grant(&deployment, "User:alice", "secret");
    let token = console.as_user("alice", PASSWORD).ok("POST /v1/session")["token"].clone();
    let session = console.with(&format!("Authorization: Bearer {}", token.as_str().unwrap()));
    session.expect(r#"GET /v1/session => {"principal":"User:alice"}"#);
    let (_, mut stream) = proxy
        .as_user("alice", PASSWORD)
        .with("Accept: text/event-stream")
        .open("GET /v1/topics/secret/records");

    operator(&console).ok(r#"POST /v1/users {"name":"alice","password":"new"}"#);
    operator(&proxy).ok("POST /v1/topics/secret/records afterwards");
    session.expect("GET /v1/session => !401");
    registry.as_user("alice", PASSWORD).expect("GET /subjects => !40101");
    registry.as_user("alice", "new").expect("GET /subjects => []");
    let mut events = String::new();
    stream.read_to_string(&mut events).unwrap();
    assert!(events.contains("event: error") && !events.contains("afterwards"), "{events}");
}

#[test]
fn quotas_apply_to_http_producers() {
    let (deployment, [_, proxy, console]) = start();
    grant(&deployment, "User:alice", "secret");
    operator(&console)
        .ok(r#"POST /v1/quotas {"entity":{"user":"alice"},"quotas":{"producer_byte_rate":10}}"#);
    let (alice, request) =
        (proxy.as_user("alice", PASSWORD), format!("POST /v1/topics/secret/records {}", "x".repeat(10_000)));
    alice.ok(&request);
    alice.expect(&format!("{request} => !429"));
    proxy.as_user("admin", PASSWORD).ok(&request);
    alice.ok("GET /v1/topics/secret/records");
    operator(&console)
        .ok(r#"POST /v1/quotas {"entity":{"user":"alice"},"quotas":{"producer_byte_rate":1000000}}"#);
    alice.ok(&request);
}
