"""Streams groups (KIP-1071)."""

from dataclasses import dataclass, field, replace
from typing import Any

import messages
from client import Request
from codec import Message
from session import Case, Session, errors, first

from cases import acls
from cases.members import ClassicMember, ConsumerMember, stable_group
from cases.offset_ids import by_id
from cases.producer import PROTOCOLS, start

ROLES = ("active_tasks", "standby_tasks", "warmup_tasks")
LEAVE, LEAVE_TEMPORARILY = -1, -2
# Free text, and a value that clients only echo.
OPAQUE = "status_detail endpoint_information_epoch"


def topology(*subtopologies: Message, epoch: int = 0) -> Message:
    return {"epoch": epoch, "subtopologies": [{"subtopology_id": str(index)} | fields for index, fields in enumerate(subtopologies)]}


@dataclass
class StreamsMember:
    group: str
    topology: Message
    member_id: str = "member-a"
    instance_id: str | None = None
    epoch: int = 0
    tasks: Message = field(default_factory=dict)

    def heartbeat(self, version: int = 1, **fields: Any) -> Request:
        body = {"group_id": self.group, "member_id": self.member_id, "instance_id": self.instance_id, "member_epoch": self.epoch}
        return Request("StreamsGroupHeartbeat", version, body | fields)

    def join(self, **fields: Any) -> Request:
        body: Message = {"member_epoch": 0, "rebalance_timeout_ms": messages.LONG_MS, "topology": self.topology, "client_tags": []}
        return self.heartbeat(**body | {"process_id": self.instance_id or self.member_id} | {role: [] for role in ROLES} | fields)

    def acknowledge(self, **fields: Any) -> Request:
        return self.heartbeat(**self.tasks | fields)

    def describe(self, version: int = 1, **fields: Any) -> Request:
        return Request("StreamsGroupDescribe", version, {"group_ids": [self.group]} | fields)

    def step(self, s: Session, label: str, request: Request) -> None:
        """Compares a heartbeat's response and the group after it."""
        response = s.check(label, request, ignore=OPAQUE)
        if not errors(response):
            self.epoch = response["member_epoch"]
            self.tasks = self.tasks | {role: response[role] for role in ROLES if response[role] is not None}
        # Kafka shows their partition counts only after it has configured the topology a second time.
        s.check(label, self.describe(), ignore="state_changelog_topics")


def invalid_heartbeats(s: Session) -> None:
    source: Message = {"source_topics": [s.create_topic()]}
    internal = s.name("internal")
    values: dict[str, Message] = {
        "ordinary": {},
        "version 0": {"version": 0},
        **{f"blank {name}": {name: " "} for name in ("group_id", "member_id", "instance_id", "rack_id")},
        **{f"epoch {epoch}": {"member_epoch": epoch, "topology": None} for epoch in (-3, -2, -1, 0, 1, 2**31 - 1)},
        "topology with epoch 1": {"member_epoch": 1},
        "no rebalance timeout": {"rebalance_timeout_ms": -1},
        **{f"null {role}": {role: None} for role in ROLES},
        "owned tasks": {"active_tasks": [{"subtopology_id": "0", "partitions": [0]}]},
        "no subtopologies": {"topology": topology()},
        "pattern": {"topology": topology({"source_topic_regex": ["a.*"]})},
        "illegal topic": {"topology": topology({"source_topics": ["a/b"]})},
        "reserved topic": {"topology": topology({"source_topics": ["__consumer_offsets"]})},
        "sized changelog": {"topology": topology(source | {"state_changelog_topics": [{"name": internal, "partitions": 1}]})},
        "no writer": {"topology": topology(source | {"repartition_source_topics": [{"name": internal}]})},
        "cycle": {"topology": topology({"repartition_source_topics": [{"name": internal}], "repartition_sink_topics": [internal]})},
    }
    for label, fields in values.items():
        member = StreamsMember(s.scenario(label), topology(source))
        member.step(s, "join", member.join(**fields))
    s.scenario("")
    s.check("other node", member.join(), other_node=True)
    s.check("other node", member.describe(), other_node=True)
    s.check("empty group id", member.describe(group_ids=[""]))


