"""Produce latency while the broker creates the files of new partitions."""

import argparse
import statistics
from pathlib import Path
from typing import Any

from machine import Machine

PACED = ["--rate", "1k", "--size", "1KiB", "--linger-ms", "0", "--warmup", "2s", "--duration", "45s"]


def creation(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency of 1 KiB records at 1,000/s on one and on 1,000 new partitions, while their files are created."""
    for partitions in (1, 1000):
        with machine.broker() as broker:
            result = broker.bench("produce", *PACED, "--partitions", str(partitions))
            created = len(list(Path(broker.folder).glob("data/topics/*/*.log")))
        name, seconds = f"new partitions: {partitions}", [point["p99_ns"] / 1e6 for point in result["points"] if not point["warmup"]]
        figures.add(f"{name}: with files at the end", created, "")
        figures.latency(name, result)
        figures.add(f"{name}: p99 of the median second", statistics.median(seconds), "ms")
        figures.add(f"{name}: p99 of the worst second", max(seconds), "ms")
