//! Tests that every entry point applies the same authentication and authorization: entry point × identity ×
//! privileged action.
//!
//! A new entry point is a row of [`entry_points`], a new action a row of [`actions::ACTIONS`]. Whatever the
//! entry point, the super user may do everything and nobody else may do anything. Each attempt is judged by
//! its response and, where it changes the cluster, by its effect and its audit record. [`credentials`] has
//! the rows for changed and deleted credentials, and [`indirect`] those for aliases and dead letters.

mod actions;
mod audit;
mod audit_delivery;
mod audit_effects;
mod clients;
mod credentials;
mod deployment;
mod http_limits;
mod indirect;
mod mirrors;
mod reserve;
mod routes;

use std::io::{Read, Write};
use std::net::TcpStream;

use protocol::ErrorCode;
use protocol::messages::*;
use serde_json::json;

use crate::harness::cluster::RunningCluster;
use crate::harness::http::{JSON, get, http, post};
use crate::harness::{DEADLINE, wait_until};
use actions::{ACTIONS, Outcome};
use clients::{Client, Identity, Kafka};
use deployment::{Deployment, Node};

use Identity::{Anonymous, SuperUser, User, WrongSecret};

/// A listener of a node, and a way to connect to it.
struct EntryPoint {
    name: &'static str,
    node: Node,
    /// The identities that a client can present at this entry point.
    identities: &'static [Identity],
    connect: fn(&Deployment, Node, Identity) -> Client<'_>,
}

fn entry_points() -> Vec<EntryPoint> {
    const ALL: &[Identity] = &[Anonymous, WrongSecret, User, SuperUser];
    const SHARED_SECRET: &[Identity] = &[Anonymous, WrongSecret, SuperUser];
    let row = |name, node, identities, connect| EntryPoint { name, node, identities, connect };
    let mut rows = vec![
        row("PLAINTEXT", Node::ControllerOnly, &[Anonymous], clients::plaintext),
        row("admin HTTP without a token", Node::ControllerOnly, &[Anonymous], clients::http),
        row("PLAINTEXT", Node::UnconfiguredBroker, &[Anonymous], clients::plaintext),
        row("admin HTTP without a token", Node::UnconfiguredBroker, &[Anonymous], clients::http),
        row("ZooKeeper", Node::UnconfiguredBroker, &[Anonymous], clients::zookeeper),
    ];
    // The cluster's broker forwards requests to the controller-only node. The standalone broker is its own
    // controller.
    for node in [Node::Standalone, Node::SecuredBroker] {
        rows.extend([
            row("PLAINTEXT", node, &[Anonymous], clients::plaintext),
            row("SASL_PLAINTEXT", node, ALL, clients::sasl_plaintext),
            row("SASL_SSL", node, ALL, clients::sasl_ssl),
            row("SSL", node, ALL, clients::ssl),
            row("SSL, resumed", node, &[User, SuperUser], clients::ssl_resumed),
            row(
                "SSL, with another listener's ticket",
                node,
                &[Anonymous, WrongSecret],
                clients::ssl_foreign_ticket,
            ),
            row("ZooKeeper", node, SHARED_SECRET, clients::zookeeper),
            row("admin HTTP", node, SHARED_SECRET, clients::http),
        ]);
    }
    rows
}

