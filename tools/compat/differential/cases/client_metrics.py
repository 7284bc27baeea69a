"""Subscriptions to client metrics, and pushes (KIP-714). A subscription matches only the client id of its case."""

import gzip
from dataclasses import replace

import messages
from client import Request
from codec import NO_UUID, Message
from session import Case, Session

CLIENT_METRICS = 16
GZIP = 1
# MetricsData with one empty ResourceMetrics.
PAYLOAD = b"\x0a\x00"
SUBSCRIBE = Request("GetTelemetrySubscriptions", 0, {})


def configs(s: Session) -> None:
    name = s.name("subscription")
    values = {
        "interval.ms": ("99", "100", "3600000", "3600001", "soon"),
        "match": ("", "client_id", "client_id=(", "unknown=a", "client_id=a,client_id=b"),
        "metrics": ("", "a,*"),
        "unknown": ("1",),
    }
    for config, candidates in values.items():
        for value in candidates:
            s.check(f"{config} {value!r}", messages.alter_configs(CLIENT_METRICS, name, {config: value}, validate_only=True))
    s.check("empty name", messages.alter_configs(CLIENT_METRICS, "", {"metrics": "a"}))
    s.check("empty name", messages.describe_configs(CLIENT_METRICS, ""))
    changes: dict[str, dict[str, str | None]] = {"set": {"metrics": "a, b", "match": f"client_id={name}"}, "deleted": {"metrics": None, "match": None}}
    for label, change in changes.items():
        s.check(label, messages.alter_configs(CLIENT_METRICS, name, change), other_node=True)
        s.await_metadata()
        s.check(label, messages.describe_configs(CLIENT_METRICS, name))
        s.check(label, Request("ListConfigResources", 0, {}))


def subscribe(s: Session, name: str, metrics: str, interval_ms: int) -> None:
    s.require(messages.alter_configs(CLIENT_METRICS, s.name(name), {"metrics": metrics, "interval.ms": str(interval_ms), "match": f"client_id={s.prefix}"}))
    s.await_metadata()


def new_push(s: Session) -> Request:
    """A valid push of a new instance."""
    response = s.require(SUBSCRIBE, client_id=s.prefix)
    return Request("PushTelemetry", 0, {name: response[name] for name in ("client_instance_id", "subscription_id")} | {"metrics": PAYLOAD})


def subscriptions(s: Session) -> None:
    for name, metrics, interval_ms in (("slow", "a.", 600_000), ("union", "b.,a.", 200_000), ("all", "*", 250_000)):
        s.scenario(name)
        outdated = new_push(s)
        subscribe(s, name, metrics, interval_ms)
        s.check("outdated", outdated, client_id=s.prefix)
        s.check("matching client", SUBSCRIBE, client_id=s.prefix)
        s.check("other client", SUBSCRIBE)
    s.scenario("known instance")
    for step in ("first", "again"):
        s.check(step, replace(SUBSCRIBE, body={"client_instance_id": bytes(range(16))}), client_id=s.prefix)


def pushes(s: Session) -> None:
    subscribe(s, "pushes", "*", 300_000)
    sequences: dict[str, list[Message]] = {
        "early": [{}, {}],
        "terminating": [{}, {"terminating": True}, {"terminating": True}, {}],
        "empty": [{"metrics": b""}],
        "gzip": [{"compression_type": GZIP, "metrics": gzip.compress(PAYLOAD)}],
        "unknown codec": [{"compression_type": 5}],
        "negative codec": [{"compression_type": -1}],
        "largest": [{"metrics": PAYLOAD * 500}],
        "too large": [{"metrics": PAYLOAD * 501}],
        "wrong subscription": [{"subscription_id": 0}],
        "no instance id": [{"client_instance_id": NO_UUID}],
    }
    for label, sequence in sequences.items():
        push = new_push(s)
        for index, fields in enumerate(sequence):
            s.check(f"{label} {index}", replace(push, body=push.body | fields), client_id=s.prefix)
    s.check("at another node", new_push(s), client_id=s.prefix, other_node=True)


def all_in_turn(s: Session) -> None:
    """Kafka forgets the state of all instances when any subscription changes, so these cannot run concurrently."""
    for part in (configs, subscriptions, pushes):
        s.scenario(part.__name__)
        part(s)


CASES: dict[str, Case] = {"all": all_in_turn}
