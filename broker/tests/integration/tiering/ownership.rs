//! Tests that only the bucket's current owner deletes objects, despite disk snapshots, restore drills and
//! takeovers.

use super::*;

const ONE_WEEK_QUARANTINE: &str = "remote_quarantine_ms=604800000";

/// Kills the broker, copies its data directory and restarts it. Returns the broker and the copy.
fn snapshot(broker: RunningBroker, flags: &[&str]) -> (RunningBroker, tempfile::TempDir) {
    let (dir, copy) = (broker.kill(), tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    copy_new(&dir.path().join("data"), &copy.path().join("data"));
    (RunningBroker::start_in(dir, flags), copy)
}

#[test]
fn a_snapshot_that_is_started_by_mistake_deletes_nothing() {
    for points in ["restore_point_interval_ms=200", "restore_point_interval_ms=0"] {
        let bucket = Bucket::new();
        let flags = bucket.flags(&[points]);
        let broker = RunningBroker::start(&flags);
        run(&broker, &format!("topic create t {TIERED}"));
        tier(&broker, "t", "", &numbers(1..=10));
        wait_until(|| !bucket.objects("leases").is_empty());
        let (production, copy) = snapshot(broker, &flags);
        tier(&production, "t", "", &numbers(11..=20));
        bucket.await_cleanup(&production);

        let stale_copy = RunningBroker::start_in(copy, &flags);
        await_problem(&stale_copy, "the bucket is newer than this cluster's disks");
        run(&stale_copy, "topic delete t");
        bucket.await_cleanup(&production);
        bucket.await_cleanup(&production);
        run(&production, "cluster --check");
        assert_eq!(run(&production, "consume t"), numbers(1..=20));
    }
}

#[test]
fn an_unknown_lease_fails_the_probe_while_the_controller_does_not_respond() {
    let bucket = Bucket::new();
    let mut cluster = RunningCluster::start(3, &bucket.settings(&[]));
    run(cluster.node(3), "cluster --wait 60");
    run(cluster.node(3), &format!("topic create t {TIERED}"));
    wait_until(|| !bucket.objects("leases").is_empty());
    cluster.kill(1);
    cluster.kill(2);
    let lease = bucket.objects("leases").remove(0);
    let (owner, _) = lease.to_str().unwrap().rsplit_once('-').unwrap();
    fs::write(format!("{owner}-7fffffffffffffff"), "1\n").unwrap();
    wait_until(|| {
        cluster.log(3).contains("this broker does not know it, and the controller does not respond")
    });
}

#[test]
fn a_cluster_on_restored_disks_reclaims_the_backup_and_can_restore_later_records() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&[ONE_WEEK_QUARANTINE]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "early\n");
    await_point(&broker, true);
    assert!(error_of(&broker, "cluster reclaim").contains("is the current owner"));
    let (broker, copy) = snapshot(broker, &flags);
    tier(&broker, "t", "", "late\n");
    await_point(&broker, true);
    drop(broker);

    let broker = RunningBroker::start_in(copy, &flags);
    await_problem(&broker, "brokerctl cluster reclaim");
    let earlier_cluster_id =
        json(&broker, "cluster reclaim")["other"]["cluster"]["id"].as_str().unwrap().to_owned();
    run(&broker, "cluster reclaim --execute --force");
    await_point(&broker, true);
    run(&broker, "cluster --wait 60");
    run(&broker, &format!("topic restore t --cluster {earlier_cluster_id} --as later"));
    assert_eq!(run(&broker, "consume later"), "early\nlate\n");
}

#[test]
fn a_restore_does_not_choose_between_a_drill_and_production() {
    let (bucket, copy) = (Bucket::new(), Bucket::new());
    let retention = "restore_point_retention_ms=3600000";
    let production = RunningBroker::start(&bucket.flags(&["cluster_name=production", retention]));
    run(&production, &format!("topic create t {TIERED}"));
    tier(&production, "t", "", "1\n");
    await_point(&production, true);
    production.suspend();
    copy_new(bucket.dir.path(), copy.dir.path());
    production.resume();
    let drill = RunningBroker::start(&copy.flags(&["cluster_name=drill", ONE_WEEK_QUARANTINE]));
    copy.restore(&drill, "--force").unwrap();
    await_point(&drill, true);
    drop(drill);
    tier(&production, "t", "", "2\n");
    let time_ms = await_point(&production, true);
    drop(production);
    copy_new(bucket.dir.path(), copy.dir.path());

    let new = RunningBroker::start(&copy.flags(&[]));
    let listed = run(&new, "cluster restore-points");
    assert!(
        ["production", "drill", &broker_config::host_name()].iter().all(|text| listed.contains(text)),
        "{listed}"
    );
    for options in ["--force".to_owned(), format!("--force --at {time_ms}")] {
        let error = copy.restore(&new, &options).unwrap_err();
        assert!(
            ["(production on", "(drill on", "--cluster"].iter().all(|text| error.contains(text)),
            "{error}"
        );
    }
    assert!(copy.restore(&new, "--force --cluster production").unwrap().contains("written by production"));
    assert_eq!(run(&new, "consume t"), "1\n2\n");
}

