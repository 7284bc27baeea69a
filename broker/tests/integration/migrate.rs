//! Tests of `brokerctl migrate`: records keep their offsets, groups resume from their committed offsets, and
//! the target accepts producers only after `finish`.

mod access;
mod divergence;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use protocol::ErrorCode;
use protocol::messages::copy_records::{CopyPartition, CopyRecordsRequest, CopyTopic};
use protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use protocol::records::{BatchBuilder, BatchOptions, fill_gap};
use protocol::wire::Records;

/// Returns the log start offset and log end offset of each partition.
fn bounds(broker: &RunningBroker, topic: &str) -> Vec<(i64, i64)> {
    let described = json(broker, &format!("topic describe {topic}"));
    let partitions = described["partitions"].as_array().cloned().unwrap_or_default();
    let offset = |row: &serde_json::Value, name: &str| row[name].as_i64().expect("an offset");
    partitions.iter().map(|row| (offset(row, "log_start_offset"), offset(row, "log_end_offset"))).collect()
}

#[test]
fn a_topic_and_its_group_migrate_despite_new_records_and_a_crash_of_the_target() {
    let old = RunningBroker::start(&[]);
    let new = RunningBroker::start(&[]);
    brokerctl(&old, "topic create orders --partitions 2 --config retention.ms=7200000", "");
    brokerctl(&old, "topic create empty", "");
    brokerctl(&new, "topic create empty", "");
    brokerctl(&old, "produce orders --partition 0 --idempotent -z lz4 -K : -H a=b", "k:v\nk:w\nl:x\n");
    brokerctl(&old, "produce orders --partition 1 --idempotent", &numbers(1..=100));
    brokerctl(&old, "records delete orders --before 2 --execute", "");
    brokerctl(&old, "group reset billing --topic orders:0 --to-latest --execute", "");
    brokerctl(&old, "group reset billing --topic orders:1 --to-offset 60 --execute", "");
    brokerctl(
        &old,
        "config set group billing streams.num.standby.replicas=1 consumer.session.timeout.ms=50001",
        "",
    );
    brokerctl(&new, "config set group billing consumer.session.timeout.ms=50002", "");
    let migrate = format!("migrate --from {}", old.kafka);
    let plan = brokerctl(&new, &format!("{migrate} --dry-run"), "");
    assert!(plan.contains("create and copy") && plan.ends_with("No changes were made.\n"), "{plan}");
    assert_eq!(json(&new, "topic list").as_array().map(Vec::len), Some(1));
    let output = brokerctl(&new, &format!("{migrate} --once --into-empty"), "");
    assert!(output.contains("checked: 99 records identical in both clusters"), "{output}");
    assert_eq!(bounds(&new, "orders"), [(2, 3), (2, 100)]);
    let configs = brokerctl(&new, "config get group billing", "");
    assert!(configs.contains("streams.num.standby.replicas") && configs.contains("50002"), "{configs}");

    // The target rejects producers until the migration is finished.
    let (code, message) = try_brokerctl(&new, "produce orders", "mine\n").expect_err("rejected");
    assert!(code == 1 && message.contains("is being migrated from another cluster"), "{message}");
    brokerctl(&old, "produce orders --partition 1", &numbers(101..=150));
    let new = RunningBroker::start_in(new.kill(), &[]);
    let status = json(&new, &migrate.replace("migrate", "migrate status"));
    assert_eq!(
        (&status["topics"][1]["topic"], &status["topics"][1]["behind"]),
        (&"orders".into(), &50.into())
    );
    let (code, message) =
        try_brokerctl(&new, &format!("{migrate} finish --exclude-topic empty --topic nosuch"), "")
            .expect_err("misspelt");
    assert!(code == 4 && message.contains("nosuch"), "{message}");
    let finished = brokerctl(&new, &format!("{migrate} finish --quiet 0"), "");
    assert!(finished.starts_with("switched 2 topics"), "{finished}");

    assert_eq!(brokerctl(&new, "--json consume orders", ""), brokerctl(&old, "--json consume orders", ""));
    assert_eq!(
        json(&new, "topic describe orders")["configs"],
        serde_json::json!({ "retention.ms": "7200000" })
    );
    brokerctl(&new, "produce orders --partition 1 --idempotent", "151\n");
    assert_eq!(brokerctl(&new, "consume orders --group billing", ""), numbers(61..=151));
    let (code, message) = try_brokerctl(&new, &format!("{migrate} finish"), "").expect_err("nothing is left");
    assert!(code == 4 && message.contains("all selected topics have been switched"), "{message}");
    let (code, _) = try_brokerctl(&new, &format!("{migrate} --once"), "").expect_err("nothing is left");
    assert_eq!(code, 4);
}

