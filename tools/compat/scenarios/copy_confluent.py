"""Copies a topic into another one of as many partitions until standard input is closed: up to 100 records are a transaction with the group's offsets, and some of these
are aborted by chance. confluent-kafka; Copy of the Java client is the same.

usage: copy_confluent.py NAME GROUP INPUT OUTPUT ABORTED LOG   ABORTED is the share of transactions that are aborted; a line of LOG is an outcome with the number of records

With COPY_PROTOCOL (classic or consumer), the clients use that group protocol and their default timeouts and backoff.
"""

import os
import random
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, TextIO

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, Producer, TopicPartition

from broker import quiet

SIZE, CALL_SECONDS = 100, 30
# librdkafka's send_offsets_to_transaction may never return when the broker that it took for the group's coordinator has been away, whatever its time-out
# (https://github.com/confluentinc/librdkafka/issues/5511). The whole group waits for such a member.
HANGS_SECONDS = 45
# librdkafka purges its queue once per abort_transaction call. If it misses a batch that awaits a retry, the call times out and must be repeated,
# with Apache Kafka too. See "Graceful shutdown" in docs/troubleshoot.md.
ABORT_SECONDS = 3
PROTOCOL = os.environ.get("COPY_PROTOCOL")
QUICK_RECOVERY = {"reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000}
CONSUMER = {"group.protocol": PROTOCOL} if PROTOCOL else {
    "partition.assignment.strategy": "range", "session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "fetch.wait.max.ms": 50, **QUICK_RECOVERY}
PRODUCER = {} if PROTOCOL else {"transaction.timeout.ms": 10_000, "linger.ms": 2, **QUICK_RECOVERY}


class Copier:
    def __init__(self, name: str, group: str, source: str, output: str, aborted: float, log: TextIO) -> None:
        self.name, self.source, self.output, self.aborted, self.log = name, source, output, aborted, log
        self.producer: Producer | None = None
        # What is read and in no transaction yet. When partitions go, the next owner reads it.
        self.batch: list[Message] = []
        self.membership: Any = None
        # Since when a call of the producer lasts.
        self.calling: float | None = None
        self.consumer = quiet(Consumer, {
            "bootstrap.servers": os.environ["BOOTSTRAP"], "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "isolation.level": "read_committed",
            **CONSUMER})
        self.consumer.subscribe([source], on_assign=self.assigned, on_revoke=self.gone, on_lost=self.gone)

    def assigned(self, consumer: Consumer, _partitions: list[TopicPartition]) -> None:
        # Taken now: a member that has been expelled has none, and offsets without one are not checked.
        self.membership = consumer.consumer_group_metadata()

    def gone(self, _consumer: Consumer, _partitions: list[TopicPartition]) -> None:
        self.batch.clear()

    def transact(self) -> None:
        began = time.monotonic()
        while len(self.batch) < SIZE and time.monotonic() < began + 0.1:
            message = self.consumer.poll(0.02)
            if message is not None and message.error() is None:
                self.batch.append(message)
        if not self.batch:
            return
        batch, self.batch = self.batch, []
        if PROTOCOL == "consumer":
            # The member epoch can change without a new assignment.
            self.membership = self.consumer.consumer_group_metadata()
        try:
            producer = self.ready()
            producer.begin_transaction()
            offsets: dict[int, TopicPartition] = {}
            for message in batch:
                partition, offset = message.partition(), message.offset()
                assert partition is not None and offset is not None, "a record without an error has a place"
                producer.produce(self.output, message.value(), message.key(), partition=partition)
                offsets[partition] = TopicPartition(self.source, partition, offset + 1)
            self.insist(lambda: producer.send_offsets_to_transaction(list(offsets.values()), self.membership, CALL_SECONDS))
            if random.random() >= self.aborted:
                self.insist(lambda: producer.commit_transaction(CALL_SECONDS))
                self.say("committed", len(batch))
                return
        except KafkaException as error:
            self.say("error", error)
        self.abort(len(batch))
        self.go_back()

    def insist(self, call: Callable[[], None]) -> None:
        """Calls until it is done or has failed for good: librdkafka says which errors pass."""
        while True:
            self.calling = time.monotonic()
            try:
                return call()
            except KafkaException as error:
                if not error.args[0].retriable():
                    raise
                self.say("waits", error)
            finally:
                self.calling = None

    def ready(self) -> Producer:
        """The producer, a new one where there is none: what its id had open is ended then."""
        if self.producer is None:
            made = quiet(Producer, {"bootstrap.servers": os.environ["BOOTSTRAP"], "transactional.id": self.name, **PRODUCER})
            self.insist(lambda: made.init_transactions(CALL_SECONDS))
            self.producer = made
        return self.producer

    def abort(self, count: int) -> None:
        """Ends the transaction; if the producer cannot, the next one with its id will."""
        producer = self.producer
        if producer is None:
            return
        try:
            self.insist(lambda: producer.abort_transaction(ABORT_SECONDS))
            self.say("aborted", count)
        except KafkaException as error:
            self.say("replaced", error)
            self.producer = None

    def go_back(self) -> None:
        """To the offsets that the group has, once no transaction of this copier is open."""
        while True:
            try:
                self.ready()
                for partition in self.consumer.committed(self.consumer.assignment(), timeout=CALL_SECONDS):
                    if partition.error is not None:
                        raise KafkaException(partition.error)
                    if partition.offset < 0:
                        partition.offset = OFFSET_BEGINNING
                    self.consumer.seek(partition)
                return
            except KafkaException as error:
                self.say("waits", error)

    def watch(self) -> None:
        """Begins anew, as a new process, when a call does not return."""
        while True:
            time.sleep(1)
            calling = self.calling
            if calling is not None and time.monotonic() > calling + HANGS_SECONDS:
                self.say("hangs", "and begins anew")
                os.execv(sys.executable, sys.orig_argv)

    def say(self, outcome: str, what: object) -> None:
        self.log.write(f"{outcome} {what}".replace("\n", " ") + "\n")


def main(name: str, group: str, source: str, output: str, aborted: str, path: str) -> int:
    stop = threading.Event()

    def listen() -> None:
        sys.stdin.read()
        stop.set()

    threading.Thread(target=listen, daemon=True).start()
    with open(path, "a", buffering=1) as log:
        copier = Copier(name, group, source, output, float(aborted), log)
        threading.Thread(target=copier.watch, daemon=True).start()
        while not stop.is_set():
            copier.transact()
        copier.consumer.close()
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
