"""Share consumers under kill -9: every record is accepted or becomes a dead letter, and none is delivered after a confirmed accept.

A record's key is its number. Its value tells the workers what to do: accept, reject, release, or retry (release the first delivery and accept a later one).
All workers append to one log, which orders their events. A line is `WORKER EVENT KEY...`, with these events:

poll       a poll begins; it returns everything that the client has buffered
delivered  the poll returned these records
accepting  the worker is about to accept them
confirmed  the broker confirmed that
"""

import argparse
import atexit
import os
import random
import signal
import subprocess
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType

from broker import Report, quiet
from cluster import Cluster
from patience import wait_until

QUEUE, DEAD_LETTERS, OFFSETS = "jobs", "dlq.jobs", "__consumer_offsets"
NODES = PARTITIONS = 3
# More workers than partitions, so that they share them.
CLIENTS = ("java", "franz-go", "java", "franz-go")
WEIGHTS = {"accept": 180, "retry": 15, "reject": 4, "release": 1}
TIMEOUT_SECONDS = 180
DELIVERY_LIMIT = 5
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": NODES,
    "min.insync.replicas": 2,
    "group.share.min.heartbeat.interval.ms": 1000,
    "group.share.heartbeat.interval.ms": 1000,
    "group.share.min.session.timeout.ms": 6000,
    "group.share.session.timeout.ms": 6000,
    # Longer than the timeout, so that a lock which outlives its consumer fails the test.
    "group.share.max.record.lock.duration.ms": 3_600_000,
    "group.share.record.lock.duration.ms": 3_600_000,
}
GROUP_CONFIGS = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": str(DELIVERY_LIMIT),
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}


class History:
    """What the workers have logged so far."""

    def __init__(self, path: Path) -> None:
        path.touch()
        self.path, self.position = path, 0
        self.polls: dict[str, deque[int]] = defaultdict(lambda: deque([0], maxlen=2))
        self.deliveries = 0
        self.accepting: set[int] = set()
        self.confirmed_at: dict[int, int] = {}
        self.confirmed_by: Counter[str] = Counter()
        self.delivered_late: set[int] = set()
        self.confirmed_twice: set[int] = set()

    def update(self) -> None:
        with self.path.open() as log:
            log.seek(self.position)
            while (line := log.readline()).endswith("\n"):
                self.position += len(line)
                worker, event, *keys = line.split()
                self.apply(worker, event, set(map(int, keys)))

    def apply(self, worker: str, event: str, keys: set[int]) -> None:
        confirmed = keys & self.confirmed_at.keys()
        match event:
            case "poll":
                self.polls[worker].append(self.position)
            case "delivered":
                self.deliveries += len(keys)
                # Clients prefetch, so the records may have arrived at any time since the previous poll began.
                self.delivered_late |= {key for key in confirmed if self.confirmed_at[key] < self.polls[worker][0]}
            case "accepting":
                self.accepting |= keys
            case "confirmed":
                self.confirmed_twice |= confirmed
                self.confirmed_at |= dict.fromkeys(keys - confirmed, self.position)
                self.confirmed_by[worker] += len(keys)


class Worker:
    def __init__(self, number: int, log: Path) -> None:
        client = CLIENTS[number % len(CLIENTS)]
        self.name = f"{client}-{number}"
        self.process = subprocess.Popen([Path(__file__).parents[1] / client / "run", "worker", self.name, QUEUE, log], stdin=subprocess.PIPE)
        atexit.register(self.process.kill)

    def close(self) -> bool:
        """Returns whether it has exited without an error."""
        self.process.communicate(timeout=TIMEOUT_SECONDS)
        return self.process.returncode == 0


