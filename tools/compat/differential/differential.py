"""Runs every case against this broker and against Apache Kafka, and checks their differences against docs/protocol.md."""

import argparse
import os
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import clusters
import compare
import listed
from cases import acls, classic, client_metrics, cluster, consumer, offset_ids, quotas, replicas, share, streams, transactions
from compare import Difference
from runner import Outcome, run_cases

MODULES = (transactions, classic, consumer, offset_ids, share, streams, acls, quotas, replicas, cluster, client_metrics)
CASES = {f"{module.__name__.removeprefix('cases.')}/{name}": case for module in MODULES for name, case in module.CASES.items()}


def judge(name: str, kafka: Outcome, broker: Outcome, rows: list[listed.Row]) -> tuple[list[Difference], list[str]]:
    """All differences of a case, and why the case fails."""
    problems = [f"failed against {side}:\n{outcome.failure}" for side, outcome in (("Kafka", kafka), ("this broker", broker)) if outcome.failure]
    if not problems:
        problems = [f"only one side reached the step {key}" for key in kafka.transcript.keys() ^ broker.transcript.keys()]
    differences = []
    for key in (key for key in kafka.transcript if key in broker.transcript):
        theirs, ours = kafka.transcript[key], broker.transcript[key]
        found = compare.differences(name, key, theirs, ours)
        differences += found
        if unlisted := [str(difference) for difference in found if not any(row.matches(difference) for row in rows)]:
            problems += [*unlisted, f"  request  {ours.request.body}"[:2000], f"  Kafka    {theirs.response}", f"  here     {ours.response}"]
    return differences, problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kafka-classpath", required=True)
    parser.add_argument("--verbose", action="store_true", help="also print the listed differences")
    parser.add_argument("patterns", nargs="*", metavar="CASE", help="run only these cases; * matches any text")
    arguments = parser.parse_args()
    cases = {name: case for name, case in CASES.items() if any(listed.matches(pattern, name) for pattern in arguments.patterns or ["*"])}
    if not cases:
        parser.error(f"no such case; there are: {', '.join(CASES)}")
    rows = listed.read()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    with (
        tempfile.TemporaryDirectory(prefix="differential.", dir=os.environ.get("BROKER_TMP")) as folder,
        ThreadPoolExecutor() as pool,
        clusters.running("this broker", Path(folder, "broker"), clusters.launch_broker) as ours,
    ):
        running = pool.submit(run_cases, ours, cases)
        with clusters.running("Kafka", Path(folder, "kafka"), partial(clusters.launch_kafka, arguments.kafka_classpath)) as theirs:
            kafka = run_cases(theirs, cases)
        broker = running.result()

    differences: list[Difference] = []
    results: dict[str, list[str]] = {}
    for name in cases:
        found, results[name] = judge(name, kafka[name], broker[name], rows)
        differences += found
    if not arguments.patterns:
        results[listed.PAGE] = [f"line {row.line}: no difference matches `{pattern}`" for row in rows for pattern in row.unused_patterns(differences)]
    if arguments.verbose:
        print(*differences, sep="\n")
    failed = {name: problems for name, problems in results.items() if problems}
    for name, problems in failed.items():
        print(f"FAILED {name}", *problems, sep="\n  ")
    compared = sum(len(outcome.transcript) for outcome in broker.values())
    print(f"{compared} responses compared, {len(differences)} differences, {len(rows)} rows in {listed.PAGE}")
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
