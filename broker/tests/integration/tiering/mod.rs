//! Tests of tiered storage, clones and restores, with a directory as the bucket. The submodules cover
//! failures and operator mistakes.

mod catalog;
mod damage;
mod followers;
mod ownership;
mod retention;
mod topics;
mod users;

use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::{RunningCluster, free_ports};
use crate::harness::{RunningBroker, wait_until};

/// Options for a tiered topic that deletes local records as soon as they are uploaded.
const TIERED: &str = "--partitions 1 --config remote.storage.enable=true --config local.retention.ms=0 --config retention.ms=-1";
/// Options for a tiered topic that keeps uploaded records on the local disk.
const TIERED_WITH_LOCAL_COPY: &str =
    "--partitions 1 --config remote.storage.enable=true --config retention.ms=-1";

pub(crate) struct Bucket {
    dir: tempfile::TempDir,
    setting: String,
}

impl Bucket {
    pub(crate) fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("bücket").tempdir().unwrap();
        Bucket { setting: format!("remote_url=file://{}", dir.path().display()), dir }
    }

    pub(crate) fn settings<'a>(&'a self, overrides: &[&'a str]) -> Vec<&'a str> {
        let common = [
            &self.setting,
            "journal_file_bytes=4MiB",
            "low_space_bytes=1MiB",
            "offsets_topic_num_partitions=2",
            "group_initial_rebalance_delay_ms=0",
            "log_retention_check_interval_ms=100",
            "log_cleaner_backoff_ms=100",
            "remote_delete_delay_ms=0",
            "remote_quarantine_ms=0",
            "restore_point_interval_ms=200",
            "restore_point_retention_ms=0",
        ];
        let is_overridden = |setting: &&str| {
            overrides.iter().any(|other| other.split('=').next() == setting.split('=').next())
        };
        common
            .into_iter()
            .filter(|setting| !is_overridden(setting))
            .chain(overrides.iter().copied())
            .collect()
    }

    fn flags<'a>(&'a self, overrides: &[&'a str]) -> Vec<&'a str> {
        self.settings(overrides).into_iter().flat_map(|setting| ["--set", setting]).collect()
    }

    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        files_in(&self.dir.path().join(kind))
    }

    /// The chunks that hold this text.
    pub(crate) fn chunks_with(&self, text: &str) -> Vec<PathBuf> {
        self.objects("chunks").into_iter().filter(|path| position_of(text, path).is_some()).collect()
    }

    /// Runs `steps` while the bucket serves only reads. It rejects writes if it seems to be unmounted.
    pub(crate) fn without_writes(&self, steps: impl FnOnce()) {
        let link = self.dir.path().join("dangling");
        std::os::unix::fs::symlink("nowhere", &link).unwrap();
        exchange(&self.dir.path().join("nodes"), &link);
        steps();
        exchange(&self.dir.path().join("nodes"), &link);
        fs::remove_file(link).unwrap();
    }

    /// Waits for a garbage collection pass, by creating a canary chunk and waiting for its deletion.
    fn await_cleanup(&self, broker: &RunningBroker) {
        run(broker, &format!("topic create canary {TIERED}"));
        tier(broker, "canary", "", "canary\n");
        run(broker, "topic delete canary");
        wait_until(|| self.chunks_with("canary").is_empty());
    }

    pub(crate) fn restore(&self, broker: &RunningBroker, options: &str) -> Result<String, String> {
        try_brokerctl(
            broker,
            format!("cluster restore file://{} {options}", self.dir.path().display()).trim_end(),
            "",
        )
        .map_err(|(_, error)| error)
    }
}

/// Swaps two paths atomically. A broker would create a directory that is absent for a moment.
fn exchange(first: &Path, second: &Path) {
    let [first, second] = [first, second].map(|path| CString::new(path.as_os_str().as_bytes()).unwrap());
    let (cwd, flags) = (libc::AT_FDCWD, libc::RENAME_EXCHANGE);
    // SAFETY: both pointers are NUL-terminated strings that outlive the call.
    let result = unsafe { libc::renameat2(cwd, first.as_ptr(), cwd, second.as_ptr(), flags) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] });
    paths.filter(|path| path.is_file()).collect()
}

pub(crate) fn position_of(text: &str, path: &Path) -> Option<usize> {
    fs::read(path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())
}

