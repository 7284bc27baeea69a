"""Costs that grow with the number of shards. The shards share the broker's cores, so compare counts and CPU time."""

import argparse
import statistics
from typing import Any

from machine import Broker, Machine, finished, start

TOPIC_PARTITIONS = 10_000


def broker_with(machine: Machine, shards: int, memory: str | None = "2G") -> Broker:
    limit = ["--memory", memory] if memory else []
    broker: Broker = machine.broker(*limit, "--set", f"shards={shards}", "--set", "journal_file_bytes=16M")
    return broker


def resident_bytes(broker: Broker) -> int:
    with open(f"/proc/{broker.process.pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmHWM"))


def lagging_consumer(machine: Machine, figures: Any, shards: int) -> None:
    with broker_with(machine, shards) as broker:
        broker.bench("produce", "--rate", "100k", "--size", "1KiB", "--batch-bytes", "16KiB", "--linger-ms", "5", "--partitions", "32", "--duration", "4s", "--warmup", "0s")
        broker.restart()
        read = broker.bench("consume", "--from", "beginning", "--fetch-max-bytes", "8000000")
        metrics = broker.metrics()
        figures.add(f"lagging consumer, shards: {shards}: disk reads per byte delivered", metrics["broker_cold_read_bytes_total"] / metrics["broker_log_bytes"], "")
        figures.throughput(f"lagging consumer, shards: {shards}", read)
        produce_during_catch_up(broker, figures, shards)


def produce_during_catch_up(broker: Broker, figures: Any, shards: int) -> None:
    """One shard commits while all of them read from the disk."""
    paced = ["--topic", "paced", "--partitions", "1", "--rate", "1k", "--size", "1KiB", "--linger-ms", "0", "--duration", "6s", "--warmup", "1s"]
    producer = start(broker.command("produce", *paced))
    rates = []
    while producer.poll() is None:
        rates.append(finished(broker.bench_aside("consume", "--from", "beginning", "--no-verify"))["payload_bytes_per_second"])
    figures.latency(f"produce during a catch-up read, shards: {shards}", finished(producer))
    figures.add(f"catch-up read during produce, shards: {shards}", statistics.median(rates) / 1e9, "GB/s")


def cpu_per_record(machine: Machine, figures: Any, shards: int, producers: int, partitions: int) -> float:
    """10,000 records/s per shard. Each producer has a topic of its own, and a request has a batch for each partition. Microseconds."""
    name = f"shards: {shards}, producers: {producers}, partitions per request: {partitions}"
    rate, seconds, warmup = 10_000 * shards, 8, 3
    with broker_with(machine, shards) as broker:
        load = ["--rate", str(rate // producers), "--size", "100", "--linger-ms", "5", "--partitions", str(partitions), "--duration", f"{seconds}s", "--warmup", f"{warmup}s"]
        running = [start(broker.command("produce", "--topic", f"t{index}", *load)) for index in range(producers)]
        # Each producer reports the CPU time of the whole broker.
        cost = statistics.mean(float(finished(producer)["cpu"]["broker"]["ns_per_record"]) for producer in running) / producers / 1e3
        figures.add(f"{name}: records per commit", rate * (seconds + warmup) / broker.metrics()["broker_journal_commit_time_ms_count"], "")
    figures.add(f"{name}: CPU time per record", cost, "µs")
    return cost


def busy_partitions(machine: Machine, figures: Any, shards: int) -> None:
    """The run outlasts the 30 s after which the flusher writes every partition."""
    with machine.broker("--memory", "2G", "--set", f"shards={shards}") as broker:
        result = broker.bench("produce", "--partitions", str(TOPIC_PARTITIONS), "--size", "1KiB", "--rate", "20k", "--duration", "35s", "--warmup", "0s")
        figures.latency(f"10,000 partitions, 20,000/s, shards: {shards}", result)


def many_partitions(machine: Machine, figures: Any) -> None:
    with broker_with(machine, 8, memory=None) as broker:
        start_seconds = {}
        for topic in range(1, 11):
            broker.ask("topics", {"name": f"t{topic}", "partitions": TOPIC_PARTITIONS})
            if topic in (1, 10):
                name = f"{topic * TOPIC_PARTITIONS:,} empty partitions on 8 shards"
                figures.add(f"{name}: peak resident memory", resident_bytes(broker) / 1e6, "MB")
                start_seconds[topic] = broker.restart()
                figures.add(f"{name}: start time", start_seconds[topic], "s")
        figures.add("start time of 100,000 partitions relative to 10,000", start_seconds[10] / start_seconds[1], "")


def shards(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Disk reads of a lagging consumer, CPU time per record, and the cost of 100,000 partitions, with 1 to 8 shards."""
    for count in (1, 2, 8):
        lagging_consumer(machine, figures, count)
    for partitions in (1, 32):
        one, eight = (cpu_per_record(machine, figures, count, count, partitions) for count in (1, 8))
        figures.add(f"CPU time per record, partitions per request: {partitions}, 8 shards relative to 1", eight / one, "")
    # What each of the 8 shards receives from requests for 32 partitions, without the mesh.
    cpu_per_record(machine, figures, shards=1, producers=8, partitions=4)
    many_partitions(machine, figures)
    for count in (1, 8):
        busy_partitions(machine, figures, count)
