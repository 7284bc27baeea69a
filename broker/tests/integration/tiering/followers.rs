//! Tests of followers that may hold the last intact copy of records that their leader has only in the bucket.

use protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

use super::*;

const NO_UPLOAD_DELAY: &[&str] = &["remote_upload_delay_max_ms=0"];

/// Starts three brokers with topic `t` on `replicas`, the first of which is the leader.
fn start(bucket: &Bucket, settings: &[&str], replicas: &str) -> RunningCluster {
    start_brokers(3, bucket, settings, replicas)
}

fn start_brokers(count: usize, bucket: &Bucket, settings: &[&str], replicas: &str) -> RunningCluster {
    fs::create_dir(bucket.dir.path().join("available")).unwrap();
    link_chunks(bucket, "available");
    let cluster = RunningCluster::start(count, &bucket.settings(settings));
    let broker = cluster.node(3);
    run(broker, "cluster --wait 60");
    run(
        broker,
        &format!(
            "topic create t {TIERED_WITH_LOCAL_COPY} --replication-factor 1 --config min.insync.replicas=1"
        ),
    );
    run(broker, &format!("partition move t --to {replicas}"));
    run(broker, "partition elect t");
    cluster
}

/// Points the `chunks` symlink at `target`. The switch is atomic, because chunks count as lost while their
/// directory is absent.
fn link_chunks(bucket: &Bucket, target: &str) {
    let link = bucket.dir.path().join("link");
    std::os::unix::fs::symlink(target, &link).unwrap();
    fs::rename(link, bucket.dir.path().join("chunks")).unwrap();
}

/// Runs `action` while no chunk can be listed, read or written.
fn during_outage(bucket: &Bucket, action: impl FnOnce()) {
    fs::write(bucket.dir.path().join("not-a-directory"), "").unwrap();
    link_chunks(bucket, "not-a-directory");
    action();
    link_chunks(bucket, "available");
}

fn await_replicas(broker: &RunningBroker) {
    wait_until(|| partition(broker, "t")["in_sync_replicas"].as_array().is_some_and(|isr| isr.len() == 2));
}

/// Whether broker 1 has the record in this part of its data directory.
fn keeps_record(cluster: &RunningCluster, directory: &str) -> bool {
    files_in(&cluster.data_dir(1).join(directory)).iter().any(|file| position_of("record", file).is_some())
}

fn await_deletion(cluster: &RunningCluster) {
    wait_until(|| cluster.log(1).contains("deleted a reassigned replica"));
    wait_until(|| files_in(&cluster.data_dir(1).join("reassigned")).is_empty());
    assert!(!cluster.data_dir(1).join("strays").exists());
}

#[test]
fn a_follower_uploads_a_corrupt_chunk_again_when_a_leader_without_its_records_is_elected() {
    let bucket = Bucket::new();
    let cluster = start(&bucket, NO_UPLOAD_DELAY, "1");
    let broker = cluster.node(3);
    upload(broker, "t", "record\n");
    run(broker, "partition move t --to 2,1");
    corrupt("record", &bucket.chunks_with("record")[0]);
    run(broker, "partition elect t");
    wait_until(|| !bucket.chunks_with("record").is_empty());
    assert_eq!(partition(broker, "t")["local_start_offset"], 1);
    assert_eq!(run(broker, "consume t"), "record\n");
}

#[test]
fn a_follower_uploads_a_lost_chunk_again_after_its_restart() {
    // The follower's log continues, or has to restart at the leader's local start.
    for missed in ["", "missed\n"] {
        let bucket = Bucket::new();
        let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1,2");
        upload(cluster.node(3), "t", "record\n");
        cluster.terminate(2);
        run(cluster.node(3), "topic alter t --set local.retention.ms=0");
        tier(cluster.node(3), "t", "", missed);
        fs::remove_file(&bucket.chunks_with("record")[0]).unwrap();
        await_problem(cluster.node(3), "offsets 0 to 0 of t-0 cannot be read");
        cluster.restart(2);
        await_replicas(cluster.node(3));
        assert_eq!(run(cluster.node(3), "consume t"), format!("record\n{missed}"));
        run(cluster.node(3), "cluster --wait 60");
    }
}

