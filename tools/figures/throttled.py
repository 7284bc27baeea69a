"""Default producers on a volume whose bandwidth is the limit."""

import argparse
import os
import subprocess
import tempfile
import time
from typing import Any

from machine import Broker, Machine
from repair import node_pair
from volume import Volume, throttled_volume

DEFAULT_PRODUCER = ["--size", "1KiB", "--linger-ms", "5", "--idempotent", "--batch-bytes", "16KiB"]
LOADS = {
    "one producer": ["--partitions", "24"],
    "200 keyed partitions": ["--partitions", "200", "--keys", "100000", "--producers", "8"],
}
BUFFERED_BYTES = 768 << 20


def buffered_rate(volume: Volume, files: int) -> float:
    """Bytes per second of Kafka's way: buffered appends of 16 KiB, with an fsync at the end."""
    batch, began = os.urandom(16 << 10), time.monotonic()
    with tempfile.TemporaryDirectory(dir=volume.directory) as folder:
        descriptors = [os.open(os.path.join(folder, str(index)), os.O_CREAT | os.O_WRONLY) for index in range(files)]
        for index in range(BUFFERED_BYTES // len(batch)):
            os.write(descriptors[index % files], batch)
        for descriptor in descriptors:
            os.fsync(descriptor)
            os.close(descriptor)
        return BUFFERED_BYTES / (time.monotonic() - began)


def catch_up_rate(broker: Broker) -> float:
    """The restart empties the cache."""
    broker.restart()
    return float(broker.bench("consume", "--from", "beginning")["payload_bytes_per_second"])


def measure(broker: Broker, volume: Volume, figures: Any, name: str, load: list[str], baseline: float) -> None:
    def produce(rate: str, seconds: int) -> Any:
        return broker.bench("produce", "--rate", rate, *DEFAULT_PRODUCER, *load, "--duration", f"{seconds}s", "--warmup", "0s")

    # The flusher needs some seconds to fall behind.
    produce("max", 8)
    before, result = volume.written_bytes(), produce("max", 6)
    figures.throughput(name, result)
    figures.add(f"{name}, relative to buffered writes", result["payload_bytes_per_second"] / baseline, "")
    figures.add(f"{name}: bytes on disk per byte", (volume.written_bytes() - before) / result["payload_bytes"], "")
    retained, began = catch_up_rate(broker), time.monotonic()
    broker.wait_until_drained()
    figures.add(f"{name}: time until it is drained", time.monotonic() - began, "s")
    figures.add(f"{name}: catch-up read", retained / 1e6, "MB/s")
    figures.add(f"{name}: catch-up read relative to segments", retained / catch_up_rate(broker), "")


def measure_follower(machine: Machine, on_volume: Machine, volume: Volume, figures: Any, baseline: float) -> None:
    """Only the follower is on the volume. With acks=all, it limits the producer."""
    first, second = node_pair(machine)
    with machine.broker(*first, cores=machine.client_cores) as leader, on_volume.broker(*second):
        brokerctl = [os.path.join(machine.bin_dir, "brokerctl"), "--bootstrap", leader.bootstrap]
        leader.ask("topics", {"name": "replicated", "partitions": 24})
        subprocess.run([*brokerctl, "partition", "move", "replicated", "--to", "1,2"], check=True, stdout=subprocess.DEVNULL)
        load = ["--topic", "replicated", "--rate", "max", *DEFAULT_PRODUCER, "--warmup", "0s", "--duration"]
        leader.bench("produce", *load, "8s")
        before, result = volume.written_bytes(), leader.bench("produce", *load, "6s")
        name = "throttled volume of a follower"
        figures.add(f"{name}, relative to buffered writes", result["payload_bytes_per_second"] / baseline, "")
        figures.add(f"{name}: bytes on disk per byte", (volume.written_bytes() - before) / result["payload_bytes"], "")


def throttled(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Throughput, write amplification and catch-up reads on a volume limited to 125 MiB/s and 3,000 IOPS. Needs root."""
    with throttled_volume(machine.folder) as volume:
        baseline = buffered_rate(volume, 24)
        figures.add("throttled volume: buffered writes", baseline / 1e6, "MB/s")
        on_volume = Machine(machine.bin_dir, volume.directory, machine.broker_cores, machine.client_cores)
        for name, load in LOADS.items():
            with on_volume.broker() as broker:
                measure(broker, volume, figures, f"throttled volume, {name}", load, baseline)
        measure_follower(machine, on_volume, volume, figures, baseline)
