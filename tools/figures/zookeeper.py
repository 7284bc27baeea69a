"""This broker and ZooKeeper 3.9 with its defaults, each on one core with an empty folder, under the same load by ZooKeeper's own client."""

import argparse
import glob
import json
import os
import shutil
import subprocess
import tempfile
from typing import Any

from kafka import free_ports
from machine import Broker, Machine, Served, finished, settle, start

# What `zkServer.sh` gives it.
JVM = ["-Xmx1000m"]
LOADS: dict[str, tuple[object, ...]] = {
    "set, 1 client": ("set", 1, 1),
    "set, 50 clients": ("set", 50, 1),
    "set, 50 clients in one thread": ("set-again", 50),
    "create, pipelined": ("create", 1, 500),
    "get, pipelined": ("get", 1, 500),
}
# So long the JVMs compile what they do often.
WARMUP_SECONDS = 8


class ZooKeeper(Served):
    def __init__(self, machine: Machine, jars: str) -> None:
        self.folder = tempfile.mkdtemp(prefix="zookeeper.", dir=machine.folder)
        (port,) = free_ports(1)
        config = os.path.join(self.folder, "zoo.cfg")
        with open(config, "w") as file:
            file.write(f"tickTime=2000\ndataDir={self.folder}\nclientPort={port}\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=*\n")
        command = ["taskset", "--cpu-list", machine.broker_cores, "java", *JVM, "-cp", os.path.join(jars, "*"), "org.apache.zookeeper.server.ZooKeeperServerMain", config]
        self.log = os.path.join(self.folder, "log")
        with open(self.log, "w") as output:
            super().__init__(machine, subprocess.Popen(command, stdout=output, stderr=output), None)
        self.address = f"127.0.0.1:{port}"

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        shutil.rmtree(self.folder, ignore_errors=True)
        settle()


def resident_bytes(served: Served) -> int:
    with open(f"/proc/{served.process.pid}/status") as status:
        return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmRSS"))


class Clients:
    """ZooKeeper's client, on the cores for clients."""

    def __init__(self, machine: Machine, jars: str, classes: str) -> None:
        if not jars or not glob.glob(os.path.join(jars, "zookeeper-3*.jar")):
            raise RuntimeError("ZooKeeper jars not found: use tools/figures/run, which requires java and mvn")
        self.command = ["taskset", "--cpu-list", machine.client_cores, "java", "-Xmx1G", "-XX:+UseSerialGC", "-cp", f"{classes}:{jars}/*", "Znodes"]

    def run(self, address: str, *arguments: object) -> dict[str, Any]:
        return finished(start([*self.command, address, *map(str, arguments)]))


def served_at(served: ZooKeeper | Broker) -> str:
    """Where ZooKeeper's clients connect."""
    if isinstance(served, ZooKeeper):
        return served.address
    with open(os.path.join(served.folder, "ready")) as file:
        return json.load(file)["zookeeper"]


def zookeeper(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """ZooKeeper API: `set` with 1 and 50 clients, `create` and `get` with 500 requests in flight, and the memory usage of 100 B znodes."""
    clients = Clients(machine, options.zookeeper_jars, options.zookeeper_classes)
    settings = ["--set", "zookeeper_listen=127.0.0.1:0", "--set", "zookeeper_max_connections_per_address=0", "--set", "zookeeper_memory=1G"]
    servers = {"ZooKeeper": lambda: ZooKeeper(machine, options.zookeeper_jars), "this broker": lambda: machine.broker("--memory", "256M", *settings)}
    for name, serve in servers.items():
        with serve() as served:
            address = served_at(served)
            for what, load in LOADS.items():
                result = clients.run(address, *load, WARMUP_SECONDS, 5)
                figures.add(f"{what}: {name}", result["per_second"], "/s")
                figures.latency(f"{what}: {name}", result)
            if isinstance(served, Broker):
                producing = start(served.command("produce", "--rate", "100k", "--duration", f"{WARMUP_SECONDS + 7}s", "--warmup", "0s"))
                try:
                    figures.latency(f"set, 1 client, while producing 100,000 records/s: {name}", clients.run(address, "set", 1, 1, WARMUP_SECONDS, 5))
                finally:
                    finished(producing)
        with serve() as served:
            address = served_at(served)
            clients.run(address, "get", 1, 1, 0, 1)
            before = resident_bytes(served)
            result = clients.run(address, "fill", options.zookeeper_nodes)
            figures.add(f"{options.zookeeper_nodes:,} znodes of 100 B, create rate: {name}", result["per_second"], "/s")
            figures.add(f"{options.zookeeper_nodes:,} znodes of 100 B, resident memory growth: {name}", (resident_bytes(served) - before) / 1e6, "MB")
            if isinstance(served, Broker):
                figures.add(f"record cache size with the znodes: {name}", served.metrics()["broker_cache_bytes"] / 1e6, "MB")
            figures.add(f"total resident memory with the znodes: {name}", resident_bytes(served) / 1e6, "MB")
