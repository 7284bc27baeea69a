"""The bucket outlives a catalog that is damaged, lost or outdated."""

import shutil
from pathlib import Path

from confluent_kafka import KafkaException, Producer

from broker import Broker, quiet
from tiering.case import HOUR_MS, Case, Controllers, data_dir
from tiering.clients import (
    KEPT,
    TIERED,
    TIMEOUT_SECONDS,
    Transactions,
    attempt,
    await_health,
    await_offset,
    await_point,
    await_problem,
    partition,
    produce,
    query,
    read,
    records,
    run,
    send,
    tier,
    transactional,
    wait_until,
)

CATALOG = "__remote_logs"


def tier_three_chunks(case: Case, broker: Broker) -> set[str]:
    await_health(broker)
    run(broker, f"topic create t {TIERED}")
    for start in (0, 100, 200):
        tier(broker, "t", records(start, start + 100))
    return case.bucket.names("chunks/")


def flip_newest_bit(broker: Broker) -> None:
    """Restarts the broker with a flipped bit in the newest record of each catalog partition."""
    broker.stop()
    for directory in data_dir(broker).glob(f"topics/{CATALOG}-*"):
        for segment in sorted(directory.glob("*.log"))[-1:]:
            content = bytearray(segment.read_bytes())
            if length := len(content.rstrip(b"\0")):
                content[length - 1] ^= 1
                segment.write_bytes(content)
    broker.start()


def check_nothing_lost(case: Case, broker: Broker, chunks: set[str]) -> None:
    tier(broker, "t", records(300, 400))
    case.await_cleanup(broker)
    case.check_chunks_kept(chunks)
    case.check_records(broker, "t", records(0, 400), "after a cleanup")


def flipped_bit(case: Case) -> None:
    broker = case.start()
    chunks = tier_three_chunks(case, broker)
    flip_newest_bit(broker)
    run(broker, f"log verify {CATALOG}", status=1)
    case.report.say(await_problem(broker, "log repair"))
    run(broker, "log repair --execute")
    check_nothing_lost(case, broker, chunks)


def flipped_bit_in_one_replica(case: Case) -> None:
    cluster = case.cluster(3, default_replication_factor=3)
    cluster.start()
    broker = cluster.brokers[1]
    chunks = tier_three_chunks(case, broker)
    damaged = cluster.brokers[partition(broker, "t")["leader"]]
    flip_newest_bit(damaged)
    # The other replicas repair the damage once it is found.
    wait_until("the damaged replica is repaired",
               lambda: attempt(broker, f"log verify {CATALOG}").returncode == 0 and "segment repaired" in Path(damaged.log_path).read_text())
    run(broker, "log repair --execute")
    check_nothing_lost(case, broker, chunks)


def outdated_replica(case: Case) -> None:
    cluster = case.cluster(3)
    cluster.start()
    outdated, current, broker = cluster.brokers.values()
    await_health(broker)
    run(broker, f"topic create t {TIERED} --replication-factor 1 --config min.insync.replicas=1")
    run(broker, "partition move t --to 2")
    run(broker, "partition move t --to 2,3")
    tier(broker, "t", records(0, 100))
    # Two replicas, so that the quorum keeps a majority while the catalog is offline. Without the cordon it would grow back.
    run(broker, "config set broker 3 cordoned.log.dirs=*")
    run(broker, f"config set topic {CATALOG} min.insync.replicas=1")
    run(broker, f"partition move {CATALOG} --to 2,1")
    outdated.stop()
    for start in (100, 200):
        tier(broker, "t", records(start, start + 100))
    wait_until("the follower has deleted its copy too", lambda: (data_dir(broker) / "topics/t-0" / f"{300:020}.log").exists())
    chunks = case.bucket.names("chunks/")
    current.kill()
    outdated.start()
    # Metadata responses drop a dead leader before the controller has fenced it, and until then no election is needed.
    wait_until("the catalog is offline", lambda: broker.metric("kafka_controller_offline_partitions_count") > 0)
    run(broker, f"partition elect {CATALOG} --unclean")
    wait_until("the outdated replica leads", lambda: partition(broker, CATALOG).get("leader") == 1)
    case.check_records(broker, "t", records(0, 300), "after the election")
    current.start()
    run(broker, "config set broker 3 cordoned.log.dirs=")
    check_nothing_lost(case, broker, chunks)