#[test]
fn nothing_is_switched_while_the_old_cluster_is_in_use() {
    let old = RunningBroker::start(&[]);
    let new = RunningBroker::start(&[]);
    brokerctl(&old, "topic create orders", "");
    brokerctl(&old, "produce orders", &numbers(1..=10));
    let migrate = format!("migrate --from {}", old.kafka);
    let (code, message) = try_brokerctl(&new, &format!("{migrate} finish"), "").expect_err("too early");
    assert!(code == 1 && message.contains("not been copied"), "{message}");
    brokerctl(&new, &format!("{migrate} --once --no-check"), "");
    std::thread::scope(|scope| {
        let member =
            scope.spawn(|| brokerctl(&old, "consume orders --group billing --follow --count 11", ""));
        wait_until(|| match try_brokerctl(&old, "--json group describe billing", "") {
            Ok(text) => text.contains("\"Stable\""),
            Err(_) => false,
        });
        let finish = format!("{migrate} finish --quiet 0 --wait 1");
        let (code, message) = try_brokerctl(&new, &finish, "").expect_err("a consumer is active");
        assert!(code == 1 && message.contains("billing"), "{message}");
        let (_, message) = try_brokerctl(&new, "produce orders", "mine\n").expect_err("still a copy");
        assert!(message.contains("POLICY_VIOLATION"), "{message}");
        brokerctl(&old, "produce orders", "11\n");
        member.join().expect("no panic");
    });
    brokerctl(&new, &format!("{migrate} finish --quiet 0"), "");
    assert_eq!(brokerctl(&new, "consume orders", ""), numbers(1..=11));
    assert_eq!(json(&new, "group describe billing")["lag"], 0);
}

#[test]
fn migrated_records_are_replicated() {
    let old = RunningBroker::start(&[]);
    brokerctl(&old, "topic create orders --partitions 3", "");
    brokerctl(&old, "produce orders --partition 0", &numbers(1..=20_000));
    brokerctl(&old, "records delete orders --before 10000 --execute", "");
    let mut cluster = RunningCluster::start(3, &["broker_session_timeout_ms=6000", "low_space_bytes=1MiB"]);
    let line = format!("migrate --from {} --replication-factor 3 --once", old.kafka);
    brokerctl(cluster.node(1), &line, "");
    let leader = json(cluster.node(1), "topic describe orders")["partitions"][0]["leader"].as_u64();
    let leader = leader.and_then(|id| usize::try_from(id).ok()).expect("an id");
    cluster.kill(leader);
    let other = cluster.node(leader % 3 + 1);
    assert_eq!(brokerctl(other, "consume orders", ""), numbers(10_001..=20_000));
    assert_eq!(bounds(other, "orders")[0], (10_000, 20_000));
}

fn batch(base_offset: i64, producer_id: i64) -> Vec<u8> {
    let options = BatchOptions {
        base_offset,
        producer_id,
        producer_epoch: 0,
        base_sequence: 0,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);
    builder.append(7, None, Some(b"v"), &[]);
    builder.build().expect("not compressed").to_vec()
}

