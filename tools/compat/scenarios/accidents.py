"""An operator's accidents with tiered storage on SeaweedFS. Each case has its own brokers and its own prefix in the bucket.

usage: accidents.py [CASE...]
"""

import argparse
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial

from broker import Report
from s3 import S3
from tiering import catalog, damage, ownership, restores, retention
from tiering.case import Case

CASES: dict[str, Callable[[Case], None]] = {
    "catalog-bit": catalog.flipped_bit,
    "catalog-bit-replicated": catalog.flipped_bit_in_one_replica,
    "catalog-outdated": catalog.outdated_replica,
    "one-of-two-disks": catalog.one_of_two_disks,
    "quorum-recovered": catalog.recovered_quorum,
    "sole-replica": catalog.sole_replica,
    "snapshot": ownership.started_snapshot,
    "drill": ownership.drill,
    "takeover": ownership.takeover,
    "packs-deleted": damage.deleted_packs,
    "chunk-uploaded-again": damage.chunk_with_local_copy,
    "chunk-lost": partial(damage.lost_chunk, policy="delete"),
    "chunk-lost-compacted": partial(damage.lost_chunk, policy="compact"),
    "chunk-unreadable": damage.unreadable_chunk,
    "no-remote-url": damage.no_remote_url,
    "controller-without-bucket": damage.controller_without_bucket,
    "restore-without-chunk": restores.missing_chunk,
    "restore-with-bad-pack": restores.corrupt_pack,
    "topic-restore": restores.deleted_topic,
    "outage": retention.outage,
}


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(CASES)}")
    names = parser.parse_args().cases or list(CASES)
    if unknown := [name for name in names if name not in CASES]:
        parser.error(f"unknown case {unknown[0]}; the cases are {', '.join(CASES)}")
    report, s3 = Report("accidents"), S3()
    for number, name in enumerate(names):
        case, started, failed = Case(name, report, s3, f"{number}-{name}"), time.monotonic(), report.failed
        try:
            CASES[name](case)
        except Exception:  # noqa: BLE001 (the remaining cases still run)
            case.check(False, traceback.format_exc())
        case.close(shows_logs=report.failed > failed)
        report.say(f"{name}: {time.monotonic() - started:.0f} s")
    return report.close()


if __name__ == "__main__":
    sys.exit(main())
