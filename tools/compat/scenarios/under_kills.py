"""A suite of the folder above runs with its transactions against a cluster of three, of which now this broker and now that is killed. All replicas are in sync before the next one is.

With --kills there are as many kills in all: half of them are of brokers, and for each of the others the suite is told by a line on its standard input to kill a process of its own.
usage: under_kills.py [--every SECONDS] [--kills N] [--seed N] SUITE...
"""

import argparse
import os
import random
import subprocess
import sys
import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from announces import END_TXN, announced
from broker import Report, quiet
from cluster import Cluster
from patience import wait_until

NODES, PATIENCE_SECONDS = 3, 120
# The tasks of a killed Streams instance move when its session expires.
STREAMS_SETTINGS = ("session.timeout.ms=6000", "min.session.timeout.ms=6000", "heartbeat.interval.ms=500", "min.heartbeat.interval.ms=500")
HERE = os.path.dirname(os.path.abspath(__file__))


def is_well(admin: AdminClient) -> bool:
    """Whether all brokers are there and all replicas of all partitions are in sync."""
    try:
        described = admin.list_topics(timeout=10)
    except KafkaException:
        return False
    partitions = [partition for topic in described.topics.values() for partition in topic.partitions.values()]
    return len(described.brokers) == NODES and all(partition.leader >= 0 and len(partition.isrs) == len(partition.replicas) for partition in partitions)


class Scene:
    """The cluster, and the suite that runs against it."""

    def __init__(self, cluster: Cluster, chance: random.Random, every: float, suite: list[str]) -> None:
        self.cluster, self.random, self.every, self.kills, self.told = cluster, chance, every, 0, 0
        self.admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap, "topic.metadata.refresh.interval.ms": 1000})
        wait_until("the cluster is well", lambda: is_well(self.admin), PATIENCE_SECONDS)
        environment = os.environ | {"BOOTSTRAP": cluster.bootstrap, "REPLICATION_FACTOR": str(NODES), "MIN_INSYNC_REPLICAS": "2"}
        program, *arguments = suite
        self.suite = subprocess.Popen([os.path.join(HERE, "..", program), *arguments], env=environment, stdin=subprocess.PIPE, text=True)

    def ends_soon(self) -> bool:
        """Waits for a while, or until the suite has ended."""
        try:
            self.suite.wait(self.random.uniform(0, 2 * self.every))
        except subprocess.TimeoutExpired:
            return False
        return True

    def kill_broker(self) -> None:
        node = self.random.choice(self.cluster.alive())
        self.cluster.brokers[node].kill()
        self.kills += 1
        time.sleep(self.random.uniform(0, 3))
        self.cluster.brokers[node].start()
        wait_until(f"the cluster is well after kill {self.kills}, of broker {node}", lambda: is_well(self.admin), PATIENCE_SECONDS)

    def kill_client(self) -> None:
        assert self.suite.stdin is not None
        self.suite.stdin.write("kill\n")
        self.suite.stdin.flush()
        self.told += 1

    def end(self) -> int:
        """Tells the suite that there is nothing more to kill, and waits for what it has to say."""
        assert self.suite.stdin is not None
        self.suite.stdin.close()
        return self.suite.wait()


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--every", type=float, default=15, help="seconds between two kills, on average")
    parser.add_argument("--kills", type=int, help="how many kills there are, of brokers and of the suite's own processes; without it brokers are killed until the suite ends")
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("suite", nargs=argparse.REMAINDER, help="a command in tools/compat, and its arguments")
    options = parser.parse_args()
    report = Report("under-kills")
    cluster = Cluster(NODES, "--set", f"default_replication_factor={NODES}", "--set", f"offsets_topic_replication_factor={NODES}", "--set", "min.insync.replicas=2",
                      *(word for setting in STREAMS_SETTINGS for word in ("--set", f"group.streams.{setting}")))
    cluster.start()
    if END_TXN not in announced(cluster.brokers[1].bootstrap):
        print("skipped: this broker has no transactions")
        return 0
    scene = Scene(cluster, random.Random(options.seed), options.every, options.suite)
    try:
        if options.kills is None:
            while not scene.ends_soon():
                scene.kill_broker()
        else:
            faults = [scene.kill_client] * (options.kills // 2) + [scene.kill_broker] * (options.kills - options.kills // 2)
            scene.random.shuffle(faults)
            for fault in faults:
                if scene.ends_soon():
                    break
                fault()
        status = scene.end()
    finally:
        if scene.suite.poll() is None:
            scene.suite.terminate()
            scene.suite.wait()
    all_killed = options.kills is None or scene.kills + scene.told == options.kills
    own = f", and its own processes {scene.told} times" if scene.told else ""
    report.check(status == 0 and all_killed, f"{' '.join(options.suite)} has passed while brokers were killed {scene.kills} times{own}")
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
