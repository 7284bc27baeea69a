//! Tests of the replication factor of internal topics.

use protocol::ErrorCode;
use protocol::messages::FindCoordinatorRequest;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, replica_counts, replicas, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::wait_until;
use crate::znodes;

#[test]
fn internal_topics_get_replicas_on_a_broker_that_is_down() {
    let settings = [
        "zookeeper_listen=127.0.0.1:0",
        "offsets_topic_replication_factor=-1",
        "offsets_topic_num_partitions=2",
        "transaction_state_log_num_partitions=2",
    ];
    let mut cluster = RunningCluster::start(3, &settings);
    assert_eq!(cluster.terminate(3), Some(0));
    cluster.wait_on_all_nodes(|broker| broker.metric("kafka_controller_fenced_broker_count") == 1.0);
    let broker = cluster.node(1);

    let mut client = Client::new(broker);
    for (key_type, topic) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
        let find = FindCoordinatorRequest { key: "first".into(), key_type, ..Default::default() };
        wait_until(|| client.call(&find, 3, |response| response.error_code == ErrorCode::NONE.0));
        assert_eq!(replica_counts(broker, topic), [3, 3], "{topic}");
    }
    znodes::create(&mut znodes::connect(broker), "/first", "", 0).expect("two replicas are enough to write");
    assert_eq!(replica_counts(broker, "__znodes"), [3]);
}

#[test]
fn internal_topics_grow_with_the_cluster() {
    let settings = [
        "zookeeper_listen=127.0.0.1:0",
        "offsets_topic_num_partitions=2",
        "transaction_state_log_num_partitions=2",
    ];
    let cluster = RunningCluster::start_controllers(1, &settings);
    let first = cluster.join(2, &[]);
    brokerctl(&first, "produce orders", "a\nb\n");
    assert_eq!(brokerctl(&first, "consume orders --group billing --count 1", ""), "a\n");
    znodes::create(&mut znodes::connect(&first), "/app", "settings", 0).expect("created");
    let mut client = Client::new(&first);
    let find = FindCoordinatorRequest { key: "first".into(), key_type: 1, ..Default::default() };
    wait_until(|| client.call(&find, 3, |response| response.error_code == ErrorCode::NONE.0));
    assert_eq!(replica_counts(&first, "__znodes"), [1]);

    let others = [cluster.join(3, &[]), cluster.join(4, &[])];
    for topic in ["__consumer_offsets", "__transaction_state", "__znodes"] {
        wait_until(|| {
            let (replicas, are_in_sync) = replicas(&others[0], topic);
            are_in_sync && replicas.iter().all(|replicas| replicas.len() == 3)
        });
    }
    drop(first);
    let created = znodes::create(&mut znodes::connect(&others[0]), "/app", "", 0);
    assert_eq!(
        created,
        Err(protocol::zookeeper::ErrorCode::NODE_EXISTS),
        "a session opens during the failover"
    );
    wait_until(|| {
        let group = try_brokerctl(&others[0], "--json group describe billing", "").unwrap_or_default();
        group.contains(r#""committed":1"#)
    });
}
