//! Tests of a standby that loses or misses records which its source has.

use super::accidents::await_unhealthy;
use super::commands::{assert_has, mirrored_pair};
use super::compaction::expire_key;
use super::sync::await_pass;
use super::*;
use crate::harness::brokerctl::{numbers, replicas};
use crate::harness::cluster::RunningCluster;
use crate::tiering::{Bucket, await_tiered, corrupt, partition};

/// A source, and a target whose copy of the record `precious` is known to be corrupt.
fn pair_with_damaged_copy() -> (Site, Site) {
    let (source, mut target) = mirrored_pair();
    brokerctl(&source, "produce t", "precious\n");
    // A failback compares only the end of the logs.
    brokerctl(&source, "produce t", &numbers(5..=600));
    await_copied(&target, &source, "t");
    assert_eq!(target.broker.take().expect("running").terminate(), Some(0));
    corrupt("precious", &target.data_dir().join("topics/t-0/00000000000000000000.log"));
    target.restart();
    error_of(&target, "log verify t");
    (source, target)
}

fn give_up_records(broker: &RunningBroker) {
    wait_until(|| try_brokerctl(broker, "log repair t --execute", "").is_ok());
}

#[test]
fn a_promotion_waits_until_a_damaged_copy_is_repaired_and_copied_again() {
    let (source, target) = pair_with_damaged_copy();
    run(&target, "mirror promote dr --no-wait");
    assert_has(&await_problem(&target, "notice"), &["a copy is damaged", "'brokerctl log repair'"]);
    give_up_records(&target);
    assert_has(&await_unhealthy(&target, "trimmed"), &["'brokerctl mirror resync dr'"]);
    assert!(!is_read_only(&source, "t"));
    run(&target, "mirror resync dr --no-wait");
    await_state(&target, "stopped");
    assert_eq!(run(&target, "consume t"), format!("{}precious\n{}probe\n", numbers(1..=3), numbers(5..=600)));
}

#[test]
fn records_that_a_repair_gives_up_during_a_drill_prevent_a_promotion() {
    let (_source, target) = pair_with_damaged_copy();
    run(&target, "mirror failover dr --keep-source --wait 45");
    give_up_records(&target);
    run(&target, "mirror failback dr --wait 45");
    await_unhealthy(&target, "trimmed");
    assert_has(&error_of(&target, "mirror promote dr"), &["would lose records of t"]);
}

#[test]
fn a_cluster_that_has_taken_over_points_to_the_source_for_the_records_that_it_gives_up() {
    let (_source, target) = pair_with_damaged_copy();
    run(&target, "mirror failover dr --wait 45");
    give_up_records(&target);
    assert_has(&await_problem(&target, "notice"), &["offsets 3 and 3", "former source may still have them"]);
}

#[test]
fn a_copy_is_not_rebuilt_from_the_chunks_of_a_drill() {
    let bucket = Bucket::new();
    let settings = bucket.settings(&["remote_upload_delay_max_ms=0", "remote_delete_delay_ms=3600000"]);
    let (source, target) = (Site::start(&[]), Site::start(&settings));
    run(&source, "topic create t");
    brokerctl(&source, "produce t", "common\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    run(&target, "mirror failover dr --keep-source --wait 45");
    run(&target, "topic alter t --set remote.storage.enable=true --set local.retention.ms=0");
    await_tiered(&target, "t");
    brokerctl(&target, "produce t", "drill\n");
    await_tiered(&target, "t");
    let drilled = bucket.chunks_with("drill").pop().expect("uploaded");
    let generation = drilled.parent().and_then(Path::file_name).expect("a directory").display();
    run(&target, "mirror failback dr --wait 45");
    brokerctl(&source, "produce t", "genuine\n");
    await_copied(&target, &source, "t");
    await_tiered(&target, "t");
    bucket.chunks_with("genuine").iter().for_each(|chunk| fs::remove_file(chunk).expect("removed"));
    error_of(&target, "log verify t");

    let rebuild = format!("log rebuild t --generation {generation} --execute");
    assert_has(&error_of(&target, &rebuild), &["still missing"]);
    run(&target, "log repair t --execute");
    await_unhealthy(&target, "trimmed");
    run(&target, "mirror resync dr --wait 45");
    wait_until(|| try_brokerctl(&target, "consume t", "").is_ok_and(|text| text == "common\ngenuine\n"));
}

#[test]
fn a_consistent_failover_does_not_accept_a_log_that_ends_before_its_cut() {
    let mut source = Site::start(&[]);
    let mut target = RunningCluster::start(3, &["offsets_topic_num_partitions=2", "low_space_bytes=1MiB"]);
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(1..=3));
    create(target.node(1), &source, "");
    await_copied(target.node(1), &source, "t");
    run(target.node(1), "partition move t --to 3,2");
    wait_until(|| replicas(target.node(1), "t") == (vec![vec![3, 2]], true));
    assert_eq!(target.terminate(2), Some(0));
    let produce_ms = now_ms();
    brokerctl(&source, "produce t", &numbers(4..=6));
    await_copied(target.node(1), &source, "t");
    await_cut(target.node(1), produce_ms);
    source.kill();
    assert_eq!(target.terminate(3), Some(0));
    target.restart(2);

    wait_until(|| try_brokerctl(target.node(1), "mirror failover dr --consistent --no-wait", "").is_ok());
    wait_until(|| try_brokerctl(target.node(1), "partition elect t --unclean", "").is_ok());
    assert_has(&await_problem(target.node(1), "diverged"), &["from offset 3 on", "without --consistent"]);
    run(target.node(1), "mirror failover dr --wait 45");
    assert_eq!(run(target.node(1), "consume t"), numbers(1..=3));
}

