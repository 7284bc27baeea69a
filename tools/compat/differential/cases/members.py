"""Members of classic groups and of consumer groups (KIP-848), as the requests that they would send."""

import struct
from dataclasses import dataclass, field
from typing import Any

import messages
from client import Request
from codec import Message
from messages import LONG_MS, Partitions
from session import Session, has


def subscription(*topics: str) -> bytes:
    """Version 0 of the consumer protocol's subscription."""
    return struct.pack(">hi", 0, len(topics)) + b"".join(struct.pack(">h", len(topic)) + topic.encode() for topic in topics) + struct.pack(">i", -1)


def assignment(topic: str, *partitions: int) -> bytes:
    return struct.pack(f">hih{len(topic)}si{len(partitions)}ii", 0, 1, len(topic), topic.encode(), len(partitions), *partitions, -1)


@dataclass
class ClassicMember:
    group: str
    topic: str
    instance_id: str | None = None
    member_id: str = ""
    generation: int = -1

    def adopt(self, response: Message) -> "ClassicMember":
        self.member_id, self.generation = response["member_id"], response["generation_id"]
        return self

    def identity(self) -> Message:
        return {"group_id": self.group, "member_id": self.member_id, "group_instance_id": self.instance_id}

    def join(self, version: int = 9, **fields: Any) -> Request:
        protocols = [{"name": "range", "metadata": subscription(self.topic)}]
        body = {"session_timeout_ms": LONG_MS, "rebalance_timeout_ms": LONG_MS, "protocol_type": "consumer", "protocols": protocols}
        return Request("JoinGroup", version, self.identity() | body | fields)

    def sync(self, version: int = 5, **fields: Any) -> Request:
        assignments = [{"member_id": self.member_id, "assignment": assignment(self.topic, 0)}]
        body = {"generation_id": self.generation, "protocol_type": "consumer", "protocol_name": "range", "assignments": assignments}
        return Request("SyncGroup", version, self.identity() | body | fields)

    def heartbeat(self, version: int = 4) -> Request:
        return Request("Heartbeat", version, self.identity() | {"generation_id": self.generation})

    def leave(self, version: int = 5, **fields: Any) -> Request:
        members = [{"member_id": self.member_id, "group_instance_id": self.instance_id}]
        return Request("LeaveGroup", version, {"group_id": self.group, "member_id": self.member_id, "members": members} | fields)

    def commit(self, version: int = 9) -> Request:
        identity: Message = {"member_id": self.member_id, "group_instance_id": self.instance_id, "generation_id_or_member_epoch": self.generation}
        return messages.offset_commit(self.group, {self.topic: [0]}, version, **identity)


def join_alone(s: Session, member: ClassicMember, **fields: Any) -> ClassicMember:
    """Version 3 is the last that admits a member without an id."""
    return member.adopt(s.require(member.join(9 if member.instance_id else 3, **fields)))


def stable_group(s: Session, member: ClassicMember, **fields: Any) -> ClassicMember:
    s.require(join_alone(s, member, **fields).sync())
    return member


def await_state(s: Session, group: str, state: str) -> None:
    s.until(messages.describe_groups(group), has(group_state=state))


@dataclass
class ConsumerMember:
    group: str
    topic: str
    member_id: str = "member-a"
    instance_id: str | None = None
    epoch: int = 0
    assigned: list[Message] = field(default_factory=list)

    def adopt(self, response: Message) -> "ConsumerMember":
        if response["error_code"] == "NONE":
            self.member_id, self.epoch = response["member_id"], response["member_epoch"]
            if response["assignment"]:
                self.assigned = response["assignment"]["topic_partitions"]
        return self

    def heartbeat(self, version: int = 1, **fields: Any) -> Request:
        body = {"group_id": self.group, "member_id": self.member_id, "instance_id": self.instance_id, "member_epoch": self.epoch}
        return Request("ConsumerGroupHeartbeat", version, body | fields)

    def join(self, version: int = 1, **fields: Any) -> Request:
        """With the range assignor, whose result is specified."""
        body = {"member_epoch": 0, "rebalance_timeout_ms": LONG_MS, "subscribed_topic_names": [self.topic], "server_assignor": "range", "topic_partitions": []}
        return self.heartbeat(version, **body | fields)

    def acknowledge(self) -> Request:
        return self.heartbeat(topic_partitions=self.assigned)

    def commit(self, partitions: Partitions, version: int = 9) -> Request:
        identity: Message = {"member_id": self.member_id, "group_instance_id": self.instance_id, "generation_id_or_member_epoch": self.epoch}
        return messages.offset_commit(self.group, partitions, version, **identity)

    def describe(self) -> Request:
        return messages.describe_consumer_groups(self.group)


def join_consumer_group(s: Session, member: ConsumerMember, **fields: Any) -> ConsumerMember:
    return member.adopt(s.require(member.join(**fields)))
