"""Client quotas. The limits are so low that one request exceeds them for longer than any case takes; only whether a response is throttled is compared."""

from collections.abc import Mapping
from functools import partial
from itertools import pairwise

import messages
import records
from client import Request
from codec import Message
from messages import QuotaEntity
from session import Case, Session, first, has, values_of

from cases.acls import CLUSTER, GROUP, OPERATIONS, PREFIXED, TOPIC, TRANSACTIONAL_ID, acl, create_acls
from cases.members import ClassicMember, ConsumerMember
from cases.producer import PROTOCOLS, Producer

LARGE_BYTES = 20_000
UNLIMITED = 10**12


def limited_user(s: Session, quotas: Mapping[str, float], suffix: str = "user") -> str:
    """A user who may do everything with the resources of the case."""
    user, everything = s.create_user(suffix), OPERATIONS["all"]
    acls = [acl(user, kind, s.prefix, everything, resource_pattern_type=PREFIXED) for kind in (TOPIC, GROUP, TRANSACTIONAL_ID)]
    s.require(create_acls(*acls, acl(user, CLUSTER, "kafka-cluster", OPERATIONS["describe"])))
    if quotas:
        s.require(messages.alter_quotas({"user": user}, quotas))
    s.await_metadata()
    return user


def byte_rates(s: Session) -> None:
    topic = s.create_topic()
    large = partial(records.batch, value_bytes=LARGE_BYTES)
    user = limited_user(s, {"producer_byte_rate": 100}, "producer")
    s.check("below the quota", messages.produce(topic, records.batch()), user=user)
    s.check("above the quota", messages.produce(topic, large()), user=user)
    for version in (3, 12):
        s.check("on another connection", messages.produce(topic, records.batch(), version), user=user)
    s.check("with another client id", messages.produce(topic, records.batch()), user=user, client_id="other")
    s.check("at another node", messages.produce(topic, records.batch()), user=user, other_node=True)
    s.check("refused and above the quota", messages.produce(topic, large()), user=user, other_node=True)
    s.check("producer's quota", messages.fetch(topic), user=user)
    s.check("producer's quota", messages.list_offsets(topic), user=user)
    s.require(messages.alter_quotas({"user": user}, {"producer_byte_rate": None}))
    s.await_metadata()
    s.check("quota removed", messages.produce(topic, large()), user=user)

    user = limited_user(s, {"consumer_byte_rate": 100}, "consumer")
    end = first(s.require(messages.list_offsets(topic)), "offset")
    s.until(messages.fetch(topic, end), has(high_watermark=end), other_node=True)
    for node, other_node in {"leader": False, "follower": True}.items():
        s.check(f"below the quota at the {node}", messages.fetch(topic, end), user=user, other_node=other_node)
        s.check(f"above the quota at the {node}", messages.fetch(topic, 1), user=user, other_node=other_node)
        s.check(f"again at the {node}", messages.fetch(topic, 1), user=user, other_node=other_node)
    s.check("consumer's quota", messages.produce(topic, large()), user=user)


def precedence(s: Session) -> None:
    """Of two entities that match, the more specific one decides."""
    topic = s.create_topic()
    levels = {"user and client id": ("user", "client-id"), "user and default client id": ("user", "default"), "user": ("user",), "client id": ("client-id",)}
    names = list(levels)
    for index, (specific, general) in enumerate(pairwise(names)):
        for limited in (specific, general):
            client_id = s.scenario(f"{specific} over {general}, limit on {limited}")
            user = limited_user(s, {}, f"user-{index}-{names.index(limited)}")
            parts: dict[str, QuotaEntity] = {"user": {"user": user}, "client-id": {"client-id": client_id}, "default": {"client-id": None}}
            for level in (specific, general):
                entity = {kind: name for part in levels[level] for kind, name in parts[part].items()}
                s.require(messages.alter_quotas(entity, {"producer_byte_rate": 100 if level == limited else UNLIMITED}))
            s.await_metadata()
            s.check("", messages.produce(topic, records.batch(value_bytes=LARGE_BYTES)), user=user, client_id=client_id)


def mutations(s: Session) -> None:
    """The first mutation is admitted and empties the bucket. Newer versions refuse what follows; older ones only delay it."""
    quota = {"controller_mutation_rate": 0.001}
    check = partial(s.check, ignore="configs")

    def check_several(step: str, request: Request, suffix: str) -> str:
        """Kafka takes the topics of a request in an order of its own, so it does not matter which one is admitted."""
        user = limited_user(s, quota, suffix)
        response = s.call(request, user=user)
        s.record(step, request, {"outcomes": list(values_of(response, "error_code")), "throttle_time_ms": response["throttle_time_ms"]})
        return user

    for strict in (True, False):
        names = [s.scenario("strict" if strict else "permissive") for _ in range(3)]
        create, grow, delete = (7, 3, 6) if strict else (5, 2, 4)
        check_several("validate only", messages.create_topics(dict.fromkeys(names, 2), create, validate_only=True), f"validator-{strict}")
        user = check_several("three topics", messages.create_topics(dict.fromkeys(names, 2), create), f"creator-{strict}")
        topics = [s.create_topic(f"{suffix}-{strict}") for suffix in ("a", "b")]
        check("exhausted", messages.create_topics({s.name(f"late-{strict}"): 1}, create), user=user)
        check("exhausted, through another node", messages.create_topics({s.name(f"forwarded-{strict}"): 1}, create), user=user, other_node=True)
        check("exhausted, existing topic", messages.create_topics({topics[0]: 1}, create), user=user)
        check("exhausted, invalid topic", messages.create_topics({s.name("invalid"): 0}, create), user=user)
        check("exhausted", messages.create_partitions({topics[0]: 2}, grow), user=user)
        check("exhausted, unknown topic", messages.delete_topics([s.name("unknown")], delete), user=user)
        check("exhausted", messages.delete_topics([topics[0]], delete), user=user)
        topics = [s.create_topic(f"{suffix}-{strict}") for suffix in ("c", "d")]
        check_several("two topics", messages.create_partitions(dict.fromkeys(topics, 3), grow), f"grower-{strict}")
        check_several("two topics", messages.delete_topics([*topics], delete), f"deleter-{strict}")


