//! Tests of controller-only nodes, which run the metadata quorum for broker-only nodes and serve only admin
//! requests.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, quorum, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use protocol::frame::encode_request;
use protocol::messages::api_versions::ApiVersionsRequest;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::describe_cluster::DescribeClusterRequest;
use protocol::messages::metadata::MetadataRequest;
use protocol::messages::{AddRaftVoterRequest, UnregisterControllerRequest};
use protocol::{ApiKey, ErrorCode};
use serde_json::Value;

/// The timeouts are short enough for a test and long enough for a loaded machine.
const SETTINGS: [&str; 7] = [
    "broker_session_timeout_ms=6000",
    "controller_quorum_election_timeout_ms=1000",
    "offsets_topic_num_partitions=3",
    "offsets_topic_replication_factor=2",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
    "replica_slow_time_max_ms=10000",
];

/// Brokers by node id.
type Brokers = BTreeMap<i64, RunningBroker>;

/// Starts broker-only nodes and waits until each lists all of them in its metadata.
fn join_brokers(cluster: &RunningCluster, ids: std::ops::RangeInclusive<i64>) -> Brokers {
    let brokers: Brokers = ids.map(|id| (id, cluster.join(id as i32, &[]))).collect();
    for broker in brokers.values() {
        wait_until(|| ids_in_metadata(broker).iter().eq(brokers.keys()));
    }
    brokers
}

/// Returns the broker ids in a Metadata response.
fn ids_in_metadata(broker: &RunningBroker) -> Vec<i64> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    Client::new(broker).call(&request, 12, |response| {
        response.brokers.iter().map(|broker| i64::from(broker.node_id)).collect()
    })
}

fn ids(list: &Value) -> Vec<i64> {
    list.as_array().expect("a list").iter().filter_map(Value::as_i64).collect()
}

/// Leader, replicas and in-sync replicas of each partition.
fn partitions(broker: &RunningBroker, topic: &str) -> Vec<(i64, Vec<i64>, Vec<i64>)> {
    let described = json(broker, &format!("topic describe {topic}"));
    let partitions = described["partitions"].as_array().expect("a list").iter();
    partitions
        .map(|partition| {
            let leader = partition["leader"].as_i64().unwrap_or(-1);
            (leader, ids(&partition["replicas"]), ids(&partition["in_sync_replicas"]))
        })
        .collect()
}

/// Consumes the whole topic and returns its values, sorted.
fn read(broker: &RunningBroker, topic: &str) -> Vec<u32> {
    let text = brokerctl(broker, &format!("consume {topic}"), "");
    let mut values: Vec<u32> = text.lines().map(|line| line.parse().expect("a number")).collect();
    values.sort_unstable();
    values
}

#[test]
fn a_broker_is_unfenced_when_it_reports_ready() {
    let cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let broker = cluster.join(2, &[]);
    assert_eq!(ids_in_metadata(&broker), [2]);
    brokerctl(&broker, "topic create t", "");
}

#[test]
fn a_cluster_with_dedicated_controllers_survives_the_loss_of_a_leader_and_of_the_active_controller() {
    let mut cluster = RunningCluster::start_controllers(3, &SETTINGS);
    let mut brokers = join_brokers(&cluster, 4..=6);
    let bootstrap = &brokers[&4];
    brokerctl(bootstrap, "topic create orders --partitions 6 --replication-factor 2", "");
    brokerctl(bootstrap, "produce orders", &numbers(1..=600));
    brokerctl(bootstrap, "consume orders --group billing --count 100", "");
    assert_eq!(read(&brokers[&5], "orders"), (1..=600).collect::<Vec<u32>>());
    for (leader, replicas, _) in partitions(bootstrap, "orders") {
        assert!(replicas.len() == 2 && replicas.iter().all(|id| brokers.contains_key(id)), "{replicas:?}");
        assert!(replicas.contains(&leader));
    }
    let description = json(bootstrap, "cluster");
    let members = description["quorum"]["members"].as_array().expect("a list");
    let voters: Vec<i64> = members
        .iter()
        .filter(|member| member["voter"] == true)
        .filter_map(|member| member["id"].as_i64())
        .collect();
    assert_eq!(voters, [1, 2, 3], "{description}");
    for id in 1..=3 {
        assert_eq!(cluster.node(id).metric("kafka_server_replicamanager_partition_count"), 0.0);
    }

    // Kill a partition leader. It is fenced, and other brokers take over its partitions.
    let (killed, ..) = partitions(bootstrap, "orders")[0];
    let dir = brokers.remove(&killed).expect("the broker is running").kill();
    let alive: Vec<i64> = brokers.keys().copied().collect();
    let bootstrap = &brokers[&alive[0]];
    wait_until(|| ids_in_metadata(bootstrap) == alive);
    wait_until(|| partitions(bootstrap, "orders").iter().all(|(leader, ..)| alive.contains(leader)));
    cluster.wait_for_metadata();
    let sum_over_controllers =
        |name: &str| cluster.running().iter().map(|id| cluster.node(*id).metric(name)).sum::<f64>();
    assert_eq!(
        sum_over_controllers("kafka_controller_fenced_broker_count"),
        3.0,
        "each of the three controllers counts one"
    );
    brokerctl(bootstrap, "produce orders", &numbers(601..=700));
    assert_eq!(read(bootstrap, "orders"), (1..=700).collect::<Vec<u32>>());

    // Kill the active controller. Another one becomes active and registers the restarted broker.
    let active = json(bootstrap, "cluster")["quorum"]["leader"].as_u64().expect("a quorum leader") as usize;
    assert!((1..=3).contains(&active));
    cluster.kill(active);
    brokerctl(bootstrap, "topic create after --partitions 2 --replication-factor 2", "");
    brokers.insert(killed, cluster.join_in(dir, killed as i32, &[]));
    let bootstrap = &brokers[&alive[0]];
    wait_until(|| {
        partitions(bootstrap, "orders").iter().all(|(_, replicas, in_sync)| replicas.len() == in_sync.len())
    });
    cluster.restart(active);
    assert_eq!(read(&brokers[&killed], "orders"), (1..=700).collect::<Vec<u32>>());
    assert_eq!(json(bootstrap, "group describe billing")["lag"], 600);
}