#[test]
fn a_follower_keeps_its_part_of_a_lost_chunk_until_the_loss_is_accepted() {
    let bucket = Bucket::new();
    // Both records must be in one chunk, and a restore point in progress would end it after the first.
    let mut cluster = start(&bucket, &["restore_point_interval_ms=0"], "1,2");
    brokerctl(cluster.node(3), "produce t", "record\n");
    cluster.terminate(2);
    brokerctl(cluster.node(3), "produce t", "missed\n");
    run(cluster.node(3), "topic alter t --set local.retention.ms=0");
    tier(cluster.node(3), "t", "", "");
    fs::remove_file(&bucket.chunks_with("record")[0]).unwrap();
    cluster.restart(2);
    wait_until(|| cluster.log(2).contains("this broker may have the last copy"));
    let segment = cluster.data_dir(2).join("topics/t-0/00000000000000000000.log");
    assert!(position_of("record", &segment).is_some());
    await_problem(cluster.node(3), "offsets 0 to 1 of t-0 cannot be read");
    run(cluster.node(3), "log repair --execute");
    run(cluster.node(3), "cluster --wait 60");
    wait_until(|| !segment.exists());
}

#[test]
fn a_follower_stays_in_sync_during_an_outage_and_a_reassignment_keeps_its_unverified_records() {
    let bucket = Bucket::new();
    let cluster = start(&bucket, NO_UPLOAD_DELAY, "1");
    let broker = cluster.node(3);
    upload(broker, "t", "record\n");
    run(broker, "partition move t --to 2,1");
    run(broker, "topic alter t --set min.insync.replicas=2");
    during_outage(&bucket, || {
        run(broker, "partition elect t");
        wait_until(|| cluster.log(1).contains("keeping local records of t-0"));
        brokerctl(broker, "produce t", "next\n");
        run(broker, "topic alter t --set min.insync.replicas=1");
        run(broker, "partition move t --to 2");
        wait_until(|| keeps_record(&cluster, "reassigned"));
    });
    await_deletion(&cluster);
}

#[test]
fn a_leader_that_restarts_during_a_reassignment_still_verifies_its_chunks() {
    let bucket = Bucket::new();
    let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1");
    upload(cluster.node(3), "t", "record\n");
    corrupt("record", &bucket.chunks_with("record")[0]);
    during_outage(&bucket, || {
        run(cluster.node(3), "partition move t --to 2 --no-wait");
        let failures =
            |cluster: &RunningCluster| cluster.log(1).matches("keeping local records of t-0").count();
        wait_until(|| failures(&cluster) > 0);
        cluster.terminate(1);
        let before = failures(&cluster);
        cluster.restart(1);
        wait_until(|| failures(&cluster) > before);
    });
    wait_until(|| partition(cluster.node(3), "t")["leader"] == 2);
    assert_eq!(run(cluster.node(3), "consume t"), "record\n");
}

#[test]
fn a_follower_never_uploads_records_that_a_later_leader_has_replaced() {
    let bucket = Bucket::new();
    let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1,2");
    run(cluster.node(3), "topic alter t --set min.insync.replicas=2");
    let produce = |cluster: &RunningCluster, value: &str| {
        let record = format!("{{\"value\":\"{value}\",\"timestamp\":1}}\n");
        brokerctl(cluster.node(3), "produce t --json-input --acks 1", &record);
    };
    upload(cluster.node(3), "t", "first\n");
    // Below the minimum ISR nothing is committed, and broker 2 stays eligible.
    cluster.terminate(2);
    produce(&cluster, "wrong");
    cluster.terminate(1);
    cluster.restart(2);
    wait_until(|| partition(cluster.node(3), "t")["leader"] == 2);
    run(cluster.node(3), "topic alter t --set min.insync.replicas=1 --set local.retention.ms=0");
    produce(&cluster, "right");
    tier(cluster.node(3), "t", "", "");
    fs::remove_file(&bucket.chunks_with("right")[0]).unwrap();
    cluster.restart(1);
    await_replicas(cluster.node(3));
    assert_eq!(bucket.chunks_with("wrong"), [] as [PathBuf; 0]);
    await_problem(cluster.node(3), "offsets 1 to 1 of t-0 cannot be read");
}

