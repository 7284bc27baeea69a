"""Groups of the classic protocol, and offsets."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import messages
from client import Request
from codec import Message
from session import Case, Session, first

from cases.members import ClassicMember, await_state, join_alone, stable_group, subscription
from cases.producer import PROTOCOLS, start

STATES = ("unknown", "empty", "completing", "stable", "preparing")


def enter(s: Session, state: str, member: ClassicMember) -> Callable[[], object]:
    """Brings the member's new group into `state`. The result ends a join that is still waiting."""
    if state == "unknown":
        member.member_id, member.generation = "member-unknown", 1
    elif state == "completing":
        # Kafka responds to the join before it can describe the new group.
        await_state(s, join_alone(s, member).group, "CompletingRebalance")
    else:
        stable_group(s, member)
    if state == "empty":
        s.require(member.leave())
    if state != "preparing":
        return lambda: None
    joining = s.begin(ClassicMember(member.group, member.topic).join(3))
    await_state(s, member.group, "PreparingRebalance")
    return lambda: (s.call(member.leave()), joining())


def state_table(state: str, instance_id: str | None, s: Session) -> None:
    """Each request of a member in a group in this state, with right and wrong identities, and what it does to the group."""
    topic = s.create_topic()
    producer = start(s, PROTOCOLS["4.0"], s.name("producer"))
    identities: dict[str, Callable[[ClassicMember], ClassicMember]] = {
        "current": lambda member: member,
        "previous generation": lambda member: replace(member, generation=member.generation - 1),
        "next generation": lambda member: replace(member, generation=member.generation + 1),
        "generation -1": lambda member: replace(member, generation=-1),
        "unknown member id": lambda member: replace(member, member_id="member-other"),
        "empty member id": lambda member: replace(member, member_id=""),
        "unknown instance id": lambda member: replace(member, instance_id="other"),
        "no identity": lambda member: replace(member, member_id="", instance_id=None, generation=-1),
    }
    for label, change in identities.items():
        member = ClassicMember(s.scenario(label), topic, instance_id)
        clean_up = enter(s, state, member)
        sender = change(member)
        identity: Message = {"generation_id": sender.generation, "member_id": sender.member_id, "group_instance_id": sender.instance_id}
        for request in (sender.heartbeat(), sender.commit(8), sender.commit(9), producer.commit_offsets(member.group, {topic: [0]}, **identity), sender.sync()):
            s.check("", request)
        s.check("", sender.leave(2))
        s.check("", sender.leave())
        clean_up()
    member = ClassicMember(s.scenario("administration"), topic, instance_id)
    clean_up = enter(s, state, member)
    for version in (0, 5, 6):
        s.check("", messages.describe_groups(member.group, version=version), ignore="members" if state == "preparing" else "")
    s.check("", messages.describe_consumer_groups(member.group))
    s.check("", messages.offset_fetch(member.group, {topic: [0]}, member_id="member-other", member_epoch=7))
    s.check("", messages.offset_delete(member.group, {topic: [0]}))
    s.check("", messages.delete_groups(member.group))
    clean_up()


def versions(s: Session) -> None:
    topic = s.create_topic()
    for version in range(10):
        member = ClassicMember(s.scenario(f"round {version}"), topic)
        member.adopt(s.check("first", member.join(version)))
        if version >= 4:
            member.adopt(s.check("with the member id", member.join(version)))
        s.check("", member.sync(min(version, 5)))
        s.check("", member.heartbeat(min(version, 4)))
        s.check("", member.commit(max(version, 2)))
        s.check("", messages.offset_fetch(member.group, {topic: [0, 1]}, max(version, 1)))
        s.check("", messages.describe_groups(member.group, version=min(version, 6), include_authorized_operations=True))
        s.check("", member.leave(min(version, 5)))
        s.check("", messages.delete_groups(member.group))


