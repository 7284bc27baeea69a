"""The brokers, the bucket and the checks of one case."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from broker import Broker, Report
from cluster import Cluster
from s3 import S3
from tiering.bucket import Bucket
from tiering.clients import TIERED, await_health, read, run, tier, wait_until

HOUR_MS, WEEK_MS = 3_600_000, 604_800_000


class Controllers(Cluster):
    """The voters are controller-only nodes."""

    def make(self, node: int, *arguments: str) -> Broker:
        return Broker("--node-id", str(node), "--set", "process_roles=controller", *arguments)


def data_dir(broker: Broker) -> Path:
    return Path(broker.folder, "data")


@contextmanager
def suspended(broker: Broker) -> Iterator[None]:
    broker.process.send_signal(signal.SIGSTOP)
    try:
        # The signal is asynchronous. This returns once all threads have stopped.
        os.waitid(os.P_PID, broker.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        yield
    finally:
        broker.process.send_signal(signal.SIGCONT)


class Case:
    def __init__(self, name: str, report: Report, s3: S3, prefix: str) -> None:
        self.name, self.report, self.s3, self.bucket = name, report, s3, Bucket(s3, prefix)
        self.brokers: list[Broker] = []
        self.clusters: list[Cluster] = []

    def broker(self, arguments: list[str]) -> Broker:
        """A single node that does not run yet."""
        self.brokers.append(Broker(*arguments))
        return self.brokers[-1]

    def start(self, bucket: Bucket | None = None, **settings: object) -> Broker:
        """A new single node."""
        broker = self.broker((bucket or self.bucket).arguments(**settings))
        broker.start()
        return broker

    def cluster(self, voters: int, kind: type[Cluster] = Cluster, **settings: object) -> Cluster:
        """Its nodes do not run yet."""
        self.clusters.append(kind(voters, *self.bucket.arguments(**settings)))
        return self.clusters[-1]

    def check(self, holds: object, what: str) -> None:
        self.report.check(holds, f"{self.name}: {what}")

    def check_records(self, broker: Broker, topic: str, expected: list[str], what: str, isolation: str = "read_committed") -> None:
        values = list(read(broker, topic, isolation).values())
        missing, unexpected = sorted(set(expected) - set(values)), sorted(set(values) - set(expected))
        difference = "" if values == expected else f", but it has {len(values)}, without {missing[:10]} and with {unexpected[:10]}"
        self.check(values == expected, f"{what}: {topic} has its {len(expected)} records{difference}")

    def await_cleanup(self, broker: Broker) -> None:
        """Returns when the cluster has deleted a chunk that became garbage after this call, so it has had its chance to delete others."""
        await_health(broker)
        run(broker, f"topic create canary {TIERED}")
        tier(broker, "canary", ["canary"])
        [chunk] = self.bucket.containing("chunks/", "canary")
        run(broker, "topic delete canary")
        wait_until("the chunk of a deleted topic is deleted", lambda: chunk not in self.bucket.names("chunks/"))

    def check_chunks_kept(self, chunks: set[str]) -> None:
        deleted = chunks - self.bucket.names("chunks/")
        self.check(chunks and not deleted, f"{len(deleted)} of the {len(chunks)} earlier chunks are deleted")

    def close(self, shows_logs: bool) -> None:
        brokers = [*self.brokers, *(broker for cluster in self.clusters for broker in cluster.brokers.values())]
        started = [broker for broker in brokers if broker.process is not None]
        for broker in started:
            broker.kill()
        self.check(not any(broker.panicked() for broker in started), "no panic in the logs")
        if shows_logs:
            for broker in started:
                print(f"{broker.log_path}:\n{broker.last_words()}", flush=True)
