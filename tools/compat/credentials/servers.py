"""This broker or Apache Kafka, started from the same server.properties."""

import subprocess
from contextlib import ExitStack
from pathlib import Path

from checks import BROKER, DEADLINE_SECONDS, IS_REFERENCE, JAVA, Outcome, Settings, properties, report, run, serials
from pki import TRUST

import ports
from broker import environment, last_lines
from patience import wait_until

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin;User:ANONYMOUS"}

# Stops the processes of the current part.
running = ExitStack()


class Process:
    def __init__(self, command: list[str], **variables: str) -> None:
        self.log = Path(f"{next(serials)}.log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=environment() | variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        running.callback(self.kill)

    def wait_for(self, text: str) -> None:
        wait_until(lambda: last_lines(self.log, 10), lambda: text in self.log.read_text() or self.process.poll() is not None, DEADLINE_SECONDS)
        if self.process.poll() is not None:
            raise RuntimeError(f"the server exited:\n{last_lines(self.log, 20)}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        if "panicked at" in self.log.read_text():
            report.check(False, f"the server panicked:\n{last_lines(self.log, 40)}")


class Server:
    """`listeners` maps names to security protocols. The listener `open` is added for Kafka's own traffic and for setup."""

    def __init__(self, listeners: dict[str, str], settings: Settings, is_kafka: bool = IS_REFERENCE) -> None:
        self.is_kafka = is_kafka
        self.protocols = listeners | {"open": "PLAINTEXT", "controller": "PLAINTEXT"}
        self.ports = {name: ports.free() for name in self.protocols}
        own = {"admin": "127.0.0.1:0", "memory": "512M", "journal.file.bytes": "8M", "zookeeper.listen": "off"}
        self.settings = {
            "node.id": 1,
            "process.roles": "broker,controller",
            "controller.quorum.voters": f"1@localhost:{self.ports['controller']}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "OPEN",
            "listeners": ",".join(f"{name.upper()}://localhost:{port}" for name, port in self.ports.items()),
            "listener.security.protocol.map": ",".join(f"{name.upper()}:{protocol}" for name, protocol in self.protocols.items()),
            "log.dirs": f"data-{next(serials)}",
            "offsets.topic.replication.factor": 1,
            **({"log.cleaner.dedupe.buffer.size": 2 << 20} if is_kafka else own),
            **settings,
        }

    def check(self, option: str = "--check") -> Outcome:
        return run(f"{BROKER} --config {properties(self.settings)} {option}")

    def launch(self, **variables: str) -> None:
        file = properties(self.settings)
        command = [str(BROKER), "--config", file]
        if self.is_kafka:
            run(f"{' '.join(JAVA)} kafka.tools.StorageTool format --cluster-id AAAAAAAAAAAAAAAAAAAAAQ --config {file}").required()
            command = [*JAVA, *variables.get("KAFKA_OPTS", "").split(), "kafka.Kafka", file]
        self.process = Process(command, **variables)

    def wait(self) -> None:
        self.process.wait_for("Kafka Server started" if self.is_kafka else " ready")

    def start(self, **variables: str) -> "Server":
        self.launch(**variables)
        self.wait()
        return self

    def client(self, listener: str = "open") -> dict[str, object]:
        protocol = self.protocols[listener]
        return {"bootstrap.servers": f"localhost:{self.ports[listener]}", "security.protocol": protocol, **(TRUST if "SSL" in protocol else {})}


def of_listener(listener: str, settings: Settings) -> dict[str, object]:
    return {f"listener.name.{listener}.{name}": value for name, value in settings.items()}