/// Flips a bit of the text in a file.
pub(crate) fn corrupt(text: &str, path: &Path) {
    // Write in place, because a concurrent check would notice a truncated file.
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[text.as_bytes()[0] ^ 1], position_of(text, path).unwrap() as u64).unwrap();
}

/// Replaces an object atomically, as an object store does. With `fs::write`, a running broker could find it
/// empty.
fn replace_object(path: &Path, content: &[u8]) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, content).unwrap();
    file.persist(path).unwrap();
}

/// Recursively copies the files that `to` lacks. Files that are deleted during the copy are skipped.
fn copy_new(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).into_iter().flatten().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_new(&entry.path(), &target);
        } else if !target.exists() {
            drop(fs::copy(entry.path(), target));
        }
    }
}

/// Waits until the health check fails with this text.
#[track_caller]
fn await_problem(broker: &RunningBroker, text: &str) {
    wait_until(|| try_brokerctl(broker, "cluster --check", "").is_err_and(|(_, error)| error.contains(text)));
}

/// Runs a command that exits with 1, and returns its standard output.
fn output_of_failure(broker: &RunningBroker, line: &str) -> String {
    let bootstrap = broker.kafka.to_string();
    let cli =
        clap::Parser::try_parse_from(["brokerctl", "-b", &bootstrap].into_iter().chain(line.split(' ')))
            .unwrap();
    let mut out = Vec::new();
    assert_eq!(brokerctl::ctl::run(&cli, &mut &b""[..], &mut out).unwrap_err().exit_code(), 1);
    String::from_utf8(out).unwrap()
}

fn run(broker: &RunningBroker, line: &str) -> String {
    brokerctl(broker, line, "")
}

fn error_of(broker: &RunningBroker, line: &str) -> String {
    try_brokerctl(broker, line, "").unwrap_err().1
}

pub(crate) fn partition(broker: &RunningBroker, topic: &str) -> Value {
    let described = try_brokerctl(broker, &format!("--json topic describe {topic}"), "");
    described
        .map_or(Value::Null, |text| serde_json::from_str::<Value>(&text).unwrap()["partitions"][0].take())
}

/// Retries an unclean election until `leader` leads. It has no effect until the controller has detected the
/// loss of the old leader.
fn elect_uncleanly(broker: &RunningBroker, topic: &str, leader: i32) {
    wait_until(|| {
        drop(try_brokerctl(broker, &format!("partition elect {topic} --unclean"), ""));
        partition(broker, topic)["leader"] == leader
    });
}

/// Produces, and waits until the records are in the bucket too.
fn upload(broker: &RunningBroker, topic: &str, records: &str) {
    brokerctl(broker, &format!("produce {topic}"), records);
    wait_until(|| {
        let log = partition(broker, topic);
        log["tiered_end_offset"].is_i64() && log["tiered_end_offset"] == log["log_end_offset"]
    });
}

/// Produces, and waits until the records are only in the bucket.
fn tier(broker: &RunningBroker, topic: &str, options: &str, records: &str) {
    brokerctl(broker, format!("produce {topic} {options}").trim_end(), records);
    await_tiered(broker, topic);
}

/// Waits until the topic's records are only in the bucket.
pub(crate) fn await_tiered(broker: &RunningBroker, topic: &str) {
    wait_until(|| {
        let log = partition(broker, topic);
        log["local_start_offset"].is_i64() && log["local_start_offset"] == log["log_end_offset"]
    });
}

/// Waits for a restore point whose round begins after this call, and returns its time in milliseconds.
fn await_point(broker: &RunningBroker, is_complete: bool) -> i64 {
    let (now_ms, mut later) =
        (std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64, std::collections::BTreeSet::new());
    wait_until(|| {
        let Ok(text) = try_brokerctl(broker, "--json cluster restore-points", "") else { return false };
        let points = serde_json::from_str::<Vec<Value>>(&text)
            .unwrap()
            .into_iter()
            .filter(|point| point["own"] == true && point["complete"] == is_complete);
        later
            .extend(points.filter_map(|point| point["time_ms"].as_i64()).filter(|time_ms| *time_ms > now_ms));
        later.len() > 1
    });
    *later.last().unwrap()
}

