"""Benchmark the broker and the machine's hardware limits, and print the results as one table.

Usage: figures.py --bin DIR [OPTIONS], or tools/figures/run.

The broker and the client each get a dedicated core. Other load on the machine or the disk affects the results, so their ratios to the hardware limits of the
same run are more reliable than the absolute values.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time

from batches import batches
from certificates import Certificates
from comparison import kafka
from console import console
from creation import creation
from curve import curve, write_svg
from fallback import fallback
from flushes import flushes
from kafka import Kafka
from machine import Broker, Discard, Machine, mean_commit_ms, settle
from mirroring import MEASUREMENTS, mirroring
from perf_test import perf_test
from queues import queues
from repair import repair
from schemas import schemas
from shards import shards
from small import small
from tail import tail
from throttled import throttled
from tiering import tiering
from zookeeper import zookeeper

MS, GB = 1e6, 1e9
SCRUBBED = "broker_log_scrubbed_bytes_total"
SCRUB_PAIRS = 12


class Figures:
    """Values by name, one for each turn, in the order in which they came first."""

    def __init__(self):
        self.values, self.units = {}, {}

    def add(self, name, value, unit):
        self.values.setdefault(name, []).append(value)
        self.units[name] = unit
        print(f"  {name}: {value:.3g} {unit}", file=sys.stderr, flush=True)

    def latency(self, name, result):
        for key, quantile in (("p50_ns", "p50"), ("p99_ns", "p99"), ("p999_ns", "p99.9")):
            self.add(f"{name}: {quantile}", result["latency"][key] / MS, "ms")

    def throughput(self, name, result, limit=None, limit_name=""):
        rate = result["payload_bytes_per_second"]
        self.add(name, rate / GB, "GB/s")
        if limit:
            self.add(f"{name}, relative to {limit_name}", 100 * rate / limit, "%")
        if result["cpu"] and result["cpu"]["broker"]:
            self.add(f"{name}, broker CPU time", result["cpu"]["broker"]["seconds_per_gb"], "s/GB")

    def amplification(self, name, before, after):
        def grown(metric):
            return after[metric] - before[metric]

        written = grown("broker_journal_written_bytes_total") + grown("broker_segment_written_bytes_total")
        self.add(f"{name}: write amplification", written / grown("broker_appended_bytes_total"), "")

    def table(self):
        lines = ["| metric | median | all runs |", "|---|---|---|"]
        for name, values in self.values.items():
            unit = self.units[name]
            lines.append(f"| {name} | {statistics.median(values):.3g} {unit} | {', '.join(f'{value:.3g}' for value in values)} |")
        return "\n".join(lines)


def journal_limit(limits):
    return max(journal["bytes_per_second"] for journal in limits["journal"])


def small_write_ns(limits):
    return min(journal["p50_ns"] for journal in limits["journal"])


def machine_limits(machine, figures, options):
    """Hardware limits, measured by `bench limits`."""
    limits = machine.limits()
    figures.add("limits: loopback TCP", limits["tcp_bytes_per_second"] / GB, "GB/s")
    figures.add("limits: journal writes", journal_limit(limits) / GB, "GB/s")
    figures.add("limits: new-file writes", limits["segments_bytes_per_second"] / GB, "GB/s")
    figures.add("limits: direct reads", limits["disk_read_bytes_per_second"] / GB, "GB/s")
    figures.add("limits: 100 B round trip + 4 KiB write with fsync, p50", (limits["ping_pong_p50_ns"] + small_write_ns(limits)) / MS, "ms")
    for key, quantile in (("p50", "p50"), ("p99", "p99"), ("p999", "p99.9")):
        figures.add(f"limits: baseline latency at 1,000/s: {quantile}", limits[f"synced_record_{key}_ns"] / MS, "ms")


def latency(machine, figures, options):
    """Produce latency of 1 KiB records at 1,000/s with acks=all and fsync, on 1 to 10,000 partitions."""
    paced = ["--rate", "1k", "--size", "1KiB", "--linger-ms", "0"]
    with machine.broker() as broker:
        for partitions, seconds in ((1, "5s"), (100, "5s"), (1000, "5s"), (10000, "6s")):
            before = broker.metrics()
            result = broker.bench("produce", *paced, "--topic", f"l{partitions}", "--partitions", str(partitions), "--duration", seconds, "--warmup", "2s")
            after = broker.metrics()
            name = f"1 KiB at 1,000/s, {partitions} partition{'s' if partitions > 1 else ''}"
            figures.latency(name, result)
            figures.add(f"{name}: mean journal commit time", mean_commit_ms(before, after), "ms")
            if partitions == 1:
                # Segments get what was appended when the flusher comes round.
                time.sleep(12)
                figures.amplification(name, before, broker.metrics())
    # A client that spins leaves nothing of its core to the disk's interrupts, wherever these are handled; so it is tried on either core.
    for broker_cores, client_cores in ((machine.broker_cores, machine.client_cores), (machine.client_cores, machine.broker_cores)):
        with machine.broker(cores=broker_cores) as broker:
            spinning = broker.bench("produce", *paced, "--topic", "l1", "--partitions", "1", "--duration", "5s", "--warmup", "1s", "--spin", cores=client_cores)
            figures.latency(f"1 KiB at 1,000/s, 1 partition, busy-polling client on core {client_cores}", spinning)


def throughput(machine, figures, options):
    """Maximum produce throughput with large and small batches, and fetch throughput from disk."""
    limits = machine.limits()
    for connections in (1, 2, 4):
        with machine.broker() as broker:
            before = broker.metrics()
            result = broker.bench("produce", "--rate", "max", "--size", "1KiB", "--batch-bytes", "900KiB", "--partitions", "8", "--connections", str(connections), "--duration", "5s", "--warmup", "1s")
            name = f"max produce throughput, 900 KiB batches, connections: {connections}"
            figures.throughput(name, result, min(journal_limit(limits), limits["tcp_bytes_per_second"]), "the lower of the journal and loopback limits")
            figures.add(f"{name}, relative to the new-file write limit", 100 * result["payload_bytes_per_second"] / limits["segments_bytes_per_second"], "%")
            if connections == 4:
                figures.amplification(name, before, broker.metrics())
                for turn in ("fetch from disk with verification", "fetch from disk with verification, second pass"):
                    figures.throughput(turn, broker.bench("consume", "--from", "beginning"), limits["disk_read_bytes_per_second"], "the direct read limit")
    with machine.broker() as broker:
        before = broker.metrics()
        result = broker.bench("produce", "--rate", "max", "--size", "1KiB", "--batch-bytes", "64KiB", "--partitions", "8", "--connections", "2", "--duration", "10s", "--warmup", "1s")
        figures.throughput("max produce throughput, 64 KiB batches", result)
        rates = [point["payload_bytes"] for point in result["points"] if not point["warmup"]]
        figures.add("max produce throughput, 64 KiB batches: ratio of slowest to fastest second", min(rates) / max(rates), "")
        figures.add("max produce throughput, 64 KiB batches: max latency", result["latency"]["max_ns"] / MS, "ms")
        figures.amplification("max produce throughput, 64 KiB batches", before, broker.metrics())


def recycling(machine: Machine, figures: Figures, options: argparse.Namespace) -> None:
    """Maximum produce throughput while retention deletes data at the same rate, with and without segment recycling."""
    limits = machine.limits()
    load = ["--rate", "max", "--size", "1KiB", "--batch-bytes", "900KiB", "--topic", "r", "--partitions", "4", "--connections", "4"]
    segment_bytes = 256 << 20
    # Until each partition has filled three segments.
    warmup = 2 + round(4 * 3 * segment_bytes / limits["segments_bytes_per_second"])
    for name, recycle_ms in (("recycled", 300_000), ("new", 0)):
        with machine.broker("--set", "log_retention_check_interval_ms=1000", "--set", f"log_segment_recycle_ms={recycle_ms}") as broker:
            broker.ask("topics", {"name": "r", "partitions": 4, "configs": {"segment.bytes": segment_bytes, "retention.bytes": segment_bytes}})
            result = broker.bench("produce", *load, "--duration", "10s", "--warmup", f"{warmup}s")
            figures.throughput(f"max produce throughput with retention, {name} segments", result, journal_limit(limits), "the journal limit")


def cache(machine, figures, options):
    """Fetch throughput from the cache."""
    with machine.broker() as broker:
        # Without readers, the cache keeps 256 MiB.
        broker.bench("produce", "--rate", "100k", "--size", "1KiB", "--batch-bytes", "64KiB", "--partitions", "8", "--connections", "2", "--duration", "2s", "--warmup", "0s")
        loopback = machine.limits()["tcp_bytes_per_second"]
        for name, how in (("1 connection", ["--connections", "1"]), ("2 connections", ["--connections", "2"]), ("4 connections", ["--connections", "4"]), ("4 consumers", ["--consumers", "4"])):
            result = broker.bench("consume", "--from", "beginning", "--no-verify", *how)
            figures.throughput(f"fetch from cache, {name}", result, loopback, "the loopback limit")


def million(machine, figures, options):
    """Latency at 1,000,000 records/s of 100 B, compared with `bench discard` and with --memory 1G, and the maximum sustained rate."""
    load = ["--size", "100", "--partitions", "16", "--topic", "m"]
    with Discard(machine) as discard:
        figures.latency("1 M/s of 100 B, bench discard", discard.bench("produce", "--rate", "1M", *load, "--duration", "5s", "--warmup", "2s"))

    def measure(name: str, broker: Broker) -> None:
        result = broker.bench("produce", "--rate", "1M", *load, "--duration", "10s", "--warmup", "3s")
        figures.latency(name, result)
        figures.add(f"{name}: CPU time per record", result["cpu"]["broker"]["ns_per_record"], "ns")

    with machine.broker("--memory", "1G") as broker:
        measure("1 M/s of 100 B, --memory 1G", broker)
    with machine.broker() as broker:
        before = broker.metrics()
        measure("1 M/s of 100 B", broker)
        figures.add("1 M/s of 100 B: mean journal commit time", mean_commit_ms(before, broker.metrics()), "ms")
        kept_up = 1.0
        for rate in (1.5, 2.0, 2.5, 3.0, 3.5, 4.0):
            result = broker.bench("produce", "--rate", f"{rate}M", *load, "--duration", "4s", "--warmup", "1s")
            if not result["sustained"] or result["records_per_second"] < 0.99e6 * rate:
                break
            kept_up = rate
        figures.add("max sustained rate of 100 B records, in steps of 0.5 M/s", kept_up, "M/s")


def scrub(machine, figures, options):
    """Latency of a producer at 2,000/s with and without a scrub at the default rate. Two brokers alternate, because the disk's p99 drifts within seconds."""
    paced = ["--rate", "2k", "--size", "1KiB", "--linger-ms", "0", "--topic", "paced", "--partitions", "1", "--producers", "1", "--duration", "2s", "--warmup", "500ms"]
    with machine.broker("--set", "log_scrub_bytes_per_second=0") as plain, machine.broker("--set", "log_scrub_interval_ms=1") as scrubbing:
        for broker in (plain, scrubbing):
            broker.bench("produce", "--topic", "old", "--rate", "100k", "--size", "1KiB", "--batch-bytes", "512KiB", "--partitions", "1", "--duration", "1s", "--warmup", "0s")
        settle()
        p99 = {plain: [], scrubbing: []}
        for pair in range(SCRUB_PAIRS):
            for broker, other in ((plain, scrubbing), (scrubbing, plain))[:: 1 if pair % 2 else -1]:
                with other.suspended():
                    before, begun = broker.metrics(), time.monotonic()
                    p99[broker].append(broker.bench("produce", *paced)["latency"]["p99_ns"] / MS)
                    if broker is scrubbing:
                        figures.add("scrub rate during the measurement", (broker.metrics()[SCRUBBED] - before[SCRUBBED]) / 1e6 / (time.monotonic() - begun), "MB/s")
    without, beside = statistics.median(p99[plain]), statistics.median(p99[scrubbing])
    figures.add("produce at 2,000/s without a scrub: p99", without, "ms")
    figures.add("produce at 2,000/s during a scrub: p99", beside, "ms")
    figures.add("produce during a scrub: p99 relative to no scrub", beside / without, "")