#[test]
fn brokers_keep_serving_while_the_only_controller_is_down_and_all_nodes_stop_cleanly() {
    let mut cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let brokers = join_brokers(&cluster, 2..=3);
    let bootstrap = &brokers[&2];
    brokerctl(bootstrap, "topic create orders --partitions 2 --replication-factor 2", "");
    brokers[&3].wait_for_metadata();
    assert_eq!(cluster.terminate(1), Some(0));
    // The metadata cannot change now, but existing partitions stay available.
    brokerctl(bootstrap, "produce orders", &numbers(1..=50));
    assert_eq!(read(&brokers[&3], "orders"), (1..=50).collect::<Vec<u32>>());
    cluster.restart(1);
    wait_until(|| cluster.node(1).metric("kafka_controller_active_broker_count") == 2.0);
    brokerctl(bootstrap, "topic create after --partitions 2 --replication-factor 2", "");
    brokers[&3].wait_for_metadata();
    brokerctl(&brokers[&3], "produce after", &numbers(1..=10));
    assert_eq!(read(bootstrap, "after").len(), 10);
    for (_, broker) in brokers {
        assert_eq!(broker.terminate(), Some(0));
    }
    assert_eq!(cluster.terminate(1), Some(0));
}

#[test]
fn a_controller_only_node_serves_admin_requests_but_not_producers_or_consumers() {
    let cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let brokers = join_brokers(&cluster, 2..=3);
    let controller = cluster.node(1);
    let keys: Vec<i16> = Client::new(controller).call(&ApiVersionsRequest::default(), 0, |response| {
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
        response.api_keys.iter().map(|row| row.api_key).collect()
    });
    let serves = |key: ApiKey| keys.contains(&(key as i16));
    for key in [ApiKey::ApiVersions, ApiKey::DescribeCluster, ApiKey::CreateTopics, ApiKey::DescribeQuorum] {
        assert!(serves(key), "{}", key.name());
    }
    for key in [ApiKey::Metadata, ApiKey::Produce, ApiKey::Fetch, ApiKey::FindCoordinator] {
        assert!(!serves(key), "{}", key.name());
    }
    let request = MetadataRequest { topics: None, ..Default::default() };
    let frame = encode_request(1, Some("test"), &request, 12).expect("encodable").concat();
    assert!(Client::new(controller).call_raw(&frame).is_none(), "as in Kafka, the connection is closed");

    let describe = |node: &RunningBroker, endpoint_type| {
        let request = DescribeClusterRequest { endpoint_type, ..Default::default() };
        Client::new(node).call(&request, 1, |response| {
            let nodes = response.brokers.iter().map(|row| (row.broker_id, row.port));
            (ErrorCode(response.error_code), nodes.collect::<Vec<_>>(), response.controller_id)
        })
    };
    let endpoint = (1, i32::from(controller.kafka.port()));
    assert_eq!(describe(controller, 2), (ErrorCode::NONE, vec![endpoint], 1));
    assert_eq!(describe(controller, 1).0, ErrorCode::MISMATCHED_ENDPOINT_TYPE);
    assert_eq!(describe(&brokers[&2], 2).0, ErrorCode::MISMATCHED_ENDPOINT_TYPE);
    for command in ["cluster", "topic list", "acl list", "group list"] {
        let (_, message) = try_brokerctl(controller, command, "").expect_err(command);
        assert!(message.contains("this is a controller-only node"), "{command}: {message}");
    }

    let topic = CreatableTopic {
        name: "made-through-the-controller".into(),
        num_partitions: 2,
        replication_factor: 2,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error =
        Client::new(controller).call(&request, 7, |response| ErrorCode(response.topics[0].error_code));
    assert_eq!(error, ErrorCode::NONE);
    let described = || try_brokerctl(&brokers[&3], "topic describe made-through-the-controller", "");
    wait_until(|| described().is_ok());
}

#[test]
fn a_new_controller_starts_as_an_observer_and_replaces_a_voter() {
    let mut cluster = RunningCluster::start_controllers(3, &SETTINGS);
    let brokers = join_brokers(&cluster, 5..=5);
    let bootstrap = &brokers[&5];
    brokerctl(bootstrap, "topic create before", "");
    let fourth = cluster.join_as_controller(4);
    wait_until(|| quorum(bootstrap) == (vec![1, 2, 3], vec![4, 5]));
    brokerctl(bootstrap, "quorum add 4", "");
    assert_eq!(quorum(bootstrap), (vec![1, 2, 3, 4], vec![5]));
    let leader = json(bootstrap, "cluster")["quorum"]["leader"].as_u64().expect("a quorum leader");
    let leaving = usize::try_from(leader % 3 + 1).expect("small");
    assert_eq!(cluster.terminate(leaving), Some(0));
    wait_until(|| try_brokerctl(bootstrap, &format!("quorum remove {leaving}"), "").is_ok());
    let remaining: Vec<i64> = (1..=4).filter(|id| *id != leaving as i64).collect();
    assert_eq!(quorum(bootstrap).0, remaining);
    // After this kill, a majority requires the new voter.
    let other_voter = cluster.running()[0];
    cluster.kill(other_voter);
    brokerctl(bootstrap, "topic create after", "");
    wait_until(|| fourth.metric("kafka_controller_global_topic_count") == 2.0);
    assert_eq!(fourth.terminate(), Some(0));
}

#[test]
fn a_controller_auto_joins_and_can_be_unregistered_after_its_removal() {
    let cluster = RunningCluster::start(1, &SETTINGS);
    let broker = cluster.node(1);
    let settings = ["process_roles=controller", "controller_quorum_auto_join_enable=true"];
    let joined = cluster.join(2, &settings);
    wait_until(|| quorum(broker).0 == [1, 2]);
    let unregister = |controller_id| {
        let request = UnregisterControllerRequest { controller_id, ..Default::default() };
        Client::new(broker).call(&request, 0, |response| ErrorCode(response.error_code))
    };
    assert_eq!([1, 2].map(unregister), [ErrorCode::INVALID_REQUEST; 2], "both are voters");
    brokerctl(broker, "quorum remove 2", "");
    brokerctl(broker, "quorum unregister 2", "");
    assert_eq!(unregister(2), ErrorCode::CONTROLLER_ID_NOT_REGISTERED);
    assert_eq!(quorum(broker), (vec![1], vec![]));

    let (code, dir) = joined.terminate_keeping_data();
    assert_eq!(code, Some(0));
    let _rejoined = cluster.join_in(dir, 2, &settings);
    wait_until(|| quorum(broker).0 == [1, 2]);
}

#[test]
fn a_voter_is_added_without_waiting_for_the_commit() {
    let cluster = RunningCluster::start(1, &SETTINGS);
    let observer = cluster.join(2, &[]);
    let identity = broker_config::identity::read(&observer.ready_file.with_file_name("data"));
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: 30_000,
        voter_id: 2,
        voter_directory_id: identity.expect("readable").expect("it exists").directory_id,
        ack_when_committed: false,
        ..Default::default()
    };
    assert_eq!(Client::new(&observer).call(&request, 1, |response| response.error_code), 0);
    wait_until(|| quorum(cluster.node(1)).0 == [1, 2]);
}

