//! Tests of compacted copies, whose configs and records arrive at different times.

use super::accidents::await_unhealthy;
use super::commands::assert_has;
use super::*;

const FAST_CLEANER: &str = "log_cleaner_backoff_ms=50";
const EAGER: &str = "--config max.compaction.lag.ms=1";

/// Deletes the key `gone` from partition 0, and waits until its tombstone is removed too.
pub(super) fn expire_key(source: &RunningBroker) {
    brokerctl(source, "produce t --partition 0 --json-input", "{\"key\":\"gone\",\"value\":null}\n");
    wait_until(|| {
        brokerctl(source, "produce t --partition 0 -K :", "other:1\n");
        !run(source, "consume t --json").contains("gone")
    });
}

#[test]
fn a_raised_retention_does_not_hide_a_missed_tombstone() {
    let (source, mut target) = (Site::start(&[FAST_CLEANER]), Site::start(&[]));
    let configs = "--config cleanup.policy=compact --config delete.retention.ms=6000";
    run(&source, &format!("topic create t {configs} {EAGER}"));
    brokerctl(&source, "produce t -K :", "gone:secret\n");
    create(&target, &source, "--max-rate 1000");
    await_copied(&target, &source, "t");
    // The throttle keeps the gap from being copied before the next pass.
    for key in ["a", "b"] {
        brokerctl(&source, "produce t -K :", &format!("{key}:{}\n", "v".repeat(500_000)));
    }
    expire_key(&source);
    run(&source, "topic alter t --set delete.retention.ms=3600000");
    assert_has(&await_problem(&target, "notice"), &["delete.retention.ms of t waits"]);
    target.restart();
    run(&target, "mirror update dr --max-rate 0");
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);

    wait_until(|| run(&target, "topic describe t").contains("delete.retention.ms = 3600000"));
    run(&target, "mirror resync dr --wait 45");
    await_copied(&target, &source, "t");
    assert!(!run(&target, "consume t").contains("secret"));
}

#[test]
fn a_missed_tombstone_is_noticed_while_another_partition_delays_the_policy() {
    let (mut source, mut target) = (Site::start(&[FAST_CLEANER]), Site::start(&[]));
    run(&source, &format!("topic create t --partitions 2 --config delete.retention.ms=6000 {EAGER}"));
    for record in ["gone:secret\n", "stays:1\n"] {
        brokerctl(&source, "produce t --partition 0 -K :", record);
    }
    source.snapshot();
    brokerctl(&source, "produce t --partition 1 -K :", "lost:1\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    source.roll_back();
    await_problem(&target, "diverged");

    target.kill();
    run(&source, "topic alter t --set cleanup.policy=compact");
    expire_key(&source);
    target.restart();
    wait_until(|| await_problem(&target, "diverged").contains("missed tombstones"));
}

#[test]
fn a_copy_does_not_compact_what_the_source_receives_after_it_has_stopped_compacting() {
    let (source, target) = (Site::start(&[]), Site::start(&[FAST_CLEANER]));
    run(&source, &format!("topic create t --config cleanup.policy=compact {EAGER}"));
    brokerctl(&source, "produce t -K :", "old:superseded\nold:latest\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    wait_until(|| run(&target, "consume t") == "latest\n");
    super::sync::await_pass(&target, &source, "first");

    run(&source, "topic alter t --set cleanup.policy=delete");
    let mut count = 0;
    wait_until(|| {
        brokerctl(&source, "produce t -K :", "new:kept\n");
        count += 1;
        run(&target, "topic describe t").contains("cleanup.policy = delete")
    });
    await_copied(&target, &source, "t");
    assert_eq!(run(&target, "consume t").matches("kept").count(), count);
}

#[test]
fn a_copy_from_a_bucket_is_as_old_as_its_restore_point() {
    let (bucket, files) = (tempfile::tempdir().expect("created"), tempfile::tempdir().expect("created"));
    let url = format!("file://{}", bucket.path().display());
    fs::write(files.path().join("east.toml"), format!("remote_url = \"{url}\"")).expect("written");
    let target = Site::start(&[&format!("mirror_config_dir={}", files.path().display())]);
    let url = format!("remote_url={url}");
    let settings = ["restore_point_interval_ms=12000", "log_retention_check_interval_ms=100"];
    let source =
        Site::start(&[&url, settings[0], settings[1], "remote_upload_delay_max_ms=1000", FAST_CLEANER]);
    let configs = "--config cleanup.policy=compact --config delete.retention.ms=2000";
    run(&source, &format!("topic create t {configs} {EAGER} --config remote.storage.enable=true"));
    brokerctl(&source, "produce t -K :", "gone:secret\n");
    wait_until(|| try_brokerctl(&target, "mirror create dr --from-bucket east.toml", "").is_ok());
    await_copied(&target, &source, "t");
    expire_key(&source);
    assert_has(&await_unhealthy(&target, "diverged"), &["missed tombstones"]);
}
