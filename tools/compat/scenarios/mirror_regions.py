"""Kafka Streams counts words exactly once while it moves from the east to the west and back.

Each region has three nodes, and the link between them is slow and lossy. In each run:

1. The application counts a continuous input in the east, which the west mirrors.
2. The east is lost with its clients, or is cut off while its clients continue. The west fails over to its newest cut, and the clients restart there.
3. The east returns, is fenced, fails back, and is promoted under load. The clients restart there.
4. The input stops. Every count must be exact, no acknowledged record may be lost, and the regions must have equal logs and be healthy.

Nodes are killed in steps 1 to 3, also during each switch. A run continues with the topics and the mirror of the previous one, and checks them from the start.
The seed determines the faults, but not their exact timing.
"""

import argparse
import random
import subprocess
import sys
import time

from confluent_kafka import KafkaException

from broker import Report
from faults.network import Network
from patience import wait_until
from regions import logs
from regions.clients import INPUT, OUTPUT, REPARTITION, Application, Input
from regions.clusters import MIRROR, NODES, TIMEOUT_SECONDS, Link, Region, crash

PARTITIONS = 2
DISASTERS = ["lost", "cut-off"]
# A cut's time is taken at its end, and it pauses transactions for at most 1.6 s.
CUT_SECONDS_MAX = 2


