"""Power loss and damage while acknowledged records exist only in retained files (docs/retained-files.md).

usage: retained-files power-loss|damage [--seed N]
"""

import argparse
import ctypes
import random
import subprocess
import sys
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from broker import Broker, Report, quiet
from busy_power_loss import TIMEOUT_SECONDS, TOPIC, Ledger, unread
from cluster import Cluster
from damage import succeeds
from faults.node import Disk
from patience import wait_until
from restarts import brokerctl

# The records in flight exceed the journal, so producers have to wait and retaining starts even on a fast disk.
# With only two journal files, the flusher would copy most of each file before it is full.
SETTINGS = ["--cores", "1", "--memory", "512M", "--set", "journal_file_bytes=1MiB", "--set", "journal_files_max=4", "--set", "zookeeper_listen=off"]
IN_FLIGHT = 300
PARTITIONS = 16
RETAINED_FILES = "broker_journal_retained_files"
CLONE_NEWNS = 0x20000


class BrokerOnExt4(Broker):
    """A broker on ext4 in a file of forgetful-disk, which itself lacks the hard links that retaining needs."""

    def __init__(self) -> None:
        super().__init__(*SETTINGS)
        self.disk = Disk(self.folder)
        # If the disk's process were the last one to hold the ext4 mount, its exit would wait for itself.
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
            raise OSError(ctypes.get_errno(), "cannot create a mount namespace")
        self.image, self.data = Path(self.disk.path, "image"), Path(self.folder, "data")
        self.image.touch()
        self.data.mkdir()
        subprocess.run(["mkfs.ext4", "-q", "-N", "4096", "-J", "size=16", self.image, "2G"], check=True)
        subprocess.run(["sync", self.image, self.disk.path], check=True)
        self.mount()

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self.image, self.data], check=True)

    def lose_power(self) -> None:
        """Discards all unsynced sectors. Keeping some would corrupt ext4, which still writes after `off`."""
        self.disk.tell("off")
        self.process.kill()
        # `forget` unblocks the I/O of the exit and the unmount, and waits until the image is closed.
        with ThreadPoolExecutor() as pool:
            forgotten = pool.submit(self.disk.tell, "forget")
            self.process.wait()
            subprocess.run(["umount", "--lazy", self.data], check=True)
            forgotten.result()
        self.mount()

    def _clean_up(self) -> None:
        self.end()
        subprocess.run(["umount", "--lazy", self.data, self.disk.path], check=False)
        super()._clean_up()


