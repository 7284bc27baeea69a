//! Tests of the truncation of committed records. The east accepts records that the west never gets, and then
//! fails back.

use std::os::unix::fs::FileExt;

use super::commands::assert_has;
use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{numbers, replicas};
use crate::harness::cluster::RunningCluster;
use crate::tiering::{Bucket, await_tiered, corrupt, partition, position_of};
use crate::transactions::producer::{Producer, Protocol, committed_values};

/// Returns a west that has copied the topics, after which both clusters accept writes.
fn fork(east: &RunningBroker, topics: &[&str]) -> Site {
    let west = Site::start(&[]);
    create(&west, east, "");
    topics.iter().for_each(|topic| await_copied(&west, east, topic));
    run(&west, "mirror failover dr --keep-source --wait 45");
    west
}

/// Lets the west fence the east.
fn take_over(east: &RunningBroker, west: &RunningBroker) {
    run(west, "mirror failover dr");
    await_state(east, "fenced");
}

fn fail_back(east: &RunningBroker, west: &RunningBroker) {
    take_over(east, west);
    run(east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
}

/// The value, original offset and transaction outcome of each record in `t.diverged`.
fn saved(broker: &RunningBroker) -> Vec<String> {
    let describe = |line: &str| {
        let record: Value = serde_json::from_str(line).expect("JSON");
        let headers = record["headers"].as_array().expect("a list");
        let header = |name: &str| &headers.iter().find(|header| header[0] == name).expect(name)[1];
        let parts = [&record["value"], header("__mirror.offset"), header("__mirror.transaction")];
        parts.map(|part| part.as_str().expect("text")).join(" ")
    };
    run(broker, "consume t.diverged --json").lines().map(describe).collect()
}

/// Commits a transaction in the east that the west has aborted at the fork.
fn fork_within_a_transaction(east: &RunningBroker) -> Site {
    let mut client = Client::new(east);
    let mut producer = Producer::init(&mut client, Protocol::Old);
    assert!(producer.write(&mut client, 0, "common").is_none() && producer.end(&mut client, true).is_none());
    wait_until(|| producer.write(&mut client, 0, "first half").is_none());
    let west = Site::start(&[]);
    create(&west, east, "");
    await_mirror(&west, |mirror| mirror["topics"][0]["partitions"][0]["end_offset"] == 3);
    run(&west, "mirror failover dr --keep-source --wait 45");
    brokerctl(&west, "produce t", "west\n");
    for (value, commits) in [("second half", Some(true)), ("aborted", Some(false)), ("open", None)] {
        wait_until(|| producer.write(&mut client, 0, value).is_none());
        assert!(commits.is_none_or(|commits| producer.end(&mut client, commits).is_none()));
    }
    west
}

#[track_caller]
fn assert_transaction_is_saved(east: &RunningBroker, west: &RunningBroker) {
    fail_back(east, west);
    await_copied(east, west, "t");
    assert_eq!(saved(east)[..3], ["first half 2 committed", "second half 3 committed", "aborted 5 aborted"]);
    assert_eq!(run(east, "consume t --isolation read_committed"), "common\nwest\n");
}

#[test]
fn a_transaction_that_the_new_history_aborts_is_saved_whole() {
    let east = Site::start(&[]);
    run(&east, "topic create t");
    let west = fork_within_a_transaction(&east);
    assert_transaction_is_saved(&east, &west);
    assert_eq!(committed_values(&mut Client::new(&east), 0), ["common", "west"]);
    assert_eq!(saved(&east).len(), 4);
}

#[test]
fn an_uploaded_transaction_gets_the_outcome_of_the_new_history() {
    let bucket = Bucket::new();
    let east = Site::start(&bucket.settings(&[]));
    run(&east, "topic create t --config remote.storage.enable=true --config retention.ms=-1");
    let west = fork_within_a_transaction(&east);
    // A new session of the producer aborts its open transaction.
    Producer::init(&mut Client::new(&east), Protocol::Old);
    run(&east, "topic alter t --set local.retention.ms=0");
    wait_until(|| partition(&east, "t")["local_start_offset"].as_i64() > Some(7));
    assert_transaction_is_saved(&east, &west);
}

#[test]
fn an_uploaded_transaction_is_copied_again_because_a_follower_may_have_evicted_it() {
    let bucket = Bucket::new();
    let east = Site::start(&bucket.settings(&["remote_upload_delay_max_ms=0"]));
    run(&east, "topic create t --config remote.storage.enable=true --config retention.ms=-1");
    let west = fork_within_a_transaction(&east);
    Producer::init(&mut Client::new(&east), Protocol::Old);
    wait_until(|| partition(&east, "t")["tiered_end_offset"].as_i64() > Some(7));
    assert_transaction_is_saved(&east, &west);
    // The first half, its abort marker, and the west's record.
    assert_eq!(east.metric("broker_mirror_copied_records_total"), 3.0);
}

#[test]
fn a_log_is_copied_again_if_compaction_has_removed_a_transaction_that_is_open_at_the_fork() {
    let mut east = Site::start(&["log_cleaner_backoff_ms=50"]);
    run(&east, "topic create t --config retention.ms=-1 --config min.cleanable.dirty.ratio=0");
    brokerctl(&east, "produce t -K :", "a:common\n");
    let mut client = Client::new(&east);
    let mut producer = Producer::init(&mut client, Protocol::Old);
    assert!(producer.write(&mut client, 0, "open").is_none());
    let west = fork(&east, &["t"]);
    // The marker starts a segment, so compaction ends at the fork.
    run(&east, "topic alter t --set segment.ms=1");
    assert!(producer.end(&mut client, false).is_none());
    wait_until(|| partition(&east, "t")["log_end_offset"] == 3);
    assert_eq!(east.broker.take().expect("running").terminate(), Some(0));
    east.restart();
    run(&east, "topic alter t --set segment.ms=86400000 --set cleanup.policy=compact");
    wait_until(|| run(&east, "consume t --isolation read_uncommitted") == "common\n");
    brokerctl(&east, "produce t -K :", "b:east\n");

    fail_back(&east, &west);
    await_copied(&east, &west, "t");
    assert_eq!(saved(&east), ["common 0 none", "east 3 none"]);
}

#[test]
fn chunks_are_truncated_and_their_records_do_not_return_after_a_restart() {
    let bucket = Bucket::new();
    let mut east = Site::start(&bucket.settings(&[]));
    run(&east, "topic create t --config remote.storage.enable=true");
    brokerctl(&east, "produce t", &numbers(1..=3));
    let west = fork(&east, &["t"]);
    brokerctl(&east, "produce t", "east 1\neast 2\n");
    run(&east, "topic alter t --set local.retention.ms=0");
    await_tiered(&east, "t");

    fail_back(&east, &west);
    east.restart();
    wait_until(|| partition(&east, "t")["log_end_offset"] == 3);
    brokerctl(&west, "produce t", "4\n");
    await_copied(&east, &west, "t");
    await_tiered(&east, "t");
    assert_eq!(run(&east, "consume t"), numbers(1..=4));
    assert_eq!(saved(&east), ["east 1 3 none", "east 2 4 none"]);
}

/// Returns an east with one chunk that spans the fork, and the west. Three large records have a block each.
fn fork_within_a_chunk(bucket: &Bucket, evicts: bool) -> (Site, Site) {
    let settings =
        ["remote_upload_delay_max_ms=0", "restore_point_interval_ms=0", "remote_delete_delay_ms=3600000"];
    let east = Site::start(&bucket.settings(&settings));
    run(&east, "topic create t --config remote.storage.enable=true --config remote.log.copy.disable=true");
    for word in ["first", "second", "third"] {
        brokerctl(&east, "produce t", &format!("{word} {}\n", "v".repeat(300_000)));
    }
    // The comparison with the source reads only these.
    brokerctl(&east, "produce t", &numbers(3..=299));
    let west = fork(&east, &["t"]);
    brokerctl(&east, "produce t", "east\n");
    run(&east, "topic alter t --set remote.log.copy.disable=false");
    wait_until(|| partition(&east, "t")["tiered_end_offset"] == 301);
    if evicts {
        run(&east, "topic alter t --set local.retention.ms=0");
        await_tiered(&east, "t");
    }
    take_over(&east, &west);
    (east, west)
}

/// The first word of each large record.
fn first_words(broker: &RunningBroker) -> Vec<String> {
    run(broker, "consume t").lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect()
}

/// Starts a failback, and waits until it is blocked in `state`.
fn fail_back_until(east: &RunningBroker, west: &RunningBroker, state: &str) {
    run(east, &format!("mirror failback dr --from {} --no-wait", west.kafka));
    assert_has(&await_problem(east, "diverged"), &["tiered records"]);
    assert_eq!(describe(east)["topics"][0]["partitions"][0]["state"], state);
}

#[test]
fn a_damaged_chunk_is_repaired_from_the_log_before_it_is_truncated() {
    let bucket = Bucket::new();
    let (east, west) = fork_within_a_chunk(&bucket, false);
    corrupt("second", &bucket.chunks_with("second")[0]);
    run(&east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
    await_copied(&east, &west, "t");
    run(&east, "topic alter t --set local.retention.ms=0");
    await_tiered(&east, "t");
    assert_eq!(first_words(&east), ["first", "second", "third"]);
}

#[test]
fn a_log_stays_readable_while_its_resync_waits_for_a_damaged_chunk() {
    let bucket = Bucket::new();
    let (east, west) = fork_within_a_chunk(&bucket, true);
    let chunk = bucket.chunks_with("second").remove(0);
    corrupt("second", &chunk);
    fail_back_until(&east, &west, "resyncing");
    assert_eq!(run(&east, "consume t --from 300"), "east\n");
    corrupt("recond", &chunk);
    await_copied(&east, &west, "t");
    assert_eq!(first_words(&east), ["first", "second", "third"]);
    assert_eq!(saved(&east), ["east 300 none"]);
}

#[test]
fn damage_during_a_truncation_is_reported_and_the_intact_records_are_kept() {
    let bucket = Bucket::new();
    let (east, west) = fork_within_a_chunk(&bucket, true);
    let chunk = bucket.chunks_with("second").remove(0);
    bucket.without_writes(|| {
        fail_back_until(&east, &west, "truncating");
        assert_has(&error_of(&east, "log verify t"), &["not verified"]);
        corrupt("second", &chunk);
    });
    await_missing(&east, "offsets 1 to 1 of t-0");
    assert_eq!(run(&east, "consume t --from 2 --format %o,"), numbers(2..=299).replace('\n', ","));
    assert_has(&rebuild(&east, &chunk).expect_err("the chunk is damaged").1, &["still missing"]);

    corrupt("recond", &chunk);
    rebuild(&east, &chunk).expect("rebuilt");
    assert_has(&await_problem(&east, "trimmed"), &["rebuild", "'brokerctl mirror resync dr'"]);
    assert_eq!(first_words(&east), ["first", "second", "third"]);
    assert_eq!(saved(&east), ["east 300 none"]);
}

fn await_missing(broker: &RunningBroker, offsets: &str) {
    let is_reported = |(_, text): (_, String)| text.contains(offsets) && text.contains("log rebuild");
    wait_until(|| try_brokerctl(broker, "cluster --check", "").is_err_and(is_reported));
}

/// Fills the missing offsets of `t` from the generation of `object`.
fn rebuild(broker: &RunningBroker, object: &Path) -> Result<String, (u8, String)> {
    let generation = object.parent().and_then(Path::file_name).expect("a directory").display();
    try_brokerctl(broker, &format!("log rebuild t --generation {generation} --execute"), "")
}

/// Returns an east that has replaced its last record, the west, and the chunk from before the failback.
fn replace_last_record(bucket: &Bucket) -> (Site, Site, PathBuf) {
    let (east, west) = fork_within_a_chunk(bucket, true);
    let original = bucket.chunks_with("second").remove(0);
    brokerctl(&west, "produce t", "replacement\n");
    run(&east, &format!("mirror failback dr --from {} --wait 45", west.kafka));
    await_copied(&east, &west, "t");
    await_tiered(&east, "t");
    (east, west, original)
}

#[test]
fn removed_records_do_not_return_after_a_loss_of_the_catalog() {
    let bucket = Bucket::new();
    let (mut east, _west, original) = replace_last_record(&bucket);
    assert_eq!(east.broker.take().expect("running").terminate(), Some(0));
    let logs = fs::read_dir(east.data_dir().join("topics")).expect("a directory").flatten();
    for log in logs.filter(|log| log.file_name().to_string_lossy().starts_with("__remote_logs-")) {
        fs::remove_dir_all(log.path()).expect("removed");
    }
    east.restart();
    error_of(&east, "log verify __remote_logs");
    run(&east, "log repair __remote_logs --execute");
    await_missing(&east, "offsets 0 to 300 of t-0");
    assert_has(&rebuild(&east, &original).expect_err("one record is removed").1, &["still missing"]);
    rebuild(&east, &bucket.chunks_with("replacement")[0]).expect("rebuilt");
    assert_eq!(run(&east, "consume t --from 299"), "299\nreplacement\n");
}

#[test]
fn a_truncated_chunk_supplies_only_the_records_that_were_kept() {
    let bucket = Bucket::new();
    let (east, _west, original) = replace_last_record(&bucket);
    let copy = bucket.chunks_with("second").into_iter().find(|chunk| *chunk != original).expect("a copy");
    corrupt("second", &copy);
    fs::remove_file(&bucket.chunks_with("replacement")[0]).expect("removed");
    error_of(&east, "log verify t");

    assert_has(&rebuild(&east, &original).expect_err("one record is lost").1, &["still missing"]);
    await_missing(&east, "offsets 300 to 300 of t-0");
    run(&east, "log repair t --execute");
    assert_eq!(first_words(&east), ["first", "second", "third"]);
}

#[test]
fn a_damaged_page_does_not_block_a_truncation() {
    let bucket = Bucket::new();
    let east =
        Site::start(&bucket.settings(&["restore_point_interval_ms=0", "remote_quarantine_ms=3600000"]));
    run(&east, "topic create t --config remote.storage.enable=true --config local.retention.ms=0");
    let tier = |records| {
        brokerctl(&east, "produce t", records);
        await_tiered(&east, "t");
    };
    tier("common\n");
    let west = fork(&east, &["t"]);
    while bucket.chunks_with("PAGE").is_empty() {
        tier("east\n");
    }
    take_over(&east, &west);
    let page = bucket.chunks_with("PAGE").remove(0);
    bucket.without_writes(|| {
        fail_back_until(&east, &west, "truncating");
        fs::remove_file(&page).expect("removed");
    });
    await_missing(&east, "offsets 0 to 0 of t-0");
    rebuild(&east, &page).expect("rebuilt");
    assert_eq!(run(&east, "consume t"), "common\n");
}

#[test]
fn records_that_are_damaged_during_a_truncation_are_uploaded_again() {
    let bucket = Bucket::new();
    let (east, west) = fork_within_a_chunk(&bucket, false);
    bucket.without_writes(|| {
        fail_back_until(&east, &west, "truncating");
        fs::remove_file(&bucket.chunks_with("second")[0]).expect("removed");
    });
    await_copied(&east, &west, "t");
    run(&east, "topic alter t --set local.retention.ms=0");
    await_tiered(&east, "t");
    assert_eq!(first_words(&east), ["first", "second", "third"]);
}

#[test]
fn a_log_that_was_compacted_beyond_the_fork_is_saved_whole_and_copied_again() {
    let east = Site::start(&["log_cleaner_backoff_ms=50"]);
    run(&east, "topic create t --config cleanup.policy=compact");
    brokerctl(&east, "produce t -K :", "a:common\nb:kept\n");
    let west = fork(&east, &["t"]);
    run(&east, "topic alter t --set max.compaction.lag.ms=1");
    brokerctl(&east, "produce t -K :", "a:east\n");
    wait_until(|| run(&east, "consume t") == "kept\neast\n");

    fail_back(&east, &west);
    await_copied(&east, &west, "t");
    assert_eq!(run(&east, "consume t"), "common\nkept\n");
    assert_eq!(saved(&east), ["kept 1 none", "east 2 none"]);
}

#[test]
fn a_damaged_leader_is_repaired_before_its_followers_copy_it_again() {
    let settings = ["offsets_topic_num_partitions=2", "low_space_bytes=1MiB", "log_cleaner_backoff_ms=50"];
    let mut east = RunningCluster::start(3, &settings);
    let configs = "--config cleanup.policy=compact --config max.compaction.lag.ms=1";
    run(east.node(1), &format!("topic create t --partitions 1 --replication-factor 3 {configs}"));
    brokerctl(east.node(1), "produce t -K :", "a:superseded\na:precious\n");
    let segment = |node| east.data_dir(node).join("topics/t-0/00000000000000000000.log");
    let has = |node, text| position_of(text, &segment(node)).is_some();
    wait_until(|| (1..=3).all(|node| has(node, "precious") && !has(node, "superseded")));
    run(
        east.node(1),
        "topic alter t --set max.compaction.lag.ms=86400000 --set min.compaction.lag.ms=3600000",
    );
    brokerctl(east.node(1), "produce t -K :", "b:common\n");
    let west = fork(east.node(1), &["t"]);
    brokerctl(east.node(1), "produce t -K :", "c:east\n");
    let leader = partition(east.node(1), "t")["leader"].as_u64().expect("an id") as usize;
    corrupt("precious", &segment(leader));

    fail_back(east.node(1), &west);
    wait_until(|| replicas(east.node(1), "t").1);
    assert_eq!(saved(east.node(1)), ["east 3 none"]);
    assert_eq!(east.terminate(leader), Some(0));
    assert_eq!(run(east.node(leader % 3 + 1), "consume t"), "precious\ncommon\n");
}

#[test]
fn a_resync_that_is_blocked_by_damage_saves_each_record_once() {
    let mut east = Site::start(&[]);
    run(&east, "topic create t");
    let west = fork(&east, &["t"]);
    let line = |number| format!("{number:03}{}\n", "v".repeat(20_000));
    (0..6).for_each(|n| {
        drop(brokerctl(&east, "produce t", &String::from_iter((n * 10..n * 10 + 10).map(line))))
    });
    assert_eq!(east.broker.take().expect("running").terminate(), Some(0));
    let segment = east.data_dir().join("topics/t-0/00000000000000000000.log");
    let file = fs::OpenOptions::new().write(true).open(segment).expect("opened");
    file.write_all_at(b"!", 1_100_000).expect("written");
    east.restart();

    take_over(&east, &west);
    run(&east, &format!("mirror failback dr --from {} --no-wait", west.kafka));
    await_problem(&east, "diverged");
    run(&east, "log repair t --execute");
    await_copied(&east, &west, "t");
    let offsets: Vec<u32> = saved(&east)
        .iter()
        .map(|it| it.split(' ').nth(1).expect("an offset").parse().expect("a number"))
        .collect();
    assert!(offsets.len() >= 50 && offsets.is_sorted_by(|a, b| a < b), "{offsets:?}");
}

#[test]
fn a_log_stays_whole_while_another_topic_has_the_name_for_its_suffix() {
    let east = Site::start(&[]);
    run(&east, "topic create t");
    brokerctl(&east, "produce t", "common\n");
    let west = fork(&east, &["t"]);
    run(&east, "topic create t.diverged");
    brokerctl(&east, "produce t", "east\n");
    take_over(&east, &west);
    let failback = format!("mirror failback dr --from {} --no-wait", west.kafka);
    assert_has(&run(&east, &format!("{failback} --dry-run")), &["t.diverged was not created by a mirror"]);
    run(&east, &failback);
    assert_has(&await_problem(&east, "diverged"), &["keeps its records", "t.diverged", "exists"]);
    assert_eq!(run(&east, "consume t") + &run(&east, "consume t.diverged"), "common\neast\n");

    run(&east, "topic delete t.diverged");
    await_copied(&east, &west, "t");
    assert_eq!(saved(&east), ["east 1 none"]);
}

#[test]
fn a_replica_that_is_down_during_a_resync_truncates_when_it_returns() {
    let settings = ["offsets_topic_num_partitions=2", "journal_file_bytes=4MiB", "low_space_bytes=1MiB"];
    let mut east = RunningCluster::start(3, &settings);
    run(east.node(1), "topic create t --partitions 1 --replication-factor 3");
    brokerctl(east.node(1), "produce t", &numbers(1..=3));
    let west = fork(east.node(1), &["t"]);
    brokerctl(east.node(1), "produce t", "east 1\neast 2\n");
    assert_eq!(east.terminate(3), Some(0));

    fail_back(east.node(1), &west);
    east.restart(3);
    wait_until(|| replicas(east.node(1), "t").1);
    run(east.node(1), "partition move t --to 3");
    wait_until(|| partition(east.node(3), "t")["leader"] == 3);
    assert_eq!(run(east.node(3), "consume t"), numbers(1..=3));
    assert_eq!(saved(east.node(1)), ["east 1 3 none", "east 2 4 none"]);
}
