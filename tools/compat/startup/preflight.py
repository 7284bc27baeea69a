"""`--check` agrees with a start, reports all problems at once, and neither binds nor writes."""

import socket
from pathlib import Path

from nodes import SMALL_JOURNAL, Node, configure, contains, documented, equal, fails, launch, read_back, round_trip, sh


def rejected(flags: str, *messages: str) -> None:
    fails(f"broker {flags} --check", *messages)
    fails(f"broker {flags}", *messages)


def test_documented_commands() -> None:
    check, start, convert = documented("from-kafka.md", "Using a Kafka configuration").splitlines()
    configure("server", "broker.id=0", "zookeeper.connect=localhost:2181", "num.io.threads=8")
    files = sh("find .")
    with socket.create_server(("", 9092)):
        contains(sh(check), "num.io.threads", "is valid")
    equal(sh("find ."), files)
    node = Node("broker", start).ready()
    round_trip("kept")
    node.stop()
    sh(convert)
    Node("converted", f"broker --config broker.toml {SMALL_JOURNAL}").ready()
    read_back("kept")


def test_all_problems_at_once() -> None:
    lines = ["listeners=SSL://:9093", "ssl.keystore.location=missing.jks", "num.partitions=many", "broker.rack=${RACK}", "admin.token.file=missing.token"]
    rejected(configure("node", *lines, "principal.builder.class=a.B"), "missing.jks", "many", "${RACK}", "missing.token", "principal.builder.class")
    assert not Path("node").exists()


def test_placeholders() -> None:
    for placeholder in ("${HOST}", "{{ host }}", "_{HOSTNAME_COMMAND}", "<host>", "$HOST", "%HOST%"):
        rejected(configure("node", f"advertised.listeners=PLAINTEXT://{placeholder}:9092"), placeholder)


def test_member_of_a_zookeeper_cluster() -> None:
    member = ["broker.id=1", "zookeeper.connect=zookeeper.invalid:2181"]
    for sign in ("default.replication.factor=3", "min.insync.replicas=2", "broker.id=2", "zookeeper.connect=a.invalid:2181,b.invalid:2181"):
        rejected(configure("node", *member, sign), "controller.quorum.voters=", "cluster.secret.file=")
    launch("node", *member).ready().stop()
    launch("node", *member, "default.replication.factor=3").ready()


def test_unusable_data_directories() -> None:
    sh("mkdir read-only kafka; mount -t tmpfs -o ro tmpfs read-only; printf 'version=0\\nbroker.id=0\\n' > kafka/meta.properties; mkdir kafka/orders-0")
    rejected("--data-dir read-only/data", "read-only")
    rejected(configure("kafka", "broker.id=0"), "kafka")
