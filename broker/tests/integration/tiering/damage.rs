//! Tests of damaged objects: a passing health check implies a working backup, and damage loses only the
//! affected records.

use super::*;

const NO_UPLOAD_DELAY: &str = "remote_upload_delay_max_ms=0";

#[test]
fn a_damaged_chunk_is_uploaded_again_before_its_local_copy_is_deleted() {
    let damages: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
        |path| corrupt("record", path),
    ];
    for damage in damages {
        let bucket = Bucket::new();
        let broker = RunningBroker::start(&bucket.flags(&[NO_UPLOAD_DELAY]));
        run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
        upload(&broker, "t", "record\n");
        damage(&bucket.chunks_with("record")[0]);
        run(&broker, "topic alter t --set local.retention.ms=0");
        tier(&broker, "t", "", "next\n");
        assert_eq!(run(&broker, "consume t"), "record\nnext\n");
        let newest_ms = await_point(&broker, true);
        run(&broker, &format!("cluster verify --newer-than {newest_ms}"));
        assert!(error_of(&broker, "cluster verify --newer-than 2999-01-01T00:00:00Z").contains("is older"));
    }
}

#[test]
fn a_chunk_that_exceeds_the_scrub_rate_is_verified_before_its_local_copy_is_deleted() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[NO_UPLOAD_DELAY, "remote_scrub_bytes_per_second=1"]));
    let record = format!("record{}\n", "x".repeat(10_000));
    run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
    upload(&broker, "t", &record);
    corrupt("record", &bucket.chunks_with("record")[0]);
    run(&broker, "topic alter t --set local.retention.ms=0");
    tier(&broker, "t", "", "next\n");
    assert_eq!(run(&broker, "consume t"), record + "next\n");
}

#[test]
fn a_damaged_chunk_is_uploaded_again_before_a_reassignment_deletes_its_local_copy() {
    let bucket = Bucket::new();
    let cluster = RunningCluster::start(2, &bucket.settings(&[NO_UPLOAD_DELAY]));
    let broker = cluster.node(1);
    run(broker, "cluster --wait 60");
    run(broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY} --replication-factor 1"));
    run(broker, "partition move t --to 1");
    upload(broker, "t", "record\n");
    corrupt("record", &bucket.chunks_with("record")[0]);
    run(broker, "partition move t --to 2");
    wait_until(|| partition(broker, "t")["local_start_offset"] == 1);
    assert_eq!(run(broker, "consume t"), "record\n");
}

#[test]
fn a_missing_chunk_is_reported_to_the_other_replicas() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "record\n");
    fs::remove_file(&bucket.chunks_with("record")[0]).unwrap();
    wait_until(|| !bucket.objects("damaged").is_empty());
}

#[test]
fn a_consumer_reaches_the_end_of_a_log_whose_last_offsets_were_accepted_as_lost() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED}"));
    ["first\n", "lost\n"].iter().for_each(|record| tier(&broker, "t", "", record));
    fs::remove_file(&bucket.chunks_with("lost")[0]).unwrap();
    await_problem(&broker, "offsets 1 to 1 of t-0 cannot be read");
    run(&broker, "log repair --execute");
    for isolation in ["read_uncommitted", "read_committed"] {
        assert_eq!(run(&broker, &format!("consume t --isolation {isolation}")), "first\n");
    }
}

#[test]
fn the_scrub_finds_a_flipped_bit_and_its_report_survives_a_restart() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&["log_scrub_interval_ms=100"]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "record\n");
    let chunk = bucket.chunks_with("record").remove(0);
    let intact = fs::read(&chunk).unwrap();
    corrupt("record", &chunk);
    await_problem(&broker, "offsets 0 to 0 of t-0 cannot be read");
    // An object that is still being written has a `#` suffix.
    wait_until(|| bucket.objects("damaged").iter().any(|path| !path.to_string_lossy().contains('#')));
    let broker = RunningBroker::start_in(broker.kill(), &bucket.flags(&["remote_scrub_bytes_per_second=0"]));
    await_problem(&broker, "checksum mismatch");
    replace_object(&chunk, &intact);
    run(&broker, "cluster --wait 60");
    wait_until(|| bucket.objects("damaged").is_empty());
}

