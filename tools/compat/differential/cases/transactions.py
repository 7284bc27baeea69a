"""Transactions and idempotent producers, in the request versions of four generations of clients."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

import messages
import records
from client import Request
from codec import Message
from messages import READ_COMMITTED, READ_UNCOMMITTED
from session import LEADER, AtTransactionVersion, Case, Session, first, has

from cases.producer import PROTOCOLS, Producer, Protocol, add_group, await_markers, finish, start, write

STATES = ("empty", "ongoing", "committed", "aborted", "bumped", "replaced", "timed out")
INT16_MAX, INT32_MAX = 2**15 - 1, 2**31 - 1


def enter(s: Session, state: str, protocol: Protocol, transactional_id: str, topic: str) -> Producer:
    """Brings a new transactional id into `state`. The result has the coordinator's current epoch, which is at least 1."""
    start(s, protocol, transactional_id)
    producer = start(s, protocol, transactional_id, transaction_timeout_ms=1 if state == "timed out" else messages.LONG_MS)
    if state == "timed out":
        s.require(producer.add_partitions({topic: [0]}))
        s.until(producer.describe(), has(transaction_state="CompleteAbort"))
    elif state == "bumped":
        s.require(producer.init())
    elif state != "empty":
        write(s, producer, topic)
    if state in ("committed", "aborted"):
        finish(s, producer, commit=state == "committed")
    elif state == "replaced":
        start(s, protocol, transactional_id)
    return producer.with_epoch(first(s.require(producer.describe()), "producer_epoch"))


def state_table(protocol: Protocol, state: str, s: Session) -> None:
    """Each request of a producer in this state, with the current epoch and its neighbors, and what it does to the state."""
    topic = s.create_topic(partitions=2)
    actions: dict[str, Callable[[Producer], Request]] = {
        "commit": lambda producer: producer.end(commit=True),
        "abort": lambda producer: producer.end(commit=False),
        "init": lambda producer: producer.init(),
        "produce to a new partition": lambda producer: producer.produce(topic, partition=1),
        "produce to the same partition": lambda producer: producer.produce(topic, sequence=int(state == "ongoing")),
        "commit offsets": lambda producer: producer.commit_offsets(producer.transactional_id, {topic: [0]}),
    }
    if not protocol.is_v2:
        actions["add partitions"] = lambda producer: producer.add_partitions({topic: [1]})
        actions["add offsets"] = lambda producer: producer.add_offsets("group")
    s.check("", enter(s, state, protocol, s.scenario("initial state"), topic).describe())
    for action, request in actions.items():
        for label, delta in {"previous epoch": -1, "current epoch": 0, "next epoch": 1}.items():
            if state == "timed out" and delta == 0 and action not in ("commit", "abort", "init"):
                # This would begin a transaction that races with its own timeout.
                continue
            producer = enter(s, state, protocol, s.scenario(f"{action}, {label}"), topic)
            # Offsets would carry a difference into later scenarios.
            s.check("", request(producer.with_epoch(producer.epoch + delta)), ignore="base_offset")
            s.record("after", producer.describe(), await_markers(s, producer), ignore="transaction_start_time_ms")


def all_requests(producer: Producer, topic: str) -> Iterator[Request]:
    yield producer.add_partitions({topic: [0]})
    yield producer.add_offsets(producer.transactional_id + "-group")
    yield producer.produce(topic)
    yield producer.commit_offsets(producer.transactional_id + "-group", {topic: [0]})
    yield producer.end(commit=True)
    yield producer.init()


def wrong_identity(protocol: Protocol, s: Session) -> None:
    topic = s.create_topic()
    changes: dict[str, Callable[[Producer], Producer]] = {
        "unknown transactional id": lambda producer: replace(producer, transactional_id=producer.transactional_id + "-unknown"),
        "empty transactional id": lambda producer: replace(producer, transactional_id=""),
        "other producer id": lambda producer: replace(producer, producer_id=producer.producer_id + 10**9),
        "producer id -1": lambda producer: replace(producer, producer_id=-1),
        "epoch -1": lambda producer: producer.with_epoch(-1),
        "epoch 32766": lambda producer: producer.with_epoch(INT16_MAX - 1),
        "epoch 32767": lambda producer: producer.with_epoch(INT16_MAX),
    }
    for label, change in changes.items():
        producer = start(s, protocol, s.scenario(label))
        for request in all_requests(change(producer), topic):
            s.check("", request, ignore="base_offset")
    producer = start(s, protocol, s.scenario("other node"))
    for request in [*all_requests(producer, topic), producer.describe()]:
        s.check("", request, other_node=True)


