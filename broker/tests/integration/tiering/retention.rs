//! Tests that a tiered partition keeps no local data longer than its configs allow.

use super::*;

fn is_on_disk(dir: &Path, text: &str) -> bool {
    let files = fs::read_dir(dir.join("data/topics/t-0")).unwrap().flatten();
    files.into_iter().any(|file| position_of(text, &file.path()).is_some())
}

#[test]
fn retention_continues_while_the_bucket_is_down() {
    for limit in ["retention.ms=1", "retention.bytes=0"] {
        let bucket = Bucket::new();
        let flags = bucket.flags(&[]);
        let broker = RunningBroker::start(&flags);
        run(&broker, &format!("topic create t {TIERED}"));
        tier(&broker, "t", "", "uploaded\n");
        await_point(&broker, true);
        let (nodes, moved) = (bucket.dir.path().join("nodes"), bucket.dir.path().join("away"));
        fs::rename(&nodes, &moved).unwrap();
        // Replace the directory with a file, so that writes under it fail.
        fs::write(&nodes, "").unwrap();
        let (_, dir) = broker.terminate_keeping_data();
        let path = dir.path().to_owned();
        let broker = RunningBroker::start_in(dir, &flags);
        brokerctl(&broker, "produce t", "local\n");
        await_problem(&broker, "nodes");
        run(&broker, &format!("topic alter t --unset local.retention.ms --set {limit}"));
        wait_until(|| partition(&broker, "t")["log_start_offset"] == 2 && !is_on_disk(&path, "local"));
        fs::remove_file(&nodes).unwrap();
        fs::rename(&moved, &nodes).unwrap();
        run(&broker, "cluster --wait 60");
        wait_until(|| bucket.objects("chunks").is_empty());
    }
}

#[test]
fn a_compacted_value_is_removed_from_the_active_segment_of_an_idle_topic() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["remote_upload_delay_max_ms=0"]);
    let broker = RunningBroker::start(&flags);
    let configs =
        "--config cleanup.policy=compact --config retention.ms=-1 --config min.compaction.lag.ms=3600000";
    run(&broker, &format!("topic create t --partitions 1 --config remote.storage.enable=true {configs}"));
    brokerctl(&broker, "produce t -K :", "key:secret\nkey:public\n");
    let (_, dir) = broker.terminate_keeping_data();
    let path = dir.path().to_owned();
    assert!(is_on_disk(&path, "secret"));
    let broker = RunningBroker::start_in(dir, &flags);
    run(&broker, "topic alter t --set min.compaction.lag.ms=0");
    wait_until(|| !is_on_disk(&path, "secret") && bucket.chunks_with("secret").is_empty());
    assert_eq!(run(&broker, "consume t"), "public\n");
}
