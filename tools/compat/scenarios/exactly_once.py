"""Records are copied from one topic to another by members of a group, each in transactions of its own that hold the group's offsets too. By chance transactions are aborted,
brokers killed, and copiers killed or suspended for longer than their session and their transaction last.

A reader with read_committed looks at the copy after each of these, and another one reads it from the start at the end: each partition of the copy has every record of the
input's partition, once and in order. With --bootstrap the brokers are somebody else's (Apache Kafka's, say), and only copiers are killed.
usage: exactly_once.py [--kills N] [--copier-kills N] [--makes MAKE,...] [--rate N] [--records N] [--aborted SHARE] [--seed N] [--bootstrap HOST:PORT]
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import patience
from announces import END_TXN, announced
from broker import Report, quiet
from cluster import Cluster
from ledger import MOVED, committed

PARTITIONS, NODES = 6, 3
HERE = os.path.dirname(os.path.abspath(__file__))
PROGRAMS = {"librdkafka": [sys.executable, os.path.join(HERE, "copy_confluent.py")], "java": [os.path.join(HERE, "..", "java", "run"), "copy"],
            "franz-go": [os.path.join(HERE, "..", "franz-go", "run"), "copy"]}
# Longer than a copier's session (6 s) and transaction (10 s).
SUSPENSION_SECONDS = 13
PATIENCE_SECONDS = 180
wait_until = partial(patience.wait_until, seconds=PATIENCE_SECONDS)


class Writer(threading.Thread):
    """Numbered records for every partition of the input, as many a second as it is told, until it is enough."""

    def __init__(self, bootstrap: str, topic: str, rate: float, at_least: int) -> None:
        super().__init__(daemon=True)
        self.topic, self.rate, self.at_least, self.enough, self.failed = topic, rate, at_least, threading.Event(), 0
        self.sent = 0
        self.producer = quiet(Producer, {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5, "message.timeout.ms": PATIENCE_SECONDS * 1000,
                                         "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000})

    def run(self) -> None:
        begun = time.monotonic()
        while self.sent < self.at_least or not self.enough.is_set():
            while self.sent < (time.monotonic() - begun) * self.rate:
                self.producer.produce(self.topic, str(self.sent // PARTITIONS).encode(), partition=self.sent % PARTITIONS, on_delivery=self.delivered)
                self.sent += 1
            self.producer.poll(0.01)
        self.failed += self.producer.flush(PATIENCE_SECONDS)

    def delivered(self, error: KafkaError | None, _message: Message) -> None:
        self.failed += error is not None

    def ends(self) -> dict[int, int]:
        return {partition: len(range(partition, self.sent, PARTITIONS)) for partition in range(PARTITIONS)}


class Copier:
    """A process that copies, and what it has logged in all its lives."""

    def __init__(self, name: str, make: str, folder: str, arguments: list[str], protocol: str | None = None) -> None:
        """With a group `protocol`, the client keeps its default timeouts."""
        self.environment = {**os.environ, "COPY_PROTOCOL": protocol} if protocol else None
        self.name, self.make, self.folder, self.arguments, self.lives = name, make, folder, arguments, 0
        self.start()

    def start(self) -> None:
        self.lives += 1
        log = os.path.join(self.folder, f"{self.name}.{self.lives}.log")
        self.process = subprocess.Popen([*PROGRAMS[self.make], self.name, *self.arguments, log], stdin=subprocess.PIPE, env=self.environment)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def end(self) -> int:
        assert self.process.stdin is not None
        self.process.stdin.close()
        return self.process.wait(PATIENCE_SECONDS)

    def lines(self) -> Iterator[str]:
        for life in range(1, self.lives + 1):
            path = os.path.join(self.folder, f"{self.name}.{life}.log")
            if os.path.exists(path):
                with open(path) as file:
                    yield from map(str.strip, file)

    def outcomes(self) -> dict[str, int]:
        """How often it has logged each word."""
        return dict(Counter(line.split(" ", 1)[0] for line in self.lines()))


class Copy:
    """What a reader with read_committed has found in the output so far. The record that comes next in a partition is known."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.bootstrap, self.topic = bootstrap, topic
        self.offsets, self.next = [0] * PARTITIONS, [0] * PARTITIONS
        self.problems: list[str] = []

    def read_on(self) -> int:
        """Reads to the last stable offset of every partition, and says how many records there are in all."""
        consumer = quiet(Consumer, {"bootstrap.servers": self.bootstrap, "group.id": "no-group", "enable.auto.commit": False, "auto.offset.reset": "error",
                                    "isolation.level": "read_committed", "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 50,
                                    "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000})
        consumer.assign([TopicPartition(self.topic, partition, offset) for partition, offset in enumerate(self.offsets)])
        left, deadline = set(range(PARTITIONS)), time.monotonic() + PATIENCE_SECONDS
        while left:
            if time.monotonic() > deadline:
                raise RuntimeError(f"partitions {sorted(left)} of the copy are not read to their ends within {PATIENCE_SECONDS} s")
            for message in consumer.consume(5000, timeout=0.2):
                error = message.error()
                if error is None:
                    self.take(message)
                elif error.code() == KafkaError._PARTITION_EOF:
                    left.discard(message.partition())
                elif error.code() >= 0 and error.code() not in MOVED:
                    raise KafkaException(error)
        consumer.close()
        return sum(self.next)

    def take(self, message: Message) -> None:
        partition, offset, value = message.partition(), message.offset(), message.value()
        assert partition is not None and offset is not None and value is not None
        if int(value) != self.next[partition]:
            self.problems.append(f"partition {partition}, offset {offset}: record {int(value)} where {self.next[partition]} comes next")
        self.offsets[partition], self.next[partition] = offset + 1, int(value) + 1


class Scene:
    """The brokers, the topics, and everybody at work on them."""

    def __init__(self, report: Report, cluster: Cluster | None, options: argparse.Namespace) -> None:
        self.report, self.cluster, self.random = report, cluster, random.Random(options.seed)
        self.bootstrap = os.environ["BOOTSTRAP"] = cluster.bootstrap if cluster else options.bootstrap
        self.folder = tempfile.TemporaryDirectory(prefix="exactly-once.", dir=os.environ.get("BROKER_TMP"))
        run = f"exactly-once-{os.getpid()}-{int(time.time()) % 100_000}"
        self.input, self.output, self.group = f"{run}-input", f"{run}-output", f"{run}-group"
        admin = quiet(AdminClient, {"bootstrap.servers": self.bootstrap})
        replicas = NODES if cluster else 1
        wait_until("all brokers are in the metadata", lambda: len(admin.list_topics(timeout=10).brokers) >= replicas)
        config = {"min.insync.replicas": "2"} if cluster else {}
        for created in admin.create_topics([NewTopic(name, PARTITIONS, replicas, config=config) for name in (self.input, self.output)]).values():
            created.result(30)
        self.writer = Writer(self.bootstrap, self.input, options.rate, options.records)
        self.copy = Copy(self.bootstrap, self.output)
        self.copiers = [Copier(f"{run}-{number}-{make}", make, self.folder.name, [self.group, self.input, self.output, str(options.aborted)])
                        for number, make in enumerate(options.makes.split(","))]

    def everybody_copies(self) -> None:
        """Waits until every copier has committed more, in the life that it has now."""
        before = {copier.name: copier.outcomes().get("committed", 0) for copier in self.copiers}
        for copier in self.copiers:
            wait_until(f"the copier of {copier.make} takes part", partial(lambda one: one.outcomes().get("committed", 0) > before[one.name], copier))

    def goes_on(self, after: str) -> bool:
        """Waits until more has been copied, and checks it."""
        before = sum(self.copy.next)
        wait_until(f"copying goes on after {after}", lambda: self.copy.read_on() > before)
        return self.report.check(not self.copy.problems, "; ".join([f"{sum(self.copy.next)} records are copied, once and in order, after {after}", *self.copy.problems[:10]]))

    def kill_broker(self) -> str:
        assert self.cluster is not None
        node = self.random.choice(self.cluster.alive())
        self.cluster.brokers[node].kill()
        time.sleep(self.random.uniform(0, 3))
        self.cluster.brokers[node].start()
        return f"a kill of broker {node}"

    def kill_copier(self) -> str:
        copier = self.random.choice(self.copiers)
        copier.kill()
        copier.start()
        return f"a kill of the copier of {copier.make}"

    def suspend_copier(self) -> str:
        """Its partitions go to others; when it wakes up, it does not know and wants to commit."""
        copier = self.random.choice(self.copiers)
        copier.process.send_signal(signal.SIGSTOP)
        time.sleep(SUSPENSION_SECONDS)
        copier.process.send_signal(signal.SIGCONT)
        return f"a suspension of the copier of {copier.make}"

    def conclude(self) -> None:
        """After the last fault: everything is copied and committed, and a reader that begins at the start finds the same."""
        self.everybody_copies()
        self.writer.enough.set()
        self.writer.join()
        self.report.check(self.writer.failed == 0, f"{self.writer.sent} records are written to the input, {self.writer.failed} are not acknowledged")
        ends = self.writer.ends()
        wait_until(lambda: f"the group is at the end, {ends}: {committed(self.bootstrap, self.group, self.input)}",
                   lambda: committed(self.bootstrap, self.group, self.input) == ends)
        for copier in self.copiers:
            self.report.check(copier.end() == 0, f"the copier of {copier.make} has ended well: {copier.outcomes()}")
        for outcome in ("committed", "aborted"):
            self.report.check(any(copier.outcomes().get(outcome) for copier in self.copiers), f"there were transactions that were {outcome}")
        # The offsets may be committed a moment before the records are.
        wait_until(lambda: f"{self.writer.sent} records in the copy, {sum(self.copy.next)} are there; {self.copy.problems[:10]}",
                   lambda: self.copy.read_on() >= self.writer.sent or bool(self.copy.problems))
        again = Copy(self.bootstrap, self.output)
        again.read_on()
        for copy, who in ((self.copy, "who has read all the time"), (again, "who begins at the start")):
            whole = not copy.problems and copy.next == list(ends.values())
            self.report.check(whole, "; ".join([f"the copy is the input for a reader {who}: {sum(copy.next)} of {self.writer.sent} records", *copy.problems[:10]]))

    def close(self) -> None:
        for copier in self.copiers:
            if copier.process.poll() is None:
                copier.kill()
        self.folder.cleanup()


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=10, help="how often a broker is killed")
    parser.add_argument("--copier-kills", type=int, default=10, help="how often a copier is killed or suspended")
    parser.add_argument("--makes", default="java,librdkafka,franz-go", help="the client of each copier")
    parser.add_argument("--rate", type=float, default=1000, help="records per second")
    parser.add_argument("--records", type=int, default=20_000, help="how many there are at least")
    parser.add_argument("--aborted", type=float, default=0.2, help="the share of transactions that copiers abort")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--bootstrap", help="brokers that run already, and are not killed")
    options = parser.parse_args()
    report = Report("exactly-once")
    cluster = None
    if options.bootstrap is None:
        cluster = Cluster(NODES, "--set", f"offsets_topic_replication_factor={NODES}")
        cluster.start()
    if END_TXN not in announced((cluster.bootstrap if cluster else options.bootstrap).split(",")[0]):
        print("skipped: this broker has no transactions")
        return 0
    scene = Scene(report, cluster, options)
    faults = [scene.kill_broker] * (options.kills if cluster else 0) + [scene.kill_copier] * (options.copier_kills - options.copier_kills // 4)
    faults += [scene.suspend_copier] * (options.copier_kills // 4)
    scene.random.shuffle(faults)
    report.say(f"{len(faults)} faults, seed {options.seed}")
    try:
        scene.writer.start()
        scene.everybody_copies()
        if scene.goes_on("the start"):
            for fault in faults:
                time.sleep(scene.random.uniform(0.2, 2))
                if not scene.goes_on(fault()):
                    break
        scene.conclude()
    finally:
        scene.close()
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
