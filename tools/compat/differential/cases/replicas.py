"""Reads and writes at the leader, at a follower and at a node without a replica, with missing, stale and boundary values."""

import messages
import records
from client import Request
from session import FOLLOWER, LEADER, Case, Session, first, has

UNKNOWN_ID = bytes(range(16))
TOPIC_CONFIGS = 2


def filled_topic(s: Session) -> str:
    """It holds the offsets 1 and 2, and both replicas know it."""
    topic = s.create_topic()
    for _ in range(3):
        s.require(messages.produce(topic, records.batch()))
    s.until(messages.fetch(topic), has(high_watermark=3), other_node=True)
    s.require(Request("DeleteRecords", 2, {"topics": messages.partition_list({topic: [0]}, offset=1), "timeout_ms": messages.TIMEOUT_MS}))
    s.until(messages.fetch(topic, 1), has(log_start_offset=1), other_node=True)
    return topic


def roles(s: Session) -> None:
    topic, unreplicated = filled_topic(s), s.create_topic("unreplicated", replicas=(LEADER,))
    s.topic_ids[s.name("unknown")] = UNKNOWN_ID
    targets = {
        "leader": (topic, 0, False), "follower": (topic, 0, True), "no replica": (unreplicated, 0, True), "unknown topic": (s.name("unknown"), 0, False),
        "unknown partition": (topic, 1, False), "negative partition": (topic, -1, False),
    }
    for label, (name, partition, other_node) in targets.items():
        s.scenario(label)
        topic_id = s.topic_ids[name]
        for version in (4, 10, 11, 12, 13, 16, 18):
            s.check("", messages.fetch(name, 1, version, partition, topic_id), other_node=other_node)
        for epoch in (-2, 0, 1):
            s.check(f"leader epoch {epoch}", messages.fetch(name, 1, 16, partition, topic_id, epoch), other_node=other_node)
            s.check(f"leader epoch {epoch}", messages.list_offsets(name, partition=partition, leader_epoch=epoch), other_node=other_node)
            s.check(f"leader epoch {epoch}", messages.offset_for_leader_epoch(name, 0, partition, epoch), other_node=other_node)
        s.check("debugging replica", messages.list_offsets(name, partition=partition, replica_id=-2), other_node=other_node)
        for offset in (-2, 0, 4):
            topics = messages.partition_list({name: [partition]}, offset=offset)
            s.check(f"offset {offset}", Request("DeleteRecords", 2, {"topics": topics, "timeout_ms": messages.TIMEOUT_MS}), other_node=other_node)
        if label != "leader":
            for version in (3, 9, 10, 13):
                s.check("", messages.produce(name, records.batch(), version, partition, topic_id), other_node=other_node)


def boundaries(s: Session) -> None:
    topic = filled_topic(s)
    for node, other_node in {"leader": False, "follower": True}.items():
        for offset in (-1, 0, 1, 3, 4, 2**63 - 1):
            s.check(f"offset {offset} at the {node}", messages.fetch(topic, offset), other_node=other_node)
        for max_bytes in (0, 1):
            s.check(f"max_bytes {max_bytes} at the {node}", messages.fetch(topic, 1, max_bytes=max_bytes), other_node=other_node)
    for timestamp in (-7, -6, -5, -4, -3, -2, -1, 0, 2**63 - 1):
        for version in (1, 10, 11):
            s.check(f"timestamp {timestamp}", messages.list_offsets(topic, timestamp, version), ignore="offset" if timestamp == -3 else "")
    for epoch in (-1, 0, 1):
        s.check(f"epoch {epoch}", messages.offset_for_leader_epoch(topic, epoch))
    s.check("unknown session", messages.fetch(topic, 1, session_id=12345, session_epoch=1))
    batch = records.batch()
    s.check("acks 2", messages.produce(topic, batch, acks=2))
    s.check("wrong checksum", messages.produce(topic, batch[:-1] + b"\1"))
    s.check("internal topic", messages.produce("__consumer_offsets", batch))


def new_leader(s: Session) -> None:
    topic = filled_topic(s)
    s.require(Request("AlterPartitionReassignments", 1, {"topics": messages.partition_list({topic: [0]}, replicas=[FOLLOWER, LEADER])}))
    s.await_metadata()
    s.require(Request("ElectLeaders", 2, {"topic_partitions": [{"topic": topic, "partitions": [0]}]}))
    s.await_metadata()
    epoch = first(s.require(messages.metadata([topic])), "leader_epoch")
    s.until(messages.list_offsets(topic), has(offset=3), other_node=True)
    for node, other_node in {"former leader": False, "new leader": True}.items():
        for label, leader_epoch in {"stale": 0, "current": epoch, "future": epoch + 1}.items():
            s.scenario(f"{label} epoch at the {node}")
            s.check("", messages.fetch(topic, 1, 16, topic_id=s.topic_ids[topic], leader_epoch=leader_epoch), other_node=other_node)
            s.check("", messages.list_offsets(topic, leader_epoch=leader_epoch), other_node=other_node)
            s.check("", messages.offset_for_leader_epoch(topic, leader_epoch=leader_epoch), other_node=other_node)
        s.scenario(node)
        s.check("", messages.produce(topic, records.batch()), other_node=other_node)


def decompressed_size(s: Session) -> None:
    topic, limit = s.create_topic(), "max.decompressed.message.bytes"
    s.check("defaults", messages.describe_configs(TOPIC_CONFIGS, topic, [limit, "remote.copy.lag.ms", "remote.copy.lag.bytes"]))
    for value in (0, 1, 2**31 - 1, 50):
        s.check(f"limit {value}", messages.alter_configs(TOPIC_CONFIGS, topic, {limit: str(value)}))
    s.await_metadata()
    for codec, attributes in {"gzip": records.GZIP, "uncompressed": 0}.items():
        for value_bytes in (44, 45):
            batch = records.batch(attributes=attributes, count=2, value_bytes=value_bytes)
            s.check(f"{codec}, {value_bytes} bytes", messages.produce(topic, batch), ignore="log_start_offset")


CASES: dict[str, Case] = {case.__name__: case for case in (roles, boundaries, new_leader, decompressed_size)}
