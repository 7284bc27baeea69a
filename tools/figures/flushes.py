"""Produce latency while the broker copies the produced records to segments and to a bucket."""

import argparse
from typing import Any

from machine import Machine

from tiering import bucket, flags

PACED = ["--rate", "10k", "--size", "1KiB", "--linger-ms", "0", "--partitions", "4", "--warmup", "2s", "--duration", "14s"]


def flushes(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency of 1 KiB records at 10,000/s, which are flushed about every 3 s, without and with uploads every 2 s."""
    # In memory, because a real bucket does not share the broker's disk.
    with bucket("/dev/shm") as folder:
        tiered = flags(f"remote_url=file://{folder}", "remote_tier_all_topics=true", "remote_upload_delay_max_ms=2000")
        for name, arguments in (("produce at 10,000/s with flushes", []), ("produce at 10,000/s with flushes and uploads", tiered)):
            with machine.broker(*arguments) as broker:
                result = broker.bench("produce", *PACED)
                if arguments and not broker.metrics()["broker_remote_uploaded_bytes_total"]:
                    raise RuntimeError("nothing was uploaded during the measurement")
            figures.latency(name, result)
            figures.add(f"{name}: p99 of the best second", min(point["p99_ns"] for point in result["points"] if not point["warmup"]) / 1e6, "ms")
