"""The section "Securing a running cluster" of docs/security.md, on three nodes, beside a producer and a consumer: every acknowledged record is there once
and in order, and the consumer reads all of them.

usage: encrypt_cluster.py [--rate 200]

SECURITY_FOLDER has the certificates and the user that `security_folder` makes, BROKERCTL_BIN is brokerctl.
"""

import argparse
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic

import connection
import ledger
import patience
import ports
from broker import Broker, Report, quiet
from cluster import Cluster
from group_member import GroupMember

TOPIC, PARTITIONS, NODES, GROUP = "orders", 6, 3, "shop"
PATIENCE_SECONDS = 60
wait_until = partial(patience.wait_until, seconds=PATIENCE_SECONDS)


class Addresses(Cluster):
    """Each node has an address of its own, as on machines of their own: links to the same address are not encrypted by `auto`."""

    def host(self, node: int) -> str:
        return f"127.0.0.{node + 1}"

    def make(self, node: int, *arguments: str) -> Broker:
        return Broker("--node-id", str(node), *arguments, address=self.host(node))


class Change:
    def __init__(self, report: Report, rate: float) -> None:
        self.report, self.rate, self.folder = report, rate, Path(os.environ["SECURITY_FOLDER"])
        self.cluster = Addresses(NODES, "--set", "cluster_tls=off", "--set", f"offsets_topic_replication_factor={NODES}")
        self.commands = {node: list(broker.command) for node, broker in self.cluster.brokers.items()}
        self.secured = {node: f"{self.cluster.host(node)}:{ports.free()}" for node in self.cluster.brokers}
        self.logs: dict[str, ledger.AckLog] = {}
        self.producers: dict[str, subprocess.Popen[bytes]] = {}

    def begin(self) -> None:
        self.cluster.start()
        self.connect(self.cluster.bootstrap)
        wait_until("three brokers in the metadata", lambda: len(self.admin.list_topics(timeout=10).brokers) == NODES)
        self.admin.create_topics([NewTopic(TOPIC, PARTITIONS, NODES, config={"min.insync.replicas": "2"})])[TOPIC].result(PATIENCE_SECONDS)
        self.start_clients("plain")

    def connect(self, bootstrap: str) -> None:
        """From now on, whoever connects does it here, with the settings of `connection`."""
        os.environ["BOOTSTRAP"] = self.bootstrap = bootstrap
        self.admin = quiet(AdminClient, {"bootstrap.servers": bootstrap, **connection.LIBRDKAFKA, "topic.metadata.refresh.interval.ms": 1000})

    def start_clients(self, name: str) -> None:
        log = ledger.AckLog(name, str(self.folder / f"{name}.acks"))
        self.logs[name], self.producers[name] = log, ledger.start_producer("librdkafka", log, TOPIC, PARTITIONS, self.rate)
        self.member = GroupMember(self.bootstrap, GROUP, TOPIC)
        self.member.start()
        ledger.wait_for_load({name: log}, {name: self.producers[name]})

    def stop_clients(self, name: str) -> None:
        """They have delivered what they sent, and committed what they read."""
        ledger.end_load({name: self.producers[name]})
        self.report.check(self.producers[name].wait(PATIENCE_SECONDS) == 0, f"the {name} producer delivered everything it sent")
        self.member.stopping.set()
        self.member.join(PATIENCE_SECONDS)
        self.report.check(not self.member.problems, "; ".join([f"the {name} consumer has read {self.member.count} records and skipped none", *self.member.problems[:10]]))

    def is_well(self) -> bool:
        """Whether all brokers are there and all replicas are in sync."""
        described = self.admin.list_topics(timeout=10)
        partitions = described.topics[TOPIC].partitions.values() if TOPIC in described.topics else ()
        return len(described.brokers) == NODES and len(partitions) == PARTITIONS and all(len(p.isrs) == NODES and p.leader >= 0 for p in partitions)

    def restart_all(self, what: str, settings: Callable[[int], list[str]]) -> None:
        """One node after the other gets these settings, while the clients go on."""
        for node in self.cluster.brokers:
            self.restart(node, what, settings(node))
        self.report.check(True, f"all nodes have {what}, and the clients went on")

    def restart(self, node: int, what: str, settings: list[str]) -> None:
        broker = self.cluster.brokers[node]
        broker.stop()
        broker.command = self.commands[node] + [word for setting in settings for word in ("--set", setting)]
        broker.start_unanswered()
        wait_until(lambda: f"node {node} with {what}:\n{broker.last_words()}", partial(is_ready, broker))
        wait_until(f"all replicas are in sync after node {node} got {what}", self.is_well)
        acknowledged, read = acknowledgements(self.logs), self.member.count
        wait_until(f"the clients go on after node {node} got {what}", lambda: acknowledgements(self.logs) > acknowledged and self.member.count > read)

    def security(self) -> list[str]:
        folder = self.folder
        return [f"ssl_keystore_location={folder}/localhost.pem", f"ssl_key_location={folder}/localhost.key", f"bootstrap_users_file={folder}/users"]

    def both(self, node: int) -> list[str]:
        """Step 1."""
        listeners = f"listeners=PLAINTEXT://{self.cluster.brokers[node].bootstrap},SASL_SSL://{self.secured[node]}"
        return [listeners, *self.security(), "super_users=User:admin;User:ANONYMOUS", "cluster_tls=auto"]

    def encrypted(self, node: int) -> list[str]:
        """Step 3."""
        return [f"listeners=SASL_SSL://{self.secured[node]}", *self.security(), "super_users=User:admin", "cluster_tls=required"]

    def brokerctl(self, *arguments: str, said: str = "", node: int = 1) -> str:
        command = [os.environ["BROKERCTL_BIN"], "--bootstrap", self.secured[node], "--command-config", str(self.folder / "admin.properties"), *arguments]
        return subprocess.check_output(command, input=said, text=True, timeout=PATIENCE_SECONDS)

    def move_clients(self) -> None:
        """Step 2: users with rights, and clients that log in."""
        self.brokerctl("user", "set", "app", said="app-secret\n")
        self.brokerctl("acl", "add", "User:app", "--topic", TOPIC, "--operation", "write")
        self.brokerctl("acl", "add", "User:app", "--topic", TOPIC, "--group", GROUP, "--operation", "read")
        wait_until("all nodes have the last ACL", lambda: all(GROUP in self.brokerctl("acl", "list", node=node) for node in self.secured))
        admin = (self.folder / "admin.conf").read_text()
        (self.folder / "app.conf").write_text(admin.replace("=admin-secret", "=app-secret").replace("=admin\n", "=app\n"))
        os.environ["KCAT_CONFIG"] = str(self.folder / "app.conf")
        self.stop_clients("plain")
        connection.LIBRDKAFKA.update(connection.read(os.environ["KCAT_CONFIG"]))
        self.connect(",".join(self.secured.values()))
        self.start_clients("encrypted")

    def conclude(self) -> None:
        self.stop_clients("encrypted")
        plain = subprocess.run([sys.executable, str(Path(__file__).parent / "../lib/python/ready.py"), self.cluster.brokers[1].bootstrap], check=False)
        self.report.check(plain.returncode != 0, "nobody is let in without encryption any more")
        # Who looks at the outcome may do everything.
        connection.LIBRDKAFKA.update(connection.read(str(self.folder / "admin.conf")))
        reader = ledger.Reader(self.bootstrap, TOPIC, PARTITIONS)
        acknowledged = ledger.verify(reader, self.logs)
        self.report.check(not reader.problems, "; ".join([f"{acknowledged} acknowledged records are there once and in order", *reader.problems[:10]]))
        self.report.check(acknowledged == sum(reader.positions), f"{sum(reader.positions)} records in the log, {acknowledged} were acknowledged")
        # What the last producer wrote before the consumer stopped may be unread; another member of the group reads it.
        self.member = GroupMember(self.bootstrap, GROUP, TOPIC)
        self.member.start()
        ends = dict(enumerate(reader.positions))
        wait_until(f"the group has committed {ends}", lambda: ledger.committed(self.bootstrap, GROUP, TOPIC) == ends)
        self.member.stopping.set()
        self.member.join(PATIENCE_SECONDS)
        self.report.check(not self.member.problems, "; ".join(["the group has read everything", *self.member.problems[:10]]))


def acknowledgements(logs: dict[str, ledger.AckLog]) -> int:
    """How much has been written to the logs: it grows with each record."""
    return sum(os.path.getsize(log.path) for log in logs.values())


def is_ready(broker: Broker) -> bool:
    if not broker.alive():
        raise RuntimeError(f"the broker has ended:\n{broker.last_words()}")
    host = broker.bootstrap.rsplit(":", 1)[0]
    try:
        with urllib.request.urlopen(f"http://{host}:{broker.admin}/health/ready", timeout=5) as answer:
            return bool(answer.status == 200)
    except (urllib.error.URLError, OSError):
        return False


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rate", type=float, default=200, help="records per second")
    options = parser.parse_args()
    report = Report("encrypt-cluster")
    change = Change(report, options.rate)
    change.begin()
    try:
        change.restart_all("an encrypted listener beside the plain one", change.both)
        change.move_clients()
        change.restart_all("encrypted listeners and links alone", change.encrypted)
    finally:
        ledger.end_load({name: producer for name, producer in change.producers.items() if producer.poll() is None})
    change.conclude()
    return int(report.close(change.cluster))


if __name__ == "__main__":
    sys.exit(main())
