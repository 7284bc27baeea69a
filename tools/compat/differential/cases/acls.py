"""Every authorized request from users with different permissions, and the administration of ACLs."""

from collections.abc import Iterator
from functools import partial

import messages
import records
from client import Request
from codec import Message
from session import Case, Session

from cases.members import ClassicMember, ConsumerMember, join_consumer_group
from cases.producer import PROTOCOLS, start

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
RESOURCE_TYPES = {"topic": TOPIC, "group": GROUP, "cluster": CLUSTER, "transactional id": TRANSACTIONAL_ID}
OPERATIONS = {
    "all": 2, "read": 3, "write": 4, "create": 5, "delete": 6, "alter": 7, "describe": 8, "cluster action": 9, "describe configs": 10, "alter configs": 11,
    "idempotent write": 12,
}
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
CONFIG_RESOURCE_TYPES = {"topic": 2, "broker": 4, "logger": 8, "client metrics": 16, "group": 32}
UNKNOWN_ID = bytes(range(16))
# Resource type, operation and permission type.
Grant = tuple[int, int, int]


def acl(user: str, resource_type: int, name: str, operation: int, **fields: object) -> Message:
    entry = {"principal": f"User:{user}", "host": "*", "operation": operation, "permission_type": ALLOW}
    return {"resource_type": resource_type, "resource_name": name, "resource_pattern_type": LITERAL} | entry | fields


def create_acls(*acls: Message) -> Request:
    return Request("CreateAcls", 3, {"creations": acls})


def acl_filter(user: str, **fields: object) -> Message:
    anything = {"resource_type_filter": ANY, "resource_name_filter": None, "pattern_type_filter": ANY, "host_filter": None, "operation": ANY}
    return anything | {"principal_filter": f"User:{user}", "permission_type": ANY} | fields


def topic_requests(topic: str, topic_id: bytes) -> Iterator[Request]:
    partitions = {topic: [0]}
    yield messages.fetch(topic, version=17, topic_id=topic_id)
    yield messages.fetch(topic)
    yield messages.list_offsets(topic)
    yield messages.offset_for_leader_epoch(topic)
    yield messages.describe_producers(partitions)
    yield messages.metadata([topic], include_topic_authorized_operations=True)
    yield Request("Metadata", 12, {"topics": [{"topic_id": topic_id, "name": None}]})
    yield Request("DescribeTopicPartitions", 0, {"topics": [{"name": topic}]})
    yield Request("DeleteRecords", 2, {"topics": messages.partition_list(partitions, offset=0), "timeout_ms": messages.TIMEOUT_MS})
    yield messages.produce(topic, records.batch())
    yield messages.produce(topic, records.batch(), 13, topic_id=topic_id)
    yield messages.create_topics({topic: 1}, validate_only=True)
    yield messages.create_partitions({topic: 2}, validate_only=True)


def group_requests(s: Session, topic: str) -> Iterator[Request]:
    group, partitions = s.name("simple"), {topic: [0], s.name("unknown"): [0]}
    s.require(messages.offset_commit(group, {topic: [0]}))
    member = join_consumer_group(s, ConsumerMember(s.name("consumers"), topic))
    classic = ClassicMember(group, topic, None, "member-unknown", 1)
    yield from (classic.join(), classic.sync(), classic.heartbeat(), classic.leave(2), classic.leave())
    yield from (messages.offset_fetch(group, partitions, version) for version in (1, 7, 9))
    yield messages.offset_fetch(group, None, 8)
    yield messages.offset_commit(group, partitions)
    yield messages.describe_groups(group, s.name("unknown"), include_authorized_operations=True)
    yield messages.describe_consumer_groups(member.group, s.name("unknown"), include_authorized_operations=True)
    yield Request("ListGroups", 5, {})
    yield member.heartbeat(0)
    yield ConsumerMember(s.name("new"), topic).join()
    yield messages.offset_delete(group, partitions)
    yield messages.delete_groups(group, s.name("unknown"))


