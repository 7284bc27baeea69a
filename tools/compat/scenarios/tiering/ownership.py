"""Only the current cluster deletes: copies of its disks, drills and takeovers."""

import shutil
import socket

from tiering.bucket import Bucket
from tiering.case import HOUR_MS, WEEK_MS, Case, data_dir, suspended
from tiering.clients import TIERED, await_health, await_point, await_problem, records, run, tier


def started_snapshot(case: Case) -> None:
    production, copy = case.start(), case.broker(case.bucket.arguments())
    run(production, f"topic create t {TIERED}")
    tier(production, "t", records(0, 100))
    await_point(production)
    with suspended(production):
        shutil.copytree(data_dir(production), data_dir(copy))
    tier(production, "t", records(100, 200))
    await_point(production)
    chunks = case.bucket.names("chunks/")
    copy.start()
    case.report.say(await_problem(copy, "the bucket is newer than this cluster's disks"))
    case.await_cleanup(production)
    case.check_chunks_kept(chunks)
    run(copy, "topic delete t")
    case.await_cleanup(production)
    case.check_chunks_kept(chunks)
    case.check_records(production, "t", records(0, 200), "although the copy has deleted the topic")
    run(production, "cluster verify")


def drill(case: Case) -> None:
    copy = Bucket(case.s3, f"{case.bucket.prefix}-copy")
    production = case.start(cluster_name="production", restore_point_retention_ms=HOUR_MS)
    run(production, f"topic create t {TIERED}")
    tier(production, "t", records(0, 100))
    await_point(production)
    with suspended(production):
        case.bucket.copy_new_to(copy)
    rehearsal = case.start(copy, cluster_name="drill", remote_quarantine_ms=WEEK_MS)
    run(rehearsal, f"cluster restore {copy.url} --force")
    case.check_records(rehearsal, "t", records(0, 100), "in the drill")
    await_point(rehearsal)
    rehearsal.kill()
    tier(production, "t", records(100, 200))
    time_ms = await_point(production)
    production.kill()
    case.bucket.copy_new_to(copy)

    new = case.start(copy)
    listed = run(new, "cluster restore-points")
    case.check(all(text in listed for text in ("production", "drill", socket.gethostname())), "restore-points shows the name and host of each cluster")
    for options in ("--force", f"--force --at {time_ms}"):
        error = run(new, f"cluster restore {copy.url} {options}", status=1)
        case.check(all(text in error for text in ("(production on", "(drill on", "--cluster")), f"a restore with {options} does not choose: {error.strip()}")
    run(new, f"cluster restore {copy.url} --force --cluster production")
    case.check_records(new, "t", records(0, 200), "with --cluster production")


def takeover(case: Case) -> None:
    production = case.start(cluster_name="production", remote_quarantine_ms=WEEK_MS)
    run(production, f"topic create t {TIERED}")
    tier(production, "t", records(0, 100))
    await_point(production)
    chunks = case.bucket.names("chunks/")
    staging = case.start(cluster_name="staging", remote_quarantine_ms=WEEK_MS)
    run(staging, f"cluster restore {case.bucket.url} --force")
    run(staging, "topic delete t")
    case.await_cleanup(staging)
    case.report.say(await_problem(production, "brokerctl cluster reclaim"))
    case.check("written by staging" in run(production, "cluster reclaim"), "the dry run names the other cluster")
    run(production, "cluster reclaim --execute --force")
    case.report.say(await_problem(staging, "has taken over"))
    tier(production, "t", records(100, 200))
    await_point(production)
    await_health(production)
    run(production, "cluster verify")
    case.check_chunks_kept(chunks)
    case.check_records(production, "t", records(0, 200), "after the reclaim")
