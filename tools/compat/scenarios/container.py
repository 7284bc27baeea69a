"""Tests the container image. Start it with `container`, which builds the image and provides the namespaces.

usage: container.py FOLDER [CASE...]
"""

import json
import os
import re
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from container_engine import IMAGE, TIMEOUT_SECONDS, Failed, api_socket, compose_up, containers, create, run, start, succeeds
from patience import wait_until

FOLDER = Path(sys.argv[1])
REPO = Path(__file__).parents[3]
PACKAGING = REPO / "tools/packaging"
BROKERCTL = os.environ["BROKERCTL_BIN"]
READY = "Transitioning from RECOVERY to RUNNING"
SERVER = "--bootstrap-server localhost:9092"
PRODUCER = f"kafka-console-producer {SERVER} --topic a.b"
CONSUMER = f"kafka-console-consumer {SERVER} --topic a.b"
# Commands, and what their output matches.
TOOLS = [
    (f"kafka-topics {SERVER} --create --if-not-exists --topic a.b --partitions 2 --replication-factor 1 --config retention.ms=9999", r"Created topic a\.b\."),
    (f"kafka-topics.sh {SERVER} --create --if-not-exists --topic=a.b", ""),
    ("/opt/kafka/bin/kafka-topics.sh --list --bootstrap-server=PLAINTEXT://localhost:9092", r"a\.b"),
    (f"kafka-topics {SERVER} --alter --topic a.b --partitions 3", ".*"),
    (f"kafka-topics {SERVER} --describe --topic 'a.*'", r"Topic: a\.b\t.*PartitionCount: 3\t.*retention.ms=9999.*Leader: 1\tReplicas: 1\tIsr: 1"),
    (f"/opt/bitnami/kafka/bin/kafka-broker-api-versions.sh {SERVER}", r"\S+:9092 \(id: 1 rack: null\).*"),
    (f"kafka-cluster cluster-id {SERVER}", r"Cluster ID: [\w-]{22}"),
    ("cub kafka-ready -b localhost:9092 1 60", ""),
    ("nc -z localhost 9092", ""),
    ("echo ruok | nc localhost 9092", ""),
    (f"kafka-configs {SERVER} --alter --user ann --add-config 'SCRAM-SHA-512=[password=secret]'", r"Completed updating config for user ann\."),
    (f"kafka-topics --list {SERVER} '||' exit 1", r"a\.b"),
    (f"printf 'k:1\\nk:-\\n' | {PRODUCER} --property parse.key=true --property key.separator=: --property null.marker=-", ""),
    (f"{CONSUMER} --from-beginning --max-messages 2 --property print.key=true --property key.separator=%", "k%1\nk%null"),
    (f"{CONSUMER} --from-beginning --max-messages 1 --property print.offset=true --property print.headers=true", "Offset:0\tNO_HEADERS\t1"),
    (f"{CONSUMER} --timeout-ms 1", ""),
    (f"printf 'h:1\\tv\\n' | kafka-console-producer {SERVER} --topic c.d --sync --batch-size 1 --property parse.headers=true --producer-property linger.ms=1", ""),
    (f"kafka-console-consumer {SERVER} --include 'c.*' --from-beginning --max-messages 1 --property print.headers=true --consumer-property client.id=my_app", "h:1\tv"),
    ("kafka-storage random-uuid", r"[\w-]{22}"),
    (r"cd /usr/share/doc/broker; grep -aohE 'docs/[a-z-]+\.md' /usr/bin/broker /usr/bin/brokerctl | xargs ls", "docs/.*"),
    ("ls /usr/lib/*/libgssapi_krb5.so.2 /etc/ssl/certs/ca-certificates.crt", ".*"),
]
TOOL_ERRORS = [
    (f"kafka-topics {SERVER} --create --topic a.b", "exists"),
    (f"kafka-topics {SERVER} --describe --topic a", "does not exist"),
    (f"kafka-topics {SERVER} --delete", "requires --topic"),
    ("kafka-topics --list --zookeeper localhost:2181", "use --bootstrap-server"),
    ("kafka-broker-api-versions --bootstrap-server localhost:9", "cannot connect"),
    ("cub kafka-ready -b localhost:9092 2 2", "expected 2 brokers, found 1"),
    ("kafka-storage format --add-scram x", "expected SCRAM-SHA-256"),
    (f"{PRODUCER} --batch-size many", "--batch-size requires a number"),
    (f"{PRODUCER} --producer-property transactional.id=t", "transactional.id is not supported"),
    (f"{PRODUCER} --producer-property security.protocol=UNKNOWN", "security.protocol"),
    (f"{CONSUMER} --include a", "exactly one of --topic and --include"),
    (f"echo keyless | {PRODUCER} --property parse.key=true", "missing key separator"),
    (f"{CONSUMER} --property print.epoch=true", "print.epoch is not supported"),
    (f"{CONSUMER} --offset 1", "requires --partition"),
    ("kafka-acls.sh --list", "use brokerctl acl"),
]


