"""Share groups (KIP-932): members, sessions, acknowledgements and offsets."""

from dataclasses import dataclass, replace
from typing import Any

import messages
import records
from client import Request
from codec import Message
from session import Case, Session, errors, values_of

from cases import acls
from cases.members import ClassicMember, ConsumerMember, join_consumer_group, stable_group

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
LEAVE = CLOSE = -1
RECORD_LIMIT = 1
NO_RECORDS: Message = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}
# Kafka assigns a partition only after it has initialized its state in the background, which takes another epoch.
ASSIGNMENT = "assignment member_epoch group_epoch assignment_epoch"
# First offset, last offset and types.
Batch = tuple[int, int, list[int]]


@dataclass
class ShareMember:
    s: Session
    group: str
    topic: str
    member_id: str = "member-a"
    epoch: int = 0
    session_epoch: int = 0

    def heartbeat(self, **fields: Any) -> Request:
        return Request("ShareGroupHeartbeat", 1, {"group_id": self.group, "member_id": self.member_id, "member_epoch": self.epoch} | fields)

    def join(self, **fields: Any) -> Request:
        return self.heartbeat(**{"member_epoch": 0, "subscribed_topic_names": [self.topic]} | fields)

    def await_assignment(self) -> "ShareMember":
        self.epoch = self.s.until(self.join(), lambda response: any(values_of(response, "topic_partitions")))["member_epoch"]
        return self

    def session_fields(self, batches: tuple[Batch, ...]) -> Message:
        """Uses up a session epoch."""
        self.session_epoch += 1
        topics = session_topics(self.s.topic_ids[self.topic], 0, *batches)
        return {"group_id": self.group, "member_id": self.member_id, "share_session_epoch": self.session_epoch - 1, "topics": topics}

    def fetch(self, *batches: Batch, version: int = 2, **fields: Any) -> Request:
        return Request("ShareFetch", version, self.session_fields(batches) | {"max_wait_ms": 50, "min_bytes": 1, "max_records": 100, "batch_size": 100} | fields)

    def acknowledge(self, *batches: Batch, version: int = 2, **fields: Any) -> Request:
        return Request("ShareAcknowledge", version, self.session_fields(batches) | fields)

    def acquire(self, label: str, **fields: Any) -> None:
        """Compares the first fetch that has records."""
        for _ in range(120):
            request = self.fetch(max_wait_ms=500, **fields)
            response = self.s.call(request)
            if any(values_of(response, "acquired_records")):
                self.s.record(label, request, response)
                return
        raise TimeoutError(f"{self.s.scenario_name}: no records: {request} -> {response}")

    def describe(self, **fields: Any) -> Request:
        return Request("ShareGroupDescribe", 1, {"group_ids": [self.group]} | fields)

    def offsets(self, partition: int | None = 0, version: int = 1) -> Request:
        topics = None if partition is None else [{"topic_name": self.topic, "partitions": [partition]}]
        return Request("DescribeShareGroupOffsets", version, {"groups": [{"group_id": self.group, "topics": topics}]})

    def alter(self, offset: int = 0, partition: int = 0) -> Request:
        topics = [{"topic_name": self.topic, "partitions": [{"partition_index": partition, "start_offset": offset}]}]
        return Request("AlterShareGroupOffsets", 0, {"group_id": self.group, "topics": topics})

    def delete_offsets(self) -> Request:
        return Request("DeleteShareGroupOffsets", 0, {"group_id": self.group, "topics": [{"topic_name": self.topic}]})

    def administration(self) -> tuple[Request, ...]:
        return self.describe(), self.offsets(), self.delete_offsets(), self.alter()


def session_topics(topic_id: bytes, partition: int, *batches: Batch) -> list[Message]:
    listed = [{"first_offset": first, "last_offset": last, "acknowledge_types": types} for first, last, types in batches]
    return [{"topic_id": topic_id, "partitions": [{"partition_index": partition, "acknowledgement_batches": listed}]}]


def filled_topic(s: Session) -> str:
    """Offsets 0 to 5, in two batches."""
    topic = s.create_topic()
    for _ in range(2):
        s.require(messages.produce(topic, records.batch(count=3)))
    return topic


def new_group(s: Session, label: str, topic: str) -> ShareMember:
    """An empty group at offset 0. The first attempts fail while Kafka creates its state topic."""
    member = ShareMember(s, s.scenario(label), topic)
    s.until(member.alter(), lambda response: not errors(response))
    return member


def holder(s: Session, label: str, topic: str) -> ShareMember:
    """The member of a new group, with all records acquired."""
    member = new_group(s, label, topic).await_assignment()
    member.acquire("acquire")
    return member


