"""Config providers, JAAS users, initial topics, the cluster id and per-IP connection limits."""

import re
import socket
import struct
from pathlib import Path

from nodes import AUTHORIZER, PLAIN_MODULE, WAIT_SECONDS, configure, contains, equal, fails, launch, login, metadata, round_trip, sh

from patience import wait_until

PROVIDERS = ["config.providers=file,env,directory"] + [
    f"config.providers.{name}.class=org.apache.kafka.common.config.provider.{kind}ConfigProvider"
    for name, kind in (("file", "File"), ("env", "EnvVar"), ("directory", "Directory"))
]
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)


def plain_listener(users: str) -> list[str]:
    return ["listeners=SASL_PLAINTEXT://:9092", "sasl.enabled.mechanisms=PLAIN", f"listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_MODULE} {users};"]


def test_providers_supply_passwords() -> None:
    Path("passwords").write_text("ann=ann-secret\n")
    Path("cy").write_text("cy-secret")
    users = 'user_ann="${file:passwords:ann}" user_bob="${env:BOB}" user_cy="${directory:.:cy}"'
    node = launch("node", *PROVIDERS, *plain_listener(users), BOB="bob-secret").ready()
    for user in ("ann", "bob", "cy"):
        round_trip(user, login(user, f"{user}-secret"))
    fails(f"brokerctl {login('ann', 'bob-secret')} topic list")
    contains(node.log.read_text(), "full access")
    assert not re.search("(ann|bob|cy)-secret", node.log.read_text() + sh(f"BOB=bob-secret {node.command} --print-config"))
    fails(f"{node.command} --check", "${env:BOB}")


def test_provider_restrictions_apply() -> None:
    sh("mkdir allowed; echo count=3 > values")
    for restriction, reference in (("env.param.allowlist.pattern=APP_.*", "${env:COUNT}"), ("file.param.allowed.paths=/usr", "${file:values:count}")):
        fails(f"COUNT=3 broker --check {configure('node', *PROVIDERS, f'config.providers.{restriction}', f'num.partitions={reference}')}")


def test_initial_topics_with_acls() -> None:
    lines = [*plain_listener('user_ann="secret"'), f"authorizer.class.name={AUTHORIZER}", "super.users=User:ann"]
    node = launch("node", *lines, KAFKA_CREATE_TOPICS="jobs:4:1,state:1:1:compact").ready()
    brokerctl = f"brokerctl {login('ann', 'secret')}"
    sh(f"{brokerctl} topic list | grep -E '^jobs +4 '; {brokerctl} topic describe state | grep compact; echo kept | {brokerctl} produce jobs")
    node.stop().start().ready()
    equal(sh(f"{brokerctl} consume jobs"), "kept\n")


def test_cluster_id_is_kept() -> None:
    first, second = "c3RhcnR1cC1zdWl0ZS1pZA", "YW5vdGhlci1jbHVzdGVyIQ"
    launch("node", KAFKA_NODE_ID="1", KAFKA_KRAFT_CLUSTER_ID=first).ready().stop()
    node = launch("node", KAFKA_NODE_ID="1", CLUSTER_ID=second).ready()
    equal(metadata().cluster_id, first)
    contains(node.log.read_text(), f"{second} is ignored")


def test_cluster_id_is_served_as_configured() -> None:
    """Its last character has bits that are not part of the UUID."""
    launch("node", KAFKA_NODE_ID="1", CLUSTER_ID="c3RhcnR1cC1zdWl0ZS1pZB").ready()
    equal(metadata().cluster_id, "c3RhcnR1cC1zdWl0ZS1pZB")


def connect_from(source: str) -> socket.socket | None:
    """None if the broker closes the connection instead of answering."""
    try:
        connection = socket.create_connection(("127.0.0.1", 9092), WAIT_SECONDS, (source, 0))
        connection.sendall(API_VERSIONS)
        return connection if connection.recv(4096) else None
    except ConnectionError:
        return None


def test_per_ip_limits_span_shards() -> None:
    launch("node", "shards=3", "max.connections.per.ip=4", "max.connections.per.ip.overrides=127.0.0.3:0,127.0.0.4:7").ready()
    for source, limit in (("127.0.0.2", 4), ("127.0.0.3", 0), ("127.0.0.4", 7)):
        equal([bool(connection) for connection in [connect_from(source) for _ in range(limit + 3)]], [True] * limit + [False] * 3)
    # Connections that have carried records, and so may have moved between shards, are released exactly once.
    for index in range(3):
        round_trip(f"topic-{index}")
    wait_until("four connections are admitted", lambda: [connect_from("127.0.0.1") for _ in range(6)].count(None) == 2, WAIT_SECONDS)