class Scenario:
    def __init__(self, options: argparse.Namespace, report: Report) -> None:
        self.options, self.report, self.rng = options, report, random.Random(options.seed)
        network = Network(range(1, 2 * NODES + 1))
        self.east, self.west = Region("east", 1), Region("west", NODES + 1)
        self.link = Link(network, self.east, self.west, options.delay_ms)
        self.regions = [self.east, self.west]
        self.applications: dict[Region, Application] = {}
        self.acknowledged: set[bytes] = set()
        # The acknowledged keys that no failover may remove from the input topic.
        self.retained: set[bytes] = set()
        self.number, self.started = 0, time.monotonic()

    def say(self, text: str) -> None:
        self.report.say(f"run {self.number}, {time.monotonic() - self.started:4.1f} s: {text}")

    def check(self, problems: list[str], what: str) -> None:
        details = f"; {len(problems)} problems: {'; '.join(problems[:8])}" if problems else ""
        self.report.check(not problems, f"run {self.number}: {what}{details}")

    def set_up(self) -> None:
        for region in self.regions:
            region.start()
        for region in self.regions:
            region.brokerctl(f"cluster --wait {TIMEOUT_SECONDS}")
        for topic in (INPUT, OUTPUT):
            self.east.brokerctl(f"topic create {topic} --partitions {PARTITIONS} --replication-factor {NODES}")
        self.west.brokerctl(f"mirror create {MIRROR} --from {self.east.bootstrap}")
        self.applications[self.east] = Application(self.east)
        wait_until("the application creates its topics", lambda: REPARTITION in self.east.brokerctl("topic list"), TIMEOUT_SECONDS, pause=0.3)

    def start_input(self, region: Region, step: str) -> Input:
        return Input(region, f"{self.options.seed}-{self.number}-{step}", self.options.rate)

    def record(self, stopped: Input, cut_seconds: float = float("inf")) -> None:
        self.acknowledged |= stopped.acknowledged.keys()
        self.retained |= {key for key, seconds in stopped.acknowledged.items() if seconds < cut_seconds - CUT_SECONDS_MAX}

    def crash_nodes(self, *regions: Region) -> None:
        victims = [(region, self.rng.randint(1, NODES)) for region in regions]
        self.say("killing " + " and ".join(f"node {node} in the {region.name}" for region, node in victims))
        crash(victims, self.rng.uniform(0, 1))

    def run(self, disaster: str) -> None:
        self.number, self.started = self.number + 1, time.monotonic()
        east_input = self.load_east()
        self.strike(disaster, east_input)
        west_input, cut_seconds = self.fail_over()
        self.fence_east(disaster, east_input)
        self.record(east_input, cut_seconds)
        self.return_to_east(west_input)
        self.verify()
        self.say("complete")

    def load_east(self) -> Input:
        east_input = self.start_input(self.east, "before")
        self.applications[self.east].await_commit()
        counting_ms = time.time() * 1000
        self.crash_nodes(self.east, self.west)
        self.west.await_mirror("a cut under load", lambda mirror: (mirror["cut_time_ms"] or 0) > counting_ms)
        self.applications[self.east].await_commit()
        # Varies how much the west has copied beyond its cut.
        time.sleep(self.rng.uniform(0, 2))
        return east_input

    def strike(self, disaster: str, east_input: Input) -> None:
        self.applications[self.east].require_running()
        if disaster == "lost":
            self.east.kill()
            self.applications[self.east].kill()
            east_input.stop()
        else:
            self.link.cut()
        self.say(f"the east is {disaster.replace('-', ' ')}")

    def fail_over(self) -> tuple[Input, float]:
        """Returns the west's input, and the wall clock time of the cut."""
        with self.west.switching(f"failover {MIRROR} --consistent"):
            self.crash_nodes(self.west)
        mirror = self.west.await_mirror("the failover", lambda mirror: mirror["state"] == "stopped")
        self.say("the west has failed over")
        is_reported = any(problem["kind"] == "both_writable" for problem in mirror["problems"])
        self.check([] if is_reported else [f"it reports {mirror['problems']}"], "the west reports at once that the east may accept writes")
        west_input, self.applications[self.west] = self.start_input(self.west, "during"), Application(self.west)
        self.west.await_health("may still accept producers")
        self.say("the west's health check fails")
        self.applications[self.west].await_commit()
        self.say("the application counts in the west")
        return west_input, mirror["cut_time_ms"] / 1000

    def fence_east(self, disaster: str, east_input: Input) -> None:
        if disaster == "lost":
            self.east.start()
        else:
            # Both regions accept writes now.
            east_input.await_acknowledgement()
            self.link.restore()
        self.east.await_mirror("the fence", lambda mirror: mirror["state"] == "fenced")
        if disaster != "lost":
            wait_until("the east rejects its producer", lambda: "POLICY_VIOLATION" in east_input.errors, TIMEOUT_SECONDS)
            east_input.stop()
            self.applications[self.east].kill()
        self.check_read_only(self.east)
        self.say("the east is back and fenced")

    def check_read_only(self, region: Region) -> None:
        done = region.try_brokerctl(f"produce {INPUT}", "probe\n")
        is_rejected = done.returncode != 0 and "POLICY_VIOLATION" in done.stderr
        self.check([] if is_rejected else [f"status {done.returncode}: {done.stderr}"], f"the {region.name} rejects producers")

    def return_to_east(self, west_input: Input) -> None:
        with self.east.switching(f"failback {MIRROR} --from {self.west.bootstrap}"):
            self.crash_nodes(self.rng.choice(self.regions))
        self.say("the east has failed back")
        self.applications[self.west].await_commit()
        with self.east.switching(f"promote {MIRROR}"):
            self.crash_nodes(self.rng.choice(self.regions))
        self.say("the east is promoted")
        self.applications[self.west].kill()
        east_input, self.applications[self.east] = self.start_input(self.east, "after"), Application(self.east)
        self.check_read_only(self.west)
        west_input.stop()
        self.record(west_input)
        self.applications[self.east].await_commit()
        self.say("the application counts in the east")
        east_input.stop(flush_seconds=TIMEOUT_SECONDS)
        self.record(east_input)
        self.check(sorted(east_input.errors), "the east accepts all records after its promotion")

    def verify(self) -> None:
        def is_counted() -> bool:
            self.applications[self.east].require_running()
            return logs.is_input_counted(self.east)

        wait_until("the application commits all input", is_counted, TIMEOUT_SECONDS, pause=0.3)
        for region in self.regions:
            region.await_health()
        self.check_equal_logs()
        found = logs.read(self.east, [INPUT, OUTPUT])
        lines, counts = found[INPUT], found[OUTPUT]
        self.check(logs.wrong_counts(lines, counts), f"{len(counts.records)} counts are exact for {len(lines.records)} lines")
        self.check_input([record.key for record in lines.records])

    def check_equal_logs(self) -> None:
        problems: list[str] = []

        def are_equal() -> bool:
            problems[:] = logs.differences(self.east, self.west)
            return not problems

        try:
            wait_until("equal logs", are_equal, TIMEOUT_SECONDS, pause=0.5)
        except RuntimeError as error:
            problems.insert(0, str(error))
        self.check(problems, "both regions are healthy, and have equal logs and group offsets")

    def check_input(self, keys: list[bytes]) -> None:
        present = set(keys)
        diverged = {key for region in self.regions for key in logs.keys(region, f"{INPUT}.diverged")}
        problems = [f"{key.decode()} is lost" for key in sorted(self.acknowledged - present - diverged)]
        problems += [f"{key.decode()} was removed, though no failover should affect it" for key in sorted(self.retained & diverged - present)]
        if len(keys) != len(present):
            problems.append(f"{len(keys) - len(present)} records are duplicates")
        self.check(problems, f"of {len(self.acknowledged)} acknowledged lines, {len(self.acknowledged & present)} are in {INPUT} once, "
                             f"and {len(self.acknowledged & diverged - present)} in {INPUT}.diverged")

    def close(self) -> int:
        for application in self.applications.values():
            application.kill()
        self.report.check(not any(region.panicked() for region in self.regions), "no panic in a broker's log")
        if self.report.failed:
            for region in self.regions:
                print(f"{region.name}:\n{region.try_brokerctl(f'mirror describe {MIRROR} --verbose').stdout}{region.last_words()}")
            for region, application in self.applications.items():
                print(f"the application in the {region.name}:\n{application.last_words()}")
        return self.report.close()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--rate", type=float, default=50, help="lines per second")
    parser.add_argument("--delay-ms", type=int, default=25, help="the link's delay in each direction")
    parser.add_argument("--only", choices=DISASTERS, help="what happens to the east; by default, the two alternate")
    options = parser.parse_args()
    report = Report("mirror-regions")
    report.say(f"seed {options.seed}")
    scenario = Scenario(options, report)
    try:
        scenario.set_up()
        while scenario.number < options.runs and not report.failed:
            scenario.run(options.only or DISASTERS[(options.seed + scenario.number) % len(DISASTERS)])
    except (RuntimeError, KafkaException, subprocess.TimeoutExpired) as failure:
        report.check(False, f"run {scenario.number}: {failure}")
    return scenario.close()


if __name__ == "__main__":
    sys.exit(main())
