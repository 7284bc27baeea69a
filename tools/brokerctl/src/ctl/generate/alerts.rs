//! Prometheus alert rules.

use std::fmt::Write;

#[derive(Debug)]
pub struct Alert {
    pub name: &'static str,
    /// The PromQL condition. `JOB` is a placeholder for the job that scrapes the brokers.
    pub expr: &'static str,
    /// How long the condition must hold, as a Prometheus duration.
    pub duration: &'static str,
    /// Whether the alert should page an operator.
    pub is_critical: bool,
    /// The cause and remedy, as Markdown with links to the manual.
    pub description: &'static str,
}

const fn alert(
    name: &'static str,
    expr: &'static str,
    duration: &'static str,
    description: &'static str,
) -> Alert {
    Alert { name, expr, duration, is_critical: false, description }
}

const fn critical(
    name: &'static str,
    expr: &'static str,
    duration: &'static str,
    description: &'static str,
) -> Alert {
    Alert { is_critical: true, ..alert(name, expr, duration, description) }
}

pub static BROKER_ALERTS: &[Alert] = &[
    critical(
        "BrokerDown",
        "up{job=\"JOB\"} == 0",
        "1m",
        "the broker process is down, or its shard 0 is unresponsive",
    ),
    critical(
        "NodeExcluded",
        "broker_node_excluded > 0",
        "1m",
        "the node is running, but is isolated or its cluster rejects it; `/health/ready` gives the reason",
    ),
    critical(
        "PartitionsDamaged",
        "broker_log_offline_partitions > 0 or broker_log_damaged_partitions > 0",
        "0s",
        "replicas are damaged or offline; 'brokerctl log repair' lists them, and shows whether records are lost",
    ),
    critical(
        "DiskFull",
        "broker_disk_low_space > 0",
        "0s",
        "the broker rejects produce requests because [the disk is full](troubleshoot.md#the-disk-is-full)",
    ),
    alert(
        "DiskAlmostFull",
        "broker_disk_free_bytes < 2 * 1024 ^ 3",
        "5m",
        "free disk space is below twice the default `low_space_bytes`; produce requests will soon be rejected",
    ),
    alert(
        "StrayPartitions",
        "broker_log_stray_partitions > 0",
        "0s",
        "partitions or retained files that may be the only copy were [set aside](deletion.md#stray-partitions), and use disk space until you delete them",
    ),
    alert(
        "JournalFull",
        "broker_journal_used_ratio > 0.8",
        "5m",
        "producers write faster than the journal is flushed to segments; disk throughput is the bottleneck",
    ),
    alert(
        "JournalSlow",
        "rate(broker_journal_commit_time_ms_sum[5m]) / rate(broker_journal_commit_time_ms_count[5m]) > 20",
        "10m",
        "journal commits (write and fsync) take more than 20 ms on average, which delays every acknowledgment",
    ),
    alert(
        "AppendsWait",
        "broker_appends_waiting > 0",
        "5m",
        "appends are waiting for the journal to be flushed to segments, which slows down producers",
    ),
    alert(
        "MemoryShort",
        "rate(broker_memory_waits_total[5m]) > 0",
        "5m",
        "the broker pauses reading from connections because its [memory](configure.md#memory) budget for requests is exhausted",
    ),
    alert(
        "ProduceRefused",
        "rate(kafka_server_brokertopicmetrics_failedproducerequests_total[5m]) > 0",
        "5m",
        "produce requests are failing",
    ),
    alert(
        "FetchRefused",
        "rate(kafka_server_brokertopicmetrics_failedfetchrequests_total[5m]) > 0",
        "5m",
        "fetch requests are failing",
    ),
    alert(
        "ProduceSlow",
        "rate(kafka_network_requestmetrics_totaltimems_sum{request=\"Produce\"}[5m]) / rate(kafka_network_requestmetrics_totaltimems_count{request=\"Produce\"}[5m]) > 100",
        "10m",
        "mean produce latency is above 100 ms; adjust the threshold to your latency objective",
    ),
    alert(
        "ConnectionsNearLimit",
        "sum by (job, instance) (kafka_server_socket_server_metrics_connection_count) > 90000",
        "5m",
        "the connection count is approaching `max_connections` (default 100,000), beyond which new connections are closed",
    ),
    alert(
        "ConnectionsRefused",
        "rate(kafka_server_socket_server_metrics_connection_refused_total[5m]) > 0",
        "1m",
        "the broker rejects new connections because a [connection limit](troubleshoot.md#too-many-clients-connect) is reached",
    ),
    alert(
        "LoginsFail",
        "rate(kafka_server_socket_server_metrics_failed_authentication_total[5m]) > 0",
        "5m",
        "clients fail to authenticate because of invalid credentials or password guessing; the `audit` logger records the user and address",
    ),
    alert(
        "CertificateExpires",
        "broker_certificate_expiry_seconds < 14 * 86400",
        "0s",
        "the TLS certificate expires in less than 14 days, after which new connections fail; replace the certificate file",
    ),
    alert(
        "CertificateRefused",
        "increase(broker_certificates_refused_total[1h]) > 0",
        "0s",
        "an updated certificate could not be loaded and the previous one is still in use; the broker log has the cause",
    ),
    alert(
        "TokenKeysUnreachable",
        "rate(broker_token_key_fetches_failed_total[10m]) > 0",
        "1h",
        "the OAUTHBEARER signing keys cannot be fetched, so new keys are unknown; the broker log has the cause",
    ),
    alert(
        "GarbageReceived",
        "rate(kafka_server_socket_server_metrics_connection_garbage_total[5m]) > 0",
        "5m",
        "the broker receives malformed requests, from a client with the wrong protocol or from a port scanner",
    ),
    alert(
        "CompactionBehind",
        "kafka_log_logcleanermanager_max_dirty_percent > 95",
        "6h",
        "log [compaction](configure.md#compaction) is falling behind",
    ),
    alert(
        "CompactionDamaged",
        "kafka_log_logcleanermanager_uncleanable_partitions_count > 0",
        "0s",
        "a compacted partition has a corrupt segment; it stays available but keeps growing, and the broker log names the file and position",
    ),
    alert(
        "CompactionStands",
        "kafka_log_logcleanermanager_time_since_last_run_ms > 150000",
        "2h",
        "a compaction pass is taking very long, or compaction has stalled",
    ),
    critical(
        "TieringFails",
        "broker_remote_failing > 0",
        "5m",
        "[tiered storage](tiered-storage.md#failures-and-monitoring) cannot upload, read or delete; 'brokerctl cluster' names the cause",
    ),
    alert(
        "UploadsBehind",
        "deriv(broker_remote_upload_lag_bytes[30m]) > 1e6",
        "1h",
        "records arrive faster than they are uploaded, so the disk fills up",
    ),
    alert(
        "RestorePointOld",
        "time() - broker_restore_point_timestamp_seconds > 900",
        "5m",
        "a restore would lose more than 15 minutes; look for offline partitions, and in the log of the active controller",
    ),
    alert(
        "SchemaRegistryNearlyFull",
        "broker_schema_memory_ratio > 0.9",
        "5m",
        "new schemas will soon be rejected; delete some permanently, or raise `memory`",
    ),
    alert(
        "ClockDoubted",
        "broker_clock_doubted_seconds != 0",
        "1h",
        "the [wall clock keeps jumping](troubleshoot.md#the-wall-clock-is-set), which delays time-based retention and compaction; `broker_clock_jumps_total` counts the jumps",
    ),
    alert(
        "CoreRescued",
        "increase(broker_guard_rescues_total[1h]) > 0",
        "0s",
        "a shard missed a wakeup and was woken by the watchdog; please report this as a bug",
    ),
    alert(
        "ConnectionsKeepMoving",
        "rate(kafka_server_socket_server_metrics_connection_moved_away_total[1h]) > 0.1",
        "6h",
        "connections keep moving between shards; the overhead is small, but please report it",
    ),
    critical(
        "CoordinatorFailed",
        "kafka_server_group_coordinator_metrics_num_partitions{state=\"failed\"} > 0",
        "0s",
        "a partition of `__consumer_offsets` failed to load and its groups get COORDINATOR_NOT_AVAILABLE; the broker log has the cause",
    ),
    alert(
        "CoordinatorMissing",
        "kafka_server_group_coordinator_metrics_num_partitions{state=\"missing\"} > 0",
        "1m",
        "the broker leads a partition of `__consumer_offsets` but runs no group coordinator for it; `brokerctl cluster` names the partition; please report this as a bug",
    ),
    alert(
        "GroupChangesRefused",
        "increase(kafka_server_group_coordinator_metrics_append_refused_total[5m]) > 0",
        "0s",
        "group state cannot be written: disk space is low, or a group exceeds `max.message.bytes` of `__consumer_offsets`",
    ),
    alert(
        "GroupFallsBehind",
        "sum by (job, consumergroup) (delta(kafka_consumergroup_lag_sum[15m])) > 0 and sum by (job, consumergroup) (kafka_consumergroup_lag_sum) > 1000",
        "30m",
        "a consumer group's lag keeps growing because its consumers are down or too slow; see `brokerctl group describe`",
    ),
    alert(
        "DeadLettersFail",
        "rate(broker_share_dead_letter_failures_total[5m]) > 0",
        "10m",
        "[dead letters](queues.md#dead-letters) cannot be written, which eventually stops their source partition; the broker log names the group and the cause",
    ),
    critical(
        "ShareStateFails",
        "rate(broker_share_state_failures_total[2m]) > 0",
        "5m",
        "share group state cannot be loaded or stored, so deliveries stop; check `__consumer_offsets` and the [limits](queues.md#permissions-and-limits)",
    ),
    alert(
        "UnprocessedRecordsDeleted",
        "increase(broker_share_records_total{event=\"deleted\"}[1h]) > 0 or broker_share_deleted_unfinished_records > 0",
        "0s",
        "records were deleted before a share group had processed them; add consumers or raise the topic's retention",
    ),
    alert(
        "TransactionsLate",
        "sum by (job) (kafka_server_replicamanager_partitions_with_late_transactions_count) > 0",
        "5m",
        "[hanging transactions](troubleshoot.md#a-transaction-hangs) block `read_committed` consumers",
    ),
    critical(
        "MirrorBothWritable",
        "broker_mirror_problems{kind=\"both_writable\"} > 0",
        "1m",
        "after a [switch](mirroring.md), both clusters accept writes to the same topics; stop the former source's producers, and see `brokerctl mirror describe`",
    ),
    critical(
        "MirrorDiverged",
        "broker_mirror_problems{kind=\"diverged\"} > 0",
        "0s",
        "the source has lost or replaced mirrored records, so copying has stopped and this cluster may hold their only copy; `brokerctl mirror resync` saves them and continues",
    ),
    alert(
        "MirrorFails",
        "broker_mirror_problems{kind!=\"notice\"} > 0",
        "5m",
        "a failover would lack records, topics or other state; `brokerctl mirror describe` gives the cause and the remedy",
    ),
    alert(
        "MirrorFallsBehind",
        "sum by (job, mirror) (delta(broker_mirror_lag_records[15m])) > 0 and sum by (job, mirror) (broker_mirror_lag_records) > 10000",
        "15m",
        "a mirror's lag keeps growing, and a failover would lack these records; check the link and the mirror's `--max-rate`",
    ),
    alert(
        "MirrorStalled",
        "broker_mirror_state{state!=\"mirroring\",state!=\"stopped\"} > 0",
        "30m",
        "a mirror is paused, fenced or in the middle of a switch; `brokerctl mirror describe` says how to continue",
    ),
];

