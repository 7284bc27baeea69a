"""A cluster of three that runs the program of an older build gets today's, one node after the other, beside the clients of restarts.py.

Every acknowledged record is delivered once and in order, and all groups go on after the upgrade of each node. The upgrade is then finalized, all nodes are restarted, and the old program must refuse the data.
Share groups work only once the upgrade is finalized.

What the first released build cannot do is kept out: while it leads, a consumer that has begun at the end of a partition and has read nothing there since may be told
that its position is lost. So every consumer has read a record of every partition before the first node is stopped.
usage: upgrade.py --old PROGRAM [--first] [--rate N]
"""

import argparse
import os
import subprocess
import sys
from functools import partial
from pathlib import Path

from confluent_kafka import Producer

from broker import Broker, Report, quiet
from restarts import Clients, a_cluster, brokerctl, wait_until

RECORDS = 1000


def refuses(report: Report, broker: Broker, old: str, what: str, error: str) -> None:
    """Kills the broker, and starts the old program on its directory."""
    broker.kill()
    broker.command[0] = old
    broker.start_unanswered()
    wait_until(f"the old release stops on {what}", lambda: not broker.alive())
    report.check(error in broker.last_words(), f"the old release refuses {what}: {broker.last_words(1).strip()}")


def refuses_transactions(report: Report, old: str) -> None:
    """Release 0.1.0 would take aborted records for committed ones, also before the upgrade is finalized."""
    broker = Broker()
    for program in (old, os.environ["BROKER_BIN"]):
        broker.end()
        broker.command[0] = program
        broker.start()
    producer = quiet(Producer, {"bootstrap.servers": broker.bootstrap, "transactional.id": "aborting"})
    brokerctl(broker.bootstrap, "topic", "create", "aborted")
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("aborted", b"never committed")
    producer.flush(60)
    producer.abort_transaction(60)
    refuses(report, broker, old, "a directory with transactions", "a checkpoint record of unknown form")


def share_consumer(bootstrap: str) -> str:
    """The outcome of consuming and accepting a record in a new share group."""
    command = [str(Path(__file__).parents[1] / "franz-go/run"), "share-latest"]
    return subprocess.run(command, env=os.environ | {"BOOTSTRAP": bootstrap}, check=False, stdout=subprocess.PIPE, text=True).stdout.strip()


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--old", required=True, help="the program that the cluster begins with")
    parser.add_argument("--first", action="store_true", help="the old program is release 0.1.0")
    parser.add_argument("--rate", type=float, default=30, help="records per second of each producer")
    options = parser.parse_args()
    report = Report("upgrade")
    cluster = a_cluster("--set", "offsets_topic_replication_factor=3")
    for broker in cluster.brokers.values():
        broker.command[0] = options.old
    cluster.start()
    operate = partial(brokerctl, cluster.bootstrap)
    with Clients(report, cluster, options.rate) as clients:
        clients.wake_all()
        for node, broker in cluster.brokers.items():
            broker.stop()
            broker.command[0] = os.environ["BROKER_BIN"]
            broker.start()
            operate("cluster", "--wait", "120")
            clients.settle(f"the upgrade of node {node}")
            if not clients.look(f"the upgrade of node {node}"):
                break
        outcome = share_consumer(cluster.bootstrap)
        report.check("UNSUPPORTED_VERSION" in outcome, f"share groups are refused before finalizing: {outcome.removeprefix('FAILED ')}")
        finalized = operate("cluster", "finalize")
        report.check("raised share.version" in finalized and "raised streams.version" in finalized, "finalizing enables share groups and streams groups")
        clients.settle("finalizing")
        clients.look("finalizing")
        outcome = share_consumer(cluster.bootstrap)
        report.check(outcome.startswith("ok "), f"share groups work after finalizing, without a restart: {outcome}")
    clients.conclude()
    for broker in cluster.brokers.values():
        broker.stop()
    cluster.start()
    operate("cluster", "--wait", "120")

    lines = [str(number) for number in range(RECORDS)]
    operate("topic", "create", "upgraded", "--partitions", "3", "--replication-factor", "3")
    operate("produce", "upgraded", typed="\n".join(lines) + "\n")
    read = operate("consume", "upgraded", "--group", "upgraded", "--count", str(RECORDS)).splitlines()
    report.check(sorted(read, key=int) == lines, f"{RECORDS} records went in and out with brokerctl, {len(read)} were read")
    operate("cluster", "--check")
    operate("log", "verify")
    refuses(report, cluster.brokers[1], options.old, "a finalized directory", "format version 3")
    if options.first:
        refuses_transactions(report, options.old)
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
