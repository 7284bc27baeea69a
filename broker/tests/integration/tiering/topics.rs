//! Tests of `brokerctl topic restore` and `topic clone`.

use super::*;

#[test]
fn a_deleted_topic_is_restored_and_survives_the_garbage_collection_of_its_original() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["restore_point_retention_ms=3600000"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED} --config max.message.bytes=12345"));
    run(&broker, "topic create untiered");
    tier(&broker, "t", "", &numbers(1..=5));
    let early_ms = await_point(&broker, true);
    run(&broker, "topic alter t --unset local.retention.ms");
    brokerctl(&broker, "produce t", &numbers(6..=10));
    await_point(&broker, true);
    assert!(error_of(&broker, "topic restore t").contains("--as"));
    assert!(error_of(&broker, "topic restore untiered --as u").contains("was not tiered"));
    assert!(error_of(&broker, "topic restore absent").contains("No restore point"));
    assert!(error_of(&broker, "topic restore t --as a/b").contains("a/b"));
    let original = json(&broker, "topic describe t");
    run(&broker, "topic delete t");
    await_point(&broker, true);

    assert!(
        run(&broker, "topic restore t --dry-run").contains("would restore topic t (1 partition, 10 offsets)")
    );
    assert!(try_brokerctl(&broker, "topic describe t", "").is_err());
    run(&broker, "topic restore t");
    run(&broker, &format!("topic restore t --at {early_ms} --as early"));
    let restored = json(&broker, "topic describe t");
    assert!(restored["configs"] == original["configs"] && restored["id"] != original["id"]);
    brokerctl(&broker, "produce t", "11\n");

    let broker = RunningBroker::start_in(broker.kill(), &bucket.flags(&[]));
    bucket.await_cleanup(&broker);
    assert_eq!(
        ["t", "early"].map(|topic| run(&broker, &format!("consume {topic}"))),
        [numbers(1..=11), numbers(1..=5)]
    );
    run(&broker, "topic delete t early");
    wait_until(|| bucket.objects("chunks").is_empty());
}

#[test]
fn the_console_waits_for_the_download_of_a_record() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["remote_fetch_max_wait_ms=0"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", &numbers(1..=5));
    let broker = RunningBroker::start_in(broker.terminate_keeping_data().1, &flags);
    assert_eq!(crate::harness::http::get(&broker, "/v1/topics/t/records/0/2")["value"]["text"], "3");
    assert_eq!(broker.http_get("/v1/topics/t/records/0/5").0, 404);
}

#[test]
fn a_clone_can_be_described_as_soon_as_it_exists() {
    let bucket = Bucket::new();
    let cluster = RunningCluster::start(3, &bucket.settings(&[]));
    let node = cluster.node(1);
    run(node, "topic create t --partitions 3 --replication-factor 3 --config remote.storage.enable=true");
    brokerctl(node, "produce t", &numbers(1..=30));
    run(node, "topic clone t c");
    run(node, "topic describe c");
}
