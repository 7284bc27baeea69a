"""Produce latency on a node that repairs damaged segments of another topic."""

import argparse
import os
import secrets
import statistics
import subprocess
import time
from pathlib import Path
from typing import Any

from kafka import free_ports, voters
from machine import Broker, Machine, settle

PACED = ["--topic", "paced", "--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--producers", "1", "--duration", "1s", "--warmup", "0s"]
FILL = ["--topic", "damaged", "--rate", "100k", "--size", "1KiB", "--batch-bytes", "256KiB", "--linger-ms", "10", "--duration", "4s", "--warmup", "0s"]
REPAIRED = "broker_log_repaired_segments_total"
IDLE_RUNS, REPAIR_SECONDS_MAX = 3, 60


def node_pair(machine: Machine) -> tuple[list[str], list[str]]:
    """The arguments of nodes 1 and 2 of a cluster."""
    secret = Path(machine.folder, "cluster.secret")
    secret.write_text(secrets.token_hex(32))
    common = ["--set", f"controller_quorum_voters={voters(free_ports(1))}", "--set", f"cluster_secret_file={secret}"]
    # Node 1 is the only voter, so that the quorum survives the other node's restart.
    broker_only = ["--node-id", "2", "--set", "process_roles=broker", "--set", "cluster_listen=127.0.0.1:0"]
    return common, [*common, *broker_only]


def measure_repair(node: Broker, segments: int) -> tuple[list[dict[str, int]], float]:
    """Produces until the repair ends. Returns the latencies of the runs that it outlasted, and the segments repaired per second during them."""
    latencies: list[dict[str, int]] = []
    first, began, rate = node.metrics()[REPAIRED], time.monotonic(), 0.0
    while time.monotonic() < began + REPAIR_SECONDS_MAX:
        latency, repaired = node.bench("produce", *PACED)["latency"], node.metrics()[REPAIRED]
        if repaired >= segments:
            if not rate:
                raise RuntimeError(f"no repair was running during the measurement: {first:.0f} of {segments} segments were repaired before it, and the rest within one run")
            return latencies, rate
        if repaired > first:
            latencies.append(latency)
            rate = (repaired - first) / (time.monotonic() - began)
    raise RuntimeError(f"the repair is stalled or not running: {repaired:.0f} of {segments} segments were repaired after {REPAIR_SECONDS_MAX} s")


def repair(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Latency of a producer at 2,000/s before, during and after the repair of 400 MB on its node, as medians of runs of 1 s."""
    first, second = node_pair(machine)
    with machine.broker(*first, cores=machine.client_cores) as peer, machine.broker(*second) as node:
        brokerctl = [os.path.join(machine.bin_dir, "brokerctl"), "--bootstrap", peer.bootstrap]
        for topic, replicas in (("damaged", "1,2"), ("paced", "2")):
            peer.ask("topics", {"name": topic, "partitions": 1, "configs": {"segment.bytes": 32 << 20}})
            subprocess.run([*brokerctl, "partition", "move", topic, "--to", replicas], check=True, stdout=subprocess.DEVNULL)
        # Precedes the fill, whose background writes would be measured too.
        before = [node.bench("produce", *PACED)["latency"] for _ in range(IDLE_RUNS)]
        peer.bench("produce", *FILL)
        for broker in (peer, node):
            broker.wait_until_drained()
        node.process.terminate()
        node.process.wait()
        # Startup detects a short file at once. Only its last batch comes from the peer, which shares the disk and the client's core.
        sizes = {path: path.stat().st_size for path in sorted(Path(node.folder).glob("data/topics/damaged-0/*.log"))[:-1]}
        for path, size in sizes.items():
            os.truncate(path, size - 1)
        node.launch()
        during, segments_per_second = measure_repair(node, len(sizes))
        settle()
        after = [node.bench("produce", *PACED)["latency"] for _ in range(IDLE_RUNS)]
    figures.add("repair: runs of 1 s during it", len(during), "")
    figures.add("repair rate during the measurement", segments_per_second * statistics.mean(sizes.values()) / 1e6, "MB/s")
    for quantile in ("p50", "p99"):
        ms = [statistics.median(run[f"{quantile}_ns"] for run in runs) / 1e6 for runs in (before, during, after, before + after)]
        for phase, value in zip(("before", "during", "after"), ms[:3], strict=True):
            figures.add(f"produce at 2,000/s {phase} a repair: {quantile}", value, "ms")
        figures.add(f"produce during a repair: {quantile} relative to no repair", ms[1] / ms[3], "")