pub static CLUSTER_ALERTS: &[Alert] = &[
    critical(
        "NoActiveController",
        "sum by (job) (kafka_controller_active_controller_count) != 1",
        "1m",
        "there is no active controller, because a majority of voters is down or elections fail; metadata changes and leader elections are blocked",
    ),
    critical(
        "PartitionsWithoutLeader",
        "max by (job) (kafka_controller_offline_partitions_count) > 0",
        "0s",
        "partitions are offline because all replicas that have every committed record are down",
    ),
    critical(
        "TooFewInSync",
        "sum by (job) (kafka_server_replicamanager_under_min_isr_partition_count) > 0",
        "0s",
        "partitions are below `min.insync.replicas` and reject produce requests with acks=all (NOT_ENOUGH_REPLICAS)",
    ),
    alert(
        "ClusterUnhealthy",
        "max by (job, kind) (broker_cluster_problems) > 0",
        "10m",
        "`brokerctl cluster --check` fails and names the problems; stopping another node may make data unavailable",
    ),
    alert(
        "UnderReplicated",
        "sum by (job) (kafka_server_replicamanager_under_replicated_partitions) > 0",
        "5m",
        "partitions are under-replicated because a broker is down or lagging; `brokerctl cluster` shows the lag of each replica",
    ),
    alert(
        "BrokerFenced",
        "max by (job) (kafka_controller_fenced_broker_count) > 0",
        "5m",
        "a registered broker is fenced: it is down or cannot reach the active controller",
    ),
    alert(
        "ReplicasUnsteady",
        "sum by (job) (rate(kafka_server_replicamanager_isr_shrinks_total[5m])) > 0",
        "15m",
        "replicas keep leaving and rejoining the ISR, usually because of a slow disk or network",
    ),
    alert(
        "InSyncChangesFail",
        "sum by (job) (rate(kafka_server_replicamanager_failed_isr_updates_total[5m])) > 0",
        "5m",
        "ISR updates fail because partition leaders cannot reach the active controller",
    ),
    alert(
        "FollowerBehind",
        "broker_replication_follower_max_behind_ms > 8000",
        "1m",
        "a follower's lag is approaching `replica_lag_time_max_ms` (default 10 s), at which it is removed from the ISR",
    ),
    alert(
        "LeadersUneven",
        "max by (job) (kafka_controller_preferred_replica_imbalance_count) > 0",
        "1h",
        "some partitions are not led by their preferred replica; run `brokerctl partition elect`",
    ),
    alert(
        "MetadataStands",
        "max by (job) (kafka_server_raft_metrics_high_watermark) - on (job) group_right () kafka_server_raft_metrics_high_watermark > 100",
        "5m",
        "a node is lagging behind the metadata log",
    ),
];

