//! The Grafana overview dashboard: traffic, latency, topics, groups, disks and replicas.

use serde_json::{Value, json};

/// A time series panel.
#[derive(Debug)]
pub struct Panel {
    pub title: &'static str,
    /// Grafana's name of the unit.
    pub unit: &'static str,
    /// Pairs of a PromQL query and its legend format.
    pub queries: &'static [(&'static str, &'static str)],
}

const fn panel(
    title: &'static str,
    unit: &'static str,
    queries: &'static [(&'static str, &'static str)],
) -> Panel {
    Panel { title, unit, queries }
}

/// The rows and their panels. `$job` and `$instance` in queries are dashboard variables.
pub static ROWS: &[(&str, &[Panel])] = &[
    (
        "Cluster",
        &[
            panel(
                "Brokers up",
                "none",
                &[("sum(up{job=~\"$job\"})", "up"), ("count(up{job=~\"$job\"})", "total")],
            ),
            panel(
                "Unhealthy partitions",
                "none",
                &[
                    ("max(kafka_controller_offline_partitions_count{job=~\"$job\"})", "offline"),
                    (
                        "sum(kafka_server_replicamanager_under_min_isr_partition_count{job=~\"$job\"})",
                        "under min ISR",
                    ),
                    (
                        "sum(kafka_server_replicamanager_under_replicated_partitions{job=~\"$job\"})",
                        "under-replicated",
                    ),
                ],
            ),
            panel(
                "Connections",
                "none",
                &[(
                    "sum by (instance) (kafka_server_socket_server_metrics_connection_count{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
        ],
    ),
    (
        "Traffic",
        &[
            panel(
                "Bytes in",
                "Bps",
                &[(
                    "rate(kafka_server_brokertopicmetrics_bytesin_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
                    "{{instance}}",
                )],
            ),
            panel(
                "Bytes out",
                "Bps",
                &[(
                    "rate(kafka_server_brokertopicmetrics_bytesout_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
                    "{{instance}}",
                )],
            ),
            panel(
                "Records in",
                "cps",
                &[(
                    "rate(kafka_server_brokertopicmetrics_messagesin_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
                    "{{instance}}",
                )],
            ),
            panel(
                "Produce latency, mean",
                "ms",
                &[(
                    "rate(kafka_network_requestmetrics_totaltimems_sum{job=~\"$job\",instance=~\"$instance\",request=\"Produce\"}[$__rate_interval]) / \
                     rate(kafka_network_requestmetrics_totaltimems_count{job=~\"$job\",instance=~\"$instance\",request=\"Produce\"}[$__rate_interval])",
                    "{{instance}}",
                )],
            ),
            panel(
                "Requests by type",
                "reqps",
                &[(
                    "sum by (request) (rate(kafka_network_requestmetrics_requests_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                    "{{request}}",
                )],
            ),
            panel(
                "Failed requests",
                "cps",
                &[
                    (
                        "sum(rate(kafka_server_brokertopicmetrics_failedproducerequests_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                        "produce",
                    ),
                    (
                        "sum(rate(kafka_server_brokertopicmetrics_failedfetchrequests_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                        "fetch",
                    ),
                ],
            ),
        ],
    ),
    (
        "Topics and groups",
        &[
            panel(
                "Top topics by bytes in",
                "Bps",
                &[(
                    "topk(10, sum by (topic) (rate(broker_topic_bytes_in_total{job=~\"$job\"}[$__rate_interval])))",
                    "{{topic}}",
                )],
            ),
            panel(
                "Top topics by bytes out",
                "Bps",
                &[(
                    "topk(10, sum by (topic) (rate(broker_topic_bytes_out_total{job=~\"$job\"}[$__rate_interval])))",
                    "{{topic}}",
                )],
            ),
            panel(
                "Top topics by size, all replicas",
                "bytes",
                &[("topk(10, sum by (topic) (broker_topic_size_bytes{job=~\"$job\"}))", "{{topic}}")],
            ),
            panel(
                "Consumer group lag",
                "none",
                &[(
                    "topk(10, sum by (consumergroup) (kafka_consumergroup_lag_sum{job=~\"$job\"}))",
                    "{{consumergroup}}",
                )],
            ),
            panel(
                "Consumer groups by state",
                "none",
                &[(
                    "sum by (protocol, state) (kafka_server_group_coordinator_metrics_group_count{job=~\"$job\"}) > 0",
                    "{{protocol}}, {{state}}",
                )],
            ),
            panel(
                "Offset commits",
                "cps",
                &[(
                    "sum(rate(kafka_server_group_coordinator_metrics_offset_commit_total{job=~\"$job\"}[$__rate_interval]))",
                    "offsets",
                )],
            ),
        ],
    ),
    (
        "Queues",
        &[
            panel(
                "Share group records by event",
                "cps",
                &[(
                    "sum by (event) (rate(broker_share_records_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                    "{{event}}",
                )],
            ),
            panel(
                "Unfinished records",
                "none",
                &[(
                    "sum by (instance) (broker_share_unfinished_records{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
            panel(
                "Dead letters",
                "cps",
                &[(
                    "sum(rate(broker_share_dead_letters_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                    "written",
                )],
            ),
            panel(
                "Share group failures",
                "cps",
                &[
                    (
                        "sum(rate(broker_share_dead_letter_failures_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                        "dead letters",
                    ),
                    (
                        "sum(rate(broker_share_state_failures_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                        "state",
                    ),
                ],
            ),
            panel(
                "Share sessions",
                "none",
                &[(
                    "sum by (instance) (broker_share_sessions{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
            panel(
                "Share partition memory",
                "bytes",
                &[(
                    "sum by (instance) (broker_share_memory_bytes{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
        ],
    ),
    (
        "Disk and memory",
        &[
            panel(
                "Free disk space",
                "bytes",
                &[(
                    "min by (instance) (broker_disk_free_bytes{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
            panel(
                "Journal commit latency, mean",
                "ms",
                &[(
                    "sum by (instance) (rate(broker_journal_commit_time_ms_sum{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])) / \
                     sum by (instance) (rate(broker_journal_commit_time_ms_count{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                    "{{instance}}",
                )],
            ),
            panel(
                "Journal utilization",
                "percentunit",
                &[(
                    "max by (instance) (broker_journal_used_ratio{job=~\"$job\",instance=~\"$instance\"})",
                    "{{instance}}",
                )],
            ),
            panel(
                "Resident memory",
                "bytes",
                &[("process_resident_memory_bytes{job=~\"$job\",instance=~\"$instance\"}", "{{instance}}")],
            ),
            panel(
                "Disk read throughput",
                "Bps",
                &[(
                    "sum by (instance) (rate(broker_cold_read_bytes_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
                    "{{instance}}",
                )],
            ),
            panel(
                "Follower lag, max",
                "ms",
                &[(
                    "max by (instance) (broker_replication_follower_max_behind_ms{job=~\"$job\",instance=~\"$instance\"})",
                    "followers of {{instance}}",
                )],
            ),
        ],
    ),
    (
        "Mirrors",
        &[
            panel(
                "Mirror lag",
                "none",
                &[("sum by (mirror) (broker_mirror_lag_records{job=~\"$job\"})", "{{mirror}}")],
            ),
            panel(
                "Mirrored bytes",
                "Bps",
                &[(
                    "sum by (mirror) (rate(broker_mirror_copied_bytes_total{job=~\"$job\"}[$__rate_interval]))",
                    "{{mirror}}",
                )],
            ),
            panel(
                "Time since the source responded",
                "s",
                &[("max by (mirror) (broker_mirror_seconds_since_contact{job=~\"$job\"})", "{{mirror}}")],
            ),
        ],
    ),
];

/// The number of columns in Grafana's grid.
const GRID_WIDTH: usize = 24;
const PANELS_PER_ROW: usize = 3;
const PANEL_HEIGHT: usize = 8;

/// Renders the dashboard in Grafana's import format.
pub fn json() -> String {
    let mut panels = Vec::new();
    let mut y = 0;
    for (heading, row) in ROWS {
        panels.push(json!({
            "id": panels.len() + 1, "type": "row", "title": heading, "collapsed": false, "panels": [],
            "gridPos": { "x": 0, "y": y, "w": GRID_WIDTH, "h": 1 },
        }));
        y += 1;
        for (index, panel) in row.iter().enumerate() {
            let width = GRID_WIDTH / PANELS_PER_ROW;
            let grid_pos = json!({
                "x": index % PANELS_PER_ROW * width, "y": y + index / PANELS_PER_ROW * PANEL_HEIGHT, "w": width, "h": PANEL_HEIGHT,
            });
            panels.push(panel_json(panel, panels.len() + 1, &grid_pos));
        }
        y += row.len().div_ceil(PANELS_PER_ROW) * PANEL_HEIGHT;
    }
    let dashboard = json!({
        "title": "Broker",
        "uid": "broker-overview",
        "tags": ["kafka"],
        "schemaVersion": 39,
        "editable": true,
        "refresh": "30s",
        "time": { "from": "now-1h", "to": "now" },
        "templating": { "list": [
            { "name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus" },
            variable("job", "label_values(broker_build_info, job)"),
            variable("instance", "label_values(broker_build_info{job=~\"$job\"}, instance)"),
        ] },
        "panels": panels,
    });
    format!("{dashboard:#}\n")
}

fn data_source() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn variable(name: &str, query: &str) -> Value {
    json!({
        "name": name, "type": "query", "datasource": data_source(), "query": { "query": query, "refId": name }, "refresh": 2,
        "multi": true, "includeAll": true, "allValue": ".*", "current": { "text": "All", "value": "$__all" },
    })
}

fn panel_json(panel: &Panel, id: usize, grid_pos: &Value) -> Value {
    let targets = panel.queries.iter().zip('A'..).map(|((expr, legend), reference)| {
        json!({ "refId": reference, "datasource": data_source(), "expr": expr, "legendFormat": legend })
    });
    json!({
        "id": id, "type": "timeseries", "title": panel.title, "datasource": data_source(), "gridPos": grid_pos,
        "fieldConfig": { "defaults": { "unit": panel.unit, "min": 0 }, "overrides": [] },
        "options": { "legend": { "displayMode": "list", "placement": "bottom" }, "tooltip": { "mode": "multi", "sort": "desc" } },
        "targets": targets.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panels_have_unique_ids_and_do_not_overlap() {
        let dashboard: Value = serde_json::from_str(&json()).expect("JSON");
        let panels = dashboard["panels"].as_array().expect("panels");
        let mut occupied = std::collections::BTreeSet::new();
        for panel in panels {
            let grid = |key: &str| panel["gridPos"][key].as_u64().expect("a number");
            for x in grid("x")..grid("x") + grid("w") {
                for y in grid("y")..grid("y") + grid("h") {
                    assert!(x < GRID_WIDTH as u64 && occupied.insert((x, y)), "{}", panel["title"]);
                }
            }
        }
        let ids: std::collections::BTreeSet<_> = panels.iter().map(|panel| panel["id"].as_u64()).collect();
        assert_eq!(ids.len(), panels.len());
    }
}