#[test]
fn a_forced_takeover_can_be_reversed_although_the_other_cluster_has_deleted_the_topic() {
    let bucket = Bucket::new();
    let production = RunningBroker::start(&bucket.flags(&[ONE_WEEK_QUARANTINE]));
    run(&production, &format!("topic create t {TIERED}"));
    tier(&production, "t", "", &numbers(1..=10));
    await_point(&production, true);
    let staging = RunningBroker::start(&bucket.flags(&[ONE_WEEK_QUARANTINE, "cluster_name=staging"]));
    // A running cluster would expire the point during the restore, because the tests keep points so briefly.
    production.suspend();
    bucket.restore(&staging, "--force").unwrap();
    production.resume();
    run(&staging, "topic delete t");
    bucket.await_cleanup(&staging);
    await_problem(&production, "brokerctl cluster reclaim");
    assert!(run(&production, "cluster reclaim").contains("written by staging"));
    run(&production, "cluster reclaim --execute --force");
    await_problem(&staging, "has taken over");
    tier(&production, "t", "", &numbers(11..=20));
    await_point(&production, true);
    run(&production, "cluster --wait 60");
    run(&production, "cluster verify");
    assert_eq!(run(&production, "consume t"), numbers(1..=20));
}

#[test]
fn an_unlisted_chunk_is_quarantined_and_deleted_only_if_its_offsets_are_elsewhere() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&[ONE_WEEK_QUARANTINE]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "first\n");
    await_point(&broker, true);
    let (broker, copy) = snapshot(broker, &flags);
    tier(&broker, "t", "", "forgotten\n");
    await_point(&broker, true);
    drop(broker);
    let broker = RunningBroker::start_in(copy, &flags);
    wait_until(|| try_brokerctl(&broker, "cluster reclaim --execute --force", "").is_ok());
    // The writer of the unlisted chunk is fenced only after a restart.
    let broker = RunningBroker::start_in(broker.kill(), &flags);
    wait_until(|| json(&broker, "cluster quarantine")[0]["partition"] == "t-0");
    let listed = json(&broker, "cluster quarantine")[0].take();
    assert!(bucket.chunks_with("forgotten")[0].ends_with(listed["name"].as_str().unwrap()));
    assert_eq!(
        listed["deleted_after_ms"].as_i64().unwrap() - listed["since_ms"].as_i64().unwrap(),
        604_800_000
    );

    let broker = RunningBroker::start_in(broker.kill(), &bucket.flags(&[]));
    bucket.await_cleanup(&broker);
    bucket.await_cleanup(&broker);
    let mut chunks = bucket.chunks_with("forgotten");
    assert_eq!(chunks.len(), 1, "a chunk past the manifest's end is kept");
    let chunk = chunks.remove(0);
    let intact = std::fs::read(&chunk).unwrap();
    corrupt("forgotten", &chunk);
    tier(&broker, "t", "", "second\n");
    bucket.await_cleanup(&broker);
    bucket.await_cleanup(&broker);
    assert!(chunk.exists(), "a corrupt chunk may hold any offsets");
    replace_object(&chunk, &intact);
    wait_until(|| bucket.chunks_with("forgotten").is_empty() && bucket.objects("quarantine").is_empty());
    assert_eq!(run(&broker, "consume t"), "first\nsecond\n");
}

#[test]
fn a_chunk_of_an_abandoned_history_does_not_replace_a_lost_chunk_after_a_reclaim() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&[ONE_WEEK_QUARANTINE]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "early\n");
    await_point(&broker, true);
    let (broker, copy) = snapshot(broker, &flags);
    tier(&broker, "t", "", "theirs\n");
    await_point(&broker, true);
    drop(broker);
    let broker = RunningBroker::start_in(copy, &flags);
    await_problem(&broker, "brokerctl cluster reclaim");
    run(&broker, "cluster reclaim --execute --force");
    tier(&broker, "t", "", "actual\n");
    fs::remove_file(&bucket.chunks_with("actual")[0]).unwrap();
    await_problem(&broker, "offsets 1 to 1 of t-0 cannot be read");
    assert!(run(&broker, "log rebuild t").contains("choose it with --generation"));
    assert!(error_of(&broker, "--timeout 1 consume t").contains("KAFKA_STORAGE_ERROR"));
}
