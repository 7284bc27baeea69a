//! Tests of a standby that loses or misses records which its source has.

use super::accidents::await_unhealthy;
use super::commands::{assert_has, mirrored_pair};
use super::*;
use crate::harness::brokerctl::{numbers, replicas};
use crate::harness::cluster::RunningCluster;
use crate::tiering::{corrupt, partition};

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
    brokerctl(&source, "produce t --json-input", "{\"key\":\"gone\",\"value\":null}\n");
    wait_until(|| {
        brokerctl(&source, "produce t -K :", "other:1\n");
        !run(&source, "consume t --json").contains("gone")
    });
    target.restart();
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones", "raise that in the source"]);
    run(&target, "mirror resync dr --wait 45");
    await_copied(&target, &source, "t");
    assert!(!run(&target, "consume t").contains("secret"));
}

/// Replicas compact independently, so the new leader may lack the tombstone of a value that the old one had.
#[test]
fn the_first_copy_of_a_compacted_log_does_not_continue_from_another_replica() {
    let settings = ["offsets_topic_num_partitions=2", "low_space_bytes=1MiB", "log_cleaner_backoff_ms=50"];
    let (mut source, target) = (RunningCluster::start(3, &settings), Site::start(&[]));
    let configs = "--config cleanup.policy=compact --config max.compaction.lag.ms=1";
    run(source.node(1), &format!("topic create t --replication-factor 3 {configs}"));
    for key in 0..40 {
        brokerctl(
            source.node(1),
            "produce t -K :",
            &format!("hot:superseded\n{key}:{}\n", "v".repeat(50_000)),
        );
    }
    brokerctl(source.node(1), "produce t -K :", "hot:latest\n");
    wait_until(|| !run(source.node(1), "consume t").contains("superseded"));
    let leader = partition(source.node(1), "t")["leader"].as_u64().expect("an id") as usize;
    create(&target, source.node(leader % 3 + 1), "--max-rate 20000");
    await_mirror(&target, |mirror| mirror["topics"][0]["partitions"][0]["end_offset"].as_i64() > Some(0));

    assert_eq!(source.terminate(leader), Some(0));
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);
    run(&target, "mirror update dr --max-rate 0");
    run(&target, "mirror resync dr --wait 45");
    await_copied(&target, source.node(leader % 3 + 1), "t");
}
