"""Produce latency while the broker copies the produced records to segments and to a bucket, or compacts another topic."""

import argparse
import time
from typing import Any

from machine import Machine, settle

from tiering import bucket, flags

PACED = ["--rate", "10k", "--size", "1KiB", "--linger-ms", "0"]
FILL = ["--topic", "keyed", "--rate", "100k", "--size", "1KiB", "--batch-bytes", "64KiB", "--keys", "400000", "--duration", "8s", "--warmup", "0s"]
CLEANER_START_SECONDS = 30


def add_latency(figures: Any, name: str, result: Any) -> None:
    figures.latency(name, result)
    figures.add(f"{name}: p99 of the best second", min(point["p99_ns"] for point in result["points"] if not point["warmup"]) / 1e6, "ms")


def during_compaction(machine: Machine, figures: Any) -> None:
    paced = ["--topic", "paced", "--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--partitions", "1", "--duration", "3s", "--warmup", "0s"]
    with machine.broker("--set", "log_cleaner_backoff_ms=100") as broker:
        broker.ask("topics", {"name": "keyed", "partitions": 1, "configs": {"segment.bytes": 64 << 20}})
        broker.bench("produce", *FILL)
        broker.wait_until_drained()
        broker.restart()
        settle()
        figures.latency("produce at 2,000/s before a compaction", broker.bench("produce", *paced))
        broker.ask("topics/keyed/configs", {"cleanup.policy": "compact"})
        deadline = time.monotonic() + CLEANER_START_SECONDS
        while not broker.metrics()["kafka_log_logcleanermanager_max_dirty_percent"]:
            if time.monotonic() > deadline:
                raise RuntimeError("the compaction did not start")
            time.sleep(0.05)
        result = broker.bench("produce", *paced)
        if broker.metrics()["broker_cleaner_runs_total"]:
            raise RuntimeError("the compaction finished before the producer")
        figures.latency("produce at 2,000/s during a compaction", result)


def flushes(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency of 1 KiB records at 10,000/s with flushes: alone, with uploads every 2 s, and on two shards. Then at 2,000/s during a compaction."""
    # In memory, because a real bucket does not share the broker's disk.
    with bucket("/dev/shm") as folder:
        tiered = flags(f"remote_url=file://{folder}", "remote_tier_all_topics=true", "remote_upload_delay_max_ms=2000")
        # Shards take turns with rounds of 64 or more partitions, which are not paced.
        for name, arguments, partitions in (("flushes", [], 4), ("flushes and uploads", tiered, 4), ("flushes of 256 partitions on two shards", flags("shards=2"), 256)):
            with machine.broker(*arguments) as broker:
                result = broker.bench("produce", *PACED, "--partitions", str(partitions), "--warmup", "2s", "--duration", "14s")
                if arguments is tiered and not broker.metrics()["broker_remote_uploaded_bytes_total"]:
                    raise RuntimeError("nothing was uploaded during the measurement")
            add_latency(figures, f"produce at 10,000/s with {name}", result)
    during_compaction(machine, figures)