#[test]
fn a_missed_tombstone_is_noticed_if_its_retention_was_lowered_during_an_outage() {
    let (source, mut target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    run(&source, "topic create t --config cleanup.policy=compact --config max.compaction.lag.ms=1");
    brokerctl(&source, "produce t -K :", "gone:secret\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    target.kill();
    run(&source, "topic alter t --set delete.retention.ms=6000");
    expire_key(&source);
    target.restart();
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones", "raise that in the source"]);
    run(&target, "mirror resync dr --wait 45");
    await_copied(&target, &source, "t");
    assert!(!run(&target, "consume t").contains("secret"));
}

/// The copy has no cleanup policy until it is confirmed, and must be verified as a compacted log meanwhile.
#[test]
fn a_source_that_stops_compacting_during_an_outage_is_verified_as_compacted() {
    let (source, target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    for (topic, retention_ms, last) in [("t", 6000, "stay:0"), ("u", 3_600_000, "hot:0")] {
        let configs = "--config cleanup.policy=compact --config max.compaction.lag.ms=1";
        run(&source, &format!("topic create {topic} {configs} --config delete.retention.ms={retention_ms}"));
        brokerctl(&source, &format!("produce {topic} -K :"), "gone:secret\n");
        brokerctl(&source, &format!("produce {topic} -K :"), &format!("{last}\n"));
    }
    create(&target, &source, "");
    ["t", "u"].iter().for_each(|topic| await_copied(&target, &source, topic));
    run(&target, "mirror pause dr");
    brokerctl(&source, "produce t --json-input", "{\"key\":\"gone\",\"value\":null}\n");
    wait_until(|| {
        ["t", "u"]
            .iter()
            .for_each(|topic| drop(brokerctl(&source, &format!("produce {topic} -K :"), "hot:1\n")));
        !run(&source, "consume t --json").contains("gone")
    });
    ["t", "u"]
        .iter()
        .for_each(|topic| drop(run(&source, &format!("topic alter {topic} --set cleanup.policy=delete"))));
    brokerctl(&source, "produce u -K :", "hot:last\n");

    run(&target, "mirror resume dr");
    wait_until(|| run(&target, "consume u").ends_with("last\n"));
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);
    assert_has(&await_problem(&target, "notice"), &["cleanup.policy of t waits"]);
    assert_has(&run(&target, "mirror failover dr --wait 45"), &["cleanup.policy is empty"]);
}

#[test]
fn a_lagging_copy_notices_a_missed_tombstone_after_the_source_has_stopped_compacting() {
    let (source, target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    let configs = "--config max.compaction.lag.ms=1 --config delete.retention.ms=6000";
    run(&source, &format!("topic create t --config cleanup.policy=compact,delete {configs}"));
    brokerctl(&source, "produce t -K :", "gone:secret\n");
    create(&target, &source, "--max-rate 5000");
    await_copied(&target, &source, "t");
    for key in 0..40 {
        brokerctl(&source, "produce t -K :", &format!("{key}:{}\n", "v".repeat(50_000)));
    }
    expire_key(&source);
    run(&source, "topic alter t --set cleanup.policy=delete");
    assert_has(&await_problem(&target, "notice"), &["cleanup.policy of t waits"]);
    run(&target, "mirror update dr --max-rate 0");
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);
}

#[test]
fn a_promotion_applies_a_policy_that_was_withheld_from_a_lagging_copy() {
    let (source, target) = Site::pair();
    run(&source, "topic create t --config cleanup.policy=compact");
    create(&target, &source, "--max-rate 5000");
    await_copied(&target, &source, "t");
    for key in 0..40 {
        brokerctl(&source, "produce t -K :", &format!("{key}:{}\n", "v".repeat(50_000)));
    }
    // The copy must lag by a few seconds, which it does by the second pass.
    await_pass(&target, &source, "first");
    run(&source, "topic alter t --set cleanup.policy=delete");
    assert_has(&await_problem(&target, "notice"), &["cleanup.policy of t waits"]);
    run(&target, "mirror update dr --max-rate 0");
    run(&target, "mirror promote dr --wait 45");
    assert_has(&run(&target, "topic describe t"), &["cleanup.policy = delete"]);
}

#[test]
fn a_source_that_starts_compacting_during_an_outage_has_not_diverged() {
    let (source, mut target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    run(&source, "topic create t");
    brokerctl(&source, "produce t -K :", "hot:superseded\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    target.kill();
    run(&source, "topic alter t --set cleanup.policy=compact --set max.compaction.lag.ms=1");
    wait_until(|| {
        brokerctl(&source, "produce t -K :", "hot:latest\n");
        !run(&source, "consume t").contains("superseded")
    });
    target.restart();
    await_copied(&target, &source, "t");
}

#[test]
fn the_first_copy_continues_in_a_new_epoch_of_the_same_leader() {
    let (source, leader, target) = start_first_copy(2 * 86_400_000);
    let epoch = || partition(source.node(leader), "t")["leader_epoch"].as_i64();
    let before = epoch();
    run(source.node(leader), &format!("partition move t --to {leader},{}", leader % 3 + 1));
    wait_until(|| epoch() > before);
    run(&target, "mirror update dr --max-rate 0");
    await_copied(&target, source.node(leader), "t");
}

/// Starts a throttled first copy of the compacted topic `t`, which the mirror has seen empty and whose records have
/// this age. Returns the source, its leader and the target.
fn start_first_copy(age_ms: i64) -> (RunningCluster, usize, Site) {
    let settings = ["offsets_topic_num_partitions=2", "low_space_bytes=1MiB", "log_cleaner_backoff_ms=50"];
    let (source, target) = (RunningCluster::start(3, &settings), Site::start(&[]));
    let configs = "--config cleanup.policy=compact --config max.compaction.lag.ms=1";
    run(source.node(1), &format!("topic create t --replication-factor 3 {configs}"));
    wait_until(|| partition(source.node(1), "t")["leader"].is_u64());
    let leader = partition(source.node(1), "t")["leader"].as_u64().expect("an id") as usize;
    create(&target, source.node(leader % 3 + 1), "--max-rate 20000");
    await_copied(&target, source.node(leader % 3 + 1), "t");
    run(&target, "mirror pause dr");
    let record = |key: &str, value: &str| {
        format!("{}\n", serde_json::json!({"key": key, "value": value, "timestamp": now_ms() - age_ms}))
    };
    for key in 0..40 {
        let records = record("hot", "superseded") + &record(&key.to_string(), &"v".repeat(50_000));
        brokerctl(source.node(1), "produce t --json-input", &records);
    }
    brokerctl(source.node(1), "produce t --json-input", &record("hot", "latest"));
    wait_until(|| !run(source.node(1), "consume t").contains("superseded"));
    run(&target, "mirror resume dr");
    await_mirror(&target, |mirror| mirror["topics"][0]["partitions"][0]["end_offset"].as_i64() > Some(0));
    (source, leader, target)
}

/// Stops the source's leader during a first copy, and returns another node.
fn interrupt_first_copy(age_ms: i64) -> (RunningCluster, usize, Site) {
    let (mut source, leader, target) = start_first_copy(age_ms);
    assert_eq!(source.terminate(leader), Some(0));
    (source, leader % 3 + 1, target)
}

/// Replicas compact independently, so the new leader may lack the tombstone of a value that the old one had.
#[test]
fn the_first_copy_of_a_compacted_log_does_not_continue_from_another_replica() {
    // More than half of the default retention of tombstones.
    let (source, node, target) = interrupt_first_copy(18 * 3_600_000);
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);
    run(&target, "mirror update dr --max-rate 0");
    run(&target, "mirror resync dr --wait 45");
    await_copied(&target, source.node(node), "t");
}

#[test]
fn the_first_copy_continues_from_another_replica_if_no_tombstone_can_have_expired() {
    let (source, node, target) = interrupt_first_copy(0);
    run(&target, "mirror update dr --max-rate 0");
    await_copied(&target, source.node(node), "t");
}