def joins(s: Session) -> None:
    topic = s.create_topic()
    values: dict[str, Message] = {
        "empty group id": {"group_id": ""},
        **{f"session timeout {timeout_ms}": {"session_timeout_ms": timeout_ms} for timeout_ms in (-1, 0, 99, 1_800_001)},
        "unknown member id": {"member_id": "member-other"},
        "unknown member id and instance id": {"member_id": "member-other", "group_instance_id": "other"},
        "empty protocol type": {"protocol_type": ""},
        "no protocols": {"protocols": []},
        "other protocol type": {"protocol_type": "connect"},
        "other protocol": {"protocols": [{"name": "sticky"}]},
        "longest session timeout": {"session_timeout_ms": 1_800_000},
    }
    for state in ("unknown", "empty", "stable"):
        for label, fields in values.items():
            group = s.scenario(f"{state} group, {label}")
            enter(s, state, ClassicMember(group, topic))
            s.check("", ClassicMember(group, topic).join(**fields))
            if state != "unknown":
                s.check("after", messages.describe_groups(group))
    member = join_alone(s, ClassicMember(s.scenario("sync"), topic))
    s.check("other protocol type", member.sync(protocol_type="connect"))
    s.check("other protocol", member.sync(protocol_name="sticky"))
    s.check("null protocol", member.sync(protocol_type=None, protocol_name=None))
    s.check("no assignments", member.sync(assignments=[]))
    s.check("again", member.sync())
    member = ClassicMember(s.scenario("pending member"), topic)
    member.adopt(s.check("", member.join()))
    for request in (member.heartbeat(), member.sync(), member.commit(), member.leave()):
        s.check("", request)
    s.check("after leaving", member.join())


def rebalance(s: Session) -> None:
    topic = s.create_topic()
    leader = stable_group(s, ClassicMember(s.name("group"), topic))
    follower = ClassicMember(leader.group, topic)
    follower.adopt(s.check("second member", follower.join()))

    def both_join(step: str, starter: ClassicMember, other: ClassicMember, **fields: object) -> None:
        joining = s.begin(request := starter.join(9, **fields))
        await_state(s, leader.group, "PreparingRebalance")
        s.check(f"{step}, preparing", other.heartbeat())
        other.adopt(s.check(f"{step}, other member", other.join()))
        starter.adopt(s.record(step, request, joining()))
        syncing = s.begin(request := follower.sync(assignments=[]))
        s.check(f"{step}, leader", leader.sync())
        s.record(f"{step}, follower without an assignment", request, syncing())
        s.check(step, messages.describe_groups(leader.group))

    both_join("new member", follower, leader)
    s.check("follower rejoins unchanged", follower.join())
    both_join("leader rejoins unchanged", leader, follower)
    both_join("follower changes its metadata", follower, leader, protocols=[{"name": "range", "metadata": subscription(topic, "other")}])
    s.check("known, unknown and duplicate members", leader.leave(members=[{"member_id": id} for id in (leader.member_id, "member-other", leader.member_id)]))
    s.check("after the leader left", follower.heartbeat())
    s.check("after the leader left", follower.join())
    s.check("no members", follower.leave(members=[]))


def static_members(s: Session) -> None:
    topic = s.create_topic()
    for version in (5, 9):
        old = stable_group(s, ClassicMember(s.scenario(f"restart with v{version}"), topic, "instance"))
        new = ClassicMember(old.group, topic, "instance")
        new.adopt(s.check("", new.join(version)))
        s.check("", new.sync(assignments=[]))
        for request in (old.heartbeat(), old.sync(), old.commit(), old.join(version), old.leave()):
            s.check("former member", request)
        s.check("without the instance id", replace(new, instance_id=None).heartbeat())
        s.check("", messages.describe_groups(old.group))
        s.check("by instance id", replace(new, member_id="").leave())
    for label, fields in {"other metadata": {"name": "range", "metadata": subscription("other")}, "other protocol": {"name": "sticky"}}.items():
        old = stable_group(s, ClassicMember(s.scenario(f"restart with {label}"), topic, "instance"))
        s.check("", ClassicMember(old.group, topic, "instance").join(protocols=[fields]))
    old = join_alone(s, ClassicMember(s.scenario("restart before sync"), topic, "instance"))
    s.check("", ClassicMember(old.group, topic, "instance").join())
    s.check("", ClassicMember(s.scenario("empty instance id"), topic, "").join())


def timeouts(s: Session) -> None:
    topic = s.create_topic()
    member = join_alone(s, ClassicMember(s.scenario("session"), topic), session_timeout_ms=100)
    await_state(s, member.group, "Empty")
    s.check("", member.heartbeat())
    s.check("", ClassicMember(member.group, topic).join(3))
    member = join_alone(s, ClassicMember(s.scenario("no sync"), topic), rebalance_timeout_ms=100)
    await_state(s, member.group, "Empty")
    s.check("", member.sync())