#[test]
fn copy_records_appends_only_at_the_log_end_and_only_from_the_configured_source() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --config migration.source=old/1", "");
    let mut client = Client::new(&broker);
    let mut copy = |source: &str, log_start_offset, records: &[u8]| {
        let records = Some(Records::Borrowed(records)).filter(|records| !records.is_empty());
        let partition = CopyPartition { records, log_start_offset, ..Default::default() };
        let topic = CopyTopic {
            name: "orders".into(),
            source: source.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = CopyRecordsRequest { timeout_ms: 30_000, topics: vec![topic], ..Default::default() };
        client.call(&request, 0, |response| {
            let row = &response.topics[0].partitions[0];
            (ErrorCode(row.error_code), row.log_end_offset)
        })
    };
    assert_eq!(copy("old/1", -1, &[]), (ErrorCode::NONE, 0));
    assert_eq!(copy("old/1", -1, &batch(5, -1)), (ErrorCode::OFFSET_OUT_OF_RANGE, 0));
    // A distant offset is accepted if filler batches keep the offsets contiguous.
    let far_offset = 10_000_000_000;
    let mut bytes = Vec::new();
    fill_gap(0, far_offset, &mut bytes);
    bytes.extend(batch(far_offset, -1));
    assert_eq!(copy("old/1", far_offset, &bytes), (ErrorCode::NONE, far_offset + 1));
    assert_eq!(bounds(&broker, "orders"), [(far_offset, far_offset + 1)]);
    assert_eq!(copy("old/1", -1, &bytes), (ErrorCode::OFFSET_OUT_OF_RANGE, far_offset + 1), "a duplicate");
    assert_eq!(copy("old/1", -1, &batch(far_offset + 1, 5)), (ErrorCode::INVALID_RECORD, far_offset + 1));
    assert_eq!(copy("old/2", -1, &batch(far_offset + 1, -1)), (ErrorCode::POLICY_VIOLATION, -1));
    let mut damaged = batch(far_offset + 1, -1);
    *damaged.last_mut().expect("bytes") ^= 1;
    assert_eq!(copy("old/1", -1, &damaged), (ErrorCode::CORRUPT_MESSAGE, far_offset + 1));
    assert_eq!(copy("old/1", -1, &[1, 2, 3]).1, far_offset + 1);

    // The marker of a transaction whose batches were rejected is acknowledged but not appended.
    let topics = vec![WritableTxnMarkerTopic {
        name: "orders".into(),
        partition_indexes: vec![0],
        ..Default::default()
    }];
    let marker = WritableTxnMarker { producer_id: 9, topics, ..Default::default() };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let code = Client::new(&broker)
        .call(&request, 1, |response| ErrorCode(response.markers[0].topics[0].partitions[0].error_code));
    assert_eq!(code, ErrorCode::NONE);
    assert_eq!(copy("old/1", -1, &batch(far_offset + 1, -1)), (ErrorCode::NONE, far_offset + 2));

    brokerctl(&broker, "config unset topic orders migration.source", "");
    assert_eq!(copy("old/1", -1, &batch(far_offset + 2, -1)).0, ErrorCode::POLICY_VIOLATION);
    brokerctl(&broker, "produce orders --idempotent", "mine\n");
    assert_eq!(brokerctl(&broker, "consume orders", ""), "v\nv\nmine\n");
}

fn effective_config(broker: &RunningBroker, topic: &str, config: &str) -> serde_json::Value {
    json(broker, &format!("config get topic {topic} {config}"))[0]["value"].clone()
}

#[test]
fn a_copy_gets_the_effective_configs_of_its_source_including_defaults() {
    let old = RunningBroker::start(&[]);
    let new =
        RunningBroker::start(&["--set", "log.retention.ms=60000", "--set", "log.cleanup.policy=compact"]);
    for topic in ["adopted", "created"] {
        brokerctl(&old, &format!("topic create {topic}"), "");
        brokerctl(&old, &format!("produce {topic}"), "kept\n");
    }
    brokerctl(&new, "topic create adopted --config retention.bytes=1", "");
    let migrate = format!("migrate --from {}", old.kafka);
    let plan = json(&new, &format!("{migrate} --dry-run --into-empty"));
    let retention = &plan[1]["configs"][1];
    assert_eq!(
        [&retention["name"], &retention["value"], &retention["replaces"], &retention["todo"]],
        ["retention.ms", "604800000", "60000", "set"],
        "{plan}"
    );
    let table = brokerctl(&new, &format!("{migrate} --dry-run --into-empty"), "");
    let is_row = |line: &str| line.split_whitespace().eq(["adopted", "retention.bytes", "-1", "1", "set"]);
    assert!(table.lines().any(is_row), "{table}");
    assert_eq!(effective_config(&new, "adopted", "retention.bytes"), "1");

    brokerctl(&new, &format!("{migrate} --once --into-empty"), "");
    brokerctl(&old, "config set topic created retention.ms=-1", "");
    let finished = brokerctl(&new, &format!("{migrate} finish --quiet 0"), "");
    assert!(finished.contains("created: retention.ms changed from 604800000 to -1"), "{finished}");
    for topic in ["adopted", "created"] {
        for config in ["cleanup.policy", "retention.bytes", "retention.ms"] {
            assert_eq!(
                effective_config(&new, topic, config),
                effective_config(&old, topic, config),
                "{topic}: {config}"
            );
        }
    }
}

