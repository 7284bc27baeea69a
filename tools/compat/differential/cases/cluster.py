"""Requests about the cluster itself: its identity, features, controllers and log directories. None of them changes anything."""

import messages
from client import Request
from session import FOLLOWER, LEADER, Case, Session, first

BROKER_CONFIGS = 4
OTHER_CLUSTER = "BBBBBBBBBBBBBBBBBBBBBA"
SOFTWARE = {"client_software_name": "differential", "client_software_version": "1"}
OWN_FEATURES = ("format.version", "security.version")


def identity(s: Session) -> None:
    own = s.require(messages.metadata([]))["cluster_id"]
    for label, cluster_id in {"no": None, "own": own, "other": OTHER_CLUSTER, "empty": ""}.items():
        for node_id in (-2, -1, LEADER, FOLLOWER):
            request = Request("ApiVersions", 5, SOFTWARE | {"cluster_id": cluster_id, "node_id": node_id})
            s.check(f"{label} cluster id, node {node_id}", request, ignore="api_keys supported_features finalized_features finalized_features_epoch")


def features(s: Session) -> None:
    request = Request("ApiVersions", 5, SOFTWARE)
    highest = {feature["name"]: feature["max_version"] for feature in s.require(request)["supported_features"] if feature["name"] not in OWN_FEATURES}
    s.record("highest levels", request, highest)
    # Kafka runs with a static quorum, whose upgrade depends on its voters.
    del highest["kraft.version"]
    for name, level in highest.items():
        for label, wanted in {"highest": level, "too high": level + 1}.items():
            update = {"feature": name, "max_version_level": wanted}
            s.check(f"{name} {label}", Request("UpdateFeatures", 2, {"feature_updates": [update], "validate_only": True}))


def controllers(s: Session) -> None:
    for label, node_id in {"active": LEADER, "broker": FOLLOWER, "unknown": 999, "negative": -1}.items():
        s.check(label, Request("UnregisterController", 0, {"controller_id": node_id}), other_node=True)
    s.check("other cluster", Request("AddRaftVoter", 1, {"cluster_id": OTHER_CLUSTER, "voter_id": 999, "ack_when_committed": False}), other_node=True)


def cordoning(s: Session) -> None:
    path = first(s.require(Request("DescribeLogDirs", 5, {"topics": None})), "log_dir")
    for label, value in {"own": path, "all": "*", "none": "", "unknown": "/unknown"}.items():
        s.check(label, messages.alter_configs(BROKER_CONFIGS, str(LEADER), {"cordoned.log.dirs": value}, validate_only=True))
    s.check("all brokers", messages.alter_configs(BROKER_CONFIGS, "", {"cordoned.log.dirs": "*"}, validate_only=True))


CASES: dict[str, Case] = {case.__name__: case for case in (identity, features, controllers, cordoning)}