def offsets(s: Session) -> None:
    topic, unknown = s.create_topic(partitions=2), s.name("unknown")
    commits: dict[str, Message] = {
        **{f"offset {offset}": {"offset": offset} for offset in (-2, -1, 0, 2**63 - 1)},
        **{f"metadata {label}": {"metadata": text} for label, text in {"null": None, "4096": "m" * 4096, "4097": "m" * 4097, "4096 wide": "é" * 4096}.items()},
        "missing partitions": {"partitions": {topic: [-1, 0, 2], unknown: [0], "": [0]}},
        "only missing partitions": {"partitions": {unknown: [0]}},
        "duplicate partition": {"partitions": {topic: [0, 0]}},
        "no partitions": {"partitions": {topic: []}},
        "no topics": {"partitions": {}},
        "retention": {"version": 4, "retention_time_ms": 10**9},
    }
    for label, arguments in commits.items():
        group = s.scenario(label)
        arguments.setdefault("partitions", {topic: [0]})
        s.check("", messages.offset_commit(group, **arguments))
        s.check("", messages.offset_fetch(group, None))
        # Kafka creates this group without a record, and shows it once any other record has been committed.
        if label != "metadata 4097":
            s.check("", messages.describe_groups(group))
    for leader_epoch in (-2, 0, 99):
        group = s.scenario(f"leader epoch {leader_epoch}")
        topics = messages.partition_list({topic: [0]}, committed_leader_epoch=leader_epoch)
        s.check("", messages.offset_commit(group, {}, topics=topics))
        s.check("", messages.offset_fetch(group, None))
    group = s.scenario("two offsets")
    s.require(messages.offset_commit(group, {topic: [0, 1]}))
    for version in (1, 2, 7, 8, 9):
        s.check("missing partitions", messages.offset_fetch(group, {topic: [-1, 0, 0, 2], unknown: [0]}, version))
        s.check("no topics", messages.offset_fetch(group, {}, version))
    s.check("same group twice", Request("OffsetFetch", 9, {"groups": [{"group_id": group, "topics": None}] * 2}))
    s.check("missing partitions", messages.offset_delete(group, {topic: [-1, 0, 2], unknown: [0]}))
    s.check("after deleting one", messages.offset_fetch(group, None))
    s.require(messages.delete_topics([topic]))
    s.check("after deleting the topic", messages.describe_groups(group, group))
    s.until(messages.offset_fetch(group, None), lambda response: not first(response, "topics"))
    s.check("same group twice", messages.delete_groups(group, group))


def wrong_coordinator(s: Session) -> None:
    topic = s.create_topic()
    member = stable_group(s, ClassicMember(s.name("group"), topic))
    for label, sender, other_node in (("other node", member, True), ("empty group id", replace(member, group=""), False)):
        group, partitions = sender.group, {topic: [0]}
        for request in (
            sender.join(0), sender.join(), sender.sync(), sender.heartbeat(), sender.leave(0), sender.leave(), sender.commit(2), sender.commit(),
            *(messages.offset_fetch(group, partitions, version) for version in (1, 2, 7, 9)), messages.offset_delete(group, partitions),
            messages.describe_groups(group, version=5), messages.describe_groups(group), messages.describe_consumer_groups(group),
            messages.delete_groups(group),
        ):
            s.check(label, request, other_node=other_node)
    for version in (1, 3, 6):
        for key_type in (-1, 0, 1, 2, 3):
            for label, key in {"key": "key", "empty key": ""}.items():
                s.check(f"{label} of type {key_type}", messages.find_coordinator(key, key_type, version), ignore="node_id", other_node=True)


def listing(s: Session) -> None:
    topic = s.create_topic()
    for state in ("empty", "completing", "stable"):
        enter(s, state, ClassicMember(s.name(state), topic))
    s.require(messages.offset_commit(s.name("simple"), {topic: [0]}))
    for version in range(6):
        s.check("", Request("ListGroups", version, {}))
    for states in (["Stable"], ["stable", "EMPTY"], [" Stable "], ["Bogus"]):
        s.check(f"states {states}", Request("ListGroups", 5, {"states_filter": states}))
    for types in (["classic"], ["Classic"], ["consumer"], ["bogus"]):
        s.check(f"types {types}", Request("ListGroups", 5, {"types_filter": types}))
    s.check("other node", Request("ListGroups", 5, {}), other_node=True)


CASES: dict[str, Case] = {
    **{f"dynamic/{state}": partial(state_table, state, None) for state in STATES},
    **{f"static/{state}": partial(state_table, state, "instance") for state in STATES},
    **{case.__name__: case for case in (versions, joins, rebalance, static_members, timeouts, offsets, wrong_coordinator, listing)},
}
