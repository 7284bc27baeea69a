"""Clients of all kinds beside a cluster of three whose nodes are stopped and started, one at a time, and what each of them has to see.

Idempotent producers of librdkafka, Java and franz-go write all the time. Consumers of the same makes have taken their position at the end of every partition while
the topic was empty. Half of the partitions are quiet: the first record of each comes after one restart more than that of the one before, so that consumers have
stood at an end without news through that many changes of leader. There is a group for each partition of `__consumer_offsets`, in turns of the classic and the new protocol.
"""

import os
import subprocess
import sys
from functools import partial
from types import TracebackType
from typing import Self

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

import patience
from broker import Report, quiet
from cluster import Cluster
from group_member import GroupMember
from ledger import Reader, committed, conclude, end_load, start_producers, verify, wait_for_load

TOPIC, REPLICAS, NODES = "restarts", 3, 3
# The first partitions have load all the time, the others are quiet.
BUSY, QUIET = 6, 12
PARTITIONS = BUSY + QUIET
COORDINATORS = 6
MAKES = ("librdkafka", "java", "franz-go")
PATIENCE_SECONDS = 120
HERE = os.path.dirname(os.path.abspath(__file__))
wait_until = partial(patience.wait_until, seconds=PATIENCE_SECONDS)


class Follower:
    """A consumer in a process of its own that has begun at the end of all partitions, and what it has read."""

    def __init__(self, make: str, folder: str) -> None:
        programs = {"librdkafka": [sys.executable, os.path.join(HERE, "follow.py")], "java": [os.path.join(HERE, "..", "java", "run"), "follow"],
                    "franz-go": [os.path.join(HERE, "..", "franz-go", "run"), "follow"]}
        self.make, self.path, self.looked = make, os.path.join(folder, f"{make}.read"), 0
        self.is_ready = False
        self.positions = [0] * PARTITIONS
        self.problems: list[str] = []
        self.process = subprocess.Popen([*programs[make], TOPIC, str(PARTITIONS), "", self.path, "latest"], stdin=subprocess.PIPE)

    def look(self) -> None:
        """Takes in what it has logged since the last look."""
        if self.process.poll() is not None:
            raise RuntimeError(f"the consumer of {self.make} has ended with {self.process.returncode}")
        if not os.path.exists(self.path):
            return
        with open(self.path) as file:
            file.seek(self.looked)
            text = file.read()
        text = text[:text.rfind("\n") + 1]
        self.looked += len(text)
        for line in text.splitlines():
            if line == "ready":
                self.is_ready = True
                continue
            number, offset = map(int, line.split())
            if offset != self.positions[number]:
                self.problems.append(f"{self.make} read offset {offset} of partition {number} where {self.positions[number]} comes next")
            self.positions[number] = offset + 1

    def ready(self) -> bool:
        self.look()
        return self.is_ready

    def has_read(self, ends: list[int]) -> bool:
        self.look()
        return bool(self.problems) or self.positions == ends

    def has_read_of_all(self) -> bool:
        self.look()
        return bool(self.problems) or all(self.positions)

    def end(self) -> int:
        assert self.process.stdin is not None
        self.process.stdin.close()
        return self.process.wait(60)


class Letters:
    """Few records for the quiet partitions, and how many of them each has."""

    def __init__(self, bootstrap: str) -> None:
        self.producer = quiet(Producer, {"bootstrap.servers": bootstrap, "enable.idempotence": True, "topic.metadata.refresh.interval.ms": 1000})
        self.ends = [0] * QUIET

    def send(self, awake: int) -> None:
        """One record for each of the first `awake` quiet partitions."""
        def delivered(error: KafkaError | None, message: Message) -> None:
            if error is not None:
                raise RuntimeError(f"a record for a quiet partition was not delivered: {error}")
            number, offset = message.partition(), message.offset()
            assert number is not None and offset is not None
            self.ends[number - BUSY] = offset + 1

        for number in range(min(awake, QUIET)):
            self.producer.produce(TOPIC, b"a letter", partition=BUSY + number, on_delivery=delivered)
        if left := self.producer.flush(PATIENCE_SECONDS):
            raise RuntimeError(f"{left} records for quiet partitions are not acknowledged")


def coordinator_of(group: str, coordinators: int = COORDINATORS) -> int:
    """The partition of `__consumer_offsets`, as every client could compute it."""
    number = 0
    for unit in group.encode("ascii"):
        number = (number * 31 + unit) & 0xFFFFFFFF
    signed = number - (1 << 32) if number >= 1 << 31 else number
    return abs(signed) % coordinators


def a_group_for_each_coordinator() -> list[str]:
    found: dict[int, str] = {}
    number = 0
    while len(found) < COORDINATORS:
        found.setdefault(coordinator_of(f"group-{number}"), f"group-{number}")
        number += 1
    return [found[coordinator] for coordinator in range(COORDINATORS)]


