"""One node of Apache Kafka with its defaults, on one core, for comparison."""

import glob
import os
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from machine import READY_SECONDS, Served, settle

# As in Kafka's own kafka-server-start.sh and kafka-run-class.sh.
JVM = ["-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"]
CLUSTER_ID = "AAAAAAAAAAAAAAAAAAAAAA"


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listening.getsockname()[1] for listening in sockets]
    for listening in sockets:
        listening.close()
    return ports


def voters(ports: list[int]) -> str:
    return ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(ports, 1))


class Kafka(Served):
    """A broker and controller with an empty data directory, which goes with it. With `voter_ports` it is node `node` of a cluster that replicates to all nodes."""

    def __init__(self, machine, jars, certificates=None, node=1, voter_ports=None, more=""):
        if not jars or not glob.glob(os.path.join(jars, "kafka_*.jar")):
            raise RuntimeError("Apache Kafka jars not found: use tools/figures/run, which requires java and mvn")
        self.folder = tempfile.mkdtemp(prefix="kafka.", dir=machine.folder)
        client_port, controller_port = free_ports(2)
        voter_ports = voter_ports or [controller_port]
        protocol = "SSL" if certificates else "PLAINTEXT"
        properties = os.path.join(self.folder, "server.properties")
        with open(properties, "w") as file:
            file.write(
                f"process.roles=broker,controller\nnode.id={node}\ncontroller.listener.names=CONTROLLER\n"
                f"listeners={protocol}://127.0.0.1:{client_port},CONTROLLER://127.0.0.1:{voter_ports[node - 1]}\n"
                f"controller.quorum.voters={voters(voter_ports)}\n"
                f"default.replication.factor={len(voter_ports)}\nmin.insync.replicas={min(2, len(voter_ports))}\n"
                f"log.dirs={os.path.join(self.folder, 'data')}\noffsets.topic.replication.factor={len(voter_ports)}\n"
                "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n"
                "share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n"
                # With its default of 50, some of a thousand clients that connect at once are never answered.
                "socket.listen.backlog.size=4096\n"
                # The default of 64 KiB is no larger than one loopback segment, so each fetch of a follower waits for a TCP timer.
                "replica.socket.receive.buffer.bytes=-1\n"
            )
            file.write(more)
            if certificates:
                file.write(
                    f"inter.broker.listener.name=SSL\nlistener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT\n"
                    f"ssl.keystore.type=PEM\nssl.keystore.location={certificates.both}\n"
                    f"ssl.truststore.type=PEM\nssl.truststore.location={certificates.path('ca.pem')}\n"
                )
        java = ["taskset", "--cpu-list", machine.broker_cores, "java", *JVM, "-cp", os.path.join(jars, "*")]
        self.log = os.path.join(self.folder, "log")
        with open(self.log, "w") as output:
            storage = [*java, "kafka.tools.StorageTool", "format", "--config", properties, "--cluster-id", CLUSTER_ID]
            if subprocess.run(storage, stdout=output, stderr=output, check=False).returncode != 0:
                raise RuntimeError(f"cannot format Kafka's storage: {self.said()}")
            process = subprocess.Popen([*java, "kafka.Kafka", properties], stdout=output, stderr=output)
        super().__init__(machine, process, f"127.0.0.1:{client_port}", certificates)
        begun = time.monotonic()
        while "Kafka Server started" not in Path(self.log).read_text():
            if self.process.poll() is not None or time.monotonic() > begun + READY_SECONDS:
                self.process.kill()
                raise RuntimeError(f"Kafka did not start: {self.said()}")
            time.sleep(0.1)

    def said(self):
        with open(self.log) as output:
            return output.read()[-4000:]

    def __exit__(self, *_):
        super().__exit__()
        shutil.rmtree(self.folder, ignore_errors=True)
        settle()
