"""Cluster mirroring between two brokers, compared with MirrorMaker 2 between the same brokers."""

import argparse
import contextlib
import functools
import json
import math
import statistics
import time
from collections.abc import Callable
from typing import Any

from copiers import MIRROR, POLL_SECONDS, TOPIC, Copy, Site, cpu_seconds, mirror_maker, sites, start_mirror, wait_until
from long_link import long_link, tcp_bytes_per_second
from machine import Machine

MB, GB = 1e6, 1e9
RECORD_BYTES = 1000
STEADY_RATE = 20_000
PARTITIONS, SWITCHED_PARTITIONS, IDLE_PARTITIONS = 8, 1000, 10_000
ROUND_TRIP_MS = 100
# By name, the maximum send buffer. Linux's default of 4 MiB limits any TCP connection to about 30 MB/s at this round trip.
LINKS = {f"{ROUND_TRIP_MS} ms round trip": None, f"{ROUND_TRIP_MS} ms round trip, tcp_wmem of 32 MiB": 32 << 20}
CUT_INTERVAL_SECONDS = 5
OURS, THEIRS = "mirror", "MirrorMaker 2"

Copier = Callable[[Site, Site], contextlib.AbstractContextManager[Copy]]


def copiers(options: argparse.Namespace) -> dict[str, Copier]:
    found: dict[str, Copier] = {OURS: lambda source, target: contextlib.nullcontext(start_mirror(source, target))}
    if options.mirror_maker_jars:
        found[THEIRS] = functools.partial(mirror_maker, options.mirror_maker_jars)
    return found


def load(rate: int) -> list[str]:
    return ["--rate", str(rate), "--size", str(RECORD_BYTES), "--idempotent"]


def produce(site: Site, rate: int, seconds: int) -> Any:
    return site.bench("produce", *load(rate), "--warmup", "0s", "--duration", f"{seconds}s")


def warm_up(source: Site, seconds: int) -> None:
    """Gives the JVM enough records to compile its hot paths."""
    produce(source, 5 * STEADY_RATE, math.ceil(seconds / 2))


def measure_lag(copy: Copy, figures: Any, name: str, seconds: int) -> None:
    """From a record's scheduled send time to a consumer of the target, so it includes the source's commit."""
    with copy.source.producing(*load(STEADY_RATE)):
        result = copy.target.bench("consume", "--topic", copy.topic, "--warmup", f"{seconds // 2 + 1}s", "--duration", f"{seconds}s")
    # Below 20 MB/s, the lag grows for as long as the run lasts.
    figures.add(f"{name}: throughput", result["payload_bytes_per_second"] / MB, "MB/s")
    figures.latency(name, result)


