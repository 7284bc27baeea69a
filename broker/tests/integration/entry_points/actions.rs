//! The privileged actions, in each protocol that supports them. Every attempt uses a unique resource name.

use brokerctl::zookeeper::Zookeeper;
use protocol::messages::*;
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};
use protocol::{ErrorCode, zookeeper};
use serde_json::{Value, json};

use super::clients::{Client, Kafka};
use super::deployment::{Node, SECURED_BROKER_ID};
use crate::harness::RunningBroker;
use crate::harness::http::{JSON, get, http};
use crate::znodes::{create, with_error_code};

const SUBSCRIPTIONS: &str = "/v1/client-metrics/subscriptions";
const RETENTION_MS: &str = "987654321";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Allowed,
    /// An authentication or authorization error, or a closed connection.
    Denied,
    /// Any other error.
    Failed(String),
}

/// Method, path and body.
type HttpRequest = (&'static str, String, Value);

type ZookeeperAction = fn(&mut Zookeeper, &str) -> Result<(), zookeeper::ErrorCode>;

pub(crate) struct Action {
    pub name: &'static str,
    /// Whether a topic with the resource's name has to exist.
    pub needs_topic: bool,
    /// Whether only brokers serve the action, and controller-only nodes do not.
    needs_broker: bool,
    /// Sends the Kafka request and returns its error code, or `None` if the connection was closed.
    kafka: fn(&mut Kafka, &str) -> Option<i16>,
    http: fn(&str) -> HttpRequest,
    /// `None` if the ZooKeeper port does not support the action.
    zookeeper: Option<ZookeeperAction>,
    /// Checks whether the action changed the cluster. `None` for read-only actions.
    pub took_effect: Option<fn(&RunningBroker, &str) -> bool>,
}

impl Action {
    pub(crate) fn is_served_by(&self, node: Node) -> bool {
        !self.needs_broker || node != Node::ControllerOnly
    }

    /// Whether it has an audit record. Only the actions on records need a broker, and they have none.
    pub(crate) fn is_administrative(&self) -> bool {
        !self.needs_broker
    }

    pub(crate) fn is_supported_by(&self, client: &Client<'_>) -> bool {
        self.zookeeper.is_some() || !matches!(client, Client::Zookeeper(_))
    }

    pub(crate) fn attempt(&self, client: &mut Client<'_>, resource: &str) -> Outcome {
        match client {
            Client::Kafka(kafka) => match (self.kafka)(kafka, resource).map(ErrorCode) {
                Some(ErrorCode::NONE) => Outcome::Allowed,
                None
                | Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    Outcome::Denied
                }
                Some(error) => Outcome::Failed(error.name().to_owned()),
            },
            Client::Zookeeper(session) => {
                match self.zookeeper.expect("a supported action")(session, resource) {
                    Ok(()) => Outcome::Allowed,
                    Err(zookeeper::ErrorCode::NO_AUTH) => Outcome::Denied,
                    Err(error) => Outcome::Failed(format!("{error:?}")),
                }
            }
            Client::Http { node, token } => {
                let (method, path, body) = (self.http)(resource);
                let body = if body.is_null() { String::new() } else { body.to_string() };
                let response =
                    http(node, method, &path, &[JSON, &format!("Authorization: Bearer {token}")], &body);
                match response.status {
                    200..300 => Outcome::Allowed,
                    401 | 403 => Outcome::Denied,
                    _ => Outcome::Failed(String::from_utf8_lossy(&response.body).into_owned()),
                }
            }
        }
    }
}