def check(holds: object, what: str) -> None:
    print(f"{'ok    ' if holds else 'FAILED'}  {what}", flush=True)
    assert holds, what


def error_of(action: Callable[[], object]) -> str:
    try:
        action()
    except Failed as error:
        return str(error)
    return ""


def ctl(*arguments: str, text: str = "") -> str:
    """brokerctl on the containers' host."""
    return run(BROKERCTL, *arguments, text=text)


def small_container() -> None:
    disk, volume = FOLDER / "disk", FOLDER / "volume"
    volume.mkdir()
    run("mkfs.ext4", "-q", "-E", "root_owner=999:999", disk, "256M")
    run("mount", "-o", "loop", disk, volume)
    broker = create("--memory=256m", "--memory-swap=256m", "--publish=9092:9092", f"--volume={volume}:/var/lib/broker")
    requested = time.time()
    run("podman", "start", broker.name)
    wait_until("a record is accepted", lambda: not error_of(lambda: ctl("produce", "first", text="hello\n")), TIMEOUT_SECONDS, pause=0.02)
    record = ctl("consume", "first")
    read = time.time()
    check(record == "hello", "a container without settings serves its host, with 256 MiB of memory and of disk")
    started = int(broker.inspect(".State.StartedAt.UnixNano")) / 1e9
    print(f"        first record read back {read - started:.2f} s after the container's start, {read - requested:.2f} s after `podman start` was called")
    address = broker.inspect(".NetworkSettings.IPAddress")
    check(run("podman", "run", "--rm", IMAGE, "brokerctl", "-b", address, "consume", "first") == "hello", "it serves other containers")

    chunk, error = ("x" * 1023 + "\n") * 16 * 1024, ""
    for _ in range(20):
        if error := error_of(lambda: ctl("produce", "filler", "--timeout=5", text=chunk)):
            break
    check("space" in error or "STORAGE_ERROR" in error, f"a full volume rejects records: {error.strip()}")
    check(ctl("consume", "first") == "hello", "it still serves consumers")
    ctl("topic", "delete", "filler", "--yes")
    deleted = time.monotonic()
    ctl("produce", "first", "--timeout=100", text="again\n")
    check(ctl("consume", "first") == "hello\nagain", f"it accepts records {time.monotonic() - deleted:.1f} s after a topic is deleted")
    broker.wait_until_healthy()
    broker.stop()


def tools() -> None:
    broker = start(f"--security-opt=seccomp={PACKAGING}/seccomp.json", "--read-only", "--cap-drop=all", command=["/etc/kafka/docker/run"])
    check('event_loop="io_uring"' in broker.logs(), "seccomp.json enables io_uring")
    for command, pattern in TOOLS:
        check(re.fullmatch(pattern, broker.shell(command), re.DOTALL), command)
    for command, message in TOOL_ERRORS:
        check(message in error_of(partial(broker.shell, command)), f"fails: {command}")
    broker.shell(f"kafka-topics {SERVER} --delete --topic a.b; kafka-topics {SERVER} --delete --topic a.b --if-exists")
    check(broker.shell(f"kafka-topics {SERVER} --list") == "c.d", "kafka-topics --delete")


