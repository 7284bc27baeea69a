"""Damages every kind of file in a data directory in turn, beside the clients of restarts.py.

Each round stops or kills one node, damages one file and starts the node. The cluster must become healthy without a command that changes anything. The
node is then made the leader of a quiet topic with aborted transactions, which a read_committed consumer must read exactly.
usage: damage.py [--actions N] [--seed N] [--rate N]
"""

import argparse
import random
import shutil
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from broker import Report, quiet
from restarts import TOPIC, Clients, a_cluster, brokerctl, wait_until

ARCHIVE = "archive"
SEGMENT_BYTES = 1 << 20
FILES = [
    ".lock", "disk-check", "format", "layout", "meta.properties", "metadata.log", "**/sequence", "shards/*/*/checkpoints", "shards/*/*/journal/*.journal",
    *(f"topics/{ARCHIVE}-0/{name}" for name in ("partition.metadata", "*.log", "*.index", "*.timeindex", "*.txnindex")),
    f"topics/{TOPIC}-0/*.log", "topics/__consumer_offsets-*/*.log",
]
DIRECTORIES = [f"topics/{ARCHIVE}-0", "topics", "shards", "."]
# What a broker writes beside these is temporary, or the remains of damage.
TRANSIENT_KINDS = {".aside", ".cleaned", ".damaged", ".deleted", ".new", ".salvaged", ".swap", ".tmp", "lost"}
KNOWN_KINDS = {Path(pattern).suffix or Path(pattern).name for pattern in FILES} | TRANSIENT_KINDS


def truncate(path: Path, chance: random.Random) -> None:
    content = path.read_bytes()
    path.write_bytes(content[:chance.randrange(max(1, len(content.rstrip(b"\0"))))])


def overwrite(path: Path, chance: random.Random) -> None:
    """Inverts one byte of what the file holds."""
    content = bytearray(path.read_bytes() or b"\0")
    content[chance.randrange(max(1, len(content.rstrip(b"\0"))))] ^= 0xFF
    path.write_bytes(content)


def remove(path: Path, _chance: random.Random) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def fill_archive(bootstrap: str) -> list[bytes]:
    """Several segments of transactions, of which every third is aborted. Returns the committed values."""
    producer = quiet(Producer, {"bootstrap.servers": bootstrap, "transactional.id": ARCHIVE})
    producer.init_transactions(60)
    committed = []
    for transaction in range(30):
        values = [f"{transaction} {number} ".encode().ljust(20_000, b"v") for number in range(6)]
        producer.begin_transaction()
        for value in values:
            producer.produce(ARCHIVE, value)
        producer.flush(60)
        if transaction % 3 == 1:
            producer.abort_transaction(60)
        else:
            producer.commit_transaction(60)
            committed += values
    return committed


def read_archive(bootstrap: str) -> list[bytes | None]:
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True, "isolation.level": "read_committed"}
    consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, **settings})
    consumer.assign([TopicPartition(ARCHIVE, 0, OFFSET_BEGINNING)])
    values = []
    while (message := consumer.poll(60)) is not None and message.error() is None:
        values.append(message.value())
    consumer.close()
    if message is None or message.error().code() != KafkaError._PARTITION_EOF:
        raise RuntimeError(f"{ARCHIVE} cannot be read to its end: {message and message.error()}")
    return values


def succeeds(operate: Callable[..., str], *words: str) -> bool:
    try:
        operate(*words)
    except RuntimeError:
        return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--actions", type=int, default=3, help="how many of the three kinds of damage each file gets")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--rate", type=float, default=30, help="records per second of each producer")
    options = parser.parse_args()
    report, chance = Report("damage"), random.Random(options.seed)
    report.say(f"seed {options.seed}")
    cluster = a_cluster("--set", "log_scrub_interval_ms=500", "--set", "journal_file_bytes=4MiB", "--set", "transaction_state_log_num_partitions=2")
    cluster.start()
    operate = partial(brokerctl, cluster.bootstrap)
    operate("cluster", "--wait", "120")
    operate("topic", "create", ARCHIVE, "--partitions", "1", "--replication-factor", "3", "--config", f"segment.bytes={SEGMENT_BYTES}")
    archive = fill_archive(cluster.bootstrap)
    rounds = [(pattern, action) for pattern in FILES for action in chance.sample([remove, truncate, overwrite], options.actions)]
    rounds += [(pattern, remove) for pattern in DIRECTORIES]
    kinds: set[str] = set()
    with Clients(report, cluster, options.rate) as clients:
        for pattern, action in rounds:
            node = chance.choice(list(cluster.brokers))
            broker = cluster.brokers[node]
            data = Path(broker.folder, "data")
            # Only a clean stop is sure to leave every partition with a segment.
            is_killed = chance.random() < 0.5 and any(data.glob(pattern) if pattern != "." else [data])
            (broker.kill if is_killed else broker.stop)()
            kinds |= {path.suffix or path.name for path in data.rglob("*") if path.is_file()}
            path = chance.choice(sorted(data.glob(pattern))) if pattern != "." else data
            what = f"{action.__name__} {path.relative_to(broker.folder)} of {'killed' if is_killed else 'stopped'} node {node}"
            action(path, chance)
            report.say(what)
            broker.start()
            wait_until(f"the cluster is healthy after {what}", lambda: succeeds(operate, "log", "verify") and succeeds(operate, "cluster", "--check"))
            operate("partition", "move", ARCHIVE, "--to", ",".join(map(str, sorted(cluster.brokers, key=node.__ne__))))
            wait_until(f"node {node} leads {ARCHIVE}", partial(succeeds, operate, "partition", "elect", ARCHIVE))
            report.check(read_archive(cluster.bootstrap) == archive, f"node {node} serves exactly the committed records after {what}")
            clients.settle(what)
        clients.look("all damage")
    clients.conclude()
    report.check(kinds <= KNOWN_KINDS, f"every kind of file was damaged; others: {sorted(kinds - KNOWN_KINDS)}")
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