#[test]
fn a_repair_drops_only_the_offsets_of_a_lost_chunk() {
    for policy in ["delete", "compact"] {
        let bucket = Bucket::new();
        let broker = RunningBroker::start(&bucket.flags(&[]));
        let configs = format!("--config cleanup.policy={policy} --config min.compaction.lag.ms=3600000");
        run(&broker, &format!("topic create t {TIERED} {configs}"));
        ["a:first\n", "b:lost\nc:too\n", "d:last\n"]
            .iter()
            .for_each(|records| tier(&broker, "t", "-K :", records));
        fs::write(&bucket.chunks_with("lost")[0], "").unwrap();
        await_problem(&broker, "offsets 1 to 2 of t-0 cannot be read");
        await_point(&broker, true);
        assert!(
            output_of_failure(&broker, "cluster verify --quick").contains("missing: t-0, offsets 1 to 2")
        );
        assert!(run(&broker, "log repair").contains("offsets 1 to 2 are missing"));
        assert!(error_of(&broker, "--timeout 1 consume t").contains("KAFKA_STORAGE_ERROR"));
        run(&broker, "log repair --execute");
        assert_eq!(run(&broker, "consume t --format %o:%s,"), "0:first,3:last,");
        run(&broker, "topic alter t --set min.compaction.lag.ms=0");
        tier(&broker, "t", "-K :", "e:more\n");
        await_point(&broker, true);
        run(&broker, "cluster verify");
        assert_eq!(run(&broker, "consume t --format %o:%s,"), "0:first,3:last,4:more,");
    }
}

#[test]
fn the_intact_blocks_of_a_corrupt_chunk_are_kept() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
    for text in ["first", "corrupt", "last"] {
        brokerctl(&broker, "produce t -K :", &format!("{text}:{}\n", "x".repeat(300_000)));
    }
    run(&broker, "topic alter t --set local.retention.ms=0");
    tier(&broker, "t", "-K :", "small:x\n");
    assert_eq!(bucket.chunks_with("first"), bucket.chunks_with("last"));
    await_point(&broker, true);
    corrupt("corrupt", &bucket.chunks_with("corrupt")[0]);
    run(&broker, "cluster verify --quick");
    assert!(output_of_failure(&broker, "cluster verify").contains("missing: t-0, offsets 1 to 1"));
    assert!(output_of_failure(&broker, "log verify t").contains("offsets 1 to 1"));
    run(&broker, "log repair --execute");
    assert_eq!(run(&broker, "consume t --format %o:%k,"), "0:first,2:last,3:small,");
}

#[test]
fn deleted_or_corrupt_packs_fail_the_health_check_and_are_rewritten() {
    let damages: [fn(&Path); 2] = [|path| fs::remove_file(path).unwrap(), |path| corrupt("record", path)];
    for damage in damages {
        let bucket = Bucket::new();
        let broker = RunningBroker::start(&bucket.flags(&["log_scrub_interval_ms=100"]));
        run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
        brokerctl(&broker, "produce t", "record\n");
        await_point(&broker, true);
        bucket
            .objects("packs")
            .iter()
            .filter(|path| position_of("record", path).is_some())
            .for_each(|path| damage(path));
        await_problem(&broker, "packs/");
        await_point(&broker, true);
        drop(broker);
        let new = RunningBroker::start(&bucket.flags(&[]));
        run(&new, "cluster verify");
        assert_eq!(bucket.objects("owners").len(), 1);
        bucket.restore(&new, "--force").unwrap();
        assert_eq!(run(&new, "consume t"), "record\n");
    }
}