#[test]
fn only_the_super_user_performs_privileged_actions_at_any_entry_point() {
    let deployment = Deployment::start();
    let (mut attempts, mut violations) = (0, Vec::new());
    let mut expected_records = Vec::new();
    for entry in entry_points() {
        for &identity in entry.identities {
            for action in ACTIONS.iter().filter(|action| action.is_served_by(entry.node)) {
                let mut client = (entry.connect)(&deployment, entry.node, identity);
                if !action.is_supported_by(&client) {
                    continue;
                }
                attempts += 1;
                let resource = format!("resource-{attempts:04}");
                if action.needs_topic {
                    deployment.create_topic(entry.node, &resource);
                    // Another broker may host the tree, and learn of the topic later.
                    if let (Client::Zookeeper(session), SuperUser) = (&mut client, identity) {
                        let path = format!("/brokers/topics/{resource}");
                        wait_until(|| crate::znodes::get(session, &path, false).is_ok());
                    }
                }
                let outcome = action.attempt(&mut client, &resource);
                let took_effect =
                    action.took_effect.map(|check| check(deployment.observer(entry.node), &resource));
                let is_allowed = identity == SuperUser;
                let expected = if is_allowed { Outcome::Allowed } else { Outcome::Denied };
                // A client that fails to log in makes no request.
                let is_admitted =
                    matches!(identity, User | SuperUser) || ["PLAINTEXT", "ZooKeeper"].contains(&entry.name);
                let record = (is_admitted && action.is_administrative()).then(|| {
                    let outcome = if is_allowed { "success" } else { "denied" };
                    json!([principal(entry.name, identity), "127.0.0.1", outcome])
                });
                let context = format!("{:?}, {}, {identity:?}, {}", entry.node, entry.name, action.name);
                expected_records.push((resource, action.needs_topic, record, context));
                if outcome != expected || took_effect == Some(!is_allowed) {
                    violations.push(format!(
                        "{:?}, {}, {identity:?}, {}: {outcome:?}, took effect: {took_effect:?}",
                        entry.node, entry.name, action.name
                    ));
                }
            }
        }
    }
    let records = audit::all_records(&deployment);
    for (resource, has_topic, expected, context) in expected_records {
        let found: Vec<_> = records
            .iter()
            .filter(|record| record["resource"].as_str().is_some_and(|name| name.contains(&resource)))
            .filter(|record| !(has_topic && record["operation"] == "CreateTopics"))
            .map(|record| json!([record["principal"], record["client_address"], record["outcome"]]))
            .collect();
        if found != expected.as_slice() {
            violations.push(format!("{context}: expected the audit record {expected:?}, found {found:?}"));
        }
    }
    assert!(violations.is_empty(), "{} of {attempts} attempts:\n{}", violations.len(), violations.join("\n"));
}

/// The name of an admitted client in audit records.
fn principal(entry_point: &str, identity: Identity) -> String {
    let user = if identity == SuperUser { "admin" } else { "alice" };
    match entry_point {
        _ if identity == Anonymous => "User:ANONYMOUS".to_owned(),
        "admin HTTP" => "operator".to_owned(),
        "ZooKeeper" => "User:digest:super".to_owned(),
        "SSL" | "SSL, resumed" => format!("User:CN={user}"),
        _ => format!("User:{user}"),
    }
}

fn grant(deployment: &Deployment, principal: &str, topic: &str) {
    allow(deployment, principal, "ALL", "TOPIC", topic);
}

fn allow(deployment: &Deployment, principal: &str, operation: &str, resource_type: &str, name: &str) {
    let acl = json!({
        "resource_type": resource_type, "resource_name": name, "pattern_type": "LITERAL",
        "principal": principal, "host": "*", "operation": operation, "permission": "ALLOW",
    });
    let (status, body) = post(deployment.observer(Node::SecuredBroker), "/v1/acls", &acl);
    assert!(status < 300, "{body}");
}

fn kafka(client: Client<'_>) -> Kafka {
    let Client::Kafka(kafka) = client else { panic!("not a Kafka listener") };
    kafka
}

