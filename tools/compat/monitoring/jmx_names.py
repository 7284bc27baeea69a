"""Prometheus scrapes three nodes: alerts that use the JMX exporter's names fire, and the public dashboards find their metrics.

usage: jmx_names.py BROKERCTL
"""

import json
import subprocess
import sys
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import ports
from broker import Report
from cluster import Cluster
from patience import wait_until

MANUAL = Path(__file__).resolve().parents[3] / "docs/jmx-metrics.md"
TIMEOUT_SECONDS = 60
COVERAGE_MIN = 0.8
SETTINGS = ("--memory", "256M", "--set", "shards=1", "--set", "journal_file_bytes=4M", "--set", "offsets_topic_num_partitions=1",
            "--set", "group_initial_rebalance_delay_ms=0")
WORKLOAD = (
    "cluster --wait 50",
    "topic create orders --partitions 3 --replication-factor 3 --config min.insync.replicas=3",
    "topic create unreplicated --partitions 3 --replication-factor 1",
    "produce orders",
    "consume orders --group billing --count 3",
)

CONTROLLER = "kafka_controller_kafkacontroller"
REPLICAS = "kafka_server_replicamanager"
TOPICS = "kafka_server_brokertopicmetrics"

# These fire while one of the three nodes is dead.
FAILURE_ALERTS = {
    "BrokerMissing": f"count({REPLICAS}_leadercount) < 3",
    "BrokerFenced": f"sum({CONTROLLER}_fencedbrokercount) > 0",
    "OfflinePartition": f"sum({CONTROLLER}_offlinepartitionscount) > 0",
    "UnderReplicated": f"{REPLICAS}_underreplicatedpartitions > 0",
    "UnderMinIsr": f"{REPLICAS}_underminisrpartitioncount > 0",
    "PartitionUnderMinIsr": 'sum(kafka_cluster_partition_underminisr{topic="orders"}) > 0',
}
OTHER_ALERTS = {
    "NotOneController": f"sum({CONTROLLER}_activecontrollercount) != 1",
    "NotRunning": "kafka_server_kafkaserver_brokerstate != 3",
    "UncleanElection": "sum(kafka_controller_controllerstats_uncleanleaderelectionspersec) > 0",
    "OfflineLogDirectory": "kafka_log_logmanager_offlinelogdirectorycount > 0",
}


def family(prefix: str, names: str, selector: str = "") -> set[str]:
    return {f"{prefix}_{name}{selector}" for name in names.split()}


# The metrics that the dashboards query, except those of the JVM and Kubernetes, with the labels that they depend on.
BY_TOPIC = '{topic="orders"}'
BY_PARTITION = '{topic="orders",partition="0"}'
DASHBOARDS = {
    # strimzi/strimzi-kafka-operator, examples/metrics/grafana-dashboards/strimzi-kafka.json at 53cadf82
    "Strimzi Kafka": {
        *family(REPLICAS, "leadercount partitioncount underreplicatedpartitions"),
        *family(CONTROLLER, "activecontrollercount offlinepartitionscount"),
        *family("kafka_cluster_partition", "atminisr underminisr replicascount", BY_PARTITION),
        *family(TOPICS, "bytesin_total bytesout_total messagesin_total totalproducerequests_total failedproducerequests_total "
                "totalfetchrequests_total failedfetchrequests_total", BY_TOPIC),
        *family("kafka_server_kafkaserver_linux_disk", "read_bytes write_bytes"),
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        "kafka_server_socket_server_metrics_connection_count",
        "kafka_log_log_size" + BY_PARTITION,
        "process_open_fds",
    },
    # The same directory, strimzi-kraft.json at 1b5ce127
    "Strimzi KRaft": {
        *family("kafka_server_raftmetrics", "append_records_rate fetch_records_rate commit_latency_avg current_leader current_vote "
                "current_epoch high_watermark log_end_offset"),
        *family("kafka_server_raftchannelmetrics", "incoming_byte_total outgoing_byte_total request_total response_total"),
    },
    # confluentinc/jmx-monitoring-stacks, grafana-dashboards/kafka-cluster.py at 350d4d7e
    "Confluent Kafka cluster": {
        *family(REPLICAS, "leadercount partitioncount underreplicatedpartitions isrshrinkspersec isrexpandspersec"),
        *family(CONTROLLER, "activecontrollercount offlinepartitionscount preferredreplicaimbalancecount"),
        *family(TOPICS, "bytesinpersec bytesoutpersec messagesinpersec", BY_TOPIC),
        *family(TOPICS, "producemessageconversionspersec fetchmessageconversionspersec"),
        *family("kafka_network_requestmetrics", "requestspersec errorspersec requestqueuetimems localtimems remotetimems "
                "responsequeuetimems responsesendtimems", '{request="Produce"}'),
        *family("kafka_server_socketservermetrics", "connection_count connection_creation_rate connection_close_rate connections"),
        *family("kafka_coordinator_group_groupmetadatamanager", "numgroups numgroupsstable numgroupspreparingrebalance numgroupsdead "
                "numgroupscompletingrebalance numgroupsempty"),
        "kafka_controller_controllerstats_uncleanleaderelectionspersec",
        "kafka_network_socketserver_networkprocessoravgidlepercent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_total",
        "kafka_cluster_partition_underminisr" + BY_PARTITION,
        "kafka_log_log_size" + BY_PARTITION,
        "process_cpu_seconds_total",
    },
    # The same directory, kafka-topics.py at 2b9b5009
    "Confluent Kafka topics": {
        *family(TOPICS, "bytesinpersec bytesoutpersec messagesinpersec totalproducerequestspersec totalfetchrequestspersec", BY_TOPIC),
        *family("kafka_log_log", "size logstartoffset logendoffset", BY_PARTITION),
    },
    # The same repository, jmxexporter-prometheus-grafana/assets/grafana/provisioning/dashboards/kafka-cluster-kraft.json at 6eba4b91,
    # without the metrics that it shares with those above
    "Confluent Kafka cluster (KRaft), further metrics": {
        *family(REPLICAS, "straypartitionscount straypartitionsmisclassifiedcount straypartitionstotalsize"),
        *family("kafka_network_requestchannel", "requestqueuesize responsequeuesize"),
        *family("kafka_server_fetchsessioncache", "numincrementalfetchsessions incrementalfetchsessionevictionspersec"),
        *family("kafka_server_replicafetchermanager", "minfetchrate maxlag", '{clientid="Replica"}'),
        *family("kafka_tier_tasks", "archive_tierarchiver_bytespersec archive_tierarchiver_retriespersec archive_tierarchiver_totallag "
                "tiertasks_numpartitionsinerror"),
        'kafka_network_requestmetrics_totaltimems{request="Metadata"}',
        "kafka_network_acceptor_acceptorblockedpercent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_oneminuterate",
        "kafka_server_kafkaserver_brokerstate",
        "kafka_log_log_tiersize",
    },
    # The same directory, kraft.json at c9aa55d8
    "Confluent KRaft": {
        *family("kafka_server_raft_metrics", "high_watermark current_leader current_epoch election_latency_max append_records_rate "
                "commit_latency_avg fetch_records_rate"),
        *family(CONTROLLER, "activebrokercount fencedbrokercount metadataerrorcount lastappliedrecordlagms"),
        *family("kafka_controller_controllereventmanager", "eventqueuetimems eventqueueprocessingtimems"),
        "process_cpu_seconds_total",
    },
}