def fenced_in_every_version(s: Session) -> None:
    """Which error says "fenced" or "not in the transaction" depends on the request's version."""
    topic = s.create_topic()
    producer = enter(s, "replaced", PROTOCOLS["3.8"], s.name("id"), topic).with_epoch(0)
    versions = {
        "AddPartitionsToTxn": range(4), "AddOffsetsToTxn": range(5), "Produce": range(3, 13), "TxnOffsetCommit": range(6), "EndTxn": range(6),
        "InitProducerId": range(3, 6),
    }
    for request in all_requests(producer, topic):
        for version in versions[request.api]:
            s.check("fenced", replace(request, version=version))
    producer = start(s, PROTOCOLS["3.8"], s.name("idle"))
    for request in (producer.produce(topic), producer.commit_offsets(s.name("group"), {topic: [0]}), producer.end(commit=True)):
        # The last versions would begin a transaction.
        for version in versions[request.api][:-1]:
            s.check("no transaction", replace(request, version=version))


def wrong_partitions(protocol: Protocol, s: Session) -> None:
    topic = s.create_topic()
    wrong = {
        "unknown topic": (s.name("unknown"), 0), "unknown partition": (topic, 1), "negative partition": (topic, -1), "empty topic name": ("", 0),
        "offsets topic": ("__consumer_offsets", 0), "transaction state topic": ("__transaction_state", 0),
    }
    leaders = {"__consumer_offsets": s.coordinators.groups, "__transaction_state": s.coordinators.transactions}
    for label, (name, partition) in wrong.items():
        producer = start(s, protocol, group := s.scenario(label))
        s.check("", producer.produce(name, partition=partition), other_node=leaders.get(name, LEADER) != LEADER)
        s.check("", producer.add_partitions({topic: [0]} | {name: [0, partition] if name == topic else [partition]}))
        s.check("after", producer.describe())
        add_group(s, producer, group)
        s.check("", producer.commit_offsets(group, {name: [partition]}))
    producer = start(s, protocol, group := s.scenario("no partitions"))
    s.check("", producer.add_partitions({}))
    s.check("", producer.commit_offsets(group, {}))
    s.check("after", producer.describe())
    producer = start(s, protocol, s.scenario("duplicate partition"))
    s.check("", producer.add_partitions({topic: [0, 0]}))
    producer = start(s, protocol, s.scenario("empty group id"))
    s.check("", producer.add_offsets(""))
    s.check("", producer.commit_offsets("", {topic: [0]}))


def visibility(protocol: Protocol, s: Session) -> None:
    """What both isolation levels see, at the leader and at the follower, while transactions begin and end."""
    topic = s.create_topic()

    def observe(step: str) -> None:
        at_leader = s.require(messages.fetch(topic))
        s.until(messages.fetch(topic), has(**{name: first(at_leader, name) for name in ("high_watermark", "last_stable_offset")}), other_node=True)
        for node, other_node in {"leader": False, "follower": True}.items():
            for level, isolation in {"read_uncommitted": READ_UNCOMMITTED, "read_committed": READ_COMMITTED}.items():
                s.check(f"{step}, {level} at the {node}", messages.fetch(topic, isolation_level=isolation), other_node=other_node)
                s.check(f"{step}, {level} at the {node}", messages.list_offsets(topic, isolation_level=isolation), other_node=other_node)
            s.check(f"{step}, at the {node}", messages.describe_producers({topic: [0]}), other_node=other_node)

    one, two = start(s, protocol, s.name("one")), start(s, protocol, s.name("two"))
    observe("empty")
    write(s, one, topic)
    write(s, two, topic)
    s.require(messages.produce(topic, records.batch()))
    observe("two open")
    finish(s, two, commit=True)
    observe("later one committed")
    finish(s, one, commit=False)
    observe("earlier one aborted")
    write(s, one, topic, sequence=0 if protocol.is_v2 else 1)
    observe("next one open")
    for offset in range(-1, 8):
        s.check(f"read_committed from offset {offset}", messages.fetch(topic, offset, isolation_level=READ_COMMITTED))
    start(s, protocol, one.transactional_id)
    observe("fenced")