#[test]
fn reads_retention_and_deletion_span_both_tiers() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED}"));
    let timed = |range: std::ops::RangeInclusive<u32>| {
        range.map(|n| format!("{{\"value\":\"{n}\",\"timestamp\":{n}000}}\n")).collect::<String>()
    };
    tier(&broker, "t", "--json-input", &timed(1..=10));
    tier(&broker, "t", "--json-input", &timed(11..=20));
    run(&broker, "topic alter t --unset local.retention.ms");
    brokerctl(&broker, "produce t", &numbers(21..=30));

    let broker = RunningBroker::start_in(broker.kill(), &bucket.flags(&[]));
    assert_eq!(run(&broker, "consume t"), numbers(1..=30));
    assert_eq!(run(&broker, "consume t --from @14500 --isolation read_committed"), numbers(15..=30));
    run(&broker, "config set group workers share.auto.offset.reset=earliest");
    assert_eq!(run(&broker, "consume t --share workers --follow --count 30"), numbers(1..=30));
    let console: Value = serde_json::from_str(&broker.http_get("/v1/topics/t").1).unwrap();
    assert!(
        console["remote_bytes"].as_u64() > Some(0)
            && console["remote_bytes"] == partition(&broker, "t")["remote_bytes"],
        "{console}"
    );

    run(&broker, "records delete t --before 12 --execute");
    assert_eq!(run(&broker, "consume t"), numbers(13..=30));
    wait_until(|| bucket.objects("chunks").len() == 1);
    run(&broker, "topic alter t --set retention.ms=3600000");
    wait_until(|| bucket.objects("chunks").is_empty());
    assert_eq!(run(&broker, "consume t"), numbers(21..=30));
}

#[test]
fn disabling_tiering_requires_delete_on_disable_and_then_deletes_the_objects() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&["restore_point_interval_ms=0"]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "old\n");
    assert!(
        error_of(&broker, "topic alter t --set remote.storage.enable=false")
            .contains("remote.log.delete.on.disable")
    );
    assert!(error_of(&broker, "topic delete __remote_logs").contains("cannot be deleted"));
    run(&broker, "topic alter t --set remote.storage.enable=false --set remote.log.delete.on.disable=true");
    brokerctl(&broker, "produce t", "new\n");
    wait_until(|| bucket.objects("chunks").is_empty());
    assert_eq!((run(&broker, "consume t").as_str(), bucket.objects("points").len()), ("new\n", 0));
}

#[test]
fn a_corrupt_object_stops_the_consumer_and_fails_the_health_check() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", &numbers(1..=5));
    let path = bucket.objects("chunks").remove(0);
    tier(&broker, "t", "", &numbers(6..=9));
    let intact = fs::read(&path).unwrap();
    replace_object(&path, &[&[1], &intact[1..]].concat());
    assert!(error_of(&broker, "--timeout 1 consume t").contains("KAFKA_STORAGE_ERROR"));
    wait_until(|| {
        try_brokerctl(&broker, "--timeout 1 consume t", "").is_err()
            && try_brokerctl(&broker, "cluster --check", "")
                .is_err_and(|(_, error)| error.contains("is corrupt: checksum mismatch"))
    });
    replace_object(&path, &intact);
    assert_eq!(run(&broker, "consume t"), numbers(1..=9));
}

#[test]
fn a_missing_object_and_another_bucket_fail_the_health_check_without_a_reader() {
    let bucket = Bucket::new();
    let mut broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "1\n");
    await_point(&broker, true);
    fs::remove_file(&bucket.objects("chunks")[0]).unwrap();
    for (bucket, cause) in [
        (bucket, "is missing from the bucket"),
        (Bucket::new(), "is not the bucket that this cluster has used"),
    ] {
        broker = RunningBroker::start_in(broker.kill(), &bucket.flags(&[]));
        wait_until(|| {
            try_brokerctl(&broker, "cluster --check", "").is_err_and(|(_, error)| error.contains(cause))
        });
    }
}

#[test]
fn records_that_the_only_replica_has_lost_are_read_from_the_bucket() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["remote_upload_delay_max_ms=0"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, "topic create t --partitions 1 --config remote.storage.enable=true");
    brokerctl(&broker, "produce t", &numbers(1..=5));
    wait_until(|| partition(&broker, "t")["tiered_end_offset"] == 5);
    let (_, dir) = broker.terminate_keeping_data();
    fs::remove_dir_all(dir.path().join("data/topics/t-0")).unwrap();
    let broker = RunningBroker::start_in(dir, &flags);
    run(&broker, "cluster --wait 60");
    brokerctl(&broker, "produce t", "6\n");
    assert_eq!(run(&broker, "consume t"), numbers(1..=6));
}

