"""A consumer without a subscription gets more partitions after its group's coordinator has moved to another node.

It asks the node that it knows for the offsets that the group has committed. librdkafka then asks again only for partitions that are named in the answer: with one that
names none, as Apache Kafka's, it never reads them (https://github.com/confluentinc/librdkafka/issues/5586).
usage: moved_coordinator.py
"""

import os
import subprocess
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from broker import Report, quiet
from cluster import Cluster
from patience import wait_until
from restarts import coordinator_of

TOPIC, GROUP, COMMITTED, PATIENCE_SECONDS = "moved", "a-group", 3, 30


def read_one(consumer: Consumer, what: str) -> int:
    """The offset of the next record."""
    found: list[int] = []

    def look() -> bool:
        for message in consumer.consume(1, timeout=0.2):
            offset = message.offset()
            if message.error() is None and offset is not None:
                found.append(offset)
        return bool(found)

    wait_until(what, look, seconds=PATIENCE_SECONDS)
    return found[0]


def main() -> int:
    report = Report("moved-coordinator")
    # The move leaves one replica. With a higher setting, the controller adds the others again.
    cluster = Cluster(3, "--set", "offsets_topic_replication_factor=1")
    cluster.start()
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap})
    wait_until("three brokers in the metadata", lambda: len(admin.list_topics(timeout=10).brokers) == 3, seconds=PATIENCE_SECONDS)
    admin.create_topics([NewTopic(TOPIC, 2, 3)])[TOPIC].result(PATIENCE_SECONDS)
    producer = quiet(Producer, {"bootstrap.servers": cluster.bootstrap})
    for number in range(10):
        for partition in (0, 1):
            producer.produce(TOPIC, str(number).encode(), partition=partition)
    report.check(producer.flush(PATIENCE_SECONDS) == 0, "records are written")

    config = {"bootstrap.servers": cluster.bootstrap, "group.id": GROUP, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    consumer = quiet(Consumer, config)
    consumer.commit(offsets=[TopicPartition(TOPIC, partition, COMMITTED) for partition in (0, 1)], asynchronous=False)
    consumer.assign([TopicPartition(TOPIC, 0)])
    report.check(read_one(consumer, "a record") == COMMITTED, "a consumer begins where its group has stood")

    offsets = "__consumer_offsets"
    partitions = admin.list_topics(offsets, timeout=10).topics[offsets].partitions
    coordinator = coordinator_of(GROUP, len(partitions))
    former = partitions[coordinator].leader
    other = next(node for node in cluster.brokers if node != former)
    command = [os.environ["BROKERCTL_BIN"], "-b", cluster.bootstrap, "partition", "move", f"{offsets}:{coordinator}", "--to", str(other)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    consumer.assign([TopicPartition(TOPIC, 1)])
    report.check(read_one(consumer, "a record of the next partition") == COMMITTED, "and it does so after the coordinator has moved")
    consumer.close()
    return report.close(cluster)


if __name__ == "__main__":
    sys.exit(main())
