//! Tests of cluster membership and controller failover.

use std::collections::BTreeSet;

use crate::client::Client;
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::describe_cluster::DescribeClusterRequest;
use protocol::messages::describe_quorum::{DescribeQuorumRequest, PartitionQuery, TopicQuery};
use protocol::messages::init_producer_id::InitProducerIdRequest;
use protocol::messages::metadata::MetadataRequest;

/// Timeouts that are short enough for a test and long enough for a loaded machine.
const SETTINGS: [&str; 2] = ["broker_session_timeout_ms=6000", "controller_quorum_election_timeout_ms=1000"];

fn create_topic(broker: &RunningBroker, name: &str, partitions: i32, replication_factor: i16) -> ErrorCode {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    Client::new(broker).call(&request, 7, |response| ErrorCode(response.topics[0].error_code))
}

/// Returns the leaders of a topic's partitions from a broker's Metadata response. Empty if the topic is
/// unknown.
fn leaders(broker: &RunningBroker, topic: &str) -> Vec<i32> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        let entry = response.topics.iter().find(|entry| entry.name.as_deref() == Some(topic));
        entry.map_or(Vec::new(), |entry| {
            entry.partitions.iter().map(|partition| partition.leader_id).collect()
        })
    })
}

/// Returns the ids of the unfenced brokers and the controller id.
fn brokers(broker: &RunningBroker) -> (Vec<i32>, i32) {
    let request = DescribeClusterRequest { endpoint_type: 1, ..Default::default() };
    Client::new(broker).call(&request, 1, |response| {
        (response.brokers.iter().map(|broker| broker.broker_id).collect(), response.controller_id)
    })
}

/// The leader of the metadata quorum, and its voters.
fn quorum(broker: &RunningBroker) -> (i32, Vec<i32>) {
    let topic = TopicQuery {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![PartitionQuery::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    Client::new(broker).call(&request, 2, |response| {
        let partition = &response.topics[0].partitions[0];
        let mut voters: Vec<i32> = partition.current_voters.iter().map(|voter| voter.replica_id).collect();
        voters.sort_unstable();
        (partition.leader_id, voters)
    })
}

fn wait_for_brokers(cluster: &RunningCluster, expected: &[i32]) {
    cluster.wait_on_all_nodes(|broker| brokers(broker).0 == expected);
}

#[test]
fn a_three_node_cluster_survives_the_loss_of_its_active_controller() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    wait_for_brokers(&cluster, &[1, 2, 3]);
    for id in 1..=3 {
        let name = format!("made-through-{id}");
        assert_eq!(create_topic(cluster.node(id), &name, 6, 1), ErrorCode::NONE);
        // The broker that received the request lists the topic immediately, the others eventually.
        assert_eq!(leaders(cluster.node(id), &name).len(), 6);
        cluster.wait_on_all_nodes(|broker| leaders(broker, &name).len() == 6);
        cluster.wait_for_metadata();
        let expected_leaders = leaders(cluster.node(1), &name);
        assert_eq!(expected_leaders.iter().copied().collect::<BTreeSet<i32>>(), BTreeSet::from([1, 2, 3]));
        for id in 2..=3 {
            assert_eq!(leaders(cluster.node(id), &name), expected_leaders);
        }
    }
    assert_eq!(create_topic(cluster.node(2), "made-through-1", 1, 1), ErrorCode::TOPIC_ALREADY_EXISTS);

    let (leader, voters) = quorum(cluster.node(1));
    assert_eq!(voters, [1, 2, 3]);
    let killed = usize::try_from(leader).expect("there is a leader");
    cluster.kill(killed);
    let others = cluster.running();
    for (index, id) in others.iter().enumerate() {
        // A new controller becomes active within the request's timeout.
        assert_eq!(create_topic(cluster.node(*id), &format!("after-{index}"), 2, 1), ErrorCode::NONE);
    }
    let alive: Vec<i32> = others.iter().map(|id| *id as i32).collect();
    wait_for_brokers(&cluster, &alive);
    let (new_leader, _) = quorum(cluster.node(others[0]));
    assert!(alive.contains(&new_leader));
    let topic = DeleteTopicState { name: Some("made-through-3".into()), ..Default::default() };
    let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error = Client::new(cluster.node(others[1]))
        .call(&request, 6, |response| ErrorCode(response.responses[0].error_code));
    assert_eq!(error, ErrorCode::NONE);

    cluster.restart(killed);
    wait_for_brokers(&cluster, &[1, 2, 3]);
    cluster.wait_on_all_nodes(|broker| {
        leaders(broker, "after-1").len() == 2 && leaders(broker, "made-through-3").is_empty()
    });
    cluster.wait_on_all_nodes(|broker| leaders(broker, "made-through-1").iter().all(|leader| *leader > 0));
}

#[test]
fn a_broker_rejoins_after_a_controlled_shutdown_and_producer_ids_are_unique() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    wait_for_brokers(&cluster, &[1, 2, 3]);
    let mut producers = BTreeSet::new();
    for id in 1..=3 {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        producers.insert(Client::new(cluster.node(id)).call(&request, 4, |response| response.producer_id));
    }
    assert_eq!(producers.len(), 3);
    assert!(producers.iter().all(|id| *id >= 0));
    let (leader, _) = quorum(cluster.node(1));
    let leaving = usize::try_from(leader).expect("there is a leader");
    assert_eq!(cluster.terminate(leaving), Some(0));
    let alive: Vec<i32> = cluster.running().iter().map(|id| *id as i32).collect();
    for id in cluster.running() {
        // The controlled shutdown has already fenced the broker, so its session need not expire.
        wait_until(|| brokers(cluster.node(id)).0 == alive);
        assert_eq!(create_topic(cluster.node(id), &format!("without-{id}"), 1, 1), ErrorCode::NONE);
    }
    cluster.restart(leaving);
    wait_for_brokers(&cluster, &[1, 2, 3]);
}

