//! Tests that `brokerctl cluster --check`, the console and the metrics report the same problems.

use serde_json::{Value, json};

use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::cluster::{RunningCluster, free_ports};
use crate::harness::http::get;
use crate::harness::{RunningBroker, wait_until};

const SETTINGS: [&str; 3] =
    ["controller_quorum_election_timeout_ms=1000", "journal_file_bytes=4MiB", "low_space_bytes=1MiB"];

/// Returns the problem kinds that the metrics of any node report.
fn kinds_in_metrics(cluster: &RunningCluster) -> Vec<String> {
    let pages: String =
        cluster.running().into_iter().map(|id| cluster.node(id).http_get("/metrics").1).collect();
    let raised = pages.lines().filter(|line| !line.ends_with(" 0"));
    raised
        .filter_map(|line| {
            Some(line.strip_prefix("broker_cluster_problems{kind=\"")?.split('"').next()?.to_owned())
        })
        .collect()
}

fn wait_for_problems(cluster: &RunningCluster, broker: &RunningBroker, expected: &[(&str, &str)]) {
    let console_problems: Vec<Value> =
        expected.iter().map(|(kind, text)| json!({ "kind": kind, "text": text })).collect();
    let (mut kinds, texts): (Vec<&str>, Vec<&str>) = expected.iter().copied().unzip();
    wait_until(|| json(broker, "cluster")["problems"] == json!(texts));
    wait_until(|| get(broker, "/v1/cluster")["problems"] == json!(console_problems));
    kinds.sort_unstable();
    wait_until(|| kinds_in_metrics(cluster) == kinds);
}

#[test]
fn the_check_the_console_and_the_metrics_agree() {
    let mut cluster = RunningCluster::start_controllers(3, &SETTINGS);
    let [broker, other] = [4, 5].map(|id| cluster.join(id, &[]));
    brokerctl(&broker, "cluster --wait 60", "");
    brokerctl(&broker, "topic create t --partitions 2 --replication-factor 2", "");
    wait_for_problems(&cluster, &broker, &[]);
    cluster.kill(3);
    let silent = ("voter_silent", "voter 3 of the metadata quorum is not responding");
    wait_for_problems(&cluster, &broker, &[silent]);
    drop(other);
    let expected =
        [("broker_down", "broker 5 is down"), silent, ("under_replicated", "2 partitions under-replicated")];
    wait_for_problems(&cluster, &broker, &expected);
    cluster.kill(2);
    wait_until(|| kinds_in_metrics(&cluster).contains(&"no_controller".to_owned()));
    wait_until(|| cluster.node(1).metric("broker_node_excluded") == 1.0);
    assert_eq!(cluster.node(1).http_get("/health/ready").0, 503);
    let (code, error) = try_brokerctl(&broker, "--timeout 2 cluster --check", "").unwrap_err();
    assert!(code == 1 && error.contains("the metadata quorum has no leader"), "{error}");
}

#[test]
fn the_check_names_the_lost_quorum_on_the_last_running_broker() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "topic create t --partitions 3 --replication-factor 3", "");
    cluster.kill(2);
    cluster.kill(3);
    wait_until(|| cluster.node(1).http_get("/health/ready").0 == 503);
    let (code, error) =
        try_brokerctl(cluster.node(1), "--timeout 2 cluster --check --verbose", "").unwrap_err();
    assert!(code == 1 && error.contains("the metadata quorum has no leader"), "{error}");
}

#[test]
fn a_new_cluster_and_its_rolling_restart_log_no_warnings() {
    // A node that a busy machine stalls for a whole session is rightly fenced, with a warning.
    let timeouts = ["broker_session_timeout_ms=30000", "shutdown_timeout_ms=30000"];
    let mut cluster = RunningCluster::start(3, &[&SETTINGS[..], &timeouts].concat());
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "topic create t --partitions 3 --replication-factor 3", "");
    for id in 1..=3 {
        assert_eq!(cluster.terminate(id), Some(0));
        cluster.restart(id);
        brokerctl(cluster.node(id), "cluster --wait 60", "");
    }
    let logs: String = (1..=3).map(|id| cluster.log(id)).collect();
    assert!(logs.contains(" INFO "));
    let warnings: Vec<&str> =
        logs.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect();
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[test]
fn brokers_that_advertise_the_same_address_are_reported() {
    let cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let broker = cluster.join(2, &[]);
    let _other = cluster.join(3, &[&format!("advertise={}", broker.kafka)]);
    wait_until(|| kinds_in_metrics(&cluster) == ["advertised_address"]);
    let expected = format!("brokers 2, 3 advertise the same address {}", broker.kafka);
    wait_until(|| get(&broker, "/v1/cluster")["problems"].to_string().contains(&expected));
    let (code, error) = try_brokerctl(&broker, "cluster --check", "").unwrap_err();
    assert!(code == 1 && error.contains(&expected), "{error}");
}

/// From this host, a broker on another one looks like a broker that does not listen on its advertised port.
#[test]
fn a_running_broker_whose_loopback_address_is_not_on_this_host_is_reported() {
    let cluster = RunningCluster::start_controllers(1, &SETTINGS);
    let [broker, _local] = [2, 3].map(|id| cluster.join(id, &[]));
    brokerctl(&broker, "cluster --wait 60", "");
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let _remote = cluster.join(4, &[&format!("advertise={address}")]);
    let expected = format!("unhealthy: broker 4 advertises {address}, which other hosts cannot reach");
    wait_until(|| {
        try_brokerctl(&broker, "cluster --check", "").is_err_and(|(_, error)| error.contains(&expected))
    });
}
