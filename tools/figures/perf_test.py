"""Kafka's own performance tools with their default client settings, against one node and three."""

import argparse
import os
import re
import secrets
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from batches import warm_up
from kafka import Kafka, free_ports, voters
from machine import Machine, Served

RECORD_BYTES = 1024
PARTITIONS = 24
# The unthrottled run takes this long at the rate of the warm-up, so it outlasts Linux's writeback delay of 30 s.
UNTHROTTLED_SECONDS = 35
# By number of nodes: records/s that leave Kafka idle CPU time.
PACED_RATES = {1: 20_000, 3: 5_000}
PACED_WARMUP_SECONDS, PACED_SECONDS = 8, 10
PRODUCER_SUMMARY = re.compile(r"([\d.]+) records/sec .* (\d+) ms 50th, \d+ ms 95th, (\d+) ms 99th")

StartNode = Callable[[int, list[int]], Served]


@contextmanager
def cluster(start: StartNode, size: int) -> Iterator[list[Served]]:
    """Starts the nodes in parallel: none becomes ready without a majority."""
    ports = free_ports(size)
    with ThreadPoolExecutor(size) as pool:
        starts = [pool.submit(start, node, ports) for node in range(1, size + 1)]
    with ExitStack() as stack:
        for started in starts:
            if started.exception() is None:
                stack.enter_context(started.result())
                # A graceful shutdown would wait for the quorum, which the last nodes no longer have.
                stack.callback(started.result().process.kill)
        yield [started.result() for started in starts]


def start_broker(machine: Machine, secret_file: str, node: int, ports: list[int]) -> Served:
    settings = [f"controller_quorum_voters={voters(ports)}", f"cluster_secret_file={secret_file}", f"default_replication_factor={len(ports)}", "min.insync.replicas=2"]
    clustered = [part for setting in settings for part in ("--set", setting)] if len(ports) > 1 else []
    broker: Served = machine.broker("--node-id", str(node), *clustered)
    return broker


def cpu_seconds(nodes: Sequence[Served]) -> float:
    ticks = 0
    for node in nodes:
        with open(f"/proc/{node.process.pid}/stat") as stat:
            ticks += sum(map(int, stat.read().rsplit(")", 1)[1].split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


def run_tool(machine: Machine, jars: str, nodes: Sequence[Served], tool: str, *arguments: str) -> tuple[str, float]:
    """Returns the tool's output, and the brokers' CPU time in seconds."""
    java = ["taskset", "--cpu-list", machine.client_cores, "java", "-Xmx512M", "-cp", os.path.join(jars, "*")]
    before = cpu_seconds(nodes)
    command = [*java, f"org.apache.kafka.tools.{tool}", "--bootstrap-server", nodes[0].bootstrap, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{tool}: exit status {done.returncode}: {done.stdout[-1000:]} {done.stderr[-1000:]}")
    return done.stdout, cpu_seconds(nodes) - before


def measure(machine: Machine, figures: Any, jars: str, nodes: Sequence[Served], name: str) -> None:
    tool = partial(run_tool, machine, jars, nodes)
    records, paced_rate = round(warm_up(nodes) * UNTHROTTLED_SECONDS), PACED_RATES[len(nodes)]
    gigabytes = records * RECORD_BYTES / 1e9
    produce = ["ProducerPerformance", "--topic", "perf", "--record-size", str(RECORD_BYTES)]
    tool("TopicCommand", "--create", "--topic", "perf", "--partitions", str(PARTITIONS))

    output, cpu = tool(*produce, "--num-records", str(records), "--throughput", "-1")
    rate, _, p99 = PRODUCER_SUMMARY.findall(output)[-1]
    figures.add(f"{name}: produce", float(rate) * RECORD_BYTES / 1e6, "MB/s")
    figures.add(f"{name}: produce, duration", records / float(rate), "s")
    figures.add(f"{name}: produce, p99", float(p99), "ms")
    figures.add(f"{name}: produce, broker CPU time", cpu / gigabytes, "s/GB")

    output, cpu = tool("ConsumerPerformance", "--topic", "perf", "--num-records", str(records))
    header, values = (line.split(", ") for line in output.splitlines()[-2:])
    consumed = dict(zip(header, values, strict=True))
    if int(consumed["data.consumed.in.nMsg"]) != records:
        raise RuntimeError(f"{name}: {records} records were produced, but the consumer reports: {output}")
    figures.add(f"{name}: consume", float(consumed["fetch.nMsg.sec"]) * RECORD_BYTES / 1e6, "MB/s")
    figures.add(f"{name}: consume, broker CPU time", cpu / gigabytes, "s/GB")

    warmup = paced_rate * PACED_WARMUP_SECONDS
    output, _ = tool(*produce, "--num-records", str(warmup + paced_rate * PACED_SECONDS), "--warmup-records", str(warmup), "--throughput", str(paced_rate))
    _, p50, p99 = PRODUCER_SUMMARY.findall(output)[-1]
    figures.add(f"{name}: produce at {paced_rate:,}/s, p50", float(p50), "ms")
    figures.add(f"{name}: produce at {paced_rate:,}/s, p99", float(p99), "ms")


def perf_test(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """kafka-producer-perf-test and kafka-consumer-perf-test against this broker and Apache Kafka, on one node and on three with replication factor 3."""
    with tempfile.NamedTemporaryFile("w", dir=machine.folder) as secret:
        secret.write(secrets.token_hex(32))
        secret.flush()
        systems: dict[str, StartNode] = {
            "this broker": partial(start_broker, machine, secret.name),
            "Apache Kafka": partial(Kafka, machine, options.kafka_jars, None),
        }
        for size in PACED_RATES:
            for system, start in systems.items():
                with cluster(start, size) as nodes:
                    measure(machine, figures, options.perf_test_jars, nodes, f"perf-test, nodes: {size}, {system}")