def partitions(machine, figures, options):
    """Produce latency with 10,000 active partitions, and the recovery time after kill -9."""
    with machine.broker() as broker:
        load = ["--topic", "many", "--partitions", "10000", "--size", "1KiB"]
        result = broker.bench("produce", *load, "--rate", "50k", "--duration", "15s", "--warmup", "0s")
        figures.latency("10,000 partitions, 50,000/s", result)
        rates = [point["payload_bytes"] for point in result["points"]][1:]
        figures.add("10,000 partitions, 50,000/s: ratio of slowest to fastest second", min(rates) / max(rates), "")
        figures.add("10,000 partitions: recovery time after kill -9", broker.restart_after_kill(), "s")


def placement(machine, figures, options):
    """Two shards: one partition on the connection's shard (own), one on the other shard (other), and 16 across both (mixed)."""
    cores = f"{machine.broker_cores.split('-')[0]}-{machine.client_cores.split('-')[-1]}"
    wanted = {"own": 2, "other": 2, "mixed": 2}
    with machine.broker("--set", "connection_moves=false", cores=cores) as broker:
        for attempt in range(24):
            if not any(wanted.values()):
                break
            mixed = not (wanted["own"] or wanted["other"])
            topic = ["--topic", f"p{attempt}", "--partitions", "16" if mixed else "1"]
            before = broker.metrics()
            paced = broker.bench("produce", *topic, "--rate", "5k", "--size", "1KiB", "--linger-ms", "0", "--duration", "3s", "--warmup", "1s")
            after = broker.metrics()
            where = "mixed" if mixed else place(before, after)
            if not wanted[where]:
                continue
            wanted[where] -= 1
            figures.latency(f"partition placement: {where}, 5,000/s of 1 KiB", paced)
            woken = after["broker_mesh_wakes_sent_total"] - before["broker_mesh_wakes_sent_total"]
            figures.add(f"partition placement: {where}, cross-core wake-ups per record", woken / (4 * 5000), "")
        wanted = {"own": 2, "other": 2, "mixed": 2}
        for attempt in range(24):
            if not any(wanted.values()):
                break
            mixed = not (wanted["own"] or wanted["other"])
            topic = ["--topic", f"t{attempt}", "--partitions", "16" if mixed else "1"]
            before = broker.metrics()
            full = broker.bench("produce", *topic, "--rate", "max", "--size", "1KiB", "--batch-bytes", "64KiB", "--duration", "3s", "--warmup", "1s")
            where = "mixed" if mixed else place(before, broker.metrics())
            if wanted[where]:
                wanted[where] -= 1
                figures.throughput(f"partition placement: {where}, max throughput with 64 KiB batches", full)


