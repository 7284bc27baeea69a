"""Moves topics and groups from the cluster at BOOTSTRAP, which is Apache Kafka's, to a broker of ours, while producers write and groups read.

The tool is killed in the middle and started again, and so is the new broker. Then all clients are stopped, `brokerctl migrate finish` switches the topics, and the
clients go on with the new broker. Each record has to be in both clusters at the same offset, each acknowledged record once, and each group has to read each record once.
Finally, source topics are changed while `finish` waits, which must make it fail.
usage: migrate.py [--topics N] [--megabytes N] [--groups N] [--rate N] [--kills N]
"""

import argparse
import atexit
import hashlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

from broker import Broker, Report, quiet
from patience import wait_until

PARTITIONS, SECONDS = 3, 1800
OLD = os.environ["BOOTSTRAP"]
# What topics are like, in turn: configs, and how records are compressed.
KINDS: list[tuple[dict[str, str], str]] = [
    ({"retention.ms": "86400000"}, "none"), ({"message.timestamp.type": "LogAppendTime"}, "lz4"), ({"cleanup.policy": "compact", "segment.ms": "60000"}, "zstd"),
    ({"max.message.bytes": "2000000"}, "snappy"), ({}, "gzip"),
]
Place = tuple[str, int]


class Load:
    """One idempotent producer that writes to all topics in turn, and knows what was acknowledged."""

    def __init__(self, bootstrap: str, topics: list[str], rate: float, first: int) -> None:
        self.topics, self.rate, self.number = topics, rate, first
        self.acknowledged: list[int] = []
        self.first_at: float | None = None
        self.last_at = 0.0
        self.failures: list[str] = []
        self.stopping = threading.Event()
        self.producer = quiet(Producer, {"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5})
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(1 / self.rate):
            topic, number = self.topics[self.number % len(self.topics)], self.number
            self.producer.produce(topic, key=f"load-{number}", value=f"load {number}", on_delivery=lambda error, _, number=number: self.answered(error, number))
            self.producer.poll(0)
            self.number += 1

    def answered(self, error: KafkaError | None, number: int) -> None:
        if error is not None:
            self.failures.append(str(error))
            return
        self.last_at = time.monotonic()
        self.first_at = self.first_at or self.last_at
        self.acknowledged.append(number)

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        self.producer.flush(60)


class Group:
    """A group of one member that reads one topic, first here and then there."""

    def __init__(self, name: str, topic: str) -> None:
        self.name, self.topic = name, topic
        self.offsets: dict[int, list[int]] = {partition: [] for partition in range(PARTITIONS)}
        self.stopping = threading.Event()
        self.thread: threading.Thread | None = None

    def start(self, bootstrap: str, at_once: int) -> None:
        self.stopping.clear()
        self.thread = threading.Thread(target=self.run, args=(bootstrap, at_once), daemon=True)
        self.thread.start()

    def run(self, bootstrap: str, at_once: int) -> None:
        consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": self.name, "auto.offset.reset": "error" if any(self.offsets.values()) else "earliest", "enable.auto.commit": False,
                                    "isolation.level": "read_committed", "session.timeout.ms": 10000})
        consumer.subscribe([self.topic])
        while not self.stopping.is_set():
            messages = [message for message in consumer.consume(at_once, 0.1) if message.error() is None]
            for message in messages:
                self.offsets[message.partition()].append(message.offset())
            if messages:
                consumer.commit(asynchronous=False)
        consumer.close()

    def stop(self) -> None:
        self.stopping.set()
        assert self.thread is not None
        self.thread.join()

    def count(self) -> int:
        return sum(map(len, self.offsets.values()))

    def lacks(self, whole: dict[Place, "Content"]) -> int:
        """Records that are there and that it has not read."""
        return sum(len(set(whole[self.topic, partition].offsets).difference(offsets)) for partition, offsets in self.offsets.items())


def ends(bootstrap: str, topics: list[str]) -> dict[Place, tuple[int, int]]:
    consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": "nobody"})
    places = [(topic, partition) for topic in topics for partition in range(PARTITIONS)]
    found = {place: consumer.get_watermark_offsets(TopicPartition(*place), timeout=30) for place in places}
    consumer.close()
    return found


class Content:
    """What a partition holds: a digest of all records, and their offsets."""

    def __init__(self) -> None:
        self.digest = hashlib.blake2b()
        self.offsets: list[int] = []

    def add(self, message: Message) -> None:
        self.digest.update(repr((message.offset(), message.timestamp(), message.key(), message.headers())).encode())
        self.digest.update(message.value() or b"")
        self.offsets.append(message.offset() or 0)