class Load:
    """A topic on all nodes with the first as its preferred leader, and its acknowledged records."""

    def __init__(self, bootstrap: str, nodes: int, rng: random.Random) -> None:
        self.bootstrap, self.rng = bootstrap, rng
        self.ledger: Ledger = set()
        # The first bytes of each acknowledged value, which identify it in a file.
        self.prefixes: list[bytes] = []
        self.admin = quiet(AdminClient, {"bootstrap.servers": bootstrap})
        wait_until("all brokers", lambda: len(self.admin.list_topics(timeout=10).brokers) == nodes, TIMEOUT_SECONDS)
        replicas = sorted(self.admin.list_topics(timeout=10).brokers)
        config = {"segment.bytes": str(1 << 20), "min.insync.replicas": str(min(nodes, 2))}
        topic = NewTopic(TOPIC, PARTITIONS, replica_assignment=[replicas] * PARTITIONS, config=config)
        self.admin.create_topics([topic])[TOPIC].result(TIMEOUT_SECONDS)

    def on_delivery(self, error: Any, message: Any) -> None:
        if error is None:
            self.ledger.add((message.partition(), message.offset(), zlib.crc32(message.value())))
            self.prefixes.append(message.value()[:16])

    def crash_while_retaining(self, broker: Broker, crash: Callable[[], None]) -> None:
        """Produces until `broker` has retained several more files, and calls `crash` under load."""
        # Batches of 256 KiB would bypass the journal.
        producer = quiet(Producer, {"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "batch.size": 100_000})
        target = broker.metric(RETAINED_FILES) + self.rng.randrange(8, 16)

        def produce() -> bool:
            producer.poll(0)
            for _ in range(IN_FLIGHT - len(producer)):
                value = self.rng.randbytes(self.rng.randrange(50, 30_000))
                producer.produce(TOPIC, value, partition=self.rng.randrange(PARTITIONS), on_delivery=self.on_delivery)
            return bool(broker.metric(RETAINED_FILES) >= target)

        wait_until(f"{target:.0f} retained files", produce, TIMEOUT_SECONDS, pause=0.01)
        crash()
        producer.purge()
        producer.flush(TIMEOUT_SECONDS)

    def find_retained_record(self, broker: Broker) -> tuple[Path, int]:
        """The retained file and position of an acknowledged value that is in no other file of a stopped broker."""
        files = {path: path.read_bytes() for path in Path(broker.folder, "data").rglob("*") if path.is_file()}
        for prefix in self.prefixes[::-20]:
            paths = [path for path, content in files.items() if prefix in content]
            if len(paths) == 1 and paths[0].match("retained/*.data"):
                return paths[0], files[paths[0]].index(prefix)
        raise RuntimeError("no acknowledged record is only in a retained file")

    def verify(self, report: Report, when: str) -> None:
        missing = unread(self.bootstrap, self.ledger)
        report.check(not missing, f"{when}: {len(missing)} of {len(self.ledger)} acknowledged records are missing")

    def leaders(self) -> set[int]:
        return {partition.leader for partition in self.admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions.values()}


def power_loss(report: Report, rng: random.Random) -> int:
    """Uses a single broker, so that no other replica can make up for a loss."""
    broker = BrokerOnExt4()
    broker.start()
    load = Load(broker.bootstrap, 1, rng)

    def restart_and_verify(when: str) -> None:
        broker.start()
        load.verify(report, when)
        report.check(broker.metric("broker_log_damaged_partitions") == 0, f"{when}: no partition is damaged")

    for _ in range(2):
        load.crash_while_retaining(broker, broker.lose_power)
        report.say(f"{load.find_retained_record(broker)[0].name} has the only copy of a record")
        restart_and_verify("power loss while retaining")
    wait_until("all files are drained", lambda: broker.metric(RETAINED_FILES) == 0, TIMEOUT_SECONDS, pause=0.01)
    broker.lose_power()
    restart_and_verify("power loss after draining")
    return int(report.close(broker))


def damage(report: Report, rng: random.Random) -> int:
    """Corrupts a record in a retained file of the preferred leader, which must repair it and serve it again."""
    cluster = Cluster(3, *SETTINGS)
    cluster.start()
    broker, load = cluster.brokers[1], Load(cluster.bootstrap, 3, rng)
    passes = partial(succeeds, partial(brokerctl, cluster.bootstrap))
    load.crash_while_retaining(broker, broker.kill)
    path, position = load.find_retained_record(broker)
    content = bytearray(path.read_bytes())
    content[position] ^= 0xFF
    path.write_bytes(content)
    report.say(f"inverted byte {position} of {path.name}")
    broker.start()
    wait_until("a segment is repaired", lambda: broker.metric("broker_log_repaired_segments_total") > 0, TIMEOUT_SECONDS)
    wait_until("all files are drained", lambda: broker.metric(RETAINED_FILES) == 0, TIMEOUT_SECONDS)
    wait_until("all replicas are intact", lambda: passes("log", "verify"), TIMEOUT_SECONDS)
    wait_until("node 1 leads", lambda: passes("partition", "elect", TOPIC) and load.leaders() == {1}, TIMEOUT_SECONDS)
    load.verify(report, "on the repaired node")
    strays = Path(broker.folder, "data").glob(f"strays/*/retained.*/{path.name}")
    report.check([stray.read_bytes() for stray in strays] == [content], "strays/ keeps the corrupt file")
    wait_until("the stray is reported", lambda: broker.metric("broker_log_stray_partitions") > 0, TIMEOUT_SECONDS)
    return int(report.close(cluster))


def main() -> int:
    cases = {"power-loss": power_loss, "damage": damage}
    parser = argparse.ArgumentParser()
    parser.add_argument("case", choices=cases)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    report = Report(f"retained-{options.case}")
    report.say(f"seed {options.seed}")
    return cases[options.case](report, random.Random(options.seed))


if __name__ == "__main__":
    sys.exit(main())
