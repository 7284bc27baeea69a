"""Share groups on one partition: the broker's CPU time for a backlog, and latency at fixed rates."""

import argparse
import contextlib
import signal
import time
from collections.abc import Iterator
from typing import Any

from kafka import Kafka
from machine import Machine, Served, finished, start

CONSUMERS = (1, 20, 200)
RECORDS = ["--size", "100", "--partitions", "1", "--warmup", "0s", "--drain", "120s"]
# Topic, batch size, records and bytes per fetch, and backlog per second of --queue-seconds.
# Kafka's cost per fetch grows with the byte limit, so that is no larger than the records need.
BACKLOGS = {
    "16 KiB batches, 500 records per fetch": ("large", "16KiB", 500, "64KiB", 400_000),
    "1 KiB batches, one per fetch": ("small", "1KiB", 1, "1KiB", 25_000),
}
# Records per second, and linger.ms.
RATES = {"100/s unbatched": (100, 0), "5,000/s with linger.ms=20": (5_000, 20)}
PACED_TOPIC = "paced"
# Consumers first work off what was produced while they joined.
CATCH_UP = "3s"


def consume(served: Served, topic: str, consumers: int, seconds: int, *options: str) -> dict[str, Any]:
    return served.bench("consume", "--share", "--topic", topic, "--consumers", str(consumers), "--duration", f"{seconds}s", *options)


def drain(served: Served, backlog: str, consumers: int, seconds: int) -> dict[str, Any]:
    topic, _, max_records, max_bytes, _ = BACKLOGS[backlog]
    return consume(served, topic, consumers, seconds, "--from", "beginning", "--max-records", str(max_records), "--fetch-max-bytes", max_bytes)


@contextlib.contextmanager
def producing(served: Served, rate: int, linger_ms: int) -> Iterator[None]:
    producer = start(served.command("produce", *RECORDS, "--topic", PACED_TOPIC, "--rate", str(rate), "--linger-ms", str(linger_ms), "--duration", "3600s"))
    try:
        yield
    finally:
        producer.send_signal(signal.SIGINT)
        finished(producer)


def prepare(served: Served, seconds: int, warmup_seconds: int) -> None:
    """Writes the backlogs, and runs each kind of load so that the JVM compiles it."""
    served.bench("produce", *RECORDS, "--topic", PACED_TOPIC, "--rate", "100", "--duration", "1s")
    for backlog, (topic, batch_bytes, _, _, rate) in BACKLOGS.items():
        served.bench("produce", *RECORDS, "--topic", topic, "--batch-bytes", batch_bytes, "--linger-ms", "100", "--rate", str(rate), "--duration", f"{seconds}s")
        for consumers in CONSUMERS[:2]:
            deadline = time.monotonic() + warmup_seconds
            while time.monotonic() < deadline:
                drain(served, backlog, consumers, warmup_seconds)
    with producing(served, 1000, 0):
        consume(served, PACED_TOPIC, CONSUMERS[1], warmup_seconds)


def measure(served: Served, figures: Any, server: str, seconds: int) -> dict[str, float]:
    """Returns the values that are compared between the servers."""
    compared = {}

    def add(name: str, value: float, unit: str, is_compared: bool = False) -> None:
        figures.add(f"{name}: {server}", value, unit)
        if is_compared:
            compared[name] = value

    for backlog in BACKLOGS:
        for consumers in CONSUMERS:
            result, name = drain(served, backlog, consumers, seconds), f"queue backlog, {backlog}, consumers: {consumers}"
            # The kernel counts CPU time in steps of 10 ms.
            cpu_seconds = max(0.01, result["cpu"]["broker"]["user_seconds"] + result["cpu"]["broker"]["system_seconds"])
            add(f"{name}, acknowledged records per broker CPU second", result["records"] / cpu_seconds / 1e3, "k", is_compared=True)
            add(f"{name}, acknowledged records", result["records_per_second"] / 1e3, "k/s")
    for load, (rate, linger_ms) in RATES.items():
        with producing(served, rate, linger_ms):
            for consumers in CONSUMERS:
                result, name = consume(served, PACED_TOPIC, consumers, seconds, "--warmup", CATCH_UP), f"queue at {load}, consumers: {consumers}"
                add(f"{name}, produce to delivery, p99", result["latency"]["p99_ns"] / 1e6, "ms", is_compared=True)
                add(f"{name}, acknowledgement, p99", result["acknowledgement"]["p99_ns"] / 1e6, "ms", is_compared=True)
                # These two show whether the server was overloaded.
                add(f"{name}, broker CPU utilization", 100 * result["cpu"]["broker"]["cores"], "%")
                add(f"{name}, rate relative to the target", 100 * result["records_per_second"] / rate, "%")
    return compared


def queues(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Share groups with 1, 20 and 200 consumers on one partition: records per broker CPU second, and p99 latency. Includes Apache Kafka with --kafka-jars."""
    seconds = options.queue_seconds
    # The backlogs fit in the cache, as they do in Kafka's page cache.
    with machine.broker("--memory", "2G") as broker:
        prepare(broker, seconds, 1)
        ours = measure(broker, figures, "this broker", seconds)
    if options.kafka_jars:
        with Kafka(machine, options.kafka_jars) as kafka:
            prepare(kafka, seconds, 2 * seconds)
            for name, value in measure(kafka, figures, "Apache Kafka", seconds).items():
                figures.add(f"{name}: this broker relative to Apache Kafka", ours[name] / value, "")