def lag(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    for name, copier in copiers(options).items():
        with sites(machine, PARTITIONS) as pair, copier(*pair) as copy:
            warm_up(copy.source, options.mirror_seconds)
            copy.wait_until_complete()
            measure_lag(copy, figures, f"{name}, lag at 20 MB/s on loopback", options.mirror_seconds)


def distant_copiers(options: argparse.Namespace, send_buffer_bytes: int | None) -> dict[str, Copier]:
    """MirrorMaker 2 gains nothing from a larger send buffer, because it sets a receive buffer of 64 KiB."""
    return {name: copier for name, copier in copiers(options).items() if name == OURS or send_buffer_bytes is None}


def distant_lag(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    for link, send_buffer_bytes in LINKS.items():
        for name, copier in distant_copiers(options, send_buffer_bytes).items():
            with long_link(machine, ROUND_TRIP_MS, send_buffer_bytes) as hosts, sites(machine, PARTITIONS, hosts) as pair, copier(*pair) as copy:
                # A full warm-up would take MirrorMaker 2 minutes here.
                produce(copy.source, 20, 1)
                copy.wait_until_complete()
                measure_lag(copy, figures, f"{name}, lag at 20 MB/s, {link}", options.mirror_seconds)


def catch_up_rate(copy: Copy, seconds: int) -> float:
    """Bytes per second until the copy is complete or the time is over, without the first third, in which TCP's window grows."""
    end = sum(copy.source.end_offsets())
    wait_until(copy.offsets, "the first copied record")
    samples = [(time.monotonic(), copy.offsets())]
    while samples[-1][1] < end and samples[-1][0] < samples[0][0] + seconds:
        time.sleep(POLL_SECONDS)
        samples.append((time.monotonic(), copy.offsets()))
    (began, first), (ended, last) = samples[len(samples) // 3], samples[-1]
    return RECORD_BYTES * (last - first) / (ended - began)


def catch_up(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    for link, send_buffer_bytes in LINKS.items():
        with long_link(machine, ROUND_TRIP_MS, send_buffer_bytes) as hosts:
            figures.add(f"limits: one TCP connection, {link}", tcp_bytes_per_second(*hosts) / MB, "MB/s")
            for name, copier in distant_copiers(options, send_buffer_bytes).items():
                with sites(machine, 1, hosts) as (source, target):
                    produce(source, 200_000, math.ceil(options.mirror_seconds / 2))
                    with copier(source, target) as copy:
                        figures.add(f"{name}, catch-up of one partition, {link}", catch_up_rate(copy, options.mirror_seconds) / MB, "MB/s")


def cpu_per_gb(source: Site, copy: Copy | None, seconds: int) -> list[float]:
    """CPU seconds per GB at the steady rate: of the source, and then of each process that copies."""
    processes = [source.process, *(copy.processes if copy else [])]
    before = [cpu_seconds(process) for process in processes]
    produced = produce(source, STEADY_RATE, seconds)["payload_bytes"]
    if copy:
        copy.wait_until_complete()
    return [(cpu_seconds(process) - used) * GB / produced for process, used in zip(processes, before)]


def cpu(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    seconds, costs = options.mirror_seconds, {}
    with sites(machine, PARTITIONS, measures_source=True) as (source, _):
        warm_up(source, seconds)
        [baseline] = cpu_per_gb(source, None, seconds)
    figures.add("produce without a mirror, CPU time at 20 MB/s", baseline, "s/GB")
    for name, copier in copiers(options).items():
        with sites(machine, PARTITIONS) as pair, copier(*pair) as copy:
            warm_up(copy.source, seconds)
            copy.wait_until_complete()
            of_source, *of_target = cpu_per_gb(copy.source, copy, seconds)
        costs[name] = sum(of_target)
        figures.add(f"{name}, CPU time at 20 MB/s: source, including produce", of_source, "s/GB")
        figures.add(f"{name}, CPU time at 20 MB/s: target{' and JVM' if name == THEIRS else ''}", costs[name], "s/GB")
    figures.add(f"{OURS}, the target's CPU time relative to produce", costs[OURS] / baseline, "")
    if THEIRS in costs:
        figures.add(f"{OURS}, the target's CPU time relative to {THEIRS} with its target", costs[OURS] / costs[THEIRS], "")


def now_ms() -> float:
    return 1000 * time.time()


def wait_for_cut(target: Site, since_ms: float) -> int:
    """Returns its time. A cut is stored only if a mirrored topic has changed."""
    wait_until(lambda: (target.mirror()["cut_time_ms"] or 0) > since_ms, "a cut")
    return int(target.mirror()["cut_time_ms"])


def cuts(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """A cut pauses all of the source's transactions. The mirror selects only another topic, which leaves out the cost of fetches."""
    transactions = ["--transactional", "--rate", "max", "--producers", "50", "--topic", "transactions", "--warmup", "0s", "--duration", f"{CUT_INTERVAL_SECONDS}s"]
    with sites(machine, 1, measures_source=True) as (source, target):
        target.ctl(f"mirror create {MIRROR} --from {source.bootstrap} --topic {TOPIC}")
        source.bench("produce", *transactions)
        target.ctl(f"mirror pause {MIRROR}")

        def run_with_a_cut() -> Any:
            # A resumed mirror takes a cut at once. The run includes the next one.
            source.ctl(f"produce {TOPIC}", "first\n")
            resumed_ms = now_ms()
            target.ctl(f"mirror resume {MIRROR}")
            first_ms = wait_for_cut(target, resumed_ms)
            source.ctl(f"produce {TOPIC}", "second\n")
            result = source.bench("produce", *transactions)
            if not 0 < wait_for_cut(target, first_ms) - result["started_unix_ms"] < 1000 * (CUT_INTERVAL_SECONDS + 0.1):
                raise RuntimeError("the source took no cut during the run")
            target.ctl(f"mirror pause {MIRROR}")
            return result

        results: dict[str, list[Any]] = {"without": [], "with": []}
        # The order alternates, because the disk's latency drifts.
        for pair in range(math.ceil(options.mirror_seconds / 2)):
            for name in list(results)[:: -1 if pair % 2 else 1]:
                results[name].append(run_with_a_cut() if name == "with" else source.bench("produce", *transactions))
    rates = {name: [run["transactions"]["per_second"] for run in runs] for name, runs in results.items()}
    for name, runs in results.items():
        figures.add(f"source transactions {name} cuts", statistics.median(rates[name]), "/s")
        figures.add(f"source transactions {name} cuts: max latency", statistics.median(run["latency"]["max_ns"] for run in runs) / 1e6, "ms")
    figures.add("source transactions with cuts, relative to none", statistics.median(cut / plain for cut, plain in zip(rates["with"], rates["without"])), "")


def write_to_all(site: Site) -> None:
    before = site.end_offsets()
    errors = produce(site, 2 * len(before), 1)["errors"]
    if unchanged := sum(old == new for old, new in zip(before, site.end_offsets())):
        raise RuntimeError(f"{unchanged} partitions accepted no record: {errors}")


def failover(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """The duration of the command, which polls every 100 ms."""
    for command in ("failover", "failover --consistent"):
        with sites(machine, SWITCHED_PARTITIONS) as (source, target):
            write_to_all(source)
            written_ms = now_ms()
            start_mirror(source, target).wait_until_complete()
            wait_for_cut(target, written_ms)
            source.process.kill()
            began = time.monotonic()
            target.ctl(f"mirror {command} {MIRROR}")
            figures.add(f"{command} of {SWITCHED_PARTITIONS:,} partitions", time.monotonic() - began, "s")
            write_to_all(target)


def promote(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """The pause lasts from the last record that the source accepts until the command returns."""
    with sites(machine, SWITCHED_PARTITIONS) as (source, target):
        copy = start_mirror(source, target)
        # The producer ends with POLICY_VIOLATION, and prints that.
        with source.producing(*load(1000)):
            wait_until(lambda: copy.offsets() > 2 * SWITCHED_PARTITIONS, "records in all partitions")
            began_ms = now_ms()
            target.ctl(f"mirror promote {MIRROR} --reverse-from {target.bootstrap}")
            ended_ms = now_ms()
        accepted, copied = ([json.loads(line)["timestamp"] for line in site.ctl(f"consume {TOPIC}").splitlines()] for site in (source, target))
        if len(copied) != len(accepted):
            raise RuntimeError(f"the source has {len(accepted)} records, but the promoted target has {len(copied)}")
        write_to_all(target)
    figures.add(f"promote of {SWITCHED_PARTITIONS:,} partitions", (ended_ms - began_ms) / 1000, "s")
    figures.add(f"promote of {SWITCHED_PARTITIONS:,} partitions: write pause", (ended_ms - max(accepted)) / 1000, "s")


def percent_of_a_core(brokers: list[Site], seconds: int) -> list[float]:
    before = [cpu_seconds(broker.process) for broker in brokers]
    time.sleep(seconds)
    return [100 * (cpu_seconds(broker.process) - used) / seconds for broker, used in zip(brokers, before)]


def idle(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """The partitions are empty, because creating their files would take minutes."""
    name = f"{IDLE_PARTITIONS:,} idle partitions, CPU time"
    with sites(machine, IDLE_PARTITIONS) as (source, target):
        created_ms = now_ms()
        start_mirror(source, target)
        wait_for_cut(target, created_ms)
        wait_until(lambda: target.mirror()["lag"] == 0, "all partitions to be fetched")
        mirroring_percent = percent_of_a_core([target, source], 2 * options.mirror_seconds)
        target.ctl(f"mirror pause {MIRROR}")
        paused_percent = percent_of_a_core([target, source], options.mirror_seconds)
    for side, active, paused in zip(("target", "source"), mirroring_percent, paused_percent):
        figures.add(f"{name}: {side}", active, "% of a core")
        figures.add(f"{name}: {side} of a paused mirror", paused, "% of a core")


def failback(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """The clusters share ten times as many records as are new, and the former source has some that were never copied."""
    new_records = 2000 * options.mirror_seconds
    with sites(machine, PARTITIONS) as (former, current):
        produce(former, 5 * new_records, 2)
        start_mirror(former, current).wait_until_complete()
        current.ctl(f"mirror pause {MIRROR}")
        produce(former, new_records // 10, 1)
        with former.suspended():
            current.ctl(f"mirror failover {MIRROR}")
        new = produce(current, new_records, 1)
        began = time.monotonic()
        former.ctl(f"mirror failback {MIRROR} --from {current.bootstrap}")
        Copy(current, former, TOPIC, []).wait_until_complete()
        figures.add("failback until the new records are copied", time.monotonic() - began, "s")
        copied_bytes = former.metrics()["broker_mirror_copied_bytes_total"]
    figures.add("failback: bytes copied relative to the new record batches", copied_bytes / (new["wire_bytes_per_second"] * new["seconds"]), "")


MEASUREMENTS = {measurement.__name__: measurement for measurement in (lag, distant_lag, catch_up, cpu, cuts, failover, promote, idle, failback)}


def mirroring(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Lag, catch-up, CPU time and switches of a mirror. Includes MirrorMaker 2 with --mirror-maker-jars. distant_lag and catch_up need root."""
    for name in options.mirror_only.split(","):
        MEASUREMENTS[name](machine, figures, options)
