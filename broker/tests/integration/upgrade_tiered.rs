//! Tests that a data directory and a bucket of release 0.3.0 (c19e58af) open without loss, and that the
//! bucket alone restores a cluster.
//!
//! The script `tests/data/make-release-0.3.0` creates the archive and documents its contents.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::{RunningBroker, wait_until};
use crate::upgrade::unpack;

/// Settings that keep the archive's old restore points and objects from expiring.
const KEEP: [&str; 2] = ["restore_point_retention_ms=1000000000000", "remote_delete_delay_ms=1000000000000"];
const EXPIRE: [&str; 2] = ["restore_point_retention_ms=0", "remote_delete_delay_ms=0"];

struct Release {
    dir: tempfile::TempDir,
}

impl Release {
    fn unpack() -> Self {
        Release { dir: unpack("release-0.3.0-tiered.tar.gz") }
    }

    fn url(&self) -> String {
        format!("file://{}", self.dir.path().join("bucket").display())
    }

    /// Starts a broker with the bucket, on the data directory in `dir`.
    fn start_at(&self, dir: &Path, expiry: [&str; 2]) -> RunningBroker {
        let url = format!("remote_url={}", self.url());
        let key = format!("restore_point_key_file={}", self.dir.path().join("restore.key").display());
        let settings = [
            &url,
            &key,
            "journal_file_bytes=1M",
            "offsets_retention_minutes=1000000000",
            "log_retention_check_interval_ms=100",
            "restore_point_interval_ms=200",
        ];
        let flags: Vec<_> =
            settings.into_iter().chain(expiry).flat_map(|setting| ["--set", setting]).collect();
        let mut broker = RunningBroker::launch_at(dir, &flags);
        broker.wait_until_ready();
        brokerctl(&broker, "cluster --wait 60", "");
        broker
    }

    /// Restores a new cluster in `dir`, after the old one has lost its disk.
    fn restore_at(&self, dir: &Path, options: &str) -> RunningBroker {
        let broker = self.start_at(dir, KEEP);
        brokerctl(&broker, format!("cluster restore {} --force {options}", self.url()).trim_end(), "");
        broker
    }

    /// The chunk of the topic `deleted`.
    fn garbage(&self) -> PathBuf {
        let mut paths = vec![self.dir.path().join("bucket/chunks")];
        loop {
            let path = paths.pop().expect("the deleted topic has a chunk");
            if path.is_dir() {
                paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else if String::from_utf8_lossy(&fs::read(&path).unwrap()).contains("of the deleted topic") {
                return path;
            }
        }
    }
}

fn consume(broker: &RunningBroker, arguments: &str) -> String {
    brokerctl(broker, &format!("consume {arguments}"), "")
}

fn empty_directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk")
}

fn assert_has_chunks(broker: &RunningBroker) {
    assert_eq!(consume(broker, "paged"), numbers(1..=70));
    assert_eq!(consume(broker, "clone --partition 0"), numbers(1..=100) + "cloned\n");
    assert_eq!(consume(broker, "clone --partition 1"), numbers(1..=100));
    assert_eq!(consume(broker, "latest --format %o:%k=%s,"), "2:c=1,3:a=2,4:b=2,");
}

fn assert_has_everything(broker: &RunningBroker) {
    assert_has_chunks(broker);
    assert_eq!(consume(broker, "orders --partition 0"), numbers(1..=250));
    assert_eq!(consume(broker, "orders --partition 1"), numbers(151..=250));
    assert_eq!(consume(broker, "packed"), numbers(1..=20));
    assert!(try_brokerctl(broker, "topic describe deleted", "").is_err());
    assert_eq!(json(broker, "group describe billing")["partitions"][0]["committed"], 40);
}

/// Waits for a complete point whose round began after this call.
fn await_point(broker: &RunningBroker) {
    let newest = || broker.metric("broker_restore_point_timestamp_seconds");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    wait_until(|| newest() > now);
    let first = newest();
    wait_until(|| newest() > first);
}

#[test]
fn a_directory_and_its_bucket_open_intact_before_and_after_finalizing() {
    let release = Release::unpack();
    let garbage = release.garbage();
    let broker = release.start_at(release.dir.path(), KEEP);
    assert_has_everything(&broker);
    await_point(&broker);
    assert!(brokerctl(&broker, "cluster finalize", "").contains("from 2 to"));
    assert_has_everything(&broker);
    assert!(garbage.exists(), "earlier restore points need it");
    drop(broker);

    let broker = release.start_at(release.dir.path(), EXPIRE);
    wait_until(|| !garbage.exists());
    brokerctl(&broker, "topic alter packed --set local.retention.ms=0", "");
    wait_until(|| json(&broker, "topic describe packed")["partitions"][0]["local_start_offset"] == 20);
    assert_has_everything(&broker);
    assert_eq!(consume(&broker, "local"), numbers(1..=5));
    await_point(&broker);
    brokerctl(&broker, "cluster --check", "");
    drop(broker);

    // The new points refer to the chunks and the page of the old release.
    let dir = empty_directory();
    assert_has_everything(&release.restore_at(dir.path(), ""));
}

#[test]
fn the_bucket_alone_restores_a_cluster() {
    let (release, dir) = (Release::unpack(), empty_directory());
    let broker = release.restore_at(dir.path(), "");
    assert_has_everything(&broker);
    brokerctl(&broker, "produce local", "new\n");
    assert_eq!(consume(&broker, "local --format %o:%s"), "5:new", "it is not tiered");
    await_point(&broker);
    brokerctl(&broker, "cluster --check", "");
}

#[test]
fn an_earlier_point_has_the_deleted_topic() {
    let (release, dir) = (Release::unpack(), empty_directory());
    let time_ms = fs::read_to_string(release.dir.path().join("before-deletion-ms")).unwrap();
    let broker = release.restore_at(dir.path(), &format!("--at {time_ms}"));
    assert_has_chunks(&broker);
    assert_eq!(consume(&broker, "orders --partition 0"), numbers(1..=200));
    assert_eq!(consume(&broker, "deleted"), "a record of the deleted topic\n");
}
