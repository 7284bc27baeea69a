//! Starting reassignments and waiting for them.

use std::time::Duration;

use protocol::messages::*;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Cluster, Reply, TIMEOUT, run};
use crate::{ReplicaAssignments, TopicPartition};

fn assignment(topic: &str, replica: i32) -> ReplicaAssignments {
    [(TopicPartition::new(topic, 0), vec![replica])].into()
}

#[test]
fn starting_a_reassignment_survives_a_broker_failure_and_a_controller_change() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::AlterPartitionReassignments, |cluster, call| {
        let error_code = match cluster.calls(call.key).len() {
            1 => {
                cluster.down.borrow_mut().insert(call.broker);
                return Reply::Disconnect;
            }
            2 => ErrorCode::NOT_CONTROLLER.0,
            _ => 0,
        };
        call.reply(&AlterPartitionReassignmentsResponse { error_code, ..Default::default() })
    });
    let client = cluster.client();
    run(client.brokers()).expect("reachable");
    run(client.start_reassignments(&assignment("t", 2))).expect("started");
    assert_eq!(cluster.receivers(ApiKey::AlterPartitionReassignments), [1, 2, 2]);
}

#[test]
fn replicas_that_differ_from_the_target_are_reported_only_after_waiting_for_metadata() {
    // The mock reports broker 3 as the replica of every partition.
    for (topic, target, replica, waited) in
        [("t", 3, 3, Duration::ZERO), ("t", 2, 3, TIMEOUT), ("deleted", 2, 2, Duration::ZERO)]
    {
        let cluster = Cluster::new(&[3]);
        cluster.on(ApiKey::ListPartitionReassignments, |_, call| {
            call.reply(&ListPartitionReassignmentsResponse::default())
        });
        let finished =
            run(cluster.client().finished_reassignments(&assignment(topic, target))).expect("listed");
        assert_eq!((finished, cluster.now.get()), (assignment(topic, replica), waited));
    }
}
