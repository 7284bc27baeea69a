//! Tests of topic and group metrics, and that the manual, the alerts and the dashboard use only metrics that
//! exist.

use std::collections::BTreeSet;

use crate::harness::brokerctl::{brokerctl, numbers};
use crate::harness::cluster::RunningCluster;
use crate::harness::{CLUSTER_METRICS, RunningBroker, TLS_METRIC, has_metric, wait_until};
use ::brokerctl::ctl::generate::{alerts, dashboard};

fn metrics(broker: &RunningBroker) -> String {
    let (status, body) = broker.http_get("/metrics");
    assert_eq!(status, 200);
    body
}

#[test]
fn topic_traffic_topic_size_and_group_lag_are_exported() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --partitions 3", "");
    brokerctl(&broker, "produce orders", &numbers(1..=100));
    brokerctl(&broker, "consume orders --group billing --count 60", "");
    let text = metrics(&broker);
    let value = |series: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("{series} is not in:\n{text}")).parse::<f64>().expect("a number")
    };
    assert_eq!(value("broker_topic_messages_in_total{topic=\"orders\"}"), 100.0);
    assert_eq!(value("kafka_consumergroup_lag_sum{consumergroup=\"billing\",topic=\"orders\"}"), 40.0);
    assert!(value("broker_topic_bytes_in_total{topic=\"orders\"}") > 100.0);
    assert!(value("broker_topic_bytes_out_total{topic=\"orders\"}") > 60.0);
    assert!(value("broker_topic_size_bytes{topic=\"orders\"}") > 100.0);
    assert_eq!(value("broker_group_metrics_left_out"), 0.0);
    broker.terminate();
}

#[test]
fn topic_and_group_metrics_can_be_disabled() {
    let broker = RunningBroker::start(&["--set", "topic_metrics_max=0", "--set", "group_metrics_max=0"]);
    brokerctl(&broker, "topic create orders", "");
    brokerctl(&broker, "produce orders", &numbers(1..=3));
    brokerctl(&broker, "consume orders --group billing --count 3", "");
    let text = metrics(&broker);
    assert!(!text.contains("orders") && !text.contains("billing"), "{text}");
    broker.terminate();
}

#[test]
fn group_lag_includes_partitions_that_other_brokers_lead() {
    let cluster = RunningCluster::start(3, &["offsets_topic_num_partitions=1"]);
    brokerctl(cluster.node(1), "topic create orders --partitions 6 --replication-factor 1", "");
    brokerctl(cluster.node(1), "produce orders", &numbers(1..=100));
    brokerctl(cluster.node(1), "consume orders --group billing --count 60", "");
    let lag = |id| {
        let text = metrics(cluster.node(id));
        let lines = text.lines().filter(|line| line.starts_with("kafka_consumergroup_lag_sum{"));
        lines
            .map(|line| line.rsplit(' ').next().expect("a value").parse::<u64>().expect("a number"))
            .collect::<Vec<_>>()
    };
    let mut lags = Vec::new();
    wait_until(|| {
        lags = (1..=3).flat_map(lag).collect();
        lags == [40]
    });
    assert_eq!(lags, [40], "one coordinator reports the lag of all partitions");
}

/// Extracts the words of `text` that look like metric names.
pub(crate) fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    // Some settings have the same prefixes as metrics.
    let settings = include_str!("../../../tools/broker.example.toml");
    let is_setting = |word: &str| settings.lines().any(|line| line.starts_with(&format!("#{word} = ")));
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter(move |word| {
        let has_metric_prefix =
            ["broker_", "kafka_", "process_"].iter().any(|prefix| word.starts_with(prefix));
        // `broker_*.deb` is a file.
        has_metric_prefix && !word.ends_with('_') && !is_setting(word)
    })
}

#[test]
fn every_metric_in_the_manual_the_alerts_and_the_dashboard_exists() {
    let manual = [
        include_str!("../../../docs/install.md"),
        include_str!("../../../docs/configure.md"),
        include_str!("../../../docs/cluster.md"),
        include_str!("../../../docs/monitor.md"),
        include_str!("../../../docs/troubleshoot.md"),
        include_str!("../../../docs/upgrade.md"),
        include_str!("../../../docs/tiered-storage.md"),
    ];
    let queries = alerts::BROKER_ALERTS.iter().chain(alerts::CLUSTER_ALERTS).map(|alert| alert.expr);
    let panels = dashboard::ROWS.iter().flat_map(|(_, row)| row.iter().flat_map(|panel| panel.queries));
    let texts = manual.into_iter().chain(queries).chain(panels.map(|(query, _)| *query));
    let referenced: BTreeSet<&str> = texts.flat_map(metric_names).collect();
    assert!(referenced.len() > 50, "{referenced:?}");
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("remote_url=file://{}", bucket.path().display());
    let broker = RunningBroker::start(&["--set", &url, "--set", "restore_point_interval_ms=1000"]);
    // The metrics of requests, topics, groups and znodes appear on first use.
    let node = serde_json::json!({ "path": "/a", "data": "" });
    assert_eq!(crate::harness::http::post(&broker, "/v1/znodes", &node).0, 200);
    brokerctl(&broker, "topic create orders", "");
    brokerctl(&broker, "produce orders", &numbers(1..=3));
    brokerctl(&broker, "consume orders --group billing --count 3", "");
    brokerctl(&broker, "group reset workers --share --topic orders --to-earliest --execute", "");
    brokerctl(&broker, "records delete orders --before 1 --execute", "");
    wait_until(|| has_metric(&metrics(&broker), "broker_restore_point_timestamp_seconds"));
    let text = metrics(&broker);
    // Other tests check these metrics.
    let is_checked_elsewhere = |name: &str| {
        CLUSTER_METRICS.contains(&name) || name == TLS_METRIC || name.starts_with("broker_mirror_")
    };
    let is_series = |name: &str| {
        text.lines().any(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))
    };
    let exists = |name: &str| is_checked_elsewhere(name) || has_metric(&text, name) || is_series(name);
    let missing: Vec<&str> = referenced.into_iter().filter(|name| !exists(name)).collect();
    assert!(missing.is_empty(), "{missing:?} not in\n{text}");
    broker.terminate();
}
