"""Tiered storage: what it costs producers and consumers, and whether anything grows with the history."""

import argparse
import contextlib
import json
import os
import secrets
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from kafka import Kafka, free_ports
from machine import Broker, Machine, Served, finished
from slow_bucket import SlowBucket

TIERED = ["remote.storage.enable=true"]
EVICTED = [*TIERED, "local.retention.ms=1000", "segment.bytes=134217728"]
PROMPT = "log_retention_check_interval_ms=500"
RECORDS = ["--size", "1000", "--batch-bytes", "256KiB", "--linger-ms", "20", "--warmup", "0s", "--drain", "120s"]
HISTORY_MB, MEMORY_MIB, READERS = 2000, 256, 100
KAFKA_PROPERTIES = """remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
remote.log.manager.task.interval.ms=500
log.retention.check.interval.ms=500
log.initial.task.delay.ms=500
"""


def flags(*settings: str) -> list[str]:
    return [word for setting in settings for word in ("--set", setting)]


def ctl(served: Served, *words: str) -> str:
    return subprocess.run([os.path.join(served.machine.bin_dir, "brokerctl"), "-b", served.bootstrap, *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def create(served: Served, topic: str, partitions: int, configs: list[str]) -> None:
    ctl(served, "topic", "create", topic, "--partitions", str(partitions), "--replication-factor", "1", *(f"--config={config}" for config in configs))


def wait(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        if time.monotonic() > deadline:
            raise RuntimeError("tiered storage makes no progress")
        time.sleep(0.2)


def fill(served: Served, topic: str, megabytes: int, partitions: int = 1, configs: list[str] = EVICTED) -> None:
    create(served, topic, partitions, configs)
    served.bench("produce", *RECORDS, "--topic", topic, "--rate", str(min(200, megabytes) * 1000), "--duration", f"{max(1, megabytes // 200)}s")
    if configs:
        wait(lambda: not any(log["bytes"] for log in json.loads(ctl(served, "--json", "topic", "describe", topic))["partitions"]))


def scan(served: Served, topic: str, *options: str) -> tuple[float, float]:
    """MB per second, and the broker's CPU seconds per GB."""
    result = served.bench("consume", "--topic", topic, "--from", "beginning", *options)
    return result["records_per_second"] / 1e3, (result["cpu"]["broker"]["user_seconds"] + result["cpu"]["broker"]["system_seconds"]) / (result["records"] / 1e6)


@contextlib.contextmanager
def bucket(parent: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="bucket.", dir=parent) as folder:
        yield Path(folder).absolute()


def start(machine: Machine, folder: Path, *settings: str) -> Broker:
    return machine.broker(*flags(f"remote_url=file://{folder}", PROMPT, *settings))


def compare(figures: Any, name: str, unit: str, values: dict[str, float]) -> None:
    """Each value, and its ratio to the first."""
    base, *others = values
    for case, value in values.items():
        figures.add(f"tiering, {name}: {case}", value, unit)
    for case in others:
        figures.add(f"tiering, {name}: {case} relative to {base}", values[case] / values[base], "")


def producers(machine: Machine, figures: Any) -> None:
    latency: dict[str, list[float]] = {}
    rate: dict[str, list[float]] = {}
    # The differences are smaller than the noise of one run.
    for _ in range(3):
        # In memory, because a real bucket does not share the broker's disk.
        with bucket("/dev/shm") as folder:
            url, often = f"remote_url=file://{folder}", ["remote_tier_all_topics=true", "remote_upload_delay_max_ms=2000"]
            load = ["produce", "--partitions", "4", "--warmup", "1s", "--duration", "6s"]
            for case, settings in {"untiered": [], "uploading": [url, *often], "outage": [*SlowBucket(folder).settings, *often]}.items():
                with machine.broker(*flags(*settings)) as broker:
                    latency.setdefault(case, []).append(broker.bench(*load, "--size", "1000", "--rate", "10k")["latency"]["p99_ns"] / 1e6)
            for case, interval in {"no points": 0, "a point every 2 s": 2000}.items():
                with machine.broker(*flags(url, often[0], f"restore_point_interval_ms={interval}")) as broker:
                    rate.setdefault(case, []).append(broker.bench(*load, "--transactional", "--producers", "4", "--rate", "max")["records_per_second"] / 10)
    for name, unit, runs in (("produce p99 at 10 MB/s", "ms", latency), ("transactions", "/s", rate)):
        compare(figures, name, unit, {case: statistics.median(values) for case, values in runs.items()})


def tail_beside_scan(broker: Broker, topic: str) -> float:
    stop = threading.Event()

    def scan_again() -> None:
        while not stop.is_set():
            finished(broker.bench_aside("consume", "--topic", topic, "--from", "beginning", "--no-verify"))

    scanning = threading.Thread(target=scan_again)
    scanning.start()
    result = broker.bench("produce", "--topic", "tail", "--rate", "1k", "--partitions", "1", "--consumers", "1", "--duration", "5s", "--warmup", "1s")
    stop.set()
    scanning.join()
    return float(result["end_to_end"]["latency"]["p99_ns"] / 1e6)


def readers(machine: Machine, figures: Any, kafka_jars: str | None) -> None:
    scans = {}
    if kafka_jars:
        with bucket(machine.folder) as folder, Kafka(machine, kafka_jars, more=f"{KAFKA_PROPERTIES}rsm.config.dir={folder}\n") as kafka:
            fill(kafka, "remote", HISTORY_MB)
            # The first scans warm up the JVM and the page cache.
            scans["Apache Kafka"] = [scan(kafka, "remote", "--no-verify") for _ in range(3)][-1]
    with bucket(machine.folder) as folder, start(machine, folder, "memory=1G") as broker:
        fill(broker, "remote", HISTORY_MB)
        scan(broker, "remote")
        metrics = broker.metrics()
        figures.add("tiering, bytes downloaded per byte of a scan", metrics["broker_remote_downloaded_bytes_total"] / metrics["broker_remote_log_bytes"], "")
        scans["this broker"] = scan(broker, "remote", "--no-verify")
        fill(broker, "local", HISTORY_MB, configs=[])
        compare(figures, "end-to-end p99 beside a scan", "ms", {topic: tail_beside_scan(broker, topic) for topic in ("local", "remote")})
        slow = SlowBucket(folder)
        broker.arguments[broker.arguments.index(f"remote_url=file://{folder}")] = slow.settings[0]
        broker.arguments += flags(*slow.settings[1:])
        broker.restart()
        for latency_ms in (50, 100):
            slow.latency_ms = latency_ms
            rate = statistics.median(scan(broker, "remote", "--no-verify")[0] for _ in range(3))
            compare(figures, f"scan at {latency_ms} ms per GET", "MB/s", {"bare GETs": slow.bare_bytes_per_second() / 1e6, "one consumer": rate})
    compare(figures, "scan of a directory", "MB/s", {server: rate for server, (rate, _) in scans.items()})
    compare(figures, "CPU time of that scan", "s/GB", {server: cpu for server, (_, cpu) in scans.items()})


def objects_per_point(machine: Machine, partitions: int) -> float:
    with bucket(machine.folder) as folder, start(machine, folder, "restore_point_interval_ms=2000") as broker:
        create(broker, "bench", partitions, TIERED)
        wait(lambda: any(folder.glob("points/*/*complete")))
        broker.bench("produce", "--rate", "5k", "--duration", "6s")
        sequences = {int(point.name.split("-")[1]) for point in folder.glob("points/*/*complete")}
        return 1 + sum(int(pack.name.split("-")[1], 16) in sequences for pack in folder.glob("packs/*/*")) / len(sequences)


def seconds(served: Served, topic: str, *words: str) -> float:
    """Until the command has ended and the topic can be read."""
    begun = time.monotonic()
    ctl(served, *words)
    ctl(served, "consume", topic, "--count", "1", "--format", "%o")
    return time.monotonic() - begun


def operations(machine: Machine, megabytes: int) -> dict[str, float]:
    with bucket(machine.folder) as folder:
        (voter, other), secret = free_ports(2), folder / "secret"
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(32))
        cluster = [f"controller_quorum_voters=1@127.0.0.1:{voter}", f"cluster_secret_file={secret}", "restore_point_interval_ms=1000"]
        with start(machine, folder, *cluster, "node_id=1") as first:
            fill(first, "history", megabytes)
            taken = {"clone": statistics.median(seconds(first, name, "topic", "clone", "history", name) for name in "abcde")}
            with start(machine, folder, *cluster, "node_id=2", "process_roles=broker", f"cluster_listen=127.0.0.1:{other}"):
                taken["new replica"] = seconds(first, "history", "partition", "move", "history", "--to", "1,2")
        with start(machine, folder) as restored:
            return taken | {"restore": seconds(restored, "history", "cluster", "restore", f"file://{folder}", "--force")}


def peak_memory(machine: Machine, megabytes: int) -> float:
    with bucket(machine.folder) as folder, start(machine, folder, f"memory={MEMORY_MIB}MiB") as broker:
        fill(broker, "history", megabytes, READERS)
        scan(broker, "history", "--consumers", str(READERS))
        return int(Path(f"/proc/{broker.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def tiering(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Tiered storage: produce latency, scans (beside Apache Kafka with --kafka-jars), restore points, restores, clones and memory."""
    producers(machine, figures)
    readers(machine, figures, options.kafka_jars)
    compare(figures, "objects per restore point", "", {f"{count} partitions": objects_per_point(machine, count) for count in (10, 10_000)})
    taken = {f"{megabytes} MB": operations(machine, megabytes) for megabytes in (HISTORY_MB // 100, HISTORY_MB)}
    for name in ("new replica", "restore", "clone"):
        compare(figures, name, "s", {history: times[name] for history, times in taken.items()})
    peaks = {f"{megabytes} MB": peak_memory(machine, megabytes) for megabytes in (HISTORY_MB // 10, HISTORY_MB)}
    compare(figures, f"peak RSS with {READERS} readers", "MiB", {"the setting": MEMORY_MIB, **peaks})
