//! Tests that a user who fills a memory pool of the coordinators does not lock out other users.

use protocol::ErrorCode;
use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest};

use super::clients::{self, Identity, Kafka};
use super::deployment::{Deployment, Node};
use super::kafka;
use crate::harness::wait_until;

/// Long names fill a pool with few requests.
fn long_name(number: usize) -> String {
    format!("{number}{}", "n".repeat(30_000))
}

fn commit(client: &mut Kafka, group: &str) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    client
        .call(&request, 9, |response| ErrorCode(response.topics[0].partitions[0].error_code))
        .expect("a response")
}

fn init_producer_id(client: &mut Kafka, id: &str) -> ErrorCode {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    client.call(&request, 4, |response| ErrorCode(response.error_code)).expect("a response")
}

#[test]
fn other_users_create_groups_and_transactional_ids_after_one_has_filled_the_pools() {
    let deployment = Deployment::start_cluster_with(&[
        "allow.everyone.if.no.acl.found=true",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ]);
    deployment.create_topic(Node::SecuredBroker, "orders");
    let [mut greedy, mut other] = [Identity::User, Identity::SuperUser]
        .map(|identity| kafka(clients::sasl_plaintext(&deployment, Node::SecuredBroker, identity)));
    let pools = [
        (0, commit as fn(&mut Kafka, &str) -> ErrorCode, ErrorCode::INVALID_COMMIT_OFFSET_SIZE),
        (1, init_producer_id, ErrorCode::POLICY_VIOLATION),
    ];
    for (key_type, create, full_error) in pools {
        let find = FindCoordinatorRequest { key: "first".into(), key_type, ..Default::default() };
        wait_until(|| {
            greedy.call(&find, 3, |response| response.error_code) == Some(0)
                && create(&mut greedy, "first") == ErrorCode::NONE
        });
        let rejected =
            (0..5_000).map(|number| create(&mut greedy, &long_name(number))).find(|code| code.is_err());
        assert_eq!(rejected, Some(full_error));
        assert_eq!(create(&mut other, &long_name(5_000)), ErrorCode::NONE);
        assert_eq!(create(&mut greedy, &long_name(5_001)), full_error);
    }
}
