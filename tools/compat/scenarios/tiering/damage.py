"""A green health check means that the backup works, and damage costs only the records that it hits."""

from pathlib import Path

from tiering.case import HOUR_MS, Case, Controllers
from tiering.clients import KEPT, TIERED, await_health, await_offset, await_point, await_problem, produce, read, records, run, tier


def deleted_packs(case: Case) -> None:
    broker = case.start()
    run(broker, f"topic create t {KEPT}")
    produce(broker, "t", records(0, 100))
    await_point(broker)
    await_health(broker)
    for pack in case.bucket.names("packs/"):
        case.bucket.delete(pack)
    case.report.say(await_problem(broker, "packs/"))
    await_point(broker)
    broker.kill()
    new = case.start()
    owners = case.bucket.names("owners/")
    case.check("intact" in run(new, "cluster verify") and case.bucket.names("owners/") == owners, "an empty cluster verifies the next point without a takeover")
    run(new, f"cluster restore {case.bucket.url} --force")
    case.check_records(new, "t", records(0, 100), "after a restore")


def chunk_with_local_copy(case: Case) -> None:
    broker = case.start(remote_upload_delay_max_ms=0)
    run(broker, f"topic create t {KEPT}")
    for start in (0, 100, 200):
        produce(broker, "t", records(start, start + 100))
        await_offset(broker, "t", "tiered_end_offset")
    [deleted], [emptied], [corrupt] = (case.bucket.containing("chunks/", value) for value in records(0, 300)[::100])
    case.bucket.delete(deleted)
    case.bucket.put(emptied, b"")
    case.bucket.flip_bit(corrupt, records(200, 201)[0])
    run(broker, "topic alter t --set local.retention.ms=0")
    tier(broker, "t", records(300, 400))
    case.check_records(broker, "t", records(0, 400), "a deleted, an emptied and a corrupt chunk were uploaded again")
    await_point(broker)
    run(broker, "cluster verify")


def lost_chunk(case: Case, policy: str) -> None:
    broker = case.start()
    run(broker, f"topic create t {TIERED} --config cleanup.policy={policy} --config min.compaction.lag.ms={HOUR_MS}")
    values = records(0, 31)
    for start in (0, 10, 20):
        tier(broker, "t", values[start:start + 10])
    [chunk] = case.bucket.containing("chunks/", values[10])
    lost = [offset for offset, value in enumerate(values) if value.encode() in (case.bucket.get(chunk) or b"")]
    offsets = f"offsets {lost[0]} to {lost[-1]}"
    case.bucket.put(chunk, b"")
    case.report.say(await_problem(broker, f"{offsets} of t-0 cannot be read"))
    await_point(broker)
    case.check(f"missing: t-0, {offsets}" in run(broker, "cluster verify", status=1), f"cluster verify fails, and names {offsets}")
    case.check(f"{offsets} are missing" in run(broker, "log repair"), "log repair offers to give them up")
    case.check(all(offset < lost[0] for offset in read(broker, "t", seconds=2)), "until then, a consumer does not skip them")
    run(broker, "log repair --execute")
    run(broker, "topic alter t --set min.compaction.lag.ms=0")
    tier(broker, "t", values[30:])
    case.check(read(broker, "t") == {offset: value for offset, value in enumerate(values) if offset not in lost}, "all other records are at their offsets")
    await_point(broker)
    run(broker, "cluster verify")


def unreadable_chunk(case: Case) -> None:
    broker = case.start(log_scrub_interval_ms=200)
    run(broker, f"topic create t {TIERED}")
    tier(broker, "t", records(0, 100))
    await_point(broker)
    case.s3.proxy.unreadable = f"{case.bucket.prefix}/chunks/"
    case.report.say(await_problem(broker, "AccessDenied"))
    run(broker, "cluster verify", status=1)
    case.check("are missing" not in run(broker, "log repair"), "log repair does not offer to give up records that are only unreadable")
    case.s3.proxy.unreadable = None
    case.check_records(broker, "t", records(0, 100), "with the permission back")


def no_remote_url(case: Case) -> None:
    broker = case.start()
    run(broker, f"topic create t {TIERED}")
    tier(broker, "t", records(0, 100))
    broker.stop()
    command = broker.command
    position = command.index(f"remote_url={case.bucket.url}")
    broker.command = command[:position - 1] + command[position + 1:]
    broker.start()
    case.report.say(await_problem(broker, "topic t is tiered, but remote_url is not set"))
    broker.stop()
    broker.command = command
    broker.start()
    await_health(broker)
    case.check_records(broker, "t", records(0, 100), "with the setting back")


def controller_without_bucket(case: Case) -> None:
    cluster = case.cluster(1, Controllers)
    controller = cluster.brokers[1]
    command = controller.command
    [wrong] = (word for word in case.bucket.arguments("wrong") if word.startswith("remote_credentials="))
    controller.command = [wrong if word.startswith("remote_credentials=") else word for word in command]
    controller.start_unanswered()
    cluster.join(2)
    broker = cluster.brokers[2]
    run(broker, f"topic create t {KEPT}")
    produce(broker, "t", records(0, 100))
    case.report.say(await_problem(broker, "see the active controller's log"))
    case.check("SignatureDoesNotMatch" in Path(controller.log_path).read_text(), "that log names the cause")
    controller.stop()
    controller.command = command
    controller.start_unanswered()
    await_point(broker)
    case.check("intact" in run(broker, "cluster verify"), "with the right key, there is an intact point")