/// Renders the Prometheus rules file.
pub fn rules(job: &str) -> String {
    let mut text = String::from("# Generated by 'brokerctl generate alert-rules'.\ngroups:\n");
    for (group, alerts) in [("broker", BROKER_ALERTS), ("cluster", CLUSTER_ALERTS)] {
        let _ = writeln!(text, "  - name: {group}\n    rules:");
        for alert in alerts {
            // PromQL quotes label values as Go does, and JSON's quoting is a subset of that.
            let job = serde_json::Value::from(job).to_string();
            let expr = alert.expr.replace("\"JOB\"", &job);
            let severity = if alert.is_critical { "critical" } else { "warning" };
            let _ = writeln!(
                text,
                "      - alert: {}\n        expr: {}\n        for: {}\n        labels:\n          severity: {severity}\n        annotations:\n          summary: {}",
                alert.name,
                quoted(&expr),
                alert.duration,
                quoted(&strip_markdown(alert.description)),
            );
        }
    }
    text
}

/// Renders the Markdown table for `docs/monitor.md`.
pub fn table(alerts: &[Alert]) -> String {
    let mut text = String::from("| alert | condition | description |\n|---|---|---|\n");
    for Alert { name, expr, duration, is_critical, description } in alerts {
        let name = if *is_critical { format!("**{name}**") } else { (*name).to_owned() };
        let duration = if *duration == "0s" { String::new() } else { format!(" for {duration}") };
        let _ = writeln!(text, "| {name} | `{}`{duration} | {description} |", expr.replace("JOB", "broker"));
    }
    text
}

