"""A restore brings back what was lost, and says exactly what it could not."""

import re

from broker import Broker
from tiering.case import HOUR_MS, Case
from tiering.clients import KEPT, TIERED, Transactions, await_point, await_problem, produce, read, records, run, tier

VALUES = ["first-value", "second-value", "third-value"]


def check_restore_without_second_record(case: Case) -> None:
    new = case.start()
    case.check("missing: t-0, offsets 1 to 1" in run(new, "cluster verify", status=1), "cluster verify fails, and names the offset")
    output = run(new, f"cluster restore {case.bucket.url} --force", status=1)
    missing = re.findall(r"^missing: (.*?) \(", output, re.MULTILINE)
    case.check(missing == ["t-0, offsets 1 to 1"] and "is restored" not in output, f"the restore fails, and lists {missing}")
    case.check_records(new, "other", records(0, 100), "the rest is restored")
    case.report.say(await_problem(new, "offsets 1 to 1"))
    run(new, "log repair --execute")
    produce(new, "t", ["new"])
    case.check(read(new, "t") == {0: VALUES[0], 2: VALUES[2], 3: "new"}, "after log repair, all other records are at their offsets")


def start_with_topics(case: Case, configs: str) -> Broker:
    broker = case.start()
    run(broker, f"topic create t {configs}")
    run(broker, f"topic create other {KEPT}")
    produce(broker, "other", records(0, 100))
    return broker


def missing_chunk(case: Case) -> None:
    old = start_with_topics(case, TIERED)
    for value in VALUES:
        tier(old, "t", [value])
    await_point(old)
    old.kill()
    [chunk] = case.bucket.containing("chunks/", VALUES[1])
    case.bucket.delete(chunk)
    check_restore_without_second_record(case)


def corrupt_pack(case: Case) -> None:
    old = start_with_topics(case, KEPT)
    for value in VALUES:
        produce(old, "t", [value])
        await_point(old)
    old.kill()
    for pack in case.bucket.containing("packs/", VALUES[1]):
        case.bucket.flip_bit(pack, VALUES[1])
    check_restore_without_second_record(case)


def deleted_topic(case: Case) -> None:
    broker = case.start(restore_point_retention_ms=HOUR_MS)
    run(broker, f"topic create t {TIERED}")
    tier(broker, "t", records(0, 100))
    early_ms = await_point(broker)
    run(broker, "topic alter t --unset local.retention.ms")
    transactions = Transactions(broker, "t")
    await_point(broker)
    case.check(all(case.bucket.containing("packs/", value) and not case.bucket.containing("chunks/", value) for value in transactions.all[::5]),
               "the transactions are only in packs")
    case.check("--as" in run(broker, "topic restore t", status=1), "an existing topic is not overwritten")
    run(broker, "topic delete t")
    await_point(broker)
    run(broker, "topic restore t")
    run(broker, f"topic restore t --at {early_ms} --as early")
    produce(broker, "t", ["new"])
    committed = [*records(0, 100), *transactions.committed, "new"]
    case.check_records(broker, "t", [*records(0, 100), *transactions.all, "new"], "read_uncommitted", isolation="read_uncommitted")
    case.check_records(broker, "t", committed, "read_committed")

    broker.kill()
    broker.command[broker.command.index(f"restore_point_retention_ms={HOUR_MS}")] = "restore_point_retention_ms=0"
    broker.start()
    case.await_cleanup(broker)
    case.check_records(broker, "t", committed, "after the points of the deleted topic have expired")
    case.check_records(broker, "early", records(0, 100), "with --at and --as")