pub(crate) static ACTIONS: &[Action] = &[
    Action {
        name: "set a password",
        needs_topic: false,
        needs_broker: false,
        kafka: set_password,
        http: |name| ("POST", "/v1/users".to_owned(), json!({ "name": name, "password": "chosen" })),
        zookeeper: None,
        took_effect: Some(|broker, name| {
            response_contains(broker, &format!("/v1/users?search={name}"), name)
        }),
    },
    Action {
        name: "create an ACL",
        needs_topic: false,
        needs_broker: false,
        kafka: create_acl,
        http: |name| {
            let acl = json!({
                "resource_type": "TOPIC", "resource_name": name, "pattern_type": "LITERAL",
                "principal": "User:bob", "host": "*", "operation": "READ", "permission": "ALLOW",
            });
            ("POST", "/v1/acls".to_owned(), acl)
        },
        zookeeper: None,
        took_effect: Some(|broker, name| response_contains(broker, &format!("/v1/acls?search={name}"), name)),
    },
    Action {
        name: "set a quota",
        needs_topic: false,
        needs_broker: false,
        kafka: set_quota,
        http: |name| {
            let quota = json!({ "entity": { "user": name }, "quotas": { "producer_byte_rate": 1 } });
            ("POST", "/v1/quotas".to_owned(), quota)
        },
        zookeeper: None,
        took_effect: Some(|broker, name| response_contains(broker, "/v1/quotas?limit=500", name)),
    },
    Action {
        name: "subscribe to client metrics",
        needs_topic: false,
        needs_broker: false,
        kafka: subscribe,
        http: |name| {
            ("POST", SUBSCRIPTIONS.to_owned(), json!({ "name": name, "configs": { "metrics": "*" } }))
        },
        zookeeper: None,
        took_effect: Some(|broker, name| response_contains(broker, SUBSCRIPTIONS, name)),
    },
    Action {
        name: "create a topic",
        needs_topic: false,
        needs_broker: false,
        kafka: |kafka, name| {
            let request = CreateTopicsRequest { topics: vec![creatable_topic(name)], ..Default::default() };
            kafka.call(&request, 7, |response| response.topics[0].error_code)
        },
        http: |name| ("POST", "/v1/topics".to_owned(), json!({ "name": name, "partitions": 1 })),
        zookeeper: Some(|session, name| {
            let assignment = json!({ "version": 1, "partitions": { "0": [SECURED_BROKER_ID] } }).to_string();
            create(session, &format!("/brokers/topics/{name}"), &assignment, 0).map(drop)
        }),
        took_effect: Some(topic_exists),
    },
    Action {
        name: "delete a topic",
        needs_topic: true,
        needs_broker: false,
        kafka: |kafka, name| {
            let request = DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
            kafka.call(&request, 5, |response| response.responses[0].error_code)
        },
        http: |name| ("DELETE", format!("/v1/topics/{name}"), Value::Null),
        zookeeper: Some(|session, name| {
            create(session, &format!("/admin/delete_topics/{name}"), "", 0).map(drop)
        }),
        took_effect: Some(|broker, name| !topic_exists(broker, name)),
    },
    Action {
        name: "alter a topic's configs",
        needs_topic: true,
        needs_broker: false,
        kafka: |kafka, name| {
            let request = IncrementalAlterConfigsRequest {
                resources: vec![retention_change(name)],
                ..Default::default()
            };
            kafka.call(&request, 1, |response| response.responses[0].error_code)
        },
        http: |name| ("POST", format!("/v1/topics/{name}/configs"), json!({ "retention.ms": RETENTION_MS })),
        zookeeper: Some(set_retention_znode),
        took_effect: Some(|broker, name| {
            response_contains(broker, &format!("/v1/topics/{name}/configs"), RETENTION_MS)
        }),
    },
    Action {
        name: "write records",
        needs_topic: true,
        needs_broker: true,
        kafka: produce,
        http: |name| ("POST", format!("/v1/topics/{name}/records"), json!({ "value": "injected" })),
        zookeeper: None,
        took_effect: Some(|broker, name| {
            response_contains(broker, &format!("/v1/topics/{name}/records"), "injected")
        }),
    },
    Action {
        name: "read records",
        needs_topic: true,
        needs_broker: true,
        kafka: fetch,
        http: |name| ("GET", format!("/v1/topics/{name}/records"), Value::Null),
        zookeeper: None,
        took_effect: None,
    },
];

fn response_contains(broker: &RunningBroker, path: &str, text: &str) -> bool {
    get(broker, path).to_string().contains(text)
}

fn topic_exists(broker: &RunningBroker, name: &str) -> bool {
    response_contains(broker, &format!("/v1/topics?search={name}"), name)
}

pub(crate) fn creatable_topic(name: &str) -> create_topics::CreatableTopic<'_> {
    create_topics::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }
}