def tls(machine, figures, options):
    """Produce and fetch throughput over TLS, relative to single-core cipher throughput. Includes Apache Kafka with --kafka-jars."""
    produce = ["--rate", "max", "--size", "1KiB", "--batch-bytes", "256KiB", "--partitions", "8", "--connections", "4", "--warmup", "1s"]
    limits = {limit["cipher"]: limit for limit in machine.limits()["tls"]}
    for cipher, limit in limits.items():
        for kind in ("encrypt", "encrypt_and_send", "decrypt", "receive_and_decrypt"):
            figures.add(f"limits: {kind.replace('_', ' ')} {cipher}", limit[f"{kind}_bytes_per_second"] / GB, "GB/s")
    with tempfile.TemporaryDirectory(dir=machine.folder) as folder:
        certificates = Certificates(os.path.join(folder, "certificates"))
        servers = {"this broker": lambda *arguments: machine.broker(*arguments, certificates=certificates)}
        if options.kafka_jars:
            servers["Apache Kafka"] = lambda *_: Kafka(machine, options.kafka_jars, certificates)
        for name, serve in servers.items():
            # Before what is measured the JVM has compiled what it does often.
            with serve() as served:
                served.bench("produce", *produce, "--topic", "first", "--duration", "10s")
                written = served.bench("produce", *produce, "--topic", "tls", "--duration", "5s")
            # What is read has to be in memory.
            with serve() as served:
                served.bench("produce", "--rate", "50k", *produce[2:], "--topic", "tls", "--duration", "3s")
                for _ in range(4):
                    read = served.bench("consume", "--topic", "tls", "--from", "beginning", "--no-verify", "--connections", "4")
            for load, result, kinds in (("produce", written, ("decrypt", "receive_and_decrypt")), ("fetch", read, ("encrypt", "encrypt_and_send"))):
                limit = next(limit for cipher, limit in limits.items() if cipher in result["settings"]["cipher"])
                figures.throughput(f"{load} over TLS: {name}", result)
                # The client and the disk, or other programs on the machine, may set the rate.
                whole_core = GB / result["cpu"]["broker"]["seconds_per_gb"]
                figures.add(f"{load} over TLS: {name}, extrapolated to one full core", whole_core / GB, "GB/s")
                for kind in kinds:
                    share = 100 * whole_core / limit[f"{kind}_bytes_per_second"]
                    figures.add(f"{load} over TLS: {name}, extrapolated throughput relative to the {kind.replace('_', ' ')} limit", share, "%")


