"""A transactional producer, as the requests that it would send."""

from dataclasses import dataclass, replace
from typing import Any

import messages
import records
from client import Request
from codec import Message
from messages import Partitions
from session import Session, first


@dataclass(frozen=True)
class Protocol:
    """The request versions of one generation of clients."""

    init: int
    add_partitions: int
    add_offsets: int
    produce: int
    commit_offsets: int
    end: int

    @property
    def is_v2(self) -> bool:
        """KIP-890: partitions are added implicitly, and each transaction has its own epoch."""
        return self.end >= 5


PROTOCOLS = {
    "0.11": Protocol(init=0, add_partitions=0, add_offsets=0, produce=3, commit_offsets=0, end=0),
    "2.5": Protocol(init=3, add_partitions=1, add_offsets=1, produce=8, commit_offsets=3, end=1),
    "3.8": Protocol(init=5, add_partitions=3, add_offsets=4, produce=11, commit_offsets=4, end=4),
    "4.0": Protocol(init=5, add_partitions=3, add_offsets=4, produce=12, commit_offsets=5, end=5),
}


@dataclass
class Producer:
    protocol: Protocol
    transactional_id: str
    producer_id: int = -1
    epoch: int = -1

    def adopt(self, response: Message) -> "Producer":
        """Takes the id and epoch of an InitProducerId or EndTxn response, if it has any."""
        if response.get("producer_id", -1) >= 0 and response["error_code"] == "NONE":
            self.producer_id, self.epoch = response["producer_id"], response["producer_epoch"]
        return self

    def with_epoch(self, epoch: int) -> "Producer":
        return replace(self, epoch=epoch)

    def identity(self, prefix: str = "") -> Message:
        return {f"{prefix}transactional_id": self.transactional_id, f"{prefix}producer_id": self.producer_id, f"{prefix}producer_epoch": self.epoch}

    def init(self, **fields: Any) -> Request:
        return messages.init_producer_id(version=self.protocol.init, **self.identity() | fields)

    def add_partitions(self, partitions: Partitions) -> Request:
        body = self.identity("v3_and_below_") | {"v3_and_below_topics": messages.topic_list(partitions)}
        return Request("AddPartitionsToTxn", self.protocol.add_partitions, body)

    def add_partitions_as_broker(self, partitions: Partitions, verify_only: bool, version: int = 5) -> Request:
        transaction = self.identity() | {"verify_only": verify_only, "topics": messages.topic_list(partitions)}
        return Request("AddPartitionsToTxn", version, {"transactions": [transaction]})

    def add_offsets(self, group: str) -> Request:
        return Request("AddOffsetsToTxn", self.protocol.add_offsets, self.identity() | {"group_id": group})

    def produce(self, topic: str, sequence: int = 0, partition: int = 0) -> Request:
        batch = records.batch(self.producer_id, self.epoch, sequence, attributes=records.TRANSACTIONAL)
        return messages.produce(topic, batch, self.protocol.produce, partition, transactional_id=self.transactional_id)

    def commit_offsets(self, group: str, partitions: Partitions, offset: int = 1, metadata: str | None = "", **fields: Any) -> Request:
        topics = messages.partition_list(partitions, committed_offset=offset, committed_metadata=metadata)
        return Request("TxnOffsetCommit", self.protocol.commit_offsets, self.identity() | {"group_id": group, "topics": topics} | fields)

    def end(self, commit: bool) -> Request:
        return Request("EndTxn", self.protocol.end, self.identity() | {"committed": commit})

    def write_marker(self, partitions: Partitions, commit: bool = False, coordinator_epoch: int = 0, transaction_version: int | None = None) -> Request:
        marker = {"producer_id": self.producer_id, "producer_epoch": self.epoch, "transaction_result": commit, "coordinator_epoch": coordinator_epoch}
        rest = {"topics": messages.topic_list(partitions, "partition_indexes"), "transaction_version": transaction_version}
        return Request("WriteTxnMarkers", 1 if transaction_version is None else 2, {"markers": [marker | rest]})

    def describe(self) -> Request:
        return messages.describe_transactions(self.transactional_id)


def start(s: Session, protocol: Protocol, transactional_id: str, **fields: Any) -> Producer:
    producer = Producer(protocol, transactional_id)
    return producer.adopt(s.require(producer.init(**fields)))


def write(s: Session, producer: Producer, topic: str, sequence: int = 0) -> None:
    if not producer.protocol.is_v2:
        s.require(producer.add_partitions({topic: [0]}))
    s.require(producer.produce(topic, sequence))


def add_group(s: Session, producer: Producer, group: str) -> None:
    if not producer.protocol.is_v2:
        s.require(producer.add_offsets(group))


def await_markers(s: Session, producer: Producer) -> Message:
    return s.until(producer.describe(), lambda response: not first(response, "transaction_state").startswith("Prepare"))


def finish(s: Session, producer: Producer, commit: bool) -> None:
    producer.adopt(s.require(producer.end(commit)))
    await_markers(s, producer)
