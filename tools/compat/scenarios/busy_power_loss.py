"""All three brokers lose power while their busy partitions bypass the journal. Every acknowledged record has to survive.

usage: real-faults --busy [--losses 3] [--seed N]
"""

import argparse
import random
import sys
import time
import zlib
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from broker import Report, quiet
from faults import catalogue
from faults.node import FaultyCluster
from patience import wait_until

TOPIC, PARTITIONS, REPLICAS = "busy", 3, 3
TIMEOUT_SECONDS = 120
IN_FLIGHT = 30

# The partition, offset and checksum of each acknowledged record. librdkafka has no offset for a batch that it
# reports as delivered because the next one was acknowledged.
Ledger = set[tuple[int, int | None, int]]


def produce_until_power_loss(cluster: FaultyCluster, ledger: Ledger, rng: random.Random, report: Report) -> None:
    def delivered(error: Any, message: Any) -> None:
        if error is None:
            ledger.add((message.partition(), message.offset(), zlib.crc32(message.value())))

    def send(count: int) -> None:
        for number in range(count):
            wait_until("acknowledgments", lambda: producer.poll(0) >= 0 and len(producer) < IN_FLIGHT, TIMEOUT_SECONDS, pause=0.001)
            # Phases of small records take the partitions back to the journal.
            size = rng.randrange(50, 500) if number % 200 >= 140 else rng.randrange(8_000, 50_000)
            producer.produce(TOPIC, rng.randbytes(size), partition=number % PARTITIONS, on_delivery=delivered)

    producer = quiet(Producer, {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 1, "linger.ms": 0})
    send(300)
    shares = [node.metric("broker_direct_bytes_total") / max(1.0, node.metric("broker_appended_bytes_total")) for node in cluster.brokers.values()]
    report.check(sum(share > 0.2 for share in shares) >= 2, f"leaders and followers bypass the journal: {', '.join(f'{share:.0%}' for share in shares)} of their bytes")
    send(rng.randrange(60, 200))
    catalogue.power_off_all(cluster, lambda: rng.getrandbits(32))
    producer.purge()
    producer.flush(TIMEOUT_SECONDS)


def unread(bootstrap: str, ledger: Ledger) -> Ledger:
    """The acknowledged records that cannot be read as they were written."""
    missing = set(ledger)
    consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True})
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in {partition for partition, _, _ in ledger}])
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while missing and time.monotonic() < deadline:
        for message in consumer.consume(100, 0.2):
            if message.error() is None:
                checksum = zlib.crc32(message.value())
                missing -= {(message.partition(), offset, checksum) for offset in (message.offset(), None)}
    consumer.close()
    return missing


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--losses", type=int, default=3)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args()
    report, rng = Report("busy-power-loss"), random.Random(options.seed)
    report.say(f"seed {options.seed}")
    cluster = FaultyCluster("--set", "journal_bypass=always")
    cluster.start()
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap})
    wait_until("three brokers", lambda: len(admin.list_topics(timeout=10).brokers) == REPLICAS, TIMEOUT_SECONDS)
    topic = NewTopic(TOPIC, PARTITIONS, REPLICAS, config={"min.insync.replicas": "2", "segment.bytes": str(2 << 20)})
    admin.create_topics([topic])[TOPIC].result(TIMEOUT_SECONDS)
    ledger: Ledger = set()
    for loss in range(1, options.losses + 1):
        produce_until_power_loss(cluster, ledger, rng, report)
        cluster.restart(list(cluster.brokers))
        missing = unread(cluster.bootstrap, ledger)
        report.check(not missing, f"power loss {loss}: {len(missing)} of {len(ledger)} acknowledged records are missing")
        damaged = sum(node.metric("broker_log_damaged_partitions") for node in cluster.brokers.values())
        report.check(damaged == 0, f"power loss {loss}: {damaged:.0f} replicas are damaged")
    for node in cluster.brokers.values():
        node.end()
    return int(report.close(cluster))


if __name__ == "__main__":
    sys.exit(main())