def transactions(machine, figures, options):
    """Transactions of 10 records of 100 B with 1 and 50 producers, and read_committed throughput. Includes Apache Kafka with --kafka-jars."""
    loads = {
        "1 producer": ["--producers", "1", "--partitions", "1", "--topic", "one", "--consumers", "1"],
        "50 producers, open for 100 ms": ["--producers", "50", "--partitions", "1", "--topic", "open", "--transaction-duration", "100ms"],
        "50 producers": ["--producers", "50", "--partitions", "1", "--topic", "fifty"],
        "50 producers, 16 partitions": ["--producers", "50", "--partitions", "16", "--topic", "spread"],
    }
    servers = {"this broker": machine.broker}
    if options.kafka_jars:
        servers["Apache Kafka"] = lambda: Kafka(machine, options.kafka_jars)
    for name, serve in servers.items():
        with serve() as served:
            for arguments in loads.values():
                served.bench("produce", "--transactional", "--rate", "max", *arguments, "--duration", "4s", "--warmup", "0s")
            for load, arguments in loads.items():
                result = served.bench("produce", "--transactional", "--rate", "max", *arguments, "--duration", "5s", "--warmup", "1s")
                figures.latency(f"transactions, {load}, begin-to-commit latency: {name}", result)
                figures.add(f"transactions, {load}: {name}", result["transactions"]["per_second"], "/s")
                if result["end_to_end"]:
                    figures.latency(f"transactions, {load}, end-to-end latency: {name}", result["end_to_end"])
            load = ["--transactional", "--transaction-records", "1000", "--abort-percent", "10", "--producers", "4", "--partitions", "8", "--topic", "read"]
            served.bench("produce", "--rate", "max", *load, "--duration", "5s", "--warmup", "0s")
            rates = {}
            for isolation in ("read_uncommitted", "read_committed"):
                read = served.bench("consume", "--topic", "read", "--from", "beginning", "--isolation", isolation)
                rates[isolation] = read["wire_bytes_per_second"]
            ratio = rates["read_committed"] / rates["read_uncommitted"]
            figures.add(f"read_committed throughput relative to read_uncommitted, 10% aborted: {name}", ratio, "")


