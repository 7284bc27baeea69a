"""kill -9 of the leader of a partition, again and again, in a cluster of three brokers under acks=all load from an idempotent librdkafka producer and an
idempotent Java producer; replication factor 3, min.insync.replicas 2.

After each kill producing goes on, and when the killed broker is back and in sync again: every record that was acknowledged, or that a reader has seen before, is
where it was; each producer's records are in every partition once and in order. How long the partitions of the killed broker acknowledged nothing is reported
for each client. Both use their default backoff.
usage: failover.py --kills N [--seed S] [--busy] [--victim leader|controller]
"""

import argparse
import os
import random
import subprocess
import sys
import time
from functools import partial

from confluent_kafka import ElectionType
from confluent_kafka.admin import AdminClient, NewTopic

import patience
from broker import Report, quiet
from cluster import Cluster
from ledger import Reader, conclude, end_load, start_producers, verify, wait_for_load

TOPIC, PARTITIONS, REPLICAS = "failover", 3, 3
PATIENCE_SECONDS = 120
wait_until = partial(patience.wait_until, seconds=PATIENCE_SECONDS)


def partitions_of(admin):
    """The topic's partitions as the brokers describe them."""
    topic = admin.list_topics(TOPIC, timeout=10).topics.get(TOPIC)
    return topic.partitions if topic is not None and topic.error is None else {}


def is_in_sync(admin):
    partitions = partitions_of(admin)
    return len(partitions) == PARTITIONS and all(len(p.isrs) == REPLICAS and p.leader >= 0 for p in partitions.values())


def choose_victim(cluster: Cluster, admin: AdminClient, rng: random.Random, role: str | None) -> int:
    """A partition leader. The role `controller` requires the active controller, and `leader` any other node."""
    if role is None:
        return int(partitions_of(admin)[rng.randrange(PARTITIONS)].leader)

    def all_nodes_lead() -> bool:
        admin.elect_leaders(ElectionType.PREFERRED).result(30)
        return {partition.leader for partition in partitions_of(admin).values()} == set(cluster.brokers)

    wait_until("every node leads a partition", all_nodes_lead)
    is_active = {node: broker.metric("kafka_controller_active_controller_count") == 1 for node, broker in cluster.brokers.items()}
    return int(rng.choice([node for node in is_active if is_active[node] == (role == "controller")]))


def occupy_cores() -> list[subprocess.Popen[bytes]]:
    """Starts a busy loop at normal priority on each core. A loop also ends when this process does."""
    loop = "import os, sys\nos.sched_setaffinity(0, [int(sys.argv[1])])\nwhile os.getppid() == int(sys.argv[2]): pass"
    return [subprocess.Popen([sys.executable, "-c", loop, str(core), str(os.getpid())]) for core in os.sched_getaffinity(0)]


class Watch:
    """When partitions were acknowledged last, by the growth of the producers' logs."""

    def __init__(self, logs):
        self.paths = {client: log.path for client, log in logs.items()}
        self.read = dict.fromkeys(self.paths.values(), 0)
        self.partitions()

    def partitions(self):
        """The pairs of client and partition with acknowledgements since the last call."""
        found = set()
        for client, path in self.paths.items():
            with open(path) as file:
                file.seek(self.read[path])
                text = file.read()
            text = text[:text.rfind("\n") + 1]
            self.read[path] += len(text)
            found.update((client, int(line.split(" ", 1)[0])) for line in text.splitlines())
        return found


def silence(watch, partitions, since):
    """By client, the seconds from the kill until all of these partitions were acknowledged again; what was on its way to a producer then does not count."""
    time.sleep(0.05)
    watch.partitions()
    waiting = {(client, partition) for client in watch.paths for partition in partitions}
    seconds = {}
    while waiting:
        if time.monotonic() - since > PATIENCE_SECONDS:
            raise RuntimeError(f"partitions {sorted(waiting)} acknowledge nothing {PATIENCE_SECONDS} s after the kill")
        served = waiting & watch.partitions()
        seconds.update((client, time.monotonic() - since) for client, _ in served)
        waiting -= served
        time.sleep(0.005)
    return seconds


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--rate", type=float, default=500, help="records per second of each producer")
    parser.add_argument("--busy", action="store_true", help="keep all cores busy")
    parser.add_argument("--victim", choices=["leader", "controller"], help="kill only leaders that are not the active controller, or only those that are")
    options = parser.parse_args()
    rng, report = random.Random(options.seed), Report("failover")
    report.say(f"{options.kills} kills, seed {options.seed}")
    cluster = Cluster(3)
    cluster.start()
    os.environ.update(BOOTSTRAP=cluster.bootstrap, LOAD_DEFAULT_BACKOFF="1")
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap, "topic.metadata.refresh.interval.ms": 1000})
    wait_until("three brokers in the metadata", lambda: len(admin.list_topics(timeout=10).brokers) == 3)
    topic = NewTopic(TOPIC, PARTITIONS, REPLICAS, config={"min.insync.replicas": "2"})
    for future in admin.create_topics([topic]).values():
        future.result(30)
    wait_until("all replicas are in sync", lambda: is_in_sync(admin))
    logs, producers = start_producers(cluster.folder, TOPIC, PARTITIONS, options.rate)
    reader, silences, acknowledged = Reader(cluster.bootstrap, TOPIC, PARTITIONS), [], 0
    loops = []
    try:
        wait_for_load(logs, producers)
        loops = occupy_cores() if options.busy else []
        watch = Watch(logs)
        for kill in range(options.kills):
            victim = choose_victim(cluster, admin, rng, options.victim)
            # Let the producers find the current leaders.
            silence(watch, range(PARTITIONS), time.monotonic())
            time.sleep(rng.uniform(0.2, 1.5))
            led = [p.id for p in partitions_of(admin).values() if p.leader == victim]
            killed = time.monotonic()
            cluster.brokers[victim].kill()
            silences.append(silence(watch, led, killed))
            report.say(f"kill {kill + 1}, node {victim}: " + ", ".join(f"{client} {seconds:.2f} s" for client, seconds in sorted(silences[-1].items())))
            cluster.brokers[victim].start()
            wait_until("all replicas are in sync again", lambda: is_in_sync(admin))
            acknowledged += verify(reader, logs)
            if reader.problems:
                report.check(False, f"after kill {kill + 1}: " + "; ".join(reader.problems[:10]))
                break
            if (kill + 1) % 10 == 0 or kill + 1 == options.kills:
                report.say(f"after kill {kill + 1}: {acknowledged} acknowledged, {sum(reader.positions)} read, all in place")
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
        end_load(producers)
    conclude(report, producers, reader, logs, acknowledged)
    for client in logs if silences else ():
        ordered = sorted(seconds[client] for seconds in silences)
        report.say(f"{client}: partitions without a leader acknowledged nothing for: median {ordered[len(ordered) // 2]:.2f} s, longest {ordered[-1]:.2f} s, of {len(ordered)}")
    return report.close(cluster)


sys.exit(main())
