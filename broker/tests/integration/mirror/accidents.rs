//! Tests of operators' mistakes and disasters. In each, no record is lost, and the health check or the command
//! reports the problem.

use super::commands::{assert_has, mirrored_pair};
use super::sync::await_pass;
use super::*;
use crate::harness::brokerctl::{json, numbers};
use crate::tiering::Bucket;

/// Waits for a problem of the mirror, and asserts that it fails the health check.
#[track_caller]
pub(super) fn await_unhealthy(broker: &RunningBroker, kind: &str) -> String {
    let mut message = String::new();
    // The message may still gain details.
    wait_until(|| {
        message = await_problem(broker, kind);
        error_of(broker, "cluster --check").contains(&message)
    });
    message
}

/// Waits for a complete restore point that has all earlier records.
fn await_restore_point(broker: &RunningBroker) {
    let since_ms = now_ms();
    wait_until(|| {
        let points = json(broker, "cluster restore-points");
        let is_later =
            |point: &Value| point["complete"] == true && point["time_ms"].as_i64() > Some(since_ms + 1000);
        points.as_array().expect("a list").iter().any(is_later)
    });
}

#[test]
fn a_source_that_returns_after_a_failover_is_fenced_and_fails_back_without_losing_its_records() {
    let (mut east, mut west) = mirrored_pair();
    west.kill();
    brokerctl(&east, "produce t", "only in the east\n");
    east.kill();
    west.restart();
    assert_has(&run(&west, "mirror failover dr --no-wait"), &["dr: failover started"]);
    await_state(&west, "stopped");
    brokerctl(&west, "produce t", &numbers(4..=5));

    east.restart();
    await_state(&east, "fenced");
    assert!(is_read_only(&east, "t"));
    assert_has(&run(&east, "mirror describe dr"), &["has taken over", "'brokerctl mirror failback dr'"]);
    let report = run(&east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
    assert_has(&report, &["dr: failed back", "are kept in t.diverged"]);
    assert_eq!(run(&east, "consume t.diverged"), "only in the east\n");
    run(&east, "mirror promote dr --wait 45");
    brokerctl(&east, "produce t", "6\n");
    assert_eq!(run(&east, "consume t"), numbers(1..=6));
    assert!(is_read_only(&west, "t"));
}

#[test]
fn two_writable_clusters_fail_the_health_check_until_one_fails_back() {
    let (east, west) = mirrored_pair();
    run(&west, "mirror failover dr --keep-source --wait 45");
    brokerctl(&east, "produce t", "east\n");
    brokerctl(&west, "produce t", "west\n");
    await_unhealthy(&west, "both_writable");
    run(&west, "cluster --wait 45");

    let failback = format!("mirror failback dr --from {} --wait 45", west.kafka);
    assert_has(&error_of(&east, &failback), &["as in a drill", "'brokerctl mirror failover dr' there"]);
    run(&west, "mirror failover dr");
    assert_has(&await_unhealthy(&east, "not_writable"), &["'brokerctl mirror failback dr"]);
    run(&east, &failback);
    await_copied(&east, &west, "t");
    assert_eq!(run(&east, "consume t"), numbers(1..=3) + "west\n");
    assert_eq!(run(&east, "consume t.diverged"), "east\n");
    await_mirror(&west, |mirror| mirror["problems"] == serde_json::json!([]));
    run(&west, "cluster --check");
}

/// A source that has lost the record `lost`, and a target that has copied it and is down.
fn pair_with_lost_record() -> (Site, Site) {
    let (mut source, mut target) = mirrored_pair();
    source.snapshot();
    brokerctl(&source, "produce t", "lost\n");
    await_copied(&target, &source, "t");
    target.kill();
    source.roll_back();
    (source, target)
}

#[test]
fn records_that_the_source_has_lost_are_kept_and_saved_by_a_resync() {
    let (source, mut target) = pair_with_lost_record();
    brokerctl(&source, "produce t", &numbers(4..=5));
    target.restart();
    assert_has(&await_unhealthy(&target, "diverged"), &["resync"]);
    assert_eq!(run(&target, "consume t"), numbers(1..=3) + "lost\n");
    assert_has(
        &run(&target, "mirror resync dr --topic t --wait 45"),
        &["dr: resynced", "are kept in t.diverged"],
    );
    await_copied(&target, &source, "t");
    assert_eq!(run(&target, "consume t"), numbers(1..=5));
    assert_eq!(run(&target, "consume t.diverged"), "lost\n");
    await_mirror(&target, |_| try_brokerctl(&target, "cluster --check", "").is_ok());
}

#[test]
fn a_diverged_copy_is_not_compacted_by_the_config_of_a_restored_source() {
    let (mut source, target) = Site::pair();
    run(&source, "topic create t --config cleanup.policy=compact");
    source.snapshot();
    run(&source, "topic alter t --set cleanup.policy=delete");
    brokerctl(&source, "produce t --key k", &numbers(1..=3));
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    source.roll_back();
    await_unhealthy(&target, "diverged");
    // A pass changes configs after it has created topics.
    ["first", "second"].iter().for_each(|topic| await_pass(&target, &source, topic));
    let is_compacted = || run(&target, "topic describe t").contains("compact");
    assert!(!is_compacted());

    run(&target, "mirror resync dr --wait 45");
    assert_eq!(run(&target, "consume t.diverged"), numbers(1..=3));
    wait_until(is_compacted);
}

#[test]
fn a_replaced_record_is_found_although_the_source_has_compacted_the_end_of_the_copy() {
    let (mut source, mut target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    run(&source, "topic create t --config cleanup.policy=compact");
    brokerctl(&source, "produce t -K :", "a:common\n");
    create(&target, &source, "");
    source.snapshot();
    for record in ["b:lost\n", "c:lost\n"] {
        brokerctl(&source, "produce t -K :", record);
    }
    await_copied(&target, &source, "t");
    target.kill();
    source.roll_back();
    run(&source, "topic alter t --set max.compaction.lag.ms=1");
    for record in ["d:new\n", "hot:1\n", "hot:2\n"] {
        brokerctl(&source, "produce t -K :", record);
    }
    wait_until(|| run(&source, "consume t") == "common\nnew\n2\n");
    target.restart();
    assert_has(&await_unhealthy(&target, "diverged"), &["offset 1"]);
    assert_eq!(describe(&target)["lag"], Value::Null);
}

#[test]
fn a_promotion_that_cannot_complete_does_not_fence_the_source() {
    let (source, target) = mirrored_pair();
    run(&source, "topic create gone");
    await_copied(&target, &source, "gone");
    let wrong = format!("mirror promote dr --reverse-from {} --dry-run", source.kafka);
    assert_has(&error_of(&target, &wrong), &["not to this one"]);
    run(&target, "mirror pause dr");
    run(&source, "topic delete gone --yes");
    run(&target, "mirror resume dr");
    // The command is rejected only if the mirror has already noticed.
    if try_brokerctl(&target, "mirror promote dr --no-wait", "").is_ok() {
        assert_has(&await_problem(&target, "notice"), &["gone is deleted in the source"]);
        assert!(!is_read_only(&source, "t"));
        run(&target, "mirror resume dr");
        await_state(&target, "mirroring");
    }
    await_problem(&target, "source_topic_gone");
    assert_has(&error_of(&target, "mirror promote dr --dry-run"), &["gone was deleted"]);
    run(&target, "mirror pause dr");
    assert_has(&error_of(&target, "cluster --check"), &["gone was deleted"]);
}

#[test]
fn clusters_that_mirror_each_other_after_a_restored_disk_fail_the_health_check() {
    let (east, mut west) = mirrored_pair();
    west.snapshot();
    run(&west, &format!("mirror promote dr --reverse-from {} --wait 45", west.kafka));
    await_state(&east, "mirroring");
    west.roll_back();
    assert_has(&await_unhealthy(&west, "not_writable"), &["'brokerctl mirror failover dr'"]);
    await_unhealthy(&east, "not_writable");
    run(&east, "mirror failover dr --wait 45");
    brokerctl(&east, "produce t", "4\n");
    await_copied(&west, &east, "t");
    assert_eq!(run(&west, "consume t"), numbers(1..=4));
}

#[test]
fn a_mirror_of_a_mirror_skips_the_copies() {
    let (first, second) = mirrored_pair();
    run(&second, "topic create own");
    brokerctl(&second, "produce own", "mine\n");
    let third = Site::start(&[]);
    assert_has(&error_of(&third, &format!("mirror create dr --from {}", second.kafka)), &["Choose another"]);
    assert_has(
        &run(&third, &format!("mirror create chain --from {}", second.kafka)),
        &["itself a read-only copy"],
    );
    await_copied(&third, &second, "own");
    wait_until(|| {
        try_brokerctl(&third, "cluster --check", "").is_err_and(|(_, text)| text.contains("read-only copy"))
    });
    assert_eq!(json(&third, "topic list").as_array().map(Vec::len), Some(1));
    run(&third, "mirror promote chain --wait 45");
    brokerctl(&first, "produce t", "4\n");
    await_copied(&second, &first, "t");
}

#[test]
fn a_topic_belongs_to_one_mirror_and_a_local_topic_to_none() {
    let (source, target) = mirrored_pair();
    let other = Site::start(&[]);
    for (site, topic) in [(&other, "t"), (&other, "local"), (&target, "local")] {
        run(site, &format!("topic create {topic}"));
        brokerctl(site, &format!("produce {topic}"), &format!("{}\n", site.kafka));
    }
    assert_has(&run(&target, &format!("mirror create second --from {}", other.kafka)), &["warning"]);
    await_mirror(&target, |_| {
        let problems = &json(&target, "mirror describe second")["problems"];
        let is_skipped = |problem: &&Value| problem["kind"] == "topic_skipped";
        problems.as_array().expect("a list").iter().filter(is_skipped).count() == 2
    });
    assert_has(&error_of(&target, "cluster --check"), &["second", "local"]);
    run(&target, "mirror failover second --wait 45");
    assert!(is_read_only(&target, "t") && !is_read_only(&other, "t"));
    brokerctl(&source, "produce t", "4\n");
    await_copied(&target, &source, "t");
    assert_eq!(run(&target, "consume t"), numbers(1..=4));
    assert_eq!(run(&target, "consume local"), format!("{}\n", target.kafka));
}

#[test]
fn a_failover_during_a_resync_warns_of_the_divergence() {
    let (mut source, mut target) = pair_with_lost_record();
    target.restart();
    await_problem(&target, "diverged");
    source.kill();
    run(&target, "mirror resync dr --no-wait");
    assert_has(&run(&target, "mirror failover dr --wait 45"), &["have diverged"]);
    assert_eq!(run(&target, "consume t"), numbers(1..=3) + "lost\n");
}

#[test]
fn a_cluster_cannot_mirror_itself() {
    let site = Site::start(&[]);
    run(&site, "topic create t");
    assert_has(&error_of(&site, &format!("mirror create dr --from {}", site.kafka)), &["itself"]);
    assert_eq!(json(&site, "mirror list"), serde_json::json!([]));
    assert!(!is_read_only(&site, "t"));
}

/// A cluster that backs up all its topics.
fn backed_up(bucket: &Bucket) -> Site {
    Site::start(&bucket.settings(&["remote_tier_all_topics=true"]))
}

#[test]
fn a_standby_that_is_restored_from_a_backup_is_paused_until_it_is_resumed() {
    let bucket = Bucket::new();
    let (source, mut standby) = (Site::start(&[]), backed_up(&bucket));
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(1..=3));
    create(&standby, &source, "");
    await_copied(&standby, &source, "t");
    await_restore_point(&standby);
    standby.kill();
    brokerctl(&source, "produce t", "4\n");

    let restored = backed_up(&bucket);
    bucket.restore(&restored, "--force").expect("restored");
    await_unhealthy(&restored, "restored");
    assert_eq!(describe(&restored)["state"], "paused");
    assert!(is_read_only(&restored, "t"));
    run(&restored, "mirror resume dr");
    await_copied(&restored, &source, "t");
    assert_eq!(run(&restored, "consume t"), numbers(1..=4));
}

#[test]
fn a_mirror_continues_with_a_source_that_is_restored_from_a_backup() {
    let bucket = Bucket::new();
    let (mut source, standby) = (backed_up(&bucket), Site::start(&[]));
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(1..=3));
    create(&standby, &source, "");
    await_copied(&standby, &source, "t");
    await_restore_point(&source);
    source.kill();

    let restored = backed_up(&bucket);
    let update = format!("mirror update dr --from {}", restored.kafka);
    assert_has(&error_of(&standby, &update), &["another cluster"]);
    bucket.restore(&restored, "--force").expect("restored");
    assert_has(&run(&standby, &update), &["which was restored from"]);
    brokerctl(&restored, "produce t", "4\n");
    await_copied(&standby, &restored, "t");
    assert_eq!(run(&standby, "consume t"), numbers(1..=4));
}