def kafkas_volume() -> None:
    """No variable says that this container replaces one of Kafka."""
    volume = FOLDER / "kafka"
    volume.mkdir(0o750)
    os.chown(volume, 999, 999)
    mount = f"--volume={volume}:/var/lib/kafka/data"
    broker = start(mount)
    broker.shell("echo kept | brokerctl produce old")
    broker.stop()
    broker = start(mount, command=["--admin", "0.0.0.0:8080"])
    check(broker.shell("brokerctl consume old") == "kept", "a volume at Kafka's path keeps the data")
    broker.wait_until_healthy()
    broker.stop()


def ineffective_setups() -> None:
    broker = start("--volume=/kafka/data")
    check("the volume at /kafka/data is unused" in broker.logs() and "/var/lib/broker is unused" not in broker.logs(), "an unused volume is reported")
    broker.stop()
    add_user = "kafka-configs --zookeeper zk:2181 --alter --user ann --add-config SCRAM-SHA-256=[password=secret]"
    for command in [add_user.split(), ["sh", "-c", f"{add_user} && echo done"]]:
        error = error_of(partial(run, "podman", "run", "--rm", IMAGE, *command))
        check("no broker starts in this container" in error, f"a container without a broker cannot record users: {command[0]}")


def earlier_volume() -> None:
    """Release 0.2.0 ran the broker directly, as 999:999."""
    volume = FOLDER / "earlier"
    volume.mkdir(0o750)
    os.chown(volume, 999, 999)
    mount = f"--volume={volume}:/var/lib/broker"
    broker = start(mount, "--user=999:999", "--entrypoint=/usr/bin/broker")
    broker.shell("echo kept | brokerctl produce old")
    broker.stop()
    broker = start(mount, command=["--listen", "0.0.0.0:9000"])
    check(broker.shell("brokerctl -b localhost:9000 consume old") == "kept", "flags and volumes of earlier images work")


def entry_points() -> None:
    file = FOLDER / "server.properties"
    file.write_text("broker.id=7\noffsets.topic.replication.factor=1\n")
    variable = "--env=KAFKA_BROKER_ID=7"
    overrides = "exec bin/kafka-server-start.sh config/server.properties --override broker.id=7 --override num.io.threads=2 --override log.dirs=/data/a"
    # As Testcontainers for Go and Python do.
    steps = """cd /etc/confluent/docker; . ./bash-config; sed -i /KAFKA_ZOOKEEPER_CONNECT/d configure; echo > ensure
        echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' >> configure
        ./configure; exec ./launch"""
    bitnami = ["/opt/bitnami/scripts/kafka/entrypoint.sh", "/opt/bitnami/scripts/kafka/run.sh"]
    for what, options, command, data in [
        ("a mounted server.properties", [f"--volume={file}:/mnt/shared/config/server.properties:ro"], [], "/var/lib/broker"),
        ("Bitnami's scripts and user", ["--env=KAFKA_CFG_NODE_ID=7", "--user=1001", "--volume=/bitnami"], bitnami, "/bitnami/kafka/data"),
        ("start-kafka.sh, as the Helm chart's user", [variable, "--user=1000:1000", "--volume=/kafka"], ["start-kafka.sh"], "/kafka/kafka-logs"),
        ("--override", ["--env=KAFKA_BROKER_ID=1"], ["sh", "-c", overrides], "/data/a"),
        ("edited steps, as any user", [variable, "--user=123456:0", "--volume=/var/lib/kafka/data"], ["sh", "-ec", steps], "/var/lib/kafka/data"),
    ]:
        broker = start(*options, command=command)
        identity = broker.shell(f"cat {data}/meta.properties")
        broker.stop()
        check("node.id=7" in identity and "[KafkaServer id=7] started" in broker.logs(), f"starts and stops with {what}")
    error = error_of(lambda: run("podman", "run", "--rm", "--env=KAFKA_LISTENERS=invalid", IMAGE))
    check("KAFKA_LISTENERS" in error and READY not in error, "a failed start is not announced as ready")


