"""`--check` agrees with a start, reports all problems at once, and neither binds nor writes."""

import re
import socket
from pathlib import Path

from nodes import SMALL_JOURNAL, Node, all_ready, attempt, configure, contains, documented, equal, fails, launch, read_back, round_trip, sh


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
    for placeholder in ("${HOST}", "{{ host }}", "_{HOSTNAME_COMMAND}", "<host>", "$HOST", "%HOST%", "((HOST))", "__HOST__"):
        rejected(configure("node", f"advertised.listeners=PLAINTEXT://{placeholder}:9092"), placeholder)


def test_member_of_a_zookeeper_cluster() -> None:
    member = ["broker.id=1", "zookeeper.connect=zookeeper.invalid:2181", "offsets.topic.replication.factor=1"]
    for sign in ("default.replication.factor=3", "min.insync.replicas=2", "broker.id=101", "zookeeper.connect=a.invalid:2181,b.invalid:2181"):
        rejected(configure("node", *member, sign), "controller.quorum.voters=", "cluster.secret.file=", "cluster.standalone=true")
    launch("node", *member, "default.replication.factor=3", "cluster.standalone=true").ready().stop()
    launch("node", *member, "default.replication.factor=3").ready()


def form_cluster_with_printed_voters(lines: list[list[str]], **variables: str) -> None:
    sh("umask 077; head -c 32 /dev/urandom | base64 > secret")
    prefix = " ".join(f"{name}={value}" for name, value in variables.items())
    errors = [attempt(f"{prefix} broker {configure(f'node-{index}', *own)}").stderr for index, own in enumerate(lines)]
    voters = ",".join(re.findall(r"voters=([^,]+)", error)[0] for error in errors)
    remedy = [f"controller.quorum.voters={voters}", "cluster.secret.file=secret"]
    all_ready([launch(f"node-{index}", *own, *remedy, **variables) for index, own in enumerate(lines)])
    round_trip("replicated", replicas=len(lines))


def test_printed_voters_work_for_containers_on_the_host_network() -> None:
    connect = "zookeeper.connect=localhost:22181,localhost:32181"
    lines = [[f"broker.id={node_id}", f"listeners=PLAINTEXT://localhost:{port}", connect] for node_id, port in ((1, 9092), (2, 9702))]
    form_cluster_with_printed_voters(lines, BROKER_DEFAULTS="listen=0.0.0.0:9092")


def test_printed_voter_works_behind_nat() -> None:
    member = ["broker.id=2", "zookeeper.connect=zookeeper.invalid:2181", "advertised.listeners=PLAINTEXT://203.0.113.7:9092"]
    rejected(configure("node", *member), "voters=2@203.0.113.7:9702,")
    sh("umask 077; head -c 32 /dev/urandom | base64 > secret")
    launch("node", *member, "controller.quorum.voters=2@203.0.113.7:9702", "cluster.secret.file=secret").ready()
    sh("nc -z 127.0.0.1 9702")


def test_addresses_that_cannot_be_bound() -> None:
    rejected(configure("node", "listeners=PLAINTEXT://203.0.113.7:9092"), "this machine does not have")
    rejected(configure("node", "node.id=1", "controller.quorum.voters=1@localhost:9092", "cluster.authentication=none"), "use the same port")


def test_unusable_data_directories() -> None:
    sh("mkdir read-only kafka; mount -t tmpfs -o ro tmpfs read-only; printf 'version=0\\nbroker.id=0\\n' > kafka/meta.properties; mkdir kafka/orders-0")
    rejected("--data-dir read-only/data", "read-only")
    rejected(configure("kafka", "broker.id=0"), "kafka")
