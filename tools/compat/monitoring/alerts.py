"""Each alert of 'brokerctl generate alert-rules' fires on what it is about, and none fires on a healthy cluster.

promtool runs the rules on series that are written here. usage: alerts.py BROKERCTL
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

MINUTES = 600
# As promtool writes series: a first value, and what each minute adds.
ZERO = f"0+0x{MINUTES}"
ONE = f"1+0x{MINUTES}"
GROWING = f"0+60x{MINUTES}"
SOCKETS = "kafka_server_socket_server_metrics"
TOPICS = "kafka_server_brokertopicmetrics"
CLEANER = "kafka_log_logcleanermanager"
GROUPS = "kafka_server_group_coordinator_metrics"
REPLICAS = "kafka_server_replicamanager"
CONTROLLER = "kafka_controller"
LATENCY = "kafka_network_requestmetrics_totaltimems"

# For each alert the series that make it fire, without the labels job and instance: name{labels} and values.
FIRING: dict[str, dict[str, str]] = {
    "BrokerDown": {"up": ZERO},
    "TieringFails": {"broker_remote_failing": ONE},
    "UploadsBehind": {"broker_remote_upload_lag_bytes": f"0+120000000x{MINUTES}"},
    "SchemaRegistryNearlyFull": {"broker_schema_memory_ratio": ONE},
    "RestorePointOld": {"broker_restore_point_timestamp_seconds": ONE},
    "NodeExcluded": {"broker_node_excluded": ONE},
    "PartitionsDamaged": {'broker_log_offline_partitions{shard="0"}': ONE},
    "DiskFull": {'broker_disk_low_space{shard="0"}': ONE},
    "DiskAlmostFull": {'broker_disk_free_bytes{shard="0"}': f"2000000000+0x{MINUTES}"},
    "StrayPartitions": {'broker_log_stray_partitions{shard="0"}': ONE},
    "JournalFull": {'broker_journal_used_ratio{shard="0"}': f"0.9+0x{MINUTES}"},
    "JournalSlow": {
        'broker_journal_commit_time_ms_sum{shard="0"}': f"0+3000x{MINUTES}",
        'broker_journal_commit_time_ms_count{shard="0"}': f"0+100x{MINUTES}",
    },
    "AppendsWait": {'broker_appends_waiting{shard="0"}': ONE},
    "MemoryShort": {'broker_memory_waits_total{shard="0"}': GROWING},
    "ProduceRefused": {f"{TOPICS}_failedproducerequests_total": GROWING},
    "FetchRefused": {f"{TOPICS}_failedfetchrequests_total": GROWING},
    "ProduceSlow": {
        LATENCY + '_sum{request="Produce"}': f"0+20000x{MINUTES}",
        LATENCY + '_count{request="Produce"}': f"0+100x{MINUTES}",
    },
    "ConnectionsNearLimit": {
        SOCKETS + '_connection_count{shard="0"}': f"50000+0x{MINUTES}",
        SOCKETS + '_connection_count{shard="1"}': f"45000+0x{MINUTES}",
    },
    "ConnectionsRefused": {SOCKETS + '_connection_refused_total{shard="0"}': GROWING},
    "LoginsFail": {SOCKETS + '_failed_authentication_total{shard="0"}': GROWING},
    "CertificateExpires": {'broker_certificate_expiry_seconds{listener="SSL"}': f"1000000-60x{MINUTES}"},
    "CertificateRefused": {"broker_certificates_refused_total": GROWING},
    "TokenKeysUnreachable": {"broker_token_key_fetches_failed_total": GROWING},
    "GarbageReceived": {SOCKETS + '_connection_garbage_total{shard="0"}': GROWING},
    "CompactionBehind": {CLEANER + '_max_dirty_percent{shard="0"}': f"99+0x{MINUTES}"},
    "CompactionDamaged": {CLEANER + '_uncleanable_partitions_count{shard="0"}': ONE},
    "CompactionStands": {CLEANER + '_time_since_last_run_ms{shard="0"}': f"0+60000x{MINUTES}"},
    "ClockDoubted": {"broker_clock_doubted_seconds": f"-5+0x{MINUTES}"},
    "CoreRescued": {'broker_guard_rescues_total{shard="0"}': GROWING},
    "ConnectionsKeepMoving": {SOCKETS + '_connection_moved_away_total{shard="0"}': GROWING},
    "CoordinatorFailed": {GROUPS + '_num_partitions{state="failed"}': ONE},
    "CoordinatorMissing": {GROUPS + '_num_partitions{state="missing"}': ONE},
    "GroupChangesRefused": {f"{GROUPS}_append_refused_total": GROWING},
    "GroupFallsBehind": {'kafka_consumergroup_lag_sum{consumergroup="billing",topic="orders"}': f"2000+10x{MINUTES}"},
    "DeadLettersFail": {"broker_share_dead_letter_failures_total": GROWING},
    "ShareStateFails": {"broker_share_state_failures_total": GROWING},
    "UnprocessedRecordsDeleted": {'broker_share_records_total{event="deleted"}': GROWING},
    "TransactionsLate": {f"{REPLICAS}_partitions_with_late_transactions_count": ONE},
    "MirrorBothWritable": {'broker_mirror_problems{mirror="dr",kind="both_writable"}': ONE},
    "MirrorDiverged": {'broker_mirror_problems{mirror="dr",kind="diverged"}': ONE},
    "MirrorFails": {'broker_mirror_problems{mirror="dr",kind="source"}': ONE},
    "MirrorFallsBehind": {'broker_mirror_lag_records{mirror="dr",topic="orders"}': f"20000+10x{MINUTES}"},
    "MirrorStalled": {'broker_mirror_state{mirror="dr",state="paused"}': ONE},
    "NoActiveController": {f"{CONTROLLER}_active_controller_count": ZERO},
    "PartitionsWithoutLeader": {f"{CONTROLLER}_offline_partitions_count": ONE},
    "TooFewInSync": {f"{REPLICAS}_under_min_isr_partition_count": ONE},
    "ClusterUnhealthy": {'broker_cluster_problems{kind="voter_silent"}': ONE},
    "UnderReplicated": {f"{REPLICAS}_under_replicated_partitions": ONE},
    "BrokerFenced": {f"{CONTROLLER}_fenced_broker_count": ONE},
    "ReplicasUnsteady": {f"{REPLICAS}_isr_shrinks_total": GROWING},
    "InSyncChangesFail": {f"{REPLICAS}_failed_isr_updates_total": GROWING},
    "FollowerBehind": {'broker_replication_follower_max_behind_ms{follower="2"}': f"9000+0x{MINUTES}"},
    "LeadersUneven": {f"{CONTROLLER}_preferred_replica_imbalance_count": ONE},
    "MetadataStands": {
        'kafka_server_raft_metrics_high_watermark{instance="b:9644"}': f"1000+10x{MINUTES}",
        'kafka_server_raft_metrics_high_watermark{instance="c:9644"}': f"1000+0x{MINUTES}",
    },
}

# The same series, as they are where nothing is wrong.
HEALTHY: dict[str, str] = {
    "up": ONE,
    'broker_mirror_problems{mirror="dr",kind="notice"}': ONE,
    'broker_mirror_state{mirror="dr",state="mirroring"}': ONE,
    'broker_mirror_lag_records{mirror="dr",topic="orders"}': f"900000-100x{MINUTES}",
    'broker_share_records_total{event="accepted"}': GROWING,
    # Retries during a failover, five minutes before the evaluation.
    "broker_share_dead_letter_failures_total": f"0+0x{MINUTES - 16} 9+0x15",
    "broker_share_state_failures_total": f"0+0x{MINUTES - 16} 9+0x15",
    'broker_disk_free_bytes{shard="0"}': f"500000000000+0x{MINUTES}",
    'broker_journal_used_ratio{shard="0"}': f"0.3+0x{MINUTES}",
    'broker_journal_commit_time_ms_sum{shard="0"}': f"0+60x{MINUTES}",
    'broker_journal_commit_time_ms_count{shard="0"}': f"0+100x{MINUTES}",
    LATENCY + '_sum{request="Produce"}': f"0+100x{MINUTES}",
    LATENCY + '_count{request="Produce"}': f"0+100x{MINUTES}",
    'broker_certificate_expiry_seconds{listener="SSL"}': f"9000000-60x{MINUTES}",
    CLEANER + '_max_dirty_percent{shard="0"}': f"40+0x{MINUTES}",
    CLEANER + '_time_since_last_run_ms{shard="0"}': f"15000+0x{MINUTES}",
    "broker_restore_point_timestamp_seconds": f"0+60x{MINUTES}",
    'kafka_consumergroup_lag_sum{consumergroup="billing",topic="orders"}': f"2000+0x{MINUTES}",
    f"{CONTROLLER}_active_controller_count": ONE,
    'kafka_server_raft_metrics_high_watermark{instance="b:9644"}': f"1000+10x{MINUTES}",
    'kafka_server_raft_metrics_high_watermark{instance="c:9644"}': f"990+10x{MINUTES}",
}


def labelled(series: str) -> str:
    """The series with the labels that Prometheus adds."""
    name, _, labels = series.rstrip("}").partition("{")
    added = ['job="broker"'] + ([] if "instance=" in labels else ['instance="a:9644"'])
    return f"{name}{{{','.join([*added, *([labels] if labels else [])])}}}"


def inputs(series: dict[str, str]) -> list[dict[str, str]]:
    return [{"series": labelled(name), "values": values} for name, values in series.items()]


def group(name: str, series: dict[str, str], query: str, samples: list[dict[str, object]]) -> dict[str, object]:
    """One test of promtool: what the query gives at the end."""
    test = {"expr": query, "eval_time": f"{MINUTES - 10}m", "exp_samples": samples}
    return {"name": name, "interval": "1m", "input_series": inputs(series), "promql_expr_test": [test]}


def main() -> int:
    brokerctl = sys.argv[1]

    def generated(what: str) -> str:
        return subprocess.run([brokerctl, "generate", what], check=True, capture_output=True, text=True).stdout

    rules = generated("alert-rules")
    names = re.findall(r"- alert: (\w+)", rules)
    untested, unknown = set(names) - set(FIRING), set(FIRING) - set(names)
    if untested or unknown:
        print(f"alerts without a test: {sorted(untested)}; tests without an alert: {sorted(unknown)}")
        return 1
    # Nothing of the healthy values may be missing among those that fire.
    quiet = {series: ZERO for firing in FIRING.values() for series in firing} | HEALTHY
    tests = [group("healthy", quiet, 'ALERTS{alertstate="firing"}', [])]
    for name in names:
        query = f'count(ALERTS{{alertname="{name}",alertstate="firing"}}) > bool 0'
        tests.append(group(name, quiet | FIRING[name], query, [{"labels": "{}", "value": 1}]))
    panels = json.loads(generated("grafana-dashboard"))["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    # Grafana puts these in.
    filled = [query.replace("$__rate_interval", "1m").replace("$", "") for query in queries]
    recorded = [{"record": f"query:{index}", "expr": query} for index, query in enumerate(filled)]
    with tempfile.TemporaryDirectory() as folder:
        files = {
            "rules.yml": rules,
            "tests.yml": json.dumps({"rule_files": ["rules.yml"], "evaluation_interval": "1m", "tests": tests}),
            "dashboard.yml": json.dumps({"groups": [{"name": "dashboard", "rules": recorded}]}),
        }
        for file, text in files.items():
            (Path(folder) / file).write_text(text)
        for command in (["check", "rules", "rules.yml", "dashboard.yml"], ["test", "rules", "tests.yml"]):
            if subprocess.run(["promtool", *command], cwd=folder, check=False).returncode:
                return 1
    print(f"{len(names) + 2} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
