"""The fallback I/O backends beside io_uring with direct I/O."""

import argparse
from contextlib import ExitStack
from typing import Any

from machine import Machine

BACKENDS = [("io_uring", "direct"), ("epoll", "direct"), ("epoll", "buffered")]
PRODUCE = ["produce", "--duration", "3s", "--warmup", "1s"]
FULL_LOAD = [*PRODUCE, "--rate", "max", "--size", "1KiB", "--linger-ms", "5", "--partitions", "24", "--idempotent"]
WORKLOADS = {
    "produce, 900 KiB batches": [*FULL_LOAD, "--batch-bytes", "900KiB", "--topic", "large"],
    "produce, 16 KiB batches": [*FULL_LOAD, "--batch-bytes", "16KiB", "--topic", "default"],
    "produce, single records, 64 connections": [*PRODUCE, "--rate", "max", "--size", "900", "--batch-bytes", "1KiB", "--linger-ms", "0", "--producers", "64", "--topic", "single"],
    "fetch of older data": ["consume", "--from", "beginning", "--topic", "large"],
}


def fallback(machine: Machine, figures: Any, _: argparse.Namespace) -> None:
    """Throughput and latency on epoll with direct and with buffered files, relative to io_uring."""
    with ExitStack() as stack:
        # The brokers alternate, because the disk's speed drifts within a minute.
        brokers = {
            f"{loop}, {files}": stack.enter_context(machine.broker("--memory", "512M", "--set", f"io_backend={loop}", "--set", f"file_io={files}"))
            for loop, files in BACKENDS
        }
        for backend, broker in brokers.items():
            result = broker.bench(*PRODUCE, "--rate", "1k", "--size", "1KiB", "--linger-ms", "0", "--partitions", "1")
            figures.add(f"1 KiB at 1,000/s, {backend}: p50", result["latency"]["p50_ns"] / 1e6, "ms")
        for workload, command in WORKLOADS.items():
            results = {backend: broker.bench(*command) for backend, broker in brokers.items()}
            for backend, result in results.items():
                figures.throughput(f"{workload}, {backend}", result)
                if backend.startswith("epoll"):
                    ratio = result["payload_bytes_per_second"] / results["io_uring, direct"]["payload_bytes_per_second"]
                    figures.add(f"{workload}, {backend}, relative to io_uring", ratio, "")
