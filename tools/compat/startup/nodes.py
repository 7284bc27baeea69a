"""Brokers, shell commands and excerpts of the docs for the cases of this suite."""

import os
import re
import socket
import subprocess
from pathlib import Path

from confluent_kafka.admin import AdminClient, ClusterMetadata

from patience import wait_until

REPOSITORY = Path(__file__).resolve().parents[3]
WAIT_SECONDS = 60
# Journal files are written in full at the first start.
SMALL_JOURNAL = "--set journal_file_bytes=4M"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def set_up_network() -> None:
    """A listener without a host advertises the host name, which must resolve to loopback."""
    sh("ip link set lo up")
    socket.sethostname("localhost")


def attempt(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["bash", "-ec", command], capture_output=True, text=True, timeout=2 * WAIT_SECONDS, check=False)


def sh(command: str) -> str:
    done = attempt(command)
    assert done.returncode == 0, f"{command}: exit status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def fails(command: str, *messages: str) -> None:
    done = attempt(command)
    assert done.returncode != 0, f"{command} succeeded:\n{done.stdout}"
    contains(done.stderr, *messages)


def contains(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"{part!r} is not in:\n{text}"


def equal(actual: object, expected: object) -> None:
    assert actual == expected, f"expected {expected!r:.300}, got {actual!r:.300}"


def eventually(command: str) -> None:
    wait_until(lambda: str(attempt(command)), lambda: attempt(command).returncode == 0, WAIT_SECONDS)


def documented(page: str, heading: str) -> str:
    """The first code block after a heading."""
    section = (REPOSITORY / "docs" / page).read_text().split(f"# {heading}\n", 1)[1]
    return re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)[0]


def configure(name: str, *lines: str) -> str:
    """Writes NAME.properties, with NAME as its data directory, and returns the flag for it."""
    Path(f"{name}.properties").write_text("\n".join([f"log.dirs={name}", *lines, ""]))
    return f"--config {name}.properties"


def login(user: str, password: str) -> str:
    """The brokerctl flag for a PLAIN login."""
    jaas = f'{PLAIN_MODULE} username="{user}" password="{password}";'
    Path(f"{user}.client").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas}\n")
    return f"--command-config {user}.client"


class Node:
    """A broker process with the output files NAME.out and NAME.log."""

    def __init__(self, name: str, command: str, **variables: str) -> None:
        self.command, self.variables = command, variables
        self.output, self.log = Path(f"{name}.out"), Path(f"{name}.log")
        self.start()

    def start(self) -> "Node":
        with self.output.open("w") as output, self.log.open("w") as log:
            self.process = subprocess.Popen(["bash", "-c", f"exec {self.command}"], env=os.environ | self.variables, stdout=output, stderr=log)
        return self

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"{self.command}: exit status {self.process.returncode}"
        return " is ready " in self.output.read_text()

    def ready(self) -> "Node":
        wait_until(f"{self.command} is ready", self.is_ready, WAIT_SECONDS)
        return self

    def stop(self) -> "Node":
        self.process.terminate()
        equal(self.process.wait(WAIT_SECONDS), 0)
        return self

    def kill(self) -> "Node":
        self.process.kill()
        self.process.wait()
        return self


def launch(name: str, *lines: str, **variables: str) -> Node:
    return Node(name, f"broker {configure(name, *lines)} {SMALL_JOURNAL}", **variables)


def all_ready(nodes: list[Node]) -> list[Node]:
    return [node.ready() for node in nodes]


def metadata(port: int = 9092) -> ClusterMetadata:
    return AdminClient({"bootstrap.servers": f"127.0.0.1:{port}", "log_level": 0}).list_topics(timeout=WAIT_SECONDS)


def await_brokers(ids: set[int], port: int = 9092) -> None:
    wait_until(f"port {port} lists the brokers {ids}", lambda: set(metadata(port).brokers) == ids, WAIT_SECONDS)


def round_trip(topic: str, flags: str = "", replicas: int = 1) -> None:
    sh(f"brokerctl {flags} topic create {topic} --partitions 2 --replication-factor {replicas}; seq 100 | brokerctl {flags} produce {topic}")
    read_back(topic, flags)


def read_back(topic: str, flags: str = "") -> None:
    equal(sorted(map(int, sh(f"brokerctl {flags} consume {topic} --follow --count 100").split())), list(range(1, 101)))