class Prometheus:
    def __init__(self, port: int) -> None:
        self.port = port

    def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and value of each series; none while Prometheus is starting."""
        url = f"http://127.0.0.1:{self.port}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:
                return [(series["metric"], float(series["value"][1])) for series in json.load(response)["data"]["result"]]
        except OSError:
            return []

    def wait_for_value(self, expression: str, expected: float) -> None:
        wait_until(lambda: f"{expression} is {expected}, not {self.query(expression)}",
                   lambda: [value for _, value in self.query(expression)] == [expected], TIMEOUT_SECONDS)

    def wait_for_alerts(self, expected: set[str]) -> None:
        def firing() -> set[str]:
            return {labels["alertname"] for labels, _ in self.query('ALERTS{alertstate="firing"}')}

        wait_until(lambda: f"{sorted(expected)} fire, not {sorted(firing())}", lambda: firing() == expected, TIMEOUT_SECONDS)


@contextmanager
def scraping(cluster: Cluster) -> Iterator[Prometheus]:
    folder, port = Path(cluster.folder), ports.free()
    rules = [{"alert": name, "expr": expression} for name, expression in (FAILURE_ALERTS | OTHER_ALERTS).items()]
    targets = [f"127.0.0.1:{node.admin}" for node in cluster.brokers.values()]
    (folder / "rules.yml").write_text(json.dumps({"groups": [{"name": "kafka", "rules": rules}]}))
    (folder / "prometheus.yml").write_text(json.dumps({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "kafka", "metrics_path": "/metrics/strimzi", "static_configs": [{"targets": targets}]}],
    }))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}", "--log.level=warn"]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            yield Prometheus(port)
        finally:
            process.kill()


def check_dashboards(prometheus: Prometheus, report: Report) -> None:
    selectors = set().union(*DASHBOARDS.values())
    missing = selectors

    def is_explained() -> bool:
        nonlocal missing
        missing = {selector for selector in missing if not prometheus.query(selector)}
        return all(f"`{selector.partition('{')[0]}`" in absent for selector in missing)

    absent = "".join(row.split("|")[1] for row in MANUAL.read_text().partition("## Without a counterpart")[2].splitlines() if row.startswith("|"))
    wait_until(lambda: f"{sorted(missing)} return data, or {MANUAL.name} explains why not", is_explained, TIMEOUT_SECONDS)
    for name, queried in DASHBOARDS.items():
        report.say(f"{name}: {len(queried - missing)} of {len(queried)}")
    found = len(selectors - missing)
    report.check(found >= COVERAGE_MIN * len(selectors), f"{found} of the dashboards' {len(selectors)} metrics return data")


def main() -> int:
    report, cluster = Report("JMX names"), Cluster(3, *SETTINGS)
    bucket = Path(cluster.folder) / "bucket"
    bucket.mkdir()
    for node in cluster.brokers.values():
        node.command += ["--set", f"remote_url=file://{bucket}"]
    cluster.start()
    with scraping(cluster) as prometheus:
        for command in WORKLOAD:
            subprocess.run([sys.argv[1], "--bootstrap", cluster.bootstrap, *command.split()], input=b"1\n2\n3\n", stdout=subprocess.DEVNULL,
                           check=True, timeout=TIMEOUT_SECONDS)
        prometheus.wait_for_value("sum(up)", 3)
        prometheus.wait_for_value(f"sum({TOPICS}_messagesin_total{BY_TOPIC})", 3)
        prometheus.wait_for_value(f'sum({TOPICS}_messagesin_total{{topic=""}})', 3)
        report.check(True, "the series with and without a topic each count every record once")
        check_dashboards(prometheus, report)
        prometheus.wait_for_alerts(set())
        report.check(True, "no alert fires on a healthy cluster")
        cluster.brokers[3].kill()
        prometheus.wait_for_alerts(set(FAILURE_ALERTS))
        report.check(True, "alerts fire for a dead broker, an offline partition and a shrunken ISR")
        cluster.start([3])
        prometheus.wait_for_alerts(set())
        report.check(True, "the alerts resolve when the broker is back")
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