#[test]
fn a_clone_shares_chunks_and_outlives_its_source() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, "topic create t --partitions 1");
    brokerctl(&broker, "produce t", &numbers(1..=5));
    assert!(error_of(&broker, "topic clone t c").contains("remote.storage.enable"));
    run(&broker, "topic alter t --set remote.storage.enable=true");
    run(&broker, "topic clone t c");
    assert!(error_of(&broker, "topic clone t c").contains("already exists"));
    assert_eq!(bucket.objects("chunks").len(), 1);
    brokerctl(&broker, "produce c", "6\n");
    run(&broker, "topic alter t --set local.retention.ms=0");
    tier(&broker, "t", "", "other\n");
    run(&broker, "topic delete t");
    wait_until(|| bucket.objects("chunks").len() == 1);
    assert_eq!(run(&broker, "consume c"), numbers(1..=6));
    run(&broker, "topic delete c");
    wait_until(|| bucket.objects("chunks").is_empty());
}

#[test]
fn compaction_in_the_bucket_removes_old_values_and_then_tombstones() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(
        &broker,
        &format!(
            "topic create t {TIERED} --config cleanup.policy=compact --config min.cleanable.dirty.ratio=0 --config delete.retention.ms=0"
        ),
    );
    for (records, remaining) in
        [("a:1\nb:1\nc:1\n", "a1,b1,c1,"), ("a:2\nb:\n", "c1,a2,b,"), ("d:1\n", "c1,a2,d1,")]
    {
        let passes = broker.metric("broker_remote_compactions_total");
        tier(&broker, "t", "-K : --null-empty", records);
        wait_until(|| {
            broker.metric("broker_remote_compactions_total") > passes && bucket.objects("chunks").len() == 1
        });
        assert_eq!(run(&broker, "consume t --format %k%s,"), remaining);
    }
    assert!(
        error_of(
            &broker,
            "topic alter t --set remote.storage.enable=false --set remote.log.delete.on.disable=true"
        )
        .contains("only in the bucket")
    );
    assert!(
        error_of(&broker, "topic alter t --set remote.log.copy.disable=true").contains("stop the compaction")
    );
}

#[test]
fn a_new_replica_copies_only_the_tail_and_an_unclean_leader_keeps_what_is_tiered() {
    let bucket = Bucket::new();
    let mut cluster = RunningCluster::start(3, &bucket.settings(&["remote_upload_delay_max_ms=0"]));
    run(cluster.node(3), "cluster --wait 60");
    run(
        cluster.node(3),
        "topic create t --partitions 1 --replication-factor 1 --config min.insync.replicas=1 --config remote.storage.enable=true",
    );
    run(cluster.node(3), "partition move t --to 1");
    let produce = |broker: &RunningBroker, last: u32| {
        brokerctl(broker, "produce t", &numbers(last - 4..=last));
        wait_until(|| partition(broker, "t")["tiered_end_offset"] == last);
    };
    produce(cluster.node(3), 5);
    run(cluster.node(3), "partition move t --to 2");
    wait_until(|| partition(cluster.node(3), "t")["local_start_offset"] == 5);
    run(cluster.node(3), "partition move t --to 2,1");
    cluster.terminate(1);
    produce(cluster.node(3), 10);
    cluster.kill(2);
    cluster.restart(1);
    await_point(cluster.node(3), false);
    elect_uncleanly(cluster.node(3), "t", 1);
    produce(cluster.node(3), 15);
    assert_eq!(run(cluster.node(3), "consume t"), numbers(1..=15));
}

