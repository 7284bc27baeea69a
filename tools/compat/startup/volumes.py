"""Small and full volumes."""

from kraft import COMBINED, ONE_VOTER, node_settings
from nodes import Node, all_ready, configure, contains, equal, eventually, fails, metadata, read_back, round_trip, sh

BROKER = "broker --data-dir volume/data"


def mount_volume(size: str) -> None:
    sh(f"mkdir volume; mount -t tmpfs -o size={size} tmpfs volume")


def produce_megabytes(topic: str, count: int) -> str:
    return f"head -c {count * 750_000} /dev/zero | base64 -w 500000 | brokerctl produce {topic} --key key"


def test_documented_sizes() -> None:
    mount_volume("1G")
    node = Node("node", f"{BROKER} --set shards=2").ready()
    contains(node.log.read_text(), "low_space_bytes=128M journal_file_bytes=16M journal_files_max=4")
    round_trip("records")


def test_smallest_journal_wraps_past_an_idle_partition() -> None:
    mount_volume("256M")
    node = Node("node", f"{BROKER} --set shards=4 --set io_backend=epoll --set file_io=buffered").ready()
    round_trip("idle")
    sh("brokerctl topic create state --config cleanup.policy=compact")
    sh(produce_megabytes("state", 40))
    node.kill().start().ready()
    read_back("idle")
    equal(sh("brokerctl consume state --from -1 --format %o"), "79")


def fill_and_free(flags: str) -> None:
    mount_volume("128M")
    node = Node("node", f"{BROKER} --set shards=1 --memory 256M --set log.segment.delete.delay.ms=0 {flags}").ready()
    round_trip("idle")
    sh(produce_megabytes("large", 64))
    fails(produce_megabytes("large", 80) + " --timeout 3", "KAFKA_STORAGE_ERROR")
    read_back("idle")
    node.kill().start().ready()
    read_back("idle")
    sh("brokerctl topic delete large")
    eventually(produce_megabytes("after", 1))


def test_full_volume() -> None:
    fill_and_free("")


def test_full_volume_on_the_fallback() -> None:
    fill_and_free("--set io_backend=epoll --set file_io=buffered")


def test_fast_producer_leaves_the_reserve() -> None:
    """The volume holds less than a second of writes."""
    mount_volume("256M")
    node = Node("node", f"{BROKER} --set shards=2").ready()
    round_trip("idle")
    load = "--partitions 28 --size 10000 --batch-bytes 900000 --linger-ms 50 --duration 6s --warmup 0s --drain 1s"
    sh(f"bench produce --topic large --rate max {load} || true")
    fails(produce_megabytes("large", 300) + " --timeout 3", "KAFKA_STORAGE_ERROR")
    node.kill().start().ready()
    free_mib = int(sh("df --output=avail -m volume | tail -n 1"))
    assert free_mib >= 8, f"{free_mib} MiB are free"
    read_back("idle")
    sh("brokerctl topic delete large")
    eventually(produce_megabytes("after", 1))


def test_follower_on_a_smaller_volume() -> None:
    """Nodes with the same settings accept the same batches."""
    mount_volume("256M")
    common = [ONE_VOTER, "default.replication.factor=2", "message.max.bytes=10000000", "shards=1"]
    large = configure("large", *node_settings(0, COMBINED), *common)
    small = configure("small", *node_settings(1, "broker"), *common, "log.dirs=volume/data")
    all_ready([Node("large", f"broker {large}"), Node("small", f"broker {small}")])
    sh("brokerctl topic create state --partitions 2 --config cleanup.policy=compact --config min.insync.replicas=2")
    partition = next(partition.id for partition in metadata().topics["state"].partitions.values() if partition.leader == 0)
    sh(f"head -c 7000000 /dev/zero | base64 -w 0 | brokerctl produce state --key key --partition {partition}")