#[test]
fn a_forwarded_request_is_authorized_per_resource() {
    let deployment = Deployment::start_cluster();
    deployment.create_topic(Node::SecuredBroker, "theirs");
    grant(&deployment, "User:alice", "mine");
    let mut alice = kafka(clients::sasl_plaintext(&deployment, Node::SecuredBroker, User));
    let expected = [("mine", ErrorCode::NONE), ("theirs", ErrorCode::TOPIC_AUTHORIZATION_FAILED)];
    let expected = Some(expected.map(|(name, error)| (name.to_owned(), error.code())).to_vec());

    let topics = ["theirs", "mine"].map(actions::creatable_topic).into();
    let created = alice.call(&CreateTopicsRequest { topics, ..Default::default() }, 7, |response| {
        response.topics.iter().map(|row| (row.name.to_string(), row.error_code)).collect()
    });
    assert_eq!(created, expected);

    let topics = ["theirs", "mine"].map(actions::second_partition).into();
    let grown = alice.call(&CreatePartitionsRequest { topics, ..Default::default() }, 3, |response| {
        response.results.iter().map(|row| (row.name.to_string(), row.error_code)).collect()
    });
    assert_eq!(grown, expected);

    let resources = ["theirs", "mine"].map(actions::retention_change).into();
    let altered =
        alice.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1, |response| {
            response
                .responses
                .iter()
                .rev()
                .map(|row| (row.resource_name.to_string(), row.error_code))
                .collect()
        });
    assert_eq!(altered, expected, "in the order of the request");

    let topic_names = vec!["theirs".into(), "mine".into()];
    let deleted = alice.call(&DeleteTopicsRequest { topic_names, ..Default::default() }, 5, |response| {
        let name =
            |row: &delete_topics::DeletableTopicResult<'_>| row.name.as_deref().expect("named").to_owned();
        response.responses.iter().map(|row| (name(row), row.error_code)).collect()
    });
    assert_eq!(deleted, expected);
    let topics = get(deployment.observer(Node::SecuredBroker), "/v1/topics").to_string();
    assert!(topics.contains("theirs") && !topics.contains("mine"), "{topics}");
}