def transaction_requests(s: Session, topic: str) -> Iterator[Request]:
    for generation in ("3.8", "4.0"):
        producer = start(s, PROTOCOLS[generation], s.name(generation))
        if generation == "3.8":
            yield producer.add_partitions({topic: [0], s.name("unknown"): [0]})
            yield producer.add_offsets(s.name("group"))
            yield producer.add_partitions_as_broker({topic: [0]}, verify_only=True)
            yield producer.write_marker({s.name("unknown"): [0]})
        s.require(producer.add_partitions({topic: [0]}))
        if generation == "3.8":
            yield producer.describe()
            yield Request("ListTransactions", 2, {})
        yield producer.produce(topic)
        yield producer.commit_offsets(s.name("group"), {topic: [0], s.name("unknown"): [0]})
        yield producer.end(commit=False)
    yield messages.init_producer_id(s.name("new"))
    yield messages.init_producer_id(None, 4)


def cluster_requests(s: Session, topic: str) -> Iterator[Request]:
    """None of them changes anything."""
    nobody = s.name("nobody")
    yield Request("DescribeCluster", 2, {"include_cluster_authorized_operations": True})
    yield messages.metadata([], 10, include_cluster_authorized_operations=True)
    yield Request("DescribeAcls", 3, acl_filter(nobody))
    yield Request("DeleteAcls", 3, {"filters": [acl_filter(nobody)]})
    yield create_acls(acl(nobody, TOPIC, "", OPERATIONS["read"]))
    yield messages.describe_quotas({"user": nobody})
    yield messages.alter_quotas({"user": nobody}, {"producer_byte_rate": 1}, validate_only=True)
    yield Request("DescribeUserScramCredentials", 0, {"users": [{"name": nobody}]})
    yield Request("AlterUserScramCredentials", 0, {"deletions": [{"name": nobody, "mechanism": 1}]})
    yield Request("DescribeLogDirs", 5, {"topics": []})
    yield from (Request("ElectLeaders", version, {"topic_partitions": [{"topic": topic, "partitions": [0]}]}) for version in (0, 2))
    yield Request("AlterPartitionReassignments", 1, {"topics": messages.partition_list({topic: [0]})})
    yield Request("ListPartitionReassignments", 0, {"topics": messages.topic_list({topic: [0]}, "partition_indexes")})
    yield Request("DescribeQuorum", 2, {"topics": [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]})
    yield Request("UpdateFeatures", 2, {"feature_updates": [{"feature": "group.version", "max_version_level": 1}], "validate_only": True})
    yield Request("UnregisterBroker", 0, {"broker_id": 999})
    yield Request("UnregisterController", 0, {"controller_id": 999})
    yield Request("GetTelemetrySubscriptions", 0, {})
    yield Request("ListConfigResources", 1, {"resource_types": [CONFIG_RESOURCE_TYPES["broker"]]})


