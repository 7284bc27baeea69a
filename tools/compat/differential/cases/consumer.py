"""Groups of the consumer protocol (KIP-848), and migration between the two protocols."""

from dataclasses import replace

import messages
from client import Request
from codec import Message
from session import WAIT_SECONDS, Case, Session, first

from cases.members import ClassicMember, ConsumerMember, join_alone, join_consumer_group, stable_group
from cases.producer import PROTOCOLS, start
from patience import wait_until

LEAVE, LEAVE_TEMPORARILY = -1, -2


def invalid_heartbeats(s: Session) -> None:
    topic = s.create_topic()
    values: dict[str, Message] = {
        "ordinary": {},
        "empty group id": {"group_id": ""},
        "blank group id": {"group_id": " "},
        "empty member id": {"member_id": ""},
        "blank member id": {"member_id": " "},
        "empty member id in v0": {"member_id": "", "version": 0},
        "empty instance id": {"instance_id": ""},
        "empty rack": {"rack_id": ""},
        **{f"epoch {epoch}": {"member_epoch": epoch} for epoch in (-3, -2, -1, 1, 2**31 - 1)},
        "epoch -2 with an instance id": {"member_epoch": -2, "instance_id": "instance"},
        "no rebalance timeout": {"rebalance_timeout_ms": -1},
        "rebalance timeout -2": {"rebalance_timeout_ms": -2},
        "no subscription": {"subscribed_topic_names": None},
        "empty subscription": {"subscribed_topic_names": []},
        "unknown topic": {"subscribed_topic_names": [s.name("unknown"), ""]},
        "duplicate topic": {"subscribed_topic_names": [topic, topic]},
        "invalid regex": {"subscribed_topic_regex": "("},
        "regex with a lookahead": {"subscribed_topic_regex": "(?=a)a"},
        "empty regex": {"subscribed_topic_names": None, "subscribed_topic_regex": ""},
        "unknown assignor": {"server_assignor": "bogus"},
        "default assignor": {"server_assignor": None},
        "null partitions": {"topic_partitions": None},
        "owned partitions": {"topic_partitions": [{"topic_id": s.topic_ids[topic], "partitions": [0]}]},
    }
    for label, fields in values.items():
        member = ConsumerMember(s.scenario(label), topic)
        s.check("", member.join(**fields))
        s.check("after", member.describe())
    s.scenario("")
    s.check("other node", member.join(), other_node=True)


def reconciliation(s: Session) -> None:
    topic = s.create_topic(partitions=2)
    a, b = (ConsumerMember(s.name("group"), topic, member_id) for member_id in ("member-a", "member-b"))

    def step(label: str, member: ConsumerMember, request: Request) -> None:
        member.adopt(s.check(label, request))
        s.check(label, member.describe())

    step("a joins", a, a.join(rack_id="rack"))
    s.record("first epoch", a.join(), {"epoch": a.epoch})
    step("a acknowledges", a, a.acknowledge())
    step("a sends a full heartbeat", a, a.join(member_epoch=a.epoch, topic_partitions=a.assigned))
    step("b joins", b, b.join())
    step("a is told to revoke", a, a.heartbeat())
    step("b waits", b, b.acknowledge())
    step("a has not revoked yet", a, a.heartbeat())
    step("a revokes", a, a.acknowledge())
    step("b gets the partition", b, b.heartbeat())
    s.require(messages.create_partitions({topic: 4}))
    s.await_metadata()
    step("a after partitions were added", a, a.heartbeat())
    step("b leaves", b, b.heartbeat(member_epoch=LEAVE))
    step("a acknowledges again", a, a.acknowledge())
    step("a takes over", a, a.acknowledge())
    step("a rejoins", a, a.join())
    step("a unsubscribes", a, a.heartbeat(subscribed_topic_names=[]))
    step("a revokes all", a, a.acknowledge())
    step("a leaves", a, a.heartbeat(member_epoch=LEAVE))
    step("a leaves again", a, a.heartbeat(member_epoch=LEAVE))
    a = join_consumer_group(s, ConsumerMember(s.scenario("assignor"), topic))
    step("changed", a, a.heartbeat(server_assignor="uniform"))


