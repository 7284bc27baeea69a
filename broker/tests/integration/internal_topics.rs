//! The replication factor of the topics that brokers create for themselves.

use protocol::ErrorCode;
use protocol::messages::FindCoordinatorRequest;

use crate::client::Client;
use crate::harness::brokerctl::replica_counts;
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
    cluster.wait_everywhere(|broker| broker.metric("kafka_controller_fenced_broker_count") == 1.0);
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
