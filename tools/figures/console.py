"""What producers notice while somebody looks at the console of a large cluster."""

import argparse
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from machine import Broker, Machine, give_way

TOPICS, GROUPS = 10_000, 1_000
PAGES = ["cluster", "history", "topics", "topics?search=99&sort=partitions", "topics/t1", "topics/large/records", "groups", "group?id=g1", "transactions", "quorum"]
# Between two pages: faster than anybody clicks.
PAUSE_SECONDS = 0.2


def fill(broker: Broker) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: broker.ask("topics", {"name": f"t{number}", "partitions": 1}), range(TOPICS)))
    for number in range(GROUPS):
        broker.ask(f"group/offsets?id=g{number}", {"offsets": [{"topic": f"t{number}", "partition": 0, "offset": 0}]})
    broker.ask("topics", {"name": "large"})
    for _ in range(20):
        broker.ask("topics/large/records", {"value": "x" * 1_000_000})


def click(broker: Broker, enough: threading.Event) -> float:
    """Asks for what the pages ask for, again and again; seconds that the slowest has taken."""
    give_way()
    slowest = 0.0
    while not enough.is_set():
        for page in PAGES:
            begun = time.monotonic()
            broker.ask(page)
            slowest = max(slowest, time.monotonic() - begun)
            enough.wait(PAUSE_SECONDS)
    return slowest


def console(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Produce latency of 1 KiB records at 1,000/s with 10,000 topics and 1,000 groups, with the console idle and at 5 page loads per second."""
    paced = ["--rate", "1k", "--size", "1KiB", "--linger-ms", "0", "--partitions", "1", "--duration", "8s", "--warmup", "1s"]
    with machine.broker() as broker, ThreadPoolExecutor(1) as pool:
        fill(broker)
        figures.latency("1 KiB at 1,000/s, console idle", broker.bench("produce", *paced))
        enough = threading.Event()
        clicking = pool.submit(click, broker, enough)
        try:
            figures.latency("1 KiB at 1,000/s, 5 console page loads/s", broker.bench("produce", *paced))
        finally:
            enough.set()
        figures.add("slowest console page load", clicking.result() * 1e3, "ms")
