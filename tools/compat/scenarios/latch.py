"""Clients of ZooKeeper that lead in turns and count with a mutex, beside a cluster whose brokers are killed, stopped and started, and which changes the leader of the tree.

At no time do two lead or hold the mutex, no number is lost or counted twice, and after each change everybody goes on within seconds.
usage: latch.py [--rounds 6] [--clients 4] [--seed N]
"""

import argparse
import os
import random
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial

from confluent_kafka.admin import AdminClient, TopicMetadata

import ports
from broker import Report, quiet
from cluster import Cluster
from patience import wait_until

TREE = "__znodes"
PATIENCE_SECONDS = 60
# A client notices after two thirds of its session's 8 s that a broker is silent, and the next one may have to wait for the former one's session to expire.
GO_ON_SECONDS = 20


class Owners:
    """The clients (zookeeper/curator/src/Owners.java), and what they have said."""

    def __init__(self, servers: str, clients: int) -> None:
        command = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "-cp",
                   os.environ["OWNERS_CLASSPATH"], "Owners", servers, str(clients)]
        self.clients = {f"client-{number}" for number in range(1, clients + 1)}
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.counted: list[tuple[float, str, int]] = []
        self.led: list[str] = []
        self.wrong: list[str] = []
        self.end: int | None = None
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            match line.split():
                case ["counted", name, number]:
                    self.counted.append((time.monotonic(), name, int(number)))
                case ["leads", name]:
                    self.led.append(name)
                case ["end", number]:
                    self.end = int(number)
                case ["again", *_]:
                    pass
                case _:
                    self.wrong.append(line.strip())

    def went_on(self, since: float) -> bool:
        """Whether each has counted since then."""
        return {name for when, name, _ in self.counted if when > since} == self.clients

    def close(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.close()
        self.process.wait(PATIENCE_SECONDS)
        self.reader.join(PATIENCE_SECONDS)


def tree(admin: AdminClient) -> TopicMetadata:
    return admin.list_topics(TREE, timeout=10).topics[TREE]


def leader(admin: AdminClient) -> int:
    found: list[int] = []

    def look() -> bool:
        found[:] = [partition.leader for partition in tree(admin).partitions.values() if partition.leader > 0]
        return bool(found)

    wait_until("the tree has a leader", look, seconds=PATIENCE_SECONDS)
    return found[0]


def in_sync(admin: AdminClient) -> bool:
    partitions = tree(admin).partitions
    return bool(partitions) and all(len(partition.isrs) == 3 for partition in partitions.values())


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    options = parser.parse_args()
    chance = random.Random(options.seed)
    report = Report("latch")
    report.say(f"seed {options.seed}")
    cluster = Cluster(3)
    addresses = []
    for broker in cluster.brokers.values():
        addresses.append(f"127.0.0.1:{ports.free()}")
        broker.command += ["--set", f"zookeeper_listen={addresses[-1]}"]
    cluster.start()
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap})
    owners = Owners(",".join(addresses), options.clients)
    wait_until("everybody counts", lambda: owners.went_on(0), seconds=PATIENCE_SECONDS)
    wait_until("the tree is on three brokers", lambda: in_sync(admin), seconds=PATIENCE_SECONDS)

    def elect(_node: int) -> None:
        command = [os.environ["BROKERCTL_BIN"], "-b", cluster.bootstrap, "partition", "elect"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    changes = [("its leader is killed", lambda node: cluster.brokers[node].kill()), ("the preferred leader takes over", elect),
               ("its leader is stopped", lambda node: cluster.brokers[node].stop()),
               ("a follower is killed", lambda node: cluster.brokers[chance.choice([other for other in cluster.brokers if other != node])].kill())]
    for number in range(options.rounds):
        what, change = changes[number % len(changes)]
        change(leader(admin))
        changed = time.monotonic()
        try:
            wait_until("everybody has gone on", partial(owners.went_on, changed), seconds=GO_ON_SECONDS, pause=0.01)
            report.check(True, f"{what}: everybody has gone on after {time.monotonic() - changed:.1f} s")
        except RuntimeError as late:
            report.check(False, f"{what}: {late}; since then {sorted({name for when, name, _ in owners.counted if when > changed})}")
        missing = [node for node in cluster.brokers if node not in cluster.alive()]
        if missing:
            cluster.start(missing)
        wait_until("all replicas are in sync again", lambda: in_sync(admin), seconds=PATIENCE_SECONDS)

    with suppress(RuntimeError):  # Reported below.
        wait_until("every client has led", lambda: set(owners.led) == owners.clients, seconds=PATIENCE_SECONDS)
    owners.close()
    numbers = [number for _, _, number in owners.counted]
    report.check(not owners.wrong, f"never two at a time{''.join('; ' + line for line in owners.wrong[:5])}")
    report.check(set(owners.led) == owners.clients, f"everybody has led, in {len(owners.led)} turns")
    missing_numbers = sorted(set(range(1, (owners.end or 0) + 1)) ^ set(numbers))
    report.check(owners.end == len(numbers) and not missing_numbers, f"{len(numbers)} counted, {owners.end} stand there{f', not both: {missing_numbers[:5]}' if missing_numbers else ''}")
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