#[test]
fn a_three_node_cluster_is_restored_onto_one_node_whose_backup_is_restored_again() {
    let bucket = Bucket::new();
    let cluster = RunningCluster::start(3, &bucket.settings(&["remote_tier_all_topics=true"]));
    let broker = cluster.node(1);
    run(broker, "cluster --wait 60");
    run(
        broker,
        "topic create t --partitions 1 --replication-factor 3 --config local.retention.ms=0 --config min.insync.replicas=2",
    );
    run(broker, "topic create scratch --partitions 1 --config remote.storage.enable=false");
    tier(broker, "t", "", &numbers(1..=10));
    run(broker, "topic alter t --unset local.retention.ms --unset remote.storage.enable");
    ["t", "scratch"]
        .iter()
        .for_each(|topic| drop(brokerctl(broker, &format!("produce {topic}"), &numbers(11..=20))));
    run(broker, "consume t --group g --count 7");
    let before = json(broker, "topic describe t");
    await_point(broker, true);
    assert!(bucket.restore(broker, "--force").unwrap_err().contains("needs an empty cluster"));
    drop(cluster);

    for (first, last) in [(8, 20), (21, 21)] {
        let broker = RunningBroker::start(&bucket.flags(&[]));
        assert!(bucket.restore(&broker, "--force").unwrap().contains("not covered: scratch"));
        assert_eq!(run(&broker, "consume t --group g"), numbers(first..=last));
        brokerctl(&broker, "produce t", &format!("{}\n", last + 1));
        assert_eq!(run(&broker, "consume t"), numbers(1..=last + 1));
        let after = json(&broker, "topic describe t");
        assert_eq!((&after["id"], &after["configs"]), (&before["id"], &before["configs"]));
        assert_eq!(partition(&broker, "scratch")["log_start_offset"], 10);
        await_point(&broker, true);
    }
}

#[test]
fn an_earlier_point_brings_back_a_deleted_topic_and_encrypted_secrets_and_fences_its_cluster() {
    let bucket = Bucket::new();
    let key_file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key_file, "k".repeat(32)).unwrap();
    let key = format!("restore_point_key_file={}", key_file.path().display());
    let ports = free_ports(2);
    let start = |port: u16| {
        let security = [
            "authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super_users=User:ANONYMOUS",
        ];
        RunningBroker::start(&bucket.flags(&[
            &key,
            &format!("zookeeper_listen=127.0.0.1:{port}"),
            "restore_point_retention_ms=3600000",
            security[0],
            security[1],
        ]))
    };
    let znodes = |broker: &RunningBroker, port: u16, line: &str| {
        run(broker, &format!("znodes --zookeeper 127.0.0.1:{port} {line}"))
    };
    let old = start(ports[0]);
    run(&old, &format!("topic create t {TIERED}"));
    tier(&old, "t", "", &numbers(1..=5));
    brokerctl(&old, "user set confidential", "a long password\n");
    run(&old, "acl add User:confidential --topic t --operation read");
    znodes(&old, ports[0], "set /app confidential");
    let time_ms = await_point(&old, true);
    run(&old, "topic delete t");
    await_point(&old, true);
    let objects = [bucket.objects("points"), bucket.objects("packs")].concat();
    assert!(
        !objects
            .iter()
            .flat_map(fs::read)
            .any(|bytes| String::from_utf8_lossy(&bytes).contains("confidential"))
    );

    let keyless = RunningBroker::start(&bucket.flags(&[]));
    assert!(bucket.restore(&keyless, "--force").unwrap_err().contains("restore_point_key_file"));
    let new = start(ports[1]);
    assert!(bucket.restore(&new, "--force --at 1000").unwrap_err().contains("no complete restore point"));
    bucket.restore(&new, &format!("--force --at {time_ms}")).unwrap();
    assert_eq!(run(&new, "consume t"), numbers(1..=5));
    for line in ["user list", "acl list"] {
        assert_eq!(run(&new, line), run(&old, line));
    }
    assert_eq!(znodes(&new, ports[1], "get /app").trim(), "confidential");
    assert!(partition(&new, "__znodes")["log_end_offset"].as_i64() > Some(1 << 28));
    wait_until(|| {
        try_brokerctl(&old, "cluster --check", "")
            .is_err_and(|(_, error)| error.contains("another cluster was restored"))
    });
}

#[test]
fn a_restore_keeps_the_old_default_retention_and_the_offsets_of_records_that_were_not_uploaded() {
    let bucket = Bucket::new();
    let old = RunningBroker::start(&bucket.flags(&["log_retention_ms=-1"]));
    run(
        &old,
        "topic create t --partitions 1 --config remote.storage.enable=true --config local.retention.ms=0",
    );
    tier(&old, "t", "--json-input", "{\"value\":\"ancient\",\"timestamp\":1}\n");
    run(&old, "topic alter t --unset local.retention.ms --set remote.log.copy.disable=true");
    brokerctl(&old, "produce t", "lost\nlost\n");
    await_point(&old, true);
    drop(old);
    let new = RunningBroker::start(&bucket.flags(&[]));
    assert!(bucket.restore(&new, "--force").unwrap().contains("not covered: t"));
    assert_eq!(json(&new, "topic describe t")["configs"]["retention.ms"], "-1");
    brokerctl(&new, "produce t", "new\n");
    assert_eq!(run(&new, "consume t --isolation read_committed --format %o:%s,"), "0:ancient,3:new,");
}