def offsets(protocol: Protocol, s: Session) -> None:
    topic = s.create_topic(partitions=2)
    for outcome, commit in {"commit": True, "abort": False}.items():
        producer = start(s, protocol, group := s.scenario(outcome))
        s.require(messages.offset_commit(group, {topic: [0]}, offset=5))
        add_group(s, producer, group)
        s.check("", producer.commit_offsets(group, {topic: [0, 1]}, offset=7, metadata="text"))
        for step in ("pending", "ended"):
            for require_stable in (False, True):
                for version in (7, 9):
                    s.check(f"{step}, require_stable={require_stable}", messages.offset_fetch(group, {topic: [0, 1]}, version, require_stable))
                s.check(f"{step}, all topics, require_stable={require_stable}", messages.offset_fetch(group, None, require_stable=require_stable))
            if step == "pending":
                finish(s, producer, commit)
    meanwhile: dict[str, Callable[[str], Request]] = {
        "plain commit": lambda group: messages.offset_commit(group, {topic: [0]}, offset=9),
        "offset deletion": lambda group: messages.offset_delete(group, {topic: [0]}),
        "group deletion": messages.delete_groups,
    }
    for label, request in meanwhile.items():
        producer = start(s, protocol, group := s.scenario(f"{label} while pending"))
        add_group(s, producer, group)
        s.require(producer.commit_offsets(group, {topic: [0]}, offset=7))
        s.check("", request(group))
        finish(s, producer, commit=True)
        s.check("after", messages.offset_fetch(group, {topic: [0]}, require_stable=True))
    producer = start(s, protocol, group := s.scenario("values"))
    add_group(s, producer, group)
    for label, metadata in {"null": None, "4096 bytes": "m" * 4096, "4097 bytes": "m" * 4097}.items():
        s.check(f"metadata {label}", producer.commit_offsets(group, {topic: [0]}, metadata=metadata))
    s.check("negative offset", producer.commit_offsets(group, {topic: [1]}, offset=-5))
    s.check("generation of an unknown group", producer.commit_offsets(s.name("unknown"), {topic: [0]}, generation_id=1, member_id="member-a"))


def sequences(protocol: Protocol, s: Session) -> None:
    for label, series in {
        "start at 1": [1], "start at the maximum": [INT32_MAX, 0], "negative": [-1], "gap": [0, 2, 1], "duplicates": [0, 1, 0, 1, 2, 3, 4, 5, 0, 1],
    }.items():
        producer = start(s, protocol, name := s.scenario(label))
        topic = s.create_topic(name.removeprefix(s.prefix))
        if not protocol.is_v2:
            s.require(producer.add_partitions({topic: [0]}))
        for position, sequence in enumerate(series):
            s.check(f"batch {position} with sequence {sequence}", producer.produce(topic, sequence))
    topic = s.create_topic()
    for sequence in (0, 1, 2):
        producer = start(s, protocol, s.scenario(f"sequence {sequence} in the next transaction"))
        write(s, producer, topic)
        finish(s, producer, commit=True)
        if not protocol.is_v2:
            s.require(producer.add_partitions({topic: [0]}))
        s.check("", producer.produce(topic, sequence), ignore="base_offset")
    producer = start(s, protocol, s.scenario("first batch refused"))
    s.check("sequence 0", producer.produce(topic, 0), ignore="base_offset")
    s.require(producer.add_partitions({topic: [0]}))
    s.check("sequence 1", producer.produce(topic, 1), ignore="base_offset")
    producer = start(s, protocol, s.scenario("in a transaction"))
    write(s, producer, topic)
    plain, transactional = (records.batch(producer.producer_id, producer.epoch, 1, attributes=bits) for bits in (0, records.TRANSACTIONAL))
    s.check("batch that is not transactional", messages.produce(topic, plain, protocol.produce), ignore="base_offset")
    s.check("no transactional id", messages.produce(topic, transactional, protocol.produce), ignore="base_offset")
    control = records.batch(producer.producer_id, producer.epoch, 1, attributes=records.TRANSACTIONAL | records.CONTROL)
    s.check("control batch", messages.produce(topic, control, protocol.produce, transactional_id=producer.transactional_id), ignore="base_offset")


