"""A producer with a tailing consumer, beside a catch-up read."""

import argparse
import os
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

from machine import Broker, Machine, finished, mean_commit_ms, start

PACED = ["--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--topic", "tail", "--partitions", "1", "--producers", "1", "--consumers", "1", "--duration", "5s", "--warmup", "1s"]
FILL = ["--topic", "scan", "--rate", "max", "--size", "1KiB", "--batch-bytes", "256KiB", "--partitions", "8", "--connections", "4", "--warmup", "0s"]
SCAN = ["--topic", "scan", "--from", "beginning"]
POLL_SECONDS = 0.002
BURST_SECONDS = 0.03
BYTES_OUT = "kafka_server_brokertopicmetrics_bytesout_total"


def steal_seconds() -> float:
    """For how long the hypervisor has withheld the CPUs."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def limit_rate(broker: Broker, reader: subprocess.Popen[str], producer: subprocess.Popen[str], bytes_per_second: float) -> None:
    """Suspends the reader whenever the broker has read more from disk, until the producer ends. A quota would allow bursts of seconds."""

    def read_bytes() -> int:
        return int(Path(f"/proc/{broker.process.pid}/io").read_text().partition("read_bytes:")[2].split()[0])

    allowed, last = float(read_bytes()), time.monotonic()
    try:
        while producer.poll() is None:
            time.sleep(POLL_SECONDS)
            now, read = time.monotonic(), read_bytes()
            allowed, last = min(allowed + bytes_per_second * (now - last), read + bytes_per_second * BURST_SECONDS), now
            reader.send_signal(signal.SIGSTOP if read > allowed else signal.SIGCONT)
    finally:
        reader.send_signal(signal.SIGCONT)


def beside_read(broker: Broker, figures: Any, name: str, limits: dict[str, Any], is_limited: bool) -> None:
    baseline_rate, reader = limits["reads_beside_bytes_per_second"], broker.bench_aside("consume", *SCAN)
    try:
        time.sleep(0.5)
        before, steal, began = broker.metrics(), steal_seconds(), time.monotonic()
        producer = start(broker.command("produce", *PACED))
        if is_limited:
            limit_rate(broker, reader, producer, baseline_rate)
        result = finished(producer)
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
        beside_read(broker, figures, "produce during a catch-up read at the baseline's rate", limits, is_limited=True)
        beside_read(broker, figures, "produce during a catch-up read at full speed", limits, is_limited=False)
