"""Starts a cluster of two nodes, of this broker or of Apache Kafka, from the same server.properties.

Node 1 is a broker and the controller, node 2 only a broker. On PLAINTEXT clients are a super user; on SASL_PLAINTEXT they log in and ACLs apply.
"""

import os
import secrets
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import broker
import ports
import ready
from patience import wait_until

NODES = (1, 2)
START_SECONDS = 240
SETTINGS = {
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 2,
    "transaction.state.log.num.partitions": 1,
    # Kafka gives a write to this topic only the transaction's timeout, which some cases make very short. One replica needs no time.
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.assignment.interval.ms": 0,
    "group.share.assignment.interval.ms": 0,
    "group.streams.assignment.interval.ms": 0,
    "group.streams.initial.rebalance.delay.ms": 0,
    "telemetry.max.bytes": 1000,
    "group.min.session.timeout.ms": 100,
    # On a busy machine, nothing may expire unless a case asks for it.
    "group.consumer.session.timeout.ms": 600_000,
    "group.consumer.max.session.timeout.ms": 600_000,
    "group.share.session.timeout.ms": 600_000,
    "group.share.max.session.timeout.ms": 600_000,
    "group.share.record.lock.duration.ms": 600_000,
    "group.share.max.record.lock.duration.ms": 600_000,
    "group.streams.session.timeout.ms": 600_000,
    "group.streams.max.session.timeout.ms": 600_000,
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": 120_000,
    "replica.lag.time.max.ms": 120_000,
}
BROKER_SETTINGS = {"memory": "512M", "replica.slow.time.max.ms": 120_000}
KAFKA_SETTINGS = {
    "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "metric.reporters": "DiscardingExporter",
    # These make Kafka act at once where it would act a moment later.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 100,
    "group.consumer.assignor.offload.enable": "false",
    "group.share.assignor.offload.enable": "false",
    "replica.fetch.wait.max.ms": 100,
    "replica.fetch.backoff.ms": 50,
    # Timeouts that a busy machine could reach.
    "initial.broker.registration.timeout.ms": START_SECONDS * 1000,
    "offsets.commit.timeout.ms": 60_000,
    "share.coordinator.write.timeout.ms": 60_000,
    "controller.quorum.fetch.timeout.ms": 60_000,
    "controller.quorum.request.timeout.ms": 60_000,
    # Less memory and disk.
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "log.cleaner.dedupe.buffer.size": 2 << 20,
    "log.index.size.max.bytes": 1 << 16,
}
JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


@dataclass
class Node:
    node_id: int
    properties: Path
    internal_port: int


# Adds settings to the node's properties, and returns the command that starts it.
Launcher = Callable[[Node], list[str]]


@dataclass
class Cluster:
    name: str
    plaintext_ports: dict[int, int]
    sasl_ports: dict[int, int]


def append_settings(properties: Path, settings: dict[str, object]) -> None:
    with properties.open("a") as file:
        file.writelines(f"{name}={value}\n" for name, value in settings.items())


def launch_broker(node: Node) -> list[str]:
    secret = node.properties.with_name("secret")
    if not secret.exists():
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(32))
    # One shard: with more, a byte rate may take effect one request late.
    cpus = sorted(os.sched_getaffinity(0))
    append_settings(node.properties, BROKER_SETTINGS | {"cores": cpus[node.node_id % len(cpus)], "cluster.secret.file": secret, "admin": "127.0.0.1:0"})
    if node.node_id != 1:
        append_settings(node.properties, {"cluster.listen": f"127.0.0.1:{node.internal_port}"})
    return [os.environ["BROKER_BIN"], "--config", str(node.properties)]


def launch_kafka(classpath: str, node: Node) -> list[str]:
    append_settings(node.properties, KAFKA_SETTINGS)
    java = [*JAVA, "-cp", classpath]
    script = '"$@" kafka.tools.StorageTool format --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --config "$0" && exec "$@" kafka.Kafka "$0"'
    return ["sh", "-c", script, str(node.properties), *java]


@contextmanager
def running(name: str, folder: Path, launch: Launcher) -> Iterator[Cluster]:
    """The cluster, once its nodes respond. Their data and logs are in `folder`."""
    folder.mkdir()
    plaintext, sasl, internal = ({node: ports.free() for node in NODES} for _ in range(3))
    with ExitStack() as stack:
        processes = {}
        for node in NODES:
            listeners = f"PLAINTEXT://127.0.0.1:{plaintext[node]},SASL_PLAINTEXT://127.0.0.1:{sasl[node]}"
            properties = folder / f"{node}.properties"
            append_settings(properties, SETTINGS | {
                "node.id": node,
                "process.roles": "broker,controller" if node == 1 else "broker",
                "controller.quorum.voters": f"1@127.0.0.1:{internal[1]}",
                "listeners": listeners + (f",CONTROLLER://127.0.0.1:{internal[1]}" if node == 1 else ""),
                "log.dirs": folder / f"data-{node}",
            })
            command = launch(Node(node, properties, internal[node]))
            with (folder / f"{node}.log").open("wb") as log:
                process = subprocess.Popen(command, env=broker.environment(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            processes[node] = stack.enter_context(process)
            stack.callback(process.kill)

        def check_alive() -> None:
            for node, process in processes.items():
                if process.poll() is not None:
                    raise RuntimeError(f"node {node} of {name} exited with {process.returncode}:\n{broker.last_lines(folder / f'{node}.log', 30)}")

        def responds() -> bool:
            check_alive()
            return all(ready.answers(f"127.0.0.1:{port}") for port in plaintext.values())

        wait_until(f"{name} responds", responds, START_SECONDS)
        yield Cluster(name, plaintext, sasl)
        check_alive()