#[test]
fn a_follower_keeps_records_whose_compacted_chunk_is_lost() {
    let bucket = Bucket::new();
    let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1,2");
    run(cluster.node(3), "topic alter t --set cleanup.policy=compact --set min.compaction.lag.ms=3600000");
    brokerctl(cluster.node(3), "produce t -K :", "a:erased\na:record\n");
    wait_until(|| !bucket.chunks_with("record").is_empty());
    cluster.terminate(2);
    run(cluster.node(3), "topic alter t --set min.compaction.lag.ms=0 --set local.retention.ms=0");
    wait_until(|| bucket.chunks_with("erased").is_empty());
    tier(cluster.node(3), "t", "", "");
    fs::remove_file(&bucket.chunks_with("record")[0]).unwrap();
    cluster.restart(2);
    wait_until(|| cluster.log(2).contains("this broker may have the last copy"));
    assert!(
        position_of("record", &cluster.data_dir(2).join("topics/t-0/00000000000000000000.log")).is_some()
    );
}

#[test]
fn a_follower_rejoins_the_isr_during_an_outage() {
    let bucket = Bucket::new();
    let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1");
    upload(cluster.node(3), "t", "record\n");
    run(cluster.node(3), "partition move t --to 2,1");
    run(cluster.node(3), "topic alter t --set min.insync.replicas=2");
    during_outage(&bucket, || {
        run(cluster.node(3), "partition elect t");
        cluster.terminate(1);
        cluster.restart(1);
        await_replicas(cluster.node(3));
        brokerctl(cluster.node(3), "produce t", "next\n");
    });
    assert_eq!(run(cluster.node(3), "consume t"), "record\nnext\n");
}

/// Removes broker 1 from a partition whose other replica has skipped the record.
fn remove_last_local_copy(is_damaged: bool, is_down: bool) {
    let bucket = Bucket::new();
    // The scrub's rate does not limit the verification.
    let mut cluster = start(&bucket, &[NO_UPLOAD_DELAY[0], "remote_scrub_bytes_per_second=0"], "1");
    upload(cluster.node(3), "t", "record\n");
    run(cluster.node(3), "partition move t --to 1,2");
    if is_damaged {
        corrupt("record", &bucket.chunks_with("record")[0]);
    }
    if is_down {
        cluster.kill(1);
        wait_until(|| partition(cluster.node(3), "t")["leader"] == 2);
    }
    run(cluster.node(3), "partition move t --to 2");
    if is_down {
        cluster.restart(1);
    }
    if is_damaged {
        wait_until(|| keeps_record(&cluster, "strays"));
        await_problem(cluster.node(3), "in strays/");
        await_problem(cluster.node(3), "offsets 0 to 0 of t-0 cannot be read");
    } else {
        await_deletion(&cluster);
        run(cluster.node(3), "cluster --wait 60");
    }
}

#[test]
fn a_removed_leader_is_deleted_only_if_its_chunks_are_intact() {
    remove_last_local_copy(false, false);
    remove_last_local_copy(true, false);
}

#[test]
fn a_replica_that_was_removed_while_down_is_deleted_only_if_its_chunks_are_intact() {
    remove_last_local_copy(false, true);
    remove_last_local_copy(true, true);
}

