"""A producer with a tailing consumer, beside a catch-up read."""

import argparse
import os
import time
from pathlib import Path
from typing import Any

from machine import Broker, Machine, finished, mean_commit_ms

PACED = ["--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--topic", "tail", "--partitions", "1", "--producers", "1", "--consumers", "1", "--duration", "5s", "--warmup", "1s"]
FILL = ["--topic", "scan", "--rate", "max", "--size", "1KiB", "--batch-bytes", "256KiB", "--partitions", "8", "--connections", "4", "--warmup", "0s"]
SCAN = ["--topic", "scan", "--from", "beginning"]
BYTES_OUT = "kafka_server_brokertopicmetrics_bytesout_total"


def steal_seconds() -> float:
    """For how long the hypervisor has withheld the CPUs."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def beside_read(broker: Broker, figures: Any, name: str, limits: dict[str, Any]) -> None:
    baseline_rate, reader = limits["reads_beside_bytes_per_second"], broker.bench_aside("consume", *SCAN)
    try:
        time.sleep(0.5)
        before, steal, began = broker.metrics(), steal_seconds(), time.monotonic()
        result = broker.bench("produce", *PACED)
        after, steal, seconds = broker.metrics(), steal_seconds() - steal, time.monotonic() - began
        if reader.poll() is not None:
            raise RuntimeError("the catch-up read finished before the producer: increase --tail-fill-seconds")
    finally:
        finished(reader)
    rate = (after[BYTES_OUT] - before[BYTES_OUT]) / seconds
    figures.latency(name, result)
    figures.add(f"{name}: p99 relative to the baseline", result["latency"]["p99_ns"] / limits["beside_reads_p99_ns"], "")
    figures.add(f"{name}: mean journal commit time", mean_commit_ms(before, after), "ms")
    figures.add(f"{name}: read rate", rate / 1e9, "GB/s")
    figures.add(f"{name}: read rate relative to the baseline", rate / baseline_rate, "")
    figures.add(f"{name}: steal time", 100 * steal / seconds, "% of a core")


def tail(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency of a producer with a tailing consumer at 2,000/s, alone and during a catch-up read by an idle-priority consumer on the same core."""
    disk = machine.limits()
    # Enough for a scan of 8 s.
    seconds = options.tail_fill_seconds or max(10, round(8 * disk["disk_read_bytes_per_second"] / disk["segments_bytes_per_second"]))
    with machine.broker() as broker:
        figures.add("catch-up read size", broker.bench("produce", *FILL, "--duration", f"{seconds}s")["payload_bytes"] / 1e9, "GB")
        limits = machine.limits("2k")
        for name, key in (("", "synced_record"), (", with concurrent reads", "beside_reads")):
            for quantile in ("p50", "p99"):
                figures.add(f"limits: baseline latency at 2,000/s{name}: {quantile}", limits[f"{key}_{quantile}_ns"] / 1e6, "ms")
        figures.add("limits: throughput of the concurrent reads", limits["reads_beside_bytes_per_second"] / 1e9, "GB/s")
        figures.latency("produce at 2,000/s with a tailing consumer", broker.bench("produce", *PACED))
        beside_read(broker, figures, "produce during a catch-up read", limits)
