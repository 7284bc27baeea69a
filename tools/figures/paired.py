"""Compare the CPU time per operation of two builds of the broker.

Both brokers run on one core under the same load at the same time, so a change in the machine's speed affects both alike.
It requires openssl and wrk.
"""

import argparse
import contextlib
import functools
import json
import re
import statistics
import subprocess
from collections.abc import Callable
from dataclasses import dataclass

from certificates import Certificates
from machine import Broker, Machine, start
from schemas import cpu_seconds, import_schemas, wrk_arguments
from small import ONE_RECORD

SECONDS = 3
TIMED = ["--duration", f"{SECONDS}s", "--warmup", "0s"]
LARGE = ["--size", "1KiB", "--batch-bytes", "256KiB", "--partitions", "8", "--rate", "50k"]


@dataclass
class Load:
    """A client's command line, and how to read its number of operations from its output."""

    command: Callable[[Broker], list[str]]
    operations: Callable[[str], int]


def bench(*arguments: str) -> Load:
    return Load(lambda broker: broker.command(*arguments), lambda output: json.loads(output)["records"])


def program(arguments: Callable[[Broker], list[str]], count: str) -> Load:
    """`count` is a pattern whose group is the number of operations."""
    return Load(lambda broker: ["taskset", "-c", broker.machine.client_cores, *arguments(broker)], lambda output: int(re.findall(count, output)[0]))


def http_produce(broker: Broker) -> list[str]:
    return [*wrk_arguments(broker, "HTTP produce"), f"-d{SECONDS}s"]


import_once = functools.cache(import_schemas)


def schema_lookups(broker: Broker) -> list[str]:
    import_once(broker)
    return [*wrk_arguments(broker, "lookups by id"), f"-d{SECONDS}s"]


def handshakes(broker: Broker) -> list[str]:
    return ["openssl", "s_time", "-connect", broker.bootstrap, "-new", "-time", str(SECONDS)]


# Fetches use the topics of earlier loads.
PLAIN = {
    "produce, 100 B at 1,000,000/s": bench("produce", "--topic", "million", "--rate", "1M", *TIMED),
    "produce, 16 KiB batches": bench("produce", "--topic", "java", "--size", "1KiB", "--batch-bytes", "16KiB", "--partitions", "24", "--rate", "30k", *TIMED),
    "produce, 256 KiB batches": bench("produce", "--topic", "large", *LARGE, *TIMED),
    "produce, single records": bench("produce", "--topic", "small", *ONE_RECORD, "--producers", "64", "--rate", "4k", *TIMED),
    "fetch": bench("consume", "--topic", "million", "--from", "beginning"),
    "offset commits": bench("commits", "--members", "64", "--topic", "commits", *TIMED),
    "transactions": bench("produce", "--topic", "transactions", "--transactional", "--producers", "50", "--rate", "max", *TIMED),
    "HTTP produce": program(http_produce, r"(\d+) requests in"),
    "schema lookups": program(schema_lookups, r"(\d+) requests in"),
}
TLS = {
    "produce over TLS": bench("produce", "--topic", "large", *LARGE, *TIMED),
    "fetch over TLS": bench("consume", "--topic", "large", "--from", "beginning"),
    "TLS handshakes": program(handshakes, r"(\d+) connections in"),
}


def cpu_per_operation(brokers: list[Broker], load: Load) -> list[float]:
    """Microseconds, for each broker."""
    before = [cpu_seconds(broker) for broker in brokers]
    clients = [start(load.command(broker)) for broker in brokers]
    outputs = [client.communicate() for client in clients]
    for client, (output, errors) in zip(clients, outputs):
        if client.returncode or "Non-2xx" in output:
            raise subprocess.SubprocessError(f"{client.args!r} failed: {output[-1000:]}{errors[-1000:]}")
    return [1e6 * (cpu_seconds(broker) - used) / load.operations(output) for broker, used, (output, _) in zip(brokers, before, outputs)]


def compare(machines: list[Machine], loads: dict[str, Load], turns: int, *arguments: str, certificates: Certificates | None = None) -> None:
    """Prints a table row for each load."""
    with contextlib.ExitStack() as stack:
        brokers = [stack.enter_context(machine.broker(*arguments, certificates=certificates)) for machine in machines]
        for name, load in loads.items():
            # Draining would count against the next load.
            for broker in brokers:
                broker.wait_until_drained()
            # The first run creates the topics and touches the memory.
            _, *runs = (cpu_per_operation(brokers[::order], load)[::order] for order in ((-1) ** turn for turn in range(turns + 1)))
            old, new = (statistics.median(costs) for costs in zip(*runs))
            ratios = [run[1] / run[0] for run in runs]
            print(f"| {name} | {old:.3g} | {new:.3g} | {statistics.median(ratios):.2f} | {min(ratios):.2f} to {max(ratios):.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", help="directory with the broker and bench binaries of one build")
    parser.add_argument("new", help="directory with those of the other")
    parser.add_argument("--dir", default=".", help="directory for a temporary subdirectory with the brokers' data [default: .]")
    parser.add_argument("--turns", type=int, default=3, help="number of measured runs of each load [default: 3]")
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the loads whose names match")
    options = parser.parse_args()
    plain, tls = ({name: load for name, load in loads.items() if re.search(options.only, name)} for loads in (PLAIN, TLS))
    machines = [Machine(binaries, options.dir, "0", "1") for binaries in (options.old, options.new)]
    print("| load | old, µs | new, µs | ratio | its range |\n|---|---|---|---|---|")
    try:
        if plain:
            compare(machines, plain, options.turns, "--http-proxy", "127.0.0.1:0", "--schema-registry", "127.0.0.1:0")
        if tls:
            compare(machines, tls, options.turns, certificates=Certificates(f"{machines[0].folder}/certificates"))
    finally:
        for machine in machines:
            machine.remove()


if __name__ == "__main__":
    main()