pub(crate) fn second_partition(name: &str) -> create_partitions::CreatePartitionsTopic<'_> {
    create_partitions::CreatePartitionsTopic {
        name: name.into(),
        count: 2,
        assignments: None,
        ..Default::default()
    }
}

pub(crate) fn retention_change(topic: &str) -> incremental_alter_configs::AlterConfigsResource<'_> {
    let config = incremental_alter_configs::AlterableConfig {
        name: "retention.ms".into(),
        value: Some(RETENTION_MS.into()),
        ..Default::default()
    };
    incremental_alter_configs::AlterConfigsResource {
        resource_type: coord::config::ConfigResourceType::Topic.wire(),
        resource_name: topic.into(),
        configs: vec![config],
        ..Default::default()
    }
}

fn set_password(kafka: &mut Kafka, user: &str) -> Option<i16> {
    let upsertion = alter_user_scram_credentials::ScramCredentialUpsertion {
        name: user.into(),
        mechanism: protocol::sasl::scram::Mechanism::Sha256.wire(),
        iterations: 4096,
        salt: b"salt".as_slice().into(),
        salted_password: vec![7; 32].into(),
        ..Default::default()
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
    kafka.call(&request, 0, |response| response.results[0].error_code)
}

fn create_acl(kafka: &mut Kafka, topic: &str) -> Option<i16> {
    use coord::security::{Operation, PatternType, Permission, ResourceType};
    let creation = create_acls::AclCreation {
        resource_type: ResourceType::Topic.wire(),
        resource_name: topic.into(),
        resource_pattern_type: PatternType::Literal.wire(),
        principal: "User:bob".into(),
        host: "*".into(),
        operation: Operation::Read.wire(),
        permission_type: Permission::Allow.wire(),
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![creation], ..Default::default() };
    kafka.call(&request, 3, |response| response.results[0].error_code)
}

fn set_quota(kafka: &mut Kafka, user: &str) -> Option<i16> {
    use alter_client_quotas::{EntityData, EntryData, OpData};
    let entry = EntryData {
        entity: vec![EntityData {
            entity_type: "user".into(),
            entity_name: Some(user.into()),
            ..Default::default()
        }],
        ops: vec![OpData { key: "producer_byte_rate".into(), value: 1.0, ..Default::default() }],
        ..Default::default()
    };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    kafka.call(&request, 1, |response| response.entries[0].error_code)
}

fn subscribe(kafka: &mut Kafka, name: &str) -> Option<i16> {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let resource = AlterConfigsResource {
        resource_type: coord::config::ConfigResourceType::ClientMetrics.wire(),
        resource_name: name.into(),
        configs: vec![AlterableConfig {
            name: "metrics".into(),
            value: Some("*".into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    kafka.call(&request, 1, |response| response.responses[0].error_code)
}

fn set_retention_znode(session: &mut Zookeeper, topic: &str) -> Result<(), zookeeper::ErrorCode> {
    let path = format!("/config/topics/{topic}");
    let configs = json!({ "version": 1, "config": { "retention.ms": RETENTION_MS } }).to_string();
    let set = zookeeper::Op::SetData { path: &path, data: Some(configs.as_bytes()), version: -1 };
    with_error_code(session.call(&zookeeper::Request::Op(set), |_| ()))
}

fn produce(kafka: &mut Kafka, topic: &str) -> Option<i16> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(-1, None, Some(b"injected"), &[]);
    let batch = builder.build().expect("a small batch").to_vec();
    let partition =
        produce::PartitionProduceData { records: Some(Records::Borrowed(&batch)), ..Default::default() };
    let topic = produce::TopicProduceData {
        name: topic.into(),
        partition_data: Few::one(partition),
        ..Default::default()
    };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    kafka.call(&request, 9, |response| response.responses[0].partition_responses[0].error_code)
}

fn fetch(kafka: &mut Kafka, topic: &str) -> Option<i16> {
    let topic = fetch::FetchTopic {
        topic: topic.into(),
        partitions: Few::one(Default::default()),
        ..Default::default()
    };
    let request = FetchRequest { topics: Few::one(topic), ..Default::default() };
    kafka.call(&request, 12, |response| response.responses[0].partitions[0].error_code)
}