def idempotence(s: Session) -> None:
    topic = s.create_topic()
    # Epoch, first sequence and record count of each batch.
    for label, series in {
        "unknown producer": [(0, 7, 1), (0, 8, 1)],
        "wrap-around": [(0, INT32_MAX - 1, 3), (0, 0, 1), (0, 1, 1)],
        "overlap": [(0, 0, 3), (0, 0, 2), (0, 2, 2), (0, 0, 3)],
        "epochs": [(1, 0, 1), (0, 1, 1), (2, 1, 1), (2, 0, 1), (1, 0, 1), (INT16_MAX, 0, 1)],
        "negative epoch": [(-1, 0, 1)],
    }.items():
        s.scenario(label)
        s.require(messages.produce(topic, records.batch()))
        producer_id = s.require(messages.init_producer_id(None))["producer_id"]
        for position, (epoch, sequence, count) in enumerate(series):
            s.check(f"batch {position}", messages.produce(topic, records.batch(producer_id, epoch, sequence, count=count)), ignore="base_offset")
    s.scenario("empty partition")
    producer_id = s.require(messages.init_producer_id(None))["producer_id"]
    s.check("sequence 7", messages.produce(s.create_topic("empty"), records.batch(producer_id, 0, 7)))


def init_producer_id(s: Session) -> None:
    for version in range(6):
        name = s.scenario("")
        s.check("no transactional id", messages.init_producer_id(None, version))
        s.check("first", messages.init_producer_id(name, version))
        s.check("second", messages.init_producer_id(name, version))
    for timeout_ms in (-1, 0, 1, 900_000, 900_001, INT32_MAX):
        name = s.scenario(f"timeout {timeout_ms}")
        s.check("", messages.init_producer_id(name, transaction_timeout_ms=timeout_ms))
        s.check("no transactional id", messages.init_producer_id(None, transaction_timeout_ms=timeout_ms))
    for producer_id, epoch in ((10**9, 3), (-1, 3), (10**9, -1)):
        s.scenario(f"producer id {producer_id}, epoch {epoch}")
        s.check("no transactional id", messages.init_producer_id(None, producer_id=producer_id, producer_epoch=epoch))
    init_retries(["2.5", "3.8", "4.0"], s)


def init_retries(generations: list[str], s: Session) -> None:
    topic = s.create_topic()
    for generation in generations:
        for state in ("empty", "ongoing"):
            producer = enter(s, state, PROTOCOLS[generation], s.scenario(f"{generation}, {state}"), topic)
            for attempt in ("bump", "retry", "second retry"):
                s.check(attempt, producer.init())


