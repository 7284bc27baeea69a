"""Compare two builds of the broker after a load: peak memory, restart time after kill -9, and latency after that restart.

The builds alternate, with one amount of data and with ten times as much.
"""

import argparse
import statistics

from batches import DEFAULT_BATCHES
from comparison import PACED, TIMED, peak_resident_bytes
from machine import Machine, settle

# The duration of a load of 100,000 records/s of 1 KiB, by the amount of data.
FILL_SECONDS = {"0.3 GB": 3, "3 GB": 30}
# The time in which that load fills a journal file. The turns end at different points of it, because that determines how much is replayed.
JOURNAL_FILE_SECONDS = 0.65


def measure(machine: Machine, seconds: float) -> dict[str, float]:
    with machine.broker() as broker:
        broker.bench("produce", "--rate", "100k", *DEFAULT_BATCHES, "--duration", f"{round(1000 * seconds)}ms", "--warmup", "0s", "--drain", "120s")
        peak_bytes = peak_resident_bytes(broker)
        restart_seconds = broker.restart_after_kill()
        settle()
        latency = broker.bench("produce", *PACED["1 KiB at 1,000/s"], *TIMED)["latency"]
    return {
        "peak resident memory, MB": peak_bytes / 1e6,
        "restart after kill -9, s": restart_seconds,
        "p50 at 1,000/s, ms": latency["p50_ns"] / 1e6,
        "p99 at 1,000/s, ms": latency["p99_ns"] / 1e6,
    }


def cell(values: list[float]) -> str:
    return f"{statistics.median(values):.4g} ({min(values):.4g} to {max(values):.4g})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", help="directory with the broker and bench binaries of one build")
    parser.add_argument("new", help="directory with those of the other")
    parser.add_argument("--dir", default=".", help="directory for a temporary subdirectory with the brokers' data [default: .]")
    parser.add_argument("--turns", type=int, default=3, help="number of runs of each build with each amount of data [default: 3]")
    options = parser.parse_args()
    machines = [Machine(binaries, options.dir, "0", "1") for binaries in (options.old, options.new)]
    print("| data | figure | old: median (range) | new |\n|---|---|---|---|")
    try:
        for data, seconds in FILL_SECONDS.items():
            durations = [seconds - JOURNAL_FILE_SECONDS * turn / options.turns for turn in range(options.turns)]
            runs = [[measure(machine, duration) for machine in machines] for duration in durations]
            for figure in runs[0][0]:
                old, new = (cell([result[figure] for result in build]) for build in zip(*runs))
                print(f"| {data} | {figure} | {old} | {new} |", flush=True)
    finally:
        for machine in machines:
            machine.remove()


if __name__ == "__main__":
    main()
