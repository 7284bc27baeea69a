//! Only a cluster administrator can make a node connect to another cluster.

use protocol::ErrorCode;
use protocol::messages::alter_mirror::{AlterMirrorRequest, MirrorSetting};
use serde_json::json;

use super::clients::{self, Identity};
use super::deployment::{Deployment, Node};
use super::{allow, audit, kafka};
use crate::harness::RunningBroker;

#[test]
fn a_mirror_needs_both_cluster_permissions_at_every_node_and_each_attempt_is_audited() {
    let (deployment, source) = (Deployment::start(), RunningBroker::start(&[]));
    let address = source.kafka.to_string();
    let create = |client, validate_only| {
        let servers = MirrorSetting {
            name: "bootstrap.servers".into(),
            value: (&address).into(),
            ..Default::default()
        };
        let request = AlterMirrorRequest {
            name: "dr".into(),
            action: "create".into(),
            validate_only,
            settings: vec![servers],
            ..Default::default()
        };
        kafka(client).call(&request, 0, |response| ErrorCode(response.error_code)).expect("a response")
    };
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    for node in [Node::Standalone, Node::SecuredBroker, Node::ControllerOnly, Node::UnconfiguredBroker] {
        for validate_only in [true, false] {
            let anonymous = clients::plaintext(&deployment, node, Identity::Anonymous);
            assert_eq!(create(anonymous, validate_only), denied, "{node:?}");
        }
    }
    for (operation, expected) in [("ALTER", denied), ("CLUSTER_ACTION", ErrorCode::NONE)] {
        allow(&deployment, "User:alice", operation, "CLUSTER", "kafka-cluster");
        let alice = clients::sasl_plaintext(&deployment, Node::SecuredBroker, Identity::User);
        assert_eq!(create(alice, false), expected, "{operation}");
    }
    let mut records = audit::all_records(&deployment);
    records.retain(|record| record["operation"] == "AlterMirror");
    let (created, rejected): (Vec<_>, Vec<_>) = records.iter().partition(|it| it["outcome"] == "success");
    assert_eq!(Vec::from_iter(rejected.iter().map(|record| &record["outcome"])), [&json!("denied"); 5]);
    let summary = created.iter().map(|it| json!([it["principal"], it["resource"], it["new"]["settings"]]));
    assert_eq!(Vec::from_iter(summary), [json!(["User:alice", "dr", [["bootstrap.servers", address]]])]);
}
