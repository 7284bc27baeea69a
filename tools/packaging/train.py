"""Run the loads that train profile-guided optimization: on one node, over TLS, and on a cluster."""

import argparse
import os
import secrets
import tempfile
from functools import partial

from batches import DEFAULT_BATCHES
from certificates import Certificates
from machine import Broker, Machine
from perf_test import cluster, start_broker
from small import ONE_RECORD

TIMED = ["--duration", "2s", "--warmup", "0s"]
# By topic. The rates limit the data to about 1 GB.
PRODUCERS = {
    "default": ["--rate", "40k", *DEFAULT_BATCHES],
    "small": ["--rate", "300k"],
    "single": ["--rate", "10k", "--producers", "64", "--consumers", "1", *ONE_RECORD],
    "large": ["--rate", "40k", "--size", "1KiB", "--batch-bytes", "512KiB", "--linger-ms", "20", "--partitions", "1"],
    "lz4": ["--rate", "100k", "--compression", "lz4", "--keys", "10000", "--partitions", "100"],
    "zstd": ["--rate", "100k", "--compression", "zstd"],
    "transactions": ["--rate", "max", "--transactional", "--producers", "20", "--abort-percent", "10", "--consumers", "1"],
}


def produce(broker: Broker, topics: list[str]) -> None:
    for topic in topics:
        broker.bench("produce", "--topic", topic, *PRODUCERS[topic], *TIMED, "--drain", "120s")


def train(machine: Machine) -> None:
    with machine.broker() as broker:
        produce(broker, list(PRODUCERS))
        broker.bench("commits", "--members", "64", "--topic", "commits", *TIMED)
        # The restart empties the cache.
        broker.restart()
        for topic in ("default", "single", "large"):
            broker.bench("consume", "--topic", topic, "--from", "beginning")
        broker.bench("consume", "--topic", "small", "--from", "beginning", "--share", "--consumers", "4")
    with machine.broker(certificates=Certificates(f"{machine.folder}/certificates")) as broker:
        produce(broker, ["default", "single"])
    with tempfile.NamedTemporaryFile("w", dir=machine.folder) as secret:
        print(secrets.token_hex(32), file=secret, flush=True)
        with cluster(partial(start_broker, machine, secret.name), 3) as nodes:
            produce(nodes[0], ["default", "single", "transactions"])
            # A node writes its profile only if it exits normally, and the others are killed.
            nodes[0].process.terminate()
            nodes[0].process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", help="directory with the instrumented broker and bench; it also holds the temporary data")
    binaries = parser.parse_args().bin
    cores = [str(core) for core in sorted(os.sched_getaffinity(0))]
    # Two shards, so that requests cross the mesh.
    machine = Machine(binaries, binaries, ",".join(cores[:2]), cores[-1])
    try:
        train(machine)
    finally:
        machine.remove()


if __name__ == "__main__":
    main()
