//! Tests of the metrics that have the names of Kafka's JMX exporter.

use crate::harness::brokerctl::{brokerctl, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, metric_sum, wait_until};

const TOPICS: &str = "kafka_server_brokertopicmetrics";

fn value(text: &str, series: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn topic_and_partition_series_are_bounded_and_their_sums_are_complete() {
    let broker = RunningBroker::start(&["--set", "topic_metrics_max=2"]);
    for (topic, partitions, records) in [("wide", 3, 100), ("narrow", 1, 10), ("quiet", 1, 1)] {
        brokerctl(&broker, &format!("topic create {topic} --partitions {partitions}"), "");
        brokerctl(&broker, &format!("produce {topic}"), &numbers(1..=records));
    }
    let text = broker.http_get("/metrics").1;
    for (series, expected) in [
        (format!("{TOPICS}_messagesin_total"), 111.0),
        (format!("{TOPICS}_messagesinpersec{{topic=\"narrow\"}}"), 10.0),
        (format!("{TOPICS}_messagesinpersec"), 111.0),
        ("kafka_log_log_logendoffset{topic=\"narrow\",partition=\"0\"}".to_owned(), 10.0),
    ] {
        assert_eq!(value(&text, &series), Some(expected), "{series} in\n{text}");
    }
    assert_eq!(metric_sum(&text, &format!("{TOPICS}_messagesin_total")), 111.0);
    assert!(!text.contains("quiet") && !text.contains("topic=\"wide\",partition"), "{text}");
    assert_eq!(metric_sum(&text, "kafka_log_log_size"), metric_sum(&text, "broker_log_bytes"));
    assert_eq!(metric_sum(&text, "kafka_cluster_partition_atminisr"), 5.0);
    broker.terminate();
}

#[test]
fn requests_are_counted_by_topic() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --partitions 1 --config max.message.bytes=200", "");
    brokerctl(&broker, "produce orders", "1\n");
    brokerctl(&broker, "consume orders --group billing --count 1", "");
    assert!(try_brokerctl(&broker, "produce orders", &"x".repeat(1000)).is_err());
    let text = broker.http_get("/metrics/strimzi").1;
    let count = |meter: &str| value(&text, &format!("{TOPICS}_{meter}_total{{topic=\"orders\"}}"));
    assert_eq!(count("failedproducerequests"), Some(1.0), "{text}");
    assert_eq!(count("totalproducerequests"), Some(2.0));
    assert_eq!(count("totalfetchrequests"), Some(1.0));
    assert_eq!(value(&text, &format!("{TOPICS}_failedproducerequests_total")), Some(1.0));
    broker.terminate();
}

#[test]
fn sums_over_all_nodes_count_each_partition_and_unclean_election_once() {
    let mut cluster = RunningCluster::start(3, &[]);
    // Keeps the quorum's majority while both replicas are down.
    let joined = cluster.join(4, &[]);
    let sum = |cluster: &RunningCluster, name: &str| -> f64 {
        cluster.running().into_iter().map(|id| cluster.node(id).metric(name)).sum()
    };
    brokerctl(
        cluster.node(1),
        "topic create orders --partitions 1 --config unclean.leader.election.enable=true",
        "",
    );
    brokerctl(cluster.node(1), "partition move orders --to 4,3", "");
    wait_until(|| sum(&cluster, "kafka_controller_kafkacontroller_globalpartitioncount") == 1.0);
    cluster.terminate(3);
    wait_until(|| joined.metric("kafka_cluster_partition_underreplicated") == 1.0);
    brokerctl(cluster.node(1), "produce orders", "1\n");
    joined.kill();
    wait_until(|| sum(&cluster, "kafka_controller_kafkacontroller_offlinepartitionscount") == 1.0);
    let unclean = "kafka_controller_controllerstats_uncleanleaderelectionspersec";
    assert_eq!(sum(&cluster, unclean), 0.0);
    cluster.restart(3);
    wait_until(|| sum(&cluster, unclean) == 1.0);
}
