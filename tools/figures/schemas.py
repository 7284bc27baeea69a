"""The schema registry with 100,000 schemas, validation, and the effect of HTTP load on the Kafka port."""

import argparse
import collections
import contextlib
import json
import re
import signal
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from machine import Broker, Machine, give_way, start

SCHEMAS = 100_000
PAIRS = 9
PACED = ["--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--partitions", "1", "--duration", "2s", "--warmup", "0s"]
# The port, and the script for wrk.
LOADS = {
    "lookups by id": ("schema_registry", f'request = function() return wrk.format("GET", "/schemas/ids/" .. math.random({SCHEMAS})) end'),
    "HTTP produce": ("http_proxy", 'request = function() return wrk.format("POST", "/v1/topics/http/records", {}, string.rep("x", 100)) end'),
}


def url(broker: Broker, port: str) -> str:
    return "http://" + json.loads(Path(broker.folder, "ready").read_text())[port]


def wrk_arguments(broker: Broker, load: str, is_paced: bool = False) -> list[str]:
    port, text = LOADS[load]
    script = Path(broker.folder, "load.lua")
    script.write_text(text + is_paced * " delay = function() return math.random(4, 10) end")
    return ["wrk", "-t1", "-c16", "-s", str(script), url(broker, port)]


def cpu_seconds(broker: Broker) -> float:
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{broker.process.pid}/task").glob("*/schedstat")) / 1e9


def brokerctl(broker: Broker, *arguments: str, data: bytes) -> None:
    command = ["taskset", "-c", broker.machine.client_cores, f"{broker.machine.bin_dir}/brokerctl", "--bootstrap", broker.bootstrap, *arguments]
    subprocess.run(command, input=data, stdout=subprocess.DEVNULL, check=True)


def exported(number: int) -> str:
    schema = {"type": "record", "name": f"Record{number}", "fields": [{"name": f"field{index}", "type": "long"} for index in range(10)]}
    version = {"subject": f"t{number}-value", "version": 1}
    return json.dumps({"key": {"keytype": "SCHEMA"} | version, "value": version | {"id": number, "schema": json.dumps(schema, separators=(",", ":"))}})


def import_schemas(broker: Broker) -> None:
    brokerctl(broker, "schema", "import", "-", data="\n".join(map(exported, range(1, SCHEMAS + 1))).encode())


def restart_seconds(broker: Broker) -> tuple[float, float]:
    """Until the node is ready, and until the registry has responded from its complete state."""
    ready, begun = broker.restart(), time.monotonic()
    urllib.request.urlopen(url(broker, "schema_registry") + "/config").close()
    return ready, ready + time.monotonic() - begun


@contextlib.contextmanager
def loaded(broker: Broker, load: str, counts: list[int], is_paced: bool = False) -> Iterator[None]:
    """16 connections send as fast as they can, or about 2,000 requests per second. Appends the number of responses to `counts`."""
    wrk = start(["taskset", "-c", broker.machine.client_cores, *wrk_arguments(broker, load, is_paced), "-d1h"], preexec_fn=give_way)
    try:
        yield
    finally:
        wrk.send_signal(signal.SIGINT)
        output = "".join(wrk.communicate())
    count = re.search(r"(\d+) requests in", output)
    if not count or "Non-2xx" in output or "Socket errors" in output:
        raise RuntimeError(f"{load}: {output}")
    counts.append(int(count[1]))


@contextlib.contextmanager
def spinning(machine: Machine) -> Iterator[None]:
    """Loops at idle priority. They show what busy cores alone do to latency, as on a virtual machine."""
    loops = [start(["taskset", "-c", cores, "sh", "-c", "while :; do :; done"], preexec_fn=give_way) for cores in (machine.broker_cores, machine.client_cores)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.communicate()


def http_load(broker: Broker, figures: Any) -> None:
    p99 = collections.defaultdict(list)
    counts: dict[str, list[int]] = collections.defaultdict(list)
    for _ in range(PAIRS):
        loads: dict[str, Any] = {"nothing": contextlib.nullcontext(), "idle-priority loops": spinning(broker.machine)}
        for load in LOADS:
            before = cpu_seconds(broker)
            with loaded(broker, load, counts[load]):
                time.sleep(1)
            figures.add(f"{load} per second of broker CPU", counts[load].pop() / (cpu_seconds(broker) - before), "")
            loads |= {name: loaded(broker, load, counts[name], name != load) for name in (f"paced {load}", load)}
        for name, running in loads.items():
            with running:
                p99[name].append(broker.bench("produce", *PACED)["latency"]["p99_ns"] / 1e6)
    for name, values in p99.items():
        figures.add(f"Kafka produce p99 beside {name}", statistics.median(values), "ms")
        if name in counts:
            figures.add(f"rate of {name}", statistics.median(counts[name]) / 2, "/s")


def baseline(machine: Machine, figures: Any) -> None:
    """The p99 of a minimal server that receives, fsyncs and acknowledges records, without a broker."""
    p99 = collections.defaultdict(list)
    for _ in range(3):
        for name, running in (("nothing", contextlib.nullcontext()), ("idle-priority loops", spinning(machine))):
            with running:
                p99[name].append(machine.limits("2k")["synced_record_p99_ns"] / 1e6)
    for name, values in p99.items():
        figures.add(f"limits: baseline p99 at 2,000/s beside {name}", statistics.median(values), "ms")


def validation(broker: Broker, figures: Any, size: int) -> None:
    data = (b"\0\0\0\0\1".ljust(size, b"x") + b"\n") * (50_000_000 // size)
    ratios = []
    for pair in range(3 * PAIRS):
        used = {}
        for topic in ("t1", "t2")[:: 1 if pair % 2 else -1]:
            before = cpu_seconds(broker)
            brokerctl(broker, "produce", topic, data=data)
            used[topic] = cpu_seconds(broker) - before
        ratios.append(used["t1"] / used["t2"])
    figures.add(f"broker CPU time of produce with id validation, {size} B records, relative to none", statistics.median(ratios), "")


def schemas(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Lookups and restart with 100,000 schemas, the cost of id validation, and Kafka produce latency under HTTP load. Needs wrk."""
    with machine.broker("--schema-registry", "127.0.0.1:0", "--http-proxy", "127.0.0.1:0") as broker:
        empty = [restart_seconds(broker) for _ in range(5)]
        import_schemas(broker)
        full = [restart_seconds(broker) for _ in range(5)]
        for index, event in enumerate(("the node is ready", "the registry responds")):
            figures.add(f"restart with {SCHEMAS:,} schemas: added time until {event}", statistics.median(a[index] - b[index] for a, b in zip(full, empty)), "s")
        for topic in ("t1", "t2", "http"):
            broker.ask("topics", {"name": topic, "partitions": 1, "configs": {"confluent.value.schema.validation": topic == "t1"}})
        http_load(broker, figures)
        for size in (100, 1000):
            validation(broker, figures, size)
    baseline(machine, figures)