def secured() -> None:
    login = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    variables = [
        "KAFKA_LISTENERS=SASL_PLAINTEXT://:19092",
        "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN",
        "KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "KAFKA_SUPER_USERS=User:ann",
        "BROKER_ADMIN=0.0.0.0:19644",
    ]
    users = f'listener.name.sasl_plaintext.plain.sasl.jaas.config={login} user_ann="secret";'
    broker = start(*(f"--env={variable}" for variable in variables), command=["kafka-server-start", "/etc/kafka/server.properties", "--override", users])
    client = f'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login} username="ann" password="secret";'
    broker.shell(f"echo '{client}' >/tmp/right; sed s/secret/wrong/ /tmp/right >/tmp/wrong")
    for tool in ["kafka-topics --list", "kafka-broker-api-versions", "kafka-cluster cluster-id", "cub kafka-ready 1 60"]:
        command = f"{tool} --bootstrap-server localhost:19092 --command-config"
        broker.shell(f"{command} /tmp/right")
        check(error_of(partial(broker.shell, f"{command} /tmp/wrong")), f"{tool} needs a valid password")


def documented_compose_file() -> None:
    file = FOLDER / "compose.yaml"
    file.write_text(re.findall(r"```yaml\n(.*?)```", (REPO / "docs/from-kafka.md").read_text(), re.DOTALL)[0])
    compose_up(file)
    run("podman", "run", "--rm", "--network=test_default", IMAGE, "kafka-topics", "--bootstrap-server=kafka:29092", "--create", "--topic=greetings")
    ctl("produce", "greetings", "--no-create", text="hello\n")
    [broker] = containers()
    broker.stop()
    run("podman", "rm", broker.name)
    compose_up(file)
    containers()[0].wait_until_healthy()
    check(ctl("consume", "greetings") == "hello", "the Compose file of from-kafka.md serves an init container and the host, and keeps its data")


def console_status(path: str, token: str) -> int:
    with closing(HTTPConnection("localhost", 9644, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", path, headers={"Accept": "text/html,*/*"} | ({"Authorization": f"Bearer {token}"} if token else {}))
        return connection.getresponse().status


def cluster() -> None:
    compose_up(PACKAGING / "compose.yaml")
    first, _, third = (container for container in containers() if "broker" in container.name)
    first.shell("cub kafka-ready -b broker-1:9092 3 100")
    host = partial(ctl, "--bootstrap=localhost:19091")
    host("produce", "orders", text="before\n")
    check(json.loads(host("--json", "topic", "list"))[0]["replication_factor"] == 3, "compose.yaml forms a cluster")
    token = first.shell("cat /secret/admin-token")
    statuses = [console_status("/", ""), console_status("/v1/topics", token), console_status("/v1/topics", "")]
    check(statuses == [200, 200, 401], f"the host reaches the console, with the token only {statuses}")
    third.stop()
    host("produce", "orders", text="meanwhile\n")
    run("podman", "start", third.name)
    host("cluster", "--wait=100")
    records = host("consume", "orders").split()
    check(sorted(records) == ["before", "meanwhile"], f"the cluster survives the restart of a broker {records}")
    check(succeeds("docker-compose", "-f", PACKAGING / "compose.yaml", "-f", PACKAGING / "compose.io-uring.yaml", "config"), "compose.io-uring.yaml is valid")


def testcontainers() -> None:
    # Both would pull an image.
    os.environ.update(TESTCONTAINERS_RYUK_DISABLED="true", TESTCONTAINERS_CHECKS_DISABLE="true", TESTCONTAINERS_HOST_OVERRIDE="localhost")
    run("java", "-XX:TieredStopAtLevel=1", f"-Duser.home={FOLDER}", "Modules", f"{IMAGE}:latest")
    check(True, "the three Kafka classes of Testcontainers for Java work")


def main() -> None:
    assert os.getppid() == 1, "start this module with the script `container`"
    os.umask(0o022)
    functions = [small_container, tools, kafkas_volume, ineffective_setups, earlier_volume, entry_points, secured, documented_compose_file, cluster, testcontainers]
    cases = {case.__name__: case for case in functions}
    with api_socket():
        for name in sys.argv[2:] or cases:
            try:
                cases[name]()
            except BaseException:
                for container in containers():
                    print(f"--- {container.name}", *container.logs().splitlines()[-25:], sep="\n", flush=True)
                raise
            finally:
                run("podman", "rm", "--all", "--force", "--time=0", "--volumes")


if __name__ == "__main__":
    main()