#[test]
fn a_removed_replica_waits_across_a_restart_and_is_deleted_with_its_topic() {
    let bucket = Bucket::new();
    let mut cluster = start(&bucket, NO_UPLOAD_DELAY, "1,2");
    upload(cluster.node(3), "t", "record\n");
    during_outage(&bucket, || {
        run(cluster.node(3), "partition move t --to 2");
        await_problem(cluster.node(3), "tiered storage is failing on broker 1");
        cluster.terminate(1);
        cluster.restart(1);
        await_problem(cluster.node(3), "tiered storage is failing on broker 1");
        assert!(keeps_record(&cluster, "reassigned"));
        run(cluster.node(3), "topic delete t");
        await_deletion(&cluster);
    });
}

#[test]
fn decommissioning_waits_for_the_verification_and_reports_a_last_copy() {
    let bucket = Bucket::new();
    let cluster = start_brokers(4, &bucket, NO_UPLOAD_DELAY, "1");
    let broker = cluster.node(3);
    upload(broker, "t", "record\n");
    run(broker, "partition move t --to 1,2");
    corrupt("record", &bucket.chunks_with("record")[0]);
    during_outage(&bucket, || {
        run(broker, "partition move t --to 2");
        assert!(error_of(broker, "broker decommission 1 --execute").contains("cannot verify the chunks"));
    });
    wait_until(|| keeps_record(&cluster, "strays"));
    assert!(error_of(broker, "broker decommission 1 --execute").contains("keeps 1 directory in strays/"));
    fs::remove_dir_all(cluster.data_dir(1).join("strays")).unwrap();
    assert!(run(broker, "broker decommission 1 --execute").contains("has no replicas left"));
}

#[test]
fn a_follower_never_uploads_records_that_an_unclean_leader_has_replaced() {
    let bucket = Bucket::new();
    // Neither an upload nor a restore point may carry the first record over to broker 2.
    let mut cluster = start(&bucket, &["restore_point_interval_ms=0"], "1,2");
    let produce = |cluster: &RunningCluster, value: &str| {
        let record = format!("{{\"value\":\"{value}\",\"timestamp\":1}}\n");
        brokerctl(cluster.node(3), "produce t --json-input", &record);
    };
    cluster.terminate(2);
    produce(&cluster, "wrong");
    cluster.terminate(1);
    cluster.restart(2);
    elect_uncleanly(cluster.node(3), "t", 2);
    produce(&cluster, "right");
    run(cluster.node(3), "topic alter t --set local.retention.ms=0");
    tier(cluster.node(3), "t", "", "");
    fs::remove_file(&bucket.chunks_with("right")[0]).unwrap();
    cluster.restart(1);
    wait_until(|| cluster.log(1).contains("this broker may have the last copy"));
    assert_eq!(bucket.chunks_with("wrong"), [] as [PathBuf; 0]);
}

#[test]
fn a_follower_reports_the_log_start_offset_of_the_partition() {
    let bucket = Bucket::new();
    let cluster = start(&bucket, NO_UPLOAD_DELAY, "1,2");
    let broker = cluster.node(3);
    await_replicas(broker);
    run(broker, "topic alter t --set local.retention.ms=0");
    tier(broker, "t", "", &numbers(1..=10));
    let mut operator = crate::client::Client::new(cluster.node(1));
    for start in [3, 7] {
        let partitions =
            vec![DeleteRecordsPartition { partition_index: 0, offset: start, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
        wait_until(|| {
            operator.call(&request, 1, |response| response.topics[0].partitions[0].error_code) == 0
        });
        wait_until(|| {
            let metrics = cluster.node(2).http_get("/metrics").1;
            let mut lines = metrics.lines().filter(|line| line.starts_with("kafka_log_log_logstartoffset{"));
            lines.any(|line| line.contains("topic=\"t\"") && line.ends_with(&format!(" {start}")))
        });
    }
}
