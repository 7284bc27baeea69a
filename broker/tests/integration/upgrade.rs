//! Tests that data directories of released versions open without loss. `tests/data/version-1-*` have format
//! version 1, one per kind of shutdown: killed, with the newest records only in the journal, and stopped
//! cleanly.
//!
//! To create them for another version, use two cores, small journal files, and the topics `orders` (4
//! partitions, 400 records each, `retention.ms=-1`), `latest` (compacted) and `empty`. Wait half a minute
//! between the first 300 records of each partition and the rest, and consume 1,000 records in group
//! `billing`.
//!
//! `release-0.2.0-*` were written by release 0.2.0 (d5df5e2) on one core. The tests that open them describe
//! their contents.

use std::path::Path;
use std::process::Command;

use brokerctl::ctl::{Cli, run};
use clap::Parser;
use protocol::ErrorCode;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::{RunningBroker, wait_until};
use crate::transactions::producer::{
    Producer, Protocol, committed_values, end_offsets, stable_offset, state_of,
};

/// Extracts the archive `name` into a temporary directory.
pub(crate) fn unpack(name: &str) -> tempfile::TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name);
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let unpacked = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success(), "{}", archive.display());
    dir
}

/// Starts a broker on the contents of the archive `name`.
fn start_from_archive(name: &str, flags: &[&str]) -> RunningBroker {
    let dir = unpack(name);
    // The group's offsets are as old as the archive, and must not expire.
    let settings = ["--set=offsets_retention_minutes=1000000000", "--set=journal_file_bytes=1M"];
    RunningBroker::start_in(dir, &[&settings, flags].concat())
}

fn assert_data_intact(broker: &RunningBroker) {
    for partition in 0..4 {
        let expected: String = (1..=400).map(|n| format!("{n} order of partition {partition}\n")).collect();
        let actual = brokerctl(broker, &format!("consume orders --partition {partition}"), "");
        assert_eq!(actual, expected, "partition {partition}");
    }
    let latest = brokerctl(broker, "consume latest --format %k=%s\\n", "");
    assert!(latest.ends_with("a=a2\nb=b2\nc=c2\n"), "{latest}");
    assert_eq!(brokerctl(broker, "consume empty", ""), "");
    let group = json(broker, "group describe billing");
    let partitions = group["partitions"].as_array().cloned().unwrap_or_default();
    let committed = partitions.iter().filter_map(|partition| partition["committed"].as_i64()).sum::<i64>();
    assert_eq!(committed, 1_000, "{group}");
}

fn assert_opens_and_accepts_writes(name: &str) {
    let broker = start_from_archive(name, &[]);
    // Groups load asynchronously after startup.
    wait_until(|| json(&broker, "group list").as_array().is_some_and(|groups| !groups.is_empty()));
    assert_data_intact(&broker);
    let (code, dir) = broker.terminate_keeping_data();
    assert_eq!(code, Some(0));
    let broker = RunningBroker::start_in(dir, &["--set=offsets_retention_minutes=1000000000"]);
    assert_data_intact(&broker);
    brokerctl(&broker, "produce orders --partition 0", "one more\n");
    assert!(brokerctl(&broker, "consume orders --partition 0 --from 400", "").starts_with("one more"));
}

#[test]
fn a_crashed_version_1_directory_opens_intact_and_accepts_writes() {
    assert_opens_and_accepts_writes("version-1-killed.tar.gz");
}

#[test]
fn a_cleanly_stopped_version_1_directory_opens_intact_and_accepts_writes() {
    assert_opens_and_accepts_writes("version-1-stopped.tar.gz");
}