def one_of_two_disks(case: Case) -> None:
    broker = case.broker(case.bucket.arguments(shards=2))
    disk = Path(broker.folder, "second")
    disk.mkdir()
    broker.command += ["--set", f"extra_data_dirs={disk}"]
    broker.start()
    topics = [f"t{number}" for number in range(16)]
    producer = quiet(Producer, {"bootstrap.servers": broker.bootstrap})
    for topic in topics:
        run(broker, f"topic create {topic} {TIERED}")
    producer.list_topics(timeout=TIMEOUT_SECONDS)
    for topic in topics:
        send(producer, topic, records(0, 100))
    for topic in topics:
        await_offset(broker, topic, "local_start_offset")
    chunks = case.bucket.names("chunks/")
    broker.stop()
    lost = [path.name for path in disk.glob("topics/*")]
    case.check(0 < sum(f"{topic}-0" in lost for topic in topics) < len(topics) and any(CATALOG in name for name in lost),
               "the failed disk has some of the topics, and partitions of the catalog")
    shutil.rmtree(disk)
    disk.mkdir()
    broker.start()
    case.report.say(await_problem(broker, "is unhealthy"))
    broker.stop()
    run(broker, f"disk replace {data_dir(broker)} {disk} --execute")
    broker.start()
    run(broker, f"partition elect --unclean {CATALOG} {' '.join(topics)}")
    case.await_cleanup(broker)
    case.check_chunks_kept(chunks)
    for topic in topics:
        case.check_records(broker, topic, records(0, 100), "after the disk is replaced")


def recovered_quorum(case: Case) -> None:
    cluster = case.cluster(3, Controllers, remote_quarantine_ms=HOUR_MS)
    for controller in cluster.brokers.values():
        controller.start_unanswered()
    cluster.join(4)
    first, second, survivor, broker = cluster.brokers.values()
    run(broker, f"topic create early {TIERED}")
    tier(broker, "early", records(0, 100))
    await_point(broker)
    wait_until("all voters have the first topic", lambda: all(member["lag"] == 0 for member in query(broker, "cluster")["quorum"]["members"]))
    survivor.kill()
    await_point(broker)
    run(broker, f"topic create late {TIERED}")
    tier(broker, "late", records(100, 200))
    await_point(broker)
    chunks = case.bucket.names("chunks/")
    for node in (broker, first, second):
        node.kill()
    run(survivor, f"quorum recover {data_dir(survivor)} --execute")
    survivor.start_unanswered()
    broker.start()
    case.report.say(await_problem(broker, "cluster reclaim"))
    case.check("unknown here: late" in run(broker, "cluster reclaim --execute --force"), "the reclaim names the topic that the quorum lacks")
    await_point(broker)
    wait_until("the unknown topic is listed", lambda: query(broker, "cluster quarantine"))
    case.check(all(entry["deleted_after_ms"] is None for entry in query(broker, "cluster quarantine")), "its chunks are listed, and never expire")
    case.check_chunks_kept(chunks)
    run(broker, "topic restore late")
    case.check_records(broker, "early", records(0, 100), "after the recovery")
    case.check_records(broker, "late", records(100, 200), "after topic restore")


def sole_replica(case: Case) -> None:
    cluster = case.cluster(1)
    cluster.start()
    broker = cluster.brokers[1]
    run(broker, f"topic create t {KEPT} --config local.retention.ms=0")
    tier(broker, "t", records(0, 100))
    run(broker, "topic alter t --unset local.retention.ms")
    # The transaction coordinator is created now, on the node that survives.
    transactional(broker, "first")
    cluster.join(2)
    run(broker, "partition move t --to 2")
    transactions = Transactions(broker, "t")
    await_point(broker)
    case.check(all(case.bucket.containing("packs/", value) and not case.bucket.containing("chunks/", value) for value in transactions.all[::5]),
               "the transactions are only in packs")
    cluster.brokers[2].kill()
    shutil.rmtree(data_dir(cluster.brokers[2]))
    cluster.brokers[2].start()

    def is_elected() -> bool:
        attempt(broker, "partition elect t --unclean")
        return partition(broker, "t").get("leader") == 2

    wait_until("the empty replica leads", is_elected)
    await_health(broker)
    produce(broker, "t", ["new"])
    case.check_records(broker, "t", [*records(0, 100), *transactions.all, "new"], "read_uncommitted", isolation="read_uncommitted")
    case.check_records(broker, "t", [*records(0, 100), *transactions.committed, "new"], "read_committed")
    try:
        transactions.open_producer.commit_transaction(TIMEOUT_SECONDS)
    except KafkaException as error:
        case.check(not error.args[0].retriable(), f"the producer of the aborted transaction cannot commit it: {error.args[0].name()}")
    else:
        produce(broker, "t", ["last"])
        visible = set(transactions.open) & set(read(broker, "t").values())
        case.check(len(visible) == len(transactions.open), f"the open transaction's commit is acknowledged, and {len(visible)} of its {len(transactions.open)} records are visible")