def internal_topics(s: Session) -> None:
    two, three = s.create_topic("two", 2), s.create_topic("three", 3)
    problems: dict[str, Message] = {
        "missing source": {"source_topics": [s.name("unknown")]},
        "not copartitioned": {"source_topics": [two, three], "copartition_groups": [{"source_topics": [0, 1]}]},
        "wrong changelog": {"source_topics": [two], "state_changelog_topics": [{"name": three}]},
    }
    for label, subtopology in problems.items():
        member = StreamsMember(s.scenario(label), topology(subtopology))
        member.step(s, "join", member.join())
    joined, fixed, changelog = map(s.name, ("joined", "fixed", "changelog"))
    member = StreamsMember(s.scenario("created"), topology(
        {"source_topics": [three], "repartition_sink_topics": [joined, fixed]},
        {
            "source_topics": [two],
            "repartition_source_topics": [{"name": joined}],
            "copartition_groups": [{"source_topics": [0], "repartition_source_topics": [0]}],
            "state_changelog_topics": [{"name": changelog, "replication_factor": 2, "topic_configs": [{"key": "cleanup.policy", "value": "compact"}]}],
        },
        {"repartition_source_topics": [{"name": fixed, "partitions": 1}]},
    ))
    member.epoch = s.check("join", member.join(), ignore=OPAQUE)["member_epoch"]
    s.until(messages.metadata([joined, fixed, changelog]), lambda response: not errors(response))
    s.await_metadata()
    member.step(s, "ready", member.heartbeat())
    s.check("with changelogs", member.describe())
    member = StreamsMember(s.scenario("existing repartition topic"), topology(
        {"source_topics": [three], "repartition_sink_topics": [two]}, {"repartition_source_topics": [{"name": two}]},
    ))
    s.check("", member.join(), ignore=f"{OPAQUE} active_tasks")


def reconciliation(s: Session) -> None:
    group, topic = s.name("group"), s.create_topic(partitions=2)
    configs = [{"name": "streams.num.standby.replicas", "value": "1"}, {"name": "streams.rack.aware.assignment.tags", "value": "zone"}]
    resource = {"resource_type": acls.CONFIG_RESOURCE_TYPES["group"], "resource_name": group, "configs": configs}
    s.require(Request("IncrementalAlterConfigs", 1, {"resources": [resource]}))
    stateful = topology({"source_topics": [topic], "state_changelog_topics": [{"name": s.create_topic("changelog", 2)}]})
    a, b = StreamsMember(group, stateful), StreamsMember(group, stateful, "member-b")
    a.step(s, "a joins", a.join(rack_id="rack", client_tags=[{"key": "zone", "value": "1"}]))
    offsets = [{"subtopology_id": "0", "partition": 0, "offset": 5}]
    a.step(s, "a acknowledges", a.acknowledge(task_offsets=offsets, task_end_offsets=offsets))
    b.step(s, "b joins", b.join(user_endpoint={"host": "b.invalid", "port": 80}))
    a.step(s, "a is told to revoke", a.heartbeat())
    b.step(s, "b waits", b.acknowledge(version=0))
    a.step(s, "a revokes", a.acknowledge())
    b.step(s, "b gets the task", b.heartbeat())
    check_epochs(s, a, topic)
    for label, task in {"subtopology": {"subtopology_id": "9", "partitions": [0]}, "partition": {"subtopology_id": "0", "partitions": [2]}}.items():
        s.check(f"unknown {label}", a.acknowledge(active_tasks=[task]))
    s.check("one task list", a.heartbeat(active_tasks=[]))
    a.step(s, "a leaves and asks for a shutdown", a.heartbeat(member_epoch=LEAVE, shutdown_application=True))
    b.step(s, "b takes over", b.acknowledge())
    b.step(s, "b rejoins", b.join(user_endpoint={"host": "b.invalid", "port": 80}))
    b.step(s, "b leaves", b.heartbeat(member_epoch=LEAVE))
    s.check("b leaves again", b.heartbeat(member_epoch=LEAVE))


def check_epochs(s: Session, member: StreamsMember, topic: str) -> None:
    """The member has had task 0 since its previous epoch, and has revoked task 1."""
    producer = start(s, PROTOCOLS["4.0"], s.name("producer"))
    senders = {f"epoch {delta:+}": replace(member, epoch=member.epoch + delta) for delta in (-2, -1, 0, 1)}
    for label, sender in (senders | {"unknown member": replace(member, member_id="member-x")}).items():
        s.check(label, sender.heartbeat(), ignore=OPAQUE)
        s.check(f"{label} with tasks", sender.acknowledge(), ignore=OPAQUE)
        for partition in (0, 1):
            partitions = {topic: [partition]}
            commit = messages.offset_commit(member.group, partitions, 8, member_id=sender.member_id, generation_id_or_member_epoch=sender.epoch)
            in_transaction = producer.commit_offsets(member.group, partitions, member_id=sender.member_id, generation_id=sender.epoch)
            fetch = messages.offset_fetch(member.group, partitions, member_id=sender.member_id, member_epoch=sender.epoch)
            for request in (commit, by_id(s, commit), in_transaction, by_id(s, in_transaction), by_id(s, fetch)):
                s.check(f"{label}, task {partition}", request)
    s.check("no member", messages.offset_commit(member.group, {topic: [0]}))
    s.check("no member", producer.commit_offsets(member.group, {topic: [0]}))


