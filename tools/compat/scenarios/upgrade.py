"""A cluster of three that runs the program of an older build gets today's, one node after the other, beside the clients of restarts.py.

Every acknowledged record is delivered once and in order, and all groups go on after the upgrade of each node. The upgrade is then finalized, all nodes are restarted, and the old program must refuse the data.
Share groups work only once the upgrade is finalized.

With --tiered (release 0.3.0, which has share groups already), records leave the disks for a bucket within seconds, and the cluster is downgraded and upgraded again
before it is finalized. After each of these, all records are read back, and uploads and restore points go on.

What the first released build cannot do is kept out: while it leads, a consumer that has begun at the end of a partition and has read nothing there since may be told
that its position is lost. So every consumer has read a record of every partition before the first node is stopped.
usage: upgrade.py --old PROGRAM [--first | --tiered] [--rate N]
"""

import argparse
import json
import os
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from confluent_kafka import Producer

from broker import Broker, Report, quiet
from cluster import Cluster
from restarts import BUSY, TOPIC, Clients, a_cluster, brokerctl, wait_until

RECORDS = 1000
TIERING = ["remote_tier_all_topics=true", "log_retention_check_interval_ms=1000", "remote_upload_delay_max_ms=5000", "restore_point_interval_ms=3000",
           "restore_point_retention_ms=5000", "remote_delete_delay_ms=5000"]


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


def replace(cluster: Cluster, clients: Clients, program: str, what: str, checks_each_node: bool) -> None:
    """A rolling restart with another program."""
    for node, broker in cluster.brokers.items():
        broker.stop()
        broker.command[0] = program
        broker.start()
        brokerctl(cluster.bootstrap, "cluster", "--wait", "120")
        clients.settle(f"{what} of node {node}")
        if (checks_each_node or node == len(cluster.brokers)) and not clients.look(f"{what} of node {node}"):
            break


def check_tiering(report: Report, cluster: Cluster, clients: Clients, after: str) -> None:
    """Waits for new uploads, deletions of local segments and a restore point, and reads all records again."""
    def offsets(name: str) -> list[int]:
        partitions = json.loads(brokerctl(cluster.bootstrap, "--json", "topic", "describe", TOPIC))["partitions"]
        return [partition.get(name) or 0 for partition in partitions[:BUSY]]

    def have_passed(name: str, earlier: list[int]) -> bool:
        return all(now > before for now, before in zip(offsets(name), earlier, strict=True))

    def has_point() -> bool:
        return any(point["complete"] and point["time_ms"] > now_ms for point in json.loads(brokerctl(cluster.bootstrap, "--json", "cluster", "restore-points")))

    now_ms, ends, local_starts = time.time() * 1000, offsets("log_end_offset"), offsets("local_start_offset")
    wait_until(f"records are uploaded after {after}", partial(have_passed, "tiered_end_offset", ends))
    wait_until(f"records leave the disks after {after}", partial(have_passed, "local_start_offset", local_starts))
    wait_until(f"a restore point is written after {after}", has_point)
    clients.reader.go_back([0] * BUSY)
    clients.reader.catch_up()
    report.check(not clients.reader.problems, "; ".join([f"{sum(clients.reader.positions)} records are read again after {after}, the older ones from the bucket", *clients.reader.problems[:10]]))


def upgrade_tiered(report: Report, cluster: Cluster, clients: Clients, old: str) -> None:
    # Local retention deletes whole segments, and these partitions are never idle.
    brokerctl(cluster.bootstrap, "topic", "alter", TOPIC, "--set", "local.retention.ms=1000", "--set", "segment.ms=10000")
    check_tiering(report, cluster, clients, "the start")
    for number, (program, what) in enumerate([(os.environ["BROKER_BIN"], "the upgrade"), (old, "the downgrade"), (os.environ["BROKER_BIN"], "the second upgrade")]):
        replace(cluster, clients, program, what, checks_each_node=number == 0)
        check_tiering(report, cluster, clients, what)
    finalized = brokerctl(cluster.bootstrap, "cluster", "finalize")
    report.check("raised the format version from 2" in finalized, finalized.strip())
    clients.look("finalizing")
    check_tiering(report, cluster, clients, "finalizing")


def upgrade(report: Report, cluster: Cluster, clients: Clients) -> None:
    replace(cluster, clients, os.environ["BROKER_BIN"], "the upgrade", checks_each_node=True)
    outcome = share_consumer(cluster.bootstrap)
    report.check("UNSUPPORTED_VERSION" in outcome, f"share groups are refused before finalizing: {outcome.removeprefix('FAILED ')}")
    finalized = brokerctl(cluster.bootstrap, "cluster", "finalize")
    report.check("raised share.version" in finalized and "raised streams.version" in finalized, "finalizing enables share groups and streams groups")
    clients.settle("finalizing")
    clients.look("finalizing")
    outcome = share_consumer(cluster.bootstrap)
    report.check(outcome.startswith("ok "), f"share groups work after finalizing, without a restart: {outcome}")


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--old", required=True, help="the program that the cluster begins with")
    parser.add_argument("--first", action="store_true", help="the old program is release 0.1.0")
    parser.add_argument("--tiered", action="store_true", help="the old program is release 0.3.0")
    parser.add_argument("--rate", type=float, default=30, help="records per second of each producer")
    options = parser.parse_args()
    report = Report("upgrade")
    cluster = a_cluster("--set", "offsets_topic_replication_factor=3")
    bucket = Path(cluster.folder, "bucket")
    for broker in cluster.brokers.values():
        broker.command[0] = options.old
        if options.tiered:
            bucket.mkdir(exist_ok=True)
            broker.command += [f"--set={setting}" for setting in (f"remote_url=file://{bucket}", *TIERING)]
    cluster.start()
    operate = partial(brokerctl, cluster.bootstrap)
    with Clients(report, cluster, options.rate) as clients:
        clients.wake_all()
        if options.tiered:
            upgrade_tiered(report, cluster, clients, options.old)
        else:
            upgrade(report, cluster, clients)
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
