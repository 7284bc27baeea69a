"""Collects every metric from a cluster that uses each feature with metrics of its own."""

import re
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path

from programs import REPO, SMALL_BROKER, TIMEOUT_SECONDS, output

import ports
from broker import Broker
from cluster import Cluster
from patience import wait_until

WORKLOAD = (
    "cluster --wait 50",
    "topic create orders --replication-factor 2",
    "produce orders",
    "consume orders --group billing --count 2",
    "group reset workers --share --topic orders --to-earliest --execute",
    "records delete orders --before 1 --execute",
    "znodes set /app data",
)


@dataclass
class Metric:
    kind: str
    description: str
    labels: set[str] = field(default_factory=set)


# Metrics that cannot be scraped: the first appears only after a bug, and the second has no HELP line.
UNSCRAPED = {
    "broker_znode_trees_missing": Metric("gauge", "1 if the shard should host the znode tree but does not.", {"shard"}),
    "broker_client_instance_info": Metric("gauge", "Always 1, for each client instance that pushes metrics.",
                                          {"client_id", "client_instance_id", "software", "address", "principal"}),
}


def names_in_sources() -> set[str]:
    """The metrics whose full name is a string literal. A new one that the workload does not trigger fails the generator."""
    sources = (path.read_text().split("#[cfg(test)]\nmod tests")[0] for path in REPO.glob("broker/*/src/**/*.rs"))
    collectors = (text for text in sources if re.search(r"\.(gauge|counter|number|summary)\(", text))
    prefixes = re.compile(r'(?:prefix:|PREFIX: &str =) "\w+"')
    return {name for text in collectors for name in re.findall(r'"((?:broker|kafka|process)_\w+)"', prefixes.sub("", text))}


def scrape(url: str, metrics: dict[str, Metric]) -> None:
    with urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS) as response:
        text = response.read().decode()
    for name, description, kind, series in re.findall(r"# HELP (\w+) (.*)\n# TYPE \1 (\w+)\n((?:\w.*\n)*)", text):
        metrics.setdefault(name, Metric(kind, description)).labels |= set(re.findall(r'[{,](\w+)="', series)) - {"quantile"}


def collect() -> dict[str, Metric]:
    bucket = Path("bucket").resolve()
    bucket.mkdir()
    settings = (f"remote_url=file://{bucket}", "restore_point_interval_ms=1000", "ssl_keystore_location=localhost.both", "broker_session_timeout_ms=30000")
    cluster = Cluster(2, *SMALL_BROKER, *(f"--set={setting}" for setting in settings))
    for node in cluster.brokers.values():
        listen = node.command.index("--listen")
        node.command[listen:listen + 2] = ["--set", f"listeners=PLAINTEXT://{node.bootstrap},SSL://127.0.0.1:{ports.free()}"]
    cluster.brokers[1].command += ["--schema-registry", "--http-proxy", "--set", "zookeeper_listen=127.0.0.1:2181"]
    cluster.brokers[2].command += ["--set", "zookeeper_listen=off"]
    cluster.start()
    for command in WORKLOAD:
        output("brokerctl", "--bootstrap", cluster.bootstrap, *command.split(), stdin="1\n2\n3\n")
    output("bench", "produce", "--bootstrap", cluster.bootstrap, "--transactional", "--rate", "100", "--duration", "1s", "--warmup", "0s")
    source = Broker(*SMALL_BROKER)
    source.start()
    output("brokerctl", "--bootstrap", source.bootstrap, "topic", "create", "mirrored")
    output("brokerctl", "--bootstrap", cluster.bootstrap, "mirror", "create", "standby", "--from", source.bootstrap, "--no-schemas")

    expected = names_in_sources()
    metrics = {name: metric for name, metric in UNSCRAPED.items() if name in expected}

    def is_complete() -> bool:
        for node in cluster.brokers.values():
            for route in ("metrics", "metrics/clients"):
                scrape(f"http://127.0.0.1:{node.admin}/{route}", metrics)
        return expected <= metrics.keys()

    wait_until(lambda: f"{sorted(expected - metrics.keys())} appear; extend WORKLOAD in {__file__}", is_complete, 30, pause=0.5)
    for node in (*cluster.brokers.values(), source):
        node.kill()
    return metrics