def static_members(s: Session) -> None:
    a = StreamsMember(s.name("group"), topology({"source_topics": [s.create_topic()]}), instance_id="instance")
    b = replace(a, member_id="member-b")
    a.step(s, "joins", a.join())
    b.step(s, "instance in use", b.join())
    s.check("unknown instance", a.heartbeat(instance_id="other"))
    a.step(s, "leaves temporarily", a.heartbeat(member_epoch=LEAVE_TEMPORARILY))
    b.step(s, "returns", b.join())
    s.check("predecessor", a.heartbeat(member_epoch=b.epoch))
    s.check("predecessor leaves", a.heartbeat(member_epoch=LEAVE))
    b.step(s, "leaves", b.heartbeat(member_epoch=LEAVE))


def topologies(s: Session) -> None:
    one, other = ({"source_topics": [s.create_topic(name)]} for name in ("one", "other"))
    a = StreamsMember(s.name("group"), topology(one, epoch=1))
    b = replace(a, member_id="member-b")
    a.step(s, "joins", a.join())
    for epoch in (2, 1, 0):
        b.step(s, f"another topology with epoch {epoch}", b.join(topology=topology(other, epoch=epoch)))
    s.check("description", a.describe(include_topology_description=True, include_authorized_operations=True))
    s.check("", a.describe(0))
    s.check("", Request("StreamsGroupTopologyDescriptionUpdate", 0, {"group_id": a.group, "member_id": a.member_id, "topology_epoch": 1}))
    for member in (a, b):
        s.require(member.heartbeat(member_epoch=LEAVE))
    s.check("new topology in an empty group", a.join(topology=topology(other, epoch=1)), ignore=OPAQUE)


def other_protocols(s: Session) -> None:
    group, topic = s.name("group"), s.create_topic()
    member, partitions = StreamsMember(group, topology({"source_topics": [topic]})), {topic: [0]}
    classic = stable_group(s, ClassicMember(group, topic))
    s.require(classic.commit())
    member.step(s, "classic group", member.join())
    s.require(classic.leave())
    member.step(s, "empty classic group", member.join())
    requests = (
        classic.heartbeat(), classic.sync(), classic.leave(), ConsumerMember(group, topic).join(), messages.describe_groups(group),
        messages.describe_consumer_groups(group), Request("ListGroups", 5, {"types_filter": ["streams"]}), messages.offset_fetch(group, partitions),
        messages.offset_delete(group, partitions),
    )
    for request in (*requests, ClassicMember(group, topic).join(), messages.delete_groups(group)):
        s.check("with a member", request)
    s.require(member.heartbeat(member_epoch=LEAVE))
    for request in (*requests, messages.offset_commit(group, partitions, offset=2)):
        s.check("empty", request)
    stable_group(s, ClassicMember(group, topic))
    s.check("classic again", member.describe())
    s.check("classic again", messages.offset_fetch(group, partitions))


def permissions(s: Session) -> None:
    user, topic = s.create_user(), s.create_topic()
    member = StreamsMember(s.name("group"), topology({"source_topics": [topic]}))
    epoch = first(s.require(member.join()), "member_epoch")
    requests = (
        member.join(), member.describe(include_authorized_operations=True), Request("StreamsGroupTopologyDescriptionUpdate", 0, {"group_id": member.group}),
        by_id(s, messages.offset_commit(member.group, {topic: [0]}, member_id=member.member_id, generation_id_or_member_epoch=epoch)),
        by_id(s, messages.offset_fetch(member.group, {topic: [0]})),
    )
    for kind, operation in (("group", "describe configs"), ("group", "describe"), ("group", "read"), ("topic", "describe"), ("topic", "read")):
        s.require(acls.create_acls(acls.acl(user, acls.RESOURCE_TYPES[kind], s.name(kind), acls.OPERATIONS[operation])))
        s.await_metadata()
        for request in requests:
            s.check(f"up to {operation} on the {kind}", request, ignore=OPAQUE, user=user)


CASES: dict[str, Case] = {
    case.__name__: case for case in (invalid_heartbeats, internal_topics, reconciliation, static_members, topologies, other_protocols, permissions)
}
