"""Runs cases against one cluster."""

import secrets
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

import messages
from client import Request
from clusters import NODES, Cluster
from normalize import CASE_PREFIX
from session import AtTransactionVersion, Case, Coordinators, Exchange, Session, StepKey, errors, first

PARALLEL_CASES = 6
DEFAULT_TRANSACTION_VERSION = 2
SAFE_DOWNGRADE = 2


@dataclass
class Outcome:
    transcript: dict[StepKey, Exchange]
    # Why the case did not run to its end.
    failure: str | None


def new_prefix() -> str:
    return f"{CASE_PREFIX}{secrets.token_hex(4)}-"


def find_coordinators(cluster: Cluster) -> Coordinators:
    """Also waits until both brokers have joined and the coordinators have loaded."""
    with closing(Session(cluster, Coordinators(), new_prefix())) as s:
        s.until(messages.metadata([]), lambda response: len(response["brokers"]) == len(NODES))
        found = (s.until(messages.find_coordinator("key", key_type), lambda response: not errors(response)) for key_type in (0, 1))
        s.coordinators = Coordinators(*(first(response, "node_id") for response in found))
        s.await_metadata()
        for request in (messages.init_producer_id(s.name("id")), messages.offset_fetch(s.name("id"), None)):
            s.until(request, lambda response: not errors(response))
        return s.coordinators


def transaction_version(case: Case) -> int:
    return case.level if isinstance(case, AtTransactionVersion) else DEFAULT_TRANSACTION_VERSION


def downgrade(cluster: Cluster, level: int) -> None:
    update = {"feature": "transaction.version", "max_version_level": level, "upgrade_type": SAFE_DOWNGRADE}
    with closing(Session(cluster, Coordinators(), new_prefix())) as s:
        s.require(Request("UpdateFeatures", 2, {"feature_updates": [update]}))
        s.await_metadata()


def run_cases(cluster: Cluster, cases: dict[str, Case]) -> dict[str, Outcome]:
    coordinators = find_coordinators(cluster)

    def run(case: Case) -> Outcome:
        with closing(Session(cluster, coordinators, new_prefix())) as s:
            try:
                case(s)
            except Exception:  # noqa: BLE001 - reported as the failure of this case
                return Outcome(s.transcript, traceback.format_exc())
            return Outcome(s.transcript, None)

    outcomes: dict[str, Outcome] = {}
    with ThreadPoolExecutor(PARALLEL_CASES) as pool:
        for level in sorted(set(map(transaction_version, cases.values())), reverse=True):
            if level != DEFAULT_TRANSACTION_VERSION:
                downgrade(cluster, level)
            names = [name for name, case in cases.items() if transaction_version(case) == level]
            outcomes |= zip(names, pool.map(run, map(cases.__getitem__, names)), strict=True)
    return outcomes