def permissions(grants: list[Grant], s: Session) -> None:
    """The grants apply to the cluster and to all resources of the case."""
    user = s.create_user()
    for resource_type, operation, permission in grants:
        name, pattern = ("kafka-cluster", LITERAL) if resource_type == CLUSTER else (s.prefix, PREFIXED)
        s.require(create_acls(acl(user, resource_type, name, operation, resource_pattern_type=pattern, permission_type=permission)))
    topic = s.create_topic()
    # What a permitted request describes is not the subject here.
    check = partial(s.check, user=user, ignore="configs log_dir total_bytes usable_bytes node_id base_offset")

    for request in topic_requests(topic, s.topic_ids[topic]):
        if request.api != "Produce":
            check("at the follower", request, other_node=True)
    for request in topic_requests(topic, s.topic_ids[topic]):
        check("at the leader", request)
    check("at the follower", messages.produce(topic, records.batch()), other_node=True)
    for request in topic_requests(s.name("unknown"), UNKNOWN_ID):
        check("unknown topic", request)
    check("all topics", messages.metadata(None), ignore="partitions topic_id")
    check("as a replica", messages.fetch(s.name("unknown"), replica_id=99))

    for key_type, kind in enumerate(("group", "transactional id")):
        for version in (3, 6):
            check(kind, messages.find_coordinator(s.name("key"), key_type, version))
    for request in group_requests(s, topic):
        check("", request)
    check("at another node", messages.offset_commit(s.name("simple"), {topic: [0]}), other_node=True)
    for request in transaction_requests(s, topic):
        check("transaction", request)
    check("at another node", messages.init_producer_id(s.name("new")), other_node=True)
    # Node 2 has to forward what is for the controller.
    for request in cluster_requests(s, topic):
        check("cluster", request, other_node=True, **{"ignore": "topics nodes"} if request.api == "DescribeQuorum" else {})
    for kind, name in {"topic": topic, "broker": "1", "logger": "1", "client metrics": s.name("subscription"), "group": s.name("group")}.items():
        resource = {"resource_type": CONFIG_RESOURCE_TYPES[kind], "resource_name": name}
        check(kind, Request("DescribeConfigs", 4, {"resources": [resource | {"configuration_keys": ["none"]}]}))
        for api, version in (("AlterConfigs", 2), ("IncrementalAlterConfigs", 1)):
            check(kind, Request(api, version, {"resources": [resource], "validate_only": True}))
    check("automatic creation", messages.metadata([s.name("automatic")], allow_auto_topic_creation=True), ignore="partitions topic_id")
    check("new topic", messages.create_topics({s.name("new"): 1}), other_node=True)
    s.await_metadata()
    check("unknown topic", messages.delete_topics([s.name("unknown"), UNKNOWN_ID]))
    check("by id", messages.delete_topics([s.topic_ids[topic]]), other_node=True)
    check("by name", messages.delete_topics([s.name("new")], 5))


def patterns(s: Session) -> None:
    """Which ACL decides."""
    describe, topic = OPERATIONS["describe"], s.create_topic()
    write: Message = {"operation": OPERATIONS["write"]}
    tables: dict[str, list[Message]] = {
        "literal": [{}],
        "literal that is a prefix": [{"resource_name": topic[:-1]}],
        "prefix": [{"resource_name": topic[:-1], "resource_pattern_type": PREFIXED}],
        "whole name as a prefix": [{"resource_pattern_type": PREFIXED}],
        "wildcard": [{"resource_name": "*"}],
        "asterisk as a prefix": [{"resource_name": "*", "resource_pattern_type": PREFIXED}],
        "own host": [{"host": "127.0.0.1"}],
        "other host": [{"host": "127.0.0.2"}],
        "own subnet": [{"host": "127.0.0.0/8"}],
        "subnet with host bits": [{"host": "127.0.0.3/30"}],
        "other subnet": [{"host": "127.0.0.2/31"}],
        "IPv6 subnet": [{"host": "::/0"}],
        "denied for the subnet": [{}, {"host": "127.0.0.0/24", "permission_type": DENY}],
        "denied by prefix": [{}, {"resource_name": s.prefix, "resource_pattern_type": PREFIXED, "permission_type": DENY}],
        "denied for another host": [{}, {"host": "127.0.0.2", "permission_type": DENY}],
        "read denied": [{}, {"operation": OPERATIONS["read"], "permission_type": DENY}],
        "read allowed and denied": [{"operation": OPERATIONS["read"]}, {"operation": OPERATIONS["read"], "permission_type": DENY}],
        "write allowed and denied by wildcard": [write, write | {"resource_name": "*", "permission_type": DENY}],
        "write allowed and denied by prefix": [write, write | {"resource_name": s.prefix, "resource_pattern_type": PREFIXED, "permission_type": DENY}],
    }
    users = {label: s.create_user(f"user-{index}") for index, label in enumerate(tables)}
    s.require(create_acls(*(acl(users[label], TOPIC, topic, describe) | fields for label, table in tables.items() for fields in table)))
    s.await_metadata()
    for label, user in users.items():
        s.check(label, messages.metadata([topic], include_topic_authorized_operations=True), user=user)
        s.check(label, messages.init_producer_id(None), user=user, ignore="producer_id")