def administration(s: Session) -> None:
    topic, unreplicated = s.create_topic(), s.create_topic("unreplicated", replicas=(LEADER,))
    producers = {state: enter(s, state, PROTOCOLS["4.0"], s.scenario(state), topic) for state in ("empty", "ongoing", "committed", "aborted")}
    s.scenario("")
    ongoing = producers["ongoing"]
    s.check("unknown, empty and duplicate ids", messages.describe_transactions(s.name("unknown"), "", ongoing.transactional_id, ongoing.transactional_id))
    filters: dict[str, Message] = {
        "all": {}, "states": {"state_filters": ["Ongoing", "Empty"]}, "unknown state": {"state_filters": ["ongoing", "Dead", "Bogus"]},
        "producer id": {"producer_id_filters": [ongoing.producer_id, -1]},
        "long running": {"duration_filter": 10**9}, "very long running": {"duration_filter": 2**62},
        "pattern": {"transactional_id_pattern": ongoing.transactional_id[:-1] + r"\d+"}, "partial pattern": {"transactional_id_pattern": "id"},
        "empty pattern": {"transactional_id_pattern": ""}, "invalid pattern": {"transactional_id_pattern": "("},
    }
    for label, fields in filters.items():
        s.check(label, Request("ListTransactions", 2, fields), ignore="producer_id")
    s.check("other node", Request("ListTransactions", 0, {}), other_node=True)
    s.check("missing partitions", messages.describe_producers({topic: [-1, 1], s.name("unknown"): [0], "bad name": [0]}))
    s.check("no replica", messages.describe_producers({unreplicated: [0]}), other_node=True)
    for version in (4, 5):
        producer = start(s, PROTOCOLS["3.8"], s.scenario("as a broker"))
        s.check("verify before adding", producer.add_partitions_as_broker({topic: [0]}, True, version))
        s.check("add", producer.add_partitions_as_broker({topic: [0]}, False, version))
        s.check("verify", producer.add_partitions_as_broker({topic: [0], unreplicated: [0]}, True, version))
        s.check("verify another epoch", producer.with_epoch(1).add_partitions_as_broker({topic: [0]}, True, version))
        s.check("verify an unknown topic", producer.add_partitions_as_broker({topic: [0], s.name("unknown"): [0]}, True, version))


def markers(s: Session) -> None:
    """WriteTxnMarkers, with which an operator aborts a hanging transaction."""
    for label, delta in {"previous epoch": -1, "current epoch": 0, "next epoch": 1}.items():
        topic = s.create_topic(label.split()[0])
        producer = enter(s, "ongoing", PROTOCOLS["3.8"], s.scenario(label), topic)
        marker = producer.with_epoch(producer.epoch + delta).write_marker
        s.check("at the follower", marker({topic: [0]}), other_node=True)
        s.check("", marker({topic: [0]}, coordinator_epoch=5))
        s.check("again", marker({topic: [0]}, coordinator_epoch=5))
        s.check("stale coordinator epoch", marker({topic: [0]}, coordinator_epoch=4))
        s.check("after", messages.describe_producers({topic: [0]}))
        for level in (0, 2):
            topic = s.create_topic(f"{label.split()[0]}-{level}")
            producer = enter(s, "ongoing", PROTOCOLS["3.8"], s.scenario(f"{label}, transaction version {level}"), topic)
            for step in ("", "again"):
                s.check(step, producer.with_epoch(producer.epoch + delta).write_marker({topic: [0]}, coordinator_epoch=5, transaction_version=level))
    s.scenario("")
    s.check("missing partitions", producer.write_marker({topic: [1], s.name("unknown"): [0]}))
    s.check("unknown producer", replace(producer, producer_id=10**9).write_marker({topic: [0]}))


def deleted_topic(protocol: Protocol, s: Session) -> None:
    topic = s.create_topic()
    producer = start(s, protocol, s.name("id"))
    write(s, producer, topic)
    s.require(messages.delete_topics([topic]))
    s.await_metadata()
    s.check("", producer.produce(topic, 1))
    s.check("", producer.end(commit=True))
    s.record("after", producer.describe(), await_markers(s, producer))


CASES: dict[str, Case] = {
    **{f"{generation}/{state}": partial(state_table, PROTOCOLS[generation], state) for generation in ("2.5", "3.8", "4.0") for state in STATES},
    **{
        f"{generation}/{case.__name__}": partial(case, protocol)
        for generation, protocol in PROTOCOLS.items()
        for case in (wrong_identity, wrong_partitions, visibility, offsets, sequences, deleted_topic)
    },
    **{case.__name__: case for case in (fenced_in_every_version, idempotence, init_producer_id, administration, markers)},
    **{f"level 0/{state}": AtTransactionVersion(0, partial(state_table, PROTOCOLS["3.8"], state)) for state in ("ongoing", "replaced", "timed out")},
    "level 0/init_producer_id": AtTransactionVersion(0, partial(init_retries, ["3.8"])),
    **{f"level {level}/visibility": AtTransactionVersion(level, partial(visibility, PROTOCOLS["3.8"])) for level in (0, 1)},
}
