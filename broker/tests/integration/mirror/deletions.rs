//! Tests of records that only one of the clusters deletes before a switch, as in a drill.

use super::accidents::await_unhealthy;
use super::commands::{assert_has, mirrored_pair};
use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{json, numbers};
use crate::transactions::producer::{Producer, Protocol};

#[track_caller]
fn await_records(broker: &RunningBroker, expected: &str) {
    wait_until(|| try_brokerctl(broker, "consume t", "").is_ok_and(|text| text == expected));
}

/// Fails back, writes record 4 in the west, and asserts that the east keeps all of its own.
#[track_caller]
fn assert_failback_keeps_records(east: &RunningBroker, west: &RunningBroker) {
    let fail_back_ms = now_ms();
    run(east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
    assert_has(&await_problem(east, "notice"), &["kept here"]);
    // Deletions follow each cut within a second, and cuts are further apart.
    await_cut(east, fail_back_ms);
    let produce_ms = now_ms();
    brokerctl(west, "produce t", "4\n");
    await_cut(east, produce_ms);
    assert_eq!(run(east, "consume t"), numbers(1..=4));
}

#[test]
fn records_that_a_drill_has_deleted_are_copied_again_before_a_promotion() {
    let (east, west) = mirrored_pair();
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&west, "records delete t --before 2 --execute");
    run(&west, "mirror failback dr --wait 45");
    assert_has(&await_unhealthy(&west, "trimmed"), &["'brokerctl mirror resync dr'"]);
    assert_has(&error_of(&west, "mirror promote dr"), &["would lose records of t"]);
    run(&west, "mirror pause dr");
    assert_has(&error_of(&west, "cluster --check"), &["during a drill"]);
    run(&west, "mirror resume dr");

    assert!(!run(&west, "mirror resync dr --wait 45").contains("during a drill"));
    await_records(&west, &numbers(1..=3));
    wait_until(|| try_brokerctl(&west, "cluster --check", "").is_ok());
    run(&west, &format!("mirror promote dr --reverse-from {} --wait 45", west.kafka));
    await_state(&east, "mirroring");
    assert_eq!([&east, &west].map(|site| run(site, "consume t")), [numbers(1..=3), numbers(1..=3)]);
}

#[test]
fn a_resync_keeps_the_cut_of_a_copy_that_a_drill_has_not_trimmed() {
    let (mut east, west) = mirrored_pair();
    run(&west, "mirror failover dr --keep-source --wait 45");
    let fail_back_ms = now_ms();
    run(&west, "mirror failback dr --wait 45");
    await_cut(&west, fail_back_ms);
    east.kill();
    assert_has(&run(&west, "mirror resync dr --no-wait"), &["No partition has diverged"]);
    run(&west, "mirror failover dr --consistent --wait 45");
    await_records(&west, &numbers(1..=3));
}

#[test]
fn a_resync_does_not_report_the_deletions_of_the_source_as_trimmed() {
    let (mut east, west) = Site::pair();
    for topic in ["t", "expired"] {
        run(&east, &format!("topic create {topic}"));
        brokerctl(&east, &format!("produce {topic}"), &numbers(1..=3));
    }
    create(&west, &east, "");
    ["t", "expired"].iter().for_each(|topic| await_copied(&west, &east, topic));
    run(&west, "mirror failover dr --keep-source --wait 45");
    for (site, topic) in [(&east, "expired"), (&west, "expired"), (&west, "t")] {
        run(site, &format!("records delete {topic} --before 2 --execute"));
    }
    run(&west, "mirror failback dr --wait 45");
    await_problem(&west, "trimmed");

    east.kill();
    run(&west, "mirror resync dr --no-wait");
    let topics = |mirror: &Value, kind: &str| -> Vec<Value> {
        let problems = mirror["problems"].as_array().into_iter().flatten();
        problems.filter(|problem| problem["kind"] == kind).map(|problem| problem["topic"].clone()).collect()
    };
    let mirror = await_mirror(&west, |mirror| topics(mirror, "source").contains(&"expired".into()));
    assert_eq!(topics(&mirror, "trimmed"), ["t"]);
}

#[test]
fn a_failback_keeps_the_records_that_the_other_cluster_lacked_when_it_took_over() {
    let (east, west) = mirrored_pair();
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&west, "records delete t --before 1 --execute");
    run(&west, "mirror failback dr --wait 45");
    await_problem(&west, "trimmed");
    assert_has(&run(&west, "mirror failover dr --wait 45"), &["The source keeps them"]);
    await_state(&east, "fenced");
    assert_failback_keeps_records(&east, &west);

    run(&west, "records delete t --before 2 --execute");
    await_records(&east, &numbers(3..=4));
}