#[test]
fn a_controller_only_node_enforces_acls_after_a_restart_without_brokers() {
    let mut deployment = Deployment::start_cluster();
    grant(&deployment, "User:ANONYMOUS", "open");
    deployment.restart_controller_alone();
    let mut anonymous = kafka(clients::plaintext(&deployment, Node::ControllerOnly, Anonymous));
    let mut delete = |name: &str| {
        let request = DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
        anonymous.call(&request, 5, |response| ErrorCode(response.responses[0].error_code))
    };
    assert_eq!(delete("closed"), Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    wait_until(|| delete("open") == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
}

#[test]
fn the_console_of_a_controller_only_node_with_stale_metadata_reads_and_changes_nothing() {
    let mut cluster = RunningCluster::start_controllers(3, &deployment::SMALL_DISK_SETTINGS);
    assert_eq!(cluster.terminate(1), Some(0));
    let authorizer = "authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let _broker = cluster.join(4, &[authorizer]);
    wait_until(|| http(cluster.node(2), "GET", "/v1/quorum", &[], "").status == 403);
    cluster.kill(2);
    cluster.kill(3);
    cluster.restart(1);

    // The requests arrive while node 1's metadata has no broker, and wait for the quorum.
    let user = json!({ "name": "eve", "password": "a password" }).to_string();
    let requests = [("POST /v1/users", user.as_str()), ("GET /v1/topics/orders/records", "")];
    let streams = requests.map(|(line, body)| {
        let mut stream = TcpStream::connect(cluster.node(1).admin).expect("connected");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        write!(stream, "{line} HTTP/1.0\r\n{JSON}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("sent");
        stream
    });
    cluster.restart(2);
    for mut stream in streams {
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        assert_eq!(response.split(' ').nth(1), Some("403"), "{response}");
    }
}

#[test]
fn a_controller_only_node_denies_anonymous_clients_where_brokers_require_sasl_without_acls() {
    let deployment =
        Deployment::start_cluster_with(&["authorizer.class.name=", "listeners=SASL_PLAINTEXT://127.0.0.1:0"]);
    let set_password = &ACTIONS[0];
    let mut alice = clients::sasl_plaintext(&deployment, Node::SecuredBroker, User);
    assert_eq!(set_password.attempt(&mut alice, "bob"), Outcome::Allowed);
    let mut anonymous = clients::plaintext(&deployment, Node::ControllerOnly, Anonymous);
    assert_eq!(set_password.attempt(&mut anonymous, "admin"), Outcome::Denied);
}

#[test]
fn the_setting_of_the_receiving_controller_decides_whether_anonymous_requests_are_allowed() {
    let deployment =
        Deployment::start_cluster_with(&["authorizer.class.name=", "listeners=SASL_PLAINTEXT://127.0.0.1:0"]);
    for (id, settings, expected) in
        [(4, &["authorizer_class_name="][..], Outcome::Allowed), (5, &[], Outcome::Denied)]
    {
        let node = deployment.add_controller(id, settings);
        let mut anonymous = Client::Kafka(clients::from_this_host(node.kafka));
        assert_eq!(ACTIONS[0].attempt(&mut anonymous, "bob"), expected, "{settings:?}");
    }
}

#[test]
fn a_controller_only_node_denies_anonymous_clients_where_brokers_require_certificates_without_acls() {
    for (client_auth, expected) in [("required", Outcome::Denied), ("requested", Outcome::Allowed)] {
        let client_auth = format!("ssl.client.auth={client_auth}");
        let deployment = Deployment::start_cluster_with(&[
            "authorizer.class.name=",
            "listeners=SSL://127.0.0.1:0",
            &client_auth,
        ]);
        let set_password = &ACTIONS[0];
        let mut alice = clients::ssl(&deployment, Node::SecuredBroker, User);
        assert_eq!(set_password.attempt(&mut alice, "bob"), Outcome::Allowed);
        let mut anonymous = clients::plaintext(&deployment, Node::ControllerOnly, Anonymous);
        assert_eq!(set_password.attempt(&mut anonymous, "admin"), expected, "{client_auth}");
    }
}

#[test]
fn before_the_first_broker_registers_clients_on_other_hosts_may_only_describe() {
    let cluster = RunningCluster::start_controllers(1, &deployment::SMALL_DISK_SETTINGS);
    let address = cluster.node(1).kafka;
    let mut remote = clients::from_another_host(address);
    let described =
        remote.call(&DescribeQuorumRequest::default(), 0, |response| ErrorCode(response.error_code));
    assert_ne!(described.expect("a response"), ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    let mut remote = Client::Kafka(remote);
    for action in ACTIONS
        .iter()
        .filter(|action| action.is_served_by(Node::ControllerOnly) && action.took_effect.is_some())
    {
        assert_eq!(action.attempt(&mut remote, "admin"), Outcome::Denied, "{}", action.name);
    }

    let set_password = &ACTIONS[0];
    assert_eq!(
        set_password.attempt(&mut Client::Kafka(clients::from_this_host(address)), "bob"),
        Outcome::Allowed
    );
    let _unsecured = cluster.join(2, &[]);
    assert_eq!(set_password.attempt(&mut remote, "carol"), Outcome::Allowed);
}

#[test]
fn a_controller_only_node_can_be_opened_to_other_hosts_before_the_first_broker_registers() {
    for setting in ["authorizer_class_name=", "super_users=User:ANONYMOUS"] {
        let cluster = RunningCluster::start_controllers(
            1,
            &[&deployment::SMALL_DISK_SETTINGS[..], &[setting]].concat(),
        );
        let mut remote = Client::Kafka(clients::from_another_host(cluster.node(1).kafka));
        assert_eq!(ACTIONS[0].attempt(&mut remote, "admin"), Outcome::Allowed, "{setting}");
    }
}

#[test]
fn the_first_broker_of_a_new_cluster_has_its_bootstrap_users_when_it_is_ready() {
    let deployment = Deployment::start_cluster();
    let users = http(deployment.node(Node::SecuredBroker), "GET", "/v1/users", &[], "");
    let users = String::from_utf8_lossy(&users.body);
    assert!(users.contains("alice"), "{users}");
}