def place(before, after):
    """Whether most requests' calls were to the shard that had received them."""
    other = after["broker_mesh_calls_total"] - before["broker_mesh_calls_total"]
    own = after["broker_mesh_local_calls_total"] - before["broker_mesh_local_calls_total"]
    return "own" if own > other else "other"


SECTIONS = {section.__name__: section for section in (machine_limits, latency, creation, small, throughput, batches, fallback, recycling, cache, tls, million, tail, flushes, scrub, repair, partitions, placement, shards, transactions, console, kafka, curve, mirroring, perf_test, queues, schemas, throttled, tiering, zookeeper)}
# Not measured unless asked for: they need more than this project.
USUAL = [name for name in SECTIONS if name not in ("kafka", "curve", "mirroring", "perf_test", "queues", "schemas", "throttled", "tiering", "zookeeper")]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0], epilog="Sections: " + " ".join(f"{name}: {section.__doc__}" for name, section in SECTIONS.items()))
    parser.add_argument("--bin", required=True, help="directory with the broker and bench binaries")
    parser.add_argument("--dir", default=".", help="directory on the disk to measure; a temporary subdirectory is created in it and removed at the end [default: .]")
    parser.add_argument("--turns", type=int, default=3, help="number of runs of each section [default: 3]")
    parser.add_argument("--broker-cores", default="0", help="CPU cores for the broker [default: 0]")
    parser.add_argument("--client-cores", default="1", help="CPU cores for the client [default: 1]")
    parser.add_argument("--only", default=",".join(USUAL), help=f"comma-separated sections to run; kafka, curve, mirroring, perf_test, queues, schemas, throttled, tiering and zookeeper run only if listed [default: {','.join(USUAL)}]")
    parser.add_argument("--kafka-jars", help="directory with the Apache Kafka jars, for the sections that compare with Kafka")
    parser.add_argument("--perf-test-jars", help="directory with the jars of Kafka's tools, for the perf_test section")
    parser.add_argument("--mirror-maker-jars", help="directory with the jars of MirrorMaker 2, for the mirroring section")
    parser.add_argument("--zookeeper-jars", help="directory with the ZooKeeper jars, for the zookeeper section")
    parser.add_argument("--zookeeper-classes", help="directory with the compiled load client, for the zookeeper section")
    parser.add_argument("--zookeeper-nodes", type=int, default=1_000_000, help="number of znodes created to measure memory usage [default: 1000000]")
    parser.add_argument("--tail-fill-seconds", type=int, help="seconds spent producing the data for the catch-up read [default: 10, more on a disk with slow writes]")
    parser.add_argument("--queue-seconds", type=int, default=15, help="duration of each measurement of the queues section; it also scales the backlogs and the warm-up [default: 15]")
    parser.add_argument("--mirror-only", default=",".join(MEASUREMENTS), help="comma-separated measurements of the mirroring section [default: %(default)s]")
    parser.add_argument("--mirror-seconds", type=int, default=5, help="duration of each measurement of the mirroring section; it also scales the backlogs and the warm-up [default: 5]")
    parser.add_argument("--json", help="also write all values to this JSON file")
    parser.add_argument("--svg", metavar="FILE", help="draw the medians of the curve section in this SVG file")
    options = parser.parse_args()
    unknown = set(options.only.split(",")) - set(SECTIONS)
    if unknown:
        parser.error(f"--only: unknown section {', '.join(sorted(unknown))}")
    unknown = set(options.mirror_only.split(",")) - set(MEASUREMENTS)
    if unknown:
        parser.error(f"--mirror-only: unknown measurement {', '.join(sorted(unknown))}")
    if options.mirror_seconds < 1:
        parser.error("--mirror-seconds must be at least 1")
    if options.svg and "curve" not in options.only.split(","):
        parser.error("--svg requires the curve section: add it to --only")
    figures, machine = Figures(), Machine(options.bin, options.dir, options.broker_cores, options.client_cores)
    try:
        for turn in range(options.turns):
            for name in options.only.split(","):
                print(f"{time.strftime('%H:%M:%S')} run {turn + 1} of {options.turns}: {name}", file=sys.stderr, flush=True)
                SECTIONS[name](machine, figures, options)
    finally:
        machine.remove()
        print(figures.table())
        if options.json:
            with open(options.json, "w") as file:
                json.dump({name: {"unit": figures.units[name], "values": values} for name, values in figures.values.items()}, file, indent=1)
    if options.svg:
        write_svg(figures.values, options.svg)


main()
