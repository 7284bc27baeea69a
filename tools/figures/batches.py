"""Full load with the batch size of the Java producer's defaults."""

import argparse
import os
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any

from machine import Broker, Machine, Served
from synced_writes import synced_write_rate

LOAD = ["--size", "1KiB", "--linger-ms", "5", "--partitions", "24", "--idempotent", "--consumers", "1"]
DEFAULT_BATCHES = [*LOAD, "--batch-bytes", "16KiB"]
WARMUP_SECONDS = 5
WARMUP = ["--duration", f"{WARMUP_SECONDS}s", "--warmup", "0s"]
MEASURED = ["--duration", "8s", "--warmup", "0s"]
# The JVM is warm when its CPU time per byte changes by less than this between two runs.
STABLE = 0.1
WARMUP_RUNS_MAX = 24


def report(figures: Any, name: str, result: dict[str, Any]) -> None:
    figures.throughput(name, result)
    figures.add(f"{name}: p99", result["latency"]["p99_ns"] / 1e6, "ms")


def until_stable(served: Served, *load: str) -> Any:
    """Repeats `bench produce` until the broker's CPU time per byte is stable, and returns the last result."""
    previous = 0.0
    for _ in range(WARMUP_RUNS_MAX):
        result = served.bench("produce", *load)
        cost = result["cpu"]["broker"]["seconds_per_gb"]
        if abs(cost - previous) < STABLE * cost:
            return result
        previous = cost
    raise RuntimeError("the brokers' CPU time does not stabilize")


def warm_up(nodes: Sequence[Served]) -> float:
    """Returns the last rate in records/s. Leaves no dirty pages for the measurement to write."""
    others = [part for node in nodes[1:] for part in ("--broker-pid", str(node.process.pid))]
    # The nodes share a core, so each needs as much longer to compile its code.
    duration = ["--duration", f"{WARMUP_SECONDS * len(nodes)}s", "--warmup", "0s"]
    result = until_stable(nodes[0], "--rate", "max", *DEFAULT_BATCHES, *duration, *others)
    os.sync()
    return float(result["records_per_second"])


def full_load(broker: Broker, figures: Any, name: str, load: list[str]) -> float:
    """Returns the throughput in bytes per second."""
    before = broker.metrics()
    result = broker.bench("produce", "--rate", "max", *load)
    report(figures, name, result)
    figures.amplification(name, before, broker.metrics())
    return float(result["payload_bytes_per_second"])


def batches(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Maximum throughput with 16 KiB batches on 24 partitions, with and without the journal bypass."""
    # Five requests in flight give a partition 80 KiB, of which about half arrives during the previous commit.
    for kib in (40, 80, 900):
        figures.add(f"limits: synced writes of {kib} KiB to 24 files", synced_write_rate(machine, 24, kib << 10) / 1e9, "GB/s")
    with ExitStack() as stack:
        # The brokers alternate, because the disk's speed drifts within a minute.
        brokers = {mode: stack.enter_context(machine.broker("--set", f"journal_bypass={mode}")) for mode in ("off", "always", "auto")}
        for broker in brokers.values():
            broker.bench("produce", "--rate", "max", *DEFAULT_BATCHES, *WARMUP)
        large = full_load(brokers["off"], figures, "900 KiB batches", [*LOAD, "--batch-bytes", "900KiB", *MEASURED])
        for producers in (1, 4):
            for mode, broker in brokers.items():
                name = f"16 KiB batches, producers: {producers}, journal_bypass={mode}"
                rate = full_load(broker, figures, name, [*DEFAULT_BATCHES, "--producers", str(producers), *MEASURED])
                figures.add(f"{name}, relative to 900 KiB batches", rate / large, "")