#[test]
fn a_wiped_initial_voter_does_not_bootstrap_a_second_cluster() {
    let mut cluster = RunningCluster::start(1, &SETTINGS);
    let _joined = cluster.join(2, &["process_roles=controller", "controller_quorum_auto_join_enable=true"]);
    wait_until(|| quorum(cluster.node(1)).0 == [1, 2]);
    cluster.kill(1);
    cluster.wipe(1);
    cluster.launch(1);
    wait_until(|| cluster.log(1).contains("node 2 knows this node as a member of an existing cluster"));
}

/// librdkafka 2.10 and later never reconnect after a response without brokers.
#[test]
fn the_only_broker_lists_itself_while_it_is_fenced() {
    let cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let broker = cluster.join(2, &[]);
    let request = MetadataRequest { topics: None, ..Default::default() };
    let mut client = Client::new(&broker);
    broker.suspend();
    wait_until(|| cluster.node(1).metric("kafka_controller_fenced_broker_count") == 1.0);
    std::thread::scope(|scope| {
        let unfencing = scope.spawn(|| {
            broker.resume();
            wait_until(|| cluster.node(1).metric("kafka_controller_active_broker_count") == 1.0);
        });
        while !unfencing.is_finished() {
            let ports: Vec<_> = client.call(&request, 12, |response| {
                response.brokers.iter().map(|listed| (listed.node_id, listed.port)).collect()
            });
            assert_eq!(ports, [(2, i32::from(broker.kafka.port()))]);
        }
    });
}
