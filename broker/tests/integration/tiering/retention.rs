//! Tests that a tiered partition keeps no local data longer than its configs allow.

use super::*;

fn is_on_disk(cluster: &RunningCluster, text: &str) -> bool {
    let files = fs::read_dir(cluster.data_dir(1).join("topics/t-0")).unwrap().flatten();
    files.into_iter().any(|file| position_of(text, &file.path()).is_some())
}

#[test]
fn retention_continues_while_the_bucket_is_down() {
    for limit in ["retention.ms=1", "retention.bytes=0"] {
        let bucket = Bucket::new();
        let mut cluster = RunningCluster::start(1, &bucket.settings(&[]));
        run(cluster.node(1), &format!("topic create t {TIERED}"));
        tier(cluster.node(1), "t", "", "uploaded\n");
        await_point(cluster.node(1), true);
        let (nodes, moved) = (bucket.dir.path().join("nodes"), bucket.dir.path().join("away"));
        fs::rename(&nodes, &moved).unwrap();
        // Replace the directory with a file, so that writes under it fail.
        fs::write(&nodes, "").unwrap();
        cluster.terminate(1);
        cluster.restart(1);
        brokerctl(cluster.node(1), "produce t", "local\n");
        await_problem(cluster.node(1), "nodes");
        run(cluster.node(1), &format!("topic alter t --unset local.retention.ms --set {limit}"));
        wait_until(|| {
            partition(cluster.node(1), "t")["log_start_offset"] == 2 && !is_on_disk(&cluster, "local")
        });
        fs::remove_file(&nodes).unwrap();
        fs::rename(&moved, &nodes).unwrap();
        run(cluster.node(1), "cluster --wait 60");
        wait_until(|| bucket.objects("chunks").is_empty());
    }
}

#[test]
fn a_compacted_value_is_removed_from_the_active_segment_of_an_idle_topic() {
    let bucket = Bucket::new();
    let mut cluster = RunningCluster::start(1, &bucket.settings(&["remote_upload_delay_max_ms=0"]));
    let configs =
        "--config cleanup.policy=compact --config retention.ms=-1 --config min.compaction.lag.ms=3600000";
    run(
        cluster.node(1),
        &format!("topic create t --partitions 1 --config remote.storage.enable=true {configs}"),
    );
    brokerctl(cluster.node(1), "produce t -K :", "key:secret\nkey:public\n");
    cluster.terminate(1);
    assert!(is_on_disk(&cluster, "secret"));
    cluster.restart(1);
    run(cluster.node(1), "topic alter t --set min.compaction.lag.ms=0");
    wait_until(|| !is_on_disk(&cluster, "secret") && bucket.chunks_with("secret").is_empty());
    assert_eq!(run(cluster.node(1), "consume t"), "public\n");
}