#[test]
fn a_restore_keeps_schemas_and_skips_the_ids_that_may_have_been_issued_since() {
    let register = |broker: &RunningBroker, schema: &str| {
        crate::harness::http::post(
            broker,
            "/v1/registry/subjects/a/versions",
            &serde_json::json!({ "schema": schema }),
        )
        .1["id"]
            .clone()
    };
    let bucket = Bucket::new();
    let old = RunningBroker::start(&bucket.flags(&[]));
    run(&old, &format!("topic create t {TIERED}"));
    assert_eq!(register(&old, r#""int""#), 1);
    await_point(&old, true);
    drop(old);
    let new = RunningBroker::start(&bucket.flags(&[]));
    bucket.restore(&new, "--force").unwrap();
    assert_eq!([r#""long""#, r#""int""#].map(|schema| register(&new, schema)), [100_002, 1]);
}

#[test]
fn a_controller_only_node_writes_points_and_restores_them() {
    let bucket = Bucket::new();
    let start = |settings: &[&str]| {
        let cluster = RunningCluster::start_controllers(1, &bucket.settings(settings));
        (cluster.join(2, &bucket.settings(settings)), cluster)
    };
    let (old, _cluster) = start(&["restore_point_retention_ms=3600000"]);
    run(&old, "topic create t --partitions 1 --config remote.storage.enable=true");
    brokerctl(&old, "produce t", &numbers(1..=5));
    run(&old, "topic clone t c");
    await_point(&old, true);
    let (new, _cluster) = start(&["restore_point_interval_ms=3600000"]);
    assert!(bucket.restore(&new, "").unwrap_err().contains("may still be running"));
    bucket.restore(&new, "--force").unwrap();
    assert_eq!(run(&new, "consume c"), numbers(1..=5));
}

#[test]
fn records_stay_deleted_if_tiering_is_enabled_again_while_their_leader_is_down() {
    let bucket = Bucket::new();
    let cluster = RunningCluster::start(1, &bucket.settings(&[]));
    let (broker, leader) = (cluster.node(1), cluster.join(2, &bucket.settings(&[])));
    run(broker, &format!("topic create t {TIERED} --replication-factor 1"));
    run(broker, "partition move t --to 2");
    tier(broker, "t", "", "old\n");
    let (_, dir) = leader.terminate_keeping_data();
    run(broker, "config set topic t remote.storage.enable=false remote.log.delete.on.disable=true");
    run(broker, "config set topic t remote.storage.enable=true remote.log.delete.on.disable=false");
    assert!(error_of(broker, "config set topic t remote.storage.epoch=0").contains("Unknown topic config"));
    let _leader = cluster.join_in(dir, 2, &bucket.settings(&[]));
    wait_until(|| bucket.objects("chunks").is_empty());
    tier(broker, "t", "", "new\n");
    assert_eq!(run(broker, "consume t"), "new\n");
}

#[test]
fn a_restored_cluster_deletes_its_predecessors_garbage_and_reports_unknown_topics() {
    let bucket = Bucket::new();
    let old = RunningBroker::start(&bucket.flags(&["restore_point_retention_ms=3600000"]));
    let create = |topic: &str| {
        run(&old, &format!("topic create {topic} {TIERED}"));
        tier(&old, topic, "", "1\n");
    };
    create("deleted");
    let garbage = bucket.objects("chunks").remove(0);
    fs::write(garbage.with_file_name("0-0000000000000001#1"), "interrupted").unwrap();
    run(&old, "topic delete deleted");
    let time_ms = await_point(&old, true);
    create("later");
    drop(old);
    let new = RunningCluster::start(1, &bucket.settings(&[]));
    bucket.restore(new.node(1), &format!("--force --at {time_ms}")).unwrap();
    wait_until(|| bucket.objects("chunks").len() == 1 && !garbage.exists());
    let unknown = bucket.objects("chunks").remove(0);
    let directory = unknown.ancestors().nth(3).unwrap().strip_prefix(bucket.dir.path()).unwrap();
    wait_until(|| new.log(1).contains(directory.to_str().unwrap()));
}

#[test]
fn a_dry_run_finds_a_missing_chunk_and_only_stored_znodes_block_a_restore() {
    use crate::znodes::{connect, create};
    let bucket = Bucket::new();
    let start =
        |overrides: &str| RunningBroker::start(&bucket.flags(&["zookeeper_listen=127.0.0.1:0", overrides]));
    let old = start("remote_tier_all_topics=false");
    create(&mut connect(&old), "/saved", "", 0).unwrap();
    await_point(&old, true);
    run(&old, &format!("topic create t {TIERED}"));
    tier(&old, "t", "", "1\n");
    await_point(&old, true);
    drop(old);
    let used = start("restore_point_interval_ms=0");
    create(&mut connect(&used), "/mine", "", 0).unwrap();
    assert!(bucket.restore(&used, "--force").unwrap_err().contains("has znodes"));

    let new = start("remote_tier_all_topics=false");
    let _waiting = connect(&new);
    bucket.restore(&new, "--dry-run").unwrap();
    fs::remove_file(&bucket.objects("chunks")[0]).unwrap();
    assert!(bucket.restore(&new, "--dry-run").unwrap_err().contains("is missing from the bucket"));
    assert!(bucket.restore(&new, "--force").unwrap_err().contains("running without 1 offset range"));
    assert_eq!(create(&mut connect(&new), "/saved", "", 0), Err(protocol::zookeeper::ErrorCode::NODE_EXISTS));
}

#[test]
fn local_retention_is_checked_against_the_default_and_a_quota_can_be_lifted() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&["remote.log.manager.copy.max.bytes.per.second=1"]));
    let unlimited = "topic create u --config remote.storage.enable=true --config local.retention.ms=-1";
    assert!(error_of(&broker, unlimited).contains("which is 604800000"));
    run(&broker, &format!("topic create t {TIERED}"));
    brokerctl(&broker, "produce t", &numbers(1..=1000));
    wait_until(|| {
        broker.metric("broker_remote_uploaded_bytes_total")
            + broker.metric("broker_remote_packed_bytes_total")
            > 1000.0
    });
    run(&broker, "config set broker 1 remote.log.manager.copy.max.bytes.per.second=1000000");
    tier(&broker, "t", "", "more\n");
}

#[test]
fn an_offline_untiered_partition_is_restored_empty_and_reuses_no_offset() {
    let bucket = Bucket::new();
    let mut cluster = RunningCluster::start(1, &bucket.settings(&[]));
    let broker = cluster.node(1);
    for topic in ["t", "deleted", "idle"] {
        run(broker, &format!("topic create {topic} {TIERED}"));
        tier(broker, topic, "", "old\n");
    }
    // After a restart, one pack covers all three topics.
    cluster.kill(1);
    cluster.restart(1);
    let (broker, other) = (cluster.node(1), cluster.join(2, &bucket.settings(&[])));
    await_point(broker, true);
    run(broker, "topic delete deleted");
    run(broker, "partition move t --to 2");
    run(broker, "config set topic t remote.storage.enable=false remote.log.delete.on.disable=true");
    wait_until(|| bucket.objects("chunks").len() == 1);
    other.terminate();
    await_point(broker, true);
    drop(cluster);
    let new = RunningBroker::start(&bucket.flags(&[]));
    bucket.restore(&new, "--dry-run").unwrap();
    bucket.restore(&new, "--force").unwrap();
    brokerctl(&new, "produce t", "new\n");
    assert_eq!(run(&new, "consume t --format %o:%s"), format!("{}:new", 1_i64 << 44));
}

#[test]
fn a_default_of_compaction_prevents_disabling_and_a_cluster_does_not_restore_itself() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(
        &bucket.flags(&["log.cleanup.policy=compact", "restore_point_retention_ms=3600000"]),
    );
    run(&broker, &format!("topic create t {TIERED}"));
    let disable = "config set topic t remote.storage.enable=false remote.log.delete.on.disable=true cleanup.policy=delete";
    assert!(error_of(&broker, disable).contains("only in the bucket"));
    await_point(&broker, true);
    run(&broker, "topic delete t");
    assert!(bucket.restore(&broker, "--force").unwrap_err().contains("its own backup"));
}