#[test]
fn a_topic_that_was_not_copied_fails_the_migration_unless_it_is_excluded() {
    let old = RunningBroker::start(&[]);
    let new = RunningBroker::start(&[]);
    for topic in ["orders", "payments"] {
        brokerctl(&old, &format!("topic create {topic}"), "");
        brokerctl(&old, &format!("produce {topic}"), "record\n");
    }
    brokerctl(&new, "topic create payments", "");
    let migrate = format!("migrate --from {}", old.kafka);
    for step in ["--once", "finish --quiet 0"] {
        let (code, message) = try_brokerctl(&new, &format!("{migrate} {step}"), "").expect_err(step);
        assert!(code == 1 && message.contains("has uncopied records in payments,"), "{message}");
    }
    let finished = brokerctl(&new, &format!("{migrate} finish --quiet 0 --exclude-topic payments"), "");
    assert!(finished.starts_with("switched 1 topic"), "{finished}");
}

#[test]
fn nothing_is_switched_if_a_topic_is_created_while_finish_waits() {
    let old = RunningBroker::start(&[]);
    let new = RunningBroker::start(&[]);
    brokerctl(&old, "topic create orders", "");
    let migrate = format!("migrate --from {}", old.kafka);
    brokerctl(&new, &format!("{migrate} --once"), "");
    brokerctl(&old, "produce orders", "1\n");
    let finish = format!("{migrate} finish --quiet 0");
    std::thread::scope(|scope| {
        // `finish` waits for this member, which leaves after the second record.
        scope.spawn(|| brokerctl(&old, "consume orders --group billing --follow --count 2", ""));
        wait_until(|| {
            try_brokerctl(&old, "--json group describe billing", "")
                .is_ok_and(|text| text.contains("\"Stable\""))
        });
        let finishing = scope.spawn(|| try_brokerctl(&new, &finish, ""));
        // `finish` copies records only after it has listed the topics.
        wait_until(|| bounds(&new, "orders") == [(0, 1)]);
        brokerctl(&old, "topic create payments", "");
        brokerctl(&old, "produce orders", "2\n");
        let (code, message) = finishing.join().expect("no panic").expect_err("a topic is not copied");
        assert!(
            code == 1 && message.contains("(payments)") && message.contains("no topics were switched"),
            "{message}"
        );
    });
    brokerctl(&new, &format!("{migrate} --once"), "");
    let finished = brokerctl(&new, &finish, "");
    assert!(finished.starts_with("switched 2 topics"), "{finished}");
}

#[test]
fn finish_fails_if_access_to_a_copied_source_topic_is_denied() {
    let old = RunningBroker::start(&[
        "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=allow_everyone_if_no_acl_found=true",
    ]);
    let new = RunningBroker::start(&[]);
    brokerctl(&old, "topic create orders", "");
    brokerctl(&old, "topic create payments", "");
    brokerctl(&new, "topic create unrelated", "");
    let migrate = format!("migrate --from {}", old.kafka);
    brokerctl(&new, &format!("{migrate} --once"), "");
    brokerctl(&old, "acl add User:ANONYMOUS --topic orders --topic unrelated --operation all --deny", "");

    let (code, message) =
        try_brokerctl(&new, &format!("{migrate} finish --quiet 0"), "").expect_err("denied");
    assert!(
        code == 1 && message.contains("topic 'orders'") && message.contains("AUTHORIZATION"),
        "{message}"
    );
    let finished =
        brokerctl(&new, &format!("{migrate} finish --quiet 0 --exclude-topic orders --no-access"), "");
    assert!(finished.starts_with("switched 1 topic"), "{finished}");
}
