"""What a user does with a running cluster: brokerctl for operations, and confluent-kafka for records. Topics have one partition."""

import json
import os
import subprocess
import time
from contextlib import closing
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

import patience
from broker import Broker, quiet

TIMEOUT_SECONDS = 60
# Records stay on the disk, and are only in packs until they are uploaded.
KEPT = "--partitions 1 --config remote.storage.enable=true --config retention.ms=-1"
# Every record leaves the disk at once.
TIERED = f"{KEPT} --config local.retention.ms=0"


def wait_until(what: object, holds: object) -> None:
    patience.wait_until(what, holds, TIMEOUT_SECONDS, pause=0.25)


def records(start: int, end: int) -> list[str]:
    return [f"record-{number:05}" for number in range(start, end)]


def attempt(broker: Broker, line: str) -> subprocess.CompletedProcess[str]:
    command = [os.environ["BROKERCTL_BIN"], "--bootstrap", broker.bootstrap, *line.split()]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=3 * TIMEOUT_SECONDS)


def run(broker: Broker, line: str, status: int = 0) -> str:
    """The output of a brokerctl command that must exit with this status, and its error message if it is to fail."""
    done = attempt(broker, line)
    if done.returncode != status:
        raise RuntimeError(f"brokerctl {line} exited with {done.returncode} instead of {status}: {done.stdout}{done.stderr}")
    return done.stdout + done.stderr if status else done.stdout


def query(broker: Broker, line: str) -> Any:
    return json.loads(run(broker, f"--json {line}"))


def partition(broker: Broker, topic: str) -> dict[str, Any]:
    """Empty while the topic cannot be described."""
    done = attempt(broker, f"--json topic describe {topic}")
    return json.loads(done.stdout)["partitions"][0] if done.returncode == 0 else {}


def await_health(broker: Broker) -> None:
    run(broker, f"cluster --wait {TIMEOUT_SECONDS}")


def await_problem(broker: Broker, text: str) -> str:
    """Waits until the health check fails with this text, and returns its line."""
    output = ""

    def is_reported() -> bool:
        nonlocal output
        done = attempt(broker, "cluster --check")
        output = done.stdout + done.stderr
        return done.returncode == 1 and text in output

    wait_until(lambda: f"the health check fails with '{text}'; it says: {output}", is_reported)
    return line_with(text, output)


def line_with(text: str, output: str) -> str:
    return next((line.strip() for line in output.splitlines() if text in line), "")


def await_point(broker: Broker) -> int:
    """Waits for a complete restore point whose round begins after this call, and returns its time."""
    now_ms, later = time.time() * 1000, set[int]()

    def has_two() -> bool:
        done = attempt(broker, "--json cluster restore-points")
        points = json.loads(done.stdout) if done.returncode == 0 else []
        later.update(point["time_ms"] for point in points if point["own"] and point["complete"] and point["time_ms"] > now_ms)
        return len(later) > 1

    wait_until(lambda: f"there are new restore points; the health check says: {attempt(broker, 'cluster --check').stderr}", has_two)
    return max(later)


def await_offset(broker: Broker, topic: str, field: str) -> None:
    """Waits until this offset of `topic describe` has reached the end of the log."""

    def is_at_end() -> bool:
        log = partition(broker, topic)
        return log.get(field) is not None and log[field] == log["log_end_offset"]

    wait_until(lambda: f"{field} of {topic} is at the end: {partition(broker, topic)}", is_at_end)


def send(producer: Producer, topic: str, values: list[str]) -> None:
    """Each value is also its record's key."""
    results: list[KafkaError | None] = []
    for value in values:
        producer.produce(topic, value.encode(), value.encode(), partition=0, on_delivery=lambda error, _: results.append(error))
    producer.flush(TIMEOUT_SECONDS)
    if results != [None] * len(values):
        raise RuntimeError(f"{results.count(None)} of {len(values)} records for {topic} were acknowledged: {next(filter(None, results), 'timeout')}")


def produce(broker: Broker, topic: str, values: list[str]) -> None:
    send(quiet(Producer, {"bootstrap.servers": broker.bootstrap, "enable.idempotence": True}), topic, values)


def tier(broker: Broker, topic: str, values: list[str]) -> None:
    """Produces, and waits until the records are only in the bucket."""
    produce(broker, topic, values)
    await_offset(broker, topic, "local_start_offset")


def transactional(broker: Broker, name: str) -> Producer:
    producer: Producer = quiet(Producer, {"bootstrap.servers": broker.bootstrap, "transactional.id": name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(TIMEOUT_SECONDS)
    return producer


class Transactions:
    """A committed, an aborted, an open and another committed transaction, in this order."""

    def __init__(self, broker: Broker, topic: str) -> None:
        first, self.aborted, self.open, last = ([f"{kind}-{number}" for number in range(5)] for kind in ("committed", "aborted", "open", "later"))
        self.committed, self.all = first + last, first + self.aborted + self.open + last
        producer, self.open_producer = transactional(broker, "finishes"), transactional(broker, "stays-open")
        for sender, values, end in ((producer, first, producer.commit_transaction), (producer, self.aborted, producer.abort_transaction),
                                    (self.open_producer, self.open, None), (producer, last, producer.commit_transaction)):
            sender.begin_transaction()
            send(sender, topic, values)
            if end:
                end(TIMEOUT_SECONDS)


def read(broker: Broker, topic: str, isolation: str = "read_committed", seconds: float = TIMEOUT_SECONDS) -> dict[int, str]:
    """The values by offset, from the start to the end of the partition, or as far as the consumer gets in this time."""
    config = {"bootstrap.servers": broker.bootstrap, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
              "isolation.level": isolation, "fetch.wait.max.ms": 50}
    values: dict[int, str] = {}
    deadline = time.monotonic() + seconds
    with closing(quiet(Consumer, config)) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while time.monotonic() < deadline:
            if (message := consumer.poll(0.2)) is None:
                continue
            if message.error() is None:
                if message.offset() <= next(reversed(values), -1):
                    raise RuntimeError(f"offset {message.offset()} of {topic} was delivered twice or out of order")
                values[message.offset()] = message.value().decode()
            elif message.error().code() == KafkaError._PARTITION_EOF:
                break
    return values