/// The archive is from a killed broker. The transactional ids `new` and `old`, one per protocol, each have a
/// committed, an aborted and an open transaction with a record and an offset (5, 6 and 7). It also has a
/// user, two ACLs and a znode.
#[test]
fn transactions_users_acls_and_znodes_of_release_0_2_0_are_preserved() {
    let flags = [
        "--set=listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "--set=super.users=User:ANONYMOUS",
        "--set=zookeeper_listen=127.0.0.1:0",
    ];
    let broker = start_from_archive("release-0.2.0-killed.tar.gz", &flags);
    let client = &mut Client::new(&broker);
    for (protocol, id, partition) in [(Protocol::New, "new", 0), (Protocol::Old, "old", 1)] {
        let mut producer = Producer::init_with_id(client, protocol, id, 60_000);
        assert_eq!(end_offsets(client, partition), (6, 6), "the open transaction is aborted");
        assert_eq!(producer.write(client, partition, "upgraded"), ErrorCode::NONE);
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| state_of(client, id) == "CompleteCommit");
        assert_eq!(committed_values(client, partition), ["committed", "upgraded"]);
    }
    assert_eq!(stable_offset(client), (ErrorCode::NONE, 5));

    let ready = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&ready).expect("JSON");
    let zookeeper = ready["zookeeper"].as_str().expect("it listens");
    assert_eq!(
        brokerctl(&broker, &format!("znodes --zookeeper {zookeeper} get /app"), "").trim_end(),
        "settings"
    );

    let properties = broker.ready_file.with_file_name("alice.properties");
    let login = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"alice\" password=\"a password\";\n",
        ready["listeners"][1]["address"].as_str().expect("it listens"),
    );
    std::fs::write(&properties, login).expect("written");
    let as_alice = |line: &str, input: &str| {
        let words = ["brokerctl", "--command-config", properties.to_str().expect("UTF-8")];
        let cli = Cli::parse_from(words.into_iter().chain(line.split(' ')));
        run(&cli, &mut input.as_bytes(), &mut Vec::new()).map_err(|error| error.to_string())
    };
    assert_eq!(as_alice("consume t --partition 0", ""), Ok(()), "she may do everything with the topic");
    let denied = as_alice("produce t --partition 0", "x\n").expect_err("except write to it");
    assert!(denied.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied}");
}

/// The archive is from a killed broker. The topic's only segment is a recycled file with offsets 3385 to
/// 3502, followed by 15 MB of deleted records. Each value is its offset followed by 10,000 `x` characters.
#[test]
fn a_recycled_segment_of_release_0_2_0_ends_where_its_log_did() {
    let record = |offset: u32| format!("{offset} {}\n", "x".repeat(10_000));
    let assert_records_up_to = |broker: &RunningBroker, last: u32| {
        assert!(brokerctl(broker, "consume t", "") == (3385..=last).map(record).collect::<String>());
    };
    let broker = start_from_archive("release-0.2.0-recycled.tar.gz", &[]);
    assert_records_up_to(&broker, 3502);
    brokerctl(&broker, "produce t", &record(3503));
    brokerctl(&broker, "cluster finalize", "");
    let broker = RunningBroker::start_in(broker.kill(), &[]);
    assert_records_up_to(&broker, 3503);
    brokerctl(&broker, "cluster --check", "");
}

