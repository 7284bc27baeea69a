"""Offsets by topic id (OffsetCommit 10, OffsetFetch 10, TxnOffsetCommit 6), and their deletion with DeleteGroups 3."""

from copy import deepcopy

import messages
from client import Request
from codec import NO_UUID
from session import Case, Session

from cases.acls import UNKNOWN_ID
from cases.members import ClassicMember, ConsumerMember, join_consumer_group, stable_group
from cases.producer import PROTOCOLS, finish, start

VERSIONS = {"OffsetCommit": 10, "OffsetFetch": 10, "TxnOffsetCommit": 6}


def by_id(s: Session, request: Request) -> Request:
    """The same request in the version with topic ids. An empty name becomes the nil id."""
    body = deepcopy(request.body)
    for group in body.get("groups", [body]):
        for topic in group["topics"] or []:
            topic["topic_id"] = s.topic_ids.get(topic["name"], UNKNOWN_ID) if topic["name"] else NO_UUID
    return Request(request.api, VERSIONS[request.api], body)


def topics(s: Session) -> None:
    topic = s.create_topic()
    values = {"known": {topic: [0]}, "unknown id": {"unknown": [0]}, "nil id": {"": [0]}, "mixed": {"unknown": [0], topic: [0, 1]}}
    for label, partitions in values.items():
        group = s.scenario(label)
        s.check("", by_id(s, messages.offset_commit(group, partitions)))
        s.check("", by_id(s, messages.offset_fetch(group, partitions)))
        producer = start(s, PROTOCOLS["4.0"], group)
        s.check("", by_id(s, producer.commit_offsets(group, partitions, offset=2)))
        s.check("pending", by_id(s, messages.offset_fetch(group, partitions, require_stable=True)))
        finish(s, producer, commit=topic in partitions)
        s.check("all topics", by_id(s, messages.offset_fetch(group, None)))
        s.check("by name", messages.offset_fetch(group, None))
    s.check("other node", by_id(s, messages.offset_commit(group, {topic: [0]})), other_node=True)
    stale = by_id(s, messages.offset_commit(group, {topic: [0]}))
    s.require(messages.delete_topics([topic]))
    s.create_topic()
    s.check("recreated topic", stale)
    s.check("recreated topic", by_id(s, messages.offset_fetch(group, {topic: [0]})))


def epochs(s: Session) -> None:
    topic = s.create_topic()
    classic = stable_group(s, ClassicMember(s.name("classic"), topic))
    consumer = join_consumer_group(s, ConsumerMember(s.name("consumer"), topic))
    producer = start(s, PROTOCOLS["4.0"], s.name("producer"))
    for kind, member_id, epoch in (("classic", classic.member_id, classic.generation), ("consumer", consumer.member_id, consumer.epoch), ("none", "m", 1)):
        for delta in (-1, 0, 1):
            commit = messages.offset_commit(s.name(kind), {topic: [0]}, member_id=member_id, generation_id_or_member_epoch=epoch + delta)
            for request in (commit, producer.commit_offsets(s.name(kind), {topic: [0]}, member_id=member_id, generation_id=epoch + delta)):
                s.check(f"{kind}, epoch {delta:+}", by_id(s, request))
    s.require(classic.leave())
    s.check("", Request("DeleteGroups", 3, {"groups_names": [classic.group, consumer.group, s.name("none")]}))


CASES: dict[str, Case] = {case.__name__: case for case in (topics, epochs)}
