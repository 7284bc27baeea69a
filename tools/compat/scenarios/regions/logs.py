"""Reads whole topics, and compares the counts with the input and one region with the other."""

import time
from collections import Counter
from typing import NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from broker import quiet
from ledger import committed

from .clients import APPLICATION, CHANGELOG, INPUT, OUTPUT, REPARTITION
from .clusters import TIMEOUT_SECONDS, Region


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes
    value: bytes


class Log(NamedTuple):
    """A topic's records by partition and offset, and the offset at which each partition ends."""

    records: list[Record]
    ends: dict[int, int]


def read(region: Region, topics: list[str], isolation: str = "read_committed") -> dict[str, Log]:
    """A topic that does not exist is empty."""
    consumer = quiet(Consumer, {"bootstrap.servers": region.bootstrap, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                                "auto.offset.reset": "earliest", "isolation.level": isolation, "check.crcs": True, "fetch.wait.max.ms": 20})
    try:
        known = consumer.list_topics(timeout=TIMEOUT_SECONDS).topics
        unread = {(topic, partition) for topic in topics if topic in known for partition in known[topic].partitions}
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for topic, partition in unread])
        logs, deadline = {topic: Log([], {}) for topic in topics}, time.monotonic() + TIMEOUT_SECONDS
        while unread:
            if time.monotonic() > deadline:
                raise RuntimeError(f"cannot read {sorted(unread)} in the {region.name}")
            for message in consumer.consume(10_000, 0.05):
                topic, partition, error = message.topic(), message.partition(), message.error()
                if error is None:
                    logs[topic].records.append(Record(partition, message.offset(), message.timestamp()[1], message.key(), message.value()))
                elif error.code() == KafkaError._PARTITION_EOF:
                    logs[topic].ends[partition] = message.offset()
                    unread.discard((topic, partition))
                elif error.code() != KafkaError._TRANSPORT:
                    raise RuntimeError(f"reading {topic}-{partition} in the {region.name}: {error}")
    finally:
        consumer.close()
    for log in logs.values():
        log.records.sort()
    return logs


def keys(region: Region, topic: str) -> list[bytes]:
    return [record.key for record in read(region, [topic])[topic].records]


def count_words(lines: Log) -> Counter[bytes]:
    return Counter(word for record in lines.records for word in record.value.split())


def wrong_counts(lines: Log, counts: Log) -> list[str]:
    """The application has no cache, so the output for a word that occurs n times must be exactly 1, 2, ..., n."""
    expected, latest, problems = count_words(lines), Counter[bytes](), []
    for record in counts.records:
        count = int.from_bytes(record.value, "big")
        if count != latest[record.key] + 1:
            problems.append(f"{record.key.decode()} goes from {latest[record.key]} to {count} at offset {record.offset} of {OUTPUT}-{record.partition}")
        latest[record.key] = count
    return problems + [f"{word.decode()} occurs {expected[word]} times, but its last count is {latest[word]}"
                       for word in sorted(expected | latest) if expected[word] != latest[word]]


def is_input_counted(region: Region) -> bool:
    """Whether the application has committed all input, in both of its stages. It does not depend on the counts being right."""
    return all(committed(region.bootstrap, APPLICATION, topic).get(record.partition, 0) > record.offset
               for topic in (INPUT, REPARTITION) for record in last_records(read(region, [topic], "read_uncommitted")[topic]))


def last_records(log: Log) -> list[Record]:
    return list({record.partition: record for record in log.records}.values())


def differences(east: Region, west: Region) -> list[str]:
    """Reads at both isolation levels, so that aborted records and the outcomes of transactions are compared too."""
    topics, problems = [INPUT, REPARTITION, CHANGELOG, OUTPUT], []
    for isolation in ("read_uncommitted", "read_committed"):
        in_east, in_west = read(east, topics, isolation), read(west, topics, isolation)
        for topic in topics:
            one, other = in_east[topic], in_west[topic]
            if one != other:
                unshared = sorted(set(one.records) ^ set(other.records))
                problems.append(f"{topic} with {isolation} ends at {one.ends} in the east and {other.ends} in the west, "
                                f"and {len(unshared)} records are in only one region: {unshared[:2]}")
    for topic in (INPUT, REPARTITION):
        offsets = [committed(region.bootstrap, APPLICATION, topic) for region in (east, west)]
        if offsets[0] != offsets[1]:
            problems.append(f"the group's offsets in {topic} are {offsets[0]} in the east and {offsets[1]} in the west")
    return problems
