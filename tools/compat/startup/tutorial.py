"""Clusters on one machine that form through `zookeeper.connect=localhost:2181`."""

import subprocess
from pathlib import Path
from urllib.request import urlopen

from nodes import WAIT_SECONDS, Node, all_ready, await_brokers, contains, documented, equal, eventually, launch, metadata, read_back, round_trip, sh

from patience import wait_until


def member_settings(node_id: int, port: int, chroot: str = "") -> list[str]:
    return [f"broker.id={node_id}", f"listeners=PLAINTEXT://:{port}", f"zookeeper.connect=localhost:2181{chroot}"]


def member(node_id: int) -> Node:
    return launch(f"node-{node_id}", *member_settings(node_id, 9092 + node_id))


def run_documented_cluster() -> str | None:
    """Starts, uses and stops the cluster, and returns its id."""
    script, log = documented("from-kafka.md", "On one machine") + "read -r; kill $(jobs -p); wait", Path("cluster.log")
    with log.open("w") as output:
        shell = subprocess.Popen(["bash", "-c", script], stdin=subprocess.PIPE, stdout=output, stderr=output)
    wait_until("three brokers are ready", lambda: log.read_text().count(" is ready (node") == 3, WAIT_SECONDS)
    await_brokers({0, 1, 2})
    round_trip("replicated", replicas=3)
    for port in (9644, 9645, 9646):
        equal(urlopen(f"http://127.0.0.1:{port}/metrics").status, 200)
    contains(sh("brokerctl znodes ls /brokers/ids"), "0", "1", "2")
    cluster_id = metadata().cluster_id
    shell.communicate(b"\n", WAIT_SECONDS)
    return cluster_id


def test_documented_cluster_starts_over_after_deleting_log_dirs() -> None:
    first = run_documented_cluster()
    sh("rm -r kafka-logs-?")
    assert run_documented_cluster() != first


def test_follower_starts_alone_after_deleting_log_dirs() -> None:
    for node in [member(0).ready(), member(1).ready()]:
        node.kill()
    sh("rm -r node-0 node-1")
    member(1).ready()
    round_trip("new", "-b localhost:9093")


def test_cluster_survives_a_cleaned_temporary_directory() -> None:
    nodes = [member(0).ready(), member(1).ready()]
    round_trip("kept", replicas=2)
    for node in reversed(nodes):
        node.stop()
    sh("rm -r broker-neighbours-*")
    all_ready([node.start() for node in reversed(nodes)])
    read_back("kept")


def test_two_chroots_are_two_clusters() -> None:
    holder = launch("a", *member_settings(0, 9092, "/a")).ready()
    launch("b", *member_settings(0, 9093, "/b")).ready()
    assert metadata(9092).cluster_id != metadata(9093).cluster_id
    for name, port in (("a", 9092), ("b", 9093)):
        round_trip(f"in-{name}", f"-b localhost:{port}")
        equal([Path(line).name for line in sh(f"brokerctl znodes ls /{name}/brokers/topics").split()], [f"in-{name}"])
    sh("brokerctl znodes set /b/app kept")
    holder.stop()
    eventually("brokerctl znodes get /b/app | grep kept")
