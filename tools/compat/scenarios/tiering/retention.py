"""Retention does not depend on the bucket."""

from contextlib import suppress

from broker import Broker
from tiering.case import Case, data_dir
from tiering.clients import TIERED, await_point, await_problem, partition, produce, records, run, tier, wait_until


def is_on_disk(broker: Broker, text: str) -> bool:
    for path in data_dir(broker).glob("topics/t-0/*"):
        with suppress(FileNotFoundError):
            if text.encode() in path.read_bytes():
                return True
    return False


def outage(case: Case) -> None:
    broker = case.start()
    for topic in ("t", "kept"):
        run(broker, f"topic create {topic} {TIERED}")
    tier(broker, "t", ["uploaded"])
    await_point(broker)
    # s3-faults kills the server, whose restart takes most of a minute.
    case.s3.proxy.refused_share = 1
    try:
        produce(broker, "t", ["expires"])
        produce(broker, "kept", records(0, 100))
        # This moves the records from the journal to their segments.
        broker.stop()
        case.check(is_on_disk(broker, "expires"), "the record that is not uploaded is in a segment")
        broker.start()
        case.report.say(await_problem(broker, "in the bucket"))
        run(broker, "topic alter t --set retention.ms=1000")
        wait_until("retention.ms has removed the records", lambda: partition(broker, "t").get("log_start_offset") == 2 and not is_on_disk(broker, "expires"))
        case.check_records(broker, "kept", records(0, 100), "retention.ms frees the disk during the outage, and local.retention.ms does not")
    finally:
        case.s3.proxy.refused_share = 0
    tier(broker, "kept", records(100, 200))
    wait_until("the expired chunk is deleted", lambda: not case.bucket.containing("chunks/", "uploaded"))
    case.check_records(broker, "kept", records(0, 200), "after the outage")