def advanced_member(s: Session, group: str, topic: str) -> ConsumerMember:
    """A member that has had partition 0 since its previous epoch, in which it also had partition 1."""
    member = join_consumer_group(s, ConsumerMember(group, topic), subscribed_topic_names=[])
    member.adopt(s.require(member.heartbeat(subscribed_topic_names=[topic])))
    join_consumer_group(s, ConsumerMember(group, topic, "member-b"))
    member.adopt(s.require(member.heartbeat()))
    return member.adopt(s.require(member.acknowledge()))


def epochs(s: Session) -> None:
    topic = s.create_topic(partitions=2)
    producers = {generation: start(s, PROTOCOLS[generation], s.name(generation)) for generation in ("3.8", "4.0")}
    for label, delta in {"older": -2, "previous": -1, "current": 0, "next": 1, "negative": None, "unknown member": 0}.items():
        member = advanced_member(s, s.scenario(f"{label} epoch"), topic)
        sender = replace(member, epoch=-1 if delta is None else member.epoch + delta, member_id="member-other" if "unknown" in label else member.member_id)
        s.require(producers["3.8"].add_offsets(member.group))
        for kind, indexes in {"own partition": [0], "revoked partition": [1], "both partitions": [0, 1]}.items():
            s.check(kind, sender.commit({topic: indexes}))
            for producer in producers.values():
                s.check(kind, producer.commit_offsets(member.group, {topic: indexes}, generation_id=sender.epoch, member_id=sender.member_id))
        s.check("", sender.commit({topic: [0]}, version=8))
        s.check("", messages.offset_fetch(member.group, {}, member_id=sender.member_id, member_epoch=sender.epoch))
        if sender.epoch > 0:
            s.check("without partitions", sender.heartbeat())
            s.check("with a revoked partition", sender.heartbeat(topic_partitions=[{"topic_id": s.topic_ids[topic], "partitions": [0, 1]}]))
            s.check("with its partitions", sender.acknowledge())
    member = advanced_member(s, s.scenario("no identity"), topic)
    s.check("", messages.offset_commit(member.group, {topic: [0]}))
    s.check("", producers["4.0"].commit_offsets(member.group, {topic: [0]}))
    s.check("", messages.offset_fetch(member.group, {topic: [0]}))
    s.check("empty member id", messages.offset_fetch(member.group, {topic: [0]}, member_id=""))


def static_members(s: Session) -> None:
    topic = s.create_topic()
    old = join_consumer_group(s, ConsumerMember(s.name("group"), topic, instance_id="instance"))
    new = ConsumerMember(old.group, topic, "member-b", "instance")
    s.check("instance id in use", new.join())
    s.check("other member id", replace(new, epoch=old.epoch).heartbeat())
    s.check("other member id leaves", new.heartbeat(member_epoch=LEAVE_TEMPORARILY))
    s.check("unknown instance id", replace(old, instance_id="other").heartbeat())
    s.check("without the instance id", replace(old, instance_id=None).heartbeat())
    s.check("unknown instance id", replace(old, instance_id="other").commit({topic: [0]}))
    s.check("leaves temporarily", old.heartbeat(member_epoch=LEAVE_TEMPORARILY))
    s.check("while away", old.describe())
    s.check("while away", old.heartbeat())
    s.check("while away", old.commit({topic: [0]}))
    new.adopt(s.check("replacement", new.join()))
    s.check("former member", old.heartbeat())
    s.check("former member", old.commit({topic: [0]}))
    s.check("replaced", new.describe())
    s.check("rejoins", new.join())
    s.check("by instance id", ClassicMember(old.group, topic, "instance").leave())
    s.check("removed", new.describe())
    member = join_consumer_group(s, ConsumerMember(s.scenario("leaves for good"), topic, instance_id="instance"))
    s.check("", member.heartbeat(member_epoch=LEAVE))
    s.check("", member.describe())


