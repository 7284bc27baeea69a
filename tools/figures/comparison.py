"""The same loads on this broker and on Apache Kafka, both with default settings. The README's table comes from here."""

import argparse
import os
import re
from pathlib import Path
from typing import Any

from batches import DEFAULT_BATCHES, MEASURED, report, until_stable, warm_up
from curve import BROKER, KAFKA
from kafka import Kafka
from machine import Discard, Machine, Served
from small import ONE_RECORD

SMALL_REQUESTS = [*ONE_RECORD, "--rate", "10k", "--producers", "64"]
TIMED = ["--duration", "4s", "--warmup", "1s"]
PACED = {
    "1 KiB at 1,000/s": ["--rate", "1k", "--size", "1KiB", "--linger-ms", "0", "--topic", "one", "--partitions", "1"],
    "10,000 requests/s on 64 connections": [*SMALL_REQUESTS, "--topic", "small"],
    "1 M/s of 100 B": ["--rate", "1M", "--size", "100", "--topic", "million", "--partitions", "16"],
}
# Linux starts the writeback of a page after 30 s at the latest.
SUSTAINED = ["--duration", "35s", "--warmup", "0s"]
# Few enough for the page cache.
LARGE_BATCHES = ["--size", "1KiB", "--batch-bytes", "900KiB", "--idempotent", "--topic", "large", "--partitions", "8", "--connections", "4", "--duration", "4s"]


def peak_resident_bytes(served: Served) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{served.process.pid}/status").read_text())[0]) << 10


def measure(served: Served, figures: Any, server: str) -> float:
    """Returns the default producer's maximum rate in records/s."""
    # First, because it is the quickest way to compile Kafka's code for small requests.
    result = until_stable(served, *ONE_RECORD, "--topic", "single", "--rate", "max", "--max-in-flight", "1", *TIMED)
    figures.add(f"one request at a time: {server}", result["records_per_second"], "/s")
    for load, arguments in PACED.items():
        result = until_stable(served, *arguments, *TIMED)
        figures.latency(f"{load}: {server}", result)
        figures.add(f"{load}: {server}: CPU time per record", result["cpu"]["broker"]["ns_per_record"] / 1e3, "µs")
    os.sync()
    result = served.bench("produce", "--rate", "max", *DEFAULT_BATCHES, *SUSTAINED)
    report(figures, f"one default producer: {server}", result)
    figures.add(f"peak resident memory until then: {server}", peak_resident_bytes(served) / 1e6, "MB")
    os.sync()
    figures.throughput(f"burst of 900 KiB batches: {server}", served.bench("produce", "--rate", "max", *LARGE_BATCHES, "--warmup", "1s"))
    os.sync()
    # The first pass compiles Kafka's code.
    passes = [served.bench("consume", "--topic", "large", "--from", "beginning") for _ in range(2)]
    figures.throughput(f"catch-up read of that burst: {server}", passes[-1])
    return float(result["records_per_second"])


def kafka(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency, throughput and CPU time of this broker, which fsyncs before it acknowledges, and of a warmed-up Apache Kafka, which does not."""
    with Kafka(machine, options.kafka_jars) as peer:
        warm_up([peer])
        peer_rate = measure(peer, figures, KAFKA)
    with Discard(machine, "--partitions", "1") as discard:
        result = discard.bench("produce", *SMALL_REQUESTS, *TIMED)
        figures.add("10,000 requests/s on 64 connections: bench discard: CPU time per record", result["cpu"]["broker"]["ns_per_record"] / 1e3, "µs")
    with machine.broker() as broker:
        measure(broker, figures, BROKER)
        paced = broker.bench("produce", "--rate", str(round(peer_rate)), *DEFAULT_BATCHES, *MEASURED)
        report(figures, f"one default producer at Kafka's rate: {BROKER}", paced)
        figures.add(f"restart after kill -9: {BROKER}", broker.restart_after_kill(), "s")
