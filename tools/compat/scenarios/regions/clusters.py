"""Two clusters of three nodes, each node in its own network namespace, and the link between them."""

import itertools
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from broker import Broker
from cluster import Cluster
from faults.network import Network, address, inside
from patience import wait_until

MIRROR = "dr"
NODES = 3
TIMEOUT_SECONDS = 90
# At each of the two switches.
LOSS_PERCENT = 1
SETTINGS = ["default_replication_factor=3", "min.insync.replicas=2", "offsets_topic_replication_factor=3", "offsets_topic_num_partitions=3",
            "transaction_state_log_num_partitions=3", "group_initial_rebalance_delay_ms=100", "auto_create_topics_enable=false"]


class Region(Cluster):
    def __init__(self, name: str, first_host: int) -> None:
        self.name, self.hosts = name, range(first_host, first_host + NODES)
        super().__init__(NODES, "--memory", "256M", *(f"--set={setting}" for setting in SETTINGS))

    def make(self, node: int, *arguments: str) -> Broker:
        broker = Broker("--node-id", str(node), *arguments, address=self.host(node))
        broker.command = [*inside(self.hosts[node - 1]), *broker.command]
        return broker

    def host(self, node: int) -> str:
        return address(self.hosts[node - 1])

    def command(self, line: str) -> list[str]:
        return [os.environ["BROKERCTL_BIN"], "--bootstrap", self.bootstrap, *line.split()]

    def try_brokerctl(self, line: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(line), input=text, capture_output=True, text=True, check=False, timeout=2 * TIMEOUT_SECONDS)

    def brokerctl(self, line: str) -> str:
        done = self.try_brokerctl(line)
        if done.returncode != 0:
            raise RuntimeError(f"brokerctl {line} in the {self.name}: {done.stdout}{done.stderr}")
        return done.stdout

    @contextmanager
    def switching(self, line: str) -> Iterator[None]:
        """Runs the body once the cluster has accepted a `brokerctl mirror` operation, and then waits for the command to succeed."""
        command = self.command(f"mirror {line} --wait {TIMEOUT_SECONDS}")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            assert process.stdout
            # The command prints the effects before it starts to wait.
            output = process.stdout.readline()
            yield
            output += process.stdout.read()
        if process.returncode != 0:
            raise RuntimeError(f"brokerctl mirror {line} in the {self.name}: {output}")

    def await_mirror(self, what: str, condition: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Returns the first description of the mirror that meets the condition."""
        output = ""

        def holds() -> bool:
            nonlocal output
            done = self.try_brokerctl(f"--json mirror describe {MIRROR}")
            output = done.stdout + done.stderr if done.returncode else done.stdout
            return done.returncode == 0 and condition(json.loads(output))

        wait_until(lambda: f"{what} in the {self.name}: {output}", holds, TIMEOUT_SECONDS, pause=0.2)
        return json.loads(output)

    def await_health(self, problem: str | None = None) -> None:
        """Waits until the health check passes, or until it fails with this text."""
        output = ""

        def holds() -> bool:
            nonlocal output
            done = self.try_brokerctl("cluster --check")
            output = done.stdout + done.stderr
            return done.returncode == 0 if problem is None else done.returncode != 0 and problem in output

        expected = "passes" if problem is None else f"fails with '{problem}'"
        wait_until(lambda: f"the health check in the {self.name} {expected}: {output}", holds, TIMEOUT_SECONDS, pause=0.2)

    def kill(self) -> None:
        for broker in self.brokers.values():
            broker.kill()


class Link:
    """Delays and loses packets between the regions. Traffic within a region and that of clients is unaffected."""

    def __init__(self, network: Network, east: Region, west: Region, delay_ms: int) -> None:
        self.network = network
        self.pairs = [(address(one), address(other)) for one, other in itertools.product(east.hosts, west.hosts)]
        network.move_away(west.hosts, delay_ms)
        self.restore()

    def cut(self) -> None:
        for one, other in self.pairs:
            self.network.cut(one, other)

    def restore(self) -> None:
        self.network.drop_nothing()
        for one, other in self.pairs:
            self.network.drop(one, other, LOSS_PERCENT)
            self.network.drop(other, one, LOSS_PERCENT)


def crash(victims: list[tuple[Region, int]], downtime_seconds: float) -> None:
    """Kills the nodes with SIGKILL, and restarts them."""
    for region, node in victims:
        if not region.brokers[node].alive():
            raise RuntimeError(f"node {node} in the {region.name} has exited")
        region.brokers[node].kill()
    time.sleep(downtime_seconds)
    for region, node in victims:
        region.brokers[node].start()