def subscriptions(s: Session) -> None:
    topic = s.create_topic()
    member = ConsumerMember(s.scenario("regex"), topic)
    join_consumer_group(s, member, subscribed_topic_names=None, subscribed_topic_regex=s.name("to.*"))
    # Kafka resolves the expression in the background, which takes an epoch of its own.
    wait_until("the expression is resolved", lambda: member.adopt(s.require(member.heartbeat())).assigned, WAIT_SECONDS)
    s.check("", member.describe(), ignore="group_epoch assignment_epoch member_epoch")
    member = join_consumer_group(s, ConsumerMember(s.scenario("topic created and deleted"), s.name("late")))
    s.create_topic("late")
    member.adopt(s.check("created", member.heartbeat()))
    s.require(messages.delete_topics([member.topic]))
    s.await_metadata()
    s.check("before the next heartbeat", member.describe())
    member.adopt(s.check("deleted", member.heartbeat()))
    member.adopt(s.check("revoked", member.acknowledge()))
    member = join_consumer_group(s, ConsumerMember(s.scenario("rebalance timeout"), topic), rebalance_timeout_ms=100)
    s.check("", member.heartbeat(subscribed_topic_names=[]))
    s.until(member.describe(), lambda response: not first(response, "members"))
    s.check("expired", member.heartbeat())


def administration(s: Session) -> None:
    topic, other = s.create_topic(), s.create_topic("other")
    member = join_consumer_group(s, ConsumerMember(s.name("group"), topic))
    s.require(member.commit({topic: [0], other: [0]}))
    for step in ("stable", "empty"):
        for version in (0, 1):
            s.check(step, messages.describe_consumer_groups(member.group, s.name("unknown"), version=version, include_authorized_operations=True))
        for version in (5, 6):
            s.check(step, messages.describe_groups(member.group, version=version))
        s.check(step, Request("ListGroups", 5, {"types_filter": ["consumer"]}))
        s.check(step, messages.offset_delete(member.group, {topic: [0], other: [0]}))
        s.check(step, messages.offset_commit(member.group, {topic: [0]}, version=8))
        classic = ClassicMember(member.group, topic, None, member.member_id, member.epoch)
        for request in (classic.heartbeat(), classic.sync(), messages.delete_groups(member.group), classic.leave()):
            s.check(step, request)
    s.check("deleted", member.describe())


def migration(s: Session) -> None:
    topic = s.create_topic(partitions=2)
    # A static member keeps its place in the range assignor's order whatever id it is given.
    classic = stable_group(s, ClassicMember(s.scenario("upgrade"), topic, "instance-a"))
    member = ConsumerMember(classic.group, topic, instance_id="instance-b")
    member.adopt(s.check("", member.join()))
    s.check("", member.describe())
    s.check("", classic.heartbeat())
    s.check("", classic.commit())
    classic.adopt(s.check("", classic.join()))
    s.check("", classic.sync(assignments=[]))
    for label, delta in {"previous generation": -1, "next generation": 1}.items():
        stale = replace(classic, generation=classic.generation + delta)
        for request in (stale.heartbeat(), stale.sync(), stale.commit()):
            s.check(label, request)
    s.check("other protocol type", ClassicMember(classic.group, topic).join(protocol_type="connect"))
    s.check("other protocol", ClassicMember(classic.group, topic).join(protocols=[{"name": "sticky"}]))
    s.check("downgrade", member.heartbeat(member_epoch=LEAVE))
    s.check("downgraded", messages.describe_groups(classic.group))
    s.check("downgraded", classic.heartbeat())

    joins: dict[str, Message] = {"connect": {"protocol_type": "connect"}, "unreadable subscription": {"protocols": [{"name": "range", "metadata": b"x"}]}}
    for label, fields in joins.items():
        classic = join_alone(s, ClassicMember(s.scenario(label), topic), **fields)
        s.require(classic.sync(3))
        s.check("", ConsumerMember(classic.group, topic).join())

    group = s.scenario("empty groups")
    s.require(messages.offset_commit(group, {topic: [0]}))
    member = ConsumerMember(group, topic)
    s.check("heartbeat to a classic group", member.heartbeat(member_epoch=1))
    s.check("", member.join())
    s.require(member.heartbeat(member_epoch=LEAVE))
    s.check("", ClassicMember(group, topic).join(3))
    s.check("", messages.offset_fetch(group, None))


CASES: dict[str, Case] = {
    case.__name__: case for case in (invalid_heartbeats, reconciliation, epochs, static_members, subscriptions, administration, migration)
}