def brokerctl(bootstrap: str, *words: str, typed: str | None = None) -> str:
    """What the command has printed."""
    done = subprocess.run([os.environ["BROKERCTL_BIN"], "--bootstrap", bootstrap, *words], check=False, capture_output=True, text=True, input=typed)
    if done.returncode != 0:
        raise RuntimeError(f"brokerctl {' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def a_cluster(*arguments: str) -> Cluster:
    """Three nodes that do not run yet, with as many coordinators of groups as there will be groups."""
    return Cluster(NODES, "--set", f"offsets_topic_num_partitions={COORDINATORS}", *arguments)


class Clients:
    """The load and everybody who looks at it. As a context it ends the load."""

    def __init__(self, report: Report, cluster: Cluster, rate: float) -> None:
        """Begins as soon as the cluster, which runs, has all of its brokers. `rate` is in records per second, of each producer."""
        self.report, self.cluster, self.acknowledged, self.awake = report, cluster, 0, 0
        os.environ["BOOTSTRAP"] = cluster.bootstrap
        self.admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap, "topic.metadata.refresh.interval.ms": 1000})
        wait_until("three brokers in the metadata", lambda: len(self.admin.list_topics(timeout=10).brokers) == NODES)
        topic = NewTopic(TOPIC, PARTITIONS, REPLICAS, config={"min.insync.replicas": "2"})
        self.admin.create_topics([topic])[TOPIC].result(30)
        wait_until("all replicas are in sync", self.is_well)
        self.followers = [Follower(make, cluster.folder) for make in MAKES]
        for follower in self.followers:
            wait_until(f"the consumer of {follower.make} is at the end", follower.ready)
        self.logs, self.producers = start_producers(cluster.folder, TOPIC, BUSY, rate, makes=MAKES)
        self.groups = a_group_for_each_coordinator()
        self.members = [GroupMember(cluster.bootstrap, group, TOPIC, ("classic", "consumer")[place % 2]) for place, group in enumerate(self.groups)]
        self.reader, self.letters = Reader(cluster.bootstrap, TOPIC, BUSY), Letters(cluster.bootstrap)

    def __enter__(self) -> Self:
        wait_for_load(self.logs, self.producers)
        for member in self.members:
            member.start()
        return self

    def __exit__(self, _kind: type[BaseException] | None, _error: BaseException | None, _trace: TracebackType | None) -> None:
        end_load(self.producers)

    def is_well(self) -> bool:
        """Whether all brokers are there and all replicas of the topic are in sync."""
        described = self.admin.list_topics(timeout=10)
        topic = described.topics.get(TOPIC)
        partitions = topic.partitions if topic is not None and topic.error is None else {}
        return len(described.brokers) == NODES and len(partitions) == PARTITIONS and all(
            len(p.isrs) == REPLICAS and p.leader >= 0 for p in partitions.values())

    def wake_all(self) -> None:
        """A record for each quiet partition, which all consumers read: from then on their positions are behind a record and not where the leader said that the end is."""
        self.letters.send(QUIET)
        for follower in self.followers:
            wait_until(f"the consumer of {follower.make} has read of every partition", partial(follower.has_read_of_all))

    def settle(self, after: str) -> None:
        """Waits until all is well after the restart of one node, and wakes one quiet partition more."""
        wait_until(f"all is well after {after}", self.is_well)
        self.awake += 1
        self.letters.send(self.awake)

    def look(self, after: str) -> bool:
        """Checks what everybody has seen so far. What the producers go on writing meanwhile is looked at the next time."""
        self.acknowledged += verify(self.reader, self.logs)
        problems = self.reader.problems
        self.report.check(not problems, "; ".join([f"{self.acknowledged} acknowledged records are in place after {after}", *problems[:10]]))
        for follower in self.followers:
            follower.look()
        problems = [problem for follower in self.followers for problem in follower.problems]
        if not self.report.check(not problems, "; ".join([f"consumers have skipped and repeated nothing after {after}", *problems[:10]])):
            return False
        for group in self.groups:
            self.goes_on(group, after)
        return self.report.check(True, f"the groups of all coordinators go on after {after}")

    def offsets_of(self, group: str) -> list[int]:
        found = committed(self.cluster.bootstrap, group, TOPIC)
        return [found.get(number, 0) for number in range(PARTITIONS)]

    def goes_on(self, group: str, after: str) -> None:
        """Waits until the group has read more and said so to its coordinator."""
        before = sum(self.offsets_of(group))
        wait_until(f"{group}, coordinated by partition {coordinator_of(group)}, goes on after {after}", lambda: sum(self.offsets_of(group)) > before)

    def conclude(self) -> None:
        """After the load: everybody has delivered or read everything, once and in order."""
        conclude(self.report, self.producers, self.reader, self.logs, self.acknowledged)
        ends = [*self.reader.positions, *self.letters.ends]
        for follower in self.followers:
            wait_until(partial("{0.make} has read everything: {0.positions} of {1}".format, follower, ends), partial(follower.has_read, ends))
            self.report.check(not follower.problems, "; ".join([f"{follower.make} has read every record once, {sum(ends)} in all", *follower.problems[:10]]))
            self.report.check(follower.end() == 0, f"the consumer of {follower.make} met no error")
        for group in self.groups:
            wait_until(f"{group} has committed everything", partial(lambda name: self.offsets_of(name) == ends, group))
        for member in self.members:
            member.stopping.set()
        for member in self.members:
            member.join(30)
        problems = [problem for member in self.members for problem in member.problems]
        self.report.check(not problems, "; ".join(["all groups have read everything, without an error that does not pass", *problems[:10]]))
