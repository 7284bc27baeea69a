"""Configurations and data of release 0.2.0."""

from nodes import SMALL_JOURNAL, Node, await_brokers, configure, contains, equal, launch, metadata, read_back, round_trip, sh
from tutorial import member_settings
from volumes import mount_volume, produce_megabytes


def test_local_cluster_with_a_chroot_stays_one_cluster() -> None:
    files = [member_settings(node_id, 9092 + node_id, "/kafka") for node_id in range(3)]
    commands = [f"released-broker {configure(f'node-{index}', *files[index])} --admin 127.0.0.1:0 {SMALL_JOURNAL}" for index in range(2)]
    old = [Node(f"old-{index}", command).ready() for index, command in enumerate(commands)]
    round_trip("kept", replicas=2)
    for index in (1, 0):
        old[index].stop()
        launch(f"node-{index}", *files[index]).ready()
    launch("node-2", *files[2]).ready()
    await_brokers({0, 1, 2})
    read_back("kept")
    contains(sh("brokerctl znodes ls /brokers/topics"), "kept")


def test_larger_journal_is_recovered_on_the_fallback() -> None:
    mount_volume("512M")
    flags = configure("node", "log.dirs=volume/data", "broker.id=2", "zookeeper.connect=zookeeper.invalid:2181", "shards=1")
    old = Node("old", f"released-broker {flags} --set low_space_bytes=16M").ready()
    round_trip("kept")
    sh("brokerctl topic create state --config cleanup.policy=compact")
    sh(produce_megabytes("state", 20))
    cluster_id = metadata().cluster_id
    old.kill()
    node = Node("node", f"broker {flags} --set io_backend=epoll --set file_io=buffered", CLUSTER_ID="c3RhcnR1cC1zdWl0ZS1pZA").ready()
    sh(produce_megabytes("state", 80))
    node.kill().start().ready()
    equal(metadata().cluster_id, cluster_id)
    read_back("kept")
    equal(sh("brokerctl consume state --from -1 --format %o"), "199")