def heartbeats(s: Session) -> None:
    topic = s.create_topic()
    values: dict[str, Message] = {
        "ordinary": {},
        **{f"{name} {text!r}": {name: text} for name in ("group_id", "member_id", "rack_id") for text in ("", " ")},
        **{f"epoch {epoch}": {"member_epoch": epoch} for epoch in (-2, -1, 1)},
        "null topics": {"subscribed_topic_names": None},
        "no topics": {"subscribed_topic_names": []},
        "unknown topic": {"subscribed_topic_names": [s.name("unknown")]},
    }
    for label, fields in values.items():
        member = ShareMember(s, s.scenario(label), topic)
        s.check("join", member.join(**fields))
        s.check("join", member.describe(), ignore=ASSIGNMENT)
    s.scenario("")
    for request in (member.join(), *member.administration()):
        s.check("other node", request, other_node=True)


def member_epochs(s: Session) -> None:
    member = new_group(s, "", s.create_topic()).await_assignment()
    epochs = [member.epoch]
    s.check("unchanged", member.heartbeat())
    for name in ("member-b", "member-c"):
        s.check(f"{name} joins", member.join(member_id=name, rack_id="east"))
        epochs.append(s.check(f"after {name}", member.heartbeat(member_epoch=epochs[-1]))["member_epoch"])
    s.check("three members", member.describe(include_authorized_operations=True))
    for label, epoch in zip(("old", "previous", "current", "next", "zero"), (*epochs, epochs[-1] + 1, 0), strict=True):
        s.check(f"{label} epoch", member.heartbeat(member_epoch=epoch))
    s.check("unknown member", member.heartbeat(member_id="member-x"))
    s.check("rejoins", member.join())
    s.check("unsubscribes", member.heartbeat(member_epoch=epochs[-1], subscribed_topic_names=[]))
    for label in ("leaves", "leaves again"):
        s.check(label, member.heartbeat(member_epoch=LEAVE))


def sessions(s: Session) -> None:
    topic = filled_topic(s)
    values: dict[str, Message] = {
        **{f"epoch {epoch}": {"share_session_epoch": epoch} for epoch in (-2, CLOSE, 0, 1000)},
        **{f"no session, epoch {epoch}": {"member_id": "member-x", "share_session_epoch": epoch} for epoch in (CLOSE, 1)},
        **{f"{name} {text!r}": {name: text} for name in ("group_id", "member_id") for text in (None, "")},
        "long member id": {"member_id": "m" * 37},
        "version 1": {"version": 1},
        "unknown topic": {"topics": session_topics(acls.UNKNOWN_ID, 0, (0, 0, [ACCEPT]))},
        "unknown partition": {"topics": session_topics(s.topic_ids[topic], 9, (0, 0, [ACCEPT]))},
    }
    for build in (ShareMember.fetch, ShareMember.acknowledge):
        for label, fields in values.items():
            member = holder(s, f"{build.__name__}, {label}", topic)
            s.check("request", build(member, (0, 0, [ACCEPT]), **fields))
            s.check("next epoch", member.acknowledge((1, 1, [ACCEPT])))
    member = holder(s, "lifecycle", topic)
    # Keeps the group's state loaded in Kafka when the first session closes.
    other = ShareMember(s, member.group, topic, "member-b").await_assignment()
    s.require(other.fetch())
    request = member.fetch(topics=[])
    for label in ("idle", "repeated epoch"):
        s.check(label, request)
    member.session_epoch = 0
    s.check("reopen", member.fetch())
    s.check("close", member.acknowledge((0, 2, [ACCEPT]), share_session_epoch=CLOSE))
    other.acquire("released by closing")
    s.check("forget", other.fetch(topics=[], forgotten_topics_data=[{"topic_id": s.topic_ids[topic], "partitions": [0]}]))
    member.session_epoch = 0
    s.check("follower", member.fetch(), other_node=True)
    s.check("follower", member.acknowledge((3, 3, [ACCEPT])), other_node=True)


def acknowledgements(s: Session) -> None:
    topic = filled_topic(s)
    values: dict[str, list[Batch]] = {
        **{f"type {kind}": [(0, 5, [kind])] for kind in (-1, GAP, ACCEPT, RELEASE, REJECT, RENEW, 5)},
        "type per offset": [(0, 3, [ACCEPT, RELEASE, REJECT, GAP])],
        "no batches": [],
        "no types": [(0, 5, [])],
        "too few types": [(0, 5, [ACCEPT, ACCEPT])],
        "reversed": [(3, 1, [ACCEPT])],
        "descending": [(3, 5, [ACCEPT]), (0, 2, [ACCEPT])],
        "overlapping": [(0, 3, [ACCEPT]), (2, 5, [ACCEPT])],
        "one offset twice": [(0, 3, [ACCEPT]), (3, 5, [ACCEPT])],
        "negative offset": [(-1, 2, [ACCEPT])],
        "across the end": [(0, 6, [ACCEPT])],
        "past the end": [(0, 2, [ACCEPT]), (9, 9, [ACCEPT])],
        "middle": [(2, 3, [ACCEPT])],
    }
    for label, batches in values.items():
        member = holder(s, label, topic)
        s.check("first", member.acknowledge(*batches))
        s.check("again", member.fetch(*batches, **NO_RECORDS))
        s.check("after", member.offsets(), ignore="start_offset")
    member = holder(s, "other member", topic)
    other = ShareMember(s, member.group, topic, "member-b").await_assignment()
    s.check("all locked", other.fetch())
    s.check("accept", other.acknowledge((0, 5, [ACCEPT])))
    member = holder(s, "renew", topic)
    s.check("valid", member.acknowledge((0, 1, [RENEW, ACCEPT]), is_renew_ack=True))
    s.check("valid", member.fetch((0, 0, [RENEW]), is_renew_ack=True, **NO_RECORDS))
    s.check("accepted record", member.acknowledge((1, 1, [RENEW]), is_renew_ack=True))
    s.check("version 1", member.acknowledge((0, 0, [RENEW]), version=1))
    s.check("with limits", member.fetch((0, 0, [RENEW]), is_renew_ack=True))


