"""Requests with ordinary values, by default in the highest version that both brokers serve. Keyword arguments set further fields."""

from collections.abc import Iterable, Mapping
from typing import Any

import client
from client import Request
from codec import NO_UUID, Message

TIMEOUT_MS = 60_000
LONG_MS = 600_000
READ_UNCOMMITTED, READ_COMMITTED = 0, 1
LATEST, EARLIEST = -1, -2
# Partitions by topic.
Partitions = Mapping[str, Iterable[int]]
# Names by entity type; None is the default entity.
QuotaEntity = Mapping[str, str | None]


def topic_list(partitions: Partitions, field: str = "partitions") -> list[Message]:
    return [{"name": topic, field: list(indexes)} for topic, indexes in partitions.items()]


def partition_list(partitions: Partitions, **fields: Any) -> list[Message]:
    return [{"name": topic, "partitions": [{"partition_index": index} | fields for index in indexes]} for topic, indexes in partitions.items()]


def produce(topic: str, records: bytes | None, version: int = 12, partition: int = 0, topic_id: bytes = NO_UUID, **fields: Any) -> Request:
    data = [{"name": topic, "topic_id": topic_id, "partition_data": [{"index": partition, "records": records}]}]
    return Request("Produce", version, {"acks": -1, "timeout_ms": TIMEOUT_MS, "topic_data": data} | fields)


def fetch(topic: str, offset: int = 0, version: int = 12, partition: int = 0, topic_id: bytes = NO_UUID, leader_epoch: int = -1, **fields: Any) -> Request:
    partitions = [{"partition": partition, "fetch_offset": offset, "current_leader_epoch": leader_epoch, "partition_max_bytes": 1 << 20}]
    return Request("Fetch", version, {"topics": [{"topic": topic, "topic_id": topic_id, "partitions": partitions}]} | fields)


def list_offsets(topic: str, timestamp: int = LATEST, version: int = 11, partition: int = 0, leader_epoch: int = -1, **fields: Any) -> Request:
    topics = partition_list({topic: [partition]}, timestamp=timestamp, current_leader_epoch=leader_epoch)
    return Request("ListOffsets", version, {"replica_id": -1, "topics": topics, "timeout_ms": TIMEOUT_MS} | fields)


def offset_for_leader_epoch(topic: str, epoch: int = 0, partition: int = 0, leader_epoch: int = -1) -> Request:
    partitions = [{"partition": partition, "leader_epoch": epoch, "current_leader_epoch": leader_epoch}]
    return Request("OffsetForLeaderEpoch", 4, {"replica_id": -1, "topics": [{"topic": topic, "partitions": partitions}]})


def metadata(topics: Iterable[str] | None, version: int = 13, **fields: Any) -> Request:
    names = None if topics is None else [{"name": topic} for topic in topics]
    return Request("Metadata", version, {"topics": names, "allow_auto_topic_creation": False} | fields)


def find_coordinator(key: str, key_type: int, version: int = 6) -> Request:
    return Request("FindCoordinator", version, {"key": key, "coordinator_keys": [key], "key_type": key_type})


def create_topics(partition_counts: Mapping[str, int], version: int = 7, validate_only: bool = False, **fields: Any) -> Request:
    topics = [{"name": name, "num_partitions": count, "replication_factor": 1} | fields for name, count in partition_counts.items()]
    return Request("CreateTopics", version, {"topics": topics, "validate_only": validate_only})


def create_partitions(counts: Mapping[str, int], version: int = 3, **fields: Any) -> Request:
    topics = [{"name": name, "count": count, "assignments": None} for name, count in counts.items()]
    return Request("CreatePartitions", version, {"topics": topics, "timeout_ms": TIMEOUT_MS} | fields)


def delete_topics(topics: list[str | bytes], version: int = 6) -> Request:
    """By name or by id."""
    states = [{"name" if isinstance(topic, str) else "topic_id": topic} for topic in topics]
    return Request("DeleteTopics", version, {"topics": states, "topic_names": topics, "timeout_ms": TIMEOUT_MS})


def describe_producers(partitions: Partitions) -> Request:
    return Request("DescribeProducers", 0, {"topics": topic_list(partitions, "partition_indexes")})


def describe_transactions(*ids: str) -> Request:
    return Request("DescribeTransactions", 0, {"transactional_ids": ids})


def init_producer_id(transactional_id: str | None, version: int = 5, **fields: Any) -> Request:
    return Request("InitProducerId", version, {"transactional_id": transactional_id, "transaction_timeout_ms": LONG_MS} | fields)


def offset_commit(group: str, partitions: Partitions, version: int = 9, offset: int = 1, metadata: str | None = "", **fields: Any) -> Request:
    topics = partition_list(partitions, committed_offset=offset, committed_metadata=metadata)
    return Request("OffsetCommit", version, {"group_id": group, "topics": topics} | fields)


def offset_fetch(group: str, partitions: Partitions | None, version: int = 9, require_stable: bool = False, **fields: Any) -> Request:
    wanted = {"group_id": group, "topics": None if partitions is None else topic_list(partitions, "partition_indexes")}
    return Request("OffsetFetch", version, wanted | {"groups": [wanted | fields], "require_stable": require_stable})


def offset_delete(group: str, partitions: Partitions) -> Request:
    return Request("OffsetDelete", 0, {"group_id": group, "topics": partition_list(partitions)})


def describe_groups(*groups: str, version: int = 6, **fields: Any) -> Request:
    return Request("DescribeGroups", version, {"groups": groups} | fields)


def describe_consumer_groups(*groups: str, version: int = 1, **fields: Any) -> Request:
    return Request("ConsumerGroupDescribe", version, {"group_ids": groups} | fields)


def delete_groups(*groups: str) -> Request:
    return Request("DeleteGroups", 2, {"groups_names": groups})


def alter_configs(resource_type: int, name: str, values: Mapping[str, str | None], **fields: Any) -> Request:
    """None removes a value."""
    configs = [{"name": config, "config_operation": int(value is None), "value": value} for config, value in values.items()]
    return Request("IncrementalAlterConfigs", 1, {"resources": [{"resource_type": resource_type, "resource_name": name, "configs": configs}]} | fields)


def describe_configs(resource_type: int, name: str, keys: list[str] | None = None) -> Request:
    return Request("DescribeConfigs", 4, {"resources": [{"resource_type": resource_type, "resource_name": name, "configuration_keys": keys}]})


def upsert_user(name: str) -> Request:
    credential = {"name": name, "mechanism": 1, "iterations": client.ITERATIONS, "salt": client.SALT, "salted_password": client.SALTED_PASSWORD}
    return Request("AlterUserScramCredentials", 0, {"upsertions": [credential]})


def alter_quotas(entity: QuotaEntity, values: Mapping[str, float | None], **fields: Any) -> Request:
    """None removes a value."""
    names = [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()]
    operations = [{"key": key, "value": value or 0, "remove": value is None} for key, value in values.items()]
    return Request("AlterClientQuotas", 1, {"entries": [{"entity": names, "ops": operations}]} | fields)


def describe_quotas(entity: QuotaEntity, **fields: Any) -> Request:
    components = [{"entity_type": kind, "match_type": int(name is None), "match": name} for kind, name in entity.items()]
    return Request("DescribeClientQuotas", 1, {"components": components} | fields)
