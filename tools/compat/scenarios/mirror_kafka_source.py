"""One node of Apache Kafka that can be restored from an earlier copy of its log directory. It needs `security_folder` and KAFKA_JARS."""

import atexit
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import ports
from broker import START_SECONDS, STOP_SECONDS, last_lines
from patience import wait_until

# These options shorten the start, which takes much of the scenario's time.
JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", f"{os.environ['KAFKA_JARS']}/*"]


class Kafka:
    """`secured` is the listener for mirrors, with TLS and SCRAM. `bootstrap` is for the scenario's clients and Kafka's own traffic."""

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="kafka.", dir=os.environ["BROKER_TMP"]))
        self.data, self.snapshot, self.log, self.config = (self.folder / name for name in ("data", "snapshot", "log", "server.properties"))
        self.bootstrap, self.secured, controller = (f"127.0.0.1:{ports.free()}" for _ in range(3))
        self.process: subprocess.Popen[bytes] | None = None
        atexit.register(self._clean_up)
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.bootstrap},SASL_SSL://{self.secured},CONTROLLER://{controller}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": f"{os.environ['SECURITY_FOLDER']}/localhost.both",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "log.dirs": self.data,
            "auto.create.topics.enable": "false",
            "offsets.topic.num.partitions": 2,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 2,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 2 << 20,
        }
        self.config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        options = ["--config", str(self.config), "--cluster-id", "AAAAAAAAAAAAAAAAAAAAAQ", "--add-scram", "SCRAM-SHA-512=[name=admin,password=admin-secret]"]
        done = subprocess.run([*JAVA, "kafka.tools.StorageTool", "format", *options], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"cannot format Kafka's storage: {done.stdout}{done.stderr}")

    def start(self) -> None:
        with self.log.open("wb") as log:
            process = self.process = subprocess.Popen([*JAVA, "kafka.Kafka", str(self.config)], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(lambda: last_lines(self.log, 30), lambda: "Kafka Server started" in self.log.read_text() or process.poll() is not None, START_SECONDS)
        if process.poll() is not None:
            raise RuntimeError(f"Kafka exited:\n{last_lines(self.log, 30)}")

    def stop(self) -> None:
        assert self.process is not None
        self.process.terminate()
        self.process.wait(STOP_SECONDS)

    def take_snapshot(self) -> None:
        """Restarts the node, and copies its log directory while it is down."""
        self.stop()
        shutil.copytree(self.data, self.snapshot)
        self.start()

    def restore_snapshot(self) -> None:
        """Restarts the node without the records and metadata that followed the snapshot."""
        self.stop()
        shutil.rmtree(self.data)
        self.snapshot.rename(self.data)
        self.start()

    def _clean_up(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        if os.environ.get("BROKER_KEEP"):
            print(f"kept: {self.folder}", flush=True)
        else:
            shutil.rmtree(self.folder, ignore_errors=True)