def administration(s: Session) -> None:
    user, read = s.name("user"), OPERATIONS["read"]
    invalid: dict[str, Message] = {
        **{f"{field} {value}": {field: value} for field in ("resource_type", "resource_pattern_type", "operation", "permission_type") for value in (0, 1, 99)},
        "pattern type match": {"resource_pattern_type": MATCH},
        "empty name": {"resource_name": ""},
        "other cluster name": {"resource_type": CLUSTER},
        "principal without a type": {"principal": user},
        "empty principal": {"principal": ""},
        "other principal type": {"principal": f"Group:{user}"},
        "empty host": {"host": ""},
        "host name": {"host": "localhost"},
        "subnet": {"host": "127.0.0.0/8"},
        "invalid subnet": {"host": "127.0.0.0/33"},
        "operation that the resource lacks": {"operation": OPERATIONS["idempotent write"]},
    }
    for label, fields in invalid.items():
        s.check(label, create_acls(acl(s.name("other"), TOPIC, s.name("name"), read) | fields))
    acls = [
        acl(user, TOPIC, "orders", read), acl(user, TOPIC, "orders", read), acl(user, TOPIC, "ord", read, resource_pattern_type=PREFIXED),
        acl(user, TOPIC, "*", OPERATIONS["all"], host="127.0.0.1"), acl(user, GROUP, "orders", read, permission_type=DENY),
    ]
    s.check("with a duplicate and an invalid one", create_acls(*acls, acl(user, TOPIC, "", read)))
    s.check("none", create_acls())
    s.await_metadata()
    enumerations = ("resource_type_filter", "pattern_type_filter", "operation", "permission_type")
    filters: dict[str, Message] = {
        **{f"{field} {value}": {field: value} for field in enumerations for value in (0, 99)},
        "empty name": {"resource_name_filter": ""},
        "empty host": {"host_filter": ""},
        "wildcard host": {"host_filter": "*", "permission_type": DENY},
        "operation all": {"operation": OPERATIONS["all"], "resource_type_filter": GROUP},
        **{f"pattern type {kind}": {"resource_name_filter": "orders", "pattern_type_filter": kind} for kind in (PREFIXED, LITERAL, ANY, MATCH)},
    }
    for label, fields in filters.items():
        s.check(label, Request("DescribeAcls", 3, acl_filter(user, **fields)), other_node=True)
    for label, fields in filters.items():
        s.check(label, Request("DeleteAcls", 3, {"filters": [acl_filter(user, **fields)] * 2}))


def allow(operation: str, *resource_types: int) -> list[Grant]:
    return [(resource_type, OPERATIONS[operation], ALLOW) for resource_type in resource_types or RESOURCE_TYPES.values()]


GRANTS: dict[str, list[Grant]] = {
    "nothing": [],
    **{operation: allow(operation) for operation in OPERATIONS},
    **{f"only {kind}": allow("all", resource_type) for kind, resource_type in RESOURCE_TYPES.items()},
    **{f"all but {kind}": [*allow("all"), (resource_type, OPERATIONS["all"], DENY)] for kind, resource_type in RESOURCE_TYPES.items()},
    "all but describe": [*allow("all"), *((resource_type, OPERATIONS["describe"], DENY) for resource_type in RESOURCE_TYPES.values())],
}
CASES: dict[str, Case] = {name: partial(permissions, grants) for name, grants in GRANTS.items()} | {"patterns": patterns, "administration": administration}
