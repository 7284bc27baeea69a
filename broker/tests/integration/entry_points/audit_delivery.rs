//! Tests that records reach the audit topic despite crashes, full disks and outages.

use coord::names::{AUDIT_TOPIC, ZNODES_TOPIC};
use protocol::messages::{ElectLeadersRequest, MetadataRequest};
use protocol::zookeeper::{self, Acl};
use serde_json::json;

use super::audit::{ENABLE_TOPIC, read, start};
use super::deployment::SMALL_DISK_SETTINGS;
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, replicas, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::post;
use crate::harness::{RunningBroker, wait_until};
use crate::znodes::{self, ZOOKEEPER_FLAGS, with_error_code};

#[test]
fn the_record_of_an_acknowledged_change_survives_a_crash() {
    type Change = fn(&RunningBroker);
    let changes: [(&str, Change); 3] = [
        ("CreateTopics", |broker| Client::new(broker).create_topic(7, "t", 1, &[])),
        ("RegisterSchema", |broker| {
            assert_eq!(
                post(broker, "/v1/registry/subjects/s/versions", &json!({ "schema": r#""int""# })).0,
                200
            );
        }),
        ("SetZnodeAcl", |broker| {
            let request = zookeeper::Request::SetAcl { path: "/", acl: vec![Acl::OPEN], version: -1 };
            with_error_code(znodes::connect(broker).call(&request, |_| ())).expect("allowed");
        }),
    ];
    for (operation, change) in changes {
        let broker = start(&ZOOKEEPER_FLAGS);
        change(&broker);
        let records = read(&RunningBroker::start_in(broker.kill(), &["--set", ENABLE_TOPIC]));
        assert_eq!(json!([records[0]["operation"], records[0]["outcome"]]), json!([operation, "success"]));
    }
}

#[test]
fn an_acl_change_of_a_znode_is_recorded_only_after_its_commit() {
    let settings = ["zookeeper_listen=127.0.0.1:0", "broker_session_timeout_ms=30000"];
    let cluster = RunningCluster::start(3, &[&SMALL_DISK_SETTINGS[..], &settings].concat());
    drop(znodes::connect(cluster.node(1)));
    let assignment = replicas(cluster.node(1), ZNODES_TOPIC).0.remove(0);
    let [leader, follower] = [0, 1].map(|position| assignment[position] as usize);
    let has_record = |outcome: &str| cluster.log(leader).contains(&format!(r#""outcome":"{outcome}""#));
    let sessions = [(); 2].map(|()| znodes::connect(cluster.node(leader)));
    cluster.node(follower).suspend();
    std::thread::scope(|scope| {
        // The later request fails because of the version, and is recorded immediately.
        for mut session in sessions {
            let request = zookeeper::Request::SetAcl { path: "/", acl: vec![Acl::OPEN], version: 0 };
            scope.spawn(move || drop(session.call(&request, |_| ())));
        }
        wait_until(|| has_record("failed"));
        let is_early = has_record("success");
        cluster.node(follower).resume();
        assert!(!is_early);
    });
    wait_until(|| has_record("success"));
}

#[test]
fn a_deletion_on_a_full_disk_is_recorded() {
    let broker = start(&["--set=low_space_bytes=36028797018963968"]);
    wait_until(|| broker.metric("broker_disk_low_space") > 0.0);
    brokerctl(&broker, "topic create t", "");
    brokerctl(&broker, "topic delete t", "");
    assert_eq!(read(&broker)[1]["operation"], "DeleteTopics");
}

#[test]
fn a_cluster_with_an_offline_audit_topic_can_be_recovered_and_records_the_election() {
    let settings = [&SMALL_DISK_SETTINGS[..], &["broker_session_timeout_ms=3000"]].concat();
    let cluster = RunningCluster::start_controllers(1, &settings);
    let [first, second] = [2, 3].map(|id| cluster.join(id, &[ENABLE_TOPIC]));
    first.wait_for_metadata();
    let state = |broker: &RunningBroker| {
        Client::new(broker).call(&MetadataRequest { topics: None, ..Default::default() }, 9, |response| {
            let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(AUDIT_TOPIC));
            topic.map(|topic| (topic.partitions[0].leader_id, topic.partitions[0].isr_nodes.len()))
        })
    };
    brokerctl(&first, "topic create t --replication-factor 2", "");
    wait_until(|| state(&first).is_some_and(|(_, in_sync)| in_sync == 2));
    let (_, dir) = second.terminate_keeping_data();
    wait_until(|| state(&first) == Some((2, 1)));
    drop(first);
    let second = cluster.join_in(dir, 3, &[ENABLE_TOPIC]);
    wait_until(|| state(&second).is_some_and(|(leader, _)| leader == -1));

    wait_until(|| try_brokerctl(&second, "topic create offline --replication-factor 1", "").is_ok());
    let election = ElectLeadersRequest {
        election_type: 1,
        topic_partitions: None,
        timeout_ms: 10_000,
        ..Default::default()
    };
    assert_eq!(Client::new(&second).call(&election, 2, |response| response.error_code), 0);
    let found = read(&second).into_iter().filter(|record| record["outcome"] == "success");
    let found = Vec::from_iter(found.map(|record| json!([record["operation"], record["resource"]])));
    let expected = [("CreateTopics", "offline"), ("ElectLeaders", AUDIT_TOPIC), ("ElectLeaders", "")];
    assert!(found.ends_with(&expected.map(|row| json!(row))), "{found:?}");
}
