"""Two clusters of one node, and the two ways to copy a topic between them: a mirror, and MirrorMaker 2."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kafka import JVM
from long_link import Host
from machine import Broker, Machine

MIRROR = "dr"
TOPIC = "bench"
TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.1


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {TIMEOUT_SECONDS} s for {what}")
        time.sleep(POLL_SECONDS)


def cpu_seconds(process: subprocess.Popen[Any]) -> float:
    """Reads the process' CPU clock, which has nanoseconds and includes the threads that have ended. See clock_getcpuclockid(3)."""
    return time.clock_gettime(~process.pid << 3 | 2)


class Site(Broker):
    """A broker whose clients run on its host, so that only the copies cross a link."""

    def __init__(self, machine: Machine, cores: str, host: Host) -> None:
        self.host = host
        with host.entered():
            super().__init__(machine, cores, address=host.address)

    def bench(self, command: str, *arguments: str, cores: str | None = None) -> Any:
        with self.host.entered():
            return super().bench(command, *arguments, cores=cores)

    @contextlib.contextmanager
    def producing(self, *arguments: str) -> Iterator[None]:
        """Runs a producer whose result is not needed."""
        with self.host.entered():
            producer = subprocess.Popen(self.command("produce", *arguments, "--warmup", "0s", "--duration", "600s"), stdout=subprocess.DEVNULL)
        try:
            yield
        finally:
            producer.kill()
            producer.wait()

    def ctl(self, line: str, text: str = "") -> str:
        """The JSON output of brokerctl."""
        command = ["taskset", "-c", self.machine.client_cores, os.path.join(self.machine.bin_dir, "brokerctl"), "--bootstrap", self.bootstrap, "--json"]
        with self.host.entered():
            done = subprocess.run([*command, *line.split()], input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"brokerctl {line}: exit status {done.returncode}: {done.stderr[-2000:]}")
        return done.stdout

    def has_topic(self, topic: str) -> bool:
        return any(row["name"] == topic for row in json.loads(self.ctl("topic list")))

    def end_offsets(self, topic: str = TOPIC) -> list[int]:
        return [row["log_end_offset"] or 0 for row in json.loads(self.ctl(f"topic describe {topic}"))["partitions"]]

    def mirror(self) -> Any:
        return json.loads(self.ctl(f"mirror describe {MIRROR}"))


@contextlib.contextmanager
def sites(machine: Machine, partitions: int, hosts: tuple[Host, Host] | None = None, measures_source: bool = False) -> Iterator[tuple[Site, Site]]:
    """A source with an empty topic, and a target. The measured one has the broker's cores, and the other shares the client's."""
    cores = (machine.broker_cores, machine.client_cores)[:: 1 if measures_source else -1]
    hosts = hosts or (Host(), Host())
    with Site(machine, cores[0], hosts[0]) as source, Site(machine, cores[1], hosts[1]) as target:
        source.ctl(f"topic create {TOPIC} --partitions {partitions}")
        yield source, target


@dataclass
class Copy:
    """A topic that is being copied, and the processes on the target's side that do the work."""

    source: Site
    target: Site
    topic: str
    processes: list[subprocess.Popen[Any]]

    def offsets(self) -> int:
        return sum(self.target.end_offsets(self.topic))

    def wait_until_complete(self) -> None:
        end = sum(self.source.end_offsets())
        wait_until(lambda: self.offsets() >= end, f"{end} offsets in the target's topic {self.topic}")


def start_mirror(source: Site, target: Site) -> Copy:
    target.ctl(f"mirror create {MIRROR} --from {source.bootstrap}")
    wait_until(lambda: target.has_topic(TOPIC), "the mirror's topic")
    return Copy(source, target, TOPIC, [target.process])


@contextlib.contextmanager
def mirror_maker(jars: str, source: Site, target: Site) -> Iterator[Copy]:
    """Runs on the target's host and cores, with the defaults except for the replication factors."""
    properties, log, topic = Path(target.folder, "mirror-maker.properties"), Path(target.folder, "mirror-maker.log"), f"a.{TOPIC}"
    internal = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "config.storage.", "offset.storage.", "status.storage."]
    lines = ["clusters=a,b", f"a.bootstrap.servers={source.bootstrap}", f"b.bootstrap.servers={target.bootstrap}", "a->b.enabled=true", f"a->b.topics={TOPIC}"]
    lines += [f"{prefix}replication.factor=1" for prefix in internal]
    # These only shorten its start: no scan of the class path, and no second worker for heartbeats to the source.
    lines += ["a.plugin.discovery=service_load", "b.plugin.discovery=service_load", "b->a.emit.heartbeats.enabled=false"]
    properties.write_text("\n".join(lines))
    java = ["taskset", "-c", target.machine.broker_cores, "java", *JVM, "-cp", os.path.join(jars, "*")]
    with target.host.entered(), log.open("w") as output:
        process = subprocess.Popen([*java, "org.apache.kafka.connect.mirror.MirrorMaker", properties], stdout=output, stderr=output)

    def has_started() -> bool:
        if process.poll() is not None:
            raise RuntimeError(f"MirrorMaker 2 has exited: {log.read_text()[-4000:]}")
        return target.has_topic(topic)

    try:
        wait_until(has_started, "MirrorMaker 2 to create its topic")
        yield Copy(source, target, topic, [target.process, process])
    finally:
        process.kill()
        process.wait()