def request_time(s: Session) -> None:
    """Each response reports the delay."""
    topic, group = s.create_topic(), s.name("group")
    user = limited_user(s, {"request_percentage": 1e-9})
    producer, classic = Producer(PROTOCOLS["3.8"], s.name("id"), 0, 0), ClassicMember(group, topic, None, "member-unknown", 1)
    for request in (
        messages.metadata([topic]), messages.produce(topic, records.batch()), messages.list_offsets(topic), messages.offset_for_leader_epoch(topic),
        messages.fetch(topic), messages.find_coordinator(group, 0), classic.join(), classic.sync(), classic.heartbeat(), classic.leave(),
        messages.offset_commit(group, {topic: [0]}), messages.offset_fetch(group, None), messages.describe_groups(group), Request("ListGroups", 5, {}),
        ConsumerMember(group, topic).heartbeat(member_epoch=1), messages.init_producer_id(None), producer.add_offsets(group), producer.end(commit=True),
        producer.describe(), messages.create_topics({topic: 1}), Request("DescribeCluster", 2, {}),
        Request("ApiVersions", 3, {"client_software_name": "a", "client_software_version": "1"}),
    ):
        # Time is charged after the response, so it takes another request on that node to see it.
        for other_node in (False, True):
            s.until(messages.metadata([]), lambda response: response["throttle_time_ms"], user=user, other_node=other_node)
        s.record("", request, {"throttle_time_ms": s.call(request, user=user)["throttle_time_ms"]})


def administration(s: Session) -> None:
    user, client_id = s.name("user"), s.name("client")
    validate = partial(messages.alter_quotas, validate_only=True)
    for key in ("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate", "bogus"):
        for value in (-1, 0, 0.5, 1, 2.0**31, 2.0**63, 2.0**64, float("inf"), float("nan"), None):
            s.check(f"{key} {value} for a user", validate({"user": user}, {key: value}))
            if key in ("producer_byte_rate", "connection_creation_rate"):
                s.check(f"{key} {value} for an address", validate({"ip": "127.0.0.9"}, {key: value}))
    entities: dict[str, QuotaEntity] = {
        "no entity": {}, "unknown type": {"bogus": "a"}, "empty type": {"": "a"}, "empty user": {"user": ""}, "empty client id": {"client-id": ""},
        "default user": {"user": None}, "user and address": {"user": user, "ip": "127.0.0.9"},
    }
    for label, entity in entities.items():
        s.check(label, validate(entity, {"producer_byte_rate": 1}))
    for address in ("::1", "localhost", "", "not an address", None):
        s.check(f"address {address!r}", validate({"ip": address}, {"connection_creation_rate": 1}))
    name, operation = {"entity_type": "user", "entity_name": user}, {"key": "producer_byte_rate", "value": 1}
    for label, entries in {
        "duplicate entity": [{"entity": [name], "ops": [operation]}] * 2,
        "duplicate entity type": [{"entity": [name, name], "ops": [operation]}],
        "duplicate key": [{"entity": [name], "ops": [operation, operation]}],
        "no operations": [{"entity": [name], "ops": []}],
        "no entries": [],
    }.items():
        s.check(label, Request("AlterClientQuotas", 1, {"entries": entries, "validate_only": True}))

    stored: list[QuotaEntity] = [{"user": user}, {"user": user, "client-id": client_id}, {"user": user, "client-id": None}, {"client-id": client_id}]
    for index, entity in enumerate(stored):
        s.check(f"entity {index}", messages.alter_quotas(entity, {"producer_byte_rate": 1000 + index, "request_percentage": 12.5}), other_node=True)
    s.await_metadata()
    exact: Message = {"entity_type": "user", "match_type": 0, "match": user}
    filters: dict[str, list[Message]] = {
        "user": [exact],
        "client id": [{"entity_type": "client-id", "match_type": 0, "match": client_id}],
        **{f"user and client id of match type {kind}": [exact, {"entity_type": "client-id", "match_type": kind, "match": None}] for kind in range(4)},
        **{f"name with match type {kind}": [exact | {"match_type": kind}] for kind in (1, 2)},
        "duplicate type": [exact, exact],
        "unknown type": [exact | {"entity_type": "bogus"}],
        "empty type": [exact | {"entity_type": ""}],
        "user and address": [exact, {"entity_type": "ip", "match_type": 1, "match": None}],
    }
    for label, components in filters.items():
        for strict in (False, True):
            s.check(f"{label}, strict={strict}", Request("DescribeClientQuotas", 1, {"components": components, "strict": strict}))
    s.check("no components, strict=True", Request("DescribeClientQuotas", 1, {"strict": True}))


CASES: dict[str, Case] = {case.__name__: case for case in (byte_rates, precedence, mutations, request_time, administration)}
