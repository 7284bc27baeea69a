"""Exactly-once pipelines keep committing while three brokers are stopped with SIGTERM and started in turn.

There is one pipeline for each client and group protocol, with the client's default timeouts. None may hang or need a new producer, and each
output must equal the input. librdkafka is the most sensitive: send_offsets_to_transaction never returns if the group's cached coordinator
disappears before it has responded with NOT_COORDINATOR (https://github.com/confluentinc/librdkafka/issues/5511).
It also reuses the sequence numbers of a batch that failed with NOT_LEADER_OR_FOLLOWER, if the application aborts before the retry.
"""

import argparse
import os
import sys
import time
from collections import Counter

from confluent_kafka.admin import AdminClient, NewTopic

import patience
from broker import Report, quiet
from cluster import Cluster
from exactly_once import NODES, PARTITIONS, PROGRAMS, Copier, Copy, Writer, wait_until
from ledger import committed
from restarts import brokerctl

INPUT, PROTOCOLS = "input", ("classic", "consumer")
# Below the clients' session and transaction timeouts, so that a pipeline that only recovers through them counts as hung.
PROGRESS_SECONDS = 30


class Pipeline(Copier):
    """A copier whose name is also its transactional id, group and output topic."""

    def __init__(self, make: str, protocol: str, folder: str, aborted_share: float) -> None:
        name = f"{make}-{protocol}"
        super().__init__(name, make, folder, [name, INPUT, name, str(aborted_share)], protocol)
        self.protocol = protocol

    def commits(self) -> int:
        return self.outcomes().get("committed", 0)

    def problems(self) -> list[str]:
        """Fatal errors and hung calls. An error that only aborts a transaction is none."""
        exited = [] if self.process.poll() is None else [f"exited with {self.process.returncode}"]
        return [f"{self.name}: {line}" for line in (*exited, *(line for line in self.lines() if line.startswith(("replaced", "hangs"))))]


def wait_for_commits(pipelines: list[Pipeline], when: str, seconds: float = PROGRESS_SECONDS) -> float:
    """Returns the seconds until each has committed twice, because its first transaction may have begun before this call."""
    started, waiting = time.monotonic(), {pipeline: pipeline.commits() + 2 for pipeline in pipelines}

    def have_committed() -> bool:
        for pipeline in [pipeline for pipeline, target in waiting.items() if pipeline.commits() >= target]:
            del waiting[pipeline]
        return not waiting

    patience.wait_until(lambda: f"commits {when}; last logged: { {p.name: list(p.lines())[-3:] for p in waiting} }", have_committed, seconds, pause=0.2)
    return time.monotonic() - started


def restart_all(cluster: Cluster, pipelines: list[Pipeline]) -> float:
    """Returns the longest wait for commits."""
    waits = []
    for node, broker in cluster.brokers.items():
        broker.stop()
        if broker.process.returncode != 0:
            raise RuntimeError(f"node {node} exited with {broker.process.returncode}:\n{broker.last_words()}")
        waits.append(wait_for_commits(pipelines, f"while node {node} is stopped"))
        broker.start()
        brokerctl(cluster.bootstrap, "cluster", "--wait", "60")
    return max(*waits, wait_for_commits(pipelines, "after the restarts"))


def verify_output(report: Report, bootstrap: str, pipeline: Pipeline, ends: dict[int, int]) -> None:
    wait_until(f"{pipeline.name} has committed the offsets {ends}", lambda: committed(bootstrap, pipeline.name, INPUT) == ends)
    problems = pipeline.problems()
    report.check(pipeline.end() == 0 and not problems, "; ".join([f"{pipeline.name} ends without a fatal error: {pipeline.outcomes()}", *problems[:10]]))
    for line, count in Counter(line for line in pipeline.lines() if line.startswith(("error", "waits"))).most_common(5):
        report.say(f"{count} times: {line}")
    output, total = Copy(bootstrap, pipeline.name), sum(ends.values())
    # The offsets may be committed a moment before the records are.
    wait_until(lambda: f"{total} records in {pipeline.name}, not {sum(output.next)}", lambda: output.read_on() >= total)
    is_equal = not output.problems and output.next == list(ends.values())
    report.check(is_equal, "; ".join([f"{pipeline.name} has each of {total} records once and in order", *output.problems[:10]]))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="how often all brokers are restarted")
    parser.add_argument("--rate", type=float, default=30, help="input records per second")
    parser.add_argument("--aborted", type=float, default=0.1, help="the share of transactions that pipelines abort")
    options = parser.parse_args()
    report, cluster = Report("clean-stop"), Cluster(NODES, "--set", "min.insync.replicas=2")
    cluster.start()
    os.environ["BOOTSTRAP"] = cluster.bootstrap
    brokerctl(cluster.bootstrap, "cluster", "--wait", "60")
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap})
    topics = [INPUT, *(f"{make}-{protocol}" for make in PROGRAMS for protocol in PROTOCOLS)]
    for created in admin.create_topics([NewTopic(topic, PARTITIONS, NODES) for topic in topics]).values():
        created.result(30)
    writer = Writer(cluster.bootstrap, INPUT, options.rate, at_least=PARTITIONS)
    writer.start()
    pipelines = [Pipeline(make, protocol, cluster.folder, options.aborted) for make in PROGRAMS for protocol in PROTOCOLS]
    try:
        wait_for_commits(pipelines, "at the start", seconds=180)
        protocols = {group.group_id: group.type.name.lower() for group in admin.list_consumer_groups().result(30).valid}
        report.check(protocols == {pipeline.name: pipeline.protocol for pipeline in pipelines}, f"the groups use their protocols: {protocols}")
        for run in range(1, options.runs + 1):
            seconds = restart_all(cluster, pipelines)
            problems = [problem for pipeline in pipelines for problem in pipeline.problems()]
            if not report.check(not problems, "; ".join([f"run {run}: all pipelines commit, at most {seconds:.1f} s after a stop", *problems[:10]])):
                break
        writer.enough.set()
        writer.join()
        report.check(writer.failed == 0, f"{writer.sent} input records are sent, {writer.failed} are not acknowledged")
        for pipeline in pipelines:
            verify_output(report, cluster.bootstrap, pipeline, writer.ends())
    except RuntimeError as error:
        report.check(False, str(error))
    finally:
        writer.enough.set()
        for pipeline in pipelines:
            pipeline.kill()
    return int(report.close(cluster))


if __name__ == "__main__":
    sys.exit(main())