/// In the archive, release 0.2.0 has acknowledged the commits of the transactional ids `invented`,
/// `exhausted` and `behind`, but never completes them.
#[test]
fn transactions_that_are_stuck_in_release_0_2_0_complete() {
    let broker = start_from_archive("release-0.2.0-stuck-transactions.tar.gz", &[]);
    let client = &mut Client::new(&broker);
    // A batch with a never-assigned epoch follows the transaction's first batch.
    wait_until(|| state_of(client, "invented") == "CompleteCommit");
    assert_eq!(committed_values(client, 0), ["committed", "invented"]);
    // The producer was given epoch 32767 after a timeout.
    wait_until(|| state_of(client, "exhausted") == "CompleteCommit");
    assert_eq!(committed_values(client, 1), ["committed"]);
    // Partition 2 has an open transaction of a later epoch, as if the coordinator had lost records. That
    // transaction was never committed.
    wait_until(|| state_of(client, "behind") == "CompleteAbort");
    assert_eq!(
        (committed_values(client, 2), committed_values(client, 3)),
        (vec![], vec!["committed".to_owned()])
    );
    // The open transaction of `internal` includes a partition of `__transaction_state`.
    for (id, partition) in [("internal", 4), ("exhausted", 1), ("behind", 2)] {
        let mut producer = Producer::init_with_id(client, Protocol::New, id, 60_000);
        assert_eq!(producer.write(client, partition, "upgraded"), ErrorCode::NONE, "{id}");
        assert_eq!(producer.end(client, true), ErrorCode::NONE);
        wait_until(|| committed_values(client, partition).last().is_some_and(|value| value == "upgraded"));
    }
    for partition in 0..5 {
        let (last_stable_offset, high_watermark) = end_offsets(client, partition);
        assert_eq!(last_stable_offset, high_watermark, "partition {partition}");
    }
}

#[test]
fn the_format_version_is_raised_only_when_the_upgrade_is_finalized() {
    let format = |broker: &RunningBroker| {
        std::fs::read_to_string(broker.ready_file.with_file_name("data").join("format")).expect("readable")
    };
    assert_eq!(format(&RunningBroker::start(&[])), "version: 3\n", "a new cluster has the newest version");
    let broker = start_from_archive("version-1-killed.tar.gz", &[]);
    brokerctl(&broker, "cluster finalize --dry-run", "");
    assert_eq!(format(&broker), "version: 1\n");
    assert_eq!(
        brokerctl(&broker, "cluster finalize", ""),
        "raised the format version from 1 to 3\nraised security.version to 2\nraised share.version to 2\nraised streams.version to 1\n"
    );
    assert_eq!(format(&broker), "version: 3\n");
    let broker = RunningBroker::start_in(broker.kill(), &["--set=offsets_retention_minutes=1000000000"]);
    assert_eq!(brokerctl(&broker, "cluster finalize", ""), "the cluster already has format version 3\n");
    assert_data_intact(&broker);
}

#[test]
fn tiering_that_waits_for_the_upgrade_to_be_finalized_fails_the_health_check() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("--set=remote_url=file://{}", bucket.path().display());
    let broker = start_from_archive("version-1-killed.tar.gz", &[&url, "--set=remote_tier_all_topics=true"]);
    let advises_finalizing = || {
        try_brokerctl(&broker, "cluster --check", "")
            .is_err_and(|(_, message)| message.contains("cluster finalize"))
    };
    wait_until(advises_finalizing);
    brokerctl(&broker, "cluster finalize", "");
    wait_until(|| !advises_finalizing());
    wait_until(|| broker.metric("broker_restore_point_timestamp_seconds") > 0.0);
}

#[test]
fn metadata_that_older_releases_lack_is_rejected_until_the_upgrade_is_finalized() {
    let flags = [
        "--set=listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "--set=super.users=User:ANONYMOUS",
    ];
    let broker = start_from_archive("release-0.2.0-killed.tar.gz", &flags);
    let lines = [
        "acl add User:bob --topic t --operation read --host 10.0.0.0/8",
        "topic create new --config remote.copy.lag.ms=0",
        "config set topic t max.decompressed.message.bytes=100",
        "config set group g share.auto.offset.reset=earliest",
        "config set client-metrics s metrics=*",
        "config set broker 1 cordoned.log.dirs=*",
    ];
    for line in lines {
        let (_, error) = try_brokerctl(&broker, line, "").expect_err(line);
        assert!(error.contains("brokerctl cluster finalize"), "{line}: {error}");
    }
    brokerctl(
        &broker,
        "config set group g consumer.session.timeout.ms=50000 share.auto.offset.reset=latest",
        "",
    );
    brokerctl(&broker, "cluster finalize", "");
    for line in lines {
        brokerctl(&broker, line, "");
    }
}