#[test]
fn a_failback_saves_a_transaction_that_the_other_cluster_has_deleted_and_never_ends() {
    let (east, west) = mirrored_pair();
    let mut client = Client::new(&east);
    let mut producer = Producer::init(&mut client, Protocol::New);
    wait_until(|| producer.write(&mut client, 0, "open").is_none());
    brokerctl(&east, "produce t", "4\n");
    await_copied(&west, &east, "t");
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&west, "records delete t --before 4 --execute");
    run(&west, "mirror failback dr --wait 45");
    run(&west, "mirror failover dr --wait 45");
    await_state(&east, "fenced");
    brokerctl(&west, "produce t", "5\n");

    run(&east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
    await_records(&east, &numbers(4..=5));
    assert_has(&run(&east, "consume t.diverged"), &[&numbers(1..=3)]);
}

#[test]
fn a_drill_that_becomes_the_takeover_deletes_nothing_in_the_former_source() {
    let (east, west) = mirrored_pair();
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&west, "records delete t --before 2 --execute");
    run(&west, "mirror failover dr --wait 45");
    await_state(&east, "fenced");
    assert_failback_keeps_records(&east, &west);

    run(&east, "mirror promote dr --wait 45");
    await_unhealthy(&west, "trimmed");
    run(&west, "mirror resync dr --wait 45");
    await_records(&west, &numbers(1..=4));
}

#[test]
fn a_failback_keeps_its_oldest_records_if_the_other_cluster_has_deleted_its_mirror() {
    let (east, west) = mirrored_pair();
    run(&west, "mirror failover dr --wait 45");
    await_state(&east, "fenced");
    run(&west, "records delete t --before 2 --execute");
    run(&west, "mirror delete dr");
    assert_failback_keeps_records(&east, &west);
}

#[test]
fn records_that_a_drill_has_compacted_are_copied_again() {
    let (east, west) = (Site::start(&[]), Site::start(&["log_cleaner_backoff_ms=50"]));
    run(&east, "topic create t");
    brokerctl(&east, "produce t -K :", "a:1\na:2\n");
    // A failback compares only the end of the logs.
    brokerctl(&east, "produce t -K :", &String::from_iter((3..=600).map(|n| format!("{n}:{n}\n"))));
    create(&west, &east, "");
    await_copied(&west, &east, "t");
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&west, "topic alter t --set cleanup.policy=compact --set max.compaction.lag.ms=1");
    await_records(&west, &numbers(2..=600));

    run(&west, "mirror failback dr --wait 45");
    await_unhealthy(&west, "trimmed");
    run(&west, "mirror resync dr --wait 45");
    await_records(&west, &numbers(1..=600));
    wait_until(|| try_brokerctl(&west, "cluster --check", "").is_ok());
}

/// A follower may not have applied the deletion yet, and then needs the marker.
#[test]
fn a_failover_aborts_a_transaction_whose_records_are_all_deleted() {
    let (east, west) = mirrored_pair();
    let mut client = Client::new(&east);
    let mut producer = Producer::init(&mut client, Protocol::New);
    wait_until(|| producer.write(&mut client, 0, "open").is_none());
    brokerctl(&east, "produce t", "5\n");
    await_copied(&west, &east, "t");
    run(&east, "records delete t --before 4 --execute");
    let offset = |name: &str| json(&west, "topic describe t")["partitions"][0][name].as_i64();
    wait_until(|| offset("log_start_offset") == Some(4));

    run(&west, "mirror failover dr --keep-source --wait 45");
    assert_eq!((offset("log_end_offset"), run(&west, "consume t")), (Some(6), "5\n".to_owned()));

    run(&west, "mirror failback dr --wait 45");
    wait_until(|| producer.write(&mut client, 0, "continued").is_none());
    assert!(producer.end(&mut client, true).is_none());
    await_records(&west, "5\ncontinued\n");
}

#[test]
fn a_copy_continues_if_it_has_missed_fewer_offsets_than_it_has_deleted_transactions() {
    let (east, west) = mirrored_pair();
    let mut client = Client::new(&east);
    let mut producers = ["a", "b"].map(|id| Producer::init_with_id(&mut client, Protocol::New, id, 600_000));
    for producer in &mut producers {
        wait_until(|| producer.write(&mut client, 0, "open").is_none());
    }
    await_copied(&west, &east, "t");
    run(&east, "records delete t --before 5 --execute");
    wait_until(|| json(&west, "topic describe t")["partitions"][0]["log_start_offset"] == 5);

    run(&west, "mirror pause dr");
    brokerctl(&east, "produce t", "missed\n");
    run(&east, "records delete t --before 6 --execute");
    brokerctl(&east, "produce t", "copied\n");
    run(&west, "mirror resume dr");
    await_records(&west, "copied\n");
}

#[test]
fn a_promotion_applies_the_latest_deletions() {
    let (east, west) = mirrored_pair();
    run(&east, "records delete t --before 2 --execute");
    run(&west, "mirror promote dr --wait 45");
    assert_eq!(run(&west, "consume t"), "3\n");
}
