"""What a case uses to talk to one cluster. It routes requests, waits for what is asynchronous, and records the responses to compare."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Any

import messages
from client import DISCONNECTED, Connection, Request
from clusters import NODES, Cluster
from codec import Message
from normalize import Normalizer

WAIT_SECONDS = 60
POLL_SECONDS = 0.02
LEADER, FOLLOWER = NODES
# Errors that only say "ask again". Whether a request meets one is a matter of timing.
TRANSIENT_ERRORS = {"CONCURRENT_TRANSACTIONS", "COORDINATOR_LOAD_IN_PROGRESS"}
GROUP_APIS = {
    "OffsetCommit", "OffsetFetch", "OffsetDelete", "TxnOffsetCommit", "JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "DescribeGroups", "ListGroups",
    "DeleteGroups", "ConsumerGroupHeartbeat", "ConsumerGroupDescribe",
    "ShareGroupHeartbeat", "ShareGroupDescribe", "DescribeShareGroupOffsets", "AlterShareGroupOffsets", "DeleteShareGroupOffsets",
    "StreamsGroupHeartbeat", "StreamsGroupDescribe", "StreamsGroupTopologyDescriptionUpdate",
}
TRANSACTION_APIS = {"InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn", "DescribeTransactions", "ListTransactions"}


@dataclass
class Exchange:
    request: Request
    response: Message


@dataclass
class Coordinators:
    """Each internal topic has one partition, so one node coordinates all groups and one all transactions."""

    groups: int = LEADER
    transactions: int = LEADER
    # Kafka verifies concurrent transactional writes in one batch, and gives them all the error codes of one request's version.
    verification: threading.Lock = field(default_factory=threading.Lock)


# A request's name and version, and the step of the case.
StepKey = tuple[str, int, str]


def values_of(message: Any, suffix: str) -> Iterator[Any]:
    """The values of all fields, at any depth, whose names end with `suffix`."""
    if isinstance(message, list):
        for element in message:
            yield from values_of(element, suffix)
    elif isinstance(message, dict):
        for name, value in message.items():
            yield from [value] if name.endswith(suffix) else values_of(value, suffix)


def first(message: Message, name: str) -> Any:
    return next(values_of(message, name))


def has(**fields: object) -> Callable[[Message], bool]:
    """A condition for `Session.until`: the response has these values."""
    return lambda response: all(value in values_of(response, name) for name, value in fields.items())


def errors(response: Message) -> set[str]:
    return set(values_of(response, "error_code")) - {"NONE"}


class Session:
    """Requests go to their coordinator, or else to the leader; with `other_node` to the node that is not. Without `user` they come from a super user."""

    def __init__(self, cluster: Cluster, coordinators: Coordinators, prefix: str) -> None:
        self.cluster, self.coordinators, self.prefix = cluster, coordinators, prefix
        self.topic_ids: dict[str, bytes] = {}
        self.normalizer = Normalizer(prefix, self.topic_ids)
        self.transcript: dict[StepKey, Exchange] = {}
        self.idle: dict[tuple[int, str | None, str], Connection] = {}
        self.counter = itertools.count(1)
        self.scenario_name = ""

    def close(self) -> None:
        for connection in self.idle.values():
            connection.close()

    def name(self, suffix: str) -> str:
        return self.prefix + suffix

    def scenario(self, name: str) -> str:
        """Starts a part of the case that does not depend on earlier ones. Returns an unused name for its group or transactional id."""
        self.scenario_name = name
        self.normalizer.reset()
        return self.name(f"id-{next(self.counter)}")

    def begin(self, request: Request, *, other_node: bool = False, user: str | None = None, client_id: str = "client") -> Callable[[], Message]:
        """Sends a request on a connection that nothing else uses meanwhile. The result waits for the response."""
        node = self.coordinators.groups if request.api in GROUP_APIS else self.coordinators.transactions if request.api in TRANSACTION_APIS else LEADER
        if other_node:
            node = LEADER + FOLLOWER - node
        key = (node, user, client_id)
        connection = self.idle.pop(key, None) or Connection((self.cluster.sasl_ports if user else self.cluster.plaintext_ports)[node], client_id, user)
        connection.send(request)

        def receive() -> Message:
            response = connection.receive(request)
            # A broker does not read from a connection that it has throttled.
            if response.get("throttle_time_ms") or response.get("error_code") == DISCONNECTED or self.idle.setdefault(key, connection) is not connection:
                connection.close()
            return response

        return receive

    def until(self, request: Request, holds: Callable[[Message], object], **route: Any) -> Message:
        """Repeats a request until its response is as wanted."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not holds(response := self.begin(request, **route)()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.scenario_name}: condition not met within {WAIT_SECONDS} s: {request} -> {response}")
            time.sleep(POLL_SECONDS)
        return response

    def call(self, request: Request, **route: Any) -> Message:
        is_verified = request.api in ("Produce", "TxnOffsetCommit") and request.body.get("transactional_id") is not None
        with self.coordinators.verification if is_verified else nullcontext():
            return self.until(request, lambda response: not errors(response) & TRANSIENT_ERRORS, **route)

    def require(self, request: Request, **route: Any) -> Message:
        """A request that prepares a step and has to succeed."""
        response = self.call(request, **route)
        if errors(response):
            raise RuntimeError(f"{self.scenario_name}: {request} -> {response}")
        self.normalizer.message(response, set())
        return response

    def check(self, step: str, request: Request, *, ignore: str = "", **route: Any) -> Message:
        """A request whose response is compared, except for the fields that `ignore` names."""
        return self.record(step, request, self.call(request, **route), ignore)

    def record(self, step: str, request: Request, response: Message, ignore: str = "") -> Message:
        key = (request.api, request.version, ": ".join(filter(None, [self.scenario_name, step])))
        if key in self.transcript:
            raise KeyError(f"duplicate step {key}")
        self.transcript[key] = Exchange(request, self.normalizer.message(response, set(ignore.split())))
        return response

    def await_metadata(self) -> None:
        """Returns when every part of both nodes has applied all metadata changes so far.

        A node applies batches of changes in order, but shows a batch before it has finished with it. So this makes two changes and waits to see each.
        """
        entity = {"client-id": self.name("barrier")}
        for value in itertools.islice(self.counter, 2):
            self.require(messages.alter_quotas(entity, {"producer_byte_rate": value}))
            for other_node in (False, True):
                self.until(messages.describe_quotas(entity), has(value=value), other_node=other_node)

    def create_topic(self, suffix: str = "topic", partitions: int = 1, replicas: tuple[int, ...] = NODES) -> str:
        name = self.name(suffix)
        assignments = [{"partition_index": index, "broker_ids": replicas} for index in range(partitions)]
        response = self.require(messages.create_topics({name: -1}, replication_factor=-1, assignments=assignments))
        self.topic_ids[name] = first(response, "topic_id")
        self.await_metadata()
        return name

    def create_user(self, suffix: str = "user") -> str:
        """The user can log in after the next `await_metadata`."""
        self.require(messages.upsert_user(self.name(suffix)))
        return self.name(suffix)


Case = Callable[[Session], None]


@dataclass
class AtTransactionVersion:
    """A case that needs the cluster's feature transaction.version below the default."""

    level: int
    case: Case

    def __call__(self, s: Session) -> None:
        self.case(s)