def read(bootstrap: str, until: dict[Place, tuple[int, int]], load: Counter[int]) -> dict[Place, Content]:
    """Everything committed below the given ends; counts the records of the load."""
    consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": "nobody", "isolation.level": "read_committed", "enable.auto.commit": False,
                                "enable.partition.eof": True, "auto.offset.reset": "earliest"})
    left = {place for place, (first, end) in until.items() if first < end}
    consumer.assign([TopicPartition(*place, OFFSET_BEGINNING) for place in left])
    contents = {place: Content() for place in until}
    deadline = time.monotonic() + SECONDS
    while left and time.monotonic() < deadline:
        for message in consumer.consume(10_000, 1):
            error, place = message.error(), (message.topic(), message.partition())
            if error is not None:
                if error.code() == KafkaError._PARTITION_EOF:
                    left.discard(place)
                continue
            if message.offset() >= until[place][1]:
                left.discard(place)
                continue
            contents[place].add(message)
            value = message.value() or b""
            if value.startswith(b"load "):
                load[int(value[5:])] += 1
    consumer.close()
    if left:
        raise RuntimeError(f"not read within {SECONDS} s: {sorted(left)[:5]}")
    return contents


def fill(report: Report, topics: list[str], megabytes: int) -> None:
    """Records of a real size, some of them in transactions, of which every third is aborted."""
    size = 1000 if megabytes < 500 else 10_000
    each = megabytes * 1_000_000 // size // len(topics)
    started = time.monotonic()
    for number, topic in enumerate(topics):
        codec = KINDS[number % len(KINDS)][1]
        producer = quiet(Producer, {"bootstrap.servers": OLD, "compression.type": codec, "linger.ms": 20, "queue.buffering.max.kbytes": 200_000,
                                    "transactional.id": f"filler-{topic}", "acks": "all"})
        producer.init_transactions(60)
        for piece in range(0, each, 1000):
            producer.begin_transaction()
            for record in range(piece, min(piece + 1000, each)):
                # Half of it can be compressed.
                value = os.urandom(size // 2) + b"x" * (size // 2)
                while True:
                    try:
                        producer.produce(topic, key=f"key-{record % 5000}", value=value, headers=[("number", str(record).encode())])
                        break
                    except BufferError:
                        producer.poll(0.1)
                producer.poll(0)
            # What was not sent would not be part of the transaction that is aborted.
            producer.flush(60)
            if piece // 1000 % 3 == 2:
                producer.abort_transaction(60)
            else:
                producer.commit_transaction(60)
    report.say(f"{megabytes} MB in {len(topics)} topics, written in {time.monotonic() - started:.0f} s")


class Tool:
    """`brokerctl migrate`, and the output of its latest process."""

    def __init__(self, new: Broker) -> None:
        self.line = [os.environ["BROKERCTL_BIN"], "--json", "migrate", "--from", OLD, "--to", new.bootstrap]
        self.said = os.path.join(new.folder, "migrate")
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with open(self.said, "wb") as said:
            self.process = subprocess.Popen(self.line, stdout=said, stderr=said)
        atexit.register(self.process.kill)

    def kill(self) -> None:
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    def step(self, *words: str) -> dict[str, Any]:
        """Another command beside it; its last line."""
        done = subprocess.run([*self.line, *words], capture_output=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(words)}: {done.stdout.decode()}{done.stderr.decode()}")
        answer: dict[str, Any] = json.loads(done.stdout.decode().splitlines()[-1])
        return answer

    def events(self) -> list[dict[str, Any]]:
        with open(self.said) as said:
            return [json.loads(line) for line in said.read().splitlines() if line.startswith("{")]

    def event(self, name: str) -> dict[str, Any] | None:
        return next((event for event in reversed(self.events()) if event["event"] == name), None)

    def has_said(self, name: str) -> bool:
        assert self.process is not None
        if self.event(name) is None and self.process.poll() is not None:
            raise RuntimeError(f"it has ended with {self.process.returncode}: {self.events()[-3:]}")
        return self.event(name) is not None

    def behind(self) -> int:
        return sum(topic["behind"] or 0 for topic in self.step("status")["topics"] if topic["state"] == "copying")


def create_topic(bootstrap: str, topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(60)
    wait_until(f"{topic} is in the metadata", lambda: topic in admin.list_topics(timeout=30).topics, 60)


def produce_to_source(topic: str) -> None:
    producer = quiet(Producer, {"bootstrap.servers": OLD, "enable.idempotence": True})
    producer.produce(topic, value="record", partition=0)
    assert producer.flush(60) == 0


def end_offset(bootstrap: str, topic: str) -> int:
    consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": "nobody"})
    end: int = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=30)[1]
    consumer.close()
    return end


def finish_during(new: Broker, prefix: str, change: Callable[[], object], stop_group: bool) -> tuple[int, str]:
    """Calls `change` while `finish` waits. PREFIX-copied has one record, and PREFIX-skipped is empty in both clusters. Returns the exit status and stderr."""
    copied, skipped, consumed = f"{prefix}-copied", f"{prefix}-skipped", f"{prefix}-consumed"
    for topic in (copied, skipped, consumed):
        create_topic(OLD, topic)
    create_topic(new.bootstrap, skipped)
    tool, selection = Tool(new), ["--topic", f"{prefix}-*"]
    tool.step("--once", *selection)
    # `finish` waits for this group's member.
    group = Group(prefix, consumed)
    produce_to_source(consumed)
    group.start(OLD, 1)
    wait_until("the group has a member", lambda: group.count() == 1, 60)
    produce_to_source(copied)
    finish = subprocess.Popen([*tool.line, "finish", "--quiet", "0", *selection], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    atexit.register(finish.kill)
    # It copies only after it has listed the topics.
    wait_until("finish copies the record", lambda: end_offset(new.bootstrap, copied) == 1, 60)
    # Suspended, it cannot observe the intermediate steps of the change.
    finish.send_signal(signal.SIGSTOP)
    change()
    finish.send_signal(signal.SIGCONT)
    if stop_group:
        group.stop()
    stderr = finish.communicate(timeout=120)[1]
    group.stop()
    return finish.returncode, stderr


def check_source_changes(report: Report, new: Broker) -> None:
    admin = AdminClient({"bootstrap.servers": OLD})

    def expand(topic: str) -> None:
        admin.create_partitions([NewPartitions(topic, 2)])[topic].result(60)
        wait_until("the partition is in the metadata", lambda: len(admin.list_topics(timeout=30).topics[topic].partitions) == 2, 60)

    def delete(topic: str) -> None:
        admin.delete_topics([topic])[topic].result(60)
        wait_until(f"{topic} is deleted", lambda: topic not in admin.list_topics(timeout=30).topics, 60)

    def recreate(topic: str) -> None:
        delete(topic)
        create_topic(OLD, topic)
        # The second batch starts at the log end offset of the copy.
        for _ in range(2):
            produce_to_source(topic)

    cases: list[tuple[str, Callable[[], object], str]] = [
        ("expanded", lambda: expand("expanded-copied"), "more partitions (expanded-copied)"),
        ("deleted", lambda: delete("deleted-copied"), "was deleted (deleted-copied)"),
        ("recreated", lambda: recreate("recreated-copied"), "was recreated"),
        ("written", lambda: produce_to_source("written-skipped"), "uncopied records in written-skipped"),
    ]
    for prefix, change, expected in cases:
        # The workers must detect a recreated topic themselves, before the switch.
        status, stderr = finish_during(new, prefix, change, stop_group=prefix != "recreated")
        expected_status = 4 if prefix == "deleted" else 1
        report.check(status == expected_status and expected in stderr, f"finish fails if a source topic is {prefix} while it waits (status {status}: {stderr.strip()})")
        report.check("no topics were switched" in stderr, f"the error states the outcome if a topic is {prefix}")
    report.check(end_offset(new.bootstrap, "recreated-copied") == 1, "a copy gets no records of a recreated topic")


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--topics", type=int, default=5)
    parser.add_argument("--megabytes", type=int, default=30, help="what is in them before it begins")
    parser.add_argument("--groups", type=int, default=4)
    parser.add_argument("--rate", type=float, default=200, help="records per second that are written meanwhile")
    parser.add_argument("--kills", type=int, default=2, help="how often the tool is killed while it copies")
    options = parser.parse_args()
    report = Report("migrate")
    topics = [f"topic-{number:02}" for number in range(options.topics)]
    admin = AdminClient({"bootstrap.servers": OLD})
    wanted = [NewTopic(topic, PARTITIONS, 1, config=KINDS[number % len(KINDS)][0]) for number, topic in enumerate(topics)]
    for created in admin.create_topics(wanted).values():
        created.result(60)
    fill(report, topics, options.megabytes)
    # The first topic has lost its beginning.
    deleted = [TopicPartition(topics[0], partition, 10) for partition in range(PARTITIONS)]
    for result in admin.delete_records(deleted).values():
        result.result(60)

    load = Load(OLD, topics, options.rate, 0)
    groups = [Group(f"group-{number}", topics[number % len(topics)]) for number in range(options.groups)]
    for group in groups:
        group.start(OLD, 20)
    wait_until("each group has read something", lambda: all(group.count() > 0 for group in groups), 60)
    new = Broker("--set", "low_space_bytes=1MiB")
    new.start()
    tool = Tool(new)
    began = time.monotonic()
    tool.start()
    wait_until("the tool begins to copy", lambda: tool.has_said("begun"), 120)
    total = sum(end - first for first, end in ends(OLD, topics).values())
    for kill in range(1, options.kills + 1):
        left = total * (options.kills + 1 - kill) // (options.kills + 1)
        wait_until(f"{left} records are left", lambda left=left: tool.behind() <= left, SECONDS)
        tool.kill()
        if kill == 1:
            new.kill()
            new.start()
        tool.start()
    wait_until("the copies follow", lambda: tool.has_said("following"), SECONDS)
    checked = tool.event("checked") or {}
    report.check(checked.get("different") == 0 and checked.get("same", 0) > 0, f"the tool has compared {checked.get('same')} records")
    report.say(f"copied and compared in {time.monotonic() - began:.0f} s, with {options.kills} kills of the tool and one of the new broker")

    # After the switch, a partition without a committed offset is an error.
    wait_until("each group has read from every partition", lambda: all(all(group.offsets.values()) for group in groups), SECONDS)

    # The switch, as docs/migrate.md has it.
    load.stop()
    for group in groups:
        group.stop()
    finished = tool.step("finish", "--quiet", "1")
    after = Load(new.bootstrap, topics, options.rate, load.number)
    wait_until("producers go on", lambda: after.first_at is not None, 60)
    still = (after.first_at or 0) - load.last_at
    report.say(f"producers stood still for {still:.1f} s, {finished['seconds']:.1f} s of it to switch the topics; the tool says {finished['still_seconds']:.1f} s")
    for group in groups:
        group.start(new.bootstrap, 10_000)
    assert tool.process is not None
    report.check(tool.process.wait(60) == 0 and tool.event("switched") is not None, "the tool that followed has ended by itself")
    after.stop()
    report.check(not load.failures and not after.failures, f"no producer had an error {(load.failures + after.failures)[:2]}")

    old_ends = ends(OLD, topics)
    in_old, in_new, all_of_load = Counter[int](), Counter[int](), Counter[int]()
    old_content = read(OLD, old_ends, in_old)
    new_content = read(new.bootstrap, old_ends, in_new)
    differing = [place for place in old_ends if old_content[place].digest.digest() != new_content[place].digest.digest()]
    # Kafka may have compacted a topic since.
    plain = [place for place in differing if KINDS[topics.index(place[0]) % len(KINDS)][0].get("cleanup.policy") != "compact"]
    records = sum(len(content.offsets) for content in new_content.values())
    report.check(not plain, f"{records} records are the same in both clusters, with offsets, times, keys and headers {plain[:3]}")
    new_ends = ends(new.bootstrap, topics)
    starts = [place for place in old_ends if old_ends[place][0] != new_ends[place][0]]
    report.check(not starts, f"the topics begin where they did {starts[:3]}")
    whole = read(new.bootstrap, new_ends, all_of_load)
    acknowledged = Counter(load.acknowledged + after.acknowledged)
    report.check(all_of_load == acknowledged, f"{len(acknowledged)} records of the load, acknowledged before and after the switch, are there once")
    for group in groups:
        wait_until(lambda group=group: f"{group.name} has to read {group.lacks(whole)} records", lambda group=group: group.lacks(whole) == 0, SECONDS)
        group.stop()
        ordered = all(offsets == sorted(set(offsets)) for offsets in group.offsets.values())
        # Of a compacted topic it has read records that are gone since.
        is_compacted = KINDS[topics.index(group.topic) % len(KINDS)][0].get("cleanup.policy") == "compact"
        left = sum(len(whole[group.topic, partition].offsets) for partition in range(PARTITIONS))
        report.check(ordered and (is_compacted or group.count() == left), f"{group.name} has read each of {group.count()} records once, in both clusters together")
    check_source_changes(report, new)
    new.stop()
    return report.close(new)


if __name__ == "__main__":
    sys.exit(main())
