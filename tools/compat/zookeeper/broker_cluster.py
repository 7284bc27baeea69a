"""Brokers in the place of the ZooKeeper servers that kazoo's own tests start: a pytest plugin (`-p broker_cluster`).

Kazoo's tests ask `kazoo.testing.common.ZookeeperCluster` for servers. This module stands in for it: each server is a node of one cluster of brokers, or a broker by itself
with ZOOKEEPER_CLUSTER_SIZE=1. BROKER_BIN is the binary, BROKER_TMP a folder on a real disk.
"""

import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
import types
from collections.abc import Iterator
from pathlib import Path

import ports

READY_SECONDS = 60
STOP_SECONDS = 20
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="


class Server:
    """A broker with a port for ZooKeeper's clients, which stays the same over restarts."""

    def __init__(self, folder: Path, node: int, voters: str) -> None:
        self.folder, self.node, self.voters = folder, node, voters
        self.client_port, self.kafka_port = ports.free(), ports.free()
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.client_port}"

    @property
    def running(self) -> bool:
        return self.process is not None

    def begin(self) -> None:
        ready = self.folder / f"ready-{self.node}"
        ready.unlink(missing_ok=True)
        settings = {
            "zookeeper_listen": self.address,
            "zookeeper_super_digest": SUPER_DIGEST,
            "zookeeper_words": "*",
            "zookeeper_max_connections_per_address": "0",
            "ready_file": str(ready),
            "admin": "127.0.0.1:0",
        }
        if self.voters:
            settings |= {"controller_quorum_voters": self.voters, "cluster_secret_file": str(self.folder / "secret")}
        command = [os.environ["BROKER_BIN"], "--node-id", str(self.node), "--listen", f"127.0.0.1:{self.kafka_port}"]
        command += ["--data-dir", str(self.folder / f"data-{self.node}"), "--memory", "512M"]
        for name, value in settings.items():
            command += ["--set", f"{name}={value}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("BROKER_")}
        with open(self.folder / f"log-{self.node}", "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def wait(self) -> None:
        deadline = time.monotonic() + READY_SECONDS
        ready = self.folder / f"ready-{self.node}"
        while not ready.exists():
            if self.process is None or self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"broker {self.node} does not start:\n{self.log()}")
            time.sleep(0.02)
        json.loads(ready.read_text())

    def run(self) -> None:
        if not self.running:
            self.begin()
            self.wait()

    def stop(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
            self.process = None

    def log(self) -> str:
        path = self.folder / f"log-{self.node}"
        return path.read_text(errors="replace")[-5000:] if path.exists() else ""

    def get_logs(self, _lines: int = 100) -> list[str]:
        return self.log().splitlines()


class BrokerCluster:
    """As many brokers as the tests ask for."""

    def __init__(self, size: int = 3, **_others: object) -> None:
        self.folder = tempfile.TemporaryDirectory(dir=os.environ.get("BROKER_TMP"))
        folder = Path(self.folder.name)
        voters = ",".join(f"{node}@127.0.0.1:{ports.free()}" for node in range(1, size + 1)) if size > 1 else ""
        secret = folder / "secret"
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex(32))
        self.servers = [Server(folder, node, voters) for node in range(1, size + 1)]

    def __getitem__(self, index: int) -> Server:
        return self.servers[index]

    def __iter__(self) -> Iterator[Server]:
        return iter(self.servers)

    def start(self) -> None:
        """All at once: each waits for a majority."""
        new = [server for server in self.servers if not server.running]
        for server in new:
            server.begin()
        for server in new:
            server.wait()

    def stop(self) -> None:
        for server in self.servers:
            server.stop()

    # The harness ends a cluster after each class of tests and starts it again: the same brokers can go on.
    def terminate(self) -> None:
        pass

    def reset(self) -> None:
        pass

    def get_logs(self) -> list[str]:
        return [line for server in self.servers for line in server.get_logs()]


stand_in = types.ModuleType("kazoo.testing.common")
stand_in.ZookeeperCluster = BrokerCluster  # type: ignore[attr-defined]
sys.modules["kazoo.testing.common"] = stand_in


def pytest_unconfigure() -> None:
    """Kazoo's harness keeps its cluster until the process ends; the brokers end here."""
    harness = sys.modules.get("kazoo.testing.harness")
    cluster = getattr(harness, "CLUSTER", None)
    if cluster is not None:
        cluster.stop()
        print("\nbrokers that panicked:", [server.node for server in cluster if "panicked at" in server.log()])
