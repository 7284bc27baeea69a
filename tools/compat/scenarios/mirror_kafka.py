"""A broker mirrors Apache Kafka through a restore of Kafka, a recreated topic and a promotion under load.

The mirror `move` copies the workload's topics. The mirrors `live`, `paused` and `abandoned` each copy one small topic of their name, which loses records.
`large` loses a batch that this broker would not accept from a producer.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka import KafkaError, KafkaException

from broker import Broker, Report
from mirror_kafka_clients import (
    EVENTS,
    GROUPS,
    ORDERS,
    PARTITIONS,
    STATE,
    TIMEOUT_SECONDS,
    TOPICS,
    Loop,
    Member,
    Record,
    Workload,
    create_topic,
    delete_topic,
    group_offsets,
    produce,
    produce_batch,
    read,
)
from mirror_kafka_source import Kafka
from patience import wait_until

WAIT = ("--wait", str(TIMEOUT_SECONDS))
RESYNCED_MIRRORS = ("live", "paused")
SMALL_MIRRORS = (*RESYNCED_MIRRORS, "abandoned", "early")
# One batch of 140 MiB.
LARGE_VALUE, LARGE_COUNT = bytes(512 << 10), 280
CORES = sorted(os.sched_getaffinity(0))[:2]


def memory(mib_per_shard: int) -> str:
    return f"--memory={mib_per_shard * len(CORES)}MiB"


def numbered(prefix: str, count: int) -> list[bytes]:
    return [f"{prefix} {number}".encode() for number in range(count)]


def values(records: list[Record]) -> list[bytes]:
    return [record.value or b"" for record in records]


def difference(source: list[Record], copy: list[Record]) -> str:
    """Text to append to a check: empty if the records are equal."""
    first = next((pair for pair in zip(source, copy, strict=False) if pair[0] != pair[1]), None)
    return "" if source == copy else f", but Kafka has {len(source)} and the copy {len(copy)}; first difference: {first}"


class Scenario:
    def __init__(self) -> None:
        self.report = Report("mirror-kafka")
        settings = [f"mirror_config_dir={os.environ['SECURITY_FOLDER']}", "low_space_bytes=1MiB", "zookeeper_listen=off", "group_initial_rebalance_delay_ms=0"]
        self.broker = Broker(*(f"--set={setting}" for setting in settings), f"--cores={','.join(map(str, CORES))}", memory(384))
        self.kafka = Kafka()
        self.workload = Workload()
        self.members = [Member(group) for group in GROUPS]

    def attempt(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [os.environ["BROKERCTL_BIN"], "--bootstrap", self.broker.bootstrap, *words]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=2 * TIMEOUT_SECONDS)

    def brokerctl(self, *words: str) -> str:
        done = self.attempt(*words)
        if done.returncode != 0:
            raise RuntimeError(f"brokerctl {' '.join(words)}: {done.stdout}{done.stderr}")
        return done.stdout

    def describe(self, mirror: str) -> Any:
        return json.loads(self.brokerctl("--json", "mirror", "describe", mirror))

    def end_offset(self, mirror: str) -> Any:
        """The end of the mirror's only copy; None while it is unknown."""
        return next((partition.get("end_offset") for topic in self.describe(mirror)["topics"] for partition in topic["partitions"]), None)

    def await_mirror(self, mirror: str, what: str, condition: Callable[[], bool]) -> None:
        wait_until(lambda: f"{what}\n{self.brokerctl('mirror', 'describe', mirror, '--verbose')}", condition, TIMEOUT_SECONDS, pause=0.2)

    def await_problem(self, mirror: str, kind: str, text: str = "") -> str:
        messages: list[str] = []

        def is_reported() -> bool:
            messages.extend(problem["message"] for problem in self.describe(mirror)["problems"] if problem["kind"] == kind and text in problem["message"])
            return bool(messages)

        self.await_mirror(mirror, f"a problem of the kind {kind} {text}", is_reported)
        return messages[0]

    def await_copied(self, mirror: str, topic: str) -> None:
        expected = read(self.kafka.bootstrap, topic)
        self.await_mirror(mirror, f"{topic} is mirrored", lambda: any(found["name"] == topic for found in self.describe(mirror)["topics"]))
        self.await_mirror(mirror, f"{topic} is copied", lambda: read(self.broker.bootstrap, topic) == expected)

    def await_healthy(self) -> None:
        wait_until(lambda: self.attempt("cluster", "--check").stderr, lambda: self.attempt("cluster", "--check").returncode == 0, TIMEOUT_SECONDS, pause=0.2)

    def check_unhealthy(self, mirror: str, kind: str, *phrases: str) -> None:
        message = self.await_problem(mirror, kind)
        done = self.attempt("cluster", "--check")
        is_explained = message in done.stderr and all(phrase in message for phrase in phrases)
        self.report.check(done.returncode == 1 and is_explained, f"the health check fails: {message}")

    def write_rounds(self, count: int) -> None:
        for _ in range(count):
            self.workload.write_round()

    def is_compacted(self) -> bool:
        """Whether Kafka has removed the first record of each partition of STATE."""
        records = read(self.kafka.bootstrap, STATE, "read_uncommitted")
        return len({record.partition for record in records}) == PARTITIONS and all(record.offset > 0 for record in records)

    def start(self) -> None:
        self.broker.start()
        self.kafka.start()
        for topic, config in TOPICS.items():
            create_topic(self.kafka.bootstrap, topic, PARTITIONS, config)
        for topic in SMALL_MIRRORS:
            create_topic(self.kafka.bootstrap, topic)
            produce(self.kafka.bootstrap, topic, numbered("kept", 3))
        create_topic(self.kafka.bootstrap, "large")

    def wrong_password(self) -> None:
        done = self.attempt("mirror", "create", "move", "--from", self.kafka.secured, "--client-config", "wrong-password.properties")
        self.report.check(done.returncode != 0 and "invalid credentials" in done.stderr, f"a wrong password is reported: {done.stderr.strip()}")
        self.report.check("mistyped-secret" not in done.stdout + done.stderr + self.broker.last_words(1000), "neither the error nor the log has the password")
        self.report.check(json.loads(self.brokerctl("--json", "mirror", "list")) == [], "no mirror is created")

    def create_mirrors(self) -> None:
        """Kafka compacts first, so that the mirror has to copy a log with gaps."""
        self.workload.connect(self.kafka.bootstrap)
        self.write_rounds(5)
        load = Loop(self.workload.write_round)
        wait_until("Kafka compacts each partition", self.is_compacted, TIMEOUT_SECONDS, pause=0.5)
        for mirror, pattern in {"move": "app-*", "large": "large", **{name: name for name in SMALL_MIRRORS}}.items():
            self.brokerctl("mirror", "create", mirror, "--from", self.kafka.secured, "--client-config", "admin.properties", "--topic", pattern)
        for name in SMALL_MIRRORS:
            self.await_copied(name, name)
        load.stop()
        self.await_copied("move", ORDERS)
        self.await_healthy()
        code = None
        try:
            produce(self.broker.bootstrap, ORDERS, [b"too early"])
        except KafkaException as error:
            code = error.args[0].code()
        self.report.check(code == KafkaError.POLICY_VIOLATION, f"a copy rejects producers (error code {code})")

    def lost_tail(self) -> None:
        """`live` finds a shorter log. `paused` finds a longer one with the same leader epochs, in which only the records differ."""
        source, target = self.kafka.bootstrap, self.broker.bootstrap
        self.kafka.take_snapshot()
        for name in SMALL_MIRRORS:
            produce(source, name, numbered("lost", 4))
            self.await_copied(name, name)
        produce_batch(source, "large", [LARGE_VALUE] * LARGE_COUNT)
        self.await_mirror("large", "the batch is copied", lambda: self.end_offset("large") == LARGE_COUNT)
        self.await_healthy()
        before = {name: read(target, name) for name in SMALL_MIRRORS}
        self.brokerctl("mirror", "pause", "paused")
        self.brokerctl("mirror", "failover", "early", *WAIT)
        self.kafka.restore_snapshot()
        self.await_problem("live", "diverged")
        for name in RESYNCED_MIRRORS:
            produce(source, name, numbered("other", 6))
        self.brokerctl("mirror", "resume", "paused")
        self.fail_over_diverged()

        for name in RESYNCED_MIRRORS:
            self.check_unhealthy(name, "diverged", f"brokerctl mirror resync {name}")
            self.report.check(self.describe(name)["topics"][0]["partitions"][0]["state"] == "diverged", f"{name}: the partition is diverged")
            self.report.check(read(target, name) == before[name], f"{name}: the copy keeps the lost records, and appends nothing to them")
            self.brokerctl("mirror", "resync", name, *WAIT)
            produce(source, name, [b"after the resync"])
            self.await_copied(name, name)
            expected = [*numbered("kept", 3), *numbered("other", 6), b"after the resync"]
            self.report.check(values(read(target, name)) == expected, f"{name}: after a resync, the copy follows Kafka's new log")
            saved = [
                record._replace(offset=int(dict(record.headers)["__mirror.offset"]), headers=[pair for pair in record.headers if not pair[0].startswith("__mirror.")])
                for record in read(target, f"{name}.diverged")
            ]
            self.report.check(saved == before[name][3:], f"{name}.diverged has exactly the lost records, with their offsets: {values(saved)}")
        self.report.check("retries its resync" not in self.broker.last_words(1000), "no resync reports a failed attempt")
        self.save_large_batch()
        # `move` has lost nothing, so this also shows that the restarts have not made it diverge.
        self.await_healthy()

    def save_large_batch(self) -> None:
        self.await_problem("large", "diverged")
        self.brokerctl("mirror", "resync", "large", "--no-wait")
        message = self.await_problem("large", "diverged", "decompresses to more than")
        is_kept = self.end_offset("large") == LARGE_COUNT
        self.report.check(is_kept and "raise the setting memory" in message, f"a resync keeps a batch that exceeds its memory: {message}")
        self.broker.stop()
        self.broker.command[-1] = memory(1024)
        self.broker.start()
        self.await_mirror("large", "the resync completes", lambda: self.end_offset("large") == 0)
        saved = values(read(self.broker.bootstrap, "large.diverged"))
        self.report.check(saved == [LARGE_VALUE] * LARGE_COUNT, f"with more memory, it saves {len(saved)} records")

    def fail_over_diverged(self) -> None:
        """Kafka's log stays shorter than the copy, but has a record that the copy lacks. `early` has failed over before the loss."""
        self.await_problem("abandoned", "diverged")
        produce(self.kafka.bootstrap, "abandoned", [b"only in Kafka"])
        self.brokerctl("mirror", "failover", "abandoned", *WAIT)
        for name in ("abandoned", "early"):
            self.await_problem(name, "both_writable", "lost or replaced records")
            self.check_unhealthy(name, "both_writable", f"lost or replaced records of topic {name}")
            self.brokerctl("mirror", "delete", name)

    def recreated_topic(self) -> None:
        source, target = self.kafka.bootstrap, self.broker.bootstrap
        before = read(target, "live")
        delete_topic(source, "live")
        create_topic(source, "live")
        # One of these batches starts at the end of the copy.
        produce(source, "live", numbered("recreated", len(before) + 2))
        self.await_problem("live", "source_topic_gone", "recreated")
        self.check_unhealthy("live", "source_topic_gone", "recreated", "copy is kept")
        self.report.check(read(target, "live") == before, "the copy of a recreated topic is unchanged")
        # `late_write` checks the result, which takes until the mirror's next survey of the topics.
        delete_topic(target, "live")

    def promote(self) -> None:
        source, target = self.kafka.bootstrap, self.broker.bootstrap
        self.workload.connect(source)
        load = Loop(self.workload.write_round)
        for member in self.members:
            member.start(source, 100)
        self.await_mirror("move", "group offsets are copied under load", lambda: all(len(group_offsets(target, group)) == PARTITIONS for group in GROUPS))

        output = self.brokerctl("mirror", "promote", "move", "--no-wait")
        self.report.check("is not made read-only" in output, "the promotion warns that Kafka is not fenced")
        notice = self.await_problem("move", "notice", "Stop its producers")
        self.report.check(not any(topic["is_writable"] for topic in self.describe("move")["topics"]), f"under load, the topics stay read-only: {notice}")
        self.brokerctl("mirror", "resume", "move")
        self.await_mirror("move", "the promotion is canceled", lambda: self.describe("move")["state"] == "mirroring")

        # The last rounds leave the groups' offsets behind the log ends.
        for member in self.members:
            member.stop()
        load.stop()
        self.write_rounds(3)
        started = time.monotonic()
        self.brokerctl("mirror", "promote", "move", *WAIT)
        self.report.say(f"promoted in {time.monotonic() - started:.1f} s, after {2 * self.workload.rounds} transactions")

    def compare(self) -> None:
        source, target = self.kafka.bootstrap, self.broker.bootstrap
        for topic in (ORDERS, EVENTS):
            for isolation in ("read_committed", "read_uncommitted"):
                original, copy = read(source, topic, isolation), read(target, topic, isolation)
                self.report.check(original == copy, f"{topic}, {isolation}: {len(copy)} records are equal{difference(original, copy)}")
        # Each cluster compacts on its own schedule.
        original, copy = (sorted({record.key: record for record in read(cluster, STATE)}.values()) for cluster in (source, target))
        self.report.check(original == copy, f"{STATE}: the latest records of {len(copy)} keys are equal{difference(original, copy)}")
        for group in GROUPS:
            committed, copied = group_offsets(source, group), group_offsets(target, group)
            self.report.check(committed == copied and len(copied) == PARTITIONS, f"{group} has the offsets {committed} in Kafka, and {copied} here")
        self.check_workload("after the promotion")

    def check_workload(self, when: str) -> None:
        """Compares the broker's records with what the producers have written."""
        workload, target = self.workload, self.broker.bootstrap
        for topic, isolation, expected in (
            (ORDERS, "read_committed", workload.committed),
            (ORDERS, "read_uncommitted", workload.committed + workload.aborted),
            (EVENTS, "read_committed", workload.events),
        ):
            found = values(read(target, topic, isolation))
            self.report.check(sorted(found) == sorted(expected), f"{when}, {topic} has each of {len(expected)} records once with {isolation}")
        state = {record.key: record.value for record in read(target, STATE)}
        self.report.check(state == workload.state, f"{when}, {STATE} has the latest committed value or tombstone of each key")

    def switch_clients(self) -> None:
        self.workload.connect(self.broker.bootstrap)
        self.write_rounds(6)
        self.check_workload("with new transactions")
        for member in self.members:
            member.start(self.broker.bootstrap, 10_000)
        for member in self.members:
            expected = self.workload.committed if member.topic == ORDERS else self.workload.events
            wait_until(f"{member.group} catches up", lambda member=member, expected=expected: set(member.values) >= set(expected), TIMEOUT_SECONDS)
            member.stop()
            self.report.check(sorted(member.values) == sorted(expected), f"{member.group} has read each of {len(expected)} records once across the switch")

    def late_write(self) -> None:
        # Its earlier copy is deleted, so the recreated topic is mirrored from its start.
        self.await_copied("live", "live")
        self.await_healthy()
        produce(self.kafka.bootstrap, EVENTS, [b"too late"])
        self.check_unhealthy("move", "both_writable", EVENTS, "Stop its producers")
        self.report.check(b"too late" not in values(read(self.broker.bootstrap, EVENTS)), "a record that reaches Kafka after the promotion is not copied")


def main() -> int:
    scenario = Scenario()
    steps = (scenario.start, scenario.wrong_password, scenario.create_mirrors, scenario.lost_tail, scenario.recreated_topic, scenario.promote,
             scenario.compare, scenario.switch_clients, scenario.late_write)
    for step in steps:
        started = time.monotonic()
        try:
            step()
        except (RuntimeError, KafkaException) as error:
            scenario.report.check(False, f"{step.__name__}: {error}")
            break
        scenario.report.say(f"{step.__name__} took {time.monotonic() - started:.1f} s")
    scenario.broker.end()
    return scenario.report.close(scenario.broker)


if __name__ == "__main__":
    sys.exit(main())