class Scenario:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.choices, self.contents = cluster, random.Random(seed), random.Random(seed)
        self.connection = {"bootstrap.servers": cluster.bootstrap}
        self.admin = quiet(AdminClient, self.connection)
        self.create_queue()
        self.producer = quiet(Producer, self.connection | {"enable.idempotence": True, "message.timeout.ms": 0})
        self.values: list[str] = []
        self.history = History(Path(cluster.folder, "workers.log"))
        self.workers = deque(Worker(number, self.history.path) for number in range(len(CLIENTS)))

    def create_queue(self) -> None:
        wait_until("all brokers have joined", lambda: len(self.admin.list_topics(timeout=TIMEOUT_SECONDS).brokers) == NODES, TIMEOUT_SECONDS)
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in GROUP_CONFIGS.items()]
        group = ConfigResource(ResourceType.GROUP, QUEUE, incremental_configs=entries)
        self.admin.incremental_alter_configs([group])[group].result()
        topics = [NewTopic(QUEUE, PARTITIONS, NODES), NewTopic(DEAD_LETTERS, 1, NODES, config={"errors.deadletterqueue.group.enable": "true"})]
        for created in self.admin.create_topics(topics).values():
            created.result()

    def produce_until(self, what: str, holds: Callable[[], bool]) -> None:
        def step() -> bool:
            for value in self.contents.choices(list(WEIGHTS), list(WEIGHTS.values()), k=5 * PARTITIONS):
                self.producer.produce(QUEUE, value, str(len(self.values)), len(self.values) % PARTITIONS)
                self.values.append(value)
            self.history.update()
            if exited := [worker.name for worker in self.workers if worker.process.poll() is not None]:
                raise RuntimeError(f"workers have exited: {exited}")
            return holds()

        wait_until(what, step, TIMEOUT_SECONDS)

    def await_partitions(self, count: int) -> None:
        first = len(self.values)
        self.produce_until(
            f"new records of {count} partitions are accepted",
            lambda: len({key % PARTITIONS for key in range(first, len(self.values)) if key in self.history.confirmed_at}) >= count,
        )

    def await_workers(self) -> None:
        before = self.history.confirmed_by.copy()
        for name in [worker.name for worker in self.workers]:
            self.await_worker(name, before[name])

    def await_worker(self, name: str, confirmed: int) -> None:
        self.produce_until(f"{name} accepts records", lambda: self.history.confirmed_by[name] > confirmed)

    def is_replicated(self) -> bool:
        topics = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics
        return all(len(partition.isrs) == NODES for name in (QUEUE, DEAD_LETTERS, OFFSETS) for partition in topics[name].partitions.values())

    def kill_worker(self, successor: int) -> str:
        """Suspends it first, so that its pending fetch acquires records."""
        worker = self.workers.popleft()
        worker.process.send_signal(signal.SIGSTOP)
        self.await_partitions(1)
        worker.process.kill()
        worker.process.wait()
        self.workers.append(Worker(successor, self.history.path))
        return worker.name

    def kill_leader(self, topic: str) -> int:
        partitions = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics[topic].partitions
        node = partitions[self.choices.randrange(len(partitions))].leader
        self.cluster.brokers[node].kill()
        self.await_partitions(PARTITIONS)
        self.cluster.brokers[node].start()
        self.produce_until("all replicas are in sync", self.is_replicated)
        return node

    def dead_letters(self) -> dict[int, tuple[str, int]]:
        """Values and delivery counts by key."""
        consumer = quiet(Consumer, self.connection | {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(DEAD_LETTERS, 0, OFFSET_BEGINNING)])
        letters = {}
        while (letter := consumer.poll(TIMEOUT_SECONDS)) is not None and not letter.error():
            letters[int(letter.key())] = (letter.value().decode(), int(dict(letter.headers())["__dlq.errors.delivery.count"]))
        consumer.close()
        return letters

    def conclude(self, report: Report) -> None:
        def lags() -> list[bytes]:
            return subprocess.check_output([os.environ["FRANZ_GO"], "share-lags", QUEUE]).split()

        report.check(self.producer.flush(TIMEOUT_SECONDS) == 0, f"{len(self.values)} records are produced")
        # After a leader change franz-go drops acknowledgements (`filterStaleEntries`). As in Kafka, those records stay locked until it closes.
        java = [worker for worker in self.workers if worker.name.startswith("java")]
        report.check(all(worker.close() for worker in self.workers if worker not in java), "the franz-go workers close without an error")
        wait_until(lambda: f"the lags are 0: {lags()}", lambda: lags() == [b"0"] * PARTITIONS, TIMEOUT_SECONDS, pause=0.5)
        report.check(all(worker.close() for worker in java), "the Java workers finish the remaining records, and close without an error")
        history, letters = self.history, self.dead_letters()
        history.update()
        # An accept may take effect although a kill loses its response.
        unconfirmed = history.accepting - history.confirmed_at.keys() - letters.keys()
        report.say(f"{history.deliveries} deliveries, {len(history.confirmed_at)} confirmed accepts, {len(unconfirmed)} unconfirmed, {len(letters)} dead letters")
        violations = {
            "every record is accepted or a dead letter": set(range(len(self.values))) - history.accepting - letters.keys(),
            "no record is delivered after a confirmed accept": history.delivered_late,
            "no record has two confirmed accepts": history.confirmed_twice,
            "no dead letter has a confirmed accept": letters.keys() & history.confirmed_at.keys(),
            "dead letters have their records' values": {key for key, (value, _) in letters.items() if value != self.values[key]},
            "dead letters are rejected or out of deliveries": {key for key, (value, count) in letters.items() if value != "reject" and count != DELIVERY_LIMIT},
        }
        for what, keys in violations.items():
            report.check(not keys, what + (f": {len(keys)} exceptions, such as {sorted(keys)[:10]}" if keys else ""))


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=20, help="of brokers, and as many of consumers")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    report = Report("queue-kill")
    report.say(f"seed {options.seed}")
    cluster = Cluster(NODES, *(word for name, value in SETTINGS.items() for word in ("--set", f"{name}={value}")))
    cluster.start()
    os.environ["BOOTSTRAP"] = cluster.bootstrap
    try:
        scenario = Scenario(cluster, options.seed)
        scenario.await_workers()
        for kill in range(options.kills):
            topic = (OFFSETS, QUEUE, DEAD_LETTERS)[kill % 3]
            report.say(f"{kill + 1}: killed {scenario.kill_worker(len(CLIENTS) + kill)}, and node {scenario.kill_leader(topic)}, a leader of {topic}")
            scenario.await_workers()
        scenario.conclude(report)
    except RuntimeError as error:
        report.check(False, str(error))
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