def acquisition(s: Session) -> None:
    topic = filled_topic(s)
    values: dict[str, Message] = {
        **{f"mode {mode}, {count} records": {"share_acquire_mode": mode, "max_records": count} for mode in (0, RECORD_LIMIT) for count in (2, 3, 4)},
        "batch size 2": {"batch_size": 2},
        "one byte": {"max_bytes": 1},
    }
    for label, fields in values.items():
        new_group(s, label, topic).await_assignment().acquire("acquire", **fields)
    member = holder(s, "delivery limit", topic)
    s.require(member.acknowledge((0, 4, [ACCEPT])))
    for count in range(2, 6):
        s.require(member.acknowledge((5, 5, [RELEASE])))
        member.acquire(f"delivery {count}")
    s.check("exhausted", member.fetch((5, 5, [RELEASE])))
    s.check("exhausted", member.offsets(), ignore="start_offset")
    s.check("unknown mode", member.fetch(share_acquire_mode=2))


def offsets(s: Session) -> None:
    topic = filled_topic(s)
    member = holder(s, "with a member", topic)
    for request in (*member.administration(), member.offsets(None, version=0), messages.delete_groups(member.group)):
        s.check("request", request)
    for offset in (-2, -1, 4, 100):
        member = new_group(s, f"offset {offset}", topic)
        s.check("alter", member.alter(offset))
        s.check("after", member.offsets(None))
    member = new_group(s, "empty", topic)
    for request in (member.offsets(9), member.alter(partition=9)):
        s.check("unknown partition", request)
    variants = {"unknown topic": replace(member, topic=s.name("unknown")), "unknown group": replace(member, group=s.name("unknown")), "no id": replace(member, group="")}
    for label, variant in variants.items():
        for request in variant.administration():
            s.check(label, request, ignore=ASSIGNMENT)
    for request in (member.delete_offsets(), messages.delete_groups(member.group)):
        s.check("delete", request)
        s.check("delete again", request)
        s.check(f"after {request.api}", member.offsets(None))


def other_protocols(s: Session) -> None:
    topic = filled_topic(s)
    member, partitions = new_group(s, "share group", topic).await_assignment(), {topic: [0]}
    group = member.group
    classic = ClassicMember(group, topic, member_id=member.member_id, generation=1)
    requests = (
        classic.heartbeat(), classic.sync(), classic.leave(), messages.describe_groups(group), messages.describe_consumer_groups(group),
        Request("ListGroups", 5, {"types_filter": ["share"]}), messages.offset_fetch(group, partitions), messages.offset_commit(group, partitions),
        messages.offset_delete(group, partitions), ClassicMember(group, topic).join(), ConsumerMember(group, topic).join(),
    )
    for request in requests:
        s.check("with a member", request)
    s.require(member.heartbeat(member_epoch=LEAVE))
    for request in requests:
        s.check("empty", request)
    for kind in ("classic", "consumer", "offsets only"):
        member = ShareMember(s, s.scenario(kind), topic)
        if kind == "classic":
            stable_group(s, ClassicMember(member.group, topic))
        elif kind == "consumer":
            join_consumer_group(s, ConsumerMember(member.group, topic))
        else:
            s.require(messages.offset_commit(member.group, partitions))
        for request in (*member.administration(), member.join()):
            s.check("request", request)
        # A fetch is empty while the leader still waits for the coordinator.
        request = member.fetch(max_wait_ms=500)
        s.record("request", request, s.until(request, errors))


def permissions(s: Session) -> None:
    user, member = s.create_user(), holder(s, "", filled_topic(s))
    for kind, operation in (("group", "describe configs"), ("group", "describe"), ("group", "read"), ("topic", "describe"), ("group", "delete"), ("topic", "read")):
        name = member.group if kind == "group" else member.topic
        s.require(acls.create_acls(acls.acl(user, acls.RESOURCE_TYPES[kind], name, acls.OPERATIONS[operation])))
        s.await_metadata()
        other = ShareMember(s, member.group, member.topic, "member-b")
        for request in (member.join(), other.fetch(), other.acknowledge((0, 0, [ACCEPT])), *member.administration(), member.offsets(None, version=0)):
            s.check(f"up to {operation} on the {kind}", request, user=user)


CASES: dict[str, Case] = {
    case.__name__: case for case in (heartbeats, member_epochs, sessions, acknowledgements, acquisition, offsets, other_protocols, permissions)
}