/// Quotes `text` as a single-quoted YAML scalar, in which no escapes are interpreted.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Removes link targets and backticks.
fn strip_markdown(markdown: &str) -> String {
    let mut text = String::new();
    let mut rest = markdown;
    while let Some((before, after)) = rest.split_once("](") {
        text.push_str(before);
        rest = after.split_once(')').map_or("", |(_, after)| after);
    }
    text.push_str(rest);
    text.replace(['[', '`'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_the_generated_alerts() {
        generated_docs::assert_tables("monitor.md", &[table(BROKER_ALERTS), table(CLUSTER_ALERTS)]);
    }

    #[test]
    fn job_names_are_escaped_and_markdown_is_stripped() {
        let text = rules("it's \"mine\"");
        assert!(text.contains("expr: 'up{job=\"it''s \\\"mine\\\"\"} == 0'\n"), "{text}");
        assert!(
            text.contains("summary: 'the broker rejects produce requests because the disk is full'\n"),
            "{text}"
        );
        assert!(!text.contains("troubleshoot.md") && !text.contains('`'));
    }

    #[test]
    fn alert_names_are_unique() {
        let all = || BROKER_ALERTS.iter().chain(CLUSTER_ALERTS).map(|alert| alert.name);
        assert_eq!(all().collect::<std::collections::BTreeSet<_>>().len(), all().count());
    }
}