#[test]
fn a_node_without_the_bucket_fails_the_health_check() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
    let broker = RunningBroker::start_in(broker.kill(), &[]);
    await_problem(&broker, "topic t is tiered, but remote_url is not set");

    let (unmounted, bucket) = (Bucket::new(), Bucket::new());
    let cluster = RunningCluster::start_controllers(1, &unmounted.settings(&[]));
    let broker = cluster.join(2, &[&bucket.setting]);
    run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
    wait_until(|| try_brokerctl(&broker, "cluster --check", "").is_err());
    assert_eq!(broker.metric("broker_restore_point_timestamp_seconds"), 0.0);
    assert!(crate::harness::has_metric(
        &broker.http_get("/metrics").1,
        "broker_restore_point_timestamp_seconds"
    ));
}

/// Returns the bucket of a stopped cluster whose topics `t` and `other` are only in packs, with one pack per
/// record of `t`.
fn bucket_with_packs(records: &[&str]) -> Bucket {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    ["t", "other"]
        .iter()
        .for_each(|topic| drop(run(&broker, &format!("topic create {topic} {TIERED_WITH_LOCAL_COPY}"))));
    brokerctl(&broker, "produce other", "safe\n");
    for record in records {
        await_point(&broker, true);
        brokerctl(&broker, "produce t", &format!("{record}\n"));
    }
    await_point(&broker, true);
    bucket
}

fn pack_with(bucket: &Bucket, text: &str) -> PathBuf {
    bucket.objects("packs").into_iter().find(|path| position_of(text, path).is_some()).unwrap()
}

#[test]
fn a_restore_leaves_out_only_the_damaged_pieces_of_packs() {
    let bucket = bucket_with_packs(&["first", "second", "third", "fourth"]);
    corrupt("PACK", &pack_with(&bucket, "first"));
    ["second", "fourth"].iter().for_each(|text| corrupt(text, &pack_with(&bucket, text)));
    let new = RunningBroker::start(&bucket.flags(&[]));
    let report =
        output_of_failure(&new, &format!("cluster restore file://{} --force", bucket.dir.path().display()));
    let missing: Vec<_> =
        report.lines().filter_map(|line| line.strip_prefix("missing: ")?.split(" (").next()).collect();
    assert_eq!(missing, ["t-0, offsets 1 to 1", "t-0, offsets 3 to 3"], "{report}");
    assert!(!report.contains("is restored"));
    assert_eq!(run(&new, "consume other"), "safe\n");
    let new = RunningBroker::start_in(new.kill(), &bucket.flags(&[]));
    assert!(error_of(&new, "--timeout 1 consume t").contains("KAFKA_STORAGE_ERROR"));
    run(&new, "log repair --execute");
    brokerctl(&new, "produce t", "new\n");
    assert_eq!(run(&new, "consume t"), "first\nthird\nnew\n");
    await_point(&new, true);
}

#[test]
fn a_restore_with_a_missing_pack_requires_allow_partial() {
    let bucket = bucket_with_packs(&["first", "second", "third"]);
    fs::remove_file(pack_with(&bucket, "second")).unwrap();
    let new = RunningBroker::start(&bucket.flags(&[]));
    assert!(bucket.restore(&new, "--force").unwrap_err().contains("--allow-partial"));
    let report = output_of_failure(
        &new,
        &format!("cluster restore file://{} --force --allow-partial", bucket.dir.path().display()),
    );
    assert!(report.contains("missing: t-0, offsets 1 to 1"), "{report}");
    run(&new, "log repair --execute");
    assert_eq!(
        ["t", "other"].map(|topic| run(&new, &format!("consume {topic}"))),
        ["first\nthird\n", "safe\n"]
    );
}

#[test]
fn huge_objects_count_as_corrupt_and_are_not_read() {
    let bucket = Bucket::new();
    let old = RunningBroker::start(&bucket.flags(&[]));
    run(&old, &format!("topic create t {TIERED}"));
    await_point(&old, true);
    drop(old);
    // Sparse files, larger than any memory.
    for object in ["clusters", "points"].into_iter().flat_map(|kind| bucket.objects(kind)) {
        fs::File::options().write(true).open(object).unwrap().set_len(1 << 40).unwrap();
    }
    let new = RunningBroker::start(&bucket.flags(&[]));
    let error = bucket.restore(&new, "--force").unwrap_err();
    assert!(error.contains("is corrupt: unexpected content"), "{error}");
}
