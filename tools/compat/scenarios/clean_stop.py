"""librdkafka's exactly-once producers keep committing while each of three brokers is stopped in turn.

send_offsets_to_transaction never returns if the group's cached coordinator disappears before it has responded with NOT_COORDINATOR
(https://github.com/confluentinc/librdkafka/issues/5511).
"""

import argparse
import os
import subprocess
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from broker import Report, quiet
from cluster import Cluster

TOPIC, PRODUCERS, TIMEOUT_SECONDS = "output", 12, 30


class Worker(threading.Thread):
    """Commits a record and an offset of its own group in each transaction."""

    def __init__(self, bootstrap: str, index: int) -> None:
        super().__init__(daemon=True)
        self.producer = quiet(Producer, {"bootstrap.servers": bootstrap, "transactional.id": f"producer-{index}"})
        consumer = quiet(Consumer, {"bootstrap.servers": bootstrap, "group.id": f"group-{index}"})
        self.group = consumer.consumer_group_metadata()
        consumer.close()
        self.committed, self.is_stopping = threading.Semaphore(0), threading.Event()

    def run(self) -> None:
        self.producer.init_transactions()
        while not self.is_stopping.wait(0.02):
            self.producer.begin_transaction()
            try:
                self.producer.produce(TOPIC, b"record")
                self.producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, 1)], self.group)
                self.producer.commit_transaction()
                self.committed.release()
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                self.producer.abort_transaction()

    def makes_progress(self) -> bool:
        """Waits for two commits, because the first transaction may have begun before this call."""
        while self.committed.acquire(blocking=False):
            pass
        return all(self.committed.acquire(timeout=TIMEOUT_SECONDS) for _ in range(2))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stops", type=int, default=3)
    stops = parser.parse_args().stops
    report, cluster = Report("clean-stop"), Cluster(3, "--set", "min.insync.replicas=2")
    cluster.start()
    wait = [os.environ["BROKERCTL_BIN"], "-b", cluster.bootstrap, "cluster", "--wait", "60"]
    subprocess.run(wait, check=True, stdout=subprocess.DEVNULL)
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 6, 3)])[TOPIC].result(TIMEOUT_SECONDS)
    workers = [Worker(cluster.bootstrap, index) for index in range(PRODUCERS)]
    for worker in workers:
        worker.start()
    report.check(all(worker.makes_progress() for worker in workers), "all producers commit")
    for stop in range(stops):
        node = stop % 3 + 1
        cluster.brokers[node].stop()
        is_live = all(worker.makes_progress() for worker in workers)
        report.check(is_live, f"all producers commit while node {node} is stopped")
        if not is_live:
            break
        cluster.brokers[node].start()
        subprocess.run(wait, check=True, stdout=subprocess.DEVNULL)
    for worker in workers:
        worker.is_stopping.set()
    for worker in workers:
        worker.join(TIMEOUT_SECONDS / PRODUCERS)
    return int(report.close(cluster))


if __name__ == "__main__":
    sys.exit(main())