#[test]
fn a_node_with_a_wrong_secret_is_rejected_and_a_broker_only_node_joins_as_an_observer() {
    let cluster = RunningCluster::start(1, &SETTINGS);
    wait_for_brokers(&cluster, &[1]);
    assert_eq!(create_topic(cluster.node(1), "before", 1, 1), ErrorCode::NONE);
    let start = |secret: &std::path::Path| {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
        let voters = format!("--set=controller_quorum_voters={}", cluster.voters());
        let secret = format!("--set=cluster_secret_file={}", secret.display());
        let flags = [
            "--node-id=7",
            "--set=process_roles=broker",
            "--set=cluster_listen=127.0.0.1:0",
            &voters,
            &secret,
        ];
        RunningBroker::launch_in(dir, &flags)
    };
    let wrong_secret = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a file");
    std::fs::write(wrong_secret.path(), "some other secret, long enough").expect("written");
    let mut unauthenticated = start(wrong_secret.path());
    let rejected_links = || cluster.node(1).metric("broker_links_refused_total");
    wait_until(|| rejected_links() >= 3.0);
    assert!(!unauthenticated.has_exited() && !unauthenticated.ready_file.exists());
    drop(unauthenticated);
    assert_eq!(brokers(cluster.node(1)).0, [1]);

    let mut observer = start(&cluster.secret_file());
    observer.wait_until_ready();
    wait_until(|| brokers(&observer).0 == [1, 7] && brokers(cluster.node(1)).0 == [1, 7]);
    assert_eq!(leaders(&observer, "before"), [1]);
    assert_eq!(create_topic(&observer, "through-the-follower", 4, 1), ErrorCode::NONE);
    assert_eq!(leaders(&observer, "through-the-follower").len(), 4);
    assert_eq!(quorum(&observer), (1, vec![1]));
}
