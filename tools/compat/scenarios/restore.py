"""The copiers of exactly_once.py lose their whole cluster in mid-flight. It is restored, with a node and brokerctl killed meanwhile.

Every log is a prefix, the committed output is exactly what the committed offsets say, and the copiers finish with output equal to input.
usage: restore.py [--makes MAKE,...] [--losses N]
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import threading
import time

from confluent_kafka import Producer

from broker import Report, quiet
from cluster import Cluster
from exactly_once import NODES, PARTITIONS, Copy, Scene, wait_until
from ledger import committed
from restarts import brokerctl
from s3 import S3, URL

SETTINGS = ["remote_tier_all_topics=true", "restore_point_interval_ms=1000", "remote_upload_delay_max_ms=3000", "offsets_topic_num_partitions=4",
            "transaction_state_log_num_partitions=4"]


def write(scene: Scene, counts: list[int], stop: threading.Event) -> None:
    """Continues the input."""
    producer = quiet(Producer, {"bootstrap.servers": scene.bootstrap, "enable.idempotence": True})
    while not stop.is_set():
        for partition in range(PARTITIONS):
            producer.produce(scene.input, str(counts[partition]).encode(), partition=partition)
            counts[partition] += 1
        producer.poll(0.02)
    producer.purge()


def read(scene: Scene, topic: str) -> list[int]:
    """How many committed records each partition has, numbered without gaps."""
    copy = Copy(scene.bootstrap, topic)
    copy.read_on()
    if copy.problems:
        raise RuntimeError("; ".join(copy.problems[:10]))
    return copy.next


def offsets(scene: Scene) -> list[int]:
    found = committed(scene.bootstrap, scene.group, scene.input)
    return [found.get(partition, 0) for partition in range(PARTITIONS)]


def lose_cluster(scene: Scene, cluster: Cluster) -> list[int]:
    """Returns counts of copied records that a restore point has."""
    stop = threading.Event()
    writer = threading.Thread(target=write, args=[scene, read(scene, scene.input), stop], daemon=True)
    writer.start()
    scene.everybody_copies()
    copied, now_ms = read(scene, scene.output), time.time() * 1000

    def later_points() -> int:
        return sum(point["complete"] and point["time_ms"] > now_ms for point in json.loads(brokerctl(scene.bootstrap, "--json", "cluster", "restore-points")))

    wait_until("there are newer restore points", lambda: later_points() > 3)
    for process in (*cluster.brokers.values(), *scene.copiers):
        process.kill()
    stop.set()
    writer.join()
    for broker in cluster.brokers.values():
        shutil.rmtree(os.path.join(broker.folder, "data"))
    return copied


def restore(cluster: Cluster) -> str:
    cluster.start()
    brokerctl(cluster.bootstrap, "cluster", "--wait", "120")
    command = [os.environ["BROKERCTL_BIN"], "--bootstrap", cluster.bootstrap, "cluster", "restore", URL, "--force"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as first:
        assert first.stdout is not None
        plan = first.stdout.readline()
        first.kill()
    cluster.brokers[1].kill()
    cluster.brokers[1].start()
    second = subprocess.run(command, capture_output=True, text=True, check=False)
    if second.returncode != 0 and "already restored" not in second.stderr:
        raise RuntimeError(second.stderr)
    return plan.strip()


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--makes", default="java,librdkafka,franz-go", help="the client of each copier")
    parser.add_argument("--losses", type=int, default=2, help="how often the cluster is lost")
    parser.set_defaults(seed=0, rate=0, records=0, aborted=0.2)
    options = parser.parse_args()
    report, s3 = Report("restore"), S3()
    s3.proxy.delay_max, s3.proxy.refused_share = 0.05, 0.05
    cluster = Cluster(NODES, *s3.arguments(*SETTINGS))
    cluster.start()
    scene = Scene(report, cluster, options)
    # Its producer would take an id from the empty cluster.
    del scene.writer
    try:
        for _ in range(options.losses):
            copied = lose_cluster(scene, cluster)
            report.say(restore(cluster))
            source, copy = read(scene, scene.input), read(scene, scene.output)
            report.check(all(a <= b <= c for a, b, c in zip(copied, copy, source, strict=True)), f"every log is a prefix: input {source}, output {copy}, at least {copied}")
            report.check(offsets(scene) == copy, f"no transaction is partial: the committed offsets are {offsets(scene)}")
            for copier in scene.copiers:
                copier.start()
        producer = quiet(Producer, {"bootstrap.servers": scene.bootstrap, "enable.idempotence": True})
        for partition, count in enumerate(read(scene, scene.input)):
            producer.produce(scene.input, str(count).encode(), partition=partition)
        producer.flush(60)
        source = read(scene, scene.input)
        wait_until("the copiers have finished", lambda: offsets(scene) == source and sum(read(scene, scene.output)) >= sum(source))
        report.check(read(scene, scene.output) == source, f"the output equals the input, {sum(source)} records")
        report.check(sum(broker.metric("broker_remote_downloaded_bytes_total") for broker in cluster.brokers.values()) > 0, "the older ones were read from the bucket")
    finally:
        scene.close()
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
