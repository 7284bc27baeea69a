"""Small requests over few and many connections: what each costs the server, and how many it takes."""

import argparse
from collections.abc import Callable
from typing import Any

from kafka import Kafka
from machine import Discard, Machine, Served, finished, start

# A batch has room for one such record, and a request has one batch.
ONE_RECORD = ["--size", "900", "--batch-bytes", "1KiB", "--linger-ms", "0", "--partitions", "1"]


def times(connections: int) -> list[str]:
    """A thousand producers take a while until all of them send."""
    return ["--duration", "3s", "--warmup", "4s" if connections > 100 else "1s"]


def cost(figures: Any, name: str, result: dict[str, Any]) -> None:
    figures.add(f"{name}, CPU time per operation", result["cpu"]["broker"]["ns_per_record"] / 1e3, "µs")


def produce(served: Served, figures: Any, server: str) -> None:
    for rate, connections in (("2k", 1), ("2k", 64), ("10k", 64), ("10k", 1000)):
        result = served.bench("produce", *ONE_RECORD, *times(connections), "--rate", rate, "--producers", str(connections))
        name = f"small produce at {rate}/s, connections: {connections}: {server}"
        cost(figures, name, result)
        figures.add(f"{name}, p50", result["latency"]["p50_ns"] / 1e6, "ms")
    for connections, in_flight in ((1, 1), (64, 1), (64, 5), (1000, 1)):
        result = served.bench("produce", *ONE_RECORD, *times(connections), "--rate", "max", "--producers", str(connections), "--max-in-flight", str(in_flight))
        name = f"small produce in a closed loop, connections: {connections}, in flight per connection: {in_flight}: {server}"
        figures.add(name, result["records_per_second"], "/s")
        cost(figures, name, result)


def fetch(served: Served, figures: Any, server: str) -> None:
    for consumers, rate in ((1, 1000), (100, 100), (1000, 10)):
        writing = start(served.command("produce", *ONE_RECORD, "--rate", str(rate), "--duration", "6s", "--warmup", "0s"))
        try:
            result = served.bench("consume", "--consumers", str(consumers), "--fan-out", *times(1))
        finally:
            finished(writing)
        cost(figures, f"fan-out fetch of {rate} records/s, consumers: {consumers}: {server}", result)


def commits(served: Served, figures: Any, server: str) -> None:
    for members in (1, 64, 1000):
        result = served.bench("commits", "--members", str(members), "--topic", f"c{members}", "--group", f"c{members}", *times(members))
        name = f"offset commits in a closed loop, members: {members}: {server}"
        figures.add(name, result["records_per_second"], "/s")
        cost(figures, name, result)


def small(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Small requests (one 900 B record each) on 1 to 1,000 connections: produce, fetch and offset commits. Includes `bench discard`, and Apache Kafka with --kafka-jars."""
    with Discard(machine, "--partitions", "1") as discard:
        produce(discard, figures, "bench discard")
    servers: dict[str, Callable[[], Served]] = {"this broker": machine.broker}
    if options.kafka_jars:
        servers["Apache Kafka"] = lambda: Kafka(machine, options.kafka_jars)
    for name, serve in servers.items():
        with serve() as served:
            # Before what is measured the cache is full, and the JVM has compiled what it does often.
            served.bench("produce", *ONE_RECORD, "--rate", "max", "--producers", "64", "--duration", "15s" if isinstance(served, Kafka) else "6s", "--warmup", "0s")
            for load in (produce, fetch, commits):
                load(served, figures, name)
